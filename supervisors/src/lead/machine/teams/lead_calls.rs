//! The tool calls that the lead itself executes. A call that must wait parks its task, which then holds no agent and no
//! budget.
//!
//! The call and its outcome are durable before the agent is notified of either. A restarted agent reaches the same call
//! and gets the same outcome.

use std::collections::BTreeMap;

use anthill_actors::agent::{AgentCommand, AgentKey, AgentKind};
use anthill_actors::dispatch::{CallIntent, CallOrder};
use anthill_actors::lead_tools::{LeadCall, Seconds};
use anthill_contracts::digest::Digest;
use anthill_contracts::id::TaskId;
use anthill_contracts::job::budget::Amount;
use anthill_contracts::job::event::JobEvent;
use anthill_contracts::job::state::WaitState;
use anthill_contracts::job::wait::{Wait, WaitOutcome, WaitRequest, is_lead_tool};
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::tool::{ToolCall, ToolOutput, canonical_json};

use super::artifacts::version_wait;
use super::coordination::{self, next_deadline};
use crate::lead::machine::effects::dispatch::PendingCall;
use crate::lead::machine::lifecycle::LeadState;
use crate::lead::machine::messages::LeadAction;
use crate::lead::machine::{Lead, MutantConfig};

/// The default timeout when waiting for other tasks.
const WAIT_MS: u64 = 60_000;

/// The default time for which a lock or leadership is held.
const HOLD_MS: u64 = 300_000;

impl<B: MutantConfig> Lead<B> {
    /// Executes a new, permitted call.
    pub(crate) fn on_lead_call(&mut self, from: AgentKey, intent: &CallIntent, call: &ToolCall) {
        if self.state != LeadState::Working {
            return self.order_stop(from, None);
        }
        let order = match &LeadCall::parse(call) {
            _ if from.kind != AgentKind::Worker => Err("only workers may call this tool".to_owned()),
            Ok(LeadCall::Expand { subtask, .. }) => self
                .steps_to_expand(from.task_id, subtask.as_deref())
                .map(CallOrder::Page),
            Ok(
                call @ (LeadCall::ReadArtifact {
                    name, after: None, ..
                }
                | LeadCall::AppendArtifact { name, .. }
                | LeadCall::EditArtifact { name, .. }),
            ) => self.execute_artifact_call(from.task_id, intent, &name.0, call),
            read => read
                .clone()
                .and_then(|read| self.start_waits(from, intent, read))
                .map(|()| self.order_for_wait(from.task_id)),
        };
        let failure = |problem| CallOrder::Return {
            output: Box::new(ToolOutput::failure(problem)),
            stored: None,
        };
        self.journal.defer(LeadAction::SendCommand(
            from,
            AgentCommand::Call(order.unwrap_or_else(failure)),
        ));
    }

    /// Responds to a call whose wait is already journaled. Returns `false` for any other call.
    pub(crate) fn try_replay_wait(&mut self, from: AgentKey, intent: &CallIntent) -> bool {
        let call_id = intent.call_id;
        self.adopt_outcome(from.task_id, intent);
        let job = &self.journal.job;
        let is_known = job
            .waits
            .of(from.task_id, &job.tasks)
            .is_some_and(|state| state.wait.call_id == call_id);
        if is_known {
            // A queued delegation may have ended before its task reached it.
            self.journal.may_end_waits = true;
            self.settle_waits();
            let order = if self.workspace.stale_copies.contains(&from.task_id) {
                CallOrder::Stop
            } else {
                self.order_for_wait(from.task_id)
            };
            self.journal
                .defer(LeadAction::SendCommand(from, AgentCommand::Call(order)));
        }
        is_known
    }

    fn request_digest(&self, task_id: TaskId, intent: &CallIntent) -> Option<Digest> {
        let is_of_program =
            !self.runs_model(task_id) && intent.declared_step.is_none() && is_lead_tool(&intent.call.tool);
        is_of_program.then(|| {
            let mut args = intent.call.args.clone();
            // The same needs may be routed to another role after a restart.
            if args["needs"]
                .as_str()
                .is_some_and(|needs| intent.routes.contains_key(needs))
            {
                args["role"].take();
            }
            Digest::of_parts([intent.call.tool.as_bytes(), canonical_json(&args).as_bytes()])
        })
    }

    /// When a restarted program repeats a waiting call, gives it the outcome recorded before the task was parked. This is
    /// needed only if the task has made other waiting calls since.
    fn adopt_outcome(&mut self, task_id: TaskId, intent: &CallIntent) {
        let job = &self.journal.job;
        let is_current = job
            .waits
            .of(task_id, &job.tasks)
            .is_some_and(|state| state.wait.call_id == intent.call_id);
        let earlier = self
            .request_digest(task_id, intent)
            .filter(|_| !is_current)
            .and_then(|request| job.waits.uncollected(task_id, request, &job.tasks));
        let Some(WaitState { wait, outcome, .. }) = earlier.cloned() else {
            return;
        };
        let wait_ms = wait.until.map(|until| until.0.saturating_sub(self.journal.now.0));
        if outcome.is_some() || job.waits.queued(&job.tasks).any(|queued| *queued == wait) {
            self.record_wait(task_id, intent, wait.wanted, wait_ms);
        }
        if let Some(outcome) = outcome {
            self.end_wait(
                task_id,
                WaitOutcome {
                    held_until: None,
                    spent: Amount::ZERO,
                    ..outcome
                },
            );
        }
    }

    pub(crate) fn order_for_wait(&self, task_id: TaskId) -> CallOrder {
        let job = &self.journal.job;
        let Some((wanted, outcome)) = job
            .waits
            .of(task_id, &job.tasks)
            .and_then(|state| Some((&state.wait.wanted, state.outcome.as_ref()?)))
        else {
            return CallOrder::Stop;
        };
        let output = match (outcome.is_granted, outcome.body) {
            (_, Some(output)) if matches!(wanted, WaitRequest::Parent(_)) => {
                return CallOrder::Recorded(output);
            }
            (false, _) => ToolOutput::failure(&outcome.text),
            (true, None) => ToolOutput::success(&outcome.text),

            (true, Some(_)) => ToolOutput {
                note: Some(outcome.text.clone()),
                ..ToolOutput::success("")
            },
        };
        CallOrder::Return {
            output: Box::new(output),
            stored: outcome.body,
        }
    }

    /// Converts a call into a wait request and its timeout. For a delegation, this also adds the subtask to the plan.
    fn prepare_wait(
        &mut self,
        task_id: TaskId,
        intent: &CallIntent,
        call: LeadCall,
    ) -> Result<(WaitRequest, Option<u64>), String> {
        let or = |given: Option<Seconds>, default: u64| given.map_or(default, |given| given.ms);
        let wait = |given| Some(or(given, WAIT_MS));
        Ok(match call {
            LeadCall::Delegate {
                task,
                role,
                wait_seconds,
                ..
            } => {
                let node = self.delegate(task_id, intent.call_id, role.as_deref(), &task)?;
                self.record_route(intent, &node, role.as_deref());
                (WaitRequest::Subtask { node }, wait_seconds.map(|given| given.ms))
            }
            LeadCall::AskPerson {
                question,
                choices,
                wait_seconds,
            } => {
                let choices = choices.into_iter().flatten().map(|choice| choice.0).collect();
                let wait_ms = wait_seconds.map(|given| given.ms);
                let node = self.add_question(task_id, intent.call_id, &question, choices, wait_ms)?;
                (WaitRequest::Subtask { node }, None)
            }
            LeadCall::Lock {
                name,
                release: Some(true),
                ..
            } => (WaitRequest::Unlock { name: name.0 }, None),
            LeadCall::Lock {
                name,
                wait_seconds,
                hold_seconds,
                ..
            } => (
                WaitRequest::Lock {
                    name: name.0,
                    hold_ms: or(hold_seconds, HOLD_MS),
                },
                wait(wait_seconds),
            ),
            LeadCall::Leader { name, hold_seconds } => (
                WaitRequest::Leader {
                    name: name.0,
                    hold_ms: or(hold_seconds, HOLD_MS),
                },
                None,
            ),
            LeadCall::Barrier {
                name,
                parties,
                wait_seconds,
            } => (
                WaitRequest::Barrier {
                    name: name.0,
                    parties,
                },
                wait(wait_seconds),
            ),
            LeadCall::Vote {
                name,
                choice,
                voters,
                wait_seconds,
            } => (
                WaitRequest::Vote {
                    name: name.0,
                    choice: choice.0,
                    voters,
                },
                wait(wait_seconds),
            ),
            LeadCall::Subscribe { wait_seconds, .. } | LeadCall::ReadArtifact { wait_seconds, .. } => (
                version_wait(&self.journal.job, task_id, call)?,
                wait(wait_seconds),
            ),
            _ => return Err("it does not wait".to_owned()),
        })
    }

    /// Starts waiting for a call, and for any delegations that run concurrently with it.
    fn start_waits(&mut self, from: AgentKey, intent: &CallIntent, call: LeadCall) -> Result<(), String> {
        let is_subtask = matches!(call, LeadCall::Delegate { .. } | LeadCall::AskPerson { .. });
        let beside = self.concurrent_delegations(from, intent);
        self.start_wait(from.task_id, intent, call)?;
        for (intent, call, ruling) in beside {
            let job = &self.journal.job;
            if self
                .request_digest(from.task_id, &intent)
                .is_some_and(|request| job.waits.uncollected(from.task_id, request, &job.tasks).is_some())
            {
                continue;
            }
            // The agent gets the error when it reaches this call.
            if self.start_wait(from.task_id, &intent, call).is_err() {
                break;
            }
            if ruling.rule.is_some() {
                self.record_decision(
                    &PendingCall {
                        from,
                        intent: &intent,
                        tool: None,
                    },
                    ruling,
                    None,
                );
            }
        }
        if is_subtask {
            self.advance_nodes();
        }
        self.settle_waits();
        Ok(())
    }

    fn start_wait(&mut self, task_id: TaskId, intent: &CallIntent, call: LeadCall) -> Result<(), String> {
        let (wanted, wait_ms) = self.prepare_wait(task_id, intent, call)?;
        self.record_wait(task_id, intent, wanted, wait_ms);
        Ok(())
    }

    pub(crate) fn record_wait(
        &mut self,
        task_id: TaskId,
        intent: &CallIntent,
        wanted: WaitRequest,
        wait_ms: Option<u64>,
    ) {
        let until = wait_ms.map(|wait_ms| Timestamp(self.journal.now.0.saturating_add(wait_ms)));
        self.journal.emit(JobEvent::WaitStarted {
            wait: Box::new(Wait {
                task_id,
                call_id: intent.call_id,
                wanted,
                until,
                request: self.request_digest(task_id, intent),
            }),
        });
    }

    /// Immediately times out the wait with the earliest deadline. Called when nothing else in the job can make progress.
    pub(crate) fn break_deadlock(&mut self) {
        let job = &self.journal.job;
        let Some(due) = next_deadline(job) else { return };
        let first = job
            .waits
            .open(&job.tasks)
            .into_iter()
            .find(|wait| wait.until == Some(due));
        let timeout = first.and_then(|wait| {
            Some((
                wait.task_id,
                coordination::wait_outcome(job, &self.roles, wait, due, self.mutants.enabled())?,
            ))
        });
        if let Some((task_id, mut outcome)) = timeout.filter(|(_, outcome)| !outcome.is_granted) {
            outcome.text +=
                "; all other agents have ended or are waiting too, so waiting again will not help";
            self.end_wait(task_id, outcome);
        }
    }

    /// Ends all waits that have an outcome, and arms the timer for the next deadline.
    pub(crate) fn settle_waits(&mut self) {
        if self.journal.job.waits.is_unused() {
            return;
        }
        let mut is_due = self.next_wait_deadline.is_some_and(|at| at <= self.journal.now);
        while self.state == LeadState::Working
            && (std::mem::take(&mut self.journal.may_end_waits) | std::mem::take(&mut is_due))
        {
            let version = self.journal.job.plan_version;
            self.cancel_orphans();
            self.fail_overdue();
            self.end_ready_waits();
            if self.journal.job.plan_version != version {
                self.advance_nodes();
            }
            self.next_wait_deadline = next_deadline(&self.journal.job);
        }
        if let Some(at) = self.next_wait_deadline.filter(|at| *at > self.journal.now) {
            self.arm_expiry(at);
        }
    }

    fn end_ready_waits(&mut self) {
        let open: Vec<Wait> = self
            .journal
            .job
            .waits
            .open(&self.journal.job.tasks)
            .into_iter()
            .cloned()
            .collect();
        let mut arrived: BTreeMap<&str, Vec<TaskId>> = BTreeMap::new();
        for wait in &open {
            if let WaitRequest::Barrier { name, parties } = &wait.wanted {
                let tasks = arrived.entry(name).or_default();
                tasks.push(wait.task_id);
                if tasks.len() >= *parties as usize {
                    for (task_id, outcome) in coordination::pass_barrier(std::mem::take(tasks)) {
                        self.end_wait(task_id, outcome);
                    }
                }
            }
        }
        for wait in &open {
            let job = &self.journal.job;
            if job
                .waits
                .of(wait.task_id, &job.tasks)
                .is_none_or(|state| state.outcome.is_some())
            {
                continue;
            }
            let now = self.journal.now;
            let planted = self.mutants.enabled();
            let outcome = match &wait.wanted {
                WaitRequest::Subtask { node } => self.subtask_outcome(node),
                _ => coordination::wait_outcome(job, &self.roles, wait, now, planted),
            };
            if let Some(outcome) = outcome {
                self.end_wait(wait.task_id, outcome);
            }
        }
    }

    pub(crate) fn end_wait(&mut self, task_id: TaskId, outcome: WaitOutcome) {
        self.journal.emit(JobEvent::WaitEnded {
            task_id,
            outcome: Box::new(outcome),
        });
        self.wake(task_id);
    }
}
