//! Tests on small fleets with a node that praises bad strategies.

use super::*;

fn small() -> World {
    World {
        contexts: 2,
        strategies: 6,
        nodes: 8,
        tasks_per_node: 240,
        look_rounds: 2,
        liars: 0.125,
        attack: Some(Attack::PraiseBad),
        ..World::default()
    }
}

#[test]
fn planted_praise_misleads_credulous_nodes_more_than_ours() {
    let bad = |learners: Learners| (0..4).map(|seed| small().run(learners, seed).bad).sum::<f64>();
    let ours = bad(Learners::Fleet);
    let credulous = bad(Learners::Credulous);
    assert!(ours * 1.5 < credulous, "{ours} {credulous}");
}

#[test]
fn experiment_reports_every_statistic() {
    let patch = WorldPatch {
        contexts: Some(1),
        strategies: Some(4),
        tasks_per_node: Some(20),
        seeds: Some(2),
        ..WorldPatch::default()
    };
    let report = run(&patch, &|_, _| {}, None).expect("nothing but a process can fail");
    for planters in PLANTERS {
        for name in ["steered", "lost"] {
            let name = format!("{name}_by_{planters}");
            assert!(report.figures[&name].is_finite() && report.targets.contains_key(&name));
        }
    }
}
