//! Alerting on a fleet's faults: a Prometheus server with the shipped rules scrapes all daemons during the test.
//!
//! The alerts are checked at the end, from the [samples](stretched) taken during each fault and before the next one.

use std::path::PathBuf;

use anthill_kit::prometheus::{Prometheus, panels, program};
use anthill_kit::stretched::{self, Alert, Episode, Look};

use super::{Fault, NODES};

/// The names of the nodes.
const NAMES: [&str; NODES] = ["n0", "n1", "n2", "n3", "n4"];

/// Alerts that faults of nodes and links fire.
const ALERTS: [&str; 3] = ["AnthillDown", "AnthillNotReady", "AnthillNodesAway"];

/// For how many minutes a fault is to have lasted: longer than these alerts wait.
const MINUTES: u32 = 10;

/// All dashboards.
const DASHBOARDS: [&str; 6] = ["fleet", "tenant", "providers", "knowledge", "node", "links"];

/// Panels that may stay empty.
const EMPTY: [&str; 12] = [
    // Callers come without TLS, and no collector takes traces.
    "node: Certificate",
    "node: Exported spans",
    // Agents need not wait for their turn, nor for a script that answers as their model.
    "node: Queue time (p95)",
    "providers: Wait before an attempt (p95)",
    // No agent here calls a tool.
    "providers: Call duration (p95)",
    // No job here uses what another node has said.
    "fleet: Novelty",
    "knowledge: Novelty",
    "links: Replication lag",
    // What the knowledge is worth shows after many runs that have used it.
    "fleet: Knowledge gain",
    "knowledge: Gain",
    "knowledge: Gain over the control group",
    "knowledge: Relative lift",
];

/// A Prometheus, and what it has seen.
pub(super) struct Watched {
    prometheus: Prometheus,
    promtool: PathBuf,
    /// When the last fault was mended, by the clock of Prometheus.
    since: f64,
    /// What was seen before each fault that came.
    well: Vec<Look>,
    /// What was seen of it, and the alerts that it has to fire.
    faults: Vec<(Look, Vec<Alert>)>,
}

impl Watched {
    /// Begins to look at daemons that tell of their health at these addresses; none where Prometheus is not installed.
    pub(super) fn start(addresses: &[String]) -> Option<Self> {
        let (place, promtool) = Prometheus::place().zip(program("promtool"))?;
        let addresses = addresses.iter().map(String::as_str);
        Some(Self {
            prometheus: Prometheus::watch(place, NAMES.into_iter().zip(addresses)),
            promtool,
            since: 0.0,
            well: Vec::new(),
            faults: Vec::new(),
        })
    }

    /// Notes that all is well again. To look at it then would take the time until the next scrape, which comes by itself while
    /// jobs begin.
    pub(super) fn mended(&mut self) {
        self.since = self.prometheus.now();
    }

    /// Looks at a fleet that is well, when no fault is seen any more.
    pub(super) fn see_well(&mut self) {
        for name in NAMES {
            stretched::wait_for_end(&self.prometheus, &ALERTS.map(|alert| [alert, name]));
        }
        self.well
            .push(stretched::look(&self.prometheus, self.since, NODES));
    }

    /// Waits until the alerts of a fault have begun, and looks at it.
    pub(super) fn see(&mut self, fault: Fault, place: usize) {
        let alerts = alerts_of(fault, place);
        stretched::wait_for_begin(&self.prometheus, &alerts);
        let is_silent = matches!(fault, Fault::Killed | Fault::Stopped);
        let answering = NODES - usize::from(is_silent);
        let look = stretched::look(&self.prometheus, self.since, answering);
        self.faults.push((look, alerts));
    }

    /// Demands that each fault has had its alerts, that none is left, and that the panels have shown something.
    pub(super) fn judge(mut self) {
        self.see_well();
        let mended = self.well.pop().expect("it was just seen");
        let episode = |(well, (look, alerts))| Episode {
            well,
            faulty: vec![look],
            minutes: MINUTES,
            alerts,
        };
        let episodes: Vec<Episode> = self.well.into_iter().zip(self.faults).map(episode).collect();
        stretched::judge(self.promtool, &episodes, &mended);

        let mut empty = Vec::new();
        for dashboard in DASHBOARDS {
            for panel in panels(dashboard, ".+") {
                let is_empty = |expression: &String| {
                    let drawn = format!("max_over_time(({expression})[10m:5s])");
                    let samples = self.prometheus.query(&drawn);
                    !samples.iter().any(|sample| sample.value.is_finite())
                };
                if panel.expressions.iter().any(is_empty) {
                    empty.push(format!("{dashboard}: {}", panel.title));
                }
            }
        }
        empty.retain(|panel| !EMPTY.contains(&panel.as_str()));
        assert!(empty.is_empty(), "these panels have shown nothing: {empty:?}");
    }
}

/// The alerts that a fault of the node at this place has to fire.
fn alerts_of(fault: Fault, place: usize) -> Vec<Alert> {
    let hit = NAMES[place];
    let next = NAMES[(place + 1) % NODES];
    match fault {
        Fault::Killed | Fault::Stopped => vec![["AnthillDown", hit], ["AnthillNodesAway", next]],
        Fault::Isolated | Fault::CutInbound | Fault::CutOutbound => vec![["AnthillNodesAway", next]],
        Fault::FullDisk => vec![["AnthillNotReady", hit]],
        Fault::Loss => Vec::new(),
    }
}
