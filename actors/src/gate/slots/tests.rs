//! Tests of slot scheduling, including waiters that are cancelled and limits that change.

use std::sync::atomic::{AtomicUsize, Ordering};

use anthill_contracts::id::JobId;
use anthill_contracts::ports::clock::SystemClock;
use futures::FutureExt as _;
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::*;

/// Agents that may be at work at once where many threads start them.
const PLACES: usize = 3;

fn origin(tenant: &str) -> CallOrigin {
    CallOrigin {
        tenant: tenant.parse().expect("it is a name"),
        job_id: JobId::from_bytes([1; 16]),
        bundle: None,
        role: Some("reader".to_owned()),
        priority: 3,
        has_budget_waiters: None,
    }
}

fn limits(agents_max: usize, at_once: &[(&str, usize)]) -> ConcurrencyLimits {
    let scope = |name: &str| name.parse().expect("it is a scope");
    ConcurrencyLimits {
        agents_max,
        per_scope: at_once.iter().map(|(name, most)| (scope(name), *most)).collect(),
        ..ConcurrencyLimits::default()
    }
}

fn turns(limits: ConcurrencyLimits) -> SlotScheduler {
    SlotScheduler::new(limits, Arc::new(SystemClock::new()))
}

#[tokio::test]
async fn cancelled_waiters_do_not_block_others() {
    let turns = turns(limits(1, &[]));
    let loud = origin("loud");
    let quiet = origin("quiet");
    let first = turns
        .acquire_agent(&loud)
        .now_or_never()
        .expect("a place is free");
    let mut waiting: Vec<_> = (0..3).map(|_| Box::pin(turns.acquire_agent(&loud))).collect();
    waiting.push(Box::pin(turns.acquire_agent(&quiet)));
    for agent in &mut waiting {
        assert!(agent.as_mut().now_or_never().is_none());
    }
    let counts = |working, waiting| SlotCounts { working, waiting };
    assert_eq!(turns.counts(&loud.tenant), counts(1, 3));
    drop(waiting.remove(0));
    assert_eq!(turns.counts(&loud.tenant), counts(1, 2));
    drop(first);
    assert_eq!(turns.counts(&quiet.tenant), counts(1, 0), "its turn has come");
    // It is gone before it hears of it.
    drop(waiting.pop());
    assert_eq!(turns.tenants(), std::slice::from_ref(&loud.tenant));
    let second = waiting.remove(0).now_or_never().expect("it is next");
    drop((second, waiting));
    assert!(turns.tenants().is_empty());
}

#[tokio::test]
async fn awaited_agent_gets_a_slot_immediately() {
    let turns = turns(limits(1, &[]));
    let first = turns
        .acquire_agent(&origin("loud"))
        .now_or_never()
        .expect("a place is free");
    let (budget_waits, awaited) = watch::channel(false);
    let awaited = CallOrigin {
        has_budget_waiters: Some(awaited),
        ..origin("loud")
    };
    let mut second = Box::pin(turns.acquire_agent(&awaited));
    assert!(second.as_mut().now_or_never().is_none(), "none waits for it yet");
    budget_waits.send_replace(true);
    let second = second.now_or_never().expect("it waits for none");
    let quiet = origin("quiet");
    let mut third = Box::pin(turns.acquire_agent(&quiet));
    drop(first);
    assert!(third.as_mut().now_or_never().is_none(), "it counts all the same");
    drop(second);
    assert!(third.now_or_never().is_some());
}

/// Jobs that went on after a restart began all their agents at once, twice as many as there were places.
#[tokio::test]
async fn reserved_budget_does_not_bypass_agent_limits() {
    let one = TenantSlotShare {
        weight: 1,
        agents_max: Some(1),
    };
    let of_tenant = ConcurrencyLimits {
        tenants: BTreeMap::from([(origin("loud").tenant, one)]),
        ..limits(8, &[])
    };
    for limits in [limits(1, &[]), limits(8, &[("role:reader", 1)]), of_tenant] {
        let turns = turns(limits);
        let (lead, awaited) = watch::channel(false);
        let resumed = CallOrigin {
            has_budget_waiters: Some(awaited),
            ..origin("loud")
        };
        let first = turns
            .acquire_agent(&resumed)
            .now_or_never()
            .expect("a place is free");
        let mut second = Box::pin(turns.acquire_agent(&resumed));
        assert!(second.as_mut().now_or_never().is_none());
        drop(lead);
        assert!(
            second.as_mut().now_or_never().is_none(),
            "nor does the end of its lead"
        );
        drop(first);
        assert!(second.now_or_never().is_some());
    }
}

/// No configuration has a limit of 0; it does what a queue would that has forgotten its places.
#[tokio::test]
async fn waiters_without_a_running_agent_are_detected() {
    let turns = turns(limits(1, &[]));
    let loud = origin("loud");
    let quiet = origin("quiet");
    let first = turns
        .acquire_agent(&loud)
        .now_or_never()
        .expect("a place is free");
    let mut second = Box::pin(turns.acquire_agent(&quiet));
    assert!(second.as_mut().now_or_never().is_none());
    assert!(!turns.probe_stalled(), "it waits for one that is at work");
    assert!(second.as_mut().now_or_never().is_none(), "the place is not free");
    turns.set_limits(limits(0, &[]));
    drop(first);
    assert!(turns.probe_stalled());
    turns.set_limits(limits(1, &[]));
    assert!(!turns.probe_stalled());
    assert!(second.now_or_never().is_some());
}

#[tokio::test]
async fn call_limits_are_per_callee() {
    let turns = turns(limits(1, &[("provider:slow", 1)]));
    let loud = origin("loud");
    let quiet = origin("quiet");
    let slow = Callee::Provider("slow");
    let fetch = Callee::Tool("fetch");
    let agent = turns
        .acquire_agent(&loud)
        .now_or_never()
        .expect("a place is free");
    let call = turns
        .acquire_call(&loud, slow)
        .now_or_never()
        .expect("no agent is called");
    let mut second = Box::pin(turns.acquire_call(&quiet, slow));
    assert!(second.as_mut().now_or_never().is_none());
    let free = turns.acquire_call(&quiet, fetch).now_or_never();
    assert!(free.is_some(), "it is not limited");
    turns.set_limits(limits(1, &[("tool:fetch", 1)]));
    assert!(second.now_or_never().is_some(), "it is not limited any more");
    let fetching = turns
        .acquire_call(&quiet, fetch)
        .now_or_never()
        .expect("it is the first one");
    assert!(turns.acquire_call(&loud, fetch).now_or_never().is_none());
    drop((agent, call, fetching));
}

#[tokio::test]
async fn tenant_with_fewer_requests_in_flight_goes_first() {
    let turns = turns(limits(1, &[("provider:far", 8)]));
    let loud = origin("loud");
    let quiet = origin("quiet");
    let model = "far/m".parse().expect("a name");
    let first = turns.acquire_queue_head(&loud, 3, &model).now_or_never();
    let under_way = turns.acquire_provider(&loud, &model).now_or_never();
    assert!(first.is_some() && under_way.is_some());
    drop(first);
    let second = turns.acquire_queue_head(&quiet, 3, &model).now_or_never();
    let mut waiting = [&loud, &quiet].map(|origin| Box::pin(turns.acquire_queue_head(origin, 3, &model)));
    for request in &mut waiting {
        assert!(request.as_mut().now_or_never().is_none(), "another one is next");
    }
    drop(second);
    let came = waiting.map(|request| request.now_or_never().is_some());
    assert_eq!(came, [false, true]);
}

#[test]
fn queues_of_idle_models_are_removed() {
    let turns = turns(limits(1, &[]));
    for number in 0..9 {
        let model = format!("far/{number}").parse().expect("a name");
        let next = turns
            .acquire_queue_head(&origin("quiet"), 3, &model)
            .now_or_never();
        assert!(next.is_some());
    }
    assert_eq!(turns.model_queues().by_model.len(), 1);
}

/// Half of the agents wait only for a moment; no place is lost by it, and none is held twice.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn slots_are_neither_lost_nor_held_twice() {
    let turns = Arc::new(turns(limits(PLACES, &[("role:reader", PLACES)])));
    let working = Arc::new(AtomicUsize::new(0));
    let mut agents = JoinSet::new();
    for number in 0..2_000 {
        let turns = Arc::clone(&turns);
        let working = Arc::clone(&working);
        agents.spawn(async move {
            let origin = origin(["loud", "quiet"][number % 2]);
            let patience = async {
                for _ in 0..number % 64 {
                    tokio::task::yield_now().await;
                }
            };
            let asked = turns.acquire_agent(&origin);
            let turn = if number % 4 < 2 {
                Some(asked.await)
            } else {
                tokio::select! {
                    turn = asked => Some(turn),
                    () = patience => None,
                }
            };
            if turn.is_some() {
                assert!(working.fetch_add(1, Ordering::SeqCst) < PLACES);
                tokio::task::yield_now().await;
                working.fetch_sub(1, Ordering::SeqCst);
            }
        });
    }
    while let Some(ended) = agents.join_next().await {
        ended.expect("no agent finds more at work than may be");
    }
    assert!(turns.tenants().is_empty());
}
