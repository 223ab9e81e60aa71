-- Node leases, job owners, the control version and commands.
--
-- Each operation is one statement, so a frozen client never holds a lock. Locks are taken in this order: node, tenants, job rows by
-- job_id. Node and tenant locks are transaction-level advisory locks (classes 1634628609 to 1634628612): unlike shared row locks they
-- queue fairly and create no multixacts. Every statement in a function sees the commits that its locks waited for.

CREATE TABLE anthill.nodes (
    node_id bytea PRIMARY KEY,
    rank bigint GENERATED ALWAYS AS IDENTITY,
    renewals bigint NOT NULL DEFAULT 0,
    applied bigint NOT NULL DEFAULT 0,
    jobs bigint NOT NULL DEFAULT 0,
    -- The number of its latest claim.
    claim bigint NOT NULL DEFAULT 0,
    card_version bigint NOT NULL DEFAULT 1,
    card text NOT NULL
) WITH (fillfactor = 50);

-- Distinguishes a node that has departed from a writer that never joined, such as `anthill migrate`.
CREATE TABLE anthill.departed (node_id bytea PRIMARY KEY);

-- The fence and the owner of each job. An owner is always a live node.
CREATE TABLE anthill.jobs (
    job_id bytea PRIMARY KEY,
    -- NULL until a node acquires the job.
    tenant text,
    owner bytea,
    -- 0 until a writer takes the journal's lease.
    epoch bigint NOT NULL DEFAULT 0,
    wake_at bigint,
    needs text[] NOT NULL DEFAULT '{}',
    deaths integer NOT NULL DEFAULT 0,
    progress bigint NOT NULL DEFAULT 0,
    -- The number of the owner's claim that returned it.
    claim bigint,
    CHECK (owner IS NULL OR wake_at IS NULL)
) WITH (fillfactor = 80);
CREATE INDEX jobs_owned ON anthill.jobs (tenant) WHERE owner IS NOT NULL;
CREATE INDEX jobs_due ON anthill.jobs (wake_at, job_id) WHERE wake_at IS NOT NULL;
CREATE INDEX jobs_due_by_tenant ON anthill.jobs (tenant, wake_at, job_id) WHERE wake_at IS NOT NULL;

CREATE TABLE anthill.versions (space text PRIMARY KEY, version bigint NOT NULL);

CREATE TABLE anthill.commands (
    id bytea PRIMARY KEY,
    position bigint GENERATED ALWAYS AS IDENTITY,
    sender bytea NOT NULL,
    recipient bytea NOT NULL,
    topic text NOT NULL,
    body bytea NOT NULL,
    reply bytea
);
CREATE INDEX commands_open ON anthill.commands (recipient, position) WHERE reply IS NULL;

-- Limits the lock waits of this transaction. Without its synchronous replica a commit keeps its locks, and every retry that waited
-- for them would keep a server connection after its client has given up.
CREATE FUNCTION anthill.limit_lock_waits(timeout text) RETURNS boolean LANGUAGE sql AS $$
    SELECT set_config('lock_timeout', timeout, true) IS NOT NULL
$$;

-- Raises the control version. The lock makes versions visible in their order, so call this last in a transaction.
CREATE FUNCTION anthill.touch(changed text) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    PERFORM pg_advisory_xact_lock(1634628609, 0);
    INSERT INTO anthill.versions (space, version)
    SELECT changed, coalesce(max(version), 0) + 1 FROM anthill.versions
    ON CONFLICT (space) DO UPDATE SET version = excluded.version;
END $$;

-- Returns whether a node is live, and delays its departure until this transaction ends.
CREATE FUNCTION anthill.hold_node(node bytea) RETURNS boolean LANGUAGE plpgsql AS $$
BEGIN
    IF current_setting('transaction_isolation') <> 'read committed' THEN
        RAISE 'anthill needs default_transaction_isolation = ''read committed''; set it with ALTER ROLE or ALTER DATABASE';
    END IF;
    PERFORM anthill.limit_lock_waits('5s'), pg_advisory_xact_lock_shared(1634628610, hashtext(node::text));
    RETURN EXISTS (SELECT FROM anthill.nodes WHERE node_id = node);
END $$;

-- Gives a job's journal a new epoch and locks its row. Without an epoch, `owned_by` is the other node that owns the job, or NULL
-- if the holder has departed.
CREATE FUNCTION anthill.next_epoch(job bytea, holder bytea, OUT granted bigint, OUT owned_by bytea) LANGUAGE plpgsql AS $$
BEGIN
    IF NOT anthill.hold_node(holder) THEN
        IF EXISTS (SELECT FROM anthill.departed WHERE node_id = holder) THEN
            RETURN;
        END IF;
    END IF;
    INSERT INTO anthill.jobs AS j (job_id, epoch) VALUES (job, 1)
    ON CONFLICT (job_id) DO UPDATE SET epoch = j.epoch + 1 WHERE j.owner IS NULL OR j.owner = holder
    RETURNING j.epoch INTO granted;
    IF granted IS NULL THEN
        SELECT owner INTO owned_by FROM anthill.jobs WHERE job_id = job;
    END IF;
END $$;

-- Adds a node, unless it has departed. The lock makes ranks visible in their order.
CREATE FUNCTION anthill.join_node(node bytea, new_card text) RETURNS boolean LANGUAGE plpgsql AS $$
BEGIN
    PERFORM anthill.hold_node(node), pg_advisory_xact_lock(1634628611, 0);
    INSERT INTO anthill.nodes AS n (node_id, card)
    SELECT node, new_card WHERE NOT EXISTS (SELECT FROM anthill.departed WHERE node_id = node)
    ON CONFLICT (node_id) DO UPDATE SET card = n.card;
    RETURN FOUND;
END $$;

-- Removes a node, and fences and frees its jobs. `observed` is NULL if it leaves by itself.
CREATE FUNCTION anthill.depart(node bytea, observed bigint) RETURNS boolean LANGUAGE plpgsql SET lock_timeout = '5s' AS $$
BEGIN
    PERFORM pg_advisory_xact_lock(1634628610, hashtext(node::text));
    DELETE FROM anthill.nodes WHERE node_id = node AND (observed IS NULL OR renewals = observed);
    IF NOT FOUND THEN
        RETURN false;
    END IF;
    INSERT INTO anthill.departed VALUES (node);
    DELETE FROM anthill.commands WHERE sender = node;
    WITH held AS MATERIALIZED (SELECT job_id FROM anthill.jobs WHERE owner = node ORDER BY job_id FOR NO KEY UPDATE)
    UPDATE anthill.jobs j
    SET owner = NULL, claim = NULL, wake_at = 0, epoch = j.epoch + (j.epoch > 0)::integer,
        deaths = j.deaths + (observed IS NOT NULL)::integer
    FROM held WHERE j.job_id = held.job_id;
    RETURN true;
END $$;

-- Returns the job's row, whoever owns it; no row if the tenant is at its limit; a row of NULLs if the node is not live.
CREATE FUNCTION anthill.acquire(node bytea, job bytea, of_tenant text, jobs_max bigint)
RETURNS SETOF anthill.jobs LANGUAGE plpgsql AS $$
BEGIN
    IF NOT anthill.hold_node(node) THEN
        RETURN NEXT NULL::anthill.jobs;
        RETURN;
    END IF;
    IF jobs_max IS NOT NULL THEN
        PERFORM pg_advisory_xact_lock(1634628612, hashtext(of_tenant));
        IF (SELECT count(*) FROM anthill.jobs WHERE tenant = of_tenant AND owner IS NOT NULL) >= jobs_max THEN
            RETURN QUERY SELECT * FROM anthill.jobs WHERE job_id = job AND owner IS NOT NULL FOR NO KEY UPDATE;
            RETURN;
        END IF;
    END IF;
    RETURN QUERY
    INSERT INTO anthill.jobs AS j (job_id, tenant, owner) VALUES (job, of_tenant, node)
    ON CONFLICT (job_id) DO UPDATE SET tenant = of_tenant, owner = node, wake_at = NULL WHERE j.owner IS NULL
    RETURNING j.*;
    IF NOT FOUND THEN
        RETURN QUERY SELECT * FROM anthill.jobs WHERE job_id = job;
    END IF;
END $$;

-- Returns the claimed rows, or a row of NULLs if the node is not live. A number that was used before claims nothing and returns the
-- earlier rows, so an attempt that is repeated or arrives late leaves no job with an owner that does not know of it.
CREATE FUNCTION anthill.claim(
    node bytea, number bigint, due bigint, offers text[], jobs_max bigint, tenants text[], limits bigint[]
) RETURNS SETOF anthill.jobs LANGUAGE plpgsql AS $$
DECLARE
    waiting text[];
BEGIN
    IF NOT anthill.hold_node(node) THEN
        RETURN NEXT NULL::anthill.jobs;
        RETURN;
    END IF;
    UPDATE anthill.nodes SET claim = number WHERE node_id = node AND claim < number;
    IF NOT FOUND THEN
        RETURN QUERY SELECT * FROM anthill.jobs WHERE owner = node AND claim = number ORDER BY job_id FOR NO KEY UPDATE;
        RETURN;
    END IF;
    waiting := ARRAY(
        SELECT t FROM unnest(tenants) t WHERE EXISTS (SELECT FROM anthill.jobs WHERE tenant = t AND wake_at <= due)
        ORDER BY hashtext(t));
    PERFORM pg_advisory_xact_lock(1634628612, hashtext(t)) FROM unnest(waiting) t;
    RETURN QUERY
    WITH unlimited AS (
        SELECT job_id, wake_at FROM anthill.jobs WHERE wake_at <= due AND needs <@ offers AND tenant <> ALL (tenants)
        ORDER BY wake_at, job_id LIMIT jobs_max FOR NO KEY UPDATE SKIP LOCKED
    ), limited AS (
        SELECT d.job_id, d.wake_at
        FROM unnest(tenants, limits) t (name, owned_max),
        LATERAL (SELECT t.owned_max - count(*) AS room FROM anthill.jobs WHERE tenant = t.name AND owner IS NOT NULL) r,
        LATERAL (
            SELECT job_id, wake_at FROM anthill.jobs WHERE tenant = t.name AND wake_at <= due AND needs <@ offers
            ORDER BY wake_at, job_id LIMIT least(greatest(r.room, 0), jobs_max) FOR NO KEY UPDATE SKIP LOCKED) d
        WHERE t.name = ANY (waiting)
    ), chosen AS MATERIALIZED (
        SELECT * FROM unlimited UNION ALL SELECT * FROM limited ORDER BY wake_at, job_id LIMIT jobs_max
    ), taken AS (
        UPDATE anthill.jobs j SET owner = node, wake_at = NULL, claim = number
        WHERE j.job_id = ANY (ARRAY(SELECT job_id FROM chosen)) RETURNING j.*
    )
    SELECT taken.* FROM taken JOIN chosen USING (job_id) ORDER BY chosen.wake_at, chosen.job_id;
END $$;
