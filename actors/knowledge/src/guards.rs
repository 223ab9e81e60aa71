//! The guard desk: what the executor asks before a tool call runs.
//!
//! The knowledge writes the guards that are in force, the executor reads them; neither waits for the other, and a node
//! whose knowledge is away goes on with the guards that it has. What probes have shown is no fact and stays on this
//! node; the knowledge keeps it beside its facts, for a process that runs one job would never live to see the end of a
//! cool-down. Rejected: asking the knowledge's actor at each call, for then no tool runs while it is busy.
//!
//! Where guards may block, the desk hears how calls of bundles' tools end. A tool that gives no answer again and again is an
//! [outage](anthill_signals::choice::outage), which the knowledge fetches here and tells to the other nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::mem;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError, RwLock};

use anthill_contracts::digest::Digest;
use anthill_contracts::id::SignalId;
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::knowledge::signal::{GuardMode, Origin};
use anthill_contracts::ports::clock::Clock;
use anthill_contracts::ports::guards::{CallObserver, Guards, Ruling};
use anthill_contracts::ports::tool::{ToolCall, ToolContext, ToolOutput};
use anthill_signals::base::KnowledgeBase;
use anthill_signals::choice::guard::{Breaker, Breakers, GuardBook, GuardVerdict, GuardedCall};
use anthill_signals::choice::outage::{Outage, ToolHealth};

use crate::metrics;

/// Most tenants whose guards are held.
const TENANTS_MAX: usize = 1024;

/// Most breakers that outlive their process.
const BREAKERS_MAX: usize = 65_536;

/// Most outages that wait for the knowledge. One beyond is found again, for its tool still gives no answer.
const OUTAGES_MAX: usize = 256;

/// The guards of a node, shared by its executor and its knowledge.
pub struct GuardDesk {
    mode_max: GuardMode,
    clock: Arc<dyn Clock>,
    /// The wall clock when the monotonic one began, in milliseconds since 1970.
    epoch: u64,
    books: RwLock<BTreeMap<u128, Arc<GuardBook>>>,
    breakers: Mutex<BTreeMap<u128, Breakers>>,
    /// Tenants that have called tools: their books are wanted even where this node has learned nothing for them.
    callers: Mutex<BTreeSet<u128>>,
    /// The breakers as the knowledge has last heard of them, by tenant and guard.
    heard: Mutex<BTreeMap<(u128, SignalId), Breaker>>,
    /// Whether a breaker may have changed since.
    is_dirty: AtomicBool,
    /// How the last calls of bundles' tools have ended.
    health: Mutex<ToolHealth>,
    /// What the knowledge has not heard of yet, by tenant.
    outages: Mutex<BTreeSet<(u128, Outage)>>,
}

impl fmt::Debug for GuardDesk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("GuardDesk")
            .field("mode_max", &self.mode_max)
            .finish_non_exhaustive()
    }
}

/// A call that guards have let through. Dropped without a word, as by a tool that panics, it counts as failed.
struct Probe {
    desk: Arc<GuardDesk>,
    tenant: u128,
    signals: Vec<SignalId>,
    ok: bool,
    /// Whether it was answered, be it with a refusal.
    is_answered: bool,
}

impl Probe {
    /// The call has ended.
    fn end(mut self, output: &ToolOutput) {
        self.ok = output.ok;
        self.is_answered = !output.is_unknown;
    }
}

impl Drop for Probe {
    fn drop(&mut self) {
        self.desk.probed(self);
    }
}

/// A call of a bundle's tool, of which the desk is to hear how it ends.
struct Watch {
    desk: Arc<GuardDesk>,
    /// The tenant, and what the tool is pinned by.
    tool: (u128, Digest),
    name: String,
}

impl Watch {
    /// The call has ended. A refusal says nothing of its tool.
    fn end(self, output: &ToolOutput) {
        let now = self.desk.now();
        let mut health = self.desk.health.lock().unwrap_or_else(PoisonError::into_inner);
        if output.ok {
            health.answered(self.tool, now);
            return;
        }
        if !output.is_unknown || !health.lost(self.tool, now) {
            return;
        }
        drop(health);
        tracing::warn!(
            tool = self.name,
            "a tool is not responding; its calls are temporarily blocked"
        );
        let (tenant, address) = self.tool;
        let mut outages = self.desk.outages.lock().unwrap_or_else(PoisonError::into_inner);
        if outages.len() < OUTAGES_MAX {
            // Other nodes compare its hour with the time of day.
            let outage = Outage::found(self.name, address, self.desk.clock.now().0);
            outages.insert((tenant, outage));
        }
    }
}

impl Guards for GuardDesk {
    fn judge(self: Arc<Self>, context: &ToolContext, call: &ToolCall) -> (Ruling, Option<CallObserver>) {
        let own = context.own.tools.get(&call.tool);
        let watch = own
            .filter(|_| self.mode_max == GuardMode::Block)
            .map(|tool| Watch {
                desk: Arc::clone(&self),
                tool: (
                    Origin::tenant_number(&context.setting.tenant),
                    tool.address(&call.tool, &context.own.files),
                ),
                name: call.tool.clone(),
            });
        let tool = watch.as_ref().map(|watch| watch.tool);
        let observer = watch.map(|watch| Box::new(|output: &ToolOutput| watch.end(output)) as CallObserver);
        (self.rule(context, call, tool), observer)
    }
}

impl GuardDesk {
    /// A desk without guards; none of them will go further than `mode_max`.
    pub fn new(mode_max: GuardMode, clock: Arc<dyn Clock>) -> Self {
        let elapsed = u64::try_from(clock.mono().as_millis()).unwrap_or(u64::MAX);
        Self {
            mode_max,
            epoch: clock.now().0.saturating_sub(elapsed),
            clock,
            books: RwLock::default(),
            breakers: Mutex::default(),
            callers: Mutex::default(),
            heard: Mutex::default(),
            is_dirty: AtomicBool::new(false),
            health: Mutex::default(),
            outages: Mutex::default(),
        }
    }

    fn rule(
        self: &Arc<Self>,
        context: &ToolContext,
        call: &ToolCall,
        watched: Option<(u128, Digest)>,
    ) -> Ruling {
        let setting = &context.setting;
        let tenant = Origin::tenant_number(&setting.tenant);
        let Some(book) = self.book(tenant) else {
            let mut callers = self.callers.lock().unwrap_or_else(PoisonError::into_inner);
            if callers.len() < TENANTS_MAX {
                callers.insert(tenant);
            }
            return Ruling::Run;
        };
        let now = self.now();
        let health = self.health.lock().unwrap_or_else(PoisonError::into_inner);
        let works = watched.is_some_and(|tool| health.works(tool, now));
        drop(health);
        let call = GuardedCall {
            tool: &call.tool,
            args: &call.args,
            scope: setting.scope.as_ref(),
            state: &setting.state,
            address: watched.map(|(_, address)| address),
            works,
            chance: chance(context),
            now,
        };
        let mut breakers = self.breakers.lock().unwrap_or_else(PoisonError::into_inner);
        let verdict = book.verdict(&call, breakers.entry(tenant).or_default());
        drop(breakers);
        if matches!(verdict, GuardVerdict::Block { .. } | GuardVerdict::Probe { .. }) {
            self.is_dirty.store(true, Ordering::Release);
        }
        match verdict {
            GuardVerdict::Pass => Ruling::Run,
            GuardVerdict::Advise { .. } => {
                metrics::guarded_call("advised");
                Ruling::Run
            }
            GuardVerdict::Warn { signal, why } => {
                metrics::guarded_call("warned");
                let line = format!("warning: a call like this is known to be bad ({why}); guard {signal}");
                Ruling::RunWarned { line }
            }
            GuardVerdict::Block { signal, why } => {
                metrics::guarded_call("blocked");
                let reason = ReasonCode::KnownBad;
                let tool = call.tool;
                let text = format!(
                    "{reason}: this call of `{tool}` did not run, for it is known to be bad ({why}); guard {signal}"
                );
                Ruling::Blocked {
                    output: Box::new(ToolOutput::failure(text)),
                }
            }
            GuardVerdict::Probe { signals } => {
                metrics::guarded_call("probed");
                let probe = Probe {
                    desk: Arc::clone(self),
                    tenant,
                    signals,
                    ok: false,
                    is_answered: false,
                };
                Ruling::Probe(Box::new(|output| probe.end(output)))
            }
        }
    }

    /// A tenant's run is about to begin. True where its guards have to be laid out first: this node has learned nothing
    /// for it by itself, and what came from elsewhere must hold for the first call, too.
    pub fn expect(&self, tenant: u128) -> bool {
        if self.book(tenant).is_some() {
            return false;
        }
        let mut callers = self.callers.lock().unwrap_or_else(PoisonError::into_inner);
        if callers.len() < TENANTS_MAX {
            callers.insert(tenant);
        }
        callers.contains(&tenant)
    }

    /// Takes over what the knowledge says now.
    pub fn refresh(&self, base: &KnowledgeBase, now: u64) {
        let callers = self.callers.lock().unwrap_or_else(PoisonError::into_inner);
        let known = callers
            .iter()
            .copied()
            .chain(base.tenant_numbers())
            // A job that is resumed asks for nothing again, and calls tools all the same.
            .chain(base.replica().origins().map(|origin| origin.tenant));
        let tenants = first_tenants(known);
        drop(callers);
        for tenant in tenants {
            self.replace(tenant, base.guards(tenant, self.mode_max, now));
        }
    }

    /// Puts a tenant's guards in force. Guards that are there still keep what their probes have shown.
    pub fn replace(&self, tenant: u128, book: GuardBook) {
        let mut breakers = self.breakers.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(breakers) = breakers.get_mut(&tenant) {
            breakers.keep(&book);
            self.is_dirty.store(true, Ordering::Release);
        }
        drop(breakers);
        let mut books = self.books.write().unwrap_or_else(PoisonError::into_inner);
        books.insert(tenant, Arc::new(book));
    }

    /// The guards that are in force for a tenant.
    pub fn book(&self, tenant: u128) -> Option<Arc<GuardBook>> {
        let books = self.books.read().unwrap_or_else(PoisonError::into_inner);
        books.get(&tenant).cloned()
    }

    /// What the probes of a guard have shown; `None` where it has not blocked yet.
    pub fn breaker(&self, tenant: u128, signal: SignalId) -> Option<Breaker> {
        let breakers = self.breakers.lock().unwrap_or_else(PoisonError::into_inner);
        breakers.get(&tenant)?.get(signal).copied()
    }

    /// Takes over what an earlier process has kept; a breaker that has moved since keeps its own state. A probe that was
    /// under way died with its process.
    pub fn restore(&self, kept: impl IntoIterator<Item = ((u128, SignalId), Breaker)>) {
        let now = self.now();
        let mut heard = self.heard.lock().unwrap_or_else(PoisonError::into_inner);
        let mut breakers = self.breakers.lock().unwrap_or_else(PoisonError::into_inner);
        for ((tenant, signal), breaker) in kept.into_iter().take(BREAKERS_MAX) {
            heard.insert((tenant, signal), breaker);
            let of_tenant = breakers.entry(tenant).or_default();
            if of_tenant.get(signal).is_none() {
                *of_tenant.of(signal) = Breaker {
                    // A wall clock that was put back must not close a guard for longer than a cool-down.
                    blocked_since: breaker.blocked_since.map(|since| since.min(now)),
                    probing_since: None,
                    ..breaker
                };
            }
        }
        self.is_dirty.store(true, Ordering::Release);
    }

    /// The breakers that have changed since this was asked last; `None` for one whose guard is gone.
    pub fn changed(&self) -> Vec<((u128, SignalId), Option<Breaker>)> {
        if !self.is_dirty.swap(false, Ordering::AcqRel) {
            return Vec::new();
        }
        let mut heard = self.heard.lock().unwrap_or_else(PoisonError::into_inner);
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

    /// Tools that have been found to give no answer since this was asked last, by tenant.
    pub fn outages(&self) -> BTreeSet<(u128, Outage)> {
        mem::take(&mut *self.outages.lock().unwrap_or_else(PoisonError::into_inner))
    }

    fn probed(&self, probe: &Probe) {
        let now = self.now();
        let book = self.book(probe.tenant);
        let mut breakers = self.breakers.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(breakers) = breakers.get_mut(&probe.tenant) else {
            return;
        };
        // A tool that refuses a call has answered, and an outage says no more than that it does not.
        let is_outage = |signal: SignalId| {
            let mut entries = book.iter().flat_map(|book| book.entries());
            entries.any(|entry| entry.signal == signal && entry.outage.is_some())
        };
        for signal in &probe.signals {
            let breaker = breakers.of(*signal);
            let was_lifted = breaker.is_lifted();
            breaker.end_probe(probe.ok || (probe.is_answered && is_outage(*signal)), now);
            if breaker.is_lifted() != was_lifted {
                tracing::info!(%signal, lifted = breaker.is_lifted(), "probe results changed a guard");
            }
        }
        self.is_dirty.store(true, Ordering::Release);
    }

    /// Cool-downs are windows, so a jump of the wall clock must not end them; but they last longer than a process.
    fn now(&self) -> u64 {
        let elapsed = u64::try_from(self.clock.mono().as_millis()).unwrap_or(u64::MAX);
        self.epoch.saturating_add(elapsed)
    }
}

/// The first tenants that come up, as many as there is room for; one that comes up again takes none.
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

/// A number that depends on the call alone, so that a repeated call is judged alike.
pub fn chance(context: &ToolContext) -> u64 {
    let [first, second] = [0, 8].map(|from| {
        let mut word = [0; 8];
        word.copy_from_slice(&context.call_id.as_bytes()[from..from + 8]);
        u64::from_le_bytes(word)
    });
    first ^ second
}

#[cfg(test)]
mod tests;
