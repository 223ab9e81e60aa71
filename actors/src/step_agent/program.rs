//! The part of a step agent that drives a program: it reads the program's requests, serves them and sends the
//! responses.
//!
//! A background task of the agent owns the process while waiting for its output, and the agent's state owns
//! it otherwise. Either way, the process ends when the agent does, for whatever reason.

use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

use anthill_contracts::digest::Digest;
use anthill_contracts::id::StepId;
use anthill_contracts::job::bundle::RoleRunner;
use anthill_contracts::job::protocol::{Begin, ProgramMessage, RuntimeMessage, ToolCallRequest, is_within};
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::knowledge::signal::{CHECK_SOURCE, PROPOSALS_PER_RUN_MAX, Proposal};
use anthill_contracts::ports::model::ModelDelta;
use anthill_contracts::ports::program::{Process, ProcessEvent, ProgramExit, ProgramInput, summarize_stderr};
use anthill_contracts::ports::tool::ToolOutput;
use anthill_endpoint::references::tool_call_key;
use anthill_otp::mailbox::Envelope;
use anthill_text::long_integer::quote_long_integers;
use ractor::ActorProcessingErr;
use serde::Serialize;

use super::mismatch::{request_blob, without_state};
use super::program_steps::recorded_tool_call;
use super::state::{
    AgentMessage, AgentStage, AgentState, OpenModelCalls, ProgramOutput, ProgramSteps, ReplayMode,
    RunningProgram, json_blob,
};
use super::{ComposeResult, StartedProgram, TIMEOUT_PAUSE_SUFFIX};
use crate::agent::{AgentEvent, AgentFailure, HANDLER_FAILED};
use crate::dispatch::DeclaredStep;
use crate::inbox::{NOT_UTF8, RESTORE_REQUEST, WorkerLoss, run_filter};
use crate::program_loop::{ProgramLoop, ProgramRequest, ReplayDecision};
use crate::review::CHECK_STEP;
use crate::step_loop::{StepAction, StepExchange};
use crate::worker::program::{is_rehearsal, result_message};

/// Time that a program has to exit after its work is done.
const EXIT_GRACE: Duration = Duration::from_secs(2);

/// Maximum length of a program's failure message.
const DETAIL_CHARS_MAX: usize = 2000;

/// The failure message that announces a deliberate kill of the SDK worker in a rehearsal (a job that tests crash recovery).
const REHEARSED_KILL: &str = "a rehearsal killed its worker";

/// Maximum length of an invalid protocol line quoted in an error.
const LINE_CHARS_MAX: usize = 120;

/// A hint on the most common reasons why a program produces no output.
const NO_OUTPUT_HINT: &str = "if it printed something, flush its stdout; if it waits for end of input, \
                            read one line instead, because stdin stays open for responses";

impl RunningProgram {
    /// Records that a model has replied, and saves the reply's provider state for later requests.
    pub(super) fn remember_reply(&mut self, message: &RuntimeMessage) {
        let RuntimeMessage::Reply(reply) = message else {
            return;
        };
        self.has_reply = true;
        let call = reply.calls.first().filter(|_| reply.state.is_none());
        self.stateless
            .extend(call.map(|call| tool_call_key(&call.id, &call.name, &call.args)));
        self.states
            .extend(reply.state.clone().map(|state| (reply.calls.clone(), state)));
    }

    /// Appends the program's standard error to a failure detail.
    fn detail_with_stderr(&mut self, detail: String) -> String {
        match &mut self.process {
            Some(process) => with_stderr(detail, &process.complaint()),
            None => with_stderr(detail, &self.stderr),
        }
    }
}

impl AgentState {
    /// Sends a newly started program its task.
    pub(super) fn start_program(&mut self, started: StartedProgram) -> Result<(), ActorProcessingErr> {
        let StartedProgram {
            process,
            inbox,
            begin,
            text,
            past,
            silence_max,
        } = started;
        let seconds_max = begin.limits.seconds_max;
        if let Some(inbox) = &inbox {
            let agent = self.myself.clone();
            // If the agent has stopped, it takes no more requests.
            inbox.on_ask(Box::new(move || {
                drop(agent.send_message(Envelope::internal(AgentMessage::AskQueued)));
            }));
        }
        // A run that continues after a person's decision is still the rehearsal's first.
        let is_record_only =
            is_rehearsal(&self.arguments.spec) && past.first_seq.is_some() && past.open_calls.is_empty();
        self.stage = AgentStage::Program(Box::new(RunningProgram {
            machine: ProgramLoop::new(self.arguments.key.task_id, self.arguments.next_seq, past),
            process: Some(process),
            inbox,
            given_lessons: begin.lessons.clone(),
            objections: self.objections(&begin),
            states: Vec::new(),
            stateless: Vec::new(),
            calls: OpenModelCalls::default(),
            steps: ProgramSteps::default(),
            mismatch: None,
            replay: ReplayMode {
                has_other_times: false,
                is_record_only,
            },
            has_refusal: false,
            tools: begin.tools.iter().map(|tool| tool.name.clone()).collect(),
            reason: String::new(),
            answer: None,
            time_left: Duration::from_secs(u64::from(seconds_max)),
            seconds_max,
            silence_max,
            has_reply: false,
            proposed_lessons: Vec::new(),
            has_started_check: false,
            rejected: (0, Vec::new()),
            stderr: String::new(),
        }));
        match text {
            Some(text) => {
                self.start_text_filter(text);
                Ok(())
            }
            None => self.send_to_program::<Begin>(Some(&begin)),
        }
    }

    /// Returns the objections of checks and reviews, which are shown in the program's model calls. Other reasons, such
    /// as a stall, are omitted because they can arise within a round, and a changed request would not replay.
    fn objections(&self, begin: &Begin) -> Vec<String> {
        if self.arguments.ports.roles.is_v1() {
            return Vec::new();
        }
        let reasons = [ReasonCode::CheckRejected, ReasonCode::OpinionRejected];
        let objections = begin
            .rejected
            .iter()
            .filter(|error| reasons.contains(&error.reason));
        objections.map(|error| error.detail.clone()).collect()
    }

    /// Sends a text filter its whole input and waits for its whole output.
    fn start_text_filter(&mut self, text: String) {
        let AgentStage::Program(running) = &mut self.stage else {
            return;
        };
        let Some(mut process) = running.process.take() else {
            return;
        };
        let time_left = running.time_left;
        let seconds = running.seconds_max;
        let gate = self.arguments.ports.gate.clone();
        let origin = Arc::clone(&self.arguments.origin);
        let span = self.arguments.span.clone();
        self.spawn(span, async move {
            let filtering = run_filter(&mut *process, text);
            match gate
                .run_unless_killed(&origin, tokio::time::timeout(time_left, filtering))
                .await
            {
                Err(blocker) => AgentMessage::blocked(blocker),
                Ok(Ok((written, heard))) => AgentMessage::Filtered {
                    written,
                    heard,
                    complaint: process.complaint(),
                },
                Ok(Err(_)) => AgentMessage::TimedOut {
                    reason: ReasonCode::ProgramFailed,
                    detail: with_stderr(timeout_message(seconds), &process.complaint()),
                    process,
                },
            }
        });
    }

    pub(super) fn on_filter_ended(
        &mut self,
        written: Vec<u8>,
        heard: ProcessEvent,
        complaint: String,
    ) -> Result<(), ActorProcessingErr> {
        let is_told_with_its_end =
            matches!(&heard, ProcessEvent::Ended(exit) if exit.code != Some(0) || exit.is_cut);
        if let AgentStage::Program(running) = &mut self.stage
            && !is_told_with_its_end
        {
            running.stderr = complaint;
        }
        match heard {
            ProcessEvent::Ended(exit) if exit.code == Some(0) && !exit.is_cut => {}
            // The signal may not be the program's fault, so treat this as a crash, which is retried.
            ProcessEvent::Ended(exit) if exit.signal.is_some() => return Err(killed_error(&exit)),
            ProcessEvent::Ended(exit) => return self.fail(&format!("it exited with {}", exit.describe())),
            ProcessEvent::TooMuch(bytes) => return self.fail(&format!("its output exceeds {bytes} bytes")),
            ProcessEvent::Line(_) => return Ok(()),
        }
        match String::from_utf8(written) {
            Ok(text) => {
                self.validate_work(serde_json::Value::String(text));
                Ok(())
            }
            Err(_) => self.fail(NOT_UTF8),
        }
    }

    /// Sends the program a message, if any, and waits for its next line in a background task.
    pub(super) fn send_to_program<T: Serialize>(
        &mut self,
        word: Option<&T>,
    ) -> Result<(), ActorProcessingErr> {
        let AgentStage::Program(running) = &mut self.stage else {
            return Ok(());
        };
        let mut bytes = Vec::new();
        if let Some(word) = word {
            serde_json::to_writer(&mut bytes, word)?;
            bytes.push(b'\n');
        }
        // While the program waits for a model, its output is not read and its timeout is paused.
        if let Some(inbox) = running.inbox.as_ref().filter(|_| !running.calls.is_empty()) {
            inbox.answer(serde_json::from_slice(&bytes).ok());
            return Ok(());
        }
        let Some(mut process) = running.process.take() else {
            return Ok(());
        };
        let time_left = running.time_left;
        let seconds = running.seconds_max;
        let is_first = running.inbox.is_none() && time_left == Duration::from_secs(u64::from(seconds));
        let silence_max = running.silence_max.filter(|silence| *silence < time_left);
        let clock = Arc::clone(&self.arguments.ports.clock);
        let gate = self.arguments.ports.gate.clone();
        let origin = Arc::clone(&self.arguments.origin);
        let span = self.arguments.span.clone();
        self.spawn(span, async move {
            let told = ProgramInput {
                bytes,
                is_last: false,
            };
            let started = clock.mono();
            let listening = tokio::time::timeout(silence_max.unwrap_or(time_left), process.exchange(told));
            match gate.run_unless_killed(&origin, listening).await {
                Err(blocker) => return AgentMessage::blocked(blocker),
                Ok(Ok(output)) => {
                    return AgentMessage::ProgramOutput(Box::new(ProgramOutput {
                        process,
                        output,
                        elapsed: clock.mono().saturating_sub(started),
                    }));
                }
                Ok(Err(_)) => {}
            }
            let (reason, detail) = match silence_max {
                Some(silence) => (
                    ReasonCode::Stalled,
                    format!("it produced no output for {} s", silence.as_secs()),
                ),
                None if is_first => (
                    ReasonCode::ProgramFailed,
                    format!(
                        "{} without any output: {NO_OUTPUT_HINT}",
                        timeout_message(seconds)
                    ),
                ),
                None => (ReasonCode::ProgramFailed, timeout_message(seconds)),
            };
            AgentMessage::TimedOut {
                reason,
                detail: with_stderr(detail, &process.complaint()),
                process,
            }
        });
        Ok(())
    }

    pub(super) fn on_program_output(
        &mut self,
        program_output: ProgramOutput,
    ) -> Result<(), ActorProcessingErr> {
        let ProgramOutput {
            process,
            output,
            elapsed,
        } = program_output;
        let AgentStage::Program(running) = &mut self.stage else {
            return Ok(());
        };
        // Drop a process that has exited. Its exit status already includes its standard error.
        running.process = (!matches!(output, ProcessEvent::Ended(_))).then_some(process);
        running.time_left = running.time_left.saturating_sub(elapsed);
        let has_steps = running.machine.next_step_id()
            != StepId::derive(self.arguments.key.task_id, self.arguments.next_seq);
        let line = match (output, running.inbox.as_ref().and_then(|inbox| inbox.loss())) {
            // Count a lost worker as a crash only if the task made no progress, because only then is the task
            // itself a likely cause.
            (_, Some(WorkerLoss::Started)) if !has_steps => {
                return Err("its worker died or went silent".into());
            }
            (_, Some(_)) => return self.report_final(AgentEvent::Stopped),
            (heard, None) => heard,
        };
        let line = match line {
            ProcessEvent::Line(line) => line,
            ProcessEvent::TooMuch(bytes) => return self.fail(&format!("its output exceeds {bytes} bytes")),
            ProcessEvent::Ended(exit) if exit.signal.is_some() && running.rejected.0 == 0 => {
                return Err(killed_error(&exit));
            }
            ProcessEvent::Ended(exit) => {
                let error = running.rejected.1.first();
                let why = error.map_or_else(String::new, |error| {
                    format!("; its output was rejected: {}", error.detail)
                });
                return self.fail(&format!(
                    "it exited before finishing, with {}{why}",
                    exit.describe()
                ));
            }
        };
        self.on_line(&line)
    }

    pub(super) fn on_line(&mut self, line: &[u8]) -> Result<(), ActorProcessingErr> {
        match parse_message(line) {
            Ok(word) => self.on_program_message(word),
            Err(error) => self.fail(&invalid_line_message(line, &error)),
        }
    }

    fn on_program_message(&mut self, message: ProgramMessage) -> Result<(), ActorProcessingErr> {
        let AgentStage::Program(running) = &mut self.stage else {
            return Ok(());
        };
        let may_interrupt = matches!(
            message,
            ProgramMessage::Done(_) | ProgramMessage::Progress(_) | ProgramMessage::Fail(_)
        );
        if let Some(open) = running.steps.exclusive.last_mut().filter(|_| !may_interrupt) {
            if !is_within(message.path(), &open.id) {
                return self.fail("it sent another request before the `done` of an exclusive step");
            }
            open.has_inner_requests = true;
        }
        running.steps.declared = None;
        if is_check(&message) {
            running.has_started_check = true;
            // The check's score evaluates these lessons, so its model calls must not see them.
            running.given_lessons.clear();
            running.objections.clear();
        }
        match message {
            ProgramMessage::Ask(mut question) => {
                running.steps.has_fallback = question
                    .raw
                    .as_mut()
                    .is_some_and(|raw| raw.take_client_fallback());
                running.steps.within.clone_from(&question.within);
                self.on_question(*question)
            }
            ProgramMessage::Tool(call) => {
                running.reason.clone_from(&call.reason);
                self.on_call(call)
            }
            ProgramMessage::Step(step) => {
                running.reason.clone_from(&step.reason);
                running.steps.started.clone_from(&step.started);
                running.steps.declared = Some(DeclaredStep {
                    effect: step.effect,
                    is_idempotent: step.idempotent,
                    is_started: false,
                });
                self.on_step(step)
            }
            ProgramMessage::Resume(answered) => self.on_resume(answered),
            ProgramMessage::Done(outcome) => self.on_done(outcome),
            ProgramMessage::Propose(lesson) => {
                match crate::answer::lesson_proposal(&lesson) {
                    Some(proposal) if running.has_started_check => {
                        let source = CHECK_SOURCE.to_owned();
                        running
                            .proposed_lessons
                            .insert(0, Proposal { source, ..proposal });
                    }
                    proposal => running.proposed_lessons.extend(proposal),
                }
                running.proposed_lessons.truncate(PROPOSALS_PER_RUN_MAX);
                self.send_to_program::<()>(None)
            }
            ProgramMessage::Progress(text) => {
                let delta = ModelDelta::Text(format!("{text}\n"));
                (self.arguments.ports.live)(self.arguments.key.task_id, delta);
                self.send_to_program::<()>(None)
            }
            ProgramMessage::Finish(value) => {
                // A program or SDK worker may skip a write that it finds already done; the lead then checks
                // that no write remains unsent. A Rust agent must repeat all of its calls.
                let is_local = running.inbox.as_ref().is_some_and(|inbox| inbox.is_local);
                let skipped = running.machine.skipped_write().filter(|_| is_local);
                if let Some(tool) = skipped.map(str::to_owned) {
                    return self.report_divergence(&tool, "it finished without it");
                }
                self.validate_work(value);
                Ok(())
            }
            ProgramMessage::Fail(failure) if failure.pause => {
                self.pause_as_diverged(truncate_detail(&failure.message))
            }
            ProgramMessage::Fail(failure) if failure.again => self.restart_after(&failure.message),
            ProgramMessage::Fail(failure) => self.fail(&self.with_hint(&failure.message)),
        }
    }

    /// Ends the agent so that its task runs again. This counts as a crash, unless `message` is a rehearsal's
    /// `REHEARSED_KILL` or a coding agent's `RESTORE_REQUEST`.
    fn restart_after(&mut self, message: &str) -> Result<(), ActorProcessingErr> {
        if message == REHEARSED_KILL && is_rehearsal(&self.arguments.spec)
            || message == RESTORE_REQUEST && self.runs_coding_agent()
        {
            return self.report_final(AgentEvent::Stopped);
        }
        Err(format!("{HANDLER_FAILED}: {}", truncate_detail(message)).into())
    }

    /// Appends the sandbox's hint to a failure that the program reported. The message is truncated if necessary, but
    /// never the hint.
    fn with_hint(&self, message: &str) -> String {
        let hint = match &self.stage {
            AgentStage::Program(running) => {
                running.process.as_ref().and_then(|process| process.hint(message))
            }
            AgentStage::Preparing | AgentStage::Model(_) => None,
        };
        let hint = hint.map_or_default(|hint| format!(" ({hint})"));
        let message = message.chars().take(DETAIL_CHARS_MAX.saturating_sub(hint.len()));
        message.chain(hint.chars()).collect()
    }

    fn on_call(&mut self, call: ToolCallRequest) -> Result<(), ActorProcessingErr> {
        if let Some(rejection) = self.reject_if_not_offered(&call.name) {
            self.warn_of_refusal(&rejection.text)?;
            return self.send_to_program(Some(&result_message(&rejection)));
        }
        let tool = self.arguments.ports.roles.own_tools().tools.get(&call.name);
        self.handle_request(ProgramRequest::Tool {
            writes: tool.is_some_and(|tool| tool.effect.writes()),
            call: Arc::new(recorded_tool_call(call)),
        })
    }

    /// Replays a request from the journal, or starts it.
    pub(super) fn handle_request(
        &mut self,
        program_request: ProgramRequest,
    ) -> Result<(), ActorProcessingErr> {
        if self.search_record(&program_request)? {
            return Ok(());
        }
        self.serve_request(program_request, None)
    }

    /// Like [`Self::handle_request`], but replays only an identical request. A difference is reported against the
    /// recorded request `closest`, if given.
    pub(super) fn serve_request(
        &mut self,
        program_request: ProgramRequest,
        closest: Option<(u32, Digest)>,
    ) -> Result<(), ActorProcessingErr> {
        let AgentStage::Program(running) = &mut self.stage else {
            return Ok(());
        };
        // Hashing a long conversation is expensive, and only replay needs the digest.
        let request = match program_request {
            ProgramRequest::Model(_) if !running.machine.has_unreplayed() => Digest::of(&[]),
            _ => request_blob(&program_request)?.digest(),
        };
        let recorded = running.machine.recorded_body(request);
        match running.machine.match_request(&program_request, request) {
            ReplayDecision::Replay(answer) => {
                running.remember_reply(&answer);
                if let (ProgramRequest::Model(request), Some(body)) = (&program_request, recorded) {
                    self.remember_request(body, without_state(request));
                }
                self.send_to_program(Some(&answer))
            }
            ReplayDecision::RunLive(_) if running.replay.is_record_only => {
                self.on_mismatch(program_request, closest, None)
            }
            ReplayDecision::RunLive(StepAction::CallModel(request)) => self.open_call(request),
            ReplayDecision::RunLive(action) if running.steps.declared.is_some() => {
                self.start_program_step(action)
            }
            ReplayDecision::RunLive(action) => {
                let is_free = self.is_local_read(&action);
                self.reserve(&action, is_free)
            }
            ReplayDecision::Mismatch(mismatch) => {
                self.on_mismatch(program_request, closest.or(mismatch.expected), mismatch.write)
            }
        }
    }

    /// Starts a step for `action` and requests its reservation. A free step need not wait until the reservation is
    /// durable.
    pub(super) fn reserve(&mut self, action: &StepAction, is_free: bool) -> Result<(), ActorProcessingErr> {
        let AgentStage::Program(running) = &mut self.stage else {
            return Ok(());
        };
        let is_concurrent = !running.calls.is_empty();
        if is_concurrent && !is_free {
            running.steps.held = Some(action.clone());
            return Ok(());
        }
        let step_id = running.machine.start_step(action.clone());
        running.steps.concurrent_read = is_concurrent.then_some(step_id);
        match self.reservation_for(step_id, action) {
            Ok(wanted) if is_concurrent => self.report(AgentEvent::ReserveConcurrent(wanted)),
            Ok(wanted) if is_free => self.report(AgentEvent::ReserveRead(wanted)),
            Ok(wanted) => self.report(AgentEvent::Reserve(wanted)),
            Err(failure) => self.report_final(AgentEvent::Failed { failure }),
        }
    }

    /// Runs a step whose reservation was granted.
    pub(super) fn on_program_granted(&mut self, step_id: StepId) -> Result<(), ActorProcessingErr> {
        let AgentStage::Program(running) = &mut self.stage else {
            return Ok(());
        };
        match running.machine.on_granted(step_id) {
            Some(StepAction::CallModel(_)) if running.calls.is_ending() => {
                self.withdraw_call(step_id);
                self.advance_program()
            }
            Some(StepAction::CallModel(request)) => self.send_model_request(step_id, request),
            Some(StepAction::CallTool(call, call_id)) => match running.steps.outcome.take() {
                Some(output) => self.on_program_tool_ended(step_id, &Arc::new(output)),
                None => self.start_tool_call(step_id, call, call_id),
            },
            None => Ok(()),
        }
    }

    pub(super) fn on_program_tool_ended(
        &mut self,
        step_id: StepId,
        output: &Arc<ToolOutput>,
    ) -> Result<(), ActorProcessingErr> {
        let Some((seq, StepAction::CallTool(call, call_id))) = self.finish_program_step(step_id) else {
            return Ok(());
        };
        let mut recorded = Arc::clone(output);
        if let AgentStage::Program(running) = &mut self.stage
            && running
                .machine
                .take_repeat(|| Some(json_blob(&*call).ok()?.digest()))
        {
            Arc::make_mut(&mut recorded).is_repeat = true;
        }
        let outcome = StepExchange::Tool(call, call_id, recorded);
        self.report_step(step_id, seq, &outcome, None)?;
        self.answer_when_durable(step_id, result_message(output));
        Ok(())
    }

    fn answer_when_durable(&mut self, step_id: StepId, message: RuntimeMessage) {
        if let AgentStage::Program(running) = &mut self.stage {
            running.remember_reply(&message);
            running.answer = Some((step_id, message));
        }
    }

    /// Delivers a step's result to the program. The step must be durable first, because the program may act on the
    /// result externally.
    pub(super) fn on_program_durable(&mut self, step_id: StepId) -> Result<(), ActorProcessingErr> {
        if self.on_call_durable(step_id)? {
            return Ok(());
        }
        let AgentStage::Program(running) = &mut self.stage else {
            return Ok(());
        };
        match running.answer.take_if(|(wanted, _)| *wanted == step_id) {
            Some((_, answer)) => self.send_to_program(Some(&answer)),
            None => Ok(()),
        }
    }

    fn finish_program_step(&mut self, step_id: StepId) -> Option<(u32, StepAction)> {
        match &mut self.stage {
            AgentStage::Program(running) => {
                running.steps.concurrent_read = None;
                running.machine.finish_step(step_id)
            }
            AgentStage::Preparing | AgentStage::Model(_) => None,
        }
    }

    /// Validates the program's output in a background task, and builds the agent's final report from it.
    fn validate_work(&mut self, value: serde_json::Value) {
        let AgentStage::Program(running) = &mut self.stage else {
            return;
        };
        let step_id = running.machine.next_step_id();
        let lessons = running.proposed_lessons.clone();
        let process = running.process.take();
        let behavior = Arc::clone(&self.arguments.behavior);
        let ports = Arc::clone(&self.arguments.ports);
        let span = self.arguments.span.clone();
        self.spawn(span, async move {
            let work = Digest::of(value.to_string().as_bytes());
            let composed = match behavior.compose_work(&ports, value, (step_id, lessons)).await {
                Ok(news) => {
                    if let Some(process) = process {
                        shut_down(process).await;
                    }
                    return AgentMessage::WorkValidated {
                        composed: Box::new(Ok(behavior.deliver(&ports, news).await)),
                        process: None,
                        work,
                    };
                }
                Err(violations) => Err(violations),
            };
            AgentMessage::WorkValidated {
                composed: Box::new(composed),
                process,
                work,
            }
        });
    }

    /// Handles the validation result. A program may resubmit invalid work as many times as a model may.
    pub(super) fn on_work_validated(
        &mut self,
        result: ComposeResult,
        process: Option<Box<dyn Process>>,
        work: Digest,
    ) -> Result<(), ActorProcessingErr> {
        let violations = match result {
            Ok(news) => return self.report_final(news),
            Err(violations) => violations,
        };
        let rounds = self.arguments.rounds_max;
        let AgentStage::Program(running) = &mut self.stage else {
            return Ok(());
        };
        // A text filter has already exited, so it cannot revise its output.
        let has_ended = process.is_none();
        running.process = process;
        running.rejected.0 += 1;
        running.rejected.1.clone_from(&violations);
        if has_ended || running.rejected.0 > rounds {
            let detail = violations.first().map(|violation| violation.detail.clone());
            let detail = detail.unwrap_or_default();
            let detail = running.detail_with_stderr(detail);
            return self.report_final(AgentEvent::Failed {
                failure: AgentFailure {
                    reason: ReasonCode::ContractViolation,
                    detail,
                    concerns_job: false,
                },
            });
        }
        let reasons: Vec<String> = violations
            .iter()
            .map(|violation| violation.detail.clone())
            .collect();
        if let Some(seen) = running.machine.record_rejection(work, &reasons.join("; ")) {
            return self.fail_with_reason(ReasonCode::Stalled, &seen);
        }
        self.send_to_program(Some(&RuntimeMessage::Rejected(violations)))
    }

    /// Handles a program's timeout. Pauses the job if an SDK worker has made progress, and fails the task otherwise.
    pub(super) fn on_timeout(&mut self, reason: ReasonCode, detail: &str) -> Result<(), ActorProcessingErr> {
        let role = self.arguments.origin.role.as_ref();
        let role = role.and_then(|name| self.arguments.ports.roles.get(name));
        let is_of_worker = role.is_some_and(|role| matches!(role.spec.run, RoleRunner::Worker(_)));
        let has_work = matches!(&self.stage, AgentStage::Program(running)
            if running.machine.next_seq() > 0 || !running.steps.exclusive.is_empty() || !running.steps.reads.is_empty());
        if !is_of_worker || !has_work {
            return self.fail_with_reason(reason, detail);
        }
        let failure = AgentFailure {
            reason,
            detail: format!("{detail}{TIMEOUT_PAUSE_SUFFIX}"),
            concerns_job: true,
        };
        self.report_final(AgentEvent::Failed { failure })
    }

    /// Fails the task because of an error in its program.
    pub(super) fn fail(&mut self, detail: &str) -> Result<(), ActorProcessingErr> {
        self.fail_with_reason(ReasonCode::ProgramFailed, detail)
    }

    /// Fails the attempt with this reason, appending the program's standard error.
    pub(super) fn fail_with_reason(
        &mut self,
        reason: ReasonCode,
        detail: &str,
    ) -> Result<(), ActorProcessingErr> {
        let detail = match &mut self.stage {
            AgentStage::Program(running) => running.detail_with_stderr(truncate_detail(detail)),
            AgentStage::Preparing | AgentStage::Model(_) => truncate_detail(detail),
        };
        self.report_final(AgentEvent::Failed {
            failure: AgentFailure {
                reason,
                detail,
                concerns_job: false,
            },
        })
    }
}

/// Whether a message starts an SDK worker's check step, or is a `resume` that lists that step as already requested.
fn is_check(message: &ProgramMessage) -> bool {
    match message {
        ProgramMessage::Step(step) => step.name == CHECK_STEP,
        ProgramMessage::Resume(answered) => answered.requests.iter().any(is_check),
        _ => false,
    }
}

/// Returns the error for a program killed by a signal. The agent then crashes, and the lead starts another attempt.
fn killed_error(exit: &ProgramExit) -> ActorProcessingErr {
    format!("its program exited before finishing, with {}", exit.describe()).into()
}

fn timeout_message(seconds: u32) -> String {
    format!("it timed out after {seconds} s")
}

/// Parses a protocol line. Long integers become strings, except in a model request, whose schemas may have such limits.
fn parse_message(line: &[u8]) -> serde_json::Result<ProgramMessage> {
    let message = serde_json::from_slice(line)?;
    if !matches!(message, ProgramMessage::Ask(_))
        && let Ok(Cow::Owned(exact)) = str::from_utf8(line).map(quote_long_integers)
    {
        return serde_json::from_str(&exact);
    }
    Ok(message)
}

/// Describes an invalid protocol line and how to fix it.
fn invalid_line_message(line: &[u8], error: &serde_json::Error) -> String {
    let text = String::from_utf8_lossy(line);
    let shown: String = text.chars().take(LINE_CHARS_MAX).collect();
    let why = match serde_json::from_slice(line) {
        Ok(serde_json::Value::Object(keys)) if keys.len() != 1 => {
            let count = keys.len();
            format!("expected an object with one key, such as `finish`, and found {count}")
        }
        Ok(serde_json::Value::Object(_)) => error.to_string(),
        Err(flaw) if line.trim_ascii_start().starts_with(b"{") => format!("invalid JSON: {flaw}"),
        _ => "print diagnostics to stderr".to_owned(),
    };
    format!("invalid line `{shown}`: expected a protocol object ({why})")
}

/// Appends an excerpt of the program's standard error to `detail`.
fn with_stderr(detail: String, complaint: &str) -> String {
    match summarize_stderr(complaint) {
        complaint if complaint.is_empty() => detail,
        complaint => format!("{detail}; stderr: {complaint}"),
    }
}

fn truncate_detail(detail: &str) -> String {
    detail.chars().take(DETAIL_CHARS_MAX).collect()
}

/// Closes a finished program's input and gives it time to clean up and exit.
async fn shut_down(mut process: Box<dyn Process>) {
    let leaving = async {
        let told = ProgramInput {
            bytes: Vec::new(),
            is_last: true,
        };
        while let ProcessEvent::Line(_) = process.exchange(told.clone()).await {}
    };
    // A program that does not exit in time is killed when `process` is dropped.
    let _ = tokio::time::timeout(EXIT_GRACE, leaving).await;
}

#[cfg(test)]
mod tests;
