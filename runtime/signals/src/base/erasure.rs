//! Erasure of the lessons and task texts that came from given jobs or from a tenant.
//!
//! A lesson that other work has also taught is retained, without the erased work's tasks. Each node withdraws its own
//! copies of these tasks. If a copy belongs to a node that is gone, the lesson is evicted. A tombstone hides a text
//! permanently and from all tenants, so a lesson that is likely to be taught again, such as a right answer, is evicted
//! instead.

use std::collections::{BTreeMap, BTreeSet};

use anthill_contracts::id::{JobId, SignalId, TenantId};
use anthill_contracts::knowledge::signal::{
    ACCEPTED_SOURCE, CHECK_SOURCE, Origin, REPAIR_SOURCE, Receipt, Signal, TOOL_SOURCE, Visibility,
};
use serde::{Deserialize, Serialize};

use super::{KnowledgeBase, Revocation};
use crate::choice::hygiene::answer_of;
use crate::facts::fact::{Fact, Other, Target, Why};
use crate::facts::lineage;
use crate::facts::replica::notes::{self, ERASURE, EVICTION, TASK};

/// The content of an eviction note that was written by an erasure.
const ERASED: u8 = 2;

/// Selects the work whose lessons are erased. All given conditions must hold.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Teachers {
    /// Only the work of this tenant.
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
pub type TaskErasures = BTreeSet<(Origin, Vec<u8>)>;

impl Teachers {
    /// Whether a receipt belongs to the selected work.
    pub fn covers(&self, receipt: &Receipt) -> bool {
        self.tenant
            .as_ref()
            .is_none_or(|tenant| *tenant == receipt.tenant)
            && self
                .jobs
                .as_ref()
                .is_none_or(|jobs| jobs.contains(&receipt.job_id))
            && self.reaches(receipt.at.0)
    }

    fn reaches(&self, time: u64) -> bool {
        self.until.is_none_or(|until| time <= until)
    }

    fn matcher(&self) -> impl Fn(Origin, Option<JobId>) -> bool {
        let tenant = self.tenant.as_ref().map(Origin::tenant_number);
        move |origin, job| {
            origin != Origin::BUILTIN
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
        let replica = &self.held.replica;
        replica
            .signals()
            .flat_map(|signal| replica.claims(signal.id))
            .map(|claim| &**claim)
    }

    /// Returns the job IDs of the external agents' recalls that have taught a lesson. Such IDs have no timestamp.
    pub fn external_teachers(&self, tenant: Option<u128>) -> BTreeSet<JobId> {
        let claims = self
            .claims()
            .filter(|claim| tenant.is_none_or(|tenant| tenant == claim.author.tenant));
        claims
            .filter_map(|claim| claim.born_in)
            .filter(|job_id| *job_id < JobId::new(1, 0))
            .collect()
    }

    /// Returns the jobs from which a lesson or a task is stored.
    pub fn teachers(&self) -> BTreeSet<JobId> {
        let tasks = self
            .held
            .replica
            .others(TASK)
            .filter_map(|(_, note)| notes::task(note));
        let born = self.claims().filter_map(|claim| claim.born_in);
        tasks.map(|(job, _)| job).chain(born).collect()
    }

    /// Returns the selected work's claims on signals that no other work of the same tenant has taught.
    fn claims_of(&self, teachers: &Teachers) -> Vec<&Signal> {
        let is_teacher = teachers.matcher();
        let replica = &self.held.replica;
        let tasks_of = |claim: &Signal| {
            // Tasks inherited from a superseded lesson did not teach this one.
            let links = notes::of(replica, TASK, claim.id, claim.author.tenant);
            let tasks = links
                .filter(|note| note.key.starts_with(claim.id.as_bytes()))
                .filter_map(notes::task);
            tasks
                .map(|(job, _)| is_teacher(claim.author, Some(job)))
                .collect::<Vec<_>>()
        };
        // The job that created the lesson may have been erased earlier, while other work still taught it.
        let is_own = |claim: &Signal| {
            is_teacher(claim.author, claim.born_in)
                || claim.born_in.is_some() && tasks_of(claim).contains(&true)
        };
        let own = self
            .claims()
            .filter(|claim| is_own(claim) && teachers.reaches(claim.created.0));
        own.filter(|claim| {
            let mut claims = replica
                .claims(claim.id)
                .filter(|other| other.author.tenant == claim.author.tenant);
            !tasks_of(claim).contains(&false) && claims.all(|other| is_own(other))
        })
        .collect()
    }

    /// Returns the signals that only the selected work has taught, and their descendants.
    pub fn taught_by(&self, teachers: &Teachers) -> BTreeSet<SignalId> {
        let own: Vec<_> = self.claims_of(teachers).iter().map(|claim| claim.id).collect();
        lineage::descendants(&self.held.replica, &own)
    }

    /// Erases the signals that only the selected work has taught, and this node's copies of its tasks. Returns the
    /// facts to store.
    pub fn erase(&mut self, teachers: &Teachers, now: u64) -> Vec<Fact> {
        let replica = &self.held.replica;
        let mut buried: BTreeMap<u128, Vec<SignalId>> = BTreeMap::new();
        let mut evicted = buried.clone();
        for claim in self.claims_of(teachers) {
            let tenant = claim.author.tenant;
            let is_unique = claim.born_in.is_some()
                && ![ACCEPTED_SOURCE, CHECK_SOURCE, REPAIR_SOURCE, TOOL_SOURCE].contains(&&*claim.source)
                && claim.body.text().is_some_and(|text| answer_of(text).is_none());
            // An eviction does not reach other tenants.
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
                self.revoke(&Revocation::Signals(signals), Why::Erasure, tenant, now)
                    .facts,
            );
        }
        facts.extend(self.erase_own_tasks(self.tasks_of(teachers), now));
        facts
    }

    /// Withdraws the task links in `tasks` that this node wrote.
    pub(super) fn erase_own_tasks(&mut self, mut tasks: Vec<(Origin, Other)>, now: u64) -> Vec<Fact> {
        tasks.retain(|(origin, _)| origin.node == self.held.node);
        let tenants: BTreeSet<u128> = tasks.iter().map(|(origin, _)| origin.tenant).collect();
        let lessons: BTreeSet<SignalId> = tasks.iter().filter_map(|(_, note)| note.about).collect();
        let mut facts = Vec::new();
        for (origin, mut note) in tasks {
            note.content.clear();
            facts.extend(self.held.note(origin.tenant, note, now));
        }
        for lesson in lessons {
            self.held.reindex(lesson);
        }
        for tenant in tenants {
            let mark = notes::named(ERASURE, Vec::new(), now.to_be_bytes().to_vec());
            facts.extend(self.held.note(tenant, mark, now));
        }
        facts
    }

    /// Returns the marker of each origin's latest erasure of tasks.
    pub fn task_erasures(&self) -> TaskErasures {
        let marks = self.held.replica.others(ERASURE);
        marks
            .map(|(origin, note)| (origin, note.content.clone()))
            .collect()
    }

    /// Evicts the lessons that still link to a task of the selected work. Call this after every live node has withdrawn
    /// its own links.
    pub fn erase_orphaned_tasks(&mut self, teachers: &Teachers, now: u64) -> Vec<Fact> {
        let tasks = self.tasks_of(teachers).into_iter();
        let lessons = tasks.filter_map(|(origin, note)| Some((origin.tenant, note.about?)));
        self.evict_erased(lessons.collect(), now)
    }

    fn tasks_of(&self, teachers: &Teachers) -> Vec<(Origin, Other)> {
        let is_teacher = teachers.matcher();
        let tasks = self
            .held
            .replica
            .others(TASK)
            .filter(|(_, note)| teachers.reaches(note.at));
        tasks
            .filter(|(origin, note)| notes::task(note).is_some_and(|(job, _)| is_teacher(*origin, Some(job))))
            .map(|(origin, note)| (origin, note.clone()))
            .collect()
    }

    fn evict_erased(&mut self, lessons: BTreeSet<(u128, SignalId)>, now: u64) -> Vec<Fact> {
        let mut facts = Vec::new();
        for (tenant, id) in lessons {
            // An eviction covers what was written up to its time, and other nodes' clocks may be ahead.
            let replica = &self.held.replica;
            let created = replica.claims(id).map(|claim| claim.created.0);
            let linked = notes::of(replica, TASK, id, tenant).map(|note| note.at);
            let at = created.chain(linked).fold(now, u64::max);
            facts.extend(
                self.held
                    .note(tenant, notes::about(EVICTION, id, vec![ERASED]), at),
            );
            self.held.reindex(id);
            self.views.clear();
        }
        facts
    }

    /// Returns whether an erasure has evicted a lesson, and no work has taught it since.
    pub(super) fn was_erased(&self, lesson: SignalId, tenant: u128) -> bool {
        notes::of(&self.held.replica, EVICTION, lesson, tenant).any(|note| note.content == [ERASED])
            && !self.held.has(tenant, lesson)
    }

    /// Returns the signals whose text must be removed from receipts.
    pub fn erased(&self) -> ErasedSignals {
        let replica = &self.held.replica;
        let buried = replica.tombs().filter_map(|tomb| match tomb.target {
            Target::Signal(id) if tomb.why == Why::Erasure => Some((id, None)),
            _ => None,
        });
        let evicted = replica.others(EVICTION).filter_map(|(origin, note)| {
            let id = note.about.filter(|_| note.content == [ERASED])?;
            let is_back = replica
                .claims(id)
                .any(|claim| claim.author.tenant == origin.tenant);
            (!is_back).then_some((id, Some(origin.tenant)))
        });
        buried.chain(evicted).collect()
    }
}
