//! Period budgets: admission of calls, and totals that stay within their limits however calls start, finish or abort.

use anthill_contracts::job::budget::Usd;
use proptest::prelude::*;

use super::*;

const MINUTE: u64 = 60_000;
const HOUR: u64 = 60 * MINUTE;

fn usd(micro: u64) -> Amount {
    Amount {
        usd_micro: micro,
        ..Amount::ZERO
    }
}

fn limits(micro: u64) -> BudgetLimits {
    BudgetLimits {
        usd: Some(Usd(micro)),
        ..BudgetLimits::default()
    }
}

/// A budget of 10 an hour and 15 a day.
fn budget() -> PeriodLimits {
    PeriodLimits {
        hour: limits(10),
        day: limits(15),
        ..PeriodLimits::default()
    }
}

#[test]
fn share_spent_uses_the_most_depleted_dimension() {
    let check = |limits: BudgetLimits, [usd_micro, tokens_in]: [u64; 2], expected: &str| {
        let spent = Amount {
            tokens_in,
            ..usd(usd_micro)
        };
        assert_eq!(format!("{:.2}", fraction_spent(&limits, &spent)), expected);
    };
    let both = BudgetLimits {
        tokens_in: Some(100),
        ..limits(10)
    };
    check(both, [0, 0], "0.00");
    check(both, [3, 90], "0.90");
    check(both, [12, 90], "1.20");
    check(BudgetLimits::default(), [12, 90], "0.00");
}

#[test]
fn shortage_reports_its_cause_and_end_time() {
    let now = Timestamp(30 * HOUR + 5 * MINUTE);
    let next_hour = Timestamp(31 * HOUR);
    let next_day = Timestamp(48 * HOUR);
    let check = |[spent, reserved, worst]: [u64; 3], expected: Option<(ShortageCause, Timestamp)>| {
        let mut spending = PeriodSpending::default();
        spending.settle(Amount::ZERO, usd(spent), now);
        spending.reserve(usd(reserved));
        let found = spending.shortage(&budget(), now, usd(worst));
        let found = found.map(|shortage| (shortage.cause, shortage.until));
        assert_eq!(
            found, expected,
            "{spent} spent, {reserved} reserved, {worst} wanted"
        );
    };
    check([0, 0, 10], None);
    check([4, 3, 3], None);
    check([4, 3, 4], Some((ShortageCause::Reserved, next_hour)));
    check([8, 0, 3], Some((ShortageCause::Spent, next_hour)));
    check([14, 0, 2], Some((ShortageCause::Spent, next_day)));
    check([0, 0, 11], Some((ShortageCause::Limit, next_hour)));
    check([0, 0, 16], Some((ShortageCause::Limit, next_day)));
    // Where a budget was lowered, a model that costs nothing goes on all the same.
    check([20, 0, 0], None);
}

/// What one of many callers does next.
#[derive(Debug, Clone, Copy)]
enum Act {
    /// Begins a call that costs at most this much.
    Begin(u64),
    /// Ends the oldest call, at this many hundredths of its worst case.
    End(u64),
    /// Lets minutes pass.
    Pass(u64),
}

fn act() -> impl Strategy<Value = Act> {
    prop_oneof![
        (0_u64..8).prop_map(Act::Begin),
        (0_u64..=100).prop_map(Act::End),
        (0_u64..90).prop_map(Act::Pass),
    ]
}

proptest! {
    // The failing input is printed; a bug that it shows becomes a named test above, not a seed in a file.
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn no_period_ends_above_its_limit(acts in prop::collection::vec(act(), 1..200)) {
        let (mut spending, mut now) = (PeriodSpending::default(), Timestamp(0));
        let (mut calls, mut ended) = (Vec::new(), Vec::new());
        for act in acts {
            match act {
                Act::Begin(worst) => {
                    if spending.shortage(&budget(), now, usd(worst)).is_none() {
                        spending.reserve(usd(worst));
                        calls.push(worst);
                    }
                }
                Act::End(_) if calls.is_empty() => {}
                Act::End(part) => {
                    let worst = calls.remove(0);
                    let cost = worst * part / 100;
                    spending.settle(usd(worst), usd(cost), now);
                    ended.push((now, cost));
                }
                Act::Pass(minutes) => now.0 += minutes * MINUTE,
            }
            for (period, most) in [(Period::Hour, 10), (Period::Day, 15)] {
                let since = period.start(now);
                let spent: u64 = ended.iter().filter(|(at, _)| *at >= since).map(|(_, cost)| cost).sum();
                prop_assert!(spent <= most, "{spent} in {period:?}");
                prop_assert_eq!(spending.spent(period, now), usd(spent));
            }
        }
    }
}
