//! Tests on small fleets: gossip helps, the central learner is a valid reference, and equal seeds give equal worlds.

use super::*;

fn small() -> World {
    World {
        contexts: 2,
        strategies: 6,
        nodes: 8,
        tasks_per_node: 120,
        ..World::default()
    }
}

/// The regret of so many small worlds.
fn regret(world: &World, learners: Learners) -> f64 {
    (0..4).map(|seed| world.run(learners, seed).regret(..)).sum()
}

#[test]
fn a_world_is_the_same_for_the_same_seed() {
    let world = World { loss: 0.3, ..small() };
    assert_eq!(world.run(Learners::Fleet, 5), world.run(Learners::Fleet, 5));
}

#[test]
fn gossip_more_than_halves_regret() {
    let fleet = regret(&small(), Learners::Fleet);
    let alone = regret(&small(), Learners::Isolated);
    assert!(fleet * 2.0 < alone, "{fleet} {alone}");
    let central = regret(&small(), Learners::Central);
    assert!(fleet < central * 1.5, "{fleet} {central}");
}

#[test]
fn total_message_loss_removes_the_benefit_of_gossip() {
    let silent = World { loss: 1.0, ..small() };
    let fleet = regret(&silent, Learners::Fleet);
    let alone = regret(&small(), Learners::Isolated);
    assert!(fleet > alone * 0.8, "{fleet} {alone}");
}

#[test]
fn single_learner_beats_textbook_thompson_sampling() {
    let world = World {
        tasks_per_node: 600,
        ..small()
    };
    let ours = regret(&world, Learners::Single);
    let textbook = regret(&world, Learners::Central);
    assert!(ours < textbook * 0.95, "{ours} {textbook}");
}

#[test]
fn narrower_sampling_reduces_regret_under_delayed_feedback() {
    let late = World {
        contexts: 2,
        strategies: 16,
        nodes: 48,
        tasks_per_node: 60,
        tasks_per_round: 5,
        ..small()
    };
    let ours: f64 = (100..108)
        .map(|seed| late.run(Learners::Fleet, seed).regret(..))
        .sum();
    // Draws that take no notice of what others have under way lose 1870 here.
    assert!(ours < 1770.0, "{ours}");
}

#[test]
fn separate_parts_that_exchange_facts_learn_like_a_fleet() {
    let world = small();
    let mut parts: Vec<Part<'_>> = (0..world.nodes).map(|node| Part::new(&world, node, 0)).collect();
    let mut trace = Trace::default();
    for round in 0..world.rounds() {
        let mut all = Yield::default();
        for part in &mut parts {
            all.count(part.live(round));
        }
        trace.note(all, None);
        for reader in 0..world.nodes {
            for writer in 0..world.nodes {
                let versions = parts[reader].facts().versions();
                let delta = parts[writer].facts().delta(&versions, usize::MAX);
                let now = parts[reader].next_arrivals();
                parts[reader].facts().merge_delta(delta, now, |_, _| {});
            }
        }
    }
    let [simulated, alone] =
        [Learners::Fleet, Learners::Isolated].map(|learners| world.run(learners, 0).regret(..));
    assert!(
        trace.regret(..) < simulated.midpoint(alone),
        "{simulated} {alone}"
    );
}
