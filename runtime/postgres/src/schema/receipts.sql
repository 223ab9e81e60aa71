-- The receipts of external agents, so that an outcome counts even if the issuing node is gone. `job_id` names no job.

CREATE TABLE anthill.receipts (
    receipt_id bytea PRIMARY KEY,
    job_id bytea NOT NULL,
    at bigint NOT NULL,
    receipt bytea NOT NULL
);
CREATE INDEX ON anthill.receipts (at);
CREATE TRIGGER forget_outcomes AFTER DELETE ON anthill.receipts FOR EACH ROW EXECUTE FUNCTION anthill.forget_outcomes();
