//! Creation of the schema, and the formats that the nodes of a cluster write.

use anthill_contracts::ports::cluster::Formats;
use anthill_contracts::ports::store::StoreError;

use crate::database::{Connection, Database};
use crate::failure::unusable;
use crate::url::DatabaseUrl;

/// The scripts that lead to each version of the schema. A released version is never edited. Older nodes may still be
/// running when a script does, so it may only add to the schema.
const MIGRATIONS: [&[&str]; 4] = [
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
];

/// The name of the schema's version among the formats.
const SCHEMA: &str = "schema";

/// The oldest supported server, as `server_version_num`.
const VERSION_MIN: i32 = 150_000;

/// Serializes changes of the schema and the formats. The key is `anthill` in ASCII.
const LOCK: &str = "SELECT pg_advisory_xact_lock(x'616e7468696c6c'::bigint)";

impl Database {
    /// Connects, creates or migrates the schema, and returns a prompt handle.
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
            conn.script(LOCK).await?;
            let found = written(&mut conn).await?.get(SCHEMA).copied().unwrap_or_default();
            if found == 0 {
                let sql = "SELECT 1 FROM pg_namespace WHERE nspname = 'anthill'";
                // `IF NOT EXISTS` would need the right to create it, also where an administrator has done so.
                if conn.query(sql, &[]).await?.is_empty() {
                    conn.script("CREATE SCHEMA anthill").await?;
                }
            }
            let known = u32::try_from(MIGRATIONS.len()).unwrap_or(u32::MAX);
            check_readable(SCHEMA, found, known)?;
            for scripts in MIGRATIONS.iter().skip(found as usize) {
                conn.script(&scripts.join("\n")).await?;
            }
            if found < known {
                write(&mut conn, SCHEMA, known).await?;
            }
            conn.commit().await
        })
        .await
    }

    /// Makes these formats the ones that the cluster writes, unless a live node does not read them: then it changes nothing, and
    /// returns the names of such nodes. Fails if the cluster already writes a newer one.
    ///
    /// The caller must have joined with these formats in its card. So of an older and a newer node that start at once, either the
    /// newer one sees the older one, or the older one is rejected.
    pub async fn adopt_formats(&self, own: &Formats) -> Result<Vec<String>, StoreError> {
        self.retry(|| async {
            let mut conn = self.connection().await?;
            conn.begin().await?;
            conn.script(LOCK).await?;
            let written = written(&mut conn).await?;
            let mut older = Vec::new();
            for (name, known) in own {
                let found = written.get(name).copied().unwrap_or_default();
                check_readable(name, found, *known)?;
                if found < *known {
                    older.extend(older_nodes(&mut conn, name, *known).await?);
                    write(&mut conn, name, *known).await?;
                }
            }
            if older.is_empty() {
                conn.commit().await?;
            } else {
                conn.rollback().await?;
            }
            older.sort();
            older.dedup();
            Ok(older)
        })
        .await
    }
}

/// Fails if the server is too old, or is set up in a way that breaks the fence or users' text.
pub(crate) async fn check_server(conn: &mut Connection) -> Result<(), StoreError> {
    let sql = "SELECT current_setting('server_version_num')::integer, current_setting('server_version'),
                      current_setting('default_transaction_isolation'), current_setting('server_encoding')";
    for row in conn.query(sql, &[]).await? {
        let [version, isolation, encoding] = [1, 2, 3].map(|column| row.get::<_, &str>(column));
        if row.get::<_, i32>(0) < VERSION_MIN {
            return Err(unusable(format!(
                "PostgreSQL {version} is too old: expected 15 or newer"
            )));
        }
        // At a higher level the fence of an append does not see a concurrent takeover.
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

fn check_readable(name: &str, found: u32, known: u32) -> Result<(), StoreError> {
    if found <= known {
        return Ok(());
    }
    let detail = format!("the database has {name} format {found}, but this version supports up to {known}");
    Err(StoreError::TooNew { detail })
}

/// Returns the formats that the cluster writes; none before the schema exists.
async fn written(conn: &mut Connection) -> Result<Formats, StoreError> {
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

async fn write(conn: &mut Connection, name: &str, number: u32) -> Result<(), StoreError> {
    let sql = "INSERT INTO anthill.formats VALUES ($1, $2) ON CONFLICT (name) DO UPDATE SET number = $2";
    conn.execute(sql, &[&name, &number.cast_signed()]).await.map(drop)
}

/// Returns the names of the live nodes that do not read this format.
async fn older_nodes(conn: &mut Connection, name: &str, number: u32) -> Result<Vec<String>, StoreError> {
    let sql = "SELECT card::jsonb ->> 'name' FROM anthill.nodes
               WHERE coalesce((card::jsonb -> 'formats' ->> $1)::integer, 0) < $2";
    let rows = conn.query(sql, &[&name, &number.cast_signed()]).await?;
    Ok(rows.iter().map(|row| row.get(0)).collect())
}

#[cfg(test)]
mod tests;
