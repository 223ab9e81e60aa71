//! The shell around a [`SupervisorMachine`]: it performs the machine's actions in linked tasks, and feeds the results back.

use std::collections::HashMap;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use anthill_contracts::ports::clock::Clock;
use futures::FutureExt;
use ractor::{ActorCell, ActorId, ActorRef, RpcReplyPort};
use tokio::sync::oneshot;

use super::exit_class::SHUTDOWN;
use super::linked::{LinkedTask, LinkedTaskEvent, SupervisorInbox};
use super::{EventSink, StartContext, StartError, StartFn, SupervisorArguments, SupervisorMessage};
use crate::child_spec::ChildId;
use crate::mailbox::Envelope;
use crate::metrics;
use crate::strategy::{
    CallerId, ChildCommand, ChildSlot, CommandError, Exit, Incarnation, StepContext, SupervisorAction,
    SupervisorEvent, SupervisorInput, SupervisorMachine, SupervisorOutcome, TimerId,
};

/// Maximum number of buffered exit reports from unknown actors. They are buffered while a start is in progress, because
/// one of them may come from the child that is starting.
const STRAY_EXITS_MAX: usize = 256;

/// One incarnation of a child, from its start until its task has finished.
struct ChildRun {
    id: ChildId,
    /// Set once the start has completed.
    cell: Option<ActorCell>,
    /// Sending on this channel, or dropping it, cancels a start in progress.
    cancel: Option<oneshot::Sender<()>>,
    /// The exit that ractor reported.
    exit: Option<Exit>,
    termination: TerminationStatus,
    _task: LinkedTask,
}

/// The termination status of a child's incarnation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum TerminationStatus {
    Alive,
    /// A kill was requested. If the child still finishes starting, it is killed again.
    KillRequested,
    /// The child's task has finished, but ractor has not reported its exit reason yet. The supervisor checks once more,
    /// and treats the child as killed if there is still no report.
    AwaitingReason,
}

type RunKey = (ChildSlot, Incarnation);

pub(super) struct SupervisorShell {
    machine: SupervisorMachine<StartFn>,
    myself: ActorCell,
    inbox: Arc<SupervisorInbox>,
    clock: Arc<dyn Clock>,
    seed: u64,
    events: Option<EventSink>,
    runs: HashMap<RunKey, ChildRun>,
    runs_by_actor: HashMap<ActorId, RunKey>,
    /// Exits that were reported before their child's start event arrived through the inbox.
    stray_exits: HashMap<ActorId, Exit>,
    timers: HashMap<TimerId, LinkedTask>,
    callers: HashMap<CallerId, RpcReplyPort<Result<(), CommandError>>>,
    last_caller: u64,
    /// Exits that occurred during init. They are handled later, because ractor cannot report their reasons
    /// until init ends.
    init_exits: Vec<LinkedTaskEvent>,
    outcome: Option<SupervisorOutcome>,
}

impl SupervisorShell {
    pub(super) fn new(
        machine: SupervisorMachine<StartFn>,
        myself: ActorRef<Envelope<SupervisorMessage>>,
        arguments: &SupervisorArguments,
    ) -> Self {
        Self {
            machine,
            myself: myself.get_cell(),
            inbox: Arc::new(SupervisorInbox::new(myself)),
            clock: Arc::clone(&arguments.clock),
            seed: arguments.seed,
            events: arguments.events.clone(),
            runs: HashMap::new(),
            runs_by_actor: HashMap::new(),
            stray_exits: HashMap::new(),
            timers: HashMap::new(),
            callers: HashMap::new(),
            last_caller: 0,
            init_exits: Vec::new(),
            outcome: None,
        }
    }

    pub(super) fn machine(&self) -> &SupervisorMachine<StartFn> {
        &self.machine
    }

    pub(super) fn take_outcome(&mut self) -> Option<SupervisorOutcome> {
        self.outcome.take()
    }

    /// Starts the static children. Returns the supervisor's outcome if that fails, after stopping the children that had
    /// started.
    pub(super) async fn init(&mut self) -> Option<SupervisorOutcome> {
        self.feed(SupervisorInput::Init);
        while self.machine.is_starting() || (self.machine.is_ending() && !self.machine.has_ended()) {
            match self.inbox.pop() {
                Some(gone @ LinkedTaskEvent::Exited { .. }) if self.machine.is_starting() => {
                    self.init_exits.push(gone);
                }
                Some(arrival) => drop(self.on_task_event(arrival)),
                None => self.inbox.notified().await,
            }
            if self.machine.is_ending() {
                for gone in std::mem::take(&mut self.init_exits) {
                    drop(self.on_task_event(gone));
                }
            }
        }
        for gone in std::mem::take(&mut self.init_exits) {
            self.inbox.push(gone);
        }
        self.outcome.take()
    }

    /// Stops all children in order, however the actor itself was stopped.
    pub(super) async fn stop_all(&mut self) {
        self.feed(SupervisorInput::Stop {
            reason: "the supervisor was stopped".to_owned(),
        });
        while !self.machine.has_ended() {
            match self.inbox.pop() {
                Some(arrival) => drop(self.on_task_event(arrival)),
                None => self.inbox.notified().await,
            }
        }
    }

    pub(super) fn on_command(
        &mut self,
        command: ChildCommand<StartFn>,
        reply: RpcReplyPort<Result<(), CommandError>>,
    ) {
        self.last_caller += 1;
        let caller = CallerId(self.last_caller);
        self.callers.insert(caller, reply);
        self.feed(SupervisorInput::Command { caller, command });
    }

    pub(super) fn on_wakeup(&mut self) {
        let mut unexplained = Vec::new();
        while let Some(arrival) = self.inbox.pop() {
            unexplained.extend(self.on_task_event(arrival));
        }
        for arrival in unexplained {
            self.inbox.push(arrival);
        }
    }

    /// Records an exit that ractor reported. Ignores actors that are not children of this supervisor.
    pub(super) fn on_exit_reported(&mut self, actor: ActorId, exit: Exit) {
        if let Some(life) = self.runs_by_actor.get(&actor) {
            if let Some(run) = self.runs.get_mut(life) {
                run.exit = Some(exit);
            }
            return;
        }
        let starting = self.runs.values().any(|run| run.cell.is_none());
        if starting {
            buffer_stray_exit(&mut self.stray_exits, actor, exit);
        }
    }

    /// Passes a linked task's event to the machine. Returns the event if it must be queued again.
    fn on_task_event(&mut self, arrival: LinkedTaskEvent) -> Option<LinkedTaskEvent> {
        match arrival {
            LinkedTaskEvent::Started {
                slot,
                incarnation,
                cell,
            } => self.on_started((slot, incarnation), cell),
            LinkedTaskEvent::StartFailed {
                slot,
                incarnation,
                error,
            } => {
                self.runs.remove(&(slot, incarnation));
                self.feed(SupervisorInput::ChildStartFailed {
                    slot,
                    incarnation,
                    error: error.to_string(),
                });
            }
            LinkedTaskEvent::StartCancelled { slot, incarnation } => {
                self.runs.remove(&(slot, incarnation));
                self.feed(SupervisorInput::ChildExited {
                    slot,
                    incarnation,
                    exit: Exit::Shutdown,
                });
            }
            LinkedTaskEvent::Exited { slot, incarnation } => return self.on_task_finished(slot, incarnation),
            LinkedTaskEvent::TimerFired { timer } => {
                if self.timers.remove(&timer).is_some() {
                    self.feed(SupervisorInput::TimerFired { timer });
                }
            }
        }
        None
    }

    fn on_started(&mut self, (slot, incarnation): RunKey, cell: ActorCell) {
        let Some(run) = self.runs.get_mut(&(slot, incarnation)) else {
            return;
        };
        if run.termination == TerminationStatus::KillRequested {
            // A start in blocking code could not be cancelled, and the child started anyway.
            cell.kill();
        }
        self.runs_by_actor.insert(cell.get_id(), (slot, incarnation));
        if let Some(exit) = self.stray_exits.remove(&cell.get_id()) {
            run.exit = Some(exit);
        }
        run.cell = Some(cell);
        run.cancel = None;
        if self.runs.values().all(|run| run.cell.is_some()) {
            self.stray_exits.clear();
        }
        self.feed(SupervisorInput::ChildStarted { slot, incarnation });
    }

    fn on_task_finished(&mut self, slot: ChildSlot, incarnation: Incarnation) -> Option<LinkedTaskEvent> {
        let run = self.runs.get_mut(&(slot, incarnation))?;
        let exit = match (run.exit.take(), run.termination) {
            (Some(exit), _) => exit,
            // During shutdown ractor no longer reports exits, and the reason is irrelevant.
            (None, _) if self.machine.is_ending() => Exit::Shutdown,
            // Still no report on the second try, so the child must have unlinked itself.
            (None, TerminationStatus::AwaitingReason) => Exit::Killed,
            (None, TerminationStatus::Alive | TerminationStatus::KillRequested) => {
                run.termination = TerminationStatus::AwaitingReason;
                return Some(LinkedTaskEvent::Exited { slot, incarnation });
            }
        };
        if let Some(run) = self.runs.remove(&(slot, incarnation)) {
            tracing::debug!(supervisor = %self.machine.spec().name, child = %run.id, %exit, "child exited");
            if let Some(cell) = run.cell {
                self.runs_by_actor.remove(&cell.get_id());
            }
        }
        self.feed(SupervisorInput::ChildExited {
            slot,
            incarnation,
            exit,
        });
        None
    }

    fn feed(&mut self, input: SupervisorInput<StartFn>) {
        let cx = StepContext {
            now: self.clock.mono(),
            random: self.next_random(),
        };
        let mut out = Vec::new();
        self.machine.step(cx, input, &mut out);
        for output in out {
            self.perform(output);
        }
    }

    fn perform(&mut self, output: SupervisorAction<StartFn>) {
        match output {
            SupervisorAction::Start {
                slot,
                incarnation,
                payload,
            } => self.start((slot, incarnation), payload),
            SupervisorAction::Stop { slot, incarnation } => {
                if let Some(run) = self.runs.get_mut(&(slot, incarnation)) {
                    run.stop();
                }
            }
            SupervisorAction::Kill { slot, incarnation } => {
                if let Some(run) = self.runs.get_mut(&(slot, incarnation)) {
                    run.kill();
                }
            }
            SupervisorAction::ArmTimer { timer, after } => {
                let inbox = Arc::clone(&self.inbox);
                let wait = async move {
                    tokio::time::sleep(after).await;
                    inbox.push(LinkedTaskEvent::TimerFired { timer });
                };
                self.timers.insert(timer, LinkedTask::spawn(wait));
            }
            SupervisorAction::CancelTimer { timer } => drop(self.timers.remove(&timer)),
            SupervisorAction::Reply { caller, result } => {
                if let Some(reply) = self.callers.remove(&caller) {
                    super::send_reply(reply, result);
                }
            }
            SupervisorAction::Ready => {
                let children = self.machine.count_children().specs;
                tracing::info!(supervisor = %self.machine.spec().name, children, "supervisor started");
            }
            SupervisorAction::Event(event) => self.emit(event),
            SupervisorAction::Stopped { outcome } => {
                self.outcome = Some(outcome.clone());
                self.emit(SupervisorEvent::Ended { outcome });
            }
        }
    }

    fn start(&mut self, (slot, incarnation): RunKey, start: StartFn) {
        let Some(spec) = self.machine.child_spec(slot) else {
            return;
        };
        let id = spec.id.clone();
        let start_within = spec.start_within;
        let ctx = StartContext {
            supervisor: self.myself.clone(),
            incarnation,
        };
        let (cancel, cancelled) = oneshot::channel();
        let inbox = Arc::clone(&self.inbox);
        let work = async move {
            let begun = tokio::select! {
                biased;
                begun = run_start(start, ctx, start_within) => begun,
                _ = cancelled => return inbox.push(LinkedTaskEvent::StartCancelled { slot, incarnation }),
            };
            match begun {
                Ok(started) => {
                    inbox.push(LinkedTaskEvent::Started {
                        slot,
                        incarnation,
                        cell: started.cell,
                    });
                    // ractor catches panics, so an error means that the runtime is shutting down. The child is gone
                    // either way.
                    let _ = started.task.await;
                    inbox.push(LinkedTaskEvent::Exited { slot, incarnation });
                }
                Err(error) => inbox.push(LinkedTaskEvent::StartFailed {
                    slot,
                    incarnation,
                    error,
                }),
            }
        };
        let cancel = Some(cancel);
        let run = ChildRun {
            id,
            cell: None,
            cancel,
            exit: None,
            termination: TerminationStatus::Alive,
            _task: LinkedTask::spawn(work),
        };
        self.runs.insert((slot, incarnation), run);
    }

    fn emit(&self, event: SupervisorEvent) {
        let supervisor = self.machine.spec().name.as_str();
        match &event {
            SupervisorEvent::ChildRestarting { id, cause, delay, .. } => {
                tracing::warn!(supervisor, child = %id, %cause, ?delay, "restarting child");
            }
            SupervisorEvent::ChildEnded { id, exit, .. } => {
                tracing::debug!(supervisor, child = %id, %exit, "child exited and will not be restarted");
            }
            SupervisorEvent::ChildOrphaned { id, .. } => {
                tracing::error!(supervisor, child = %id, "child cannot be killed, left as an orphan");
            }
            SupervisorEvent::Ended {
                outcome: SupervisorOutcome::Escalated(escalation),
            } => {
                tracing::error!(supervisor, %escalation, "supervisor exceeded its restart limit");
            }
            SupervisorEvent::Ended { outcome } => tracing::info!(supervisor, ?outcome, "supervisor stopped"),
        }
        metrics::record(self.machine.spec().strategy, &event);
        if let Some(sink) = &self.events {
            sink(event);
        }
    }

    /// Returns the next random value. A counter suffices, because the machine uses it as a generator's seed.
    fn next_random(&mut self) -> u64 {
        self.seed = self.seed.wrapping_add(0xD134_2543_DE82_EF95);
        self.seed
    }
}

impl ChildRun {
    fn stop(&mut self) {
        match &self.cell {
            Some(cell) => cell.stop(Some(SHUTDOWN.to_owned())),
            None => self.cancel_start(),
        }
    }

    fn kill(&mut self) {
        if self.termination == TerminationStatus::Alive {
            self.termination = TerminationStatus::KillRequested;
        }
        match &self.cell {
            Some(cell) => cell.kill(),
            None => self.cancel_start(),
        }
    }

    fn cancel_start(&mut self) {
        if let Some(cancel) = self.cancel.take() {
            // If the start has just completed, the child is stopped when that event arrives through the inbox.
            let _ = cancel.send(());
        }
    }
}

async fn run_start(
    start: StartFn,
    ctx: StartContext,
    within: Duration,
) -> Result<super::StartedChild, StartError> {
    let guarded = AssertUnwindSafe(async move { start.call(ctx).await }).catch_unwind();
    match tokio::time::timeout(within, guarded).await {
        Ok(Ok(started)) => started,
        Ok(Err(panic)) => Err(StartError::Panicked(panic_text(panic.as_ref()))),
        Err(_) => Err(StartError::TimedOut(within)),
    }
}

fn panic_text(panic: &(dyn std::any::Any + Send)) -> String {
    let text = panic.downcast_ref::<String>().map(String::as_str);
    text.or_else(|| panic.downcast_ref::<&str>().copied())
        .unwrap_or("no message")
        .to_owned()
}

/// Buffers the exit of an unknown actor, unless the buffer is full.
fn buffer_stray_exit(strays: &mut HashMap<ActorId, Exit>, actor: ActorId, exit: Exit) {
    if strays.len() < STRAY_EXITS_MAX {
        strays.insert(actor, exit);
    }
}

#[cfg(test)]
mod tests;
