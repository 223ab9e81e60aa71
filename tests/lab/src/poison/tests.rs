//! Tests on small fleets with liars.

use super::*;

fn small(attack: Attack, liars: f64) -> Report {
    let patch = WorldPatch {
        contexts: Some(2),
        strategies: Some(6),
        nodes: Some(12),
        tasks_per_node: Some(120),
        attack: Some(attack),
        liars: Some(liars),
        seeds: Some(4),
        ..WorldPatch::default()
    };
    run(&patch, &|_, _| {})
}

#[test]
fn fake_volume_hurts_credulous_nodes_far_more_than_ours() {
    let report = small(Attack::FakeVolume, 0.25);
    assert!(report.figures["damage_credulous"] > 2.0, "{:?}", report.figures);
    // In so short a world most of it is done before the first look at the facts: 0.31 over 200 seeds, and four differ by 0.15.
    assert!(report.figures["damage"] < 0.6, "{:?}", report.figures);
}

#[test]
fn vote_spam_of_fewer_than_a_third_changes_little() {
    let report = small(Attack::VoteSpam, 0.25);
    assert!(report.figures["spam_ratio"] < 1.1, "{:?}", report.figures);
}

#[test]
fn false_alarms_of_fewer_than_a_third_change_little() {
    let report = small(Attack::FalseAlarm, 0.25);
    assert!(report.figures["spam_ratio"] < 1.1, "{:?}", report.figures);
}

#[test]
fn full_experiment_reports_every_statistic() {
    let patch = WorldPatch {
        contexts: Some(1),
        strategies: Some(3),
        nodes: Some(10),
        tasks_per_node: Some(10),
        seeds: Some(2),
        ..WorldPatch::default()
    };
    let report = run(&patch, &|_, _| {});
    for (liars, _) in SHARES {
        assert!(report.targets.contains_key(&format!("damage_{liars}")));
        for (_, name) in ATTACKS {
            assert!(report.figures.contains_key(&format!("damage_{liars}_{name}")));
        }
    }
    assert!(report.targets.contains_key("spam_ratio"));
    assert!(report.targets.contains_key("false_alarm_ratio"));
}
