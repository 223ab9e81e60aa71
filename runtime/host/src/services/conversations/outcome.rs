//! Reads the outcome of a turn from its job, and applies the agent's notes, reminders and messages.

use anthill_bundle::roles::Roles;
use anthill_contracts::digest::Digest;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::{JobId, TaskId};
use anthill_contracts::job::call::CallState;
use anthill_contracts::job::coding_agent::{LOAD_SESSION, SAVE_SESSION};
use anthill_contracts::job::conversation::{
    CONVERSATION_TOOLS, DEFERRED, REMEMBER, REMIND, Remind, Reminder, SendMessage, TurnCall, TurnContext,
    TurnStep, format_preface,
};
use anthill_contracts::job::event::PROMPTS_FORMAT;
use anthill_contracts::job::prompts::TaskWarning;
use anthill_contracts::job::protocol::without_exception;
use anthill_contracts::job::state::JobState;
use anthill_contracts::job::step::StepKind;
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::ports::calls::{CallCursor, CallFilter, CallView};
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::conversations::{ConversationEvent, MessageSource, NewMessage, TurnEnd};
use anthill_contracts::ports::model::ModelReply;
use anthill_contracts::ports::services::{JobReads, PAGE_ROWS_MAX};
use anthill_contracts::ports::store::{JobRow, JobStatus, StepRow};
use anthill_contracts::ports::tool::{ToolCall, ToolOutput};
use anthill_contracts::{codes, stored};
use anthill_supervisors::conversation::{
    ActiveTurn, Attachment, ModelFeedback, Sender, hides_turns, unstarted_turn_end,
};
use anthill_text::share::fair_share;

use super::ConversationService;
use super::log::ConversationAddress;
use super::notes::UserNotes;

const READS_MAX: usize = 20;
/// The history keeps at least this many bytes of each call's arguments and of its result, however many calls a turn has.
const CALL_BYTES_MIN: usize = 1000;
const REMINDERS_MAX: usize = 32;

/// Whether the same request may succeed later.
pub(super) fn is_transient(problem: &UserError) -> bool {
    anthill_endpoint::http::http_status(problem.code).is_server_error()
        || [&codes::TENANT_LIMIT, &codes::FENCED, &codes::OWNER_CHANGED].contains(&problem.code)
}

/// Returns the event that ends a turn without a readable job.
pub(super) fn failure_event(turn: &ActiveTurn, detail: String) -> ConversationEvent {
    let status = if turn.stop.is_some() {
        JobStatus::Cancelled
    } else {
        JobStatus::Failed
    };
    end_event(
        turn,
        TurnEnd {
            job_id: turn.job_id,
            ..unstarted_turn_end(status, turn.stop.clone().unwrap_or(detail))
        },
    )
}

const fn end_event(turn: &ActiveTurn, end: TurnEnd) -> ConversationEvent {
    match turn.to {
        Some(to) => ConversationEvent::Reply { to, end },
        None => ConversationEvent::Summary(end),
    }
}

impl ConversationService {
    /// Returns the log entry for a turn whose job has ended. First applies the job's deferred calls to conversation tools,
    /// so that a crash repeats those calls instead of losing them.
    pub(super) async fn conclude_turn(
        &self,
        address: &ConversationAddress,
        turn: &ActiveTurn,
        job: JobRow,
    ) -> Result<(ConversationEvent, Attachment), UserError> {
        let jobs = self.jobs.reads(&turn.sender.caller);
        let mut context = turn.spec.conversation.as_deref().cloned().unwrap_or_default();
        let steps = jobs.steps(job.job_id).await?;
        let feedback = self.model_feedback(turn, &job, &steps);
        let mut end = TurnEnd {
            preface: read_preface(&*jobs, job.job_id, &steps).await?,
            steered: steps
                .iter()
                .rev()
                .find_map(response_info)
                .map_or_default(|(steered, _)| steered.to_vec()),
            job_id: Some(job.job_id),
            status: job.status,
            text: String::new(),
            detail: String::new(),
            calls: Vec::new(),
            spent: job.spent,
        };
        for (position, (at, mut call)) in collect_calls(&*jobs, &job, steps).await?.into_iter().enumerate() {
            let is_deferred = CONVERSATION_TOOLS.contains(&&*call.tool) && call.result == DEFERRED;
            if is_deferred && job.draft {
                call.state = CallState::Drafted;
                call.result.clear();
            } else if is_deferred {
                match self
                    .apply_deferred_call(address, turn, &mut context, &call, (at, position))
                    .await
                {
                    Ok(()) => call.result.clear(),
                    Err(problem) if is_transient(&problem) => return Err(problem),
                    Err(problem) => {
                        call.state = CallState::Failed;
                        call.result = problem.message;
                    }
                }
            }
            end.calls.push(call);
        }
        // Limit the calls to an eighth of the context window, at four bytes per token. That is half the size
        // at which the history is summarized.
        truncate_calls(
            &mut end.calls,
            feedback
                .window_tokens
                .unwrap_or(turn.spec.work.context_tokens_max) as usize
                / 2,
        );
        if job.status == JobStatus::Cancelled {
            end.text = self.unfinished_text(job.job_id, &end.preface).await;
        }
        if job.status != JobStatus::Succeeded {
            end.detail = turn.stop.clone().or(job.detail).unwrap_or_default();
        } else if let Some(output) = job.output {
            String::from_utf8_lossy(jobs.body(job.job_id, output).await?.bytes())
                .trim_end()
                .clone_into(&mut end.text);
            add_warnings(&mut end, &job, &context);
        }
        let attachment =
            if feedback != ModelFeedback::default() && self.cluster.allows_format(PROMPTS_FORMAT).await? {
                Attachment::Outcome(context.reminders, feedback)
            } else {
                Attachment::Reminders(context.reminders)
            };
        Ok((end_event(turn, end), attachment))
    }

    fn model_feedback(&self, turn: &ActiveTurn, job: &JobRow, steps: &[StepRow]) -> ModelFeedback {
        let of_models = steps
            .iter()
            .filter(|step| matches!(step.kind, StepKind::Model { .. }));
        let mut failures = of_models.filter_map(|step| step.details.as_ref()?.failure.as_ref());
        let window_tokens = self.node.prompt_tokens_max(&turn.spec, &Roles::none());
        let shortened = TaskWarning::ContextShortened.to_string();
        ModelFeedback {
            is_filtered: job.reason == Some(ReasonCode::AnswerRefused),
            was_too_long: job.reason == Some(ReasonCode::PromptTooLong)
                || turn.to.is_none() && job.warnings.iter().any(|line| line.ends_with(&shortened))
                || failures.any(|failure| failure.starts_with(codes::PROMPT_TOO_LONG.id)),
            window_tokens: window_tokens.filter(|tokens| *tokens < turn.spec.work.context_tokens_max),
        }
    }

    async fn apply_deferred_call(
        &self,
        address: &ConversationAddress,
        turn: &ActiveTurn,
        context: &mut TurnContext,
        call: &TurnCall,
        edit: (Timestamp, usize),
    ) -> Result<(), UserError> {
        let invalid = |error: serde_json::Error| UserError::new(&codes::REQUEST_INVALID, error);
        match &*call.tool {
            REMEMBER => {
                UserNotes::for_conversation(address, context.user.as_deref())
                    .write(
                        &*self.logs.control,
                        serde_json::from_str(&call.arguments).map_err(invalid)?,
                        edit,
                    )
                    .await
            }
            REMIND => {
                let Remind { name, text, seconds } =
                    serde_json::from_str(&call.arguments).map_err(invalid)?;
                let was_pending = context.reminders.remove(&name).is_some();
                if text.is_empty() {
                    return was_pending.then_some(()).ok_or_else(|| {
                        UserError::new(&codes::REQUEST_INVALID, "no such reminder is pending")
                    });
                }
                if context.reminders.len() >= REMINDERS_MAX {
                    return Err(UserError::new(
                        &codes::REQUEST_INVALID,
                        format!("there are {REMINDERS_MAX} reminders already: cancel one"),
                    ));
                }
                context.reminders.insert(
                    name,
                    Reminder {
                        due: Timestamp(edit.0.0 + 1000 * u64::from(seconds.max(1))),
                        text,
                    },
                );
                Ok(())
            }
            _ => {
                let SendMessage { to, text } = serde_json::from_str(&call.arguments).map_err(invalid)?;
                if !context.peers.contains(&to) {
                    return Err(UserError::new(
                        &codes::CALLER_REFUSED,
                        format!("`{to}` is not in `peers`"),
                    ));
                }
                // Derive the ID from the content, so that a retried task sends its message only once.
                let id = Digest::of(format!("{}/{}/{text}", address.id, turn.seq).as_bytes());
                let message = NewMessage {
                    text,
                    id: Some(id.to_string()),
                    ..NewMessage::default()
                };
                let sender = Sender {
                    hops: turn.sender.hops + 1,
                    ..turn.sender.clone()
                };
                self.send(&to, message, MessageSource::Peer(address.key.clone()), sender)
                    .await
                    .map(drop)
            }
        }
    }
}

/// Adds warnings about anything that makes the reply less reliable.
fn add_warnings(end: &mut TurnEnd, job: &JobRow, context: &TurnContext) {
    let mut warnings = job.warnings.clone();
    warnings.extend(
        job.trouble
            .iter()
            .flat_map(|failure| failure.lines())
            .map(|line| format!("failed: {line}")),
    );
    if hides_turns(context) {
        warnings.push(
            "earlier turns or notes were left out, because the provider's filter may reject them".to_owned(),
        );
    }
    if end.calls.iter().any(|call| call.state == CallState::Drafted) {
        warnings.push("the turn was a draft, so its writes were not sent".to_owned());
        // An end user sees only the text. JSON is left unchanged, because a program will parse it.
        if serde_json::from_str::<serde::de::IgnoredAny>(&end.text).is_err() {
            end.text += "\n\n[This is a draft: no action was carried out.]";
        }
    }
    end.detail = warnings.join("; ");
}

/// Truncates the longest arguments and results to fit them all in `bytes_max`, and marks each truncation.
fn truncate_calls(calls: &mut [TurnCall], bytes_max: usize) {
    let sizes = calls
        .iter()
        .flat_map(|call| [call.arguments.len(), call.result.len()]);
    let share = fair_share(sizes, bytes_max).max(CALL_BYTES_MIN);
    let texts = calls
        .iter_mut()
        .flat_map(|call| [&mut call.arguments, &mut call.result]);
    for text in texts.filter(|text| text.len() > share) {
        let end = text.floor_char_boundary(share);
        text.replace_range(end.., &format!(" [{} more bytes omitted]", text.len() - end));
    }
}

/// If `step` is a model response of the agent that writes the reply, returns the `steered` and `is_preface` fields of its
/// `TurnStep::Responded`.
fn response_info(step: &StepRow) -> Option<(&[u64], bool)> {
    match step.details.as_ref()?.turn.as_ref()? {
        TurnStep::Responded { steered, is_preface } => Some((steered, *is_preface)),
        TurnStep::Steered(_) => None,
    }
}

/// Returns the reply's preface: the text that the model wrote along with its tool calls since its task last restarted.
pub(super) async fn read_preface(
    jobs: &dyn JobReads,
    job_id: JobId,
    steps: &[StepRow],
) -> Result<String, UserError> {
    let shown = steps
        .iter()
        .filter(|step| matches!(response_info(step), Some((_, true))));
    let shown: Vec<&StepRow> = shown.collect();
    let mut preface = String::new();
    let Some(writer) = steps
        .iter()
        .rfind(|step| !shown.is_empty() && response_info(step).is_some())
    else {
        return Ok(preface);
    };
    let first = last_restart_step(jobs, job_id, writer.task_id).await?;
    for step in shown {
        if step.task_id == writer.task_id && step.seq as usize >= first {
            let reply: ModelReply =
                stored::decode_json("a response", jobs.body(job_id, step.answer).await?.bytes())?;
            preface += &format_preface(&reply.text);
        }
    }
    Ok(preface)
}

/// Returns the index of the first step after a task's last restart, such as an escalation or a retry after a stall.
async fn last_restart_step(jobs: &dyn JobReads, job_id: JobId, task_id: TaskId) -> Result<usize, UserError> {
    let mut job = JobState::new(job_id);
    let mut seq = 0;
    loop {
        let frames = jobs.frames(job_id, seq + 1, PAGE_ROWS_MAX).await?;
        let Some(last) = frames.last() else {
            return Ok(job.tasks.get(&task_id).map_or(0, |task| task.base().steps));
        };
        seq = last.seq;
        for event in frames.iter().flat_map(|frame| &frame.events) {
            job.apply(event);
        }
    }
}

/// Returns a job's tool calls by time: its effect ledger entries, its calls to conversation tools and its latest reads.
async fn collect_calls(
    jobs: &dyn JobReads,
    job: &JobRow,
    steps: Vec<StepRow>,
) -> Result<Vec<(Timestamp, TurnCall)>, UserError> {
    let mut ledger: Vec<CallView> = Vec::new();
    loop {
        let after = ledger.last().map(|last| CallCursor {
            job_id: job.job_id,
            position: last.row.position,
        });
        let page = jobs
            .calls(CallFilter {
                job_id: Some(job.job_id),
                after,
                rows_max: PAGE_ROWS_MAX,
                ..CallFilter::default()
            })
            .await?;
        if page.is_empty() {
            break;
        }
        ledger.extend(page);
    }
    let mut calls = Vec::new();
    for step in steps.into_iter().rev() {
        let StepKind::Tool { call_id, tool, ok } = step.kind else {
            continue;
        };
        let entry = ledger.iter().position(|entry| entry.row.call_id == call_id);
        if entry.is_none() && [SAVE_SESSION, LOAD_SESSION].contains(&&*tool) {
            continue;
        }
        if entry.map_or(
            calls.len() >= READS_MAX && !CONVERSATION_TOOLS.contains(&&*tool),
            |entry| !ok || ledger[entry].row.effect.writes(),
        ) {
            continue;
        }
        let asked: ToolCall =
            stored::decode_json("a tool call", jobs.body(job.job_id, step.request).await?.bytes())?;
        let output: ToolOutput = stored::decode_json(
            "a tool's result",
            jobs.body(job.job_id, step.answer).await?.bytes(),
        )?;
        // Prefer the ledger's arguments, which an approver may have edited.
        let arguments = entry
            .map_or(asked.args, |entry| ledger.remove(entry).arguments)
            .to_string();
        calls.push((
            step.at,
            TurnCall {
                tool,
                arguments,
                state: if ok { CallState::Done } else { CallState::Failed },
                result: if ok {
                    output.text
                } else {
                    without_exception(&output.text).to_owned()
                },
            },
        ));
    }
    calls.reverse();
    calls.extend(ledger.into_iter().map(|entry| {
        (
            entry.row.at,
            TurnCall {
                tool: entry.row.tool,
                arguments: entry.arguments.to_string(),
                state: entry.row.state,
                result: entry.result.unwrap_or(entry.row.detail),
            },
        )
    }));
    calls.sort_by_key(|(at, _)| *at);
    Ok(calls)
}
