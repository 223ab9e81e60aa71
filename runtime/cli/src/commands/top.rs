//! `anthill top`: an overview of a daemon, refreshed every second, that shows what needs attention and why jobs are
//! blocked.
//!
//! The logic is in [`state`] and [`page`], which do no I/O. This file polls the daemon, handles keys and draws the
//! page. Polling continues while the daemon is unavailable, so the page recovers by itself.

mod asking;
mod keys;
mod needs;
mod page;
mod screen;
mod state;
mod table;

use std::io::{self, IsTerminal as _};
use std::time::Duration;

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::ports::colony::{Colony, JobView};
use serde_json::{Value, json};
use tokio::signal::unix::{SignalKind, signal};
use tokio::task::JoinSet;
use tokio::time::{self, MissedTickBehavior};
use tracing_subscriber::EnvFilter;

use crate::commands::{Common, job};
use crate::console::{Console, Failure};
use crate::signals::{KILLED_EXIT, Signals};
use crate::{blocking, boot, connect};

use asking::{JobPage, ask};
use screen::Screen;
use state::{State, Told};

const LOOK_EVERY: Duration = Duration::from_secs(1);

/// The number of jobs on a page that is printed only once.
const JOBS_ONCE: usize = 50;

/// Shows the live view until the user quits. Prints a single page instead if there is no terminal, or if `is_once` or
/// JSON output is set.
pub(super) fn top(common: &Common, is_once: bool, console: &mut Console) -> Result<u8, Failure> {
    let setting = common.begin(None)?;
    let has_person = io::stdin().is_terminal() && io::stdout().is_terminal();
    blocking::block_on(async {
        let colony = connect::daemon(&setting, None).await?;
        let mut state = State::new(setting.call.clone());
        if has_person && !is_once && !console.is_json() {
            if io::stderr().is_terminal() {
                // Log lines would corrupt the screen.
                setting.log.change(EnvFilter::new("off"));
            }
            return live(&colony, state).await;
        }
        state.fit(JOBS_ONCE);
        let answers = ask(&colony, state.wanted(), boot::clock().now()).await?;
        state.hear(answers);
        print(&state, console)
    })
}

/// Runs the live view until a key or a signal ends it.
async fn live(colony: &Colony, mut state: State) -> Result<u8, Failure> {
    let clock = boot::clock();
    let mut signals = Signals::listen()?;
    let mut resizes = signal(SignalKind::window_change())?;
    let mut looks = time::interval(LOOK_EVERY);
    looks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut asking = JoinSet::new();
    let mut screen = Screen::open()?;
    loop {
        let area = screen.area()?;
        state.fit(usize::from(area.height));
        screen.show(&page::render(&state, area), area)?;
        let part = state.part();
        tokio::select! {
            keys = screen.keys() => {
                // `None` means that the terminal was closed.
                let Some(keys) = keys else { return Ok(KILLED_EXIT) };
                if keys.into_iter().any(|key| state.press(key).is_break()) {
                    return Ok(0);
                }
            }
            Some(told) = asking.join_next() => {
                match told.map_err(|error| UserError::new(&codes::DEFECT, error))? {
                    Ok(answers) => state.hear(answers),
                    Err(problem) => state.miss(problem, clock.now()),
                }
            }
            _ = looks.tick(), if asking.is_empty() => {
                let colony = colony.clone();
                let wanted = state.wanted();
                let now = clock.now();
                asking.spawn(async move { ask(&colony, wanted, now).await });
            }
            () = signals.next() => return Ok(KILLED_EXIT),
            _ = resizes.recv() => {}
        }
        if state.part() != part {
            looks.reset_immediately();
        }
    }
}

/// Prints the current state as plain text or as one JSON document.
fn print(state: &State, console: &mut Console) -> Result<u8, Failure> {
    let (Some(told), Some(jobs)) = (&state.told, &state.jobs) else {
        return Ok(0);
    };
    if console.is_json() {
        console.document(&value_of(told, jobs))?;
    } else {
        page::plain(told, jobs)
            .into_iter()
            .try_for_each(|line| console.line(line))?;
    }
    Ok(0)
}

/// Returns the page as JSON. Sections that the daemon did not provide are null.
fn value_of(told: &Told, jobs: &JobPage) -> Value {
    let report = &told.report;
    let told_of = |view: &JobView| {
        let mut value = job::value_of(view);
        value["why"] = json!(jobs.whys.iter().find(|why| why.job_id == view.row.job_id));
        value
    };
    let listed: Vec<Value> = jobs.jobs.iter().map(told_of).collect();
    json!({
        "at": told.at,
        "health": report.health,
        "needs": told.needs,
        "jobs": listed,
        "tenants": report.tenants.as_ref().ok(),
        "nodes": report.nodes.as_ref().ok(),
    })
}

#[cfg(test)]
mod tests;
