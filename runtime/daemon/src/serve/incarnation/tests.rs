//! Tests of failing daemon components: the daemon restarts them, and exits if that does not help.

use std::net::SocketAddr;

use anthill_api::metrics::CONNECTIONS;
use anthill_api::{ApiServer, Listener, ServerArguments, ServerLimits};
use anthill_kit::tripwire::Tripwire;
use anthill_supervisors::metrics::OPEN_JOBS;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::time;
use tracing_subscriber::{EnvFilter, Registry, reload};

use super::*;
use crate::boot;
use crate::config::Overrides;
use crate::serve::wait_for_fatal_error;
use crate::services::response_cache::IdempotentResponses;
use crate::telemetry::LogFilterHandle;

/// Longest wait until the loss is noticed.
const PATIENCE: Duration = Duration::from_secs(20);

fn startup() -> Startup {
    let (_, filter) = reload::Layer::<_, Registry>::new(EnvFilter::default());
    Startup {
        config: Config::default(),
        log: LogFilterHandle::from_reload_handle(filter),
        config_file: None,
        overrides: Overrides::default(),
    }
}

/// A daemon without its signals and its console.
struct Rig {
    ground: DaemonContext,
    present: Option<Incarnation>,
    server: ApiServer,
    address: SocketAddr,
}

impl Rig {
    async fn start(startup: &Startup) -> Self {
        let clock = boot::clock();
        let opening = DaemonContext::open(startup, Arc::clone(&clock), Vitals::new(Arc::clone(&clock)));
        let ground = opening.await.expect("it opens");
        let began = Box::pin(Incarnation::start(&ground)).await;
        let arguments = ServerArguments {
            services: Arc::new(ground.gate.clone()),
            identities: Arc::new(ground.identities.clone()),
            responses: Arc::new(IdempotentResponses::new(
                Arc::clone(&ground.control) as _,
                ground.keys.peers(),
                Arc::clone(&clock),
            )),
            metrics: Arc::new(String::new),
            fronts: Vec::new(),
            request_rate: Arc::new(|| 1000),
            limits: ServerLimits::default(),
            clock,
            mcp: boot::mcp::respond,
        };
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let address = listener.local_addr().expect("an address");
        let server = ApiServer::start(vec![Listener::Tcp(listener)], &arguments).await;
        Self {
            ground,
            present: Some(began.expect("it begins")),
            server: server.expect("it starts"),
            address,
        }
    }

    /// The first line of the answer to a caller without a key.
    async fn answer(&self) -> String {
        let mut stream = TcpStream::connect(self.address).await.expect("it listens");
        let request = b"GET /v1/jobs HTTP/1.1\r\nHost: here\r\n\r\n";
        stream.write_all(request).await.expect("it is sent");
        let line = BufReader::new(stream).lines().next_line().await;
        line.expect("it is answered").unwrap_or_default()
    }

    async fn check_ends(mut self, expected: &str) {
        let losing = Box::pin(wait_for_fatal_error(
            &self.ground,
            &mut self.present,
            &self.server,
        ));
        let lost = time::timeout(PATIENCE, losing).await;
        let lost = lost.unwrap_or_else(|_| panic!("it goes on, though {expected}"));
        assert!(lost.message.starts_with(expected), "{lost}");
    }
}

/// A service that had panicked was gone until the next start, and a daemon whose node was gone said that it was ready. It is one test,
/// because a process begins to log once.
#[tokio::test]
async fn panicked_components_restart_until_the_daemon_gives_up() {
    let folder = tempfile::tempdir().expect("a folder");
    let mut startup = startup();
    let mut start = async |name: String| {
        startup.config.data.dir = folder.path().join(name);
        Box::pin(Rig::start(&startup)).await
    };
    for (gauge, expected) in [
        (CONNECTIONS, "no longer accepting connections"),
        (OPEN_JOBS, "the node stopped because"),
    ] {
        let wire = Tripwire::at(gauge, 2);
        let rig = start(format!("{gauge} twice")).await;
        let passed = async {
            while !wire.is_passed() {
                sleep(Duration::from_millis(10)).await;
            }
        };
        time::timeout(PATIENCE, passed).await.expect("it is begun anew");
        assert_eq!(rig.answer().await, "HTTP/1.1 401 Unauthorized");
        assert!(rig.present.as_ref().is_some_and(|present| !present.has_ended()));
        drop((rig, wire));

        let _wire = Tripwire::at(gauge, u32::MAX);
        start(format!("{gauge} always")).await.check_ends(expected).await;
    }
    let rig = start("without a node".to_owned()).await;
    rig.present
        .as_ref()
        .expect("it has begun")
        .local_node
        .node
        .stop()
        .await;
    rig.check_ends("the node stopped because").await;
}
