//! Checks of the server settings on which the durability of acknowledged writes depends.

use anthill_contracts::ports::store::StoreError;

use crate::database::Database;
use crate::failure::unusable;
use crate::schema::check_server;

/// The transaction age above which a warning is given. An older transaction delays `VACUUM`'s removal of dead
/// rows enough to slow nodes down.
const TRANSACTION_SECONDS_MAX: i64 = 300;

/// The durability settings and replication state of a database server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServerState {
    pub version: String,
    has_fsync: bool,
    /// Whether the role may use the schema, or create it.
    has_rights: bool,
    synchronous_commit: String,
    names_standbys: bool,
    replicas: i64,
    /// The number of replicas that are known to be asynchronous. Only the role `pg_read_all_stats` can see this.
    asynchronous: i64,
    /// The process id and the age in seconds of the oldest transaction that this role can see.
    oldest: Option<(i32, i64)>,
}

impl ServerState {
    /// Fails if the role lacks rights, or a power cut can corrupt the database.
    pub fn check(&self) -> Result<(), StoreError> {
        if !self.has_rights {
            return Err(unusable(
                "the role can neither use nor create the schema `anthill`: connect as its owner, or run `GRANT CREATE ON DATABASE \
                 NAME TO ROLE` if it does not exist yet",
            ));
        }
        if self.has_fsync {
            return Ok(());
        }
        Err(unusable(
            "`fsync` is off, so a power cut can corrupt the database: set `fsync = on`",
        ))
    }

    /// Returns a warning with a remedy for each condition that can lose acknowledged writes or slow the cluster down.
    pub fn warnings(&self) -> Vec<String> {
        let commit = self.synchronous_commit.as_str();
        let loss = "a failover can lose acknowledged jobs and repeat effects";
        let durability = match (commit, self.replicas, self.names_standbys) {
            ("off", ..) => Some("`synchronous_commit` is off, so a crash of the database can lose acknowledged jobs: set it to `on`".to_owned()),
            (_, 0, false) => None,
            (_, 0, true) => Some("no replica is connected, so writes wait: start one, or clear `synchronous_standby_names`".to_owned()),
            (_, _, false) => Some(format!("replication is asynchronous, so {loss}: name a replica in `synchronous_standby_names`")),
            ("local" | "remote_write", ..) => Some(format!("`synchronous_commit` is `{commit}`, so {loss}: set it to `on`")),
            _ => (self.asynchronous > 0).then(|| {
                format!("{} of {} replicas are asynchronous; if one of them is promoted, {loss}", self.asynchronous, self.replicas)
            }),
        };
        let old = self
            .oldest
            .filter(|(_, seconds)| *seconds > TRANSACTION_SECONDS_MAX);
        let old = old.map(|(pid, seconds)| {
            format!("process {pid} has had a transaction open for {seconds} s, which slows the cluster down: end it")
        });
        durability.into_iter().chain(old).collect()
    }
}

impl Database {
    /// Reads the state of the server, and changes nothing. Fails if the server is not supported.
    pub async fn state(&self) -> Result<ServerState, StoreError> {
        self.retry(|| async { check_server(&mut self.connection().await?).await })
            .await?;
        let sql = "
            SELECT current_setting('server_version'), current_setting('fsync')::boolean, current_setting('synchronous_commit'),
                   current_setting('synchronous_standby_names') <> '', replicas, asynchronous, pid, seconds,
                   coalesce(has_schema_privilege(to_regnamespace('anthill'), 'USAGE'), has_database_privilege(current_database(), 'CREATE'))
            FROM (SELECT count(*) AS replicas, count(*) FILTER (WHERE sync_state IN ('async', 'potential')) AS asynchronous
                  FROM pg_stat_replication) r
            LEFT JOIN (SELECT pid, extract(epoch FROM now() - xact_start)::bigint AS seconds FROM pg_stat_activity
                       WHERE xact_start IS NOT NULL AND backend_type = 'client backend' AND datname = current_database()
                       ORDER BY xact_start LIMIT 1) t ON true";
        let rows = self.query(sql, &[]).await?;
        let row = rows
            .first()
            .ok_or_else(|| unusable("it did not report its settings"))?;
        Ok(ServerState {
            version: row.get(0),
            has_fsync: row.get(1),
            has_rights: row.get(8),
            synchronous_commit: row.get(2),
            names_standbys: row.get(3),
            replicas: row.get(4),
            asynchronous: row.get(5),
            oldest: row.get::<_, Option<i32>>(6).zip(row.get(7)),
        })
    }
}

#[cfg(test)]
mod tests;
