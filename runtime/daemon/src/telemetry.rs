//! Telemetry setup: the log filter, and metrics over HTTP.
//!
//! A daemon always has metrics, and any other command has them if it is given a metrics address. The process then
//! installs a recorder, and [`server`] serves Prometheus and health probes.

pub(crate) mod peers;
mod server;

use std::net::SocketAddr;
use std::sync::Arc;

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_supervisors::metrics::JOB_RUN_SECONDS;
use metrics_exporter_prometheus::{BuildError, Matcher, PrometheusBuilder, PrometheusRecorder};
use tracing_subscriber::{EnvFilter, reload};

use crate::config::TelemetryConfig;
use crate::services::health::Vitals;

pub use crate::telemetry::server::MetricsServer;

/// Histogram bucket bounds for durations, in seconds: from a commit to a slow model.
const SECONDS_BUCKETS: [f64; 18] = [
    0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 30.0, 60.0, 180.0,
    600.0,
];

/// Histogram bucket bounds for job runs, which take up to a day.
const RUN_SECONDS_BUCKETS: [f64; 12] = [
    0.5, 1.0, 5.0, 15.0, 60.0, 300.0, 900.0, 1800.0, 3600.0, 14_400.0, 43_200.0, 86_400.0,
];

/// Histogram bucket bounds for sizes, in bytes.
const BYTES_BUCKETS: [f64; 8] = [
    256.0,
    1024.0,
    4096.0,
    16384.0,
    65536.0,
    262_144.0,
    1_048_576.0,
    16_777_216.0,
];

/// Histogram bucket bounds for all other counts.
const COUNT_BUCKETS: [f64; 10] = [1.0, 2.0, 4.0, 8.0, 16.0, 32.0, 64.0, 256.0, 1024.0, 4096.0];

/// A daemon's default log filter. It includes warnings, because enabling them after an alert has fired would be too late.
pub const DAEMON_LOG: &str = "warn";

/// A handle for replacing the log filter at run time. Clones control the same log.
#[derive(Clone)]
pub struct LogFilterHandle(Arc<dyn Fn(EnvFilter) + Send + Sync>);

impl LogFilterHandle {
    /// Wraps the reload handle of an installed subscriber.
    pub fn from_reload_handle<S: 'static>(filter: reload::Handle<EnvFilter, S>) -> Self {
        Self(Arc::new(move |other| {
            // This fails only if the subscriber is gone, and then there is nothing to filter.
            let _ = filter.reload(other);
        }))
    }

    /// Replaces the filter.
    pub fn change(&self, filter: EnvFilter) {
        (self.0)(filter);
    }
}

/// If a log filter names a crate that has since been renamed or split, appends a copy of the filter with the
/// current names.
fn with_current_crate_names(filter: &str) -> String {
    const RENAMED: [(&str, &str); 5] = [
        ("anthill_cluster", "anthill_fleet"),
        ("anthill_daemon", "anthill_host"),
        ("anthill_policy", "anthill_scheduling"),
        ("anthill_tools::inputs", "anthill_documents"),
        ("anthill_tools", "anthill_documents"),
    ];
    let renamed = RENAMED
        .iter()
        .fold(filter.to_owned(), |filter, (old, new)| filter.replace(old, new));
    if renamed == filter {
        renamed
    } else {
        format!("{filter},{renamed}")
    }
}

/// Returns the configured log filter, or else `default`.
pub fn log_filter(config: &TelemetryConfig, default: &str) -> Result<EnvFilter, UserError> {
    let log = config.log.as_deref().unwrap_or(default);
    let filter = EnvFilter::try_new(with_current_crate_names(log)).map_err(|error| {
        let message = format!("invalid log filter `{log}`: {error}");
        UserError::new(&codes::SPEC_VALUE, message)
    })?;
    // `html5ever` warns about every misplaced element in a table, so one document could flood the log.
    let silent = "html5ever=off".parse().expect("it is a directive");
    // The pool warns about every broken connection, while the store logs an outage once.
    let quiet = "deadpool.postgres=error".parse().expect("it is a directive");
    // Errors of `rmcp` quote the URLs of MCP servers, which may contain secrets. The client reports them redacted.
    let discreet = "rmcp=off".parse().expect("it is a directive");
    Ok(filter
        .add_directive(silent)
        .add_directive(quiet)
        .add_directive(discreet))
}

/// Installs the recorder, and starts serving metrics and health on a dedicated thread. Succeeds at most once per
/// process.
pub fn serve_health(address: SocketAddr, vitals: Vitals) -> Result<MetricsServer, UserError> {
    let defect = |error: &dyn std::fmt::Display| UserError::new(&codes::DEFECT, error);
    let recorder = recorder().map_err(|error| defect(&error))?;
    let server = MetricsServer::start(address, recorder.handle(), vitals)?;
    metrics::set_global_recorder(recorder).map_err(|error| defect(&error))?;
    describe();
    Ok(server)
}

/// Builds a recorder with suitable histogram buckets for each kind of metric.
pub fn recorder() -> Result<PrometheusRecorder, BuildError> {
    let runs = Matcher::Full(JOB_RUN_SECONDS.to_owned());
    let builder = PrometheusBuilder::new()
        .set_buckets_for_metric(runs, &RUN_SECONDS_BUCKETS)?
        .set_buckets_for_metric(Matcher::Suffix("_seconds".to_owned()), &SECONDS_BUCKETS)?
        .set_buckets_for_metric(Matcher::Suffix("_bytes".to_owned()), &BYTES_BUCKETS)?
        .set_buckets(&COUNT_BUCKETS)?;
    Ok(builder.build_recorder())
}

/// Registers the descriptions of all metrics.
pub fn describe() {
    anthill_api::metrics::describe();
    anthill_fleet::metrics::describe();
    anthill_store::metrics::describe();
    crate::database::describe_metrics();
    anthill_models::metrics::describe();
    anthill_tools::metrics::describe();
    anthill_otp::metrics::describe();
    anthill_actors::metrics::describe();
    anthill_knowledge::metrics::describe();
    anthill_supervisors::metrics::describe();
    crate::metrics::describe();
}

// Former names, for backward compatibility.
#[doc(hidden)]
pub use self::{LogFilterHandle as Log, log_filter as filter_of};

#[doc(hidden)]
impl LogFilterHandle {
    pub fn behind<S: 'static>(filter: reload::Handle<EnvFilter, S>) -> Self {
        Self::from_reload_handle(filter)
    }
}

#[cfg(test)]
mod tests;
