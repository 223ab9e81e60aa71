//! Tests that stored responses last for a day and are scoped to their tenant.

use std::path::Path;
use std::time::Duration;

use anthill_contracts::digest::Digest;
use anthill_store::ControlDb;

use super::*;
use crate::services::peers::testing::two_nodes;

/// A clock that stands still.
struct Standing(u64);

impl Clock for Standing {
    fn now(&self) -> Timestamp {
        Timestamp(self.0)
    }

    fn mono(&self) -> Duration {
        Duration::from_millis(self.0)
    }
}

/// The answers of a data directory for a daemon that starts at this time.
fn opened(dir: &Path, now: u64) -> IdempotentResponses {
    let control = ControlDb::open(dir).expect("it opens");
    IdempotentResponses::new(
        Arc::new(control),
        CurrentMembership::default(),
        Arc::new(Standing(now)),
    )
}

fn key(tenant: Option<&str>, key: &str) -> RequestKey {
    RequestKey {
        tenant: tenant.map(|name| name.parse().expect("a tenant")),
        caller: "key x".to_owned(),
        key: key.to_owned(),
    }
}

fn answer(letters: usize) -> IdempotentResponse {
    IdempotentResponse {
        asked: Digest::of(b"a request"),
        status: 200,
        content_type: Some("application/json".to_owned()),
        body: "x".repeat(letters),
    }
}

#[tokio::test]
async fn a_response_is_stored_for_a_day() {
    let folder = tempfile::tempdir().expect("a folder");
    let longest = answer(IdempotentResponse::BODY_BYTES_MAX);
    let other = answer(1);
    let first = opened(folder.path(), 0);
    for tenant in [None, Some("web")] {
        let kept = first.keep(key(tenant, "k"), longest.clone()).await;
        kept.expect("the longest answer fits");
    }
    drop(first);
    let web = || key(Some("web"), "k");
    let last = opened(folder.path(), RETENTION_MS - 1);
    assert_eq!(last.claim(web(), None).await, Ok(KeyClaim::Answered(longest)));
    assert_eq!(
        last.claim(key(Some("shop"), "k"), None).await,
        Ok(KeyClaim::Granted)
    );
    let late = opened(folder.path(), RETENTION_MS);
    assert_eq!(late.claim(web(), None).await, Ok(KeyClaim::Granted));
    late.keep(web(), other.clone()).await.expect("it takes its place");
    assert_eq!(late.claim(web(), None).await, Ok(KeyClaim::Answered(other)));
    // What is over goes with the next answer of its tenant.
    late.keep(key(None, "l"), answer(1)).await.expect("it is kept");
    let rows = late.control.list(ControlSpace::Answers, String::new(), 9).await;
    let names: Vec<String> = rows.expect("a list").into_iter().map(|row| row.name).collect();
    assert_eq!(names, ["/key x l", "web/key x k"]);
}

#[test]
fn keys_of_different_callers_cannot_collide() {
    let name = |caller: &str, text: &str| {
        row_name(&RequestKey {
            caller: caller.to_owned(),
            ..key(None, text)
        })
    };
    assert_ne!(name("corp:repo/web", "k"), name("corp:repo", "web/k"));
}

#[tokio::test]
async fn stored_responses_are_limited_per_tenant() {
    let folder = tempfile::tempdir().expect("a folder");
    let answers = opened(folder.path(), 5);
    let ages = (0..RESPONSES_MAX).map(|number| (Timestamp(1), format!("web/key x {number}")));
    let of_web = key(Some("web"), "next");
    answers
        .by_tenant
        .lock()
        .await
        .insert(of_web.tenant.clone(), ages.collect());
    answers.keep(of_web.clone(), answer(1)).await.expect("it is kept");
    let known = answers.by_tenant.lock().await;
    let ages = &known[&of_web.tenant];
    assert_eq!(ages.len(), RESPONSES_MAX);
    assert_eq!(ages[0].1, "web/key x 1", "the oldest one has gone");
}

#[tokio::test]
async fn collection_removes_responses_of_idle_tenants() {
    let folder = tempfile::tempdir().expect("a folder");
    for (at, tenant) in [(0, "web"), (1, "shop")] {
        let answers = opened(folder.path(), at);
        answers
            .keep(key(Some(tenant), "k"), answer(1))
            .await
            .expect("it is kept");
    }
    let control = ControlDb::open(folder.path()).expect("it opens");
    remove_expired(&control, Timestamp(RETENTION_MS))
        .await
        .expect("they are removed");
    let rows = control.list(ControlSpace::Answers, String::new(), 9).await;
    let names: Vec<String> = rows.expect("a list").into_iter().map(|row| row.name).collect();
    assert_eq!(names, ["shop/key x k"]);
}

#[tokio::test]
async fn claim_is_exclusive_until_released_or_abandoned() {
    let folder = tempfile::tempdir().expect("a folder");
    let (_, nodes) = two_nodes().await;
    let on = |node: usize, now| {
        let answers = opened(folder.path(), now);
        answers.peers.set(&nodes[node]);
        answers
    };
    let one = on(0, 0);
    let two = on(1, 0);
    let claim = async |answers: &IdempotentResponses, name| {
        answers.claim(key(None, name), None).await.expect("a claim")
    };
    for name in ["released", "answered", "leaked", "orphaned"] {
        assert_eq!(claim(&one, name).await, KeyClaim::Granted);
        two.forget(key(None, name)).await.expect("it changes nothing");
        assert_eq!(claim(&two, name).await, KeyClaim::InFlight);
    }
    let marked = one.claim(key(None, "marked"), Some(answer(2))).await;
    assert_eq!(
        (marked, claim(&two, "marked").await),
        (Ok(KeyClaim::Granted), KeyClaim::InFlight)
    );
    one.forget(key(None, "released")).await.expect("a write");
    one.keep(key(None, "answered"), answer(1)).await.expect("a write");
    assert_eq!(claim(&two, "released").await, KeyClaim::Granted);
    assert_eq!(claim(&two, "answered").await, KeyClaim::Answered(answer(1)));
    assert_eq!(claim(&on(1, CLAIM_TIMEOUT_MS), "leaked").await, KeyClaim::Granted);
    nodes[0].leave().await;
    assert_eq!(claim(&two, "orphaned").await, KeyClaim::Granted);
    assert_eq!(claim(&two, "marked").await, KeyClaim::Answered(answer(2)));
}

#[tokio::test]
async fn response_renewed_by_another_node_is_not_expired() {
    let folder = tempfile::tempdir().expect("a folder");
    let [one, two] = [0, RETENTION_MS].map(|now| opened(folder.path(), now));
    one.keep(key(None, "k"), answer(1)).await.expect("a write");
    let mut ages = one.load_times("/").await.expect("a read");
    two.keep(key(None, "k"), answer(2)).await.expect("a write");
    one.evict(&mut ages, Timestamp(RETENTION_MS))
        .await
        .expect("a read");
    assert_eq!(
        two.claim(key(None, "k"), None).await,
        Ok(KeyClaim::Answered(answer(2)))
    );
}
