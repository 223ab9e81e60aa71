//! A task is in one phase at a time, and the count of busy tasks agrees with their phases.

use anthill_actors::agent::AgentKind;
use anthill_contracts::id::JobId;
use proptest::prelude::*;

use super::*;

fn task(number: u32) -> TaskId {
    TaskId::derive(JobId::new(1, 1), "read", Some(number))
}

fn key(number: u32, attempt: u32) -> AgentKey {
    AgentKey {
        task_id: task(number),
        attempt,
        kind: AgentKind::Worker,
    }
}

#[test]
fn a_late_word_of_an_earlier_attempt_ends_nothing() {
    let mut phases = Phases::default();
    phases.enter(task(1), TaskPhase::Working(key(1, 2)));
    assert!(!phases.let_go(key(1, 1)) && phases.works(key(1, 2)));
    assert!(phases.let_go(key(1, 2)) && phases.busy() == 0);
    assert!(!phases.let_go(key(1, 2)));
}

#[test]
fn who_left_the_queue_is_not_taken_from_it() {
    let mut phases = Phases::default();
    for number in 1..4 {
        phases.enter(task(number), TaskPhase::Queued);
    }
    phases.enter(task(1), TaskPhase::BackingOff);
    phases.retain(|phase| phase != TaskPhase::BackingOff);
    assert_eq!(phases.next_queued(), Some(task(2)));
    assert_eq!(phases.next_queued(), Some(task(3)));
    assert_eq!(phases.next_queued(), None);
}

proptest! {
    #[test]
    fn busy_is_what_the_phases_say(steps in prop::collection::vec((0..4_u32, 0..7_u32), 0..60)) {
        let mut phases = Phases::default();
        for (number, step) in steps {
            match step {
                0 => phases.enter(task(number), TaskPhase::Queued),
                1 => phases.enter(task(number), TaskPhase::LookingUp),
                2 => phases.enter(task(number), TaskPhase::Recalling(key(number, 1))),
                3 => phases.enter(task(number), TaskPhase::Working(key(number, 1))),
                4 => drop(phases.let_go(key(number, 1))),
                5 => drop(phases.next_queued()),
                _ => phases.retain(|phase| phase != TaskPhase::LookingUp),
            }
            let looking = (0..4).filter(|number| phases.of(task(*number)) == Some(TaskPhase::LookingUp));
            let busy = phases.agents().count() + phases.recalling().count() + looking.count();
            prop_assert_eq!(phases.busy(), busy);
        }
    }
}
