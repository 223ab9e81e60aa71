-- The sums of `anthill.spending` by tenant and hour, so that the cost of reading a budget does not grow with the number of jobs.
-- Triggers maintain them, which covers the writes of older nodes too.

CREATE TABLE anthill.spending_totals (tenant text, hour bigint, costs numeric[] NOT NULL, PRIMARY KEY (tenant, hour))
WITH (fillfactor = 50);
CREATE INDEX spending_totals_by_hour ON anthill.spending_totals (hour);

CREATE FUNCTION anthill.add_costs(one numeric[], other numeric[]) RETURNS numeric[] LANGUAGE sql IMMUTABLE STRICT AS $$
    SELECT ARRAY[one[1] + other[1], one[2] + other[2], one[3] + other[3], one[4] + other[4], one[5] + other[5], one[6] + other[6]]
$$;
CREATE AGGREGATE anthill.sum_costs(numeric[]) (SFUNC = anthill.add_costs, STYPE = numeric[]);

-- Adds the rows `changed`, times the trigger's argument. The lock (7002, taken last) keeps writers from locking totals in different orders.
CREATE FUNCTION anthill.total_spending() RETURNS trigger LANGUAGE plpgsql SET jit = off AS $$
BEGIN
    IF EXISTS (SELECT FROM changed) THEN
        PERFORM pg_advisory_xact_lock(7002);
        INSERT INTO anthill.spending_totals AS t
        SELECT tenant, hour, ARRAY(SELECT cost * TG_ARGV[0]::integer FROM unnest(sums) cost)
        FROM (SELECT tenant, hour, anthill.sum_costs(costs) AS sums FROM changed GROUP BY tenant, hour) s
        ON CONFLICT (tenant, hour) DO UPDATE SET costs = anthill.add_costs(t.costs, excluded.costs);
    END IF;
    RETURN NULL;
END $$;
CREATE TRIGGER inserted AFTER INSERT ON anthill.spending REFERENCING NEW TABLE AS changed
FOR EACH STATEMENT EXECUTE FUNCTION anthill.total_spending('1');
CREATE TRIGGER updated_to AFTER UPDATE ON anthill.spending REFERENCING NEW TABLE AS changed
FOR EACH STATEMENT EXECUTE FUNCTION anthill.total_spending('1');
CREATE TRIGGER updated_from AFTER UPDATE ON anthill.spending REFERENCING OLD TABLE AS changed
FOR EACH STATEMENT EXECUTE FUNCTION anthill.total_spending('-1');
CREATE TRIGGER deleted AFTER DELETE ON anthill.spending REFERENCING OLD TABLE AS changed
FOR EACH STATEMENT EXECUTE FUNCTION anthill.total_spending('-1');

-- After the triggers, whose creation has locked the table.
INSERT INTO anthill.spending_totals
SELECT tenant, hour, ARRAY[sum(costs[1]), sum(costs[2]), sum(costs[3]), sum(costs[4]), sum(costs[5]), sum(costs[6])]
FROM anthill.spending GROUP BY tenant, hour;
