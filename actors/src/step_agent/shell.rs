//! The step agent's actor shell, which performs the step loop's actions and sends each result back to itself as a
//! message.
//!
//! Models, tools and the disk are awaited in tasks that the actor owns, and that are aborted with it. A panic in one of
//! them crashes the agent, and the lead receives the panic message.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use anthill_contracts::id::StepId;
use anthill_contracts::job::attachment::{Attachment, FILE_PREFIX};
use anthill_contracts::job::blocker::Blocker;
use anthill_contracts::job::budget::{Amount, Dimension};
use anthill_contracts::job::coding_agent::{LOAD_SESSION, SAVE_SESSION};
use anthill_contracts::job::conversation::CONVERSATION_TOOLS;
use anthill_contracts::job::failures::FailureSummary;
use anthill_contracts::job::step::{CallDetails, StepKind, StepPhase, StepRecord};
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::job::wait::ASK_PERSON;
use anthill_contracts::job::web::{WEB_FETCH, WEB_SEARCH, WEB_TOOLS};
use anthill_contracts::ports::model::ModelReply;
use anthill_contracts::ports::tool::{EffectClass, ToolOutput};
use anthill_contracts::trace::JobTrace;
use anthill_otp::mailbox::Envelope;
use ractor::{Actor, ActorProcessingErr, ActorRef};
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tracing::{Instrument as _, Span};

use super::model_calls::{call_details, stored_reply};
use super::state::{AgentMessage, AgentStage, AgentState, json_blob};
use super::stored_requests::StoredRequest;
use super::{AgentAnswer, AgentArguments, ComposeResult, PreparedWork};
use crate::agent::{AgentCommand, AgentEvent, AgentFailure, AgentKind, AgentReport, Reservation};
use crate::answer::text_calls;
use crate::attachments::AgentAttachments;
use crate::program_loop::PROGRAM_STEP_PREFIX;
use crate::step_loop::{
    CompletedStep, LoopAction, LoopInput, NextAction, ReplyEnding, StepAction, StepExchange,
};
use crate::{claims, metrics, stall};

/// The cost of a tool call, regardless of its outcome. A read-only call also counts as a search step.
const TOOL_COST: Amount = Amount {
    tool_calls: 1,
    steps: 1,
    ..Amount::ZERO
};

pub(super) struct StepAgent;

impl Actor for StepAgent {
    type Msg = Envelope<AgentMessage>;
    type State = AgentState;
    type Arguments = AgentArguments;

    async fn pre_start(
        &self,
        myself: ActorRef<Self::Msg>,
        arguments: AgentArguments,
    ) -> Result<AgentState, ActorProcessingErr> {
        let (stop_waiting, stopped) = oneshot::channel();
        let mut state = AgentState {
            myself,
            arguments,
            stage: AgentStage::Preparing,
            recorded: Vec::new(),
            outputs: Vec::new(),
            calls: BTreeMap::new(),
            previous_try: None,
            tasks: JoinSet::new(),
            permit: None,
            steering: Vec::new(),
            call_orders: None,
            tool_setting: OnceLock::new(),
            stop_waiting: Some(stop_waiting),
        };
        let behavior = Arc::clone(&state.arguments.behavior);
        let ports = Arc::clone(&state.arguments.ports);
        let span = state.arguments.span.clone();
        let origin = Arc::clone(&state.arguments.origin);
        state.spawn(span, async move {
            let beginning = async {
                if let Some(waiting) = behavior.wait_for_worker(&ports, &origin) {
                    waiting.await?;
                }
                ports
                    .gate
                    .acquire_agent_slot(&origin, behavior.needs_slot(&ports))
                    .await
            };
            let begun = tokio::select! {
                biased;
                begun = beginning => begun,
                // This means a stop request, because the sender is never dropped while this task runs.
                _ = stopped => return AgentMessage::NotStarted,
            };
            let turn = match begun {
                Ok(turn) => turn,
                Err(blocker) => return AgentMessage::blocked(blocker),
            };
            // Preparation must be killable, because it can run programs, such as checks and a plan's tools.
            match ports
                .gate
                .run_unless_killed(&origin, behavior.prepare(&ports))
                .await
            {
                Ok(prepared) => AgentMessage::Prepared {
                    prepared: Box::new(prepared),
                    turn,
                },
                Err(blocker) => AgentMessage::blocked(blocker),
            }
        });
        Ok(state)
    }

    async fn handle(
        &self,
        _: ActorRef<Self::Msg>,
        mail: Self::Msg,
        state: &mut AgentState,
    ) -> Result<(), ActorProcessingErr> {
        for (message, _permit) in mail.open() {
            let step = match message {
                AgentMessage::Command { order } => state.on_command(order)?,
                AgentMessage::StopWaiting => {
                    if let Some(stop) = state.stop_waiting.take() {
                        // The receiver is gone if the agent has already acquired its slot.
                        let _ = stop.send(());
                    }
                    None
                }
                AgentMessage::Prepared { prepared, turn } => {
                    state.permit = turn;
                    state.on_prepared(*prepared)?
                }
                AgentMessage::Blocked { obstacle, lost } => {
                    state.on_blocked(obstacle, lost).map(|()| None)?
                }
                AgentMessage::Failed(failure) => state
                    .report_final(AgentEvent::Failed { failure })
                    .map(|()| None)?,
                AgentMessage::NotStarted => {
                    let failure = not_started_failure();
                    state
                        .report_final(AgentEvent::Failed { failure })
                        .map(|()| None)?
                }
                AgentMessage::Stop => state.report_final(AgentEvent::Stopped).map(|()| None)?,
                AgentMessage::SendingRequest { step_id, lowered } => {
                    state.report_sending(step_id, lowered).map(|()| None)?
                }
                AgentMessage::Replied { step_id, reply } => state.on_replied(step_id, *reply)?,
                AgentMessage::ToolEnded { step_id, output } => match state
                    .extract_files(step_id, output)
                    .and_then(|output| state.fetch_steering(step_id, output))
                {
                    Some(output) => state.on_tool_ended(step_id, output.into())?,
                    None => None,
                },
                AgentMessage::Steered(step_id, output, messages) => {
                    state.steer(messages);
                    state.on_tool_ended(step_id, output.into())?
                }
                AgentMessage::Concluded { composed, ending } => state.on_concluded(*composed, &ending)?,
                AgentMessage::ProgramOutput(listened) => state.on_program_output(*listened).map(|()| None)?,
                AgentMessage::AskQueued => state.advance_program().map(|()| None)?,
                AgentMessage::Resolved(resolved) => state.on_resolved(*resolved).map(|()| None)?,
                AgentMessage::Filtered {
                    written,
                    heard,
                    complaint,
                } => state.on_filter_ended(written, heard, complaint).map(|()| None)?,
                AgentMessage::WorkValidated {
                    composed,
                    process,
                    work,
                } => state.on_work_validated(*composed, process, work).map(|()| None)?,
                AgentMessage::Searched(request, found) => state.on_searched(request, found).map(|()| None)?,
                AgentMessage::Compared(compared) => state.on_compared(*compared).map(|()| None)?,
                AgentMessage::RunStep(order) => state.on_run_step(*order).map(|()| None)?,
                AgentMessage::TimedOut {
                    reason,
                    detail,
                    process,
                } => {
                    state.on_timeout(reason, &detail)?;
                    drop(process);
                    None
                }
                AgentMessage::Panicked { detail } => return Err(detail.into()),
            };
            if let Some(step) = step {
                state.perform(step)?;
            }
        }
        Ok(())
    }
}

impl AgentState {
    /// Feeds an input to the step loop. No input can arrive before the loop exists.
    pub(super) fn advance(&mut self, input: LoopInput) -> Option<LoopAction> {
        match &mut self.stage {
            AgentStage::Preparing | AgentStage::Program(_) => None,
            AgentStage::Model(machine) => machine.step(input),
        }
    }

    fn on_command(&mut self, order: AgentCommand) -> Result<Option<LoopAction>, ActorProcessingErr> {
        let runs_program = matches!(self.stage, AgentStage::Program(_));
        let input = match order {
            AgentCommand::MaySend(step_id) => {
                if let Some(call) = self.calls.get(&step_id) {
                    // The result is ignored, because `journaled` is set only here.
                    let _ = call.journaled.set(());
                }
                return Ok(None);
            }
            AgentCommand::Call(order) => {
                // The receiver is gone if the call was killed.
                let _ = self.call_orders.as_ref().map(|orders| orders.try_send(order));
                return Ok(None);
            }
            AgentCommand::GrantedLess(step_id, amount) => {
                if let Some(call) = self.calls.get_mut(&step_id) {
                    call.lowered = Some(amount);
                }
                return self.on_command(AgentCommand::Granted(step_id));
            }
            AgentCommand::Claimed(step_id, is_won) => {
                return self.on_tool_ended(step_id, Arc::new(claims::output(is_won)));
            }
            AgentCommand::Granted(step_id) if runs_program => {
                return self.on_program_granted(step_id).map(|()| None);
            }
            AgentCommand::Refused(step_id, dimension) if runs_program => {
                return self.on_program_refused(step_id, dimension).map(|()| None);
            }
            AgentCommand::Durable(step_id) if runs_program => {
                return self.on_program_durable(step_id).map(|()| None);
            }
            AgentCommand::Granted(step_id) => LoopInput::Granted(step_id),
            AgentCommand::Refused(step_id, dimension) => LoopInput::Denied(step_id, dimension),
            AgentCommand::Durable(step_id) => LoopInput::Durable(step_id),
        };
        Ok(self.advance(input))
    }

    /// Returns a tool's output, unless it has files. Then it arrives again once they have become attachments.
    fn extract_files(&mut self, step_id: StepId, output: Box<ToolOutput>) -> Option<Box<ToolOutput>> {
        let returns_document = matches!(&self.stage, AgentStage::Model(machine)
            if matches!(machine.running_tool(), Some(tool @ ("read_file" | WEB_FETCH))
                if !self.arguments.ports.roles.own_tools().tools.contains_key(tool)));
        let prefix = if returns_document { FILE_PREFIX } else { "" };
        let Some(attachments) = self
            .arguments
            .behavior
            .attachments()
            .filter(|_| AgentAttachments::has_files(&output, prefix))
        else {
            return Some(output);
        };
        self.spawn(self.arguments.span.clone(), async move {
            let output = Box::new(attachments.extract_files(*output, prefix).await);
            AgentMessage::ToolEnded { step_id, output }
        });
        None
    }

    fn on_tool_ended(
        &mut self,
        step_id: StepId,
        output: Arc<ToolOutput>,
    ) -> Result<Option<LoopAction>, ActorProcessingErr> {
        if let Some(reason) = output.hindrance {
            let failure = AgentFailure {
                reason,
                detail: output.text.clone(),
                concerns_job: true,
            };
            return self.report_final(AgentEvent::Failed { failure }).map(|()| None);
        }
        if let AgentStage::Program(_) = self.stage {
            return self.on_program_tool_ended(step_id, &output).map(|()| None);
        }
        Ok(self.advance(LoopInput::ToolEnded(step_id, output)))
    }

    fn on_prepared(
        &mut self,
        prepared: Result<PreparedWork, AgentFailure>,
    ) -> Result<Option<LoopAction>, ActorProcessingErr> {
        match prepared {
            Err(failure) => self.report_final(AgentEvent::Failed { failure }).map(|()| None),
            Ok(PreparedWork::Done(news)) => self.report_final(news).map(|()| None),
            Ok(PreparedWork::RunProgram(started)) => self.start_program(*started).map(|()| None),
            Ok(PreparedWork::CallModel { replay }) => {
                let (machine, first) = replay.resume(self.arguments.next_seq);
                self.stage = AgentStage::Model(Box::new(machine));
                Ok(Some(first))
            }
        }
    }

    /// Ends the agent because its job is blocked. First records the aborted request, if it may be billed.
    fn on_blocked(
        &mut self,
        blocker: Box<Blocker>,
        lost: Option<(StepId, Option<Box<ModelReply>>)>,
    ) -> Result<(), ActorProcessingErr> {
        match lost {
            Some((step_id, Some(reply))) => self.record_failed_try(step_id, Arc::new(*reply))?,
            Some((step_id, None)) => self.withdraw_call(step_id),
            None => {}
        }
        self.report_final(AgentEvent::Blocked(blocker))
    }

    fn on_concluded(
        &mut self,
        result: ComposeResult,
        ending: &ReplyEnding,
    ) -> Result<Option<LoopAction>, ActorProcessingErr> {
        let violations = match result {
            Ok(news) => return self.report_final(news).map(|()| None),
            Err(violations) => violations,
        };
        // A valid answer counts regardless of why the response ended. An invalid one is requested again only if that
        // may help.
        let spec = &self.arguments.spec;
        let cut_off = ending.failure(spec.work.answer_tokens_max);
        let (misfits, written) = match &self.stage {
            AgentStage::Preparing | AgentStage::Program(_) => (0, 0),
            AgentStage::Model(machine) => (machine.invalid_answers(), machine.text_calls()),
        };
        if let Some(failure) = violations.first().and_then(text_calls::violation_to_failure) {
            // Retry even if the role allows no revisions, because the model has not answered yet.
            return match cut_off.or((written >= self.arguments.rounds_max.clamp(1, 2)).then_some(failure)) {
                Some(failure) => self.report_final(AgentEvent::Failed { failure }).map(|()| None),
                None => Ok(self.advance(LoopInput::InvalidAnswer(violations))),
            };
        }
        let failure = cut_off.or_else(|| {
            (misfits >= self.arguments.rounds_max).then(|| AgentFailure {
                reason: ReasonCode::ContractViolation,
                detail: violations
                    .first()
                    .map_or_default(|violation| violation.detail.clone()),
                concerns_job: false,
            })
        });
        match failure {
            Some(failure) => self.report_final(AgentEvent::Failed { failure }).map(|()| None),
            None => Ok(self.advance(LoopInput::InvalidAnswer(violations))),
        }
    }

    fn perform(&mut self, step: LoopAction) -> Result<(), ActorProcessingErr> {
        match step {
            LoopAction::Reserve(step_id, action) => match self.reservation_for(step_id, &action) {
                Ok(wanted) if matches!(action, StepAction::CallModel(_)) => {
                    self.report(AgentEvent::ReserveRead(wanted))
                }
                Ok(wanted) => self.report(AgentEvent::Reserve(wanted)),
                Err(failure) => self.report_final(AgentEvent::Failed { failure }),
            },
            LoopAction::Execute(step_id, StepAction::CallModel(request)) => {
                self.send_model_request(step_id, request)
            }
            LoopAction::Execute(step_id, StepAction::CallTool(call, call_id)) => {
                self.start_tool_call(step_id, call, call_id)
            }
            LoopAction::Record(taken) => self.record(*taken),
            LoopAction::Conclude(answer) => {
                self.conclude(answer);
                Ok(())
            }
            LoopAction::Exhausted(_, dimension) => self.report_final(AgentEvent::Failed {
                failure: self.budget_failure(dimension),
            }),
            LoopAction::Stalled(seen) => self.report_final(AgentEvent::Failed {
                failure: stall::stall_failure(seen),
            }),
        }
    }

    pub(super) fn budget_failure(&self, dimension: Dimension) -> AgentFailure {
        AgentFailure {
            reason: ReasonCode::BudgetExhausted(dimension),
            detail: self.describe_task_limit(dimension),
            concerns_job: false,
        }
    }

    /// Describes the task limit that was reached. If a job limit was reached instead, the lead pauses the job and reports it.
    fn describe_task_limit(&self, dimension: Dimension) -> String {
        match dimension {
            Dimension::Steps => format!(
                "the task reached its step limit: `work.steps_per_task_max` is {}, and its plan node may \
                 set a lower limit, which its attempts and subtasks share",
                self.arguments.spec.work.steps_per_task_max
            ),
            _ => format!("the task reached the plan's limit on {dimension}"),
        }
    }

    /// Returns the reservation for a step's worst-case cost.
    pub(super) fn reservation_for(
        &mut self,
        step_id: StepId,
        action: &StepAction,
    ) -> Result<Reservation, AgentFailure> {
        let (amount, floor) = match action {
            StepAction::CallModel(request) => {
                let worst = self.register_model_call(step_id, request)?;
                (worst.amount, worst.floor)
            }
            StepAction::CallTool(call, _) => (self.tool_call_cost(&call.tool), None),
        };
        Ok(Reservation {
            step_id,
            amount,
            floor,
        })
    }

    /// Whether an action calls a read-only built-in tool.
    pub(super) fn is_local_read(&self, action: &StepAction) -> bool {
        let StepAction::CallTool(call, _) = action else {
            return false;
        };
        let own = self.arguments.ports.roles.own_tools();
        !own.tools.contains_key(&call.tool)
            && !WEB_TOOLS.contains(&&*call.tool)
            && self.tool_call_cost(&call.tool).search_steps > 0
    }

    fn tool_call_cost(&self, tool: &str) -> Amount {
        if [SAVE_SESSION, LOAD_SESSION].contains(&tool) && self.runs_coding_agent() {
            return Amount::ZERO;
        }
        let mut there = self.arguments.ports.tools.iter();
        let only_reads = there.any(|known| known.name == tool && known.effect == EffectClass::Read);
        Amount {
            search_steps: u64::from(only_reads),
            ..TOOL_COST
        }
    }

    pub(super) fn trace(&self) -> JobTrace {
        JobTrace::new(self.arguments.job_id, self.arguments.spec.trace.as_ref())
    }

    fn conclude(&mut self, answer: AgentAnswer) {
        let behavior = Arc::clone(&self.arguments.behavior);
        let ports = Arc::clone(&self.arguments.ports);
        let span = self.arguments.span.clone();
        self.spawn(span, async move {
            let composed = match behavior.compose(&ports, &answer).await {
                Ok(news) => Ok(behavior.deliver(&ports, news).await),
                Err(violations) => Err(violations),
            };
            AgentMessage::Concluded {
                composed: Box::new(composed),
                ending: answer.ending,
            }
        });
    }

    /// Reports a completed step to the lead, together with the reservation for the next one.
    fn record(&mut self, step: CompletedStep) -> Result<(), ActorProcessingErr> {
        let (next, answer_given, failure) = match step.next {
            NextAction::Step(next_id, action) => match self.reservation_for(next_id, &action) {
                Ok(wanted) => (Some(wanted), None, None),
                Err(failure) => (None, None, Some(failure)),
            },
            NextAction::Conclude(answer) => (None, Some(answer), None),
            NextAction::Stalled(seen) => (None, None, Some(stall::stall_failure(seen))),
        };
        self.report_step(step.step_id, step.seq, &step.outcome, next)?;
        if let Some(answer) = answer_given {
            self.conclude(answer);
        }
        match failure {
            Some(failure) => self.report_final(AgentEvent::Failed { failure }),
            None => Ok(()),
        }
    }

    /// Reports a completed step to the lead, with the next step's reservation if it is known.
    pub(super) fn report_step(
        &mut self,
        step_id: StepId,
        seq: u32,
        outcome: &StepExchange,
        next: Option<Reservation>,
    ) -> Result<(), ActorProcessingErr> {
        let mismatch = match &mut self.stage {
            AgentStage::Program(running) => running.mismatch.take(),
            AgentStage::Preparing | AgentStage::Model(_) => None,
        };
        self.report_step_with(step_id, seq, outcome, next, mismatch, None, String::new())
    }

    /// Like [`Self::report_step`], with extra details of a program's request. `mismatch` is how it differs from the request
    /// that replay expected, `arrival` is its arrival order, and `within` names the steps that enclose a model call.
    pub(super) fn report_step_with(
        &mut self,
        step_id: StepId,
        seq: u32,
        outcome: &StepExchange,
        next: Option<Reservation>,
        mismatch: Option<String>,
        arrival: Option<(u32, u32)>,
        within: String,
    ) -> Result<(), ActorProcessingErr> {
        let (kind, mut request, answer, cost) = match outcome {
            StepExchange::Model(request, reply) => {
                let asked = self.stored_request(request)?;
                let (kind, answer) = stored_reply(request, asked.body.digest(), reply, within)?;
                (kind, asked, answer, reply.cost)
            }
            StepExchange::Tool(call, call_id, output) => {
                self.arguments.behavior.observe(call, output);
                self.count_tool_call(call, output);
                let kind = StepKind::Tool {
                    call_id: *call_id,
                    tool: call.tool.clone(),
                    ok: output.ok,
                };
                let cost = self.tool_call_cost(&call.tool);
                let answer = self.output_blob(output)?;
                self.remember_output(answer.digest(), output);
                (kind, json_blob(&**call)?.into(), answer, cost)
            }
        };
        let (mut details, edit) = match outcome {
            StepExchange::Model(request, reply) => (call_details(request, reply), None),
            StepExchange::Tool(call, _, output) => {
                // Do not record a built-in tool's failure, because it is routine, as when a test fails or a
                // file is missing.
                let roles = &self.arguments.ports.roles;
                let is_agents_own = self.runs_coding_agent() && call.call.starts_with(PROGRAM_STEP_PREFIX);
                let has_failed = !output.ok
                    && !is_agents_own
                    && (roles.tool(&call.tool).is_none()
                        || roles.own_tools().tools.contains_key(&call.tool)
                        || [WEB_SEARCH, ASK_PERSON].contains(&&*call.tool)
                        || CONVERSATION_TOOLS.contains(&&*call.tool));
                let details = has_failed.then(|| CallDetails {
                    failure: Some(FailureSummary::message(&output.text)),
                    ..CallDetails::default()
                });
                (details.map(Box::new), output.edit.clone())
            }
        };
        if let Some(details) = details.as_mut().filter(|details| details.cache_key.is_some()) {
            details.of_program = matches!(self.stage, AgentStage::Program(_));
        }
        self.record_attachments(outcome, &mut request);
        if mismatch.is_some() || arrival.is_some() || !request.chains.is_empty() {
            let details = details.get_or_insert_default();
            details.mismatch = mismatch;
            details.arrival = arrival;
            details.chains = request.chains;
        }
        if let Some(turn) = self.turn_step(outcome) {
            details.get_or_insert_default().turn = Some(turn);
        }
        let step = StepRecord {
            step_id,
            seq,
            phase: step_phase(self.arguments.key.kind),
            round: self.arguments.round,
            kind,
            request: request.body.digest(),
            answer: answer.digest(),
            cost,
            details,
        };
        self.report(AgentEvent::StepTaken {
            step: Box::new(step),
            blobs: [request.body, answer].into_iter().chain(request.links).collect(),
            edit,
            next,
        })
    }

    /// Adds the attachments of a step to the blobs that are stored with its request.
    fn record_attachments(&self, outcome: &StepExchange, stored: &mut StoredRequest) {
        let Some(attachments) = self.arguments.behavior.attachments() else {
            return;
        };
        let (digests, blobs) = match outcome {
            StepExchange::Model(request, _) => attachments.record(Attachment::in_request(request)),
            StepExchange::Tool(_, _, output) => attachments.record(Attachment::in_output(output)),
        };
        stored.chains.extend(digests);
        stored.links.extend(blobs);
    }

    pub(super) fn report(&self, event: AgentEvent) -> Result<(), ActorProcessingErr> {
        (self.arguments.report)(AgentReport {
            from: self.arguments.key,
            event,
        })
        .map_err(Into::into)
    }

    /// Sends the final report and stops the agent. If a program has model calls in flight, this is deferred until they
    /// end.
    pub(super) fn report_final(&mut self, news: AgentEvent) -> Result<(), ActorProcessingErr> {
        let news = match &mut self.stage {
            AgentStage::Program(running) => running.calls.defer(news),
            AgentStage::Preparing | AgentStage::Model(_) => Some(news),
        };
        let Some(news) = news else { return Ok(()) };
        let outcome = match &news {
            AgentEvent::Failed { failure } if failure.reason == ReasonCode::Stalled => "stalled",
            AgentEvent::Failed { .. } | AgentEvent::Blocked(_) => "failed",
            _ => "done",
        };
        metrics::record_finished_agent(self.arguments.key.kind.as_str(), outcome);
        if outcome == "done" && news != AgentEvent::Stopped && !self.arguments.ports.roles.is_v1() {
            let mut warnings = Vec::from_iter(self.arguments.behavior.warning());
            if let AgentStage::Model(machine) = &self.stage {
                warnings.extend(machine.prompts().warnings(machine.turns()));
            }
            for warning in warnings {
                self.report(AgentEvent::Warning(warning))?;
            }
        }
        if let AgentStage::Program(running) = &self.stage
            && let Some(inbox) = &running.inbox
        {
            inbox.close_after(&news);
        }
        self.report(news)?;
        self.myself.stop(None);
        Ok(())
    }

    /// Runs `work` outside the message handler, and sends its result to the agent as a message.
    pub(super) fn spawn(&mut self, span: Span, work: impl Future<Output = AgentMessage> + Send + 'static) {
        while self.tasks.try_join_next().is_some() {}
        let myself = self.myself.clone();
        // Boxed, because a call's future is large and is moved several times.
        let work = Box::pin(work);
        let running = async move {
            let outcome = futures::FutureExt::catch_unwind(std::panic::AssertUnwindSafe(work)).await;
            // A panic outside the handler must not leave the agent waiting forever.
            let message = outcome.unwrap_or_else(|panic| AgentMessage::Panicked {
                detail: panic_message(&*panic),
            });
            // If the agent has stopped, the result is not needed.
            let _ = myself.send_message(Envelope::internal(message));
        };
        self.tasks.spawn(running.instrument(span));
    }
}

/// Maximum length of a panic message.
const PANIC_CHARS_MAX: usize = 500;

/// Returns a panic's message, truncated.
fn panic_message(panic: &(dyn std::any::Any + Send)) -> String {
    let literal = panic.downcast_ref::<&str>().copied();
    let words = literal.or_else(|| panic.downcast_ref::<String>().map(String::as_str));
    let words = words.unwrap_or("no message");
    format!(
        "panicked: {}",
        words.chars().take(PANIC_CHARS_MAX).collect::<String>()
    )
}

/// Returns the failure of an agent whose job paused before the agent started.
fn not_started_failure() -> AgentFailure {
    AgentFailure {
        reason: ReasonCode::Held,
        detail: "the job was paused while the call was queued".to_owned(),
        concerns_job: true,
    }
}

/// Returns the phase in which an agent's steps are recorded.
const fn step_phase(kind: AgentKind) -> StepPhase {
    match kind {
        AgentKind::Worker | AgentKind::Planner => StepPhase::Work,
        AgentKind::Critic => StepPhase::Review,
    }
}

#[cfg(test)]
mod tests;
