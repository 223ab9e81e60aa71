-- At most one row: the data directory that `anthill migrate` moves here. `summary` is JSON, and NULL until the move is verified.
CREATE TABLE anthill.migration (
    is_only boolean PRIMARY KEY DEFAULT true CHECK (is_only),
    origin  text NOT NULL,
    summary text
);
