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
fn late_message_from_an_earlier_attempt_is_ignored() {
    let mut phases = TaskPhases::default();
    phases.enter(task(1), TaskPhase::Working(key(1, 2)));
    assert!(!phases.remove_agent(key(1, 1)) && phases.is_running(key(1, 2)));
    assert!(phases.remove_agent(key(1, 2)) && phases.busy_count() == 0);
    assert!(!phases.remove_agent(key(1, 2)));
}

#[test]
fn tasks_that_left_the_queue_are_skipped() {
    let mut phases = TaskPhases::default();
    for number in 1..4 {
        phases.enter(task(number), TaskPhase::Queued);
    }
    phases.enter(task(1), TaskPhase::BackingOff);
    phases.retain(|phase| phase != TaskPhase::BackingOff);
    assert_eq!(phases.pop_queued(), Some(task(2)));
    assert_eq!(phases.pop_queued(), Some(task(3)));
    assert_eq!(phases.pop_queued(), None);
}

proptest! {
    #[test]
    fn busy_is_what_the_phases_say(steps in prop::collection::vec((0..4_u32, 0..7_u32), 0..60)) {
        let mut phases = TaskPhases::default();
        for (number, step) in steps {
            match step {
                0 => phases.enter(task(number), TaskPhase::Queued),
                1 => phases.enter(task(number), TaskPhase::LookingUp),
                2 => phases.enter(task(number), TaskPhase::Recalling(key(number, 1))),
                3 => phases.enter(task(number), TaskPhase::Working(key(number, 1))),
                4 => drop(phases.remove_agent(key(number, 1))),
                5 => drop(phases.pop_queued()),
                _ => phases.retain(|phase| phase != TaskPhase::LookingUp),
            }
            let looking = (0..4).filter(|number| phases.get(task(*number)) == Some(TaskPhase::LookingUp));
            let busy = phases.agents().count() + phases.recalling().count() + looking.count();
            prop_assert_eq!(phases.busy_count(), busy);
        }
    }
}
