//! Measures the resource usage of a daemon process.

use std::fs;

use super::rig::Served;

/// What is measured, in the order of the figures.
pub(super) const FIGURES: [&str; 4] = ["memory in MiB", "descriptors", "threads", "tasks"];

/// What a daemon takes now; nothing where the system does not show it.
pub(super) fn usage(served: &Served) -> Option<[f64; 4]> {
    let process = format!("/proc/{}", served.process_id());
    let status = fs::read_to_string(format!("{process}/status")).ok()?;
    let descriptors = fs::read_dir(format!("{process}/fd")).ok()?.count();
    let metrics = served.ask_after_health("/metrics").text();
    Some([
        number(&status, "VmRSS:")? / 1024.0,
        descriptors as f64,
        number(&status, "Threads:")?,
        number(&metrics, "anthill_daemon_tasks ")?,
    ])
}

/// The number behind the beginning of a line.
fn number(text: &str, name: &str) -> Option<f64> {
    let line = text.lines().find_map(|line| line.strip_prefix(name))?;
    line.split_whitespace().next()?.parse().ok()
}
