//! Metrics and health over a real socket.

use std::io::Read as _;
use std::io::Write as _;
use std::net::TcpStream;
use std::sync::Arc;
use std::time::Duration;

use anthill_actors::metrics as actors;
use anthill_contracts::ports::clock::{Clock as _, SystemClock};
use anthill_kit::extent::check_speed;
use anthill_models::metrics as models;
use anthill_supervisors::metrics as supervisors;

use super::*;

fn vitals() -> Vitals {
    Vitals::new(Arc::new(SystemClock::new()))
}

/// Blocks this thread, which the server does not need.
fn get(address: SocketAddr, path: &str) -> String {
    let mut stream = TcpStream::connect(address).expect("the server listens");
    let request = format!("GET {path} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).expect("the request is sent");
    let mut answer = String::new();
    stream.read_to_string(&mut answer).expect("the answer is text");
    answer
}

#[test]
fn a_configured_log_filter_overrides_the_default() {
    for (named, expected) in [(None, "warn"), (Some("off"), "off"), (Some("info"), "info")] {
        let config = TelemetryConfig {
            log: named.map(str::to_owned),
            ..TelemetryConfig::default()
        };
        let filter = log_filter(&config, DAEMON_LOG)
            .expect("it is a filter")
            .to_string();
        assert!(filter.split(',').any(|part| part == expected), "{filter}");
        assert!(
            filter.contains("html5ever=off"),
            "a document fills no log: {filter}"
        );
    }
}

#[test]
fn prometheus_gets_the_metrics_and_nothing_else() {
    let recorder = PrometheusBuilder::new().build_recorder();
    let any = SocketAddr::from(([127, 0, 0, 1], 0));
    let server = MetricsServer::start(any, recorder.handle(), vitals()).expect("a free port");
    metrics::with_local_recorder(&recorder, || {
        metrics::counter!("anthill_test_things_total").increment(3);
    });
    let metrics = get(server.address(), "/metrics");
    assert!(metrics.starts_with("HTTP/1.1 200 OK\r\n"), "{metrics}");
    assert!(metrics.contains("\nanthill_test_things_total 3\n"), "{metrics}");
    let other = get(server.address(), "/secrets");
    assert!(other.starts_with("HTTP/1.1 404 Not Found\r\n"), "{other}");
}

/// `run --metrics-addr` has no probes: what it says of itself is what counts.
#[test]
fn health_is_served_from_startup_to_shutdown() {
    let recorder = PrometheusBuilder::new().build_recorder();
    let any = SocketAddr::from(([127, 0, 0, 1], 0));
    let vitals = vitals();
    let server = MetricsServer::start(any, recorder.handle(), vitals.clone()).expect("a free port");
    let check = |path: &str, status: &str, text: &str| {
        let answer = get(server.address(), path);
        assert!(answer.starts_with(&format!("HTTP/1.1 {status} ")), "{answer}");
        assert!(answer.ends_with(&format!("\r\n\r\n{text}\n")), "{answer}");
    };
    check("/readyz", "503", "the daemon is starting");
    vitals.set_running();
    check("/readyz", "200", "ready");
    vitals.set_stopping();
    check("/readyz", "503", "the daemon is stopping");
    check("/healthz", "200", "alive");
}

#[test]
fn a_port_in_use_is_reported() {
    let recorder = PrometheusBuilder::new().build_recorder();
    let any = SocketAddr::from(([127, 0, 0, 1], 0));
    let first = MetricsServer::start(any, recorder.handle(), vitals()).expect("a free port");
    let second = MetricsServer::start(first.address(), recorder.handle(), vitals());
    let problem = second.expect_err("the port is taken");
    assert!(
        problem.message.starts_with("cannot serve metrics on 127.0.0.1:"),
        "{problem}"
    );
}

#[test]
fn dropping_the_server_frees_its_port() {
    let recorder = PrometheusBuilder::new().build_recorder();
    let any = SocketAddr::from(([127, 0, 0, 1], 0));
    let first = MetricsServer::start(any, recorder.handle(), vitals()).expect("a free port");
    let address = first.address();
    drop(first);
    MetricsServer::start(address, recorder.handle(), vitals()).expect("the port is free again");
}

/// Every series that a daemon has for 200 tenants, 20 roles and 10 providers, and for the most tools that are told apart.
fn fill() {
    let names = |kind: &str, count: usize| -> Vec<String> {
        (0..count)
            .map(|number| format!("{kind}-{number}-of-the-company"))
            .collect()
    };
    let count = |name: &'static str, labels: [(&'static str, &str); 2]| {
        metrics::counter!(name, &labels.map(|(label, value)| (label, value.to_owned()))).increment(12_345);
    };
    let time = |name: &'static str, label: &'static str, value: &str| {
        metrics::histogram!(name, label => value.to_owned()).record(0.5);
    };
    describe();
    for name in names("tenant", 200) {
        let tenant = ("tenant", name.as_str());
        for status in ["succeeded", "failed", "paused", "cancelled"] {
            count(supervisors::JOB_RUNS, [tenant, ("status", status)]);
        }
        for by in ["allow_list", "guard", "quota"] {
            count(actors::REFUSED_ACTIONS_TOTAL, [tenant, ("by", by)]);
        }
        for state in ["running", "waiting", "paused", "held", "asking"] {
            count(supervisors::OPEN_JOBS, [tenant, ("state", state)]);
        }
        for period in ["hour", "day", "month", "still", "spent", "superseded"] {
            count(supervisors::BUDGET_USED_RATIO, [tenant, ("period", period)]);
        }
        time(JOB_RUN_SECONDS, "tenant", &name);
    }
    for role in names("role", 20) {
        for outcome in ["accepted", "refused", "open"] {
            count(supervisors::TIER_RUNS, [("role", &role), ("outcome", outcome)]);
        }
    }
    for provider in names("provider", 10) {
        for outcome in ["ok", "key", "account", "refused", "unavailable", "malformed"] {
            count(
                models::REQUESTS_TOTAL,
                [("provider", &provider), ("outcome", outcome)],
            );
        }
        time(models::PACE_SECONDS, "provider", &provider);
        time(models::REQUEST_SECONDS, "provider", &provider);
    }
    for tool in names("tool", 100) {
        for outcome in ["ok", "failed", "unknown"] {
            count(actors::TOOL_CALLS_TOTAL, [("tool", &tool), ("outcome", outcome)]);
        }
        time(actors::TOOL_CALL_SECONDS, "tool", &tool);
    }
}

#[test]
fn page_for_many_tenants_is_small_and_fast() {
    let recorder = recorder().expect("the buckets are in order");
    metrics::with_local_recorder(&recorder, fill);
    let handle = recorder.handle();
    let clock = SystemClock::new();
    let pages = (0..10).map(|_| {
        let began = clock.mono();
        let bytes = handle.render().len();
        (clock.mono().saturating_sub(began), bytes)
    });
    // Other tests may keep the processors busy.
    let (took, bytes) = pages.min().expect("there are some");
    assert!(bytes < 2 * 1024 * 1024, "{bytes} bytes");
    assert!(bytes > 500 * 1024, "void: {bytes} bytes");
    check_speed("rendering the page", took, Duration::from_millis(100));
}

#[test]
fn log_filters_accept_released_crate_names() {
    let config = TelemetryConfig::default();
    let filter = log_filter(
        &config,
        "warn,anthill_cluster::links=debug,anthill_policy=trace,anthill_tools=info",
    );
    let filter = filter.expect("it is valid").to_string();
    for directive in [
        "anthill_fleet::links=debug",
        "anthill_scheduling=trace",
        "anthill_documents=info",
        "anthill_tools=info",
    ] {
        assert!(filter.contains(directive), "{filter}");
    }
}
