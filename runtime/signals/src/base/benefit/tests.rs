//! Benefit reports over runs with known scores.

use super::*;
use crate::base::external::tests::{NOW, base, teach, tenant};

const DAY_MS: u64 = 24 * 60 * 60 * 1000;

fn group(successes: u64, runs: u64) -> GroupSums {
    GroupSums {
        runs,
        score_milli: successes * 1000,
        tokens: runs * 20,
    }
}

fn record(base: &mut KnowledgeBase, at: u64, treated: GroupSums, control: GroupSums) -> ScoredRun {
    let kind = "work".parse().expect("a scope");
    base.store.write_scope_paths(tenant(), &kind);
    let run = ScoredRun {
        tenant: tenant(),
        scope: ScopeId::from_path(&kind),
        started: at,
        counted: at,
        sums: RunSums { treated, control },
    };
    add_run(&mut base.store, &run).expect("it fits");
    run
}

#[test]
fn the_advice_follows_the_data() {
    for (control, expected) in [
        (
            group(0, 1),
            "about 400 more runs, or raise `knowledge.control_share`",
        ),
        (group(0, 15), "Lessons help"),
        (group(9, 15), "No clear difference"),
        (group(15, 15), "Lessons harm"),
    ] {
        let mut base = base(1);
        assert!(base.benefit(tenant(), NOW).advice.starts_with("No scored runs"));
        record(&mut base, NOW, group(900, 1500), control);
        let Benefit { total, advice, .. } = base.benefit(tenant(), NOW);
        assert!(advice.contains(expected), "{advice}");
        assert_eq!(total.gain.is_some(), control.runs >= GROUP_RUNS_MIN);
    }
}

#[test]
fn periods_merge_without_loss_and_expire_after_30_days() {
    let mut base = base(1);
    let midnight = NOW - NOW % DAY_MS + DAY_MS;
    for hour in 0..40 * 24 {
        let now = midnight + hour * DAY_MS / 24;
        record(&mut base, now, group(1, 1), group(0, 0));
        let Benefit { total, periods, .. } = base.benefit(tenant(), now);
        assert_eq!(total.treated.runs, (hour / 24).min(29) * 24 + hour % 24 + 1);
        assert_eq!(
            periods
                .iter()
                .map(|period| period.total.treated.runs)
                .sum::<u64>(),
            total.treated.runs
        );
        assert!((hour.min(6)..=PERIODS_MAX).contains(&(periods.len() as u64)));
    }
    assert_eq!(base.benefit(tenant(), midnight + 70 * DAY_MS).kinds, []);
}

#[test]
fn gain_is_not_confounded_by_harder_days() {
    let mut base = base(1);
    record(&mut base, NOW, group(900, 1000), group(9, 10));
    record(&mut base, NOW + DAY_MS, group(300, 1000), group(30, 100));
    let gain = base
        .benefit(tenant(), NOW + DAY_MS)
        .total
        .gain
        .expect("enough runs");
    assert!(gain.mean.abs() < 1e-9, "{gain:?}");
}

#[test]
fn only_runs_that_were_added_are_subtracted() {
    let mut own = base(1);
    record(&mut own, NOW, group(5, 10), group(1, 5));
    let before = own.benefit(tenant(), NOW);
    record(&mut own, NOW, group(1, 1), group(0, 0));
    for counted in [NOW, NOW - 1] {
        let mut replay = base(1);
        record(&mut replay, counted, group(1, 1), group(0, 0));
        for fact in replay.facts() {
            crate::base::retraction::subtract(&mut own.store, fact, NOW);
        }
        assert_eq!(own.benefit(tenant(), NOW), before);
    }
}

#[test]
fn tallies_sum_across_nodes_and_skip_invalid_ones() {
    let [mut first, mut second] = [1, 2].map(base);
    record(&mut first, NOW, group(5, 10), group(0, 0));
    let run = record(&mut second, NOW, group(5, 10), group(0, 0));
    first.import(second.facts_shared_with(tenant()), NOW);
    assert_eq!(first.benefit(tenant(), NOW).total.treated.runs, 20);
    assert_eq!(first.stats(tenant(), NOW).newer, 0);

    let mut invalid = local_tally(&second.store, &run).expect("it was written");
    invalid.period_ms = 0;
    let (writer, replica) = second.store.writer_for(tenant());
    writer.write_extension(replica, invalid.to_fact(run.scope), NOW);
    first.import(second.facts_shared_with(tenant()), NOW);
    assert_eq!(first.benefit(tenant(), NOW).total.treated.runs, 10);
}

#[test]
fn tallies_cannot_crowd_out_pins() {
    let mut base = base(1);
    let lesson = teach(&mut base, "Measure twice.");
    let run = record(&mut base, NOW, group(1, 1), group(0, 0));
    for scope in (0..30_000).map(ScopeId) {
        add_run(&mut base.store, &ScoredRun { scope, ..run });
    }
    assert!(base.replica().extensions(TALLY_KIND).count() < 30_000);
    base.pin_lesson(tenant(), lesson, true, NOW)
        .expect("it is a lesson");
    assert!(crate::beliefs::pins::is_pinned(base.replica(), tenant(), lesson));
}
