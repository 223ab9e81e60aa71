//! Builds the inputs for agents and shell actions from the journal, the bundle and the job's documents.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use anthill_actors::agent::{AgentKey, AgentKind};
use anthill_actors::planner;
use anthill_actors::planning::PlannerTask;
use anthill_actors::review::{CHECK_STEP, CriticTask, Subject, Work};
use anthill_actors::step_agent::Past;
use anthill_actors::worker::{Covered, Made, WorkerTask};
use anthill_bundle::roles::Roles;
use anthill_contracts::digest::Digest;
use anthill_contracts::id::{ArtifactId, ModelName, ReceiptId, TaskId};
use anthill_contracts::job::bundle::TEXT;
use anthill_contracts::job::document::DocumentSlice;
use anthill_contracts::job::plan::{Item, ListSource, NodeKind, Plan, PlanNode};
use anthill_contracts::job::spec::JobSpec;
use anthill_contracts::job::state::TaskState;
use anthill_contracts::job::step::{Phase, StepKind, StepRecord};
use anthill_contracts::job::task::TaskStatus;
use anthill_contracts::ports::model::Price;
use anthill_contracts::ports::tool::ToolSpec;
use anthill_contracts::trace::JobTrace;

use super::assignment::{author_of, covered, inputs, receipt_state, verified_node, verified_subject};
use super::bugs::LeadBugs;
use super::changes::{self, Owners, outputs_for};
use super::ladder::refused_work;
use super::listing::Listed;
use super::lookup::{Lookup, PartialResult};
use super::parts::{owner_of, peers};
use super::planning::{PlanProposal, PlanRequest};
use super::reading::{ListPlace, Output, QuestionDraft, Reading, Subject as QuestionSubject};
use super::reopening::words_of;
use super::stalls::reflections;
use super::standing::Standing;
use super::workspace::copy_of;
use crate::lead::budgeted_job::BudgetedJob;

/// The note for a task that is redone in a workspace. Its merged changes are not reverted, because other tasks may have
/// built on them.
const REDONE: &str = "This task was done before, and the files may still have those changes. Look first, and correct or undo them.";

/// The prices of the models whose price is known.
pub type Prices = BTreeMap<ModelName, Price>;

/// A read-only view of a job, from which agents' inputs are built.
#[derive(Debug, Clone, Copy)]
pub(super) struct Material<'a> {
    pub(super) standing: Standing<'a>,
    pub(super) job: &'a BudgetedJob,
    pub(super) roles: &'a Arc<Roles>,
    pub(super) tools: &'a [ToolSpec],
    pub(super) prices: &'a Prices,
    /// The number of input documents, or 0 if they have not been listed in this run.
    pub(super) documents: usize,
    pub(super) listed: Option<&'a Listed>,
    pub(super) owners: &'a Owners,
    pub(super) planted: LeadBugs,
}

impl<'a> Material<'a> {
    /// Returns how many times a task's work may be revised: its role's limit, or else the job's.
    pub(super) fn rounds_max(&self, task_id: TaskId) -> u32 {
        let role = author_of(self.job, task_id).and_then(|name| self.roles.get(name));
        let own = role.and_then(|role| role.spec.rounds);
        let of_job = self.job.spec.as_ref().map_or(0, |spec| spec.review.rounds);
        own.unwrap_or(of_job)
    }

    pub(super) fn planner_task(
        &self,
        key: AgentKey,
        task: &TaskState,
        spec: &Arc<JobSpec>,
        round: u32,
    ) -> PlannerTask {
        PlannerTask {
            spec: Arc::clone(spec),
            documents: self.documents,
            refused: self.job.refused.concat(),
            failed: self
                .job
                .plan
                .as_ref()
                .map(|_| self.standing.failures())
                .unwrap_or_default(),
            plan: self.standing.plan_in_force(),
            receipt: self.receipt_of(key),
            past: self.past(key, task, |step| step.round == round),
        }
    }

    pub(super) fn critic_task(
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
            made_of: (task.item.clone(), inputs(self.job, maker.unwrap_or(node))),
            spec: Arc::clone(spec),
            node: Arc::clone(node),
            subject: if verifies {
                verified_subject(self.job, index, self.roles)?
            } else {
                self.subject(key.task_id, node, task)?
            },
            round,
            copy: copy_of(self.job, key.task_id).unwrap_or_default(),
            wants_opinion: spec.review.opinion && !verifies,
            covered: if node.kind == NodeKind::Map {
                Covered::default()
            } else {
                covered(self.job, Some(node))
            },
            receipt: self.receipt_of(key),
            own_check: task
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
            past: self.past(key, task, |step| {
                step.phase == Phase::Review && step.round == round
            }),
        })
    }

    pub(super) fn worker_task(
        &self,
        key: AgentKey,
        task: &TaskState,
        spec: &Arc<JobSpec>,
        node: &Arc<PlanNode>,
    ) -> WorkerTask {
        let stalls = reflections(task, &spec.routing);
        let owner = owner_of(self.job, node);
        let mut inputs = inputs(self.job, node);
        if self.planted.forgets_input {
            inputs.pop();
        }
        let mut told = Arc::clone(node);
        if self.job.has_workspace() && task.base().times > 0 {
            let own = node.instructions.iter().map(String::as_str);
            Arc::make_mut(&mut told).instructions = Some(own.chain([REDONE]).collect::<Vec<_>>().join("\n"));
        }
        WorkerTask {
            spec: Arc::clone(spec),
            node: told,
            time_pauses: self.job.time_pauses,
            task_id: key.task_id,
            open_calls: BTreeSet::new(),
            level: task.level,
            item: task.item.clone(),
            inputs,
            made: self.made_for(node),
            covered: if node.kind != NodeKind::Map && !self.planted.forgets_coverage {
                covered(self.job, Some(node))
            } else {
                Covered::default()
            },
            past: Past {
                rejected: task.rejected().map(|review| review.violations.clone()).collect(),
                steering: Past::inherited_steering(
                    task.steps.get(..task.base().steps).unwrap_or_default(),
                    task.own_steps(),
                ),
                ..self.past(key, task, |step| step.phase == Phase::Work)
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
            refused: refused_work(task).filter(|_| spec.routing.show_failed),
            receipt: self.receipt_of(key),
            change: self
                .owners
                .get(&key.task_id)
                .and_then(|owner| changes::change(self.job, key.task_id, (*owner)?)),
            copy: copy_of(self.job, key.task_id).unwrap_or_default(),
            span: JobTrace::new(self.job.job_id, spec.trace.as_ref()).task(key.task_id, task.base().times),
        }
    }

    /// Returns the outputs from which a node takes its arguments. Skipped nodes have none.
    fn made_for(&self, node: &PlanNode) -> BTreeMap<String, Made> {
        let made = node.takes_from().filter_map(|of| {
            let Output { body, is_text } = self.output_of(node, of).ok()?;
            Some((of.to_owned(), Made { body, is_text }))
        });
        made.collect()
    }

    pub(super) fn receipt_of(&self, key: AgentKey) -> Option<anthill_contracts::knowledge::signal::Receipt> {
        receipt_state(self.job, key)?.receipt.as_deref().cloned()
    }

    fn past(&self, key: AgentKey, task: &TaskState, own: impl Fn(&StepRecord) -> bool) -> Past {
        let own = |step: &&StepRecord| own(step) && !self.planted.forgets_steps;
        Past {
            task_id: key.task_id,
            steps: task.own_steps().iter().filter(own).cloned().collect(),
            rejected: Vec::new(),
            steering: Vec::new(),
        }
    }

    /// Returns the version that is waiting for review.
    fn subject(&self, task_id: TaskId, node: &PlanNode, task: &TaskState) -> Option<Subject> {
        let newest = if self.planted.reviews_first_version {
            task.versions.first()
        } else {
            task.versions.last()
        }?;
        let document = task.item.as_ref().and_then(|item| item.document.as_ref());
        Some(Subject {
            artifact_id: ArtifactId::derive(task_id, &newest.name),
            role: node.role.clone()?,
            work: Work::Posted(newest.version),
            document: document.cloned(),
        })
    }

    pub(super) fn lookup(&self, task_id: TaskId) -> Option<Lookup> {
        let (_, node) = self.job.node_of(task_id)?;
        let task = self.job.tasks.get(&task_id)?;
        let mut item = task.item.clone();
        if self.planted.memo_without_content
            && let Some(slice) = item
                .as_mut()
                .and_then(|item| Arc::make_mut(item).document.as_mut())
        {
            slice.digest = Digest::of(&[]);
        }
        Some(Lookup {
            task_id,
            spec: self
                .job
                .rows
                .first_pass
                .clone()
                .or_else(|| self.job.spec.clone())?,
            bodies: inputs(self.job, node),
            covered: if item.is_some() {
                Covered::default()
            } else {
                covered(self.job, Some(node))
            },
            node: Arc::clone(node),
            item,
        })
    }

    pub(super) fn partial_result(&self) -> Option<PartialResult> {
        let job = self.job;
        let plan = job.plan.as_ref()?;
        let index = self.standing.result_node()?;
        let node = Arc::clone(&plan.nodes[index]);
        let stands = |index: &usize| !self.standing.rests_on_outdated(*index) || self.planted.shows_outdated;
        let contract = self.contract_of(&node);
        let alike = plan.nodes.iter().enumerate().filter(|(_, other)| {
            contract.is_some()
                && self.contract_of(other) == contract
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
        let deps = self.standing.dep_indexes(index).into_iter().filter(stands);
        let deps = deps.filter(|dep| node.is_given(&plan.nodes[*dep]));
        Some(PartialResult {
            spec: job.spec.clone()?,
            finished,
            inputs: outputs_for(job, &node, deps),
            covered: covered(job, None),
            node,
        })
    }

    /// Returns the contract of a node's output.
    fn contract_of(&self, node: &PlanNode) -> Option<&'a str> {
        let role = self
            .roles
            .get(node.role.as_ref().filter(|_| !node.keeps_all())?)?;
        Some(&role.spec.output)
    }

    pub(super) fn plan_request(&self) -> Option<PlanRequest> {
        let planning = TaskId::planning(self.job.job_id);
        let receipt = self
            .job
            .receipt(ReceiptId::derive(planning, AgentKind::Planner.as_str()));
        Some(PlanRequest {
            spec: self.job.spec.clone()?,
            documents: self.documents,
            learned: receipt
                .and_then(|receipt| planner::learned_plan(receipt, self.roles))
                .map(str::to_owned),
            roles: Arc::clone(self.roles),
        })
    }

    pub(super) fn plan_proposal(&self, plan: Plan, author: String) -> Option<PlanProposal> {
        Some(PlanProposal {
            plan,
            author,
            spec: self.job.spec.clone()?,
            documents: self.documents,
            roles: Arc::clone(self.roles),
        })
    }

    /// Returns the query that must be evaluated before a node can start, if any. Returns the reason for skipping the
    /// node if an output that the query needs is missing.
    pub(super) fn reading_of(&self, index: usize, node: &PlanNode) -> Result<Option<Reading>, String> {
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
            condition.map(|(when, of)| Ok::<_, String>((self.output_of(node, of)?, when.clone())));
        let plan = self.job.plan.as_ref();
        let list = match plan.map(|plan| plan.source_of(node)) {
            Some(ListSource::Output { of, at }) if node.kind == NodeKind::Map => {
                let place = ListPlace {
                    of: of.to_owned(),
                    at: at.to_owned(),
                };
                Some((self.output_of(node, of)?, place))
            }
            _ => None,
        };
        let reading = Reading {
            node: index,
            condition: condition.transpose()?,
            list,
            question: self.question_of(node),
            answers: None,
        };
        Ok(Some(reading).filter(|reading| reading.question.is_some() || reading.bodies().next().is_some()))
    }

    /// Returns an `ask` node's question template, unless it is plain text with no outputs to show.
    fn question_of(&self, node: &PlanNode) -> Option<QuestionDraft> {
        const OUTPUTS_MAX: usize = 1000;
        let template = node.instructions.clone().filter(|_| node.kind == NodeKind::Ask)?;
        let subjects = self
            .standing
            .dep_indexes(self.job.node_index(&node.id)?)
            .into_iter()
            .filter_map(|index| {
                let maker = self
                    .standing
                    .plan_node(index)
                    .filter(|maker| node.is_given(maker))?;
                let is_text = self.contract_of(maker) == Some(TEXT);
                let bodies = outputs_for(self.job, node, [index]).into_iter().take(OUTPUTS_MAX);
                let outputs = bodies.map(|body| Output { body, is_text }).collect();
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
    pub(super) fn output_of(&self, node: &PlanNode, name: &str) -> Result<Output, String> {
        let nothing = || format!("`{name}` produced no output");
        let index = self.job.node_index(name).ok_or_else(nothing)?;
        let made = outputs_for(self.job, node, [index]);
        let maker = self.standing.plan_node(index);
        Ok(Output {
            body: made.first().copied().ok_or_else(nothing)?,
            is_text: maker.and_then(|maker| self.contract_of(maker)) == Some(TEXT),
        })
    }

    /// Returns the items that a `map` node expands to, or `None` if the inputs must be listed first. A node whose
    /// condition was merely re-evaluated retains its previous items.
    pub(super) fn items_of(&self, index: usize, node: &PlanNode) -> Option<Vec<Arc<Item>>> {
        let before = self.standing.items_before(index);
        if !before.is_empty() {
            return Some(before);
        }
        let source = self.job.plan.as_ref()?.source_of(node);
        match self.job.table().map_or(source, |_| ListSource::Inputs) {
            ListSource::Inputs => self.listed.as_ref().map(|listed| listed.items.clone()),
            ListSource::Written(items) => {
                let items = items.iter().map(|text| Arc::new(Item::written(&**text)));
                Some(items.collect())
            }
            // The list has already been read from an output, or does not exist.
            ListSource::Output { .. } => Some(Vec::new()),
        }
    }

    /// Describes how many documents failed to be read and why. Returns `None` if none failed.
    pub(super) fn words_of_unread(&self) -> Option<String> {
        let unread = self.job.unread();
        if unread.is_empty() {
            return None;
        }
        let known: BTreeSet<&str> = self.job.tasks.values().filter_map(|task| task.path()).collect();
        let documents = known.len().max(self.documents).max(unread.len());
        let mut kinds: BTreeMap<&str, usize> = BTreeMap::new();
        for reason in unread.values() {
            *kinds.entry(words_of(*reason)).or_default() += 1;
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
pub(super) fn content_of(item: &Item) -> Digest {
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
