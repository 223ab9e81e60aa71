//! The log filter, and metrics over HTTP.
//!
//! A daemon has metrics, and any other command where an address is given for them: then this process has a recorder, and
//! [`server`] answers Prometheus and those who ask after the health of the process.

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

/// Bounds of the buckets of every time, in seconds: from a commit to a slow model.
const SECONDS_BUCKETS: [f64; 18] = [
    0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 30.0, 60.0, 180.0,
    600.0,
];

/// The same for runs of jobs, which take up to a day.
const RUN_SECONDS_BUCKETS: [f64; 12] = [
    0.5, 1.0, 5.0, 15.0, 60.0, 300.0, 900.0, 1800.0, 3600.0, 14_400.0, 43_200.0, 86_400.0,
];

/// Bounds of the buckets of every size, in bytes.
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

/// Bounds of the buckets of every other count.
const COUNT_BUCKETS: [f64; 10] = [1.0, 2.0, 4.0, 8.0, 16.0, 32.0, 64.0, 256.0, 1024.0, 4096.0];

/// What a daemon logs by default. An alert leads to its log, when it is too late to switch that on.
pub const DAEMON_LOG: &str = "warn";

/// What is logged, as it can be changed while the process runs. Clones are the same log.
#[derive(Clone)]
pub struct Log(Arc<dyn Fn(EnvFilter) + Send + Sync>);

impl Log {
    /// Wraps the reload handle of an installed subscriber.
    pub fn behind<S: 'static>(filter: reload::Handle<EnvFilter, S>) -> Self {
        Self(Arc::new(move |other| {
            // It is refused where the log has ended, and then there is no line to change.
            let _ = filter.reload(other);
        }))
    }

    /// Lets another filter decide.
    pub fn change(&self, filter: EnvFilter) {
        (self.0)(filter);
    }
}

/// The filter that a configuration names, or else the usual one.
pub fn filter_of(config: &TelemetryConfig, usual: &str) -> Result<EnvFilter, UserError> {
    let log = config.log.as_deref().unwrap_or(usual);
    let filter = EnvFilter::try_new(log).map_err(|error| {
        let message = format!("invalid log filter `{log}`: {error}");
        UserError::new(&codes::SPEC_VALUE, message)
    })?;
    // It warns of each element that stands at a wrong place in a table: one document could fill the log.
    let silent = "html5ever=off".parse().expect("it is a directive");
    // The pool warns of each broken connection; the store logs an outage once.
    let quiet = "deadpool.postgres=error".parse().expect("it is a directive");
    // Its errors quote the URLs of MCP servers, which may contain secrets; the client reports them redacted.
    let discreet = "rmcp=off".parse().expect("it is a directive");
    Ok(filter
        .add_directive(silent)
        .add_directive(quiet)
        .add_directive(discreet))
}

/// Installs the recorder, and begins to serve metrics and health on a thread of their own. It succeeds at most once
/// in a process.
pub fn serve_health(address: SocketAddr, vitals: Vitals) -> Result<MetricsServer, UserError> {
    let defect = |error: &dyn std::fmt::Display| UserError::new(&codes::DEFECT, error);
    let recorder = recorder().map_err(|error| defect(&error))?;
    let server = MetricsServer::start(address, recorder.handle(), vitals)?;
    metrics::set_global_recorder(recorder).map_err(|error| defect(&error))?;
    describe();
    Ok(server)
}

/// A recorder whose buckets suit what is measured.
pub fn recorder() -> Result<PrometheusRecorder, BuildError> {
    let runs = Matcher::Full(JOB_RUN_SECONDS.to_owned());
    let builder = PrometheusBuilder::new()
        .set_buckets_for_metric(runs, &RUN_SECONDS_BUCKETS)?
        .set_buckets_for_metric(Matcher::Suffix("_seconds".to_owned()), &SECONDS_BUCKETS)?
        .set_buckets_for_metric(Matcher::Suffix("_bytes".to_owned()), &BYTES_BUCKETS)?
        .set_buckets(&COUNT_BUCKETS)?;
    Ok(builder.build_recorder())
}

/// Says what each metric means.
pub fn describe() {
    anthill_api::metrics::describe();
    anthill_fleet::metrics::describe();
    anthill_store::metrics::describe();
    anthill_postgres::metrics::describe();
    anthill_models::metrics::describe();
    anthill_tools::metrics::describe();
    anthill_otp::metrics::describe();
    anthill_actors::metrics::describe();
    anthill_knowledge::metrics::describe();
    anthill_supervisors::metrics::describe();
    crate::metrics::describe();
}

#[cfg(test)]
mod tests;
