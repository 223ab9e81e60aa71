//! Compaction: a long conversation continues from a summary that the model writes in a recorded step.
//!
//! The system prompt and the first message are always retained. So are the latest rejection, steering
//! messages and the writes that took effect, because a summary could omit them.

use std::borrow::Cow;

use anthill_bundle::roles::Roles;
use anthill_contracts::ports::model::{Message, ModelRequest, ToolChoice};

use crate::step_loop::ConversationTurn;

const SUMMARY_REQUEST: &str = "Summarize your work so far. The summary will replace the turns above; your instructions stay. State what is \
                       done, what you found, and what remains. Do not call a tool or give the final answer now.";

/// Returns the turns that remain visible after compaction.
pub(super) fn visible_turns<'a>(turns: &'a [ConversationTurn], roles: &Roles) -> Cow<'a, [ConversationTurn]> {
    let Some(last) = turns
        .iter()
        .rposition(|turn| matches!(turn, ConversationTurn::Summary(text) if !text.is_empty()))
    else {
        return Cow::Borrowed(turns);
    };
    let (replaced, rest) = turns.split_at(last);
    let writes = |tool: &str| {
        roles
            .own_tools()
            .tools
            .get(tool)
            .is_some_and(|tool| tool.effect.writes())
    };
    let effects = replaced.iter().filter_map(|turn| match turn {
        ConversationTurn::Tool { call, output, .. } if output.ok && writes(&call.tool) => {
            Some(ConversationTurn::EarlierWrite(call.clone()))
        }
        ConversationTurn::Steered(_) => Some(turn.clone()),
        _ => None,
    });
    let rejection = replaced
        .iter()
        .rfind(|turn| matches!(turn, ConversationTurn::Rejected(_)))
        .cloned();
    effects.chain(rejection).chain(rest.iter().cloned()).collect()
}

/// Returns the turns since the last request for a summary.
pub(super) fn turns_since_summary(turns: &[ConversationTurn]) -> &[ConversationTurn] {
    turns
        .rsplit(|turn| matches!(turn, ConversationTurn::Summary(_)))
        .next()
        .unwrap_or_default()
}

/// Converts the next request into a request for a summary. The tools remain, so that the provider's cache still
/// applies.
pub(super) fn summary_request(mut request: ModelRequest) -> ModelRequest {
    request.messages.push(Message::user(SUMMARY_REQUEST));
    request.settings.tool_choice = (!request.tools.is_empty()).then_some(ToolChoice::None);
    request.answer_schema = None;
    request.hints.is_summary = true;
    request
}
