//! Uses the `otp` state machine to decide which members of a group restart.
//!
//! The lead stops and starts tasks through its journal, so every stop and start is treated here as completing
//! immediately.

use std::collections::VecDeque;
use std::time::Duration;

use anthill_contracts::job::supervision::{RestartStrategy, Supervision};
use anthill_otp::child_spec::{ChildId, ChildSpec, Strategy, SupervisorSpec};
use anthill_otp::strategy::{
    CallerId, ChildCommand, ChildSlot, Exit, Incarnation, StepContext, SupervisorAction, SupervisorInput,
    SupervisorMachine,
};

/// One supervisor's members and its recent restarts.
#[derive(Debug, Clone)]
pub(crate) struct RestartGroup<K> {
    machine: SupervisorMachine<K>,
    members: Vec<(K, ChildSlot, Incarnation)>,
    now: Duration,
    /// Time spent in backoff. It is excluded from the restart window, because a long backoff would otherwise prevent the
    /// restart limit from ever being reached.
    backoff_total: Duration,
}

impl<K: Copy + Eq + ToString> RestartGroup<K> {
    pub(crate) fn new(supervision: Supervision) -> Self {
        let strategy = match supervision.strategy {
            RestartStrategy::OneForAll => Strategy::OneForAll,
            RestartStrategy::RestForOne => Strategy::RestForOne,
            _ => Strategy::OneForOne,
        };
        let spec = SupervisorSpec::new("members")
            .strategy(strategy)
            .intensity(supervision.restarts, supervision.within.duration())
            .children_max(usize::MAX);
        let mut group = Self {
            machine: SupervisorMachine::new(spec, Vec::new())
                .expect("a supervisor without children is valid"),
            members: Vec::new(),
            now: Duration::ZERO,
            backoff_total: Duration::ZERO,
        };
        group.feed(SupervisorInput::Init);
        group
    }

    /// Returns the members to restart after a crash, in start order, or `None` if the restart limit is exceeded. `open`
    /// lists the unfinished members in start order.
    pub(crate) fn on_crash(&mut self, now: Duration, open: &[K], crashed: K) -> Option<Vec<K>> {
        self.now = self.now.max(now.saturating_sub(self.backoff_total));
        let id = |member: K| ChildId::new(member.to_string());
        let finished: Vec<_> = self
            .members
            .extract_if(.., |(member, ..)| !open.contains(member))
            .collect();
        for (member, ..) in finished {
            self.command(ChildCommand::Terminate { id: id(member) });
            self.command(ChildCommand::Delete { id: id(member) });
        }
        for member in open {
            // The machine ignores this for a member that it already has.
            self.command(ChildCommand::Add {
                spec: ChildSpec::worker(id(*member)),
                payload: *member,
            });
        }
        let (_, slot, incarnation) = *self.members.iter().find(|(member, ..)| *member == crashed)?;
        let started = self.feed(SupervisorInput::ChildExited {
            slot,
            incarnation,
            exit: Exit::Killed,
        });
        (!self.machine.is_ending()).then_some(started)
    }

    /// Excludes a backoff from the restart window.
    pub(crate) fn exclude_backoff(&mut self, wait: Duration) {
        self.backoff_total += wait;
    }

    fn command(&mut self, command: ChildCommand<K>) {
        let caller = CallerId(0);
        self.feed(SupervisorInput::Command { caller, command });
    }

    /// Runs the machine until it is idle, and returns the members that it started.
    fn feed(&mut self, input: SupervisorInput<K>) -> Vec<K> {
        let cx = StepContext {
            now: self.now,
            random: 0,
        };
        let mut inputs = VecDeque::from([input]);
        let mut started = Vec::new();
        while let Some(input) = inputs.pop_front() {
            let mut outputs = Vec::new();
            self.machine.step(cx, input, &mut outputs);
            for output in outputs {
                match output {
                    SupervisorAction::Start {
                        slot,
                        incarnation,
                        payload,
                    } => {
                        self.members.retain(|(member, ..)| *member != payload);
                        self.members.push((payload, slot, incarnation));
                        started.push(payload);
                        inputs.push_back(SupervisorInput::ChildStarted { slot, incarnation });
                    }
                    SupervisorAction::Stop { slot, incarnation } => {
                        inputs.push_back(SupervisorInput::ChildExited {
                            slot,
                            incarnation,
                            exit: Exit::Shutdown,
                        });
                    }
                    _ => {}
                }
            }
        }
        started
    }
}
