//! Interleaved measurement of two variants of the same work.
//!
//! On a shared machine, the noise of single measurements exceeds the difference being tested. Each round
//! therefore runs the variants in the order A, B, B, A, so that steady drift and leftover background work
//! affect both equally. In a fixed order, the second variant would always be slowed by the first one's
//! background work.

use std::sync::Arc;

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::ports::clock::Clock;
use tokio::task::JoinSet;

use super::quantile;

const ROUNDS_PER_REPETITION: usize = 2;

/// The times of a set of concurrent runs, in seconds.
#[derive(Debug, Clone, Copy)]
pub(super) struct RunTimings {
    /// Total CPU time of the runs.
    pub(super) cpu: f64,
    /// CPU time of the harness, such as callers and the model server, if it is counted separately.
    pub(super) harness_cpu: f64,
    /// Wall time of the median run.
    pub(super) wall: f64,
}

impl RunTimings {
    fn midpoint(self, other: Self) -> Self {
        Self {
            cpu: f64::midpoint(self.cpu, other.cpu),
            harness_cpu: f64::midpoint(self.harness_cpu, other.harness_cpu),
            wall: f64::midpoint(self.wall, other.wall),
        }
    }
}

/// The times of the first and the second variant in one round.
pub(super) type RoundTimings = [RunTimings; 2];

/// Measures two variants in interleaved rounds. The first round is an uncounted warm-up.
pub(super) async fn measure_interleaved<W, F>(
    repetitions: usize,
    [one, other]: [W; 2],
    measure: impl Fn(W) -> F,
) -> Result<Vec<RoundTimings>, UserError>
where
    W: Copy,
    F: Future<Output = Result<RunTimings, UserError>>,
{
    let mut turns = Vec::new();
    for turn in 0..=repetitions * ROUNDS_PER_REPETITION {
        let first = measure(one).await?;
        let between = [measure(other).await?, measure(other).await?];
        let last = measure(one).await?;
        if turn > 0 {
            turns.push([first.midpoint(last), between[0].midpoint(between[1])]);
        }
    }
    Ok(turns)
}

/// Executes `runs` concurrently and returns their median duration in seconds. Each is spawned as a Tokio task, to keep
/// the comparison fair. Otherwise the benchmark's thread would be woken for every frame of an in-process job, but not
/// for the frames of a daemon's job.
pub(super) async fn time_concurrently<F>(
    clock: &Arc<dyn Clock>,
    runs: impl Iterator<Item = F>,
) -> Result<f64, UserError>
where
    F: Future<Output = Result<(), UserError>> + Send + 'static,
{
    let mut running = JoinSet::new();
    for run in runs {
        let clock = Arc::clone(clock);
        running.spawn(async move {
            let started = clock.mono();
            run.await?;
            Ok::<f64, UserError>(clock.mono().saturating_sub(started).as_secs_f64())
        });
    }
    let mut took = Vec::new();
    while let Some(ended) = running.join_next().await {
        took.push(ended.map_err(|error| UserError::new(&codes::DEFECT, error))??);
    }
    took.sort_by(f64::total_cmp);
    Ok(quantile(&took, 0.5))
}

#[cfg(test)]
mod tests;
