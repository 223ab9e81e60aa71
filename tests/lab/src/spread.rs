//! Propagation experiment: how quickly a new cell reaches every node, and how many bytes that costs.
//!
//! It uses the real gossip state machines and messages. A message takes one to three milliseconds or is lost, and a
//! round is 100 ms. Cells are written during the rounds. Byte counts cover everything that nodes send, including
//! requests and duplicates. Fleets of more than [`MEMBERS_MAX`] nodes, which the product does not allow, show how the
//! protocol scales.

use anthill_contracts::id::SignalId;
use anthill_contracts::knowledge::signal::BundleClass;
use anthill_contracts::ports::fleet::MEMBERS_MAX;
use anthill_signals::facts::fact::{CellKey, Fact, ScopeId};
use anthill_signals::facts::fixed;
use anthill_signals::facts::replica::Replica;
use anthill_signals::facts::writer::FactWriter;

use self::network::{Faults, Network, ROUND_MS, origin};
use super::{Progress, Report, Target, WorldPatch};
use crate::lots::Lots;

pub(crate) mod network;

/// Signals of one task's receipt.
const SIGNALS_PER_TASK: usize = 4;

/// Shares of messages that are lost, one run each.
const LOSSES: [f64; 3] = [0.0, 0.3, 0.5];

/// Sizes of the fleet.
const SIZES: [usize; 2] = [64, 1024];

/// Nodes that write a cell at one time; their cells spread side by side.
const WRITERS: usize = 48;

/// Later than this nothing is still on its way.
const ROUNDS_MAX: u64 = 120;

const fn quiet(loss: f64) -> Faults {
    Faults {
        loss,
        twice: 0.0,
        delay_ms: 3,
        skew_ms: 0,
    }
}

fn key(signal: usize, scope: usize) -> CellKey {
    CellKey {
        signal: SignalId::of_parts(&[&signal.to_le_bytes()]),
        scope: ScopeId::from_path(&format!("kind-{scope}").parse().expect("a path")),
        bundle: BundleClass::default(),
    }
}

/// A run of one task: evidence of its signals and of its scope.
fn task(
    writer: &mut FactWriter,
    replica: &mut Replica,
    now: u64,
    chance: &mut Lots,
    (contexts, strategies): (usize, usize),
) -> Vec<Fact> {
    let scope = chance.below(contexts);
    let all: Vec<usize> = (0..strategies).collect();
    let y = if chance.is(0.5) { fixed::ONE } else { 0 };
    let mut facts = Vec::new();
    for strategy in chance.some(&all, SIGNALS_PER_TASK) {
        let adv = y - fixed::ONE / 2 + i64::try_from(chance.below(6000)).expect("small");
        let key = key(scope * strategies + strategy, scope);
        facts.push(writer.update_cell(replica, key, now, |cell| {
            cell.slow = cell.slow.with_run(y, adv);
            cell.fast = cell.fast.with_run(y, adv);
            cell.total += 1;
        }));
    }
    let scope = key(0, scope).scope;
    facts.push(writer.update_scope_cell(replica, scope, now, |cell| {
        cell.slow = cell.slow.with_run(y, y - fixed::ONE / 2);
        cell.fast = cell.fast.with_run(y, y - fixed::ONE / 2);
    }));
    facts
}

/// Rounds after which each of a number of fresh cells was everywhere, the quickest first.
fn rounds(nodes: usize, loss: f64, seed: u64) -> Vec<f64> {
    let mut network = Network::new(nodes, quiet(loss), seed);
    let all: Vec<usize> = (0..nodes).collect();
    // Every origin is known everywhere before the clock is started, as in a fleet that has run for a while.
    warm(&mut network);
    let writers = network.chance.clone().some(&all, WRITERS);
    let begun = network.now;
    let mut open = Vec::new();
    for (place, node) in writers.into_iter().enumerate() {
        let key = key(1_000_000 + place, 0);
        network.write(node, |writer, replica, now| {
            vec![writer.update_cell(replica, key, now, |cell| {
                cell.slow = cell.slow.with_run(fixed::ONE, 0);
            })]
        });
        open.push((key, node));
    }
    let mut rounds = Vec::new();
    while !open.is_empty() && network.now < begun + ROUNDS_MAX * ROUND_MS {
        network.run(ROUND_MS / 10);
        let after = (network.now - begun) as f64 / ROUND_MS as f64;
        open.retain(|(key, writer)| {
            let mut replicas = network.nodes.iter().map(|node| &node.replica);
            let is_everywhere = replicas.all(|replica| replica.cell(key, origin(*writer)).is_some());
            if is_everywhere {
                rounds.push(after);
            }
            !is_everywhere
        });
    }
    rounds.extend(open.iter().map(|_| ROUNDS_MAX as f64));
    rounds
}

/// Gives every node a first cell of every other, as if all had met before.
fn warm(network: &mut Network) {
    let facts: Vec<Fact> = (0..network.nodes.len())
        .map(|index| {
            let now = network.clock(index);
            let node = &mut network.nodes[index];
            node.writer
                .update_cell(&mut node.replica, key(index, 0), now, |cell| cell.total = 1)
        })
        .collect();
    for node in &mut network.nodes {
        for fact in &facts {
            // Each is the first of its stream, so nothing is missing before it.
            node.replica.write(fact, network.now);
        }
    }
    network.run(2 * ROUND_MS);
}

/// Bytes per second that a node sends in a fleet where each ends a task per second, and entries that it holds per key.
fn load(nodes: usize, world: (usize, usize), seed: u64) -> (f64, f64) {
    // Every node stores every fact, so memory grows with the square of the fleet's size for each second simulated.
    let (warm_seconds, seconds): (u64, u64) = if nodes > MEMBERS_MAX { (1, 1) } else { (5, 15) };
    let mut network = Network::new(nodes, quiet(0.0), seed);
    warm(&mut network);
    let mut chance = Lots::seeded(seed ^ 0x5eed);
    let mut before = 0;
    for second in 0..warm_seconds + seconds {
        if second == warm_seconds {
            before = network.bytes_sent();
        }
        // Tasks end all over the second.
        let mut order: Vec<usize> = (0..nodes).collect();
        order = chance.some(&order, nodes);
        let mut passed = 0;
        for (place, node) in order.into_iter().enumerate() {
            let at = place as u64 * 1000 / nodes as u64;
            network.run(at - passed);
            passed = at;
            network.write(node, |writer, replica, now| {
                task(writer, replica, now, &mut chance, world)
            });
        }
        network.run(1000 - passed);
    }
    let bytes = (network.bytes_sent() - before) as f64 / seconds as f64 / nodes as f64;
    // Of the tasks' keys; those of the warm-up have one origin each.
    let held: Vec<f64> = (0..world.0 * world.1)
        .map(|number| {
            let cells = network.nodes[0].replica.cells(&key(number, number / world.1));
            cells.count() as f64
        })
        .collect();
    (bytes, held.iter().sum::<f64>() / held.len() as f64)
}

/// Returns the value below which this share of sorted values lies.
pub(crate) fn quantile(sorted: &[f64], share: f64) -> f64 {
    let place = (sorted.len() as f64 * share).ceil().max(1.0) - 1.0;
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "a place in a list of at most some thousands"
    )]
    sorted.get(place as usize).copied().unwrap_or(f64::NAN)
}

/// Returns the names under which the rounds of a fleet are reported. Those of a large fleet have `_flat` as an alias.
fn names(nodes: usize) -> Vec<String> {
    let alias = (nodes > MEMBERS_MAX).then(|| format!("{nodes}_flat"));
    std::iter::once(nodes.to_string()).chain(alias).collect()
}

/// Runs the experiment.
pub fn run(patch: &WorldPatch, progress: Progress<'_>) -> Report {
    let seeds = patch.seeds.unwrap_or(4).max(1);
    let first = patch.seed.unwrap_or(1);
    let world = (patch.contexts.unwrap_or(8), patch.strategies.unwrap_or(16));
    let sizes = patch.nodes.map_or(SIZES.to_vec(), |nodes| vec![nodes]);
    let losses = patch.loss.map_or(LOSSES.to_vec(), |loss| vec![loss]);
    let mut report = Report::new(
        "spread",
        WorldPatch {
            contexts: Some(world.0),
            strategies: Some(world.1),
            seeds: Some(seeds),
            seed: Some(first),
            ..patch.clone()
        },
        seeds,
    );
    // A thousand machines take as long as many small fleets, and one of them spreads as many cells.
    let seeds_of = |nodes: usize| if nodes > 256 { seeds.div_ceil(4) } else { seeds };
    let runs: u32 = sizes.iter().copied().map(seeds_of).sum();
    let total = u64::from(runs) * (losses.len() as u64 + 1);
    let mut done = 0;
    for nodes in sizes {
        for loss in &losses {
            let told = |one: u64, _| progress(done + one, total);
            let mut all: Vec<f64> =
                super::for_each_seed(seeds_of(nodes), first, &told, |seed| rounds(nodes, *loss, seed))
                    .into_iter()
                    .flatten()
                    .collect();
            done += u64::from(seeds_of(nodes));
            all.sort_by(f64::total_cmp);
            let percent = (loss * 100.0).round();
            for name in names(nodes) {
                report.figure(&format!("p50_rounds_{name}_loss_{percent}"), quantile(&all, 0.5));
                report.figure(&format!("p99_rounds_{name}_loss_{percent}"), quantile(&all, 0.99));
                if (*loss - 0.3).abs() < 1e-9 {
                    report.figure(&format!("p99_rounds_{name}"), quantile(&all, 0.99));
                }
                report
                    .series
                    .insert(format!("rounds_{name}_loss_{percent}"), all.clone());
            }
        }
        for name in names(nodes) {
            report.figure(&format!("limit_rounds_{name}"), (nodes as f64).log2());
        }
        let told = |one: u64, _| progress(done + one, total);
        let loads = super::for_each_seed(seeds_of(nodes), first, &told, |seed| load(nodes, world, seed));
        let bytes: Vec<f64> = loads.iter().map(|(bytes, _)| *bytes).collect();
        let entries: Vec<f64> = loads.iter().map(|(_, entries)| *entries).collect();
        if nodes <= MEMBERS_MAX {
            report.mean("bytes_per_second_per_node", &bytes);
        } else {
            report.mean(&format!("bytes_per_second_per_node_{nodes}"), &bytes);
        }
        report.mean(&format!("entries_per_key_{nodes}"), &entries);
        done += u64::from(seeds_of(nodes));
    }
    report.target("p99_rounds_64", Target::AtMost(12.0));
    report.target("p99_rounds_1024", Target::AtMost(16.0));
    report.target("bytes_per_second_per_node", Target::AtMost(20_000.0));
    report
}

#[cfg(test)]
mod tests;
