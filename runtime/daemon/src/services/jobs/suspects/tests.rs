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

const fn scene(nodes: usize, suspects: usize) -> Scene {
    Scene {
        nodes,
        nodes_max: 5,
        suspects,
    }
}

#[test]
fn a_job_is_set_aside_only_when_the_deaths_point_to_it() {
    for (deaths, nodes, suspects, expected) in [
        (1, 1, 0, Treatment::Run),
        (2, 1, 1, Treatment::SetAside),
        (2, 3, 1, Treatment::SetAside),
        (2, 4, 1, Treatment::Trial),
        (2, 1, 2, Treatment::Trial),
        (3, 4, 2, Treatment::SetAside),
    ] {
        let treatment = scene(nodes, suspects).treatment(&row(deaths), PROGRESS);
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
    assert_eq!(scene(2, 1).treatment(&waiting, PROGRESS), Treatment::Trial);
}

#[test]
fn a_job_that_makes_progress_survives_any_number_of_failovers() {
    let mut row = row(0);
    for done in 100..200 {
        row.deaths += 1;
        assert_eq!(scene(1, 1).treatment(&row, done), Treatment::Run);
        row.deaths = deaths(&row, done);
        row.progress = done;
    }
}

#[test]
fn the_last_node_of_a_cluster_runs_no_suspect() {
    assert!(scene(2, 2).allows_trial() && !scene(1, 2).allows_trial());
    // A cluster of one node sees its own predecessor after a crash.
    let restarted = Scene {
        nodes_max: 2,
        ..scene(1, 2)
    };
    assert!(restarted.allows_trial());
}
