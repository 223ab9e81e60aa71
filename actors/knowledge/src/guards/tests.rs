//! Tests of the guard registry's limits. The node's tests cover guards together with the executor.

use anthill_contracts::id::TenantId;
use anthill_contracts::ports::clock::SystemClock;
use anthill_signals::choice::outage::OUTAGE_THRESHOLD;

use super::*;

fn tenant() -> u128 {
    FactOrigin::tenant_number(&TenantId::default())
}

#[test]
fn pending_outages_are_limited() {
    let desk = Arc::new(desk());
    for number in 0..=OUTAGES_MAX {
        for _ in 0..OUTAGE_THRESHOLD {
            let watch = OutageObserver {
                registry: Arc::clone(&desk),
                tool: (tenant(), Digest::of(&number.to_le_bytes())),
                name: "rates".to_owned(),
            };
            watch.finish(&ToolOutput::unknown("it was lost"));
        }
    }
    assert_eq!(desk.take_outages().len(), OUTAGES_MAX);
    assert!(desk.take_outages().is_empty(), "each is told once");
}

fn desk() -> GuardRegistry {
    GuardRegistry::new(GuardMode::Block, Arc::new(SystemClock::new()))
}

/// The signals of one tenant once took the room of all others.
#[test]
fn tenants_with_guards_are_limited() {
    let most = TENANTS_MAX as u128;
    let several_signals_each = (0..=most).flat_map(|tenant| [tenant; 3]);
    assert_eq!(first_tenants(several_signals_each), (0..most).collect());
    let desk = desk();
    assert!((0..most).all(|tenant| desk.register_tenant(tenant)));
    assert!(!desk.register_tenant(most), "there is no room for one more");
    assert!(desk.register_tenant(0), "who is there stays");
}

#[test]
fn persisted_breakers_are_limited() {
    let kept = |number: usize| {
        let signal = SignalId::from_bytes((number as u128).to_be_bytes());
        ((tenant(), signal), Breaker::default())
    };
    let desk = desk();
    desk.restore_breakers((0..=BREAKERS_MAX).map(kept));
    let is_there = |number: usize| {
        let ((tenant, signal), _) = kept(number);
        desk.breaker(tenant, signal).is_some()
    };
    assert!(is_there(BREAKERS_MAX - 1) && !is_there(BREAKERS_MAX));
    assert!(
        desk.take_changed_breakers().is_empty(),
        "all of them are kept already"
    );
    let (one_more, breaker) = kept(BREAKERS_MAX);
    desk.restore_breakers([(one_more, breaker)]);
    assert_eq!(desk.take_changed_breakers(), [(one_more, None)], "its row goes");
}
