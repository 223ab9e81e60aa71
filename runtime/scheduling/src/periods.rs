//! What may be spent within an hour, a day and a month of UTC: whether one more call fits beside what was spent and what calls
//! under way may cost.
//!
//! Periods are those of the calendar, as bills have them. A window that slides was rejected: nothing could say when work goes
//! on, for it would go on a little with every minute. A call counts in the periods in which it ends; until then its worst case
//! is set aside in all of them, also across midnight, so that no period ends above its limit.

use anthill_contracts::job::budget::{Amount, Dimension, Limits};
use anthill_contracts::ports::clock::Timestamp;
pub use anthill_contracts::ports::operations::Period;
use anthill_contracts::ports::operations::PeriodLimits;

/// What is counted over several jobs.
pub(crate) const COUNTED: [Dimension; 3] = [Dimension::Usd, Dimension::TokensIn, Dimension::TokensOut];

/// Why a call does not fit into a budget. The greatest of several is the one that lasts longest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Shortage {
    /// What is in its way.
    pub cause: Cause,
    /// When the period is over.
    pub until: Timestamp,
    /// The period.
    pub period: Period,
    /// What there is not enough of.
    pub dimension: Dimension,
    /// The limit, in the unit of [`Amount`].
    pub limit: u64,
    /// What is spent of it.
    pub spent: u64,
}

/// What is in the way of a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Cause {
    /// What calls under way may cost: when they have ended, it may fit.
    Reserved,
    /// What was spent: it may fit in the next period.
    Spent,
    /// The limit itself: it never fits.
    Limit,
}

/// What was spent in the current periods, and what is set aside for calls under way.
#[derive(Debug, Clone, Default)]
pub struct Spending {
    /// The start of each period with what was spent since, in the order of [`Period::ALL`].
    spent: [(Timestamp, Amount); 3],
    reserved: Amount,
}

impl Spending {
    /// Adds what was spent before, since the start of the period in which `now` lies.
    pub fn add(&mut self, period: Period, now: Timestamp, amount: Amount) {
        self.turn_to(now);
        let (_, spent) = &mut self.spent[period as usize];
        *spent = spent.plus(amount);
    }

    /// What was spent in the period in which `now` lies.
    pub fn spent(&mut self, period: Period, now: Timestamp) -> Amount {
        self.turn_to(now);
        self.spent[period as usize].1
    }

    /// Why a call that may cost this much does not fit into a budget now; nothing where it does. What a call does not need
    /// is not in its way, however much of it was spent.
    pub fn shortage(&mut self, budget: &PeriodLimits, now: Timestamp, worst: Amount) -> Option<Shortage> {
        self.turn_to(now);
        let mut found: Option<Shortage> = None;
        for (period, (start, spent)) in Period::ALL.into_iter().zip(&self.spent) {
            for dimension in COUNTED {
                let Some(limit) = period.limits(budget).get(dimension) else {
                    continue;
                };
                let counts = [worst, *spent, self.reserved].map(|amount| amount.get(dimension));
                let shortage = cause(limit, counts).map(|cause| Shortage {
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

    /// Returns the least that any period has left in a dimension, open reservations aside; `None` if none limits it.
    pub fn left(&mut self, budget: &PeriodLimits, now: Timestamp, dimension: Dimension) -> Option<u64> {
        let left = Period::ALL.into_iter().filter_map(|period| {
            let limit = period.limits(budget).get(dimension)?;
            Some(limit.saturating_sub(self.spent(period, now).get(dimension)))
        });
        left.min()
    }

    /// Sets aside what a call may cost.
    pub fn reserve(&mut self, worst: Amount) {
        self.reserved = self.reserved.plus(worst);
    }

    /// Books what a call has cost, and gives back what was set aside for it.
    pub fn settle(&mut self, reserved: Amount, cost: Amount, now: Timestamp) {
        self.turn_to(now);
        self.reserved = self.reserved.minus(reserved);
        for (_, spent) in &mut self.spent {
            *spent = spent.plus(cost);
        }
    }

    /// Begins the periods anew that are over. A clock that is set back begins none.
    fn turn_to(&mut self, now: Timestamp) {
        for (period, spent) in Period::ALL.into_iter().zip(&mut self.spent) {
            let start = period.start(now);
            if start > spent.0 {
                *spent = (start, Amount::ZERO);
            }
        }
    }
}

/// The first period of whose budget nine tenths are spent, and of what: the next call may be refused, because it could cost
/// more than is left. The amounts are those of [`Period::ALL`].
pub fn nearly_spent(budget: &PeriodLimits, amounts: [&Amount; 3]) -> Option<(Period, Dimension)> {
    Period::ALL.into_iter().zip(amounts).find_map(|(period, spent)| {
        let is_near = |dimension: &Dimension| {
            let limit = period.limits(budget).get(*dimension);
            limit.is_some_and(|limit| spent.get(*dimension) >= limit - limit / 10)
        };
        Some((period, COUNTED.into_iter().find(is_near)?))
    })
}

/// The share that is spent of the budget for a period: that of the dimension of which least is left, and 0 where none is limited.
pub fn share_spent(limits: &Limits, spent: &Amount) -> f64 {
    let share = |dimension| {
        let limit = limits.get(dimension)?;
        Some(spent.get(dimension) as f64 / limit.max(1) as f64)
    };
    COUNTED.into_iter().filter_map(share).fold(0.0, f64::max)
}

/// What keeps a call from fitting below a limit, beside what was spent and what is reserved.
const fn cause(limit: u64, [worst, spent, reserved]: [u64; 3]) -> Option<Cause> {
    let with_spent = worst.saturating_add(spent);
    if worst == 0 || with_spent.saturating_add(reserved) <= limit {
        None
    } else if worst > limit {
        Some(Cause::Limit)
    } else if with_spent > limit {
        Some(Cause::Spent)
    } else {
        Some(Cause::Reserved)
    }
}

#[cfg(test)]
mod tests;
