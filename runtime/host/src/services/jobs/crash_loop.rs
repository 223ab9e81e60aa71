//! Crash loop protection for a single daemon: a job that crashes the daemon is resumed a few times, but not forever.
//!
//! A crashed process cannot report the cause, so one row of the control store lists the jobs that the daemon has
//! resumed, each recorded before it starts. The next daemon finds that row unless this one shuts down cleanly or stays
//! up for a day. A job becomes a suspect if it was running during `SUSPECT_DEATHS` consecutive crashes and made no
//! progress in between. Half of the suspects are resumed at once, and the other half once the daemon has stayed up for
//! longer than it previously took to crash. Each crash thus halves the suspects, whether it comes after a second or
//! after hours. The last suspect is resumed once the daemon has stayed up that long without it. If the daemon then
//! crashes again within the same time, the job waits for a person.
//!
//! Occasional power failures do not get a job quarantined: either the jobs make progress in between, or the daemon also dies
//! without the last suspect and the search starts over. A job that makes progress after each start is suspected only once it
//! stalls; otherwise a person who repeatedly kills a busy daemon would stop good jobs. Suspicion does not expire after a
//! fixed time, because a job that takes longer than that to crash the daemon would never be found.

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, MutexGuard, PoisonError};
use std::time::Duration;

use anthill_contracts::fault::UserError;
use anthill_contracts::id::JobId;
use anthill_contracts::ports::cluster::Resources;
use anthill_contracts::ports::control::{ControlRow, ControlSpace, ControlStore};
use anthill_contracts::ports::store::JobRow;
use anthill_contracts::{codes, stored};
use serde::{Deserialize, Serialize};
use tokio::sync::Mutex;
use tokio::time::sleep;
use tracing::warn;

use super::wakeup::{self, ResumableJob};
use super::{JobServiceInner, suspects};

/// The name of the control row that holds the `StartupRecord`.
const ROW: &str = "open";

/// Maximum number of rows in `ControlSpace::Starts`: the current one, and one that earlier versions of anthill wrote.
const ROWS: usize = 2;

/// The number of consecutive daemon crashes after which a job that ran during each, without progress, becomes a
/// suspect.
const SUSPECT_DEATHS: u32 = 3;

/// Maximum number of jobs in the startup record. Resumed jobs use at most half of `serve.jobs_max`, so they exceed this
/// limit only if that setting is more than twice as large.
const MARKS_MAX: usize = 1_900;

/// The uptime after which a crash is no longer blamed on the jobs that were resumed at startup.
const STABLE_UPTIME: Duration = Duration::from_hours(24);

/// The minimum time for which the daemon must stay up after resuming a group of jobs, before the next group is resumed.
const OBSERVATION_MIN: Duration = Duration::from_secs(4);

/// The uptime at which the daemon first writes its uptime to the `StartupRecord`.
const FIRST_CHECKPOINT: Duration = Duration::from_secs(1);

/// The pause detail of a quarantined job.
const QUARANTINE_DETAIL: &str = "the daemon crashed every time it resumed this job, and stayed up without it; the job is no longer \
 resumed automatically, but `anthill job resume` retries it";

/// A job's ID, its progress counter when it was resumed, and its number of consecutive daemon crashes without progress.
type ResumeMark = (JobId, u64, u32);

/// The stored record of a daemon's start. New fields must be appended and have a default.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
struct StartupRecord {
    /// The resumed jobs, one of which may be the cause if the daemon crashes now.
    on: Vec<ResumeMark>,
    /// The jobs suspected of crashing the daemon that wait until it has stayed up while running the jobs in `on`.
    held: Vec<ResumeMark>,
    /// How long the daemon must stay up before it resumes the next group of jobs that are suspected of crashing it.
    patience: Duration,
    /// The recorded uptime since the current group was resumed.
    lived: Duration,
    /// The only job still suspected of crashing the daemon, if any. It is resumed once the daemon has stayed up without it.
    last: Option<JobId>,
}

/// The plan for resuming the open jobs at startup.
struct ResumePlan {
    /// The job that is quarantined instead of resumed.
    quarantined: Option<JobId>,
    /// The first group is resumed at once, and each later one after the daemon has stayed up with the earlier ones.
    groups: VecDeque<Vec<ResumableJob>>,
}

impl StartupRecord {
    /// Given the crashed daemon's record, returns the new daemon's record and the plan for resuming the open `jobs`.
    fn after_crash(&self, mut jobs: Vec<ResumableJob>) -> (Self, ResumePlan) {
        let on = index_crash_counts(&self.on);
        for job in &mut jobs {
            let before = on.get(&(job.job_id, job.progress));
            job.deaths = Some(before.map_or(0, |deaths| deaths.saturating_add(1)));
        }
        // If every job made progress, the daemon crashed for another reason, and the search starts over.
        let has_stood = jobs.iter().any(|job| job.deaths > Some(0));
        let (suspects, others): (Vec<ResumableJob>, Vec<ResumableJob>) = jobs
            .into_iter()
            .partition(|job| job.deaths >= Some(SUSPECT_DEATHS));
        let last = match suspects.as_slice() {
            [only] => Some(only.job_id),
            _ => None,
        };
        if last.is_some() && last == self.last && self.lived < self.patience {
            let (start, order) = Self::default().after_crash(others);
            return (
                start,
                ResumePlan {
                    quarantined: last,
                    ..order
                },
            );
        }
        let patience = if has_stood {
            let longer = self.lived.saturating_mul(4).max(self.patience);
            longer.clamp(OBSERVATION_MIN, STABLE_UPTIME)
        } else {
            OBSERVATION_MIN
        };
        let start = Self {
            patience,
            last,
            ..Self::default()
        };
        let groups = self.split_into_groups(suspects, others);
        (
            start,
            ResumePlan {
                quarantined: None,
                groups,
            },
        )
    }

    /// Splits jobs into the groups in which they are resumed, bisecting the suspects.
    fn split_into_groups(
        &self,
        mut suspects: Vec<ResumableJob>,
        mut others: Vec<ResumableJob>,
    ) -> VecDeque<Vec<ResumableJob>> {
        if suspects.is_empty() {
            return Some(others).filter(|jobs| !jobs.is_empty()).into_iter().collect();
        }
        let waited = index_crash_counts(&self.held);
        for job in &mut others {
            job.deaths = waited.get(&(job.job_id, job.progress)).copied();
        }
        let (held, free): (Vec<ResumableJob>, Vec<ResumableJob>) =
            others.into_iter().partition(|job| job.deaths.is_some());
        let rest = suspects.split_off(suspects.len() / 2);
        suspects.extend(free);
        let mut groups = VecDeque::from([suspects, rest]);
        groups.extend(Some(held).filter(|jobs| !jobs.is_empty()));
        groups
    }

    /// Resets the record before the next group of jobs is resumed. `left` contains the groups after that one. Returns how
    /// long the daemon must stay up while running the group.
    fn start_next_group(&mut self, left: &VecDeque<Vec<ResumableJob>>) -> Duration {
        self.on.clear();
        self.lived = Duration::ZERO;
        self.held = left.iter().flatten().filter_map(resume_mark).collect();
        if left.is_empty() {
            STABLE_UPTIME
        } else {
            self.patience
        }
    }

    /// Adds jobs that are about to be resumed.
    fn add_resumed(&mut self, marks: Vec<ResumeMark>) {
        self.on.extend(marks);
        self.on.truncate(MARKS_MAX.saturating_sub(self.held.len()));
    }
}

/// Returns a job's entry for the `StartupRecord`, or `None` if the crashes are blamed on other jobs.
fn resume_mark(job: &ResumableJob) -> Option<ResumeMark> {
    Some((job.job_id, job.progress, job.deaths?))
}

/// Indexes the crash counts by job id and progress.
fn index_crash_counts(marks: &[ResumeMark]) -> BTreeMap<(JobId, u64), u32> {
    let state = |(job_id, done, deaths): &ResumeMark| ((*job_id, *done), *deaths);
    marks.iter().map(state).collect()
}

/// Returns the uptime at which the uptime is next saved. The value doubles each time, so a whole day needs few writes.
fn next_checkpoint(lived: Duration) -> Duration {
    lived.saturating_mul(2).max(FIRST_CHECKPOINT)
}

/// Maintains the `StartupRecord` of this daemon process. Without a control store, earlier crashes are unknown. Cluster nodes
/// have no such record; see [`suspects`].
pub(super) struct CrashLoopGuard {
    control: Option<Arc<dyn ControlStore>>,
    record: Mutex<StartupRow>,
    /// Jobs that are about to be resumed and are not yet recorded.
    pending: std::sync::Mutex<Vec<ResumeMark>>,
    /// The crash counts of jobs that have not started yet. A job without an entry has a count of 0. A job whose entry is
    /// `None` is left out of the `StartupRecord`.
    deaths: std::sync::Mutex<BTreeMap<JobId, Option<u32>>>,
    /// The index of the last group of jobs in the `ResumePlan` that may be resumed so far.
    group: AtomicUsize,
}

/// The row's contents, including changes that await the next write.
#[derive(Default)]
struct StartupRow {
    start: StartupRecord,
    /// The row's version; `None` before it is read and after it is removed.
    version: Option<u64>,
}

impl CrashLoopGuard {
    pub(super) fn new(control: Option<Arc<dyn ControlStore>>) -> Self {
        Self {
            control,
            record: Mutex::default(),
            pending: std::sync::Mutex::default(),
            deaths: std::sync::Mutex::default(),
            group: AtomicUsize::default(),
        }
    }

    /// Records that a job is about to be resumed, and returns once that is durable.
    pub(super) async fn record_resume(&self, job: &JobRow) {
        let mut job = ResumableJob::from_row(job);
        job.deaths = self.deaths().remove(&job.job_id).unwrap_or(job.deaths);
        let Some(mark) = resume_mark(&job) else { return };
        self.pending().push(mark);
        let mut record = self.record.lock().await;
        // Jobs that arrive during a write are batched into the next one, so a thousand jobs cost only a few writes.
        let coming = std::mem::take(&mut *self.pending());
        if !coming.is_empty() {
            record.start.add_resumed(coming);
            self.write(&mut record).await;
        }
    }

    /// Removes a job whose run has ended. The next write persists the change.
    pub(super) async fn record_end(&self, job_id: JobId) {
        let mut record = self.record.lock().await;
        record.start.on.retain(|(running, ..)| *running != job_id);
    }

    /// Returns a pseudo-resource for each group of jobs that may now be resumed. A delayed job requires its group's
    /// pseudo-resource, so it cannot be claimed earlier.
    pub(super) fn offers(&self) -> Resources {
        (1..=self.group.load(Ordering::SeqCst))
            .map(suspects::group_marker)
            .collect()
    }

    /// Removes the record permanently, after a long uptime or on a clean shutdown.
    pub(super) async fn clear(&self) {
        let mut record = self.record.lock().await;
        let known = record.version.take().filter(|known| *known > 0);
        let Some((control, known)) = self.control.as_ref().zip(known) else {
            return;
        };
        let removed = control.remove(ControlSpace::Starts, ROW.to_owned(), known).await;
        if let Err(problem) = removed {
            warn!(%problem, "cannot clear the startup record; the next start will treat this one as a crash");
        }
    }

    /// Plans how to resume the open jobs, given the previous start's record. If that is unreadable, no job is delayed.
    async fn plan_resumption(&self, jobs: Vec<ResumableJob>) -> ResumePlan {
        let mut record = self.record.lock().await;
        let last = self.read(&mut record).await.unwrap_or_else(|problem| {
            warn!(%problem, "cannot determine how the previous daemon exited");
            StartupRecord::default()
        });
        let (start, order) = last.after_crash(jobs);
        record.start = start;
        order
    }

    /// Reads the record of the previous start, which is empty if that daemon shut down cleanly.
    async fn read(&self, record: &mut StartupRow) -> Result<StartupRecord, UserError> {
        let Some(control) = &self.control else {
            return Ok(StartupRecord::default());
        };
        // Listing returns the version even of a corrupt row, so that it can be replaced.
        let rows = control.list(ControlSpace::Starts, String::new(), ROWS).await?;
        let row = rows.into_iter().find(|row| row.name == ROW);
        record.version = Some(row.as_ref().map_or(0, |row| row.version));
        let Some(row) = row else {
            return Ok(StartupRecord::default());
        };
        Ok(stored::decode("the record of the last start", &row.value)?)
    }

    /// Durably records that the next group of jobs is about to be resumed. Returns how long the daemon must then stay up.
    async fn start_next_group(&self, left: &VecDeque<Vec<ResumableJob>>) -> Duration {
        let mut record = self.record.lock().await;
        let patience = record.start.start_next_group(left);
        self.write(&mut record).await;
        patience
    }

    /// Sleeps for `patience`, periodically recording the uptime.
    async fn track_uptime(&self, patience: Duration) {
        let mut lived = Duration::ZERO;
        while lived < patience {
            let next = next_checkpoint(lived).min(patience);
            sleep(next.saturating_sub(lived)).await;
            lived = next;
            let mut record = self.record.lock().await;
            record.start.lived = lived;
            self.write(&mut record).await;
        }
    }

    /// Writes the record. A failure is only logged, so that it delays no job.
    async fn write(&self, record: &mut StartupRow) {
        if let Err(problem) = self.try_write(record).await {
            warn!(%problem, "cannot record which jobs are being resumed");
        }
    }

    async fn try_write(&self, record: &mut StartupRow) -> Result<(), UserError> {
        let Some((control, known)) = self.control.as_ref().zip(record.version) else {
            return Ok(());
        };
        let value =
            rmp_serde::to_vec(&record.start).map_err(|error| UserError::new(&codes::DEFECT, error))?;
        let row = ControlRow {
            name: ROW.to_owned(),
            version: known,
            value,
        };
        if control.swap(ControlSpace::Starts, row).await? {
            record.version = Some(known + 1);
        }
        Ok(())
    }

    fn deaths(&self) -> MutexGuard<'_, BTreeMap<JobId, Option<u32>>> {
        self.deaths.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn pending(&self) -> MutexGuard<'_, Vec<ResumeMark>> {
        self.pending.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Makes a single daemon's open jobs available to the claim loop. Returns their number, and a future that releases the
/// delayed groups of jobs one by one.
pub(super) async fn seed_open_jobs(
    inner: Arc<JobServiceInner>,
) -> Result<(usize, impl Future<Output = ()>), UserError> {
    let (jobs, mut rows) = wakeup::scan_at_startup(&inner).await?;
    let count = jobs.len();
    let ResumePlan {
        quarantined,
        mut groups,
    } = inner.crash_loop.plan_resumption(jobs).await;
    if let Some(job_id) = quarantined {
        rows.remove(&job_id);
        inner.quarantine(job_id, QUARANTINE_DETAIL.to_owned()).await;
    }
    for (number, group) in groups.iter().enumerate() {
        let marked = group.iter().filter(|job| job.deaths != Some(0));
        inner
            .crash_loop
            .deaths()
            .extend(marked.map(|job| (job.job_id, job.deaths)));
        for job in group.iter().filter(|_| number > 0) {
            rows.entry(job.job_id)
                .and_modify(|row| row.needs = [suspects::group_marker(number)].into());
        }
    }
    if groups.len() > 1 {
        let waiting: usize = groups.iter().skip(1).map(Vec::len).sum();
        warn!(
            waiting,
            "the daemon crashed repeatedly: some jobs wait until it has stayed up without them"
        );
    }
    wakeup::seed_assignments(&inner, rows.into_values().collect()).await?;
    let first = match groups.pop_front() {
        Some(_) => inner.crash_loop.start_next_group(&groups).await,
        None => Duration::ZERO,
    };
    Ok((count, async move {
        inner.crash_loop.track_uptime(first).await;
        while groups.pop_front().is_some() {
            let patience = inner.crash_loop.start_next_group(&groups).await;
            inner.crash_loop.group.fetch_add(1, Ordering::SeqCst);
            inner.claim_wakeup.notify_one();
            inner.crash_loop.track_uptime(patience).await;
        }
        inner.crash_loop.clear().await;
    }))
}

#[cfg(test)]
mod tests;
