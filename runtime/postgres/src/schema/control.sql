-- Control rows and the operators' audit log. Names and users' texts are `bytea`: they may contain NUL, and sort by their bytes.

-- `version` counts the writes of a row; `hash` is a hash over the rest of it.
CREATE TABLE anthill.control (
    space   text NOT NULL,
    name    bytea NOT NULL,
    version bigint NOT NULL,
    value   bytea NOT NULL,
    hash    bytea NOT NULL,
    PRIMARY KEY (space, name)
);

-- The ids of recent writes, by which a write that is sent again is recognised.
CREATE TABLE anthill.control_writes (
    id bigint PRIMARY KEY,
    at timestamptz NOT NULL DEFAULT now()
);

-- `principal` is the caller; `hash` is a hash over the row without its number; `link` chains it to its tenant's previous entry.
CREATE TABLE anthill.audit (
    number    bigint PRIMARY KEY,
    at        bigint NOT NULL,
    tenant    text,
    principal bytea NOT NULL,
    command   bytea NOT NULL,
    object    bytea NOT NULL,
    outcome   bytea NOT NULL,
    hash      bytea NOT NULL,
    link      bytea NOT NULL
);
CREATE INDEX audit_of_tenants ON anthill.audit (tenant, number);

-- `name` is a tenant, '' for entries without one, or '*' for the root. `state` is JSON; `seal` is a hash over both.
CREATE TABLE anthill.audit_chains (
    name  text PRIMARY KEY,
    state text NOT NULL,
    seal  bytea NOT NULL
);

-- One row, which counts the writes to the audit log. It is 0 until a node has written.
CREATE TABLE anthill.audit_revision (revision bigint NOT NULL);
INSERT INTO anthill.audit_revision VALUES (0);

-- Decides a write, and changes its row: replaces version `known_version`, or removes it if `new_value` is null.
-- Without `row_space` no row changes. With `known_revision`, the write requires that revision of the audit log.
-- Returns 'written', 'repeated' (an earlier attempt was committed), 'conflict' (the row differs) or 'stale' (the log does).
CREATE FUNCTION anthill.control_write(
    write_id bigint, known_revision bigint,
    row_space text, row_name bytea, known_version bigint, new_value bytea, new_hash bytea, is_watched boolean
) RETURNS text LANGUAGE plpgsql SET lock_timeout = '5s' AS $$
BEGIN
    -- Waits for an earlier attempt that is still running.
    PERFORM pg_advisory_xact_lock(write_id);
    -- An update, so that this commit also waits for the synchronous replica.
    UPDATE anthill.control_writes SET at = now() WHERE id = write_id;
    IF FOUND THEN RETURN 'repeated'; END IF;
    IF known_revision IS NOT NULL THEN
        UPDATE anthill.audit_revision SET revision = revision + 1 WHERE revision = known_revision;
        IF NOT FOUND THEN RETURN 'stale'; END IF;
    END IF;
    IF row_space IS NOT NULL THEN
        IF new_value IS NULL THEN
            DELETE FROM anthill.control WHERE space = row_space AND name = row_name AND version = known_version;
        ELSIF known_version = 0 THEN
            INSERT INTO anthill.control VALUES (row_space, row_name, 1, new_value, new_hash) ON CONFLICT DO NOTHING;
        ELSE
            UPDATE anthill.control SET version = version + 1, value = new_value, hash = new_hash
            WHERE space = row_space AND name = row_name AND version = known_version;
        END IF;
        IF NOT FOUND THEN RETURN 'conflict'; END IF;
        IF is_watched THEN PERFORM anthill.touch(row_space); END IF;
    END IF;
    INSERT INTO anthill.control_writes (id) VALUES (write_id);
    RETURN 'written';
END
$$;
