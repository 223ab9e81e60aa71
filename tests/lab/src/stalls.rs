//! Stall detection experiment: how many looping agents the runtime's detector finds, and how many healthy ones it
//! stops.
//!
//! The input is synthetic traces with known labels. The baseline on the same traces is a detector that triggers on four
//! identical actions in a row, as some frameworks do.

mod traces;

use std::collections::BTreeMap;

use anthill_actors::stall::StallDetector;
use anthill_contracts::ports::tool::canonical_json;

use super::{Progress, Report, Target, WorldPatch, for_each_seed};
use crate::lots::Lots;
use traces::{Done, Kind, Trace};

/// Records of one world, half of them of agents that get on.
pub const TRACES: usize = 100;

/// Worlds.
const SEEDS: u32 = 20;

/// How often the same thing is done in a row before the plain detector strikes.
const IN_A_ROW: usize = 4;

/// Runs the experiment.
pub fn run(patch: &WorldPatch, progress: Progress<'_>) -> Report {
    let seeds = patch.seeds.unwrap_or(SEEDS);
    let first = patch.seed.unwrap_or(1);
    let world = WorldPatch {
        seeds: Some(seeds),
        seed: Some(first),
        ..WorldPatch::default()
    };
    let mut report = Report::new("stalls", world, seeds);
    let worlds = for_each_seed(seeds, first, progress, World::of);
    let column = |of: &dyn Fn(&World) -> f64| worlds.iter().map(of).collect::<Vec<f64>>();
    report.mean("recall", &column(&|world| world.struck(true, &strikes)));
    report.mean("false_positives", &column(&|world| world.struck(false, &strikes)));
    report.mean(
        "recall_in_a_row",
        &column(&|world| world.struck(true, &is_in_a_row)),
    );
    report.mean(
        "false_positives_in_a_row",
        &column(&|world| world.struck(false, &is_in_a_row)),
    );
    report.target("recall", Target::AtLeast(0.9));
    report.target("false_positives", Target::AtMost(0.05));
    let mut of_kinds: BTreeMap<Kind, Vec<bool>> = BTreeMap::new();
    for trace in worlds.iter().flat_map(|world| &world.0) {
        of_kinds.entry(trace.kind).or_default().push(strikes(trace));
    }
    for (kind, struck) in of_kinds {
        report.figure(&format!("struck_{}", kind.name()), share(struck.into_iter()));
    }
    report
}

/// The records of one seed.
struct World(Vec<Trace>);

impl World {
    fn of(seed: u64) -> Self {
        let mut lots = Lots::of(&[seed]);
        let traces = (0..TRACES).map(|number| {
            let kinds: &[Kind] = if number % 2 == 0 {
                &Kind::HEALTHY
            } else {
                &Kind::STALLED
            };
            Trace::of(kinds[lots.below(kinds.len())], &mut lots)
        });
        Self(traces.collect())
    }

    /// The share of the records of this truth in which a detector strikes.
    fn struck(&self, is_stalled: bool, detector: &dyn Fn(&Trace) -> bool) -> f64 {
        let of_truth = self
            .0
            .iter()
            .filter(|trace| trace.kind.is_stalled() == is_stalled);
        share(of_truth.map(detector))
    }
}

fn share(struck: impl Iterator<Item = bool>) -> f64 {
    let (count, all) = struck.fold((0, 0), |(count, all), struck| {
        (count + u32::from(struck), all + 1)
    });
    f64::from(count) / f64::from(all.max(1))
}

/// Whether the runtime would have ended this attempt.
fn strikes(trace: &Trace) -> bool {
    let mut detector = StallDetector::default();
    trace.done.iter().any(|done| {
        let seen = match done {
            Done::Called(call, result) => detector.record_call(call, result),
            Done::Refused(answer, reasons) => detector.record_rejection(answer, reasons),
        };
        seen.is_some()
    })
}

/// Whether the same thing was done several times in a row, with nothing between.
fn is_in_a_row(trace: &Trace) -> bool {
    let words = |done: &Done| match done {
        Done::Called(call, result) => format!("{} {} {result}", call.tool, canonical_json(&call.args)),
        Done::Refused(answer, reasons) => format!("{answer} {reasons}"),
    };
    let done: Vec<String> = trace.done.iter().map(words).collect();
    let mut windows = done.windows(IN_A_ROW);
    windows.any(|window| window.iter().all(|words| *words == window[0]))
}

#[cfg(test)]
mod tests;
