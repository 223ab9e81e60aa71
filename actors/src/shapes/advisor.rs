//! Chooses among options by measured cost per success.
//!
//! Each option is rated optimistically in proportion to its uncertainty, so it is tried only while it could still be
//! the cheapest. The choice is deterministic, because `anthill plan` must name the option that the next job uses.

use anthill_contracts::job::budget::Usd;
use anthill_contracts::job::choice::{TrackRecord, WeighedOption};

/// The number of jobs that use the first option before any other is tried.
const WARMUP_JOBS: f64 = 3.0;

/// The natural logarithm of the factor by which a cost estimate may be too high.
const COST_UNCERTAINTY: f64 = 0.7;

/// Scales the confidence bound on an option's success rate: the squared z-score is this factor times the logarithm of the
/// total job count.
const SUCCESS_UNCERTAINTY: f64 = 0.5;

/// An option to choose from. Costs are in millionths of a US dollar.
#[derive(Debug, Clone, PartialEq)]
pub struct AdvisorOption {
    pub name: String,
    /// The option's outcomes so far.
    pub record: TrackRecord,
    /// The measured cost of a run. Meaningless if no job has used the option.
    pub cost: f64,
    /// The cost of a run as estimated from its plan.
    pub estimate: f64,
}

/// The advisor's choice and its explanation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Advice {
    /// The index of the chosen option.
    pub chosen: usize,
    pub reason: String,
    /// All options, with the chosen one first.
    pub options: Vec<WeighedOption>,
}

/// Picks one of the options. The first `WARMUP_JOBS` jobs get the first option, with `at_first` as the reason.
pub fn advise(candidates: &[AdvisorOption], at_first: &str) -> Advice {
    let sum = |of: fn(&AdvisorOption) -> f64| {
        candidates
            .iter()
            .map(|one| of(one) * one.record.jobs)
            .sum::<f64>()
    };
    let jobs = sum(|_| 1.0);
    let estimated = sum(|one| one.estimate);
    // Estimates tend to be off by a common factor, so calibrate them against the measured costs.
    let scale = if estimated > 0.0 {
        sum(|one| one.cost) / estimated
    } else {
        1.0
    };
    let cost = |one: &AdvisorOption| {
        if is_measured(one) {
            one.cost
        } else {
            one.estimate * scale
        }
        .max(1.0)
    };
    let hope = |one: &AdvisorOption| {
        cost(one) * (-COST_UNCERTAINTY / (1.0 + one.record.jobs)).exp()
            / success_upper_bound(one.record, jobs)
    };
    let price =
        |one: &AdvisorOption| cost(one) * one.record.jobs / one.record.successes.max(f64::MIN_POSITIVE);
    let least = |rate: &dyn Fn(&AdvisorOption) -> f64, among: fn(&AdvisorOption) -> bool| {
        let open = candidates.iter().enumerate().filter(|(_, one)| among(one));
        open.min_by(|left, right| rate(left.1).total_cmp(&rate(right.1)))
            .map(|(position, _)| position)
    };
    let is_early = jobs.round() < WARMUP_JOBS;
    let chosen = least(&hope, |_| true).filter(|_| !is_early).unwrap_or(0);
    let reason = match least(&price, |one| is_measured(one) && one.record.successes > 0.0) {
        _ if candidates.len() == 1 => "it is the only option".to_owned(),
        _ if is_early => {
            format!("{at_first}, and fewer than {WARMUP_JOBS} jobs of this kind have been measured")
        }
        Some(best) if best == chosen => format!(
            "it has the lowest measured cost per success, {}",
            Usd(round_to_u64(price(&candidates[chosen])))
        ),
        _ => "it is worth a try: its cost per success may be the lowest".to_owned(),
    };
    let weighed = candidates
        .iter()
        .enumerate()
        .map(|(position, one)| WeighedOption {
            name: one.name.clone(),
            jobs: u32::try_from(round_to_u64(one.record.jobs)).unwrap_or(u32::MAX),
            success_milli: is_measured(one).then(|| {
                u16::try_from(round_to_u64(1000.0 * one.record.successes / one.record.jobs)).unwrap_or(1000)
            }),
            usd_micro: round_to_u64(cost(one)),
            rejected: (position != chosen).then(|| {
                match (is_early, is_measured(one)) {
                    (true, _) => "not tried yet",
                    (false, true) => "not likely to cost less per success",
                    (false, false) => "too expensive to be worth a try",
                }
                .to_owned()
            }),
        });
    let mut options: Vec<WeighedOption> = weighed.collect();
    options.sort_by_key(|option| option.rejected.is_some());
    Advice {
        chosen,
        reason,
        options,
    }
}

fn is_measured(candidate: &AdvisorOption) -> bool {
    candidate.record.jobs >= 0.5
}

/// Returns the upper end of the Wilson score interval, which widens slowly with the total number of jobs.
fn success_upper_bound(record: TrackRecord, all_jobs: f64) -> f64 {
    let square = SUCCESS_UNCERTAINTY * (all_jobs + 2.0).ln();
    let jobs = record.jobs;
    let variance = record.successes * (jobs - record.successes).max(0.0) / jobs.max(f64::MIN_POSITIVE);
    (record.successes + square / 2.0 + (square * (variance + square / 4.0)).sqrt()) / (jobs + square)
}

#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "the cast saturates"
)]
fn round_to_u64(number: f64) -> u64 {
    number.round() as u64
}

#[cfg(test)]
mod tests;
