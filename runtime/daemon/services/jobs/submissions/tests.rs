//! Whose a key is.

use anthill_contracts::ports::identity::Role;

use super::*;

fn caller(tenant: Option<&str>) -> Caller {
    Caller {
        name: "key ci".to_owned(),
        role: Role::Developer,
        tenant: tenant.map(|name| name.parse().expect("a tenant")),
        is_owner: false,
        is_approver: false,
        evidence: anthill_contracts::knowledge::signal::EvidenceClass::SelfReport,
    }
}

#[test]
fn tenants_do_not_meet_under_one_key() {
    let tenants = [None, Some("web"), Some("web2")];
    let names = tenants.map(|tenant| name_of(&caller(tenant), "2/k").expect("a key"));
    assert_eq!(names, ["/2/k", "web/2/k", "web2/2/k"]);
    assert!(name_of(&caller(None), "a b").is_err());
}
