//! Handles the starts and exits of children, which may lead to a restart, a group restart or shutdown.

use std::collections::VecDeque;
use std::time::Duration;

use super::machine::Machine;
use super::state::{Ending, Goal, Origin, Phase, Rest, Sequence, State};
use super::{Cause, CommandError, Escalation, Exit, Incarnation, Outcome, Output, Slot, SupervisorEvent};
use crate::child_spec::{AutoShutdown, ChildSpec, Restart, StopOrder, Strategy};

impl<P: Clone> Machine<P> {
    /// Starts a child now, or as soon as fewer siblings are starting.
    pub(super) fn launch(&mut self, slot: Slot, origin: Origin) {
        if self.starting < self.spec.starts_max.max(1) {
            self.start(slot, origin);
        } else {
            self.child_mut(slot).state = State::Queued(origin);
            self.queue.push_back(slot);
        }
    }

    pub(super) fn start(&mut self, slot: Slot, origin: Origin) {
        let incarnation = Incarnation(self.fresh_id());
        let child = self.child_mut(slot);
        child.state = State::Starting { incarnation, origin };
        let payload = child.payload.clone();
        self.starting += 1;
        self.out.push(Output::Start {
            slot,
            incarnation,
            payload,
        });
    }

    /// Releases the slot of a finished start, successful or not, and starts queued children.
    pub(super) fn end_start(&mut self) {
        self.starting -= 1;
        while self.starting < self.spec.starts_max.max(1)
            && let Some(slot) = self.queue.pop_front()
        {
            if let Some(State::Queued(origin)) = self.children.get(&slot).map(|child| &child.state) {
                let origin = *origin;
                self.start(slot, origin);
            }
        }
    }

    pub(super) fn on_started(&mut self, slot: Slot, incarnation: Incarnation) {
        match self.current(slot, incarnation) {
            Some(State::Starting { origin, .. }) => {
                self.child_mut(slot).state = State::Running {
                    incarnation,
                    since: self.cx.now,
                };
                self.end_start();
                if let Some(caller) = origin.caller() {
                    self.reply(caller, Ok(()));
                }
                self.advance();
            }
            // The child started before the cancellation reached it, so stop it normally.
            Some(State::Stopping(stopping)) => self.push_stop(slot, incarnation, stopping.stage),
            Some(_) | None => {}
        }
    }

    pub(super) fn on_start_failed(&mut self, slot: Slot, incarnation: Incarnation, error: String) {
        match self.current(slot, incarnation) {
            Some(State::Starting { origin, .. }) => {
                self.end_start();
                self.judge_failed_start(slot, origin, error);
            }
            Some(State::Stopping(_)) => self.finish_stop(slot, Exit::Shutdown),
            Some(_) | None => {}
        }
    }

    pub(super) fn on_exited(&mut self, slot: Slot, incarnation: Incarnation, exit: Exit) {
        match self.current(slot, incarnation) {
            Some(State::Running { since, .. }) => {
                if self.cx.now.saturating_sub(since) >= self.spec.intensity.period {
                    self.child_mut(slot).attempts = 0;
                }
                self.on_running_exited(slot, exit);
            }
            Some(State::Stopping(_)) => self.finish_stop(slot, exit),
            Some(State::Starting { .. }) => self.on_start_failed(slot, incarnation, exit.to_string()),
            Some(State::Down(_) | State::Queued(_) | State::Backoff { .. }) | None => {}
        }
    }

    /// Applies the restart policy to a child that exited without being asked to stop.
    pub(super) fn judge(&mut self, slot: Slot, exit: Exit) {
        match self.child(slot).spec.restart {
            Restart::Permanent => self.restart(slot, Cause::Exited(exit)),
            Restart::Transient if exit.is_abnormal() => self.restart(slot, Cause::Exited(exit)),
            Restart::Transient | Restart::Temporary => {
                self.tell_ended(slot, exit);
                self.leave_down(slot, Rest::Ended);
            }
        }
    }

    /// Restarts a child and its group, or escalates if that would exceed the restart intensity.
    pub(super) fn restart(&mut self, slot: Slot, cause: Cause) {
        let ChildSpec { id, kind, .. } = self.child(slot).spec.clone();
        if !self.restarts.admit(self.cx.now, self.spec.intensity) {
            let supervisor = self.spec.name.clone();
            let intensity = self.spec.intensity;
            return self.end(Outcome::Escalated(Escalation {
                supervisor,
                child: id,
                cause,
                intensity,
            }));
        }
        let child = self.child_mut(slot);
        child.attempts = child.attempts.saturating_add(1);
        let attempts = child.attempts;
        let delay = self.draw_delay(attempts);
        self.out.push(Output::Event(SupervisorEvent::ChildRestarting {
            id,
            kind,
            cause,
            delay,
        }));
        match self.spec.strategy {
            Strategy::OneForOne if delay.is_zero() => self.launch(slot, Origin::Retry),
            Strategy::OneForOne => {
                let timer = self.arm(delay);
                self.timers.insert(timer, slot);
                self.child_mut(slot).state = State::Backoff { timer };
            }
            Strategy::OneForAll | Strategy::RestForOne => self.regroup(slot, delay),
        }
    }

    fn on_running_exited(&mut self, slot: Slot, exit: Exit) {
        if matches!(self.phase, Phase::Ending(_)) {
            self.put_down(slot, Rest::Ended);
            self.advance();
        } else if self.is_to_be_stopped(slot) {
            // Its group is already restarting, so it needs no stop and the exit does not count as another failure.
            if self.child(slot).spec.restart == Restart::Temporary {
                self.tell_ended(slot, exit);
            }
            self.put_down(slot, Rest::Waiting);
            self.advance();
        } else {
            self.child_mut(slot).state = State::Down(Rest::Fallen);
            self.fallen.push_back((slot, exit));
            self.settle();
        }
    }

    fn judge_failed_start(&mut self, slot: Slot, origin: Origin, error: String) {
        match origin {
            Origin::Sequence => return self.on_sequence_start_failed(slot, error),
            Origin::Retry => {
                self.child_mut(slot).state = State::Down(Rest::Waiting);
                self.restart(slot, Cause::StartFailed(error));
            }
            Origin::Added(caller) => {
                self.remove(slot);
                self.reply(caller, Err(CommandError::StartFailed(error)));
            }
            Origin::Asked(caller) => {
                self.put_down(slot, Rest::Held);
                self.reply(caller, Err(CommandError::StartFailed(error)));
            }
        }
        self.advance();
    }

    /// Marks a child as down for good, which may trigger an automatic shutdown.
    fn leave_down(&mut self, slot: Slot, rest: Rest) {
        let ChildSpec { id, significant, .. } = self.child(slot).spec.clone();
        self.put_down(slot, rest);
        let ends = significant
            && match self.spec.auto_shutdown {
                AutoShutdown::Never => false,
                AutoShutdown::AnySignificant => true,
                AutoShutdown::AllSignificant => !self.has_active_significant(),
            };
        if ends {
            self.end(Outcome::AutoShutdown { child: id });
        }
    }

    fn has_active_significant(&self) -> bool {
        self.children.values().any(|child| {
            let down = matches!(child.state, State::Down(Rest::Ended | Rest::Held));
            child.spec.significant && !down
        })
    }

    /// Returns a backoff with full jitter: uniformly random between zero and this attempt's limit.
    fn draw_delay(&mut self, attempt: u32) -> Duration {
        let backoff = self.spec.backoff;
        let doublings = attempt.saturating_sub(1).min(31);
        let bound = backoff.first.saturating_mul(1 << doublings).min(backoff.cap);
        let nanos = u64::try_from(bound.as_nanos()).unwrap_or(u64::MAX);
        if nanos == 0 {
            return Duration::ZERO;
        }
        // Advance the seed, because one step may need several random numbers.
        let mut random = fastrand::Rng::with_seed(self.cx.random);
        self.cx.random = random.u64(..);
        Duration::from_nanos(random.u64(0..=nanos))
    }
}

impl<P: Clone> Machine<P> {
    pub(super) fn begin_sequence(&mut self, sequence: Sequence) {
        self.cancel_pause();
        self.phase = Phase::Sequence(sequence);
        self.advance();
    }

    /// Stops a child's group, waits for `delay`, and starts the group again.
    pub(super) fn regroup(&mut self, slot: Slot, delay: Duration) {
        // A pending retry or paused restart covers only this child or later ones, so this sequence supersedes it.
        self.retry = None;
        let mut sequence = Sequence::start(Goal::Regroup, VecDeque::new());
        sequence.delay = delay;
        for member in self.group_of(slot) {
            if self.is_live(member) {
                sequence.stops.push(member);
            }
            match (self.child(member).spec.restart, self.rest(member)) {
                (Restart::Temporary, Some(Rest::Fallen)) => self.absorb_temporary(member),
                (Restart::Temporary, _) | (_, Some(Rest::Held)) => {}
                (_, Some(Rest::Ended | Rest::Waiting | Rest::Fallen)) => {
                    self.forget_fall(member);
                    self.child_mut(member).state = State::Down(Rest::Waiting);
                    sequence.starts.push_back(member);
                }
                (_, None) => sequence.starts.push_back(member),
            }
        }
        self.begin_sequence(sequence);
    }

    /// Continues the current phase.
    pub(super) fn advance(&mut self) {
        match self.phase {
            Phase::Sequence(_) => self.advance_sequence(),
            Phase::Ending(_) => self.advance_ending(),
            Phase::Idle => self.settle(),
            Phase::New | Phase::Ended => {}
        }
    }

    /// Whether the current sequence has yet to stop this child.
    pub(super) fn is_to_be_stopped(&self, slot: Slot) -> bool {
        matches!(&self.phase, Phase::Sequence(sequence) if sequence.stops.contains(&slot))
    }

    /// Whether exits and retries must wait, because a sequence is active and not merely waiting for its delay.
    pub(super) fn is_occupied(&self) -> bool {
        matches!(&self.phase, Phase::Sequence(sequence) if sequence.pause.is_none())
    }

    /// Handles a failed start within a sequence.
    pub(super) fn on_sequence_start_failed(&mut self, slot: Slot, error: String) {
        let Phase::Sequence(sequence) = &self.phase else {
            return;
        };
        match sequence.goal {
            Goal::Init => {
                let child = self.child(slot).spec.id.clone();
                self.put_down(slot, Rest::Ended);
                self.end(Outcome::InitFailed { child, error });
            }
            Goal::Regroup | Goal::Single(_) => {
                self.put_down(slot, Rest::Waiting);
                self.retry = Some((slot, error));
                self.phase = Phase::Idle;
                self.settle();
            }
        }
    }

    /// Handles the work that waited for a sequence: first exits in order, then the retry, then commands.
    pub(super) fn settle(&mut self) {
        while !self.is_occupied() && !self.is_ending() {
            if let Some((slot, exit)) = self.fallen.pop_front() {
                self.judge(slot, exit);
                continue;
            }
            if !matches!(self.phase, Phase::Idle) {
                return;
            }
            if let Some((slot, error)) = self.retry.take() {
                self.retry_group(slot, error);
                continue;
            }
            match self.deferred.pop_front() {
                Some(deferred) => self.on_command(deferred.caller, deferred.command),
                None => return,
            }
        }
    }

    /// Stops all children, then exits. If this is called again, the first outcome wins.
    pub(super) fn end(&mut self, outcome: Outcome) {
        if self.is_ending() {
            return;
        }
        self.cancel_pause();
        self.fallen.clear();
        self.retry = None;
        self.queue.clear();
        for deferred in std::mem::take(&mut self.deferred) {
            self.reply(deferred.caller, Err(CommandError::Stopping));
        }
        for slot in self.children.keys().copied().collect::<Vec<_>>() {
            match self.child(slot).state {
                State::Backoff { timer } => self.disarm(timer),
                State::Queued(origin) => {
                    if let Some(caller) = origin.caller() {
                        self.reply(caller, Err(CommandError::Stopping));
                    }
                }
                State::Down(Rest::Waiting | Rest::Fallen) => {}
                State::Down(_) | State::Starting { .. } | State::Running { .. } | State::Stopping(_) => {
                    continue;
                }
            }
            self.put_down(slot, Rest::Ended);
        }
        self.phase = Phase::Ending(Ending {
            outcome,
            stops: self.live_slots(),
        });
        self.advance();
    }

    fn advance_sequence(&mut self) {
        if !self.stop_youngest() {
            return;
        }
        let Phase::Sequence(sequence) = &mut self.phase else {
            return;
        };
        if sequence.pause.is_some() {
            return;
        }
        let delay = std::mem::take(&mut sequence.delay);
        if !delay.is_zero() {
            let timer = self.arm(delay);
            if let Phase::Sequence(sequence) = &mut self.phase {
                sequence.pause = Some(timer);
            }
            self.settle();
            return;
        }
        self.start_oldest();
    }

    fn start_oldest(&mut self) {
        while let Phase::Sequence(sequence) = &mut self.phase {
            let Some(&slot) = sequence.starts.front() else {
                return self.finish_sequence();
            };
            let origin = match sequence.goal {
                Goal::Init | Goal::Regroup => Origin::Sequence,
                Goal::Single(origin) => origin,
            };
            if self.rest(slot) == Some(Rest::Waiting) {
                return self.start(slot, origin);
            }
            if self
                .children
                .get(&slot)
                .is_some_and(|child| matches!(child.state, State::Starting { .. }))
            {
                return;
            }
            // The child has started, or was terminated by command while it waited.
            if let Phase::Sequence(sequence) = &mut self.phase {
                sequence.starts.pop_front();
            }
        }
    }

    fn finish_sequence(&mut self) {
        if self.is_starting() {
            self.out.push(Output::Ready);
        }
        self.phase = Phase::Idle;
        self.settle();
    }

    /// Stops the last child in the stop list that is still alive. Returns `true` if none is left.
    fn stop_youngest(&mut self) -> bool {
        loop {
            let (Phase::Sequence(Sequence { stops, .. }) | Phase::Ending(Ending { stops, .. })) =
                &mut self.phase
            else {
                return true;
            };
            let Some(&slot) = stops.last() else { return true };
            if self.is_live(slot) {
                self.ask_to_stop(slot);
                return false;
            }
            if let Phase::Sequence(Sequence { stops, .. }) | Phase::Ending(Ending { stops, .. }) =
                &mut self.phase
            {
                stops.pop();
            }
        }
    }

    fn advance_ending(&mut self) {
        if self.spec.stop_order == StopOrder::Together {
            for slot in self.live_slots() {
                self.ask_to_stop(slot);
            }
        }
        if !self.stop_youngest() {
            return;
        }
        if let Phase::Ending(ending) = std::mem::replace(&mut self.phase, Phase::Ended) {
            self.out.push(Output::Stopped {
                outcome: ending.outcome,
            });
        }
    }

    fn retry_group(&mut self, slot: Slot, error: String) {
        let waits = |member: &Slot| self.rest(*member) == Some(Rest::Waiting);
        if let Some(first) = self.group_of(slot).into_iter().find(waits) {
            // The child itself may have been terminated meanwhile, but the later children must still be started.
            let culprit = if self.children.contains_key(&slot) {
                slot
            } else {
                first
            };
            self.restart(culprit, Cause::StartFailed(error));
        }
    }

    fn absorb_temporary(&mut self, slot: Slot) {
        let noted = self.forget_fall(slot);
        self.tell_ended(slot, noted.unwrap_or(Exit::Shutdown));
        self.remove(slot);
    }

    /// Removes and returns a child's pending exit, which a later decision has superseded.
    pub(super) fn forget_fall(&mut self, slot: Slot) -> Option<Exit> {
        let at = self.fallen.iter().position(|(fallen, _)| *fallen == slot)?;
        self.fallen.remove(at).map(|(_, exit)| exit)
    }

    fn cancel_pause(&mut self) {
        if let Phase::Sequence(sequence) = &mut self.phase
            && let Some(timer) = sequence.pause.take()
        {
            self.disarm(timer);
        }
    }
}
