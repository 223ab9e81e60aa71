//! Measures a daemon's startup time, with an empty data directory and with many open jobs.

use std::path::Path;
use std::sync::Arc;

use anthill_contracts::fault::UserError;
use anthill_contracts::id::{JobId, NodeId};
use anthill_contracts::job::event::JobEvent;
use anthill_contracts::job::spec::JobSpec;
use anthill_contracts::ports::store::{Append, Close as _, JobFilter, JournalStore as _, ReadModels as _};
use futures::{TryStreamExt as _, stream};
use serde::Serialize;

use super::{HostPair, ServeOptions};
use crate::bench::child::ChildDaemon;
use crate::bench::{SampleSpread, noop_job};
use crate::boot::{self, random};
use crate::config::{Config, Overrides};

/// The target with an empty data directory.
const TARGET_MS: f64 = 100.0;

/// The target with 100,000 open jobs.
const TARGET_WITH_JOBS_MS: f64 = 2000.0;

/// The number of open jobs that are written concurrently, so that they share commits.
const WRITE_CONCURRENCY: usize = 1024;

/// The time that a daemon takes to become ready.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct StartupTimes {
    /// Time from process start until `/readyz` succeeds, with an empty data directory.
    pub ready_ms: SampleSpread,
    /// The upper limit that `ready_ms` should meet.
    pub ready_ms_max: f64,
    /// Number of unfinished jobs left by a previous daemon.
    pub open_jobs: usize,
    pub ready_ms_with_open_jobs: SampleSpread,
    /// The target for 100,000 open jobs.
    pub ready_ms_with_open_jobs_max: f64,
}

/// Measures startup with and without open jobs.
pub(super) async fn start(pair: &HostPair, options: &ServeOptions) -> Result<StartupTimes, UserError> {
    let repetitions = options.common.repetitions;
    let mut empty = Vec::new();
    for repetition in 0..repetitions {
        let data_dir = pair.folder.path().join(format!("empty{repetition}"));
        empty.push(measure_ready_ms(pair, options, &data_dir).await?);
    }
    let data_dir = pair.folder.path().join("left");
    write_open_jobs(pair, &data_dir, options.open_jobs).await?;
    let mut left = Vec::new();
    // The directory can be reused, because each daemon is killed before it has resumed more than a few jobs.
    for _ in 0..repetitions {
        left.push(measure_ready_ms(pair, options, &data_dir).await?);
    }
    Ok(StartupTimes {
        ready_ms: SampleSpread::of(empty),
        ready_ms_max: TARGET_MS,
        open_jobs: options.open_jobs,
        ready_ms_with_open_jobs: SampleSpread::of(left),
        ready_ms_with_open_jobs_max: TARGET_WITH_JOBS_MS,
    })
}

/// Starts a daemon on `data_dir`, measures the time until it is ready, and kills it.
async fn measure_ready_ms(
    pair: &HostPair,
    options: &ServeOptions,
    data_dir: &Path,
) -> Result<f64, UserError> {
    let clock = &pair.embedded.clock;
    let started = clock.mono();
    let daemon = ChildDaemon::start(&options.program, &pair.config, data_dir).await?;
    daemon.wait_ready().await?;
    let took = clock.mono().saturating_sub(started);
    daemon.kill().await?;
    Ok(took.as_secs_f64() * 1e3)
}

/// Fills a data directory with open jobs, as if a daemon had been killed right after accepting them.
async fn write_open_jobs(pair: &HostPair, data_dir: &Path, jobs: usize) -> Result<(), UserError> {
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
    all.try_for_each_concurrent(WRITE_CONCURRENCY, write).await?;
    // Bring the query tables up to date, as a running daemon would have done.
    store.jobs(JobFilter::default()).await?;
    Ok(store.close()?)
}
