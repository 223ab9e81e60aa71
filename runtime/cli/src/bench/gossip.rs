//! `bench gossip`: how soon all nodes of a fleet know what one of them has learned.
//!
//! The nodes are of one process, and everything between them is real: certificates of an authority, links over the loopback
//! interface, signed facts and, in a small fleet, stores on the disk. A run ends on one node; an outcome is seen on another
//! one when a recall there, such as every agent begins with, reads it. A node is asked so only when a message has come to
//! it, and receipts say when they were made, to the millisecond: so neither the questions nor the syncs behind them are
//! measured. Rejected: to ask again and again, which keeps the nodes from what is measured, and to look into the stores,
//! which have an outcome later than the next run does.

use std::path::Path;
use std::time::Duration;

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_fleet::metrics::BYTES;
use metrics_exporter_prometheus::PrometheusHandle;
use serde::Serialize;
use tokio::time::sleep;

use super::{Spread, quantile, recorder};
use crate::boot::random;
use fleet::{Fleet, Seen};
use plain::PlainConnections;

mod fleet;
mod plain;

/// The aims for 99 of 100 outcomes, in milliseconds: with stores on the disk, with stores in memory, and where messages are
/// lost.
const AIM_ON_DISK_MS: f64 = 50.0;
/// See [`AIM_ON_DISK_MS`].
const AIM_IN_MEMORY_MS: f64 = 20.0;
/// See [`AIM_ON_DISK_MS`].
const AIM_WITH_LOSS_MS: f64 = 2000.0;

/// Before each measurement: what the one before and the start of the run have left to do is done by then.
const PAUSE: Duration = Duration::from_millis(50);

/// How long it is counted what nodes send that have nothing to tell: eight rounds of their exchange.
const IDLE_TIME: Duration = Duration::from_secs(2);

/// How soon what one node has learned counts on all others.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct Gossip {
    /// `gossip`.
    pub bench: &'static str,
    /// Nodes of the fleet.
    pub nodes: usize,
    /// Where they keep what they know: `disk` or `memory`.
    pub kept_on: &'static str,
    /// Outcomes, each of a run on a node that is drawn by lot; as many again where messages are lost.
    pub n: usize,
    /// Milliseconds from the end of a run until recalls on all other nodes read its outcome.
    pub visible_ms: Spread,
    /// The same, 99 of 100 outcomes.
    pub visible_ms_p99: f64,
    /// The aim.
    pub visible_ms_p99_max: f64,
    /// Those of these milliseconds in which the outcome becomes durable on its own node. Others are told only then.
    pub durable_ms: Spread,
    /// The same as `visible_ms` where one of ten messages is lost.
    pub lossy_visible_ms: Spread,
    /// The same, 99 of 100 outcomes.
    pub lossy_visible_ms_p99: f64,
    /// The aim.
    pub lossy_visible_ms_p99_max: f64,
    /// Bytes that each other node is sent for an outcome.
    pub message_bytes: usize,
    /// Milliseconds until as many bytes have come over as many plain connections.
    pub floor_ms: Spread,
    /// The same, 99 of 100 times.
    pub floor_ms_p99: f64,
    /// Bytes that a node sends a second when there is nothing to tell, without those of TLS.
    pub idle_bytes_per_second: f64,
}

/// Runs the bench with this many nodes and outcomes.
pub async fn gossip(dir: &Path, nodes: usize, n: usize) -> Result<Gossip, UserError> {
    let counts = recorder();
    let counts = counts
        .ok_or_else(|| UserError::new(&codes::DEFECT, "another metrics recorder is already installed"))?;
    let mut fleet = Box::pin(Fleet::start(dir, nodes, nodes + 2 * n)).await?;
    // Every node has written something then, as in a fleet that is at work.
    let mut sizes = Vec::with_capacity(nodes);
    for place in 0..nodes {
        sizes.push(next_run(&mut fleet, place).await?.message_bytes);
    }
    sizes.sort_unstable();
    let message_bytes = sizes[nodes / 2];
    sleep(PAUSE).await;
    let idle_bytes_per_second = idle_bytes(&counts).await / nodes as f64;

    let mut plain = PlainConnections::open(nodes - 1, message_bytes).await?;
    let mut seen = Vec::with_capacity(n);
    let mut floor_ms = Vec::with_capacity(n);
    for _ in 0..n {
        seen.push(one_more(&mut fleet).await?);
        sleep(PAUSE).await;
        floor_ms.push(plain.push(fleet.clock()).await?.as_secs_f64() * 1e3);
    }
    fleet.lose_messages();
    let mut seen_with_loss = Vec::with_capacity(n);
    for _ in 0..n {
        seen_with_loss.push(one_more(&mut fleet).await?);
    }
    let is_on_disk = fleet.is_on_disk();
    fleet.stop().await?;

    let without_loss = visible_ms(&seen);
    let with_loss = visible_ms(&seen_with_loss);
    Ok(Gossip {
        bench: "gossip",
        nodes,
        kept_on: if is_on_disk { "disk" } else { "memory" },
        n,
        visible_ms_p99: p99(&without_loss),
        visible_ms: Spread::of(without_loss),
        visible_ms_p99_max: if is_on_disk {
            AIM_ON_DISK_MS
        } else {
            AIM_IN_MEMORY_MS
        },
        durable_ms: Spread::of(seen.iter().map(|seen| seen.durable_ms).collect()),
        lossy_visible_ms_p99: p99(&with_loss),
        lossy_visible_ms: Spread::of(with_loss),
        lossy_visible_ms_p99_max: AIM_WITH_LOSS_MS,
        message_bytes,
        floor_ms_p99: p99(&floor_ms),
        floor_ms: Spread::of(floor_ms),
        idle_bytes_per_second,
    })
}

/// Measures the outcome of a run on any of the nodes.
async fn one_more(fleet: &mut Fleet) -> Result<Seen, UserError> {
    let place = usize::try_from(random() % fleet.len() as u128).unwrap_or_default();
    next_run(fleet, place).await
}

/// Has a run begin on a node, and end while there is nothing else to do.
async fn next_run(fleet: &mut Fleet, place: usize) -> Result<Seen, UserError> {
    fleet.begin(place).await?;
    sleep(PAUSE).await;
    fleet.conclude(place).await
}

fn visible_ms(seen: &[Seen]) -> Vec<f64> {
    seen.iter().map(|seen| seen.visible_ms).collect()
}

/// The value that 99 of 100 do not exceed.
fn p99(values: &[f64]) -> f64 {
    let mut sorted = values.to_vec();
    sorted.sort_by(f64::total_cmp);
    quantile(&sorted, 0.99)
}

/// Bytes that all nodes together send a second now.
async fn idle_bytes(counts: &PrometheusHandle) -> f64 {
    let before = sent_bytes(&counts.render());
    sleep(IDLE_TIME).await;
    (sent_bytes(&counts.render()) - before) / IDLE_TIME.as_secs_f64()
}

/// Bytes that the links of this process have sent so far, by a scrape of its metrics.
fn sent_bytes(scrape: &str) -> f64 {
    let lines = scrape.lines().filter(|line| line.starts_with(BYTES));
    let sent = lines.filter(|line| line.contains("direction=\"out\""));
    sent.filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok())
        .sum()
}

/// The network of this machine fails.
fn broken(error: impl std::fmt::Display) -> UserError {
    UserError::new(&codes::DEFECT, format!("benchmark connection failed: {error}"))
}

#[cfg(test)]
mod tests;
