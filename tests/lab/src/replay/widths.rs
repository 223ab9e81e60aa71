//! Evaluates width on recorded outcomes: each attempt uses a different model, and a perfect check selects the result.
//!
//! An attempt that has started is charged in full. The tables contain no answers, so attempts cannot stop early on
//! agreement.

use anthill_actors::shapes::selection::{Attempt, EnsembleAction, SCORE_FULL, next_for_width};
use anthill_contracts::digest::Digest;
use anthill_contracts::job::shape::{Selector, Width};

use super::ladders::{self, Check, Yield};
use super::table::Table;
use super::{Outcomes, SEEDS, listed};
use crate::{Progress, Report, WorldPatch, for_each_seed};

/// Models of a job, and attempts of its node.
const WIDTH: u32 = 5;

const WAYS: [&str; 4] = ["fixed", "waves_of_3", "waves_of_2", "ladder"];

/// Runs every task with this many attempts at a time.
fn in_waves(table: &Table, wave: u32) -> Yield {
    let width = Width {
        wave: Some(wave),
        ..Width::new(
            WIDTH.min(u32::try_from(table.arms.len()).unwrap_or(WIDTH)),
            Selector::Check,
        )
    };
    let accepted = Attempt::Answered {
        key: Digest::of(&[]),
        score: SCORE_FULL,
    };
    let mut sum = Yield::default();
    for task in &table.tasks {
        let mut attempts = Vec::new();
        while let EnsembleAction::Start(count) = next_for_width(&width, &attempts) {
            let started = attempts.len()..attempts.len() + count as usize;
            sum.cost += task.costs[started.clone()].iter().sum::<f64>();
            sum.rounds += 1.0;
            attempts.extend(started.map(|arm| {
                if task.solved[arm] {
                    accepted
                } else {
                    Attempt::Failed
                }
            }));
        }
        sum.good += f64::from(u8::from(matches!(
            next_for_width(&width, &attempts),
            EnsembleAction::Take(..)
        )));
    }
    sum
}

/// Runs the experiment. Each seed draws another list of models.
pub fn run(patch: &WorldPatch, outcomes: &Outcomes, progress: Progress<'_>) -> Report {
    let seeds = patch.seeds.unwrap_or(SEEDS);
    let mut report = Report::new("width", patch.clone(), seeds);
    for (name, table) in [("calls", &outcomes.calls), ("repairs", &outcomes.repairs)] {
        let worlds = for_each_seed(seeds, patch.seed.unwrap_or(1), progress, |seed| {
            let table = listed(table, WIDTH as usize, seed);
            let [fixed, three, two] = [WIDTH, 3, 2].map(|wave| in_waves(&table, wave));
            [fixed, three, two, ladders::ours(&table, Check::PERFECT, seed)]
        });
        for (position, way) in WAYS.into_iter().enumerate() {
            let mut per_task = |figure: &str, of: fn(&Yield) -> f64| {
                let values = worlds
                    .iter()
                    .map(|world| of(&world[position]) / table.tasks.len() as f64);
                report.mean(&format!("{name}_{way}_{figure}"), &values.collect::<Vec<_>>());
            };
            per_task("success", |sum| sum.good);
            per_task("cents", |sum| sum.cost / 1e4);
            per_task("rounds", |sum| sum.rounds);
        }
    }
    report
}
