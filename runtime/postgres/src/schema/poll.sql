-- The poll of a node, at a cost that does not depend on the cluster's history.

-- Small tables that change often grow while an old snapshot is open, as during a dump, and do not shrink again. So this reads them
-- through their indexes. `new_applied` is NULL if the node does not renew its lease.
CREATE FUNCTION anthill.poll(node bytea, new_applied bigint, new_jobs bigint) RETURNS TABLE (kind text, key bytea, numbers bigint[])
LANGUAGE plpgsql SET lock_timeout = '1s'
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off AS $$
BEGIN
    IF new_applied IS NOT NULL THEN
        UPDATE anthill.nodes SET renewals = renewals + 1, applied = new_applied, jobs = new_jobs WHERE node_id = node;
    END IF;
    -- A statement of its own, so that it sees an expiry for which the renewal has waited.
    RETURN QUERY
    SELECT 'node', node_id, ARRAY[rank, renewals, applied, jobs, card_version] FROM anthill.nodes WHERE node_id >= ''
    UNION ALL SELECT 'version', convert_to(space, 'UTF8'), ARRAY[version] FROM anthill.versions WHERE space >= ''
    UNION ALL SELECT 'command', id, ARRAY[position] FROM anthill.commands WHERE recipient = node AND reply IS NULL
    UNION ALL (SELECT 'wake', '', ARRAY[wake_at] FROM anthill.jobs WHERE wake_at IS NOT NULL ORDER BY wake_at LIMIT 1)
    ORDER BY 3;
END $$;

-- Polls and claims pass over the dead entries of its partial indexes, which by default pile up to a fifth of all stored jobs.
ALTER TABLE anthill.jobs SET (autovacuum_vacuum_scale_factor = 0, autovacuum_vacuum_threshold = 5000, vacuum_index_cleanup = on);
