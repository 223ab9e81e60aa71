//! The conversation list, and the page of one conversation.

use std::cmp::Reverse;

use anthill_api::Page;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::JobId;
use anthill_contracts::ports::calls::CallView;
use anthill_contracts::ports::conversations::{ConversationEntry, ConversationRow};
use anthill_contracts::ports::identity::CallerRole;
use maud::{Html, html};

use super::chat;
use crate::layout::PageContent;
use crate::visit::Visit;
use crate::widgets::{cost, job_link, render_loaded, table, tenant_field, time};

/// Returns the calls that are waiting for approval, optionally filtered by job.
async fn waiting_calls(visit: &Visit, job_id: Option<JobId>) -> Result<Vec<CallView>, UserError> {
    let job = job_id.map_or_default(|job_id| job_id.to_string());
    let page: Page<CallView> = visit
        .api
        .get("approvals", &[("job_id", &job), ("limit", "1000")])
        .await?;
    Ok(page.rows)
}

/// Renders a link to each approval that a conversation waits for.
fn approval_links(visit: &Visit, row: &ConversationRow, calls: &[CallView]) -> Html {
    html! { @for call in calls.iter().filter(|call| Some(call.row.job_id) == row.job_id) {
        a href=(visit.link("./", &[("job", &call.row.job_id.to_string())])) { "Approval of " code { (call.row.tool) } } " "
    } }
}

pub(super) async fn list(visit: &Visit) -> PageContent {
    let after = visit.query.get("after");
    let loading = async {
        let mut page: Page<ConversationRow> = visit
            .api
            .get("conversations", &[("after", after), ("limit", "500")])
            .await?;
        page.rows.sort_by_key(|row| Reverse(row.updated_at));
        Ok::<_, UserError>((page, waiting_calls(visit, None).await?))
    };
    let found = loading.await;
    let tenant = tenant_field(visit, "default").await;
    let content = html! {
        h1 { "Conversations" }
        form.filters action="conversations" { label { "Key" input name="key"; } (tenant) button { "Find" } }
        (render_loaded(&found, |(page, calls)| {
            let rows = html! { @for row in &page.rows { tr {
                td.text { a href=(visit.link("conversations", &[("key", &row.key)])) { (row.key) } }
                td.text { (row.user.as_deref().unwrap_or_default()) }
                td.number { (row.pending) div { (approval_links(visit, row, calls)) } }
                td.number { (cost(&row.spent)) }
                td { @if row.seq == 0 { "damaged" } @else { (time(row.updated_at)) } }
            } } };
            let columns = ["Key", "User", "#Unanswered", "#Cost of ended turns", "Updated"];
            html! {
                @if page.next.is_some() || !after.is_empty() { p.muted { "Only this page is sorted, so other pages can have newer conversations." } }
                (table(&columns, rows, "No conversations yet. Start one with `anthill chat ROLE.md`."))
                @if let Some(next) = &page.next { a.button href=(visit.link_with_query("conversations", &[("after", next)])) { "More" } }
            }
        }))
    };
    PageContent::live("Conversations", content)
}

pub(super) async fn page(visit: &Visit) -> Result<PageContent, UserError> {
    let path = chat::api_path(visit.query.get("key"));
    let row: ConversationRow = visit.api.get(&path, &[]).await?;
    let last = visit.query.get("until").parse().unwrap_or(row.seq).min(row.seq);
    let after = last.saturating_sub(chat::PAGE_ENTRIES);
    let entries: Page<ConversationEntry> = visit
        .api
        .get(&format!("{path}/entries"), &[("after", &after.to_string())])
        .await?;
    let calls = match row.job_id {
        Some(job_id) => waiting_calls(visit, Some(job_id)).await?,
        None => Vec::new(),
    };
    let action = |verb| visit.link(&format!("{path}/{verb}"), &[]);
    let content = html! {
        h1 { (row.key) }
        p.totals {
            @if let Some(user) = &row.user { span { "User " (user) } }
            @if row.pending > 0 { span { (row.pending) " unanswered" } }
            @if let Some(job_id) = row.job_id { span { "Current turn: " (job_link(job_id)) } }
            span { "Cost of ended turns " (cost(&row.spent)) }
        }
        div #entries .chat {
            @if after > 0 { p { a.button href=(visit.link_with_query(&visit.path, &[("until", &after.to_string())])) { "Earlier" } } }
            @for each in entries.rows.iter().filter(|each| each.seq <= last) { (chat::entry(each)) }
            @if last < row.seq { p { a.button href=(visit.link_with_query(&visit.path, &[("until", "")])) { "Latest" } } }
            @if !calls.is_empty() { p.banner #approvals { "This turn waits for: " (approval_links(visit, &row, &calls)) } }
            @for (name, reminder) in &row.reminders { p.muted { "Reminder " code { (name) } ", " (time(reminder.due)) ": " (reminder.text) } }
        }
        @if visit.has_role(CallerRole::Developer) {
            div #compose .card.column {
                (visit.form(&action("messages"), html! {
                    label { "Message, sent as the user" textarea name="text" rows="2" required {} }
                    label { "During a turn" select name="if_busy" { @for choice in ["queue", "steer", "interrupt", "reject"] { option { (choice) } } } }
                    button.primary { "Send" }
                }))
            }
            div #controls .answers {
                details {
                    summary { "Delete…" }
                    (visit.form(&action("delete"), html! {
                        input type="hidden" name="then" value=(visit.link("conversations", &[]));
                        p { "This cancels the current turn, and deletes the messages and reminders. The turns' jobs stay." }
                        button.danger { "Delete" }
                    }))
                }
                @if row.pending > 0 { (visit.form(&action("stop"), html! { button { "Stop the turn" } })) }
            }
        }
    };
    Ok(PageContent::live(row.key, content))
}
