//! Conversion of journal events to webhook messages.

use anthill_contracts::digest::Digest;
use anthill_contracts::id::{TenantId, ToolCallId};
use anthill_contracts::job::blocker::Blocker;
use anthill_contracts::job::event::{Frame, JobEvent};
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::ports::calls::CallRow;
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::gateway::CALL_BUNDLE;
use anthill_contracts::ports::store::{JobRow, JobStatus};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::config::EventType;
use crate::services::jobs::{CANNOT_RUN, STRANDED};

/// A webhook message, which is identical in every delivery attempt.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct WebhookMessage {
    /// The value of `webhook-id`.
    pub(super) id: String,
    /// The time of its event.
    pub(super) at: Timestamp,
    pub(super) kind: EventType,
    pub(super) tenant: TenantId,
    pub(super) body: String,
}

impl WebhookMessage {
    /// Formats the message as a Slack request body.
    pub(super) fn slack_body(&self) -> String {
        let body: Value = serde_json::from_str(&self.body).unwrap_or_default();
        let field = |name: &str| {
            body["data"][name]
                .as_str()
                .unwrap_or_default()
                .replace('&', "&amp;")
                .replace('<', "&lt;")
                .replace('>', "&gt;")
        };
        let what = match self.kind {
            EventType::ApprovalWanted => format!("waits for approval of `{}`", field("tool")),
            EventType::EffectInDoubt => "has a write that may or may not have happened".to_owned(),
            EventType::QuestionAsked => "has a question".to_owned(),
            EventType::BudgetSpent => format!(
                "has spent the {} budget of `{}`",
                field("budget"),
                field("dimension")
            ),
            EventType::JobEnded => format!("has ended: {} {}", field("status"), field("reason")),
            EventType::JobPaused => format!("has paused: {}", field("reason")),
            EventType::JobHeld if body["data"]["scope"].is_null() => {
                "is held until an operator acts; `anthill job why` says how".to_owned()
            }
            EventType::JobHeld => format!("is held until `anthill resume {}`", field("scope")),
        };
        let link = field(if body["data"]["url"].is_null() {
            "job_id"
        } else {
            "url"
        });
        json!({ "text": format!("The job `{}` of `{}` {}\n{link}", field("job_name"), self.tenant, what.trim_end()) }).to_string()
    }
}

/// A message that is sent if its condition, if any, is met.
pub(super) struct WebhookCandidate {
    pub(super) condition: Option<WebhookCondition>,
    pub(super) message: WebhookMessage,
}

/// A condition for sending a message, which can only be evaluated against the store.
pub(super) enum WebhookCondition {
    /// Send only if the call still waits for approval. This is checked because the policy is evaluated again after an
    /// approval, which must not look like a new request.
    Waiting(ToolCallId),
    /// Send unless the pause in frame `seq` follows a retry that hit the same blocker as the job's previous pause.
    NewBlocker { seq: u64, obstacle: Box<Blocker> },
}

/// Returns a short hash of a text.
pub(super) fn hash(text: &str) -> u64 {
    let digest = Digest::of(text.as_bytes());
    digest
        .as_bytes()
        .first_chunk()
        .map_or(0, |bytes| u64::from_be_bytes(*bytes))
}

/// Returns the candidate messages of a frame. `url` is the daemon's, if it has one.
pub(super) fn frame_candidates(job: &JobRow, frame: &Frame, url: Option<&str>) -> Vec<WebhookCandidate> {
    let mut notices = Vec::new();
    for (index, event) in frame.events.iter().enumerate() {
        for (part, (kind, data)) in webhook_events(job, event).into_iter().enumerate() {
            // Every call to the model endpoint is a job, so skip the status events of those jobs.
            if is_job_status_event(kind) && job.bundle.as_deref() == Some(CALL_BUNDLE) {
                continue;
            }
            let mut condition = None;
            let mut id = format!("msg_{}_{}_{index}_{part}", job.job_id, frame.seq);
            if let JobEvent::CallDecided { call, .. } = event
                && let Some(terms) = &call.approval
            {
                id = format!(
                    "msg_{}_{:x}",
                    call.call_id,
                    hash(&format!("{}{}", terms.binding, terms.expires_at))
                );
                condition = Some(WebhookCondition::Waiting(call.call_id));
            }
            if let JobEvent::JobPaused { obstacle, .. } = event
                && kind == EventType::JobHeld
            {
                let seq = frame.seq;
                condition = obstacle
                    .clone()
                    .map(|obstacle| WebhookCondition::NewBlocker { seq, obstacle });
            }
            let message = message(job, kind, data, id, frame.at, url);
            notices.push(WebhookCandidate { condition, message });
        }
    }
    notices
}

/// Returns the message for a write in doubt. It is built from the effect ledger, because ending a task can leave a write in
/// doubt without journaling an event for that write.
pub(super) fn in_doubt_candidate(job: &JobRow, call: &CallRow, url: Option<&str>) -> WebhookCandidate {
    let id = format!("msg_{}_{}", call.call_id, call.sends);
    let data = json!({ "call_id": call.call_id });
    WebhookCandidate {
        condition: None,
        message: message(job, EventType::EffectInDoubt, data, id, call.updated_at, url),
    }
}

fn message(
    job: &JobRow,
    kind: EventType,
    mut data: Value,
    id: String,
    at: Timestamp,
    url: Option<&str>,
) -> WebhookMessage {
    let job_id = job.job_id;
    let page = if is_job_status_event(kind) {
        format!("jobs/{job_id}")
    } else {
        format!("?job={job_id}")
    };
    data["url"] = json!(url.map(|url| format!("{url}/console/{page}")));
    data["job_id"] = json!(job_id);
    data["job_name"] = json!(job.name);
    data["tenant"] = json!(job.tenant);
    WebhookMessage {
        kind,
        tenant: job.tenant.clone(),
        id,
        at,
        body: json!({ "type": kind, "timestamp": at.to_string(), "data": data }).to_string(),
    }
}

const fn is_job_status_event(kind: EventType) -> bool {
    matches!(
        kind,
        EventType::JobEnded | EventType::JobPaused | EventType::JobHeld
    )
}

/// Returns the webhook event types and fields for a journal event. No field holds text from a model, a tool or a
/// document.
fn webhook_events(job: &JobRow, event: &JobEvent) -> Vec<(EventType, Value)> {
    let ended = |status: JobStatus, reason: Option<&ReasonCode>| {
        (EventType::JobEnded, json!({ "status": status, "reason": reason }))
    };
    let spent = |budget: &str, dimension| {
        (
            EventType::BudgetSpent,
            json!({ "budget": budget, "dimension": dimension }),
        )
    };
    let blocked = |scope: Option<String>| (EventType::JobHeld, json!({ "scope": scope }));
    let is_of_daemon = job.submitter.is_some();
    match event {
        JobEvent::CallDecided { call, .. } => Vec::from_iter(call.approval.as_ref().map(|terms| {
            let data = json!({ "call_id": call.call_id, "tool": call.tool, "rule": call.rule, "expires_at": terms.expires_at.to_string() });
            (EventType::ApprovalWanted, data)
        })),
        JobEvent::QuestionAsked { task_id, .. } => vec![(EventType::QuestionAsked, json!({ "task_id": task_id }))],
        JobEvent::JobPaused { reason, detail, obstacle, until, .. } => match (reason, obstacle.as_deref()) {
            (ReasonCode::BudgetExhausted(dimension), _) => vec![spent("job", *dimension)],
            (_, Some(Blocker::Budget(short))) => vec![spent(if short.whose.is_some() { "tenant" } else { "shared" }, short.dimension)],
            _ if reason.ends_partial() => vec![ended(JobStatus::Paused, Some(reason))],
            (ReasonCode::AwaitingApproval | ReasonCode::EffectInDoubt | ReasonCode::Unanswered, _) => Vec::new(),
            (ReasonCode::Held, Some(Blocker::Hold(hold))) if is_of_daemon => vec![blocked(Some(hold.scope.to_string()))],
            (ReasonCode::Held, _) if is_of_daemon => vec![blocked(None)],
            (ReasonCode::Interrupted, _) if detail == STRANDED => vec![blocked(None)],
            // A daemon resumes its own jobs after a restart or a wait.
            (ReasonCode::Interrupted, _) if is_of_daemon && !detail.starts_with(CANNOT_RUN) => Vec::new(),
            _ if is_of_daemon && until.is_some() => Vec::new(),
            _ => vec![(EventType::JobPaused, json!({ "reason": reason }))],
        },
        JobEvent::JobFailed { reason, .. } => match reason {
            ReasonCode::BudgetExhausted(dimension) => vec![spent("job", *dimension), ended(JobStatus::Failed, Some(reason))],
            _ => vec![ended(JobStatus::Failed, Some(reason))],
        },
        JobEvent::JobSucceeded { .. } => vec![ended(JobStatus::Succeeded, None)],
        JobEvent::JobCancelled { .. } => vec![ended(JobStatus::Cancelled, None)],
        _ => Vec::new(),
    }
}

#[cfg(test)]
mod tests;
