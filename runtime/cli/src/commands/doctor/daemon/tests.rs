//! Tests of the warnings about tenant limits and fleet health.

use anthill_contracts::job::budget::{Amount, Limits};
use anthill_contracts::job::level::Level;
use anthill_contracts::ports::operations::PeriodLimits;
use serde_json::json;

use super::*;

#[test]
fn a_tenant_near_the_end_of_a_budget_is_named() {
    let limits = Limits {
        tokens_in: Some(100),
        ..Limits::default()
    };
    let spent = |tokens_in| Amount {
        tokens_in,
        usd_micro: 1_000_000,
        ..Amount::ZERO
    };
    let check = |[hour, today, month]: [u64; 3], expected: Option<&str>| {
        let row = TenantRow {
            tenant: "acme".parse().expect("a name"),
            jobs: 0,
            agents: 0,
            waiting: 0,
            queued_jobs: 0,
            hour: spent(hour),
            today: spent(today),
            month: spent(month),
            budget: PeriodLimits {
                hour: limits,
                day: limits,
                month: limits,
            },
            weight: 1,
            level: Level::Usual,
            unknown: Amount::ZERO,
            bytes: 100,
            bytes_max: Some(101),
            month_unknown: Amount::ZERO,
        };
        assert!(full(&row, &Call::default()).is_none());
        let told = at_limit(&row, &Call::default()).map(|check| check.detail);
        let begin = told.as_deref().and_then(|detail| detail.split(':').next());
        assert_eq!(begin, expected);
    };
    check([89, 89, 89], None);
    check(
        [0, 89, 90],
        Some("its tokens_in budget for this month is exhausted or nearly exhausted"),
    );
    check(
        [0, 90, 100],
        Some("its tokens_in budget for this day is exhausted or nearly exhausted"),
    );
    check(
        [90, 90, 100],
        Some("its tokens_in budget for this hour is exhausted or nearly exhausted"),
    );
}

/// All was said to be good while a tenant could hand in nothing any more.
#[test]
fn a_tenant_without_room_is_named() {
    let row = json!({
        "tenant": "acme", "jobs": 0, "agents": 0, "waiting": 0, "today": {}, "month": {}, "budget": {}, "weight": 1,
        "bytes": 100, "bytes_max": 100,
    });
    let row = serde_json::from_value(row).expect("a row");
    let told = full(&row, &Call::default()).expect("it is told").detail;
    assert!(
        told.starts_with("its jobs use 100 bytes of 100 bytes on disk; "),
        "{told}"
    );
}

#[test]
fn a_node_that_is_away_or_behind_is_told_of() {
    let now = Timestamp(1_800_000_000_000);
    let well = FleetNode {
        node: "1".to_owned(),
        name: "two".to_owned(),
        address: String::new(),
        state: LinkState::Up,
        since: Some(now),
        round_trip_us: None,
        lag: Some(FACTS_BEHIND - 1),
        certificate_ends: Timestamp(now.0 + CERTIFICATE_LEFT_MS),
        version: String::new(),
        commit: None,
        problem: None,
        tenants: None,
        cluster: None,
    };
    let check = |node: &FleetNode, expected: Option<&str>| {
        let told = in_fleet(node, now).map(|check| check.detail);
        assert_eq!(told.as_deref(), expected);
    };
    check(&well, None);
    let away = FleetNode {
        state: LinkState::Down,
        problem: Some("no\nanswer".to_owned()),
        ..well.clone()
    };
    check(
        &away,
        Some(
            "unreachable since 2027-01-15 08:00:00: no\u{fffd}answer; check that `anthill serve` is running there",
        ),
    );
    let revoked = FleetNode {
        state: LinkState::Revoked,
        ..away
    };
    check(&revoked, None);
    let behind = FleetNode {
        lag: Some(FACTS_BEHIND),
        certificate_ends: now,
        ..well
    };
    check(
        &behind,
        Some(
            "1,000 facts from this node not received yet; replication catches up automatically; its certificate expired at \
             2027-01-15 08:00:00; it can rejoin with a new token",
        ),
    );
}

#[test]
fn alerts_warn_from_the_same_limits_on() {
    let rules = include_str!("../../../../../../config/prometheus/alerts.yml");
    let days = CERTIFICATE_LEFT_MS / (24 * 60 * 60 * 1000);
    for limit in [
        format!("_missing_facts > {FACTS_BEHIND}\n"),
        format!("time() < {days} * 86400\n"),
    ] {
        assert!(rules.contains(&limit), "{limit}");
    }
}

#[test]
fn a_fleet_is_told_of_once() {
    let now = Timestamp(1_800_000_000_000);
    let node = |state| FleetNode {
        node: "1".to_owned(),
        name: "one".to_owned(),
        address: String::new(),
        state,
        since: None,
        round_trip_us: None,
        lag: None,
        certificate_ends: Timestamp(u64::MAX),
        version: String::new(),
        commit: None,
        problem: None,
        tenants: None,
        cluster: None,
    };
    let here = LinkState::Here;
    let up = LinkState::Up;
    let revoked = LinkState::Revoked;
    for (states, expected) in [
        (&[here, up, up, revoked][..], "3 nodes, all up"),
        (&[revoked, LinkState::Unknown], "this node was revoked"),
    ] {
        let checks = fleet(&Ok(states.iter().copied().map(node).collect()), now);
        let [check] = checks.as_slice() else {
            panic!("one check: {checks:?}");
        };
        assert!(check.detail.starts_with(expected), "{check:?}");
    }
}
