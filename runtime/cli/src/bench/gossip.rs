//! `bench gossip`: the time for one node's new knowledge to reach all nodes of a fleet.
//!
//! The nodes share one process, but everything between them is real: CA certificates, loopback links, signed
//! facts and, in a small fleet, stores on disk. A run ends on one node, and its outcome counts as visible on
//! another node once a recall there reflects it. The stores are not inspected, because recalls see an outcome
//! before it is stored. A node is queried only when a message arrives, because polling would slow it down.
//! Times are taken from the receipts' millisecond timestamps, so they exclude the queries and their syncs.

use std::path::Path;
use std::time::Duration;

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_fleet::metrics::BYTES;
use metrics_exporter_prometheus::PrometheusHandle;
use serde::Serialize;
use tokio::time::sleep;

use super::{SampleSpread, install_metrics_recorder, quantile};
use crate::boot::random;
use fleet::{BenchFleet, PropagationSample};
use plain::PlainConnections;

mod fleet;
mod plain;

/// The p99 target with stores on disk.
const TARGET_ON_DISK_MS: f64 = 50.0;
/// The p99 target with stores in memory.
const TARGET_IN_MEMORY_MS: f64 = 20.0;
/// The p99 target with message loss.
const TARGET_WITH_LOSS_MS: f64 = 2000.0;

/// The delay between starting a run and measuring its outcome. It lets the fleet finish the background work caused by
/// that start and by the previous measurement.
const PAUSE: Duration = Duration::from_millis(50);

/// The period over which idle traffic is measured: eight gossip rounds.
const IDLE_TIME: Duration = Duration::from_secs(2);

/// The latency with which one node's knowledge takes effect on all others.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct GossipLatency {
    pub bench: &'static str,
    pub nodes: usize,
    /// The kind of knowledge store: `disk` or `memory`.
    pub kept_on: &'static str,
    /// Number of outcomes, each from a run on a random node. The same number is then measured with message loss.
    pub n: usize,
    /// Time from the end of a run until recalls on all other nodes read its outcome.
    pub visible_ms: SampleSpread,
    pub visible_ms_p99: f64,
    /// The upper limit that `visible_ms_p99` should meet.
    pub visible_ms_p99_max: f64,
    /// The part of `visible_ms` spent making the outcome durable on its own node, which precedes sending it to peers.
    pub durable_ms: SampleSpread,
    /// Like `visible_ms`, but with 10 % of messages lost.
    pub lossy_visible_ms: SampleSpread,
    pub lossy_visible_ms_p99: f64,
    /// The upper limit that `lossy_visible_ms_p99` should meet.
    pub lossy_visible_ms_p99_max: f64,
    /// Bytes sent to each peer per outcome.
    pub message_bytes: usize,
    /// Time to send the same bytes over the same number of plain connections.
    pub floor_ms: SampleSpread,
    pub floor_ms_p99: f64,
    /// Traffic sent per node while there are no new facts, excluding TLS overhead.
    pub idle_bytes_per_second: f64,
}

/// Runs `bench gossip` with `nodes` nodes and `n` outcomes.
pub async fn gossip(dir: &Path, nodes: usize, n: usize) -> Result<GossipLatency, UserError> {
    let counts = install_metrics_recorder();
    let counts = counts
        .ok_or_else(|| UserError::new(&codes::DEFECT, "another metrics recorder is already installed"))?;
    let mut fleet = Box::pin(BenchFleet::start(dir, nodes, nodes + 2 * n)).await?;
    // Let every node write something first, as in a working fleet.
    let mut sizes = Vec::with_capacity(nodes);
    for place in 0..nodes {
        sizes.push(measure_run(&mut fleet, place).await?.message_bytes);
    }
    sizes.sort_unstable();
    let message_bytes = sizes[nodes / 2];
    sleep(PAUSE).await;
    let idle_bytes_per_second = measure_idle_traffic(&counts).await / nodes as f64;

    let mut plain = PlainConnections::open(nodes - 1, message_bytes).await?;
    let mut seen = Vec::with_capacity(n);
    let mut floor_ms = Vec::with_capacity(n);
    for _ in 0..n {
        seen.push(measure_on_random_node(&mut fleet).await?);
        sleep(PAUSE).await;
        floor_ms.push(plain.broadcast(fleet.clock()).await?.as_secs_f64() * 1e3);
    }
    fleet.enable_message_loss();
    let mut seen_with_loss = Vec::with_capacity(n);
    for _ in 0..n {
        seen_with_loss.push(measure_on_random_node(&mut fleet).await?);
    }
    let is_on_disk = fleet.is_on_disk();
    fleet.stop().await?;

    let without_loss = visible_ms(&seen);
    let with_loss = visible_ms(&seen_with_loss);
    Ok(GossipLatency {
        bench: "gossip",
        nodes,
        kept_on: if is_on_disk { "disk" } else { "memory" },
        n,
        visible_ms_p99: p99(&without_loss),
        visible_ms: SampleSpread::of(without_loss),
        visible_ms_p99_max: if is_on_disk {
            TARGET_ON_DISK_MS
        } else {
            TARGET_IN_MEMORY_MS
        },
        durable_ms: SampleSpread::of(seen.iter().map(|seen| seen.durable_ms).collect()),
        lossy_visible_ms_p99: p99(&with_loss),
        lossy_visible_ms: SampleSpread::of(with_loss),
        lossy_visible_ms_p99_max: TARGET_WITH_LOSS_MS,
        message_bytes,
        floor_ms_p99: p99(&floor_ms),
        floor_ms: SampleSpread::of(floor_ms),
        idle_bytes_per_second,
    })
}

/// Measures the outcome of a run on a random node.
async fn measure_on_random_node(fleet: &mut BenchFleet) -> Result<PropagationSample, UserError> {
    let place = usize::try_from(random() % fleet.len() as u128).unwrap_or_default();
    measure_run(fleet, place).await
}

/// Starts a run on a node, waits for the fleet to settle, then ends the run and measures its outcome.
async fn measure_run(fleet: &mut BenchFleet, place: usize) -> Result<PropagationSample, UserError> {
    fleet.start_run(place).await?;
    sleep(PAUSE).await;
    fleet.finish_run(place).await
}

fn visible_ms(seen: &[PropagationSample]) -> Vec<f64> {
    seen.iter().map(|seen| seen.visible_ms).collect()
}

fn p99(values: &[f64]) -> f64 {
    let mut sorted = values.to_vec();
    sorted.sort_by(f64::total_cmp);
    quantile(&sorted, 0.99)
}

/// Measures the bytes per second that all nodes send in total.
async fn measure_idle_traffic(counts: &PrometheusHandle) -> f64 {
    let before = sent_bytes(&counts.render());
    sleep(IDLE_TIME).await;
    (sent_bytes(&counts.render()) - before) / IDLE_TIME.as_secs_f64()
}

/// Returns the total bytes sent by this process's links, from a metrics scrape.
fn sent_bytes(scrape: &str) -> f64 {
    let lines = scrape.lines().filter(|line| line.starts_with(BYTES));
    let sent = lines.filter(|line| line.contains("direction=\"out\""));
    sent.filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok())
        .sum()
}

fn connection_error(error: impl std::fmt::Display) -> UserError {
    UserError::new(&codes::DEFECT, format!("benchmark connection failed: {error}"))
}

#[cfg(test)]
mod tests;
