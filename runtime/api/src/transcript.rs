//! Transcripts: the prompts, responses and tool calls of a task.
//!
//! A step's record stores only what its request adds to the previous request. This module reassembles each full request.

use std::collections::{HashMap, VecDeque};

use anthill_contracts::codes;
use anthill_contracts::digest::Digest;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::{JobId, SignalId, TaskId};
use anthill_contracts::job::attachment::Attachment;
use anthill_contracts::job::event::JobEvent;
use anthill_contracts::job::protocol::without_exception;
use anthill_contracts::job::request::read_request;
use anthill_contracts::job::step::StepKind;
use anthill_contracts::knowledge::signal::Arm;
use anthill_contracts::ports::model::{Message, ModelReply, ModelRequest, StopReason};
use anthill_contracts::ports::services::JobReads;
use anthill_contracts::ports::store::{StepRow, TaskRow};
use anthill_contracts::ports::tool::ToolCall;
use schemars::JsonSchema;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::timeline::{READ_FRAMES, StepSpan, StepTimer};

/// The name of a part whose text is a reference to an attachment.
pub const ATTACHMENT_PART: &str = "attachment";

/// Maximum number of steps on a page.
const PAGE_STEPS: usize = 50;

/// Number of earlier requests searched for messages that a step repeats, because a task may interleave conversations.
const CONVERSATIONS_MAX: usize = 64;

/// Selects a page of a transcript.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct TranscriptQuery {
    /// Number of steps to skip: `next` from the previous page.
    pub(crate) from: usize,
}

/// The record of one task.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct Transcript {
    /// The task.
    pub task: TaskRow,
    /// The signals that its agents were shown.
    pub lessons: Vec<SignalId>,
    /// Whether one of its agents was in the control group.
    pub control: bool,
    /// The reason for each restart.
    pub restarts: Vec<String>,
    /// Up to 50 steps.
    pub steps: Vec<TranscriptStep>,
    /// The `from` of the next page; null on the last one.
    pub next: Option<usize>,
}

/// One step, without the messages that an earlier step's request already had.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct TranscriptStep {
    /// The step.
    pub step: StepRow,
    /// The model, or the tool and its outcome.
    pub title: String,
    /// The messages and the response, in order.
    pub parts: Vec<TranscriptPart>,
    /// The time from the start of the step's last try until it was recorded; null if unknown.
    #[serde(default)]
    pub duration_ms: Option<u64>,
}

/// One message, call or result.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct TranscriptPart {
    /// Its kind, such as `system`, `response` or `calls search`.
    pub name: String,
    /// Its content.
    pub text: String,
}

/// Reads the steps of one task in order.
pub struct StepReader<'a> {
    jobs: &'a dyn JobReads,
    job_id: JobId,
    requests: HashMap<Digest, ModelRequest>,
    /// The latest model requests that the transcript has shown, so that their messages are not repeated.
    shown: VecDeque<ModelRequest>,
}

impl<'a> StepReader<'a> {
    pub fn new(jobs: &'a dyn JobReads, job_id: JobId) -> Self {
        Self {
            jobs,
            job_id,
            requests: HashMap::new(),
            shown: VecDeque::new(),
        }
    }

    /// Returns a step's request as it was sent, and its response.
    pub async fn read_exchange(&mut self, step: &StepRow) -> Result<[Value; 2], UserError> {
        let request = match step.kind {
            StepKind::Model { .. } => json!(self.read_request(step.request).await?),
            StepKind::Tool { .. } => self.read_blob(step.request).await?,
        };
        Ok([request, self.read_blob(step.answer).await?])
    }

    /// Returns a step in human-readable form.
    pub async fn read_step(&mut self, step: StepRow) -> Result<TranscriptStep, UserError> {
        let mut parts = StepParts::default();
        let answer = self.read_blob::<Value>(step.answer).await?;
        let title = match &step.kind {
            StepKind::Model { model, .. } => {
                let request = self.read_request(step.request).await?;
                let shared = |earlier: &ModelRequest| {
                    let pairs = earlier.messages.iter().zip(&request.messages);
                    (earlier.system == request.system)
                        .then(|| pairs.take_while(|(then, now)| then == now).count())
                };
                parts.add_request(&request, self.shown.iter().filter_map(shared).max());
                if self.shown.len() >= CONVERSATIONS_MAX {
                    self.shown.pop_front();
                }
                self.shown.push_back(request);
                if let Ok(reply) = serde_json::from_value(answer) {
                    parts.add_reply(&reply);
                }
                model.clone()
            }
            StepKind::Tool { tool, ok, .. } => {
                parts.add(
                    "arguments",
                    &self.read_blob::<Value>(step.request).await?["args"].to_string(),
                );
                let text = answer["text"].as_str().unwrap_or_default();
                parts.add("result", if *ok { text } else { without_exception(text) });
                parts.add("note", answer["note"].as_str().unwrap_or_default());
                format!("tool {tool}{}", outcome_suffix(*ok, &answer))
            }
        };
        Ok(TranscriptStep {
            step,
            title,
            parts: parts.0,
            duration_ms: None,
        })
    }

    /// Returns a request, assembled with all the earlier ones that it extends.
    async fn read_request(&mut self, body: Digest) -> Result<ModelRequest, UserError> {
        let load = |digest| self.jobs.body(self.job_id, digest);
        let mut request = read_request(body, &load, |at| self.requests.get(&at).cloned()).await?;
        self.requests.insert(body, request.clone());
        anthill_endpoint::view::make_readable(&mut request);
        Ok(request)
    }

    async fn read_blob<T: DeserializeOwned>(&self, digest: Digest) -> Result<T, UserError> {
        let blob = self.jobs.body(self.job_id, digest).await?;
        serde_json::from_slice(blob.bytes()).map_err(|error| decode_error(digest, &error.to_string()))
    }
}

/// The non-empty parts of a step.
#[derive(Default)]
struct StepParts(Vec<TranscriptPart>);

impl StepParts {
    fn add(&mut self, name: &str, text: &str) {
        if !text.trim().is_empty() {
            self.0.push(TranscriptPart {
                name: name.to_owned(),
                text: text.trim_end().to_owned(),
            });
        }
    }

    fn add_calls(&mut self, calls: &[ToolCall]) {
        for call in calls {
            self.add(&format!("calls {}", call.tool), &call.args.to_string());
        }
    }

    /// Adds the parts of a request that have not been shown yet. `covered` is the number of its messages that were already
    /// shown. `None` means that the system prompt has not been shown either.
    fn add_request(&mut self, request: &ModelRequest, covered: Option<usize>) {
        if covered.is_none() {
            self.add("system", &request.system);
        }
        for message in request.messages.iter().skip(covered.unwrap_or(0)) {
            match message {
                Message::User { text, images } => {
                    match images.len() {
                        0 => self.add("user", text),
                        1 => self.add("user, with 1 image", text),
                        count => self.add(&format!("user, with {count} images"), text),
                    }
                    for attachment in images.iter().filter_map(|image| Attachment::parse(&image.data)) {
                        self.add(ATTACHMENT_PART, &attachment.to_string());
                    }
                }
                Message::Assistant { text, tool_calls, .. } => {
                    self.add("assistant", text);
                    self.add_calls(tool_calls);
                }
                Message::Tool { tool, text, .. } => self.add(&format!("tool {tool}"), text),
            }
        }
    }

    fn add_reply(&mut self, reply: &ModelReply) {
        let name = if reply.is_refusal() {
            "refused"
        } else if reply.stop == StopReason::Failed {
            "failed try"
        } else {
            "response"
        };
        let limit = reply
            .answer_tokens_max
            .map(|limit| format!(", output limit lowered to {limit} tokens"));
        self.add(&format!("{name}{}", limit.unwrap_or_default()), &reply.text);
        self.add_calls(&reply.tool_calls);
    }
}

/// Reads one page of a task's transcript.
pub(crate) async fn read(
    jobs: &dyn JobReads,
    job_id: JobId,
    task_id: TaskId,
    from: usize,
) -> Result<Transcript, UserError> {
    let task = jobs
        .tasks(job_id)
        .await?
        .into_iter()
        .find(|task| task.task_id == task_id);
    let task =
        task.ok_or_else(|| UserError::new(&codes::TASK_NOT_FOUND, format!("no such task {task_id}")))?;
    let mut steps = jobs.steps(job_id).await?;
    steps.retain(|step| step.task_id == task_id);
    let mut transcript = Transcript {
        task,
        lessons: Vec::new(),
        control: false,
        restarts: Vec::new(),
        steps: Vec::new(),
        next: Some(from.saturating_add(PAGE_STEPS)).filter(|next| *next < steps.len()),
    };
    let mut reader = StepReader::new(jobs, job_id);
    for step in steps.into_iter().skip(from).take(PAGE_STEPS) {
        transcript.steps.push(reader.read_step(step).await?);
    }
    let mut timer = StepTimer::default();
    let mut seq = 1;
    loop {
        let frames = jobs.frames(job_id, seq, READ_FRAMES).await?;
        let Some(last) = frames.last() else {
            return Ok(transcript);
        };
        seq = last.seq + 1;
        for frame in frames {
            for event in frame.events {
                if let Some(span) = timer.apply(&event, frame.at) {
                    transcript.set_duration(&span);
                }
                transcript.apply_event(event);
            }
        }
    }
}

impl Transcript {
    fn set_duration(&mut self, span: &StepSpan) {
        let mut steps = self.steps.iter_mut();
        if let Some(entry) = steps.find(|entry| entry.step.step_id == span.step_id) {
            entry.duration_ms = Some(span.ended_at.0 - span.started_at.0);
        }
    }

    fn apply_event(&mut self, event: JobEvent) {
        match event {
            JobEvent::TaskRetried { task_id, detail, .. } if task_id == self.task.task_id => {
                self.restarts.push(detail);
            }
            JobEvent::SignalExposed { task_id, receipt } if task_id == self.task.task_id => {
                self.control |= receipt.arm == Arm::Control;
                for exposure in receipt.exposures {
                    if exposure.kept && !self.lessons.contains(&exposure.signal) {
                        self.lessons.push(exposure.signal);
                    }
                }
            }
            _ => {}
        }
    }
}

/// Returns the suffix of a tool call's title that describes its outcome.
fn outcome_suffix(ok: bool, answer: &Value) -> &'static str {
    if ok {
        ""
    } else if answer["is_unknown"] == true {
        ", whose outcome is unknown"
    } else {
        ", which failed"
    }
}

fn decode_error(body: Digest, detail: &str) -> UserError {
    UserError::new(&codes::DEFECT, format!("cannot decode body {body}: {detail}"))
}

#[cfg(test)]
mod tests;
