//! The supervisor state machine: its state, its entry point, commands, and the stopping of children.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use super::state::{Child, Deferred, Goal, Origin, Phase, Rest, Sequence, Stage, State, Stopping, Then};
use super::window::Restarts;
use super::{
    CallerId, ChildCounts, ChildReport, Command, CommandError, Cx, Exit, Incarnation, Input, Outcome, Output,
    Slot, SupervisorEvent, TimerId,
};
use crate::child_spec::{
    ChildId, ChildKind, ChildSpec, Restart, Shutdown, SpecError, Strategy, SupervisorSpec,
};

/// The state machine of one supervisor. See the parent module for its semantics.
#[derive(Debug, Clone)]
pub struct Machine<P> {
    pub(super) spec: SupervisorSpec,
    /// In start order, because slots increase.
    pub(super) children: BTreeMap<Slot, Child<P>>,
    pub(super) ids: BTreeMap<ChildId, Slot>,
    pub(super) phase: Phase,
    pub(super) restarts: Restarts,
    /// Exits to handle once the current sequence has finished.
    pub(super) fallen: VecDeque<(Slot, Exit)>,
    /// The child that failed to start during a group restart, with its error.
    pub(super) retry: Option<(Slot, String)>,
    /// Commands to handle once the current sequence has finished.
    pub(super) deferred: VecDeque<Deferred<P>>,
    /// Children in the `Queued` state, oldest first. Terminated ones are skipped when dequeued.
    pub(super) queue: VecDeque<Slot>,
    /// The number of children in the `Starting` state.
    pub(super) starting: usize,
    /// The child that each timer belongs to.
    pub(super) timers: BTreeMap<TimerId, Slot>,
    pub(super) cx: Cx,
    last_id: u64,
    pub(super) out: Vec<Output<P>>,
}

impl<P: Clone> Machine<P> {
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
            phase: Phase::New,
            restarts: Restarts::default(),
            fallen: VecDeque::new(),
            retry: None,
            deferred: VecDeque::new(),
            queue: VecDeque::new(),
            starting: 0,
            timers: BTreeMap::new(),
            cx: Cx {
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
            machine.insert(child, payload, Rest::Waiting);
        }
        Ok(machine)
    }

    /// Handles one input, and appends the resulting actions to `out`. Inputs about earlier incarnations of a child are
    /// ignored.
    pub fn step(&mut self, cx: Cx, input: Input<P>, out: &mut Vec<Output<P>>) {
        self.cx = cx;
        match input {
            Input::Begin => self.begin(),
            Input::ChildStarted { slot, incarnation } => self.on_started(slot, incarnation),
            Input::ChildStartFailed {
                slot,
                incarnation,
                error,
            } => {
                self.on_start_failed(slot, incarnation, error);
            }
            Input::ChildExited {
                slot,
                incarnation,
                exit,
            } => self.on_exited(slot, incarnation, exit),
            Input::TimerFired { timer } => self.on_timer(timer),
            Input::Command { caller, command } => self.on_command(caller, command),
            Input::Stop { reason } => self.end(Outcome::Stopped { reason }),
        }
        out.append(&mut self.out);
    }

    pub fn spec(&self) -> &SupervisorSpec {
        &self.spec
    }

    /// Whether the static children are still being started for the first time.
    pub fn is_starting(&self) -> bool {
        match &self.phase {
            Phase::New => true,
            Phase::Sequence(sequence) => sequence.goal == Goal::Init,
            Phase::Idle | Phase::Ending(_) | Phase::Ended => false,
        }
    }

    /// Whether the machine has produced its last action.
    pub fn is_ended(&self) -> bool {
        matches!(self.phase, Phase::Ended)
    }

    /// Whether the supervisor is shutting down or has shut down.
    pub fn is_ending(&self) -> bool {
        matches!(self.phase, Phase::Ending(_) | Phase::Ended)
    }

    /// Returns a child's spec, for logs and metrics.
    pub fn child_spec(&self, slot: Slot) -> Option<&ChildSpec> {
        self.children.get(&slot).map(|child| &child.spec)
    }

    /// Lists all children in start order.
    pub fn which_children(&self) -> Vec<ChildReport> {
        let report = |(&slot, child): (&Slot, &Child<P>)| ChildReport {
            id: child.spec.id.clone(),
            slot,
            kind: child.spec.kind,
            status: child.state.status(),
        };
        self.children.iter().map(report).collect()
    }

    /// Counts the children.
    pub fn count_children(&self) -> ChildCounts {
        let mut counts = ChildCounts::default();
        for child in self.children.values() {
            counts.specs += 1;
            counts.active += usize::from(matches!(child.state, State::Running { .. }));
            match child.spec.kind {
                ChildKind::Supervisor => counts.supervisors += 1,
                ChildKind::Worker => counts.workers += 1,
            }
        }
        counts
    }

    /// Checks the internal invariants, and describes the first violation.
    pub fn check(&self) -> Result<(), &'static str> {
        let starting = |child: &&Child<P>| matches!(child.state, State::Starting { .. });
        if self.children.values().filter(starting).count() != self.starting {
            return Err("the count of starting children is wrong");
        }
        let named = |(slot, child): (&Slot, &Child<P>)| self.ids.get(&child.spec.id) == Some(slot);
        if self.ids.len() != self.children.len() || !self.children.iter().all(named) {
            return Err("the index of ids is wrong");
        }
        let live = self
            .children
            .values()
            .any(|child| child.state.incarnation().is_some());
        if self.is_ended() && (live || !self.timers.is_empty()) {
            return Err("it has ended before its children");
        }
        let waiting = |child: &Child<P>| matches!(child.state, State::Down(Rest::Waiting | Rest::Fallen));
        if matches!(self.phase, Phase::Idle) && self.children.values().any(waiting) {
            return Err("a child waits for nothing");
        }
        Ok(())
    }

    fn begin(&mut self) {
        if matches!(self.phase, Phase::New) {
            let starts = self.children.keys().copied().collect();
            self.begin_sequence(Sequence::start(Goal::Init, starts));
        }
    }

    fn on_timer(&mut self, timer: TimerId) {
        if let Phase::Sequence(sequence) = &mut self.phase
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
            State::Backoff { .. } => self.launch(slot, Origin::Retry),
            State::Stopping(_) => self.on_stop_timer(slot),
            State::Down(_) | State::Queued(_) | State::Starting { .. } | State::Running { .. } => {}
        }
    }

    pub(super) fn insert(&mut self, spec: ChildSpec, payload: P, rest: Rest) -> Slot {
        let slot = Slot(self.fresh_id());
        self.ids.insert(spec.id.clone(), slot);
        self.children.insert(
            slot,
            Child {
                spec,
                payload,
                state: State::Down(rest),
                attempts: 0,
            },
        );
        slot
    }

    pub(super) fn remove(&mut self, slot: Slot) {
        if let Some(child) = self.children.remove(&slot) {
            self.ids.remove(&child.spec.id);
        }
    }

    pub(super) fn child(&self, slot: Slot) -> &Child<P> {
        self.children.get(&slot).expect("slots in use name a child")
    }

    pub(super) fn child_mut(&mut self, slot: Slot) -> &mut Child<P> {
        self.children.get_mut(&slot).expect("slots in use name a child")
    }

    /// Returns a child's state if `incarnation` is its current one.
    pub(super) fn current(&self, slot: Slot, incarnation: Incarnation) -> Option<State> {
        let state = &self.children.get(&slot)?.state;
        (state.incarnation() == Some(incarnation)).then(|| state.clone())
    }

    pub(super) fn is_live(&self, slot: Slot) -> bool {
        self.children
            .get(&slot)
            .is_some_and(|child| child.state.incarnation().is_some())
    }

    pub(super) fn rest(&self, slot: Slot) -> Option<Rest> {
        match self.children.get(&slot)?.state {
            State::Down(rest) => Some(rest),
            State::Queued(_)
            | State::Starting { .. }
            | State::Running { .. }
            | State::Backoff { .. }
            | State::Stopping(_) => None,
        }
    }

    /// Marks a child as down. A temporary child is removed instead, because it never restarts.
    pub(super) fn put_down(&mut self, slot: Slot, rest: Rest) {
        match self.child(slot).spec.restart {
            Restart::Temporary => self.remove(slot),
            Restart::Permanent | Restart::Transient => self.child_mut(slot).state = State::Down(rest),
        }
    }

    pub(super) fn live_slots(&self) -> Vec<Slot> {
        let live = |(&slot, child): (&Slot, &Child<P>)| child.state.incarnation().map(|_| slot);
        self.children.iter().filter_map(live).collect()
    }

    /// Returns the children that restart together with this one, including itself, in start order.
    pub(super) fn group_of(&self, slot: Slot) -> Vec<Slot> {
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

    pub(super) fn arm(&mut self, after: Duration) -> TimerId {
        let timer = TimerId(self.fresh_id());
        self.out.push(Output::ArmTimer { timer, after });
        timer
    }

    pub(super) fn disarm(&mut self, timer: TimerId) {
        self.timers.remove(&timer);
        self.out.push(Output::CancelTimer { timer });
    }

    pub(super) fn reply(&mut self, caller: CallerId, answer: Result<(), CommandError>) {
        self.out.push(Output::Reply { caller, answer });
    }

    pub(super) fn tell_ended(&mut self, slot: Slot, exit: Exit) {
        let ChildSpec { id, kind, .. } = self.child(slot).spec.clone();
        self.out
            .push(Output::Event(SupervisorEvent::ChildEnded { id, kind, exit }));
    }
}

/// Maximum number of commands that wait for a sequence to finish.
pub(super) const DEFERRED_MAX: usize = 64;

impl<P: Clone> Machine<P> {
    pub(super) fn on_command(&mut self, caller: CallerId, command: Command<P>) {
        if self.is_ending() {
            return self.reply(caller, Err(CommandError::Stopping));
        }
        // Starts wait for the current sequence, because they may depend on the children that it starts. Stops never
        // wait.
        let starts = matches!(command, Command::Add { .. } | Command::Restart { .. });
        if starts && !matches!(self.phase, Phase::Idle) {
            return self.defer(Deferred { caller, command });
        }
        let refused = match command {
            Command::Add { spec, payload } => self.add(caller, spec, payload),
            Command::Terminate { id } => self.find(&id).map(|slot| self.terminate(slot, caller)),
            Command::Restart { id } => self
                .find(&id)
                .and_then(|slot| self.restart_by_command(slot, caller)),
            Command::Delete { id } => self.find(&id).and_then(|slot| self.delete(slot, caller)),
        };
        if let Err(error) = refused {
            self.reply(caller, Err(error));
        }
    }

    fn add(&mut self, caller: CallerId, spec: ChildSpec, payload: P) -> Result<(), CommandError> {
        self.spec.check(&spec)?;
        if let Some(&slot) = self.ids.get(&spec.id) {
            let down = matches!(self.rest(slot), Some(Rest::Ended | Rest::Held));
            return Err(if down {
                CommandError::AlreadyPresent
            } else {
                CommandError::AlreadyStarted
            });
        }
        if self.children.len() >= self.spec.children_max {
            return Err(CommandError::Full);
        }
        let slot = self.insert(spec, payload, Rest::Waiting);
        self.start_by_command(slot, Origin::Added(caller));
        Ok(())
    }

    fn restart_by_command(&mut self, slot: Slot, caller: CallerId) -> Result<(), CommandError> {
        self.down_by_choice(slot)?;
        let child = self.child_mut(slot);
        child.state = State::Down(Rest::Waiting);
        child.attempts = 0;
        self.start_by_command(slot, Origin::Asked(caller));
        Ok(())
    }

    fn delete(&mut self, slot: Slot, caller: CallerId) -> Result<(), CommandError> {
        self.down_by_choice(slot)?;
        self.remove(slot);
        self.reply(caller, Ok(()));
        Ok(())
    }

    /// Starts a child concurrently with its siblings under `OneForOne`, and in a sequence otherwise, because order then
    /// matters.
    fn start_by_command(&mut self, slot: Slot, origin: Origin) {
        match self.spec.strategy {
            Strategy::OneForOne => self.launch(slot, origin),
            Strategy::OneForAll | Strategy::RestForOne => {
                self.begin_sequence(Sequence::start(Goal::Single(origin), VecDeque::from([slot])));
            }
        }
    }

    fn terminate(&mut self, slot: Slot, caller: CallerId) {
        match self.child(slot).state {
            State::Starting { .. } | State::Running { .. } | State::Stopping(_) => {
                self.terminate_live(slot, caller);
                return;
            }
            State::Backoff { timer } => {
                self.disarm(timer);
                self.put_down(slot, Rest::Held);
            }
            State::Queued(origin) => {
                if let Some(waiting) = origin.caller() {
                    self.reply(waiting, Err(CommandError::Terminated));
                }
                match origin {
                    Origin::Added(_) => self.remove(slot),
                    Origin::Sequence | Origin::Retry | Origin::Asked(_) => self.put_down(slot, Rest::Held),
                }
            }
            State::Down(_) => {
                self.forget_fall(slot);
                self.put_down(slot, Rest::Held);
            }
        }
        self.reply(caller, Ok(()));
        self.advance();
    }

    fn find(&self, id: &ChildId) -> Result<Slot, CommandError> {
        self.ids.get(id).copied().ok_or(CommandError::NotFound)
    }

    /// Fails unless the child is down and no start is pending.
    fn down_by_choice(&self, slot: Slot) -> Result<(), CommandError> {
        match self.child(slot).state {
            State::Down(Rest::Ended | Rest::Held) => Ok(()),
            State::Down(Rest::Waiting | Rest::Fallen) | State::Backoff { .. } => {
                Err(CommandError::Restarting)
            }
            State::Queued(_) | State::Starting { .. } | State::Running { .. } | State::Stopping(_) => {
                Err(CommandError::Running)
            }
        }
    }

    fn defer(&mut self, deferred: Deferred<P>) {
        if self.deferred.len() < DEFERRED_MAX {
            self.deferred.push_back(deferred);
        } else {
            self.reply(deferred.caller, Err(CommandError::Busy));
        }
    }
}

impl<P: Clone> Machine<P> {
    /// Starts stopping a live child. Does nothing if it is already stopping.
    pub(super) fn ask_to_stop(&mut self, slot: Slot) {
        let (incarnation, then) = match self.child(slot).state {
            State::Running { incarnation, .. } => (incarnation, Then::Wait),
            State::Starting { incarnation, origin } => (incarnation, self.abandon_start(origin)),
            State::Down(_) | State::Queued(_) | State::Backoff { .. } | State::Stopping(_) => return,
        };
        let (stage, patience) = match self.child(slot).spec.shutdown {
            Shutdown::Brutal => (Stage::Killed, Some(self.spec.kill_wait)),
            Shutdown::Within(patience) => (Stage::Asked, Some(patience)),
            Shutdown::Infinity => (Stage::Asked, None),
        };
        self.push_stop(slot, incarnation, stage);
        let timer = patience.map(|patience| self.arm(patience));
        if let Some(timer) = timer {
            self.timers.insert(timer, slot);
        }
        let stopping = Stopping {
            incarnation,
            stage,
            timer,
            then,
            callers: Vec::new(),
        };
        self.child_mut(slot).state = State::Stopping(stopping);
    }

    pub(super) fn push_stop(&mut self, slot: Slot, incarnation: Incarnation, stage: Stage) {
        self.out.push(match stage {
            Stage::Asked => Output::Stop { slot, incarnation },
            Stage::Killed => Output::Kill { slot, incarnation },
        });
    }

    /// Stops a child by command, so that it stays down. Replies to the caller once it has exited.
    pub(super) fn terminate_live(&mut self, slot: Slot, caller: CallerId) {
        self.ask_to_stop(slot);
        if let State::Stopping(stopping) = &mut self.child_mut(slot).state {
            stopping.then = stopping.then.max(Then::Hold);
            stopping.callers.push(caller);
        }
    }

    pub(super) fn on_stop_timer(&mut self, slot: Slot) {
        let kill_wait = self.spec.kill_wait;
        let State::Stopping(stopping) = &mut self.child_mut(slot).state else {
            return;
        };
        stopping.timer = None;
        let incarnation = stopping.incarnation;
        let stage = stopping.stage;
        match stage {
            Stage::Asked => {
                stopping.stage = Stage::Killed;
                self.push_stop(slot, incarnation, Stage::Killed);
                let timer = self.arm(kill_wait);
                self.timers.insert(timer, slot);
                if let State::Stopping(stopping) = &mut self.child_mut(slot).state {
                    stopping.timer = Some(timer);
                }
            }
            Stage::Killed => {
                let ChildSpec { id, kind, .. } = self.child(slot).spec.clone();
                self.out
                    .push(Output::Event(SupervisorEvent::ChildOrphaned { id, kind }));
                self.finish_stop(slot, Exit::Killed);
            }
        }
    }

    /// Completes the stop of a child. The exit is never treated as a failure, because it was requested.
    pub(super) fn finish_stop(&mut self, slot: Slot, exit: Exit) {
        let state = std::mem::replace(&mut self.child_mut(slot).state, State::Down(Rest::Waiting));
        let State::Stopping(stopping) = state else { return };
        if let Some(timer) = stopping.timer {
            self.disarm(timer);
        }
        let temporary = self.child(slot).spec.restart == Restart::Temporary;
        if !self.is_ending() && stopping.then != Then::Forget && (temporary || stopping.then == Then::Hold) {
            self.tell_ended(slot, exit);
        }
        match stopping.then {
            Then::Forget => self.remove(slot),
            Then::Hold => self.put_down(slot, Rest::Held),
            Then::Wait if self.is_ending() => self.put_down(slot, Rest::Ended),
            Then::Wait => self.put_down(slot, Rest::Waiting),
        }
        for caller in stopping.callers {
            self.reply(caller, Ok(()));
        }
        self.advance();
    }

    fn abandon_start(&mut self, origin: Origin) -> Then {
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
            Origin::Added(_) => Then::Forget,
            Origin::Sequence | Origin::Retry | Origin::Asked(_) => Then::Wait,
        }
    }
}
