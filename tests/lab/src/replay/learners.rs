//! Learners that choose between strategies: our nodes and the textbook baselines.

use super::node::{Node, Turn};
use super::table::Table;
use crate::lots::Lots;

/// Who learns.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Learner {
    /// This number of nodes of ours that gossip, each with its share of the tasks.
    Ours(usize),
    /// Thompson sampling by kind: an even prior for each way, and the way of the largest draw (Thompson 1933).
    Thompson,
    /// By kind the way with the best mean, and at times any.
    Greedy,
}

/// How often the greedy learner takes any way.
const EPSILON: f64 = 0.1;

/// Purposes of chance, so that no two of them share a stream.
const THOMPSON_LOTS: u64 = 22;
const GREEDY_LOTS: u64 = 23;

impl Learner {
    /// Goes once through the tasks of each table in random order, one table after the other, from knowing nothing; for
    /// each the successes that it is expected to miss against the best way of each kind.
    pub(super) fn lose(self, tables: &[&Table], seed: u64) -> Vec<f64> {
        let arms = tables.first().map_or(0, |table| table.arms.len());
        let kinds = tables.first().map_or(0, |table| table.kinds.len());
        match self {
            Self::Ours(count) => {
                let nodes = (0..count).map(|number| Node::with_ways(number, arms)).collect();
                pass(&mut Colony { nodes, seed }, tables, seed)
            }
            Self::Thompson => pass(
                &mut Sampler {
                    seen: vec![vec![(1.0, 1.0); arms]; kinds],
                    lots: Lots::of(&[seed, THOMPSON_LOTS]),
                },
                tables,
                seed,
            ),
            Self::Greedy => pass(
                &mut Greedy {
                    seen: vec![vec![(1.0, 1.0); arms]; kinds],
                    lots: Lots::of(&[seed, GREEDY_LOTS]),
                },
                tables,
                seed,
            ),
        }
    }
}

/// Chooses a way for each task and is told what became of it.
trait Choose {
    /// Works on a task of a kind; `solved` says of each way whether it succeeds. Answers the way that was taken.
    fn work(&mut self, number: usize, kind: usize, solved: &[bool]) -> usize;
}

fn pass(learner: &mut dyn Choose, tables: &[&Table], seed: u64) -> Vec<f64> {
    let mut number = 0;
    let mut losses = Vec::new();
    for table in tables {
        let rates = table.rates();
        let mut lost = 0.0;
        for task in table.shuffled(seed).into_iter().map(|place| &table.tasks[place]) {
            let taken = learner.work(number, task.kind, &task.solved);
            let rates = &rates[task.kind];
            lost += rates.iter().copied().fold(0.0, f64::max) - rates[taken];
            number += 1;
        }
        losses.push(lost);
    }
    losses
}

/// Nodes of ours.
struct Colony {
    nodes: Vec<Node>,
    seed: u64,
}

impl Colony {
    /// Between two of its tasks a node gossips many times, so that all know everything by whatever ways it came.
    fn gossip(&mut self, turn: Turn) {
        if let Some((first, others)) = self.nodes.split_first_mut() {
            for other in &*others {
                first.pull(other, turn);
            }
            for other in others {
                other.pull(first, turn);
            }
        }
        for node in &mut self.nodes {
            node.tick(turn);
        }
    }
}

impl Choose for Colony {
    fn work(&mut self, number: usize, kind: usize, solved: &[bool]) -> usize {
        let count = self.nodes.len();
        let turn = Turn {
            seed: self.seed,
            number,
            kind,
            tier: 0,
        };
        let node = &mut self.nodes[number % count];
        let (way, receipt) = node.way(turn);
        node.learn(turn, receipt, solved[way], None);
        if number % count == count - 1 {
            self.gossip(turn);
        }
        way
    }
}

/// Successes and failures by kind and way, one of each imagined.
type Seen = Vec<Vec<(f64, f64)>>;

fn note(seen: &mut Seen, kind: usize, way: usize, is_solved: bool) {
    let (good, bad) = &mut seen[kind][way];
    *(if is_solved { good } else { bad }) += 1.0;
}

/// The place of the largest value, the first one of equals.
fn largest(values: impl Iterator<Item = f64>) -> usize {
    let mut best = (0, f64::NEG_INFINITY);
    for (place, value) in values.enumerate() {
        if value > best.1 {
            best = (place, value);
        }
    }
    best.0
}

struct Sampler {
    seen: Seen,
    lots: Lots,
}

impl Choose for Sampler {
    fn work(&mut self, _: usize, kind: usize, solved: &[bool]) -> usize {
        let lots = &mut self.lots;
        let way = largest(self.seen[kind].iter().map(|(good, bad)| lots.beta(*good, *bad)));
        note(&mut self.seen, kind, way, solved[way]);
        way
    }
}

struct Greedy {
    seen: Seen,
    lots: Lots,
}

impl Choose for Greedy {
    fn work(&mut self, _: usize, kind: usize, solved: &[bool]) -> usize {
        let way = if self.lots.is(EPSILON) {
            self.lots.below(solved.len())
        } else {
            largest(self.seen[kind].iter().map(|(good, bad)| good / (good + bad)))
        };
        note(&mut self.seen, kind, way, solved[way]);
        way
    }
}
