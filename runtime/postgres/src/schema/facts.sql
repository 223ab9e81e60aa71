-- The facts of all nodes, and the runs whose outcomes they count. Nodes read the table at a start and when a node departs.

CREATE TABLE anthill.facts (
    key bytea PRIMARY KEY,
    version bytea NOT NULL,
    value bytea NOT NULL,
    proof bytea,
    -- The transaction that wrote it last. Reads are rare, and an index would slow down every update.
    written xid8 NOT NULL DEFAULT pg_current_xact_id()
) WITH (fillfactor = 80);

CREATE TABLE anthill.outcomes (
    job_id bytea NOT NULL,
    receipt_id bytea NOT NULL,
    batch bigint NOT NULL,
    PRIMARY KEY (job_id, receipt_id)
);

CREATE FUNCTION anthill.forget_outcomes() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    DELETE FROM anthill.outcomes WHERE job_id = OLD.job_id;
    RETURN NULL;
END $$;
CREATE TRIGGER forget_outcomes AFTER DELETE ON anthill.jobs FOR EACH ROW EXECUTE FUNCTION anthill.forget_outcomes();

-- Stores a batch, unless another one has counted one of its outcomes. A NULL among the values removes its fact. A batch that is sent
-- again locks its rows, so its commit waits for a synchronous replica as well.
CREATE FUNCTION anthill.write_facts(
    id bigint, jobs bytea[], receipts bytea[], keys bytea[], versions bytea[], contents bytea[], proofs bytea[], announced boolean
) RETURNS boolean LANGUAGE plpgsql SET lock_timeout = '5s' AS $$
DECLARE
    counted bigint;
BEGIN
    INSERT INTO anthill.outcomes AS o SELECT job, receipt, id FROM unnest(jobs, receipts) r (job, receipt) ORDER BY 1, 2
    ON CONFLICT (job_id, receipt_id) DO UPDATE SET batch = id WHERE o.batch = id;
    GET DIAGNOSTICS counted = ROW_COUNT;
    IF counted < cardinality(receipts) THEN
        DELETE FROM anthill.outcomes o USING unnest(jobs, receipts) r (job, receipt)
        WHERE (o.job_id, o.receipt_id, o.batch) = (job, receipt, id);
        RETURN false;
    END IF;
    INSERT INTO anthill.facts AS f (key, version, value, proof)
    SELECT * FROM unnest(keys, versions, contents, proofs) n (key, version, value, proof) WHERE n.value IS NOT NULL ORDER BY n.key
    ON CONFLICT (key) DO UPDATE SET version = excluded.version, value = excluded.value, proof = excluded.proof, written = DEFAULT
    WHERE (excluded.version, excluded.proof IS NOT NULL) > (f.version, f.proof IS NOT NULL);
    IF array_position(contents, NULL) IS NOT NULL THEN
        DELETE FROM anthill.facts f USING unnest(keys, versions, contents) n (key, version, value)
        WHERE n.value IS NULL AND f.key = n.key AND f.version <= n.version;
    END IF;
    IF announced THEN
        PERFORM anthill.touch('fleet');
    END IF;
    RETURN true;
END $$;
