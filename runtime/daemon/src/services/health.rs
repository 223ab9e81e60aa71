//! Liveness and readiness of the process, based on probes that perform real work.
//!
//! The daemon writes the health state and a separate thread reads it, so a health check does not depend on the tokio runtime
//! that it reports on. A process without probes is judged only by the state that it reports itself.
//!
//! The scheduler counts as healthy unless agents are queued while none is running. Its probe does not queue for a slot,
//! because that would be slow on any busy daemon.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use crate::database::Database;
use anthill_actors::gate::slots::SlotScheduler;
use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::job::budget::Millis;
use anthill_contracts::ports::clock::Clock;
use anthill_contracts::ports::control::{ControlRow, ControlSpace, ControlStore};
use anthill_contracts::ports::operations::DaemonHealth;
use anthill_contracts::ports::store::JobFilter;
use anthill_knowledge::KnowledgeHandle;
use anthill_otp::tasks::TaskSupervisorBuilder;
use anthill_store::{Engine, SqliteStore};
use anthill_supervisors::node::Node;
use tokio::task::JoinSet;
use tokio::time::{self, MissedTickBehavior};
use tracing::warn;

use crate::metrics;
use crate::services::cluster::Cluster;

pub(crate) mod integrity;

/// The interval between heartbeats of the main loop.
const TICK_INTERVAL: Duration = Duration::from_secs(1);

/// Maximum time without a heartbeat before the process counts as stalled.
const TICK_AGE_MAX: Duration = Duration::from_secs(10);

/// The interval between probes of each component.
const PROBE_INTERVAL: Duration = Duration::from_secs(5);

/// Maximum time since a component's last successful probe before the daemon is not ready.
const PROBE_AGE_MAX: Duration = Duration::from_secs(30);

/// The name of the control row that the write probe updates.
const PROBE_ROW: &str = "daemon";

/// A shared handle to the health state of this process.
#[derive(Clone)]
pub struct Vitals {
    clock: Arc<dyn Clock>,
    /// The start time of the process, on the monotonic clock.
    started_at: Duration,
    state: Arc<Mutex<VitalsState>>,
}

/// The lifecycle phase that the process reports.
#[derive(Debug, Default)]
enum DaemonPhase {
    #[default]
    Starting,
    Running,
    /// The process responds, but cannot do its work for the given reason.
    NotReady(String),
    Stopping,
}

/// A readiness condition that a dedicated task reports, and that takes effect immediately.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ReadinessCondition {
    /// The store is not damaged.
    Store,
    /// The node can take part in its fleet, if it has one.
    Fleet,
}

/// The mutable health state. Times are from the monotonic clock.
#[derive(Default)]
struct VitalsState {
    phase: DaemonPhase,
    /// The running node, if any.
    node: Option<Node>,
    /// The node's membership and database, if it is part of a cluster.
    cluster: Option<(Cluster, Database)>,
    /// The time of the main loop's last heartbeat, or `None` if it is not monitored.
    last_tick: Option<Duration>,
    probes: Vec<HealthProbe>,
    /// The conditions that are not met, each with the reason.
    unmet_conditions: BTreeMap<ReadinessCondition, String>,
    /// Problems with the host that do not affect readiness.
    warnings: Vec<String>,
}

/// The state of one component's periodic probe.
#[derive(Debug)]
struct HealthProbe {
    component: ProbedComponent,
    /// The time of the last success, or `None` if there has been none.
    last_success: Option<Duration>,
    /// The error of the latest probe, if it failed.
    error: Option<String>,
}

/// The components that the probes exercise.
pub(crate) struct ProbeTargets {
    pub(crate) node: Node,
    pub(crate) store: Arc<dyn Engine>,
    /// The concrete store underlying `store`, or `None` in a cluster.
    pub(crate) local: Option<Arc<SqliteStore>>,
    /// The node's membership and database, if it is part of a cluster.
    pub(crate) cluster: Option<(Cluster, Database)>,
    pub(crate) control: Arc<dyn ControlStore>,
    /// The scheduler of agent slots.
    pub(crate) scheduler: Arc<SlotScheduler>,
}

impl ProbeTargets {
    async fn probe(&self, component: ProbedComponent, clock: &dyn Clock) -> Result<(), UserError> {
        match component {
            ProbedComponent::Disk => {
                // The journal has its own writer thread, which can hang independently.
                self.store.flush().await?;
                probe_write(&*self.control, clock).await
            }
            ProbedComponent::Journal => probe_read(&*self.store).await,
            ProbedComponent::Projector => probe_projector(&*self.store).await,
            ProbedComponent::Scheduler => probe_scheduler(&self.scheduler),
            ProbedComponent::Knowledge => probe_knowledge(self.node.knowledge()).await,
        }
    }
}

/// A component that the daemon cannot work without.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ProbedComponent {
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

impl ProbedComponent {
    const ALL: [Self; 5] = [
        Self::Disk,
        Self::Journal,
        Self::Projector,
        Self::Scheduler,
        Self::Knowledge,
    ];

    /// Returns the start of the failure message, to which the duration is appended.
    const fn failure_message(self) -> &'static str {
        match self {
            Self::Disk => "no durable write has succeeded",
            Self::Journal => "no journal read has succeeded",
            Self::Projector => "the job tables have not been updated",
            Self::Scheduler => "the scheduler has not started an agent",
            Self::Knowledge => "the knowledge service has not responded",
        }
    }
}

impl VitalsState {
    /// Returns a description of the stall if the main loop has stopped, in which case the process counts as dead.
    fn stall_reason(&self, now: Duration) -> Option<String> {
        let age = now.saturating_sub(self.last_tick?);
        (age > TICK_AGE_MAX).then(|| format!("the main loop has been stalled for {} s", age.as_secs()))
    }

    /// Returns the reason why the node cannot use its cluster's database, if there is one.
    fn outage_reason(&self) -> Option<String> {
        let (cluster, database) = self.cluster.as_ref()?;
        if database.is_down() {
            return Some("the database is unavailable; the node continues when it is back".to_owned());
        }
        (!cluster.is_lease_valid()).then(|| "the node has not renewed its lease in the database".to_owned())
    }

    /// Returns all reasons why the process is not ready; empty if it is ready.
    fn unready_reasons(&self, now: Duration) -> Vec<String> {
        let told = match &self.phase {
            DaemonPhase::Starting => return vec!["the daemon is starting".to_owned()],
            DaemonPhase::Stopping => return vec!["the daemon is stopping".to_owned()],
            DaemonPhase::NotReady(why) => Some(why.clone()),
            DaemonPhase::Running => None,
        };
        let probes = self.probes.iter().filter_map(|probe| probe.unready_reason(now));
        let concerns = self
            .unmet_conditions
            .values()
            .filter(|why| Some(*why) != told.as_ref())
            .cloned();
        told.iter()
            .cloned()
            .chain(concerns)
            .chain(self.outage_reason())
            .chain(self.stall_reason(now))
            .chain(probes)
            .collect()
    }
}

impl HealthProbe {
    fn unready_reason(&self, now: Duration) -> Option<String> {
        let omission = self.component.failure_message();
        let since = match self.last_success.map(|worked| now.saturating_sub(worked)) {
            Some(age) if age <= PROBE_AGE_MAX => return None,
            Some(age) => format!("for {} s", age.as_secs()),
            None => "yet".to_owned(),
        };
        let trouble = self
            .error
            .as_ref()
            .map_or_else(String::new, |trouble| format!(": {trouble}"));
        Some(format!("{omission} {since}{trouble}"))
    }
}

impl Vitals {
    /// Creates the health state of a process that is starting.
    pub fn new(clock: Arc<dyn Clock>) -> Self {
        Self {
            started_at: clock.mono(),
            clock,
            state: Arc::default(),
        }
    }

    /// Records that startup or recovery has finished.
    pub fn set_running(&self) {
        self.state().phase = DaemonPhase::Running;
    }

    /// Marks the process as not ready for the reason `why`, until `set_running` is called.
    pub(crate) fn set_not_ready(&self, why: String) {
        self.state().phase = DaemonPhase::NotReady(why);
    }

    /// Records why a condition is not met, or clears it. Any caller may read the reason, so it must not contain paths
    /// or job IDs.
    pub(crate) fn report_condition(&self, condition: ReadinessCondition, failure: Option<String>) {
        let concerns = &mut self.state().unmet_conditions;
        match failure {
            Some(why) => concerns.insert(condition, why),
            None => concerns.remove(&condition),
        };
    }

    /// Records the host problems that were found at startup.
    pub(crate) fn set_warnings(&self, warnings: Vec<String>) {
        self.state().warnings = warnings;
    }

    /// Returns the host problems, each with its remedy.
    pub(crate) fn warnings(&self) -> Vec<String> {
        self.state().warnings.clone()
    }

    /// Records that the process is stopping and accepts no new work.
    pub fn set_stopping(&self) {
        self.state().phase = DaemonPhase::Stopping;
    }

    /// Starts the heartbeat on the current runtime, which is the main loop. It stops when the returned set is dropped.
    pub(crate) fn start_heartbeat(&self) -> JoinSet<()> {
        let mut watching = JoinSet::new();
        watching.spawn(self.clone().heartbeat_loop());
        watching
    }

    /// Adds a probe task for each of a node's components, and discards the probe state of any earlier node.
    pub(crate) fn add_probes(
        &self,
        probed: ProbeTargets,
        mut tasks: TaskSupervisorBuilder,
    ) -> TaskSupervisorBuilder {
        // A cluster node needs no storage probes, because a valid lease shows that the database can be read
        // and written.
        let parts = match probed.local {
            Some(_) => &ProbedComponent::ALL[..],
            None => &[ProbedComponent::Scheduler, ProbedComponent::Knowledge],
        };
        self.reset_probes(parts);
        self.state().node = Some(probed.node.clone());
        self.state().cluster.clone_from(&probed.cluster);
        self.report_condition(
            ReadinessCondition::Fleet,
            Some("the fleet credentials are being checked".to_owned()),
        );
        if let Some(local) = probed.local.clone() {
            let checking = "the store is being checked for damage".to_owned();
            self.report_condition(ReadinessCondition::Store, Some(checking));
            tasks = tasks.task("integrity", (self.clone(), local), |(vitals, store)| {
                integrity::watch(vitals, store)
            });
        }
        let probed = Arc::new(probed);
        for &part in parts {
            let with = (self.clone(), Arc::clone(&probed));
            tasks = tasks.task(
                &format!("probe of {part:?}"),
                with,
                move |(vitals, probed)| async move {
                    let clock = Arc::clone(&vitals.clock);
                    vitals.probe_loop(part, || probed.probe(part, &*clock)).await;
                },
            );
        }
        tasks
    }

    /// Returns the health report for operators.
    pub(crate) fn health(&self) -> DaemonHealth {
        let node = self.state().node.clone();
        let up = self.clock.mono().saturating_sub(self.started_at);
        DaemonHealth {
            hindrances: self.unready_reasons(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            up_ms: Millis::from(up).0,
            jobs: node.map_or(0, |node| node.leads() as u64),
            warnings: Vec::new(),
            identity_providers: Vec::new(),
        }
    }

    /// Returns a description of the stall if the main loop has stopped, in which case the process counts as dead.
    pub(crate) fn stall_reason(&self) -> Option<String> {
        self.state().stall_reason(self.clock.mono())
    }

    /// Returns the time since the main loop's last heartbeat, or zero if it is not monitored.
    pub(crate) fn loop_age(&self) -> Duration {
        let now = self.clock.mono();
        self.state()
            .last_tick
            .map_or(Duration::ZERO, |ticked| now.saturating_sub(ticked))
    }

    /// Returns all reasons why the process is not ready; empty if it is ready.
    pub(crate) fn unready_reasons(&self) -> Vec<String> {
        self.state().unready_reasons(self.clock.mono())
    }

    fn state(&self) -> MutexGuard<'_, VitalsState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Starts monitoring the main loop and `parts`, resetting their probe state.
    fn reset_probes(&self, parts: &[ProbedComponent]) {
        let now = self.clock.mono();
        let mut signs = self.state();
        signs.last_tick = Some(now);
        let probe = |part: &ProbedComponent| HealthProbe {
            component: *part,
            last_success: None,
            error: None,
        };
        signs.probes = parts.iter().map(probe).collect();
    }

    /// Records a heartbeat of the main loop at every tick.
    async fn heartbeat_loop(self) {
        let mut ticks = delayed_interval(TICK_INTERVAL);
        loop {
            ticks.tick().await;
            metrics::record_task_count();
            let now = self.clock.mono();
            self.state().last_tick = Some(now);
        }
    }

    /// Probes a component periodically.
    async fn probe_loop<A>(self, part: ProbedComponent, work: impl Fn() -> A + Send)
    where
        A: Future<Output = Result<(), UserError>> + Send,
    {
        let mut rounds = delayed_interval(PROBE_INTERVAL);
        loop {
            rounds.tick().await;
            let working = work();
            let outcome = working.await;
            let error = outcome.as_ref().err();
            // Redact the error, because tenants and the health endpoint can see it.
            let failure = error.map(|error| error.clone().for_callers().to_string());
            let is_news = self.record_probe(part, failure);
            if let Some(error) = error.filter(|_| is_news) {
                warn!(?part, %error, "a health probe failed");
            }
        }
    }

    /// Records a probe's result, and returns whether it differs from the previous one. The caller does the
    /// logging, because a log write that blocked under the lock would also block health checks.
    fn record_probe(&self, component: ProbedComponent, failure: Option<String>) -> bool {
        let now = self.clock.mono();
        let mut signs = self.state();
        let Some(probe) = signs.probes.iter_mut().find(|probe| probe.component == component) else {
            return false;
        };
        if failure.is_none() {
            probe.last_success = Some(now);
        }
        let is_news = probe.error != failure;
        probe.error = failure;
        is_news
    }
}

/// Returns an interval that does not catch up on missed ticks.
fn delayed_interval(period: Duration) -> time::Interval {
    let mut rounds = time::interval(period);
    rounds.set_missed_tick_behavior(MissedTickBehavior::Delay);
    rounds
}

/// Writes a control row, the same way that keys and submissions are written.
async fn probe_write(control: &dyn ControlStore, clock: &dyn Clock) -> Result<(), UserError> {
    let known = control.get(ControlSpace::Probes, PROBE_ROW.to_owned()).await?;
    let row = ControlRow {
        name: PROBE_ROW.to_owned(),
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
async fn probe_projector(store: &dyn Engine) -> Result<(), UserError> {
    if store.sync_projections().await {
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
fn probe_scheduler(turns: &SlotScheduler) -> Result<(), UserError> {
    if !turns.probe_stalled() {
        return Ok(());
    }
    let message = "agents are queued, but none is running: restart the daemon";
    Err(UserError::new(&codes::DEFECT, message))
}

/// Reads one row of the job tables.
async fn probe_read(store: &dyn Engine) -> Result<(), UserError> {
    let newest = JobFilter {
        rows_max: 1,
        ..JobFilter::default()
    };
    Ok(store.jobs(newest).await.map(drop)?)
}

/// Reads one receipt through the knowledge actor.
async fn probe_knowledge(knowledge: &KnowledgeHandle) -> Result<(), UserError> {
    Ok(knowledge.open_receipts(1).await.map(drop)?)
}

#[cfg(test)]
mod tests;
