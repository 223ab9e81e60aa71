//! Seeded rollouts against concurrent jobs.

use anthill_contracts::job::budget::Usd;
use anthill_contracts::ports::clock::Timestamp;

use super::*;

fn course(seed: u64, request: &RolloutRequest) -> RolloutMachine {
    RolloutMachine::new(Rollout {
        rollout_id: Digest::of(&seed.to_le_bytes()),
        bundle: "b".to_owned(),
        tenant: None,
        stable: "b@1".to_owned(),
        candidate: "b@2".to_owned(),
        state: RolloutState::Active,
        why: String::new(),
        stages: validate_stages(request).expect("it is valid"),
        stage: 0,
        stage_jobs: 0,
        stage_jobs_needed: request.jobs,
        cost_tolerance_percent: request.cost_tolerance_percent,
        shadow_usd: Usd(1),
        of_stable: RolloutTally::default(),
        of_candidate: RolloutTally::default(),
        evidence: Vec::new(),
        by: String::new(),
        started_at: Timestamp(0),
        wait: request.wait,
        awaited_jobs: 0,
        of_earlier: RolloutTally::default(),
    })
}

/// The rates of a version, and its mean cost.
#[derive(Clone, Copy)]
struct Version {
    failures: f64,
    denials: f64,
    rejections: f64,
    cost: u64,
}

const STABLE: Version = Version {
    failures: 0.1,
    denials: 0.05,
    rejections: 0.03,
    cost: 1000,
};

/// Runs a 10% canary with 30 jobs in flight that end in random order, until `is_over`. In `outage`, half of all jobs fail.
fn canary(
    seed: u64,
    candidate: Version,
    outage: std::ops::Range<u64>,
    is_over: impl Fn(&Rollout) -> bool,
) -> Rollout {
    let mut random = fastrand::Rng::with_seed(seed);
    let mut course = course(
        seed,
        &RolloutRequest {
            jobs: u32::MAX,
            ..RolloutRequest::default()
        },
    );
    let mut running = Vec::new();
    let mut number = 0;
    while course.rollout.is_active() && !is_over(&course.rollout) {
        while running.len() < 30 {
            number += 1;
            let job_id = JobId::new(number, random.u128(..));
            running.push((
                job_id,
                course.assign(job_id, &TenantId::default()).1.expect("a trial"),
            ));
        }
        let (job_id, trial) = running.swap_remove(random.usize(..running.len()));
        let version = if trial.is_candidate { candidate } else { STABLE };
        // One job in twenty costs ten times as much.
        let usd_micro =
            random.u64(version.cost / 2..version.cost * 3 / 2) * if random.u8(..20) == 0 { 10 } else { 1 };
        let mut happens = |rate: f64| u64::from(random.f64() < rate);
        let job = RolloutTally {
            jobs: 1,
            failures: happens(if outage.contains(&number) {
                0.5
            } else {
                version.failures
            }),
            denials: happens(version.denials),
            rejections: happens(version.rejections),
            usd_micro,
            ..RolloutTally::default()
        };
        course.observe(job_id, trial, job);
    }
    course.rollout
}

/// Returns the runs that rolled back, and prints their share and median length.
#[expect(clippy::print_stdout, reason = "the benchmarks quote these figures")]
fn rolled_back(what: &str, seeds: u64, run: impl Fn(u64) -> Rollout) -> Vec<Rollout> {
    let mut runs: Vec<Rollout> = (0..seeds)
        .map(run)
        .filter(|run| run.state == RolloutState::RolledBack)
        .collect();
    runs.sort_by_key(|run| run.of_candidate.jobs);
    println!(
        "{what}: {} of {seeds}, median {:?}",
        runs.len(),
        runs.get(runs.len() / 2).map(|run| run.of_candidate.jobs)
    );
    runs
}

fn within_150(what: &str, seeds: u64, candidate: Version) -> Vec<Rollout> {
    rolled_back(what, seeds, |seed| {
        canary(seed, candidate, 0..0, |rollout| rollout.of_candidate.jobs >= 150)
    })
}

#[test]
fn success_rate_drop_rolls_back_within_150_jobs() {
    assert!(
        within_150(
            "failures",
            1000,
            Version {
                failures: 0.3,
                ..STABLE
            }
        )
        .len()
            >= 950
    );
}

#[test]
fn equal_version_rarely_rolls_back_even_in_outage() {
    for (seeds, outage) in [(1000, 0..0), (200, 500..900)] {
        let is_over = |rollout: &Rollout| rollout.of_stable.jobs + rollout.of_candidate.jobs >= 2000;
        assert!(
            rolled_back("equal", seeds, |seed| canary(
                seed,
                STABLE,
                outage.clone(),
                is_over
            ))
            .len() as u64
                <= seeds / 25
        );
    }
}

#[test]
fn rollback_reason_names_its_trigger() {
    for (trigger, candidate) in [
        (RollbackTrigger::Cost, Version { cost: 2500, ..STABLE }),
        (
            RollbackTrigger::Denials,
            Version {
                denials: 0.25,
                ..STABLE
            },
        ),
        (
            RollbackTrigger::Rejections,
            Version {
                rejections: 0.2,
                ..STABLE
            },
        ),
    ] {
        let runs = within_150(trigger.words(), 100, candidate);
        assert!(
            runs.iter()
                .filter(|run| run.why.contains(trigger.words()))
                .count()
                >= 90,
            "{trigger:?}"
        );
    }
    assert!(within_150("tolerated cost", 100, Version { cost: 1150, ..STABLE }).len() <= 4);
}

#[test]
fn stages_after_shadow_auto_advance_and_jobs_count_once() {
    let first: TenantId = "first".parse().expect("a name");
    let other = TenantId::default();
    let request = RolloutRequest {
        shadow_percent: Some(100),
        tenants: [first.clone()].into(),
        jobs: 2,
        ..RolloutRequest::default()
    };
    let mut course = course(1, &request);
    let job = RolloutTally {
        jobs: 1,
        ..RolloutTally::default()
    };
    let id = |number| JobId::new(number, 0);
    assert!(course.should_shadow(id(0)));
    assert_eq!(course.assign(id(0), &first), (false, None));
    course.advance();
    assert!(!course.should_shadow(id(0)) && !course.assign(id(0), &other).0);
    let trial = course.assign(id(1), &first).1.expect("a trial");
    course.observe(id(1), trial, job);
    course.observe(id(1), trial, job);
    assert_eq!((course.rollout.stage, course.rollout.stage_jobs), (1, 1));
    course.observe(id(2), trial, job);
    course.close_stage(&[(Timestamp(2), id(2)), (Timestamp(4), id(4))], 1, Timestamp(9));
    assert_eq!(
        course.awaited_until,
        Timestamp(5),
        "a later job was not listed yet"
    );
    course.advance_if_ready();
    assert_eq!((course.rollout.stage, course.rollout.awaited_jobs), (1, 1));
    course.observe(id(4), trial, job);
    course.advance_if_ready();
    assert_eq!((course.rollout.stage, course.rollout.stage_jobs), (2, 0));
    assert_eq!(course.assign(id(3), &first), (true, Some(trial)));
    let drawn = (0..10_000)
        .filter(|number| course.assign(id(*number), &other).0)
        .count();
    assert!((900..1100).contains(&drawn), "{drawn}");
}

#[test]
fn the_first_tenants_are_compared_with_their_earlier_jobs() {
    let first: TenantId = "first".parse().expect("a name");
    let request = RolloutRequest {
        tenants: [first.clone()].into(),
        ..RolloutRequest::default()
    };
    // Earlier jobs and their failures, the candidate's failures in ten, and the result.
    for (jobs, failures, failing, expected) in [
        (0, 0, 10, (RolloutState::Active, 0)),
        (0, 0, 0, (RolloutState::Active, 1)),
        (1, 1, 10, (RolloutState::Active, 0)),
        (10, 0, 2, (RolloutState::Active, 0)),
        (50, 5, 10, (RolloutState::RolledBack, 0)),
        (50, 20, 4, (RolloutState::Active, 1)),
    ] {
        let mut course = course(1, &request);
        course.rollout.of_earlier = RolloutTally {
            jobs,
            failures,
            ..RolloutTally::default()
        };
        for number in 0..150 {
            let job_id = JobId::new(number, 0);
            let failures = u64::from(number * 3 % 10 < failing);
            if let Some(trial) = course.assign(job_id, &first).1 {
                course.observe(
                    job_id,
                    trial,
                    RolloutTally {
                        jobs: 1,
                        failures,
                        ..RolloutTally::default()
                    },
                );
            }
        }
        course.close_stage(&[], 0, Timestamp(0));
        course.advance_if_ready();
        assert_eq!(
            (course.rollout.state, course.rollout.stage),
            expected,
            "{jobs}, {failing}"
        );
    }
}

#[test]
fn late_jobs_cannot_roll_back_a_promotion() {
    let mut course = course(
        1,
        &RolloutRequest {
            steps: vec![50],
            ..RolloutRequest::default()
        },
    );
    course.rollout.tenant = Some(TenantId::default());
    let ids = (0..100).map(|number| JobId::new(number, 0));
    let running: Vec<_> = ids
        .filter_map(|id| Some((id, course.assign(id, &TenantId::default()).1?)))
        .collect();
    course.advance();
    for (id, trial) in running {
        course.observe(
            id,
            trial,
            RolloutTally {
                jobs: 1,
                failures: u64::from(trial.is_candidate),
                ..RolloutTally::default()
            },
        );
    }
    assert!(course.rollout.is_active());
}

#[test]
fn invalid_requests_are_rejected() {
    let usual = RolloutRequest::default;
    for request in [
        RolloutRequest {
            steps: vec![50, 10],
            ..usual()
        },
        RolloutRequest {
            steps: vec![0],
            ..usual()
        },
        RolloutRequest {
            steps: vec![100],
            ..usual()
        },
        RolloutRequest {
            shadow_percent: Some(101),
            ..usual()
        },
        RolloutRequest { jobs: 0, ..usual() },
    ] {
        assert!(validate_stages(&request).is_err(), "{request:?}");
    }
}

#[test]
fn a_candidate_with_lower_scores_stays_in_its_stage() {
    for (score, advances) in [(880, true), (700, false)] {
        let mut course = course(
            1,
            &RolloutRequest {
                jobs: 10,
                steps: vec![50],
                ..RolloutRequest::default()
            },
        );
        for number in 0..60 {
            let job_id = JobId::new(number, 0);
            let trial = course.assign(job_id, &TenantId::default()).1.expect("a trial");
            course.observe_scored(
                job_id,
                trial,
                RolloutTally {
                    jobs: 1,
                    ..RolloutTally::default()
                },
                Some(if trial.is_candidate { score } else { 900 }),
            );
        }
        assert_eq!(course.can_advance(), advances);
        assert_eq!(
            course.rollout.status_message().contains("70%, against 90%"),
            !advances
        );
    }
}
