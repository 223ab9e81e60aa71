//! Tests the replay on synthetic tables with known results.

use super::table::{Arm, Task};
use super::*;

/// Tasks of four kinds under these arms; `solves` says by number of the task, kind and arm whether it is solved.
fn table(arms: &[(&str, &str, f64)], tasks: usize, solves: impl Fn(usize, usize, usize) -> bool) -> Table {
    let task = |number: usize| Task {
        kind: number % 4,
        solved: (0..arms.len())
            .map(|arm| solves(number, number % 4, arm))
            .collect(),
        costs: arms.iter().map(|(_, _, cost)| *cost).collect(),
    };
    Table {
        kinds: (0..4).map(|kind| format!("kind-{kind}")).collect(),
        arms: arms
            .iter()
            .map(|(name, model, _)| Arm {
                name: (*name).to_owned(),
                model: (*model).to_owned(),
            })
            .collect(),
        tasks: (0..tasks).map(task).collect(),
    }
}

/// Two ways of one model: the usual one is right for three kinds of calls, the other one for the fourth. Earlier it was
/// the other way around.
fn outcomes() -> Outcomes {
    let ways = [("plain", "model", 100.0), ("tools", "model", 100.0)];
    let solves = |number: usize, is_right: bool| (number / 4) % 10 < if is_right { 9 } else { 2 };
    let calls = |earlier: usize| {
        table(&ways, 400, move |number, kind, arm| {
            solves(number, (usize::from(kind == 3) + earlier) % 2 == arm)
        })
    };
    // The small model solves every other task, and the large one nearly all.
    let sizes = [("small", "small", 10.0), ("large", "large", 1_000.0)];
    Outcomes {
        calls: calls(0),
        earlier_calls: calls(1),
        repairs: table(&sizes, 200, |number, _, arm| {
            [(number / 4).is_multiple_of(2), number % 50 > 1][arm]
        }),
        studied: vec!["model".to_owned()],
    }
}

#[test]
fn strategies_are_learned_per_kind_and_escalation_stays_cheap() {
    let patch = WorldPatch {
        seeds: Some(3),
        ..WorldPatch::default()
    };
    let report = run(&patch, &outcomes(), &|_, _| ());
    let figure = |name: &str| report.figures[name];
    // The best single way is wrong for every fourth call, which costs 70 successes of 400.
    assert!(
        figure("ways_successes_over_single_least") > 25.0,
        "{:?}",
        report.figures
    );
    let saved = figure("ladder_repairs_cost_per_good_over_all");
    assert!(
        (0.9..1.1).contains(&saved),
        "the small model pays: {:?}",
        report.figures
    );
    // What was right before the change is wrong after it, and evidence of it is in the way.
    assert!(
        figure("change_regret_over_thompson_before") < figure("change_regret_over_thompson_after") * 2.0,
        "{:?}",
        report.figures
    );
    assert!(
        report
            .targets
            .keys()
            .all(|name| report.figures.contains_key(name))
    );
    assert_eq!(report.figures, run(&patch, &outcomes(), &|_, _| ()).figures);
}

#[test]
fn regret_is_relative_to_the_best_strategy_per_kind() {
    let calls = outcomes().calls;
    assert!(
        (calls.loss_of_single() - 70.0).abs() < 1e-9,
        "{}",
        calls.loss_of_single()
    );
    let one_way = calls.only(&[0]);
    assert!(one_way.loss_of_single().abs() < 1e-9);
    assert_eq!(
        calls.ways().into_iter().collect::<Vec<_>>(),
        [("model", vec![0, 1])]
    );
}

/// Every order of some of these arms.
fn orders(arms: &[usize]) -> Vec<Vec<usize>> {
    let mut all = vec![Vec::new()];
    for arm in arms {
        let rest: Vec<usize> = arms.iter().copied().filter(|other| other != arm).collect();
        for mut order in orders(&rest) {
            order.insert(0, *arm);
            all.push(order);
        }
    }
    all
}

#[test]
fn cheapest_order_beats_or_ties_every_fixed_order() {
    let arms = [
        ("a", "a", 1.0),
        ("b", "b", 3.0),
        ("c", "c", 4.0),
        ("d", "d", 20.0),
    ];
    for seed in 0..20 {
        let table = table(&arms, 60, |number, _, arm| {
            Lots::of(&[seed, number as u64, arm as u64]).is([0.3, 0.5, 0.4, 0.8][arm])
        });
        for order in orders(&[0, 1, 2, 3]) {
            let paid = ladders::all(&table.only(&order), Check::PERFECT, seed);
            let [with_last, any] = ladders::cheapest(&table, paid.good);
            assert!(
                any <= with_last && any <= paid.cost + 1e-9,
                "{order:?}: {any} {paid:?}"
            );
            assert!(!order.contains(&3) || with_last <= paid.cost + 1e-9, "{order:?}");
        }
        let whole = ladders::all(&table, Check::PERFECT, seed);
        assert!(ladders::cheapest(&table, whole.good)[0].is_finite());
        assert!(ladders::cheapest(&table, whole.good + 1.0)[1].is_infinite());
    }
}

#[test]
fn check_has_the_configured_error_rates() {
    let arms = [("good", "good", 1.0), ("bad", "bad", 1.0)];
    let table = table(&arms, 4_000, |_, _, arm| arm == 0);
    let share = |arm: usize| {
        let yields = ladders::all(&table.only(&[arm]), ERRING, 7);
        yields.good / 4_000.0
    };
    assert!((share(0) - 0.95).abs() < 0.02, "{}", share(0));
    assert!(share(1).abs() < 1e-9, "accepted bad work is no good work");
    // What is refused goes on, and what is accepted does not: a tenth of the bad work is taken for good.
    let after_bad = ladders::all(&table.only(&[1, 0]), ERRING, 7);
    assert!(
        (after_bad.good / 4_000.0 - 0.9 * 0.95).abs() < 0.03,
        "{after_bad:?}"
    );
}

#[test]
fn inconsistent_table_is_rejected() {
    let check = |damage: fn(&mut Table)| {
        let mut calls = outcomes().calls;
        damage(&mut calls);
        calls.check().expect_err("it is damaged")
    };
    assert_eq!(outcomes().calls.check(), Ok(()));
    assert!(check(|calls| calls.tasks[0].kind = 9).contains("kind"));
    assert!(check(|calls| calls.tasks[1].solved.truncate(1)).contains("every arm"));
    assert!(check(|calls| calls.tasks[2].costs[0] = f64::NAN).contains("cost"));
    assert!(check(|calls| calls.tasks.clear()).contains("two arms"));
}

#[test]
fn waves_trade_rounds_for_cost_at_the_same_success() {
    let arms = ["a", "b", "c", "d", "e"].map(|name| (name, name, 10_000.0));
    // Each of the five models solves one task in six.
    let repairs = table(&arms, 60, |number, _, arm| number % 6 == arm);
    let patch = WorldPatch {
        seeds: Some(1),
        ..WorldPatch::default()
    };
    let report = widths::run(
        &patch,
        &Outcomes {
            repairs,
            ..outcomes()
        },
        &|_, _| (),
    );
    let sixths = |way: &str| {
        ["success", "cents", "rounds"]
            .map(|figure| format!("{:.0}", 6.0 * report.figures[&format!("repairs_{way}_{figure}")]))
    };
    assert_eq!(sixths("fixed"), ["5", "30", "6"]);
    assert_eq!(sixths("waves_of_3"), ["5", "24", "9"]);
    assert_eq!(sixths("waves_of_2"), ["5", "22", "12"]);
}
