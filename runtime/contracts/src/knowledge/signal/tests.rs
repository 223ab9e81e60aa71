//! Tests of parsing scopes and listing their ancestors.

use super::*;
use crate::id::ScopePath;

#[test]
fn a_scope_has_one_to_four_names() {
    for good in ["read", "read/markdown", "a/b/c/d", "read/x-1_y"] {
        assert_eq!(good.parse::<ScopePath>().map(String::from), Ok(good.to_owned()));
    }
    for bad in ["", "/", "read/", "Read", "a/b/c/d/e", "a//b", "a b"] {
        assert!(bad.parse::<ScopePath>().is_err(), "{bad}");
    }
}

#[test]
fn lineage_lists_a_scope_and_its_ancestors() {
    let scope: ScopePath = "read/markdown/long".parse().expect("a scope");
    let lineage: Vec<String> = scope.lineage().map(String::from).collect();
    assert_eq!(lineage, ["read/markdown/long", "read/markdown", "read"]);
    assert_eq!(scope.level(), 3);
    assert_eq!(scope.child("x/y"), None, "too deep");
}

#[test]
fn default_tenant_number_differs_from_the_builtin_one() {
    assert_ne!(
        FactOrigin::tenant_number(&TenantId::default()),
        FactOrigin::BUILTIN.tenant
    );
}
