//! Handles a restarted program's request that diverges from the journal: describes the difference, and decides whether
//! the task may continue.

use std::sync::Arc;

use anthill_contracts::digest::{Blob, Digest};
use anthill_contracts::job::request::JournaledRequest;
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::ports::model::{Message, ModelRequest};
use anthill_contracts::ports::store::Store;
use ractor::ActorProcessingErr;
use serde_json::Value;

use super::references::RequestReader;
use super::resemblance::{self, Resemblance};
use super::state::{AgentMessage, AgentStage, AgentState, MismatchReport, json_blob};
use super::timestamp_match::{self, JobPeriod};
use crate::agent::{AgentEvent, AgentFailure};
use crate::program_loop::ProgramRequest;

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
    /// Starts a search for a recorded model call that differs from this request only harmlessly. Returns `false` if there
    /// is nothing to search for.
    pub(super) fn search_record(
        &mut self,
        program_request: &ProgramRequest,
    ) -> Result<bool, ActorProcessingErr> {
        let (AgentStage::Program(running), ProgramRequest::Model(request)) = (&self.stage, program_request)
        else {
            return Ok(false);
        };
        let machine = &running.machine;
        if request.raw.is_none()
            || !machine.has_unreplayed()
            || machine
                .recorded_body(request_blob(program_request)?.digest())
                .is_some()
        {
            return Ok(false);
        }
        let candidates = machine.search_candidates();
        if candidates.calls.is_empty() {
            return Ok(false);
        }
        let period = JobPeriod::of(self.arguments.job_id, self.arguments.ports.clock.now());
        let store = Arc::clone(&self.arguments.ports.store);
        let request = Arc::clone(request);
        self.spawn(self.arguments.span.clone(), async move {
            let found = resemblance::search(store, &request, period, candidates).await;
            AgentMessage::Searched(ProgramRequest::Model(request), found)
        });
        Ok(true)
    }

    pub(super) fn on_searched(
        &mut self,
        request: ProgramRequest,
        found: Resemblance,
    ) -> Result<(), ActorProcessingErr> {
        let AgentStage::Program(running) = &mut self.stage else {
            return Ok(());
        };
        let seq = match found {
            Resemblance::Equivalent(seq) => seq,
            // The recorded date may be the subject of a parallel request, which is then about to arrive.
            Resemblance::OtherTime(_)
                if !running.replay.has_other_times
                    && running.inbox.as_ref().is_some_and(|inbox| inbox.postpone()) =>
            {
                return self.send_to_program::<()>(None);
            }
            Resemblance::OtherTime(seq) => {
                running.replay.has_other_times = true;
                seq
            }
            Resemblance::Different { closest } => {
                running.machine.count_failed_search();
                return self.serve_request(request, closest);
            }
        };
        let Some(known) = running.machine.mark_replayed(seq) else {
            return self.serve_request(request, None);
        };
        running.remember_reply(&known.answer);
        self.send_to_program(Some(&known.answer))
    }

    /// Describes how a request differs from the recorded one that was `expected`. `write` is the tool of a recorded write
    /// that has not been replayed.
    pub(super) fn on_mismatch(
        &mut self,
        request: ProgramRequest,
        expected: Option<(u32, Digest)>,
        write: Option<String>,
    ) -> Result<(), ActorProcessingErr> {
        let new = match &request {
            ProgramRequest::Model(request) => resemblance::normalize(request),
            ProgramRequest::Tool { call, .. } => serde_json::to_value(&**call)?,
        };
        let store = Arc::clone(&self.arguments.ports.store);
        self.spawn(self.arguments.span.clone(), async move {
            let difference = match expected {
                None => "the request is not on record".to_owned(),
                Some((seq, digest)) => {
                    let place = load_request(store, digest)
                        .await
                        .map(|old| describe_change(&old, &new));
                    format!("the request differs from step {seq}{}", place.unwrap_or_default())
                }
            };
            AgentMessage::Compared(Box::new(MismatchReport {
                request,
                difference,
                write,
            }))
        });
        Ok(())
    }

    pub(super) fn on_compared(&mut self, report: MismatchReport) -> Result<(), ActorProcessingErr> {
        let AgentStage::Program(running) = &mut self.stage else {
            return Ok(());
        };
        let Some(tool) = report.write else {
            if running.replay.is_record_only {
                return self.pause_as_diverged(format!("after a restart, {}", report.difference));
            }
            running.mismatch = Some(report.difference);
            return self.serve_request(report.request, None);
        };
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
        self.pause_as_diverged(detail)
    }

    pub(super) fn pause_as_diverged(&mut self, detail: String) -> Result<(), ActorProcessingErr> {
        let failure = AgentFailure {
            reason: ReasonCode::Diverged,
            detail,
            concerns_job: true,
        };
        self.report_final(AgentEvent::Failed { failure })
    }
}

/// Loads a recorded tool call, or a recorded model request in its normal form.
async fn load_request(store: Arc<dyn Store>, body: Digest) -> Option<Value> {
    let stored: Value = serde_json::from_slice(store.blob(body).await.ok()?.bytes()).ok()?;
    if stored.get("tool").is_some() {
        return Some(stored);
    }
    RequestReader::new(store)
        .read(body)
        .await
        .ok()
        .map(resemblance::normalize)
}

/// Describes how two requests differ. A difference in timestamps is reported only if nothing else differs.
fn describe_change(old: &Value, new: &Value) -> String {
    let [old_masked, new_masked] = [old, new].map(timestamp_match::mask_timestamps);
    if old_masked == new_masked {
        describe_difference("", old, new)
    } else {
        describe_difference("", &old_masked, &new_masked)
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
