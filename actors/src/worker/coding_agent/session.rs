//! Saves an agent's session together with its files, and reads them back.
//!
//! Both are saved in one step, at a point where they agree: the agent has asked for its next model reply, so no tool
//! is running, and its session files have the results of the last tool round. A restored agent is served the replies
//! and results that were recorded after that point, so it repeats an unfinished round exactly and at no cost.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use agent_client_protocol_schema::SessionId;
use anthill_contracts::digest::Digest;
use anthill_contracts::fault::AgentFailure;
use anthill_contracts::job::coding_agent::SAVE_SESSION;
use anthill_contracts::job::protocol::{AskReply, EarlierEffect, RuntimeMessage};
use anthill_contracts::job::step::{StepKind, StepRecord};
use anthill_contracts::job::wait::DELEGATE;
use anthill_contracts::ports::tool::{ToolCall, ToolOutput};
use anthill_contracts::ports::workspace::{HomeFiles, WorkspaceCallOutcome};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::model_calls::MAIN_CONVERSATION;
use super::tool_calls::{UNASKED_KEY, denial_note};
use super::tracked_call::abridge;
use super::{AgentRun, Interruption};
use crate::inbox::{REPORTED_KEY, StepReport};
use crate::program_loop::{PROGRAM_STEP_PREFIX, ReplayLog, StoredReply};
use crate::step_agent::{AgentPorts, Behavior as _};
use crate::worker::program::{current_round, result_message};
use crate::worker::{WorkerBehavior, load_json};
use crate::workspace::run_blocking;

/// The time for which session files must be unchanged to count as complete. Claude Code writes them with a delay of
/// up to this length.
const QUIET_TIME: Duration = Duration::from_millis(100);

/// Maximum number of such intervals for which a model call waits.
const POLLS_MAX: usize = 20;

/// The stored part of a `save_session` step, besides the changes to the workspace.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Checkpoint {
    pub(super) round: u32,
    /// The session, or the reason why it cannot be loaded.
    pub(super) session_id: Result<SessionId, String>,
    /// The agent's final message, if its turn had ended.
    pub(super) answer: Option<String>,
    /// The commands that were still running.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) commands: Vec<String>,
    /// The arguments of delegations that the restored agent will not request again.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) delegations: Vec<Map<String, Value>>,
    /// The changes to its session files since the previous checkpoint. `None` removes a file.
    files: BTreeMap<String, Option<FileDelta>>,
}

/// A file's new content, relative to its previous one. Sessions mostly grow at the end.
#[derive(Clone, Serialize, Deserialize)]
struct FileDelta {
    /// The number of leading bytes that are unchanged.
    keep: usize,
    /// The rest of the file.
    rest: String,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    base64: bool,
}

#[derive(Deserialize)]
struct StoredCheckpoint {
    session: Checkpoint,
}

/// The session as of the latest checkpoint.
#[derive(Default)]
pub(super) struct SessionStore {
    pub(super) files: HomeFiles,
    pub(super) last: Option<Checkpoint>,
    /// The number of tool rounds in a row whose results did not appear in the session files.
    misses: usize,
}

/// The events of the current round that a restarted agent is told about.
#[derive(Default)]
pub(super) struct RoundEvents {
    /// The writes that took effect, of which the saved session knows the first `saved_writes`.
    pub(super) writes: Vec<EarlierEffect>,
    pub(super) saved_writes: usize,
    /// The approved writes that have no result yet, as tool and arguments.
    pub(super) unfinished: Vec<(String, Map<String, Value>)>,
    /// Notes on the calls for which a tool round was undone since the session was saved.
    pub(super) denials: Vec<String>,
}

/// A task's steps, as a coding agent continues from them.
#[derive(Default)]
pub(super) struct History {
    pub(super) store: SessionStore,
    pub(super) replies: VecDeque<AskReply>,
    pub(super) results: Vec<(Digest, RuntimeMessage)>,
    pub(super) events: RoundEvents,
    /// Holds no answers. It gives a call that waited for approval its ID again.
    pub(super) log: ReplayLog,
}

fn unchanged_bytes(old: Option<&Vec<u8>>, new: &[u8]) -> usize {
    old.into_iter()
        .flatten()
        .zip(new)
        .take_while(|(old, new)| old == new)
        .count()
}

fn deltas(before: &HomeFiles, after: &HomeFiles) -> BTreeMap<String, Option<FileDelta>> {
    let removed = before.keys().filter(|path| !after.contains_key(*path));
    let changed = after
        .iter()
        .filter(|(path, bytes)| before.get(*path) != Some(bytes));
    let changed = changed.map(|(path, bytes)| {
        let keep = unchanged_bytes(before.get(path), bytes);
        let delta = match str::from_utf8(bytes) {
            Ok(text) => {
                let keep = text.floor_char_boundary(keep);
                FileDelta {
                    keep,
                    rest: text[keep..].to_owned(),
                    base64: false,
                }
            }
            Err(_) => FileDelta {
                keep,
                rest: STANDARD.encode(&bytes[keep..]),
                base64: true,
            },
        };
        (path.clone(), Some(delta))
    });
    removed.map(|path| (path.clone(), None)).chain(changed).collect()
}

impl SessionStore {
    fn apply(&mut self, mut checkpoint: Checkpoint) -> Result<(), AgentFailure> {
        for (path, delta) in std::mem::take(&mut checkpoint.files) {
            let Some(FileDelta { keep, rest, base64 }) = delta else {
                self.files.remove(&path);
                continue;
            };
            let rest = if base64 {
                STANDARD.decode(rest)
            } else {
                Ok(rest.into_bytes())
            };
            let file = self.files.entry(path).or_default();
            file.truncate(keep);
            file.extend(
                rest.map_err(|error| AgentFailure::defect(format!("a saved session is damaged: {error}")))?,
            );
        }
        self.last = Some(checkpoint);
        Ok(())
    }
}

impl History {
    pub(super) async fn load(ports: &AgentPorts, behavior: &WorkerBehavior) -> Result<Self, AgentFailure> {
        let task = &behavior.task;
        let is_checkpoint =
            |step: &StepRecord| matches!(&step.kind, StepKind::Tool { tool, .. } if tool == SAVE_SESSION);
        let last = task.history.steps.iter().rfind(|step| is_checkpoint(step));
        let mut history = Self::default();
        let mut has_answered = false;
        for step in &task.history.steps {
            if is_checkpoint(step) {
                let stored: StoredCheckpoint = load_json(ports, step.answer).await?;
                history.store.apply(stored.session)?;
                history.events.saved_writes = history.events.writes.len();
            }
            if step.round != current_round(task) {
                continue;
            }
            history.log.first_seq.get_or_insert(step.seq);
            let is_unsaved = last.is_none_or(|last| last.seq < step.seq);
            match step.kind {
                StepKind::Model { .. } if is_unsaved && !has_answered => {
                    let StoredReply { reply, within } = load_json(ports, step.answer).await?;
                    if within == MAIN_CONVERSATION && !reply.is_lost() && !reply.is_refusal() {
                        // A reply without calls is an answer or a summary. The model must see the restored state to write it.
                        has_answered = reply.tool_calls.is_empty();
                        history
                            .replies
                            .extend((!has_answered).then(|| AskReply::from(&*reply)));
                    }
                }
                StepKind::Tool {
                    call_id, ref tool, ..
                } if !is_checkpoint(step) => {
                    history.log.retired.insert(call_id);
                    let is_write = task.writes.contains_key(&call_id) || tool == DELEGATE;
                    if is_write || is_unsaved {
                        let call = load_json(ports, step.request).await?;
                        let output = load_json(ports, step.answer).await?;
                        behavior.observe(&call, &output);
                        history.add_call((call, output), is_write, is_unsaved.then_some(step.request));
                    }
                }
                StepKind::Tool { call_id, .. } => drop(history.log.retired.insert(call_id)),
                StepKind::Model { .. } => {}
            }
        }
        for (_, (tool, arguments)) in task.writes.iter().filter(|(id, _)| task.open_calls.contains(id)) {
            history
                .events
                .unfinished
                .push((tool.clone(), load_json(ports, *arguments).await?));
        }
        Ok(history)
    }

    /// Adds a recorded call. `unsaved` is the digest of its request if the saved session precedes it.
    fn add_call(
        &mut self,
        (call, mut output): (ToolCall, ToolOutput),
        is_write: bool,
        unsaved: Option<Digest>,
    ) {
        if is_write && output.ok {
            let effect = EarlierEffect {
                name: call.tool.clone(),
                args: call.args.clone(),
                result: output.text.clone(),
            };
            self.events.writes.push(effect);
            output.note =
                Some("This is the recorded result of the earlier call. It was not sent again.".to_owned());
        }
        let Some(request) = unsaved else { return };
        match call.call.strip_prefix(PROGRAM_STEP_PREFIX) {
            Some(REPORTED_KEY) => {}
            Some(UNASKED_KEY) if !output.ok => {
                self.replies.pop_back();
                self.events
                    .denials
                    .push(denial_note(&call.tool, &call.args, &output.text));
            }
            _ => self.results.push((request, result_message(&output))),
        }
    }
}

impl AgentRun {
    /// Returns the result that this call had before the agent was restored, if any.
    pub(super) fn recorded_result(&self, call: &ToolCall) -> Option<RuntimeMessage> {
        let request = Digest::of(&serde_json::to_vec(call).ok()?);
        let mut state = self.state();
        let place = state.results.iter().position(|(known, _)| *known == request)?;
        Some(state.results.remove(place).1)
    }

    /// Concludes the tool round with these calls, and saves it if the agent's session has its results.
    pub(super) async fn conclude_round(&self, call_ids: &[String]) -> Result<(), Interruption> {
        let mut store = self.store.lock().await;
        let is_replaying = !self.state().replies.is_empty();
        let mut files = Ok(store.files.clone());
        let mut is_complete = false;
        // Wait less for an agent that seems to write its session only after a turn.
        let polls = if store.misses < 2 || self.has_restrictions() {
            POLLS_MAX
        } else {
            2
        };
        for _ in 0..polls {
            let previous = std::mem::replace(&mut files, self.read_session().await);
            let has_results = |files: &HomeFiles| {
                let new: String = files
                    .iter()
                    .map(|(path, bytes)| {
                        String::from_utf8_lossy(&bytes[unchanged_bytes(store.files.get(path), bytes)..])
                    })
                    .collect();
                call_ids.iter().all(|id| self.setup.has_result(&new, id))
            };
            let is_quiet = previous == files && !self.state().has_open_call();
            is_complete = is_quiet && files.as_ref().ok().is_none_or(has_results);
            if is_complete {
                break;
            }
            tokio::time::sleep(QUIET_TIME).await;
        }
        store.misses = if is_complete { 0 } else { store.misses + 1 };
        // The agent's reports of its calls may have arrived after its request.
        self.decide_unasked_calls().await?;
        {
            let mut state = self.state();
            state.forget_ended_calls();
            state.unsaved.in_earlier_rounds |= std::mem::take(&mut state.unsaved.in_latest_reply);
        }
        // A checkpoint must not separate recorded replies from the point at which they apply.
        if is_complete && !is_replaying {
            self.save(&mut store, files, None).await?;
        }
        Ok(())
    }

    /// Makes sure that a delegation starts from the agent's current files, and that no call of the agent's own runs again on
    /// top of the subtask's changes. Returns `false` if the agent must first finish its tool round.
    pub(super) async fn prepare_delegation(&self, args: &Map<String, Value>) -> Result<bool, Interruption> {
        let mut store = self.store.lock().await;
        let shares_files = self.ports.workspace.is_some();
        let has_own_login = self.setup.has_own_login;
        {
            let mut state = self.state();
            // Without a session, this continues a delegation that a checkpoint remembers.
            let Some((_, can_load)) = state.session else {
                return Ok(true);
            };
            if can_load && !has_own_login && !(shares_files && state.unsaved.in_earlier_rounds) {
                return Ok(!(shares_files && state.unsaved.in_latest_reply));
            }
            state.delegations.push(args.clone());
            state.replies.clear();
        }
        self.decide_unasked_calls().await?;
        let files = if has_own_login {
            tokio::time::sleep(QUIET_TIME * 5).await;
            self.read_session().await
        } else {
            Err("its session was not saved before it delegated".to_owned())
        };
        self.save(&mut store, files, None).await.map(|()| true)
    }

    /// Saves the end of a turn, with the agent's final message.
    pub(super) async fn conclude_turn(&self, answer: String) -> Result<(), Interruption> {
        let mut store = self.store.lock().await;
        self.decide_unasked_calls().await?;
        self.report_open_calls().await?;
        self.state().replies.clear();
        let files = self.read_session().await;
        self.save(&mut store, files, Some(answer)).await
    }

    /// Reads the agent's session files. An error completes the sentence "it started over, because".
    async fn read_session(&self) -> Result<HomeFiles, String> {
        if self
            .state()
            .session
            .as_ref()
            .is_none_or(|(_, can_load)| !can_load)
        {
            return Err("it cannot load sessions".to_owned());
        }
        let site = Arc::clone(&self.site);
        let directories = self.setup.session_dirs();
        let redact = self.redact.clone();
        let read = run_blocking(move || {
            let mut files = site.read_home(directories);
            if let (Ok(files), Some(redact)) = (&mut files, redact) {
                for bytes in files.values_mut() {
                    *bytes = redact(bytes);
                }
            }
            Ok(files)
        });
        let files = read.await.map_err(|failure| failure.detail).flatten();
        files.map_err(|problem| format!("its session could not be saved: {problem}"))
    }

    async fn save(
        &self,
        store: &mut SessionStore,
        files: Result<HomeFiles, String>,
        answer: Option<String>,
    ) -> Result<(), Interruption> {
        let site = Arc::clone(&self.site);
        let taken = run_blocking(move || Ok(site.take_changes())).await;
        let WorkspaceCallOutcome { text, edit } =
            taken.map_err(|failure| Interruption::Failed(failure.detail))?;
        let diff = match text {
            Ok(diff) => diff,
            // The agent may still remove what does not fit.
            Err(_) if answer.is_none() => return Ok(()),
            Err(problem) => return Err(Interruption::Failed(problem)),
        };
        let session = self.state().session.clone().map(|(id, _)| id);
        let commands = self.state().running_commands();
        let delegations = self.state().delegations.clone();
        let mut checkpoint = Checkpoint {
            round: current_round(&self.task),
            session_id: files
                .as_ref()
                .map_err(String::clone)
                .and_then(|_| session.ok_or_else(String::new)),
            answer,
            commands,
            delegations,
            files: files.as_ref().map_or_default(|files| deltas(&store.files, files)),
        };
        // Without a workspace, the agent's files are part of its session.
        let edit = edit.filter(|_| self.ports.workspace.is_some());
        let report = StepReport {
            output: ToolOutput {
                has_edited: edit.is_some(),
                edit: edit.map(Box::new),
                ..ToolOutput::success(if diff.is_empty() {
                    "no files changed".to_owned()
                } else {
                    abridge(diff)
                })
            },
            session: Some(serde_json::json!(checkpoint)),
            warning: None,
        };
        self.report(SAVE_SESSION, REPORTED_KEY, Map::new(), report)
            .await?;
        self.state().results.clear();
        self.state().unsaved.in_earlier_rounds = false;
        if let Ok(files) = files {
            store.files = files;
        }
        checkpoint.files.clear();
        store.last = Some(checkpoint);
        Ok(())
    }
}

#[cfg(test)]
mod tests;
