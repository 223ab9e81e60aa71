//! The metrics of the links: names as constants, so that dashboards and tests can name only what exists.
//!
//! Links are counted by `class`, which is `control` or `facts`. Only how fast a node answers is told by its name: to count all
//! by the node behind it would leave a dozen series for every node that a fleet ever had.

use std::sync::Arc;
use std::time::Duration;

use ::metrics::{Unit, counter, describe_counter, describe_gauge, describe_histogram, gauge};
use anthill_contracts::ports::clock::Timestamp;

use crate::Class;

/// Links to other nodes that are up, by `class`.
pub const LINKS: &str = "anthill_cluster_links";
/// Nodes of the fleet that are not reached.
pub const AWAY_NODES: &str = "anthill_cluster_away_nodes";
/// When the certificate of this node ends, in seconds since 1970; 0 without links.
pub const CERTIFICATE_END_SECONDS: &str = "anthill_cluster_certificate_end_seconds";
/// Frames that went over links, by `class` and `direction`: `in` or `out`.
pub const FRAMES: &str = "anthill_cluster_frames_total";
/// Their bytes, without those of TLS.
pub const BYTES: &str = "anthill_cluster_bytes_total";
/// Frames that were not sent because too many waited before them, by `class`.
pub const DROPPED_FRAMES: &str = "anthill_cluster_dropped_frames_total";
/// How long other nodes take to answer a sign of life.
pub const ROUND_TRIP_SECONDS: &str = "anthill_cluster_round_trip_seconds";
/// How long a node took to answer the last sign of life, by `peer`; 0 while it is not reached.
pub const PEER_ROUND_TRIP_SECONDS: &str = "anthill_cluster_peer_round_trip_seconds";
/// Connections that did not become links, by `reason`: `tls`, `late`, `certificate`, `protocol`, `join` or `room`.
pub const REFUSED_HANDSHAKES: &str = "anthill_cluster_refused_handshakes_total";

/// Why connections do not become links.
const REASONS: [&str; 6] = ["tls", "late", "certificate", "protocol", "join", "room"];

/// Describes every metric of this crate to the installed recorder.
pub fn describe() {
    describe_gauge!(
        LINKS,
        "Open links to other nodes, by `class` (control or facts). Moves when a node connects or disconnects."
    );
    describe_gauge!(
        AWAY_NODES,
        "Unreachable fleet nodes. Moves when a node stops or the network to it fails."
    );
    describe_gauge!(
        CERTIFICATE_END_SECONDS,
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
        REFUSED_HANDSHAKES,
        "Rejected handshakes, by `reason`. Moves when something other than a fleet node connects."
    );
    begin_at_zero();
}

/// A counter that appears with its first event shows no increase, and its alert stays silent.
fn begin_at_zero() {
    for class in [Class::Control, Class::Facts].map(word) {
        for direction in ["in", "out"] {
            counter!(FRAMES, "class" => class, "direction" => direction).increment(0);
            counter!(BYTES, "class" => class, "direction" => direction).increment(0);
        }
        counter!(DROPPED_FRAMES, "class" => class).increment(0);
    }
    drop(metrics::histogram!(ROUND_TRIP_SECONDS));
    for reason in REASONS {
        counter!(REFUSED_HANDSHAKES, "reason" => reason).increment(0);
    }
    gauge_fleet([0; 3], Timestamp(0));
}

/// The word for a class in labels.
pub(crate) const fn word(class: Class) -> &'static str {
    match class {
        Class::Control => "control",
        Class::Facts => "facts",
    }
}

/// Sets the gauges: links for control and for facts, nodes that are away, and the end of the certificate. When the links end all
/// of them are 0, because alerts would go on for a fleet that the node has left.
pub(crate) fn gauge_fleet([control, facts, away]: [usize; 3], certificate_ends: Timestamp) {
    for (class, count) in [(Class::Control, control), (Class::Facts, facts)] {
        gauge!(LINKS, "class" => word(class)).set(count as f64);
    }
    gauge!(AWAY_NODES).set(away as f64);
    gauge!(CERTIFICATE_END_SECONDS).set((certificate_ends.0 / 1000) as f64);
}

/// Tells how fast another node answers.
pub fn peer_round_trip(peer: Arc<str>, time: Duration) {
    gauge!(PEER_ROUND_TRIP_SECONDS, "peer" => peer).set(time);
}

/// Counts a frame that has gone or come.
pub(crate) fn count_frame(class: Class, direction: &'static str, bytes: usize) {
    let class = word(class);
    counter!(FRAMES, "class" => class, "direction" => direction).increment(1);
    counter!(BYTES, "class" => class, "direction" => direction).increment(bytes as u64);
}
