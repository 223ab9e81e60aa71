//! The supervisor state machine: its state, its entry point, commands, and the stopping of children.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use super::state::{
    Child, ChildState, DeferredCommand, DownReason, PendingStop, PostStopAction, Sequence, SequenceGoal,
    StartReason, StopStage, SupervisorPhase,
};
use super::window::RestartWindow;
use super::{
    CallerId, ChildCommand, ChildCounts, ChildReport, ChildSlot, CommandError, Exit, Incarnation,
    StepContext, SupervisorAction, SupervisorEvent, SupervisorInput, SupervisorOutcome, TimerId,
};
use crate::child_spec::{
    ChildId, ChildKind, ChildSpec, Restart, Shutdown, SpecError, Strategy, SupervisorSpec,
};

/// The state machine of one supervisor. See the parent module for its semantics.
#[derive(Debug, Clone)]
pub struct SupervisorMachine<P> {
    pub(super) spec: SupervisorSpec,
    /// In start order, because slots increase.
    pub(super) children: BTreeMap<ChildSlot, Child<P>>,
    pub(super) ids: BTreeMap<ChildId, ChildSlot>,
    pub(super) phase: SupervisorPhase,
    pub(super) restarts: RestartWindow,
    /// Child exits to handle once the current `Sequence` has finished.
    pub(super) pending_exits: VecDeque<(ChildSlot, Exit)>,
    /// The child that failed to start during a group restart, with its error.
    pub(super) retry: Option<(ChildSlot, String)>,
    /// Commands to handle once the current `Sequence` has finished.
    pub(super) deferred: VecDeque<DeferredCommand<P>>,
    /// Children in the `Queued` state, oldest first. Terminated ones are skipped when dequeued.
    pub(super) queue: VecDeque<ChildSlot>,
    /// The number of children in the `Starting` state.
    pub(super) starting: usize,
    /// The child that each timer belongs to.
    pub(super) timers: BTreeMap<TimerId, ChildSlot>,
    pub(super) cx: StepContext,
    last_id: u64,
    pub(super) out: Vec<SupervisorAction<P>>,
}

impl<P: Clone> SupervisorMachine<P> {
    /// Creates a machine with the static children, given in start order.
    pub fn new(spec: SupervisorSpec, children: Vec<(ChildSpec, P)>) -> Result<Self, SpecError> {
        if children.len() > spec.children_max {
            return Err(SpecError::TooMany {
                max: spec.children_max,
            });
        }
        let mut machine = Self {
            spec,
            children: BTreeMap::new(),
            ids: BTreeMap::new(),
            phase: SupervisorPhase::New,
            restarts: RestartWindow::default(),
            pending_exits: VecDeque::new(),
            retry: None,
            deferred: VecDeque::new(),
            queue: VecDeque::new(),
            starting: 0,
            timers: BTreeMap::new(),
            cx: StepContext {
                now: Duration::ZERO,
                random: 0,
            },
            last_id: 0,
            out: Vec::new(),
        };
        for (child, payload) in children {
            machine.spec.check(&child)?;
            if machine.ids.contains_key(&child.id) {
                return Err(SpecError::Duplicate { id: child.id });
            }
            machine.insert(child, payload, DownReason::AwaitingStart);
        }
        Ok(machine)
    }

    /// Handles one input, and appends the resulting actions to `out`. Inputs about earlier incarnations of a child are
    /// ignored.
    pub fn step(&mut self, cx: StepContext, input: SupervisorInput<P>, out: &mut Vec<SupervisorAction<P>>) {
        self.cx = cx;
        match input {
            SupervisorInput::Init => self.init(),
            SupervisorInput::ChildStarted { slot, incarnation } => self.on_started(slot, incarnation),
            SupervisorInput::ChildStartFailed {
                slot,
                incarnation,
                error,
            } => {
                self.on_start_failed(slot, incarnation, error);
            }
            SupervisorInput::ChildExited {
                slot,
                incarnation,
                exit,
            } => self.on_exited(slot, incarnation, exit),
            SupervisorInput::TimerFired { timer } => self.on_timer(timer),
            SupervisorInput::Command { caller, command } => self.on_command(caller, command),
            SupervisorInput::Stop { reason } => self.shut_down(SupervisorOutcome::Stopped { reason }),
        }
        out.append(&mut self.out);
    }

    pub fn spec(&self) -> &SupervisorSpec {
        &self.spec
    }

    /// Whether the static children are still being started for the first time.
    pub fn is_starting(&self) -> bool {
        match &self.phase {
            SupervisorPhase::New => true,
            SupervisorPhase::Sequence(sequence) => sequence.goal == SequenceGoal::Init,
            SupervisorPhase::Idle | SupervisorPhase::Ending(_) | SupervisorPhase::Ended => false,
        }
    }

    /// Whether the machine has produced its last action.
    pub fn has_ended(&self) -> bool {
        matches!(self.phase, SupervisorPhase::Ended)
    }

    /// Whether the supervisor is shutting down or has shut down.
    pub fn is_ending(&self) -> bool {
        matches!(self.phase, SupervisorPhase::Ending(_) | SupervisorPhase::Ended)
    }

    /// Returns a child's spec, for logs and metrics.
    pub fn child_spec(&self, slot: ChildSlot) -> Option<&ChildSpec> {
        self.children.get(&slot).map(|child| &child.spec)
    }

    /// Lists all children in start order.
    pub fn which_children(&self) -> Vec<ChildReport> {
        let report = |(&slot, child): (&ChildSlot, &Child<P>)| ChildReport {
            id: child.spec.id.clone(),
            slot,
            kind: child.spec.kind,
            status: child.state.status(),
        };
        self.children.iter().map(report).collect()
    }

    pub fn count_children(&self) -> ChildCounts {
        let mut counts = ChildCounts::default();
        for child in self.children.values() {
            counts.specs += 1;
            counts.active += usize::from(matches!(child.state, ChildState::Running { .. }));
            match child.spec.kind {
                ChildKind::Supervisor => counts.supervisors += 1,
                ChildKind::Worker => counts.workers += 1,
            }
        }
        counts
    }

    /// Checks the internal invariants, and describes the first violation.
    pub fn check_invariants(&self) -> Result<(), &'static str> {
        let starting = |child: &&Child<P>| matches!(child.state, ChildState::Starting { .. });
        if self.children.values().filter(starting).count() != self.starting {
            return Err("the count of starting children is wrong");
        }
        let named = |(slot, child): (&ChildSlot, &Child<P>)| self.ids.get(&child.spec.id) == Some(slot);
        if self.ids.len() != self.children.len() || !self.children.iter().all(named) {
            return Err("the index of ids is wrong");
        }
        let live = self
            .children
            .values()
            .any(|child| child.state.incarnation().is_some());
        if self.has_ended() && (live || !self.timers.is_empty()) {
            return Err("it has ended before its children");
        }
        let waiting = |child: &Child<P>| {
            matches!(
                child.state,
                ChildState::Down(DownReason::AwaitingStart | DownReason::ExitPending)
            )
        };
        if matches!(self.phase, SupervisorPhase::Idle) && self.children.values().any(waiting) {
            return Err("a child waits for nothing");
        }
        Ok(())
    }

    fn init(&mut self) {
        if matches!(self.phase, SupervisorPhase::New) {
            let starts = self.children.keys().copied().collect();
            self.start_sequence(Sequence::new(SequenceGoal::Init, starts));
        }
    }

    fn on_timer(&mut self, timer: TimerId) {
        if let SupervisorPhase::Sequence(sequence) = &mut self.phase
            && sequence.pause == Some(timer)
        {
            sequence.pause = None;
            self.advance();
            return;
        }
        let Some(slot) = self.timers.remove(&timer) else {
            return;
        };
        match &self.child(slot).state {
            ChildState::Backoff { .. } => self.start_or_queue(slot, StartReason::Retry),
            ChildState::Stopping(_) => self.on_stop_timer(slot),
            ChildState::Down(_)
            | ChildState::Queued(_)
            | ChildState::Starting { .. }
            | ChildState::Running { .. } => {}
        }
    }

    pub(super) fn insert(&mut self, spec: ChildSpec, payload: P, rest: DownReason) -> ChildSlot {
        let slot = ChildSlot(self.fresh_id());
        self.ids.insert(spec.id.clone(), slot);
        self.children.insert(
            slot,
            Child {
                spec,
                payload,
                state: ChildState::Down(rest),
                attempts: 0,
            },
        );
        slot
    }

    pub(super) fn remove(&mut self, slot: ChildSlot) {
        if let Some(child) = self.children.remove(&slot) {
            self.ids.remove(&child.spec.id);
        }
    }

    pub(super) fn child(&self, slot: ChildSlot) -> &Child<P> {
        self.children.get(&slot).expect("slots in use name a child")
    }

    pub(super) fn child_mut(&mut self, slot: ChildSlot) -> &mut Child<P> {
        self.children.get_mut(&slot).expect("slots in use name a child")
    }

    /// Returns a child's state if `incarnation` is its current one.
    pub(super) fn current_state(&self, slot: ChildSlot, incarnation: Incarnation) -> Option<ChildState> {
        let state = &self.children.get(&slot)?.state;
        (state.incarnation() == Some(incarnation)).then(|| state.clone())
    }

    pub(super) fn is_live(&self, slot: ChildSlot) -> bool {
        self.children
            .get(&slot)
            .is_some_and(|child| child.state.incarnation().is_some())
    }

    pub(super) fn down_reason(&self, slot: ChildSlot) -> Option<DownReason> {
        match self.children.get(&slot)?.state {
            ChildState::Down(rest) => Some(rest),
            ChildState::Queued(_)
            | ChildState::Starting { .. }
            | ChildState::Running { .. }
            | ChildState::Backoff { .. }
            | ChildState::Stopping(_) => None,
        }
    }

    /// Marks a child as down. A temporary child is removed instead, because it never restarts.
    pub(super) fn mark_down(&mut self, slot: ChildSlot, rest: DownReason) {
        match self.child(slot).spec.restart {
            Restart::Temporary => self.remove(slot),
            Restart::Permanent | Restart::Transient => self.child_mut(slot).state = ChildState::Down(rest),
        }
    }

    pub(super) fn live_slots(&self) -> Vec<ChildSlot> {
        let live = |(&slot, child): (&ChildSlot, &Child<P>)| child.state.incarnation().map(|_| slot);
        self.children.iter().filter_map(live).collect()
    }

    /// Returns the children that restart together with this one, including itself, in start order.
    pub(super) fn restart_group_slots(&self, slot: ChildSlot) -> Vec<ChildSlot> {
        match self.spec.strategy {
            Strategy::OneForOne => vec![slot],
            Strategy::OneForAll => self.children.keys().copied().collect(),
            Strategy::RestForOne => self.children.range(slot..).map(|(&member, _)| member).collect(),
        }
    }

    pub(super) fn fresh_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }

    pub(super) fn arm_timer(&mut self, after: Duration) -> TimerId {
        let timer = TimerId(self.fresh_id());
        self.out.push(SupervisorAction::ArmTimer { timer, after });
        timer
    }

    pub(super) fn cancel_timer(&mut self, timer: TimerId) {
        self.timers.remove(&timer);
        self.out.push(SupervisorAction::CancelTimer { timer });
    }

    pub(super) fn reply(&mut self, caller: CallerId, result: Result<(), CommandError>) {
        self.out.push(SupervisorAction::Reply { caller, result });
    }

    pub(super) fn emit_child_ended(&mut self, slot: ChildSlot, exit: Exit) {
        let ChildSpec { id, kind, .. } = self.child(slot).spec.clone();
        self.out
            .push(SupervisorAction::Event(SupervisorEvent::ChildEnded {
                id,
                kind,
                exit,
            }));
    }
}

/// Maximum number of commands that wait for a `Sequence` to finish.
pub(super) const DEFERRED_MAX: usize = 64;

impl<P: Clone> SupervisorMachine<P> {
    pub(super) fn on_command(&mut self, caller: CallerId, command: ChildCommand<P>) {
        if self.is_ending() {
            return self.reply(caller, Err(CommandError::Stopping));
        }
        // Starts wait for the current sequence, because they may depend on the children that it starts. Stops never
        // wait.
        let starts = matches!(command, ChildCommand::Add { .. } | ChildCommand::Restart { .. });
        if starts && !matches!(self.phase, SupervisorPhase::Idle) {
            return self.defer(DeferredCommand { caller, command });
        }
        let rejected = match command {
            ChildCommand::Add { spec, payload } => self.add(caller, spec, payload),
            ChildCommand::Terminate { id } => self.find(&id).map(|slot| self.terminate(slot, caller)),
            ChildCommand::Restart { id } => self
                .find(&id)
                .and_then(|slot| self.restart_by_command(slot, caller)),
            ChildCommand::Delete { id } => self.find(&id).and_then(|slot| self.delete(slot, caller)),
        };
        if let Err(error) = rejected {
            self.reply(caller, Err(error));
        }
    }

    fn add(&mut self, caller: CallerId, spec: ChildSpec, payload: P) -> Result<(), CommandError> {
        self.spec.check(&spec)?;
        if let Some(&slot) = self.ids.get(&spec.id) {
            let down = matches!(
                self.down_reason(slot),
                Some(DownReason::Ended | DownReason::Terminated)
            );
            return Err(if down {
                CommandError::AlreadyPresent
            } else {
                CommandError::AlreadyStarted
            });
        }
        if self.children.len() >= self.spec.children_max {
            return Err(CommandError::Full);
        }
        let slot = self.insert(spec, payload, DownReason::AwaitingStart);
        self.start_by_command(slot, StartReason::Added(caller));
        Ok(())
    }

    fn restart_by_command(&mut self, slot: ChildSlot, caller: CallerId) -> Result<(), CommandError> {
        self.ensure_stopped(slot)?;
        let child = self.child_mut(slot);
        child.state = ChildState::Down(DownReason::AwaitingStart);
        child.attempts = 0;
        self.start_by_command(slot, StartReason::Restarted(caller));
        Ok(())
    }

    fn delete(&mut self, slot: ChildSlot, caller: CallerId) -> Result<(), CommandError> {
        self.ensure_stopped(slot)?;
        self.remove(slot);
        self.reply(caller, Ok(()));
        Ok(())
    }

    /// Starts a child for an `Add` or `Restart` command. Under `OneForOne`, it may start concurrently with its
    /// siblings. The other strategies use a `Sequence`, because start order matters to them.
    fn start_by_command(&mut self, slot: ChildSlot, origin: StartReason) {
        match self.spec.strategy {
            Strategy::OneForOne => self.start_or_queue(slot, origin),
            Strategy::OneForAll | Strategy::RestForOne => {
                self.start_sequence(Sequence::new(
                    SequenceGoal::Single(origin),
                    VecDeque::from([slot]),
                ));
            }
        }
    }

    fn terminate(&mut self, slot: ChildSlot, caller: CallerId) {
        match self.child(slot).state {
            ChildState::Starting { .. } | ChildState::Running { .. } | ChildState::Stopping(_) => {
                self.terminate_live(slot, caller);
                return;
            }
            ChildState::Backoff { timer } => {
                self.cancel_timer(timer);
                self.mark_down(slot, DownReason::Terminated);
            }
            ChildState::Queued(origin) => {
                if let Some(waiting) = origin.caller() {
                    self.reply(waiting, Err(CommandError::Terminated));
                }
                match origin {
                    StartReason::Added(_) => self.remove(slot),
                    StartReason::Sequence | StartReason::Retry | StartReason::Restarted(_) => {
                        self.mark_down(slot, DownReason::Terminated);
                    }
                }
            }
            ChildState::Down(_) => {
                self.take_pending_exit(slot);
                self.mark_down(slot, DownReason::Terminated);
            }
        }
        self.reply(caller, Ok(()));
        self.advance();
    }

    fn find(&self, id: &ChildId) -> Result<ChildSlot, CommandError> {
        self.ids.get(id).copied().ok_or(CommandError::NotFound)
    }

    /// Fails unless the child is down and no start is pending.
    fn ensure_stopped(&self, slot: ChildSlot) -> Result<(), CommandError> {
        match self.child(slot).state {
            ChildState::Down(DownReason::Ended | DownReason::Terminated) => Ok(()),
            ChildState::Down(DownReason::AwaitingStart | DownReason::ExitPending)
            | ChildState::Backoff { .. } => Err(CommandError::Restarting),
            ChildState::Queued(_)
            | ChildState::Starting { .. }
            | ChildState::Running { .. }
            | ChildState::Stopping(_) => Err(CommandError::Running),
        }
    }

    fn defer(&mut self, deferred: DeferredCommand<P>) {
        if self.deferred.len() < DEFERRED_MAX {
            self.deferred.push_back(deferred);
        } else {
            self.reply(deferred.caller, Err(CommandError::Busy));
        }
    }
}

impl<P: Clone> SupervisorMachine<P> {
    /// Starts stopping a live child. Does nothing if it is already stopping.
    pub(super) fn request_stop(&mut self, slot: ChildSlot) {
        let (incarnation, after) = match self.child(slot).state {
            ChildState::Running { incarnation, .. } => (incarnation, PostStopAction::Wait),
            ChildState::Starting { incarnation, origin } => (incarnation, self.abandon_start(origin)),
            ChildState::Down(_)
            | ChildState::Queued(_)
            | ChildState::Backoff { .. }
            | ChildState::Stopping(_) => return,
        };
        let (stage, patience) = match self.child(slot).spec.shutdown {
            Shutdown::Brutal => (StopStage::Killed, Some(self.spec.kill_wait)),
            Shutdown::Within(patience) => (StopStage::Requested, Some(patience)),
            Shutdown::Infinity => (StopStage::Requested, None),
        };
        self.push_stop(slot, incarnation, stage);
        let timer = patience.map(|patience| self.arm_timer(patience));
        if let Some(timer) = timer {
            self.timers.insert(timer, slot);
        }
        let stopping = PendingStop {
            incarnation,
            stage,
            timer,
            after,
            callers: Vec::new(),
        };
        self.child_mut(slot).state = ChildState::Stopping(stopping);
    }

    pub(super) fn push_stop(&mut self, slot: ChildSlot, incarnation: Incarnation, stage: StopStage) {
        self.out.push(match stage {
            StopStage::Requested => SupervisorAction::Stop { slot, incarnation },
            StopStage::Killed => SupervisorAction::Kill { slot, incarnation },
        });
    }

    /// Stops a child by command, so that it stays down. Replies to the caller once it has exited.
    pub(super) fn terminate_live(&mut self, slot: ChildSlot, caller: CallerId) {
        self.request_stop(slot);
        if let ChildState::Stopping(stopping) = &mut self.child_mut(slot).state {
            stopping.after = stopping.after.max(PostStopAction::StayDown);
            stopping.callers.push(caller);
        }
    }

    pub(super) fn on_stop_timer(&mut self, slot: ChildSlot) {
        let kill_wait = self.spec.kill_wait;
        let ChildState::Stopping(stopping) = &mut self.child_mut(slot).state else {
            return;
        };
        stopping.timer = None;
        let incarnation = stopping.incarnation;
        let stage = stopping.stage;
        match stage {
            StopStage::Requested => {
                stopping.stage = StopStage::Killed;
                self.push_stop(slot, incarnation, StopStage::Killed);
                let timer = self.arm_timer(kill_wait);
                self.timers.insert(timer, slot);
                if let ChildState::Stopping(stopping) = &mut self.child_mut(slot).state {
                    stopping.timer = Some(timer);
                }
            }
            StopStage::Killed => {
                let ChildSpec { id, kind, .. } = self.child(slot).spec.clone();
                self.out
                    .push(SupervisorAction::Event(SupervisorEvent::ChildOrphaned {
                        id,
                        kind,
                    }));
                self.finish_stop(slot, Exit::Killed);
            }
        }
    }

    /// Completes the stop of a child. The exit is never treated as a failure, because it was requested.
    pub(super) fn finish_stop(&mut self, slot: ChildSlot, exit: Exit) {
        let state = std::mem::replace(
            &mut self.child_mut(slot).state,
            ChildState::Down(DownReason::AwaitingStart),
        );
        let ChildState::Stopping(stopping) = state else {
            return;
        };
        if let Some(timer) = stopping.timer {
            self.cancel_timer(timer);
        }
        let temporary = self.child(slot).spec.restart == Restart::Temporary;
        if !self.is_ending()
            && stopping.after != PostStopAction::Remove
            && (temporary || stopping.after == PostStopAction::StayDown)
        {
            self.emit_child_ended(slot, exit);
        }
        match stopping.after {
            PostStopAction::Remove => self.remove(slot),
            PostStopAction::StayDown => self.mark_down(slot, DownReason::Terminated),
            PostStopAction::Wait if self.is_ending() => self.mark_down(slot, DownReason::Ended),
            PostStopAction::Wait => self.mark_down(slot, DownReason::AwaitingStart),
        }
        for caller in stopping.callers {
            self.reply(caller, Ok(()));
        }
        self.advance();
    }

    fn abandon_start(&mut self, origin: StartReason) -> PostStopAction {
        self.starting -= 1;
        if let Some(caller) = origin.caller() {
            let error = if self.is_ending() {
                CommandError::Stopping
            } else {
                CommandError::Terminated
            };
            self.reply(caller, Err(error));
        }
        match origin {
            StartReason::Added(_) => PostStopAction::Remove,
            StartReason::Sequence | StartReason::Retry | StartReason::Restarted(_) => PostStopAction::Wait,
        }
    }
}
