//! Determines what restoring a backup would roll back, by comparing the backup with the current data.
//!
//! The current data is often damaged, so each part is compared separately, and an unreadable part is reported as a
//! problem.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::SignalId;
use anthill_contracts::ports::clock::Clock;
use anthill_contracts::ports::control::{ControlSpace, ControlStore as _};
use anthill_contracts::ports::fleet::LinkState;
use anthill_contracts::ports::identity::{Caller, KeyRow};
use anthill_fleet::{Credentials, FLEET_DIR};
use anthill_signals::facts::codec;
use anthill_signals::facts::fact::{Fact, TombstoneTarget};
use anthill_store::ControlDb;
use anthill_store::backup::{self, JournalChanges, UnpackedBackup};
use serde::Serialize;

use super::keys::Keys;

const PAGE_ROWS: usize = 1000;

/// Everything that a restore rolls back. A part is `None` if it could not be compared.
#[derive(Debug, Default, Serialize)]
pub struct RestoreRollback {
    /// Jobs, spending and writes.
    pub journal: Option<JournalChanges>,
    /// API keys and operators' settings.
    pub control: Option<ControlChanges>,
    /// Learned signals.
    pub knowledge: Option<KnowledgeChanges>,
    /// Membership in a fleet.
    pub fleet: Option<FleetChanges>,
    /// The reasons why parts could not be compared.
    pub problems: Vec<String>,
}

/// The API keys and operators' settings that differ.
#[derive(Debug, Serialize)]
pub struct ControlChanges {
    /// Keys that were revoked since the backup, and are valid again.
    pub keys_valid_again: Vec<KeyRow>,
    /// Keys that were created since the backup, and stop working.
    pub keys_lost: Vec<KeyRow>,
    /// Holds on work.
    pub holds: RowChanges,
    /// Degradation levels.
    pub levels: RowChanges,
    /// Jobs that are exempt from garbage collection.
    pub kept_jobs: RowChanges,
    /// Pushed bundles.
    pub bundles: RowChanges,
    #[serde(skip)]
    shares_keys: bool,
}

/// The names of the records of one kind that differ.
#[derive(Debug, Default, Serialize)]
pub struct RowChanges {
    /// Created since the backup.
    pub lost: Vec<String>,
    /// Removed since the backup.
    pub returning: Vec<String>,
    /// Changed since the backup.
    pub reverted: Vec<String>,
}

/// The knowledge that differs.
#[derive(Debug, Serialize)]
pub struct KnowledgeChanges {
    /// The number of signals that were learned since the backup.
    pub signals_lost: u64,
    /// Signals, nodes and tenants whose knowledge was revoked since the backup.
    pub revocations_lost: Vec<String>,
}

/// The fleet state that differs.
#[derive(Debug, Default, Serialize)]
pub struct FleetChanges {
    /// Nodes that were revoked since the backup.
    pub revocations_lost: Vec<String>,
    /// Whether the restore loses a node identity or fleet membership that only the current data has.
    pub identity_lost: bool,
}

impl RestoreRollback {
    /// Compares a backup with the data in `dir`, or returns `None` if `dir` has no data. Performs blocking I/O.
    pub async fn compute(backup: &UnpackedBackup, dir: &Path, clock: &Arc<dyn Clock>) -> Option<Self> {
        let current = backup::current_data(dir)?;
        let restored = backup.path();
        let created_at = backup.manifest().created_at;
        let sides = ComparedDirectories {
            current: &current,
            restored: &restored,
        };
        let journal = backup::compare_journals(&current, &restored, created_at);
        let mut problems = Vec::new();
        let mut rollback = Self {
            journal: sides.changes_or_problem("journal.db", journal.map_err(Into::into), &mut problems),
            control: sides.changes_or_problem("control.db", sides.control(clock).await, &mut problems),
            knowledge: sides.changes_or_problem("knowledge.db", sides.knowledge(), &mut problems),
            fleet: sides.changes_or_problem(FLEET_DIR, sides.fleet(clock), &mut problems),
            problems,
        };
        if rollback.is_unrelated(backup.manifest().jobs) {
            let problem = "the data shares no job and no API key with the backup, so it may not be the data that was backed up";
            rollback.problems.push(problem.to_owned());
        }
        Some(rollback)
    }

    /// Whether the current data has nothing in common with the backup, as when a daemon has started on an empty volume.
    fn is_unrelated(&self, jobs_in_backup: u64) -> bool {
        let (Some(journal), Some(control)) = (&self.journal, &self.control) else {
            return false;
        };
        let absent = journal.jobs.iter().filter(|job| job.before.is_none()).count();
        let has_any = absent > 0 || !control.keys_valid_again.is_empty();
        has_any && absent as u64 == jobs_in_backup && !control.shares_keys
    }
}

/// Whether a backup was taken from a node in a fleet.
pub fn is_fleet_backup(backup: &UnpackedBackup) -> bool {
    backup.path().join(FLEET_DIR).exists()
}

/// The two directories that are compared.
struct ComparedDirectories<'a> {
    current: &'a Path,
    restored: &'a Path,
}

impl ComparedDirectories<'_> {
    /// Returns the `changes` to one file or folder of the data directory. If they are unknown, adds the reason to
    /// `problems`.
    fn changes_or_problem<T>(
        &self,
        entry: &str,
        changes: Result<T, UserError>,
        problems: &mut Vec<String>,
    ) -> Option<T> {
        let is_gone = self.restored.join(entry).exists() && !self.current.join(entry).exists();
        let why = match changes {
            _ if is_gone => "it is missing".to_owned(),
            Ok(changes) => return Some(changes),
            Err(problem) if problem.code == &codes::DATA_TOO_NEW => "a newer version wrote it".to_owned(),
            Err(problem) => problem.message,
        };
        problems.push(format!("`{entry}` cannot be compared: {why}"));
        None
    }

    async fn control(&self, clock: &Arc<dyn Clock>) -> Result<ControlChanges, UserError> {
        let current = ControlDb::open_read_only(self.current)?.map(Arc::new);
        let restored = ControlDb::open_read_only(self.restored)?.map(Arc::new);
        let current = current.as_ref();
        let restored = restored.as_ref();
        let before = valid_keys(current, clock).await?;
        let after = valid_keys(restored, clock).await?;
        let only_in = |keys: &BTreeMap<String, KeyRow>, others: &BTreeMap<String, KeyRow>| {
            let own = keys.values().filter(|key| !others.contains_key(&key.id));
            own.cloned().collect()
        };
        Ok(ControlChanges {
            keys_valid_again: only_in(&after, &before),
            keys_lost: only_in(&before, &after),
            holds: RowChanges::between(current, restored, ControlSpace::Holds).await?,
            levels: RowChanges::between(current, restored, ControlSpace::Levels).await?,
            kept_jobs: RowChanges::between(current, restored, ControlSpace::Kept).await?,
            bundles: RowChanges::between(current, restored, ControlSpace::Bundles).await?,
            shares_keys: before.keys().any(|id| after.contains_key(id)),
        })
    }

    fn knowledge(&self) -> Result<KnowledgeChanges, UserError> {
        let before = KnowledgeContents::read(self.current)?;
        let after = KnowledgeContents::read(self.restored)?;
        let revoked = before
            .revoked
            .difference(&after.revoked)
            .map(|target| match target {
                TombstoneTarget::Signal(signal) => signal.to_string(),
                TombstoneTarget::Origin(origin) => format!("node {:016x}", origin.node),
                TombstoneTarget::Tenant(tenant) => format!("tenant {tenant:032x}"),
            });
        Ok(KnowledgeChanges {
            signals_lost: before.signals.difference(&after.signals).count() as u64,
            revocations_lost: revoked.collect::<BTreeSet<_>>().into_iter().collect(),
        })
    }

    fn fleet(&self, clock: &Arc<dyn Clock>) -> Result<FleetChanges, UserError> {
        let open = |dir: &Path| Credentials::open(&dir.join(FLEET_DIR), Arc::clone(clock));
        let Some(before) = open(self.current)? else {
            return Ok(FleetChanges::default());
        };
        let is_same = |after: &Credentials| {
            (after.node(), after.authority_certificate()) == (before.node(), before.authority_certificate())
        };
        let Some(after) = open(self.restored)?.filter(is_same) else {
            return Ok(FleetChanges {
                identity_lost: true,
                ..FleetChanges::default()
            });
        };
        let revoked = before.nodes().into_iter().filter(|node| {
            let is_known = super::fleet::node_number(node).is_some_and(|number| after.is_revoked(number));
            node.state == LinkState::Revoked && !is_known
        });
        Ok(FleetChanges {
            revocations_lost: revoked
                .map(|node| format!("{} ({})", node.name, node.node))
                .collect(),
            identity_lost: false,
        })
    }
}

impl RowChanges {
    async fn between(
        current: Option<&Arc<ControlDb>>,
        restored: Option<&Arc<ControlDb>>,
        space: ControlSpace,
    ) -> Result<Self, UserError> {
        let before = read_rows(current, space).await?;
        let mut after = read_rows(restored, space).await?;
        let mut changes = Self::default();
        // A row is named `TENANT/NAME`, with an empty tenant if it applies to all.
        let shown = |name: &str| name.trim_start_matches('/').to_owned();
        for (name, value) in before {
            match after.remove(&name) {
                None => changes.lost.push(shown(&name)),
                Some(earlier) if earlier != value => changes.reverted.push(shown(&name)),
                Some(_) => {}
            }
        }
        changes.returning = after.keys().map(|name| shown(name)).collect();
        Ok(changes)
    }
}

/// The signals and the revocations in a knowledge store.
#[derive(Default)]
struct KnowledgeContents {
    signals: BTreeSet<SignalId>,
    revoked: BTreeSet<TombstoneTarget>,
}

impl KnowledgeContents {
    fn read(dir: &Path) -> Result<Self, UserError> {
        let mut learned = Self::default();
        backup::visit_facts(dir, |key, value| match codec::decode_row(key, value) {
            Ok(Fact::Signal { signal, .. }) => drop(learned.signals.insert(signal.id)),
            Ok(Fact::Tomb { tomb, .. }) => drop(learned.revoked.insert(tomb.target)),
            _ => {}
        })?;
        Ok(learned)
    }
}

/// Returns the currently valid API keys, by ID.
async fn valid_keys(
    control: Option<&Arc<ControlDb>>,
    clock: &Arc<dyn Clock>,
) -> Result<BTreeMap<String, KeyRow>, UserError> {
    let Some(control) = control else {
        return Ok(BTreeMap::new());
    };
    let owner = rustix::process::geteuid().as_raw();
    let keys = Keys::open(Arc::clone(control) as _, Arc::clone(clock), owner).await?;
    let rows = keys.control(&Caller::owner()).list().await?;
    Ok(rows.into_iter().map(|key| (key.id.clone(), key)).collect())
}

async fn read_rows(
    control: Option<&Arc<ControlDb>>,
    space: ControlSpace,
) -> Result<BTreeMap<String, Vec<u8>>, UserError> {
    let mut rows = BTreeMap::new();
    let Some(control) = control else { return Ok(rows) };
    loop {
        let after = rows.keys().next_back().cloned().unwrap_or_default();
        let page = control.list(space, after, PAGE_ROWS).await?;
        let known = rows.len();
        rows.extend(page.into_iter().map(|row| (row.name, row.value)));
        if rows.len() == known {
            return Ok(rows);
        }
    }
}
