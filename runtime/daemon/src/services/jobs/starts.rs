//! Going on with open jobs where one of them may be what ends the daemon: it does so a few times, and not for ever.
//!
//! A process that dies does not say why. So one row names the jobs that run because the daemon went on with them, each before
//! it begins. The next daemon finds the row unless this one ends in order, or lives for a day. A job is suspected that ran at
//! `SUSPECT_DEATHS` deaths in a row and has not got on in between. Of the suspects one half goes on at once, and the other half
//! when the daemon has lived with the first for longer than it took to die before; so each death halves them, whether it comes
//! after a second or after hours. The last one goes on when the daemon has lived for that long without it. If that ends the
//! daemon again, within the same time, the job waits for a person.
//!
//! Where the power fails now and then, jobs get on in between, or the daemon dies without the last suspect as well; then the
//! search begins anew. A job that gets on at each start is suspected only when it stands still: else a person who kills a busy
//! daemon again and again would stop good jobs. The way rejected was to let jobs off after a fixed time: one that needs longer
//! to end the daemon was never found.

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

use super::opening::{self, Open};
use super::{Shared, suspects};

/// The name of the row.
const ROW: &str = "open";

/// Rows of starts that there may be: this one, and that of earlier versions.
const ROWS: usize = 2;

/// Deaths of the daemon in a row after which a job is suspected that ran at each of them and did not get on.
const SUSPECT_DEATHS: u32 = 3;

/// Most jobs that the row names. A daemon goes on with more at once only where `serve.jobs_max` is above twice this number.
const MARKS_MAX: usize = 1_900;

/// A daemon that has lived for this long did not die of the jobs with which it began.
const LIVED_MAX: Duration = Duration::from_hours(24);

/// Shortest time for which a daemon has to live with some jobs, or without them, for that to tell anything.
const PATIENCE_MIN: Duration = Duration::from_secs(4);

/// When it is first written down that the daemon lives.
const FIRST_LOOK: Duration = Duration::from_secs(1);

/// Why a job waits for a person.
const WHY: &str = "the daemon crashed every time it resumed this job, and stayed up without it; the job is no longer \
 resumed automatically, but `anthill job resume` retries it";

/// A job, how much of it was done when it went on, and at how many deaths in a row it had stood still by then.
type Mark = (JobId, u64, u32);

/// What is written down of a start. Fields are only ever added at the end, with a default.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Start {
    /// The jobs of which one may be the reason if the daemon dies now.
    on: Vec<Mark>,
    /// Suspects that wait until the daemon has lived with these.
    held: Vec<Mark>,
    /// For how long.
    patience: Duration,
    /// How long it has lived with them, as far as that is written down.
    lived: Duration,
    /// The only suspect, where there is one: it goes on when the daemon has lived without it.
    last: Option<JobId>,
}

/// How open jobs go on.
struct Order {
    /// The job that is left to a person instead.
    left: Option<JobId>,
    /// The first group goes on at once, and each other one when the daemon has lived with those before it.
    groups: VecDeque<Vec<Open>>,
}

impl Start {
    /// The start that follows when this one did not end in order, and how the jobs go on that are open then.
    fn next(&self, mut jobs: Vec<Open>) -> (Self, Order) {
        let on = by_state(&self.on);
        for job in &mut jobs {
            let before = on.get(&(job.job_id, job.done));
            job.deaths = Some(before.map_or(0, |deaths| deaths.saturating_add(1)));
        }
        // Else the daemon has died of something else, and the search begins anew.
        let has_stood = jobs.iter().any(|job| job.deaths > Some(0));
        let (suspects, others): (Vec<Open>, Vec<Open>) = jobs
            .into_iter()
            .partition(|job| job.deaths >= Some(SUSPECT_DEATHS));
        let last = match suspects.as_slice() {
            [only] => Some(only.job_id),
            _ => None,
        };
        if last.is_some() && last == self.last && self.lived < self.patience {
            let (start, order) = Self::default().next(others);
            return (start, Order { left: last, ..order });
        }
        let patience = if has_stood {
            let longer = self.lived.saturating_mul(4).max(self.patience);
            longer.clamp(PATIENCE_MIN, LIVED_MAX)
        } else {
            PATIENCE_MIN
        };
        let start = Self {
            patience,
            last,
            ..Self::default()
        };
        let groups = self.groups(suspects, others);
        (start, Order { left: None, groups })
    }

    /// The groups in which jobs go on where some of them are suspected.
    fn groups(&self, mut suspects: Vec<Open>, mut others: Vec<Open>) -> VecDeque<Vec<Open>> {
        if suspects.is_empty() {
            return Some(others).filter(|jobs| !jobs.is_empty()).into_iter().collect();
        }
        let waited = by_state(&self.held);
        for job in &mut others {
            job.deaths = waited.get(&(job.job_id, job.done)).copied();
        }
        let (held, free): (Vec<Open>, Vec<Open>) = others.into_iter().partition(|job| job.deaths.is_some());
        let rest = suspects.split_off(suspects.len() / 2);
        suspects.extend(free);
        let mut groups = VecDeque::from([suspects, rest]);
        groups.extend(Some(held).filter(|jobs| !jobs.is_empty()));
        groups
    }

    /// Lets those off that went on before, because a group is about to go on and these are left. Answers for how long the daemon
    /// has to live with it.
    fn turn_to_next(&mut self, left: &VecDeque<Vec<Open>>) -> Duration {
        self.on.clear();
        self.lived = Duration::ZERO;
        self.held = left.iter().flatten().filter_map(mark_of).collect();
        if left.is_empty() { LIVED_MAX } else { self.patience }
    }

    /// Takes in jobs that are about to go on.
    fn add(&mut self, marks: Vec<Mark>) {
        self.on.extend(marks);
        self.on.truncate(MARKS_MAX.saturating_sub(self.held.len()));
    }
}

/// What is written down of a job; nothing where others are suspected.
fn mark_of(job: &Open) -> Option<Mark> {
    Some((job.job_id, job.done, job.deaths?))
}

/// At how many deaths jobs had stood still, by their ids and how much of them was done.
fn by_state(marks: &[Mark]) -> BTreeMap<(JobId, u64), u32> {
    let state = |(job_id, done, deaths): &Mark| ((*job_id, *done), *deaths);
    marks.iter().map(state).collect()
}

/// How long the daemon has lived when that is written down next: each time twice as long, so that a day costs few writes.
fn next_look(lived: Duration) -> Duration {
    lived.saturating_mul(2).max(FIRST_LOOK)
}

/// The record of this start. Without a store for it, each start is the first one. Nodes of a cluster keep none; see [`suspects`].
pub(super) struct Starts {
    control: Option<Arc<dyn ControlStore>>,
    record: Mutex<Record>,
    /// Jobs that are about to go on, and are not written down yet.
    coming: std::sync::Mutex<Vec<Mark>>,
    /// The deaths of the jobs that have some, or that are not to be marked, until each starts.
    deaths: std::sync::Mutex<BTreeMap<JobId, Option<u32>>>,
    /// The number of the last group that may run.
    group: AtomicUsize,
}

/// What the row says, or will with the next write.
#[derive(Default)]
struct Record {
    start: Start,
    /// The version of the row; `None` before it is read, and once it is removed.
    version: Option<u64>,
}

impl Starts {
    /// Over the store of a daemon's small facts.
    pub(super) fn new(control: Option<Arc<dyn ControlStore>>) -> Self {
        Self {
            control,
            record: Mutex::default(),
            coming: std::sync::Mutex::default(),
            deaths: std::sync::Mutex::default(),
            group: AtomicUsize::default(),
        }
    }

    /// Writes down that the daemon is about to go on with a job; answers when that is durable.
    pub(super) async fn begins(&self, job: &JobRow) {
        let mut job = Open::of(job);
        job.deaths = self.deaths().remove(&job.job_id).unwrap_or(job.deaths);
        let Some(mark) = mark_of(&job) else { return };
        self.coming().push(mark);
        let mut record = self.record.lock().await;
        // Those that came while others were written share the next write, so a thousand jobs cost a few.
        let coming = std::mem::take(&mut *self.coming());
        if !coming.is_empty() {
            record.start.add(coming);
            self.write(&mut record).await;
        }
    }

    /// Forgets a job whose run is over; the next write says so.
    pub(super) async fn ends(&self, job_id: JobId) {
        let mut record = self.record.lock().await;
        record.start.on.retain(|(running, ..)| *running != job_id);
    }

    /// Returns the needs of the groups that may run by now.
    pub(super) fn offers(&self) -> Resources {
        (1..=self.group.load(Ordering::SeqCst))
            .map(suspects::group)
            .collect()
    }

    /// Removes the record for good: the daemon has lived for long, or ends in order.
    pub(super) async fn forget(&self) {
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

    /// How open jobs go on after the last start. A record that cannot be read keeps none of them waiting.
    async fn order(&self, jobs: Vec<Open>) -> Order {
        let mut record = self.record.lock().await;
        let last = self.read(&mut record).await.unwrap_or_else(|problem| {
            warn!(%problem, "cannot determine how the previous daemon exited");
            Start::default()
        });
        let (start, order) = last.next(jobs);
        record.start = start;
        order
    }

    /// The last start, where it did not end in order.
    async fn read(&self, record: &mut Record) -> Result<Start, UserError> {
        let Some(control) = &self.control else {
            return Ok(Start::default());
        };
        // A list tells the version of a damaged row as well, so that it can be replaced.
        let rows = control.list(ControlSpace::Starts, String::new(), ROWS).await?;
        let row = rows.into_iter().find(|row| row.name == ROW);
        record.version = Some(row.as_ref().map_or(0, |row| row.version));
        let Some(row) = row else {
            return Ok(Start::default());
        };
        Ok(stored::decode("the record of the last start", &row.value)?)
    }

    /// Writes down that the next group is about to go on. Answers when that is durable, and for how long the daemon has to live
    /// with it.
    async fn turn_to_next(&self, left: &VecDeque<Vec<Open>>) -> Duration {
        let mut record = self.record.lock().await;
        let patience = record.start.turn_to_next(left);
        self.write(&mut record).await;
        patience
    }

    /// Waits while the daemon lives for this long, and keeps on record how long it has.
    async fn live(&self, patience: Duration) {
        let mut lived = Duration::ZERO;
        while lived < patience {
            let next = next_look(lived).min(patience);
            sleep(next.saturating_sub(lived)).await;
            lived = next;
            let mut record = self.record.lock().await;
            record.start.lived = lived;
            self.write(&mut record).await;
        }
    }

    /// Writes the record. One that cannot be written keeps no job waiting.
    async fn write(&self, record: &mut Record) {
        if let Err(problem) = self.try_write(record).await {
            warn!(%problem, "cannot record which jobs are being resumed");
        }
    }

    async fn try_write(&self, record: &mut Record) -> Result<(), UserError> {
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

    fn coming(&self) -> MutexGuard<'_, Vec<Mark>> {
        self.coming.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Makes the open jobs of a single daemon due. Returns their number, and the work that lets later groups of them run.
pub(super) async fn seed(shared: Arc<Shared>) -> Result<(usize, impl Future<Output = ()>), UserError> {
    let (jobs, mut rows) = opening::left_open(&shared).await?;
    let count = jobs.len();
    let Order { left, mut groups } = shared.starts.order(jobs).await;
    if let Some(job_id) = left {
        rows.remove(&job_id);
        shared.set_aside(job_id, WHY.to_owned()).await;
    }
    for (number, group) in groups.iter().enumerate() {
        let marked = group.iter().filter(|job| job.deaths != Some(0));
        shared
            .starts
            .deaths()
            .extend(marked.map(|job| (job.job_id, job.deaths)));
        for job in group.iter().filter(|_| number > 0) {
            rows.entry(job.job_id)
                .and_modify(|row| row.needs = [suspects::group(number)].into());
        }
    }
    if groups.len() > 1 {
        let waiting: usize = groups.iter().skip(1).map(Vec::len).sum();
        warn!(
            waiting,
            "the daemon crashed repeatedly: some jobs wait until it has stayed up without them"
        );
    }
    opening::seed(&shared, rows.into_values().collect()).await?;
    let first = match groups.pop_front() {
        Some(_) => shared.starts.turn_to_next(&groups).await,
        None => Duration::ZERO,
    };
    Ok((count, async move {
        shared.starts.live(first).await;
        while groups.pop_front().is_some() {
            let patience = shared.starts.turn_to_next(&groups).await;
            shared.starts.group.fetch_add(1, Ordering::SeqCst);
            shared.claiming.notify_one();
            shared.starts.live(patience).await;
        }
        shared.starts.forget().await;
    }))
}

#[cfg(test)]
mod tests;
