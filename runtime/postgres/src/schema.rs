//! Schema migrations, and the active format, which is the newest event format that the nodes of a cluster may write.

use std::ops::RangeInclusive;

use anthill_contracts::job::event::EVENT_FORMAT;
use anthill_contracts::ports::cluster::Formats;
use anthill_contracts::ports::store::StoreError;

use crate::database::{Database, PgConnection};
use crate::failure::unusable;
use crate::url::DatabaseUrl;

/// The scripts that upgrade the schema to each version. The scripts of a released version are never edited.
/// Older nodes may still be running when a script runs, or rejoin afterwards, so a script may only add to the
/// schema.
const MIGRATIONS: [&[&str]; 6] = [
    &[
        "CREATE TABLE anthill.formats (name text PRIMARY KEY, number integer NOT NULL);",
        include_str!("schema/ownership.sql"),
        include_str!("schema/journal.sql"),
        include_str!("schema/control.sql"),
        include_str!("schema/files.sql"),
        include_str!("schema/facts.sql"),
        include_str!("schema/migration.sql"),
    ],
    &[include_str!("schema/receipts.sql")],
    &[
        include_str!("schema/calls.sql"),
        include_str!("schema/chains.sql"),
        include_str!("schema/totals.sql"),
    ],
    &[include_str!("schema/children.sql")],
    &[include_str!("schema/queue.sql")],
    &[include_str!("schema/poll.sql")],
];

/// The name of the row in `anthill.formats` that holds the schema version.
const SCHEMA_KEY: &str = "schema";

/// The key under which the active event format is stored in `anthill.formats` and in node cards.
pub const FORMAT_KEY: &str = "event";

/// The oldest supported server, as `server_version_num`.
const VERSION_MIN: i32 = 150_000;

/// Serializes changes of the schema and the formats. The key is `anthill` in ASCII.
const LOCK: &str = "SELECT pg_advisory_xact_lock(x'616e7468696c6c'::bigint)";

impl Database {
    /// Connects, and creates or migrates the schema. The returned handle reports an outage instead of waiting for it to end.
    pub async fn connect(url: &DatabaseUrl) -> Result<Self, StoreError> {
        let database = Self::new(url)?;
        database.migrate().await?;
        Ok(database)
    }

    /// Creates or migrates the schema. Fails if the server or the schema is not supported.
    pub async fn migrate(&self) -> Result<(), StoreError> {
        self.retry(|| async {
            let mut conn = self.connection().await?;
            check_server(&mut conn).await?;
            conn.begin().await?;
            conn.execute_script(LOCK).await?;
            let written = read_formats(&mut conn).await?;
            check_readable(written.get(FORMAT_KEY).copied().unwrap_or_default(), EVENT_FORMAT)?;
            let found = written.get(SCHEMA_KEY).copied().unwrap_or_default();
            if found == 0 {
                let sql = "SELECT 1 FROM pg_namespace WHERE nspname = 'anthill'";
                // `IF NOT EXISTS` would need the right to create the schema, even if an administrator has already
                // created it.
                if conn.query(sql, &[]).await?.is_empty() {
                    conn.execute_script("CREATE SCHEMA anthill").await?;
                }
            }
            let known = u32::try_from(MIGRATIONS.len()).unwrap_or(u32::MAX);
            for scripts in MIGRATIONS.iter().skip(found as usize) {
                conn.execute_script(&scripts.join("\n")).await?;
            }
            if found < known {
                write_format(&mut conn, SCHEMA_KEY, known).await?;
            }
            conn.commit().await
        })
        .await
    }

    /// Returns the active format. Before the first node has joined, it is the newest.
    pub async fn active_format(&self) -> Result<u8, StoreError> {
        let rows = self
            .query(
                "SELECT number FROM anthill.formats WHERE name = $1",
                &[&FORMAT_KEY],
            )
            .await?;
        Ok(rows.first().map_or(EVENT_FORMAT, |row| {
            u8::try_from(row.get::<_, i32>(0)).unwrap_or(u8::MAX)
        }))
    }

    /// Migrates a database that was restored from a backup, and raises its format to at least `format`. Fails if a node
    /// listed in its tables still renews its lease, because all such nodes should be stale entries from the backup.
    pub async fn prepare_restored(&self, format: u8) -> Result<(), StoreError> {
        if read_formats(&mut self.connection().await?).await?.is_empty() {
            return Err(unusable(
                "it has no data of anthill: restore the backup into it first",
            ));
        }
        let renewals = async || {
            let rows = self
                .query("SELECT renewals FROM anthill.nodes ORDER BY rank", &[])
                .await?;
            Ok::<Vec<i64>, StoreError>(rows.iter().map(|row| row.get(0)).collect())
        };
        let before = renewals().await?;
        // A live node renews its lease within half of its period.
        let sql = "SELECT coalesce(max((card::jsonb ->> 'lease_ms')::bigint), 0) / 2 FROM anthill.nodes";
        let wait_ms: i64 = self.query(sql, &[]).await?.first().map_or(0, |row| row.get(0));
        tokio::time::sleep(std::time::Duration::from_millis(wait_ms.unsigned_abs())).await;
        if renewals().await? != before {
            return Err(unusable(
                "nodes are running on it: check that it is the restored database, and stop them first",
            ));
        }
        self.migrate().await?;
        let sql = "UPDATE anthill.formats SET number = greatest(number, $2) WHERE name = $1";
        self.execute(sql, &[&FORMAT_KEY, &i32::from(format)])
            .await
            .map(drop)
    }

    /// Makes the newest of `formats` the active format, unless one of them is already active. If some live nodes cannot read
    /// that format, changes nothing and returns their names. Fails if the active format is newer than all of `formats`.
    ///
    /// The calling node must already have joined. An older node that starts concurrently is then either among
    /// the returned names or rejected when it starts.
    pub async fn adopt_format(&self, formats: &RangeInclusive<u8>) -> Result<Vec<String>, StoreError> {
        self.retry(|| async {
            let mut conn = self.connection().await?;
            conn.begin().await?;
            conn.execute_script(LOCK).await?;
            let active = read_formats(&mut conn)
                .await?
                .get(FORMAT_KEY)
                .copied()
                .unwrap_or_default();
            check_readable(active, *formats.end())?;
            let mut older = Vec::new();
            if active < u32::from(*formats.start()) {
                let newest = u32::from(*formats.end());
                older = older_nodes(&mut conn, newest).await?;
                if older.is_empty() {
                    write_format(&mut conn, FORMAT_KEY, newest).await?;
                }
            }
            conn.commit().await.map(|()| older)
        })
        .await
    }
}

/// Fails if the server is too old, or if its configuration breaks epoch fencing or cannot store users' text.
pub(crate) async fn check_server(conn: &mut PgConnection) -> Result<(), StoreError> {
    let sql = "SELECT current_setting('server_version_num')::integer, current_setting('server_version'),
                      current_setting('default_transaction_isolation'), current_setting('server_encoding')";
    for row in conn.query(sql, &[]).await? {
        let [version, isolation, encoding] = [1, 2, 3].map(|column| row.get::<_, &str>(column));
        if row.get::<_, i32>(0) < VERSION_MIN {
            return Err(unusable(format!(
                "PostgreSQL {version} is too old: expected 15 or newer"
            )));
        }
        // At a higher isolation level, an append's epoch check would not see a concurrent takeover.
        if isolation != "read committed" {
            return Err(unusable(format!(
                "the default isolation level is `{isolation}`: run `ALTER ROLE CURRENT_USER SET \
                 default_transaction_isolation = 'read committed'`"
            )));
        }
        if !["UTF8", "SQL_ASCII"].contains(&encoding) {
            return Err(unusable(format!(
                "its encoding is {encoding}: create it with `ENCODING 'UTF8'`"
            )));
        }
    }
    Ok(())
}

fn check_readable(active: u32, known: u8) -> Result<(), StoreError> {
    if active <= u32::from(known) {
        return Ok(());
    }
    let detail = format!("the cluster has format {active}, but this version supports up to {known}");
    Err(StoreError::TooNew { detail })
}

/// Returns the formats that the cluster writes, which are empty before the schema exists.
async fn read_formats(conn: &mut PgConnection) -> Result<Formats, StoreError> {
    let sql = "SELECT 1 FROM pg_tables WHERE schemaname = 'anthill' AND tablename = 'formats'";
    if conn.query(sql, &[]).await?.is_empty() {
        return Ok(Formats::new());
    }
    let rows = conn
        .query("SELECT name, number FROM anthill.formats", &[])
        .await?;
    let formats = rows
        .iter()
        .map(|row| (row.get(0), row.get::<_, i32>(1).cast_unsigned()));
    Ok(formats.collect())
}

async fn write_format(conn: &mut PgConnection, name: &str, number: u32) -> Result<(), StoreError> {
    let sql = "INSERT INTO anthill.formats VALUES ($1, $2) ON CONFLICT (name) DO UPDATE SET number = $2";
    conn.execute(sql, &[&name, &number.cast_signed()]).await.map(drop)
}

/// Returns the names of the live nodes that cannot read this format.
async fn older_nodes(conn: &mut PgConnection, number: u32) -> Result<Vec<String>, StoreError> {
    let sql = "SELECT card::jsonb ->> 'name' FROM anthill.nodes
               WHERE coalesce((card::jsonb -> 'formats' ->> $1)::integer, 0) < $2 ORDER BY 1";
    let rows = conn.query(sql, &[&FORMAT_KEY, &number.cast_signed()]).await?;
    Ok(rows.iter().map(|row| row.get(0)).collect())
}

#[cfg(test)]
mod tests;
