//! Compares small fleets over real network links with their simulations, in three scenarios: a liar, a change in the
//! world and a newcomer. Each node is a separate process (see [`crate::links`]).
//!
//! Both get the same tasks and random draws. Only the delivery of facts differs, which sometimes changes which of two
//! equal strategies is tried first. The results may therefore differ only by chance.

use std::path::Path;

use super::fleet::{Learners, Pace, Trace, World};
use super::links::live;
use super::scaling::described;
use super::{Attack, Flip, FlipKind, Join, Progress, Report, Target, WorldPatch, for_each_seed};

/// Worlds where nothing else is asked for.
const SEEDS: u32 = 10;

/// Tasks of each node, with the event in the middle.
const TASKS: usize = 400;

/// Most standard errors between the figures of both. Without any difference one comparison in twenty lies beyond.
const ERRORS_MOST: f64 = 2.0;

/// What happens in the world.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Event {
    /// One of five nodes lies.
    Liar,
    /// All strategies are reversed.
    Change,
    /// The fifth node comes late.
    Newcomer,
}

impl Event {
    const fn name(self) -> &'static str {
        match self {
            Self::Liar => "poison",
            Self::Change => "drift",
            Self::Newcomer => "join",
        }
    }

    fn world(self) -> World {
        let small = World {
            contexts: 4,
            nodes: 5,
            tasks_per_node: TASKS,
            // Everything is heard by the next round, as it is over links.
            fanout: 4,
            look_rounds: 10,
            ..World::default()
        };
        match self {
            Self::Liar => World {
                liars: 0.2,
                attack: Some(Attack::FakeVolume),
                ..small
            },
            Self::Change => World {
                flip: Some(Flip {
                    at: TASKS / 2,
                    kind: FlipKind::ReverseAll,
                }),
                pace: Pace::Rare,
                ..small
            },
            Self::Newcomer => World {
                nodes: 4,
                join: Some(Join {
                    at: TASKS / 2,
                    nodes: 1,
                }),
                ..small
            },
        }
    }

    /// What the event costs: all that is lost beside a liar, after the change, by the newcomer.
    fn regret(self, world: &World, trace: &Trace) -> f64 {
        match self {
            Self::Liar => trace.regret(..),
            Self::Change => trace.regret(world.flip.map_or(0, |flip| flip.at)..),
            Self::Newcomer => trace.late_regret(),
        }
    }
}

/// Runs the experiment. `program` can be a node.
pub fn run(
    event: Event,
    patch: &WorldPatch,
    progress: Progress<'_>,
    program: &Path,
) -> Result<Report, String> {
    let seeds = patch.seeds.unwrap_or(SEEDS);
    let first = patch.seed.unwrap_or(1);
    let world = event.world().patched(patch);
    let lived = live(program, &world, seeds, first, progress)?;
    let regrets = |traces: &[Trace]| -> Vec<f64> {
        let regrets = traces.iter().map(|trace| event.regret(&world, trace));
        regrets.collect()
    };
    let simulated = for_each_seed(seeds, first, &|_, _| {}, |seed| world.run(Learners::Fleet, seed));
    let name = format!("{} over links", event.name());
    let mut report = Report::new(&name, described(&world, seeds, first), seeds);
    report.mean("regret_simulated", &regrets(&simulated));
    report.mean("regret_linked", &regrets(&lived));
    let difference = report.figures["regret_linked"] - report.figures["regret_simulated"];
    let error = |name: &str| report.errors.get(name).copied().unwrap_or_default();
    let error = error("regret_simulated").hypot(error("regret_linked"));
    // A single world has no error to compare with.
    if error > 0.0 {
        report.figure("difference_in_errors", difference.abs() / error);
        report.target("difference_in_errors", Target::AtMost(ERRORS_MOST));
    }
    Ok(report)
}
