//! A daemon that can do nothing more for its callers does not go on as if it could.

use anthill_api::{Listener, Server, ServerArguments, ServerLimits};
use indicatif::MultiProgress;
use tokio::net::TcpListener;
use tokio::time;

use super::*;
use crate::answers::KeptAnswers;
use crate::call::Call;
use crate::config::Overrides;
use crate::serve::lost_part;
use crate::{boot, telemetry};

/// Longest wait until the loss is noticed.
const PATIENCE: Duration = Duration::from_secs(20);

fn setting(data_dir: PathBuf) -> Setting {
    let mut config = Config::default();
    config.data.dir = data_dir;
    let bars = MultiProgress::new();
    Setting {
        log: telemetry::start_log(&config.telemetry, &bars).expect("no other test begins to log"),
        config,
        server: None,
        bars,
        call: Call::default(),
        config_file: None,
        overrides: Overrides::default(),
    }
}

/// It went on, said that it was ready, and no service manager had a reason to start it anew.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_daemon_ends_when_its_callers_or_its_node_are_lost() {
    let folder = tempfile::tempdir().expect("a folder");
    let clock = boot::clock();
    let (setting, vitals) = (setting(folder.path().to_owned()), Vitals::new(Arc::clone(&clock)));
    let opening = Ground::open(&setting, Arc::clone(&clock), vitals);
    let ground = opening.await.expect("it opens");
    let began = Box::pin(Incarnation::begin(&ground)).await;
    let mut present = Some(began.expect("it begins"));
    let arguments = ServerArguments {
        gate: Arc::new(ground.gate.clone()),
        identities: Arc::new(ground.identities.clone()),
        answers: Arc::new(KeptAnswers::new(Arc::clone(&ground.control) as _, clock)),
        metrics: Arc::new(String::new),
        request_rate: Arc::new(|| 1000),
        limits: ServerLimits::default(),
    };
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    for (listeners, expected) in [
        (Vec::new(), "callers are let in no longer"),
        (vec![Listener::Tcp(listener)], "the node has given up"),
    ] {
        let mut server = Server::start(listeners, &arguments);
        let losing = Box::pin(lost_part(&ground, (&mut present, &mut server)));
        let lost = time::timeout(PATIENCE, losing).await;
        let lost = lost.unwrap_or_else(|_| panic!("it goes on, though {expected}"));
        assert!(lost.message.starts_with(expected), "{lost}");
        if let Some(incarnation) = &present {
            incarnation.own.node.stop().await;
        }
    }
}
