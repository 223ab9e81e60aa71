//! `anthill top`: an overview of a daemon, refreshed every second, that shows what needs attention and why jobs are
//! blocked.
//!
//! The logic is in [`state`] and [`page`], which do no I/O. This file polls the daemon, handles keys and draws the
//! page. Polling continues while the daemon is unavailable, so the page recovers by itself.

mod attention;
mod keys;
mod page;
mod poll;
mod screen;
mod state;
mod table;

use std::io::{self, IsTerminal as _};
use std::time::Duration;

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::ports::services::{CallerServices, JobView};
use serde_json::{Value, json};
use tokio::signal::unix::{SignalKind, signal};
use tokio::task::JoinSet;
use tokio::time::{self, MissedTickBehavior};
use tracing_subscriber::EnvFilter;

use crate::commands::{GlobalOptions, job};
use crate::console::{CommandFailure, Console};
use crate::os_signals::{KILLED_EXIT, OsSignals};
use crate::{blocking, boot, connect};

use poll::{JobPage, poll_daemon};
use screen::TopTerminal;
use state::{DaemonSnapshot, TopState};

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The maximum number of jobs listed when the page is printed once instead of shown live.
const PRINTED_JOBS_MAX: usize = 50;

/// Shows the live view until the user quits. Prints a single page instead if there is no terminal, or if `is_once` or
/// JSON output is set.
pub(super) fn top(
    common: &GlobalOptions,
    is_once: bool,
    console: &mut Console,
) -> Result<u8, CommandFailure> {
    let setting = common.load_settings(None)?;
    let has_person = io::stdin().is_terminal() && io::stdout().is_terminal();
    blocking::block_on(async {
        let services = connect::require_daemon(&setting, None).await?;
        let mut state = TopState::new(setting.call.clone());
        if has_person && !is_once && !console.is_json() {
            if io::stderr().is_terminal() {
                // Turn logging off, because log lines would corrupt the screen.
                setting.log.change(EnvFilter::new("off"));
            }
            return run_live(&services, state).await;
        }
        state.set_height(PRINTED_JOBS_MAX);
        let answers = poll_daemon(&services, state.poll_request(), boot::clock().now()).await?;
        state.apply_response(answers);
        print(&state, console)
    })
}

/// Runs the live view until the user quits or an OS signal arrives.
async fn run_live(colony: &CallerServices, mut state: TopState) -> Result<u8, CommandFailure> {
    let clock = boot::clock();
    let mut signals = OsSignals::listen()?;
    let mut resizes = signal(SignalKind::window_change())?;
    let mut looks = time::interval(POLL_INTERVAL);
    looks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut asking = JoinSet::new();
    let mut screen = TopTerminal::open()?;
    loop {
        let area = screen.area()?;
        state.set_height(usize::from(area.height));
        screen.show(&page::render(&state, area), area)?;
        let part = state.visible_list();
        tokio::select! {
            keys = screen.next_keys() => {
                // `None` means that the terminal was closed.
                let Some(keys) = keys else { return Ok(KILLED_EXIT) };
                if keys.into_iter().any(|key| state.handle_key(key).is_break()) {
                    return Ok(0);
                }
            }
            Some(told) = asking.join_next() => {
                match told.map_err(|error| UserError::new(&codes::DEFECT, error))? {
                    Ok(answers) => state.apply_response(answers),
                    Err(problem) => state.record_failure(problem, clock.now()),
                }
            }
            _ = looks.tick(), if asking.is_empty() => {
                let colony = colony.clone();
                let wanted = state.poll_request();
                let now = clock.now();
                asking.spawn(async move { poll_daemon(&colony, wanted, now).await });
            }
            () = signals.next() => return Ok(KILLED_EXIT),
            _ = resizes.recv() => {}
        }
        if state.visible_list() != part {
            looks.reset_immediately();
        }
    }
}

/// Prints the current state as plain text or as one JSON document.
fn print(state: &TopState, console: &mut Console) -> Result<u8, CommandFailure> {
    let (Some(told), Some(jobs)) = (&state.snapshot, &state.jobs) else {
        return Ok(0);
    };
    if console.is_json() {
        console.document(&page_json(told, jobs))?;
    } else {
        page::render_plain(told, jobs)
            .into_iter()
            .try_for_each(|line| console.line(line))?;
    }
    Ok(0)
}

/// Returns the page as JSON. Sections that the daemon did not provide are null.
fn page_json(told: &DaemonSnapshot, jobs: &JobPage) -> Value {
    let report = &told.report;
    let told_of = |view: &JobView| {
        let mut value = job::job_json(view);
        value["why"] = json!(jobs.whys.iter().find(|why| why.job_id == view.row.job_id));
        value
    };
    let listed: Vec<Value> = jobs.jobs.iter().map(told_of).collect();
    json!({
        "at": told.polled_at,
        "health": report.health,
        "needs": told.attention,
        "jobs": listed,
        "tenants": report.tenants.as_ref().ok(),
        "nodes": report.nodes.as_ref().ok(),
    })
}

#[cfg(test)]
mod tests;
