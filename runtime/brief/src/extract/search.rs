//! The tool calls of an agent that finds its own passages: one search, then the text around the best results.

use anthill_contracts::job::document::Passage;
use anthill_contracts::ports::model::{Message, ModelRequest};
use anthill_contracts::ports::tool::ToolCall;
use serde_json::{Value, json};

use super::words::content_words;

const SEARCH: &str = "search";
const READ_FILE: &str = "read_file";
/// The limits of the `search` tool.
const QUERY_CHARS_MAX: usize = 400;
const RESULTS_MAX: usize = 20;
/// Maximum number of ranges that are read.
const RANGES_MAX: usize = 6;
/// Bytes that are read before and after the start of a result.
const BEFORE_BYTES: u64 = 2 * 1024;
const AFTER_BYTES: u64 = 6 * 1024;

/// Returns the next calls, or none if it is time to answer.
pub(super) fn next_calls(request: &ModelRequest, question: &str, found: &[Passage]) -> Vec<ToolCall> {
    let is_due = |name: &str| {
        let is_offered = request.offers_tools() && request.tools.iter().any(|tool| tool.name == name);
        let was_called = |message: &Message| matches!(message, Message::Tool { tool, .. } if tool == name);
        is_offered && request.hints.folded_messages == 0 && !request.messages.iter().any(was_called)
    };
    let (tool, arguments) = match found {
        [] if is_due(SEARCH) => (SEARCH, search_arguments(question).into_iter().collect()),
        [_, ..] if is_due(READ_FILE) => (READ_FILE, read_arguments(found)),
        _ => return Vec::new(),
    };
    let call = |(args, number): (Value, u32)| ToolCall {
        call: format!("{tool}_{number}"),
        tool: tool.to_owned(),
        args,
    };
    arguments.into_iter().zip(1..).map(call).collect()
}

fn search_arguments(question: &str) -> Option<Value> {
    let query: String = content_words(question)
        .join(" ")
        .chars()
        .take(QUERY_CHARS_MAX)
        .collect();
    (!query.is_empty()).then(|| json!({ "query": query, "limit": RESULTS_MAX }))
}

/// Returns the `read_file` arguments for the text around the best results, because a search result omits the
/// code or list that follows it.
fn read_arguments(found: &[Passage]) -> Vec<Value> {
    let mut centers: Vec<&Passage> = Vec::new();
    for passage in found {
        let is_covered = centers.iter().any(|center| {
            let covered =
                center.start.saturating_sub(BEFORE_BYTES)..center.start + AFTER_BYTES - BEFORE_BYTES;
            center.path == passage.path && covered.contains(&passage.start)
        });
        if !is_covered && centers.len() < RANGES_MAX {
            centers.push(passage);
        }
    }
    let range = |center: &Passage| json!({ "path": center.path, "start": center.start.saturating_sub(BEFORE_BYTES), "bytes": BEFORE_BYTES + AFTER_BYTES });
    centers.into_iter().map(range).collect()
}

/// Returns the distinct passages, sorted by path and offset.
pub(super) fn sorted_passages(found: &[Passage]) -> Vec<Passage> {
    let mut passages = found.to_vec();
    passages.sort_by(|one, other| (&one.path, one.start).cmp(&(&other.path, other.start)));
    passages.dedup_by(|one, other| one.path == other.path && one.start == other.start);
    passages
}
