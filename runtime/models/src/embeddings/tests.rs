//! Tests of the embeddings client against a mock server: batching, response validation, retries and key redaction.

use std::io::Write;
use std::sync::Mutex;

use anthill_contracts::job::budget::Millis;
use anthill_contracts::ports::clock::SystemClock;
use anthill_kit::fault_proxy::{FaultProxy, NetFault};
use serde_json::Value;

use super::*;

const KEY: &str = "sk-test-0123456789abcdef";

fn answer(status: u16, body: &Value) -> NetFault {
    NetFault::Answer {
        status,
        headers: vec!["Content-Type: application/json".to_owned()],
        body: body.to_string(),
    }
}

/// Embeddings in this order of indexes.
fn embedded(vectors: &[(usize, Vec<f64>)]) -> NetFault {
    let data: Vec<Value> = vectors
        .iter()
        .map(|(index, embedding)| json!({"object": "embedding", "index": index, "embedding": embedding}))
        .collect();
    answer(
        200,
        &json!({"object": "list", "data": data, "model": "m", "usage": {"total_tokens": 1}}),
    )
}

/// A server that gives these answers, and the configuration that names it.
fn server(answers: impl IntoIterator<Item = NetFault>) -> (FaultProxy, ModelsConfig) {
    let peer = FaultProxy::start("127.0.0.1:9".parse().expect("an address")).expect("started");
    peer.plan(answers);
    let provider = ProviderConfig {
        base_url: Some(format!("{}/v1", peer.url())),
        key_env: Some("TEST_KEY".to_owned()),
        first_byte_timeout: Millis(60_000),
        retries_max: 1,
        retry_wait_first: Millis(5),
        retry_wait_max: Millis(20),
        ..ProviderConfig::new(ProviderKind::Openai)
    };
    let models = ModelsConfig {
        providers: [("test".to_owned(), provider)].into(),
        ..ModelsConfig::default()
    };
    (peer, models)
}

fn client(answers: impl IntoIterator<Item = NetFault>) -> (FaultProxy, Embeddings) {
    let (peer, models) = server(answers);
    let keys: KeyResolver = Arc::new(|name| (name == "TEST_KEY").then(|| KEY.to_owned()));
    let client = Embeddings::new(config("test"), &models, &keys, Arc::new(SystemClock::new()));
    (peer, client.expect("the configuration is good"))
}

fn config(provider: &str) -> EmbeddingsConfig {
    EmbeddingsConfig {
        provider: Some(provider.to_owned()),
        model: "m".to_owned(),
        dimensions: Some(2),
        similarity_min: None,
    }
}

fn texts(count: usize) -> Vec<String> {
    (0..count).map(|n| format!("text {n}")).collect()
}

#[tokio::test]
async fn texts_are_batched_and_results_keep_their_order() {
    let first: Vec<(usize, Vec<f64>)> = (0..BATCH_MAX)
        .rev()
        .map(|n| (n, vec![1.0, f64::from(u8::try_from(n).expect("small")) / 64.0]))
        .collect();
    let (peer, client) = client([embedded(&first), embedded(&[(0, vec![0.25, -0.5])])]);
    let vectors = client.embed(&texts(BATCH_MAX + 1)).await.expect("answered");
    assert_eq!(
        (vectors.len(), &vectors[0], &vectors[32], &vectors[BATCH_MAX]),
        (BATCH_MAX + 1, &vec![127, 0], &vec![127, 64], &vec![64, -127])
    );
    let seen = peer.seen();
    let body: Value = serde_json::from_slice(&seen[1].body).expect("requests are JSON");
    assert_eq!(
        body,
        json!({"model": "m", "input": [format!("text {BATCH_MAX}")], "encoding_format": "float", "dimensions": 2})
    );
    assert!(client.embed(&[]).await.expect("nothing to ask").is_empty());
}

/// A reload reached the providers of models, and embeddings were asked at the old address until the next start.
#[tokio::test]
async fn a_reconfigured_client_uses_the_new_address() {
    let (old, client) = client([]);
    let (new, models) = server([embedded(&[(0, vec![1.0])])]);
    let refused = client.renewed(&ModelsConfig::default()).err();
    assert!(matches!(refused, Some(ModelError::Refused { .. })), "{refused:?}");
    client.set_server(client.renewed(&models).expect("it can be asked"));
    let vectors = client.embed(&texts(1)).await;
    assert_eq!(vectors.expect("it answers"), [[127]]);
    assert_eq!((old.seen().len(), new.seen().len()), (0, 1));
}

#[tokio::test]
async fn a_malformed_response_fails_after_retries() {
    for (bad, said) in [
        (embedded(&[(0, vec![1.0, 2.0])]), "1 embeddings for 2 texts"),
        (
            embedded(&[(0, vec![1.0, 2.0]), (0, vec![1.0, 2.0])]),
            "duplicate indexes",
        ),
        (
            embedded(&[(0, vec![1.0, 2.0]), (1, vec![1.0])]),
            "has 1 dimensions, but earlier ones had 2",
        ),
        (
            embedded(&[(0, vec![1.0, 2.0]), (1, vec![0.0, 0.0])]),
            "cannot be normalized",
        ),
        (
            embedded(&[(0, vec![1.0, 2.0]), (1, vec![])]),
            "cannot be normalized",
        ),
        (
            answer(200, &json!({"data": [{"index": 0, "embedding": [null]}]})),
            "expected a list",
        ),
    ] {
        let (peer, client) = client([bad.clone(), bad]);
        let error = client.embed(&texts(2)).await.expect_err(said);
        assert!(
            matches!(error, ModelError::Malformed { .. }) && error.to_string().contains(said),
            "{error}"
        );
        assert_eq!(peer.seen().len(), 2, "it was tried again");
    }
}

#[tokio::test]
async fn texts_over_the_limits_are_rejected_before_sending() {
    let (peer, client) = client([]);
    for (texts, is_refused) in [
        (texts(TEXTS_MAX), false),
        (texts(TEXTS_MAX + 1), true),
        (vec!["x".repeat(TEXT_BYTES_MAX)], false),
        (vec!["x".repeat(TEXT_BYTES_MAX + 1)], true),
    ] {
        let before = peer.seen().len();
        let error = client.embed(&texts).await.expect_err("the peer has no answers");
        assert_eq!(matches!(error, ModelError::Refused { .. }), is_refused, "{error}");
        assert_eq!(peer.seen().len() == before, is_refused);
    }
}

#[test]
fn embedding_dimensions_are_limited() {
    let longest = quantize(&vec![1.0; DIMENSIONS_MAX]).expect("it is as long as it may be");
    assert_eq!(longest.len(), DIMENSIONS_MAX);
    let refused = quantize(&vec![1.0; DIMENSIONS_MAX + 1]).expect_err("one number too many");
    assert!(
        refused.to_string().contains("an embedding has more than"),
        "{refused}"
    );
}

#[tokio::test]
async fn transient_failures_are_retried_and_the_key_redacted() {
    let busy = answer(429, &json!({"error": {"message": format!("slow down, {KEY}")}}));
    let good = embedded(&[(0, vec![1.0])]);
    let (_peer, first) = client([busy.clone(), good.clone()]);
    assert_eq!(first.embed(&texts(1)).await.expect("the second try"), [[127]]);
    let (_peer, second) = client([busy.clone(), busy]);
    let error = second.embed(&texts(1)).await.expect_err("too often");
    assert!(
        error.to_string().contains("HTTP 429") && !error.to_string().contains(KEY),
        "{error}"
    );
    let (peer, third) = client([answer(401, &json!({"error": "no"}))]);
    assert!(matches!(
        third.embed(&texts(1)).await,
        Err(ModelError::KeyRefused { .. })
    ));
    assert_eq!(peer.seen().len(), 1, "a refused key is refused again");
}

/// Keeps the lines of a log.
#[derive(Clone, Default)]
struct Lines(Arc<Mutex<Vec<u8>>>);

impl Write for Lines {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        self.0.lock().expect("no panic while it is held").extend(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

/// Servers quote the input that they do not like; one quoted a task in the log of every try.
#[tokio::test]
async fn echoed_text_reaches_neither_logs_nor_errors() {
    const SECRET: &str = "the merger with Globex";
    let quoting = |status: u16, code: &str| {
        let message = format!("cannot tokenize: {SECRET}");
        answer(status, &json!({"error": {"message": message, "code": code}}))
    };
    let lines = Lines::default();
    let to = lines.clone();
    let log = tracing_subscriber::fmt()
        .with_max_level(tracing::Level::DEBUG)
        .with_writer(move || to.clone())
        .finish();
    // For the whole program: a log of this thread alone misses what another test's thread has met first.
    tracing::subscriber::set_global_default(log).expect("no other test of this crate keeps a log");
    let mut told = Vec::new();
    for (status, code) in [
        (500, "engine_overloaded"),
        (429, SECRET),
        (400, "input_too_long"),
        (422, "merger"),
    ] {
        let (_peer, client) = client([quoting(status, code), quoting(status, code)]);
        let error = client.embed(&[SECRET.to_owned()]).await.expect_err("refused");
        let refused = Embedder::embed(&client, vec![SECRET.to_owned()]).await;
        let refused = refused.expect_err("the peer has no more answers");
        told.push(format!("{error} {error:?} {refused:?}"));
    }
    let told = told.join("\n");
    let logged = String::from_utf8(lines.0.lock().expect("no panic while it is held").clone()).expect("text");
    assert!(logged.contains("HTTP 500"), "{logged}");
    assert!(told.contains("HTTP 400: input_too_long"), "{told}");
    for (place, text) in [("log", &logged), ("error", &told)] {
        let quoted = ["merger", "Globex", "tokenize"]
            .iter()
            .find(|word| text.contains(**word));
        assert_eq!(quoted, None, "the {place} repeats the text: {text}");
    }
}

#[test]
fn an_unusable_configuration_is_rejected() {
    let keys: KeyResolver = Arc::new(|_| None);
    let new = |provider: &str| {
        let clock = Arc::new(SystemClock::new());
        Embeddings::new(config(provider), &ModelsConfig::default(), &keys, clock).err()
    };
    assert!(matches!(new("nobody"), Some(ModelError::Refused { .. })));
    assert!(matches!(new("anthropic"), Some(ModelError::Refused { .. })));
    assert!(matches!(new("openai"), Some(ModelError::KeyMissing { .. })));
}

#[test]
fn indexes_are_optional_if_the_order_is_unambiguous() {
    let (_peer, client) = client([]);
    for (indexes, expected) in [
        ([None, Some(1)], Some([[127], [-127]])),
        ([Some(1), None], Some([[-127], [127]])),
        ([None, None], Some([[127], [-127]])),
        ([None, Some(0)], None),
        ([None, Some(2)], None),
    ] {
        let mut data = [json!({"embedding": [1.0]}), json!({"embedding": [-1.0]})];
        for (item, index) in data.iter_mut().zip(indexes) {
            if let Some(index) = index {
                item["index"] = index.into();
            }
        }
        let vectors = client.parse_vectors(json!({ "data": data }).to_string().as_bytes(), 2);
        let vectors = vectors.ok().map(|(vectors, _)| vectors);
        assert_eq!(json!(vectors), json!(expected), "{indexes:?}");
    }
}
