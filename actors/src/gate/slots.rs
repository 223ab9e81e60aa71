//! Concurrency slots. Agents, and calls of limited tools and providers, wait here until the [fair
//! queue](anthill_scheduling::fair_queue) admits them.
//!
//! Agents share one queue, and each limited callee has its own. A call therefore never waits for an agent slot, which
//! its caller holds, and no deadlock is possible. The scheduler uses locks instead of an actor, because nearly every
//! agent can start immediately and a lock is cheaper than a message.
//!
//! A model request waits twice: in its model's queue, where only the head proceeds, and then for a provider slot. It
//! holds no provider slot while a rate limit or an outage delays it, and the model's queue provides the fairness
//! between tenants.
//!
//! The executor has two queues, one for built-in tools and one for bundle tools. A call acquires its executor
//! slot last, and waits for no other slot while holding it.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock};
use std::time::Duration;

use anthill_contracts::id::{JobId, ModelName, TenantId};
use anthill_contracts::ports::clock::Clock;
use anthill_contracts::ports::operations::WorkScope;
pub use anthill_scheduling::fair_queue::{BlockingLimit, QueuePosition, SlotCounts};
use anthill_scheduling::fair_queue::{FairQueue, QueueLimits, QueueShare, SlotRequest, Ticket};
use tokio::sync::oneshot;

use super::{CallOrigin, Callee};
use crate::metrics;

/// The agent pool and the bundle tool pool get one spare slot for every this many regular slots. Spares are reserved for
/// tenants that hold no slot, because regular slots may be held for hours.
const SLOTS_PER_SPARE: usize = 16;

/// Limits on concurrent agents and calls.
#[derive(Debug, Clone)]
pub struct ConcurrencyLimits {
    /// Maximum number of running agents.
    pub agents_max: usize,
    /// Maximum number of agents per bundle or role, and of calls per tool or provider.
    pub per_scope: BTreeMap<WorkScope, usize>,
    /// Maximum number of concurrent executor calls of the node's tools.
    pub tools_max: usize,
    /// Maximum number of concurrent calls of bundle tools. They are limited separately because they may run for a long
    /// time and must not delay file reads.
    pub bundle_tools_max: usize,
    /// The tenants' shares. An unlisted tenant has weight 1 and no limit of its own.
    pub tenants: BTreeMap<TenantId, TenantSlotShare>,
}

/// A tenant's share of the slots.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TenantSlotShare {
    /// The tenant's relative weight when slots are contended.
    pub weight: u32,
    /// Maximum number of the tenant's running agents.
    pub agents_max: Option<usize>,
}

impl Default for ConcurrencyLimits {
    fn default() -> Self {
        Self {
            agents_max: usize::MAX,
            per_scope: BTreeMap::new(),
            tools_max: 8,
            bundle_tools_max: 32,
            tenants: BTreeMap::new(),
        }
    }
}

impl ConcurrencyLimits {
    fn into_agent_limits(self) -> QueueLimits {
        let tenants = self.tenants.into_iter().map(|(name, turns)| {
            let share = QueueShare {
                weight: turns.weight,
                slots_max: turns.agents_max.unwrap_or(usize::MAX),
            };
            (name, share)
        });
        QueueLimits {
            slots: self.agents_max,
            spare: self.agents_max / SLOTS_PER_SPARE,
            scopes: self.per_scope,
            tenants: tenants.collect(),
        }
    }

    /// Returns the limits for a call queue with this many slots.
    fn call_limits(&self, slots: usize) -> QueueLimits {
        let tenants = self.tenants.iter().map(|(name, turns)| {
            let share = QueueShare {
                weight: turns.weight,
                ..QueueShare::default()
            };
            (name.clone(), share)
        });
        QueueLimits {
            slots,
            spare: 0,
            scopes: BTreeMap::new(),
            tenants: tenants.collect(),
        }
    }
}

/// The per-model request queues. Each has one slot, held by the request that is sent next.
struct ModelQueues {
    limits: QueueLimits,
    by_model: BTreeMap<ModelName, Arc<SlotPool>>,
}

/// A job's wait in one slot queue.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SlotWait {
    pub target: SlotKind,
    pub position: QueuePosition,
}

/// The kind of slot that a queue grants.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SlotKind {
    /// An agent slot.
    Agent,
    /// A slot for this tool or provider.
    Callee(WorkScope),
    /// The head of this model's request queue.
    Model(ModelName),
    /// An executor slot for a tool call.
    Executor,
}

/// Schedules a node's agent and call slots fairly among tenants.
pub struct SlotScheduler {
    agents: Arc<SlotPool>,
    /// The pools of the callees that have a limit.
    calls: RwLock<BTreeMap<WorkScope, Arc<SlotPool>>>,
    model_queues: Mutex<ModelQueues>,
    /// The executor's pool for the node's tools.
    pub(crate) tools: Arc<SlotPool>,
    /// The executor's pool for bundle tools.
    pub(crate) bundle_tools: Arc<SlotPool>,
    clock: Arc<dyn Clock>,
}

impl SlotScheduler {
    pub fn new(limits: ConcurrencyLimits, clock: Arc<dyn Clock>) -> Self {
        let places = |of| Arc::new(SlotPool::new(of, Arc::clone(&clock)));
        let turns = Self {
            agents: places("agent"),
            calls: RwLock::default(),
            model_queues: Mutex::new(ModelQueues {
                limits: QueueLimits::default(),
                by_model: BTreeMap::new(),
            }),
            tools: places("call"),
            bundle_tools: places("call"),
            clock,
        };
        turns.set_limits(limits);
        turns
    }

    /// Replaces the limits, which also apply to current waiters.
    pub fn set_limits(&self, limits: ConcurrencyLimits) {
        let mut calls = self.calls.write().unwrap_or_else(PoisonError::into_inner);
        calls.retain(|callee, places| {
            let is_limited = limits.per_scope.contains_key(callee);
            if !is_limited {
                places.set_limits(limits.call_limits(usize::MAX));
            }
            is_limited
        });
        let is_callee = |scope: &WorkScope| matches!(scope, WorkScope::Tool(_) | WorkScope::Provider(_));
        for (callee, most) in limits.per_scope.iter().filter(|(scope, _)| is_callee(scope)) {
            let known = calls.entry(callee.clone());
            let places = known.or_insert_with(|| Arc::new(SlotPool::new("call", Arc::clone(&self.clock))));
            places.set_limits(limits.call_limits(*most));
        }
        let mut lines = self.model_queues();
        lines.limits = limits.call_limits(1);
        for line in lines.by_model.values() {
            line.set_limits(lines.limits.clone());
        }
        drop(lines);
        self.tools.set_limits(limits.call_limits(limits.tools_max));
        self.bundle_tools.set_limits(QueueLimits {
            spare: limits.bundle_tools_max / SLOTS_PER_SPARE,
            ..limits.call_limits(limits.bundle_tools_max)
        });
        self.agents.set_limits(limits.into_agent_limits());
    }

    /// Waits for an agent slot. If other agents are [waiting for budget](CallOrigin::has_budget_waiters) that
    /// this one has reserved, takes a slot immediately, even beyond the limit.
    pub async fn acquire_agent(&self, origin: &CallOrigin) -> SlotPermit {
        let bundle = origin.bundle.clone().map(WorkScope::Bundle);
        let role = origin.role.clone().map(WorkScope::Role);
        let claim = slot_request(origin, bundle.into_iter().chain(role).collect());
        let Some(mut awaited) = origin.has_budget_waiters.clone() else {
            return self.agents.acquire(claim, origin.job_id).await;
        };
        tokio::select! {
            biased;
            turn = self.agents.acquire(claim.clone(), origin.job_id) => turn,
            true = async { awaited.wait_for(|is_awaited| *is_awaited).await.is_ok() } => {
                self.agents.force_acquire(claim)
            }
        }
    }

    /// Waits for a call slot. Returns immediately if `callee` has no limit.
    pub async fn acquire_call(&self, origin: &CallOrigin, callee: Callee<'_>) -> SlotPermit {
        match self.pool_for(callee) {
            Some(places) => {
                places
                    .acquire(slot_request(origin, Vec::new()), origin.job_id)
                    .await
            }
            None => SlotPermit(None),
        }
    }

    /// Waits until a request with this priority is at the head of its model's queue.
    pub(super) async fn acquire_queue_head(
        &self,
        origin: &CallOrigin,
        priority: u8,
        model: &ModelName,
    ) -> SlotPermit {
        let claim = SlotRequest {
            priority,
            ..slot_request(origin, Vec::new())
        };
        self.model_queue(model).acquire(claim, origin.job_id).await
    }

    /// Waits for a slot at the model's provider.
    pub(super) async fn acquire_provider(
        &self,
        origin: &CallOrigin,
        model: &ModelName,
    ) -> (SlotPermit, Option<ProviderTimeCharge>) {
        let place = self
            .acquire_call(origin, Callee::Provider(model.provider()))
            .await;
        // Queues are created on demand. If the model has none, there is nowhere to charge the provider time.
        let line = self.model_queues().by_model.get(model).cloned();
        (
            place,
            line.map(|line| ProviderTimeCharge::new(line, &origin.tenant)),
        )
    }

    /// Whether agents are queued although none is running, which indicates a bug. First acquires and releases a slot,
    /// so that every eligible waiter starts.
    pub fn probe_stalled(&self) -> bool {
        let claim = SlotRequest {
            tenant: TenantId::default(),
            scopes: Vec::new(),
            priority: 5,
        };
        drop(self.agents.force_acquire(claim));
        self.agents.with_queue(|queue, _| queue.is_stuck())
    }

    /// Returns the numbers of the tenant's running and waiting agents.
    pub fn counts(&self, tenant: &TenantId) -> SlotCounts {
        self.agents.with_queue(|queue, _| queue.counts(tenant))
    }

    /// Returns the job's position in each queue in which it is waiting.
    pub fn job_waits(&self, tenant: &TenantId, job_id: JobId) -> Vec<SlotWait> {
        let is_own = |waiter: &Waiter| waiter.job_id == job_id;
        let waits = self.queues().into_iter().filter_map(|(target, places)| {
            let position = places.with_queue(|queue, now| queue.position(tenant, is_own, now))?;
            Some(SlotWait { target, position })
        });
        waits.collect()
    }

    /// Returns each tenant's longest current wait, counting only waits caused by a lack of agent slots. Omits tenants that
    /// wait because another tenant holds more than its share.
    pub fn longest_waits(&self) -> BTreeMap<TenantId, Duration> {
        self.agents.with_queue(|queue, now| queue.longest_waits(now))
    }

    /// Returns the clock that measures waits.
    pub(crate) const fn clock(&self) -> &Arc<dyn Clock> {
        &self.clock
    }

    /// Records the longest current waits for an agent slot and for a call slot in the metrics.
    pub fn record_longest_waits(&self) {
        let queues = self.queues();
        for of in ["agent", "call"] {
            let alike = queues.iter().filter(|(_, places)| places.label == of);
            let waits = alike.map(|(_, places)| places.with_queue(|queue, now| queue.longest_wait(now)));
            metrics::record_longest_wait(of, waits.max().unwrap_or_default());
        }
    }

    /// Returns all queues with their kinds.
    fn queues(&self) -> Vec<(SlotKind, Arc<SlotPool>)> {
        let mut queues = vec![
            (SlotKind::Agent, Arc::clone(&self.agents)),
            (SlotKind::Executor, Arc::clone(&self.tools)),
            (SlotKind::Executor, Arc::clone(&self.bundle_tools)),
        ];
        let calls = self.calls.read().unwrap_or_else(PoisonError::into_inner);
        let of_callee = |(callee, places): (&WorkScope, &Arc<SlotPool>)| {
            let of = SlotKind::Callee(callee.clone());
            (of, Arc::clone(places))
        };
        queues.extend(calls.iter().map(of_callee));
        drop(calls);
        let of_model = |(model, line): (&ModelName, &Arc<SlotPool>)| {
            let of = SlotKind::Model(model.clone());
            (of, Arc::clone(line))
        };
        queues.extend(self.model_queues().by_model.iter().map(of_model));
        queues
    }

    /// Returns the tenant's scheduling weight.
    pub fn weight(&self, tenant: &TenantId) -> u32 {
        self.agents.with_queue(|queue, _| queue.weight(tenant))
    }

    /// Returns the tenants that have running or waiting agents.
    pub fn tenants(&self) -> Vec<TenantId> {
        self.agents
            .with_queue(|queue, _| queue.tenants().cloned().collect())
    }

    /// Returns the callee's pool, if it has a limit.
    fn pool_for(&self, callee: Callee<'_>) -> Option<Arc<SlotPool>> {
        let callee = match callee {
            Callee::Provider(name) => WorkScope::Provider(name.to_owned()),
            Callee::Tool(name) | Callee::Write(name) => WorkScope::Tool(name.to_owned()),
        };
        let calls = self.calls.read().unwrap_or_else(PoisonError::into_inner);
        calls.get(&callee).cloned()
    }

    /// Returns the model's queue, creating it if needed.
    fn model_queue(&self, model: &ModelName) -> Arc<SlotPool> {
        let mut lines = self.model_queues();
        if let Some(line) = lines.by_model.get(model) {
            return Arc::clone(line);
        }
        // Model names come from jobs, so drop unused queues to limit memory.
        lines.by_model.retain(|_, line| Arc::strong_count(line) > 1);
        let line = Arc::new(SlotPool::new("call", Arc::clone(&self.clock)));
        line.set_limits(lines.limits.clone());
        lines.by_model.insert(model.clone(), Arc::clone(&line));
        line
    }

    fn model_queues(&self) -> MutexGuard<'_, ModelQueues> {
        self.model_queues.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn slot_request(origin: &CallOrigin, scopes: Vec<WorkScope>) -> SlotRequest {
    SlotRequest {
        tenant: origin.tenant.clone(),
        scopes,
        priority: origin.priority,
    }
}

/// An acquired slot. Dropping it releases the slot to the next waiter.
#[must_use = "it is over when it is dropped"]
pub struct SlotPermit(Option<(Arc<SlotPool>, SlotRequest)>);

impl Drop for SlotPermit {
    fn drop(&mut self) {
        if let Some((places, claim)) = self.0.take() {
            let started = places.with_queue(|queue, now| queue.release(&claim, now));
            places.grant(started);
        }
    }
}

/// Measures how long a request holds a provider slot, and charges that time to the request's tenant in the model's queue.
/// Counting requests instead would be unfair, because one tenant's requests may take much longer than another's.
pub(super) struct ProviderTimeCharge {
    model_queue: Arc<SlotPool>,
    tenant: TenantId,
}

impl ProviderTimeCharge {
    fn new(model_queue: Arc<SlotPool>, tenant: &TenantId) -> Self {
        model_queue.with_queue(|queue, now| queue.charge(tenant, now));
        Self {
            model_queue,
            tenant: tenant.clone(),
        }
    }
}

impl Drop for ProviderTimeCharge {
    fn drop(&mut self) {
        let started = self
            .model_queue
            .with_queue(|queue, now| queue.discharge(&self.tenant, now));
        self.model_queue.grant(started);
    }
}

/// A queued request for a slot.
pub(crate) struct Waiter {
    job_id: JobId,
    /// Delivers the permit once the slot is granted.
    permit_tx: oneshot::Sender<SlotPermit>,
}

/// A pool of slots of one kind, with its wait queue.
pub(crate) struct SlotPool {
    /// The pool's label in metrics.
    label: &'static str,
    queue: Mutex<FairQueue<Waiter>>,
    clock: Arc<dyn Clock>,
}

impl SlotPool {
    /// Creates an unlimited pool.
    fn new(label: &'static str, clock: Arc<dyn Clock>) -> Self {
        Self {
            label,
            queue: Mutex::new(FairQueue::new(QueueLimits::default())),
            clock,
        }
    }

    /// Runs a closure on the locked queue. It must not drop a permit, because that takes the same lock.
    fn with_queue<T>(&self, ask: impl FnOnce(&mut FairQueue<Waiter>, Duration) -> T) -> T {
        let mut queue = self.queue.lock().unwrap_or_else(PoisonError::into_inner);
        // Read the clock under the lock, so that the queue never sees time go backwards.
        let now = self.clock.mono();
        ask(&mut queue, now)
    }

    /// Takes a slot immediately, even if that exceeds the limit.
    fn force_acquire(self: &Arc<Self>, claim: SlotRequest) -> SlotPermit {
        self.with_queue(|queue, now| queue.force_acquire(&claim, now));
        SlotPermit(Some((Arc::clone(self), claim)))
    }

    /// Waits for an executor slot. A tenant's calls are served in FIFO order.
    pub(crate) async fn acquire_for_job(self: &Arc<Self>, tenant: TenantId, job_id: JobId) -> SlotPermit {
        let claim = SlotRequest {
            tenant,
            scopes: Vec::new(),
            priority: 1,
        };
        self.acquire(claim, job_id).await
    }

    async fn acquire(self: &Arc<Self>, claim: SlotRequest, job_id: JobId) -> SlotPermit {
        let waiting = self.with_queue(|queue, now| {
            if queue.try_acquire(&claim, now) {
                return None;
            }
            let (permit_tx, turn) = oneshot::channel();
            let ticket = queue.enqueue(claim.clone(), Waiter { job_id, permit_tx }, now);
            Some((ticket, turn, now))
        });
        let Some((ticket, turn, since)) = waiting else {
            return SlotPermit(Some((Arc::clone(self), claim)));
        };
        let _waiting = QueueEntryGuard::new(self, claim.tenant, ticket);
        let turn = turn.await.expect("the queue keeps a waiter until it is told");
        metrics::record_slot_wait(self.label, self.clock.mono().saturating_sub(since));
        turn
    }

    fn set_limits(self: &Arc<Self>, limits: QueueLimits) {
        let started = self.with_queue(|queue, now| queue.set_limits(limits, now));
        self.grant(started);
    }

    /// Sends permits to the waiters that the queue has admitted. If a waiter is gone, its permit is dropped, which
    /// releases the slot.
    fn grant(self: &Arc<Self>, started: Vec<(SlotRequest, Waiter)>) {
        for (claim, waiter) in started {
            let _ = waiter.permit_tx.send(SlotPermit(Some((Arc::clone(self), claim))));
        }
    }
}

/// Removes a waiter from its queue when dropped.
struct QueueEntryGuard<'a> {
    pool: &'a SlotPool,
    tenant: TenantId,
    ticket: Ticket,
}

impl<'a> QueueEntryGuard<'a> {
    fn new(pool: &'a SlotPool, tenant: TenantId, ticket: Ticket) -> Self {
        metrics::adjust_queue_length(pool.label, 1.0);
        Self { pool, tenant, ticket }
    }
}

impl Drop for QueueEntryGuard<'_> {
    fn drop(&mut self) {
        metrics::adjust_queue_length(self.pool.label, -1.0);
        self.pool
            .with_queue(|queue, now| queue.cancel(&self.tenant, self.ticket, now));
    }
}

#[cfg(test)]
mod tests;
