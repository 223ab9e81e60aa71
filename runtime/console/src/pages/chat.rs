//! The entries of a conversation, drawn as a chat.

use anthill_contracts::ports::conversations::{ConversationEntry, ConversationEvent, MessageSource};
use anthill_contracts::ports::store::JobStatus;
use maud::{Html, html};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};

use crate::markdown;
use crate::widgets::{badge, cost, job_link, message, text, time};

/// Number of entries in one API response.
pub(super) const PAGE_ENTRIES: u64 = 64;

pub(super) fn api_path(key: &str) -> String {
    format!("conversations/{}", utf8_percent_encode(key, NON_ALPHANUMERIC))
}

/// Renders a message, a reply or a note. Other entries are rendered as nothing.
pub(super) fn entry(entry: &ConversationEntry) -> Html {
    let (class, body, caption) = match &entry.event {
        ConversationEvent::Message {
            text: words, from, ..
        } => {
            let sender = match from {
                MessageSource::User => "User".to_owned(),
                MessageSource::Reminder(name) => format!("Reminder {name}"),
                MessageSource::Peer(key) => format!("Agent of {key}"),
                MessageSource::Trigger(name) => format!("Trigger {name}"),
            };
            ("sent", text(words), html! { (sender) })
        }
        ConversationEvent::Reply { to, end } if !end.steered.contains(to) => {
            let body = html! {
                @for call in &end.calls {
                    details.part { summary { (call.tool) " " (badge(call.state.as_str())) } (text(&format!("{}\n{}", call.arguments, call.result))) }
                }
                @if !end.shown().is_empty() { (markdown::render(&end.shown())) }
                @if end.status != JobStatus::Succeeded || !end.detail.is_empty() { p.muted { (badge(end.status.as_str())) " " (end.detail) } }
            };
            let caption = html! { "Agent · " (cost(&end.spent)) @if let Some(job_id) = end.job_id { " · " (job_link(job_id)) } };
            ("reply", body, caption)
        }
        ConversationEvent::Waiting { job_id, detail } => (
            "note",
            message(detail),
            html! { "Paused" @if let Some(job_id) = job_id { " · " (job_link(*job_id)) } },
        ),
        ConversationEvent::Feedback {
            to, rating, comment, ..
        } => (
            "note",
            comment.as_deref().map_or_default(text),
            html! { "Feedback on the reply to message " (to) ": " (rating.as_str()) },
        ),
        _ => return html! {},
    };
    html! { div class=(class) data-entry=(entry.seq) { div.bubble { (body) } small.muted { (caption) " · " (time(entry.at)) } } }
}
