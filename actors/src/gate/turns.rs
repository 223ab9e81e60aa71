//! Concurrency slots. Agents, and calls of limited tools and providers, wait here until the [fair
//! queue](anthill_scheduling::turns) admits them.
//!
//! Agents share one queue, and each limited callee has its own. A call therefore never waits for an agent slot, which
//! its caller holds, and no deadlock is possible. The scheduler uses locks instead of an actor, because nearly every
//! agent can start immediately and a lock is cheaper than a message.
//!
//! A model request waits twice: in its model's queue, where only the head proceeds, and then for a provider slot. It
//! holds no provider slot while a rate limit or an outage delays it, and the model's queue provides the fairness
//! between tenants.
//!
//! The executor has two queues for the calls that it runs. A call enters them last, and waits for nothing else once it
//! has that slot.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock};
use std::time::Duration;

use anthill_contracts::id::{JobId, ModelName, TenantId};
use anthill_contracts::ports::clock::Clock;
use anthill_contracts::ports::operations::Scope;
use anthill_scheduling::turns::{Claim, Queue, QueueLimits, Share, Ticket};
pub use anthill_scheduling::turns::{Limit, Standing, TurnCounts};
use tokio::sync::oneshot;

use super::{Callee, Origin};
use crate::metrics;

/// The number of agent or bundle tool slots per spare slot. Both kinds may be held for hours, so spares exist for
/// tenants that hold none.
const PLACES_PER_SPARE: usize = 16;

/// Limits on concurrent agents and calls.
#[derive(Debug, Clone)]
pub struct TurnLimits {
    /// Maximum number of running agents.
    pub agents_max: usize,
    /// Maximum number of agents per bundle or role, and of calls per tool or provider.
    pub at_once: BTreeMap<Scope, usize>,
    /// Maximum number of concurrent executor calls of the node's tools.
    pub tools_max: usize,
    /// Maximum number of concurrent calls of bundle tools. They are limited separately because they may run for a long
    /// time and must not delay file reads.
    pub own_tools_max: usize,
    /// The tenants' shares. An unlisted tenant has weight 1 and no limit of its own.
    pub tenants: BTreeMap<TenantId, TenantTurns>,
}

/// A tenant's share of the slots.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TenantTurns {
    /// The tenant's relative weight when slots are contended.
    pub weight: u32,
    /// Maximum number of the tenant's running agents.
    pub agents_max: Option<usize>,
}

impl Default for TurnLimits {
    fn default() -> Self {
        Self {
            agents_max: usize::MAX,
            at_once: BTreeMap::new(),
            tools_max: 8,
            own_tools_max: 32,
            tenants: BTreeMap::new(),
        }
    }
}

impl TurnLimits {
    /// Returns the limits for the agent queue.
    fn of_agents(self) -> QueueLimits {
        let tenants = self.tenants.into_iter().map(|(name, turns)| {
            let share = Share {
                weight: turns.weight,
                places: turns.agents_max.unwrap_or(usize::MAX),
            };
            (name, share)
        });
        QueueLimits {
            places: self.agents_max,
            spare: self.agents_max / PLACES_PER_SPARE,
            scopes: self.at_once,
            tenants: tenants.collect(),
        }
    }

    /// Returns the limits for a call queue with this many slots.
    fn of_calls(&self, places: usize) -> QueueLimits {
        let tenants = self.tenants.iter().map(|(name, turns)| {
            let share = Share {
                weight: turns.weight,
                ..Share::default()
            };
            (name.clone(), share)
        });
        QueueLimits {
            places,
            spare: 0,
            scopes: BTreeMap::new(),
            tenants: tenants.collect(),
        }
    }
}

/// The per-model request queues. Each has one slot, held by the request that is sent next.
struct Lines {
    limits: QueueLimits,
    by_model: BTreeMap<ModelName, Arc<Places>>,
}

/// A job's wait in one slot queue.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TurnWait {
    pub of: Awaited,
    pub standing: Standing,
}

/// The kind of slot that a queue grants.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Awaited {
    /// An agent slot.
    Agent,
    /// A slot for this tool or provider.
    Callee(Scope),
    /// The head of this model's request queue.
    Model(ModelName),
    /// An executor slot for a tool call.
    Executor,
}

/// Schedules a node's agent and call slots fairly among tenants.
pub struct Turns {
    agents: Arc<Places>,
    /// The pools of the callees that have a limit.
    calls: RwLock<BTreeMap<Scope, Arc<Places>>>,
    lines: Mutex<Lines>,
    /// The executor's pool for the node's tools.
    pub(crate) tools: Arc<Places>,
    /// The executor's pool for bundle tools.
    pub(crate) own_tools: Arc<Places>,
    clock: Arc<dyn Clock>,
}

impl Turns {
    pub fn new(limits: TurnLimits, clock: Arc<dyn Clock>) -> Self {
        let places = |of| Arc::new(Places::new(of, Arc::clone(&clock)));
        let turns = Self {
            agents: places("agent"),
            calls: RwLock::default(),
            lines: Mutex::new(Lines {
                limits: QueueLimits::default(),
                by_model: BTreeMap::new(),
            }),
            tools: places("call"),
            own_tools: places("call"),
            clock,
        };
        turns.set_limits(limits);
        turns
    }

    /// Replaces the limits, which also apply to current waiters.
    pub fn set_limits(&self, limits: TurnLimits) {
        let mut calls = self.calls.write().unwrap_or_else(PoisonError::into_inner);
        calls.retain(|callee, places| {
            let is_limited = limits.at_once.contains_key(callee);
            if !is_limited {
                places.set_limits(limits.of_calls(usize::MAX));
            }
            is_limited
        });
        let is_callee = |scope: &Scope| matches!(scope, Scope::Tool(_) | Scope::Provider(_));
        for (callee, most) in limits.at_once.iter().filter(|(scope, _)| is_callee(scope)) {
            let known = calls.entry(callee.clone());
            let places = known.or_insert_with(|| Arc::new(Places::new("call", Arc::clone(&self.clock))));
            places.set_limits(limits.of_calls(*most));
        }
        let mut lines = self.lines();
        lines.limits = limits.of_calls(1);
        for line in lines.by_model.values() {
            line.set_limits(lines.limits.clone());
        }
        drop(lines);
        self.tools.set_limits(limits.of_calls(limits.tools_max));
        self.own_tools.set_limits(QueueLimits {
            spare: limits.own_tools_max / PLACES_PER_SPARE,
            ..limits.of_calls(limits.own_tools_max)
        });
        self.agents.set_limits(limits.of_agents());
    }

    /// Waits for an agent slot. Exceeds the limit instead if other agents are [waiting for budget](Origin::awaited)
    /// that this one has reserved.
    pub async fn agent(&self, origin: &Origin) -> Turn {
        let bundle = origin.bundle.clone().map(Scope::Bundle);
        let role = origin.role.clone().map(Scope::Role);
        let claim = claim(origin, bundle.into_iter().chain(role).collect());
        let Some(mut awaited) = origin.awaited.clone() else {
            return self.agents.turn(claim, origin.job_id).await;
        };
        tokio::select! {
            biased;
            turn = self.agents.turn(claim.clone(), origin.job_id) => turn,
            true = async { awaited.wait_for(|is_awaited| *is_awaited).await.is_ok() } => {
                self.agents.turn_at_once(claim)
            }
        }
    }

    /// Waits for a call slot. Returns immediately if `callee` has no limit.
    pub async fn call(&self, origin: &Origin, callee: Callee<'_>) -> Turn {
        match self.places_of(callee) {
            Some(places) => places.turn(claim(origin, Vec::new()), origin.job_id).await,
            None => Turn(None),
        }
    }

    /// Waits until a request with this priority is at the head of its model's queue.
    pub(super) async fn next(&self, origin: &Origin, priority: u8, model: &ModelName) -> Turn {
        let claim = Claim {
            priority,
            ..claim(origin, Vec::new())
        };
        self.line(model).turn(claim, origin.job_id).await
    }

    /// Waits for a slot at the model's provider.
    pub(super) async fn place(&self, origin: &Origin, model: &ModelName) -> (Turn, Option<Charge>) {
        let place = self.call(origin, Callee::Provider(model.provider())).await;
        // A model has a queue only if its requests wait in one.
        let line = self.lines().by_model.get(model).cloned();
        (place, line.map(|line| Charge::new(line, &origin.tenant)))
    }

    /// Whether agents are queued although none is running, which indicates a bug. First acquires and releases a slot,
    /// so that every eligible waiter starts.
    pub fn stand_still(&self) -> bool {
        let claim = Claim {
            tenant: TenantId::default(),
            scopes: Vec::new(),
            priority: 5,
        };
        drop(self.agents.turn_at_once(claim));
        self.agents.with(|queue, _| queue.stands_still())
    }

    /// Returns the numbers of the tenant's running and waiting agents.
    pub fn counts(&self, tenant: &TenantId) -> TurnCounts {
        self.agents.with(|queue, _| queue.counts(tenant))
    }

    /// Returns the job's position in each queue in which it is waiting.
    pub fn waits_of(&self, tenant: &TenantId, job_id: JobId) -> Vec<TurnWait> {
        let is_own = |waiter: &Waiter| waiter.job_id == job_id;
        let waits = self.queues().into_iter().filter_map(|(of, places)| {
            let standing = places.with(|queue, now| queue.standing(tenant, is_own, now))?;
            Some(TurnWait { of, standing })
        });
        waits.collect()
    }

    /// Returns each tenant's longest current wait caused only by a lack of agent slots. Omits tenants that are waiting
    /// because of another tenant.
    pub fn longest_waits(&self) -> BTreeMap<TenantId, Duration> {
        self.agents.with(|queue, now| queue.longest_waits(now))
    }

    /// Returns the clock that measures waits.
    pub(crate) const fn clock(&self) -> &Arc<dyn Clock> {
        &self.clock
    }

    /// Records the longest current waits for an agent slot and for a call slot in the metrics.
    pub fn tell_longest_waits(&self) {
        let queues = self.queues();
        for of in ["agent", "call"] {
            let alike = queues.iter().filter(|(_, places)| places.of == of);
            let waits = alike.map(|(_, places)| places.with(|queue, now| queue.longest_wait(now)));
            metrics::longest_wait(of, waits.max().unwrap_or_default());
        }
    }

    /// Returns all queues with their kinds.
    fn queues(&self) -> Vec<(Awaited, Arc<Places>)> {
        let mut queues = vec![
            (Awaited::Agent, Arc::clone(&self.agents)),
            (Awaited::Executor, Arc::clone(&self.tools)),
            (Awaited::Executor, Arc::clone(&self.own_tools)),
        ];
        let calls = self.calls.read().unwrap_or_else(PoisonError::into_inner);
        let of_callee = |(callee, places): (&Scope, &Arc<Places>)| {
            let of = Awaited::Callee(callee.clone());
            (of, Arc::clone(places))
        };
        queues.extend(calls.iter().map(of_callee));
        drop(calls);
        let of_model = |(model, line): (&ModelName, &Arc<Places>)| {
            let of = Awaited::Model(model.clone());
            (of, Arc::clone(line))
        };
        queues.extend(self.lines().by_model.iter().map(of_model));
        queues
    }

    /// Returns the tenant's scheduling weight.
    pub fn weight(&self, tenant: &TenantId) -> u32 {
        self.agents.with(|queue, _| queue.weight(tenant))
    }

    /// Returns the tenants that have running or waiting agents.
    pub fn tenants(&self) -> Vec<TenantId> {
        self.agents.with(|queue, _| queue.tenants().cloned().collect())
    }

    /// Returns the callee's pool, if it has a limit.
    fn places_of(&self, callee: Callee<'_>) -> Option<Arc<Places>> {
        let callee = match callee {
            Callee::Provider(name) => Scope::Provider(name.to_owned()),
            Callee::Tool(name) | Callee::Write(name) => Scope::Tool(name.to_owned()),
        };
        let calls = self.calls.read().unwrap_or_else(PoisonError::into_inner);
        calls.get(&callee).cloned()
    }

    /// Returns the model's queue, creating it if needed.
    fn line(&self, model: &ModelName) -> Arc<Places> {
        let mut lines = self.lines();
        if let Some(line) = lines.by_model.get(model) {
            return Arc::clone(line);
        }
        // Model names come from jobs, so drop unused queues to limit memory.
        lines.by_model.retain(|_, line| Arc::strong_count(line) > 1);
        let line = Arc::new(Places::new("call", Arc::clone(&self.clock)));
        line.set_limits(lines.limits.clone());
        lines.by_model.insert(model.clone(), Arc::clone(&line));
        line
    }

    fn lines(&self) -> MutexGuard<'_, Lines> {
        self.lines.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn claim(origin: &Origin, scopes: Vec<Scope>) -> Claim {
    Claim {
        tenant: origin.tenant.clone(),
        scopes,
        priority: origin.priority,
    }
}

/// An acquired slot. Dropping it releases the slot to the next waiter.
#[must_use = "it is over when it is dropped"]
pub struct Turn(Option<(Arc<Places>, Claim)>);

impl Drop for Turn {
    fn drop(&mut self) {
        if let Some((places, claim)) = self.0.take() {
            let begun = places.with(|queue, now| queue.end(&claim, now));
            places.tell(begun);
        }
    }
}

/// Charges the time for which a request holds a provider slot to its tenant in the model's queue. Counting requests
/// would be unfair, because one tenant's may take much longer than another's.
pub(super) struct Charge {
    line: Arc<Places>,
    tenant: TenantId,
}

impl Charge {
    fn new(line: Arc<Places>, tenant: &TenantId) -> Self {
        line.with(|queue, now| queue.charge(tenant, now));
        Self {
            line,
            tenant: tenant.clone(),
        }
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        let begun = self.line.with(|queue, now| queue.discharge(&self.tenant, now));
        self.line.tell(begun);
    }
}

/// A queued request for a slot.
pub(crate) struct Waiter {
    job_id: JobId,
    /// Delivers the permit once the slot is granted.
    told: oneshot::Sender<Turn>,
}

/// A pool of slots of one kind, with its wait queue.
pub(crate) struct Places {
    /// The pool's label in metrics.
    of: &'static str,
    queue: Mutex<Queue<Waiter>>,
    clock: Arc<dyn Clock>,
}

impl Places {
    /// Creates an unlimited pool.
    fn new(of: &'static str, clock: Arc<dyn Clock>) -> Self {
        Self {
            of,
            queue: Mutex::new(Queue::new(QueueLimits::default())),
            clock,
        }
    }

    /// Runs a closure on the locked queue. It must not drop a permit, because that takes the same lock.
    fn with<T>(&self, ask: impl FnOnce(&mut Queue<Waiter>, Duration) -> T) -> T {
        let mut queue = self.queue.lock().unwrap_or_else(PoisonError::into_inner);
        // Read the clock under the lock, so that the queue never sees time go backwards.
        let now = self.clock.mono();
        ask(&mut queue, now)
    }

    /// Takes a slot immediately, even if that exceeds the limit.
    fn turn_at_once(self: &Arc<Self>, claim: Claim) -> Turn {
        self.with(|queue, now| queue.take(&claim, now));
        Turn(Some((Arc::clone(self), claim)))
    }

    /// Waits for an executor slot. A tenant's calls are served in FIFO order.
    pub(crate) async fn turn_of(self: &Arc<Self>, tenant: TenantId, job_id: JobId) -> Turn {
        let claim = Claim {
            tenant,
            scopes: Vec::new(),
            priority: 1,
        };
        self.turn(claim, job_id).await
    }

    async fn turn(self: &Arc<Self>, claim: Claim, job_id: JobId) -> Turn {
        let waiting = self.with(|queue, now| {
            if queue.begin(&claim, now) {
                return None;
            }
            let (told, turn) = oneshot::channel();
            let ticket = queue.wait(claim.clone(), Waiter { job_id, told }, now);
            Some((ticket, turn, now))
        });
        let Some((ticket, turn, since)) = waiting else {
            return Turn(Some((Arc::clone(self), claim)));
        };
        let _waiting = Waiting::new(self, claim.tenant, ticket);
        let turn = turn.await.expect("the queue keeps a waiter until it is told");
        metrics::turn_came(self.of, self.clock.mono().saturating_sub(since));
        turn
    }

    fn set_limits(self: &Arc<Self>, limits: QueueLimits) {
        let begun = self.with(|queue, now| queue.set_limits(limits, now));
        self.tell(begun);
    }

    /// Sends permits to the waiters that the queue has admitted. If a waiter is gone, its permit is dropped, which
    /// releases the slot.
    fn tell(self: &Arc<Self>, begun: Vec<(Claim, Waiter)>) {
        for (claim, waiter) in begun {
            let _ = waiter.told.send(Turn(Some((Arc::clone(self), claim))));
        }
    }
}

/// Removes a waiter from its queue when dropped.
struct Waiting<'a> {
    places: &'a Places,
    tenant: TenantId,
    ticket: Ticket,
}

impl<'a> Waiting<'a> {
    fn new(places: &'a Places, tenant: TenantId, ticket: Ticket) -> Self {
        metrics::turns_awaited(places.of, 1.0);
        Self {
            places,
            tenant,
            ticket,
        }
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        metrics::turns_awaited(self.places.of, -1.0);
        self.places
            .with(|queue, now| queue.leave(&self.tenant, self.ticket, now));
    }
}

#[cfg(test)]
mod tests;
