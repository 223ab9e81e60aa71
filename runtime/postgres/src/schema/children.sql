-- Child jobs take no job slot. Their ids have the marker `chld`.

CREATE OR REPLACE FUNCTION anthill.slots_taken(of_tenant text) RETURNS bigint LANGUAGE sql STABLE AS $$
    SELECT count(*) FROM anthill.jobs WHERE tenant = of_tenant AND owner IS NOT NULL AND substr(job_id, 7, 4) NOT IN ('call', 'chld')
$$;
