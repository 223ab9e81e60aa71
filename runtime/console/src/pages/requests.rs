//! The request behind a tool call, which a person needs in order to decide on it: the goal, the agent's assignment and the
//! conversation.

use anthill_api::Page;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::{JobId, TaskId};
use anthill_contracts::job::plan::Plan;
use anthill_contracts::job::wait::SUBTASK_HEADING;
use anthill_contracts::ports::calls::CallRow;
use anthill_contracts::ports::conversations::{ConversationEntry, ConversationEvent, ConversationRow};
use anthill_contracts::ports::services::JobView;
use anthill_text::line::shorten;
use maud::{Markup, html};

use super::chat;
use crate::api::Api;
use crate::site::url_with_query;
use crate::widgets::render_loaded;

/// Number of messages and replies that are shown before the message of the call's turn.
const EARLIER_ENTRIES: usize = 4;

const REQUEST_CHARS_MAX: usize = 2000;

pub(super) async fn behind(api: &Api, call: &CallRow) -> Markup {
    render_loaded(
        &load(&api.for_tenant(call.tenant.as_str()), call).await,
        Markup::clone,
    )
}

async fn load(api: &Api, call: &CallRow) -> Result<Markup, UserError> {
    let job = api
        .get::<JobView>(&format!("jobs/{}", call.job_id), &[])
        .await?
        .row;
    let plan: Plan = api.get(&format!("jobs/{}/plan", call.job_id), &[]).await?;
    let node_of = |task_id| {
        plan.iter()
            .find(|node| TaskId::derive(call.job_id, &node.id, None) == task_id)
    };
    let caller = node_of(call.task_id);
    // A relay task makes the calls of all agents in a child job. Only the assignment of the first, its parent, is in this plan.
    let node = caller.and_then(|node| {
        if node.is_relay() {
            node_of(node.parent()?)
        } else {
            Some(node)
        }
    });
    let is_own = caller
        .zip(node)
        .is_some_and(|(caller, node)| !caller.is_relay() || caller.id == format!("{}-calls", node.id));
    let assignment = node.and_then(|node| node.instructions.as_ref()?.strip_prefix(SUBTASK_HEADING));
    let recent = match &job.conversation {
        // The conversation may have been deleted.
        Some(key) => recent_entries(api, key, job.job_id).await.unwrap_or_default(),
        None => Vec::new(),
    };
    Ok(html! {
        // A table's job may have no goal.
        @if !job.goal.is_empty() || job.conversation.is_some() {
            h4 {
                "Request" @if let Some(user) = &job.user { " of " (user) }
                @if let Some(key) = &job.conversation { " in " a href=(url_with_query("conversations", &[("key", key), ("tenant", &api.tenant)])) { (key) } }
            }
            @if recent.is_empty() { blockquote { (shorten(&job.goal, REQUEST_CHARS_MAX)) } }
            @else { div.chat { @for entry in &recent { (chat::entry(entry)) } } }
        }
        @if let Some(assignment) = assignment {
            h4 { @if is_own { "Assignment " } @else { "Assignment of a lead above this agent " } span.muted { "(written by an agent)" } }
            blockquote { (shorten(assignment, REQUEST_CHARS_MAX)) }
        }
    })
}

/// Returns the messages and replies around the turn that `job_id` runs, or nothing if that is not the current turn. Later
/// messages are included, because they may retract the request.
async fn recent_entries(api: &Api, key: &str, job_id: JobId) -> Result<Vec<ConversationEntry>, UserError> {
    let path = chat::api_path(key);
    let row: ConversationRow = api.get(&path, &[]).await?;
    let after = row.seq.saturating_sub(chat::PAGE_ENTRIES).to_string();
    let page: Page<ConversationEntry> = api.get(&format!("{path}/entries"), &[("after", &after)]).await?;
    let mut entries = page.rows;
    entries.retain(|entry| {
        matches!(
            entry.event,
            ConversationEvent::Message { .. } | ConversationEvent::Reply { .. }
        )
    });
    let current = entries.iter().position(|entry| Some(entry.seq) == row.current);
    let current = current.filter(|_| row.job_id == Some(job_id));
    Ok(current.map_or_else(Vec::new, |at| {
        entries.split_off(at.saturating_sub(EARLIER_ENTRIES))
    }))
}
