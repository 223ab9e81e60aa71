//! The limits, spending and reservations of one job or task.
//!
//! An incurred cost, such as an overrun or a journaled amount, must be booked even if it exceeds a limit, whereas a new
//! request must not. Both kinds of booking are here, so that the totals change in only one place. `beyond` tracks
//! exactly how far incurred costs have pushed the account over its limits. Any further excess is a bug, which
//! [`BudgetAccount::unexplained_excess`] detects.

use anthill_contracts::job::budget::{Amount, BudgetLimits, Dimension};
use serde::{Deserialize, Serialize};

/// The limits and totals of one job or task.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct BudgetAccount {
    limits: BudgetLimits,
    committed: Amount,
    reserved: Amount,
    /// The amount by which incurred costs currently push `committed + reserved` over the limits.
    beyond: Amount,
}

impl BudgetAccount {
    pub(super) fn new(limits: BudgetLimits) -> Self {
        Self {
            limits,
            ..Self::default()
        }
    }

    pub(super) const fn limits(&self) -> &BudgetLimits {
        &self.limits
    }

    pub(super) const fn committed(&self) -> Amount {
        self.committed
    }

    pub(super) const fn reserved(&self) -> Amount {
        self.reserved
    }

    /// Replaces the limits. Any resulting excess counts as already incurred.
    pub(super) fn set_limits(&mut self, limits: BudgetLimits) {
        self.limits = limits;
        self.beyond = self.overage();
    }

    /// Returns the first dimension in which `wish` exceeds the remaining budget.
    ///
    /// Dimensions in which `wish` is zero are ignored, even if they are exhausted.
    pub(super) fn insufficient_dimension(&self, wish: &Amount) -> Option<Dimension> {
        Dimension::ALL.into_iter().find(|dimension| {
            let taken = wish.get(*dimension);
            taken > 0 && taken > self.remaining(*dimension)
        })
    }

    /// Returns the amount that is neither committed nor reserved, or `None` if the dimension is unlimited.
    pub(super) fn left(&self, dimension: Dimension) -> Option<u64> {
        self.limits.get(dimension).map(|_| self.remaining(dimension))
    }

    /// Reserves an amount that the caller has checked with `insufficient_dimension`.
    pub(super) fn reserve(&mut self, amount: Amount) {
        assert!(
            self.insufficient_dimension(&amount).is_none(),
            "the room was checked before"
        );
        self.reserved = self.reserved.plus(amount);
    }

    /// Commits an amount that the caller has checked with `insufficient_dimension`.
    pub(super) fn commit(&mut self, amount: Amount) {
        assert!(
            self.insufficient_dimension(&amount).is_none(),
            "the room was checked before"
        );
        self.committed = self.committed.plus(amount);
    }

    /// Restores a journaled reservation regardless of the limits.
    pub(super) fn restore_reservation(&mut self, amount: Amount) {
        self.reserved = self.reserved.plus(amount);
        self.beyond = self.overage();
    }

    /// Commits an incurred cost regardless of the limits.
    pub(super) fn commit_unchecked(&mut self, amount: Amount) {
        self.committed = self.committed.plus(amount);
        self.beyond = self.overage();
    }

    /// Replaces a reservation with the step's actual cost.
    pub(super) fn settle(&mut self, reserved: Amount, actual: Amount) {
        self.reserved = self.reserved.minus(reserved);
        self.committed = self.committed.plus(actual);
        let excused = self.beyond.plus(actual.minus(reserved));
        self.beyond = min_amount(excused, self.overage());
    }

    pub(super) fn release(&mut self, reserved: Amount) {
        self.reserved = self.reserved.minus(reserved);
        self.beyond = min_amount(self.beyond, self.overage());
    }

    /// Returns the first dimension that exceeds its limit by more than incurred costs explain.
    pub(super) fn unexplained_excess(&self) -> Option<Dimension> {
        let over = self.overage();
        Dimension::ALL
            .into_iter()
            .find(|dimension| over.get(*dimension) > self.beyond.get(*dimension))
    }

    /// Returns a copy with arbitrary totals, to simulate corruption in tests.
    #[cfg(test)]
    pub(super) fn with_sums(&self, committed: Amount, reserved: Amount) -> Self {
        Self {
            committed,
            reserved,
            ..self.clone()
        }
    }

    /// Returns the remaining budget, treating no limit as `u64::MAX` so that totals cannot overflow.
    fn remaining(&self, dimension: Dimension) -> u64 {
        let taken = self
            .committed
            .get(dimension)
            .saturating_add(self.reserved.get(dimension));
        self.limits
            .get(dimension)
            .unwrap_or(u64::MAX)
            .saturating_sub(taken)
    }

    /// Returns the amount by which the totals exceed the limits.
    fn overage(&self) -> Amount {
        self.committed
            .plus(self.reserved)
            .minus(limits_as_amount(&self.limits))
    }
}

/// Converts limits to an amount, using `u64::MAX` for unlimited dimensions.
fn limits_as_amount(limits: &BudgetLimits) -> Amount {
    let bound = |dimension| limits.get(dimension).unwrap_or(u64::MAX);
    Amount {
        tokens_in: bound(Dimension::TokensIn),
        tokens_out: bound(Dimension::TokensOut),
        usd_micro: bound(Dimension::Usd),
        tool_calls: bound(Dimension::ToolCalls),
        steps: bound(Dimension::Steps),
        wall_ms: bound(Dimension::Wall),
        agents: bound(Dimension::Agents),
        search_steps: bound(Dimension::SearchSteps),
    }
}

/// Returns the largest amount that can be added to `sum` without overflow.
pub(super) fn headroom(sum: Amount) -> Amount {
    limits_as_amount(&BudgetLimits::default()).minus(sum)
}

pub(super) fn min_amount(left: Amount, right: Amount) -> Amount {
    left.minus(left.minus(right))
}

/// Returns the higher limit in each dimension. A dimension that is unlimited in `current` stays unlimited.
pub(super) fn raised_limits(current: &BudgetLimits, given: &BudgetLimits) -> BudgetLimits {
    BudgetLimits {
        tokens_in: raised_limit(current.tokens_in, given.tokens_in),
        tokens_out: raised_limit(current.tokens_out, given.tokens_out),
        usd: raised_limit(current.usd, given.usd),
        tool_calls: raised_limit(current.tool_calls, given.tool_calls),
        steps: raised_limit(current.steps, given.steps),
        wall: raised_limit(current.wall, given.wall),
        agents: raised_limit(current.agents, given.agents),
        search_steps: raised_limit(current.search_steps, given.search_steps),
    }
}

fn raised_limit<T: Ord>(current: Option<T>, given: Option<T>) -> Option<T> {
    match (current, given) {
        (Some(current), Some(given)) => Some(current.max(given)),
        (current, _) => current,
    }
}
