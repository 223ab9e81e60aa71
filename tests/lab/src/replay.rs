//! Replay experiment: measures what the runtime learns from recorded outcomes of real models on real tasks.
//!
//! A node starts with no knowledge and sees every task of a table once, in random order, through the production calls
//! ([`node`]). The outcome of each choice is looked up. The baselines on the same tasks are the best single arm and the
//! best arm per kind, both in hindsight, and plain Thompson sampling and a greedy learner, both per kind. For
//! escalation, they are all models from cheapest to most expensive, and the cheapest fixed order.
//!
//! The experiment answers four questions: whether strategies are learned per kind of task, what escalation costs per
//! result, what happens when the models change, and what it costs to split the tasks across a fleet. The tables are not
//! part of the project, and the experiment cannot run without them. All runs use the runtime's parameters.

pub mod table;
pub mod widths;

mod ladders;
mod learners;
mod node;

use anthill_contracts::job::spec::RoutingSpec;

use super::fleet::curve::error_without_each;
use super::{Progress, Report, Target, WorldPatch, for_each_seed};
use crate::lots::Lots;
use ladders::{Check, Yield};
use learners::Learner;
use table::Table;

/// Worlds.
const SEEDS: u32 = 20;

/// Nodes of the fleet that shares the tasks.
const NODES: usize = 8;

/// A check that errs.
const ERRING: Check = Check {
    accepts_bad: 0.10,
    refuses_good: 0.05,
};

/// The purpose of chance that draws the models of a list.
const LIST_LOTS: u64 = 25;

/// What was recorded.
#[derive(Debug, Clone, PartialEq)]
pub struct Outcomes {
    /// Function calls, with models that can be called in one way or in several.
    pub calls: Table,
    /// The same calls as they came out earlier, with the arms that there were.
    pub earlier_calls: Table,
    /// Repairs of repositories.
    pub repairs: Table,
    /// The models whose ways of working are held to the targets; the others tell whether these were a lucky choice.
    pub studied: Vec<String>,
}

/// What one learner lost on each model, in successes.
type Losses = Vec<f64>;

/// What became of one seed.
#[derive(Debug, Clone)]
struct World {
    /// By model with several ways of working: ours, Thompson's and the greedy learner's.
    ways: [Losses; 3],
    /// The same of a fleet of ours, for the studied models.
    fleet: Losses,
    /// Summed over models that there were earlier: before the change and after it, ours and Thompson's.
    change: [[f64; 2]; 2],
    /// Ladders for calls and repairs.
    ladders: [Ladder; 2],
}

/// A ladder of ours beside fixed ones.
#[derive(Debug, Clone, Copy)]
struct Ladder {
    ours: Yield,
    all: Yield,
    /// What the cheapest fixed order pays for as many results, if it ends with the largest model as ours does, and if it may
    /// end anywhere.
    cheapest: [f64; 2],
    /// What a learner pays that is told everything after each task, as a multiple of the first of these for as many results as its own.
    informed: f64,
    /// Ours and all models from cheap to dear, with a check that errs.
    erring: [Yield; 2],
}

/// Models with several ways of working.
struct Ways {
    tables: Vec<Table>,
    is_studied: Vec<bool>,
    /// What the best single way of each model loses.
    single: Losses,
    /// Tables of models before a change and after it.
    changed: Vec<[Table; 2]>,
}

impl Ways {
    fn of(outcomes: &Outcomes) -> Self {
        let ways = outcomes.calls.ways();
        let tables: Vec<Table> = ways.values().map(|arms| outcomes.calls.only(arms)).collect();
        let earlier = outcomes.earlier_calls.ways().into_iter();
        let changed = earlier.filter_map(|(model, arms)| {
            let before = outcomes.earlier_calls.only(&arms);
            let after = outcomes.calls.only(ways.get(model)?);
            // A way that came later would be a change of another kind.
            (before.arms == after.arms).then_some([before, after])
        });
        Self {
            is_studied: ways
                .keys()
                .map(|model| outcomes.studied.iter().any(|studied| studied == model))
                .collect(),
            single: tables.iter().map(Table::loss_of_single).collect(),
            changed: changed.collect(),
            tables,
        }
    }

    /// What a learner loses on each model.
    fn lose(&self, learner: Learner, seed: u64) -> Losses {
        self.tables
            .iter()
            .map(|table| learner.lose(&[table], seed)[0])
            .collect()
    }

    /// What a learner loses before and after the change, over all models.
    fn lose_by_change(&self, learner: Learner, seed: u64) -> [f64; 2] {
        self.changed.iter().fold([0.0; 2], |[before, after], [old, new]| {
            let lost = learner.lose(&[old, new], seed);
            [before + lost[0], after + lost[1]]
        })
    }

    /// What a fleet loses on each studied model.
    fn lose_as_fleet(&self, seed: u64) -> Losses {
        let studied = self
            .tables
            .iter()
            .zip(&self.is_studied)
            .filter(|(_, studied)| **studied);
        studied
            .map(|(table, _)| Learner::Ours(NODES).lose(&[table], seed)[0])
            .collect()
    }
}

/// Returns the table of a job that lists this number of models: any, the cheapest first.
fn listed(table: &Table, count: usize, seed: u64) -> Table {
    let by_price = table.by_price();
    let mut lots = Lots::of(&[seed, LIST_LOTS]);
    let places: Vec<usize> = (0..by_price.len()).collect();
    let mut listed = lots.some(&places, count);
    listed.sort_unstable();
    let listed: Vec<usize> = listed.into_iter().map(|place| by_price[place]).collect();
    table.only(&listed)
}

fn ladder(table: &Table, seed: u64) -> Ladder {
    let table = listed(table, RoutingSpec::MODELS_MAX, seed);
    let ours = ladders::ours(&table, Check::PERFECT, seed);
    let informed = ladders::informed(&table, seed);
    Ladder {
        ours,
        informed: informed.cost / ladders::cheapest(&table, informed.good)[0],
        all: ladders::all(&table, Check::PERFECT, seed),
        cheapest: ladders::cheapest(&table, ours.good),
        erring: [
            ladders::ours(&table, ERRING, seed),
            ladders::all(&table, ERRING, seed),
        ],
    }
}

/// Runs the experiment on what was recorded.
///
/// # Panics
/// When a table does not pass [`Table::check`].
pub fn run(patch: &WorldPatch, outcomes: &Outcomes, progress: Progress<'_>) -> Report {
    for table in [&outcomes.calls, &outcomes.earlier_calls, &outcomes.repairs] {
        if let Err(problem) = table.check() {
            panic!("the table must fit together: {problem}");
        }
    }
    let seeds = patch.seeds.unwrap_or(SEEDS);
    let first = patch.seed.unwrap_or(1);
    let ways = Ways::of(outcomes);
    let worlds = for_each_seed(seeds, first, progress, |seed| World {
        ways: [Learner::Ours(1), Learner::Thompson, Learner::Greedy].map(|learner| ways.lose(learner, seed)),
        fleet: ways.lose_as_fleet(seed),
        change: [Learner::Ours(1), Learner::Thompson].map(|learner| ways.lose_by_change(learner, seed)),
        ladders: [&outcomes.calls, &outcomes.repairs].map(|table| ladder(table, seed)),
    });
    let world = WorldPatch {
        nodes: Some(NODES),
        seeds: Some(seeds),
        seed: Some(first),
        ..WorldPatch::default()
    };
    let mut report = Report::new("replay", world, seeds);
    tell_ways(&mut report, &worlds, &ways);
    tell_change(&mut report, &worlds);
    tell_ladders(&mut report, &worlds);
    report
}

/// Adds a figure that is made of all worlds together, with its error.
fn tell(report: &mut Report, worlds: &[World], name: &str, figure: impl Fn(&[World]) -> f64) {
    report.figure(name, figure(worlds));
    report
        .errors
        .insert(name.to_owned(), error_without_each(worlds, figure));
}

/// By model the mean over worlds.
fn means(worlds: &[World], of: impl Fn(&World) -> &Losses) -> Losses {
    let count = worlds.len().max(1) as f64;
    let models = worlds.first().map_or(0, |world| of(world).len());
    (0..models)
        .map(|model| worlds.iter().map(|world| of(world)[model]).sum::<f64>() / count)
        .collect()
}

fn geometric_mean(values: &[f64]) -> f64 {
    let logs: f64 = values.iter().map(|value| value.max(f64::MIN_POSITIVE).ln()).sum();
    (logs / values.len().max(1) as f64).exp()
}

/// How ways of working are learned, by one node and by a fleet.
fn tell_ways(report: &mut Report, worlds: &[World], ways: &Ways) {
    let ratios = |worlds: &[World], other: usize, studied: bool| -> Vec<f64> {
        let ours = means(worlds, |world| &world.ways[0]);
        let others = means(worlds, |world| &world.ways[other]);
        let pairs = ours.iter().zip(&others).zip(&ways.is_studied);
        pairs
            .filter(|(_, is_studied)| **is_studied == studied)
            .map(|((ours, other), _)| ours / other.max(f64::MIN_POSITIVE))
            .collect()
    };
    let largest = |values: Vec<f64>| values.into_iter().fold(0.0, f64::max);
    tell(report, worlds, "ways_regret_over_thompson", |worlds| {
        geometric_mean(&ratios(worlds, 1, true))
    });
    tell(report, worlds, "ways_regret_over_thompson_worst", |worlds| {
        largest(ratios(worlds, 1, true))
    });
    tell(report, worlds, "ways_regret_over_greedy", |worlds| {
        geometric_mean(&ratios(worlds, 2, true))
    });
    if ways.is_studied.contains(&false) {
        tell(
            report,
            worlds,
            "ways_regret_over_thompson_other_models",
            |worlds| geometric_mean(&ratios(worlds, 1, false)),
        );
    }
    tell(report, worlds, "ways_successes_over_single_least", |worlds| {
        let ours = means(worlds, |world| &world.ways[0]);
        let gains = ways.single.iter().zip(&ours).zip(&ways.is_studied);
        gains
            .filter(|(_, is_studied)| **is_studied)
            .map(|((single, ours), _)| single - ours)
            .fold(f64::INFINITY, f64::min)
    });
    tell(report, worlds, "fleet_regret_over_one_node", |worlds| {
        let alone = means(worlds, |world| &world.ways[0]);
        let alone = alone
            .iter()
            .zip(&ways.is_studied)
            .filter(|(_, studied)| **studied);
        let fleet: f64 = means(worlds, |world| &world.fleet).iter().sum();
        fleet / alone.map(|(lost, _)| lost).sum::<f64>().max(f64::MIN_POSITIVE)
    });
    report.target("ways_regret_over_thompson", Target::AtMost(0.85));
    report.target("ways_regret_over_thompson_worst", Target::AtMost(1.0));
    report.target("ways_successes_over_single_least", Target::AtLeast(0.0));
    report.target("fleet_regret_over_one_node", Target::AtMost(1.15));
}

/// What becomes of what was learned when the models change.
fn tell_change(report: &mut Report, worlds: &[World]) {
    for (phase, name) in ["before", "after"].into_iter().enumerate() {
        let name = format!("change_regret_over_thompson_{name}");
        tell(report, worlds, &name, |worlds| {
            let sum = |learner: usize| {
                worlds
                    .iter()
                    .map(|world| world.change[learner][phase])
                    .sum::<f64>()
            };
            sum(0) / sum(1).max(f64::MIN_POSITIVE)
        });
        report.target(&name, Target::AtMost(1.0));
    }
}

/// What ladders pay.
fn tell_ladders(report: &mut Report, worlds: &[World]) {
    for (place, (name, most)) in [("calls", 1.05), ("repairs", 1.0)].into_iter().enumerate() {
        let mut mean = |figure: &str, of: &dyn Fn(&Ladder) -> f64| {
            let values: Vec<f64> = worlds.iter().map(|world| of(&world.ladders[place])).collect();
            report.mean(&format!("ladder_{name}_{figure}"), &values);
        };
        mean("cost_over_best_order", &|ladder| {
            ladder.ours.cost / ladder.cheapest[0]
        });
        mean("informed_over_best_order", &|ladder| ladder.informed);
        mean("cost_over_any_part", &|ladder| {
            ladder.ours.cost / ladder.cheapest[1]
        });
        mean("good_over_all", &|ladder| ladder.ours.good / ladder.all.good);
        mean("cost_per_good_over_all", &|ladder| {
            ladder.ours.cost_per_good() / ladder.all.cost_per_good()
        });
        mean("cost_per_good_over_all_erring", &|ladder| {
            ladder.erring[0].cost_per_good() / ladder.erring[1].cost_per_good()
        });
        report.target(
            &format!("ladder_{name}_cost_over_best_order"),
            Target::AtMost(most),
        );
        let erring = format!("ladder_{name}_cost_per_good_over_all_erring");
        report.target(&erring, Target::AtMost(1.0));
    }
}

#[cfg(test)]
mod tests;
