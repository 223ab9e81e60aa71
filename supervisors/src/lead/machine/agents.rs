//! Agent lifecycle: starting agents, and handling crashed or stopped ones.

use std::sync::Arc;

use anthill_actors::agent::{AgentKey, AgentKind};
use anthill_actors::worker::WorkerTask;
use anthill_contracts::id::{ModelName, TaskId};
use anthill_contracts::job::event::JobEvent;
use anthill_contracts::job::shape::Part;
use anthill_contracts::job::spec::JobSpec;
use anthill_contracts::job::state::TaskState;
use anthill_contracts::job::step::{StepKind, StepRecord};
use anthill_contracts::job::task::ReasonCode;

use super::assignment::{AgentPlan, AgentTask, author_of, level_of, routed, usual_model};
use super::crashes::Crashes;
use super::ending::LeadState;
use super::messages::Cx;
use super::parts::branches;
use super::phases::TaskPhase;
use super::record::Held;
use super::{Bugs, Lead};

impl<B: Bugs> Lead<B> {
    pub(super) fn start_agent(&mut self, key: AgentKey) {
        let reviews = key.kind == AgentKind::Critic && self.reviews_while_closing();
        if self.state == LeadState::Working || reviews {
            self.release_beside(key.task_id);
            self.workspace.stale_copies.remove(&key.task_id);
            self.phases.enter(key.task_id, TaskPhase::Working(key));
            // A worker that reads no recorded data can start at once: its first step waits for a reservation, which is
            // journaled after everything that it starts with.
            let reads_nothing = self.standing().builds_on_nothing(key.task_id)
                && !self.owners.contains_key(&key.task_id)
                && !self.record.job.has_workspace();
            if key.kind == AgentKind::Worker && reads_nothing {
                self.record.at_once(Held::Start(key));
            } else {
                self.record.hold(Held::Start(key));
            }
        }
    }

    /// Restarts an agent within the same attempt, using its model's fallback.
    pub(super) fn fall_back(&mut self, key: AgentKey, from: ModelName, to: ModelName) {
        let task_id = key.task_id;
        let critic = key.kind == AgentKind::Critic;
        self.phases.let_go(key);
        self.record.release_all(task_id);
        self.record.emit(JobEvent::ModelFellBack {
            task_id,
            from,
            to,
            critic,
        });
        self.start_agent(key);
    }

    pub(super) fn start_critic(&mut self, key: AgentKey) {
        let starts = self.state == LeadState::Working || self.reviews_while_closing();
        if starts && self.material().wants_recall(key, self.record.has_asked(key)) {
            self.recall(key);
        } else {
            self.start_agent(key);
        }
    }

    /// Builds everything needed to start an agent. Returns `None` if a worker's or critic's task has no plan node.
    pub(super) fn agent_plan(&mut self, key: AgentKey) -> Option<AgentPlan> {
        let spec = self.spec_of(key)?;
        let model = self.model_of(key)?;
        let task = self.record.job.tasks.get(&key.task_id)?;
        let part = self
            .record
            .job
            .node_of(key.task_id)
            .and_then(|(_, node)| node.part.as_deref());
        let round = match key.kind {
            AgentKind::Planner => u32::try_from(self.record.job.refused.len()).unwrap_or(u32::MAX),
            AgentKind::Worker | AgentKind::Critic => task.round(),
        };
        Some(AgentPlan {
            key,
            next_seq: u32::try_from(task.steps.len()).unwrap_or(u32::MAX),
            round,
            rounds_max: self.material().rounds_max(key.task_id),
            is_fallback: task.fell_back_to(&model),
            needs_full_limit: task.needs_full_limit(),
            sample: u64::from(task.base().times) << 16 | u64::from(part.map_or(0, Part::sample)),
            branches: branches(&self.record.job, key.task_id),
            setting: Arc::new(self.material().setting(key)),
            task: match key.kind {
                AgentKind::Planner => {
                    AgentTask::Plan(Box::new(self.material().planner_task(key, task, &spec, round)))
                }
                AgentKind::Critic => {
                    AgentTask::Review(Box::new(self.material().critic_task(key, task, &spec, round)?))
                }
                AgentKind::Worker => AgentTask::Work(Box::new(self.worker_task(key, task, &spec)?)),
            },
            spec,
        })
    }

    fn worker_task(&self, key: AgentKey, task: &TaskState, spec: &Arc<JobSpec>) -> Option<WorkerTask> {
        if let Some((node, made)) = self
            .undo_node(key.task_id)
            .or_else(|| self.apply_node(key.task_id))
        {
            let task = self.material().worker_task(key, task, spec, &node);
            return Some(WorkerTask { made, ..task });
        }
        let (_, node) = self.record.job.node_of(key.task_id)?;
        Some(WorkerTask {
            effects: self.done_writes(key.task_id),
            writes: self.writes_of_run(key.task_id),
            open_calls: self.open_calls_of_run(key.task_id),
            ..self.material().worker_task(key, task, spec, node)
        })
    }

    /// Returns the spec that an agent runs with, in which fallbacks replace any models that were unavailable for its
    /// task.
    fn spec_of(&mut self, key: AgentKey) -> Option<Arc<JobSpec>> {
        let mut spec = match key.kind {
            AgentKind::Worker => self.spec_of_worker(key)?,
            AgentKind::Critic | AgentKind::Planner => self.record.job.spec.clone()?,
        };
        let task = self.record.job.tasks.get(&key.task_id);
        if let Some(task) = task.filter(|task| task.is_impaired()) {
            let spec = Arc::make_mut(&mut spec);
            for model in spec.review.model.iter_mut().chain([&mut spec.model]) {
                *model = task.model_for(model, key.kind == AgentKind::Critic).clone();
            }
        }
        Some(spec)
    }

    /// Returns the spec that a worker runs with. Its model is the one chosen for the task, or else the default for the
    /// role.
    fn spec_of_worker(&mut self, key: AgentKey) -> Option<Arc<JobSpec>> {
        let spec = self.record.job.spec.as_ref()?;
        let role = author_of(&self.record.job, key.task_id).and_then(|name| self.roles.get(name));
        let level = level_of(&self.record.job, key.task_id);
        let usual = || usual_model(spec, role.map(|role| &*role.spec), level);
        let chosen = routed(&self.record.job, key).filter(|_| !self.bugs.planted().steps_down);
        let model = chosen.unwrap_or_else(usual);
        if *model == spec.model {
            return Some(Arc::clone(spec));
        }
        let of_model = || Arc::new(spec.with_model(model.clone()));
        Some(Arc::clone(
            self.routed.entry(model.clone()).or_insert_with(of_model),
        ))
    }

    /// Returns the model that an agent calls.
    pub(super) fn model_of(&mut self, agent: AgentKey) -> Option<ModelName> {
        let spec = self.spec_of(agent)?;
        Some(match agent.kind {
            AgentKind::Critic => spec.review.model.as_ref().unwrap_or(&spec.model).clone(),
            AgentKind::Worker | AgentKind::Planner => spec.model.clone(),
        })
    }

    pub(super) fn on_crashed(&mut self, cx: Cx, agent: AgentKey, detail: &str) {
        self.effects.after_stops.remove(&agent);
        if self.leftovers.contains(&agent.task_id) && self.phases.works(agent) {
            return self.dismiss(agent.task_id);
        }
        let task_id = agent.task_id;
        if !self.crashes().take_in(agent) {
            return;
        }
        let is_supervised = self.supervisor_of(task_id).is_some();
        // If the agent had a write in flight, it must resume first to settle that write.
        if (is_supervised || self.is_supervised_by_parent_job(task_id)) && !self.has_open_write(task_id) {
            return self.fail(task_id, ReasonCode::Poison, detail.to_owned());
        }
        match self.crashes().retry(cx, agent, detail) {
            None if is_supervised => self.report_fault(task_id, ReasonCode::Poison, detail.to_owned()),
            None => {}
            Some(_) if self.has_failing_step(task_id) && !self.handles_failure(task_id) => {
                self.record.release_all(task_id);
                let detail =
                    format!("a step keeps failing; resume the job when its cause is fixed: {detail}");
                self.pause(ReasonCode::ProgramFailed, detail);
            }
            Some(detail) => self.fail(task_id, ReasonCode::Poison, detail),
        }
    }

    /// Whether a program's latest step failed, was run again and failed again, as in an outage. A failure that is only
    /// replayed does not count, because it would never clear.
    fn has_failing_step(&self, task_id: TaskId) -> bool {
        let job = &self.record.job;
        let steps = job.tasks.get(&task_id).map_or(&[][..], TaskState::own_steps);
        let failed_tool = |step: &StepRecord| match &step.kind {
            StepKind::Tool { tool, .. } => step.details.as_ref()?.failure.as_ref().map(|_| tool.clone()),
            StepKind::Model { .. } => None,
        };
        let mut latest = steps.iter().rev().map(failed_tool);
        let has_failed_again = latest
            .next()
            .flatten()
            .is_some_and(|tool| latest.next().flatten() == Some(tool));
        has_failed_again && !self.is_model(task_id) && job.table().is_none()
    }

    pub(super) fn crashes(&mut self) -> Crashes<'_> {
        Crashes {
            record: &mut self.record,
            phases: &mut self.phases,
            starts_agents: self.state == LeadState::Working,
            planted: self.bugs.planted(),
        }
    }

    /// Handles the confirmation that all agents have stopped. It applies only while closing, when they were asked to
    /// stop.
    pub(super) fn on_agents_stopped(&mut self) {
        if matches!(self.state, LeadState::Closing(_)) {
            self.record.book_lost(None);
            self.phases.retain(|_| false);
        }
    }
}
