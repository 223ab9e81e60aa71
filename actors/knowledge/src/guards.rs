//! The guard registry, which the executor consults before each tool call.
//!
//! The knowledge actor publishes the active guards and the executor reads them. Neither waits for the other,
//! and if the actor is unavailable, the last published guards stay in effect. Querying the actor for each
//! call would block all tools while it is busy.
//!
//! Probe results are not facts and stay on this node. The actor persists the breakers alongside its facts,
//! because a process that runs a single job exits before a cool-down ends.
//!
//! If guards may block, the registry also observes the results of calls to bundle tools. A tool that repeatedly fails
//! to respond has an [outage](anthill_signals::choice::outage), which the actor collects from here and replicates to
//! other nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::mem;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError, RwLock};

use anthill_contracts::digest::Digest;
use anthill_contracts::id::SignalId;
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::knowledge::signal::{FactOrigin, GuardMode};
use anthill_contracts::ports::clock::Clock;
use anthill_contracts::ports::guards::{CallObserver, GuardDecision, Guards};
use anthill_contracts::ports::tool::{ToolCall, ToolContext, ToolOutput};
use anthill_signals::base::KnowledgeBase;
use anthill_signals::choice::guard::{Breaker, Breakers, GuardBook, GuardVerdict, GuardedCall};
use anthill_signals::choice::outage::{Outage, ToolHealth};

use crate::metrics;

/// Maximum number of tenants whose guards are loaded.
const TENANTS_MAX: usize = 1024;

const BREAKERS_MAX: usize = 65_536;

/// Maximum number of outages waiting for the knowledge actor. An outage beyond the limit is dropped, and is detected again
/// later because the tool still does not respond.
const OUTAGES_MAX: usize = 256;

/// The active guards of a node, shared by the executor and the knowledge actor.
pub struct GuardRegistry {
    mode_max: GuardMode,
    clock: Arc<dyn Clock>,
    /// The wall time at which the monotonic clock was zero, in Unix milliseconds.
    epoch: u64,
    books: RwLock<BTreeMap<u128, Arc<GuardBook>>>,
    breakers: Mutex<BTreeMap<u128, Breakers>>,
    /// Tenants that have called tools. They need guards even if this node has learned nothing for them.
    callers: Mutex<BTreeSet<u128>>,
    /// The breakers as last reported to the knowledge actor, by tenant and guard.
    reported: Mutex<BTreeMap<(u128, SignalId), Breaker>>,
    /// Whether a breaker may have changed since the last report.
    is_dirty: AtomicBool,
    /// The results of recent calls to bundle tools.
    health: Mutex<ToolHealth>,
    /// Outages that the knowledge actor has not collected yet, by tenant.
    outages: Mutex<BTreeSet<(u128, Outage)>>,
}

impl fmt::Debug for GuardRegistry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("GuardDesk")
            .field("mode_max", &self.mode_max)
            .finish_non_exhaustive()
    }
}

/// A call that guards let through as a probe. If it is dropped without a result, such as when the tool panics, it
/// counts as failed.
struct ProbeCall {
    registry: Arc<GuardRegistry>,
    tenant: u128,
    signals: Vec<SignalId>,
    ok: bool,
    /// Whether the tool responded, even with an error.
    is_answered: bool,
}

impl ProbeCall {
    /// Records the call's result.
    fn finish(mut self, output: &ToolOutput) {
        self.ok = output.ok;
        self.is_answered = !output.is_unknown;
    }
}

impl Drop for ProbeCall {
    fn drop(&mut self) {
        self.registry.record_probe(self);
    }
}

/// Observes a call to a bundle tool, to detect outages.
struct OutageObserver {
    registry: Arc<GuardRegistry>,
    /// The tenant, and the digest that identifies the tool's definition.
    tool: (u128, Digest),
    name: String,
}

impl OutageObserver {
    /// Records the call's result. An error response does not affect the tool's health.
    fn finish(self, output: &ToolOutput) {
        let now = self.registry.now();
        let mut health = self
            .registry
            .health
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        if output.ok {
            health.record_success(self.tool, now);
            return;
        }
        if !output.is_unknown || !health.record_unanswered(self.tool, now) {
            return;
        }
        drop(health);
        tracing::warn!(
            tool = self.name,
            "a tool is not responding; its calls are temporarily blocked"
        );
        let (tenant, address) = self.tool;
        let mut outages = self
            .registry
            .outages
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        if outages.len() < OUTAGES_MAX {
            // Use the wall clock, because other nodes compare the outage's hour with their own.
            let outage = Outage::new(self.name, address, self.registry.clock.now().0);
            outages.insert((tenant, outage));
        }
    }
}

impl Guards for GuardRegistry {
    fn judge(
        self: Arc<Self>,
        context: &ToolContext,
        call: &ToolCall,
    ) -> (GuardDecision, Option<CallObserver>) {
        let own = context.own.tools.get(&call.tool);
        let watch = own
            .filter(|_| self.mode_max == GuardMode::Block)
            .map(|tool| OutageObserver {
                registry: Arc::clone(&self),
                tool: (
                    FactOrigin::tenant_number(&context.setting.tenant),
                    tool.address(&call.tool, &context.own.files),
                ),
                name: call.tool.clone(),
            });
        let tool = watch.as_ref().map(|watch| watch.tool);
        let observer =
            watch.map(|watch| Box::new(|output: &ToolOutput| watch.finish(output)) as CallObserver);
        (self.evaluate(context, call, tool), observer)
    }
}

impl GuardRegistry {
    /// Creates an empty registry. No guard will be stricter than `mode_max`.
    pub fn new(mode_max: GuardMode, clock: Arc<dyn Clock>) -> Self {
        let elapsed = u64::try_from(clock.mono().as_millis()).unwrap_or(u64::MAX);
        Self {
            mode_max,
            epoch: clock.now().0.saturating_sub(elapsed),
            clock,
            books: RwLock::default(),
            breakers: Mutex::default(),
            callers: Mutex::default(),
            reported: Mutex::default(),
            is_dirty: AtomicBool::new(false),
            health: Mutex::default(),
            outages: Mutex::default(),
        }
    }

    fn evaluate(
        self: &Arc<Self>,
        context: &ToolContext,
        call: &ToolCall,
        watched: Option<(u128, Digest)>,
    ) -> GuardDecision {
        let setting = &context.setting;
        let tenant = FactOrigin::tenant_number(&setting.tenant);
        let Some(book) = self.guard_book(tenant) else {
            let mut callers = self.callers.lock().unwrap_or_else(PoisonError::into_inner);
            if callers.len() < TENANTS_MAX {
                callers.insert(tenant);
            }
            return GuardDecision::Run;
        };
        let now = self.now();
        let health = self.health.lock().unwrap_or_else(PoisonError::into_inner);
        let tool_is_healthy = watched.is_some_and(|tool| health.is_healthy(tool, now));
        drop(health);
        let call = GuardedCall {
            tool: &call.tool,
            args: &call.args,
            scope: setting.scope.as_ref(),
            state: &setting.state,
            address: watched.map(|(_, address)| address),
            tool_is_healthy,
            probe_sample: call_seed(context),
            now,
        };
        let mut breakers = self.breakers.lock().unwrap_or_else(PoisonError::into_inner);
        let verdict = book.decide(&call, breakers.entry(tenant).or_default());
        drop(breakers);
        if matches!(verdict, GuardVerdict::Block { .. } | GuardVerdict::Probe { .. }) {
            self.is_dirty.store(true, Ordering::Release);
        }
        match verdict {
            GuardVerdict::Pass => GuardDecision::Run,
            GuardVerdict::Advise { .. } => {
                metrics::record_guarded_call("advised");
                GuardDecision::Run
            }
            GuardVerdict::Warn { signal, why } => {
                metrics::record_guarded_call("warned");
                let line = format!("warning: a call like this is known to be bad ({why}); guard {signal}");
                GuardDecision::RunWarned { line }
            }
            GuardVerdict::Block { signal, why } => {
                metrics::record_guarded_call("blocked");
                let reason = ReasonCode::KnownBad;
                let tool = call.tool;
                let text = format!(
                    "{reason}: this call of `{tool}` did not run, for it is known to be bad ({why}); guard {signal}"
                );
                GuardDecision::Blocked {
                    output: Box::new(ToolOutput::failure(text)),
                }
            }
            GuardVerdict::Probe { signals } => {
                metrics::record_guarded_call("probed");
                let probe = ProbeCall {
                    registry: Arc::clone(self),
                    tenant,
                    signals,
                    ok: false,
                    is_answered: false,
                };
                GuardDecision::Probe(Box::new(|output| probe.finish(output)))
            }
        }
    }

    /// Registers a tenant whose agent is about to start. Returns `true` if the tenant's guards have not been published yet,
    /// in which case the caller must publish them now. This is needed because guards learned on other nodes apply from the
    /// first tool call, even if this node has learned nothing for the tenant.
    pub fn register_tenant(&self, tenant: u128) -> bool {
        if self.guard_book(tenant).is_some() {
            return false;
        }
        let mut callers = self.callers.lock().unwrap_or_else(PoisonError::into_inner);
        if callers.len() < TENANTS_MAX {
            callers.insert(tenant);
        }
        callers.contains(&tenant)
    }

    /// Rebuilds the guards of all known tenants from the knowledge base.
    pub fn refresh(&self, base: &KnowledgeBase, now: u64) {
        let callers = self.callers.lock().unwrap_or_else(PoisonError::into_inner);
        let known = callers
            .iter()
            .copied()
            .chain(base.tenant_numbers())
            // Include the tenants of stored facts, because a resumed job calls tools without another recall.
            .chain(base.replica().origins().map(|origin| origin.tenant));
        let tenants = first_tenants(known);
        drop(callers);
        for tenant in tenants {
            self.replace_guards(tenant, base.guards(tenant, self.mode_max, now));
        }
    }

    /// Replaces a tenant's guards. Guards that remain keep their breaker state.
    pub fn replace_guards(&self, tenant: u128, book: GuardBook) {
        let mut breakers = self.breakers.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(breakers) = breakers.get_mut(&tenant) {
            breakers.retain_guards_in(&book);
            self.is_dirty.store(true, Ordering::Release);
        }
        drop(breakers);
        let mut books = self.books.write().unwrap_or_else(PoisonError::into_inner);
        books.insert(tenant, Arc::new(book));
    }

    /// Returns a tenant's active guards.
    pub fn guard_book(&self, tenant: u128) -> Option<Arc<GuardBook>> {
        let books = self.books.read().unwrap_or_else(PoisonError::into_inner);
        books.get(&tenant).cloned()
    }

    /// Returns a guard's breaker, or `None` if the guard has not blocked a call yet.
    pub fn breaker(&self, tenant: u128, signal: SignalId) -> Option<Breaker> {
        let breakers = self.breakers.lock().unwrap_or_else(PoisonError::into_inner);
        breakers.get(&tenant)?.get(signal).copied()
    }

    /// Restores the breakers that an earlier process stored, without overwriting any that already exist. Probes that
    /// were in flight are discarded.
    pub fn restore_breakers(&self, kept: impl IntoIterator<Item = ((u128, SignalId), Breaker)>) {
        let now = self.now();
        let mut heard = self.reported.lock().unwrap_or_else(PoisonError::into_inner);
        let mut breakers = self.breakers.lock().unwrap_or_else(PoisonError::into_inner);
        for ((tenant, signal), breaker) in kept.into_iter().take(BREAKERS_MAX) {
            heard.insert((tenant, signal), breaker);
            let of_tenant = breakers.entry(tenant).or_default();
            if of_tenant.get(signal).is_none() {
                *of_tenant.get_or_insert(signal) = Breaker {
                    // If the wall clock was set back, the guard must still not block for longer than one cool-down.
                    blocked_since: breaker.blocked_since.map(|since| since.min(now)),
                    probing_since: None,
                    ..breaker
                };
            }
        }
        self.is_dirty.store(true, Ordering::Release);
    }

    /// Returns the breakers that changed since the last call, with `None` for a guard that was removed.
    pub fn take_changed_breakers(&self) -> Vec<((u128, SignalId), Option<Breaker>)> {
        if !self.is_dirty.swap(false, Ordering::AcqRel) {
            return Vec::new();
        }
        let mut heard = self.reported.lock().unwrap_or_else(PoisonError::into_inner);
        let breakers = self.breakers.lock().unwrap_or_else(PoisonError::into_inner);
        let now: BTreeMap<(u128, SignalId), Breaker> = breakers
            .iter()
            .flat_map(|(tenant, of_tenant)| {
                of_tenant
                    .iter()
                    .map(|(signal, breaker)| ((*tenant, signal), *breaker))
            })
            .take(BREAKERS_MAX)
            .collect();
        drop(breakers);
        let gone = heard.keys().filter(|key| !now.contains_key(key));
        let gone = gone.map(|key| (*key, None));
        let moved = now
            .iter()
            .filter(|(key, breaker)| heard.get(key) != Some(breaker));
        let moved = moved.map(|(key, breaker)| (*key, Some(*breaker)));
        let changed = gone.chain(moved).collect();
        *heard = now;
        changed
    }

    /// Returns the outages detected since the last call, by tenant.
    pub fn take_outages(&self) -> BTreeSet<(u128, Outage)> {
        mem::take(&mut *self.outages.lock().unwrap_or_else(PoisonError::into_inner))
    }

    fn record_probe(&self, probe: &ProbeCall) {
        let now = self.now();
        let book = self.guard_book(probe.tenant);
        let mut breakers = self.breakers.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(breakers) = breakers.get_mut(&probe.tenant) else {
            return;
        };
        // An outage only claims that the tool does not respond, so even an error response disproves it.
        let is_outage = |signal: SignalId| {
            let mut entries = book.iter().flat_map(|book| book.entries());
            entries.any(|entry| entry.signal == signal && entry.outage.is_some())
        };
        for signal in &probe.signals {
            let breaker = breakers.get_or_insert(*signal);
            let was_lifted = breaker.is_lifted();
            breaker.end_probe(probe.ok || (probe.is_answered && is_outage(*signal)), now);
            if breaker.is_lifted() != was_lifted {
                tracing::info!(%signal, lifted = breaker.is_lifted(), "probe results changed a guard");
            }
        }
        self.is_dirty.store(true, Ordering::Release);
    }

    /// Returns the current time in Unix milliseconds, measured with the monotonic clock. Guard cool-downs need this because
    /// they must ignore wall clock jumps and must also remain valid after a restart.
    fn now(&self) -> u64 {
        let elapsed = u64::try_from(self.clock.mono().as_millis()).unwrap_or(u64::MAX);
        self.epoch.saturating_add(elapsed)
    }
}

/// Returns the first [`TENANTS_MAX`] distinct tenants.
fn first_tenants(numbers: impl Iterator<Item = u128>) -> BTreeSet<u128> {
    let mut tenants = BTreeSet::new();
    for tenant in numbers {
        if tenants.len() >= TENANTS_MAX {
            break;
        }
        tenants.insert(tenant);
    }
    tenants
}

/// Returns a pseudo-random number derived from the call's id, so that a repeated call gets the same verdict.
pub fn call_seed(context: &ToolContext) -> u64 {
    let [first, second] = [0, 8].map(|from| {
        let mut word = [0; 8];
        word.copy_from_slice(&context.call_id.as_bytes()[from..from + 8]);
        u64::from_le_bytes(word)
    });
    first ^ second
}

#[cfg(test)]
mod tests;
