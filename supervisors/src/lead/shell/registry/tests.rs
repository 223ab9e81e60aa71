//! An agent key can be reused, but an exit must not be attributed to the key's next agent.

use anthill_actors::agent::AgentKind;
use anthill_contracts::id::{JobId, TaskId};

use super::*;

const FIRST: ActorId = ActorId::Local(1);
const SECOND: ActorId = ActorId::Local(2);

fn planner() -> AgentKey {
    AgentKey {
        task_id: TaskId::planning(JobId::new(1, 1)),
        attempt: 1,
        kind: AgentKind::Planner,
    }
}

/// A planner's proposal was refused, and the next planner was decided on before the first one's end was told: that end
/// passed for a crash of the next one, whose words were then not heard.
#[test]
fn exit_of_a_finished_agent_spares_its_successor() {
    let mut registry = AgentRegistry::default();
    registry.insert(planner(), FIRST, "first");
    registry.mark_final(planner());
    registry.insert(planner(), SECOND, "second");
    assert_eq!(registry.remove(FIRST), None);
    assert_eq!(registry.handle(planner()), Some(&"second"));
    assert_eq!(registry.remove(SECOND), Some(planner()));
    assert!(registry.is_empty());
}

#[test]
fn finished_agent_stays_registered_until_it_exits() {
    let mut registry = AgentRegistry::default();
    registry.insert(planner(), FIRST, ());
    registry.mark_final(planner());
    assert!(!registry.is_empty());
    assert_eq!(registry.handle(planner()), None);
    assert_eq!(registry.remove(FIRST), None);
    assert!(registry.is_empty());
}
