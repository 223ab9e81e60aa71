//! Hourly, daily and monthly budgets in UTC: decides whether another call fits, given past spending and the calls in
//! flight.
//!
//! Periods follow the calendar, as bills do. A sliding window is not used, because budget would trickle back every
//! minute, leaving no definite time at which work resumes. A call is charged to the periods in which it ends. Until
//! then its worst case is reserved in all periods, even across midnight, so that no period ends above its limit.

use anthill_contracts::job::budget::{Amount, BudgetLimits, Dimension};
use anthill_contracts::ports::clock::Timestamp;
pub use anthill_contracts::ports::operations::Period;
use anthill_contracts::ports::operations::PeriodLimits;

/// The dimensions that are limited across jobs.
pub(crate) const PERIOD_DIMENSIONS: [Dimension; 3] =
    [Dimension::Usd, Dimension::TokensIn, Dimension::TokensOut];

/// The reason why a call does not fit a budget. The derived `Ord` ranks the longest-lasting shortage highest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Shortage {
    pub cause: ShortageCause,
    /// The end of the period.
    pub until: Timestamp,
    pub period: Period,
    pub dimension: Dimension,
    /// The limit, in the unit of [`Amount`].
    pub limit: u64,
    /// The amount spent in the period.
    pub spent: u64,
}

/// The cause of a shortage.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ShortageCause {
    /// Reservations of calls in flight. The call may fit once they end.
    Reserved,
    /// Past spending. The call may fit in the next period.
    Spent,
    /// The limit itself. The call can never fit.
    Limit,
}

/// The spending in the current periods, and the reservations of calls in flight.
#[derive(Debug, Clone, Default)]
pub struct PeriodSpending {
    /// The start of each period and the spending since then, in the order of [`Period::ALL`].
    spent: [(Timestamp, Amount); 3],
    reserved: Amount,
}

impl PeriodSpending {
    /// Adds earlier spending to the period that contains `now`.
    pub fn add_spent(&mut self, period: Period, now: Timestamp, amount: Amount) {
        self.roll_over(now);
        let (_, spent) = &mut self.spent[period as usize];
        *spent = spent.plus(amount);
    }

    /// Returns the spending in the period that contains `now`.
    pub fn spent(&mut self, period: Period, now: Timestamp) -> Amount {
        self.roll_over(now);
        self.spent[period as usize].1
    }

    /// Returns the reason why a call that may cost `worst` does not fit the budget now, or `None` if it fits.
    /// Dimensions that the call does not use are ignored.
    pub fn shortage(&mut self, budget: &PeriodLimits, now: Timestamp, worst: Amount) -> Option<Shortage> {
        self.roll_over(now);
        let mut found: Option<Shortage> = None;
        for (period, (start, spent)) in Period::ALL.into_iter().zip(&self.spent) {
            for dimension in PERIOD_DIMENSIONS {
                let Some(limit) = period.limits(budget).get(dimension) else {
                    continue;
                };
                let counts = [worst, *spent, self.reserved].map(|amount| amount.get(dimension));
                let shortage = shortage_cause(limit, counts).map(|cause| Shortage {
                    cause,
                    until: period.end(*start),
                    period,
                    dimension,
                    limit,
                    spent: spent.get(dimension),
                });
                found = found.max(shortage);
            }
        }
        found
    }

    /// Returns the smallest remaining budget of any period in a dimension, ignoring open reservations, or `None` if it
    /// is unlimited.
    pub fn remaining(&mut self, budget: &PeriodLimits, now: Timestamp, dimension: Dimension) -> Option<u64> {
        let left = Period::ALL.into_iter().filter_map(|period| {
            let limit = period.limits(budget).get(dimension)?;
            Some(limit.saturating_sub(self.spent(period, now).get(dimension)))
        });
        left.min()
    }

    /// Reserves a call's worst-case cost.
    pub fn reserve(&mut self, worst: Amount) {
        self.reserved = self.reserved.plus(worst);
    }

    /// Books a call's cost and releases its reservation.
    pub fn settle(&mut self, reserved: Amount, cost: Amount, now: Timestamp) {
        self.roll_over(now);
        self.reserved = self.reserved.minus(reserved);
        for (_, spent) in &mut self.spent {
            *spent = spent.plus(cost);
        }
    }

    /// Resets the periods that have ended. A clock that is set back resets none.
    fn roll_over(&mut self, now: Timestamp) {
        for (period, spent) in Period::ALL.into_iter().zip(&mut self.spent) {
            let start = period.start(now);
            if start > spent.0 {
                *spent = (start, Amount::ZERO);
            }
        }
    }
}

/// Returns the first period and dimension in which 90% of the budget is spent. The next call may then be rejected,
/// because its worst case could exceed the remaining budget. `amounts` is in the order of [`Period::ALL`].
pub fn nearly_spent(budget: &PeriodLimits, amounts: [&Amount; 3]) -> Option<(Period, Dimension)> {
    Period::ALL.into_iter().zip(amounts).find_map(|(period, spent)| {
        let is_near = |dimension: &Dimension| {
            let limit = period.limits(budget).get(*dimension);
            limit.is_some_and(|limit| spent.get(*dimension) >= limit - limit / 10)
        };
        Some((period, PERIOD_DIMENSIONS.into_iter().find(is_near)?))
    })
}

/// Returns the fraction of a period's budget that is spent in its most used dimension, or 0 if none is limited.
pub fn fraction_spent(limits: &BudgetLimits, spent: &Amount) -> f64 {
    let share = |dimension| {
        let limit = limits.get(dimension)?;
        Some(spent.get(dimension) as f64 / limit.max(1) as f64)
    };
    PERIOD_DIMENSIONS
        .into_iter()
        .filter_map(share)
        .fold(0.0, f64::max)
}

/// Returns the reason why `worst` does not fit within `limit` on top of `spent` and `reserved`, or `None` if it fits.
const fn shortage_cause(limit: u64, [worst, spent, reserved]: [u64; 3]) -> Option<ShortageCause> {
    let with_spent = worst.saturating_add(spent);
    if worst == 0 || with_spent.saturating_add(reserved) <= limit {
        None
    } else if worst > limit {
        Some(ShortageCause::Limit)
    } else if with_spent > limit {
        Some(ShortageCause::Spent)
    } else {
        Some(ShortageCause::Reserved)
    }
}

#[cfg(test)]
mod tests;
