//! Model escalation, in our learned order and in fixed orders: the next more expensive model is tried if a check
//! rejects the previous one's work.

use super::node::{Node, Turn};
use super::table::{Table, Task};
use crate::lots::Lots;

/// A check that says of work whether it is good, and errs.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct Check {
    /// Share of bad work that it accepts.
    pub(super) accepts_bad: f64,
    /// Share of good work that it refuses.
    pub(super) refuses_good: f64,
}

/// The purpose of chance by which a check errs.
const VERDICT_LOTS: u64 = 24;

impl Check {
    /// One that never errs.
    pub(super) const PERFECT: Self = Self {
        accepts_bad: 0.0,
        refuses_good: 0.0,
    };

    /// Whether it accepts what an arm has made of a task; the same whichever ladder asks.
    fn accepts(self, seed: u64, task: usize, arm: usize, is_good: bool) -> bool {
        let share = Lots::of(&[seed, VERDICT_LOTS, task as u64, arm as u64]).share();
        if is_good {
            share >= self.refuses_good
        } else {
            share < self.accepts_bad
        }
    }
}

/// What a ladder came to over all tasks.
#[derive(Debug, Clone, Copy, PartialEq, Default)]
pub(super) struct Yield {
    /// Tasks with accepted work that is good.
    pub(super) good: f64,
    /// What was spent, in millionths of a US dollar.
    pub(super) cost: f64,
    /// Rounds of calls that tasks waited for; counted for our ladder and for widths.
    pub(super) rounds: f64,
}

impl Yield {
    /// What each task with good work has cost.
    pub(super) fn cost_per_good(self) -> f64 {
        self.cost / f64::max(self.good, 1.0)
    }
}

/// Sends a node of ours once through the tasks in random order, from knowing nothing. The arms of the table are the list
/// of its jobs, small to large.
pub(super) fn ours(table: &Table, check: Check, seed: u64) -> Yield {
    let mut node = Node::with_models(&table.mean_costs());
    let mut sum = Yield::default();
    for (number, place) in table.shuffled(seed).into_iter().enumerate() {
        let task = &table.tasks[place];
        let mut turn = Turn {
            seed,
            number,
            kind: task.kind,
            tier: 0,
        };
        let mut refused = None;
        while refused.is_none_or(|refused| refused + 1 < table.arms.len()) {
            let (arm, receipt) = node.model(turn, refused);
            let is_accepted = check.accepts(seed, place, arm, task.solved[arm]);
            node.learn(turn, receipt, is_accepted, Some((arm, task.costs[arm])));
            sum.cost += task.costs[arm];
            sum.rounds += 1.0;
            if is_accepted {
                sum.good += f64::from(u8::from(task.solved[arm]));
                break;
            }
            refused = Some(arm);
            turn.tier += 1;
        }
        node.tick(turn);
    }
    sum
}

/// Sends a learner through the tasks in the same order that is told after each one what every arm would have done and cost. It takes
/// the order that has paid least for a result so far, of those in which the last arm has its turn. A learner that sees only what it
/// has tried knows less, so this is what choosing an order costs at least without hindsight.
pub(super) fn informed(table: &Table, seed: u64) -> Yield {
    let mut known = Sets::new(table.arms.len());
    let mut sum = Yield::default();
    for task in table.shuffled(seed).into_iter().map(|place| &table.tasks[place]) {
        let orders = known.orders();
        // The last one of equals has all arms, which are by price before anything is known.
        let with_last = orders[orders.len() / 2..].iter().rev();
        let best =
            with_last.min_by(|(one, _), (other, _)| one.cost_per_good().total_cmp(&other.cost_per_good()));
        for arm in best.into_iter().flat_map(|(_, order)| order) {
            sum.cost += task.costs[*arm];
            if task.solved[*arm] {
                sum.good += 1.0;
                break;
            }
        }
        known.take(task);
    }
    sum
}

/// What it comes to if every task goes through all arms in their order until one is accepted.
pub(super) fn all(table: &Table, check: Check, seed: u64) -> Yield {
    let mut sum = Yield::default();
    for (place, task) in table.tasks.iter().enumerate() {
        for (arm, cost) in task.costs.iter().enumerate() {
            sum.cost += cost;
            if check.accepts(seed, place, arm, task.solved[arm]) {
                sum.good += f64::from(u8::from(task.solved[arm]));
                break;
            }
        }
    }
    sum
}

/// What a fixed order pays at least for this number of good results under a perfect check, found with all outcomes at hand:
/// first of the orders in which the last arm of the table has its turn, then of all. Where no order has exactly as many,
/// some tasks go through one and the others through another.
pub(super) fn cheapest(table: &Table, good: f64) -> [f64; 2] {
    let mut sets = Sets::new(table.arms.len());
    for task in &table.tasks {
        sets.take(task);
    }
    let yields: Vec<Yield> = sets.orders().into_iter().map(|(sum, _)| sum).collect();
    let with_last = yields.len() / 2;
    [&yields[with_last..], &yields].map(|yields| mixed(yields, good))
}

/// What is known of each set of arms; bit `n` of a place says whether arm `n` is in the set. What an arm costs depends on what the
/// arms before it have left, and not on their order, so sets are enough (Held and Karp 1962).
struct Sets {
    /// Tasks that an arm of the set solves.
    good: Vec<f64>,
    /// What each arm costs on the other tasks.
    open_costs: Vec<Vec<f64>>,
}

impl Sets {
    fn new(arms: usize) -> Self {
        Self {
            good: vec![0.0; 1 << arms],
            open_costs: vec![vec![0.0; arms]; 1 << arms],
        }
    }

    fn take(&mut self, task: &Task) {
        let solving: usize = task
            .solved
            .iter()
            .enumerate()
            .map(|(arm, solved)| usize::from(*solved) << arm)
            .sum();
        for (set, (good, costs)) in self.good.iter_mut().zip(&mut self.open_costs).enumerate() {
            if set & solving == 0 {
                costs
                    .iter_mut()
                    .zip(&task.costs)
                    .for_each(|(sum, cost)| *sum += cost);
            } else {
                *good += 1.0;
            }
        }
    }

    /// The cheapest order of each set, with what it comes to.
    fn orders(&self) -> Vec<(Yield, Vec<usize>)> {
        let cost = f64::INFINITY;
        let mut orders: Vec<_> = self
            .good
            .iter()
            .map(|&good| {
                (
                    Yield {
                        good,
                        cost,
                        rounds: 0.0,
                    },
                    Vec::new(),
                )
            })
            .collect();
        orders[0].0.cost = 0.0;
        for (set, costs) in self.open_costs.iter().enumerate() {
            for (arm, cost) in costs.iter().enumerate().filter(|(arm, _)| set & (1 << arm) == 0) {
                let cost = orders[set].0.cost + cost;
                let larger = set | (1 << arm);
                if cost < orders[larger].0.cost {
                    orders[larger].1 = [orders[set].1.as_slice(), &[arm]].concat();
                    orders[larger].0.cost = cost;
                }
            }
        }
        orders
    }
}

/// The least cost of this number of good results where tasks are divided between two of these; infinite where none has as
/// many.
fn mixed(yields: &[Yield], good: f64) -> f64 {
    let (enough, fewer): (Vec<&Yield>, Vec<&Yield>) = yields.iter().partition(|one| one.good >= good);
    let with = |one: &Yield, other: &Yield| {
        one.cost + (other.cost - one.cost) * (one.good - good) / (one.good - other.good)
    };
    let divided = enough
        .iter()
        .flat_map(|one| fewer.iter().map(|other| with(one, other)));
    let alone = enough.iter().map(|one| one.cost);
    alone.chain(divided).fold(f64::INFINITY, f64::min)
}
