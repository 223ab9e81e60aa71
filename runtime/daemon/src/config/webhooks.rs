//! `[serve.webhooks]`: endpoints that are notified of events.

use std::collections::BTreeSet;

use anthill_contracts::id::TenantId;
use anthill_contracts::secret::SecretRef;
use anthill_text::page_url;
use reqwest::Url;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// An endpoint that receives Standard Webhooks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct WebhookConfig {
    /// The endpoint's URL. A host name requires `https` and must resolve to a public address; write a private address
    /// literally. Since 0.1.
    pub url: String,
    /// Signing secrets, each as `env:NAME` or `file:/PATH`. A message has one signature for each. Since 0.1.
    pub secrets: Vec<SecretRef>,
    /// The events to send; all if empty. Since 0.1.
    #[serde(default)]
    pub events: BTreeSet<EventType>,
    /// The tenant whose events are sent. Defaults to all tenants. Since 0.1.
    #[serde(default)]
    pub tenant: Option<TenantId>,
}

/// The type of an event.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
pub enum EventType {
    /// A tool call waits for approval.
    #[serde(rename = "approval.wanted")]
    ApprovalWanted,
    /// A write may or may not have taken effect.
    #[serde(rename = "effect.in_doubt")]
    EffectInDoubt,
    /// A task asks a person a question.
    #[serde(rename = "question.asked")]
    QuestionAsked,
    /// A job has stopped because a budget is spent.
    #[serde(rename = "budget.spent")]
    BudgetSpent,
    /// A job has ended.
    #[serde(rename = "job.ended")]
    JobEnded,
    /// A job has paused, and continues only when a person resumes it.
    #[serde(rename = "job.paused")]
    JobPaused,
}

impl WebhookConfig {
    /// Applies the rules of HTTP tools to the URL. An error does not repeat its path, which may hold a token.
    pub(super) fn check(&self) -> Result<(), String> {
        let url = Url::parse(&self.url).map_err(|error| format!("`url` is not a URL: {error}"))?;
        if !url.username().is_empty() || url.password().is_some() {
            return Err("`url` must not contain a user name or password".to_owned());
        }
        if self.secrets.is_empty() {
            return Err("`secrets` is empty: name one, such as `env:WEBHOOK_SECRET`".to_owned());
        }
        let own = format!(
            "{}:{}",
            url.host_str().unwrap_or_default(),
            url.port_or_known_default().unwrap_or_default()
        );
        page_url::refusal(&url, &[own]).map_or(Ok(()), |why| {
            Err(format!(
                "{why}, or a literal address such as `http://127.0.0.1:8080`"
            ))
        })
    }
}
