//! Degradation levels rise after sustained overload, and fall after a longer healthy period.

use super::*;

/// How often the figures are looked at.
const ROUND: Duration = Duration::from_secs(5);

const RULE: DegradeRule = DegradeRule {
    queue_age: Some(Duration::from_secs(30)),
    error_rate: Some(0.3),
    lasting: Duration::from_mins(1),
};

/// Some time with the same figures: for how many seconds, how many seconds the first agent waits, and how many of ten calls
/// of each round fail.
type Phase = (u64, u64, u64);

/// The numbers of the levels at the ends of these phases.
fn levels(rule: &DegradeRule, phases: &[Phase]) -> Vec<u8> {
    let mut regulator = Regulator::default();
    let mut now = Duration::ZERO;
    let mut found = Vec::new();
    for (seconds, waits, fail) in phases {
        let end = now + Duration::from_secs(*seconds);
        let mut level = DegradationLevel::Usual;
        let calls = TenantCallCounts {
            ended: 10,
            failed: *fail,
        };
        while now < end {
            level = regulator.regulate(rule, (Duration::from_secs(*waits), calls), now);
            now += ROUND;
        }
        found.push(level.into());
    }
    found
}

#[test]
fn level_changes_only_under_sustained_conditions() {
    let check = |phases: &[Phase], expected: &[u8]| {
        assert_eq!(levels(&RULE, phases), expected, "{phases:?}");
    };
    // One step for each minute at the limit, up to the last level.
    check(
        &[(60, 30, 0), (5, 30, 0), (60, 30, 0), (600, 30, 0)],
        &[0, 1, 2, 4],
    );
    // Between the limit and half of it nothing changes; below that it goes down, in steps that take twice as long.
    check(
        &[(65, 40, 0), (900, 15, 0), (120, 14, 0), (5, 14, 0), (900, 0, 0)],
        &[1, 1, 1, 0, 0],
    );
    // Figures that swing around the limit are at it for no minute.
    check(&[(55, 40, 0), (5, 20, 0), (55, 40, 0), (5, 20, 0)], &[0; 4]);
    // Failing calls count like waiting agents.
    check(&[(70, 0, 3), (300, 0, 2), (300, 0, 0)], &[1, 1, 0]);
    check(&[(600, 0, 2)], &[0]);
}

#[test]
fn rule_without_limits_resets_the_level() {
    let mut regulator = Regulator::default();
    let at_once = DegradeRule {
        lasting: Duration::ZERO,
        ..RULE
    };
    let figures = (Duration::from_secs(30), TenantCallCounts::default());
    assert_eq!(
        regulator.regulate(&at_once, figures, ROUND),
        DegradationLevel::FewerAgents
    );
    let off = DegradeRule::default();
    assert_eq!(regulator.regulate(&off, figures, ROUND), DegradationLevel::Usual);
}

#[test]
fn too_few_calls_do_not_raise_the_level() {
    for (ended, expected) in [
        (CALLS_MIN - 1, DegradationLevel::Usual),
        (CALLS_MIN, DegradationLevel::FewerAgents),
    ] {
        let mut regulator = Regulator::default();
        let at_once = DegradeRule {
            lasting: Duration::ZERO,
            ..RULE
        };
        let failing = TenantCallCounts { ended, failed: ended };
        regulator.regulate(
            &at_once,
            (Duration::ZERO, TenantCallCounts::default()),
            Duration::ZERO,
        );
        let level = regulator.regulate(&at_once, (Duration::ZERO, failing), ROUND);
        assert_eq!(level, expected, "{ended}");
    }
}

fn tenant(index: usize) -> TenantId {
    format!("t{index:04}").parse().expect("it is a name")
}

/// One tenant that flooded a daemon had the work of all others go on with less.
#[test]
fn tenant_levels_are_independent() {
    let mut regulators = Regulators::default();
    let mut now = Duration::ZERO;
    let failing = |failed| TenantCallCounts { ended: 10, failed };
    let flood = BTreeMap::from([
        (tenant(0), (Duration::from_mins(9), failing(0))),
        (tenant(1), (Duration::ZERO, failing(10))),
        (tenant(2), (Duration::ZERO, failing(0))),
    ]);
    let mut changed = Vec::new();
    while now <= RULE.lasting {
        changed.extend(regulators.regulate(&RULE, &flood, now));
        now += ROUND;
    }
    let fewer = [0, 1].map(|index| (tenant(index), DegradationLevel::FewerAgents));
    assert_eq!(changed, fewer);
    // Both go back when nothing more is heard of them, and then nothing is kept of any tenant.
    let mut levels: BTreeMap<TenantId, DegradationLevel> = BTreeMap::new();
    for _ in 0..100 {
        levels.extend(regulators.regulate(&RULE, &BTreeMap::new(), now));
        now += ROUND;
    }
    let usual = [0, 1].map(|index| (tenant(index), DegradationLevel::Usual));
    assert_eq!(levels, BTreeMap::from(usual));
    assert!(regulators.0.is_empty());
}

#[test]
fn number_of_regulated_tenants_is_bounded() {
    let waiting = (RULE.lasting, TenantCallCounts::default());
    let tenants = (0..=Regulators::TENANTS_MAX).map(tenant);
    let figures: BTreeMap<TenantId, LoadSample> = tenants.map(|tenant| (tenant, waiting)).collect();
    let at_once = DegradeRule {
        lasting: Duration::ZERO,
        ..RULE
    };
    let changed = Regulators::default().regulate(&at_once, &figures, ROUND);
    assert_eq!(changed.len(), Regulators::TENANTS_MAX);
}
