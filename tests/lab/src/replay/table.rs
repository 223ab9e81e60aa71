//! A table of recorded outcomes for every arm on every task. Outcomes are looked up, so any learner can be evaluated
//! without calling a model.

use std::collections::BTreeMap;

use crate::lots::Lots;

/// Recorded outcomes of many tasks under many arms.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Table {
    /// Kinds of tasks.
    pub kinds: Vec<String>,
    /// A model each, or a way of calling one.
    pub arms: Vec<Arm>,
    /// The tasks.
    pub tasks: Vec<Task>,
}

/// A model, or a way of calling one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Arm {
    /// Its name; no two arms of a table share one.
    pub name: String,
    /// The model that is called.
    pub model: String,
}

/// A task and what every arm came to on it.
#[derive(Debug, Clone, PartialEq)]
pub struct Task {
    /// The place of its kind.
    pub kind: usize,
    /// Whether each arm solved it.
    pub solved: Vec<bool>,
    /// What each arm cost, in millionths of a US dollar.
    pub costs: Vec<f64>,
}

impl Table {
    /// Says what does not fit together, in words for the one who recorded it.
    pub fn check(&self) -> Result<(), String> {
        if self.arms.len() < 2 || self.tasks.is_empty() {
            return Err("at least two arms and one task are required".to_owned());
        }
        for (number, task) in self.tasks.iter().enumerate() {
            if task.kind >= self.kinds.len() {
                return Err(format!("task {number} has an unknown kind"));
            }
            if task.solved.len() != self.arms.len() || task.costs.len() != self.arms.len() {
                return Err(format!("task {number} was not tried with every arm"));
            }
            if !task.costs.iter().all(|cost| cost.is_finite() && *cost >= 0.0) {
                return Err(format!("task {number} has an invalid cost"));
            }
        }
        Ok(())
    }

    /// The same tasks with these arms alone, in this order.
    #[must_use]
    pub fn only(&self, arms: &[usize]) -> Self {
        let tasks = self.tasks.iter().map(|task| Task {
            kind: task.kind,
            solved: arms.iter().map(|arm| task.solved[*arm]).collect(),
            costs: arms.iter().map(|arm| task.costs[*arm]).collect(),
        });
        Self {
            kinds: self.kinds.clone(),
            arms: arms.iter().map(|arm| self.arms[*arm].clone()).collect(),
            tasks: tasks.collect(),
        }
    }

    /// Arms by the model that they call, where there is more than one way of calling it.
    pub fn ways(&self) -> BTreeMap<&str, Vec<usize>> {
        let mut ways: BTreeMap<&str, Vec<usize>> = BTreeMap::new();
        for (place, arm) in self.arms.iter().enumerate() {
            ways.entry(&arm.model).or_default().push(place);
        }
        ways.retain(|_, arms| arms.len() > 1);
        ways
    }

    /// The share of tasks that each arm solves, by kind and arm.
    pub fn rates(&self) -> Vec<Vec<f64>> {
        let mut sums = vec![(0.0, vec![0.0; self.arms.len()]); self.kinds.len()];
        for task in &self.tasks {
            let (count, solved) = &mut sums[task.kind];
            *count += 1.0;
            for (sum, is_solved) in solved.iter_mut().zip(&task.solved) {
                *sum += f64::from(u8::from(*is_solved));
            }
        }
        let rates = sums
            .into_iter()
            .map(|(count, solved)| solved.into_iter().map(|sum| sum / f64::max(count, 1.0)).collect());
        rates.collect()
    }

    /// The successes that the best single arm misses against the best one of each kind.
    pub fn loss_of_single(&self) -> f64 {
        let rates = self.rates();
        let best = |kind: usize| rates[kind].iter().copied().fold(0.0, f64::max);
        let loss = |arm: usize| {
            let tasks = self.tasks.iter();
            tasks
                .map(|task| best(task.kind) - rates[task.kind][arm])
                .sum::<f64>()
        };
        (0..self.arms.len()).map(loss).fold(f64::INFINITY, f64::min)
    }

    /// What a task costs with each arm on average, in millionths of a US dollar.
    pub fn mean_costs(&self) -> Vec<f64> {
        let sum = |arm: usize| self.tasks.iter().map(|task| task.costs[arm]).sum::<f64>();
        let count = self.tasks.len().max(1) as f64;
        (0..self.arms.len()).map(|arm| sum(arm) / count).collect()
    }

    /// The places of the arms, the cheapest first.
    pub fn by_price(&self) -> Vec<usize> {
        let costs = self.mean_costs();
        let mut arms: Vec<usize> = (0..self.arms.len()).collect();
        arms.sort_by(|left, right| costs[*left].total_cmp(&costs[*right]));
        arms
    }

    /// The places of the tasks in the order of a seed.
    pub fn shuffled(&self, seed: u64) -> Vec<usize> {
        let mut lots = Lots::of(&[seed, ORDER_LOTS]);
        let mut order: Vec<usize> = (0..self.tasks.len()).collect();
        for place in (1..order.len()).rev() {
            order.swap(place, lots.below(place + 1));
        }
        order
    }
}

/// The purpose of chance that orders tasks.
const ORDER_LOTS: u64 = 21;
