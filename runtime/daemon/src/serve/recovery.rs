//! Going on after a failed write, such as that of a full disk, in the same process.
//!
//! The stores have stopped then, and reading goes on. As soon as a file can be written again, and a journal that was deleted
//! is back, the daemon ends its node and begins another one on the same ground. A disk that fails again at once is given more
//! time each time, and in the end the daemon gives up: a service manager starts it anew, and a person sees that.
//!
//! A node of a cluster that has lost its lease is replaced in the same way, but at once and without a limit: that is no fault of its own.

use std::io::{self, Write as _};
use std::path::PathBuf;
use std::sync::atomic::Ordering;
use std::time::Duration;

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::ports::store::StoreError;
use tokio::time::{sleep, timeout};
use tracing::info;

use super::SERVING;
use super::incarnation::{Ground, Incarnation};
use crate::notices;
use crate::services::health::integrity::REBUILDING;

/// How often it is asked whether the stores work, and whether the disk does.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// How much must fit on the disk, and into the limit of the databases, before the stores are opened anew.
const ROOM_BYTES: u32 = 1024 * 1024;

/// How often a node is begun anew, one soon after the other.
const TRIES_MAX: u32 = 10;

/// Wait before the second of them; each further one waits twice as long.
const FIRST_WAIT: Duration = Duration::from_secs(1);

/// Longest wait between two of them.
const LONGEST_WAIT: Duration = Duration::from_mins(1);

/// After this time without a try, the next one is the first again.
const CALM: Duration = Duration::from_mins(10);

/// Tries that have followed each other.
#[derive(Debug, Default)]
struct Tries {
    count: u32,
    last: Duration,
}

impl Tries {
    /// How long to wait before the next one; nothing where there were enough.
    fn next(&mut self, now: Duration) -> Option<Duration> {
        if now.saturating_sub(self.last) >= CALM {
            self.count = 0;
        }
        let wait = match self.count {
            0 => Duration::ZERO,
            TRIES_MAX.. => return None,
            before => LONGEST_WAIT.min(FIRST_WAIT * 2_u32.pow(before - 1)),
        };
        self.count += 1;
        self.last = now + wait;
        Some(wait)
    }
}

/// Begins a node anew whenever its stores have stopped. Answers only when it gives up, with the reason. It may be dropped at
/// any time; then there may be no node.
pub(super) async fn keep_open(ground: &Ground, present: &mut Option<Incarnation>) -> UserError {
    let mut tries = Tries::default();
    loop {
        let Some(mut failure) = failed(present.as_ref()).await else {
            let message =
                "the node stopped because its components failed repeatedly; see the log for the cause";
            return UserError::new(&codes::DEFECT, message);
        };
        if failure.code == &codes::OWNER_CHANGED {
            ground
                .vitals
                .hindered("the node has lost its lease and is joining the cluster again".to_owned());
            if let Err(problem) = begin_anew(ground, present).await {
                return problem;
            }
            ground.vitals.opened();
            continue;
        }
        hinder(ground, &failure);
        while !has_room(ground, present.as_ref()).await {
            sleep(LOOK_EVERY).await;
        }
        loop {
            let Some(wait) = tries.next(ground.clock.mono()) else {
                return failure;
            };
            sleep(wait).await;
            info!(tries = tries.count, "reopening the data directory");
            match begin_anew(ground, present).await {
                Ok(()) => break,
                Err(problem) => failure = problem,
            }
            hinder(ground, &failure);
        }
        ground.vitals.opened();
        ground.manager.status(SERVING);
        notices::notice("reopened the data directory; its jobs are resuming");
    }
}

/// Waits until the stores have stopped, and answers why; nothing where the node is gone though they work.
async fn failed(present: Option<&Incarnation>) -> Option<UserError> {
    loop {
        if present.is_some_and(|present| present.cluster.is_lost()) {
            return Some(StoreError::LeaseLost.into());
        }
        // Looked at first: a node that is gone because of its stores finds them stopped.
        let has_ended = present.is_some_and(Incarnation::has_ended);
        let failure = present.and_then(Incarnation::failure);
        if has_ended || failure.is_some() {
            return failure;
        }
        match present {
            Some(present) => drop(timeout(LOOK_EVERY, present.cluster.lost()).await),
            None => sleep(LOOK_EVERY).await,
        }
    }
}

/// Says why the daemon does not do its work, and what a person can do.
fn hinder(ground: &Ground, failure: &UserError) {
    if failure.message == REBUILDING {
        notices::notice(REBUILDING);
        ground.vitals.hindered(REBUILDING.to_owned());
        return;
    }
    let way = if [
        &codes::JOURNAL_GONE,
        &codes::DATA_CORRUPT,
        &codes::KNOWLEDGE_DAMAGED,
    ]
    .contains(&failure.code)
    {
        failure.code.remedy
    } else {
        "`anthill reload` applies a higher `data.journal_bytes_max`"
    };
    let because = |what: &str| {
        format!("cannot write: {what}; the daemon resumes automatically once this is fixed ({way})")
    };
    let why = because(&failure.message);
    notices::notice(&why);
    ground.manager.status(&why);
    // That is told to tenants as well.
    ground.vitals.hindered(because(failure.code.title));
}

/// Has a daemon that is to stop wait for a journal that was deleted, because its content goes with the process: until the file is back,
/// and no longer than this.
pub(super) async fn wait_for_journal(ground: &Ground, patience: Duration) {
    let is_back = || ground.has_journal();
    if is_back() {
        return;
    }
    let code = &codes::JOURNAL_GONE;
    let seconds = patience.as_secs();
    notices::notice(&format!(
        "{}: {}, and the only copy will be lost when this daemon exits in {seconds} s: {}",
        code.id, code.title, code.remedy
    ));
    let waiting = async {
        while !is_back() {
            sleep(LOOK_EVERY).await;
        }
    };
    let _ = timeout(patience, waiting).await;
}

/// Whether there is room to go on.
async fn has_room(ground: &Ground, present: Option<&Incarnation>) -> bool {
    // The node that there is has the last copy of a deleted journal open.
    if !ground.has_journal() {
        return false;
    }
    let bytes = match present {
        Some(incarnation) => incarnation.database_bytes().await,
        None => 0,
    };
    let limit = ground.reloader.journal_bytes_max().await;
    if limit.is_some_and(|limit| bytes + u64::from(ROOM_BYTES) > limit) {
        return false;
    }
    let dir = ground.data_dir.clone();
    let trying = tokio::task::spawn_blocking(move || try_disk(dir));
    trying.await.is_ok_and(|tried| tried.is_ok())
}

/// Writes a file that has no name, and lets it go.
fn try_disk(dir: PathBuf) -> io::Result<()> {
    let mut file = tempfile::tempfile_in(dir)?;
    for _ in 0..ROOM_BYTES / 4096 {
        file.write_all(&[1; 4096])?;
    }
    file.sync_all()
}

/// Ends the node that there is, and begins another one.
async fn begin_anew(ground: &Ground, present: &mut Option<Incarnation>) -> Result<(), UserError> {
    ground.gate.close();
    if let Some(stopped) = present.take() {
        ground
            .is_drained
            .store(stopped.jobs.is_drained(), Ordering::Relaxed);
        // Other nodes own the jobs of a node that has lost its lease.
        if !stopped.cluster.is_lost() {
            stopped.drain(Duration::ZERO).await;
        }
        // It tells once more why it has stopped.
        let _ = stopped.close().await;
    }
    *present = Some(begin(ground).await?);
    Ok(())
}

/// Starts an incarnation, and retries for as long as a cluster's database is unavailable.
pub(super) async fn begin(ground: &Ground) -> Result<Incarnation, UserError> {
    loop {
        match Box::pin(Incarnation::begin(ground)).await {
            Err(problem) if [&codes::DATABASE_UNAVAILABLE, &codes::OWNER_CHANGED].contains(&problem.code) => {
                info!(%problem, "cannot join the cluster; retrying");
                sleep(LOOK_EVERY).await;
            }
            begun => return begun,
        }
    }
}

#[cfg(test)]
mod tests;
