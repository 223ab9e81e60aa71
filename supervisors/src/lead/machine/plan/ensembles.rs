//! Ensemble nodes, which have `width` or `debate`: adding their attempts and statements to the plan, and selecting a
//! result.
//!
//! No state is retained between actions. Each action is derived from the members' journaled states, so a
//! later lead continues in the same way.

use std::collections::BTreeSet;
use std::sync::Arc;

use anthill_actors::planner::unique_name;
use anthill_actors::shapes::selection::{self, Attempt, EnsembleAction, SCORE_FULL};
use anthill_contracts::digest::{Blob, Digest};
use anthill_contracts::id::TaskId;
use anthill_contracts::job::event::JobEvent;
use anthill_contracts::job::plan::{PlanNode, PlanPatch};
use anthill_contracts::job::shape::{DebateForm, NodePurpose, ResultSelection};
use anthill_contracts::job::state::TaskState;
use anthill_contracts::job::task::{ReasonCode, TaskStatus};

use super::parts::{PARTS_AUTHOR, members};
use super::plan_progress::NodePhase;
use crate::lead::machine::inputs::node_inputs::{
    AnswerComparison, EnsembleAnswers, InputQueryState, NodeInputQuery, NodeInputs,
};
use crate::lead::machine::{Lead, MutantConfig};

/// The default time for which a cancelled attempt's model call may continue.
const GRACE_MS: u64 = 30_000;

/// A member of an ensemble: an attempt, a statement or a judge.
struct EnsembleMember {
    index: usize,
    task_id: TaskId,
    node: Arc<PlanNode>,
    state: Attempt,
    /// If this member is a judge that selects among the answers, the number of the answer that it selected.
    choice: Option<u32>,
    tokens: u64,
}

/// An ensemble node with its members.
struct EnsembleNode<'a> {
    index: usize,
    node: &'a PlanNode,
    members: Vec<EnsembleMember>,
    judge: Option<EnsembleMember>,
    /// The distinct answers, if the node's result is all of them.
    distinct: Option<Blob>,
}

impl EnsembleNode<'_> {
    fn states(&self) -> Vec<Attempt> {
        self.members.iter().map(|member| member.state).collect()
    }

    /// Groups the members by identical answers. For a debate, only the last round that has any answers is used.
    fn groups(&self) -> Vec<Vec<&EnsembleMember>> {
        let round = self
            .node
            .debate
            .as_ref()
            .map_or(usize::MAX, |debate| debate.with.len() + 1);
        let grouped = self.members.chunks(round).rev().map(|members| {
            let states: Vec<Attempt> = members.iter().map(|member| member.state).collect();
            let groups = selection::group_answers(&states).into_iter();
            groups
                .map(|group| group.into_iter().map(|position| &members[position]).collect())
                .collect::<Vec<_>>()
        });
        grouped
            .into_iter()
            .find(|groups| !groups.is_empty())
            .unwrap_or_default()
    }

    fn next_action(&self) -> EnsembleAction {
        let states = self.states();
        match (&self.node.width, &self.node.debate) {
            (Some(width), _) => selection::next_for_width(width, &states),
            (_, Some(debate)) if debate.form != Some(DebateForm::Collapsed) => {
                let tokens: Vec<u64> = self.members.iter().map(|member| member.tokens).collect();
                selection::next_for_debate(debate, &states, &tokens)
            }
            _ => match states.first() {
                None => EnsembleAction::Start(1),
                Some(Attempt::Open) => EnsembleAction::Wait,
                Some(Attempt::Answered { .. }) => {
                    EnsembleAction::Take(0, "one model played all speakers".to_owned())
                }
                Some(_) => EnsembleAction::Fail,
            },
        }
    }

    /// Returns the member that a finished judge chose, and the reason.
    fn verdict<'a>(
        &'a self,
        judge: &'a EnsembleMember,
        selects: bool,
    ) -> Option<(&'a EnsembleMember, String)> {
        let has_answered = |member: &&EnsembleMember| matches!(member.state, Attempt::Answered { .. });
        if !selects && has_answered(&judge) {
            return Some((judge, "the judge wrote the answer".to_owned()));
        }
        let shown = judge
            .node
            .after
            .iter()
            .filter_map(|name| self.members.iter().find(|member| member.node.id == *name));
        let chosen = judge
            .choice
            .and_then(|choice| shown.into_iter().nth((choice as usize).checked_sub(1)?));
        match chosen.filter(has_answered) {
            Some(member) => Some((member, format!("the judge selected `{}`", member.node.id))),
            None => Some((
                self.groups().first()?[0],
                "the judge gave no valid decision, so the most frequent answer counts".to_owned(),
            )),
        }
    }
}

impl<B: MutantConfig> Lead<B> {
    /// Whether a node is an unfinished ensemble whose dependencies have all succeeded.
    pub(crate) fn is_ready_ensemble(&self, index: usize) -> bool {
        let standing = self.progress();
        let Some(node) = standing.plan_node(index).filter(|node| node.is_ensemble()) else {
            return false;
        };
        let is_member = |dep: usize| {
            standing
                .plan_node(dep)
                .is_some_and(|dep| dep.is_member_of(&node.id))
        };
        let is_ready =
            |dep: usize| is_member(dep) || standing.is_finished(dep) && standing.node_succeeded(dep);
        !standing.open_tasks(index).is_empty()
            && !standing.is_outdated(index)
            && standing.dep_indexes(index).into_iter().all(is_ready)
    }

    /// Whether a node is an ensemble that is waiting for a dependency to be redone. Its own members do not count.
    pub(crate) fn awaits_new_input(&self, index: usize) -> bool {
        let standing = self.progress();
        let is_input = |dep: usize| standing.plan_node(dep).is_some_and(|dep| dep.part.is_none());
        standing.plan_node(index).is_some_and(|node| node.is_ensemble())
            && standing
                .dep_indexes(index)
                .into_iter()
                .any(|dep| is_input(dep) && !standing.is_finished(dep))
    }

    /// Performs an ensemble node's next action. Returns `false` if it must wait.
    pub(crate) fn advance_ensemble(&mut self, index: usize, node: &PlanNode) -> bool {
        let indexes = members(&self.journal.job, &node.id);
        let is_skipped = |member: &usize| {
            self.progress().is_finished(*member) && self.journal.job.nodes[*member].is_skipped()
        };
        if !indexes.is_empty() && indexes.iter().all(is_skipped) {
            return self
                .agentless_nodes()
                .skip(index, node, "all of its attempts were skipped".to_owned());
        }
        let Some(shaped) = self.poll_ensemble(index, node, &indexes) else {
            return false;
        };
        if let Some(judge) = &shaped.judge {
            if judge.state == Attempt::Open {
                return false;
            }
            let selects = judge
                .node
                .role
                .as_ref()
                .is_some_and(|role| self.roles.selects(role));
            match shaped.verdict(judge, selects) {
                Some((winner, why)) => self.select_result(&shaped, Some(winner), why),
                None => self.fail_ensemble(&shaped),
            }
            return true;
        }
        match shaped.next_action() {
            EnsembleAction::Wait => return false,
            EnsembleAction::Start(count) => self.start_members(&shaped, count),
            EnsembleAction::Take(position, why) => {
                self.select_result(&shaped, Some(&shaped.members[position]), why);
            }
            EnsembleAction::TakeAll => self.select_result(
                &shaped,
                None,
                format!("distinct answers: {}", shaped.groups().len()),
            ),
            EnsembleAction::Judge => {
                let groups = shaped.groups();
                let peers = groups.iter().flat_map(|group| {
                    group
                        .iter()
                        .take(if node.debate.is_some() { usize::MAX } else { 1 })
                });
                let mut peers: Vec<&&EnsembleMember> = peers.collect();
                peers.sort_by_key(|member| member.index);
                let peers: Vec<String> = peers.iter().map(|member| member.node.id.clone()).collect();
                let judge = self.member_node(
                    node,
                    node.judge().or(node.role.as_deref()),
                    NodePurpose::Judge,
                    &peers,
                );
                self.add_members(node, vec![judge], "a judge decides");
            }
            EnsembleAction::Fail => self.fail_ensemble(&shaped),
        }
        true
    }

    /// Returns the node with its members' states, or `None` until their answers have been compared.
    fn poll_ensemble<'a>(
        &mut self,
        index: usize,
        node: &'a PlanNode,
        indexes: &[usize],
    ) -> Option<EnsembleNode<'a>> {
        let has_answer = |member: &&usize| {
            self.progress().is_finished(**member) && !self.journal.job.outputs_of(**member).is_empty()
        };
        let answered: Vec<usize> = indexes.iter().filter(has_answer).copied().collect();
        let compared = self.poll_comparison(index, node, &answered)?;
        let member = |index: &usize| {
            let task_id = *self.journal.job.nodes[*index].tasks.first()?;
            let task = self.journal.job.tasks.get(&task_id)?;
            let answer = answered
                .iter()
                .zip(&compared.answers)
                .find_map(|(other, answer)| (other == index).then_some(*answer));
            let spent = task.spent.minus(task.base().spent);
            Some(EnsembleMember {
                index: *index,
                task_id,
                node: Arc::clone(self.progress().plan_node(*index)?),
                state: if self.progress().is_finished(*index) {
                    member_state(task, answer.map(|(key, _)| key))
                } else {
                    Attempt::Open
                },
                choice: answer.and_then(|(_, choice)| choice),
                tokens: spent.tokens_in + spent.tokens_out,
            })
        };
        let mut members: Vec<EnsembleMember> = indexes.iter().filter_map(member).collect();
        let judge = members.pop_if(|member| member.node.part.as_deref() == Some(&NodePurpose::Judge));
        Some(EnsembleNode {
            index,
            node,
            members,
            judge,
            distinct: compared.distinct,
        })
    }

    /// Returns the comparison of these members' answers, or requests it and returns `None`.
    fn poll_comparison(
        &mut self,
        index: usize,
        node: &PlanNode,
        answered: &[usize],
    ) -> Option<AnswerComparison> {
        if answered.is_empty() {
            return Some(AnswerComparison::default());
        }
        let names = answered
            .iter()
            .filter_map(|member| self.progress().plan_node(*member));
        let outputs = names
            .filter_map(|member| self.task_context().single_output(node, &member.id).ok())
            .collect();
        let compare = node
            .width
            .as_ref()
            .and_then(|width| width.compare.clone())
            .or_else(|| node.debate.as_ref()?.compare.clone());
        let answers = Some(EnsembleAnswers {
            outputs,
            compare,
            keeps_all: node.keeps_all(),
        });
        let reading = NodeInputQuery {
            node: index,
            condition: None,
            list: None,
            question: None,
            answers,
        };
        let found = self.poll_input_query(reading.clone())?;
        // Cache the result, because the node is checked whenever any task ends.
        self.inputs
            .queries
            .insert(index, InputQueryState::Done(reading, found.clone()));
        match found {
            NodeInputs::Compared(compared) => Some(compared),
            _ => None,
        }
    }

    fn start_members(&mut self, ensemble_node: &EnsembleNode<'_>, count: u32) {
        let node = ensemble_node.node;
        let role = ensemble_node.node.role.as_deref();
        let last = ensemble_node
            .members
            .last()
            .and_then(|member| member.node.part.as_deref());
        let (added, reason) = match (&node.width, &node.debate) {
            (Some(width), _) => {
                let of_role = role.and_then(|name| self.roles.get(name)).map(|role| &*role.spec);
                let spec = self.journal.job.spec.as_ref().filter(|_| width.each_model);
                let mut models = spec.map_or_default(|spec| spec.models_of(of_role)).iter().cycle();
                let before = last.map_or(0, NodePurpose::sample);
                let parts = (1..=before + count).map(|number| NodePurpose::Attempt {
                    number,
                    model: models.next().cloned(),
                });
                (
                    parts
                        .skip(before as usize)
                        .map(|part| self.member_node(node, role, part, &[]))
                        .collect(),
                    "a wave of attempts starts",
                )
            }
            (_, Some(debate)) if debate.form != Some(DebateForm::Collapsed) => {
                let round = if let Some(NodePurpose::Statement { round, .. }) = last {
                    round + 1
                } else {
                    1
                };
                let before = ensemble_node
                    .members
                    .iter()
                    .skip(ensemble_node.members.len().saturating_sub(count as usize));
                let peers: Vec<String> = before.map(|member| member.node.id.clone()).collect();
                let speakers = (1..).zip(node.speakers());
                let statements = speakers.map(|(speaker, role)| {
                    self.member_node(
                        node,
                        Some(role),
                        NodePurpose::Statement { round, speaker },
                        &peers,
                    )
                });
                (statements.collect(), "a round of the debate starts")
            }
            _ => (
                vec![self.member_node(node, role, NodePurpose::Collapsed, &[])],
                "the debate runs in one call",
            ),
        };
        self.add_members(node, added, reason);
    }

    /// Builds the plan node for a member of the ensemble node `owner`. The member runs in `role` and starts after `peers`.
    fn member_node(
        &self,
        owner: &PlanNode,
        role: Option<&str>,
        purpose: NodePurpose,
        peers: &[String],
    ) -> PlanNode {
        let name = match &purpose {
            NodePurpose::Attempt { number, .. } => format!("try{number}"),
            NodePurpose::Statement { round, speaker } => format!("round{round}-{speaker}"),
            NodePurpose::Judge => "judge".to_owned(),
            NodePurpose::Collapsed
            | NodePurpose::Subtask { .. }
            | NodePurpose::Assignment
            | NodePurpose::Relay { .. } => "debate".to_owned(),
        };
        let plan = self.journal.job.plan.as_ref();
        let is_own = |name: &&String| {
            !plan
                .and_then(|plan| plan.node(name))
                .is_some_and(|dep| dep.is_member_of(&owner.id))
        };
        let with_peers = |names: &[String]| names.iter().filter(is_own).chain(peers).cloned().collect();
        let has_verifier = role
            .and_then(|role| self.roles.get(role))
            .is_some_and(|role| role.spec.has_verifier());
        PlanNode {
            role: role.map(str::to_owned),
            deps: with_peers(&owner.deps),
            after: with_peers(&owner.after),
            instructions: owner.instructions.clone(),
            review: has_verifier || owner.review && !role.is_some_and(|role| self.roles.selects(role)),
            when: owner.when.clone(),
            within: Some(owner.id.clone()),
            part: Some(Box::new(purpose)),
            ..PlanNode::new(format!("{}-{name}", owner.id), owner.kind)
        }
    }

    fn add_members(&mut self, owner: &PlanNode, mut added: Vec<PlanNode>, reason: &str) {
        let names = self.journal.job.plan.iter().flat_map(|plan| &plan.nodes);
        let mut taken: BTreeSet<String> = names.map(|node| node.id.clone()).collect();
        let mut owner = owner.clone();
        let mut chosen = Vec::new();
        for member in &mut added {
            member.id = unique_name(&member.id, 2, &taken);
            taken.insert(member.id.clone());
            owner.deps.push(member.id.clone());
            owner.after.push(member.id.clone());
            if let Some(NodePurpose::Attempt {
                model: Some(model), ..
            }) = member.part.as_deref()
            {
                let task_id = TaskId::derive(self.journal.job.job_id, &member.id, None);
                chosen.push(JobEvent::ModelChosen {
                    task_id,
                    model: model.clone(),
                });
            }
        }
        self.journal.emit(JobEvent::PlanPatched {
            version: self.progress().next_version(),
            patch: PlanPatch {
                drop: Vec::new(),
                add: added.into_iter().map(Arc::new).collect(),
                replace: vec![Arc::new(owner)],
            },
            author: PARTS_AUTHOR.to_owned(),
            reason: reason.to_owned(),
        });
        for event in chosen {
            self.journal.emit(event);
        }
    }

    /// Completes the node with the winner's answer, or with all distinct answers if there is no winner. Cancels the
    /// unfinished members.
    fn select_result(&mut self, node: &EnsembleNode<'_>, winner: Option<&EnsembleMember>, why: String) {
        let open = node.members.iter().filter(|member| member.state == Attempt::Open);
        let grace = node.node.width.as_ref().and_then(|width| width.grace);
        self.cancel_parts(
            open.map(|member| member.index).collect(),
            grace.map_or(GRACE_MS, |grace| grace.0),
            &why,
        );
        let output = winner.and_then(|winner| self.journal.job.outputs_of(winner.index).pop());
        let output = output.or_else(|| node.distinct.as_ref().map(Blob::digest));
        self.journal.outbox.blobs.extend(node.distinct.clone());
        let groups = node.groups();
        let distinct = groups
            .iter()
            .map(|group| group.iter().map(|member| member.task_id).collect())
            .collect();
        let selection = Box::new(ResultSelection {
            winner: winner.map(|winner| winner.task_id),
            distinct,
            why,
        });
        if let Some(task_id) = self.close_ensemble(node.index) {
            self.journal.emit(JobEvent::ResultSelected { task_id, selection });
            self.journal.emit(JobEvent::TaskSucceeded {
                task_id,
                output,
                reused: None,
                memo: None,
            });
        }
    }

    /// Fails the node with the reason of its first failed member.
    fn fail_ensemble(&mut self, node: &EnsembleNode<'_>) {
        let first = node
            .members
            .iter()
            .find(|member| self.progress().has_failed(member.task_id));
        let (reason, detail) = first.map_or(
            (
                ReasonCode::ContractViolation,
                "none produced an output".to_owned(),
            ),
            |first| self.progress().first_failure(first.index),
        );
        if let Some(task_id) = self.close_ensemble(node.index) {
            let detail = format!("no attempt succeeded: {detail}");
            self.journal.emit(JobEvent::TaskFailed {
                task_id,
                reason,
                detail,
            });
        }
    }

    fn close_ensemble(&mut self, index: usize) -> Option<TaskId> {
        self.inputs.queries.remove(&index);
        self.nodes.insert(index, NodePhase::Launched);
        self.progress().open_tasks(index).pop()
    }
}

/// Returns the state of a member that has ended.
fn member_state(task: &TaskState, key: Option<Digest>) -> Attempt {
    match (key, task.status, task.reason) {
        (Some(key), ..) => {
            let score = task
                .current_reviews()
                .last()
                .and_then(|review| review.score_milli);
            Attempt::Answered {
                key,
                score: score.unwrap_or(SCORE_FULL),
            }
        }
        (None, TaskStatus::Failed, Some(ReasonCode::BudgetExhausted(_))) => Attempt::OutOfBudget,
        _ => Attempt::Failed,
    }
}
