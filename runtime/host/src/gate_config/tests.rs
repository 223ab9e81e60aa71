//! Tests of deriving concurrency limits from the configuration, and of tenants sharing an overloaded provider.

use std::time::Duration;

use anthill_actors::gate::CallOrigin;
use anthill_actors::gate::lease::LeaseValidity;
use anthill_contracts::id::{JobId, ModelName};
use anthill_contracts::ports::clock::SystemClock;
use anthill_contracts::ports::model::{Message, ModelReply, ModelRequest, Models as _};
use anthill_kit::model_server::{ModelServer, Response};
use anthill_models::Registry;
use anthill_store::{SqliteStore, StoreOptions};
use futures::future::join_all;
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::time::{sleep, timeout};

use super::*;

/// Longest time for an answer that waits for nothing.
const SOON: Duration = Duration::from_secs(20);

#[test]
fn gate_limits_never_exceed_provider_concurrency() {
    let text = "[serve.at_once]\n\"provider:local\" = 5\n\"provider:openai\" = 100\n\
                \"provider:builtin\" = 1\n\"role:critic\" = 2\n\
                [models.providers.local]\nkind = \"openai\"\nconcurrency_max = 30\n";
    let config: Config = toml::from_str(text).expect("a configuration");
    let at_once = concurrency_limits(&config).per_scope;
    let limits: Vec<(String, usize)> = at_once
        .iter()
        .map(|(scope, most)| (scope.to_string(), *most))
        .collect();
    let expected = [
        ("role:critic", 2),
        ("provider:anthropic", 8),
        ("provider:builtin", 1),
        ("provider:gemini", 8),
        ("provider:local", 5),
        ("provider:openai", 8),
    ];
    assert_eq!(limits, expected.map(|(scope, most)| (scope.to_owned(), most)));
}

/// A daemon's way to the models of one provider.
struct Way {
    gate: Gate,
    models: Registry,
    _folder: TempDir,
}

impl Way {
    /// The way to this server, which takes this many requests at a time.
    fn to(server: &ModelServer, concurrency_max: u32) -> Self {
        let text = format!(
            "[models.providers.far]\nkind = \"openai\"\nbase_url = \"{}/v1\"\n\
             concurrency_max = {concurrency_max}\n",
            server.url()
        );
        let config: Config = toml::from_str(&text).expect("a configuration");
        let folder = tempfile::tempdir().expect("a folder");
        let clock: Arc<dyn Clock> = Arc::new(SystemClock::new());
        let store = SqliteStore::open(folder.path(), Arc::clone(&clock), StoreOptions::default());
        let store = Arc::new(store.expect("it opens"));
        let models = Registry::new(
            config.models.clone(),
            Arc::new(|_: &str| None),
            Arc::clone(&clock),
            Arc::new(anthill_brief::extract::answer),
        );
        Self {
            gate: GateComponents::new(&config, store, clock).gate(LeaseValidity::default()),
            models: models.expect("the configuration is good"),
            _folder: folder,
        }
    }

    /// The answer to a request that says the name of its tenant.
    async fn ask(&self, tenant: &str, model: &str) -> ModelReply {
        let model: ModelName = format!("far/{model}").parse().expect("a name");
        let provider = self.models.provider(&model).expect("it is configured");
        let origin = Arc::new(CallOrigin {
            tenant: tenant.parse().expect("a name"),
            job_id: JobId::new(1, 1),
            bundle: None,
            role: None,
            priority: 3,
            has_budget_waiters: None,
        });
        let request = Arc::new(ModelRequest {
            model: model.clone(),
            system: String::new(),
            messages: vec![Message::User {
                text: tenant.to_owned(),
                images: Vec::new(),
            }],
            tools: Vec::new(),
            answer_schema: None,
            answer_tokens_max: 10,
            data: Value::Null,
            ..ModelRequest::default()
        });
        let worst = provider.worst_case(&request);
        let asking = |turns| provider.complete(Arc::clone(&request), Arc::new(|_| {}), turns);
        let reply = self.gate.call_model(&origin, (&model, worst), asking).await;
        reply.expect("nothing is held back").expect("an answer")
    }
}

/// Waits until a server has been asked this often.
async fn asked(server: &ModelServer, times: usize) {
    while server.calls().len() < times {
        sleep(Duration::from_millis(2)).await;
    }
}

#[tokio::test]
async fn a_rate_limited_model_blocks_no_other() {
    let server = ModelServer::start(|call| {
        if call.body()["model"] == "fast" {
            return call.says("yes");
        }
        let busy = json!({ "error": { "message": "slow down", "type": "rate_limit_error" } });
        Response::json(429, &busy).header("Retry-After", "40")
    });
    let way = Way::to(&server, 1);
    let loud = join_all((0..3).map(|_| way.ask("loud", "slow")));
    let quiet = async {
        asked(&server, 1).await;
        timeout(SOON, way.ask("quiet", "fast")).await
    };
    tokio::select! {
        _ = loud => panic!("they are told to wait"),
        reply = quiet => assert!(reply.is_ok(), "the only place is not free"),
    }
}

#[tokio::test]
async fn a_busy_tenant_does_not_starve_others() {
    // Ten in a second.
    let server = ModelServer::start(|call| {
        let answer = call.says("yes").header("x-ratelimit-limit-requests", "600");
        answer.header("x-ratelimit-remaining-requests", "0")
    });
    let way = Way::to(&server, 200);
    let loud = join_all((0..100).map(|_| way.ask("loud", "m")));
    let quiet = async {
        asked(&server, 8).await;
        let before = server.calls().len();
        way.ask("quiet", "m").await;
        let calls = server.calls();
        let own = calls.iter().position(|call| call.user().contains("quiet"));
        own.expect("it was answered") - before
    };
    tokio::select! {
        _ = loud => panic!("they take ten seconds"),
        turns = quiet => assert!(turns <= 4, "{turns} others came first"),
    }
}
