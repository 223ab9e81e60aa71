//! Matching a task to the owner of the artifact that it changes.

use anthill_contracts::id::JobId;
use anthill_contracts::job::bundle::Bundle;
use anthill_contracts::job::event::JobEvent;
use anthill_contracts::job::plan::{MapItem, Plan};
use serde_json::json;

use super::*;

fn task(node: &str, index: u32) -> TaskId {
    TaskId::derive(JobId::new(1, 1), node, Some(index))
}

#[test]
fn owner_is_matched_by_unique_item_name() {
    let bundle = json!({"name": "b", "roles": {
        "opener": {"description": "", "output": "text", "input": "item"},
        "mender": {"description": "", "output": "text", "input": "item", "proposes": true},
    }});
    let bundle: Bundle = serde_json::from_value(bundle).expect("a bundle");
    let roles = Roles::new(Arc::new(bundle)).expect("its roles");
    let plan = json!({"nodes": [
        {"id": "open", "kind": "map", "role": "opener"},
        {"id": "mend", "kind": "map", "role": "mender", "deps": ["open"]},
    ]});
    let plan: Plan = serde_json::from_value(plan).expect("a plan");
    let mut job = JobState::new(JobId::new(1, 1));
    job.apply(&JobEvent::PlanProposed {
        plan,
        author: "test".to_owned(),
    });
    for (node, names) in [("open", ["a", "b", "b"]), ("mend", ["b", "a", "c"])] {
        job.apply(&JobEvent::NodeExpanded {
            node: node.to_owned(),
            items: names.map(|name| Arc::new(MapItem::inline(name))).to_vec(),
        });
    }
    let tasks = [0, 1, 2].map(|index| task("mend", index));
    let expected = [None, Some(task("open", 0)), None];
    let found = artifact_owners(&job, &roles, 1, &tasks);
    assert_eq!(found, tasks.into_iter().zip(expected).collect::<ArtifactOwners>());
    let openers = [task("open", 0)];
    assert_eq!(artifact_owners(&job, &roles, 0, &openers), ArtifactOwners::new());
}
