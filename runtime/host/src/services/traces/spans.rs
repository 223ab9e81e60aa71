//! Conversion of a journal to finished spans, as a pure function of its frames in order.
//!
//! A job is a span. Each task is a child span, from its first attempt to its end. Each step (a model call or
//! a tool call) is a child of its task, from its budget reservation until it is journaled. Names and
//! attributes follow the semantic conventions for generative AI where these apply. Tokens and cost come from
//! the journal. Backends sum `gen_ai.usage.*` over a trace, so only steps have those attributes; tasks and
//! jobs carry their sums as `anthill.total.*`.
//!
//! A request that was sent and got no response is a failed `chat` span, from its first try until its reservation is
//! released. The journal names no model for it, so it gets its task's model, and the task's span has the reason for the
//! failure.
//!
//! Spans are not measured live, because a crash would lose them and they could disagree with the journal.

use std::collections::HashMap;

use anthill_contracts::digest::Digest;
use anthill_contracts::id::{JobId, ModelName, StepId, TaskId};
use anthill_contracts::job::budget::Amount;
use anthill_contracts::job::event::JobEvent;
use anthill_contracts::job::state::JobState;
use anthill_contracts::job::step::{StepKind, StepPhase, StepRecord};
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::job::wait::WaitRequest;
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::model::Billing;
use anthill_contracts::ports::store::JobStatus;
use anthill_contracts::trace::{JobTrace, TraceParent};
use opentelemetry_proto::tonic::common::v1::any_value::Value;
use opentelemetry_proto::tonic::common::v1::{AnyValue, ArrayValue, KeyValue};
use opentelemetry_proto::tonic::trace::v1::span::{Event, SpanKind};
use opentelemetry_proto::tonic::trace::v1::status::StatusCode;
use opentelemetry_proto::tonic::trace::v1::{Span, Status};

use crate::config::Sampler;

/// Maximum number of pause events on a job's span, since a job may pause daily for years.
const PAUSE_EVENTS_MAX: usize = 64;

/// Builds the spans of one job from its journal.
pub(super) struct JobSpans {
    job: JobState,
    /// Whether spans may contain the text that the job works on.
    content: bool,
    trace: JobTrace,
    /// The job's current span. A job that resumes after ending gets a new one.
    job_span: TraceParent,
    /// The span of the request that submitted the job.
    parent_span: Option<TraceParent>,
    /// The time at which the job was submitted, or resumed after its last end.
    started_at: Timestamp,
    /// The time at which the job's latest lead started.
    lead_started_at: Timestamp,
    /// The number of times that the job has ended.
    ends: u32,
    /// The spending that the job's earlier spans have already reported.
    reported_spending: Amount,
    pauses: Vec<Event>,
    tasks: HashMap<TaskId, OpenTask>,
    /// The reservation time of each step in progress.
    reserved_at: HashMap<StepId, Timestamp>,
    /// The time at which each step's request was sent to its model.
    sent_at: HashMap<StepId, Timestamp>,
    /// The number of requests that got no response.
    unanswered: u32,
}

/// A task that has started and not yet ended.
struct OpenTask {
    started_at: Timestamp,
    events: Vec<Event>,
}

/// A finished span, before the attributes from its blobs are added.
#[derive(Debug)]
pub(super) struct FinishedSpan {
    pub(super) span: Span,
    /// The blobs from which the span gets further attributes.
    pub(super) blobs: Option<SpanBlobs>,
}

/// The blobs of a step that its span describes.
#[derive(Debug)]
pub(super) enum SpanBlobs {
    /// The request and the response, with their content.
    All(Digest, Digest),
    /// A model's reply, without its content.
    Reply(Digest),
}

/// The outcome of a task or job, with its reason code and detail.
type SpanOutcome<'a> = (&'static str, Option<(ReasonCode, &'a str)>);

impl JobSpans {
    /// Creates a builder that starts at the job's first frame. `content` allows the job's text in spans.
    pub(super) fn new(job_id: JobId, content: bool) -> Self {
        let trace = JobTrace::new(job_id, None);
        Self {
            job: JobState::without_history(job_id),
            content,
            trace,
            job_span: trace.job(job_id, 0),
            parent_span: None,
            started_at: Timestamp::default(),
            lead_started_at: Timestamp::default(),
            ends: 0,
            reported_spending: Amount::ZERO,
            pauses: Vec::new(),
            tasks: HashMap::new(),
            reserved_at: HashMap::new(),
            sent_at: HashMap::new(),
            unanswered: 0,
        }
    }

    /// Whether the job has ended or paused.
    pub(super) fn is_stopped(&self) -> bool {
        self.job.status != JobStatus::Running
    }

    /// Whether the sampler selects this job.
    pub(super) const fn is_sampled(&self, sampler: Sampler) -> bool {
        match self.parent_span {
            Some(parent) => sampler.keeps_child(parent.trace_id),
            None => sampler.keeps_root(self.job_span.trace_id),
        }
    }

    /// Applies the events of the next frame, and returns the spans that they finish.
    pub(super) fn apply(&mut self, events: &[JobEvent], at: Timestamp) -> Vec<FinishedSpan> {
        let mut finished = Vec::new();
        for event in events {
            finished.extend(self.span_finished_by(event, at));
            self.job.apply(event);
            self.track(event, at);
        }
        finished
    }

    /// Returns the span that an event finishes. Must be called before the event is applied to the job's state.
    fn span_finished_by(&mut self, event: &JobEvent, at: Timestamp) -> Option<FinishedSpan> {
        let because = |reason: &ReasonCode| Some((*reason, ""));
        match event {
            JobEvent::StepRecorded { task_id, step } => {
                // A call that was relayed to the parent job gets its span there.
                let wait = self.job.waits.of(*task_id, &self.job.tasks);
                let is_relayed =
                    wait.is_some_and(|state| matches!(state.wait.wanted, WaitRequest::Parent(_)));
                let finished = self.finish_step(*task_id, step, at);
                (!is_relayed).then_some(finished)
            }
            JobEvent::BudgetReleased { task_id, step_id } => self.finish_unanswered(*task_id, *step_id, at),
            JobEvent::TaskSucceeded { task_id, reused, .. } => {
                let how = if reused.is_some() { "reused" } else { "succeeded" };
                self.finish_task(*task_id, (how, None), at)
            }
            JobEvent::TaskFailed {
                task_id,
                reason,
                detail,
            } => self.finish_task(*task_id, ("failed", Some((*reason, detail.as_str()))), at),
            JobEvent::TaskCancelled { task_id, reason } => {
                self.finish_task(*task_id, ("cancelled", because(reason)), at)
            }
            JobEvent::TaskReopened { task_id, .. } if self.tasks.contains_key(task_id) => {
                self.finish_task(*task_id, ("reopened", None), at)
            }
            JobEvent::JobSucceeded { .. } => Some(self.finish_job(("succeeded", None), at)),
            JobEvent::JobFailed { reason, detail, .. } => {
                Some(self.finish_job(("failed", Some((*reason, detail.as_str()))), at))
            }
            JobEvent::JobCancelled { .. } => {
                Some(self.finish_job(("cancelled", because(&ReasonCode::Cancelled)), at))
            }
            _ => None,
        }
    }

    /// Records the data from an event that a later span needs.
    fn track(&mut self, event: &JobEvent, at: Timestamp) {
        match event {
            JobEvent::JobSubmitted { spec } => {
                self.parent_span = spec.trace;
                self.trace = JobTrace::new(self.job.job_id, spec.trace.as_ref());
                self.job_span = self.trace.job(self.job.job_id, self.ends);
                self.started_at = at;
            }
            JobEvent::LeadChanged { .. } => {
                self.lead_started_at = at;
                if self.started_at == Timestamp::default() {
                    self.started_at = at;
                }
            }
            JobEvent::TaskStarted { task_id, .. } => {
                let events = Vec::new();
                self.tasks.entry(*task_id).or_insert(OpenTask {
                    started_at: at,
                    events,
                });
            }
            JobEvent::BudgetReserved { step_id, .. } => drop(self.reserved_at.insert(*step_id, at)),
            JobEvent::BudgetReleased { step_id, .. } => drop(self.reserved_at.remove(step_id)),
            JobEvent::StepAsked { step_id, .. } => drop(self.sent_at.insert(*step_id, at)),
            // The step is retried, and its span describes that retry.
            JobEvent::StepLost {
                task_id,
                step_id,
                cost,
            } => {
                self.sent_at.remove(step_id);
                let lost = Event {
                    time_unix_nano: nanoseconds(at),
                    name: "lost".to_owned(),
                    attributes: usage_attributes(*cost, CALL_TOKENS).collect(),
                    ..Event::default()
                };
                self.add_task_event(*task_id, lost);
            }
            JobEvent::TaskRetried {
                task_id,
                reason,
                detail,
                ..
            } => {
                let reason = reason.map_or_else(|| "crashed".to_owned(), |reason| reason.to_string());
                let retried = self.event("retried", reason, detail.as_str(), at);
                self.add_task_event(*task_id, retried);
            }
            JobEvent::TaskEscalated { task_id, escalation } => {
                let mut escalated = self.event(
                    "escalated",
                    escalation.reason.to_string(),
                    escalation.detail.as_str(),
                    at,
                );
                let models = [
                    ("anthill.model.from", &escalation.from),
                    ("anthill.model.to", &escalation.to),
                ];
                let models = models.map(|(key, model)| string_attribute(key, model.to_string()));
                escalated.attributes.extend(models);
                self.add_task_event(*task_id, escalated);
            }
            JobEvent::TaskParked { task_id } => self.add_task_event(*task_id, plain_event("parked", at)),
            JobEvent::TaskResumed { task_id } => self.add_task_event(*task_id, plain_event("resumed", at)),
            JobEvent::JobPaused { reason, detail, .. } if self.pauses.len() < PAUSE_EVENTS_MAX => {
                let paused = self.event("paused", reason.to_string(), detail.as_str(), at);
                self.pauses.push(paused);
            }
            _ => {}
        }
    }

    fn event(&self, name: &str, reason: String, detail: &str, at: Timestamp) -> Event {
        let detail = (self.content && !detail.is_empty()).then(|| string_attribute("anthill.detail", detail));
        Event {
            time_unix_nano: nanoseconds(at),
            name: name.to_owned(),
            attributes: [string_attribute("anthill.reason", reason)]
                .into_iter()
                .chain(detail)
                .collect(),
            ..Event::default()
        }
    }

    fn add_task_event(&mut self, task_id: TaskId, event: Event) {
        if let Some(task) = self.tasks.get_mut(&task_id) {
            task.events.push(event);
        }
    }

    /// Returns a task's current span. A task gets a new span each time that it is reopened.
    fn task_span(&self, task_id: TaskId) -> TraceParent {
        let times = self.job.tasks.get(&task_id).map_or(0, |task| task.base().times);
        self.trace.task(task_id, times)
    }

    /// Returns the model that was chosen for a task, else the job's.
    fn model_of(&self, task_id: TaskId) -> Option<&ModelName> {
        let chosen = self
            .job
            .tasks
            .get(&task_id)
            .and_then(|task| task.model.as_deref());
        chosen.or_else(|| Some(&self.job.spec.as_ref()?.model))
    }

    /// Finishes the span of a step that has just been recorded.
    fn finish_step(&mut self, task_id: TaskId, step: &StepRecord, at: Timestamp) -> FinishedSpan {
        self.sent_at.remove(&step.step_id);
        let reserved = self.reserved_at.remove(&step.step_id).unwrap_or(at);
        // If an earlier lead reserved the step, start the span with the current lead, because the step made
        // no progress in between.
        let started = reserved.max(self.lead_started_at);
        let mut attributes = vec![int_attribute("anthill.step", step.seq.into())];
        if step.phase == StepPhase::Review {
            attributes.push(string_attribute("anthill.phase", "review"));
        }
        let (name, kind) = match &step.kind {
            StepKind::Model {
                model,
                counted,
                alias,
            } => {
                let (provider, answered) = model.split_once('/').unwrap_or(("unknown", model.as_str()));
                let asked = alias.as_deref().unwrap_or(answered);
                attributes.extend([
                    string_attribute(OPERATION, "chat"),
                    provider_name(provider),
                    string_attribute("gen_ai.request.model", asked),
                    string_attribute("gen_ai.response.model", answered),
                ]);
                if !counted.is_whole() {
                    attributes.push(string_attribute("anthill.usage.counted", counted.as_str()));
                }
                (format!("chat {asked}"), SpanKind::Client)
            }
            StepKind::Tool { call_id, tool, ok } => {
                attributes.extend([
                    string_attribute(OPERATION, "execute_tool"),
                    string_attribute("gen_ai.tool.name", tool),
                    string_attribute("gen_ai.tool.call.id", call_id.to_string()),
                ]);
                if !ok {
                    attributes.push(string_attribute(ERROR, "tool_error"));
                }
                (format!("execute_tool {tool}"), SpanKind::Internal)
            }
        };
        attributes.extend(usage_attributes(step.cost, CALL_TOKENS).chain(billing_attributes(step.billing())));
        let has_failed = matches!(step.kind, StepKind::Tool { ok: false, .. });
        let span = Span {
            name,
            kind: kind.into(),
            attributes,
            status: has_failed.then(|| error_status(String::new())),
            ..new_span(
                self.trace.step(step.step_id),
                Some(self.task_span(task_id)),
                started,
                at,
            )
        };
        let blobs = match step.kind {
            _ if self.content => Some(SpanBlobs::All(step.request, step.answer)),
            StepKind::Model { .. } => Some(SpanBlobs::Reply(step.answer)),
            StepKind::Tool { .. } => None,
        };
        FinishedSpan { span, blobs }
    }

    /// Finishes the span of an abandoned step's request. Returns `None` if no request was sent.
    fn finish_unanswered(&mut self, task_id: TaskId, step_id: StepId, at: Timestamp) -> Option<FinishedSpan> {
        let asked = self.sent_at.remove(&step_id)?;
        let own = self.trace.unanswered(self.job.job_id, self.unanswered);
        self.unanswered += 1;
        let model = self.model_of(task_id);
        let mut attributes = vec![
            string_attribute(OPERATION, "chat"),
            string_attribute(ERROR, "no_answer"),
        ];
        attributes.extend(model.map(|model| provider_name(model.provider())));
        // If the critic has its own model, the request may have been for either model.
        let has_one_model = self
            .job
            .spec
            .as_ref()
            .is_some_and(|spec| spec.review.model.is_none());
        let requested = model.filter(|_| has_one_model).map(ModelName::name);
        attributes.extend(requested.map(|name| string_attribute("gen_ai.request.model", name)));
        let span = Span {
            name: requested.map_or_else(|| "chat".to_owned(), |name| format!("chat {name}")),
            kind: SpanKind::Client.into(),
            attributes,
            status: Some(error_status(String::new())),
            ..new_span(own, Some(self.task_span(task_id)), asked, at)
        };
        Some(FinishedSpan { span, blobs: None })
    }

    /// Finishes a task's span. Returns `None` if the task had already ended.
    fn finish_task(
        &mut self,
        task_id: TaskId,
        outcome: SpanOutcome<'_>,
        at: Timestamp,
    ) -> Option<FinishedSpan> {
        let open = self.tasks.remove(&task_id);
        let task = self.job.tasks.get(&task_id);
        if task.is_some_and(|task| task.status.is_terminal()) {
            return None;
        }
        let node = self.job.node_of(task_id).map(|(_, node)| node);
        let is_agent = self.job.has_agent(task_id);
        // Only planner tasks and compensation tasks have no plan node.
        let unplanned = if is_agent { "planner" } else { "compensate" };
        let worker = node.map_or(unplanned, |node| node.role.as_deref().unwrap_or(&node.id));
        let mut attributes = vec![string_attribute("anthill.task.id", task_id.to_string())];
        if is_agent {
            attributes.extend([
                string_attribute(OPERATION, "invoke_agent"),
                string_attribute("gen_ai.agent.name", worker),
            ]);
            attributes.extend(
                self.model_of(task_id)
                    .map(|model| provider_name(model.provider())),
            );
        }
        attributes.extend(node.map(|node| string_attribute("anthill.node", &node.id)));
        if let Some(task) = task {
            attributes.push(int_attribute(
                "anthill.attempts",
                task.attempt.saturating_sub(task.base().attempt).into(),
            ));
            attributes.extend(usage_attributes(
                task.spent.minus(task.base().spent),
                TOTAL_TOKENS,
            ));
            let item = task.item.as_ref().filter(|_| self.content);
            attributes.extend(item.map(|item| string_attribute("anthill.item", &item.label)));
        }
        let (started, events) = open.map_or((at, Vec::new()), |open| (open.started_at, open.events));
        let span = Span {
            name: if is_agent {
                format!("invoke_agent {worker}")
            } else {
                worker.to_owned()
            },
            kind: SpanKind::Internal.into(),
            events,
            ..new_span(
                self.task_span(task_id),
                Some(
                    self.job
                        .parent_of(task_id)
                        .map_or(self.job_span, |parent| self.task_span(parent)),
                ),
                started,
                at,
            )
        };
        Some(self.with_outcome(span, attributes, outcome))
    }

    /// Returns the id that the turns of a conversation share, or else the job's id. A conversation's key may name its
    /// user and is unique only within a tenant, so the id is a digest of the tenant and the key.
    fn conversation_id(&self) -> String {
        let digest = self.job.spec.as_ref().and_then(|spec| {
            let key = &spec.conversation.as_ref()?.key;
            Some(Digest::of_parts([
                spec.tenant.as_str().as_bytes(),
                key.as_bytes(),
            ]))
        });
        digest.map_or_else(|| self.job.job_id.to_string(), |digest| digest.to_string())
    }

    /// Finishes the job's span.
    fn finish_job(&mut self, outcome: SpanOutcome<'_>, at: Timestamp) -> FinishedSpan {
        let mut attributes = vec![
            string_attribute(OPERATION, "invoke_workflow"),
            string_attribute("gen_ai.conversation.id", self.conversation_id()),
            string_attribute("anthill.job.id", self.job.job_id.to_string()),
            int_attribute("anthill.tasks", self.job.tasks.len() as u64),
        ];
        let mut name = "invoke_workflow".to_owned();
        if let Some(spec) = &self.job.spec {
            name = format!("{name} {}", spec.name);
            attributes.extend([
                string_attribute("gen_ai.workflow.name", &spec.name),
                string_attribute("anthill.tenant", spec.tenant.as_str()),
            ]);
            attributes.extend(
                self.content
                    .then(|| string_attribute("anthill.goal", spec.short_goal())),
            );
        }
        attributes.extend(usage_attributes(
            self.job.spent.minus(self.reported_spending),
            TOTAL_TOKENS,
        ));
        let span = Span {
            name,
            kind: SpanKind::Internal.into(),
            events: std::mem::take(&mut self.pauses),
            ..new_span(self.job_span, self.parent_span, self.started_at, at)
        };
        // If the job resumes, it gets a new span.
        self.ends += 1;
        self.job_span = self.trace.job(self.job.job_id, self.ends);
        self.reported_spending = self.job.spent;
        self.started_at = Timestamp::default();
        self.with_outcome(span, attributes, outcome)
    }

    /// Adds the outcome to a span. The failure's detail is included only if content is enabled.
    fn with_outcome(
        &self,
        span: Span,
        mut attributes: Vec<KeyValue>,
        (how, because): SpanOutcome<'_>,
    ) -> FinishedSpan {
        attributes.push(string_attribute("anthill.outcome", how));
        attributes.extend(because.map(|(reason, _)| string_attribute(ERROR, reason.to_string())));
        let detail = because.filter(|_| self.content).map_or("", |(_, detail)| detail);
        let span = Span {
            attributes,
            status: (how == "failed").then(|| error_status(detail.to_owned())),
            ..span
        };
        FinishedSpan { span, blobs: None }
    }
}

/// The attribute for a span's kind of operation.
const OPERATION: &str = "gen_ai.operation.name";

/// The attribute for the reason why a span failed.
const ERROR: &str = "error.type";

/// The attributes for the input and output tokens of one model call.
const CALL_TOKENS: [&str; 2] = ["gen_ai.usage.input_tokens", "gen_ai.usage.output_tokens"];

/// The attributes for the total input and output tokens of a task or a job.
const TOTAL_TOKENS: [&str; 2] = ["anthill.total.input_tokens", "anthill.total.output_tokens"];

/// Returns the attribute that names a provider, using the semantic conventions' name if that differs.
fn provider_name(provider: &str) -> KeyValue {
    let name = match provider {
        "azure" => "azure.ai.openai",
        "bedrock" | "bedrock_mantle" => "aws.bedrock",
        "gemini" => "gcp.gemini",
        "vertex" | "vertex_ai" => "gcp.vertex_ai",
        other => other,
    };
    string_attribute("gen_ai.provider.name", name)
}

/// Creates a span with its ids, parent, and start and end times.
fn new_span(own: TraceParent, parent: Option<TraceParent>, started: Timestamp, ended: Timestamp) -> Span {
    Span {
        trace_id: own.trace_id.to_be_bytes().to_vec(),
        span_id: own.span_id.to_be_bytes().to_vec(),
        parent_span_id: parent.map_or_else(Vec::new, |parent| parent.span_id.to_be_bytes().to_vec()),
        // The trace flag `sampled`.
        flags: 1,
        // The wall clock may have been set back in between.
        start_time_unix_nano: nanoseconds(started.min(ended)),
        end_time_unix_nano: nanoseconds(ended),
        ..Span::default()
    }
}

fn plain_event(name: &str, at: Timestamp) -> Event {
    Event {
        time_unix_nano: nanoseconds(at),
        name: name.to_owned(),
        ..Event::default()
    }
}

fn error_status(message: String) -> Status {
    Status {
        message,
        code: StatusCode::Error.into(),
    }
}

const fn nanoseconds(at: Timestamp) -> u64 {
    at.0.saturating_mul(1_000_000)
}

/// Returns the attributes for the non-zero token counts and cost.
fn usage_attributes(cost: Amount, [input, output]: [&str; 2]) -> impl Iterator<Item = KeyValue> {
    let counts = [
        (input, cost.tokens_in),
        (output, cost.tokens_out),
        ("anthill.usage.usd_micro", cost.usd_micro),
    ];
    let counts = counts.into_iter().filter(|(_, count)| *count > 0);
    counts.map(|(key, count)| int_attribute(key, count))
}

/// Returns the attributes for a model call's caching, and for the cost that was estimated because no usage was reported.
fn billing_attributes(billing: Billing) -> impl Iterator<Item = KeyValue> {
    let counts = [
        ("gen_ai.usage.cache_read.input_tokens", billing.tokens_cached),
        (
            "gen_ai.usage.cache_creation.input_tokens",
            billing.tokens_cache_written,
        ),
        ("anthill.usage.at_bound_usd_micro", billing.at_bound.usd_micro),
    ];
    let counts = counts.into_iter().filter(|(_, count)| *count > 0);
    let saved = Some(billing.cache_saved_usd_micro).filter(|saved| *saved != 0);
    let saved = saved.map(|saved| attribute("anthill.usage.cache_saved_usd_micro", Value::IntValue(saved)));
    counts.map(|(key, count)| int_attribute(key, count)).chain(saved)
}

pub(super) fn string_attribute(key: &str, value: impl Into<String>) -> KeyValue {
    attribute(key, Value::StringValue(value.into()))
}

pub(super) fn string_array_attribute(key: &str, values: &[&str]) -> KeyValue {
    let values = values
        .iter()
        .filter_map(|value| string_attribute(key, *value).value)
        .collect();
    attribute(key, Value::ArrayValue(ArrayValue { values }))
}

pub(super) fn int_attribute(key: &str, value: u64) -> KeyValue {
    attribute(key, Value::IntValue(i64::try_from(value).unwrap_or(i64::MAX)))
}

fn attribute(key: &str, value: Value) -> KeyValue {
    KeyValue {
        key: key.to_owned(),
        value: Some(AnyValue { value: Some(value) }),
        ..KeyValue::default()
    }
}

#[cfg(test)]
mod tests;
