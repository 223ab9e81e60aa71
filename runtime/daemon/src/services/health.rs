//! Whether this process lives and whether it works, by what was really done and not by what is supposed.
//!
//! The daemon writes here and the health thread reads, so an answer needs nothing of the runtime that is asked after. A
//! process that begins no probes is judged by what it says of itself alone.
//!
//! The scheduler is well while agents wait for others alone. To have a probe wait for its turn was rejected: that would take
//! long on every daemon that is busy.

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

/// How often the main loop says that it turns.
const TICK_EVERY: Duration = Duration::from_secs(1);

/// Longest time without a tick.
const TICK_AGE_MAX: Duration = Duration::from_secs(10);

/// How often each part is asked to work.
const PROBE_EVERY: Duration = Duration::from_secs(5);

/// Longest time since a part has worked.
const PROBE_AGE_MAX: Duration = Duration::from_secs(30);

/// The name of the row that is written to see that rows can be written.
const ROW: &str = "daemon";

/// What is known of the health of this process. Clones are the same.
#[derive(Clone)]
pub struct Vitals {
    clock: Arc<dyn Clock>,
    /// When the process has begun, by the monotonic clock.
    began: Duration,
    signs: Arc<Mutex<Signs>>,
}

/// What the process says of itself.
#[derive(Debug, Default)]
enum Phase {
    #[default]
    Starting,
    Open,
    /// It answers, and cannot do its work for this reason.
    Hindered(String),
    Stopping,
}

/// A condition of readiness that its own task reports, and that applies at once.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Concern {
    /// The store is not damaged.
    Store,
    /// The node can take part in its fleet, if it has one.
    Fleet,
}

/// The signs of life, with times of the monotonic clock.
#[derive(Default)]
struct Signs {
    phase: Phase,
    /// Who leads jobs, where anything does.
    node: Option<Node>,
    /// The node's membership and database, if it is part of a cluster.
    cluster: Option<(Cluster, Database)>,
    /// When the main loop last turned; `None` where it is not watched.
    ticked: Option<Duration>,
    /// What is asked to work.
    probes: Vec<Probe>,
    /// The conditions that are not met, each with the reason.
    concerns: BTreeMap<Concern, String>,
    /// Flaws of the machine that do not affect readiness.
    warnings: Vec<String>,
}

/// A part that is asked to work again and again.
#[derive(Debug)]
struct Probe {
    part: Part,
    /// When it last worked; `None` where it has not yet.
    worked: Option<Duration>,
    /// Why it did not, the last time that it did not.
    trouble: Option<String>,
}

/// What is asked to work.
pub(crate) struct Probed {
    /// Who leads jobs, and has learned.
    pub(crate) node: Node,
    /// Where jobs are kept.
    pub(crate) store: Arc<dyn Engine>,
    /// The same store, unless the node is part of a cluster.
    pub(crate) local: Option<Arc<SqliteStore>>,
    /// The node's membership and database, if it is part of a cluster.
    pub(crate) cluster: Option<(Cluster, Database)>,
    /// Where small facts are.
    pub(crate) control: Arc<dyn ControlStore>,
    /// Who lets agents begin.
    pub(crate) turns: Arc<Turns>,
}

impl Probed {
    async fn work(&self, part: Part, clock: &dyn Clock) -> Result<(), UserError> {
        match part {
            Part::Disk => {
                // The journal has a thread of its own, which may hang alone.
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

/// A part without which the daemon is of no use.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Part {
    /// Writes on the disk.
    Disk,
    /// Reads what jobs have left.
    Journal,
    /// Keeps the tables for that up to date.
    Projector,
    /// Lets agents begin.
    Scheduler,
    /// Reads what was learned.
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

    /// What it has not done, as a sentence goes on behind it.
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
    /// Why the process counts as dead, if it does.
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

    /// Everything that keeps the process from its work; nothing where it is ready.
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
    /// A process that is starting.
    pub fn new(clock: Arc<dyn Clock>) -> Self {
        Self {
            began: clock.mono(),
            clock,
            signs: Arc::default(),
        }
    }

    /// Everything has started.
    pub fn opened(&self) {
        self.signs().phase = Phase::Open;
    }

    /// The process answers, and cannot do its work for this reason, until it has opened again.
    pub(crate) fn hindered(&self, why: String) {
        self.signs().phase = Phase::Hindered(why);
    }

    /// Records why a condition is not met, or that it is. Any caller may read the reason, so it must name no path and no job.
    pub(crate) fn report(&self, concern: Concern, hindrance: Option<String>) {
        let concerns = &mut self.signs().concerns;
        match hindrance {
            Some(why) => concerns.insert(concern, why),
            None => concerns.remove(&concern),
        };
    }

    /// Records the flaws of the machine that were found at the start.
    pub(crate) fn warn_of(&self, warnings: Vec<String>) {
        self.signs().warnings = warnings;
    }

    /// Returns those flaws, each with its remedy.
    pub(crate) fn warnings(&self) -> Vec<String> {
        self.signs().warnings.clone()
    }

    /// The process takes nothing more on.
    pub fn draining(&self) {
        self.signs().phase = Phase::Stopping;
    }

    /// Begins to watch the main loop, which is the runtime that this is called in. It ends when the answer is dropped.
    pub(crate) fn watch(&self) -> JoinSet<()> {
        let mut watching = JoinSet::new();
        watching.spawn(self.clone().tick());
        watching
    }

    /// Adds a task for each part of a node that has it work, instead of those of an earlier node.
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

    /// How the process is, for those who look after it.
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

    /// Why the process counts as dead, if it does.
    pub(crate) fn stall(&self) -> Option<String> {
        self.signs().stall(self.clock.mono())
    }

    /// Time since the main loop has last turned; none where it is not watched.
    pub(crate) fn loop_age(&self) -> Duration {
        let now = self.clock.mono();
        self.signs()
            .ticked
            .map_or(Duration::ZERO, |ticked| now.saturating_sub(ticked))
    }

    /// Everything that keeps the process from its work; nothing where it is ready.
    pub(crate) fn hindrances(&self) -> Vec<String> {
        self.signs().hindrances(self.clock.mono())
    }

    fn signs(&self) -> MutexGuard<'_, Signs> {
        self.signs.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// From now on the main loop has to turn and these parts have to work.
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

    /// Says again and again that the main loop turns.
    async fn tick(self) {
        let mut ticks = every(TICK_EVERY);
        loop {
            ticks.tick().await;
            metrics::count_tasks();
            let now = self.clock.mono();
            self.signs().ticked = Some(now);
        }
    }

    /// Has a part work again and again.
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
            // Tenants and the address for health are told of it as well.
            let trouble = error.map(|error| error.clone().for_callers().to_string());
            let is_news = self.note(part, trouble);
            if let Some(error) = error.filter(|_| is_news) {
                warn!(?part, %error, "a health probe failed");
            }
        }
    }

    /// Notes that a part has worked, or why not. Answers whether that is another reason than before. The log is written
    /// elsewhere: a reader of it that stands still would hold up those who ask after health.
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

/// Rounds that are not made up for when one was late.
fn every(period: Duration) -> time::Interval {
    let mut rounds = time::interval(period);
    rounds.set_missed_tick_behavior(MissedTickBehavior::Delay);
    rounds
}

/// Writes a row, as keys and submissions are written.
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

/// Has the tables of jobs brought up to date.
async fn project(store: &dyn Engine) -> Result<(), UserError> {
    if store.projects().await {
        return Ok(());
    }
    if let Some(failure) = store.failure() {
        // The tables end with the store, and to start anew may be what loses the jobs.
        return Err(failure.into());
    }
    let message = "listing jobs is slow and disk quotas are out of date: check the disk and the log, and restart the daemon if it does not recover";
    Err(UserError::new(&codes::DEFECT, message))
}

/// Has a turn given out and taken back.
fn schedule(turns: &Turns) -> Result<(), UserError> {
    if !turns.stand_still() {
        return Ok(());
    }
    let message = "agents are queued, but none is running: restart the daemon";
    Err(UserError::new(&codes::DEFECT, message))
}

/// Reads a row of the journal's tables.
async fn read(store: &dyn Engine) -> Result<(), UserError> {
    let newest = JobFilter {
        rows_max: 1,
        ..JobFilter::default()
    };
    Ok(store.jobs(newest).await.map(drop)?)
}

/// Reads a row of what was learned.
async fn recall(knowledge: &KnowledgeHandle) -> Result<(), UserError> {
    Ok(knowledge.open_receipts(1).await.map(drop)?)
}

#[cfg(test)]
mod tests;
