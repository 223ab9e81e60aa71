//! Tests that each tenant has its own permits, which are reusable once released.

use super::*;

#[test]
fn each_tenant_has_its_own_permits() {
    let shares = TenantSemaphores::new(2);
    let tenant = |name: &str| name.parse::<TenantId>().expect("a name");
    let [web, shop] = [tenant("web"), tenant("shop")];
    let take = |tenant: Option<&TenantId>| shares.semaphore(tenant).try_acquire_owned().ok();
    let mut taken = [take(Some(&web)), take(Some(&web))];
    assert!(taken.iter().all(Option::is_some));
    assert!(take(Some(&web)).is_none());
    assert!(take(Some(&shop)).is_some() && take(None).is_some());
    taken[0] = None;
    assert!(take(Some(&web)).is_some());
    taken[1] = None;
    assert!(take(None).is_some());
    let known = shares.tenants.lock().expect("no test panics with it").len();
    assert_eq!(known, 1, "those who have nothing are forgotten");
}
