//! Limits on the concurrent jobs of a tenant and on the tenants of a node.

use anthill_otp::strategy::Machine;

use super::*;

#[test]
fn jobs_and_tenants_are_supervised_up_to_their_bounds() {
    let check = |spec: SupervisorSpec, most: usize| {
        let can_run = |count: usize| {
            let children = (0..count).map(|number| (ChildSpec::supervisor(number.to_string()), ()));
            Machine::new(spec.clone(), children.collect()).is_ok()
        };
        assert!(can_run(most) && !can_run(most + 1), "{}", spec.name);
    };
    check(spec(&TenantId::default()), JOBS_MAX);
    check(all(), TENANTS_MAX);
}
