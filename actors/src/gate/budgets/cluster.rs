//! Cluster-wide budgets: this node's [chunks](anthill_scheduling::shared_budget), and the task that synchronizes them with the
//! account rows.
//!
//! Calls never query the store. A call that does not fit its chunk waits for that background task, so a
//! database outage delays calls but does not reject them.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anthill_contracts::id::{NodeId, TenantId};
use anthill_contracts::job::budget::Amount;
use anthill_contracts::ports::clock::{Clock, Timestamp};
use anthill_contracts::ports::cluster::{Coordinator, Poll};
use anthill_contracts::ports::control::{ControlRow, ControlSpace, ControlStore};
use anthill_contracts::ports::model::WorstCase;
use anthill_contracts::ports::operations::PeriodLimits;
use anthill_contracts::ports::store::{ModelCosts, Store, StoreError};
use anthill_scheduling::periods::{Period, Shortage};
use anthill_scheduling::shared_budget::{BudgetChunk, JournalTotals, ReserveError, SharedAccount};
use futures::{StreamExt as _, stream};
use tokio::sync::Notify;
use tokio::time::{self, MissedTickBehavior};
use tracing::warn;

use super::{Budgets, lock};

/// The interval at which unused chunks are returned and waiting calls are retried.
const TICK: Duration = Duration::from_millis(250);

/// The delay after an error other than an outage.
const FAILURE_WAIT: Duration = Duration::from_secs(1);

/// Maximum number of concurrent account exchanges.
const EXCHANGES_MAX: usize = 4;

/// The number of conflicts after which an exchange waits for the next tick.
const TRIES_MAX: usize = 8;

/// The name of the combined budget's row. It cannot collide, because it is not a valid tenant name.
const COMBINED_ROW: &str = "*";

/// The tenant that owns an account, or `None` for the combined account.
type AccountOwner = Option<TenantId>;

/// The store that a cluster's nodes share. Its handles should fail during an outage instead of waiting.
pub struct SharedStore {
    pub node_id: NodeId,
    /// Stores the account rows.
    pub control: Arc<dyn ControlStore>,
    /// Lists the live nodes.
    pub coordinator: Arc<dyn Coordinator>,
    /// The journals of all nodes.
    pub journals: Arc<dyn Store>,
}

/// This node's chunks of the shared budgets.
pub(super) struct Chunks {
    pub(super) store: SharedStore,
    clock: Arc<dyn Clock>,
    state: Mutex<ChunkTable>,
    /// Wakes the exchange task.
    changed: Notify,
    /// Wakes the waiting calls.
    freed: Notify,
}

struct ChunkTable {
    budgets: Budgets,
    chunks: BTreeMap<AccountOwner, BudgetChunk>,
}

/// A reservation in one chunk. Dropping it releases the amount, for example if the call is cancelled while it waits for
/// the other chunk.
struct ChunkReservation<'a> {
    chunks: &'a Chunks,
    owner: AccountOwner,
    amount: Amount,
}

impl Drop for ChunkReservation<'_> {
    fn drop(&mut self) {
        if !self.amount.is_zero() {
            self.chunks
                .settle_in(self.owner.clone(), self.amount, Amount::ZERO);
        }
    }
}

impl Chunks {
    pub(super) fn new(store: SharedStore, budgets: Budgets, clock: Arc<dyn Clock>) -> Self {
        let chunks = BTreeMap::new();
        Self {
            store,
            clock,
            state: Mutex::new(ChunkTable { budgets, chunks }),
            changed: Notify::new(),
            freed: Notify::new(),
        }
    }

    pub(super) fn set_budgets(&self, budgets: Budgets) {
        let mut state = lock(&self.state);
        for (whose, chunk) in &mut state.chunks {
            chunk.set_budget(limits_for(&budgets, whose.as_ref()));
        }
        state.budgets = budgets;
        drop(state);
        self.changed.notify_one();
        self.freed.notify_waiters();
    }

    /// Reserves a call in the tenant's chunk, then in the combined one. The fixed order prevents deadlock between
    /// nodes.
    pub(super) async fn reserve<'a>(
        &self,
        tenant: &'a TenantId,
        worst: WorstCase,
    ) -> Result<Amount, (super::BudgetRejection<'a>, Amount)> {
        let own = self.reserve_in(Some(tenant), worst).await;
        let amount = own.map_err(|(shortage, most)| ((shortage, Some(tenant)), most))?;
        let mut held = ChunkReservation {
            chunks: self,
            owner: Some(tenant.clone()),
            amount,
        };
        let common = self.reserve_in(None, WorstCase { amount, ..worst }).await;
        let most = common.map_err(|(shortage, most)| ((shortage, None), most))?;
        held.amount = amount.minus(most);
        Ok(most)
    }

    pub(super) fn settle(&self, tenant: &TenantId, reserved: Amount, cost: Amount) {
        self.settle_in(Some(tenant.clone()), reserved, cost);
        self.settle_in(None, reserved, cost);
    }

    /// Exchanges chunks as they become due, and sleeps while all are settled. Never completes.
    pub(super) async fn run(&self) {
        let mut ticks = time::interval(TICK);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let is_settled = lock(&self.state).chunks.values().all(BudgetChunk::is_synced);
            let due = tokio::select! {
                () = self.changed.notified() => self.due_accounts(|chunk| chunk.needs_sync_now()),
                _ = ticks.tick(), if !is_settled => self.due_accounts(BudgetChunk::tick),
            };
            if is_settled {
                ticks.reset();
            }
            let exchanges = stream::iter(due).for_each_concurrent(EXCHANGES_MAX, |whose| async move {
                match self.exchange(&whose).await {
                    Ok(()) => self.freed.notify_waiters(),
                    // The outage is logged once by the store.
                    Err(StoreError::Unavailable { .. }) => {}
                    Err(error) => {
                        warn!(%error, tenant = ?whose, "cannot draw from a budget, so its calls wait; retrying");
                        time::sleep(FAILURE_WAIT).await;
                    }
                }
            });
            exchanges.await;
        }
    }

    async fn reserve_in(
        &self,
        whose: Option<&TenantId>,
        worst: WorstCase,
    ) -> Result<Amount, (Shortage, Amount)> {
        loop {
            let freed = self.freed.notified();
            let (reserved, is_urgent) = self.with_chunk(whose.cloned(), |chunk, now| {
                (chunk.reserve(worst, now), chunk.needs_sync_now())
            });
            match reserved {
                Ok(most) => return Ok(most),
                Err(ReserveError::Rejected(shortage, most)) => return Err((shortage, most)),
                Err(ReserveError::Wait) if is_urgent => self.changed.notify_one(),
                Err(ReserveError::Wait) => {}
            }
            freed.await;
        }
    }

    fn settle_in(&self, whose: AccountOwner, reserved: Amount, cost: Amount) {
        self.with_chunk(whose, |chunk, now| chunk.settle(reserved, cost, now));
        self.freed.notify_waiters();
    }

    /// Runs `change` on a budget chunk. Wakes the exchange task if the chunk is then out of sync with its account row.
    fn with_chunk<T>(&self, whose: AccountOwner, change: impl FnOnce(&mut BudgetChunk, Timestamp) -> T) -> T {
        let mut state = lock(&self.state);
        let ChunkTable { budgets, chunks } = &mut *state;
        let chunk = chunks.entry(whose).or_insert_with_key(|whose| {
            BudgetChunk::new(self.store.node_id, limits_for(budgets, whose.as_ref()))
        });
        let was_settled = chunk.is_synced();
        let outcome = change(chunk, self.clock.now());
        if was_settled && !chunk.is_synced() {
            self.changed.notify_one();
        }
        outcome
    }

    fn due_accounts(&self, is_due: impl Fn(&mut BudgetChunk) -> bool) -> Vec<AccountOwner> {
        let mut state = lock(&self.state);
        let chunks = state.chunks.iter_mut();
        chunks
            .filter_map(|(whose, chunk)| is_due(chunk).then(|| whose.clone()))
            .collect()
    }

    async fn exchange(&self, whose: &AccountOwner) -> Result<(), StoreError> {
        let name = whose.as_ref().map_or(COMBINED_ROW, TenantId::as_str);
        let mut count: Option<JournalTotals> = None;
        for _ in 0..TRIES_MAX {
            let (version, account) = self.read_account(name).await?;
            let now = self.clock.now();
            let mut journals = None;
            if self.with_chunk(whose.clone(), |chunk, _| chunk.needs_journals(&account, now)) {
                journals = count.as_ref().and_then(|count| count.adjusted_for(&account, now));
                if journals.is_none() {
                    let account = account.clone();
                    let sums = self.journaled_spending(whose.as_ref(), now).await?;
                    journals = Some(sums);
                    count = Some(JournalTotals {
                        account,
                        at: now,
                        sums,
                    });
                }
            }
            let Some(account) =
                self.with_chunk(whose.clone(), |chunk, _| chunk.propose(account, journals, now))
            else {
                return Ok(());
            };
            let row = ControlRow {
                name: name.to_owned(),
                version,
                value: serde_json::to_vec(&account).expect("its keys are strings or numbers"),
            };
            if self.store.control.swap(ControlSpace::Accounts, row).await? {
                self.with_chunk(whose.clone(), |chunk, _| chunk.confirm());
                return Ok(());
            }
        }
        Ok(())
    }

    /// Reads an account row and returns its version and contents. Budget held by nodes that have left the cluster is settled.
    async fn read_account(&self, name: &str) -> Result<(u64, SharedAccount), StoreError> {
        let Some(row) = self
            .store
            .control
            .get(ControlSpace::Accounts, name.to_owned())
            .await?
        else {
            return Ok((0, SharedAccount::default()));
        };
        let mut account = serde_json::from_slice::<SharedAccount>(&row.value).unwrap_or_else(|error| {
            warn!(%error, name, "cannot read a budget account; rebuilding it from the journals");
            SharedAccount::default()
        });
        let node_id = self.store.node_id;
        let mut others = account.holders();
        others.retain(|holder| *holder != node_id);
        if !others.is_empty() {
            // List the nodes after reading the row. An earlier list could miss a node that has just joined.
            let live = self
                .store
                .coordinator
                .poll(Poll {
                    node_id,
                    renewal: None,
                })
                .await?
                .nodes;
            others.retain(|holder| live.iter().all(|node| node.node_id != *holder));
        }
        for departed in others {
            account.settle_departed(departed);
        }
        Ok((row.version, account))
    }

    /// Returns the spending since the start of each period, according to the journals.
    async fn journaled_spending(
        &self,
        whose: Option<&TenantId>,
        now: Timestamp,
    ) -> Result<[Amount; 3], StoreError> {
        let journals = &self.store.journals;
        let mut sums = [Amount::ZERO; 3];
        for (period, sum) in Period::ALL.into_iter().zip(&mut sums) {
            let since = period.start(now);
            let costs = match whose {
                Some(tenant) => journals.spent_by(tenant.clone(), since).await?,
                None => journals
                    .spent(since)
                    .await?
                    .into_values()
                    .fold(ModelCosts::default(), ModelCosts::plus),
            };
            *sum = costs.known.plus(costs.unknown);
        }
        Ok(sums)
    }
}

fn limits_for(budgets: &Budgets, whose: Option<&TenantId>) -> PeriodLimits {
    whose.map_or(budgets.all, |tenant| {
        budgets.tenants.get(tenant).copied().unwrap_or_default()
    })
}
