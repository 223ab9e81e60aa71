//! Agent lifecycle: starting agents, and handling crashed or stopped ones.

use std::sync::Arc;

use anthill_actors::agent::{AgentKey, AgentKind};
use anthill_actors::review::CriticTask;
use anthill_actors::worker::WorkerTask;
use anthill_contracts::id::{ModelName, TaskId, ToolCallId};
use anthill_contracts::job::event::JobEvent;
use anthill_contracts::job::shape::NodePurpose;
use anthill_contracts::job::spec::JobSpec;
use anthill_contracts::job::state::TaskState;
use anthill_contracts::job::step::{StepKind, StepRecord};
use anthill_contracts::job::task::ReasonCode;

use super::assignment::{
    AgentAssignment, AgentTask, author_role, default_model, routed_model, task_degradation,
};
use super::crashes::{CrashHandler, crash_reason};
use super::phases::TaskPhase;
use crate::lead::machine::journal::buffer::DeferredAction;
use crate::lead::machine::lifecycle::LeadState;
use crate::lead::machine::messages::LeadContext;
use crate::lead::machine::plan::parts::branches;
use crate::lead::machine::{Lead, MutantConfig};

impl<B: MutantConfig> Lead<B> {
    pub(crate) fn start_agent(&mut self, key: AgentKey) {
        let reviews = key.kind == AgentKind::Critic && self.reviews_while_closing();
        if self.state == LeadState::Working || reviews {
            self.release_concurrent_reservations(key.task_id);
            self.workspace.stale_copies.remove(&key.task_id);
            self.phases.enter(key.task_id, TaskPhase::Working(key));
            // A worker that reads no recorded data need not wait for a sync. Its first step waits for a
            // reservation, which is journaled after all the events that its assignment depends on.
            let reads_nothing = self.progress().needs_no_recorded_blobs(key.task_id)
                && !self.owners.contains_key(&key.task_id)
                && !self.journal.job.has_workspace();
            if key.kind == AgentKind::Worker && reads_nothing {
                self.journal.issue_now(DeferredAction::Start(key));
            } else {
                self.journal.defer(DeferredAction::Start(key));
            }
        }
    }

    /// Restarts an agent within the same attempt, using its model's fallback.
    pub(crate) fn fall_back(&mut self, key: AgentKey, from: ModelName, to: ModelName) {
        let task_id = key.task_id;
        let critic = key.kind == AgentKind::Critic;
        self.phases.remove_agent(key);
        self.journal.release_task(task_id);
        self.journal.emit(JobEvent::ModelFellBack {
            task_id,
            from,
            to,
            critic,
        });
        self.start_agent(key);
    }

    pub(crate) fn start_critic(&mut self, key: AgentKey) {
        let starts = self.state == LeadState::Working || self.reviews_while_closing();
        if starts
            && self
                .task_context()
                .wants_recall(key, self.journal.has_requested_recall(key))
        {
            self.recall(key);
        } else {
            self.start_agent(key);
        }
    }

    /// Builds everything needed to start an agent. Returns `None` if a worker's or critic's task has no plan node.
    pub(crate) fn build_assignment(&mut self, key: AgentKey) -> Option<AgentAssignment> {
        let spec = self.agent_spec(key)?;
        let model = self.agent_model(key)?;
        let task = self.journal.job.tasks.get(&key.task_id)?;
        let part = self
            .journal
            .job
            .node_of(key.task_id)
            .and_then(|(_, node)| node.part.as_deref());
        let round = match key.kind {
            AgentKind::Planner => u32::try_from(self.journal.job.refused.len()).unwrap_or(u32::MAX),
            AgentKind::Worker | AgentKind::Critic => task.round(),
        };
        Some(AgentAssignment {
            key,
            next_seq: u32::try_from(task.steps.len()).unwrap_or(u32::MAX),
            round,
            rounds_max: self.task_context().rounds_max(key.task_id),
            is_fallback: task.fell_back_to(&model),
            needs_full_limit: task.needs_full_limit(),
            sample: u64::from(task.base().times) << 16 | u64::from(part.map_or(0, NodePurpose::sample)),
            branches: branches(&self.journal.job, key.task_id),
            setting: Arc::new(self.task_context().task_properties(key)),
            task: match key.kind {
                AgentKind::Planner => AgentTask::Plan(Box::new(
                    self.task_context().planner_task(key, task, &spec, round),
                )),
                AgentKind::Critic => AgentTask::Review(Box::new(CriticTask {
                    unstored: self.unstored_work(key.task_id),
                    ..self.task_context().critic_task(key, task, &spec, round)?
                })),
                AgentKind::Worker => AgentTask::Work(Box::new(self.worker_task(key, task, &spec)?)),
            },
            spec,
        })
    }

    fn worker_task(&self, key: AgentKey, task: &TaskState, spec: &Arc<JobSpec>) -> Option<WorkerTask> {
        if let Some((node, node_outputs)) = self
            .undo_node(key.task_id)
            .or_else(|| self.patch_tool_node(key.task_id))
        {
            let task = self.task_context().worker_task(key, task, spec, &node);
            return Some(WorkerTask { node_outputs, ..task });
        }
        let (_, node) = self.journal.job.node_of(key.task_id)?;
        let open_calls = self.open_calls_of_run(key.task_id);
        let failed_writes = self.failed_writes_of_run(key.task_id);
        let call = |id: &ToolCallId| {
            self.journal
                .job
                .calls
                .get(*id)
                .map(|entry| (&entry.tool, entry.requested))
        };
        let is_retry = |open| {
            failed_writes
                .iter()
                .any(|failed| failed != open && call(failed) == call(open))
        };
        Some(WorkerTask {
            may_retry_writes: open_calls.iter().all(is_retry),
            effects: self.completed_writes(key.task_id),
            writes: self.writes_of_run(key.task_id),
            open_calls,
            failed_writes,
            ..self.task_context().worker_task(key, task, spec, node)
        })
    }

    /// Returns the spec that an agent runs with, in which fallbacks replace any models that were unavailable for its
    /// task.
    fn agent_spec(&mut self, key: AgentKey) -> Option<Arc<JobSpec>> {
        let mut spec = match key.kind {
            AgentKind::Worker => self.worker_spec(key)?,
            AgentKind::Critic | AgentKind::Planner => self.journal.job.spec.clone()?,
        };
        let task = self.journal.job.tasks.get(&key.task_id);
        if let Some(task) = task.filter(|task| task.is_impaired()) {
            let spec = Arc::make_mut(&mut spec);
            for model in spec.review.model.iter_mut().chain([&mut spec.model]) {
                *model = task.model_for(model, key.kind == AgentKind::Critic).clone();
            }
        }
        Some(spec)
    }

    /// Returns the spec that a worker runs with. The spec names the model chosen for the task, or the role's default model if
    /// none was chosen.
    fn worker_spec(&mut self, key: AgentKey) -> Option<Arc<JobSpec>> {
        let spec = self.journal.job.spec.as_ref()?;
        let role = author_role(&self.journal.job, key.task_id).and_then(|name| self.roles.get(name));
        let level = task_degradation(&self.journal.job, key.task_id);
        let default = || default_model(spec, role.map(|role| &*role.spec), level);
        let chosen =
            routed_model(&self.journal.job, key).filter(|_| !self.mutants.enabled().forgets_escalation);
        let model = chosen.unwrap_or_else(default);
        if *model == spec.model {
            return Some(Arc::clone(spec));
        }
        let of_model = || Arc::new(spec.with_model(model.clone()));
        Some(Arc::clone(
            self.specs_by_model.entry(model.clone()).or_insert_with(of_model),
        ))
    }

    /// Returns the model that an agent calls.
    pub(crate) fn agent_model(&mut self, agent: AgentKey) -> Option<ModelName> {
        let spec = self.agent_spec(agent)?;
        Some(match agent.kind {
            AgentKind::Critic => spec.review.model.as_ref().unwrap_or(&spec.model).clone(),
            AgentKind::Worker | AgentKind::Planner => spec.model.clone(),
        })
    }

    pub(crate) fn on_crashed(&mut self, cx: LeadContext, agent: AgentKey, detail: &str) {
        self.effects.after_stops.remove(&agent);
        if self.draining_tasks.contains(&agent.task_id) && self.phases.is_running(agent) {
            return self.stop_cancelled_task(agent.task_id);
        }
        let task_id = agent.task_id;
        if !self.crash_handler().handle_crash(agent) {
            return;
        }
        let is_supervised = self.supervisor_of(task_id).is_some();
        // If the agent had a write in flight, it must resume first to settle that write.
        if (is_supervised || self.is_supervised_by_parent_job(task_id)) && !self.has_open_write(task_id) {
            return self.fail_task(task_id, crash_reason(detail), detail.to_owned());
        }
        match self.crash_handler().retry(cx, agent, detail) {
            None if is_supervised => self.report_fault(task_id, crash_reason(detail), detail.to_owned()),
            None => {}
            Some(_) if self.has_failing_step(task_id) && !self.handles_failure(task_id) => {
                self.journal.release_task(task_id);
                let detail =
                    format!("a step keeps failing; resume the job when its cause is fixed: {detail}");
                self.pause(ReasonCode::ProgramFailed, detail);
            }
            Some(detail) => self.fail_task(task_id, crash_reason(&detail), detail),
        }
    }

    /// Whether a program's latest step failed twice in a row, as in an outage. A replayed failure does not count, because it
    /// would never clear.
    fn has_failing_step(&self, task_id: TaskId) -> bool {
        let job = &self.journal.job;
        let steps = job.tasks.get(&task_id).map_or(&[][..], TaskState::current_steps);
        let failed_tool = |step: &StepRecord| match &step.kind {
            StepKind::Tool { tool, .. } => step.details.as_ref()?.failure.as_ref().map(|_| tool.clone()),
            StepKind::Model { .. } => None,
        };
        let mut latest = steps.iter().rev().map(failed_tool);
        let has_failed_again = latest
            .next()
            .flatten()
            .is_some_and(|tool| latest.next().flatten() == Some(tool));
        has_failed_again && !self.runs_model(task_id) && job.table().is_none()
    }

    pub(crate) fn crash_handler(&mut self) -> CrashHandler<'_> {
        CrashHandler {
            journal: &mut self.journal,
            phases: &mut self.phases,
            starts_agents: self.state == LeadState::Working,
            mutants: self.mutants.enabled(),
        }
    }

    /// Handles the confirmation that all agents have stopped. It applies only while closing, when they were asked to
    /// stop.
    pub(crate) fn on_agents_stopped(&mut self) {
        if matches!(self.state, LeadState::Closing(_)) {
            self.journal.charge_lost_calls(None);
            self.phases.retain(|_| false);
        }
    }
}
