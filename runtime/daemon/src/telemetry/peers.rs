//! The metrics that have a `peer` label.
//!
//! The process's recorder cannot remove a series, and pods come and go under new names. So these series are rebuilt
//! from the current peers for every scrape.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use anthill_contracts::labels::OTHER;
use metrics_exporter_prometheus::PrometheusBuilder;

/// Maximum number of peers that have their own label.
const LABELS_MAX: usize = 64;

static PEERS: Mutex<Vec<PeerMetrics>> = Mutex::new(Vec::new());

/// The measurements of another node.
pub(crate) struct PeerMetrics {
    pub(crate) name: String,
    /// The number of the peer's facts that this node lacks.
    pub(crate) missing_facts: u64,
    pub(crate) round_trip: Duration,
}

/// Replaces the peers that the metrics show.
pub(crate) fn set(peers: Vec<PeerMetrics>) {
    *PEERS.lock().unwrap_or_else(PoisonError::into_inner) = peers;
}

/// Renders the peers' series in Prometheus's text format.
pub(super) fn render_current() -> String {
    render(&PEERS.lock().unwrap_or_else(PoisonError::into_inner))
}

fn render(peers: &[PeerMetrics]) -> String {
    if peers.is_empty() {
        return String::new();
    }
    let recorder = PrometheusBuilder::new().build_recorder();
    metrics::with_local_recorder(&recorder, || {
        anthill_fleet::metrics::describe();
        anthill_knowledge::metrics::describe();
        for (index, peer) in peers.iter().enumerate() {
            let label = if index < LABELS_MAX {
                peer.name.as_str()
            } else {
                OTHER
            };
            anthill_knowledge::metrics::record_missing_facts(label.into(), peer.missing_facts);
            anthill_fleet::metrics::record_peer_round_trip(label.into(), peer.round_trip);
        }
    });
    // Describing the metrics also registers unrelated ones at zero, so filter those out.
    let page = recorder.handle().render();
    let families = page.split_inclusive("\n\n");
    families.filter(|family| family.contains("{peer=")).collect()
}

#[cfg(test)]
mod tests;
