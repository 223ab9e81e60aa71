-- Uploads and the bodies of pushed bundles.
--
-- A writer creates a draft, adds its parts one statement at a time, and publishes it. Removal hides the row first and deletes the parts
-- in batches. So no transaction grows with the size of a file.

CREATE FUNCTION anthill.file_time() RETURNS bigint LANGUAGE sql AS $$
    SELECT (extract(epoch FROM clock_timestamp()) * 1000)::bigint
$$;

CREATE TABLE anthill.files (
    id bytea PRIMARY KEY DEFAULT uuid_send(gen_random_uuid()),
    tenant text COLLATE "C" NOT NULL,
    kind text NOT NULL,
    digest bytea NOT NULL,
    -- The unpacked size, which counts against the tenant's limit.
    bytes bigint NOT NULL,
    state text NOT NULL DEFAULT 'draft' CHECK (state IN ('draft', 'complete', 'removed')),
    -- Set by a reader that found a wrong hash. The next writer of the same content replaces the row.
    is_damaged boolean NOT NULL DEFAULT false,
    used_at bigint NOT NULL DEFAULT anthill.file_time()
);
CREATE UNIQUE INDEX files_complete ON anthill.files (tenant, kind, digest) WHERE state = 'complete';
CREATE INDEX files_incomplete ON anthill.files (state) WHERE state <> 'complete';

CREATE TABLE anthill.file_parts (
    file bytea REFERENCES anthill.files ON DELETE CASCADE,
    number integer,
    -- Compressed with zstd.
    body bytea NOT NULL,
    PRIMARY KEY (file, number)
);
ALTER TABLE anthill.file_parts ALTER body SET STORAGE EXTERNAL;

-- Publishes a draft, unless the file exists or exceeds the tenant's limit. Returns 'stored' or 'full', or 'missing' without a draft.
-- Finding the file is a write, so that 'stored' also waits for a synchronous replica, and a removal in progress is refused.
CREATE FUNCTION anthill.publish_file(
    of_tenant text, of_kind text, of_digest bytea, size bigint, bytes_max bigint, draft bytea
) RETURNS text LANGUAGE plpgsql AS $$
DECLARE
    is_intact boolean;
BEGIN
    PERFORM pg_advisory_xact_lock(1718185061, hashtext(of_tenant));
    UPDATE anthill.files SET used_at = greatest(anthill.file_time(), used_at + 1)
    WHERE (tenant, kind, digest) = (of_tenant, of_kind, of_digest) AND state = 'complete'
    RETURNING NOT is_damaged INTO is_intact;
    IF is_intact THEN
        RETURN 'stored';
    END IF;
    IF is_intact IS NULL AND bytes_max IS NOT NULL AND bytes_max < size
        + (SELECT coalesce(sum(bytes), 0) FROM anthill.files WHERE tenant = of_tenant AND state = 'complete') THEN
        RETURN 'full';
    END IF;
    PERFORM FROM anthill.files WHERE id = draft AND state = 'draft' FOR NO KEY UPDATE;
    IF NOT FOUND THEN
        RETURN 'missing';
    END IF;
    UPDATE anthill.files SET state = 'removed'
    WHERE (tenant, kind, digest) = (of_tenant, of_kind, of_digest) AND state = 'complete';
    UPDATE anthill.files SET state = 'complete', used_at = anthill.file_time() WHERE id = draft;
    RETURN 'stored';
END
$$;
