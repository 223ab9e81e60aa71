//! Connections are bounded in number and in time.

use std::collections::BTreeMap;
use std::os::unix::net::UnixDatagram;
use std::sync::atomic::{AtomicU64, Ordering};

use anthill_contracts::ports::clock::{Clock, SystemClock, Timestamp};
use metrics_exporter_prometheus::PrometheusBuilder;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::*;

fn told() -> MetricsServerState {
    MetricsServerState {
        metrics: PrometheusBuilder::new().build_recorder().handle(),
        vitals: Vitals::new(Arc::new(SystemClock::new())),
        is_local: true,
    }
}

/// What is answered on a connection to a request for this host; nothing where the server has closed it.
async fn answered(mut stream: TcpStream, host: &str) -> String {
    let request = format!("GET /metrics HTTP/1.1\r\nhost: {host}\r\n\r\n");
    let mut answer = Vec::new();
    // Writing to a closed connection may fail, and so may reading from it.
    if stream.write_all(request.as_bytes()).await.is_ok() {
        let _ = stream.read_to_end(&mut answer).await;
    }
    String::from_utf8(answer).expect("the answer is text")
}

#[tokio::test]
async fn connection_over_the_limit_evicts_an_idle_one() {
    let any = SocketAddr::from(([127, 0, 0, 1], 0));
    let MetricsServerState { metrics, vitals, .. } = told();
    let server = MetricsServer::start(any, metrics, vitals).expect("a free port");
    let mut open = Vec::new();
    for _ in 0..=CONNECTIONS_MAX {
        let stream = TcpStream::connect(server.address()).await;
        open.push(stream.expect("the server listens"));
    }
    let above = open.pop().expect("one above the bound");
    for within in [above, open.remove(1)] {
        let answer = answered(within, "localhost").await;
        assert!(answer.starts_with("HTTP/1.1 200 OK\r\n"), "{answer}");
    }
    assert_eq!(
        answered(open.remove(0), "localhost").await,
        "",
        "the oldest has made room"
    );
}

#[test]
fn metrics_page_reports_process_health() {
    let recorder = PrometheusBuilder::new().build_recorder();
    let told = MetricsServerState {
        metrics: recorder.handle(),
        ..told()
    };
    let check = |part: &str| {
        let page = render_metrics(&told.metrics, &told.vitals);
        assert!(page.contains(part), "`{part}` is missing in\n{page}");
    };
    ::metrics::with_local_recorder(&recorder, || {
        metrics::describe();
        check("\nanthill_daemon_ready 0\n");
        told.vitals.set_running();
        check("\nanthill_daemon_ready 1\n");
        told.vitals.set_stopping();
        check("\nanthill_daemon_ready 0\n");
        check("\nanthill_daemon_build_info{version=\"");
        check("\nprocess_max_fds ");
        if cfg!(target_os = "linux") {
            check("# TYPE process_cpu_seconds_total counter\n");
            check("\nprocess_start_time_seconds ");
            check("\nprocess_threads ");
        }
    });
}

/// A page in a browser of this machine may ask for a name of its own, and have that name lead here.
#[tokio::test]
async fn a_foreign_host_header_is_rejected() {
    let any = SocketAddr::from(([127, 0, 0, 1], 0));
    let MetricsServerState { metrics, vitals, .. } = told();
    let server = MetricsServer::start(any, metrics, vitals).expect("a free port");
    for (host, status) in [
        ("127.0.0.1:7701", "200 OK"),
        ("[::1]:7701", "200 OK"),
        ("[::1]", "200 OK"),
        ("localhost:7701", "200 OK"),
        ("ants.example:7701", "421 Misdirected Request"),
        ("localhost.ants.example", "421 Misdirected Request"),
    ] {
        let stream = TcpStream::connect(server.address()).await;
        let answer = answered(stream.expect("the server listens"), host).await;
        assert!(
            answer.starts_with(&format!("HTTP/1.1 {status}\r\n")),
            "{host}: {answer}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn an_idle_connection_times_out() {
    let listener = TcpListener::bind(("127.0.0.1", 0)).await.expect("a free port");
    let address = listener.local_addr().expect("an address");
    let _client = TcpStream::connect(address).await.expect("it listens");
    let (stream, _) = listener.accept().await.expect("a connection");
    let mut answering = std::pin::pin!(serve_connection(stream, told()));
    let second = Duration::from_secs(1);
    let nearly = CONNECTION_TIME_MAX.saturating_sub(second);
    let early = time::timeout(nearly, answering.as_mut()).await;
    assert!(early.is_err(), "it may still ask");
    let late = time::timeout(2 * second, answering).await;
    assert!(late.is_ok(), "its time is over");
}

/// A clock that a test moves, in seconds.
#[derive(Default)]
struct Hand(AtomicU64);

impl Clock for Hand {
    fn now(&self) -> Timestamp {
        Timestamp(1000 * self.0.load(Ordering::SeqCst))
    }

    fn mono(&self) -> Duration {
        Duration::from_secs(self.0.load(Ordering::SeqCst))
    }
}

/// The manager ends a process of which it hears nothing, and starts it anew.
#[tokio::test(start_paused = true)]
async fn watchdog_pings_stop_when_the_main_loop_stalls() {
    let folder = tempfile::tempdir().expect("a folder");
    let path = folder.path().join("notify");
    let socket = UnixDatagram::bind(&path).expect("a socket");
    socket.set_nonblocking(true).expect("it is open");
    let manager = SystemdNotifier::from_variables(&BTreeMap::from([
        ("NOTIFY_SOCKET".to_owned(), path.into()),
        ("WATCHDOG_USEC".to_owned(), "1000000".into()),
    ]));
    let clock = Arc::new(Hand::default());
    let vitals = Vitals::new(Arc::clone(&clock) as _);
    let _turning = vitals.start_heartbeat();
    time::sleep(Duration::from_secs(1)).await;
    // From now on nothing else runs on this thread.
    for (passed, is_alive) in [(1, true), (60, false)] {
        clock.0.store(passed, Ordering::SeqCst);
        assert_eq!(check_liveness(&vitals, &manager, false), !is_alive);
        assert_eq!(socket.recv(&mut [0; 100]).is_ok(), is_alive, "after {passed} s");
    }
}
