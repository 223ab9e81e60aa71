//! Mutation tests of the oracle: each seeded bug is enabled in turn, and must be found within a thousand seeds.
//!
//! A checker that has never found a bug proves nothing. The state machines' own checks are disabled here, and so are
//! checks for guarantees that no crash has actually broken yet: a bug must be found by its externally visible effects.
//!
//! In full runs, the search continues until a bug has been found ten times, which shows how rare its failures are. Most
//! bugs need only a fraction of the thousand seeds for that.

use anthill_kit::extent::extent;
use anthill_supervisors::lead::machine::LeadMutants;

use crate::oracle::Breach;
use crate::run::{Bugs, Kind, Setup};
use crate::seeds::run;
use crate::store;

const SEEDS: u64 = 1_000;

/// The first seed that finds the bug, and by which invariant; also how many seeds it takes to find it often.
fn finds(name: &str, bugs: Bugs) {
    let usual = Setup {
        bugs,
        ..Setup::default()
    };
    finds_among(name, usual);
}

/// The same among histories of one kind.
fn finds_among(name: &str, kind: Setup) {
    // One find passes; the others only show how easily the bug is found.
    let finds = extent(1, 10);
    let find = |seed| {
        let setup = Setup {
            seed,
            only_consequences: true,
            ..kind
        };
        Some((seed, run(setup).err()?))
    };
    let found: Vec<(u64, Breach)> = (0..SEEDS).filter_map(find).take(finds).collect();
    let [(first, violation), ..] = found.as_slice() else {
        panic!("{name} is not found within {SEEDS} seeds");
    };
    let last = found.get(finds - 1).map_or(SEEDS, |(seed, _)| seed + 1);
    eprintln!(
        "{name}: found after {} seeds, and by {} of {last}: {violation}",
        first + 1,
        found.len()
    );
}

/// The same seeds without a bug: the oracle finds nothing where nothing is.
#[test]
fn finds_nothing_without_a_bug() {
    for seed in 0..extent(200, SEEDS) {
        let found = run(Setup {
            seed,
            only_consequences: true,
            ..Setup::default()
        })
        .err();
        assert_eq!(found, None, "seed={seed}");
    }
}

#[test]
fn finds_no_fence() {
    let store = store::Bugs {
        no_fence: true,
        ..store::Bugs::default()
    };
    finds(
        "no fence",
        Bugs {
            store,
            ..Bugs::default()
        },
    );
}

#[test]
fn finds_acknowledge_before_sync() {
    let lead = LeadMutants {
        acknowledge_before_sync: true,
        ..LeadMutants::default()
    };
    finds(
        "acknowledge before sync, in the lead",
        Bugs {
            lead,
            ..Bugs::default()
        },
    );
}

#[test]
fn finds_acknowledge_one_frame_early() {
    let lead = LeadMutants {
        acknowledges_ahead: true,
        ..LeadMutants::default()
    };
    finds(
        "steps that go a frame early",
        Bugs {
            lead,
            ..Bugs::default()
        },
    );
}

#[test]
fn finds_acknowledge_before_sync_in_the_store() {
    let store = store::Bugs {
        acknowledge_before_sync: true,
        ..store::Bugs::default()
    };
    finds(
        "acknowledge before sync, in the store",
        Bugs {
            store,
            ..Bugs::default()
        },
    );
}

#[test]
fn finds_a_repeated_recall() {
    let lead = LeadMutants {
        recall_again: true,
        ..LeadMutants::default()
    };
    finds(
        "recall again",
        Bugs {
            lead,
            ..Bugs::default()
        },
    );
}

#[test]
fn finds_a_recall_newer_than_the_snapshot() {
    let lead = LeadMutants {
        ignores_snapshot: true,
        ..LeadMutants::default()
    };
    finds(
        "recall past the cut",
        Bugs {
            lead,
            ..Bugs::default()
        },
    );
}

/// In how many of some seeds two jobs with equal content draw for one task by different seeds, and of how many tasks
/// of both that can be said.
fn unequal_draws(lead: LeadMutants, seeds: u64) -> (usize, usize) {
    let mut unequal = 0;
    let mut compared = 0;
    for seed in 0..seeds {
        let of = |job| {
            let setup = Setup {
                seed,
                job,
                bugs: Bugs {
                    lead,
                    ..Bugs::default()
                },
                ..Setup::default()
            };
            run(setup).map(|report| report.seeds)
        };
        let (Ok(one), Ok(other)) = (of(0), of(1)) else {
            panic!("seed={seed} finds a violation where nothing is wrong but draws");
        };
        for (task, seed) in &one {
            if let Some(same) = other.get(task) {
                compared += 1;
                unequal += usize::from(same != seed);
            }
        }
    }
    (unequal, compared)
}

#[test]
fn finds_sampling_seeded_by_task_id() {
    let (unequal, compared) = unequal_draws(LeadMutants::default(), extent(50, 200));
    assert_eq!(
        unequal, 0,
        "I27 draws: equal content draws equally, in {compared} tasks"
    );
    assert!(
        compared > extent(50, 200),
        "void: only {compared} tasks were drawn for in both jobs"
    );
    let bug = LeadMutants {
        seed_by_task_id: true,
        ..LeadMutants::default()
    };
    let (unequal, compared) = unequal_draws(bug, 20);
    assert_eq!(unequal, compared, "the bug is found in every task");
}

#[test]
fn finds_success_despite_unread_documents() {
    let lead = LeadMutants {
        succeeds_in_part: true,
        ..LeadMutants::default()
    };
    finds(
        "success in part",
        Bugs {
            lead,
            ..Bugs::default()
        },
    );
}

#[test]
fn finds_outdated_work_kept() {
    let lead = LeadMutants {
        keeps_outdated: true,
        ..LeadMutants::default()
    };
    finds(
        "outdated work kept",
        Bugs {
            lead,
            ..Bugs::default()
        },
    );
}

#[test]
fn finds_a_missing_writer_input() {
    let lead = LeadMutants {
        forgets_input: true,
        ..LeadMutants::default()
    };
    finds(
        "one report forgotten",
        Bugs {
            lead,
            ..Bugs::default()
        },
    );
}

#[test]
fn finds_missing_writer_coverage() {
    let lead = LeadMutants {
        forgets_coverage: true,
        ..LeadMutants::default()
    };
    finds(
        "coverage forgotten",
        Bugs {
            lead,
            ..Bugs::default()
        },
    );
}

#[test]
fn finds_an_agent_started_without_its_steps() {
    let lead = LeadMutants {
        forgets_steps: true,
        ..LeadMutants::default()
    };
    finds(
        "steps forgotten",
        Bugs {
            lead,
            ..Bugs::default()
        },
    );
}

#[test]
fn finds_a_blackboard_missing_a_version() {
    let lead = LeadMutants {
        forgets_version: true,
        ..LeadMutants::default()
    };
    finds(
        "a version forgotten",
        Bugs {
            lead,
            ..Bugs::default()
        },
    );
}

#[test]
fn finds_a_review_of_an_old_version() {
    let lead = LeadMutants {
        reviews_first_version: true,
        ..LeadMutants::default()
    };
    finds(
        "first version reviewed",
        Bugs {
            lead,
            ..Bugs::default()
        },
    );
}

#[test]
fn finds_a_recall_for_the_wrong_document_kind() {
    let lead = LeadMutants {
        recalls_for_other_kind: true,
        ..LeadMutants::default()
    };
    finds(
        "recall for another kind",
        Bugs {
            lead,
            ..Bugs::default()
        },
    );
}

#[test]
fn finds_a_memo_key_that_ignores_content() {
    let lead = LeadMutants {
        memo_without_content: true,
        ..LeadMutants::default()
    };
    // It shows only where a changed document is read again, which is rare in the usual histories.
    let setup = Setup {
        bugs: Bugs {
            lead,
            ..Bugs::default()
        },
        kind: Kind::Restless,
        ..Setup::default()
    };
    finds_among("memo key without content", setup);
}

#[test]
fn finds_a_partial_result_of_outdated_work() {
    let restless = Setup {
        kind: Kind::Restless,
        only_consequences: true,
        ..Setup::default()
    };
    for seed in 0..extent(200, SEEDS) {
        let found = run(Setup { seed, ..restless }).err();
        assert_eq!(found, None, "seed={seed}");
    }
    let bugs = Bugs {
        lead: LeadMutants {
            shows_outdated: true,
            ..LeadMutants::default()
        },
        ..Bugs::default()
    };
    finds_among("outdated work shown", Setup { bugs, ..restless });
}

#[test]
fn finds_key_per_attempt() {
    finds(
        "key per attempt",
        Bugs {
            key_per_attempt: true,
            ..Bugs::default()
        },
    );
}

#[test]
fn finds_reservation_leaked() {
    let lead = LeadMutants {
        leaks_reservation: true,
        ..LeadMutants::default()
    };
    finds(
        "reservation leaked",
        Bugs {
            lead,
            ..Bugs::default()
        },
    );
}

#[test]
fn finds_an_uncharged_call() {
    let lead = LeadMutants {
        forgets_calls: true,
        ..LeadMutants::default()
    };
    finds(
        "call not booked",
        Bugs {
            lead,
            ..Bugs::default()
        },
    );
}

#[test]
fn finds_a_stall_treated_as_a_crash() {
    let lead = LeadMutants {
        keeps_stalled_steps: true,
        ..LeadMutants::default()
    };
    finds(
        "stalled steps kept",
        Bugs {
            lead,
            ..Bugs::default()
        },
    );
}

#[test]
fn finds_escalation_without_a_rejection() {
    let lead = LeadMutants {
        escalates_on_any_failure: true,
        ..LeadMutants::default()
    };
    finds(
        "handed on unrefused",
        Bugs {
            lead,
            ..Bugs::default()
        },
    );
}

#[test]
fn finds_a_return_to_a_smaller_model() {
    let lead = LeadMutants {
        forgets_escalation: true,
        ..LeadMutants::default()
    };
    finds(
        "back to a smaller model",
        Bugs {
            lead,
            ..Bugs::default()
        },
    );
}

#[test]
fn finds_searches_beyond_the_budget() {
    let lead = LeadMutants {
        overshoots_searches: true,
        ..LeadMutants::default()
    };
    finds(
        "searches beyond the budget",
        Bugs {
            lead,
            ..Bugs::default()
        },
    );
}

#[test]
fn finds_a_repeated_recorded_call() {
    finds(
        "recorded call made again",
        Bugs {
            calls_again: true,
            ..Bugs::default()
        },
    );
}

/// A bug in what becomes of answers, among jobs that ask people.
fn finds_among_questions(name: &str, lead: LeadMutants) {
    let bugs = Bugs {
        lead,
        ..Bugs::default()
    };
    let kind = Kind::Asking;
    finds_among(
        name,
        Setup {
            bugs,
            kind,
            ..Setup::default()
        },
    );
}

#[test]
fn finds_an_answer_acknowledged_before_sync() {
    let lead = LeadMutants {
        replies_before_sync: true,
        ..LeadMutants::default()
    };
    finds_among_questions("reply before sync", lead);
}

#[test]
fn finds_a_lead_left_running_while_awaiting_answers() {
    let lead = LeadMutants {
        leads_while_waiting: true,
        ..LeadMutants::default()
    };
    finds_among_questions("lead that waits for people", lead);
}
