//! Tenant budgets. A model is called only if its worst-case cost fits within them.
//!
//! The journals are the source of truth. All tenants' spending for the current hour, day and month is read once, before
//! any job runs, and each later call is counted here when it ends. The totals therefore survive a crash, and a newly
//! set budget applies immediately. The store is not queried before each call, because it does not know what in-flight
//! calls will cost.
//!
//! A crash loses the outcomes of calls in flight. Each was journaled before it was sent, so it is charged at
//! its worst case. The same applies to a call that is aborted after it was sent.
//!
//! A call that is blocked only by other calls' reservations waits for them to end, because most of a reservation is
//! usually released.
//!
//! In a cluster, calls are counted against [chunks](cluster) of the budgets instead, and spending statements are read
//! from the journals.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use anthill_contracts::codes;
use anthill_contracts::id::{ModelName, TenantId};
use anthill_contracts::job::blocker::{Blocker, Shortfall};
use anthill_contracts::job::budget::Amount;
use anthill_contracts::ports::clock::{Clock, Timestamp};
use anthill_contracts::ports::model::WorstCase;
use anthill_contracts::ports::operations::PeriodLimits;
use anthill_contracts::ports::store::{JobRow, ModelCosts, Store, StoreError};
use anthill_scheduling::periods::{Period, PeriodSpending, Shortage, ShortageCause};
use tokio::sync::{Notify, OnceCell};

use crate::metrics;
use cluster::Chunks;
pub use cluster::SharedStore;

mod cluster;

/// The configured spending limits.
#[derive(Debug, Clone, Default)]
pub struct Budgets {
    /// The limits for all tenants combined.
    pub all: PeriodLimits,
    /// The limits for each tenant. An unlisted tenant has none of its own.
    pub tenants: BTreeMap<TenantId, PeriodLimits>,
}

/// A tenant's spending and budget.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct SpendingStatement {
    /// Spending in the current hour.
    pub hour: Amount,
    /// Spending in the current day.
    pub today: Amount,
    /// Spending in the current month, including today.
    pub month: Amount,
    /// The part of `today` that was charged at its worst case.
    pub unknown: Amount,
    /// The part of `month` that was charged at its worst case.
    pub month_unknown: Amount,
    pub budget: PeriodLimits,
}

impl SpendingStatement {
    fn from_account(account: &mut SpendingAccount, budget: &PeriodLimits, now: Timestamp) -> Self {
        let [hour, today, month] = Period::ALL.map(|period| account.spending.spent(period, now));
        Self {
            hour,
            today,
            month,
            unknown: account.unknown.spent(Period::Day, now),
            month_unknown: account.unknown.spent(Period::Month, now),
            budget: *budget,
        }
    }
}

/// Tracks and limits the spending of a node's tenants.
pub struct TenantBudgets {
    store: Arc<dyn Store>,
    clock: Arc<dyn Clock>,
    budgets: Mutex<Budgets>,
    totals: OnceCell<Mutex<SpendingTotals>>,
    /// Notified whenever more budget may have become available.
    freed: Notify,
    /// Set in a cluster, and then used instead of `totals`.
    chunks: OnceLock<Chunks>,
}

/// Spent and reserved amounts, in total and per tenant.
#[derive(Default)]
struct SpendingTotals {
    all: SpendingAccount,
    tenants: BTreeMap<TenantId, SpendingAccount>,
}

/// The spending of one tenant, or of all tenants combined.
#[derive(Default)]
struct SpendingAccount {
    spending: PeriodSpending,
    /// The part of `spending` that was charged at its worst case.
    unknown: PeriodSpending,
}

impl SpendingAccount {
    fn add(&mut self, period: Period, now: Timestamp, costs: ModelCosts) {
        self.spending
            .add_spent(period, now, costs.known.plus(costs.unknown));
        self.unknown.add_spent(period, now, costs.unknown);
    }

    fn settle(&mut self, reserved: Amount, costs: ModelCosts, now: Timestamp) {
        self.spending
            .settle(reserved, costs.known.plus(costs.unknown), now);
        self.unknown.settle(Amount::ZERO, costs.unknown, now);
    }
}

/// The shortage that blocks a call, and the tenant whose budget is short (`None` for the combined budget).
type BudgetRejection<'a> = (Shortage, Option<&'a TenantId>);

impl TenantBudgets {
    /// Creates a tracker that loads earlier spending from `store`.
    pub fn new(budgets: Budgets, store: Arc<dyn Store>, clock: Arc<dyn Clock>) -> Self {
        Self {
            store,
            clock,
            budgets: Mutex::new(budgets),
            totals: OnceCell::new(),
            freed: Notify::new(),
            chunks: OnceLock::new(),
        }
    }

    /// Shares the budgets with the other nodes of a cluster. Call this before [`Self::open`], and run [`Self::run_chunk_exchange`].
    pub fn share_with_cluster(&self, store: SharedStore) {
        let budgets = lock(&self.budgets).clone();
        self.chunks
            .get_or_init(|| Chunks::new(store, budgets, Arc::clone(&self.clock)));
    }

    /// Acquires chunks of the shared budgets for this node, and gives back unused ones. Never completes.
    pub async fn run_chunk_exchange(&self) {
        match self.chunks.get() {
            Some(chunks) => chunks.run().await,
            None => std::future::pending().await,
        }
    }

    /// Loads earlier spending. Must be called before any job runs, because all later spending is counted in memory.
    pub async fn open(&self) -> Result<(), StoreError> {
        if self.chunks.get().is_none() {
            self.totals().await?;
        }
        Ok(())
    }

    /// Replaces the budgets and wakes waiting calls.
    pub fn set_budgets(&self, budgets: Budgets) {
        if let Some(chunks) = self.chunks.get() {
            chunks.set_budgets(budgets.clone());
        }
        *lock(&self.budgets) = budgets;
        self.freed.notify_waiters();
    }

    /// Reserves the worst-case cost of a model call.
    ///
    /// Waits if the remaining budget is reserved for other calls, lowers the call's output limit to fit what
    /// is left, and rejects the call if it does not fit even at its lowest acceptable limit.
    pub async fn reserve_call<'a>(
        &'a self,
        tenant: &'a TenantId,
        model: &ModelName,
        worst: WorstCase,
    ) -> Result<BudgetReservation<'a>, Box<Blocker>> {
        let price = checked_cost(model, worst, &self.limits_for(tenant));
        let amount = price.inspect_err(|_| metrics::record_refused_action(tenant, "quota"))?;
        let worst = WorstCase { amount, ..worst };
        let reserved = if let Some(chunks) = self.chunks.get() {
            chunks.reserve(tenant, worst).await
        } else {
            let sums = self.totals().await;
            let sums = sums
                .map_err(|error| Box::new(other_blocker(format!("cannot read tenant spending: {error}"))))?;
            self.wait_for_budget(sums, tenant, worst).await
        };
        let reserved = reserved.map_err(|(rejection, most)| {
            metrics::record_refused_action(tenant, "quota");
            Box::new(budget_blocker(rejection, most))
        })?;
        Ok(BudgetReservation {
            budgets: self,
            tenant,
            reserved,
            costs: ModelCosts::default(),
        })
    }

    /// Whether a job that was paused by a budget would pause again if resumed. True if the limit is unchanged, and either the
    /// budget period is not over or the call can never fit. This matters because each futile resume counts against the job's
    /// agent limit.
    pub fn would_pause_again(&self, job: &JobRow) -> bool {
        let Some(Blocker::Budget(met)) = job.obstacle.as_deref() else {
            return false;
        };
        let [common, own] = self.limits_for(&job.tenant);
        let budget = if met.whose.is_some() { own } else { common };
        let is_same = met.period.limits(&budget).get(met.dimension) == Some(met.limit);
        is_same && met.until.is_none_or(|until| self.clock.now() < until)
    }

    /// Releases a call's reservation and charges its actual cost.
    fn settle(&self, tenant: &TenantId, reserved: Amount, costs: ModelCosts) {
        if let Some(chunks) = self.chunks.get() {
            return chunks.settle(tenant, reserved, costs.known.plus(costs.unknown));
        }
        // No call is made before the totals are loaded.
        let Some(sums) = self.totals.get() else { return };
        let now = self.clock.now();
        let mut sums = lock(sums);
        sums.all.settle(reserved, costs, now);
        if let Some(account) = sums.tenants.get_mut(tenant) {
            account.settle(reserved, costs, now);
        }
        drop(sums);
        self.freed.notify_waiters();
    }

    /// Returns the statements of all tenants that have a budget or have spent something this month.
    pub async fn statements(&self) -> Result<BTreeMap<TenantId, SpendingStatement>, StoreError> {
        Ok(self.all_statements().await?.1)
    }

    /// Returns the statement for all tenants combined.
    pub async fn combined_statement(&self) -> Result<SpendingStatement, StoreError> {
        Ok(self.all_statements().await?.0)
    }

    /// Returns the combined statement and each tenant's. In a cluster they include in-flight calls at their worst case.
    pub async fn all_statements(
        &self,
    ) -> Result<(SpendingStatement, BTreeMap<TenantId, SpendingStatement>), StoreError> {
        let sums = match self.chunks.get() {
            Some(chunks) => &self.load_totals(&*chunks.store.journals).await?,
            None => self.totals().await?,
        };
        let budgets = lock(&self.budgets).clone();
        let now = self.clock.now();
        let mut found: BTreeMap<TenantId, SpendingStatement> = BTreeMap::new();
        for (tenant, budget) in budgets.tenants {
            found.entry(tenant).or_default().budget = budget;
        }
        let mut sums = lock(sums);
        for (tenant, account) in &mut sums.tenants {
            if !account.spending.spent(Period::Month, now).is_zero() {
                let statement = found.entry(tenant.clone()).or_default();
                *statement = SpendingStatement::from_account(account, &statement.budget, now);
            }
        }
        Ok((
            SpendingStatement::from_account(&mut sums.all, &budgets.all, now),
            found,
        ))
    }

    /// Whether any budget has a limit.
    pub fn has_budgets(&self) -> bool {
        let budgets = lock(&self.budgets);
        let mut all = budgets.tenants.values().chain([&budgets.all]);
        all.any(|budget| *budget != PeriodLimits::default())
    }

    /// Reserves a call's cost, waiting for other reservations if necessary. On failure, returns the reason
    /// and the amount that could not be reserved.
    async fn wait_for_budget<'a>(
        &self,
        sums: &Mutex<SpendingTotals>,
        tenant: &'a TenantId,
        worst: WorstCase,
    ) -> Result<Amount, (BudgetRejection<'a>, Amount)> {
        loop {
            // Register before checking, so that a release after the check is not missed.
            let freed = self.freed.notified();
            let most = self.fit_to_budgets(sums, tenant, worst);
            match self.try_reserve(sums, tenant, most) {
                Ok(()) => return Ok(most),
                Err((shortage, _)) if shortage.cause == ShortageCause::Reserved => freed.await,
                Err(rejection) => return Err((rejection, most)),
            }
        }
    }

    /// Returns the totals, loading them on first use. No call is made before they are loaded, so each call is
    /// counted exactly once: from the journals or in memory.
    async fn totals(&self) -> Result<&Mutex<SpendingTotals>, StoreError> {
        self.totals
            .get_or_try_init(|| self.load_totals(&*self.store))
            .await
    }

    async fn load_totals(&self, store: &dyn Store) -> Result<Mutex<SpendingTotals>, StoreError> {
        let mut sums = SpendingTotals::default();
        let now = self.clock.now();
        for period in Period::ALL {
            for (tenant, costs) in store.spent(period.start(now)).await? {
                sums.all.add(period, now, costs);
                sums.tenants.entry(tenant).or_default().add(period, now, costs);
            }
        }
        Ok(Mutex::new(sums))
    }

    /// Returns the combined limits and the tenant's own.
    fn limits_for(&self, tenant: &TenantId) -> [PeriodLimits; 2] {
        let budgets = lock(&self.budgets);
        let own = budgets.tenants.get(tenant).copied();
        [budgets.all, own.unwrap_or_default()]
    }

    /// Lowers a call's cost to fit the remaining budgets, disregarding open reservations.
    fn fit_to_budgets(&self, sums: &Mutex<SpendingTotals>, tenant: &TenantId, worst: WorstCase) -> Amount {
        let [common, own] = self.limits_for(tenant);
        let now = self.clock.now();
        let mut sums = lock(sums);
        let SpendingTotals { all, tenants } = &mut *sums;
        let spending = &mut tenants.entry(tenant.clone()).or_default().spending;
        let within_common = worst
            .amount
            .fit(worst.floor, |of| all.spending.remaining(&common, now, of));
        within_common.fit(worst.floor, |of| spending.remaining(&own, now, of))
    }

    fn try_reserve<'a>(
        &self,
        sums: &Mutex<SpendingTotals>,
        tenant: &'a TenantId,
        most: Amount,
    ) -> Result<(), BudgetRejection<'a>> {
        let [common, own] = self.limits_for(tenant);
        let now = self.clock.now();
        let mut sums = lock(sums);
        let SpendingTotals { all, tenants } = &mut *sums;
        let all = &mut all.spending;
        let spending = &mut tenants.entry(tenant.clone()).or_default().spending;
        let of_all = all.shortage(&common, now, most).map(|shortage| (shortage, None));
        let of_own = spending.shortage(&own, now, most);
        if let Some(rejection) = of_all.max(of_own.map(|shortage| (shortage, Some(tenant)))) {
            return Err(rejection);
        }
        all.reserve(most);
        spending.reserve(most);
        Ok(())
    }
}

/// Budget reserved for one call. Dropping it unsettled releases the full amount.
pub struct BudgetReservation<'a> {
    budgets: &'a TenantBudgets,
    tenant: &'a TenantId,
    reserved: Amount,
    costs: ModelCosts,
}

impl BudgetReservation<'_> {
    pub const fn reserved(&self) -> Amount {
        self.reserved
    }

    /// Charges `cost` and releases the rest of the reservation. `at_bound` is the part of `cost` that is a worst-case
    /// estimate.
    pub fn settle(mut self, cost: Amount, at_bound: Amount) {
        self.costs = ModelCosts {
            known: cost.model_usage().minus(at_bound),
            unknown: at_bound,
        };
    }
}

impl Drop for BudgetReservation<'_> {
    fn drop(&mut self) {
        self.budgets.settle(self.tenant, self.reserved, self.costs);
    }
}

/// Returns a call's worst-case cost. Rejects a model without a price if a budget limits dollars, because it would count
/// as free.
fn checked_cost(
    model: &ModelName,
    worst: WorstCase,
    budgets: &[PeriodLimits],
) -> Result<Amount, Box<Blocker>> {
    let limits_dollars = |budget: &PeriodLimits| {
        Period::ALL
            .iter()
            .any(|period| period.limits(budget).usd.is_some())
    };
    if worst.priced || !budgets.iter().any(limits_dollars) {
        return Ok(worst.amount.model_usage());
    }
    Err(Box::new(other_blocker(format!(
        "{}: the tenant's budget has a dollar limit, but `{model}` has no price: add it to `models.prices`",
        codes::PRICE_UNKNOWN.id
    ))))
}

/// Builds the blocker for a call that does not fit a budget.
fn budget_blocker((shortage, whose): BudgetRejection<'_>, most: Amount) -> Blocker {
    let Shortage {
        cause,
        until,
        period,
        dimension,
        limit,
        spent,
    } = shortage;
    Blocker::Budget(Shortfall {
        whose: whose.cloned(),
        period,
        dimension,
        limit,
        cost: most.get(dimension),
        until: (cause != ShortageCause::Limit).then_some(until),
        spent: whose.map(|_| spent),
    })
}

/// Builds a blocker that pauses the job until a daemon resumes it.
fn other_blocker(words: String) -> Blocker {
    Blocker::Other(words)
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    // Poisoning is harmless, because no update can panic halfway.
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests;
