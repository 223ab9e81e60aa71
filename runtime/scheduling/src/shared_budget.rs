//! Budgets shared by several nodes. Each node allocates a [`BudgetChunk`] from one [`SharedAccount`] row, and charges its calls
//! against that chunk.
//!
//! Invariant: in every period, the account's spending plus all chunks is at most the limit. A chunk is not
//! tied to a period, because its calls may end in the next one. As in the journals, spending is booked in
//! periods according to the spending node's clock. A chunk must also fit the next period, which may already
//! have started on a node with a faster clock.
//!
//! A node syncs with the row in these steps:
//!
//! 1. Read the row, and call [`SharedAccount::settle_departed`] for each holder that is no longer live.
//! 2. Read the journals' totals if [`BudgetChunk::needs_journals`].
//! 3. Call [`BudgetChunk::propose`], compare-and-swap the row, and call [`BudgetChunk::confirm`].
//!
//! After a conflict or an unknown commit result, the node starts over. The row holds running totals, so a report that
//! is sent twice counts once.
//!
//! The chunk of a departed node counts as spent, which makes the account an overestimate. A call is never
//! rejected or reduced because of an estimate. Instead it waits until no call is in flight on any node, at
//! which point the journals give the exact totals.

use std::collections::BTreeMap;
use std::mem;

use anthill_contracts::id::NodeId;
use anthill_contracts::job::budget::{Amount, Dimension};
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::model::WorstCase;
use anthill_contracts::ports::operations::PeriodLimits;
use serde::{Deserialize, Serialize};

use crate::periods::{PERIOD_DIMENSIONS, Period, PeriodSpending, Shortage, ShortageCause};

/// A node allocates an extra `1 / SPARE_PARTS` of the free budget, so that most calls need no sync.
const SPARE_PARTS: u64 = 16;

/// The number of ticks after which a busy node reports its spending.
const REPORT_TICKS: u32 = 4;

/// Maximum number of waiting calls that one sync allocates for.
const WAITING_CALLS_MAX: usize = 256;

/// The shared row of one budget.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct SharedAccount {
    /// Spending, keyed by the start of its period, in the order of [`Period::ALL`]. A missing period is read from the
    /// journals.
    spent: [BTreeMap<Timestamp, Amount>; 3],
    /// Whether `spent` may be too high.
    is_estimate: bool,
    shares: BTreeMap<NodeId, NodeShare>,
}

/// A node's share of an account.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
struct NodeShare {
    /// The total that the node has reported since it started.
    reported: Amount,
    /// The amount that the node may spend and reserve beyond `reported`.
    chunk: Amount,
}

impl SharedAccount {
    /// Returns the nodes that have a share.
    pub fn holders(&self) -> Vec<NodeId> {
        self.shares.keys().copied().collect()
    }

    /// Books a departed node's chunk as spent. The departure must have been detected after the row was read.
    pub fn settle_departed(&mut self, node_id: NodeId) {
        let chunk = self.shares.remove(&node_id).unwrap_or_default().chunk;
        self.is_estimate |= !chunk.is_zero();
        for spent in self.spent.iter_mut().flat_map(BTreeMap::values_mut) {
            *spent = spent.plus(chunk);
        }
    }

    /// Whether the row is an estimate and no node has a call in flight.
    fn may_be_quiescent(&self) -> bool {
        self.is_estimate && self.shares.values().all(|share| share.chunk.is_zero())
    }

    fn spent_at(&self, period: Period, at: Timestamp) -> Option<Amount> {
        self.spent[period as usize].get(&period.start(at)).copied()
    }

    fn spending(&self, now: Timestamp) -> PeriodSpending {
        let mut spending = PeriodSpending::default();
        for period in Period::ALL {
            spending.add_spent(period, now, self.spent_at(period, now).unwrap_or_default());
        }
        spending
    }

    /// Returns the part of the limit that is neither spent nor allocated, or `None` if the dimension is unlimited.
    fn unallocated(&self, budget: &PeriodLimits, now: Timestamp, dimension: Dimension) -> Option<u64> {
        let held = self.shares.values().map(|share| share.chunk.get(dimension));
        let held = held.fold(0, u64::saturating_add);
        let free = Period::ALL.into_iter().filter_map(|period| {
            let spent = |at| self.spent_at(period, at).unwrap_or_default().get(dimension);
            let spent = spent(now).max(spent(period.end(now)));
            let limit = period.limits(budget).get(dimension)?;
            Some(limit.saturating_sub(spent).saturating_sub(held))
        });
        free.min()
    }

    /// Drops all periods except the previous, current and next one.
    fn prune(&mut self, now: Timestamp) {
        for (period, spent) in Period::ALL.into_iter().zip(&mut self.spent) {
            spent.retain(|start, _| period.end(*start) >= period.start(now) && *start <= period.end(now));
        }
    }
}

/// The spending totals from the journals, together with the `SharedAccount` row as it was read just before them.
///
/// The row is kept so that the totals can be adjusted after a conflict instead of being read again. Rereading
/// could starve a node, because a busy row changes faster than the journals can be read.
#[derive(Debug, Clone)]
pub struct JournalTotals {
    pub account: SharedAccount,
    /// The time whose hour, day and month `sums` covers.
    pub at: Timestamp,
    /// The spending since the start of each period.
    pub sums: [Amount; 3],
}

impl JournalTotals {
    /// Updates the totals for a later version of the row by adding the spending booked in between. Returns `None` if
    /// the journals must be read again.
    pub fn adjusted_for(&self, later: &SharedAccount, now: Timestamp) -> Option<[Amount; 3]> {
        let is_recounted = self.account.is_estimate && !later.is_estimate;
        if self.at.start_of_hour() != now.start_of_hour() || is_recounted || later.may_be_quiescent() {
            return None;
        }
        let mut sums = self.sums;
        for (period, sum) in Period::ALL.into_iter().zip(&mut sums) {
            match (self.account.spent_at(period, now), later.spent_at(period, now)) {
                (Some(before), Some(after)) => *sum = sum.plus(after.minus(before)),
                (None, None) => {}
                _ => return None,
            }
        }
        Some(sums)
    }
}

/// The reason why a call cannot start.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReserveError {
    /// The call may fit after a sync, or after another call has ended.
    Wait,
    /// The call does not fit the budget, even at this reduced cost.
    Rejected(Shortage, Amount),
}

/// The account's spending as this node last read it, plus the node's own spending since.
#[derive(Debug, Clone)]
struct SpendingView {
    hour: Timestamp,
    spending: PeriodSpending,
    is_estimate: bool,
}

impl SpendingView {
    fn new(account: &SharedAccount, now: Timestamp) -> Self {
        Self {
            hour: now.start_of_hour(),
            spending: account.spending(now),
            is_estimate: account.is_estimate,
        }
    }

    /// Reduces a call's worst case to the remaining budget, ignoring open reservations.
    fn fit_to_budget(
        &mut self,
        budget: &PeriodLimits,
        worst: WorstCase,
        now: Timestamp,
    ) -> Result<Amount, ReserveError> {
        let spending = &mut self.spending;
        let most = worst
            .amount
            .fit(worst.floor, |of| spending.remaining(budget, now, of));
        match spending.shortage(budget, now, most) {
            Some(shortage) if shortage.cause == ShortageCause::Limit || !self.is_estimate => {
                Err(ReserveError::Rejected(shortage, most))
            }
            None if most == worst.amount || !self.is_estimate => Ok(most),
            _ => Err(ReserveError::Wait),
        }
    }
}

/// One node's allocation from a shared budget.
#[derive(Debug, Clone)]
pub struct BudgetChunk {
    node_id: NodeId,
    budget: PeriodLimits,
    /// This node's total spending since it started, counted only while a budget applies.
    total: Amount,
    /// The hours with possibly unreported spending, each with the value of `total` at its end.
    log: Vec<(Timestamp, Amount)>,
    reserved: Amount,
    /// The limit on `total + reserved`. It is the lowest limit among the stored share and all shares proposed since.
    ceiling: Amount,
    /// The share that was last confirmed.
    stored: NodeShare,
    /// The share that was last proposed, until it is confirmed.
    proposed: Option<NodeShare>,
    /// `None` until a sync under the current budget is confirmed.
    view: Option<SpendingView>,
    /// The value that `view` gets when the proposed row is confirmed.
    next_view: Option<SpendingView>,
    /// The calls that did not fit since the last sync.
    waiting_calls: Vec<WorstCase>,
    /// The last proposed row, if a call still had to wait after that proposal.
    blocked_at: Option<SharedAccount>,
    /// Whether a call has requested a reservation since the last tick.
    is_used: bool,
    /// The number of ticks since the last sync.
    ticks: u32,
}

impl BudgetChunk {
    /// Creates an empty chunk.
    pub fn new(node_id: NodeId, budget: PeriodLimits) -> Self {
        Self {
            node_id,
            budget,
            total: Amount::ZERO,
            log: Vec::new(),
            reserved: Amount::ZERO,
            ceiling: Amount::ZERO,
            stored: NodeShare::default(),
            proposed: None,
            view: None,
            next_view: None,
            waiting_calls: Vec::new(),
            blocked_at: None,
            is_used: false,
            ticks: 0,
        }
    }

    /// Replaces the budget. After a change, no call starts until a sync has read the journals.
    pub fn set_budget(&mut self, budget: PeriodLimits) {
        if mem::replace(&mut self.budget, budget) != budget {
            self.view = None;
            self.next_view = None;
            self.blocked_at = None;
        }
    }

    /// Reserves a call's worst case, reduced to the remaining budget if necessary, and returns the reserved amount.
    pub fn reserve(&mut self, worst: WorstCase, now: Timestamp) -> Result<Amount, ReserveError> {
        self.is_used = true;
        let room = self.check_fit(worst, now);
        match room {
            Ok(most) => self.reserved = self.reserved.plus(most),
            Err(ReserveError::Wait) if self.waiting_calls.len() < WAITING_CALLS_MAX => {
                self.waiting_calls.push(worst);
            }
            Err(_) => {}
        }
        room
    }

    /// Books a call's cost and releases its reservation. Waiting calls must then retry.
    pub fn settle(&mut self, reserved: Amount, cost: Amount, now: Timestamp) {
        self.waiting_calls.clear();
        self.reserved = self.reserved.minus(reserved);
        if cost.is_zero() || !self.is_limited() {
            return;
        }
        self.total = self.total.plus(cost);
        self.log.pop_if(|(hour, _)| *hour == now.start_of_hour());
        self.log.push((now.start_of_hour(), self.total));
        if let Some(view) = self.view.as_mut().filter(|view| view.hour == now.start_of_hour()) {
            view.spending.settle(Amount::ZERO, cost, now);
        }
    }

    /// Whether a call is waiting for a sync that should run immediately.
    pub fn needs_sync_now(&self) -> bool {
        !self.waiting_calls.is_empty() && self.blocked_at.is_none()
    }

    /// Whether no further sync is needed until a call starts or ends.
    pub fn is_synced(&self) -> bool {
        self.waiting_calls.is_empty() && self.proposed.is_none() && self.stored == self.minimal_share()
    }

    /// Advances by one tick (a fraction of a second), and returns whether a sync is due.
    pub fn tick(&mut self) -> bool {
        let is_idle = !mem::take(&mut self.is_used);
        self.ticks = self.ticks.saturating_add(1);
        if self.waiting_calls.is_empty() {
            self.blocked_at = None;
        }
        !self.is_synced() && (is_idle || !self.waiting_calls.is_empty() || self.ticks >= REPORT_TICKS)
    }

    /// Whether [`Self::propose`] needs the journals' totals for this row.
    pub fn needs_journals(&self, account: &SharedAccount, now: Timestamp) -> bool {
        let is_missing = |period| account.spent_at(period, now).is_none();
        self.is_limited()
            && (self.may_miss_spending(account)
                || self.is_quiescent(account)
                || Period::ALL.into_iter().any(is_missing))
    }

    /// Reports spending, gives back unused budget, and allocates for the waiting calls. Returns the row to store, or
    /// `None` if the sync ends without a write.
    ///
    /// `journals` is the spending since the start of each period of `now`, in the order of [`Period::ALL`]. It must be
    /// read after the row and include every committed frame, or be [adjusted](JournalTotals::adjusted_for) to the row.
    pub fn propose(
        &mut self,
        mut account: SharedAccount,
        journals: Option<[Amount; 3]>,
        now: Timestamp,
    ) -> Option<SharedAccount> {
        if journals.is_none() && self.needs_journals(&account, now) {
            return None;
        }
        let before = account.clone();
        account.prune(now);
        if let Some(journals) = journals {
            self.apply_journal_totals(&mut account, journals, now);
        }
        self.report_spending(&mut account);
        let mut view = SpendingView::new(&account, now);
        let share = self.allocate(&mut account, &mut view, now);
        self.ceiling = min_amount(self.ceiling, share.reported.plus(share.chunk));
        self.next_view = Some(view);
        self.ticks = 0;
        // Skip the write only if no earlier one is unconfirmed, because the row that was read might then not
        // be durable yet.
        if self.proposed.replace(share).is_none() && account == before && share == self.stored {
            self.confirm();
            return None;
        }
        Some(account)
    }

    /// Confirms that the row from the last [`Self::propose`] has been stored.
    pub fn confirm(&mut self) {
        let Some(share) = self.proposed.take() else { return };
        self.stored = share;
        self.ceiling = share.reported.plus(share.chunk);
        self.view = self.next_view.take();
        self.log
            .retain(|(_, total)| !total.minus(share.reported).is_zero());
        self.waiting_calls.clear();
    }

    fn is_limited(&self) -> bool {
        self.budget != PeriodLimits::default()
    }

    /// Whether the row may be missing spending from before this budget applied.
    fn may_miss_spending(&self, account: &SharedAccount) -> bool {
        self.view.is_none() || !account.shares.contains_key(&self.node_id)
    }

    /// Whether a call is waiting because of an estimate, and no node has had a call in flight since the previous sync.
    fn is_quiescent(&self, account: &SharedAccount) -> bool {
        account.may_be_quiescent() && self.blocked_at.as_ref() == Some(account)
    }

    /// Returns the minimal share that covers the calls in flight.
    fn minimal_share(&self) -> NodeShare {
        NodeShare {
            reported: self.total,
            chunk: if self.is_limited() {
                self.reserved
            } else {
                Amount::ZERO
            },
        }
    }

    fn check_fit(&mut self, worst: WorstCase, now: Timestamp) -> Result<Amount, ReserveError> {
        if !self.is_limited() {
            return Ok(worst.amount);
        }
        let view = self.view.as_mut().filter(|view| view.hour == now.start_of_hour());
        let most = view
            .ok_or(ReserveError::Wait)?
            .fit_to_budget(&self.budget, worst, now)?;
        let left = self.ceiling.minus(self.total).minus(self.reserved);
        let is_limited = |of| {
            Period::ALL
                .iter()
                .any(|period| period.limits(&self.budget).get(of).is_some())
        };
        let fits = fits_within(most, |of| is_limited(of).then(|| left.get(of)));
        fits.then_some(most).ok_or(ReserveError::Wait)
    }

    /// Applies the journals' totals to `account`. The totals count calls in flight at their worst case, so they
    /// are exact only if no node has a call in flight.
    fn apply_journal_totals(&self, account: &mut SharedAccount, journals: [Amount; 3], now: Timestamp) {
        let is_calm = self.is_quiescent(account);
        let is_new = self.may_miss_spending(account);
        if is_calm {
            (account.spent, account.is_estimate) = Default::default();
        }
        for (period, sum) in Period::ALL.into_iter().zip(journals) {
            let known = account.spent_at(period, now);
            if known.is_none() || is_new {
                let known = known.unwrap_or_default();
                let more = sum.minus(known);
                account.spent[period as usize].insert(period.start(now), known.plus(more));
                account.is_estimate |= !is_calm && !more.is_zero();
            }
        }
    }

    fn report_spending(&self, account: &mut SharedAccount) {
        let share = account.shares.insert(self.node_id, self.minimal_share());
        let mut reported = share.unwrap_or(self.stored).reported;
        for (hour, total) in &self.log {
            let cost = total.minus(reported);
            reported = reported.plus(cost);
            for (period, spent) in Period::ALL.into_iter().zip(&mut account.spent) {
                spent
                    .entry(period.start(*hour))
                    .and_modify(|spent| *spent = spent.plus(cost));
            }
        }
    }

    /// Allocates budget only for waiting calls that fit entirely, so that two nodes never block each other by
    /// each holding part of what a call needs.
    fn allocate(
        &mut self,
        account: &mut SharedAccount,
        view: &mut SpendingView,
        now: Timestamp,
    ) -> NodeShare {
        let mut share = self.minimal_share();
        let mut is_blocked = false;
        for worst in self.waiting_calls.iter().filter(|_| self.is_limited()) {
            match view.fit_to_budget(&self.budget, *worst, now) {
                Ok(most) if fits_within(most, |of| account.unallocated(&self.budget, now, of)) => {
                    share.chunk = share.chunk.plus(most);
                    account.shares.insert(self.node_id, share);
                }
                Ok(_) | Err(ReserveError::Wait) => is_blocked = true,
                Err(ReserveError::Rejected(..)) => {}
            }
        }
        if !is_blocked && share != self.minimal_share() {
            let part = |of| account.unallocated(&self.budget, now, of).unwrap_or_default() / SPARE_PARTS;
            share.chunk = share.chunk.plus(Amount {
                usd_micro: part(Dimension::Usd),
                tokens_in: part(Dimension::TokensIn),
                tokens_out: part(Dimension::TokensOut),
                ..Amount::ZERO
            });
            account.shares.insert(self.node_id, share);
        }
        self.blocked_at = is_blocked.then(|| account.clone());
        share
    }
}

/// Whether `amount` fits within `left` in each limited dimension.
fn fits_within(amount: Amount, left: impl Fn(Dimension) -> Option<u64>) -> bool {
    PERIOD_DIMENSIONS
        .into_iter()
        .all(|of| left(of).is_none_or(|left| amount.get(of) <= left))
}

const fn min_amount(one: Amount, other: Amount) -> Amount {
    one.minus(one.minus(other))
}

#[cfg(test)]
mod tests;
