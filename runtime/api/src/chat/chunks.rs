//! Encodes one reply as an AI SDK UI message stream. The SDK's client cannot resume from a cursor, so each
//! stream contains the whole reply.

use anthill_contracts::job::status::JobStatus;
use anthill_contracts::ports::conversations::{
    ConversationEvent, ConversationUpdate, ConversationUpdates, TextChange,
};
use axum::response::{IntoResponse as _, Response};
use futures::stream::{self, StreamExt as _};
use serde_json::{Value, json};

use crate::events::{Stopping, sse_response, wait_for_stop};

pub(super) fn reply_id(to: u64) -> String {
    format!("reply-{to}")
}

/// Returns a response that streams the reply to one message. `to` is that message's `seq`, and `updates` are the
/// conversation's updates after it.
pub(super) fn reply_response(
    updates: ConversationUpdates,
    to: u64,
    can_withdraw: bool,
    stopping: Stopping,
) -> Response {
    let reply = ReplyEncoder {
        to,
        can_withdraw,
        ..ReplyEncoder::default()
    };
    let start = json!({ "type": "start", "messageId": reply_id(to), "messageMetadata": { "to": to, "status": "running" } });
    let rest = stream::unfold(
        (reply, updates.take_until(wait_for_stop(stopping)).boxed()),
        |(mut reply, mut updates)| async move {
            if reply.has_ended {
                return None;
            }
            match updates.next().await {
            Some(Ok(update)) => reply.apply(update),
            _ => reply.end(json!({ "type": "error", "errorText": "The connection was interrupted. Reload the chat." })),
        }
            Some((stream::iter(std::mem::take(&mut reply.chunks)), (reply, updates)))
        },
    );
    let lines = stream::iter([start])
        .chain(rest.flatten())
        .map(|chunk| chunk.to_string())
        .chain(stream::iter(["[DONE]".to_owned()]));
    (
        [("x-vercel-ai-ui-message-stream", "v1")],
        sse_response(lines.map(|line| Ok(format!("data: {line}\n\n").into()))),
    )
        .into_response()
}

#[derive(Default)]
struct ReplyEncoder {
    to: u64,
    can_withdraw: bool,
    /// The text sent so far in the open text part.
    sent: String,
    chunks: Vec<Value>,
    has_ended: bool,
}

impl ReplyEncoder {
    fn apply(&mut self, update: ConversationUpdate) {
        match update {
            ConversationUpdate::Text(to, change) if to == self.to => {
                let mut text = self.sent.clone();
                change.apply(&mut text);
                self.set_text(text);
            }
            ConversationUpdate::Text(..) => {}
            ConversationUpdate::Entry(entry) => match entry.event {
                ConversationEvent::Waiting { .. } => self.set_status("waiting"),
                ConversationEvent::Reply { to, end } if to == self.to => {
                    // A message that joined a running turn gets no text here, because that turn has its own stream.
                    self.set_text(if end.steered.contains(&to) {
                        String::new()
                    } else {
                        end.shown()
                    });
                    self.set_status(end.status.as_str());
                    self.end(match end.status {
                        JobStatus::Succeeded => json!({ "type": "finish", "finishReason": "stop" }),
                        JobStatus::Cancelled => json!({ "type": "finish", "finishReason": "other" }),
                        _ => json!({ "type": "error", "errorText": "The agent could not answer." }),
                    });
                }
                ConversationEvent::Submitted { .. } | ConversationEvent::Resumed => {
                    self.set_status("running");
                }
                _ => {}
            },
        }
    }

    fn set_text(&mut self, text: String) {
        let change = TextChange::between(&self.sent, &text);
        if change.replaces {
            self.chunks.push(json!({ "type": "text-end", "id": "text", "providerMetadata": { "anthill": { "withdrawn": true } } }));
            self.chunks
                .extend(self.can_withdraw.then(|| json!({ "type": "reset-step" })));
        }
        if !change.text.is_empty() {
            self.chunks.extend(
                (change.replaces || self.sent.is_empty())
                    .then(|| json!({ "type": "text-start", "id": "text" })),
            );
            self.chunks
                .push(json!({ "type": "text-delta", "id": "text", "delta": change.text }));
        }
        self.sent = text;
    }

    fn set_status(&mut self, status: &str) {
        self.chunks
            .push(json!({ "type": "message-metadata", "messageMetadata": { "status": status } }));
    }

    fn end(&mut self, last: Value) {
        self.chunks
            .extend((!self.sent.is_empty()).then(|| json!({ "type": "text-end", "id": "text" })));
        self.chunks.push(last);
        self.has_ended = true;
    }
}

#[cfg(test)]
mod tests {
    //! The chunks for each version of the AI SDK.

    use super::*;

    #[test]
    fn version_6_gets_a_mark_instead_of_a_reset() {
        for can_withdraw in [false, true] {
            let mut reply = ReplyEncoder {
                can_withdraw,
                ..ReplyEncoder::default()
            };
            reply.set_text("wrong".to_owned());
            reply.set_text("right".to_owned());
            assert_eq!(reply.chunks[2]["providerMetadata"]["anthill"]["withdrawn"], true);
            assert_eq!(
                reply.chunks[3]["type"],
                if can_withdraw { "reset-step" } else { "text-start" }
            );
        }
    }
}
