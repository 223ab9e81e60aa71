//! Tests of API keys and tokens together, with an issuer that counts its requests.

use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};

use anthill_contracts::ports::identity::{CallerRole, KeyRequest};
use anthill_store::ControlDb;
use futures::future::join_all;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;
use tokio::task::JoinSet;

use super::testing::{listed, signed};
use super::*;
use crate::boot;
use crate::config::ServeConfig;

/// An issuer with one key, called `one`.
struct Issuer {
    address: String,
    asked: Arc<AtomicUsize>,
    _serving: JoinSet<()>,
}

impl Issuer {
    async fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port is free");
        let address = format!("http://{}", listener.local_addr().expect("it has an address"));
        let asked = Arc::new(AtomicUsize::new(0));
        let own = address.clone();
        let count = Arc::clone(&asked);
        let mut serving = JoinSet::new();
        serving.spawn(async move {
            loop {
                let (mut stream, _) = listener.accept().await.expect("it listens");
                let mut request = [0; 4096];
                let length = stream.read(&mut request).await.expect("the client writes");
                count.fetch_add(1, Ordering::Relaxed);
                let body = if request[..length].starts_with(b"GET /jwks ") {
                    listed(&[("one", 1)])
                } else {
                    json!({ "issuer": own, "jwks_uri": format!("{own}/jwks") }).to_string()
                };
                let answer = format!("HTTP/1.1 200 OK\r\nConnection: close\r\n\r\n{body}");
                stream
                    .write_all(answer.as_bytes())
                    .await
                    .expect("the client reads");
            }
        });
        Self {
            address,
            asked,
            _serving: serving,
        }
    }

    fn token(&self, key: &str) -> String {
        let claims = json!({
            "iss": self.address, "aud": "anthill", "sub": "ci", "exp": 4_102_444_800_u64, "tenant": "web", "role": "dev",
        });
        signed(&json!({ "alg": "EdDSA", "kid": key }), &claims, 1)
    }

    fn config(&self) -> ServeConfig {
        let config: Value = json!({ "oidc": { "corp": {
            "issuer": self.address, "audience": "anthill", "tenant_claim": "tenant", "role_claim": "role",
            "roles": { "dev": "developer" },
        }}});
        serde_json::from_value(config).expect("it is a configuration")
    }
}

/// The keys of a new data directory.
async fn opened(folder: &Path) -> Keys {
    let control = Arc::new(ControlDb::open(folder).expect("it opens"));
    let keys = Keys::open(control, boot::clock(), 0).await;
    keys.expect("they are read")
}

#[tokio::test]
async fn an_unreachable_issuer_is_a_retryable_error() {
    let issuer = Issuer::start().await;
    let config = issuer.config();
    let token = issuer.token("one");
    drop(issuer);
    let folder = tempfile::tempdir().expect("a folder");
    let keys = opened(folder.path()).await;
    let callers = KeyAndTokenAuthenticator::new(keys, LiveConfig::new(config), boot::clock());
    let refused = callers.identify(Credential::Key(token)).await;
    assert_eq!(refused.expect_err("its issuer is away").code, &codes::SERVER_BUSY);
}

#[tokio::test]
async fn tokens_are_accepted_while_their_issuer_is_configured() {
    let issuer = Issuer::start().await;
    let folder = tempfile::tempdir().expect("a folder");
    let keys = opened(folder.path()).await;
    let live = LiveConfig::new(issuer.config());
    let callers = KeyAndTokenAuthenticator::new(keys.clone(), live.clone(), boot::clock());
    let identify = |text: &str| callers.identify(Credential::Key(text.to_owned()));

    let request = KeyRequest {
        name: "ci".to_owned(),
        role: CallerRole::Viewer,
        tenant: None,
        expires_at: None,
        approver: false,
        evidence: None,
    };
    let made = keys.control(&Caller::owner()).create(request).await;
    let key = made.expect("the owner may").key;
    assert!(identify(&key).await.is_ok());

    let token = issuer.token("one");
    let caller = identify(&token).await.expect("it holds");
    assert_eq!(
        (caller.name.as_str(), caller.role),
        ("corp:ci", CallerRole::Developer)
    );
    let health = callers.health().await;
    assert_eq!((health[0].name.as_str(), &health[0].trouble), ("corp", &None));

    let unknown = issuer.token("two");
    let refused = join_all((0..100).map(|_| identify(&unknown))).await;
    assert!(refused.iter().all(Result::is_err));
    let asked = issuer.asked.load(Ordering::Relaxed);
    assert!(asked < 10, "it was asked {asked} times for 101 tokens");

    live.set(ServeConfig::default());
    callers.reload();
    assert!(callers.0.providers().is_empty(), "it is asked no more");
    let told = identify(&token).await.expect_err("its issuer is not named");
    let other = identify("anthill_user").await.expect_err("it is mistyped");
    assert_eq!(told, other, "without an issuer there are only keys");
    assert!(identify(&key).await.is_ok());
}
