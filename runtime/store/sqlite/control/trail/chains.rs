//! The sealed state of the audit log's hash chains: both ends of each chain, and a root that counts the entries of all.
//!
//! A state that does not match its seal is treated as missing. The counts then differ, which reveals it.

use std::collections::BTreeMap;

use anthill_contracts::digest::Digest;
use anthill_contracts::ports::clock::Timestamp;
use rusqlite::{Connection, OptionalExtension as _, Row, params};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::journal::GENESIS;
use crate::sqlite::views::json;

pub(super) const TABLE: &str = "
    -- `name` is a tenant, '' for entries without one, or '*' for the root. `state` is JSON; `seal` is a hash over both.
    CREATE TABLE IF NOT EXISTS audit_chains (
        name TEXT PRIMARY KEY, state TEXT NOT NULL, seal BLOB NOT NULL
    ) STRICT, WITHOUT ROWID;
";

/// The name of the root, which is not a valid tenant name.
const ROOT: &str = "*";

/// Maximum number of findings in the root.
const FINDINGS_MAX: usize = 20;

/// Chains by name.
pub(super) type Chains = BTreeMap<String, Chain>;

/// The ends of one chain.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Chain {
    /// Link of the last entry that retention removed, from which the oldest stored entry continues.
    pub(super) anchor: Digest,
    /// Link of the newest entry.
    pub(super) head: Digest,
    /// Number of entries ever appended.
    pub(super) length: u64,
}

/// The state of the log as a whole.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Root {
    /// Number of the newest entry. Numbers are not reused after a removal.
    pub(super) number: i64,
    /// Sum of the lengths of all chains.
    pub(super) length: u64,
    /// Flaws whose evidence a later write has removed.
    pub(super) findings: Vec<Finding>,
}

/// A flaw that is reported until all entries that it may affect have expired.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Finding {
    pub(super) flaw: String,
    /// Time of the first entry appended afterwards. The time in a row that was tampered with proves nothing.
    pub(super) until: Option<Timestamp>,
}

impl Default for Chain {
    fn default() -> Self {
        Self {
            anchor: GENESIS,
            head: GENESIS,
            length: 0,
        }
    }
}

impl Chain {
    /// Loads a chain, or starts one.
    pub(super) fn load(conn: &Connection, name: &str) -> rusqlite::Result<Self> {
        Ok(load(conn, name)?.unwrap_or_default())
    }

    /// Loads all chains that match their seals.
    pub(super) fn load_all(conn: &Connection) -> rusqlite::Result<Chains> {
        let mut query = conn.prepare_cached("SELECT name, state, seal FROM audit_chains WHERE name != ?1")?;
        let rows = query.query_map([ROOT], |row| Ok(unseal(row)))?;
        rows.filter_map(Result::transpose).collect()
    }

    pub(super) fn save(&self, conn: &Connection, name: &str) -> rusqlite::Result<()> {
        save(conn, name, self)
    }
}

impl Root {
    /// Loads the root. A missing or damaged one is replaced by one that records this.
    pub(super) fn load(conn: &Connection) -> rusqlite::Result<Self> {
        if let Some(root) = load(conn, ROOT)? {
            return Ok(root);
        }
        let mut root = Self {
            length: total_length(&Chain::load_all(conn)?),
            ..Self::default()
        };
        root.record("the root of the hash chains was changed or removed".to_owned());
        Ok(root)
    }

    pub(super) fn save(&self, conn: &Connection) -> rusqlite::Result<()> {
        save(conn, ROOT, self)
    }

    /// Extends a chain by the entry with this number and hash, and returns the entry's link.
    pub(super) fn append(&mut self, chain: &mut Chain, number: i64, hash: &[u8]) -> Digest {
        chain.head = link(chain.head, number, hash);
        chain.length += 1;
        (self.number, self.length) = (number, self.length + 1);
        chain.head
    }

    /// Records a flaw. At the limit it replaces the newest finding, which it outlives.
    pub(super) fn record(&mut self, flaw: String) {
        self.findings.truncate(FINDINGS_MAX - 1);
        self.findings.push(Finding { flaw, until: None });
    }

    /// Sets the time of the findings that have none.
    pub(super) fn date_findings(&mut self, at: Timestamp) {
        for finding in &mut self.findings {
            finding.until.get_or_insert(at);
        }
    }
}

/// Returns the link of an entry: a hash over the previous link, its number and its own hash.
pub(super) fn link(previous: Digest, number: i64, hash: &[u8]) -> Digest {
    Digest::of_parts([
        b"audit link",
        &previous.as_bytes()[..],
        &number.to_le_bytes(),
        hash,
    ])
}

/// Returns the number of entries ever appended to these chains.
pub(super) fn total_length(chains: &Chains) -> u64 {
    chains.values().map(|chain| chain.length).sum()
}

fn load<T: DeserializeOwned>(conn: &Connection, name: &str) -> rusqlite::Result<Option<T>> {
    let mut query = conn.prepare_cached("SELECT name, state, seal FROM audit_chains WHERE name = ?1")?;
    let found = query.query_row([name], |row| Ok(unseal(row))).optional()?;
    Ok(found.flatten().map(|(_, state)| state))
}

fn unseal<T: DeserializeOwned>(row: &Row<'_>) -> Option<(String, T)> {
    let (name, state, stored): (String, String, [u8; 32]) = row.try_into().ok()?;
    let is_intact = Digest::from_bytes(stored) == seal(&name, &state);
    Some((name, serde_json::from_str(&state).ok().filter(|_| is_intact)?))
}

fn save(conn: &Connection, name: &str, state: &impl Serialize) -> rusqlite::Result<()> {
    let state = json(state)?;
    conn.prepare_cached("INSERT OR REPLACE INTO audit_chains VALUES (?1, ?2, ?3)")?
        .execute(params![name, state, seal(name, &state).as_bytes()])?;
    Ok(())
}

fn seal(name: &str, state: &str) -> Digest {
    Digest::of_parts(["audit seal", name, state].map(str::as_bytes))
}
