//! Handles the starts and exits of children, which may lead to a restart, a group restart or shutdown.

use std::collections::VecDeque;
use std::time::Duration;

use super::machine::SupervisorMachine;
use super::state::{
    ChildState, DownReason, PendingShutdown, Sequence, SequenceGoal, StartReason, SupervisorPhase,
};
use super::{
    ChildSlot, CommandError, Escalation, Exit, Incarnation, RestartCause, SupervisorAction, SupervisorEvent,
    SupervisorOutcome,
};
use crate::child_spec::{AutoShutdown, ChildSpec, Restart, StopOrder, Strategy};

impl<P: Clone> SupervisorMachine<P> {
    /// Starts a child now, or queues it if `starts_max` siblings are already starting.
    pub(super) fn start_or_queue(&mut self, slot: ChildSlot, origin: StartReason) {
        if self.starting < self.spec.starts_max.max(1) {
            self.start(slot, origin);
        } else {
            self.child_mut(slot).state = ChildState::Queued(origin);
            self.queue.push_back(slot);
        }
    }

    pub(super) fn start(&mut self, slot: ChildSlot, origin: StartReason) {
        let incarnation = Incarnation(self.fresh_id());
        let child = self.child_mut(slot);
        child.state = ChildState::Starting { incarnation, origin };
        let payload = child.payload.clone();
        self.starting += 1;
        self.out.push(SupervisorAction::Start {
            slot,
            incarnation,
            payload,
        });
    }

    /// Records that a start has finished, successfully or not, and starts as many queued children as `starts_max` allows.
    pub(super) fn finish_start(&mut self) {
        self.starting -= 1;
        while self.starting < self.spec.starts_max.max(1)
            && let Some(slot) = self.queue.pop_front()
        {
            if let Some(ChildState::Queued(origin)) = self.children.get(&slot).map(|child| &child.state) {
                let origin = *origin;
                self.start(slot, origin);
            }
        }
    }

    pub(super) fn on_started(&mut self, slot: ChildSlot, incarnation: Incarnation) {
        match self.current_state(slot, incarnation) {
            Some(ChildState::Starting { origin, .. }) => {
                self.child_mut(slot).state = ChildState::Running {
                    incarnation,
                    since: self.cx.now,
                };
                self.finish_start();
                if let Some(caller) = origin.caller() {
                    self.reply(caller, Ok(()));
                }
                self.advance();
            }
            // The child started before the cancellation reached it, so stop it normally.
            Some(ChildState::Stopping(stopping)) => self.push_stop(slot, incarnation, stopping.stage),
            Some(_) | None => {}
        }
    }

    pub(super) fn on_start_failed(&mut self, slot: ChildSlot, incarnation: Incarnation, error: String) {
        match self.current_state(slot, incarnation) {
            Some(ChildState::Starting { origin, .. }) => {
                self.finish_start();
                self.handle_failed_start(slot, origin, error);
            }
            Some(ChildState::Stopping(_)) => self.finish_stop(slot, Exit::Shutdown),
            Some(_) | None => {}
        }
    }

    pub(super) fn on_exited(&mut self, slot: ChildSlot, incarnation: Incarnation, exit: Exit) {
        match self.current_state(slot, incarnation) {
            Some(ChildState::Running { since, .. }) => {
                if self.cx.now.saturating_sub(since) >= self.spec.intensity.period {
                    self.child_mut(slot).attempts = 0;
                }
                self.on_running_exited(slot, exit);
            }
            Some(ChildState::Stopping(_)) => self.finish_stop(slot, exit),
            Some(ChildState::Starting { .. }) => self.on_start_failed(slot, incarnation, exit.to_string()),
            Some(ChildState::Down(_) | ChildState::Queued(_) | ChildState::Backoff { .. }) | None => {}
        }
    }

    /// Applies the restart policy to a child that exited without being asked to stop.
    pub(super) fn handle_exit(&mut self, slot: ChildSlot, exit: Exit) {
        match self.child(slot).spec.restart {
            Restart::Permanent => self.restart(slot, RestartCause::Exited(exit)),
            Restart::Transient if exit.is_abnormal() => self.restart(slot, RestartCause::Exited(exit)),
            Restart::Transient | Restart::Temporary => {
                self.emit_child_ended(slot, exit);
                self.retire(slot, DownReason::Ended);
            }
        }
    }

    /// Restarts a child and its group, or escalates if that would exceed the restart intensity.
    pub(super) fn restart(&mut self, slot: ChildSlot, cause: RestartCause) {
        let ChildSpec { id, kind, .. } = self.child(slot).spec.clone();
        if !self.restarts.try_record(self.cx.now, self.spec.intensity) {
            let supervisor = self.spec.name.clone();
            let intensity = self.spec.intensity;
            return self.shut_down(SupervisorOutcome::Escalated(Escalation {
                supervisor,
                child: id,
                cause,
                intensity,
            }));
        }
        let child = self.child_mut(slot);
        child.attempts = child.attempts.saturating_add(1);
        let attempts = child.attempts;
        let delay = self.backoff_delay(attempts);
        self.out
            .push(SupervisorAction::Event(SupervisorEvent::ChildRestarting {
                id,
                kind,
                cause,
                delay,
            }));
        match self.spec.strategy {
            Strategy::OneForOne if delay.is_zero() => self.start_or_queue(slot, StartReason::Retry),
            Strategy::OneForOne => {
                let timer = self.arm_timer(delay);
                self.timers.insert(timer, slot);
                self.child_mut(slot).state = ChildState::Backoff { timer };
            }
            Strategy::OneForAll | Strategy::RestForOne => self.restart_group(slot, delay),
        }
    }

    fn on_running_exited(&mut self, slot: ChildSlot, exit: Exit) {
        if matches!(self.phase, SupervisorPhase::Ending(_)) {
            self.mark_down(slot, DownReason::Ended);
            self.advance();
        } else if self.is_awaiting_stop(slot) {
            // Its group is already restarting, so it needs no stop and the exit does not count as another failure.
            if self.child(slot).spec.restart == Restart::Temporary {
                self.emit_child_ended(slot, exit);
            }
            self.mark_down(slot, DownReason::AwaitingStart);
            self.advance();
        } else {
            self.child_mut(slot).state = ChildState::Down(DownReason::ExitPending);
            self.pending_exits.push_back((slot, exit));
            self.handle_deferred();
        }
    }

    fn handle_failed_start(&mut self, slot: ChildSlot, origin: StartReason, error: String) {
        match origin {
            StartReason::Sequence => return self.on_sequence_start_failed(slot, error),
            StartReason::Retry => {
                self.child_mut(slot).state = ChildState::Down(DownReason::AwaitingStart);
                self.restart(slot, RestartCause::StartFailed(error));
            }
            StartReason::Added(caller) => {
                self.remove(slot);
                self.reply(caller, Err(CommandError::StartFailed(error)));
            }
            StartReason::Restarted(caller) => {
                self.mark_down(slot, DownReason::Terminated);
                self.reply(caller, Err(CommandError::StartFailed(error)));
            }
        }
        self.advance();
    }

    /// Marks a child as down for good, which may trigger an automatic shutdown.
    fn retire(&mut self, slot: ChildSlot, rest: DownReason) {
        let ChildSpec { id, significant, .. } = self.child(slot).spec.clone();
        self.mark_down(slot, rest);
        let ends = significant
            && match self.spec.auto_shutdown {
                AutoShutdown::Never => false,
                AutoShutdown::AnySignificant => true,
                AutoShutdown::AllSignificant => !self.has_active_significant(),
            };
        if ends {
            self.shut_down(SupervisorOutcome::AutoShutdown { child: id });
        }
    }

    fn has_active_significant(&self) -> bool {
        self.children.values().any(|child| {
            let down = matches!(
                child.state,
                ChildState::Down(DownReason::Ended | DownReason::Terminated)
            );
            child.spec.significant && !down
        })
    }

    /// Returns a backoff with full jitter: uniformly random between zero and this attempt's limit.
    fn backoff_delay(&mut self, attempt: u32) -> Duration {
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

impl<P: Clone> SupervisorMachine<P> {
    pub(super) fn start_sequence(&mut self, sequence: Sequence) {
        self.cancel_pause();
        self.phase = SupervisorPhase::Sequence(sequence);
        self.advance();
    }

    /// Stops a child's group, waits for `delay`, and starts the group again.
    pub(super) fn restart_group(&mut self, slot: ChildSlot, delay: Duration) {
        // Any pending retry or delayed restart covers only this child or later ones, so the new sequence
        // supersedes it.
        self.retry = None;
        let mut sequence = Sequence::new(SequenceGoal::GroupRestart, VecDeque::new());
        sequence.delay = delay;
        for member in self.restart_group_slots(slot) {
            if self.is_live(member) {
                sequence.stops.push(member);
            }
            match (self.child(member).spec.restart, self.down_reason(member)) {
                (Restart::Temporary, Some(DownReason::ExitPending)) => self.remove_exited_temporary(member),
                (Restart::Temporary, _) | (_, Some(DownReason::Terminated)) => {}
                (_, Some(DownReason::Ended | DownReason::AwaitingStart | DownReason::ExitPending)) => {
                    self.take_pending_exit(member);
                    self.child_mut(member).state = ChildState::Down(DownReason::AwaitingStart);
                    sequence.starts.push_back(member);
                }
                (_, None) => sequence.starts.push_back(member),
            }
        }
        self.start_sequence(sequence);
    }

    /// Does the next work of the current `SupervisorPhase`.
    pub(super) fn advance(&mut self) {
        match self.phase {
            SupervisorPhase::Sequence(_) => self.advance_sequence(),
            SupervisorPhase::Ending(_) => self.advance_shutdown(),
            SupervisorPhase::Idle => self.handle_deferred(),
            SupervisorPhase::New | SupervisorPhase::Ended => {}
        }
    }

    /// Whether the current `Sequence` has yet to stop this child.
    pub(super) fn is_awaiting_stop(&self, slot: ChildSlot) -> bool {
        matches!(&self.phase, SupervisorPhase::Sequence(sequence) if sequence.stops.contains(&slot))
    }

    /// Whether exits and retries must be deferred. True while a `Sequence` is in progress, except during its backoff
    /// delay.
    pub(super) fn is_busy(&self) -> bool {
        matches!(&self.phase, SupervisorPhase::Sequence(sequence) if sequence.pause.is_none())
    }

    /// Handles a child that failed to start during a `Sequence`.
    pub(super) fn on_sequence_start_failed(&mut self, slot: ChildSlot, error: String) {
        let SupervisorPhase::Sequence(sequence) = &self.phase else {
            return;
        };
        match sequence.goal {
            SequenceGoal::Init => {
                let child = self.child(slot).spec.id.clone();
                self.mark_down(slot, DownReason::Ended);
                self.shut_down(SupervisorOutcome::InitFailed { child, error });
            }
            SequenceGoal::GroupRestart | SequenceGoal::Single(_) => {
                self.mark_down(slot, DownReason::AwaitingStart);
                self.retry = Some((slot, error));
                self.phase = SupervisorPhase::Idle;
                self.handle_deferred();
            }
        }
    }

    /// Handles the work deferred during a `Sequence`: first child exits, in order, then a failed start's retry, then
    /// commands.
    pub(super) fn handle_deferred(&mut self) {
        while !self.is_busy() && !self.is_ending() {
            if let Some((slot, exit)) = self.pending_exits.pop_front() {
                self.handle_exit(slot, exit);
                continue;
            }
            if !matches!(self.phase, SupervisorPhase::Idle) {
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
    pub(super) fn shut_down(&mut self, outcome: SupervisorOutcome) {
        if self.is_ending() {
            return;
        }
        self.cancel_pause();
        self.pending_exits.clear();
        self.retry = None;
        self.queue.clear();
        for deferred in std::mem::take(&mut self.deferred) {
            self.reply(deferred.caller, Err(CommandError::Stopping));
        }
        for slot in self.children.keys().copied().collect::<Vec<_>>() {
            match self.child(slot).state {
                ChildState::Backoff { timer } => self.cancel_timer(timer),
                ChildState::Queued(origin) => {
                    if let Some(caller) = origin.caller() {
                        self.reply(caller, Err(CommandError::Stopping));
                    }
                }
                ChildState::Down(DownReason::AwaitingStart | DownReason::ExitPending) => {}
                ChildState::Down(_)
                | ChildState::Starting { .. }
                | ChildState::Running { .. }
                | ChildState::Stopping(_) => {
                    continue;
                }
            }
            self.mark_down(slot, DownReason::Ended);
        }
        self.phase = SupervisorPhase::Ending(PendingShutdown {
            outcome,
            stops: self.live_slots(),
        });
        self.advance();
    }

    fn advance_sequence(&mut self) {
        if !self.stop_next() {
            return;
        }
        let SupervisorPhase::Sequence(sequence) = &mut self.phase else {
            return;
        };
        if sequence.pause.is_some() {
            return;
        }
        let delay = std::mem::take(&mut sequence.delay);
        if !delay.is_zero() {
            let timer = self.arm_timer(delay);
            if let SupervisorPhase::Sequence(sequence) = &mut self.phase {
                sequence.pause = Some(timer);
            }
            self.handle_deferred();
            return;
        }
        self.start_next();
    }

    fn start_next(&mut self) {
        while let SupervisorPhase::Sequence(sequence) = &mut self.phase {
            let Some(&slot) = sequence.starts.front() else {
                return self.finish_sequence();
            };
            let origin = match sequence.goal {
                SequenceGoal::Init | SequenceGoal::GroupRestart => StartReason::Sequence,
                SequenceGoal::Single(origin) => origin,
            };
            if self.down_reason(slot) == Some(DownReason::AwaitingStart) {
                return self.start(slot, origin);
            }
            if self
                .children
                .get(&slot)
                .is_some_and(|child| matches!(child.state, ChildState::Starting { .. }))
            {
                return;
            }
            // The child has started, or was terminated by command while it waited.
            if let SupervisorPhase::Sequence(sequence) = &mut self.phase {
                sequence.starts.pop_front();
            }
        }
    }

    fn finish_sequence(&mut self) {
        if self.is_starting() {
            self.out.push(SupervisorAction::Ready);
        }
        self.phase = SupervisorPhase::Idle;
        self.handle_deferred();
    }

    /// Stops the last live child in the current phase's `stops` list. Returns `true` if no live child is left in it.
    fn stop_next(&mut self) -> bool {
        loop {
            let (SupervisorPhase::Sequence(Sequence { stops, .. })
            | SupervisorPhase::Ending(PendingShutdown { stops, .. })) = &mut self.phase
            else {
                return true;
            };
            let Some(&slot) = stops.last() else { return true };
            if self.is_live(slot) {
                self.request_stop(slot);
                return false;
            }
            if let SupervisorPhase::Sequence(Sequence { stops, .. })
            | SupervisorPhase::Ending(PendingShutdown { stops, .. }) = &mut self.phase
            {
                stops.pop();
            }
        }
    }

    fn advance_shutdown(&mut self) {
        if self.spec.stop_order == StopOrder::Together {
            for slot in self.live_slots() {
                self.request_stop(slot);
            }
        }
        if !self.stop_next() {
            return;
        }
        if let SupervisorPhase::Ending(ending) = std::mem::replace(&mut self.phase, SupervisorPhase::Ended) {
            self.out.push(SupervisorAction::Stopped {
                outcome: ending.outcome,
            });
        }
    }

    fn retry_group(&mut self, slot: ChildSlot, error: String) {
        let waits = |member: &ChildSlot| self.down_reason(*member) == Some(DownReason::AwaitingStart);
        if let Some(first) = self.restart_group_slots(slot).into_iter().find(waits) {
            // The child that failed may have been terminated meanwhile, but the later children must still be
            // started.
            let culprit = if self.children.contains_key(&slot) {
                slot
            } else {
                first
            };
            self.restart(culprit, RestartCause::StartFailed(error));
        }
    }

    fn remove_exited_temporary(&mut self, slot: ChildSlot) {
        let noted = self.take_pending_exit(slot);
        self.emit_child_ended(slot, noted.unwrap_or(Exit::Shutdown));
        self.remove(slot);
    }

    /// Removes and returns a child's deferred exit. Called when a later decision makes handling that exit unnecessary.
    pub(super) fn take_pending_exit(&mut self, slot: ChildSlot) -> Option<Exit> {
        let at = self
            .pending_exits
            .iter()
            .position(|(fallen, _)| *fallen == slot)?;
        self.pending_exits.remove(at).map(|(_, exit)| exit)
    }

    fn cancel_pause(&mut self) {
        if let SupervisorPhase::Sequence(sequence) = &mut self.phase
            && let Some(timer) = sequence.pause.take()
        {
            self.cancel_timer(timer);
        }
    }
}
