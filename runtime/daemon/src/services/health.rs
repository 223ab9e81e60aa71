//! Liveness and readiness of the process, based on probes that perform real work.
//!
//! The daemon writes this state and the health thread reads it, so a health check does not depend on the runtime that
//! it reports on. A process without probes is judged only by the state that it reports itself.
//!
//! The scheduler counts as healthy as long as queued agents are only waiting for running ones. Its probe does not queue
//! for a slot, because that would be slow on any busy daemon.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anthill_actors::gate::turns::Turns;
use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::job::budget::Millis;
use anthill_contracts::ports::clock::Clock;
use anthill_contracts::ports::control::{ControlRow, ControlSpace, ControlStore};
use anthill_contracts::ports::operations::Health;
use anthill_contracts::ports::store::JobFilter;
use anthill_knowledge::KnowledgeHandle;
use anthill_otp::tasks::Tasks;
use anthill_postgres::Database;
use anthill_store::{Engine, SqliteStore};
use anthill_supervisors::node::Node;
use tokio::task::JoinSet;
use tokio::time::{self, MissedTickBehavior};
use tracing::warn;

use crate::metrics;
use crate::services::cluster::Cluster;

pub(crate) mod integrity;

/// The interval between heartbeats of the main loop.
const TICK_EVERY: Duration = Duration::from_secs(1);

/// Maximum time without a heartbeat before the process counts as stalled.
const TICK_AGE_MAX: Duration = Duration::from_secs(10);

/// The interval between probes of each component.
const PROBE_EVERY: Duration = Duration::from_secs(5);

/// Maximum time since a component's last successful probe before the daemon is not ready.
const PROBE_AGE_MAX: Duration = Duration::from_secs(30);

/// The name of the control row that the write probe updates.
const ROW: &str = "daemon";

/// A shared handle to the health state of this process.
#[derive(Clone)]
pub struct Vitals {
    clock: Arc<dyn Clock>,
    /// The start time of the process, on the monotonic clock.
    began: Duration,
    signs: Arc<Mutex<Signs>>,
}

/// The lifecycle phase that the process reports.
#[derive(Debug, Default)]
enum Phase {
    #[default]
    Starting,
    Open,
    /// The process responds, but cannot do its work for the given reason.
    Hindered(String),
    Stopping,
}

/// A readiness condition that its own task reports, and that takes effect immediately.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Concern {
    /// The store is not damaged.
    Store,
    /// The node can take part in its fleet, if it has one.
    Fleet,
}

/// The mutable health state. Times are from the monotonic clock.
#[derive(Default)]
struct Signs {
    phase: Phase,
    /// The running node, if any.
    node: Option<Node>,
    /// The node's membership and database, if it is part of a cluster.
    cluster: Option<(Cluster, Database)>,
    /// The time of the main loop's last heartbeat, or `None` if it is not monitored.
    ticked: Option<Duration>,
    probes: Vec<Probe>,
    /// The conditions that are not met, each with the reason.
    concerns: BTreeMap<Concern, String>,
    /// Problems with the host that do not affect readiness.
    warnings: Vec<String>,
}

/// The state of one component's periodic probe.
#[derive(Debug)]
struct Probe {
    part: Part,
    /// The time of the last success, or `None` if there has been none.
    worked: Option<Duration>,
    /// The error of the latest probe, if it failed.
    trouble: Option<String>,
}

/// The components that the probes exercise.
pub(crate) struct Probed {
    pub(crate) node: Node,
    pub(crate) store: Arc<dyn Engine>,
    /// The concrete store underlying `store`, or `None` in a cluster.
    pub(crate) local: Option<Arc<SqliteStore>>,
    /// The node's membership and database, if it is part of a cluster.
    pub(crate) cluster: Option<(Cluster, Database)>,
    pub(crate) control: Arc<dyn ControlStore>,
    /// The scheduler of agent slots.
    pub(crate) turns: Arc<Turns>,
}

impl Probed {
    async fn work(&self, part: Part, clock: &dyn Clock) -> Result<(), UserError> {
        match part {
            Part::Disk => {
                // The journal has its own writer thread, which can hang independently.
                self.store.writes().await?;
                write(&*self.control, clock).await
            }
            Part::Journal => read(&*self.store).await,
            Part::Projector => project(&*self.store).await,
            Part::Scheduler => schedule(&self.turns),
            Part::Knowledge => recall(self.node.knowledge()).await,
        }
    }
}

/// A component that the daemon cannot work without.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Part {
    /// Durable writes to disk.
    Disk,
    /// Reads of stored jobs.
    Journal,
    /// Updates of the read models.
    Projector,
    /// The scheduling of agents.
    Scheduler,
    /// Reads from the knowledge actor.
    Knowledge,
}

impl Part {
    const ALL: [Self; 5] = [
        Self::Disk,
        Self::Journal,
        Self::Projector,
        Self::Scheduler,
        Self::Knowledge,
    ];

    /// Returns the start of the failure message, to which the duration is appended.
    const fn omission(self) -> &'static str {
        match self {
            Self::Disk => "no durable write has succeeded",
            Self::Journal => "no journal read has succeeded",
            Self::Projector => "the job tables have not been updated",
            Self::Scheduler => "the scheduler has not started an agent",
            Self::Knowledge => "the knowledge service has not responded",
        }
    }
}

impl Signs {
    /// Returns a description of the stall if the main loop has stopped, in which case the process counts as dead.
    fn stall(&self, now: Duration) -> Option<String> {
        let age = now.saturating_sub(self.ticked?);
        (age > TICK_AGE_MAX).then(|| format!("the main loop has been stalled for {} s", age.as_secs()))
    }

    /// Returns the reason why the node cannot use its cluster's database, if there is one.
    fn outage(&self) -> Option<String> {
        let (cluster, database) = self.cluster.as_ref()?;
        if database.is_down() {
            return Some("the database is unavailable; the node continues when it is back".to_owned());
        }
        (!cluster.is_trusted()).then(|| "the node has not renewed its lease in the database".to_owned())
    }

    /// Returns all reasons why the process is not ready; empty if it is ready.
    fn hindrances(&self, now: Duration) -> Vec<String> {
        let told = match &self.phase {
            Phase::Starting => return vec!["the daemon is starting".to_owned()],
            Phase::Stopping => return vec!["the daemon is stopping".to_owned()],
            Phase::Hindered(why) => Some(why.clone()),
            Phase::Open => None,
        };
        let probes = self.probes.iter().filter_map(|probe| probe.hindrance(now));
        let concerns = self
            .concerns
            .values()
            .filter(|why| Some(*why) != told.as_ref())
            .cloned();
        told.iter()
            .cloned()
            .chain(concerns)
            .chain(self.outage())
            .chain(self.stall(now))
            .chain(probes)
            .collect()
    }
}

impl Probe {
    fn hindrance(&self, now: Duration) -> Option<String> {
        let omission = self.part.omission();
        let since = match self.worked.map(|worked| now.saturating_sub(worked)) {
            Some(age) if age <= PROBE_AGE_MAX => return None,
            Some(age) => format!("for {} s", age.as_secs()),
            None => "yet".to_owned(),
        };
        let trouble = self
            .trouble
            .as_ref()
            .map_or_else(String::new, |trouble| format!(": {trouble}"));
        Some(format!("{omission} {since}{trouble}"))
    }
}

impl Vitals {
    /// Creates the health state of a process that is starting.
    pub fn new(clock: Arc<dyn Clock>) -> Self {
        Self {
            began: clock.mono(),
            clock,
            signs: Arc::default(),
        }
    }

    /// Records that startup or recovery has finished.
    pub fn opened(&self) {
        self.signs().phase = Phase::Open;
    }

    /// Marks the process as not ready for the reason `why`, until [`Self::opened`] is called.
    pub(crate) fn hindered(&self, why: String) {
        self.signs().phase = Phase::Hindered(why);
    }

    /// Records why a condition is not met, or clears it. Any caller may read the reason, so it must not contain paths
    /// or job IDs.
    pub(crate) fn report(&self, concern: Concern, hindrance: Option<String>) {
        let concerns = &mut self.signs().concerns;
        match hindrance {
            Some(why) => concerns.insert(concern, why),
            None => concerns.remove(&concern),
        };
    }

    /// Records the host problems that were found at startup.
    pub(crate) fn warn_of(&self, warnings: Vec<String>) {
        self.signs().warnings = warnings;
    }

    /// Returns the host problems, each with its remedy.
    pub(crate) fn warnings(&self) -> Vec<String> {
        self.signs().warnings.clone()
    }

    /// Records that the process is stopping and accepts no new work.
    pub fn draining(&self) {
        self.signs().phase = Phase::Stopping;
    }

    /// Starts the heartbeat on the current runtime, which is the main loop. It stops when the returned set is dropped.
    pub(crate) fn watch(&self) -> JoinSet<()> {
        let mut watching = JoinSet::new();
        watching.spawn(self.clone().tick());
        watching
    }

    /// Adds a probe task for each of a node's components, and discards the probe state of any earlier node.
    pub(crate) fn probe(&self, probed: Probed, mut tasks: Tasks) -> Tasks {
        // In a cluster the lease shows that the database can be read and written.
        let parts = match probed.local {
            Some(_) => &Part::ALL[..],
            None => &[Part::Scheduler, Part::Knowledge],
        };
        self.begin(parts);
        self.signs().node = Some(probed.node.clone());
        self.signs().cluster.clone_from(&probed.cluster);
        self.report(
            Concern::Fleet,
            Some("the fleet credentials are being checked".to_owned()),
        );
        if let Some(local) = probed.local.clone() {
            let checking = "the store is being checked for damage".to_owned();
            self.report(Concern::Store, Some(checking));
            tasks = tasks.with("integrity", (self.clone(), local), |(vitals, store)| {
                integrity::watch(vitals, store)
            });
        }
        let probed = Arc::new(probed);
        for &part in parts {
            let with = (self.clone(), Arc::clone(&probed));
            tasks = tasks.with(
                &format!("probe of {part:?}"),
                with,
                move |(vitals, probed)| async move {
                    let clock = Arc::clone(&vitals.clock);
                    vitals.ask(part, || probed.work(part, &*clock)).await;
                },
            );
        }
        tasks
    }

    /// Returns the health report for operators.
    pub(crate) fn health(&self) -> Health {
        let node = self.signs().node.clone();
        let up = self.clock.mono().saturating_sub(self.began);
        Health {
            hindrances: self.hindrances(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            up_ms: Millis::from(up).0,
            jobs: node.map_or(0, |node| node.leads() as u64),
            warnings: Vec::new(),
            identity_providers: Vec::new(),
        }
    }

    /// Returns a description of the stall if the main loop has stopped, in which case the process counts as dead.
    pub(crate) fn stall(&self) -> Option<String> {
        self.signs().stall(self.clock.mono())
    }

    /// Returns the time since the main loop's last heartbeat, or zero if it is not monitored.
    pub(crate) fn loop_age(&self) -> Duration {
        let now = self.clock.mono();
        self.signs()
            .ticked
            .map_or(Duration::ZERO, |ticked| now.saturating_sub(ticked))
    }

    /// Returns all reasons why the process is not ready; empty if it is ready.
    pub(crate) fn hindrances(&self) -> Vec<String> {
        self.signs().hindrances(self.clock.mono())
    }

    fn signs(&self) -> MutexGuard<'_, Signs> {
        self.signs.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Starts monitoring the main loop and `parts`, resetting their probe state.
    fn begin(&self, parts: &[Part]) {
        let now = self.clock.mono();
        let mut signs = self.signs();
        signs.ticked = Some(now);
        let probe = |part: &Part| Probe {
            part: *part,
            worked: None,
            trouble: None,
        };
        signs.probes = parts.iter().map(probe).collect();
    }

    /// Records a heartbeat of the main loop at every tick.
    async fn tick(self) {
        let mut ticks = every(TICK_EVERY);
        loop {
            ticks.tick().await;
            metrics::count_tasks();
            let now = self.clock.mono();
            self.signs().ticked = Some(now);
        }
    }

    /// Probes a component periodically.
    async fn ask<A>(self, part: Part, work: impl Fn() -> A + Send)
    where
        A: Future<Output = Result<(), UserError>> + Send,
    {
        let mut rounds = every(PROBE_EVERY);
        loop {
            rounds.tick().await;
            let working = work();
            let outcome = working.await;
            let error = outcome.as_ref().err();
            // Redact the error, because tenants and the health endpoint can see it.
            let trouble = error.map(|error| error.clone().for_callers().to_string());
            let is_news = self.note(part, trouble);
            if let Some(error) = error.filter(|_| is_news) {
                warn!(?part, %error, "a health probe failed");
            }
        }
    }

    /// Records a probe's result, and returns whether it differs from the previous one. Logging is left to the caller,
    /// because a blocked log reader would otherwise block health checks on the lock.
    fn note(&self, part: Part, trouble: Option<String>) -> bool {
        let now = self.clock.mono();
        let mut signs = self.signs();
        let Some(probe) = signs.probes.iter_mut().find(|probe| probe.part == part) else {
            return false;
        };
        if trouble.is_none() {
            probe.worked = Some(now);
        }
        let is_news = probe.trouble != trouble;
        probe.trouble = trouble;
        is_news
    }
}

/// Returns an interval that does not catch up on missed ticks.
fn every(period: Duration) -> time::Interval {
    let mut rounds = time::interval(period);
    rounds.set_missed_tick_behavior(MissedTickBehavior::Delay);
    rounds
}

/// Writes a control row, the same way that keys and submissions are written.
async fn write(control: &dyn ControlStore, clock: &dyn Clock) -> Result<(), UserError> {
    let known = control.get(ControlSpace::Probes, ROW.to_owned()).await?;
    let row = ControlRow {
        name: ROW.to_owned(),
        version: known.map_or(0, |row| row.version),
        value: clock.now().0.to_be_bytes().to_vec(),
    };
    if control.swap(ControlSpace::Probes, row).await? {
        return Ok(());
    }
    let message = "another process is writing to this daemon's data";
    Err(UserError::new(&codes::DATA_IN_USE, message))
}

/// Waits for the read models to be brought up to date.
async fn project(store: &dyn Engine) -> Result<(), UserError> {
    if store.projects().await {
        return Ok(());
    }
    if let Some(failure) = store.failure() {
        // The read models stop with the store. Report its failure instead of advising a restart, which could lose the
        // jobs.
        return Err(failure.into());
    }
    let message = "listing jobs is slow and disk quotas are out of date: check the disk and the log, and restart the daemon if it does not recover";
    Err(UserError::new(&codes::DEFECT, message))
}

/// Fails if agents are queued although none is running.
fn schedule(turns: &Turns) -> Result<(), UserError> {
    if !turns.stand_still() {
        return Ok(());
    }
    let message = "agents are queued, but none is running: restart the daemon";
    Err(UserError::new(&codes::DEFECT, message))
}

/// Reads one row of the job tables.
async fn read(store: &dyn Engine) -> Result<(), UserError> {
    let newest = JobFilter {
        rows_max: 1,
        ..JobFilter::default()
    };
    Ok(store.jobs(newest).await.map(drop)?)
}

/// Reads one receipt through the knowledge actor.
async fn recall(knowledge: &KnowledgeHandle) -> Result<(), UserError> {
    Ok(knowledge.open_receipts(1).await.map(drop)?)
}

#[cfg(test)]
mod tests;
