//! The HTTP server for `GET /metrics` (Prometheus), `/healthz` and `/readyz`. It serves nothing else.
//!
//! It has its own thread and runtime, so it can still respond, and report the stall, while the main loop is blocked.
//! The exporter's built-in listener is not used, because it does not report which port it bound, and a slow client
//! keeps its connection forever. Here at most [`CONNECTIONS_MAX`] connections are open, each for one request and a
//! limited time, and they end with the server.
//!
//! This thread also sends the service manager's watchdog heartbeat, so that a process with a stalled main loop is
//! killed. Without a watchdog, the stall is logged and the process is left for a person to inspect.
//!
//! It requires no API key, because only this machine can reach it; remote callers get the metrics from the
//! authenticated API. A foreign web page in a local browser could reach it through DNS rebinding, so a request's host
//! must be an IP address or `localhost`.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, mpsc};
use std::thread::{self, JoinHandle};
use std::time::Duration;
use std::{io, net};

use anthill_api::metrics::MetricsRenderer;
use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_supervisors::metrics::SPENT_DOLLARS;
use anthill_supervisors::metrics::workloads::ENDPOINT_DOLLARS;
use http_body_util::Full;
use hyper::body::{Bytes, Incoming};
use hyper::header::{ALLOW, CONTENT_TYPE, HOST, HeaderValue};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use metrics_exporter_prometheus::PrometheusHandle;
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::{self, Runtime};
use tokio::sync::oneshot;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time;

use crate::metrics::{self, CPU_SECONDS};
use crate::services::health::Vitals;
use crate::systemd::SystemdNotifier;

/// Maximum number of concurrent connections. A further one closes the oldest, so that idle connections cannot lock out
/// a probe.
const CONNECTIONS_MAX: usize = 64;

/// The maximum lifetime of a connection, which serves one request, so that silent clients are soon dropped.
const CONNECTION_TIME_MAX: Duration = Duration::from_secs(10);

/// The interval at which recorded samples are drained into histogram buckets between scrapes.
const UPKEEP_INTERVAL: Duration = Duration::from_secs(5);

/// The running metrics and health server, which stops when dropped.
#[derive(Debug)]
pub struct MetricsServer {
    address: SocketAddr,
    metrics: PrometheusHandle,
    /// The thread ends when this is dropped.
    stop: Option<oneshot::Sender<Infallible>>,
    thread: Option<JoinHandle<()>>,
}

/// The data that the server reports.
#[derive(Clone)]
struct MetricsServerState {
    metrics: PrometheusHandle,
    vitals: Vitals,
    /// Whether the server listens on a loopback address.
    is_local: bool,
}

impl MetricsServer {
    /// Binds the address, and serves the handle's metrics and the process's health.
    pub fn start(address: SocketAddr, metrics: PrometheusHandle, vitals: Vitals) -> Result<Self, UserError> {
        let rejected = |error: io::Error| {
            UserError::new(
                &codes::SPEC_VALUE,
                format!(
                    "cannot serve metrics on {address}: {error}: expected a free local address in \
                     `--metrics-addr` or `telemetry.metrics_addr`"
                ),
            )
        };
        let listener = net::TcpListener::bind(address).map_err(rejected)?;
        listener.set_nonblocking(true).map_err(rejected)?;
        let bound = listener.local_addr().map_err(rejected)?;
        let (stop, stopped) = oneshot::channel();
        let (tell, heard) = mpsc::sync_channel(1);
        let rendered = metrics.clone();
        let told = MetricsServerState {
            metrics,
            vitals,
            is_local: bound.ip().is_loopback(),
        };
        let run = move || match create_runtime(listener) {
            Ok((runtime, listener)) => {
                // This cannot fail, because `start` is waiting for it.
                let _ = tell.send(Ok(()));
                runtime.block_on(async {
                    tokio::select! {
                        () = serve(listener, told) => {}
                        _ = stopped => {}
                    }
                });
            }
            Err(error) => {
                let _ = tell.send(Err(error));
            }
        };
        let thread = thread::Builder::new()
            .name("anthill-health".to_owned())
            .spawn(run)
            .map_err(rejected)?;
        let started = heard
            .recv()
            .unwrap_or_else(|_| Err(io::Error::other("the server thread exited")));
        started.map_err(rejected)?;
        Ok(Self {
            address: bound,
            metrics: rendered,
            stop: Some(stop),
            thread: Some(thread),
        })
    }

    /// Returns the bound address, with the actual port if port 0 was requested.
    pub const fn address(&self) -> SocketAddr {
        self.address
    }

    /// Returns a renderer of the same metrics for the authenticated API.
    pub(crate) fn renderer(&self, vitals: Vitals) -> MetricsRenderer {
        let metrics = self.metrics.clone();
        Arc::new(move || render_metrics(&metrics, &vitals))
    }
}

impl Drop for MetricsServer {
    fn drop(&mut self) {
        drop(self.stop.take());
        if let Some(thread) = self.thread.take() {
            // The thread ends after the response that it is writing. A panic would already have been logged.
            let _ = thread.join();
        }
    }
}

/// Creates this thread's runtime, and registers the listener with it.
fn create_runtime(listener: net::TcpListener) -> io::Result<(Runtime, TcpListener)> {
    let runtime = runtime::Builder::new_current_thread().enable_all().build()?;
    let listener = {
        let _within = runtime.enter();
        TcpListener::from_std(listener)?
    };
    Ok((runtime, listener))
}

async fn serve(listener: TcpListener, told: MetricsServerState) {
    let mut connections = JoinSet::new();
    let mut open: VecDeque<AbortHandle> = VecDeque::new();
    let manager = SystemdNotifier::from_environment();
    let every = manager
        .watchdog_interval()
        .map_or(UPKEEP_INTERVAL, |beat| beat.min(UPKEEP_INTERVAL));
    let mut upkeep = time::interval(every);
    let mut stands_still = false;
    loop {
        tokio::select! {
            accepted = listener.accept() => match accepted {
                Ok((stream, _)) => {
                    open.retain(|connection| !connection.is_finished());
                    if open.len() >= CONNECTIONS_MAX && let Some(oldest) = open.pop_front() {
                        oldest.abort();
                    }
                    open.push_back(connections.spawn(serve_connection(stream, told.clone())));
                    // Yield, so that pending requests are served and closed connections free their descriptors.
                    tokio::task::yield_now().await;
                }
                Err(error) => {
                    tracing::warn!(%error, "cannot accept a metrics or health connection");
                    // For example, the process is out of file descriptors, and an immediate retry would fail too.
                    time::sleep(Duration::from_millis(100)).await;
                }
            },
            Some(_) = connections.join_next() => {}
            _ = upkeep.tick() => {
                told.metrics.run_upkeep();
                stands_still = check_liveness(&told.vitals, &manager, stands_still);
            }
        }
    }
}

/// Sends the watchdog heartbeat unless the main loop is stalled, and logs the start of a stall. Returns
/// whether the loop is stalled.
fn check_liveness(vitals: &Vitals, manager: &SystemdNotifier, stood_still: bool) -> bool {
    let stall = vitals.stall_reason();
    match &stall {
        None => manager.ping_watchdog(),
        Some(why) if !stood_still => tracing::error!(why, "the daemon is unresponsive"),
        Some(_) => {}
    }
    stall.is_some()
}

async fn serve_connection(stream: TcpStream, state: MetricsServerState) {
    let service = service_fn(move |request| {
        let response = respond(&request, &state);
        async move { Ok::<_, Infallible>(response) }
    });
    let connection = http1::Builder::new()
        .keep_alive(false)
        .serve_connection(TokioIo::new(stream), service);
    match time::timeout(CONNECTION_TIME_MAX, connection).await {
        Ok(Ok(())) | Err(_) => {}
        Ok(Err(error)) => tracing::debug!(%error, "a metrics or health connection was interrupted"),
    }
}

fn respond(request: &Request<Incoming>, state: &MetricsServerState) -> Response<Full<Bytes>> {
    let host = request.headers().get(HOST);
    let (status, body) = match (request.uri().path(), request.method()) {
        _ if state.is_local && host.is_some_and(|host| !is_this_machine(host)) => {
            let text = "use this machine's IP address, such as 127.0.0.1, or localhost as the host\n";
            (StatusCode::MISDIRECTED_REQUEST, text.to_owned())
        }
        ("/metrics" | "/healthz" | "/readyz", method) if ![Method::GET, Method::HEAD].contains(method) => {
            (StatusCode::METHOD_NOT_ALLOWED, "use GET or HEAD\n".to_owned())
        }
        ("/metrics", _) => (StatusCode::OK, render_metrics(&state.metrics, &state.vitals)),
        ("/healthz", _) => probe_response(state.vitals.stall_reason().as_slice(), "alive"),
        ("/readyz", _) => probe_response(&state.vitals.unready_reasons(), "ready"),
        _ => {
            let text = "metrics are at /metrics, health is at /healthz and /readyz\n";
            (StatusCode::NOT_FOUND, text.to_owned())
        }
    };
    let mut response = Response::new(Full::new(Bytes::from(body)));
    *response.status_mut() = status;
    let kind = HeaderValue::from_static("text/plain; version=0.0.4; charset=utf-8");
    response.headers_mut().insert(CONTENT_TYPE, kind);
    if status == StatusCode::METHOD_NOT_ALLOWED {
        let allowed = HeaderValue::from_static("GET, HEAD");
        response.headers_mut().insert(ALLOW, allowed);
    }
    response
}

/// Renders the current metrics.
fn render_metrics(metrics: &PrometheusHandle, vitals: &Vitals) -> String {
    metrics::sample_gauges(&vitals.unready_reasons(), vitals.loop_age());
    // The exporter supports only integer counters. Fractional ones are recorded as gauges, and relabelled as counters
    // here.
    let recorded = metrics.render() + &super::peers::render_current();
    [SPENT_DOLLARS, ENDPOINT_DOLLARS, CPU_SECONDS]
        .iter()
        .fold(recorded, |page, name| {
            page.replacen(
                &format!("# TYPE {name} gauge\n"),
                &format!("# TYPE {name} counter\n"),
                1,
            )
        })
}

/// Whether a `Host` header is an IP address or `localhost`, with or without a port. Any other name could belong to
/// another server.
fn is_this_machine(host: &HeaderValue) -> bool {
    let host = host.to_str().unwrap_or_default();
    let address = host.trim_matches(['[', ']']).parse::<IpAddr>();
    address.is_ok() || host.parse::<SocketAddr>().is_ok() || host.split(':').next() == Some("localhost")
}

/// Builds a probe's response: one line per problem in `wrong`, or the text `well` if there are none.
fn probe_response(wrong: &[String], well: &str) -> (StatusCode, String) {
    if wrong.is_empty() {
        return (StatusCode::OK, format!("{well}\n"));
    }
    (StatusCode::SERVICE_UNAVAILABLE, wrong.join("\n") + "\n")
}

#[cfg(test)]
mod tests;
