//! A job's knowledge snapshot is journaled before the first recall, and every later lead uses it.

use anthill_contracts::knowledge::recall::SnapshotRef;

use super::world::cut;
use super::*;
use crate::lead::machine::learning::outcomes::SNAPSHOT_LOSSES_MAX;

/// The cuts that the journal names.
fn cuts(world: &World) -> Vec<SnapshotRef> {
    let events = world.journal.iter().flatten();
    events
        .filter_map(|event| match event {
            JobEvent::KnowledgeCut { cut, .. } => Some(*cut),
            _ => None,
        })
        .collect()
}

/// By which seed each agent of the job was asked for, whichever task it was.
fn seeds(world: &World, lead: &Lead) -> BTreeMap<(String, Option<String>, &'static str), Digest> {
    let job = lead.job();
    world
        .recalled
        .iter()
        .map(|(key, seed, _)| {
            let node = job.node_of(key.task_id).map(|(_, node)| node.id.clone());
            let item = job.tasks.get(&key.task_id).and_then(|task| task.item.as_ref());
            let label = item.map(|item| item.label.clone());
            ((node.unwrap_or_default(), label, key.kind.as_str()), *seed)
        })
        .collect()
}

#[test]
fn snapshot_is_journaled_once_before_any_recall() {
    let mut world = World::new(3, BudgetLimits::default());
    world.run();
    assert_eq!(cuts(&world), [cut(1)]);
    let kinds = kinds(&world);
    let place = |kind: &str| kinds.iter().position(|found| *found == kind);
    assert!(place("knowledge_cut") < place("signal_exposed"), "{kinds:?}");
    assert!(world.recalled.iter().all(|(_, _, asked)| *asked == Some(cut(1))));
}

#[test]
fn new_lead_reuses_the_original_snapshot_and_seeds() {
    let mut whole = World::new(3, BudgetLimits::default());
    let expected = {
        let lead = whole.run();
        seeds(&whole, &lead)
    };
    for frames in 1..whole.journal.len() {
        let mut world = World::resumed(&whole, frames);
        let lead = world.run();
        assert_eq!(cuts(&world), [cut(1)], "after {frames} frames");
        for (of, seed) in seeds(&world, &lead) {
            assert_eq!(expected.get(&of), Some(&seed), "{of:?} after {frames} frames");
        }
    }
}

#[test]
fn lost_snapshot_is_replaced_and_journaled() {
    let mut world = World::new(3, BudgetLimits::default());
    world.loses = 1;
    world.run();
    assert_eq!(cuts(&world), [cut(1), cut(2)]);
    assert!(world.recalled.iter().all(|(_, _, asked)| *asked == Some(cut(2))));
    // A knowledge that loses everything it is asked for is left alone, and the job goes on.
    let mut world = World::new(3, BudgetLimits::default());
    world.loses = u32::MAX;
    assert_eq!(world.run().job().status, JobStatus::Succeeded);
    assert!(world.recalled.is_empty());
    let mut world = World::new(3, BudgetLimits::default());
    world.cut = None;
    assert_eq!(world.run().job().status, JobStatus::Succeeded);
    assert!(world.recalled.is_empty() && cuts(&world).is_empty());
}

#[test]
fn snapshot_replacements_are_limited() {
    let shown = |loses: u32| {
        let mut world = World::new(1, BudgetLimits::default());
        world.loses = loses;
        world.run();
        world.recalled.len()
    };
    assert_eq!(shown(SNAPSHOT_LOSSES_MAX), shown(0));
    assert_eq!(
        shown(SNAPSHOT_LOSSES_MAX + 1),
        shown(0) - 1,
        "the first agent begins without"
    );
}

#[test]
fn seed_depends_only_on_the_tasks_content() {
    let seeds_of = |documents, goal: &str| {
        let mut world = World::new(documents, BudgetLimits::default());
        goal.clone_into(&mut world.spec.goal);
        let lead = world.run();
        seeds(&world, &lead)
    };
    let few = seeds_of(2, "why?");
    let many = seeds_of(3, "why?");
    let other = seeds_of(2, "how come?");
    let distinct: BTreeSet<&Digest> = few.values().collect();
    assert_eq!(distinct.len(), few.len(), "no two agents draw the same: {few:?}");
    for (of, seed) in &few {
        assert_ne!(other.get(of), Some(seed), "another goal: {of:?}");
        // A reader of one document draws the same whatever lies beside it; the writer of all of them does not.
        let is_reader = of.1.is_some();
        assert_eq!(many.get(of) == Some(seed), is_reader, "{of:?}");
    }
}
