//! Two ways to do the same work, measured by turns.
//!
//! On a machine that others use as well, single measurements differ by more than what is asked of the two ways. So a turn goes one
//! way, twice the other way, and the first way again: what changes steadily meanwhile, and what work leaves to be done behind it, is
//! counted for both alike. Rejected: pairs in one order, in which the second way always bore what the first had left behind.

use std::sync::Arc;

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::ports::clock::Clock;
use tokio::task::JoinSet;

use super::quantile;

/// Counted turns for each repetition that is asked for.
const TURNS: usize = 2;

/// What some runs at once have taken, in seconds.
#[derive(Debug, Clone, Copy)]
pub(super) struct Taken {
    /// Processor time of all of them.
    pub(super) cpu: f64,
    /// That of their surroundings, such as callers and the server of a model, where it is counted apart.
    pub(super) cpu_around: f64,
    /// From the beginning to the end of the middle one.
    pub(super) wall: f64,
}

impl Taken {
    fn midpoint(self, other: Self) -> Self {
        Self {
            cpu: f64::midpoint(self.cpu, other.cpu),
            cpu_around: f64::midpoint(self.cpu_around, other.cpu_around),
            wall: f64::midpoint(self.wall, other.wall),
        }
    }
}

/// What the one way and the other way have taken in a turn.
pub(super) type Turn = [Taken; 2];

/// Measures two ways by turns. The first turn warms up and is not counted.
pub(super) async fn by_turns<W, F>(
    repetitions: usize,
    [one, other]: [W; 2],
    measure: impl Fn(W) -> F,
) -> Result<Vec<Turn>, UserError>
where
    W: Copy,
    F: Future<Output = Result<Taken, UserError>>,
{
    let mut turns = Vec::new();
    for turn in 0..=repetitions * TURNS {
        let first = measure(one).await?;
        let between = [measure(other).await?, measure(other).await?];
        let last = measure(one).await?;
        if turn > 0 {
            turns.push([first.midpoint(last), between[0].midpoint(between[1])]);
        }
    }
    Ok(turns)
}

/// Has some runs go on at once, and answers how long the middle one takes, in seconds. Each is a task of its own: the thread of the
/// bench would else be woken for each frame of a job of this process, and for none of a daemon's.
pub(super) async fn all_at_once<F>(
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
            let began = clock.mono();
            run.await?;
            Ok::<f64, UserError>(clock.mono().saturating_sub(began).as_secs_f64())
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
