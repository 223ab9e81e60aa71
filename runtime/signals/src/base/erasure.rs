//! Erasure of the lessons and task texts that came from given jobs or from a tenant.
//!
//! A lesson that other jobs have also taught is retained, without the task texts of the erased jobs. Each
//! node withdraws its own copies of these texts. If a copy belongs to a node that is gone, the lesson is
//! evicted. A tombstone hides a text permanently and from all tenants, so a lesson that is likely to be
//! taught again, such as a correct answer, is evicted instead of tombstoned.

use std::collections::{BTreeMap, BTreeSet};

use anthill_contracts::id::{JobId, SignalId, TenantId};
use anthill_contracts::knowledge::signal::{
    ACCEPTED_SOURCE, CHECK_SOURCE, FactOrigin, REPAIR_SOURCE, Receipt, Signal, TOOL_SOURCE, Visibility,
};
use serde::{Deserialize, Serialize};

use super::{KnowledgeBase, Revocation};
use crate::choice::sanitize::parse_right_answer;
use crate::facts::fact::{ExtensionFact, Fact, TombstoneReason, TombstoneTarget};
use crate::facts::lineage;
use crate::facts::replica::notes::{self, ERASURE, EVICTION, TASK};

/// The content of an eviction note that was written by an erasure.
const ERASURE_MARKER: u8 = 2;

/// Selects the jobs whose lessons are erased. All given conditions must hold.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ErasureFilter {
    /// Only the jobs of this tenant.
    pub tenant: Option<TenantId>,
    /// Only these jobs.
    pub jobs: Option<BTreeSet<JobId>>,
    /// Only data stored up to this Unix time, in milliseconds.
    #[serde(default)]
    pub until: Option<u64>,
}

/// Erased signals, each with its tenant, or with `None` if it is erased for all tenants.
pub type ErasedSignals = BTreeSet<(SignalId, Option<u128>)>;

/// Per-origin markers that change whenever a node erases tasks.
pub type TaskErasureMarkers = BTreeSet<(FactOrigin, Vec<u8>)>;

impl ErasureFilter {
    /// Whether a receipt belongs to a job that this filter selects.
    pub fn covers(&self, receipt: &Receipt) -> bool {
        self.tenant
            .as_ref()
            .is_none_or(|tenant| *tenant == receipt.tenant)
            && self
                .jobs
                .as_ref()
                .is_none_or(|jobs| jobs.contains(&receipt.job_id))
            && self.covers_time(receipt.at.0)
    }

    fn covers_time(&self, time: u64) -> bool {
        self.until.is_none_or(|until| time <= until)
    }

    fn matcher(&self) -> impl Fn(FactOrigin, Option<JobId>) -> bool {
        let tenant = self.tenant.as_ref().map(FactOrigin::tenant_number);
        move |origin, job| {
            origin != FactOrigin::BUILTIN
                && tenant.is_none_or(|tenant| tenant == origin.tenant)
                && self
                    .jobs
                    .as_ref()
                    .is_none_or(|jobs| job.is_some_and(|job| jobs.contains(&job)))
        }
    }
}

impl KnowledgeBase {
    fn claims(&self) -> impl Iterator<Item = &Signal> {
        let replica = &self.store.replica;
        replica
            .signals()
            .flat_map(|signal| replica.claims(signal.id))
            .map(|claim| &**claim)
    }

    /// Returns the job IDs of those recalls by external agents that have taught a lesson. Such IDs contain no timestamp.
    pub fn external_source_jobs(&self, tenant: Option<u128>) -> BTreeSet<JobId> {
        let claims = self
            .claims()
            .filter(|claim| tenant.is_none_or(|tenant| tenant == claim.author.tenant));
        claims
            .filter_map(|claim| claim.born_in)
            .filter(|job_id| *job_id < JobId::new(1, 0))
            .collect()
    }

    /// Returns the jobs that produced a stored lesson or task text.
    pub fn source_jobs(&self) -> BTreeSet<JobId> {
        let tasks = self
            .store
            .replica
            .extensions(TASK)
            .filter_map(|(_, note)| notes::decode_task(note));
        let born = self.claims().filter_map(|claim| claim.born_in);
        tasks.map(|(job, _)| job).chain(born).collect()
    }

    /// Returns the claims that the jobs in `teachers` made, omitting signals that another job of the same tenant also
    /// taught.
    fn exclusive_claims(&self, teachers: &ErasureFilter) -> Vec<&Signal> {
        let is_teacher = teachers.matcher();
        let replica = &self.store.replica;
        let tasks_of = |claim: &Signal| {
            // Tasks inherited from a superseded lesson did not teach this one.
            let links = notes::for_lesson(replica, TASK, claim.id, claim.author.tenant);
            let tasks = links
                .filter(|note| note.key.starts_with(claim.id.as_bytes()))
                .filter_map(notes::decode_task);
            tasks
                .map(|(job, _)| is_teacher(claim.author, Some(job)))
                .collect::<Vec<_>>()
        };
        // The job that created the lesson may have been erased earlier, when the lesson was retained because
        // other jobs had also taught it. So check the linked tasks too.
        let is_own = |claim: &Signal| {
            is_teacher(claim.author, claim.born_in)
                || claim.born_in.is_some() && tasks_of(claim).contains(&true)
        };
        let own = self
            .claims()
            .filter(|claim| is_own(claim) && teachers.covers_time(claim.created.0));
        own.filter(|claim| {
            let mut claims = replica
                .claims(claim.id)
                .filter(|other| other.author.tenant == claim.author.tenant);
            !tasks_of(claim).contains(&false) && claims.all(|other| is_own(other))
        })
        .collect()
    }

    /// Returns the signals that only the jobs in `teachers` have taught, and the descendants of these signals.
    pub fn signals_taught_by(&self, teachers: &ErasureFilter) -> BTreeSet<SignalId> {
        let own: Vec<_> = self
            .exclusive_claims(teachers)
            .iter()
            .map(|claim| claim.id)
            .collect();
        lineage::descendants(&self.store.replica, &own)
    }

    /// Erases the signals that only the jobs in `teachers` have taught, and this node's copies of those jobs' task texts.
    /// Returns the facts to store.
    pub fn erase(&mut self, teachers: &ErasureFilter, now: u64) -> Vec<Fact> {
        let replica = &self.store.replica;
        let mut buried: BTreeMap<u128, Vec<SignalId>> = BTreeMap::new();
        let mut evicted = buried.clone();
        for claim in self.exclusive_claims(teachers) {
            let tenant = claim.author.tenant;
            let is_unique = claim.born_in.is_some()
                && ![ACCEPTED_SOURCE, CHECK_SOURCE, REPAIR_SOURCE, TOOL_SOURCE].contains(&&*claim.source)
                && claim
                    .body
                    .text()
                    .is_some_and(|text| parse_right_answer(text).is_none());
            // An eviction applies to one tenant only, so a lesson that is shared more widely needs a
            // tombstone.
            let is_final = (is_unique || claim.share > Visibility::Tenant)
                && replica
                    .claims(claim.id)
                    .all(|other| other.author.tenant == tenant);
            let signals = if is_final { &mut buried } else { &mut evicted };
            signals.entry(tenant).or_default().push(claim.id);
        }
        let evicted = evicted.iter().flat_map(|(tenant, signals)| {
            lineage::descendants(replica, signals)
                .into_iter()
                .map(|id| (*tenant, id))
        });
        let evicted = evicted.collect();
        let mut facts = self.evict_erased(evicted, now);
        for (tenant, signals) in buried {
            facts.extend(
                self.revoke(
                    &Revocation::Signals(signals),
                    TombstoneReason::Erasure,
                    tenant,
                    now,
                )
                .facts,
            );
        }
        facts.extend(self.erase_local_tasks(self.matching_tasks(teachers), now));
        facts
    }

    /// Withdraws the task links in `tasks` that this node wrote.
    pub(super) fn erase_local_tasks(
        &mut self,
        mut tasks: Vec<(FactOrigin, ExtensionFact)>,
        now: u64,
    ) -> Vec<Fact> {
        tasks.retain(|(origin, _)| origin.node == self.store.node);
        let tenants: BTreeSet<u128> = tasks.iter().map(|(origin, _)| origin.tenant).collect();
        let lessons: BTreeSet<SignalId> = tasks.iter().filter_map(|(_, note)| note.about).collect();
        let mut facts = Vec::new();
        for (origin, mut note) in tasks {
            note.content.clear();
            facts.extend(self.store.write_note(origin.tenant, note, now));
        }
        for lesson in lessons {
            self.store.reindex(lesson);
        }
        for tenant in tenants {
            let mark = notes::new_keyed(ERASURE, Vec::new(), now.to_be_bytes().to_vec());
            facts.extend(self.store.write_note(tenant, mark, now));
        }
        facts
    }

    /// Returns the marker of each origin's latest erasure of tasks.
    pub fn task_erasures(&self) -> TaskErasureMarkers {
        let marks = self.store.replica.extensions(ERASURE);
        marks
            .map(|(origin, note)| (origin, note.content.clone()))
            .collect()
    }

    /// Evicts the lessons that still link to a task of the jobs in `teachers`. Call this after every live node has withdrawn
    /// its own links.
    pub fn erase_orphaned_tasks(&mut self, teachers: &ErasureFilter, now: u64) -> Vec<Fact> {
        let tasks = self.matching_tasks(teachers).into_iter();
        let lessons = tasks.filter_map(|(origin, note)| Some((origin.tenant, note.about?)));
        self.evict_erased(lessons.collect(), now)
    }

    fn matching_tasks(&self, teachers: &ErasureFilter) -> Vec<(FactOrigin, ExtensionFact)> {
        let is_teacher = teachers.matcher();
        let tasks = self
            .store
            .replica
            .extensions(TASK)
            .filter(|(_, note)| teachers.covers_time(note.at));
        tasks
            .filter(|(origin, note)| {
                notes::decode_task(note).is_some_and(|(job, _)| is_teacher(*origin, Some(job)))
            })
            .map(|(origin, note)| (origin, note.clone()))
            .collect()
    }

    fn evict_erased(&mut self, lessons: BTreeSet<(u128, SignalId)>, now: u64) -> Vec<Fact> {
        let mut facts = Vec::new();
        for (tenant, id) in lessons {
            // An eviction covers only facts written up to its timestamp, and other nodes' clocks may be
            // ahead.
            let replica = &self.store.replica;
            let created = replica.claims(id).map(|claim| claim.created.0);
            let linked = notes::for_lesson(replica, TASK, id, tenant).map(|note| note.at);
            let at = created.chain(linked).fold(now, u64::max);
            facts.extend(self.store.write_note(
                tenant,
                notes::new_for_lesson(EVICTION, id, vec![ERASURE_MARKER]),
                at,
            ));
            self.store.reindex(id);
            self.views.clear();
        }
        facts
    }

    /// Returns whether an erasure has evicted a lesson, and the lesson has not been taught again since.
    pub(super) fn was_erased(&self, lesson: SignalId, tenant: u128) -> bool {
        notes::for_lesson(&self.store.replica, EVICTION, lesson, tenant)
            .any(|note| note.content == [ERASURE_MARKER])
            && !self.store.has_signal(tenant, lesson)
    }

    /// Returns the signals whose text must be removed from receipts.
    pub fn erased_signals(&self) -> ErasedSignals {
        let replica = &self.store.replica;
        let buried = replica.tombstones().filter_map(|tomb| match tomb.target {
            TombstoneTarget::Signal(id) if tomb.why == TombstoneReason::Erasure => Some((id, None)),
            _ => None,
        });
        let evicted = replica.extensions(EVICTION).filter_map(|(origin, note)| {
            let id = note.about.filter(|_| note.content == [ERASURE_MARKER])?;
            let is_back = replica
                .claims(id)
                .any(|claim| claim.author.tenant == origin.tenant);
            (!is_back).then_some((id, Some(origin.tenant)))
        });
        buried.chain(evicted).collect()
    }
}
