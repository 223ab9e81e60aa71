-- Journals, blobs and read models.
--
-- Each write is one call of a function, so a frozen client never holds a lock, and the server caches the plans although clients
-- prepare nothing. The functions only look rows up by key; their settings keep a plan that was cached for an empty table from
-- scanning a large one. Locks are taken in this order: `jobs` rows by job_id, `journals` rows by job_id, the blob lock (the
-- transaction-level advisory lock 7001), `blobs` rows by digest.

CREATE TABLE anthill.frames (
    seq bigint NOT NULL,
    epoch bigint NOT NULL,
    at bigint NOT NULL,
    -- Approximate size with its blobs.
    bytes bigint NOT NULL,
    -- A hash of the name of the node that appended it.
    author bigint NOT NULL,
    job_id bytea NOT NULL,
    hash bytea NOT NULL,
    body bytea NOT NULL,
    PRIMARY KEY (job_id, seq)
);

-- `body` is compressed with zstd if it is shorter than `bytes`.
CREATE TABLE anthill.blobs (digest bytea PRIMARY KEY, bytes bigint NOT NULL, body bytea NOT NULL);
ALTER TABLE anthill.blobs ALTER body SET STORAGE EXTERNAL;

CREATE TABLE anthill.blob_references (job_id bytea, digest bytea, PRIMARY KEY (job_id, digest));
CREATE INDEX blob_references_by_digest ON anthill.blob_references (digest);

-- The work of the next sweep: a blob that a removed job referenced, or without a digest the bytes of its frames.
CREATE TABLE anthill.released (id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY, digest bytea, bytes bigint NOT NULL DEFAULT 0);

CREATE TABLE anthill.snapshots (job_id bytea PRIMARY KEY, seq bigint NOT NULL, hash bytea NOT NULL, state bytea NOT NULL);

-- One row for each job that was ever leased. From `seq` on, the columns describe the job as of its last projected frame.
CREATE TABLE anthill.journals (
    job_id bytea PRIMARY KEY,
    -- Identifies the request for the latest lease.
    lease bytea,
    seq bigint NOT NULL DEFAULT 0,
    head bytea,
    at bigint,
    bytes bigint NOT NULL DEFAULT 0,
    tenant text,
    status text,
    reason text,
    summary text
) WITH (fillfactor = 80);
CREATE INDEX journals_by_status ON anthill.journals (status, job_id) WHERE status IS NOT NULL;
CREATE INDEX journals_by_tenant ON anthill.journals (tenant, job_id) WHERE tenant IS NOT NULL;

-- The jobs that may have frames after their last projected one, and the memo keys in those frames.
CREATE TABLE anthill.unprojected (job_id bytea PRIMARY KEY);
CREATE TABLE anthill.unprojected_memos (job_id bytea, seq bigint, key text COLLATE "C", PRIMARY KEY (job_id, seq, key));
CREATE INDEX unprojected_memos_by_key ON anthill.unprojected_memos (key);

-- The plan, tasks, steps, artifacts and reviews of jobs. Rows are JSON in `text`, because `jsonb` rejects NUL.
CREATE TABLE anthill.details (
    job_id bytea, kind text COLLATE "C", position bigint, number bigint, content text NOT NULL,
    PRIMARY KEY (job_id, kind, position, number)
);

CREATE TABLE anthill.calls (
    job_id bytea, position bigint, tenant text NOT NULL, state text NOT NULL, updated_at bigint NOT NULL,
    call_id text COLLATE "C" NOT NULL, approval_id text COLLATE "C", content text NOT NULL,
    PRIMARY KEY (job_id, position)
);
CREATE INDEX calls_by_state ON anthill.calls (state, job_id, position);
CREATE INDEX calls_by_id ON anthill.calls (call_id);
CREATE INDEX calls_by_approval ON anthill.calls (approval_id) WHERE approval_id IS NOT NULL;

CREATE TABLE anthill.memos (
    job_id bytea, task_id text COLLATE "C", tenant text NOT NULL, key text COLLATE "C" NOT NULL, at bigint NOT NULL,
    content text NOT NULL,
    PRIMARY KEY (job_id, task_id)
);
CREATE INDEX memos_by_key ON anthill.memos (key, tenant, at, job_id, task_id);

-- Input tokens, output tokens and microdollars, first the known and then the unknown ones. Rows outlive their job until their
-- month ends.
CREATE TABLE anthill.spending (
    job_id bytea, hour bigint, tenant text, costs numeric[] NOT NULL, PRIMARY KEY (job_id, hour, tenant)
);
CREATE INDEX spending_by_hour ON anthill.spending (hour);

-- Without `granted`, see `next_epoch`. A repeat of the latest request returns the epoch that it already got.
CREATE FUNCTION anthill.take_lease(
    job bytea, holder bytea, request bytea, OUT granted bigint, OUT last_seq bigint, OUT last_hash bytea, OUT owned_by bytea
) LANGUAGE plpgsql SET enable_seqscan = off SET jit = off AS $$
BEGIN
    SELECT e.granted, e.owned_by INTO granted, owned_by FROM anthill.next_epoch(job, holder) e;
    IF granted IS NULL THEN
        RETURN;
    END IF;
    INSERT INTO anthill.journals AS j (job_id, lease) VALUES (job, request)
    ON CONFLICT (job_id) DO UPDATE SET lease = request WHERE j.lease IS DISTINCT FROM request;
    IF NOT FOUND THEN
        UPDATE anthill.jobs SET epoch = epoch - 1 WHERE job_id = job RETURNING epoch INTO granted;
    END IF;
    -- A statement of its own, so that it sees the append for which the lock has waited.
    SELECT seq, hash INTO last_seq, last_hash FROM anthill.frames WHERE job_id = job ORDER BY seq DESC LIMIT 1;
END $$;

-- Appends frames of several jobs, and returns the jobs of which it wrote nothing: their epoch differs, their last frame is not the
-- one in `afters` and `prevs`, or a blob that they need is gone. `ids` is sorted. `unnest` in a select list copies less than in `FROM`.
CREATE FUNCTION anthill.append(
    node bigint, ids bytea[], fences bigint[], afters bigint[], prevs bytea[],
    frame_ids bytea[], seqs bigint[], epochs bigint[], ats bigint[], sizes bigint[], hashes bytea[], bodies bytea[],
    reference_ids bytea[], reference_digests bytea[], are_needed boolean[],
    blob_digests bytea[], blob_sizes bigint[], blob_bodies bytea[],
    memo_ids bytea[], memo_seqs bigint[], memo_keys text[]
) RETURNS bytea[] LANGUAGE plpgsql SET lock_timeout = '5s'
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_hashjoin = off SET enable_mergejoin = off SET jit = off
AS $$
DECLARE
    refused bytea[];
BEGIN
    -- The fence. A locking read waits for a takeover and sees its result, and leaves no dead row. It also makes the transaction
    -- wait for the synchronous replica, which a repeated append relies on.
    refused := ARRAY(
        SELECT r.job_id FROM (SELECT unnest(ids), unnest(fences)) r (job_id, epoch)
        WHERE r.epoch IS DISTINCT FROM (SELECT j.epoch FROM anthill.jobs j WHERE j.job_id = r.job_id FOR NO KEY UPDATE));
    refused := refused || ARRAY(
        SELECT r.job_id FROM (SELECT unnest(ids), unnest(afters), unnest(prevs)) r (job_id, seq, prev)
        WHERE r.prev IS DISTINCT FROM (
            SELECT f.hash FROM anthill.frames f WHERE f.job_id = r.job_id AND f.seq >= r.seq ORDER BY f.seq DESC LIMIT 1));
    IF cardinality(reference_ids) > 0 THEN
        PERFORM pg_advisory_xact_lock_shared(7001);
        refused := refused || ARRAY(
            SELECT r.job_id FROM unnest(reference_ids, reference_digests, are_needed) r (job_id, digest, is_needed)
            WHERE r.is_needed AND NOT EXISTS (SELECT FROM anthill.blobs b WHERE b.digest = r.digest));
        INSERT INTO anthill.blob_references
        SELECT * FROM unnest(reference_ids, reference_digests) r (job_id, digest) WHERE r.job_id <> ALL (refused)
        ON CONFLICT DO NOTHING;
        -- The digests are sorted.
        INSERT INTO anthill.blobs
        SELECT * FROM (SELECT unnest(blob_digests), unnest(blob_sizes), unnest(blob_bodies)) b (digest, bytes, body)
        WHERE cardinality(refused) = 0 OR (SELECT true FROM anthill.blob_references r WHERE r.digest = b.digest LIMIT 1)
        ON CONFLICT DO NOTHING;
    END IF;
    INSERT INTO anthill.frames (job_id, seq, epoch, at, bytes, hash, body, author)
    SELECT *, node FROM (
        SELECT unnest(frame_ids) AS job_id, unnest(seqs), unnest(epochs), unnest(ats), unnest(sizes), unnest(hashes), unnest(bodies)
    ) f WHERE f.job_id <> ALL (refused);
    INSERT INTO anthill.unprojected SELECT * FROM (SELECT unnest(ids)) r (job_id) WHERE r.job_id <> ALL (refused)
    ON CONFLICT DO NOTHING;
    IF cardinality(memo_ids) > 0 THEN
        INSERT INTO anthill.unprojected_memos
        SELECT * FROM unnest(memo_ids, memo_seqs, memo_keys) m (job_id) WHERE m.job_id <> ALL (refused) ON CONFLICT DO NOTHING;
    END IF;
    RETURN refused;
END $$;

-- Returns the last projected and the last stored frame of each job.
CREATE FUNCTION anthill.cursors(ids bytea[]) RETURNS TABLE (job bytea, projected bigint, stored bigint) LANGUAGE plpgsql STABLE
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET jit = off AS $$
BEGIN
    RETURN QUERY SELECT j.job_id, j.seq, (SELECT f.seq FROM anthill.frames f WHERE f.job_id = j.job_id ORDER BY f.seq DESC LIMIT 1)
    FROM anthill.journals j WHERE j.job_id = ANY (ids);
END $$;

-- Stores the rows that the frames after `froms` up to `tos` changed, for each job whose cursor lies in that range, so a row never
-- moves backwards. Returns the jobs whose cursor is still before `tos`. `keys` holds the indexed columns of a row as a JSON array.
CREATE FUNCTION anthill.project(
    ids bytea[], froms bigint[], tos bigint[], heads bytea[], tenants text[], statuses text[], reasons text[], summaries text[],
    row_ids bytea[], kinds text[], positions bigint[], numbers bigint[], keys text[], contents text[]
) RETURNS bytea[] LANGUAGE plpgsql SET lock_timeout = '5s'
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_hashjoin = off SET enable_mergejoin = off SET jit = off
AS $$
DECLARE
    skipped bytea[];
    idle bytea[];
BEGIN
    -- A projection that a crash undoes is repeated, because its jobs return to `unprojected` with it.
    PERFORM set_config('synchronous_commit', 'off', true);
    PERFORM FROM anthill.journals WHERE job_id = ANY (ids) ORDER BY job_id FOR NO KEY UPDATE;
    WITH moved AS (
        UPDATE anthill.journals j
        SET seq = p.seq, head = p.head, tenant = p.tenant, status = p.status, reason = p.reason, summary = p.summary,
            (at, bytes) = (
                SELECT max(f.at), j.bytes + sum(f.bytes) FROM anthill.frames f
                WHERE f.job_id = j.job_id AND f.seq > j.seq AND f.seq <= p.seq)
        FROM unnest(ids, froms, tos, heads, tenants, statuses, reasons, summaries)
            p (job_id, from_seq, seq, head, tenant, status, reason, summary)
        WHERE j.job_id = p.job_id AND j.seq >= p.from_seq AND j.seq < p.seq
            AND p.head = (SELECT f.hash FROM anthill.frames f WHERE f.job_id = p.job_id AND f.seq = p.seq)
        RETURNING j.job_id
    )
    SELECT ARRAY(SELECT unnest(ids) EXCEPT SELECT job_id FROM moved) INTO skipped;
    WITH r AS MATERIALIZED (
        SELECT job_id, kind, position, number, key::jsonb, content
        FROM unnest(row_ids, kinds, positions, numbers, keys, contents) u (job_id, kind, position, number, key, content)
        WHERE job_id <> ALL (skipped)
    ), calls AS (
        INSERT INTO anthill.calls
        SELECT job_id, position, key ->> 0, key ->> 1, (key ->> 2)::bigint, key ->> 3, key ->> 4, content FROM r WHERE kind = 'call'
        ON CONFLICT (job_id, position) DO UPDATE
        SET state = excluded.state, updated_at = excluded.updated_at, approval_id = excluded.approval_id, content = excluded.content
    ), memos AS (
        INSERT INTO anthill.memos SELECT job_id, key ->> 0, key ->> 1, key ->> 2, position, content FROM r WHERE kind = 'memo'
        ON CONFLICT (job_id, task_id) DO UPDATE SET key = excluded.key, at = excluded.at, content = excluded.content
    ), spending AS (
        INSERT INTO anthill.spending SELECT job_id, position, key ->> 0, content::numeric[] FROM r WHERE kind = 'spending'
        ON CONFLICT (job_id, hour, tenant) DO UPDATE SET costs = excluded.costs
    )
    INSERT INTO anthill.details SELECT job_id, kind, position, number, content FROM r WHERE key IS NULL
    ON CONFLICT (job_id, kind, position, number) DO UPDATE SET content = excluded.content;
    DELETE FROM anthill.unprojected_memos m USING anthill.journals j
    WHERE j.job_id = ANY (ids) AND m.job_id = j.job_id AND m.seq <= j.seq;
    -- An append in flight relies on the mark that it found, and holds the job's row. The next projection clears that mark.
    idle := ARRAY(SELECT job_id FROM anthill.jobs WHERE job_id = ANY (ids) FOR NO KEY UPDATE SKIP LOCKED);
    DELETE FROM anthill.unprojected u USING anthill.journals j
    WHERE j.job_id = ANY (idle) AND u.job_id = j.job_id
        AND NOT EXISTS (SELECT FROM anthill.frames f WHERE f.job_id = j.job_id AND f.seq > j.seq);
    RETURN ARRAY(
        SELECT p.job_id FROM unnest(ids, tos) p (job_id, seq)
        WHERE p.job_id = ANY (skipped) AND p.seq > (SELECT j.seq FROM anthill.journals j WHERE j.job_id = p.job_id));
END $$;

-- Stores a snapshot unless it is older than the stored one or ahead of the journal. Returns the number of the last frame, or NULL
-- for an unknown job.
CREATE FUNCTION anthill.put_snapshot(job bytea, of_seq bigint, checksum bytea, fold bytea) RETURNS bigint LANGUAGE plpgsql AS $$
DECLARE
    last_seq bigint;
BEGIN
    PERFORM FROM anthill.journals WHERE job_id = job FOR KEY SHARE;
    IF NOT FOUND THEN
        RETURN NULL;
    END IF;
    last_seq := (SELECT coalesce(max(seq), 0) FROM anthill.frames WHERE job_id = job);
    INSERT INTO anthill.snapshots AS s SELECT job, of_seq, checksum, fold WHERE of_seq <= last_seq
    ON CONFLICT (job_id) DO UPDATE SET seq = of_seq, hash = checksum, state = fold WHERE s.seq <= of_seq;
    RETURN last_seq;
END $$;

-- Removes a job if its last frame is the expected one. Returns the number of its last frame, or NULL for an unknown job.
CREATE FUNCTION anthill.remove_job(job bytea, expected bigint) RETURNS bigint LANGUAGE plpgsql
SET enable_seqscan = off SET jit = off AS $$
DECLARE
    last_seq bigint;
BEGIN
    PERFORM FROM anthill.jobs WHERE job_id = job FOR UPDATE;
    PERFORM FROM anthill.journals WHERE job_id = job FOR UPDATE;
    IF NOT FOUND THEN
        RETURN NULL;
    END IF;
    last_seq := (SELECT coalesce(max(seq), 0) FROM anthill.frames WHERE job_id = job);
    IF last_seq <> expected THEN
        RETURN last_seq;
    END IF;
    WITH gone AS (DELETE FROM anthill.frames WHERE job_id = job RETURNING length(body))
    INSERT INTO anthill.released (bytes) SELECT coalesce(sum(length), 0) FROM gone;
    WITH gone AS (DELETE FROM anthill.blob_references WHERE job_id = job RETURNING digest)
    INSERT INTO anthill.released (digest) SELECT digest FROM gone;
    DELETE FROM anthill.snapshots WHERE job_id = job;
    DELETE FROM anthill.details WHERE job_id = job;
    DELETE FROM anthill.calls WHERE job_id = job;
    DELETE FROM anthill.memos WHERE job_id = job;
    DELETE FROM anthill.unprojected_memos WHERE job_id = job;
    DELETE FROM anthill.unprojected WHERE job_id = job;
    DELETE FROM anthill.journals WHERE job_id = job;
    DELETE FROM anthill.jobs WHERE job_id = job;
    RETURN last_seq;
END $$;

-- Deletes some released blobs that no job references. The lock waits for the appends in flight, whose references are not visible yet,
-- and a later append inserts its blobs again. `pieces` is 0 when nothing is left.
CREATE FUNCTION anthill.sweep(OUT pieces bigint, OUT bodies bigint, OUT freed bigint) LANGUAGE plpgsql
SET enable_seqscan = off SET enable_hashjoin = off SET enable_mergejoin = off SET jit = off AS $$
BEGIN
    -- Appends wait for this transaction, and a sweep that a crash undoes is repeated.
    PERFORM set_config('synchronous_commit', 'off', true), pg_advisory_xact_lock(7001);
    WITH piece AS (
        DELETE FROM anthill.released WHERE id = ANY (ARRAY(SELECT id FROM anthill.released ORDER BY id LIMIT 256)) RETURNING *
    ), gone AS (
        DELETE FROM anthill.blobs b WHERE b.digest = ANY (ARRAY(SELECT digest FROM piece))
            AND NOT EXISTS (SELECT FROM anthill.blob_references r WHERE r.digest = b.digest)
        RETURNING length(b.body)
    )
    SELECT (SELECT count(*) FROM piece), count(*), coalesce(sum(length), 0) + (SELECT coalesce(sum(bytes), 0) FROM piece)
    INTO pieces, bodies, freed FROM gone;
END $$;
