//! Tests that a slow audit report arrives complete, and that concurrent audits are limited per tenant.

use anthill_contracts::id::TenantId;

use super::*;
use crate::testing::{Answered, Behind, OneJob, WALK_TIME};

#[tokio::test(start_paused = true)]
async fn a_slow_report_sends_keepalive_whitespace() {
    let signs = WALK_TIME.saturating_sub(STREAM_AFTER).as_secs() / KEEP_ALIVE_INTERVAL.as_secs();
    for (behind, expected) in [(Behind::End, 0), (Behind::Silence, signs)] {
        let job = OneJob {
            behind,
            ..OneJob::new(1, 1)
        };
        let room = Arc::new(TenantSemaphores::new(1));
        let all = InQuery(VerifyJournalsQuery::default());
        let answer = verify(room, Arc::new(job).session(), all).await;
        let answered = Answered::of(answer.expect("it is sound")).await;
        assert_eq!(answered.status, StatusCode::OK);
        assert_eq!(answered.json()["jobs"], 1);
        let signs = answered.body.iter().take_while(|byte| **byte == b' ').count();
        assert_eq!(signs as u64, expected, "{behind:?}");
    }
}

/// Others would wait for all of them.
#[tokio::test(start_paused = true)]
async fn a_tenant_runs_one_audit_at_a_time() {
    let under_way = Arc::new(TenantSemaphores::new(AUDITS_PER_TENANT_MAX));
    let ask = async |tenant: &str| {
        let job = OneJob {
            behind: Behind::Silence,
            ..OneJob::new(1, 1)
        };
        let mut session = Arc::new(job).session();
        session.caller.tenant = Some(tenant.parse::<TenantId>().expect("a tenant"));
        let answer = verify(
            Arc::clone(&under_way),
            session,
            InQuery(VerifyJournalsQuery::default()),
        );
        answer.await.expect("it is sound")
    };
    let first = ask("web").await;
    let second = ask("web").await;
    assert_eq!(second.status(), StatusCode::TOO_MANY_REQUESTS);
    assert!(second.headers().contains_key("retry-after"));
    assert_eq!(ask("shop").await.status(), StatusCode::OK);
    drop(first);
    assert_eq!(
        ask("web").await.status(),
        StatusCode::OK,
        "the first one has gone away"
    );
}
