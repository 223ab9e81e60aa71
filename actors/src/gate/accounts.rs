//! What tenants may spend: a model is called when its worst case fits into the budgets, and never else.
//!
//! The journals are the truth. What they tell of the current hour, day and month is read once, before any job goes on, and for
//! all tenants; from then on each call is counted here as it ends. So the sums survive any crash, and a budget that is set later
//! binds at once. To ask the store before each call was rejected: it does not know what calls under way will cost.
//!
//! A process that dies takes the ends of its calls with it. That they went out was journaled before, and their worst cases count as
//! spent. So do those of calls that are cut off while their provider has them.
//!
//! A call for which there is no room only because of what others may cost waits for their ends, since most of that comes back.
//!
//! In a cluster, calls are counted in [chunks](shared) of the budgets instead, and statements are read from the journals.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use anthill_contracts::codes;
use anthill_contracts::id::{ModelName, TenantId};
use anthill_contracts::job::budget::Amount;
use anthill_contracts::job::obstacle::{Obstacle, Shortfall};
use anthill_contracts::ports::clock::{Clock, Timestamp};
use anthill_contracts::ports::model::WorstCase;
use anthill_contracts::ports::operations::PeriodLimits;
use anthill_contracts::ports::store::{Costs, JobRow, Store, StoreError};
use anthill_scheduling::periods::{Cause, Period, Shortage, Spending};
use tokio::sync::{Notify, OnceCell};

use crate::metrics;
use shared::Chunks;
pub use shared::SharedStore;

mod shared;

/// What may be spent.
#[derive(Debug, Clone, Default)]
pub struct Budgets {
    /// By all tenants together.
    pub all: PeriodLimits,
    /// By each tenant; one that is not named is not limited.
    pub tenants: BTreeMap<TenantId, PeriodLimits>,
}

/// What a tenant has spent, and what it may spend.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Statement {
    /// What it has spent this hour.
    pub hour: Amount,
    /// What it has spent today.
    pub today: Amount,
    /// What it has spent this month, today included.
    pub month: Amount,
    /// The part of `today` that was booked at its upper bound.
    pub unknown: Amount,
    /// The part of `month` that was booked at its upper bound.
    pub month_unknown: Amount,
    /// What it may spend.
    pub budget: PeriodLimits,
}

impl Statement {
    fn of(account: &mut Account, budget: &PeriodLimits, now: Timestamp) -> Self {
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

/// The accounts of a node's tenants.
pub struct Accounts {
    store: Arc<dyn Store>,
    clock: Arc<dyn Clock>,
    budgets: Mutex<Budgets>,
    sums: OnceCell<Mutex<Sums>>,
    /// Told whenever there may be more room than before.
    freed: Notify,
    /// Set in a cluster, where it replaces `sums`.
    chunks: OnceLock<Chunks>,
}

/// What was spent, and what is set aside.
#[derive(Default)]
struct Sums {
    all: Account,
    tenants: BTreeMap<TenantId, Account>,
}

/// One of these sums.
#[derive(Default)]
struct Account {
    spending: Spending,
    /// The part of it that was booked at its upper bound.
    unknown: Spending,
}

impl Account {
    fn add(&mut self, period: Period, now: Timestamp, costs: Costs) {
        self.spending.add(period, now, costs.known.plus(costs.unknown));
        self.unknown.add(period, now, costs.unknown);
    }

    fn settle(&mut self, reserved: Amount, costs: Costs, now: Timestamp) {
        self.spending
            .settle(reserved, costs.known.plus(costs.unknown), now);
        self.unknown.settle(Amount::ZERO, costs.unknown, now);
    }
}

/// Why a call must not be made, and whose budget says so; `None` for that of all tenants.
type Refusal<'a> = (Shortage, Option<&'a TenantId>);

impl Accounts {
    /// Accounts with these budgets, over what the store tells of earlier calls.
    pub fn new(budgets: Budgets, store: Arc<dyn Store>, clock: Arc<dyn Clock>) -> Self {
        Self {
            store,
            clock,
            budgets: Mutex::new(budgets),
            sums: OnceCell::new(),
            freed: Notify::new(),
            chunks: OnceLock::new(),
        }
    }

    /// Shares the budgets with the other nodes of a cluster. Call this before [`Self::open`], and run [`Self::keep_chunks`].
    pub fn share(&self, store: SharedStore) {
        let budgets = lock(&self.budgets).clone();
        self.chunks
            .get_or_init(|| Chunks::new(store, budgets, Arc::clone(&self.clock)));
    }

    /// Draws and returns this node's chunks of shared budgets. It never ends.
    pub async fn keep_chunks(&self) {
        match self.chunks.get() {
            Some(chunks) => chunks.keep().await,
            None => std::future::pending().await,
        }
    }

    /// Reads what was spent before. From then on all is counted here, so no job may have gone on yet.
    pub async fn open(&self) -> Result<(), StoreError> {
        if self.chunks.get().is_none() {
            self.sums().await?;
        }
        Ok(())
    }

    /// Lets other budgets hold.
    pub fn set_budgets(&self, budgets: Budgets) {
        if let Some(chunks) = self.chunks.get() {
            chunks.set_budgets(budgets.clone());
        }
        *lock(&self.budgets) = budgets;
        self.freed.notify_waiters();
    }

    /// Sets aside what a call of this model costs a tenant at most. Waits where the rest of a budget is set aside for other
    /// calls, lowers the call's output limit to what is left, and refuses the call if its floor does not fit.
    pub async fn draw<'a>(
        &'a self,
        tenant: &'a TenantId,
        model: &ModelName,
        worst: WorstCase,
    ) -> Result<Draw<'a>, Box<Obstacle>> {
        let price = priced(model, worst, &self.budgets_of(tenant));
        let amount = price.inspect_err(|_| metrics::refused_action(tenant, "quota"))?;
        let worst = WorstCase { amount, ..worst };
        let reserved = if let Some(chunks) = self.chunks.get() {
            chunks.reserve(tenant, worst).await
        } else {
            let sums = self.sums().await;
            let sums =
                sums.map_err(|error| Box::new(held(format!("cannot read tenant spending: {error}"))))?;
            self.wait_for_room(sums, tenant, worst).await
        };
        let reserved = reserved.map_err(|(refusal, most)| {
            metrics::refused_action(tenant, "quota");
            Box::new(refused(refusal, most))
        })?;
        Ok(Draw {
            accounts: self,
            tenant,
            reserved,
            costs: Costs::default(),
        })
    }

    /// Whether a job has paused over a budget, and would only do so again: the limit is still the same, and the period is not
    /// over, or one of its calls never fits. Each try would cost the job agents.
    pub fn stop_again(&self, job: &JobRow) -> bool {
        let Some(Obstacle::Budget(met)) = job.obstacle.as_deref() else {
            return false;
        };
        let [common, own] = self.budgets_of(&job.tenant);
        let budget = if met.whose.is_some() { own } else { common };
        let is_same = met.period.limits(&budget).get(met.dimension) == Some(met.limit);
        is_same && met.until.is_none_or(|until| self.clock.now() < until)
    }

    /// Gives back what was set aside for a call, and books what it has cost.
    fn settle(&self, tenant: &TenantId, reserved: Amount, costs: Costs) {
        if let Some(chunks) = self.chunks.get() {
            return chunks.settle(tenant, reserved, costs.known.plus(costs.unknown));
        }
        // Without sums no call was made.
        let Some(sums) = self.sums.get() else { return };
        let now = self.clock.now();
        let mut sums = lock(sums);
        sums.all.settle(reserved, costs, now);
        if let Some(account) = sums.tenants.get_mut(tenant) {
            account.settle(reserved, costs, now);
        }
        drop(sums);
        self.freed.notify_waiters();
    }

    /// The tenants that have a budget or have spent something this month.
    pub async fn statements(&self) -> Result<BTreeMap<TenantId, Statement>, StoreError> {
        Ok(self.all_statements().await?.1)
    }

    /// Returns the spending and the budget of all tenants together.
    pub async fn common_statement(&self) -> Result<Statement, StoreError> {
        Ok(self.all_statements().await?.0)
    }

    /// Returns the common statement and those of the tenants. In a cluster they include calls in flight at their upper bounds.
    pub async fn all_statements(&self) -> Result<(Statement, BTreeMap<TenantId, Statement>), StoreError> {
        let sums = match self.chunks.get() {
            Some(chunks) => &self.read(&*chunks.store.journals).await?,
            None => self.sums().await?,
        };
        let budgets = lock(&self.budgets).clone();
        let now = self.clock.now();
        let mut found: BTreeMap<TenantId, Statement> = BTreeMap::new();
        for (tenant, budget) in budgets.tenants {
            found.entry(tenant).or_default().budget = budget;
        }
        let mut sums = lock(sums);
        for (tenant, account) in &mut sums.tenants {
            if !account.spending.spent(Period::Month, now).is_zero() {
                let statement = found.entry(tenant.clone()).or_default();
                *statement = Statement::of(account, &statement.budget, now);
            }
        }
        Ok((Statement::of(&mut sums.all, &budgets.all, now), found))
    }

    /// Whether any budget has a limit.
    pub fn has_budgets(&self) -> bool {
        let budgets = lock(&self.budgets);
        let mut all = budgets.tenants.values().chain([&budgets.all]);
        all.any(|budget| *budget != PeriodLimits::default())
    }

    /// Reserves a call, or returns its refusal and its lowered cost.
    async fn wait_for_room<'a>(
        &self,
        sums: &Mutex<Sums>,
        tenant: &'a TenantId,
        worst: WorstCase,
    ) -> Result<Amount, (Refusal<'a>, Amount)> {
        loop {
            // Before there is a look for room: what is given back after it is heard of.
            let freed = self.freed.notified();
            let most = self.fit(sums, tenant, worst);
            match self.reserve(sums, tenant, most) {
                Ok(()) => return Ok(most),
                Err((shortage, _)) if shortage.cause == Cause::Reserved => freed.await,
                Err(refusal) => return Err((refusal, most)),
            }
        }
    }

    /// The sums. Until they are read no call is made, so each is counted once: by the journals or here.
    async fn sums(&self) -> Result<&Mutex<Sums>, StoreError> {
        self.sums.get_or_try_init(|| self.read(&*self.store)).await
    }

    async fn read(&self, store: &dyn Store) -> Result<Mutex<Sums>, StoreError> {
        let mut sums = Sums::default();
        let now = self.clock.now();
        for period in Period::ALL {
            for (tenant, costs) in store.spent(period.start(now)).await? {
                sums.all.add(period, now, costs);
                sums.tenants.entry(tenant).or_default().add(period, now, costs);
            }
        }
        Ok(Mutex::new(sums))
    }

    /// What all tenants may spend together, and what this one may.
    fn budgets_of(&self, tenant: &TenantId) -> [PeriodLimits; 2] {
        let budgets = lock(&self.budgets);
        let own = budgets.tenants.get(tenant).copied();
        [budgets.all, own.unwrap_or_default()]
    }

    /// Lowers a call to what the budgets have left once all open reservations are given back.
    fn fit(&self, sums: &Mutex<Sums>, tenant: &TenantId, worst: WorstCase) -> Amount {
        let [common, own] = self.budgets_of(tenant);
        let now = self.clock.now();
        let mut sums = lock(sums);
        let Sums { all, tenants } = &mut *sums;
        let spending = &mut tenants.entry(tenant.clone()).or_default().spending;
        let within_common = worst
            .amount
            .fit(worst.floor, |of| all.spending.left(&common, now, of));
        within_common.fit(worst.floor, |of| spending.left(&own, now, of))
    }

    fn reserve<'a>(&self, sums: &Mutex<Sums>, tenant: &'a TenantId, most: Amount) -> Result<(), Refusal<'a>> {
        let [common, own] = self.budgets_of(tenant);
        let now = self.clock.now();
        let mut sums = lock(sums);
        let Sums { all, tenants } = &mut *sums;
        let all = &mut all.spending;
        let spending = &mut tenants.entry(tenant.clone()).or_default().spending;
        let of_all = all.shortage(&common, now, most).map(|shortage| (shortage, None));
        let of_own = spending.shortage(&own, now, most);
        if let Some(refusal) = of_all.max(of_own.map(|shortage| (shortage, Some(tenant)))) {
            return Err(refusal);
        }
        all.reserve(most);
        spending.reserve(most);
        Ok(())
    }
}

/// What is set aside for a call. Dropped without an answer, it is given back.
pub struct Draw<'a> {
    accounts: &'a Accounts,
    tenant: &'a TenantId,
    reserved: Amount,
    costs: Costs,
}

impl Draw<'_> {
    /// Returns the reserved amount.
    pub const fn reserved(&self) -> Amount {
        self.reserved
    }

    /// Books the call's cost, of which `at_bound` was not counted, and gives back the rest.
    pub fn settle(mut self, cost: Amount, at_bound: Amount) {
        self.costs = Costs {
            known: cost.of_models().minus(at_bound),
            unknown: at_bound,
        };
    }
}

impl Drop for Draw<'_> {
    fn drop(&mut self) {
        self.accounts.settle(self.tenant, self.reserved, self.costs);
    }
}

/// What a call may cost. A model without a price is refused where dollars are limited: it would count as free.
fn priced(model: &ModelName, worst: WorstCase, budgets: &[PeriodLimits]) -> Result<Amount, Box<Obstacle>> {
    let limits_dollars = |budget: &PeriodLimits| {
        Period::ALL
            .iter()
            .any(|period| period.limits(budget).usd.is_some())
    };
    if worst.priced || !budgets.iter().any(limits_dollars) {
        return Ok(worst.amount.of_models());
    }
    Err(Box::new(held(format!(
        "{}: the tenant's budget has a dollar limit, but `{model}` has no price: add it to `models.prices`",
        codes::PRICE_UNKNOWN.id
    ))))
}

/// What an agent is told whose call has no room in a budget.
fn refused((shortage, whose): Refusal<'_>, most: Amount) -> Obstacle {
    let Shortage {
        cause,
        until,
        period,
        dimension,
        limit,
        spent,
    } = shortage;
    Obstacle::Budget(Shortfall {
        whose: whose.cloned(),
        period,
        dimension,
        limit,
        cost: most.get(dimension),
        until: (cause != Cause::Limit).then_some(until),
        spent: whose.map(|_| spent),
    })
}

/// Pauses the job until a daemon goes on with it.
fn held(words: String) -> Obstacle {
    Obstacle::Other(words)
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    // Every change is made of steps that cannot panic.
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests;
