//! Link metrics. Their names are constants, so that dashboards and tests can refer only to metrics that exist.
//!
//! Links are counted by `class`, which is `control` or `facts`. Only the round-trip time is labelled by peer, because
//! labelling everything would leave a dozen series for every node that the fleet ever had.

use std::sync::Arc;
use std::time::Duration;

use ::metrics::{Unit, counter, describe_counter, describe_gauge, describe_histogram, gauge};
use anthill_contracts::ports::clock::Timestamp;

use crate::LinkClass;

/// Links to other nodes that are up, by `class`.
pub const LINKS: &str = "anthill_cluster_links";
/// Number of unreachable nodes in the fleet.
pub const UNREACHABLE_NODES: &str = "anthill_cluster_away_nodes";
/// Expiry time of this node's certificate, in seconds since 1970; 0 when the links are not running.
pub const CERTIFICATE_EXPIRY_SECONDS: &str = "anthill_cluster_certificate_end_seconds";
/// Frames transferred over links, by `class` and `direction` (`in` or `out`).
pub const FRAMES: &str = "anthill_cluster_frames_total";
/// Bytes transferred over links, excluding TLS overhead.
pub const BYTES: &str = "anthill_cluster_bytes_total";
/// Frames dropped because the send queue was full, by `class`.
pub const DROPPED_FRAMES: &str = "anthill_cluster_dropped_frames_total";
/// Round-trip times of pings to other nodes.
pub const ROUND_TRIP_SECONDS: &str = "anthill_cluster_round_trip_seconds";
/// Round-trip time of the last ping, by `peer`; 0 while the peer is unreachable.
pub const PEER_ROUND_TRIP_SECONDS: &str = "anthill_cluster_peer_round_trip_seconds";
/// Rejected incoming connections, by `reason`: `tls`, `late`, `certificate`, `protocol`, `join` or `room`.
pub const REJECTED_HANDSHAKES: &str = "anthill_cluster_refused_handshakes_total";

/// The values of the `reason` label.
const REASONS: [&str; 6] = ["tls", "late", "certificate", "protocol", "join", "room"];

/// Describes every metric of this crate to the installed recorder.
pub fn describe() {
    describe_gauge!(
        LINKS,
        "Open links to other nodes, by `class` (control or facts). Moves when a node connects or disconnects."
    );
    describe_gauge!(
        UNREACHABLE_NODES,
        "Unreachable fleet nodes. Moves when a node stops or the network to it fails."
    );
    describe_gauge!(
        CERTIFICATE_EXPIRY_SECONDS,
        Unit::Seconds,
        "Expiry time of this node's certificate, in seconds since 1970, or 0 without links. Moves when the certificate is renewed."
    );
    describe_gauge!(
        PEER_ROUND_TRIP_SECONDS,
        Unit::Seconds,
        "Round-trip time to a node, or 0 while it is unreachable, by `peer`. Moves when the network or the node is slow."
    );
    describe_histogram!(
        ROUND_TRIP_SECONDS,
        Unit::Seconds,
        "Round-trip time to other nodes. Moves when a heartbeat is acknowledged, about every two seconds on each link."
    );
    describe_counter!(
        FRAMES,
        "Frames transferred over links, by `class` and `direction` (in or out). Moves when the node belongs to a fleet."
    );
    describe_counter!(
        BYTES,
        Unit::Bytes,
        "Bytes transferred over links, by `class` and `direction` (in or out). Moves when the node belongs to a fleet."
    );
    describe_counter!(
        DROPPED_FRAMES,
        "Frames dropped before sending, by `class`. Moves when a link is too slow for its traffic."
    );
    describe_counter!(
        REJECTED_HANDSHAKES,
        "Rejected handshakes, by `reason`. Moves when something other than a fleet node connects."
    );
    register_at_zero();
}

/// Registers every series at zero. Otherwise the first event would not show as an increase, and alerts would not fire.
fn register_at_zero() {
    for class in [LinkClass::Control, LinkClass::Facts].map(class_label) {
        for direction in ["in", "out"] {
            counter!(FRAMES, "class" => class, "direction" => direction).increment(0);
            counter!(BYTES, "class" => class, "direction" => direction).increment(0);
        }
        counter!(DROPPED_FRAMES, "class" => class).increment(0);
    }
    drop(metrics::histogram!(ROUND_TRIP_SECONDS));
    for reason in REASONS {
        counter!(REJECTED_HANDSHAKES, "reason" => reason).increment(0);
    }
    set_fleet_gauges([0; 3], Timestamp(0));
}

pub(crate) const fn class_label(class: LinkClass) -> &'static str {
    match class {
        LinkClass::Control => "control",
        LinkClass::Facts => "facts",
    }
}

/// Sets the gauges for control links, facts links, unreachable nodes and certificate expiry. They are all reset to 0
/// when the links stop, or alerts would keep firing for a fleet that the node has left.
pub(crate) fn set_fleet_gauges([control, facts, away]: [usize; 3], certificate_ends: Timestamp) {
    for (class, count) in [(LinkClass::Control, control), (LinkClass::Facts, facts)] {
        gauge!(LINKS, "class" => class_label(class)).set(count as f64);
    }
    gauge!(UNREACHABLE_NODES).set(away as f64);
    gauge!(CERTIFICATE_EXPIRY_SECONDS).set((certificate_ends.0 / 1000) as f64);
}

pub fn record_peer_round_trip(peer: Arc<str>, time: Duration) {
    gauge!(PEER_ROUND_TRIP_SECONDS, "peer" => peer).set(time);
}

/// Counts a sent or received frame.
pub(crate) fn count_frame(class: LinkClass, direction: &'static str, bytes: usize) {
    let class = class_label(class);
    counter!(FRAMES, "class" => class, "direction" => direction).increment(1);
    counter!(BYTES, "class" => class, "direction" => direction).increment(bytes as u64);
}
