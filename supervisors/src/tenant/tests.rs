//! Limits on the concurrent jobs of a tenant and on the tenants of a node.

use anthill_otp::strategy::SupervisorMachine;

use super::*;

#[test]
fn supervised_jobs_and_tenants_are_limited() {
    let check = |spec: SupervisorSpec, most: usize| {
        let can_run = |count: usize| {
            let children = (0..count).map(|number| (ChildSpec::supervisor(number.to_string()), ()));
            SupervisorMachine::new(spec.clone(), children.collect()).is_ok()
        };
        assert!(can_run(most) && !can_run(most + 1), "{}", spec.name);
    };
    check(spec(&TenantId::default()), JOBS_MAX);
    check(root_spec(), TENANTS_MAX);
}
