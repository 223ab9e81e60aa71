//! `bench recall`: the recalls and outcomes of external agents over HTTP, with and without many signals.
//!
//! Recalls are sent on a fixed schedule and timed from their due time, so a stall counts for every request that it delays. Their
//! outcomes are then reported as fast as the daemon takes them. Every response waits for a sync to disk.

use std::time::Duration;

use anthill_contracts::fault::UserError;
use anthill_contracts::knowledge::external::Recalled;
use anthill_contracts::ports::clock::{Clock as _, SystemClock};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use serde::Serialize;
use serde_json::json;

use super::{DaemonOptions, Subject, elapsed_ms, goal, lay_out_files, scope_of};
use crate::bench::chat::ChatServer;
use crate::bench::{Spread, parse, quantile};

/// The time between two recalls.
const INTERVAL: Duration = Duration::from_millis(1);

/// Most requests in flight.
const IN_FLIGHT: usize = 64;

/// The latency of recalls and the throughput of outcomes.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct RecallCost {
    /// `recall`.
    pub bench: &'static str,
    /// Recalls per repetition, at 1,000 per second.
    pub n: usize,
    /// Signals contributed.
    pub signals: usize,
    /// Lessons returned per recall.
    pub lessons_per_recall: Spread,
    /// Median latency of a recall.
    pub recall_ms_p50: Spread,
    /// Its 99th percentile.
    pub recall_ms_p99: Spread,
    /// The same without signals.
    pub empty_recall_ms_p99: Spread,
    /// Outcomes counted per second.
    pub outcomes_per_second: Spread,
    /// The same without signals.
    pub empty_outcomes_per_second: Spread,
    /// The first over the second, repetition by repetition.
    pub ratio_to_empty: Spread,
}

/// Runs the bench.
pub async fn recall(options: &DaemonOptions) -> Result<RecallCost, UserError> {
    let folder = lay_out_files(options, &ChatServer::start(1).await?)?;
    let empty = Subject::start(&options.program, folder.path(), "empty").await?;
    let learned = Subject::start(&options.program, folder.path(), "learned").await?;
    learned.contribute(options).await?;
    let mut turns = Vec::new();
    for repetition in 0..=options.common.repetitions {
        let [lessons, p50, p99, rate] = measure(&learned, options, repetition).await?;
        let [_, _, empty_p99, empty_rate] = measure(&empty, options, repetition).await?;
        turns.push([lessons, p50, p99, empty_p99, rate, empty_rate, rate / empty_rate]);
    }
    learned.daemon.end().await?;
    empty.daemon.end().await?;
    // The first repetition is a warm-up.
    let figure = |index: usize| Spread::of(turns[1..].iter().map(|turn| turn[index]).collect());
    Ok(RecallCost {
        bench: "recall",
        n: options.common.n,
        signals: options.signals,
        lessons_per_recall: figure(0),
        recall_ms_p50: figure(1),
        recall_ms_p99: figure(2),
        empty_recall_ms_p99: figure(3),
        outcomes_per_second: figure(4),
        empty_outcomes_per_second: figure(5),
        ratio_to_empty: figure(6),
    })
}

/// Returns the lessons per recall, the median and 99th percentile of its latency, and the outcomes per second.
async fn measure(
    subject: &Subject,
    options: &DaemonOptions,
    repetition: usize,
) -> Result<[f64; 4], UserError> {
    let (clock, knowledge, n) = (&SystemClock::new(), &subject.colony.teaching, options.common.n);
    let start = clock.mono();
    let recall = |number: usize| async move {
        let query =
            parse(json!({ "task": goal(repetition * n + number), "kind": scope_of(number, options) }))?;
        let due = start + INTERVAL.mul_f64(number as f64);
        tokio::time::sleep(due.saturating_sub(clock.mono())).await;
        let recalled = knowledge.recall(query).await?;
        Ok::<_, UserError>((recalled, clock.mono().saturating_sub(due).as_secs_f64() * 1e3))
    };
    let recalls = stream::iter(0..n).map(recall).buffer_unordered(IN_FLIGHT);
    let (recalled, mut latencies): (Vec<Recalled>, Vec<f64>) = recalls.try_collect().await?;
    latencies.sort_by(f64::total_cmp);

    let outcomes = stream::iter(recalled.iter().enumerate()).map(|(number, recalled)| async move {
        let report = parse(json!({ "receipt": recalled.receipt, "score": u8::from(number % 3 > 0) }))?;
        knowledge.outcome(report).await
    });
    let mut counted = 0_u32;
    let reporting = outcomes.buffer_unordered(IN_FLIGHT).try_for_each(|response| {
        counted += u32::from(response.counted);
        std::future::ready(Ok(()))
    });
    let reporting_ms = elapsed_ms(reporting).await?;
    let lessons: usize = recalled.iter().map(|recalled| recalled.lessons.len()).sum();
    Ok([
        lessons as f64 / n as f64,
        quantile(&latencies, 0.5),
        quantile(&latencies, 0.99),
        f64::from(counted) * 1e3 / reporting_ms,
    ])
}
