//! Tests of a hold's scope and of its effect on work in flight.

use std::future::{pending, ready};

use anthill_contracts::id::JobId;
use anthill_contracts::ports::clock::Timestamp;
use anthill_kit::jobs::job_row;

use super::*;

fn tenant(name: &str) -> TenantId {
    name.parse().expect("it is a tenant")
}

/// A reader of a job of `acme`.
fn reader() -> CallOrigin {
    CallOrigin {
        tenant: tenant("acme"),
        job_id: JobId::from_bytes([7; 16]),
        bundle: Some("brief".to_owned()),
        role: Some("reader".to_owned()),
        priority: 3,
        has_budget_waiters: None,
    }
}

fn hold(scope: &str, of: Option<&str>) -> Hold {
    Hold {
        scope: scope.parse().expect("it is a scope"),
        tenant: of.map(tenant),
        by: "key ops".to_owned(),
        because: "too loud".to_owned(),
        since: Timestamp(1),
        warning: None,
    }
}

#[test]
fn a_hold_covers_its_scope_within_its_tenant() {
    let fetch = Some(Callee::Tool("fetch"));
    let openai = Some(Callee::Provider("openai"));
    let check = |(scope, of), callee, expected| {
        let told = format!("{scope} of {of:?}, {callee:?}");
        assert_eq!(covers(&hold(scope, of), &reader(), callee), expected, "{told}");
    };
    let own_job = format!("job:{}", JobId::from_bytes([7; 16]));
    let other_job = format!("job:{}", JobId::from_bytes([8; 16]));
    for (scope, expected) in [
        ("all", true),
        ("tenant:acme", true),
        ("tenant:shop", false),
        (own_job.as_str(), true),
        (other_job.as_str(), false),
        ("bundle:brief", true),
        ("bundle:todo", false),
        ("role:reader", true),
        ("role:writer", false),
    ] {
        for callee in [None, fetch, openai] {
            check((scope, None), callee, expected);
            check((scope, Some("acme")), callee, expected);
            check((scope, Some("shop")), callee, false);
        }
    }
    for (scope, callee, expected) in [
        ("tool:fetch", fetch, true),
        ("tool:fetch", openai, false),
        ("tool:fetch", None, false),
        ("tool:openai", openai, false),
        ("provider:openai", openai, true),
        ("provider:openai", None, false),
    ] {
        check((scope, None), callee, expected);
    }
}

#[tokio::test]
async fn a_pause_blocks_only_new_work() {
    let holds = HoldRegistry::default();
    let reader = reader();
    let fetch = Some(Callee::Tool("fetch"));
    assert_eq!(holds.check(&reader, fetch), Ok(()));
    let paused = hold("tenant:acme", None);
    holds.set(paused.clone());
    let refused = holds.check(&reader, None).expect_err("it is held back");
    assert_eq!(
        refused.to_string(),
        "`tenant:acme` is paused by key ops: too loud"
    );
    assert_eq!(holds.run_unless_killed(&reader, None, ready(7)).await, Ok(7));
    let called = holds.run_unless_killed(&reader, fetch, ready(7)).await;
    assert_eq!(called, Err(refused.clone()), "a call begins");
    holds.kill(&paused);
    let going_on = holds.run_unless_killed(&reader, None, ready(7)).await;
    assert_eq!(
        going_on,
        Err(refused),
        "an agent between two calls is under way too"
    );
    holds.remove(&paused);
    assert_eq!(holds.run_unless_killed(&reader, fetch, ready(7)).await, Ok(7));
    assert!(holds.list().is_empty());
}

/// The second cut takes the place of the first one before the call is woken, and the hold is lifted at once.
#[tokio::test]
async fn in_flight_call_misses_no_kill() {
    let reader = reader();
    let own = hold("tool:fetch", Some("acme"));
    let other = hold("all", Some("shop"));
    for cuts in [[&own, &other], [&other, &own]] {
        let holds = HoldRegistry::default();
        let calling = holds.run_unless_killed(&reader, Some(Callee::Tool("fetch")), pending::<()>());
        let cutting = async {
            for hold in cuts {
                holds.set(hold.clone());
                holds.kill(hold);
            }
            holds.remove(cuts[1]);
        };
        // Polled in this order: it is under way before it is cut off.
        let (called, ()) = tokio::join!(biased; calling, cutting);
        assert_eq!(called, Err(Box::new(hold_blocker(&own))));
    }
}

#[test]
fn a_job_stays_paused_while_its_hold_applies() {
    let check = |scope: &str, met: Blocker, expected: bool| {
        let holds = HoldRegistry::default();
        holds.set(hold(scope, None));
        let job = JobRow {
            tenant: tenant("acme"),
            reason: Some(ReasonCode::Held),
            obstacle: Some(Box::new(met)),
            ..job_row()
        };
        assert_eq!(
            holds.would_pause_again(&job),
            expected,
            "{scope}: {:?}",
            job.obstacle
        );
        let interrupted = Some(ReasonCode::Interrupted);
        assert!(!holds.would_pause_again(&JobRow {
            reason: interrupted,
            ..job
        }));
    };
    let met = || Blocker::Hold(hold("tool:fetch", None));
    check("tool:fetch", met(), true);
    check("tool:search", met(), false);
    check("tenant:acme", met(), true);
    check("tenant:shop", met(), false);
    check(
        "role:reader",
        Blocker::Other("`role:reader` is held back".to_owned()),
        false,
    );
}
