//! `bench recall`: the recalls and outcomes of external agents over HTTP, with and without many signals.
//!
//! Recalls are sent on a fixed schedule and timed from their due time, so a stall counts for every request
//! that it delays. To measure throughput, the outcomes of these recalls are then sent as fast as the daemon
//! accepts them, followed by the same number of new recalls. Every response waits for a sync to disk.

use std::time::Duration;

use anthill_contracts::fault::UserError;
use anthill_contracts::knowledge::external::RecallResponse;
use anthill_contracts::ports::clock::{Clock as _, SystemClock};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use serde::Serialize;
use serde_json::json;

use super::{DaemonOptions, KnowledgeBenchDaemon, elapsed_ms, goal, signal_scope, write_fixture};
use crate::bench::chat::ChatServer;
use crate::bench::{SampleSpread, parse, quantile};

/// Maximum number of requests in flight.
const IN_FLIGHT_MAX: usize = 64;

/// The latency of recalls and the throughput of outcomes.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct RecallCost {
    /// `recall`.
    pub bench: &'static str,
    /// Recalls per repetition.
    pub n: usize,
    /// Recalls per second while their latency is measured.
    pub rate: u32,
    /// Signals contributed.
    pub signals: usize,
    /// Lessons returned per recall.
    pub lessons_per_recall: SampleSpread,
    /// Median latency of a recall.
    pub recall_ms_p50: SampleSpread,
    /// The 99th percentile of a recall's latency.
    pub recall_ms_p99: SampleSpread,
    /// The 99th percentile without signals.
    pub empty_recall_ms_p99: SampleSpread,
    /// Recalls served per second at full load.
    pub recalls_per_second: SampleSpread,
    /// Recalls served per second without signals.
    pub empty_recalls_per_second: SampleSpread,
    /// Outcomes counted per second.
    pub outcomes_per_second: SampleSpread,
    /// Outcomes counted per second without signals.
    pub empty_outcomes_per_second: SampleSpread,
    /// The ratio of the outcome rate with signals to that without, per repetition.
    pub ratio_to_empty: SampleSpread,
}

/// The measurements of one repetition on one daemon.
struct RecallSample {
    lessons_per_recall: f64,
    p50_ms: f64,
    p99_ms: f64,
    recalls_per_second: f64,
    outcomes_per_second: f64,
}

/// Runs the bench.
pub async fn recall(options: &DaemonOptions, rate: u32) -> Result<RecallCost, UserError> {
    let folder = write_fixture(options, &ChatServer::start(1).await?)?;
    let empty = KnowledgeBenchDaemon::start(&options.program, folder.path(), "empty").await?;
    let learned = KnowledgeBenchDaemon::start(&options.program, folder.path(), "learned").await?;
    learned.contribute(options).await?;
    let mut turns = Vec::new();
    for repetition in 0..=options.common.repetitions {
        let with = measure(&learned, options, rate, repetition).await?;
        let without = measure(&empty, options, rate, repetition).await?;
        turns.push([with, without]);
    }
    learned.daemon.kill().await?;
    empty.daemon.kill().await?;
    // The first repetition is a warm-up.
    let figure = |of: fn(&[RecallSample; 2]) -> f64| SampleSpread::of(turns[1..].iter().map(of).collect());
    Ok(RecallCost {
        bench: "recall",
        n: options.common.n,
        rate,
        signals: options.signals,
        lessons_per_recall: figure(|[with, _]| with.lessons_per_recall),
        recall_ms_p50: figure(|[with, _]| with.p50_ms),
        recall_ms_p99: figure(|[with, _]| with.p99_ms),
        empty_recall_ms_p99: figure(|[_, without]| without.p99_ms),
        recalls_per_second: figure(|[with, _]| with.recalls_per_second),
        empty_recalls_per_second: figure(|[_, without]| without.recalls_per_second),
        outcomes_per_second: figure(|[with, _]| with.outcomes_per_second),
        empty_outcomes_per_second: figure(|[_, without]| without.outcomes_per_second),
        ratio_to_empty: figure(|[with, without]| with.outcomes_per_second / without.outcomes_per_second),
    })
}

async fn measure(
    subject: &KnowledgeBenchDaemon,
    options: &DaemonOptions,
    rate: u32,
    repetition: usize,
) -> Result<RecallSample, UserError> {
    let clock = &SystemClock::new();
    let knowledge = &subject.client.teaching;
    let n = options.common.n;
    let recall = |number: usize| async move {
        let task = goal(2 * repetition * n + number);
        let query = parse(json!({ "task": task, "kind": signal_scope(number, options) }))?;
        knowledge.recall(query).await
    };
    let start = clock.mono();
    let timed = |number: usize| async move {
        let due = start + Duration::from_secs(number as u64) / rate;
        tokio::time::sleep(due.saturating_sub(clock.mono())).await;
        let recalled = recall(number).await?;
        Ok::<_, UserError>((recalled, clock.mono().saturating_sub(due).as_secs_f64() * 1e3))
    };
    let recalls = stream::iter(0..n).map(timed).buffer_unordered(IN_FLIGHT_MAX);
    let (recalled, mut latencies): (Vec<RecallResponse>, Vec<f64>) = recalls.try_collect().await?;
    latencies.sort_by(f64::total_cmp);

    let outcomes = stream::iter(recalled.iter().enumerate()).map(|(number, recalled)| async move {
        let report = parse(json!({ "receipt": recalled.receipt, "score": u8::from(number % 3 > 0) }))?;
        knowledge.outcome(report).await
    });
    let mut counted = 0_u32;
    let reporting = outcomes.buffer_unordered(IN_FLIGHT_MAX).try_for_each(|response| {
        counted += u32::from(response.counted);
        std::future::ready(Ok(()))
    });
    let reporting_ms = elapsed_ms(reporting).await?;
    let unpaced = stream::iter(n..2 * n).map(recall).buffer_unordered(IN_FLIGHT_MAX);
    let recalling_ms = elapsed_ms(unpaced.map_ok(drop).try_collect::<()>()).await?;
    let lessons: usize = recalled.iter().map(|recalled| recalled.lessons.len()).sum();
    Ok(RecallSample {
        lessons_per_recall: lessons as f64 / n as f64,
        p50_ms: quantile(&latencies, 0.5),
        p99_ms: quantile(&latencies, 0.99),
        recalls_per_second: n as f64 * 1e3 / recalling_ms,
        outcomes_per_second: f64::from(counted) * 1e3 / reporting_ms,
    })
}
