//! In-process recovery from a failed write, for example on a full disk.
//!
//! After such a failure the stores reject writes but still serve reads. Once the disk is writable again, and a deleted
//! journal is back in place, the daemon replaces its node with a new incarnation. Repeated failures back off
//! exponentially until the daemon exits, so that the service manager restarts it and an operator notices.
//!
//! A cluster node that has lost its lease is replaced in the same way, but immediately and without a limit, because the
//! node is not at fault.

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
use super::incarnation::{DaemonContext, Incarnation};
use crate::notices;
use crate::services::health::integrity::REBUILDING;

/// The interval between checks of the stores and the disk.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The free space required, both on disk and within the database size limit, before the stores are reopened.
const FREE_BYTES_MIN: u32 = 1024 * 1024;

/// Maximum number of restarts in quick succession.
const RESTARTS_MAX: u32 = 10;

/// The delay before the second restart. It doubles with each further restart.
const INITIAL_BACKOFF: Duration = Duration::from_secs(1);

/// Maximum delay between restarts.
const BACKOFF_MAX: Duration = Duration::from_mins(1);

/// The time without a restart after which the backoff resets.
const BACKOFF_RESET_AFTER: Duration = Duration::from_mins(10);

/// The backoff state of consecutive restarts.
#[derive(Debug, Default)]
struct RestartBackoff {
    count: u32,
    last: Duration,
}

impl RestartBackoff {
    /// Returns the delay before the next restart, or `None` if the limit is reached.
    fn next_delay(&mut self, now: Duration) -> Option<Duration> {
        if now.saturating_sub(self.last) >= BACKOFF_RESET_AFTER {
            self.count = 0;
        }
        let wait = match self.count {
            0 => Duration::ZERO,
            RESTARTS_MAX.. => return None,
            before => BACKOFF_MAX.min(INITIAL_BACKOFF * 2_u32.pow(before - 1)),
        };
        self.count += 1;
        self.last = now + wait;
        Some(wait)
    }
}

/// Restarts the node whenever its stores fail. Returns only when it gives up, with the reason. The future may be
/// dropped at any time, which may leave `present` empty.
pub(super) async fn restart_on_failure(
    context: &DaemonContext,
    present: &mut Option<Incarnation>,
) -> UserError {
    let mut tries = RestartBackoff::default();
    loop {
        let Some(mut failure) = wait_for_failure(present.as_ref()).await else {
            let message =
                "the node stopped because its components failed repeatedly; see the log for the cause";
            return UserError::new(&codes::DEFECT, message);
        };
        if failure.code == &codes::OWNER_CHANGED {
            context
                .vitals
                .set_not_ready("the node has lost its lease and is joining the cluster again".to_owned());
            if let Err(problem) = restart(context, present).await {
                return problem;
            }
            context.vitals.set_running();
            continue;
        }
        report_failure(context, &failure);
        while !can_reopen(context, present.as_ref()).await {
            sleep(POLL_INTERVAL).await;
        }
        loop {
            let Some(wait) = tries.next_delay(context.clock.mono()) else {
                return failure;
            };
            sleep(wait).await;
            info!(tries = tries.count, "reopening the data directory");
            match restart(context, present).await {
                Ok(()) => break,
                Err(problem) => failure = problem,
            }
            report_failure(context, &failure);
        }
        context.vitals.set_running();
        context.systemd.notify_status(SERVING);
        notices::notice("reopened the data directory; its jobs are resuming");
    }
}

/// Waits until the stores fail or the lease is lost, and returns the error. Returns `None` if the node has stopped
/// although its stores work.
async fn wait_for_failure(present: Option<&Incarnation>) -> Option<UserError> {
    loop {
        if present.is_some_and(|present| present.cluster.is_lost()) {
            return Some(StoreError::LeaseLost.into());
        }
        // Check this first, so that a node that stopped because of its stores is reported as a store failure.
        let has_ended = present.is_some_and(Incarnation::has_ended);
        let failure = present.and_then(Incarnation::failure);
        if has_ended || failure.is_some() {
            return failure;
        }
        match present {
            Some(present) => drop(timeout(POLL_INTERVAL, present.cluster.wait_until_lost()).await),
            None => sleep(POLL_INTERVAL).await,
        }
    }
}

/// Marks the daemon as not ready, and reports the failure and its remedy.
fn report_failure(context: &DaemonContext, failure: &UserError) {
    if failure.message == REBUILDING {
        notices::notice(REBUILDING);
        context.vitals.set_not_ready(REBUILDING.to_owned());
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
    context.systemd.notify_status(&why);
    // Tenants can see this message, so it contains only the error's title.
    context.vitals.set_not_ready(because(failure.code.title));
}

/// If the journal file was deleted, delays shutdown for up to `patience` so that it can be put back. The process has the
/// only remaining copy, which is lost when it exits.
pub(super) async fn wait_for_journal(context: &DaemonContext, patience: Duration) {
    let is_back = || context.has_journal();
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
            sleep(POLL_INTERVAL).await;
        }
    };
    let _ = timeout(patience, waiting).await;
}

/// Whether the journal exists and there is enough free space to reopen the stores.
async fn can_reopen(context: &DaemonContext, present: Option<&Incarnation>) -> bool {
    // Do not close the current node while the journal is deleted: its open file is the last copy.
    if !context.has_journal() {
        return false;
    }
    let bytes = match present {
        Some(incarnation) => incarnation.database_bytes().await,
        None => 0,
    };
    let limit = context.reloader.journal_bytes_max().await;
    if limit.is_some_and(|limit| bytes + u64::from(FREE_BYTES_MIN) > limit) {
        return false;
    }
    let dir = context.data_dir.clone();
    let trying = tokio::task::spawn_blocking(move || probe_disk(dir));
    trying.await.is_ok_and(|tried| tried.is_ok())
}

/// Writes and syncs an unnamed temporary file to test for free space.
fn probe_disk(dir: PathBuf) -> io::Result<()> {
    let mut file = tempfile::tempfile_in(dir)?;
    for _ in 0..FREE_BYTES_MIN / 4096 {
        file.write_all(&[1; 4096])?;
    }
    file.sync_all()
}

/// Stops the current incarnation and starts a new one.
async fn restart(context: &DaemonContext, present: &mut Option<Incarnation>) -> Result<(), UserError> {
    context.gate.close();
    if let Some(stopped) = present.take() {
        context
            .is_drained
            .store(stopped.jobs.is_drained(), Ordering::Relaxed);
        // If the lease is lost, other nodes own the jobs.
        if !stopped.cluster.is_lost() {
            stopped.drain(Duration::ZERO).await;
        }
        // Closing would only repeat the error that stopped the incarnation.
        let _ = stopped.close().await;
    }
    *present = Some(start_with_retry(context).await?);
    Ok(())
}

/// Starts an incarnation, retrying for as long as the cluster's database is unavailable.
pub(super) async fn start_with_retry(context: &DaemonContext) -> Result<Incarnation, UserError> {
    loop {
        match Box::pin(Incarnation::start(context)).await {
            Err(problem) if [&codes::DATABASE_UNAVAILABLE, &codes::OWNER_CHANGED].contains(&problem.code) => {
                info!(%problem, "cannot join the cluster; retrying");
                sleep(POLL_INTERVAL).await;
            }
            started => return started,
        }
    }
}

#[cfg(test)]
mod tests;
