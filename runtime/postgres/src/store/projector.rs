//! The projector: folds new frames into the read models.
//!
//! It projects this process's appends after a second, and any job immediately when a reader finds it in
//! `anthill.unprojected`. A read therefore sees every acknowledged frame, even from a node that has died.
//! Projectors of several nodes may work on the same job, because the database accepts only changes that move
//! the job's cursor forward.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::mem::take;
use std::sync::Arc;
use std::time::Duration;

use anthill_contracts::id::JobId;
use anthill_contracts::job::event::Frame;
use anthill_contracts::ports::clock::Clock;
use anthill_contracts::ports::store::{JobStatus, StoreError};
use anthill_store::fold::{JobFold, ProjectionDelta};
use anthill_store::metrics::PROJECTED;
use futures::{StreamExt as _, stream};
use metrics::counter;
use tokio::sync::{mpsc, oneshot};
use tracing::{debug, error};

use super::backlog::{Backlog, BufferedRun};
use super::frames;
use super::rows::ProjectionChanges;
use crate::Database;
use crate::columns::{job_id, job_id_param, read_u64};

/// Maximum number of jobs in one statement, and of new frames for each of them.
const JOBS_MAX: usize = 256;
const FRAMES_MAX: u64 = 4096;

/// A statement is sent once its rows reach this many bytes.
const STATEMENT_BYTES: usize = 4 * 1024 * 1024;

/// Number of journals that are read concurrently.
const READS_MAX: usize = 2;

/// Limits of the `JobFold` cache: how long a fold may stay idle, and the total weight of all folds. The weight of a fold is
/// its task count plus [`JOB_WEIGHT`].
const IDLE_MAX: Duration = Duration::from_mins(2);
const WEIGHT_MAX: usize = 200_000;
const JOB_WEIGHT: usize = 16;

/// The jobs whose journals cannot be folded, with the reasons.
pub(super) type ProjectionFailures = BTreeMap<JobId, StoreError>;

/// A reader's request to project jobs now.
pub(super) struct ProjectionRequest {
    pub(super) jobs: Vec<JobId>,
    pub(super) reply: oneshot::Sender<Result<ProjectionFailures, StoreError>>,
}

/// The background task that updates the read models.
pub(super) struct Projector {
    /// A handle that does not wait out an outage, so that each reader decides how long it waits for the database.
    db: Database,
    clock: Arc<dyn Clock>,
    backlog: Arc<Backlog>,
    /// Folds of running jobs, each with the time of its last use.
    folds: HashMap<JobId, (JobFold, Duration)>,
    trimmed_at: Duration,
}

impl Projector {
    pub(super) fn new(db: Database, clock: Arc<dyn Clock>, backlog: Arc<Backlog>) -> Self {
        Self {
            db,
            clock,
            backlog,
            folds: HashMap::new(),
            trimmed_at: Duration::ZERO,
        }
    }

    pub(super) async fn run(mut self, mut requests: mpsc::Receiver<ProjectionRequest>) {
        let backlog = Arc::clone(&self.backlog);
        let mut lingering = Box::pin(backlog.linger());
        let mut waiting = Vec::new();
        loop {
            let jobs: BTreeSet<JobId> = tokio::select! {
                count = requests.recv_many(&mut waiting, usize::MAX) => match count {
                    0 => return,
                    _ => waiting.iter().flat_map(|request| request.jobs.iter().copied()).collect(),
                },
                () = &mut lingering => {
                    lingering = Box::pin(backlog.linger());
                    backlog.jobs().into_iter().collect()
                }
            };
            let outcome = self.project(jobs.into_iter().collect()).await;
            if let Err(error) = &outcome {
                debug!(%error, "cannot update the read models");
            }
            for ProjectionRequest { jobs, reply } in take(&mut waiting) {
                let own = |failures: &ProjectionFailures| {
                    jobs.iter()
                        .filter_map(|job_id| Some((*job_id, failures.get(job_id)?.clone())))
                        .collect()
                };
                // The reader may have stopped waiting.
                drop(reply.send(outcome.as_ref().map(own).map_err(Clone::clone)));
            }
            self.trim();
        }
    }

    /// Projects at least the frames that these jobs have now.
    async fn project(&mut self, mut jobs: Vec<JobId>) -> Result<ProjectionFailures, StoreError> {
        let mut failures = ProjectionFailures::new();
        let mut refolded = BTreeSet::new();
        while !jobs.is_empty() {
            let chunk = jobs.split_off(jobs.len().saturating_sub(JOBS_MAX));
            let outcome = self.project_chunk(&chunk, &mut failures).await;
            let (unfinished, misfits) = outcome.inspect_err(|_| self.backlog.requeue(&chunk))?;
            jobs.extend(unfinished.into_iter().filter(|job_id| !misfits.contains(job_id)));
            for job_id in misfits {
                // The database has lost a projection or frames since this fold was built, so discard the
                // fold.
                self.folds.remove(&job_id);
                if refolded.insert(job_id) {
                    jobs.push(job_id);
                } else {
                    let detail = format!("the journal of job {job_id} changed while it was read");
                    failures.insert(job_id, StoreError::Corrupt { detail });
                }
            }
        }
        Ok(failures)
    }

    /// Projects one chunk of jobs. Returns the jobs that have more frames than fit in a statement, and the jobs whose
    /// folds the database rejected.
    async fn project_chunk(
        &mut self,
        jobs: &[JobId],
        failures: &mut ProjectionFailures,
    ) -> Result<(Vec<JobId>, Vec<JobId>), StoreError> {
        let steps = self.plan(jobs).await?;
        let db = &self.db;
        let now = self.clock.mono();
        let advance = |mut step: ProjectionStep| async move { (step.advance(db).await, step) };
        let advanced: Vec<_> = stream::iter(steps)
            .map(advance)
            .buffer_unordered(READS_MAX)
            .collect()
            .await;
        let mut changes = ProjectionChanges::default();
        let mut unfinished = Vec::new();
        let mut misfits = Vec::new();
        for (
            outcome,
            ProjectionStep {
                job_id,
                cursor,
                last,
                fold,
                delta,
                ..
            },
        ) in advanced
        {
            match outcome {
                Ok(()) if fold.seq() > cursor => changes.add(job_id, cursor, &fold, &delta),
                Ok(()) => changes.add_up_to_date(job_id),
                Err(error @ (StoreError::Corrupt { .. } | StoreError::TooNew { .. })) => {
                    error!(%job_id, %error, "cannot update the read models from a journal");
                    failures.insert(job_id, error);
                    continue;
                }
                Err(error) => return Err(error),
            }
            counter!(PROJECTED).increment(fold.seq().saturating_sub(cursor));
            unfinished.extend((last > cursor + FRAMES_MAX).then_some(job_id));
            if fold.status() == JobStatus::Running {
                self.folds.insert(job_id, (fold, now));
            }
            if changes.bytes >= STATEMENT_BYTES {
                misfits.extend(take(&mut changes).store(db).await?);
            }
        }
        misfits.extend(changes.store(db).await?);
        Ok((unfinished, misfits))
    }

    /// Reads each job's projection cursor and the sequence number of its last frame. Removed jobs are omitted.
    async fn plan(&mut self, jobs: &[JobId]) -> Result<Vec<ProjectionStep>, StoreError> {
        // Take the frames before the query, so that any frame that the query does not see stays in the backlog.
        let mut fresh: HashMap<_, _> = jobs
            .iter()
            .map(|job_id| (*job_id, self.backlog.take(*job_id)))
            .collect();
        let ids: Vec<_> = jobs.iter().map(job_id_param).collect();
        let mut steps = Vec::new();
        for row in self
            .db
            .query("SELECT * FROM anthill.cursors($1)", &[&ids])
            .await?
        {
            let job_id = job_id(&row, 0)?;
            let cursor = read_u64(&row, 1);
            let cached = self
                .folds
                .remove(&job_id)
                .filter(|(fold, _)| fold.seq() <= cursor);
            steps.push(ProjectionStep {
                job_id,
                cursor,
                last: read_u64(&row, 2),
                fold: cached.map_or_else(|| JobFold::new(job_id), |(fold, _)| fold),
                fresh: fresh.remove(&job_id).unwrap_or_default(),
                delta: ProjectionDelta::default(),
            });
        }
        Ok(steps)
    }

    /// Evicts idle folds, and any folds beyond the weight limit. A single fold may exceed the limit. Runs at most once a
    /// second.
    fn trim(&mut self) {
        let now = self.clock.mono();
        if now.saturating_sub(self.trimmed_at) < Duration::from_secs(1) {
            return;
        }
        self.trimmed_at = now;
        let mut weight = 0;
        self.folds.retain(|_, (fold, used)| {
            let is_kept = now.saturating_sub(*used) < IDLE_MAX && weight < WEIGHT_MAX;
            weight += if is_kept {
                JOB_WEIGHT + fold.task_count()
            } else {
                0
            };
            is_kept
        });
    }
}

/// The projection of one job in one statement.
struct ProjectionStep {
    job_id: JobId,
    /// The last projected frame.
    cursor: u64,
    /// The last frame of the journal.
    last: u64,
    fold: JobFold,
    fresh: Vec<BufferedRun>,
    /// The changes after the cursor.
    delta: ProjectionDelta,
}

impl ProjectionStep {
    /// Folds the frames after the cursor, from memory if they are buffered and otherwise from the database.
    async fn advance(&mut self, db: &Database) -> Result<(), StoreError> {
        if self.last <= self.cursor {
            return Ok(());
        }
        let until = self.last.min(self.cursor + FRAMES_MAX);
        for (prev, frames) in take(&mut self.fresh) {
            let before = frames.first().map_or(0, |frame| frame.header.seq - 1);
            self.read(db, before.min(until)).await?;
            if self.fold.head() == prev {
                for frame in frames {
                    self.apply(frame.to_frame());
                }
            }
        }
        self.read(db, until).await
    }

    async fn read(&mut self, db: &Database, until: u64) -> Result<(), StoreError> {
        while self.fold.seq() < until {
            // The page starts with the last folded frame, which shows whether the fold belongs to this journal.
            let seq = self.fold.seq();
            let head = self.fold.head();
            let count = usize::try_from(until - seq.max(1) + 1)
                .map_or(frames::PAGE_FRAMES, |count| count.min(frames::PAGE_FRAMES));
            let mut page = frames::read(db, self.job_id, seq, count).await?.into_iter();
            if seq > 0 && page.next().is_none_or(|frame| frame.hash != head) {
                self.fold = JobFold::new(self.job_id);
                self.delta = ProjectionDelta::default();
            } else if page.len() == 0 {
                // The job was removed.
                break;
            } else {
                page.for_each(|frame| self.apply(frame));
            }
        }
        Ok(())
    }

    fn apply(&mut self, frame: Frame) {
        self.fold.apply(frame, &mut self.delta);
        if self.fold.seq() <= self.cursor {
            self.delta = ProjectionDelta::default();
        }
    }
}
