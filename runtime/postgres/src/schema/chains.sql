-- Chains of blobs. A job references only the last link; each link references its predecessor, with its own digest as `job_id`.

-- Stores the links of the jobs that `anthill.append` has not refused, and returns its result. That call holds the blob lock. A link
-- is listed once for each job that brings it, and the digests are sorted.
CREATE FUNCTION anthill.store_links(refused bytea[], ids bytea[], digests bytea[], afters bytea[], sizes bigint[], bodies bytea[])
RETURNS bytea[] LANGUAGE plpgsql SET lock_timeout = '5s' SET jit = off AS $$
BEGIN
    IF cardinality(ids) > 0 THEN
        INSERT INTO anthill.blobs
        SELECT digest, bytes, body FROM unnest(ids, digests, sizes, bodies) l (job_id, digest, bytes, body)
        WHERE job_id <> ALL (refused) ON CONFLICT DO NOTHING;
        INSERT INTO anthill.blob_references
        SELECT digest, after FROM unnest(ids, digests, afters) l (job_id, digest, after)
        WHERE job_id <> ALL (refused) AND after IS NOT NULL ON CONFLICT DO NOTHING;
    END IF;
    RETURN refused;
END $$;

-- Releases the predecessor of a link that a sweep has deleted.
CREATE FUNCTION anthill.release_predecessor() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    WITH gone AS (DELETE FROM anthill.blob_references WHERE job_id = OLD.digest RETURNING digest)
    INSERT INTO anthill.released (digest) SELECT digest FROM gone;
    RETURN NULL;
END $$;
CREATE TRIGGER release_predecessor AFTER DELETE ON anthill.blobs FOR EACH ROW EXECUTE FUNCTION anthill.release_predecessor();
