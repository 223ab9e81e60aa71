//! Handles a restarted program's request that diverges from the journal: describes the difference, and decides whether
//! the task may continue.

use std::sync::Arc;

use anthill_contracts::digest::Blob;
use anthill_contracts::job::request::JournaledRequest;
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::ports::model::{Message, ModelRequest};
use ractor::ActorProcessingErr;
use serde_json::Value;

use super::references::RequestReader;
use super::state::{AgentMessage, AgentStage, AgentState, MismatchReport, json_blob};
use super::timestamp_match;
use crate::agent::{AgentEvent, AgentFailure};
use crate::program_loop::{Mismatch, ProgramRequest};

/// The number of characters shown on each side of a difference.
const CONTEXT_CHARS: usize = 30;

/// Returns the full encoding of a request, whose digest identifies it for replay.
pub(super) fn request_blob(program_request: &ProgramRequest) -> Result<Blob, ActorProcessingErr> {
    match program_request {
        ProgramRequest::Model(request) => Ok(Blob::new(JournaledRequest::encode(
            &without_state(request),
            None,
        )?)),
        ProgramRequest::Tool { call, .. } => json_blob(&**call),
    }
}

/// Removes provider state from a request. The program is not expected to repeat that state, which is recorded with the
/// replies.
pub(super) fn without_state(request: &Arc<ModelRequest>) -> Arc<ModelRequest> {
    let mut request = Arc::clone(request);
    let has_state = |message: &Message| matches!(message, Message::Assistant { state: Some(_), .. });
    if request.messages.iter().any(has_state) {
        for message in &mut Arc::make_mut(&mut request).messages {
            if let Message::Assistant { state, .. } = message {
                *state = None;
            }
        }
    }
    request
}

impl AgentState {
    pub(super) fn on_mismatch(
        &mut self,
        program_request: ProgramRequest,
        request: Blob,
        Mismatch { expected, write }: Mismatch,
    ) {
        let candidates = match (&self.stage, &program_request) {
            (AgentStage::Program(running), ProgramRequest::Model(request)) if request.raw.is_some() => {
                running.machine.calls_before_write()
            }
            _ => Vec::new(),
        };
        let now = self.arguments.ports.clock.now();
        let store = Arc::clone(&self.arguments.ports.store);
        self.spawn(self.arguments.span.clone(), async move {
            let similar =
                timestamp_match::find_similar(Arc::clone(&store), request.bytes(), now, candidates).await;
            let difference = match expected {
                None => "the request is not on record".to_owned(),
                Some((seq, digest)) => {
                    let parse = |blob: &Blob| serde_json::from_slice(blob.bytes()).unwrap_or_default();
                    let mut old = store.blob(digest).await.ok().map(|blob| parse(&blob));
                    if old
                        .as_ref()
                        .is_some_and(|old: &Value| old.get("model").is_none() && old.get("tool").is_none())
                    {
                        let mut reader = RequestReader::new(store);
                        let whole = reader
                            .read(digest)
                            .await
                            .ok()
                            .and_then(|old| JournaledRequest::encode(old, None).ok());
                        old = whole.map(|whole| parse(&Blob::new(whole)));
                    }
                    let place = old.map(|old| describe_difference("", &old, &parse(&request)));
                    format!("the request differs from step {seq}{}", place.unwrap_or_default())
                }
            };
            AgentMessage::Compared(Box::new(MismatchReport {
                request: program_request,
                difference,
                write,
                similar,
            }))
        });
    }

    pub(super) fn on_compared(&mut self, report: MismatchReport) -> Result<(), ActorProcessingErr> {
        let Some(tool) = report.write else {
            if let AgentStage::Program(running) = &mut self.stage {
                running.mismatch = Some(report.difference);
            }
            return self.handle_request(report.request);
        };
        let AgentStage::Program(running) = &mut self.stage else {
            return Ok(());
        };
        if let Some(known) = report.similar.and_then(|seq| running.machine.mark_replayed(seq)) {
            running.remember_reply(&known.answer);
            return self.send_to_program(Some(&known.answer));
        }
        // The program may have requested the pending write concurrently, so postpone this request until that
        // one arrives.
        if running.inbox.as_ref().is_some_and(|inbox| inbox.postpone()) {
            return self.send_to_program::<()>(None);
        }
        self.report_divergence(&tool, &report.difference)
    }

    /// Pauses the job because its task did not repeat a recorded write.
    pub(super) fn report_divergence(
        &mut self,
        tool: &str,
        difference: &str,
    ) -> Result<(), ActorProcessingErr> {
        let detail = format!(
            "after a restart, the task did not ask again for its recorded or approved write `{tool}`: {difference}; restore the code \
             that asked for it, or cancel the job, and read the time, random values and data that can change inside steps"
        );
        let failure = AgentFailure {
            reason: ReasonCode::Diverged,
            detail,
            concerns_job: true,
        };
        self.report_final(AgentEvent::Failed { failure })
    }
}

/// Describes the first difference between two unequal values at or below the JSON pointer `at`.
fn describe_difference(at: &str, old: &Value, new: &Value) -> String {
    let unequal = match (old, new) {
        (Value::Object(one), Value::Object(other))
            if at.is_empty() && one.contains_key("tool") != other.contains_key("tool") =>
        {
            let kind = |request: &Value| {
                request["tool"]
                    .as_str()
                    .map_or_else(|| "the model".to_owned(), |name| format!("`{name}`"))
            };
            return format!(", which called {} instead of {}", kind(old), kind(new));
        }
        (Value::Object(one), Value::Object(other)) => {
            // Compare the tool first, because a different tool also has different arguments.
            let mut names = std::iter::once("tool").chain(one.keys().chain(other.keys()).map(String::as_str));
            let name = names.find(|name| old[name] != new[name]);
            name.map(|name| (name.chars().take(64).collect(), &old[name], &new[name]))
        }
        (Value::Array(one), Value::Array(other)) => {
            let index = (0..one.len().max(other.len())).find(|index| old[index] != new[index]);
            index.map(|index| (index.to_string(), &old[index], &new[index]))
        }
        _ => None,
    };
    if let Some((name, old, new)) = unequal {
        return describe_difference(&format!("{at}/{name}"), old, new);
    }
    let old = old.to_string();
    let new = new.to_string();
    let common = old
        .chars()
        .zip(new.chars())
        .take_while(|(one, other)| one == other)
        .count();
    let near = |text: &str| -> String {
        text.chars()
            .skip(common.saturating_sub(CONTEXT_CHARS))
            .take(2 * CONTEXT_CHARS)
            .collect()
    };
    format!(" at `{at}`: it was `{}` and is now `{}`", near(&old), near(&new))
}

#[cfg(test)]
mod tests;
