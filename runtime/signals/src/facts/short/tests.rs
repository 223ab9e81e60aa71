//! Short tenant numbers in facts from older versions are mapped to full ones, unless they are ambiguous.

use std::collections::HashMap;

use anthill_contracts::id::TenantId;
use anthill_contracts::knowledge::signal::Origin;

use super::{FullNumbers, is_short};
use crate::facts::fact::{Fact, Stamp, Target, Tomb, Why};

fn name(text: &str) -> TenantId {
    text.parse().expect("a name")
}

fn short(tenant: &TenantId) -> u128 {
    Origin::tenant_number(tenant) & u128::from(u32::MAX)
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
fn a_short_number_becomes_the_full_one_wherever_a_fact_names_it() {
    let ours = name("ours");
    let other = 77;
    let full = Origin::tenant_number(&ours);
    let numbers: FullNumbers = [ours.clone(), TenantId::default()].into_iter().collect();
    let origin = |tenant| Origin { tenant, node: 3 };
    let tomb = |tenant, target| Fact::Tomb {
        stamp: Stamp::default(),
        tomb: Tomb {
            target,
            by: origin(tenant),
            why: Why::Erasure,
            at: 1,
        },
    };
    let targets = |tenant| [Target::Tenant(tenant), Target::Origin(origin(tenant))];
    for (before, after) in [(short(&ours), full), (full, full), (other, other), (0, 0)] {
        for (old, new) in targets(before).into_iter().zip(targets(after)) {
            let mut fact = tomb(before, old);
            numbers.complete(&mut fact);
            assert_eq!(fact, tomb(after, new));
        }
    }
    assert!(is_short(short(&ours)) && !is_short(full) && !is_short(0));
    // As older programs have written it.
    assert_eq!(short(&TenantId::default()), 0xcf61_87f7);
}

#[test]
fn two_names_with_one_short_number_are_two_tenants() {
    let (left, right) = twins();
    assert_ne!(Origin::tenant_number(&left), Origin::tenant_number(&right));
    let number = short(&left);
    let alone: FullNumbers = [left.clone()].into_iter().collect();
    assert_eq!(alone.of(number), Origin::tenant_number(&left));
    let both: FullNumbers = [left, right].into_iter().collect();
    assert_eq!(both.of(number), number, "neither gets what may be the other's");
}
