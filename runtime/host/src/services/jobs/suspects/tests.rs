//! Tests that jobs that crash nodes are quarantined, and that other jobs on those nodes are not.

use anthill_contracts::id::{JobId, TenantId};

use super::*;

const PROGRESS: u64 = 7;

fn row(deaths: u32) -> Assignment {
    Assignment {
        deaths,
        progress: PROGRESS,
        ..Assignment::new(JobId::new(1, 1), TenantId::default())
    }
}

const fn scene(nodes: usize, suspects: usize) -> ClaimClusterState {
    ClaimClusterState {
        nodes,
        nodes_max: 5,
        suspects,
    }
}

#[test]
fn job_is_quarantined_only_if_crashes_implicate_it() {
    for (deaths, nodes, suspects, expected) in [
        (1, 1, 0, ClaimAction::Run),
        (2, 1, 1, ClaimAction::Quarantine),
        (2, 3, 1, ClaimAction::Quarantine),
        (2, 4, 1, ClaimAction::Trial),
        (2, 1, 2, ClaimAction::Trial),
        (3, 4, 2, ClaimAction::Quarantine),
    ] {
        let treatment = scene(nodes, suspects).action_for(&row(deaths), PROGRESS);
        assert_eq!(
            treatment, expected,
            "{deaths} deaths, {nodes} nodes, {suspects} suspects"
        );
    }
}

#[test]
fn the_last_of_several_suspects_gets_its_trial() {
    let mut waiting = row(2);
    waiting.needs.insert(TRIAL.to_owned());
    assert_eq!(scene(2, 1).action_for(&waiting, PROGRESS), ClaimAction::Trial);
}

#[test]
fn a_job_that_makes_progress_survives_any_number_of_failovers() {
    let mut row = row(0);
    for done in 100..200 {
        row.deaths += 1;
        assert_eq!(scene(1, 1).action_for(&row, done), ClaimAction::Run);
        row.deaths = counted_deaths(&row, done);
        row.progress = done;
    }
}

#[test]
fn the_last_node_of_a_cluster_runs_no_suspect() {
    assert!(scene(2, 2).allows_trial() && !scene(1, 2).allows_trial());
    // A cluster of one node sees its own predecessor after a crash.
    let restarted = ClaimClusterState {
        nodes_max: 2,
        ..scene(1, 2)
    };
    assert!(restarted.allows_trial());
}
