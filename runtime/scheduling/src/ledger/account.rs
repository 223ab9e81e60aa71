//! The limits, spending and reservations of one job or task.
//!
//! An incurred cost, such as an overrun or a journaled amount, must be booked even if it exceeds a limit, whereas a new
//! request must not. Both kinds of booking are here, so that the totals change in only one place. `beyond` tracks
//! exactly how far incurred costs have pushed the account over its limits. Any further excess is a bug, which
//! [`Account::excess`] detects.

use anthill_contracts::job::budget::{Amount, Dimension, Limits};
use serde::{Deserialize, Serialize};

/// The limits and totals of one job or task.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct Account {
    limits: Limits,
    committed: Amount,
    reserved: Amount,
    /// The amount by which incurred costs currently push `committed + reserved` over the limits.
    beyond: Amount,
}

impl Account {
    pub(super) fn new(limits: Limits) -> Self {
        Self {
            limits,
            ..Self::default()
        }
    }

    pub(super) const fn limits(&self) -> &Limits {
        &self.limits
    }

    pub(super) const fn committed(&self) -> Amount {
        self.committed
    }

    pub(super) const fn reserved(&self) -> Amount {
        self.reserved
    }

    /// Replaces the limits. Any resulting excess counts as already incurred.
    pub(super) fn set_limits(&mut self, limits: Limits) {
        self.limits = limits;
        self.beyond = self.over();
    }

    /// Returns the first dimension in which `wish` exceeds the remaining budget.
    ///
    /// Dimensions in which `wish` is zero are ignored, even if they are exhausted.
    pub(super) fn lacks(&self, wish: &Amount) -> Option<Dimension> {
        Dimension::ALL.into_iter().find(|dimension| {
            let taken = wish.get(*dimension);
            taken > 0 && taken > self.room(*dimension)
        })
    }

    /// Returns the amount that is neither committed nor reserved, or `None` if the dimension is unlimited.
    pub(super) fn left(&self, dimension: Dimension) -> Option<u64> {
        self.limits.get(dimension).map(|_| self.room(dimension))
    }

    /// Reserves an amount that has passed [`Account::lacks`].
    pub(super) fn reserve(&mut self, amount: Amount) {
        assert!(self.lacks(&amount).is_none(), "the room was checked before");
        self.reserved = self.reserved.plus(amount);
    }

    /// Commits an amount that has passed [`Account::lacks`].
    pub(super) fn commit(&mut self, amount: Amount) {
        assert!(self.lacks(&amount).is_none(), "the room was checked before");
        self.committed = self.committed.plus(amount);
    }

    /// Restores a journaled reservation regardless of the limits.
    pub(super) fn adopt(&mut self, amount: Amount) {
        self.reserved = self.reserved.plus(amount);
        self.beyond = self.over();
    }

    /// Commits an incurred cost regardless of the limits.
    pub(super) fn book(&mut self, amount: Amount) {
        self.committed = self.committed.plus(amount);
        self.beyond = self.over();
    }

    /// Replaces a reservation with the step's actual cost.
    pub(super) fn settle(&mut self, reserved: Amount, actual: Amount) {
        self.reserved = self.reserved.minus(reserved);
        self.committed = self.committed.plus(actual);
        let excused = self.beyond.plus(actual.minus(reserved));
        self.beyond = least(excused, self.over());
    }

    pub(super) fn release(&mut self, reserved: Amount) {
        self.reserved = self.reserved.minus(reserved);
        self.beyond = least(self.beyond, self.over());
    }

    /// Returns the first dimension that exceeds its limit by more than incurred costs explain.
    pub(super) fn excess(&self) -> Option<Dimension> {
        let over = self.over();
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
    fn room(&self, dimension: Dimension) -> u64 {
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
    fn over(&self) -> Amount {
        self.committed.plus(self.reserved).minus(ceiling(&self.limits))
    }
}

/// Converts limits to an amount, using `u64::MAX` for unlimited dimensions.
fn ceiling(limits: &Limits) -> Amount {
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
    ceiling(&Limits::default()).minus(sum)
}

/// Returns the minimum in each dimension.
pub(super) fn least(left: Amount, right: Amount) -> Amount {
    left.minus(left.minus(right))
}

/// Returns the higher limit in each dimension. A dimension that is unlimited in `current` stays unlimited.
pub(super) fn raised(current: &Limits, given: &Limits) -> Limits {
    Limits {
        tokens_in: raised_bound(current.tokens_in, given.tokens_in),
        tokens_out: raised_bound(current.tokens_out, given.tokens_out),
        usd: raised_bound(current.usd, given.usd),
        tool_calls: raised_bound(current.tool_calls, given.tool_calls),
        steps: raised_bound(current.steps, given.steps),
        wall: raised_bound(current.wall, given.wall),
        agents: raised_bound(current.agents, given.agents),
        search_steps: raised_bound(current.search_steps, given.search_steps),
    }
}

fn raised_bound<T: Ord>(current: Option<T>, given: Option<T>) -> Option<T> {
    match (current, given) {
        (Some(current), Some(given)) => Some(current.max(given)),
        (current, _) => current,
    }
}
