//! Three servers that receive writes, one per effect class. They inject faults, request daemon kills, and count the
//! writes that took effect.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anthill_contracts::ports::clock::{Clock as _, SystemClock};
use anthill_kit::model_server::{Call, ModelServer, Response};
use anthill_kit::wait::WAIT_MAX;
use serde_json::json;

/// The tools' timeout.
pub(super) const TIMEOUT: Duration = Duration::from_secs(2);

/// The settling time of the probeable tools.
pub(super) const SETTLE: Duration = Duration::from_secs(1);

/// Time until a late write becomes visible.
const LATE: Duration = Duration::from_millis(900);

/// Longest time that a write takes without a fault, in milliseconds.
const LATENCY_MS_MAX: u64 = 20;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Class {
    Keyed,
    Probeable,
    Irreversible,
}

impl Class {
    pub(super) const ALL: [Self; 3] = [Self::Keyed, Self::Probeable, Self::Irreversible];
}

/// Each task makes one write of each class.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct EffectId {
    pub(super) class: Class,
    pub(super) task: u64,
}

/// A fault of one write. "Before" and "after" refer to the moment at which it is applied.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Fault {
    DropBefore,
    DropAfter,
    ErrorBefore,
    ErrorAfter,
    HangBefore,
    HangAfter,
    /// Drops the connection, and applies the write within the settling time.
    Late,
    KillBefore,
    KillAfter,
    /// Kills the daemon as the response leaves.
    KillAnswered,
    /// Drops the connection, and kills the daemon during the first probe.
    KillProbing,
    /// Kills the daemon while the tool's program has started but not sent yet.
    KillStarting,
}

impl Fault {
    /// The faults without a kill. The first four take no time.
    pub(super) const NETWORK: [Self; 7] = [
        Self::DropBefore,
        Self::DropAfter,
        Self::ErrorBefore,
        Self::ErrorAfter,
        Self::HangBefore,
        Self::HangAfter,
        Self::Late,
    ];

    const fn applies(self) -> bool {
        !matches!(
            self,
            Self::DropBefore | Self::ErrorBefore | Self::HangBefore | Self::KillBefore
        )
    }
}

/// The server's record of one effect.
#[derive(Debug, Default)]
pub(super) struct Record {
    pub(super) requests: usize,
    pub(super) keys: BTreeSet<String>,
    pub(super) applied: usize,
    /// Whether a request got no response that reveals its outcome.
    pub(super) was_ambiguous: bool,
    visible_at: Duration,
}

#[derive(Debug)]
pub(super) struct State {
    pub(super) records: BTreeMap<EffectId, Record>,
    /// The faults that are still to be injected.
    pub(super) planned: BTreeMap<EffectId, Fault>,
    pub(super) injected: usize,
    pub(super) wants_kill: bool,
    kills: usize,
    random: fastrand::Rng,
}

/// The state that the three servers share.
#[derive(Debug)]
pub(super) struct Receivers {
    state: Mutex<State>,
    changed: Condvar,
    clock: SystemClock,
}

impl Receivers {
    pub(super) fn new(planned: BTreeMap<EffectId, Fault>, random: fastrand::Rng) -> Arc<Self> {
        let state = State {
            records: BTreeMap::new(),
            planned,
            injected: 0,
            wants_kill: false,
            kills: 0,
            random,
        };
        Arc::new(Self {
            state: Mutex::new(state),
            changed: Condvar::new(),
            clock: SystemClock::new(),
        })
    }

    /// Starts the server of a class. Its paths are `/write/TASK`, `/probe/TASK` and `/ready/TASK`.
    pub(super) fn serve(self: &Arc<Self>, class: Class) -> ModelServer {
        let receivers = Arc::clone(self);
        ModelServer::start(move |call| {
            let (action, task) = call.target().rsplit_once('/').expect("a path");
            let task = task.parse().expect("a task number");
            let id = EffectId { class, task };
            match action {
                "/write" => receivers.write(id, call),
                "/probe" => receivers.probe(id),
                _ => receivers.ready(id),
            }
        })
    }

    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits until a server asks for a kill, or the time is up. Returns whether one has asked.
    pub(super) fn awaits_kill(&self, time: Duration) -> bool {
        self.wait(self.state(), time, |state| state.wants_kill).wants_kill
    }

    /// Releases the requests that waited for a kill.
    pub(super) fn note_kill(&self) {
        let mut state = self.state();
        state.kills += 1;
        state.wants_kill = false;
        self.changed.notify_all();
    }

    fn write(&self, id: EffectId, call: &Call) -> Response {
        let mut state = self.state();
        let fault = state.next_fault(id);
        let latency = Duration::from_millis(state.random.u64(..=LATENCY_MS_MAX));
        let record = state.records.entry(id).or_default();
        record.requests += 1;
        let key = call.header("idempotency-key").unwrap_or_default();
        let is_known = !record.keys.insert(key.to_owned()) && record.applied > 0;
        if fault.is_none_or(Fault::applies) && !(id.class == Class::Keyed && is_known) {
            record.applied += 1;
            let delay = fault.filter(|fault| *fault == Fault::Late).map(|_| LATE);
            record.visible_at = self.clock.mono() + delay.unwrap_or_default();
        }
        record.was_ambiguous |= fault.is_some_and(|fault| fault != Fault::KillAnswered);
        self.changed.notify_all();

        let mut state = self.wait(state, latency, |_| false);
        let done = Response::json(200, &json!({ "found": true }));
        match fault {
            None => done,
            Some(Fault::ErrorBefore | Fault::ErrorAfter) => Response::status(503, "", ""),
            Some(Fault::HangBefore | Fault::HangAfter) => Response::raw("").then_pause(TIMEOUT + SETTLE),
            Some(Fault::KillBefore | Fault::KillAfter) => {
                self.kill(state);
                Response::raw("")
            }
            Some(Fault::KillAnswered) => {
                state.wants_kill = true;
                self.changed.notify_all();
                done
            }
            Some(_) => Response::raw(""),
        }
    }

    fn probe(&self, id: EffectId) -> Response {
        let mut state = self.state();
        if state.take(id, Fault::KillProbing) {
            self.kill(state);
            return Response::raw("");
        }
        let record = state.records.get(&id);
        let found = record.is_some_and(|record| record.applied > 0 && record.visible_at <= self.clock.mono());
        Response::json(200, &json!({ "found": found }))
    }

    /// Answers a program that is about to send. After a kill it answers only once the write is applied, so a program that
    /// outlived its daemon would repeat the write.
    fn ready(&self, id: EffectId) -> Response {
        let mut state = self.state();
        if state.take(id, Fault::KillStarting) {
            self.kill(state);
            let is_applied = |state: &State| state.records.get(&id).is_some_and(|record| record.applied > 0);
            drop(self.wait(self.state(), WAIT_MAX, is_applied));
        }
        Response::json(200, &json!({}))
    }

    /// Asks for a kill, and waits for it.
    fn kill(&self, mut state: MutexGuard<'_, State>) {
        let kills = state.kills;
        state.wants_kill = true;
        self.changed.notify_all();
        drop(self.wait(state, WAIT_MAX, |state| state.kills > kills));
    }

    fn wait<'a>(
        &self,
        state: MutexGuard<'a, State>,
        time: Duration,
        until: impl Fn(&State) -> bool,
    ) -> MutexGuard<'a, State> {
        let waited = self
            .changed
            .wait_timeout_while(state, time, |state| !until(state));
        waited.unwrap_or_else(PoisonError::into_inner).0
    }
}

impl State {
    /// Returns how often an effect was applied.
    pub(super) fn applied(&self, id: EffectId) -> usize {
        self.records.get(&id).map_or(0, |record| record.applied)
    }

    /// Returns the planned fault of a first request, and a random one for a quarter of the automatic resends.
    fn next_fault(&mut self, id: EffectId) -> Option<Fault> {
        let is_resend = self.records.contains_key(&id) && id.class != Class::Irreversible;
        let fault = match self.planned.get(&id) {
            Some(Fault::KillProbing) => return Some(Fault::DropAfter),
            Some(_) => self.planned.remove(&id),
            None if is_resend && self.random.u8(..4) == 0 => Some(Fault::NETWORK[self.random.usize(..4)]),
            None => None,
        };
        self.injected += usize::from(fault.is_some());
        fault
    }

    /// Removes this fault from the plan, and returns whether it was there.
    fn take(&mut self, id: EffectId, fault: Fault) -> bool {
        let is_planned = self.planned.get(&id) == Some(&fault);
        if is_planned {
            self.planned.remove(&id);
            self.injected += 1;
        }
        is_planned
    }
}
