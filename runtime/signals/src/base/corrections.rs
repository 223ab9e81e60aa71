//! Lesson provenance: the tasks that taught a lesson, whether a checker saw them, and the lesson that it supersedes.

use std::collections::BTreeSet;

use anthill_contracts::id::{JobId, ScopePath, SignalId};
use anthill_contracts::knowledge::signal::{EDIT_SOURCE, SignalState};

use super::learn::Learner;
use super::{Contribution, ContributionResult, KnowledgeBase, SignalRejection, conventions, recurrence};
use crate::beliefs::{lifecycle, pins};
use crate::facts::fact::{ExtensionFact, Fact, TombstoneReason, TombstoneTarget};
use crate::facts::replica::notes::{self, TASK, TASK_BYTES_MAX};

/// Maximum number of tasks linked to one lesson on one node. A further task replaces the oldest.
const TASKS_MAX: usize = 2048;

/// Maximum length of the chain of edits that is followed from a lesson.
const EDITS_MAX: usize = 256;

impl Learner<'_> {
    pub(super) fn mark_checked(&mut self, lesson: SignalId, tenant: u128, now: u64) -> Option<Fact> {
        if !notes::is_unchecked(&self.store.replica, lesson, tenant) {
            return None;
        }
        self.store.write_note(
            tenant,
            notes::new_for_lesson(notes::UNCHECKED, lesson, Vec::new()),
            now,
        )
    }

    pub(super) fn link_task(
        &mut self,
        lesson: SignalId,
        tenant: u128,
        job: JobId,
        task: &str,
        now: u64,
    ) -> Vec<Fact> {
        let task = truncate_task(task);
        let replica = &self.store.replica;
        let is_lesson = replica
            .signal(lesson)
            .is_some_and(|signal| signal.body.text().is_some());
        let own = replica
            .extensions_about(lesson, TASK)
            .filter(|(origin, _)| *origin == self.store.origin(tenant));
        let own: Vec<&ExtensionFact> = own.map(|(_, note)| note).collect();
        if !is_lesson
            || task.is_empty()
            || replica.is_signal_revoked(lesson)
            || own.iter().any(|note| links_task(note, task))
        {
            return Vec::new();
        }
        let is_repeated = !own.is_empty();
        let reusable = own.iter().filter(|note| note.key.starts_with(lesson.as_bytes()));
        let oldest = reusable.min_by_key(|note| (!note.content.is_empty(), note.at));
        let hash = blake3::hash(&[&now.to_le_bytes(), task.as_bytes()].concat());
        let key = match oldest.filter(|note| note.content.is_empty() || own.len() >= TASKS_MAX) {
            Some(note) => note.key.clone(),
            None => [lesson.as_bytes(), &hash.as_bytes()[..8]].concat(),
        };
        let note = ExtensionFact {
            key,
            ..notes::new_for_lesson(TASK, lesson, [job.as_bytes(), task.as_bytes()].concat())
        };
        self.store.hide_from_snapshots(&note, self.store.origin(tenant));
        let mut facts = Vec::from_iter(self.store.write_note(tenant, note, now));
        self.store.reindex(lesson);
        if let Some(view) = self.views.get(tenant).filter(|_| is_repeated) {
            facts.extend(conventions::nominate(self.store, view, lesson, now));
        }
        facts
    }
}

impl KnowledgeBase {
    /// Links a lesson to the masked text of a task that taught it, so that the tenant's similar tasks find
    /// the lesson. Returns the facts to store.
    pub fn link_task(
        &mut self,
        lesson: SignalId,
        tenant: u128,
        job: JobId,
        task: &str,
        now: u64,
    ) -> Vec<Fact> {
        self.learner().link_task(lesson, tenant, job, task, now)
    }

    /// Removes a link that this node created with [`Self::link_task`].
    pub fn unlink_task(&mut self, lesson: SignalId, tenant: u128, task: &str, now: u64) -> Vec<Fact> {
        let own = self.store.origin(tenant);
        let link = self
            .store
            .replica
            .extensions_about(lesson, TASK)
            .find(|(origin, note)| *origin == own && links_task(note, truncate_task(task)));
        let withdrawn = link.map(|(_, note)| ExtensionFact {
            content: Vec::new(),
            ..note.clone()
        });
        let fact = withdrawn.and_then(|note| self.store.write_note(tenant, note, now));
        self.store.reindex(lesson);
        Vec::from_iter(fact)
    }

    /// Returns the number of a tenant's tasks that taught a lesson.
    pub fn task_count(&self, lesson: SignalId, tenant: u128) -> usize {
        notes::for_lesson(&self.store.replica, TASK, lesson, tenant)
            .filter_map(notes::decode_task)
            .count()
    }

    /// Copies the task links of the lesson `from` to the lesson `to`.
    pub(super) fn inherit_tasks(
        &mut self,
        from: SignalId,
        to: SignalId,
        tenant: u128,
        now: u64,
    ) -> Vec<Fact> {
        let links = notes::for_lesson(&self.store.replica, TASK, from, tenant)
            .filter(|note| !note.content.is_empty());
        let copies: Vec<ExtensionFact> = links
            .take(TASKS_MAX)
            .map(|note| ExtensionFact {
                about: Some(to),
                ..note.clone()
            })
            .collect();
        let mut facts = Vec::new();
        for note in copies {
            self.store.hide_from_snapshots(&note, self.store.origin(tenant));
            facts.extend(self.store.write_note(tenant, note, now));
        }
        self.store.reindex(to);
        facts
    }

    /// Withdraws this node's inherited task links whose source lesson or original link was erased.
    pub(super) fn erase_inherited_tasks(&mut self, now: u64) -> Vec<Fact> {
        let replica = &self.store.replica;
        let is_erased = |id| {
            replica
                .tombstone(TombstoneTarget::Signal(id))
                .is_some_and(|tomb| tomb.why == TombstoneReason::Erasure)
        };
        if !replica
            .tombstones()
            .any(|tomb| tomb.why == TombstoneReason::Erasure)
            && replica.extensions(notes::ERASURE).next().is_none()
        {
            return Vec::new();
        }
        // The key of a withdrawn link may have been reused for another task.
        let has_lost_original = |copy: &ExtensionFact| {
            let first = notes::decode_ids(&copy.key).next();
            first != copy.about && {
                let original = ExtensionFact {
                    about: first,
                    ..notes::new_keyed(TASK, copy.key.clone(), Vec::new())
                };
                replica
                    .extensions_by_id(original.id())
                    .any(|(_, original)| original.content != copy.content)
            }
        };
        let due = replica
            .extensions(TASK)
            .filter(|(origin, note)| origin.node == self.store.node && !note.content.is_empty())
            .filter(|(_, note)| notes::decode_ids(&note.key).any(is_erased) || has_lost_original(note));
        let due = due.map(|(origin, note)| (origin, note.clone())).collect();
        self.erase_local_tasks(due, now)
    }

    /// Marks a lesson as unchecked: an agent proposed it for a task that no checker had seen. Until a run succeeds with the
    /// lesson, only a share of recalls may show it.
    pub fn mark_unchecked(&mut self, lesson: SignalId, tenant: u128, now: u64) -> Vec<Fact> {
        Vec::from_iter(self.store.write_note(
            tenant,
            notes::new_for_lesson(notes::UNCHECKED, lesson, vec![1]),
            now,
        ))
    }

    /// Returns whether a lesson is marked by [`Self::mark_unchecked`].
    pub fn is_unchecked(&self, lesson: SignalId, tenant: u128) -> bool {
        notes::is_unchecked(&self.store.replica, lesson, tenant)
    }

    /// Undoes [`Self::mark_unchecked`].
    pub fn mark_checked(&mut self, lesson: SignalId, tenant: u128, now: u64) -> Vec<Fact> {
        Vec::from_iter(self.learner().mark_checked(lesson, tenant, now))
    }

    /// Returns whether a lesson is quarantined for a tenant.
    pub fn is_quarantined(&mut self, lesson: SignalId, tenant: u128, now: u64) -> bool {
        self.views.refresh(&self.store, tenant, now);
        let held = &self.store;
        self.views.get(tenant).is_some_and(|view| {
            lifecycle::compute_status(&held.replica, view, lesson, now, &held.params).state
                == SignalState::Quarantined
        })
    }

    /// Rejects a correction in `scope` unless it applies to the same tasks as `old`, the lesson that it supersedes. Also
    /// rejects the correction if `old` is pinned.
    pub fn check_correction(
        &self,
        old: SignalId,
        scope: &ScopePath,
        tenant: u128,
    ) -> Result<(), SignalRejection> {
        match self.store.replica.signal(old) {
            Some(lesson) if lesson.scope != *scope => Err(SignalRejection::new(format!(
                "`{old}` holds for all of `{}`; supersede it with a receipt of that kind, or omit `supersedes`",
                lesson.scope
            ))),
            Some(lesson) if !lesson.trigger.require.is_empty() => Err(SignalRejection::new(format!(
                "`{old}` requires tags; revoke it, and add its correction with `knowledge contribute --require`"
            ))),
            _ => self.check_unpinned(old, tenant),
        }
    }

    fn check_unpinned(&self, old: SignalId, tenant: u128) -> Result<(), SignalRejection> {
        if pins::is_pinned(&self.store.replica, tenant, old) {
            return Err(SignalRejection::new(format!(
                "`{old}` is pinned; unpin it before superseding it"
            )));
        }
        Ok(())
    }

    /// Adds a lesson from a text file. An edited lesson supersedes the latest version of the lesson that it was edited from.
    pub(super) fn import_lesson(
        &mut self,
        lesson: &Contribution,
        now: u64,
    ) -> Result<ContributionResult, SignalRejection> {
        let Contribution {
            scope,
            proposal,
            tenant,
            ..
        } = lesson;
        let id = self.store.resolve_id(scope, proposal.polarity, &proposal.body);
        if self.was_erased(id, *tenant) {
            return Ok(ContributionResult {
                signal: id,
                is_new: false,
                is_revoked: true,
                near_duplicates: Vec::new(),
                facts: Vec::new(),
            });
        }
        let parent = proposal
            .parents
            .first()
            .filter(|_| proposal.source == EDIT_SOURCE);
        let versions = std::iter::successors(parent.copied(), |old| {
            notes::successor(&self.store.replica, *old, *tenant)
        });
        let versions: Vec<SignalId> = versions.take(EDITS_MAX).collect();
        // A file that is older than the latest edit does not undo it.
        let current = versions
            .last()
            .filter(|old| !versions.contains(&id) && self.store.is_in_use(**old, *tenant));
        if let Some(old) = current {
            self.check_unpinned(*old, *tenant)?;
        }
        let mut taken = self.learner().contribute(lesson, now)?;
        if let Some(old) = current {
            // The new lesson is added even if it cannot supersede the old one, for example because its text was
            // revoked.
            let replaced = self.supersede(*old, taken.signal, *tenant, now);
            taken.facts.extend(replaced.unwrap_or_default());
        }
        Ok(taken)
    }

    /// Retires the lesson `old` for a tenant for as long as `new` is not revoked. `new` inherits the task links of `old`.
    pub fn supersede(
        &mut self,
        old: SignalId,
        new: SignalId,
        tenant: u128,
        now: u64,
    ) -> Result<Vec<Fact>, SignalRejection> {
        let replica = &self.store.replica;
        let is_lesson = |id: &SignalId| {
            self.store.has_signal(tenant, *id)
                && replica
                    .signal(*id)
                    .is_some_and(|signal| signal.body.text().is_some())
        };
        if let Some(id) = [old, new].into_iter().find(|id| !is_lesson(id)) {
            return Err(SignalRejection::new(format!("no such lesson `{id}`")));
        }
        if old == new || replica.is_signal_revoked(new) {
            return Err(SignalRejection::new(format!(
                "`{old}` cannot be superseded by its own text or a revoked one; use another text"
            )));
        }
        self.check_unpinned(old, tenant)?;
        let mut facts = self.inherit_tasks(old, new, tenant, now);
        // The new lesson may be one that was superseded earlier.
        for (lesson, successor) in [(old, &new.as_bytes()[..]), (new, &[])] {
            let earlier = notes::latest_successor_decision(&self.store.replica, lesson, tenant);
            if lesson == old || earlier.is_some() {
                let at = earlier.map_or(now, |(at, _)| now.max(at + 1));
                let note =
                    notes::new_for_lesson(notes::SUCCESSOR, lesson, [&at.to_be_bytes(), successor].concat());
                facts.extend(self.store.write_note(tenant, note, at));
            }
        }
        if let Some(view) = self.views.get(tenant) {
            facts.extend(conventions::nominate(&mut self.store, view, new, now));
        }
        Ok(facts)
    }

    /// Rewrites this node's aging notes about stored lessons, and marks recently shown old lessons as in use,
    /// so that neither the notes nor the lessons expire.
    pub(super) fn renew_notes(&mut self, now: u64) -> Vec<Fact> {
        let held = &self.store;
        let is_recent = |note: &ExtensionFact| !held.needs_renewal(note.at, now);
        let mut shown: BTreeSet<_> = std::mem::take(&mut self.pending_renewals);
        shown.retain(|(tenant, lesson)| {
            !notes::for_lesson(&held.replica, notes::IN_USE, *lesson, *tenant).any(is_recent)
        });
        let mut due: Vec<_> = shown
            .into_iter()
            .map(|(tenant, lesson)| (tenant, notes::new_for_lesson(notes::IN_USE, lesson, vec![1])))
            .collect();
        if now.abs_diff(self.renewed_at) >= held.params.slow_half_life_ms / 8 {
            self.renewed_at = now;
            let all = [TASK, notes::SUCCESSOR, notes::UNCHECKED, notes::RECURRENCE]
                .into_iter()
                .flat_map(|kind| held.replica.extensions(kind));
            let aging = all.filter(|(origin, note)| origin.node == held.node && !is_recent(note));
            let exists = |lesson| held.replica.signal(lesson).is_some();
            let needed = aging.filter(|(_, note)| match note.about {
                Some(lesson) => exists(lesson),
                None => recurrence::lessons_in(note).any(exists),
            });
            due.extend(needed.map(|(origin, note)| (origin.tenant, note.clone())));
        }
        due.into_iter()
            .filter_map(|(tenant, note)| self.store.write_note(tenant, note, now))
            .collect()
    }
}

fn truncate_task(task: &str) -> &str {
    task[..task.floor_char_boundary(TASK_BYTES_MAX)].trim()
}

fn links_task(note: &ExtensionFact, task: &str) -> bool {
    notes::decode_task(note).is_some_and(|(_, known)| known == task)
}
