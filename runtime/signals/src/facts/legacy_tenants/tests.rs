//! Short tenant numbers in facts from older versions are mapped to full ones, unless they are ambiguous.

use std::collections::HashMap;

use anthill_contracts::id::TenantId;
use anthill_contracts::knowledge::signal::FactOrigin;

use super::{LegacyTenantMap, is_legacy};
use crate::facts::fact::{Fact, Stamp, Tombstone, TombstoneReason, TombstoneTarget};

fn name(text: &str) -> TenantId {
    text.parse().expect("a name")
}

fn short(tenant: &TenantId) -> u128 {
    FactOrigin::tenant_number(tenant) & u128::from(u32::MAX)
}

/// Two names that older programs took for one tenant: among a hundred thousand there is nearly always a pair.
fn twins() -> (TenantId, TenantId) {
    let mut seen = HashMap::new();
    let mut names = (0_u32..).map(|number| name(&format!("team-{number}")));
    names
        .find_map(|name| Some((seen.insert(short(&name), name.clone())?, name)))
        .expect("there are more names than numbers of 32 bits")
}

#[test]
fn short_tenant_numbers_are_upgraded_in_every_field() {
    let ours = name("ours");
    let other = 77;
    let full = FactOrigin::tenant_number(&ours);
    let numbers: LegacyTenantMap = [ours.clone(), TenantId::default()].into_iter().collect();
    let origin = |tenant| FactOrigin { tenant, node: 3 };
    let tomb = |tenant, target| Fact::Tomb {
        stamp: Stamp::default(),
        tomb: Tombstone {
            target,
            by: origin(tenant),
            why: TombstoneReason::Erasure,
            at: 1,
        },
    };
    let targets = |tenant| {
        [
            TombstoneTarget::Tenant(tenant),
            TombstoneTarget::Origin(origin(tenant)),
        ]
    };
    for (before, after) in [(short(&ours), full), (full, full), (other, other), (0, 0)] {
        for (old, new) in targets(before).into_iter().zip(targets(after)) {
            let mut fact = tomb(before, old);
            numbers.upgrade(&mut fact);
            assert_eq!(fact, tomb(after, new));
        }
    }
    assert!(is_legacy(short(&ours)) && !is_legacy(full) && !is_legacy(0));
    // As older programs have written it.
    assert_eq!(short(&TenantId::default()), 0xcf61_87f7);
}

#[test]
fn colliding_short_numbers_map_to_neither_tenant() {
    let (left, right) = twins();
    assert_ne!(
        FactOrigin::tenant_number(&left),
        FactOrigin::tenant_number(&right)
    );
    let number = short(&left);
    let alone: LegacyTenantMap = [left.clone()].into_iter().collect();
    assert_eq!(alone.resolve(number), FactOrigin::tenant_number(&left));
    let both: LegacyTenantMap = [left, right].into_iter().collect();
    assert_eq!(
        both.resolve(number),
        number,
        "neither gets what may be the other's"
    );
}
