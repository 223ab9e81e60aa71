//! Snapshots of the knowledge as of a job's start.
//!
//! Tasks finish in any order, and other jobs learn concurrently. A job is reproducible only if all its tasks read the
//! same knowledge, even after a crash. A snapshot is therefore a pinned version of the replica (see
//! [`UndoLog`]), and copies nothing. Revocations and observed harm apply at once,
//! regardless of the snapshot.
//!
//! Trust and pooling are estimated from all evidence ([`BeliefCache`]). Once there is much evidence, successive snapshots
//! share these estimates, as live recalls do. Each snapshot records the replica version that its estimates came from, so
//! that a restarted node computes the same ones.

use std::collections::{BTreeMap, BTreeSet};

use anthill_contracts::digest::Digest;
use anthill_contracts::id::SignalId;
use anthill_contracts::knowledge::recall::{RecallRequest, SnapshotRef};
use anthill_contracts::knowledge::signal::{FactOrigin, Receipt, SelectionReason};
use anthill_contracts::ports::clock::Timestamp;
use serde::{Deserialize, Serialize};

use super::choose::{RecallDecision, SignalChooser};
use super::fact_store::FactStore;
use super::trials::Trials;
use super::{KnowledgeBase, VIEW_TTL_MS, route};
use crate::beliefs::contrast::{Contrast, LessonRole};
use crate::beliefs::lifecycle::{self, HARM_MAX, StateReason};
use crate::beliefs::view::BeliefCache;
use crate::choice::retrieval::Vector;
use crate::facts::fact::{Fact, ScopeId};
use crate::facts::replica::UndoLog;

/// Maximum time for which new jobs reuse a snapshot while nothing is learned.
const REUSE_MS_MAX: u64 = 60 * 60 * 1000;

/// If the replica has at most this many evidence cells, every snapshot gets freshly computed beliefs.
const FRESH_CELLS_MAX: u64 = 128;

/// Snapshots share their beliefs until the replica has had one change per this many evidence cells. This limits the
/// amortized cost of recomputing the beliefs.
const CELLS_PER_CHANGE: u64 = 4;

/// Maximum number of cached `BeliefCache` values per tenant. Others are recomputed on demand.
const VIEWS_PER_TENANT_MAX: usize = 16;

/// The replica version and the time from which a snapshot's beliefs are computed.
type ViewSource = (u64, Timestamp);

/// A job's snapshot of the knowledge.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct KnowledgeSnapshot {
    /// The reference to this snapshot that the job's journal stores.
    pub cut: SnapshotRef,
    version: u64,
    view: ViewSource,
    /// Digest of the built-in signals when the snapshot was taken. Part of the stored format.
    builtins: Digest,
}

/// The latest snapshot. The replica version behind its beliefs stays readable, so that the next snapshot can share them.
#[derive(Clone, Copy)]
struct LatestSnapshot {
    snapshot: KnowledgeSnapshot,
    /// The replica's change counts at the snapshot.
    changes: (u64, u64),
    /// The replica's change count at the version from which the snapshot's beliefs are computed.
    view_changes: u64,
}

/// The latest snapshot, and each tenant's cached beliefs for snapshots.
#[derive(Default)]
pub(super) struct SnapshotCache {
    newest: Option<LatestSnapshot>,
    views: BTreeMap<u128, BTreeMap<ViewSource, BeliefCache>>,
    /// The number of removals from the replica that the cached beliefs reflect.
    removals: u64,
}

impl KnowledgeBase {
    /// Takes a snapshot, which stays readable until [`KnowledgeBase::release`].
    pub fn snapshot(&mut self, now: u64) -> KnowledgeSnapshot {
        let changes = self.store.change_counts();
        let age = |at: Timestamp| now.saturating_sub(at.0);
        let newest = self.snapshots.newest;
        let is_fresh = |KnowledgeSnapshot { version, view, .. }| {
            age(view.1)
                < if view.0 == version {
                    REUSE_MS_MAX
                } else {
                    VIEW_TTL_MS
                }
        };
        let snapshot = match newest {
            Some(newest) if newest.changes == changes && is_fresh(newest.snapshot) => newest.snapshot,
            _ => {
                let cells = self.store.replica.cell_count() as u64;
                let shared = newest.filter(|newest| {
                    cells > FRESH_CELLS_MAX.max((changes.0 - newest.view_changes) * CELLS_PER_CHANGE)
                        && newest.changes.1 == changes.1
                        && age(newest.snapshot.view.1) < VIEW_TTL_MS
                });
                let version = self.history().new_version();
                let at = Timestamp(now);
                let snapshot = KnowledgeSnapshot {
                    cut: SnapshotRef {
                        digest: self.digest(),
                        at,
                    },
                    version,
                    view: shared.map_or((version, at), |newest| newest.snapshot.view),
                    builtins: self.store.builtin_digest,
                };
                self.history().pin(snapshot.view.0);
                self.replace_latest(Some(LatestSnapshot {
                    snapshot,
                    changes,
                    view_changes: shared.map_or(changes.0, |newest| newest.view_changes),
                }));
                snapshot
            }
        };
        self.pin(&snapshot);
        snapshot
    }

    /// Pins a stored snapshot, so that it stays readable. Built-in signals are not stored, so the snapshot
    /// uses the current ones.
    pub fn pin(&mut self, snapshot: &KnowledgeSnapshot) {
        self.history().pin(snapshot.version);
        self.history().pin(snapshot.view.0);
    }

    /// Unpins a snapshot.
    pub fn release(&mut self, snapshot: &KnowledgeSnapshot) {
        self.history().unpin(snapshot.version);
        self.unpin_view(snapshot.view);
    }

    /// Converts the snapshots of knowledge format 1, which were full copies of the facts. `copies` must be ordered oldest
    /// first. The resulting snapshots are not pinned yet.
    pub fn import_copies(&mut self, copies: Vec<(SnapshotRef, Vec<Fact>)>) -> Vec<KnowledgeSnapshot> {
        let mut snapshots = Vec::new();
        for (cut, _) in &copies {
            let version = self.history().new_version();
            snapshots.push(KnowledgeSnapshot {
                cut: *cut,
                version,
                view: (version, cut.at),
                builtins: self.store.builtin_digest,
            });
        }
        for (snapshot, (_, facts)) in snapshots.iter().zip(copies).rev() {
            self.store.replica.record_copy(snapshot.version, facts);
        }
        snapshots
    }

    /// Returns the undo log, which must be stored together with the facts.
    pub const fn history(&mut self) -> &mut UndoLog {
        self.store.replica.history_mut()
    }

    /// Returns a digest that is equal for equal knowledge, and changes with every new signal and every run.
    pub fn digest(&mut self) -> Digest {
        let builtins = self.store.builtin_digest;
        match self.store.replica.fingerprint() {
            0 => builtins,
            learned => Digest::of_parts([builtins.as_bytes().as_slice(), &learned.to_le_bytes()]),
        }
    }

    /// Selects the signals for a run from a snapshot. Omits signals that have since been revoked or caused harm.
    pub fn recall_at(
        &mut self,
        snapshot: &KnowledgeSnapshot,
        ask: &RecallRequest,
        vector: Option<&Vector>,
        now: u64,
    ) -> Receipt {
        let tenant = FactOrigin::tenant_number(&ask.tenant);
        self.store.index_tree(&ask.scope);
        self.views.refresh(&self.store, tenant, now);
        let mut banned = BTreeSet::new();
        // Repeat until no new signal is banned: a ban can change the model, and with it the candidates.
        loop {
            let decided = self.decide_at(snapshot, ask, vector, &banned);
            let candidates = decided.choice.considered.iter().map(|known| known.signal);
            let before = banned.len();
            let view = self.views.get(tenant);
            let all = candidates.chain(route::choice_signals(ask));
            banned.extend(all.filter(|signal| is_banned(&self.store, view, *signal)));
            let exposures = decided.exposures.iter();
            let conventions = exposures.filter(|one| one.chosen == SelectionReason::Convention);
            let has_harmed =
                |id: &SignalId| view.is_some_and(|view| should_end_trial_for_harm(&self.store, view, *id));
            banned.extend(conventions.map(|one| one.signal).filter(has_harmed));
            if banned.len() == before {
                return self.issue_receipt(ask, decided, now);
            }
        }
    }

    /// Drops the latest snapshot if the next job would not share it, so that changes are no longer logged for it.
    pub(super) fn expire_latest(&mut self, now: u64) {
        let changes = self.store.change_counts();
        let is_outdated = |newest: LatestSnapshot| {
            newest.changes != changes && now.saturating_sub(newest.snapshot.view.1.0) >= VIEW_TTL_MS
        };
        if self.snapshots.newest.is_some_and(is_outdated) {
            self.replace_latest(None);
        }
    }

    fn decide_at(
        &mut self,
        snapshot: &KnowledgeSnapshot,
        ask: &RecallRequest,
        vector: Option<&Vector>,
        banned: &BTreeSet<SignalId>,
    ) -> RecallDecision {
        let store = &mut self.store;
        let snapshots = &mut self.snapshots;
        let tenant = FactOrigin::tenant_number(&ask.tenant);
        let at = snapshot.cut.at.0;
        let (_, removals) = store.change_counts();
        if std::mem::replace(&mut snapshots.removals, removals) != removals {
            snapshots.views.clear();
        }
        let views = snapshots.views.entry(tenant).or_default();
        if views.len() >= VIEWS_PER_TENANT_MAX && !views.contains_key(&snapshot.view) {
            views.pop_first();
        }
        let view = views.entry(snapshot.view).or_insert_with(|| {
            store.replica.history_mut().select(Some(snapshot.view.0));
            store.compute_beliefs(tenant, snapshot.view.1.0)
        });
        store.replica.history_mut().select(Some(snapshot.version));
        for scope in ask.scope.lineage() {
            view.refresh(&store.replica, ScopeId::from_path(&scope), at, &store.params);
        }
        let chooser = SignalChooser {
            store,
            view: Some(view),
            trials: &Trials::default(),
        };
        let decided = chooser.decide(ask, vector, at, banned);
        store.replica.history_mut().select(None);
        decided
    }

    fn replace_latest(&mut self, newest: Option<LatestSnapshot>) {
        if let Some(old) = std::mem::replace(&mut self.snapshots.newest, newest) {
            self.unpin_view(old.snapshot.view);
        }
    }

    fn unpin_view(&mut self, view: ViewSource) {
        self.history().unpin(view.0);
        if !self.history().is_pinned(view.0) {
            self.snapshots.views.retain(|_, views| {
                views.remove(&view);
                !views.is_empty()
            });
        }
    }
}

/// Returns whether the live evidence shows enough harm to end a lesson's trial as a convention.
fn should_end_trial_for_harm(held: &FactStore, view: &BeliefCache, lesson: SignalId) -> bool {
    held.replica.has_harm(lesson)
        && Contrast::read(
            &held.reader(view, view.computed_at()),
            lesson,
            LessonRole::Convention,
        )
        .incidents
            >= HARM_MAX
}

/// Returns whether the live facts show that a signal is revoked or has caused harm.
fn is_banned(held: &FactStore, view: Option<&BeliefCache>, signal: SignalId) -> bool {
    let has_harmed = |view: &BeliefCache| {
        let status = lifecycle::compute_status(&held.replica, view, signal, view.computed_at(), &held.params);
        matches!(status.reasons.first(), Some(StateReason::Harmed { .. }))
    };
    held.replica.is_signal_revoked(signal) || (held.replica.has_harm(signal) && view.is_some_and(has_harmed))
}

#[cfg(test)]
mod tests;
