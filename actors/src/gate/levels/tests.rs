//! Tests of a tenant's degradation level when several settings apply to it.

use anthill_contracts::ports::clock::Timestamp;

use super::*;

fn degradation(scope: &str, tenant: Option<&str>, level: Level) -> Degradation {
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
fn the_highest_level_that_means_a_tenant_counts() {
    let levels = Levels::default();
    let check = |web: Level, shop: Level| {
        let of = |tenant: &str| levels.of(&tenant.parse().expect("it is a name"));
        assert_eq!((of("web"), of("shop")), (web, shop), "{:?}", levels.list());
    };
    check(Level::Usual, Level::Usual);
    levels.set(degradation("all", None, Level::FewerAgents));
    levels.set(degradation("tenant:web", None, Level::ShortPrompts));
    check(Level::ShortPrompts, Level::FewerAgents);
    // What an operator of a tenant says is about its own work, and takes nothing back that others have said.
    levels.set(degradation("all", Some("shop"), Level::OwnSources));
    levels.set(degradation("all", Some("web"), Level::Usual));
    check(Level::ShortPrompts, Level::OwnSources);
    levels.set_by_rule(degradation("tenant:shop", Some("shop"), Level::OwnSources));
    levels.set(degradation("all", None, Level::Usual));
    levels.set(degradation("all", Some("shop"), Level::Usual));
    check(Level::ShortPrompts, Level::OwnSources);
    levels.set_by_rule(degradation("tenant:shop", Some("shop"), Level::Usual));
    assert_eq!(levels.list().len(), 1);
}

#[test]
fn calls_are_counted_for_their_tenant_and_taken_once() {
    let levels = Levels::default();
    let [web, shop] = ["web", "shop"].map(|tenant| tenant.parse::<TenantId>().expect("it is a name"));
    for (tenant, has_failed) in [(&web, true), (&web, false), (&shop, false)] {
        levels.count(tenant, has_failed);
    }
    let [of_web, of_shop] = [(2, 1), (1, 0)].map(|(ended, failed)| Calls { ended, failed });
    assert_eq!(
        levels.take_calls(),
        BTreeMap::from([(web, of_web), (shop, of_shop)])
    );
    assert!(levels.take_calls().is_empty());
}
