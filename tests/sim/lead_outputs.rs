//! Checks the lead's outputs against the journal: agents, the knowledge actor and readers of partial results must get
//! exactly what the durable journal contains.
//!
//! Expected values are computed independently, from the durable journal and the plan alone. A lead is skipped while it
//! has decisions that are not yet durable, or after it has lost the job. The many remaining cases provide enough
//! coverage.

use std::collections::BTreeSet;

use anthill::bundles;
use anthill_actors::agent::{AgentKey, AgentKind};
use anthill_actors::review::WorkSource;
use anthill_contracts::digest::Digest;
use anthill_contracts::id::{JobId, StepId};
use anthill_contracts::job::budget::Amount;
use anthill_contracts::job::coverage::Coverage;
use anthill_contracts::job::state::{JobState, TaskState};
use anthill_contracts::job::step::{StepPhase, StepRecord};
use anthill_contracts::job::task::{ReasonCode, TaskStatus};
use anthill_contracts::knowledge::recall::RecallRequest;
use anthill_contracts::ports::store::Memo;
use anthill_supervisors::lead::machine::{AgentAssignment, AgentTask, LeadInput, MemoLookup, PartialResult};

use crate::agent_events::past_of;
use crate::oracle::{Breach, ensure};
use crate::run::Sim;
use crate::schedule::LeadNo;

const INVARIANT: &str = "I28 finished values";

impl Sim {
    /// The journal's fold, where a lead knows exactly that.
    fn known_to(&self, lead: LeadNo) -> Option<&JobState> {
        let shell = self.leads.get(&lead)?;
        let owner = self.owners.last_key_value().map(|(_, owner)| *owner);
        let is_same = owner == Some(lead)
            && shell.awaiting.is_empty()
            && shell.lead.is_synced()
            && shell.lead.seq() == self.truth.last_seq();
        is_same.then_some(&self.truth.fold)
    }

    /// An agent is told all that is on record of its task.
    pub(crate) fn is_told_all(&self, lead: LeadNo, plan: &AgentAssignment) -> Result<(), Breach> {
        let Some(job) = self.known_to(lead) else {
            return Ok(());
        };
        let Some(task) = job.tasks.get(&plan.key.task_id) else {
            return Ok(());
        };
        let told: Vec<StepId> = past_of(&plan.task)
            .steps
            .iter()
            .map(|step| step.step_id)
            .collect();
        let taken: Vec<StepId> = own_steps(task, plan).map(|step| step.step_id).collect();
        ensure(told == taken, INVARIANT, || {
            format!("{:?} begins with the steps {told:?} of {taken:?}", plan.key)
        })?;
        match &plan.task {
            AgentTask::Plan(_) => Ok(()),
            AgentTask::Review(review) => {
                let reviewed = &review.subject.work;
                let newest = task
                    .versions
                    .last()
                    .map(|version| WorkSource::Posted(version.version));
                ensure(
                    newest.as_ref().is_none_or(|newest| newest == reviewed),
                    INVARIANT,
                    || format!("{:?} reviews {reviewed:?}, the newest is {newest:?}", plan.key),
                )
            }
            AgentTask::Work(work) => {
                let is_told = |seen: &str| {
                    let mut told = work.objections.iter();
                    told.any(|told| told.reason == ReasonCode::Stalled && told.detail == seen)
                };
                let untold = task.stalls.iter().find(|seen| !is_told(seen));
                ensure(untold.is_none(), INVARIANT, || {
                    format!(
                        "{:?} is not told of an attempt that stalled: {untold:?}",
                        plan.key
                    )
                })?;
                let told: BTreeSet<Digest> = work.inputs.iter().copied().collect();
                let made = reports(job, &work.node.deps);
                ensure(told == made, INVARIANT, || {
                    format!("{:?} builds on {told:?} of {made:?}", plan.key)
                })?;
                let writes = matches!(work.node.role.as_deref(), Some("writer" | "generalist"));
                let covered: BTreeSet<&str> = work.coverage.digests.keys().map(String::as_str).collect();
                let known: BTreeSet<&str> = job.tasks.values().filter_map(|task| task.path()).collect();
                ensure(!writes || covered == known, INVARIANT, || {
                    format!("{:?} hears of the documents {covered:?} of {known:?}", plan.key)
                })
            }
        }
    }

    /// The knowledge is asked for what is known of this kind of document.
    pub(crate) fn asks_for_its_kind(
        &self,
        lead: LeadNo,
        key: AgentKey,
        request: &RecallRequest,
    ) -> Result<(), Breach> {
        let task = self
            .known_to(lead)
            .and_then(|job| Some((job, job.tasks.get(&key.task_id)?)));
        let kind = task.and_then(|(job, task)| {
            let (_, node) = job.node_of(key.task_id)?;
            let reads = node.role.as_deref() == Some("reader") && key.kind == AgentKind::Worker;
            task.item.as_ref()?.kind.filter(|_| reads)
        });
        let Some(kind) = kind else { return Ok(()) };
        let wanted = format!("read/{}", kind.as_str());
        ensure(request.scope.to_string() == wanted, INVARIANT, || {
            format!("{key:?} asks about `{}`, and reads `{wanted}`", request.scope)
        })
    }

    /// A stopped job shows nothing that was built on what is not there any more.
    pub(crate) fn shows_what_stands(&self, lead: LeadNo, partial: &PartialResult) -> Result<(), Breach> {
        let Some(job) = self.known_to(lead) else {
            return Ok(());
        };
        let is_outdated = |task: &&TaskState| task.node.is_some_and(|index| job.nodes[index].is_outdated());
        let gone: BTreeSet<Digest> = job
            .tasks
            .values()
            .filter(is_outdated)
            .filter_map(|task| task.output)
            .collect();
        let shown = partial.finished.iter().chain(&partial.inputs);
        let stale = shown.copied().find(|body| gone.contains(body));
        ensure(stale.is_none(), INVARIANT, || {
            format!("a partial result shows {stale:?}, which is outdated")
        })
    }

    /// Looks for earlier work. What goes by one key must be the same work.
    pub(crate) fn look_up(&mut self, lead: LeadNo, lookup: &MemoLookup) -> Result<LeadInput, Breach> {
        let covered = &lookup.covered;
        let coverage = Coverage {
            failed: covered.failed.clone(),
            unread: covered.unread.clone(),
            set_aside: covered.changed.clone(),
            ..Coverage::default()
        };
        let task_id = lookup.task_id;
        let natives = bundles::natives();
        let key = lookup.key(bundles::default_bundle(), &natives, &coverage);
        let ground = self
            .known_to(lead)
            .and_then(|job| Some((job.node_of(task_id)?.1, job.tasks.get(&task_id)?)))
            .and_then(|(node, task)| {
                // Rounds of a subplan that ask the same of the same document share their work.
                let asked = (&node.role, &node.instructions);
                Some(format!("{asked:?} {:?}", task.item.as_ref()?.document.as_ref()?))
            });
        if let (Some(key), Some(ground)) = (key, ground) {
            let known = self.memo_keys.entry(key).or_insert_with(|| ground.clone());
            ensure(*known == ground, INVARIANT, || {
                format!("{key} stands for {known} and for {ground}")
            })?;
        }
        let is_found = self.dice.one_in(self.swarm.manners.memo);
        let memo = key.filter(|_| is_found).map(|key| Memo {
            job_id: JobId::new(0, 1),
            task_id,
            output: key,
            cost: Amount::ZERO,
            score: None,
        });
        Ok(LeadInput::MemoLookedUp { task_id, key, memo })
    }
}

/// The steps that the next agent of a task goes on behind.
fn own_steps<'a>(task: &'a TaskState, plan: &'a AgentAssignment) -> impl Iterator<Item = &'a StepRecord> {
    let is_own = move |step: &&StepRecord| match plan.key.kind {
        AgentKind::Worker => step.phase == StepPhase::Work,
        AgentKind::Critic => step.phase == StepPhase::Review && step.round == plan.round,
        AgentKind::Planner => step.round == plan.round,
    };
    task.steps.iter().skip(task.base().steps).filter(is_own)
}

/// What the agents among these nodes have made.
fn reports(job: &JobState, deps: &[String]) -> BTreeSet<Digest> {
    let is_made = |task: &&TaskState| {
        let node = task.node.and_then(|index| job.plan.as_ref()?.nodes.get(index));
        node.is_some_and(|node| node.produces_output() && deps.contains(&node.id))
    };
    let done = job
        .tasks
        .values()
        .filter(|task| task.status == TaskStatus::Succeeded);
    done.filter(is_made).filter_map(|task| task.output).collect()
}
