//! The runtime builder's settings, and the process-wide state that it leaves untouched.

use std::future::pending;
use std::net::TcpListener;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;

use anthill::config::{Config, Overrides};
use anthill::contracts::id::ModelName;
use anthill::contracts::ports::model::{
    DeltaSink, ModelError, ModelProvider, ModelReply, ModelRequest, Models, Price, RequestScheduler,
    WorstCase,
};
use anthill::{Context, Result, Tool};
use anthill_kit::model_server::{ModelServer, Protocol};
use anthill_models::tls::{Roots, client_tls};
use futures::FutureExt as _;
use futures::future::BoxFuture;

use super::{Order, builder, failure, submitted};
use crate::cli::workplace;

async fn asker(context: Context, (): ()) -> Result<String> {
    context.ask("Well?").await
}

/// Answers with the name of the model.
struct Echo;

impl Models for Echo {
    fn provider(&self, _: &ModelName) -> Result<Arc<dyn ModelProvider>, ModelError> {
        Ok(Arc::new(Self))
    }
}

impl ModelProvider for Echo {
    fn worst_case(&self, _: &ModelRequest) -> WorstCase {
        WorstCase {
            priced: true,
            ..WorstCase::default()
        }
    }

    fn price(&self, _: &ModelName) -> Option<Price> {
        None
    }

    fn complete(
        &self,
        request: Arc<ModelRequest>,
        _: DeltaSink,
        _: Arc<dyn RequestScheduler>,
    ) -> BoxFuture<'_, Result<ModelReply, ModelError>> {
        let reply = ModelReply {
            text: request.model.to_string(),
            ..ModelReply::default()
        };
        futures::future::ok(reply).boxed()
    }
}

#[tokio::test]
async fn an_application_brings_its_own_provider() {
    let place = workplace();
    let parts = builder(&place, None).providers(Arc::new(Echo)).model("own/m");
    let runtime = parts.agent("asker", asker).start().await.expect("it starts");
    let output = submitted(&runtime, "asker", ()).await.output().await;
    assert_eq!(output, Ok("own/m".to_owned()));
    runtime.shutdown().await.expect("it stops");
}

#[tokio::test]
async fn endless_agent_times_out() {
    let place = workplace();
    let endless = |_: Context, (): ()| pending::<Result<()>>();
    let parts = builder(&place, None).seconds_max(1).agent("endless", endless);
    let runtime = parts.start().await.expect("it starts");
    let error = failure(&submitted(&runtime, "endless", ()).await).await;
    assert!(error.message.contains("1 s"), "{error}");
    runtime.shutdown().await.expect("it stops");
}

#[tokio::test]
async fn endless_tool_times_out() {
    let place = workplace();
    let endless = Tool::read("find", "Finds an order.", |_: Order| pending::<Result<()>>());
    let agent =
        |context: Context, order: u32| async move { context.tool::<()>("find", Order { order }).await };
    let parts = builder(&place, None).tool(endless.seconds_max(1));
    let runtime = parts.agent("finder", agent).start().await.expect("it starts");
    let error = failure(&submitted(&runtime, "finder", 7).await).await;
    assert!(error.message.contains("1 s"), "{error}");
    runtime.shutdown().await.expect("it stops");
}

#[test]
fn a_runtime_installs_nothing_global() {
    let output = Command::new(std::env::current_exe().expect("this program"))
        .args(["--ignored", "--exact", "library::settings::alone_in_its_process"])
        .output()
        .expect("it runs");
    let report = String::from_utf8_lossy(&output.stdout);
    assert!(report.contains("ok. 1 passed"), "{report}");
}

#[tokio::test]
#[ignore = "run by `a_runtime_installs_nothing_global`, because other tests share the globals of this process"]
async fn alone_in_its_process() {
    let (panicked, panics) = std::sync::mpsc::channel();
    let report = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        panicked.send(()).ok();
        report(panic);
    }));
    let place = workplace();
    let model = ModelServer::start(|call| call.says("Yes."));
    let collector = TcpListener::bind("127.0.0.1:0").expect("a port");
    let file = place.write("own.toml", model.config(Protocol::Openai, ""));
    let mut config = Config::load(Some(Path::new(&file)), Overrides::default()).expect("a configuration");
    config.telemetry.traces.endpoint =
        Some(format!("http://{}", collector.local_addr().expect("an address")));
    let parts = builder(&place, Some(&model)).config(config);
    let runtime = parts.agent("asker", asker).start().await.expect("it starts");
    let output = submitted(&runtime, "asker", ()).await.output().await;
    assert_eq!(output, Ok("Yes.".to_owned()));
    anthill_tools::toolbox::http_client(&anthill::config::NetworkConfig::default().rules(), None)
        .expect("the client of tools");
    assert!(rustls::crypto::CryptoProvider::get_default().is_none());
    assert!(metrics::set_global_recorder(metrics::NoopRecorder).is_ok());
    assert!(tracing_subscriber::fmt().try_init().is_ok());
    assert!(std::panic::catch_unwind(|| panic!("on purpose")).is_err());
    assert_eq!(panics.try_iter().count(), 1);
    if let Ok(status) = std::fs::read_to_string("/proc/self/status") {
        let caught = status.lines().find_map(|line| line.strip_prefix("SigCgt:"));
        let caught = u64::from_str_radix(caught.expect("a mask").trim(), 16).expect("a number");
        let [sigint, sigterm] = [2, 15].map(|signal| 1 << (signal - 1));
        assert_eq!(caught & (sigint | sigterm), 0);
    }

    #[expect(deprecated, reason = "see `rustls` in Cargo.toml")]
    let mut own = rustls::crypto::ring::default_provider();
    own.cipher_suites.truncate(1);
    own.install_default().expect("none is installed");
    let tls = client_tls(Roots::Only(Vec::new())).expect("settings");
    assert_eq!(tls.crypto_provider().cipher_suites.len(), 1);
    drop(collector);
    runtime.shutdown().await.expect("it stops");
}
