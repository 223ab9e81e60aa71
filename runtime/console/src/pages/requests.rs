//! The request behind a tool call, which a person needs in order to decide on it: the goal, the table's row, the agent's
//! assignment and the conversation.

use std::collections::btree_map::{BTreeMap, Entry};

use anthill_api::Page;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::{JobId, TaskId};
use anthill_contracts::job::plan::{ITEMS_MAX, Plan, PlanNode};
use anthill_contracts::job::rows::{BatchResults, ROWS_NODE};
use anthill_contracts::job::table::BATCH_ROWS;
use anthill_contracts::job::wait::SUBTASK_HEADING;
use anthill_contracts::ports::calls::CallRow;
use anthill_contracts::ports::conversations::{ConversationEntry, ConversationEvent, ConversationRow};
use anthill_contracts::ports::services::JobView;
use anthill_text::line::shorten;
use maud::{Html, html};

use super::chat;
use crate::api::Api;
use crate::corrections::RowPosition;
use crate::site::url_with_query;
use crate::widgets::render_loaded;

/// Number of messages and replies that are shown before the message of the call's turn.
const EARLIER_ENTRIES: usize = 4;

const REQUEST_CHARS_MAX: usize = 2000;

/// The batches of tables that one page has read, because its calls often come from the same one.
pub(super) type Batches = BTreeMap<(JobId, usize), BatchResults>;

pub(super) async fn behind(api: &Api, call: &CallRow, batches: &mut Batches) -> Html {
    render_loaded(
        &load(&api.for_tenant(call.tenant.as_str()), call, batches).await,
        Html::clone,
    )
}

async fn load(api: &Api, call: &CallRow, batches: &mut Batches) -> Result<Html, UserError> {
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
    let mut top_task = call.task_id;
    while let Some(parent) = node_of(top_task).and_then(PlanNode::parent) {
        top_task = parent;
    }
    let row = if node_of(top_task).is_none() && plan.iter().any(|node| node.id == ROWS_NODE) {
        table_row(api, call.job_id, top_task, batches).await
    } else {
        None
    };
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
        @if let Some(row) = row { (row) }
        @if let Some(assignment) = assignment {
            h4 { @if is_own { "Assignment " } @else { "Assignment of a lead above this agent " } span.muted { "(written by an agent)" } }
            blockquote { (shorten(assignment, REQUEST_CHARS_MAX)) }
        }
    })
}

/// Renders the cells that a task's agent was given, if the task is a row of a table.
async fn table_row(api: &Api, job_id: JobId, task_id: TaskId, batches: &mut Batches) -> Option<Html> {
    let position = (0..)
        .take(ITEMS_MAX)
        .position(|position| TaskId::derive(job_id, ROWS_NODE, Some(position)) == task_id)?;
    // Batches of long rows hold fewer, so the row may be in a later one.
    let mut number = position / usize::try_from(BATCH_ROWS).ok()?;
    loop {
        let batch = match batches.entry((job_id, number)) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(new) => {
                let start = RowPosition {
                    batch: number,
                    index: 0,
                };
                new.insert(start.read_batch(api, &job_id.to_string()).await.ok()?)
            }
        };
        if let Some(row) = batch.rows.iter().find(|row| row.task == Some((job_id, task_id))) {
            return Some(html! {
                h4 { "Table row " span.muted { (shorten(&row.label, REQUEST_CHARS_MAX)) } }
                @for (name, column) in &batch.layout.shown {
                    blockquote { b { (name) ": " } (shorten(row.cells[*column].text(), REQUEST_CHARS_MAX)) }
                }
            });
        }
        number = batch.next?;
    }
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
