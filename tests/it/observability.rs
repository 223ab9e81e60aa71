//! Observability tests: the metrics and traces that daemons export, and the alerts, dashboards and commands used to
//! diagnose them.

mod alerts;
mod books;
mod diff;
pub(crate) mod metrics;
mod panels;
mod top;
mod traces;
mod why;
mod workload;

use std::path::{Path, PathBuf};

/// A file or a folder of `config`, which holds what we ship.
fn config(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("config").join(path)
}
