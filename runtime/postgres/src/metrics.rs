//! Metrics of the database connection.

use ::metrics::{Unit, describe_counter, describe_gauge, describe_histogram};

/// 1 if the last statement or connection attempt got a response, otherwise 0.
pub const UP: &str = "anthill_postgres_ready";
/// Statements sent.
pub const QUERIES: &str = "anthill_postgres_queries_total";
/// Seconds that a statement took.
pub const DURATION: &str = "anthill_postgres_query_duration_seconds";
/// Operations that were retried because the database was unavailable.
pub const RETRIES: &str = "anthill_postgres_retries_total";

/// Describes the metrics to the recorder.
pub fn describe() {
    describe_gauge!(
        UP,
        "1 if the cluster's database responds to this node. Moves when the database or the network fails."
    );
    describe_counter!(
        QUERIES,
        "Statements sent to the cluster's database. Moves when a node is in a cluster; faster while jobs run."
    );
    describe_histogram!(
        DURATION,
        Unit::Seconds,
        "Duration of database statements. Moves when a node is in a cluster; higher with a slow disk or replica."
    );
    describe_counter!(
        RETRIES,
        "Database operations that were repeated. Moves when a connection is lost or the database is unavailable."
    );
}
