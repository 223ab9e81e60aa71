//! Tests of the fair queue: examples, simulations of several hours, and a comparison with a model that recounts the
//! held slots from a list.

use proptest::prelude::*;

use super::*;

mod model;

const fn seconds(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

fn tenant(index: usize) -> TenantId {
    format!("t{index}").parse().expect("it is a name")
}

fn claim(tenant_index: usize, scopes: &[WorkScope], priority: u8) -> SlotRequest {
    SlotRequest {
        tenant: tenant(tenant_index),
        scopes: scopes.to_vec(),
        priority,
    }
}

/// What a tenant wants in a simulation.
#[derive(Clone, Copy)]
struct Load {
    weight: u32,
    /// When all its claims come, in seconds.
    from: u64,
    claims: usize,
    /// For how many seconds each holds its place.
    takes: u64,
}

/// What happens in a simulation, to the claim of a tenant.
enum Event {
    Comes(usize),
    /// It gives back the place that it has held since this time.
    Ends(usize, Duration),
}

/// How even the shares of tenants are for their weights between these seconds: 1 where they are all the same.
fn evenness(slots: usize, loads: &[Load], between: (u64, u64)) -> f64 {
    let weighed = |(index, load): (usize, &Load)| {
        let share = QueueShare {
            weight: load.weight,
            ..QueueShare::default()
        };
        (tenant(index), share)
    };
    let mut queue = FairQueue::new(QueueLimits {
        slots,
        tenants: loads.iter().enumerate().map(weighed).collect(),
        ..QueueLimits::default()
    });
    let start = seconds(between.0);
    let end = seconds(between.1);
    let mut had = vec![Duration::ZERO; loads.len()];
    let mut events = BTreeMap::new();
    for (index, load) in loads.iter().enumerate() {
        for _ in 0..load.claims {
            events.insert((seconds(load.from), events.len()), Event::Comes(index));
        }
    }
    let mut number = events.len();
    while let Some(((now, _), event)) = events.pop_first()
        && now <= end
    {
        let begun = match event {
            Event::Comes(index) if queue.try_acquire(&claim(index, &[], 3), now) => vec![index],
            Event::Comes(index) => {
                queue.enqueue(claim(index, &[], 3), index, now);
                vec![]
            }
            Event::Ends(index, since) => {
                had[index] += now.saturating_sub(since.max(start));
                let begun = queue.release(&claim(index, &[], 3), now);
                begun.into_iter().map(|(_, index)| index).collect()
            }
        };
        for index in begun {
            number += 1;
            let ends = now + seconds(loads[index].takes);
            events.insert((ends, number), Event::Ends(index, now));
        }
    }
    let shares = had.iter().zip(loads);
    let shares: Vec<f64> = shares
        .map(|(had, load)| had.as_secs_f64() / f64::from(load.weight))
        .collect();
    let squares: f64 = shares.iter().map(|share| share * share).sum();
    shares.iter().sum::<f64>().powi(2) / (shares.len() as f64 * squares)
}

#[test]
fn tenants_share_slots_by_weight() {
    let check = |places: usize, loads: &[Load], between: (u64, u64)| {
        let evenness = evenness(places, loads, between);
        assert!(evenness > 0.95, "{places} places: {evenness}");
    };
    let tenant = |weight: u32, claims: usize, takes: u64| Load {
        weight,
        from: 0,
        claims,
        takes,
    };
    let loud = tenant(1, 20_000, 1);
    let quiet = tenant(1, 200, 1);
    check(4, &[loud, quiet], (0, 90));
    check(1, &[loud, quiet], (0, 300));
    check(1, &[tenant(1, 2_000, 1), tenant(3, 2_000, 1)], (0, 1_000));
    check(4, &[tenant(1, 4_000, 1), tenant(9, 4_000, 1)], (0, 900));
    check(3, &[tenant(1, 2_000, 1), loud, quiet, quiet, quiet], (0, 200));
    // Turns of a minute and of a second.
    check(4, &[tenant(1, 500, 60), tenant(1, 8_000, 1)], (0, 3_600));
    // What one tenant has had while it was alone, and what the other one has not, counts for nothing.
    check(4, &[loud, Load { from: 1_000, ..quiet }], (1_000, 1_080));
}

/// One tenant uses most places for an hour, and no other one could use them. Then both want more.
#[test]
fn uncontended_usage_does_not_count_against_a_tenant() {
    let one = QueueShare {
        slots_max: 1,
        ..QueueShare::default()
    };
    let mut queue = FairQueue::new(QueueLimits {
        slots: 5,
        tenants: BTreeMap::from([(tenant(2), one)]),
        ..QueueLimits::default()
    });
    for index in [2, 0, 0, 0, 1] {
        assert!(queue.try_acquire(&claim(index, &[], 3), seconds(0)));
    }
    assert!(!queue.try_acquire(&claim(2, &[], 3), seconds(0)));
    queue.enqueue(claim(2, &[], 3), 2, seconds(0));
    for index in [0, 0, 1, 1] {
        queue.enqueue(claim(index, &[], 3), index, seconds(3_600));
    }
    let mut next = |index: usize| {
        let begun = queue.release(&claim(index, &[], 3), seconds(3_600));
        begun.into_iter().map(|(_, index)| index).collect::<Vec<_>>()
    };
    assert_eq!(next(0), [1], "it holds fewer places");
    assert_eq!(next(0), [0], "now the other one does");
}

#[test]
fn requests_are_ordered_by_priority_with_aging() {
    let minutes = Duration::from_mins;
    let mut queue = FairQueue::new(QueueLimits {
        slots: 1,
        ..QueueLimits::default()
    });
    let held = claim(0, &[], 3);
    assert!(queue.try_acquire(&held, minutes(0)));
    queue.enqueue(claim(0, &[], 5), "not urgent", minutes(0));
    queue.enqueue(claim(0, &[], 3), "usual", minutes(1));
    queue.enqueue(claim(0, &[], 1), "urgent", minutes(2));
    let left = queue.enqueue(claim(0, &[], 1), "given up", minutes(2));
    queue.enqueue(claim(0, &[], 1), "urgent, much later", minutes(41));
    queue.cancel(&held.tenant, left, minutes(41));
    let order = std::iter::from_fn(|| queue.release(&held, minutes(42)).pop().map(|(_, what)| what));
    let expected = ["urgent", "usual", "not urgent", "urgent, much later"];
    assert_eq!(order.collect::<Vec<_>>(), expected);
}

#[test]
fn longest_waits_excludes_requests_at_their_tenant_limit() {
    let one = QueueShare {
        slots_max: 1,
        ..QueueShare::default()
    };
    let mut queue = FairQueue::new(QueueLimits {
        slots: 2,
        tenants: BTreeMap::from([(tenant(1), one)]),
        ..QueueLimits::default()
    });
    assert!(queue.try_acquire(&claim(1, &[], 3), seconds(0)));
    queue.enqueue(claim(1, &[], 3), (), seconds(0));
    assert!(queue.longest_waits(seconds(50)).is_empty());
    assert_eq!(queue.longest_wait(seconds(50)), seconds(50), "whatever for");
    assert!(queue.try_acquire(&claim(0, &[], 3), seconds(50)));
    queue.enqueue(claim(0, &[], 5), (), seconds(60));
    queue.enqueue(claim(0, &[], 1), (), seconds(70));
    let waits = BTreeMap::from([(tenant(0), seconds(40))]);
    assert_eq!(queue.longest_waits(seconds(100)), waits);
}

#[test]
fn longest_waits_excludes_waits_caused_by_another_tenant() {
    let mut queue = FairQueue::new(QueueLimits {
        slots: 2,
        ..QueueLimits::default()
    });
    for _ in 0..2 {
        assert!(queue.try_acquire(&claim(0, &[], 3), seconds(0)));
    }
    queue.enqueue(claim(0, &[], 3), (), seconds(0));
    let mut check = |more: usize, expected: &[usize]| {
        for _ in 0..more {
            queue.enqueue(claim(1, &[], 3), (), seconds(0));
        }
        let waits = queue.longest_waits(seconds(50));
        let waiting: Vec<TenantId> = waits.into_keys().collect();
        let expected: Vec<TenantId> = expected.iter().copied().map(tenant).collect();
        assert_eq!(waiting, expected, "{more}");
    };
    check(2, &[0]);
    // Now it wants more than the other one has.
    check(1, &[0, 1]);
}

#[test]
fn external_usage_affects_order_but_takes_no_slot() {
    let mut queue = FairQueue::new(QueueLimits {
        slots: 1,
        ..QueueLimits::default()
    });
    queue.charge(&tenant(0), seconds(0));
    assert!(queue.try_acquire(&claim(2, &[], 3), seconds(0)));
    queue.enqueue(claim(0, &[], 3), "comes first", seconds(0));
    queue.enqueue(claim(1, &[], 3), "holds nothing", seconds(1));
    let begun = queue.release(&claim(2, &[], 3), seconds(2));
    assert_eq!(begun, [(claim(1, &[], 3), "holds nothing")]);
    assert!(queue.discharge(&tenant(0), seconds(2)).is_empty());
    let begun = queue.release(&claim(1, &[], 3), seconds(3));
    assert_eq!(begun, [(claim(0, &[], 3), "comes first")]);
}

#[test]
fn new_limits_apply_immediately_and_count_running_work() {
    let fetch = [WorkScope::Role("fetcher".to_owned())];
    let limits = |most: usize| QueueLimits {
        scopes: BTreeMap::from([(fetch[0].clone(), most)]),
        ..QueueLimits::default()
    };
    let mut queue = FairQueue::new(QueueLimits::default());
    assert!(queue.try_acquire(&claim(0, &fetch, 3), seconds(0)));
    assert!(queue.set_limits(limits(1), seconds(1)).is_empty());
    assert!(!queue.try_acquire(&claim(1, &fetch, 3), seconds(2)));
    queue.enqueue(claim(1, &fetch, 3), (), seconds(2));
    assert!(
        queue.try_acquire(&claim(1, &[], 3), seconds(2)),
        "others pass it by"
    );
    let counts = |working, waiting| SlotCounts { working, waiting };
    assert_eq!(queue.counts(&tenant(1)), counts(1, 1));
    assert_eq!(queue.set_limits(limits(2), seconds(3)).len(), 1);
    assert_eq!(queue.counts(&tenant(1)), counts(2, 0));
}

#[test]
fn waiter_reports_its_position_and_blocking_limit() {
    let fetcher = WorkScope::Role("fetcher".to_owned());
    let two = QueueShare {
        slots_max: 2,
        ..QueueShare::default()
    };
    let mut queue = FairQueue::new(QueueLimits {
        spare: 0,
        slots: 3,
        scopes: BTreeMap::from([(fetcher.clone(), 1)]),
        tenants: BTreeMap::from([(tenant(1), two)]),
    });
    let fetch = claim(0, std::slice::from_ref(&fetcher), 3);
    assert!(queue.try_acquire(&fetch, seconds(0)));
    queue.enqueue(fetch.clone(), "first", seconds(0));
    queue.enqueue(fetch.clone(), "second", seconds(10));
    queue.enqueue(fetch, "second", seconds(20));
    let alone = QueuePosition {
        waiting: 2,
        ahead: 1,
        waited: seconds(30),
        limit: BlockingLimit::Scope(fetcher, 1),
    };
    let standing = |queue: &FairQueue<&str>, of: usize, meant: &str| {
        queue.position(&tenant(of), |waiter| *waiter == meant, seconds(40))
    };
    assert_eq!(standing(&queue, 0, "second"), Some(alone));
    assert_eq!(standing(&queue, 0, "third"), None);
    assert_eq!(standing(&queue, 1, "second"), None, "that of another tenant");
    for _ in 0..2 {
        assert!(queue.try_acquire(&claim(1, &[], 3), seconds(30)));
    }
    queue.enqueue(claim(0, &[], 3), "for a place", seconds(30));
    queue.enqueue(claim(1, &[], 3), "for its tenant", seconds(30));
    for (of, meant, limit) in [
        (0, "for a place", BlockingLimit::Total(3)),
        (1, "for its tenant", BlockingLimit::Tenant(2)),
    ] {
        let expected = QueuePosition {
            waiting: 1,
            ahead: 0,
            waited: seconds(10),
            limit,
        };
        assert_eq!(standing(&queue, of, meant), Some(expected), "{meant}");
    }
}

proptest! {
    // The failing input is printed; a bug that it shows becomes a named test above, not a seed in a file.
    #![proptest_config(ProptestConfig { cases: 1_000, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn every_history_agrees_with_a_recount(acts in prop::collection::vec(model::act(), 1..80)) {
        model::check(&acts)?;
    }
}

/// One tenant's agents waited for a provider that was away, and for ten minutes no agent of any other tenant began.
#[test]
fn full_pool_still_grants_a_tenants_first_slot() {
    let mut queue = FairQueue::new(QueueLimits {
        slots: 2,
        spare: 1,
        ..QueueLimits::default()
    });
    let now = seconds(0);
    let of = |tenant| claim(tenant, &[], 3);
    let may_begin = [0, 0, 0, 1, 1, 2].map(|tenant| {
        let has_begun = queue.try_acquire(&of(tenant), now);
        if !has_begun {
            queue.enqueue(of(tenant), tenant, now);
        }
        has_begun
    });
    assert_eq!(may_begin, [true, true, false, true, false, false]);
    let mut end = |tenant, at| -> Vec<usize> {
        let begun = queue.release(&of(tenant), seconds(at));
        begun.into_iter().map(|(_, tenant)| tenant).collect()
    };
    assert_eq!(end(1, 1), [2], "they take turns for it");
    assert_eq!(end(2, 2), [1]);
    assert!(end(1, 3).is_empty(), "it is not for a tenant that has others");
    assert_eq!(end(0, 4), [0]);
}

#[test]
fn tenant_below_its_share_gets_the_next_slot() {
    let of = |tenant: &str| SlotRequest {
        tenant: tenant.parse().expect("a tenant"),
        scopes: Vec::new(),
        priority: 1,
    };
    let mut queue = FairQueue::new(QueueLimits {
        slots: 4,
        ..QueueLimits::default()
    });
    // The claims that hold places, by their end and their number. A claim's value is its length in milliseconds.
    let mut running = BTreeMap::new();
    for (number, (tenant, length)) in (0..3000).zip([("a", 300), ("b", 700), ("c", 500)].into_iter().cycle())
    {
        if queue.try_acquire(&of(tenant), Duration::ZERO) {
            running.insert((length, number), of(tenant));
        } else {
            queue.enqueue(of(tenant), length, Duration::ZERO);
        }
    }
    let mut waits = false;
    for number in 4..1000_u64 {
        let ((now_ms, _), ended) = running.pop_first().expect("all places are held");
        let now = Duration::from_millis(now_ms);
        let (begun, length) = queue.release(&ended, now).pop().expect("claims wait");
        assert_eq!(begun == of("quiet"), waits, "at {now:?}");
        running.insert((now_ms + length + number * 7 % 23, number), begun);
        waits = number == 50 || ended == of("quiet");
        if waits {
            queue.enqueue(of("quiet"), 500, now);
        }
    }
}
