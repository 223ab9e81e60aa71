//! Maps paths to pages.

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::ports::identity::CallerRole;

use crate::layout::PageContent;
use crate::visit::Visit;

mod actors;
mod artifacts;
mod benefit;
mod cards;
mod chart;
mod chat;
mod conversations;
mod fleet;
mod graph;
mod inbox;
mod job;
mod jobs;
mod knowledge;
mod outputs;
mod overview;
mod requests;
mod rerun;
mod rollouts;
mod rows;
mod spending;
mod switches;
mod task_tree;
mod time_axis;
mod transcript;
mod verdict;

/// Renders the page of a visit.
pub(crate) async fn render(visit: &Visit) -> Result<PageContent, UserError> {
    let path: Vec<&str> = visit.path.split('/').collect();
    if matches!(path[..], ["jobs", "new" | "cancel" | "resume"] | ["fleet", _]) {
        visit.require(CallerRole::Developer)?;
    }
    match &path[..] {
        [""] => Ok(inbox::page(visit).await),
        ["jobs"] => Ok(jobs::list(visit).await),
        ["jobs", "new"] => Ok(jobs::new_job_form(visit).await),
        ["jobs", verb @ ("cancel" | "resume")] => jobs::confirm(visit, verb).await,
        ["jobs", job_id, rest @ ..] => job::page(visit, job_id, rest).await?.ok_or_else(not_found),
        ["conversations"] if visit.query.get("key").is_empty() => Ok(conversations::list(visit).await),
        ["conversations"] => conversations::page(visit).await,
        ["knowledge"] => Ok(knowledge::list(visit).await),
        ["knowledge", signal] => knowledge::lesson(visit, signal).await,
        ["knowledge", signal, "revoke"] => knowledge::confirm(visit, signal).await,
        ["rollouts"] => Ok(rollouts::page(visit).await),
        ["spending"] => Ok(spending::page(visit).await),
        ["tree"] => Ok(actors::page(visit).await),
        ["tree", "crash"] => actors::confirm(visit),
        ["fleet"] => Ok(fleet::page(visit).await),
        ["fleet", action] => switches::confirm(visit, action)?.ok_or_else(not_found),
        _ => Err(not_found()),
    }
}

pub(crate) fn not_found() -> UserError {
    UserError::new(&codes::REQUEST_INVALID, "the console has no such page")
}
