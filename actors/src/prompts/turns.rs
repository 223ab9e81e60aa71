//! Renders recorded turns as messages.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, PoisonError};

use anthill_bundle::roles::Roles;
use anthill_contracts::job::artifact::Violation;
use anthill_contracts::job::attachment::{Attachment, IMAGES_REMEDY, OMITTED_IMAGE, is_attachment_path};
use anthill_contracts::job::conversation::DEFERRED;
use anthill_contracts::job::document::{Passage, SkipReason};
use anthill_contracts::job::prompts::TaskWarning;
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::ports::model::{Message, ModelReply, ModelRequest};
use anthill_contracts::ports::tool::{ToolCall, ToolOutput, ToolRun, json_bytes};
use anthill_text::line::shorten;
use minijinja::{Value, context};

use super::pages::{Pager, Pages, TAKE_NOTES};
use super::{ConversationTurn, fence};
use crate::answer::text_calls;
use crate::attachments::NOT_SHOWN_PREFIX;

/// Maximum number of violations shown to a model at once.
const VIOLATIONS_MAX: usize = 24;

/// Maximum length of a write's arguments when a prompt lists the write. In prompt version 1, this also limits a violation.
const EXCERPT_CHARS_MAX: usize = 500;

/// Maximum length of a violation's detail.
const DETAIL_CHARS_MAX: usize = 2000;

/// The message for an agent whose searches find nothing new.
const STOP_SEARCHING: &str = "Your recent searches found nothing new, so make no more tool calls. Answer with what you have, and say what you could not find.";

/// The text that prompts show instead of a chat tool's recorded result. A small model would not realize from the original
/// result that it must still reply.
const DEFERRED_RESULT_TEXT: &str =
    "Accepted. It takes effect when this turn ends. Continue, and finish with a reply to the user.";

/// Introduces the turns of earlier conversations in the first message of a new one.
pub(super) const RECAP: &str =
    "\n\nYou have already worked on this task. A record of that work follows. Continue from where it ends.";

/// A message after the first one in a request under construction.
pub(super) struct DraftMessage {
    pub(super) message: Message,
    /// The message's name in the manifest.
    pub(super) name: String,
    /// The passages that a tool result contains.
    pub(super) passages: Vec<Passage>,
    /// The files of a tool result.
    pub(super) attachments: Vec<Attachment>,
    /// Whether this is a tool result, which may be dropped.
    pub(super) is_result: bool,
    /// Whether the content was dropped.
    pub(super) is_dropped: bool,
    /// Whether this is a result that no response has followed yet. Such a result is never dropped.
    pub(super) is_unread: bool,
    /// The note that replaces the content if it is dropped.
    placeholder: String,
}

impl DraftMessage {
    fn new(name: impl Into<String>, message: Message) -> Self {
        Self {
            message,
            name: name.into(),
            passages: Vec::new(),
            attachments: Vec::new(),
            is_result: false,
            is_dropped: false,
            is_unread: false,
            placeholder: String::new(),
        }
    }

    /// Replaces a tool result with its placeholder.
    pub(super) fn drop_content(&mut self) {
        if let Message::Tool { text, .. } = &mut self.message {
            *text = std::mem::take(&mut self.placeholder);
        }
        self.passages.clear();
        self.attachments.clear();
        self.is_dropped = true;
    }

    /// Drops the provider's state, which is valid only in the conversation that produced it.
    pub(super) fn drop_provider_state(&mut self) {
        if let Message::Assistant { state, .. } = &mut self.message {
            *state = None;
        }
    }

    /// Returns the size that counts toward the token limit, including tool calls.
    pub(super) fn bytes(&self) -> usize {
        let tokens: u64 = self
            .attachments
            .iter()
            .map(|each| each.size.typical_tokens())
            .sum();
        match &self.message {
            Message::User { text, .. } | Message::Tool { text, .. } => {
                text.len() + usize::try_from(tokens * 4).unwrap_or(0)
            }
            Message::Assistant {
                text,
                tool_calls,
                state,
            } => {
                let calls: usize = tool_calls
                    .iter()
                    .map(|call| call.call.len() + call.tool.len() + json_bytes(&call.args))
                    .sum();
                let state = state.as_ref().map_or(0, |state| json_bytes(&state.value));
                text.len() + calls + state
            }
        }
    }
}

/// A cache of the fence names of tool results. Each name is a hash of the content, and every request shows all results
/// again.
#[derive(Debug, Default)]
pub(super) struct FenceNames(Mutex<BTreeMap<usize, (Arc<ToolOutput>, String)>>);

impl FenceNames {
    fn name_for(&self, output: &Arc<ToolOutput>) -> String {
        let mut names = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        // The cache is keyed by address, so retain the result to prevent another one from reusing that
        // address.
        let (_, name) = names
            .entry(Arc::as_ptr(output).addr())
            .or_insert_with(|| (Arc::clone(output), fence::name(&output.text)));
        name.clone()
    }
}

/// The context for rendering turns as messages.
pub(super) struct TurnWriter<'a> {
    pub(super) roles: &'a Roles,
    /// Whether a rejection asks for lessons.
    pub(super) asks_for_lessons: bool,
    pub(super) names: &'a FenceNames,
    pub(super) pager: Option<&'a Pager>,
    pub(super) pages: Pages,
}

/// Renders turns as messages. Providers reject a tool call without a result, so such a call gets a placeholder.
pub(super) fn draft_messages(turns: &[ConversationTurn], writer: &TurnWriter<'_>) -> Vec<DraftMessage> {
    let roles = writer.roles;
    let last_reply = turns
        .iter()
        .rposition(|turn| matches!(turn, ConversationTurn::Reply(_)));
    let mut drafted = Vec::with_capacity(turns.len());
    let mut open: VecDeque<&ToolCall> = VecDeque::new();
    let mut steering = Vec::new();
    for (position, turn) in turns.iter().enumerate() {
        match turn {
            ConversationTurn::Tool { seq, call, output } => {
                if let Some(position) = open.iter().position(|waiting| waiting.call == call.call) {
                    open.remove(position);
                }
                drafted.push(DraftMessage {
                    is_unread: Some(position) > last_reply && !roles.is_v1(),
                    ..writer.result_message(*seq, call, output)
                });
            }
            ConversationTurn::Reply(reply) => {
                close_open_calls(&mut open, &mut drafted);
                open.extend(&reply.tool_calls);
                drafted.push(reply_message(reply));
            }
            ConversationTurn::Rejected(violations) => {
                close_open_calls(&mut open, &mut drafted);
                drafted.push(DraftMessage::new(
                    "rejected",
                    rejection_message(violations, roles, writer.asks_for_lessons),
                ));
            }
            ConversationTurn::AnswerNow => {
                close_open_calls(&mut open, &mut drafted);
                drafted.push(DraftMessage::new(
                    "enough",
                    Message::user(roles.versioned_text(STOP_SEARCHING)),
                ));
            }
            ConversationTurn::Summary(text) if text.is_empty() => {}
            ConversationTurn::Summary(text) => {
                let summary = format!("Your summary of it:\n{}", fence::wrap(text));
                drafted.push(DraftMessage::new("summary", Message::user(summary)));
            }
            ConversationTurn::EarlierWrite(call) => {
                let args = shorten(&call.args.to_string(), EXCERPT_CHARS_MAX);
                let text = format!(
                    "You called {} {args}. It took effect, so do not call it again.",
                    call.tool
                );
                drafted.push(DraftMessage::new("wrote", Message::user(text)));
            }
            ConversationTurn::Steered(message) => {
                steering.push(DraftMessage::new("steering", Message::user(message.text.clone())));
            }
            ConversationTurn::NewConversation | ConversationTurn::TooLong(_) => {}
        }
        if open.is_empty() {
            drafted.append(&mut steering);
        }
    }
    close_open_calls(&mut open, &mut drafted);
    drafted
}

/// Whether a request is the first of a new conversation. Checks the last message, because chat history may precede the recap.
pub(crate) fn starts_new_conversation(request: &ModelRequest) -> bool {
    request.hints.folded_messages > 0
        && matches!(request.messages.last(), Some(Message::User { text, .. }) if text.contains(RECAP))
}

/// Appends a message of an earlier conversation to the first message of a new one.
pub(super) fn append_recap(message: &Message, first: &mut String) {
    match message {
        Message::User { text, .. } => first.extend(["\n\n", text]),
        Message::Assistant { text, tool_calls, .. } => {
            if !text.trim().is_empty() {
                first.extend(["\n\nYou wrote:\n", text]);
            }
            for call in tool_calls {
                first.extend(["\n\nYou called ", &call.tool, " ", &call.args.to_string()]);
            }
        }
        Message::Tool { tool, text, .. } => first.extend(["\n\nResult of ", tool, ":\n", text]),
    }
}

fn close_open_calls(open: &mut VecDeque<&ToolCall>, drafted: &mut Vec<DraftMessage>) {
    for call in open.drain(..) {
        let message = Message::Tool {
            call: call.call.clone(),
            tool: call.tool.clone(),
            text: "this call has no result".to_owned(),
        };
        drafted.push(DraftMessage::new(format!("tool:{}", call.tool), message));
    }
}

fn reply_message(reply: &ModelReply) -> DraftMessage {
    let silent = reply.text.trim().is_empty() && reply.tool_calls.is_empty();
    let text = if silent {
        "(no answer)"
    } else {
        reply.text.as_str()
    };
    let message = Message::Assistant {
        text: text.to_owned(),
        tool_calls: reply.tool_calls.clone(),
        state: reply.state.clone(),
    };
    DraftMessage::new("reply", message)
}

impl TurnWriter<'_> {
    fn result_message(&self, seq: u32, call: &ToolCall, output: &Arc<ToolOutput>) -> DraftMessage {
        let is_v1 = self.roles.is_v1();
        let own = self.roles.own_tools().tools.get(&call.tool);
        let page = self.pager.zip(self.pages.get(&seq));
        let shown = &output.text[..page.map_or(output.text.len(), |(_, page)| page.shown.len())];
        let mut text = match own.map(|tool| &tool.run) {
            // A skill's text is instructions from the bundle, so it is not fenced as data.
            Some(ToolRun::SkillText(_)) if !is_v1 => shown.to_owned(),
            None if !is_v1 && shown == DEFERRED => DEFERRED_RESULT_TEXT.to_owned(),
            _ => fence::wrap_in(&self.names.name_for(output), shown),
        };
        if !output.ok {
            text = format!("The call failed.\n{text}");
        }
        if let Some(note) = &output.note {
            text = format!("{note}\n{text}");
        }
        if output.truncated && is_v1 {
            text.push_str("\nThe result was cut at its cap.");
        }
        let unfinished = page.filter(|(_, page)| page.shown.end < page.total);
        let read_on = unfinished.map_or_else(String::new, |(pager, page)| {
            let end = page.shown.end;
            let rest = page.total - end;
            format!(
                "\n[{rest} more bytes follow. To read them, {}.]",
                pager.call_hint(page.step, end)
            )
        });
        if unfinished.is_some() {
            text.extend([TAKE_NOTES, &read_on]);
        }
        let has_written = output.ok && own.is_some_and(|tool| tool.effect.writes());
        let advice = match (page, has_written) {
            (Some((pager, page)), _) => {
                format!(
                    "to see it again, {}",
                    pager.call_hint(page.step, page.shown.start)
                )
            }
            (None, true) => "the call succeeded, so do not make it again".to_owned(),
            (None, false) => "call the tool again if it is needed".to_owned(),
        };
        let outcome = if has_written && page.is_some() {
            "the call succeeded, so do not repeat it; "
        } else {
            ""
        };
        let is_whole = shown.len() == output.text.len();
        let passages = output
            .passages
            .iter()
            .filter(|passage| is_whole || shown.contains(&passage.text));
        DraftMessage {
            passages: passages.cloned().collect(),
            attachments: Attachment::in_output(output).collect(),
            is_result: true,
            placeholder: format!(
                "[a result of {} bytes was left out to keep the prompt short; {outcome}{advice}]{read_on}",
                text.len()
            ),
            ..DraftMessage::new(
                format!("tool:{}", call.tool),
                Message::Tool {
                    call: call.call.clone(),
                    tool: call.tool.clone(),
                    text,
                },
            )
        }
    }
}

/// Returns the warning for a tool result whose image the model did not see.
pub(super) fn unseen_image(turn: &ConversationTurn) -> Option<TaskWarning> {
    let ConversationTurn::Tool { call, output, .. } = turn else {
        return None;
    };
    let refusal = output
        .text
        .lines()
        .find_map(|line| line.strip_prefix(NOT_SHOWN_PREFIX));
    let is_unread = !output.ok
        && call.tool == "read_file"
        && call.args["path"].as_str().is_some_and(is_attachment_path)
        && [SkipReason::Binary, SkipReason::Scanned]
            .iter()
            .any(|reason| output.text.ends_with(reason.description()));
    let is_off = is_unread || output.text.lines().any(|line| line == OMITTED_IMAGE);
    let reason = refusal.map(|reason| shorten(reason.trim_end_matches(']'), 200));
    reason
        .or_else(|| is_off.then(|| IMAGES_REMEDY.to_owned()))
        .map(TaskWarning::ImageUnseen)
}

/// Whether a rejection concerns an answer's content rather than its format.
pub(super) fn is_content_rejection(violations: &[Violation]) -> bool {
    violations
        .iter()
        .any(|violation| violation.reason != ReasonCode::ContractViolation)
}

fn rejection_message(violations: &[Violation], roles: &Roles, asks_for_lessons: bool) -> Message {
    // The default note asks for an answer in the same format, so the model would write the call as text again.
    if let [only] = violations
        && text_calls::violation_to_failure(only).is_some()
    {
        return Message::user(&only.detail);
    }
    let mut flaws: Vec<String> = violations
        .iter()
        .take(VIOLATIONS_MAX)
        .map(|violation| format_violation(violation, roles))
        .collect();
    if violations.len() > VIOLATIONS_MAX {
        flaws.push(format!(
            "and {} more of this kind",
            violations.len() - VIOLATIONS_MAX
        ));
    }
    let flaws: Vec<Value> = flaws.into_iter().map(Value::from).collect();
    let told = roles.rejected(context! { flaws => flaws.as_slice() });
    let mut told = told.expect("the template is compiled in, and filled by a test");
    if asks_for_lessons && is_content_rejection(violations) {
        told.extend(["\n\n", &roles.fragment("lessons").unwrap_or_default()]);
    }
    Message::user(told)
}

/// Formats a violation on one line. Its detail may quote the model, so line breaks are collapsed.
fn format_violation(violation: &Violation, roles: &Roles) -> String {
    if !roles.is_v1() {
        return format!(
            "{}: {}",
            violation.reason,
            shorten(&violation.detail, DETAIL_CHARS_MAX)
        );
    }
    let detail = violation.detail.split_whitespace().collect::<Vec<_>>().join(" ");
    let detail: String = detail.chars().take(EXCERPT_CHARS_MAX).collect();
    format!("{}: {detail}", violation.reason)
}

#[cfg(test)]
mod tests;
