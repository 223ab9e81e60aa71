//! Turns: agents, and calls of tools and providers that are limited, wait here until the [queue](anthill_scheduling::turns) lets
//! them begin.
//!
//! Agents have one queue, and each limited callee has one of its own. So a call never waits for the place of an agent, which
//! agents hold while they call, and no circle of them can wait for itself. The choice rejected was an actor that is asked for
//! turns: nearly every agent may begin at once, and taking a lock costs it less than a message.
//!
//! A request to a model waits twice: in the line of its model, whose first one alone goes on, and for a place at the provider.
//! So it holds no place while the model's rate or an outage keeps it waiting, and the line is where tenants take turns.
//!
//! The executor has two queues for the calls that it runs. A call comes to them last, and waits for nothing else once it has
//! its place.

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

/// For how many places of agents, and of tools of bundles, there is a spare one: both may be held for hours.
const PLACES_PER_SPARE: usize = 16;

/// How many agents and calls there may be at once.
#[derive(Debug, Clone)]
pub struct TurnLimits {
    /// Most agents.
    pub agents_max: usize,
    /// Most agents of a bundle or a role, and most calls of a tool or a provider.
    pub at_once: BTreeMap<Scope, usize>,
    /// Most calls of the node's tools that the executor runs at once.
    pub tools_max: usize,
    /// The same for tools of bundles, which may run for long and must not hold up those that read files.
    pub own_tools_max: usize,
    /// What tenants get; one that is not named here has the weight 1 and no limit of its own.
    pub tenants: BTreeMap<TenantId, TenantTurns>,
}

/// What a tenant gets of the turns.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TenantTurns {
    /// Its share where more want to begin than may.
    pub weight: u32,
    /// Most of its agents at once.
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
    /// Those of the agents.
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

    /// Those of the calls of one callee.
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

/// The lines of requests, each with one place: for the request that is the next to go out.
struct Lines {
    limits: QueueLimits,
    by_model: BTreeMap<ModelName, Arc<Places>>,
}

/// What waits for its turn on behalf of a job.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TurnWait {
    /// What it waits for.
    pub of: Awaited,
    /// How it stands.
    pub standing: Standing,
}

/// What something waits for until its turn comes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Awaited {
    /// The place of an agent.
    Agent,
    /// A place at this tool or provider.
    Callee(Scope),
    /// To be the next request to this model.
    Model(ModelName),
    /// The executor, which runs calls of tools.
    Executor,
}

/// Whose turn it is on a node.
pub struct Turns {
    agents: Arc<Places>,
    /// By callee, where its calls are limited.
    calls: RwLock<BTreeMap<Scope, Arc<Places>>>,
    lines: Mutex<Lines>,
    /// For calls of the node's tools that the executor runs.
    pub(crate) tools: Arc<Places>,
    /// The same for tools of bundles.
    pub(crate) own_tools: Arc<Places>,
    clock: Arc<dyn Clock>,
}

impl Turns {
    /// Turns within these limits.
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

    /// Goes by other limits from now on, also for what waits already.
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

    /// Waits until an agent may begin: until its turn has come, or others [wait for it](Origin::awaited).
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

    /// Waits until a call may begin. Where its callee is not limited, that is at once.
    pub async fn call(&self, origin: &Origin, callee: Callee<'_>) -> Turn {
        match self.places_of(callee) {
            Some(places) => places.turn(claim(origin, Vec::new()), origin.job_id).await,
            None => Turn(None),
        }
    }

    /// Waits until a request with this priority is the next one to go out to its model.
    pub(super) async fn next(&self, origin: &Origin, priority: u8, model: &ModelName) -> Turn {
        let claim = Claim {
            priority,
            ..claim(origin, Vec::new())
        };
        self.line(model).turn(claim, origin.job_id).await
    }

    /// Waits until the provider of a model has a place for a request.
    pub(super) async fn place(&self, origin: &Origin, model: &ModelName) -> (Turn, Option<Charge>) {
        let place = self.call(origin, Callee::Provider(model.provider())).await;
        // Only for models whose requests stand in line there is one.
        let line = self.lines().by_model.get(model).cloned();
        (place, line.map(|line| Charge::new(line, &origin.tenant)))
    }

    /// Takes a turn for an agent and gives it back, by which all begin that may. Answers whether agents wait all the same
    /// although none is at work.
    pub fn stand_still(&self) -> bool {
        let claim = Claim {
            tenant: TenantId::default(),
            scopes: Vec::new(),
            priority: 5,
        };
        drop(self.agents.turn_at_once(claim));
        self.agents.with(|queue, _| queue.stands_still())
    }

    /// How many agents of a tenant are at work, and how many wait.
    pub fn counts(&self, tenant: &TenantId) -> TurnCounts {
        self.agents.with(|queue, _| queue.counts(tenant))
    }

    /// What waits for its turn on behalf of a tenant's job.
    pub fn waits_of(&self, tenant: &TenantId, job_id: JobId) -> Vec<TurnWait> {
        let is_own = |waiter: &Waiter| waiter.job_id == job_id;
        let waits = self.queues().into_iter().filter_map(|(of, places)| {
            let standing = places.with(|queue, now| queue.standing(tenant, is_own, now))?;
            Some(TurnWait { of, standing })
        });
        waits.collect()
    }

    /// For how long tenants wait for nothing but places for agents, without those that wait because of another one.
    pub fn longest_waits(&self) -> BTreeMap<TenantId, Duration> {
        self.agents.with(|queue, now| queue.longest_waits(now))
    }

    /// The clock by which waits are measured.
    pub(crate) const fn clock(&self) -> &Arc<dyn Clock> {
        &self.clock
    }

    /// Tells as metrics for how long the agent and the call have waited that have waited longest for their turn.
    pub fn tell_longest_waits(&self) {
        let queues = self.queues();
        for of in ["agent", "call"] {
            let alike = queues.iter().filter(|(_, places)| places.of == of);
            let waits = alike.map(|(_, places)| places.with(|queue, now| queue.longest_wait(now)));
            metrics::longest_wait(of, waits.max().unwrap_or_default());
        }
    }

    /// Every queue, with what is awaited there.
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

    /// The weight of a tenant.
    pub fn weight(&self, tenant: &TenantId) -> u32 {
        self.agents.with(|queue, _| queue.weight(tenant))
    }

    /// The tenants that have agents at work or waiting.
    pub fn tenants(&self) -> Vec<TenantId> {
        self.agents.with(|queue, _| queue.tenants().cloned().collect())
    }

    /// The places for calls of a callee, where they are limited.
    fn places_of(&self, callee: Callee<'_>) -> Option<Arc<Places>> {
        let callee = match callee {
            Callee::Provider(name) => Scope::Provider(name.to_owned()),
            Callee::Tool(name) | Callee::Write(name) => Scope::Tool(name.to_owned()),
        };
        let calls = self.calls.read().unwrap_or_else(PoisonError::into_inner);
        calls.get(&callee).cloned()
    }

    /// The line of a model.
    fn line(&self, model: &ModelName) -> Arc<Places> {
        let mut lines = self.lines();
        if let Some(line) = lines.by_model.get(model) {
            return Arc::clone(line);
        }
        // Jobs bring the names of models, so those to which no request goes are forgotten.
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

/// A turn. The next one begins when this value is dropped.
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

/// The place of a request at its provider, as the line of its model counts it for the tenant: by the time for which it is held,
/// since of two tenants with as many requests one may have much longer ones.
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

/// What waits.
pub(crate) struct Waiter {
    /// For which job.
    job_id: JobId,
    /// How it is told that its turn has come.
    told: oneshot::Sender<Turn>,
}

/// Places of one kind, and what waits for them.
pub(crate) struct Places {
    /// What they are for, in metrics.
    of: &'static str,
    queue: Mutex<Queue<Waiter>>,
    clock: Arc<dyn Clock>,
}

impl Places {
    /// Places without a limit.
    fn new(of: &'static str, clock: Arc<dyn Clock>) -> Self {
        Self {
            of,
            queue: Mutex::new(Queue::new(QueueLimits::default())),
            clock,
        }
    }

    /// Asks the queue, or changes it. No turn may be dropped meanwhile: that asks it as well.
    fn with<T>(&self, ask: impl FnOnce(&mut Queue<Waiter>, Duration) -> T) -> T {
        let mut queue = self.queue.lock().unwrap_or_else(PoisonError::into_inner);
        // Read behind the lock, so that the queue sees no time that goes back.
        let now = self.clock.mono();
        ask(&mut queue, now)
    }

    /// A turn for what must not wait, whether or not a place is free.
    fn turn_at_once(self: &Arc<Self>, claim: Claim) -> Turn {
        self.with(|queue, now| queue.take(&claim, now));
        Turn(Some((Arc::clone(self), claim)))
    }

    /// Waits until the executor may run a call for a tenant. Of one tenant the first to come is the first to run.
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

    /// Hands out turns that the queue has granted. A waiter that has gone meanwhile gives its own back by dropping it.
    fn tell(self: &Arc<Self>, begun: Vec<(Claim, Waiter)>) {
        for (claim, waiter) in begun {
            let _ = waiter.told.send(Turn(Some((Arc::clone(self), claim))));
        }
    }
}

/// Something that waits. It leaves the queue when this value is dropped.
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
