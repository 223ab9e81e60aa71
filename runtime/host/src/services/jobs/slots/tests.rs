//! Tests of job slots: per-tenant limits and fairness between tenants.

use super::*;

#[test]
fn a_tenant_at_its_limit_blocks_no_other() {
    let places = Arc::new(JobSlots::new(8));
    let [web, shop] = ["web", "shop"].map(|name| name.parse::<TenantId>().expect("a tenant"));
    let take = |tenant, most| places.take(JobSlotPool::All, tenant, most);
    let taken = [take(&web, Some(2)), take(&web, Some(2)), take(&shop, None)];
    assert_eq!(take(&web, Some(2)).err(), Some(NoSlotReason::Tenant));
    assert!(take(&web, Some(3)).is_ok(), "a raised limit counts at once");
    assert_eq!(
        places.counts_by_tenant(),
        [(shop.clone(), 1), (web.clone(), 2)].into()
    );
    drop(taken);
    assert_eq!((places.counts_by_tenant(), places.in_use()), (BTreeMap::new(), 0));
}

#[test]
fn pools_share_the_slots_of_the_node() {
    let places = Arc::new(JobSlots::new(16));
    let tenant = TenantId::default();
    let free =
        || [JobSlotPool::All, JobSlotPool::Resumed, JobSlotPool::Spare].map(|pool| places.available(pool));
    assert_eq!(free(), [16, 8, 2]);
    let taken: Vec<_> = (0..7)
        .map(|_| places.take(JobSlotPool::Resumed, &tenant, None))
        .collect();
    assert_eq!(free(), [9, 1, 2]);
    places.set_jobs_max(4);
    assert_eq!(
        places.take(JobSlotPool::All, &tenant, None).err(),
        Some(NoSlotReason::Node)
    );
    drop(taken);
    assert_eq!(free(), [4, 2, 0]);
    places.close();
    assert_eq!(
        places.take(JobSlotPool::All, &tenant, None).err(),
        Some(NoSlotReason::Closed)
    );
}

#[test]
fn greedy_tenants_leave_slots_for_others() {
    let check = |places: usize, expected: [usize; 3]| {
        let mut jobs = [0; 3];
        for tenant in 0..jobs.len() {
            loop {
                let free = places - jobs.iter().sum::<usize>();
                if free == 0 || !leaves_enough_free(jobs[tenant] + 1, free - 1) {
                    break;
                }
                jobs[tenant] += 1;
            }
        }
        assert_eq!(jobs, expected, "{places} places");
    };
    check(1, [1, 0, 0]);
    check(2, [1, 1, 0]);
    check(64, [56, 7, 1]);
    check(256, [227, 25, 3]);
}
