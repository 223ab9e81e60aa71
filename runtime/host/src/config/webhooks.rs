//! `[serve.webhooks]`: endpoints that are notified of events.

use std::collections::BTreeSet;

use anthill_contracts::id::TenantId;
use anthill_contracts::secret::SecretRef;
use anthill_text::network::NetworkRules;
use reqwest::Url;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// An endpoint that is notified of events.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct WebhookConfig {
    /// The endpoint's URL, or `env:NAME` or `file:/PATH` if it is a secret. A host name requires `https` and a public address, unless
    /// `network.private` lists it. Since 0.1.
    pub url: String,
    /// Signing secrets, each as `env:NAME` or `file:/PATH`. A message has one signature for each. Since 0.1.
    #[serde(default)]
    pub secrets: Vec<SecretRef>,
    /// The events to send; all if empty. Since 0.1.
    #[serde(default)]
    pub events: BTreeSet<EventType>,
    /// The tenant whose events are sent. Defaults to all tenants. Since 0.1.
    #[serde(default)]
    pub tenant: Option<TenantId>,
    /// The message format: `standard` (the default) or `slack`. The `slack` format needs no `secrets`. Since 0.1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub form: Option<MessageForm>,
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
    /// A job waits until an operator lifts a hold or changes a setting, and then resumes by itself.
    #[serde(rename = "job.held")]
    JobHeld,
}

/// The form of an endpoint's messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum MessageForm {
    /// Standard Webhooks.
    Standard,
    /// A line of text for an incoming webhook of Slack.
    Slack,
}

impl WebhookConfig {
    pub(super) fn check(&self, rules: &NetworkRules) -> Result<(), String> {
        if self.url.parse::<SecretRef>().is_err() {
            Self::parse_allowed_url(&self.url, rules)?;
        }
        if self.secrets.is_empty() && self.form != Some(MessageForm::Slack) {
            return Err("`secrets` is empty: name one, such as `env:WEBHOOK_SECRET`".to_owned());
        }
        Ok(())
    }

    /// Parses a URL and applies the network rules of HTTP tools to it. Errors omit its path, which may contain a token.
    pub fn parse_allowed_url(text: &str, rules: &NetworkRules) -> Result<Url, String> {
        let url = Url::parse(text).map_err(|error| format!("`url` is not a URL: {error}"))?;
        if !url.username().is_empty() || url.password().is_some() {
            return Err("`url` must not contain a user name or password".to_owned());
        }
        rules.endpoint_rejection_reason(&url).map_or(Ok(url), |why| {
            Err(format!(
                "{why}, or a literal address such as `http://127.0.0.1:8080`"
            ))
        })
    }
}
