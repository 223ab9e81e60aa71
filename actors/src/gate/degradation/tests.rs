//! Tests of a tenant's degradation level when several settings apply to it.

use anthill_contracts::ports::clock::Timestamp;

use super::*;

fn degradation(scope: &str, tenant: Option<&str>, level: DegradationLevel) -> Degradation {
    Degradation {
        scope: scope.parse().expect("it is a scope"),
        tenant: tenant.map(|tenant| tenant.parse().expect("it is a name")),
        level,
        by: "key ops".to_owned(),
        because: String::new(),
        since: Timestamp(1),
        warning: None,
    }
}

#[test]
fn the_highest_applicable_level_wins() {
    let levels = DegradationLevels::default();
    let check = |web: DegradationLevel, shop: DegradationLevel| {
        let of = |tenant: &str| levels.level_for(&tenant.parse().expect("it is a name"));
        assert_eq!((of("web"), of("shop")), (web, shop), "{:?}", levels.list());
    };
    check(DegradationLevel::Usual, DegradationLevel::Usual);
    levels.set(degradation("all", None, DegradationLevel::FewerAgents));
    levels.set(degradation("tenant:web", None, DegradationLevel::ShortPrompts));
    check(DegradationLevel::ShortPrompts, DegradationLevel::FewerAgents);
    // What an operator of a tenant says is about its own work, and takes nothing back that others have said.
    levels.set(degradation("all", Some("shop"), DegradationLevel::OwnSources));
    levels.set(degradation("all", Some("web"), DegradationLevel::Usual));
    check(DegradationLevel::ShortPrompts, DegradationLevel::OwnSources);
    levels.set_by_rule(degradation(
        "tenant:shop",
        Some("shop"),
        DegradationLevel::OwnSources,
    ));
    levels.set(degradation("all", None, DegradationLevel::Usual));
    levels.set(degradation("all", Some("shop"), DegradationLevel::Usual));
    check(DegradationLevel::ShortPrompts, DegradationLevel::OwnSources);
    levels.set_by_rule(degradation("tenant:shop", Some("shop"), DegradationLevel::Usual));
    assert_eq!(levels.list().len(), 1);
}

#[test]
fn call_counts_are_per_tenant_and_drained_once() {
    let levels = DegradationLevels::default();
    let [web, shop] = ["web", "shop"].map(|tenant| tenant.parse::<TenantId>().expect("it is a name"));
    for (tenant, has_failed) in [(&web, true), (&web, false), (&shop, false)] {
        levels.count_call(tenant, has_failed);
    }
    let [of_web, of_shop] = [(2, 1), (1, 0)].map(|(ended, failed)| TenantCallCounts { ended, failed });
    assert_eq!(
        levels.take_calls(),
        BTreeMap::from([(web, of_web), (shop, of_shop)])
    );
    assert!(levels.take_calls().is_empty());
}
