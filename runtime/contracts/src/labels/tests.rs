//! Labels stay bounded, however many names there are.

use super::*;

#[test]
fn names_beyond_the_limit_share_a_label() {
    let labels = Labels::new(3);
    for name in ["reader", "writer", "critic"] {
        assert_eq!(&*labels.of(name), name);
    }
    for name in ["editor", "clerk", OTHER] {
        assert_eq!(&*labels.of(name), OTHER);
    }
    assert_eq!(&*labels.of("writer"), "writer", "it had room before");
}

/// Once the bundles of one tenant had used the room up, the roles of all others were told as one.
#[test]
fn one_tenant_cannot_use_up_all_labels() {
    let labels = Labels::new(8);
    let [web, shop] = ["web", "shop"].map(|name| name.parse::<TenantId>().expect("a name"));
    let check = |tenant, names: [&str; 5], expected| {
        let told_apart = names
            .iter()
            .filter(|name| *labels.of_tenant(tenant, name) != *OTHER);
        assert_eq!(told_apart.count(), expected, "{tenant}");
    };
    check(&web, ["one", "two", "three", "four", "five"], 4);
    check(&shop, ["reader", "writer", "critic", "editor", "one"], 3);
}
