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
fn opened(dir: &Path, now: u64) -> KeptAnswers {
    let control = ControlDb::open(dir).expect("it opens");
    KeptAnswers::new(Arc::new(control), Peers::default(), Arc::new(Standing(now)))
}

fn key(tenant: Option<&str>, key: &str) -> RequestKey {
    RequestKey {
        tenant: tenant.map(|name| name.parse().expect("a tenant")),
        caller: "key x".to_owned(),
        key: key.to_owned(),
    }
}

fn answer(letters: usize) -> GivenAnswer {
    GivenAnswer {
        asked: Digest::of(b"a request"),
        status: 200,
        content_type: Some("application/json".to_owned()),
        body: "x".repeat(letters),
    }
}

#[tokio::test]
async fn an_answer_is_found_for_a_day() {
    let folder = tempfile::tempdir().expect("a folder");
    let longest = answer(GivenAnswer::BODY_BYTES_MAX);
    let other = answer(1);
    let first = opened(folder.path(), 0);
    for tenant in [None, Some("web")] {
        let kept = first.keep(key(tenant, "k"), longest.clone()).await;
        kept.expect("the longest answer fits");
    }
    drop(first);
    let web = || key(Some("web"), "k");
    let last = opened(folder.path(), KEPT_FOR - 1);
    assert_eq!(last.claim(web(), None).await, Ok(KeyClaim::Answered(longest)));
    assert_eq!(
        last.claim(key(Some("shop"), "k"), None).await,
        Ok(KeyClaim::Granted)
    );
    let late = opened(folder.path(), KEPT_FOR);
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
fn no_caller_makes_up_the_name_of_another_ones_answer() {
    let name = |caller: &str, text: &str| {
        name_of(&RequestKey {
            caller: caller.to_owned(),
            ..key(None, text)
        })
    };
    assert_ne!(name("corp:repo/web", "k"), name("corp:repo", "web/k"));
}

#[tokio::test]
async fn a_tenant_has_room_for_some_answers() {
    let folder = tempfile::tempdir().expect("a folder");
    let answers = opened(folder.path(), 5);
    let ages = (0..ANSWERS_MAX).map(|number| (Timestamp(1), format!("web/key x {number}")));
    let of_web = key(Some("web"), "next");
    answers
        .known
        .lock()
        .await
        .insert(of_web.tenant.clone(), ages.collect());
    answers.keep(of_web.clone(), answer(1)).await.expect("it is kept");
    let known = answers.known.lock().await;
    let ages = &known[&of_web.tenant];
    assert_eq!(ages.len(), ANSWERS_MAX);
    assert_eq!(ages[0].1, "web/key x 1", "the oldest one has gone");
}

#[tokio::test]
async fn a_collection_removes_the_answers_of_tenants_that_send_no_more() {
    let folder = tempfile::tempdir().expect("a folder");
    for (at, tenant) in [(0, "web"), (1, "shop")] {
        let answers = opened(folder.path(), at);
        answers
            .keep(key(Some(tenant), "k"), answer(1))
            .await
            .expect("it is kept");
    }
    let control = ControlDb::open(folder.path()).expect("it opens");
    forget_old(&control, Timestamp(KEPT_FOR))
        .await
        .expect("they are removed");
    let rows = control.list(ControlSpace::Answers, String::new(), 9).await;
    let names: Vec<String> = rows.expect("a list").into_iter().map(|row| row.name).collect();
    assert_eq!(names, ["shop/key x k"]);
}

#[tokio::test]
async fn a_claim_excludes_other_nodes_until_it_is_released_or_its_node_departs() {
    let folder = tempfile::tempdir().expect("a folder");
    let (_, nodes) = two_nodes().await;
    let on = |node: usize, now| {
        let answers = opened(folder.path(), now);
        answers.peers.set(&nodes[node]);
        answers
    };
    let one = on(0, 0);
    let two = on(1, 0);
    let claim =
        async |answers: &KeptAnswers, name| answers.claim(key(None, name), None).await.expect("a claim");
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
    assert_eq!(claim(&on(1, CLAIMED_FOR), "leaked").await, KeyClaim::Granted);
    nodes[0].leave().await;
    assert_eq!(claim(&two, "orphaned").await, KeyClaim::Granted);
    assert_eq!(claim(&two, "marked").await, KeyClaim::Answered(answer(2)));
}

#[tokio::test]
async fn a_node_does_not_expire_an_answer_that_another_has_renewed() {
    let folder = tempfile::tempdir().expect("a folder");
    let [one, two] = [0, KEPT_FOR].map(|now| opened(folder.path(), now));
    one.keep(key(None, "k"), answer(1)).await.expect("a write");
    let mut ages = one.ages("/").await.expect("a read");
    two.keep(key(None, "k"), answer(2)).await.expect("a write");
    one.make_room(&mut ages, Timestamp(KEPT_FOR))
        .await
        .expect("a read");
    assert_eq!(
        two.claim(key(None, "k"), None).await,
        Ok(KeyClaim::Answered(answer(2)))
    );
}
