-- Plain calls of the model endpoint: they take no job slot, and lists can leave them out. Their ids have the marker `call`.

CREATE INDEX journals_without_calls ON anthill.journals (job_id) WHERE substr(job_id, 7, 4) <> 'call';

CREATE FUNCTION anthill.slots_taken(of_tenant text) RETURNS bigint LANGUAGE sql STABLE AS $$
    SELECT count(*) FROM anthill.jobs WHERE tenant = of_tenant AND owner IS NOT NULL AND substr(job_id, 7, 4) <> 'call'
$$;

-- These two differ from their first versions in `ownership.sql` only by `slots_taken`.
CREATE OR REPLACE FUNCTION anthill.acquire(node bytea, job bytea, of_tenant text, jobs_max bigint)
RETURNS SETOF anthill.jobs LANGUAGE plpgsql AS $$
BEGIN
    IF NOT anthill.hold_node(node) THEN
        RETURN NEXT NULL::anthill.jobs;
        RETURN;
    END IF;
    IF jobs_max IS NOT NULL THEN
        PERFORM pg_advisory_xact_lock(1634628612, hashtext(of_tenant));
        IF anthill.slots_taken(of_tenant) >= jobs_max THEN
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

CREATE OR REPLACE FUNCTION anthill.claim(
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
        LATERAL (SELECT t.owned_max - anthill.slots_taken(t.name) AS room) r,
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
