//! Mutation tests of the oracle: each seeded bug is enabled in turn, and must be found within a thousand seeds.
//!
//! A checker that has never found a bug proves nothing. The state machines' own checks are disabled here, and so are
//! checks for guarantees that no crash has actually broken yet: a bug must be found by its externally visible effects.
//!
//! In full runs, the search continues until a bug has been found ten times, which shows how rare its failures are. Most
//! bugs need only a fraction of the thousand seeds for that.

use anthill_kit::extent::extent;
use anthill_supervisors::lead::machine::LeadBugs;

use crate::checks::Breach;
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
    let lead = LeadBugs {
        acknowledge_before_sync: true,
        ..LeadBugs::default()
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
fn finds_steps_that_go_a_frame_early() {
    let lead = LeadBugs {
        acknowledges_ahead: true,
        ..LeadBugs::default()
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
fn finds_recall_again() {
    let lead = LeadBugs {
        recall_again: true,
        ..LeadBugs::default()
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
fn finds_a_recall_past_the_cut() {
    let lead = LeadBugs {
        recall_past_cut: true,
        ..LeadBugs::default()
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
fn unequal_draws(lead: LeadBugs, seeds: u64) -> (usize, usize) {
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
fn finds_a_seed_that_is_the_task_s_id() {
    let (unequal, compared) = unequal_draws(LeadBugs::default(), extent(50, 200));
    assert_eq!(
        unequal, 0,
        "I27 draws: equal content draws equally, in {compared} tasks"
    );
    assert!(
        compared > extent(50, 200),
        "void: only {compared} tasks were drawn for in both jobs"
    );
    let bug = LeadBugs {
        seed_by_task_id: true,
        ..LeadBugs::default()
    };
    let (unequal, compared) = unequal_draws(bug, 20);
    assert_eq!(unequal, compared, "the bug is found in every task");
}

#[test]
fn finds_success_in_part() {
    let lead = LeadBugs {
        succeeds_in_part: true,
        ..LeadBugs::default()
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
    let lead = LeadBugs {
        keeps_outdated: true,
        ..LeadBugs::default()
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
fn finds_a_writer_that_is_given_too_little() {
    let lead = LeadBugs {
        forgets_input: true,
        ..LeadBugs::default()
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
fn finds_a_writer_that_does_not_know_what_was_covered() {
    let lead = LeadBugs {
        forgets_coverage: true,
        ..LeadBugs::default()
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
fn finds_an_agent_that_begins_without_its_steps() {
    let lead = LeadBugs {
        forgets_steps: true,
        ..LeadBugs::default()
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
fn finds_a_blackboard_that_begins_with_too_little() {
    let lead = LeadBugs {
        forgets_version: true,
        ..LeadBugs::default()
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
    let lead = LeadBugs {
        reviews_first_version: true,
        ..LeadBugs::default()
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
fn finds_a_recall_for_another_kind_of_document() {
    let lead = LeadBugs {
        recalls_for_other_kind: true,
        ..LeadBugs::default()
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
fn finds_a_memo_key_that_is_blind_to_content() {
    let lead = LeadBugs {
        memo_without_content: true,
        ..LeadBugs::default()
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
        lead: LeadBugs {
            shows_outdated: true,
            ..LeadBugs::default()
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
    let lead = LeadBugs {
        leaks_reservation: true,
        ..LeadBugs::default()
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
fn finds_a_call_that_is_paid_for_and_not_booked() {
    let lead = LeadBugs {
        forgets_calls: true,
        ..LeadBugs::default()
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
fn finds_a_stall_that_is_taken_for_a_crash() {
    let lead = LeadBugs {
        keeps_stalled_steps: true,
        ..LeadBugs::default()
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
fn finds_a_task_that_is_handed_on_without_a_refusal() {
    let lead = LeadBugs {
        climbs_unrefused: true,
        ..LeadBugs::default()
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
fn finds_a_task_that_goes_back_to_a_smaller_model() {
    let lead = LeadBugs {
        steps_down: true,
        ..LeadBugs::default()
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
    let lead = LeadBugs {
        overshoots_searches: true,
        ..LeadBugs::default()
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
fn finds_a_recorded_call_that_is_made_again() {
    finds(
        "recorded call made again",
        Bugs {
            calls_again: true,
            ..Bugs::default()
        },
    );
}

/// A bug in what becomes of answers, among jobs that ask people.
fn finds_among_questions(name: &str, lead: LeadBugs) {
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
fn finds_an_answer_that_is_taken_in_and_lost() {
    let lead = LeadBugs {
        replies_at_once: true,
        ..LeadBugs::default()
    };
    finds_among_questions("reply before sync", lead);
}

#[test]
fn finds_a_lead_that_waits_for_people() {
    let lead = LeadBugs {
        leads_while_waiting: true,
        ..LeadBugs::default()
    };
    finds_among_questions("lead that waits for people", lead);
}
