//! Hand-written cases for behaviour that the random tests do not reach or would not explain.

use std::time::Duration;

use crate::child_spec::{AutoShutdown, ChildSpec, Restart, SpecError, Strategy, SupervisorSpec};
use crate::strategy::machine::DEFERRED_MAX;
use crate::strategy::{
    CallerId, ChildCommand, ChildSlot, ChildStatus, CommandError, CrashKind, Exit, Incarnation, StepContext,
    SupervisorAction, SupervisorEvent, SupervisorInput, SupervisorMachine, SupervisorOutcome, TimerId,
};

const SECOND: Duration = Duration::from_secs(1);

/// A machine with the outputs that its test has not looked at yet.
struct Bench {
    machine: SupervisorMachine<()>,
    now: Duration,
    random: u64,
    out: Vec<SupervisorAction<()>>,
}

impl Bench {
    /// All static children have started.
    fn up(spec: SupervisorSpec, ids: &[&str]) -> Self {
        let children = ids.iter().map(|&id| (ChildSpec::worker(id), ())).collect();
        let machine = SupervisorMachine::new(spec, children).expect("the specs are valid");
        let mut bench = Self {
            machine,
            now: Duration::ZERO,
            random: 1,
            out: Vec::new(),
        };
        bench.step(SupervisorInput::Init);
        for _ in ids {
            bench.start_done();
        }
        assert!(bench.out.contains(&SupervisorAction::Ready));
        bench.out.clear();
        bench
    }

    fn step(&mut self, input: SupervisorInput<()>) {
        let cx = StepContext {
            now: self.now,
            random: self.random,
        };
        self.machine.step(cx, input, &mut self.out);
        self.machine
            .check_invariants()
            .expect("the machine agrees with itself");
    }

    /// Takes the start that was asked for.
    fn started(&mut self) -> (ChildSlot, Incarnation) {
        let at = self
            .out
            .iter()
            .position(|output| matches!(output, SupervisorAction::Start { .. }))
            .expect("a start");
        match self.out.remove(at) {
            SupervisorAction::Start {
                slot, incarnation, ..
            } => (slot, incarnation),
            output => panic!("{output:?} is no start"),
        }
    }

    fn start_done(&mut self) -> (ChildSlot, Incarnation) {
        let (slot, incarnation) = self.started();
        self.step(SupervisorInput::ChildStarted { slot, incarnation });
        (slot, incarnation)
    }

    fn timer(&self) -> Option<(TimerId, Duration)> {
        self.out.iter().rev().find_map(|output| match output {
            SupervisorAction::ArmTimer { timer, after } => Some((*timer, *after)),
            _ => None,
        })
    }

    fn fails(&mut self, (slot, incarnation): (ChildSlot, Incarnation)) {
        let exit = Exit::Failed {
            kind: CrashKind::Transient,
            message: "boom".to_owned(),
        };
        self.step(SupervisorInput::ChildExited {
            slot,
            incarnation,
            exit,
        });
    }
}

fn spec(strategy: Strategy) -> SupervisorSpec {
    SupervisorSpec::new("bench").strategy(strategy)
}

#[test]
fn contradictory_specs_are_rejected() {
    let check = |spec: SupervisorSpec, children: Vec<ChildSpec>, expected: SpecError| {
        let children = children.into_iter().map(|child| (child, ())).collect();
        assert_eq!(SupervisorMachine::new(spec, children).err(), Some(expected));
    };
    let plain = spec(Strategy::OneForOne);
    let any = plain.clone().auto_shutdown(AutoShutdown::AnySignificant);
    let id = || "a".into();
    check(
        any,
        vec![ChildSpec::worker("a").significant()],
        SpecError::PermanentSignificant { id: id() },
    );
    let significant = ChildSpec::worker("a").restart(Restart::Temporary).significant();
    check(
        plain.clone(),
        vec![significant],
        SpecError::SignificantWithoutAutoShutdown { id: id() },
    );
    check(
        plain.clone(),
        vec![ChildSpec::worker("a"), ChildSpec::worker("a")],
        SpecError::Duplicate { id: id() },
    );
    check(
        plain.children_max(0),
        vec![ChildSpec::worker("a")],
        SpecError::TooMany { max: 0 },
    );
}

#[test]
fn backoff_doubles_up_to_its_cap_and_is_full_jitter() {
    let mut longest = Duration::ZERO;
    let mut shortest = Duration::MAX;
    for random in 0..200 {
        let spec = spec(Strategy::OneForOne)
            .intensity(100, SECOND)
            .backoff(SECOND, 4 * SECOND);
        let mut bench = Bench::up(spec, &["a"]);
        bench.random = random;
        let mut life = (ChildSlot(1), Incarnation(2));
        for bound in [1, 2, 4, 4] {
            bench.fails(life);
            let (timer, after) = bench.timer().expect("a restart waits");
            assert!(after <= bound * SECOND, "{after:?} is over the bound {bound}");
            longest = longest.max(after);
            shortest = shortest.min(after);
            bench.step(SupervisorInput::TimerFired { timer });
            life = bench.start_done();
        }
    }
    assert!(
        longest > 3 * SECOND && shortest < SECOND / 10,
        "{shortest:?} to {longest:?}"
    );
}

#[test]
fn long_uptime_resets_backoff() {
    let spec = spec(Strategy::OneForOne)
        .intensity(9, 10 * SECOND)
        .backoff(SECOND, 60 * SECOND);
    let mut bench = Bench::up(spec, &["a"]);
    let mut life = (ChildSlot(1), Incarnation(2));
    let mut last = Duration::ZERO;
    for _ in 0..50 {
        bench.random += 1;
        bench.fails(life);
        let (timer, after) = bench.timer().expect("a restart waits");
        last = last.max(after);
        bench.step(SupervisorInput::TimerFired { timer });
        life = bench.start_done();
        bench.now += 10 * SECOND;
    }
    assert!(last <= SECOND, "each restart is the first of its row: {last:?}");
}

#[test]
fn stale_inputs_are_ignored() {
    let mut bench = Bench::up(spec(Strategy::OneForOne).backoff(SECOND, SECOND), &["a"]);
    let first = (ChildSlot(1), Incarnation(2));
    bench.fails(first);
    let (timer, _) = bench.timer().expect("a restart waits");
    bench.fails(first);
    assert_eq!(
        bench.out.len(),
        2,
        "the second exit of a life is no exit: {:?}",
        bench.out
    );
    bench.step(SupervisorInput::TimerFired { timer });
    bench.start_done();
    bench.out.clear();
    let (slot, incarnation) = first;
    bench.step(SupervisorInput::TimerFired { timer });
    bench.step(SupervisorInput::ChildStarted { slot, incarnation });
    bench.step(SupervisorInput::ChildStartFailed {
        slot,
        incarnation,
        error: "late".to_owned(),
    });
    bench.step(SupervisorInput::TimerFired { timer: TimerId(999) });
    bench.fails((ChildSlot(77), Incarnation(78)));
    assert_eq!(bench.out, []);
}

/// With backoff a group waits: an older sibling that dies meanwhile widens the group at once.
#[test]
fn exit_during_backoff_widens_the_restart_group() {
    let spec = spec(Strategy::RestForOne).backoff(10 * SECOND, 10 * SECOND);
    let mut bench = Bench::up(spec, &["a", "b"]);
    let life = |number: u64| (ChildSlot(number), Incarnation(number + 2));
    bench.fails(life(2));
    let (first_timer, _) = bench.timer().expect("the group waits");
    bench.out.clear();
    bench.fails(life(1));
    assert!(
        bench
            .out
            .contains(&SupervisorAction::CancelTimer { timer: first_timer }),
        "{:?}",
        bench.out
    );
    let (timer, _) = bench.timer().expect("the wider group waits");
    bench.step(SupervisorInput::TimerFired { timer });
    assert_eq!(bench.start_done().0, ChildSlot(1));
    assert_eq!(bench.start_done().0, ChildSlot(2));
}

#[test]
fn group_restart_delays_add_but_not_terminate() {
    let mut bench = Bench::up(spec(Strategy::OneForAll), &["a", "b"]);
    bench.fails((ChildSlot(1), Incarnation(3)));
    let add = ChildCommand::Add {
        spec: ChildSpec::worker("c"),
        payload: (),
    };
    bench.step(SupervisorInput::Command {
        caller: CallerId(1),
        command: add,
    });
    bench.step(SupervisorInput::Command {
        caller: CallerId(2),
        command: ChildCommand::Terminate { id: "a".into() },
    });
    assert!(
        bench.out.contains(&SupervisorAction::Reply {
            caller: CallerId(2),
            result: Ok(())
        }),
        "{:?}",
        bench.out
    );
    let gone = SupervisorInput::ChildExited {
        slot: ChildSlot(2),
        incarnation: Incarnation(4),
        exit: Exit::Shutdown,
    };
    bench.step(gone);
    assert_eq!(
        bench.start_done().0,
        ChildSlot(2),
        "a was terminated while it waited"
    );
    assert!(bench.start_done().0 > ChildSlot(2), "now it is the turn of c");
    assert!(
        bench.out.contains(&SupervisorAction::Reply {
            caller: CallerId(1),
            result: Ok(())
        }),
        "{:?}",
        bench.out
    );
    let down = bench
        .machine
        .which_children()
        .into_iter()
        .filter(|child| child.status == ChildStatus::Down);
    assert_eq!(down.map(|child| child.slot).collect::<Vec<_>>(), [ChildSlot(1)]);
}

#[test]
fn too_many_queued_commands_are_rejected() {
    let is_answer = |output: &&SupervisorAction<()>| matches!(output, SupervisorAction::Reply { .. });
    let mut bench = Bench::up(spec(Strategy::OneForAll), &["a", "b"]);
    bench.fails((ChildSlot(1), Incarnation(3)));
    let most = DEFERRED_MAX as u64;
    for number in 0..=most {
        assert_eq!(bench.out.iter().filter(is_answer).count(), 0, "{number} wait");
        let command = ChildCommand::Restart { id: "a".into() };
        bench.step(SupervisorInput::Command {
            caller: CallerId(number),
            command,
        });
    }
    let refused = SupervisorAction::Reply {
        caller: CallerId(most),
        result: Err(CommandError::Busy),
    };
    assert_eq!(bench.out.last(), Some(&refused));
    bench.step(SupervisorInput::Stop {
        reason: "enough".to_owned(),
    });
    let answers = bench.out.iter().filter(is_answer).count();
    assert_eq!(
        answers,
        DEFERRED_MAX + 1,
        "all have an answer when the supervisor stops"
    );
}

#[test]
fn first_outcome_wins() {
    let mut bench = Bench::up(spec(Strategy::OneForOne).intensity(0, SECOND), &["a", "b"]);
    bench.fails((ChildSlot(1), Incarnation(3)));
    bench.step(SupervisorInput::Stop {
        reason: "too late".to_owned(),
    });
    bench.fails((ChildSlot(2), Incarnation(4)));
    let Some(SupervisorAction::Stopped {
        outcome: SupervisorOutcome::Escalated(escalation),
    }) = bench.out.last()
    else {
        panic!("it gives up: {:?}", bench.out);
    };
    assert_eq!(
        escalation.to_string(),
        "supervisor bench stopped restarting a: it exited (failed: boom), with more than 0 restarts in 1s"
    );
}

/// Ask, wait, kill, wait, give up: and then the caller has its answer.
#[test]
fn stop_escalates_to_kill_then_orphan() {
    let mut bench = Bench::up(spec(Strategy::OneForOne).kill_wait(2 * SECOND), &["a"]);
    let slot = ChildSlot(1);
    let incarnation = Incarnation(2);
    let terminate = ChildCommand::Terminate { id: "a".into() };
    bench.step(SupervisorInput::Command {
        caller: CallerId(1),
        command: terminate,
    });
    assert_eq!(bench.out[0], SupervisorAction::Stop { slot, incarnation });
    let (timer, after) = bench.timer().expect("the stop has a time");
    assert_eq!(after, 5 * SECOND);
    bench.out.clear();
    bench.step(SupervisorInput::TimerFired { timer });
    assert_eq!(bench.out[0], SupervisorAction::Kill { slot, incarnation });
    let (timer, after) = bench.timer().expect("the kill has a time");
    assert_eq!(after, 2 * SECOND);
    bench.out.clear();
    bench.step(SupervisorInput::TimerFired { timer });
    let orphaned = |output: &SupervisorAction<()>| {
        matches!(
            output,
            SupervisorAction::Event(SupervisorEvent::ChildOrphaned { .. })
        )
    };
    assert!(orphaned(&bench.out[0]), "{:?}", bench.out);
    let answer = SupervisorAction::Reply {
        caller: CallerId(1),
        result: Ok(()),
    };
    assert_eq!(bench.out.last(), Some(&answer));
    assert_eq!(bench.machine.which_children()[0].status, ChildStatus::Down);
}

/// A child that comes up in the moment in which it is cancelled must not stay.
#[test]
fn child_started_after_cancellation_is_stopped() {
    let mut bench = Bench::up(spec(Strategy::OneForOne), &[]);
    let add = ChildCommand::Add {
        spec: ChildSpec::worker("a"),
        payload: (),
    };
    bench.step(SupervisorInput::Command {
        caller: CallerId(1),
        command: add,
    });
    let (slot, incarnation) = bench.started();
    bench.step(SupervisorInput::Command {
        caller: CallerId(2),
        command: ChildCommand::Terminate { id: "a".into() },
    });
    bench.out.clear();
    bench.step(SupervisorInput::ChildStarted { slot, incarnation });
    assert_eq!(bench.out, [SupervisorAction::Stop { slot, incarnation }]);
    bench.step(SupervisorInput::ChildExited {
        slot,
        incarnation,
        exit: Exit::Shutdown,
    });
    assert_eq!(
        bench.machine.which_children(),
        [],
        "it was never told to be up, so it is forgotten"
    );
}
