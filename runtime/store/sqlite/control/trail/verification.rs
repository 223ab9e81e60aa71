//! Verification of the audit log: each entry against its hash and its predecessor, and each chain against its sealed ends.

use std::collections::BTreeMap;
use std::path::Path;

use anthill_contracts::digest::Digest;
use anthill_contracts::ports::store::{StoreError, TrailReport};
use rusqlite::{Connection, Row, ToSql};

use super::chains::{self, Chain, Chains, Root};
use super::{COLUMNS, chain_name, has_column, stored};
use crate::journal::GENESIS;
use crate::sqlite::directory::{self, CONTROL_FILE, open_failure};
use crate::sqlite::failure::{io_failure, read_failure};
use crate::sqlite::{formats, schema};

/// The first format that has the audit log.
const FORMAT_LOGGED: u32 = 2;

/// The first format whose entries are chained.
const FORMAT_CHAINED: u32 = 3;

/// Maximum number of flawed entries that are described.
const FLAWS_MAX: usize = 100;

/// Verifies the audit log of a data directory without changing it, also while other processes write. Blocks on the disk.
///
/// Returns `None` if the directory never had a control database. Entries of format 2 are checked only against their own hashes.
pub fn verify_trail(dir: &Path) -> Result<Option<TrailReport>, StoreError> {
    let file = dir.join(CONTROL_FILE);
    if !file.try_exists().map_err(|error| io_failure(&file, &error))? {
        let is_removed = directory::check_control(dir).is_err();
        return Ok(is_removed.then(|| unusable(format!("`{CONTROL_FILE}` was removed"))));
    }
    let conn = schema::open_to_read(&file).map_err(|error| open_failure(dir, &error))?;
    let tx = conn.unchecked_transaction().map_err(read_failure)?;
    let format = schema::user_version(&tx).map_err(read_failure)?;
    formats::CONTROL.check(format)?;
    verify(&tx, format).map(Some).map_err(read_failure)
}

fn verify(conn: &Connection, format: u32) -> rusqlite::Result<TrailReport> {
    match (
        has_column(conn, "audit", "link")?,
        has_column(conn, "audit_chains", "seal")?,
    ) {
        (true, true) => verify_chains(conn),
        (false, false) if format < FORMAT_CHAINED && has_column(conn, "audit", "hash")? => verify_rows(conn),
        (false, false) if format < FORMAT_LOGGED => Ok(TrailReport::default()),
        _ => Ok(unusable(
            "a table of the audit log was changed or removed".to_owned(),
        )),
    }
}

fn verify_chains(conn: &Connection) -> rusqlite::Result<TrailReport> {
    let (root, all) = (Root::load(conn)?, Chain::load_all(conn)?);
    let mut walk = Walk::over(conn, &all, "true", &[])?;
    for (name, chain) in &all {
        if *walk.ends.get(name).unwrap_or(&chain.anchor) != chain.head {
            walk.flaws.push(missing_end(name));
        }
    }
    walk.flaws.extend(missing_chains(&root, &all));
    walk.flaws
        .extend(root.findings.into_iter().map(|finding| finding.flaw));
    let heads = all
        .iter()
        .flat_map(|(name, chain)| [name.as_bytes(), chain.head.as_bytes()]);
    Ok(TrailReport {
        entries: walk.entries,
        head: (!all.is_empty()).then(|| Digest::of_parts(heads)),
        flaws: walk.flaws,
    })
}

fn verify_rows(conn: &Connection) -> rusqlite::Result<TrailReport> {
    let mut walk = Walk::default();
    let mut query = conn.prepare(&format!("SELECT {COLUMNS} FROM audit ORDER BY number"))?;
    let mut rows = query.query([])?;
    while let Some(row) = rows.next()? {
        walk.count(damage(row)?);
    }
    Ok(TrailReport {
        entries: walk.entries,
        head: None,
        flaws: walk.flaws,
    })
}

/// The result of verifying entries from the anchors of their chains.
#[derive(Debug, Default)]
pub(super) struct Walk {
    entries: u64,
    /// The link of the last entry seen, by chain.
    pub(super) ends: BTreeMap<String, Digest>,
    pub(super) flaws: Vec<String>,
}

impl Walk {
    /// Verifies the entries that meet an SQL condition, which must select the oldest ones of each chain.
    pub(super) fn over(
        conn: &Connection,
        all: &Chains,
        condition: &str,
        values: &[&dyn ToSql],
    ) -> rusqlite::Result<Self> {
        let mut walk = Self::default();
        let sql = format!("SELECT {COLUMNS}, link FROM audit WHERE {condition} ORDER BY number");
        let mut query = conn.prepare_cached(&sql)?;
        let mut rows = query.query(values)?;
        while let Some(row) = rows.next()? {
            let (number, name, hash): (i64, _, Vec<u8>) = (row.get(0)?, chain_name(row, 2)?, row.get(7)?);
            let anchor = all.get(&name).map(|chain| chain.anchor);
            let previous = walk.ends.get(&name).copied().or(anchor).unwrap_or(GENESIS);
            let link = row.get(8).ok().map(Digest::from_bytes);
            let is_linked = anchor.is_some() && link == Some(chains::link(previous, number, &hash));
            let broken = (!is_linked).then(|| {
                format!(
                    "entry {number} does not continue the chain {}: it was inserted, moved or rewritten, or entries \
                     before it were removed",
                    owner(&name)
                )
            });
            walk.count(damage(row)?.or(broken));
            // Continuing from the stored link confines a flaw to the place where it is.
            walk.ends.insert(name, link.unwrap_or(previous));
        }
        Ok(walk)
    }

    fn count(&mut self, flaw: Option<String>) {
        self.entries += 1;
        match self.flaws.len() {
            ..FLAWS_MAX => self.flaws.extend(flaw),
            FLAWS_MAX => self
                .flaws
                .extend(flaw.map(|_| "further flawed entries are not listed".to_owned())),
            _ => {}
        }
    }
}

/// Describes a chain whose stored entries do not end at its head.
pub(super) fn missing_end(name: &str) -> String {
    format!("the newest entries {} were removed or replaced", owner(name))
}

/// Describes the difference between the root's count of entries and that of the chains, if there is one.
pub(super) fn missing_chains(root: &Root, all: &Chains) -> Option<String> {
    let (written, chained) = (root.length, chains::total_length(all));
    (written != chained).then(|| {
        format!("a chain was changed or removed: {written} entries were written, but the chains account for {chained}")
    })
}

/// Describes a row that does not match its own hash.
fn damage(row: &Row<'_>) -> rusqlite::Result<Option<String>> {
    let number: i64 = row.get(0)?;
    let is_intact = stored(row).is_ok_and(|(_, is_intact)| is_intact);
    Ok((!is_intact).then(|| format!("entry {number} is damaged: it does not match its hash")))
}

/// Names a chain in a message. The name may come from a row that was tampered with.
fn owner(name: &str) -> String {
    if name.is_empty() {
        return "of the daemon".to_owned();
    }
    let shown: String = name.escape_default().take(80).collect();
    format!("of tenant `{shown}`")
}

fn unusable(flaw: String) -> TrailReport {
    TrailReport {
        flaws: vec![flaw],
        ..TrailReport::default()
    }
}
