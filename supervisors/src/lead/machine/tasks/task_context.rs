//! Builds the inputs for agents and shell actions from the journal, the bundle and the job's documents.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use anthill_actors::agent::{AgentKey, AgentKind};
use anthill_actors::planner;
use anthill_actors::planning::PlannerTask;
use anthill_actors::review::{CHECK_STEP, CriticTask, ReviewSubject, WorkSource};
use anthill_actors::step_agent::AgentHistory;
use anthill_actors::worker::{NodeOutput, StoredCoverage, WorkerTask};
use anthill_bundle::roles::Roles;
use anthill_contracts::digest::Digest;
use anthill_contracts::id::{ArtifactId, ModelName, ReceiptId, TaskId};
use anthill_contracts::job::bundle::TEXT;
use anthill_contracts::job::document::DocumentSlice;
use anthill_contracts::job::plan::{ListSource, MapItem, NodeKind, Plan, PlanNode};
use anthill_contracts::job::spec::JobSpec;
use anthill_contracts::job::state::TaskState;
use anthill_contracts::job::step::{StepKind, StepPhase, StepRecord};
use anthill_contracts::job::task::TaskStatus;
use anthill_contracts::job::web::WEB_FETCH;
use anthill_contracts::ports::model::Price;
use anthill_contracts::ports::tool::ToolSpec;
use anthill_contracts::trace::JobTrace;

use super::assignment::{
    author_role, coverage, input_digests, receipt_state, verified_node, verified_subject,
};
use super::escalation::rejected_work;
use super::stalls::stall_notes;
use crate::lead::budgeted_job::BudgetedJob;
use crate::lead::machine::inputs::listing::InputListing;
use crate::lead::machine::inputs::node_inputs::{
    ListLocation, NodeInputQuery, OutputRef, QuestionDraft, QuestionSubject,
};
use crate::lead::machine::mutants::LeadMutants;
use crate::lead::machine::plan::invalidation::unread_reason_text;
use crate::lead::machine::plan::lookup::{MemoLookup, PartialResult};
use crate::lead::machine::plan::parts::{owning_ensemble, peers, root_task};
use crate::lead::machine::plan::plan_progress::PlanProgress;
use crate::lead::machine::plan::planning::{PlanProposal, PlanRequest};
use crate::lead::machine::teams::changes::{self, ArtifactOwners, outputs_for};
use crate::lead::machine::workspace::workspace_copy;

/// The note for a task that is redone in a workspace. Its merged changes are not reverted, because other tasks may have
/// built on them.
const REDONE_NOTE: &str = "This task was done before, and the files may still have those changes. Look first, and correct or undo them.";

/// The prices of the models whose price is known.
pub type Prices = BTreeMap<ModelName, Price>;

/// A read-only view of a job, from which agents' inputs are built.
#[derive(Debug, Clone, Copy)]
pub(crate) struct TaskContext<'a> {
    pub(crate) progress: PlanProgress<'a>,
    pub(crate) job: &'a BudgetedJob,
    pub(crate) roles: &'a Arc<Roles>,
    pub(crate) tools: &'a [ToolSpec],
    pub(crate) prices: &'a Prices,
    /// The number of input documents, or 0 if they have not been listed in this run.
    pub(crate) document_count: usize,
    pub(crate) listing: Option<&'a InputListing>,
    pub(crate) owners: &'a ArtifactOwners,
    pub(crate) mutants: LeadMutants,
}

impl<'a> TaskContext<'a> {
    /// Returns how many times a task's work may be revised. The role's limit overrides the job's.
    pub(crate) fn rounds_max(&self, task_id: TaskId) -> u32 {
        let role = author_role(self.job, task_id).and_then(|name| self.roles.get(name));
        let own = role.and_then(|role| role.spec.rounds);
        let of_job = self.job.spec.as_ref().map_or(0, |spec| spec.review.rounds);
        own.unwrap_or(of_job)
    }

    pub(crate) fn planner_task(
        &self,
        key: AgentKey,
        task: &TaskState,
        spec: &Arc<JobSpec>,
        round: u32,
    ) -> PlannerTask {
        PlannerTask {
            spec: Arc::clone(spec),
            documents: self.document_count,
            rejections: self.job.refused.concat(),
            failures: self
                .job
                .plan
                .as_ref()
                .map_or_default(|_| self.progress.failures()),
            plan: self.progress.current_plan(),
            receipt: self.agent_receipt(key),
            past: self.past_steps(key, task, |step| step.round == round),
        }
    }

    pub(crate) fn critic_task(
        &self,
        key: AgentKey,
        task: &TaskState,
        spec: &Arc<JobSpec>,
        round: u32,
    ) -> Option<CriticTask> {
        let (index, node) = self.job.node_of(key.task_id)?;
        let verifies = node.kind == NodeKind::Check;
        // The work that a `check` node verifies was made from the inputs of the node that produced it.
        let maker = self
            .job
            .plan
            .as_ref()
            .filter(|_| verifies)
            .and_then(|plan| plan.nodes.get(verified_node(self.job, index)?));
        Some(CriticTask {
            unstored: None,
            inputs: (task.item.clone(), input_digests(self.job, maker.unwrap_or(node))),
            spec: Arc::clone(spec),
            node: Arc::clone(node),
            subject: if verifies {
                verified_subject(self.job, index, self.roles)?
            } else {
                self.review_subject(key.task_id, node, task)?
            },
            round,
            copy: workspace_copy(self.job, key.task_id).unwrap_or_default(),
            wants_opinion: spec.review.opinion && !verifies,
            covered: if node.kind == NodeKind::Map {
                StoredCoverage::default()
            } else {
                coverage(self.job, Some(node))
            },
            pages: if spec.uses_web() {
                self.fetched_pages(key.task_id)
            } else {
                Vec::new()
            },
            receipt: self.agent_receipt(key),
            worker_check: task
                .steps
                .iter()
                .rev()
                .find_map(|step| match &step.kind {
                    StepKind::Tool { tool, ok, .. } if tool == CHECK_STEP && step.round == round => {
                        Some(ok.then_some(step.answer))
                    }
                    _ => None,
                })
                .flatten(),
            earlier_reasons: (task.reviews.iter().flat_map(|review| &review.violations))
                .map(|violation| violation.reason)
                .collect(),
            past: self.past_steps(key, task, |step| {
                step.phase == StepPhase::Review && step.round == round
            }),
        })
    }

    /// Returns the outputs of the `web_fetch` calls that a task may quote. The work on an item sees only its own pages.
    fn fetched_pages(&self, task_id: TaskId) -> Vec<Digest> {
        let root = root_task(self.job, task_id);
        let is_item = self.job.tasks[&root].item.is_some();
        let tasks = self
            .job
            .tasks
            .iter()
            .filter(|(other, _)| !is_item || root_task(self.job, **other) == root);
        let fetches = tasks
            .flat_map(|(_, task)| &task.steps)
            .filter(|step| matches!(&step.kind, StepKind::Tool { tool, ok: true, .. } if tool == WEB_FETCH));
        let pages: BTreeSet<Digest> = fetches.map(|step| step.answer).collect();
        pages.into_iter().collect()
    }

    pub(crate) fn worker_task(
        &self,
        key: AgentKey,
        task: &TaskState,
        spec: &Arc<JobSpec>,
        node: &Arc<PlanNode>,
    ) -> WorkerTask {
        let stalls = stall_notes(task, &spec.routing);
        let owner = owning_ensemble(self.job, node);
        let mut inputs = input_digests(self.job, node);
        if self.mutants.forgets_input {
            inputs.pop();
        }
        let mut told = Arc::clone(node);
        if self.job.has_workspace() && task.base().times > 0 {
            let own = node.instructions.iter().map(String::as_str);
            Arc::make_mut(&mut told).instructions =
                Some(own.chain([REDONE_NOTE]).collect::<Vec<_>>().join("\n"));
        }
        WorkerTask {
            spec: Arc::clone(spec),
            node: told,
            time_pauses: self.job.time_pauses,
            task_id: key.task_id,
            open_calls: BTreeSet::new(),
            failed_writes: BTreeSet::new(),
            may_retry_writes: true,
            degradation: task.level,
            item: task.item.clone(),
            inputs,
            node_outputs: self.argument_sources(node),
            coverage: if node.kind != NodeKind::Map && !self.mutants.forgets_coverage {
                coverage(self.job, Some(node))
            } else {
                StoredCoverage::default()
            },
            history: AgentHistory {
                rejections: task.rejected().map(|review| review.violations.clone()).collect(),
                steering: AgentHistory::inherited_steering(
                    task.steps.get(..task.base().steps).unwrap_or_default(),
                    task.current_steps(),
                ),
                ..self.past_steps(key, task, |step| step.phase == StepPhase::Work)
            },
            objections: task
                .objections()
                .chain(owner.into_iter().flat_map(|(_, owner)| owner.objections()))
                .cloned()
                .chain(stalls)
                .collect(),
            peers: peers(self.job, self.roles, node),
            effects: Vec::new(),
            writes: BTreeMap::new(),
            rejected_work: rejected_work(task).filter(|_| spec.routing.show_failed),
            receipt: self.agent_receipt(key),
            change: self
                .owners
                .get(&key.task_id)
                .and_then(|owner| changes::change_to_propose(self.job, key.task_id, (*owner)?)),
            workspace_copy: workspace_copy(self.job, key.task_id).unwrap_or_default(),
            span: JobTrace::new(self.job.job_id, spec.trace.as_ref()).task(key.task_id, task.base().times),
        }
    }

    /// Returns the outputs from which a node takes its arguments. Skipped nodes have none.
    fn argument_sources(&self, node: &PlanNode) -> BTreeMap<String, NodeOutput> {
        let made = node.takes_from().filter_map(|of| {
            let OutputRef { body, is_text } = self.single_output(node, of).ok()?;
            Some((of.to_owned(), NodeOutput { body, is_text }))
        });
        made.collect()
    }

    pub(crate) fn agent_receipt(
        &self,
        key: AgentKey,
    ) -> Option<anthill_contracts::knowledge::signal::Receipt> {
        receipt_state(self.job, key)?.receipt.as_deref().cloned()
    }

    fn past_steps(&self, key: AgentKey, task: &TaskState, own: impl Fn(&StepRecord) -> bool) -> AgentHistory {
        let own = |step: &&StepRecord| own(step) && !self.mutants.forgets_steps;
        AgentHistory {
            task_id: key.task_id,
            steps: task.current_steps().iter().filter(own).cloned().collect(),
            rejections: Vec::new(),
            steering: Vec::new(),
        }
    }

    /// Returns the version that is waiting for review.
    fn review_subject(&self, task_id: TaskId, node: &PlanNode, task: &TaskState) -> Option<ReviewSubject> {
        let newest = if self.mutants.reviews_first_version {
            task.versions.first()
        } else {
            task.versions.last()
        }?;
        let document = task.item.as_ref().and_then(|item| item.document.as_ref());
        Some(ReviewSubject {
            artifact_id: ArtifactId::derive(task_id, &newest.name),
            role: node.role.clone()?,
            work: WorkSource::Posted(newest.version),
            document: document.cloned(),
        })
    }

    pub(crate) fn memo_lookup(&self, task_id: TaskId) -> Option<MemoLookup> {
        let (_, node) = self.job.node_of(task_id)?;
        let task = self.job.tasks.get(&task_id)?;
        let mut item = task.item.clone();
        if self.mutants.memo_without_content
            && let Some(slice) = item
                .as_mut()
                .and_then(|item| Arc::make_mut(item).document.as_mut())
        {
            slice.digest = Digest::of(&[]);
        }
        Some(MemoLookup {
            task_id,
            spec: self
                .job
                .rows
                .first_pass
                .clone()
                .or_else(|| self.job.spec.clone())?,
            bodies: input_digests(self.job, node),
            covered: if item.is_some() {
                StoredCoverage::default()
            } else {
                coverage(self.job, Some(node))
            },
            node: Arc::clone(node),
            item,
        })
    }

    pub(crate) fn partial_result(&self) -> Option<PartialResult> {
        let job = self.job;
        let plan = job.plan.as_ref()?;
        let index = self.progress.result_node()?;
        let node = Arc::clone(&plan.nodes[index]);
        let stands =
            |index: &usize| !self.progress.depends_on_outdated(*index) || self.mutants.shows_outdated;
        let contract = self.output_contract(&node);
        let alike = plan.nodes.iter().enumerate().filter(|(_, other)| {
            contract.is_some()
                && self.output_contract(other) == contract
                && other.kind != NodeKind::Map
                && other.part.is_none()
        });
        let alike = alike.map(|(index, _)| index).filter(stands);
        let finished = alike.flat_map(|index| job.outputs_of(index)).last();
        let has_items_done = job
            .tasks
            .values()
            .any(|task| task.item.is_some() && task.status == TaskStatus::Succeeded);
        if finished.is_none() && !has_items_done {
            return None;
        }
        let deps = self.progress.dep_indexes(index).into_iter().filter(stands);
        let deps = deps.filter(|dep| node.receives_output_of(&plan.nodes[*dep]));
        Some(PartialResult {
            spec: job.spec.clone()?,
            finished,
            inputs: outputs_for(job, &node, deps),
            covered: coverage(job, None),
            node,
        })
    }

    fn output_contract(&self, node: &PlanNode) -> Option<&'a str> {
        let role = self
            .roles
            .get(node.role.as_ref().filter(|_| !node.keeps_all())?)?;
        Some(&role.spec.output)
    }

    pub(crate) fn plan_request(&self) -> Option<PlanRequest> {
        let planning = TaskId::planning(self.job.job_id);
        let receipt = self
            .job
            .receipt(ReceiptId::derive(planning, AgentKind::Planner.as_str()));
        Some(PlanRequest {
            spec: self.job.spec.clone()?,
            documents: self.document_count,
            learned: receipt
                .and_then(|receipt| planner::learned_plan(receipt, self.roles))
                .map(str::to_owned),
            roles: Arc::clone(self.roles),
        })
    }

    pub(crate) fn plan_proposal(&self, plan: Plan, author: String) -> Option<PlanProposal> {
        Some(PlanProposal {
            plan,
            author,
            spec: self.job.spec.clone()?,
            documents: self.document_count,
            roles: Arc::clone(self.roles),
        })
    }

    /// Returns the query that must be evaluated before a node can start, if any. Returns the reason for skipping the
    /// node if an output that the query needs is missing.
    pub(crate) fn input_query(
        &self,
        index: usize,
        node: &PlanNode,
    ) -> Result<Option<NodeInputQuery>, String> {
        let state = &self.job.nodes[index];
        let is_decided = match node.kind {
            NodeKind::Map => state.expanded && !state.stale,
            _ => self.job.has_node_begun(index),
        };
        if is_decided {
            return Ok(None);
        }
        let condition = match (node.kind, &node.when) {
            // A subplan's `when` is evaluated by its first nodes, so only `until` applies here.
            (NodeKind::Subplan, _) => node.until.as_ref().zip(node.deps.last()),
            (_, when) => when.as_ref().map(|when| (when, &when.of)),
        };
        let condition =
            condition.map(|(when, of)| Ok::<_, String>((self.single_output(node, of)?, when.clone())));
        let plan = self.job.plan.as_ref();
        let list = match plan.map(|plan| plan.source_of(node)) {
            Some(ListSource::Output { of, at }) if node.kind == NodeKind::Map => {
                let place = ListLocation {
                    node: of.to_owned(),
                    pointer: at.to_owned(),
                };
                Some((self.single_output(node, of)?, place))
            }
            _ => None,
        };
        let reading = NodeInputQuery {
            node: index,
            condition: condition.transpose()?,
            list,
            question: self.question_draft(node),
            answers: None,
        };
        Ok(Some(reading).filter(|reading| reading.question.is_some() || reading.digests().next().is_some()))
    }

    /// Returns an `ask` node's question template, unless it is plain text with no outputs to show.
    fn question_draft(&self, node: &PlanNode) -> Option<QuestionDraft> {
        const OUTPUTS_MAX: usize = 1000;
        // An agent's question is plain text.
        let template = node
            .instructions
            .clone()
            .filter(|_| node.kind == NodeKind::Ask && node.part.is_none())?;
        let subjects = self
            .progress
            .dep_indexes(self.job.node_index(&node.id)?)
            .into_iter()
            .filter_map(|index| {
                let maker = self
                    .progress
                    .plan_node(index)
                    .filter(|maker| node.receives_output_of(maker))?;
                let is_text = self.output_contract(maker) == Some(TEXT);
                let bodies = outputs_for(self.job, node, [index]).into_iter().take(OUTPUTS_MAX);
                let outputs = bodies.map(|body| OutputRef { body, is_text }).collect();
                // A subplan prefixes the IDs of its nodes.
                let own = maker
                    .within
                    .as_ref()
                    .and_then(|outer| maker.id.strip_prefix(&format!("{outer}-")));
                let is_list = maker.kind == NodeKind::Map;
                Some((
                    own.unwrap_or(&maker.id).to_owned(),
                    QuestionSubject { outputs, is_list },
                ))
            });
        let subjects: BTreeMap<_, _> = subjects.collect();
        let spec = self.job.spec.clone()?;
        (!subjects.is_empty() || template.contains('{')).then_some(QuestionDraft {
            template,
            spec,
            subjects,
        })
    }

    /// Returns the single output of the node `name`, as `node` receives it.
    pub(crate) fn single_output(&self, node: &PlanNode, name: &str) -> Result<OutputRef, String> {
        let nothing = || format!("`{name}` produced no output");
        let index = self.job.node_index(name).ok_or_else(nothing)?;
        let made = outputs_for(self.job, node, [index]);
        let maker = self.progress.plan_node(index);
        Ok(OutputRef {
            body: made.first().copied().ok_or_else(nothing)?,
            is_text: maker.and_then(|maker| self.output_contract(maker)) == Some(TEXT),
        })
    }

    /// Returns the items that a `map` node expands to, or `None` if the inputs must be listed first. A node whose
    /// condition was merely re-evaluated retains its previous items.
    pub(crate) fn map_items(&self, index: usize, node: &PlanNode) -> Option<Vec<Arc<MapItem>>> {
        let before = self.progress.existing_items(index);
        if !before.is_empty() {
            return Some(before);
        }
        let source = self.job.plan.as_ref()?.source_of(node);
        match self.job.table().map_or(source, |_| ListSource::Inputs) {
            ListSource::Inputs => self.listing.as_ref().map(|listed| listed.items.clone()),
            ListSource::Written(items) => {
                let items = items.iter().map(|text| Arc::new(MapItem::inline(&**text)));
                Some(items.collect())
            }
            // The list has already been read from an output, or does not exist.
            ListSource::Output { .. } => Some(Vec::new()),
        }
    }

    /// Describes how many documents failed to be read and why. Returns `None` if none failed.
    pub(crate) fn describe_unread(&self) -> Option<String> {
        let unread = self.job.unread();
        if unread.is_empty() {
            return None;
        }
        let known: BTreeSet<&str> = self.job.tasks.values().filter_map(|task| task.path()).collect();
        let documents = known.len().max(self.document_count).max(unread.len());
        let mut kinds: BTreeMap<&str, usize> = BTreeMap::new();
        for reason in unread.values() {
            *kinds.entry(unread_reason_text(*reason)).or_default() += 1;
        }
        let kinds: Vec<String> = kinds
            .iter()
            .map(|(words, count)| format!("{count} {words}"))
            .collect();
        let noun = if documents == 1 { "document" } else { "documents" };
        Some(format!(
            "not read: {} of {documents} {noun} ({})",
            unread.len(),
            kinds.join(", ")
        ))
    }
}

/// Returns a digest of an item's content.
pub(crate) fn content_digest(item: &MapItem) -> Digest {
    match &item.document {
        Some(DocumentSlice {
            digest, start, end, ..
        }) => Digest::of_parts([
            digest.as_bytes().as_slice(),
            &start.to_le_bytes(),
            &end.to_le_bytes(),
        ]),
        None => Digest::of(item.text().as_bytes()),
    }
}
