//! Tests that a real client obeys its rate limiter, circuit breaker and retry budget. Their own modules test their
//! decisions.

use std::sync::Arc;
use std::time::Duration;

use anthill_contracts::job::budget::Millis;
use anthill_contracts::ports::clock::{Clock as _, SystemClock};
use anthill_contracts::ports::model::{
    ImmediateScheduler, ModelError, ModelReply, ModelRequest, Models as _, SimulatedReply, StopReason,
};
use anthill_kit::fault_proxy::NetFault;
use anthill_kit::recorded::Recorded;
use serde_json::json;

use super::{Heard, Turns, ask, ask_with, chat_answer, config, peer, remote, request, stream};
use crate::config::ModelsConfig;
use crate::config::ProviderKind::Openai;
use crate::registry::Registry;

#[tokio::test]
async fn an_advertised_limit_delays_the_next_request() {
    let NetFault::Answer {
        status,
        mut headers,
        body,
    } = chat_answer("the last of this minute")
    else {
        panic!("an answer");
    };
    headers.push("x-ratelimit-limit-requests: 120".to_owned());
    headers.push("x-ratelimit-remaining-requests: 0".to_owned());
    let last = NetFault::Answer {
        status,
        headers,
        body,
    };
    let peer = peer([last, chat_answer("half a second later")]);
    let remote = remote(config(Openai, &peer.url()));
    let clock = SystemClock::new();
    ask(&remote, request("Hi")).await.0.expect("nothing is known yet");
    ask(&remote, request("Hi"))
        .await
        .0
        .expect("it waits for its turn");
    assert!(clock.mono() >= Duration::from_millis(200), "{:?}", clock.mono());
}

#[tokio::test]
async fn request_waits_out_an_outage_until_its_timeout() {
    let outage = (0..30).map(|_| NetFault::Close);
    let peer = peer([chat_answer("hello")].into_iter().chain(outage));
    let mut patient = config(Openai, &peer.url());
    patient.retries_max = 20;
    patient.retry_wait_max = Millis(1);
    // The first probe goes out a second after the breaker has opened.
    patient.timeout = Millis(1_000);
    let remote = remote(patient);
    ask(&remote, request("Hi")).await.0.expect("an answer");
    let error = ask(&remote, request("Hi")).await.0.expect_err("an outage");
    assert!(
        matches!(error, ModelError::Unavailable { attempts: 11, .. }),
        "{error}"
    );
    let why = error.to_string();
    assert!(
        why.contains("no response within 1s; unavailable since 2"),
        "{why}"
    );
    assert_eq!(peer.seen().len(), 12);
}

/// A provider that was out of order for three minutes stopped 25 jobs, each until a person went on with it.
#[tokio::test]
async fn daemon_job_waits_for_a_provider_that_never_responded() {
    let part = || stream(&[json!({"choices": [{"delta": {"content": "half"}}]})]);
    for (fault, waits) in [
        (NetFault::status(500), true),
        (NetFault::busy("0"), true),
        (part(), false),
    ] {
        let faults = std::iter::repeat_n(fault.clone(), 3);
        let peer = peer(faults.chain([chat_answer("at last")]));
        let mut hasty = config(Openai, &peer.url());
        hasty.retries_max = 2;
        let turns = Turns {
            are_patient: true,
            ..Turns::default()
        };
        let (reply, _) = ask_with(&remote(hasty), request("Hi"), turns).await;
        assert_eq!(reply.is_ok(), waits, "{fault:?}: {reply:?}");
        assert_eq!(peer.seen().len(), if waits { 4 } else { 3 }, "{fault:?}");
    }
}

#[tokio::test]
async fn all_requests_share_one_retry_budget() {
    let recorded = Recorded::begin();
    let peer = peer([]);
    let mut failing = config(Openai, &peer.url());
    failing.retries_max = 4;
    failing.retry_wait_max = Millis(1);
    let remote = remote(failing);
    for _ in 0..10 {
        ask(&remote, request("Hi")).await.0.expect_err("nothing answers");
    }
    assert_eq!(peer.seen().len(), 10 + 32, "eight have all their retries");
    recorded.check("anthill_models_refused_retries_total{provider=\"test\"} 2");
}

/// The models of a node, whose provider `test` is at this address.
fn node(number: u64, key: &'static str, url: &str) -> Registry {
    let mut provider = config(Openai, url);
    provider.key_env = Some("KEY".to_owned());
    provider.timeout = Millis(2_000);
    let models = ModelsConfig {
        providers: [("test".to_owned(), provider)].into(),
        ..ModelsConfig::default()
    };
    let silent = |_: &ModelRequest| SimulatedReply {
        text: String::new(),
        tool_calls: Vec::new(),
        stop: StopReason::End,
    };
    let keys = move |name: &str| (name == "KEY").then(|| key.to_owned());
    let clock = Arc::new(SystemClock::new());
    let node = Registry::new(models, Arc::new(keys), clock, Arc::new(silent)).expect("a good configuration");
    node.enter_fleet(number);
    node
}

async fn ask_node(node: &Registry) -> Result<ModelReply, ModelError> {
    let request = request("Hi");
    let provider = node.provider(&request.model).expect("it is configured");
    let answer = provider.complete(
        Arc::new(request),
        Heard::default().sink(),
        Arc::new(ImmediateScheduler),
    );
    answer.await
}

#[tokio::test]
async fn a_failing_provider_is_listed_until_it_recovers() {
    let peer = peer([NetFault::status(401), chat_answer("hello")]);
    let node = node(1, "key", &peer.url());
    ask_node(&node).await.expect_err("the key is refused");
    let outages = node.outages();
    assert!(
        matches!(outages.as_slice(), [(name, _, why)] if name == "test" && why.contains("rejected the API key")),
        "{outages:?}"
    );
    ask_node(&node).await.expect("an answer");
    assert!(node.outages().is_empty(), "{:?}", node.outages());
}

#[tokio::test]
async fn outage_is_shared_between_nodes_with_the_same_key() {
    let peer = peer([chat_answer("hello"), chat_answer("hello")]);
    let [first, same, other] =
        [(1, "key"), (2, "key"), (3, "other")].map(|(number, key)| node(number, key, &peer.url()));
    assert_eq!(first.poll_peer_update(), None, "it asks nothing");
    ask_node(&first).await.expect("an answer");
    let mut news = first.poll_peer_update().expect("it asks a model");
    news[0].closed_for = Some(Millis(60_000));
    for node in [&same, &other] {
        node.apply_peer_update(1, news.clone());
    }
    let why = ask_node(&same).await.expect_err("it leaves probes to the first");
    assert!(why.to_string().contains("other nodes get no response"), "{why}");
    ask_node(&other).await.expect("it has another account");
    assert_eq!(peer.seen().len(), 2);
}
