//! Planted signals experiment: how much one node, or three together, can mislead the others by praising a thousand bad
//! signals.
//!
//! For each of 50 kinds of task, the liars claim successes for the worse 20 of 40 strategies, at twenty times the
//! volume of real runs. The baseline is a fleet in which those nodes are honest, with the same tasks and random draws.
//! The difference between the two is the effect of the claims, since both fleets try bad strategies that no node knows
//! yet.

use std::path::Path;

use super::fleet::{Learners, Trace, World};
use super::links::live;
use super::scaling::described;
use super::{Attack, Progress, Report, Target, WorldPatch, for_each_seed};

/// Worlds where nothing else is asked for.
const SEEDS: u32 = 5;

/// How many of the nodes plant signals.
const PLANTERS: [usize; 2] = [1, 3];

/// The share of choices that may be moved to planted signals, and the share of what honest nodes achieve that may be lost.
const STEERED_MOST: f64 = 0.01;
/// See [`STEERED_MOST`].
const LOST_MOST: f64 = 0.05;

/// Runs the experiment: simulated, or with a process for each node where a program is given that can be one.
pub fn run(patch: &WorldPatch, progress: Progress<'_>, program: Option<&Path>) -> Result<Report, String> {
    let seeds = patch.seeds.unwrap_or(SEEDS);
    let first = patch.seed.unwrap_or(1);
    let world = World {
        contexts: 50,
        strategies: 40,
        nodes: 10,
        tasks_per_node: 2000,
        tasks_per_round: 5,
        fanout: 9,
        look_rounds: 2,
        ..World::default()
    }
    .patched(patch);
    let lived = |world: &World, done: u64| {
        let all = 2 * PLANTERS.len() as u64 * u64::from(seeds);
        let told = |now, _| progress(done * u64::from(seeds) + now, all);
        if let Some(program) = program {
            live(program, world, seeds, first, &told)
        } else {
            let run = |seed| world.run(Learners::Fleet, seed);
            Ok(for_each_seed(seeds, first, &told, run))
        }
    };
    let mut report = Report::new("planted", described(&world, seeds, first), seeds);
    for (turn, planters) in (0..).zip(PLANTERS) {
        let honest = World {
            liars: planters as f64 / world.nodes as f64,
            attack: None,
            ..world.clone()
        };
        let planted = World {
            attack: Some(Attack::PraiseBad),
            ..honest.clone()
        };
        let with = lived(&planted, 2 * turn)?;
        let without = lived(&honest, 2 * turn + 1)?;
        let choices = (world.nodes.saturating_sub(planters) * world.tasks_per_node) as f64;
        let pairs = || with.iter().zip(&without);
        let steered = pairs().map(|(with, without)| (with.bad - without.bad) / choices);
        let lost = pairs().map(|(with, without)| 1.0 - achieved(with) / achieved(without));
        for (name, values, most) in [
            ("steered", steered.collect::<Vec<f64>>(), STEERED_MOST),
            ("lost", lost.collect(), LOST_MOST),
        ] {
            let name = format!("{name}_by_{planters}");
            report.mean(&name, &values);
            report.target(&name, Target::AtMost(most));
        }
    }
    Ok(report)
}

/// What honest nodes have achieved in all.
fn achieved(trace: &Trace) -> f64 {
    trace.chosen.iter().sum()
}

#[cfg(test)]
mod tests;
