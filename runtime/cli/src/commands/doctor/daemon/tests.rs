//! Tests of the warnings about tenant limits and fleet health.

use anthill_contracts::job::budget::{Amount, BudgetLimits};
use anthill_contracts::job::degradation::DegradationLevel;
use anthill_contracts::ports::operations::PeriodLimits;
use serde_json::json;

use super::*;

#[test]
fn a_nearly_exhausted_budget_is_reported() {
    let limits = BudgetLimits {
        tokens_in: Some(100),
        ..BudgetLimits::default()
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
            level: DegradationLevel::Usual,
            unknown: Amount::ZERO,
            bytes: 100,
            bytes_max: Some(101),
            month_unknown: Amount::ZERO,
        };
        assert!(disk_quota_check(&row, &CliInvocation::default()).is_none());
        let told = budget_check(&row, &CliInvocation::default()).map(|check| check.detail);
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
fn a_full_disk_quota_is_reported() {
    let row = json!({
        "tenant": "acme", "jobs": 0, "agents": 0, "waiting": 0, "today": {}, "month": {}, "budget": {}, "weight": 1,
        "bytes": 100, "bytes_max": 100,
    });
    let row = serde_json::from_value(row).expect("a row");
    let told = disk_quota_check(&row, &CliInvocation::default())
        .expect("it is told")
        .detail;
    assert!(
        told.starts_with("its jobs use 100 bytes of 100 bytes on disk; "),
        "{told}"
    );
}

#[test]
fn unreachable_or_lagging_nodes_are_reported() {
    let now = Timestamp(1_800_000_000_000);
    let well = FleetNode {
        node: "1".to_owned(),
        name: "two".to_owned(),
        address: String::new(),
        state: LinkState::Up,
        since: Some(now),
        round_trip_us: None,
        lag: Some(LAG_WARNING_FACTS - 1),
        certificate_ends: Timestamp(now.0 + CERTIFICATE_WARNING_MS),
        version: String::new(),
        commit: None,
        problem: None,
        tenants: None,
        cluster: None,
    };
    let check = |node: &FleetNode, expected: Option<&str>| {
        let told = node_check(node, now).map(|check| check.detail);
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
        lag: Some(LAG_WARNING_FACTS),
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
fn thresholds_match_the_alert_rules() {
    let rules = include_str!("../../../../../../config/prometheus/alerts.yml");
    let days = CERTIFICATE_WARNING_MS / (24 * 60 * 60 * 1000);
    for limit in [
        format!("_missing_facts > {LAG_WARNING_FACTS}\n"),
        format!("time() < {days} * 86400\n"),
    ] {
        assert!(rules.contains(&limit), "{limit}");
    }
}

#[test]
fn a_fleet_is_summarized_in_one_check() {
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
        let checks = fleet_checks(&Ok(states.iter().copied().map(node).collect()), now);
        let [check] = checks.as_slice() else {
            panic!("one check: {checks:?}");
        };
        assert!(check.detail.starts_with(expected), "{check:?}");
    }
}
