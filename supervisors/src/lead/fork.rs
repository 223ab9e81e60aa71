//! Loads the journal of a fork's parent and derives the recorded data that is served to the fork's lead, agents and
//! recalls.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use anthill_actors::agent::AgentKind;
use anthill_actors::step_agent::Recording;
use anthill_bundle::roles::Roles;
use anthill_contracts::digest::Digest;
use anthill_contracts::id::{JobId, ModelName, ReceiptId, TaskId, TenantId};
use anthill_contracts::job::event::JobEvent;
use anthill_contracts::job::plan::Plan;
use anthill_contracts::job::spec::RoutingSpec;
use anthill_contracts::job::state::JobState;
use anthill_contracts::knowledge::recall::{RecallRequest, RunReport, SnapshotRef};
use anthill_contracts::knowledge::signal::{Receipt, SignalBody, worker_receipt};
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::knowledge::{Knowledge, KnowledgeError};
use anthill_contracts::ports::store::{JobFilter, Store, StoreError};
use futures::future::BoxFuture;

use super::machine::Inheritance;

/// The number of frames read per query.
const PAGE_FRAMES: usize = 512;

/// A fork's parent job, with all its steps and receipts.
pub(crate) struct ForkParent {
    pub(crate) job: JobState,
    receipts: BTreeMap<ReceiptId, Receipt>,
    tasks: BTreeMap<TaskId, TaskId>,
    /// The parent's tasks that always run live in the fork.
    live: BTreeSet<TaskId>,
}

impl ForkParent {
    /// Loads `job_id` for a fork that runs live from the task `at`. If the job no longer exists, the result has no
    /// spec.
    pub(crate) async fn read(
        store: &dyn Store,
        job_id: JobId,
        fork: JobId,
        at: Option<TaskId>,
    ) -> Result<Self, StoreError> {
        let mut job = JobState::new(job_id);
        let mut receipts = BTreeMap::new();
        let mut seq = 0;
        while store.job(job_id).await?.is_some() {
            let frames = store.frames(job_id, seq + 1, PAGE_FRAMES).await?;
            let Some(last) = frames.last() else { break };
            seq = last.seq;
            for event in frames.iter().flat_map(|frame| &frame.events) {
                job.apply(event);
                if let JobEvent::SignalExposed { receipt, .. } = event {
                    receipts
                        .entry(receipt.receipt_id)
                        .or_insert_with(|| Receipt::clone(receipt));
                }
            }
        }
        let mut tasks = BTreeMap::from([(TaskId::planning(job_id), TaskId::planning(fork))]);
        for (node, state) in job.plan.iter().flat_map(Plan::iter).zip(&job.nodes) {
            let places = (0..).take(state.tasks.len()).map(Some).chain([None]);
            tasks.extend(places.map(|place| {
                (
                    TaskId::derive(job_id, &node.id, place),
                    TaskId::derive(fork, &node.id, place),
                )
            }));
        }
        let mut live = at.map_or_default(|at| dependents(&job, at));
        if job.table().is_some() && !job.has_batches() {
            // Rows that failed or were retried run live, because their recorded steps start with a failed
            // run.
            live.extend(
                job.tasks
                    .iter()
                    .filter(|(_, task)| task.reason.is_some() || task.base().times > 0)
                    .map(|(task_id, _)| *task_id),
            );
        }
        Ok(Self {
            job,
            receipts,
            tasks,
            live,
        })
    }

    /// Returns the (parent, fork) IDs of the tasks that are served from the parent's record.
    fn served_tasks(&self) -> impl Iterator<Item = (TaskId, TaskId)> {
        let pairs = self.tasks.iter().map(|(theirs, own)| (*theirs, *own));
        pairs.filter(|(theirs, _)| !self.live.contains(theirs))
    }

    pub(crate) fn inheritance(&self, is_draft: bool) -> Inheritance {
        Inheritance::new(&self.job, &self.tasks, &self.live, is_draft)
    }

    /// Adds the writes of `parent`'s non-draft forks to `inheritance`, skipping the job `own`. That job receives the
    /// inheritance, and is either one of the forks or the parent itself.
    pub(crate) async fn add_live_forks(
        store: &dyn Store,
        parent: JobId,
        tenant: &TenantId,
        own: JobId,
        inheritance: &mut Inheritance,
    ) -> Result<(), StoreError> {
        let forks = store.jobs(JobFilter::forks(parent, tenant)).await?;
        for row in forks.iter().rev().filter(|row| !row.draft && row.job_id != own) {
            let fork = Self::read(store, row.job_id, own, None).await?;
            inheritance.add_fork(&fork.job, &fork.tasks);
        }
        Ok(())
    }

    /// Loads the arguments of inherited calls, so that the job can match the calls using its own tool definitions.
    pub(crate) async fn identify_calls(
        store: &dyn Store,
        roles: &Roles,
        inheritance: &mut Inheritance,
    ) -> Result<(), StoreError> {
        for (position, (tool, digest)) in inheritance.arguments().into_iter().enumerate() {
            if let Ok(arguments) = serde_json::from_slice(store.blob(digest).await?.bytes()) {
                inheritance.identify(
                    position,
                    &arguments,
                    roles.bundle().tools.get(&tool).map(|tool| &**tool),
                );
            }
        }
        Ok(())
    }

    /// Builds the recording that serves the parent's steps to the fork. `roles` holds the parent's roles, then the
    /// fork's.
    pub(crate) fn recording(&self, store: Arc<dyn Store>, fork: &JobState, roles: [&Roles; 2]) -> Recording {
        let address =
            |roles: &Roles, name: &str| Some(roles.bundle().tools.get(name)?.address(name, roles.files()));
        let names = roles[1].bundle().tools.keys();
        let same_tools = names.filter(|name| address(roles[0], name) == address(roles[1], name));
        let mut recording = Recording::new(store, same_tools.cloned().collect());
        for (theirs, own) in self.served_tasks() {
            if let Some(task) = self.job.tasks.get(&theirs) {
                recording.add_task(
                    own,
                    &task.steps,
                    fork.tasks.get(&own).map_or(&[], |task| &task.steps),
                );
            }
        }
        recording
    }

    pub(crate) fn into_knowledge(mut self, live: Arc<dyn Knowledge>) -> RecordedKnowledge {
        let served: Vec<_> = self
            .served_tasks()
            .filter(|(theirs, _)| self.job.tasks.get(theirs).is_some())
            .collect();
        let mut receipts = BTreeMap::new();
        for (theirs, own) in served
            .iter()
            .filter(|_| !self.receipts.is_empty())
            .copied()
            .collect::<Vec<_>>()
        {
            let pairs = receipt_ids(theirs).zip(receipt_ids(own));
            receipts.extend(pairs.filter_map(|(theirs, own)| Some((own, self.receipts.remove(&theirs)?))));
        }
        let none = SnapshotRef {
            digest: Digest::of(&[]),
            at: Timestamp::default(),
        };
        RecordedKnowledge {
            cut: self.job.beginning.map_or(none, |beginning| beginning.cut),
            tasks: served.into_iter().map(|(_, own)| own).collect(),
            receipts,
            live,
        }
    }
}

fn receipt_ids(task_id: TaskId) -> impl Iterator<Item = ReceiptId> {
    let others =
        [AgentKind::Critic, AgentKind::Planner].map(|kind| ReceiptId::derive(task_id, kind.as_str()));
    (0..RoutingSpec::MODELS_MAX)
        .map(move |tier| worker_receipt(task_id, tier))
        .chain(others)
}

/// Returns the task `at`, its subtasks and ensemble members, and the tasks of every plan node that depends on it.
fn dependents(job: &JobState, at: TaskId) -> BTreeSet<TaskId> {
    let Some((plan, (_, own))) = job.plan.as_ref().zip(job.node_of(at)) else {
        return job.tasks.iter().map(|(task_id, _)| *task_id).collect();
    };
    let mut tasks = BTreeSet::from([at]);
    let mut nodes = BTreeSet::from([own.id.as_str()]);
    loop {
        let before = nodes.len();
        for (node, state) in plan.iter().zip(&job.nodes) {
            let follows = match node.parent() {
                Some(parent) => tasks.contains(&parent),
                None => node
                    .deps
                    .iter()
                    .chain(&node.within)
                    .any(|name| nodes.contains(name.as_str())),
            };
            if follows && nodes.insert(&node.id) {
                tasks.extend(&state.tasks);
            }
        }
        if nodes.len() == before {
            return tasks;
        }
    }
}

/// Serves a fork's agents the receipts that the parent's agents got. Tasks that run live use the current knowledge.
pub(crate) struct RecordedKnowledge {
    cut: SnapshotRef,
    tasks: BTreeSet<TaskId>,
    receipts: BTreeMap<ReceiptId, Receipt>,
    live: Arc<dyn Knowledge>,
}

impl Knowledge for RecordedKnowledge {
    fn cut(&self, _: JobId) -> BoxFuture<'_, Result<SnapshotRef, KnowledgeError>> {
        Box::pin(std::future::ready(Ok(self.cut)))
    }

    fn release(&self, _: JobId) {}

    fn recall(&self, ask: RecallRequest) -> BoxFuture<'_, Result<Receipt, KnowledgeError>> {
        if !self.tasks.contains(&ask.task_id) {
            return self.live.recall(RecallRequest { cut: None, ..ask });
        }
        let recorded = self
            .receipts
            .get(&ask.receipt_id)
            .map(|receipt| adapt_receipt(receipt.clone(), &ask));
        let detail = "the parent's agent was shown nothing".to_owned();
        Box::pin(std::future::ready(
            recorded.ok_or(KnowledgeError::Refused { detail }),
        ))
    }

    fn conclude(&self, conclusion: RunReport) -> BoxFuture<'_, Result<(), KnowledgeError>> {
        if self.tasks.contains(&conclusion.receipt.task_id) {
            return Box::pin(std::future::ready(Ok(())));
        }
        self.live.conclude(conclusion)
    }
}

/// Adapts a parent's receipt to the fork, dropping any model or strategy that the fork does not offer.
fn adapt_receipt(mut receipt: Receipt, ask: &RecallRequest) -> Receipt {
    receipt.receipt_id = ask.receipt_id;
    receipt.job_id = ask.job_id;
    receipt.task_id = ask.task_id;
    let is_listed = |model: &ModelName| {
        ask.models
            .iter()
            .any(|option| option.model == *model && !option.refused)
    };
    if receipt.model.as_ref().is_some_and(|model| !is_listed(model)) {
        receipt.model = None;
        receipt.weighed = Vec::new();
        // The first exposure is the model choice.
        receipt.exposures.drain(..receipt.exposures.len().min(1));
    }
    receipt.exposures.retain(|exposure| match &exposure.body {
        SignalBody::Action { schema, args } => ask.ways.get(schema).is_none_or(|ways| ways.contains(args)),
        SignalBody::Text { .. } => true,
    });
    receipt
}
