//! From the start of a daemon to its first work: on an empty data directory, and on one with many open jobs.

use std::path::Path;
use std::sync::Arc;

use anthill_contracts::fault::UserError;
use anthill_contracts::id::{JobId, NodeId};
use anthill_contracts::job::event::JobEvent;
use anthill_contracts::job::spec::JobSpec;
use anthill_contracts::ports::store::{Append, Close as _, JobFilter, JournalStore as _, ReadModels as _};
use futures::{TryStreamExt as _, stream};
use serde::Serialize;

use super::{Pair, ServeOptions};
use crate::bench::child::Daemon;
use crate::bench::{Spread, noop_job};
use crate::boot::{self, random};
use crate::config::{Config, Overrides};

/// The aim with an empty data directory.
const AIM_MS: f64 = 100.0;

/// The aim with a hundred thousand open jobs.
const AIM_WITH_JOBS_MS: f64 = 2000.0;

/// Jobs that are written at once, so that they share commits.
const WRITTEN_AT_ONCE: usize = 1024;

/// How soon a daemon is ready.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct Start {
    /// Milliseconds from the start of the process until `/readyz` says so, with an empty data directory.
    pub ready_ms: Spread,
    /// The aim.
    pub ready_ms_max: f64,
    /// Jobs that an earlier daemon has left open.
    pub open_jobs: usize,
    /// The same milliseconds with these.
    pub ready_ms_with_open_jobs: Spread,
    /// The aim for a hundred thousand of them.
    pub ready_ms_with_open_jobs_max: f64,
}

/// Measures both.
pub(super) async fn start(pair: &Pair, options: &ServeOptions) -> Result<Start, UserError> {
    let repetitions = options.common.repetitions;
    let mut empty = Vec::new();
    for repetition in 0..repetitions {
        let data_dir = pair.folder.path().join(format!("empty{repetition}"));
        empty.push(ready_ms(pair, options, &data_dir).await?);
    }
    let data_dir = pair.folder.path().join("left");
    leave_open(pair, &data_dir, options.open_jobs).await?;
    let mut left = Vec::new();
    // Each daemon is killed before it has gone on with more than a few jobs.
    for _ in 0..repetitions {
        left.push(ready_ms(pair, options, &data_dir).await?);
    }
    Ok(Start {
        ready_ms: Spread::of(empty),
        ready_ms_max: AIM_MS,
        open_jobs: options.open_jobs,
        ready_ms_with_open_jobs: Spread::of(left),
        ready_ms_with_open_jobs_max: AIM_WITH_JOBS_MS,
    })
}

/// Starts a daemon on a data directory, and ends it when it is ready.
async fn ready_ms(pair: &Pair, options: &ServeOptions, data_dir: &Path) -> Result<f64, UserError> {
    let clock = &pair.embedded.clock;
    let began = clock.mono();
    let daemon = Daemon::start(&options.program, &pair.config, data_dir).await?;
    daemon.wait_ready().await?;
    let took = clock.mono().saturating_sub(began);
    daemon.end().await?;
    Ok(took.as_secs_f64() * 1e3)
}

/// Leaves jobs in a data directory as a daemon does that is killed when it has taken them in.
async fn leave_open(pair: &Pair, data_dir: &Path, jobs: usize) -> Result<(), UserError> {
    let clock = &pair.embedded.clock;
    let overrides = Overrides {
        data_dir: Some(data_dir.to_owned()),
        ..Overrides::default()
    };
    let config = Config::load(Some(&pair.config), overrides)?;
    let store = boot::open_store(&config, Arc::clone(clock))?;
    let spec = JobSpec {
        submitter: Some("bench".to_owned()),
        ..noop_job(1, 1)?
    };
    let submitted: Arc<[JobEvent]> = Arc::from([JobEvent::JobSubmitted { spec: Arc::new(spec) }]);
    let holder = NodeId::new(clock.now().0, random());
    let write = |()| async {
        let now = clock.now();
        let events = Arc::clone(&submitted);
        let job_id = JobId::new(now.0, random());
        let lease = store.take_lease(job_id, holder).await?;
        let append = Append {
            job_id,
            epoch: lease.epoch,
            seq: lease.last_seq + 1,
            at: now,
            events,
            blobs: Vec::new(),
        };
        store.append(append).await.map_err(UserError::from)
    };
    let all = stream::iter((0..jobs).map(|_| Ok::<(), UserError>(())));
    all.try_for_each_concurrent(WRITTEN_AT_ONCE, write).await?;
    // A daemon writes its tables while it runs, so the next one finds them written.
    store.jobs(JobFilter::default()).await?;
    Ok(store.close()?)
}
