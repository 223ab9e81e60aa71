//! The failure of one attempt, and the parsing of providers' error responses.

mod classify;

use std::fmt;
use std::time::Duration;

use anthill_contracts::ports::model::ModelError;
use reqwest::StatusCode;
use serde_json::Value;

/// Maximum number of characters shown from a provider's error message.
pub(crate) const DETAIL_CHARS_MAX: usize = 300;

/// Maximum length of a provider's error code.
const CODE_BYTES_MAX: usize = 40;

/// A failed attempt.
#[derive(Debug, Clone, PartialEq, Eq)]
#[expect(
    clippy::struct_excessive_bools,
    reason = "they are independent facts about one try"
)]
pub(crate) struct AttemptFailure {
    pub(crate) kind: FailureKind,
    /// A description of the failure. The provider's message, if any, follows the first colon.
    pub(crate) detail: String,
    /// The retry delay that the provider requested.
    pub(crate) retry_after: Option<Duration>,
    /// Whether the request was rate limited, which does not indicate a provider fault.
    pub(crate) is_rate_limited: bool,
    /// Whether the provider may have processed the request, and so may bill it.
    pub(crate) is_accepted: bool,
    /// Whether the server explicitly rejected the request.
    pub(crate) is_refusal: bool,
    /// Whether the provider ended the response itself, so that the token counts are final.
    pub(crate) has_final_usage: bool,
    /// The server's error message in lowercase. Set only if a different request format may help. It is not
    /// redacted and must never be shown.
    pub(crate) complaint: Option<String>,
    /// The HTTP status and the provider's `error` object as JSON, for a client of the model endpoint.
    pub(crate) error: Option<Box<(Option<u16>, String)>>,
}

/// How much of a response has arrived.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) enum ResponseProgress {
    #[default]
    Nothing,
    /// Events without output or token counts.
    Opening,
    /// Output or token counts.
    Output,
}

/// The cause of a failed attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum FailureKind {
    /// The key was rejected.
    Key,
    /// The account lacks credit, quota or permission.
    Account,
    ModelMissing,
    /// The prompt is too long.
    TooLong,
    /// A content filter blocked the request.
    Filtered,
    /// The request would be rejected again.
    Refused,
    /// The response did not come from the model API, but from a wrong address, a proxy or a login page.
    WrongEndpoint,
    /// A retry may succeed.
    Transient,
    /// The response violates the protocol.
    Malformed,
}

impl AttemptFailure {
    fn new(kind: FailureKind, detail: impl Into<String>) -> Self {
        Self {
            kind,
            detail: detail.into(),
            retry_after: None,
            is_rate_limited: false,
            is_accepted: false,
            is_refusal: false,
            has_final_usage: false,
            complaint: None,
            error: None,
        }
    }

    /// Creates a transient failure, such as a connection error or a timeout.
    pub(crate) fn transient(detail: impl Into<String>) -> Self {
        Self::new(FailureKind::Transient, detail)
    }

    /// Creates the failure for a stream that ended before its end marker.
    pub(crate) fn truncated(detail: impl Into<String>) -> Self {
        Self::transient(detail)
    }

    pub(crate) fn malformed(detail: impl Into<String>) -> Self {
        Self::new(FailureKind::Malformed, detail)
    }

    pub(crate) fn with_final_usage(self) -> Self {
        Self {
            has_final_usage: true,
            ..self
        }
    }

    /// Marks the request as one that the provider may bill.
    pub(crate) fn mark_accepted(self) -> Self {
        Self {
            is_accepted: true,
            ..self
        }
    }

    /// Sets whether the request is billable, given how much of the response had arrived.
    ///
    /// A rejection is not billed even if it arrives late: gateways send rejections with status 200, and the
    /// Responses API sends them after the opening events.
    pub(crate) fn with_progress(self, progress: ResponseProgress) -> Self {
        let is_free = self.is_refusal
            && match progress {
                ResponseProgress::Nothing => true,
                ResponseProgress::Opening => self.is_rate_limited || !self.is_retryable(),
                ResponseProgress::Output => false,
            };
        Self {
            is_accepted: !is_free,
            ..self
        }
    }

    /// Creates the failure for an HTTP error status.
    pub(crate) fn from_status(status: StatusCode, body: &ProviderErrorBody) -> Self {
        let status = status.as_u16();
        Self::from_provider_error(Some(status), body, &format!("HTTP {status}"))
    }

    /// Creates the failure for an error in the body of a successful HTTP response.
    pub(crate) fn from_inline_error(body: &ProviderErrorBody) -> Self {
        let begin = match body.status {
            Some(status) => format!("the response contains an error (code {status})"),
            None => "the response contains an error".to_owned(),
        };
        Self::from_provider_error(body.status, body, &begin)
    }

    fn from_provider_error(status: Option<u16>, body: &ProviderErrorBody, begin: &str) -> Self {
        let kind = classify::failure_kind(status, body);
        let is_rate_limited = kind == FailureKind::Transient && classify::is_rate_limit(status, body);
        let is_about_form = !is_rate_limited
            && !matches!(kind, FailureKind::Key | FailureKind::Filtered)
            && (kind == FailureKind::TooLong || matches!(status, None | Some(400 | 404 | 413 | 422 | 500)));
        Self {
            retry_after: body.retry_after,
            is_rate_limited,
            is_refusal: true,
            error: Some(Box::new((status, body.object.clone()))),
            complaint: is_about_form.then(|| format!("{} {}", body.param, body.message).to_ascii_lowercase()),
            ..Self::new(kind, body.describe(begin))
        }
    }

    /// Whether a retry may succeed.
    pub(crate) const fn is_retryable(&self) -> bool {
        matches!(self.kind, FailureKind::Transient | FailureKind::Malformed)
    }

    /// Whether the provider confirmed that the response is over, so that the model generates no more tokens. A gateway
    /// that lost its upstream connection cannot confirm that.
    pub(crate) fn ends_generation(&self) -> bool {
        let words = self.detail.to_ascii_lowercase();
        let is_lost = ["timeout", "timed out", "connect", "network"]
            .iter()
            .any(|sign| words.contains(sign));
        (self.is_refusal || self.has_final_usage) && !is_lost
    }

    pub(crate) const fn retry_after(&self) -> Option<Duration> {
        self.retry_after
    }

    /// Returns the description without the provider's message, which follows the first colon.
    pub(crate) fn summary(&self) -> String {
        self.detail.split(':').next().unwrap_or_default().to_owned()
    }

    pub(crate) fn map_detail(self, change: impl Fn(&str) -> String) -> Self {
        Self {
            detail: change(&self.detail),
            ..self
        }
    }

    /// Converts the failure to the error that the caller sees.
    pub(crate) fn into_error(self, provider: &str, model: &str, attempts: u32) -> ModelError {
        let provider = provider.to_owned();
        let detail = self.detail;
        match self.kind {
            FailureKind::Key => ModelError::KeyRefused { provider, detail },
            FailureKind::Account => ModelError::AccountRefused { provider, detail },
            FailureKind::ModelMissing => ModelError::ModelMissing {
                provider,
                model: model.to_owned(),
                detail,
            },
            FailureKind::TooLong => ModelError::PromptTooLong { provider, detail },
            FailureKind::Filtered => ModelError::Filtered { provider, detail },
            FailureKind::Refused => ModelError::Refused { provider, detail },
            FailureKind::Transient => ModelError::Unavailable {
                provider,
                attempts,
                detail,
            },
            FailureKind::Malformed | FailureKind::WrongEndpoint => ModelError::Malformed { provider, detail },
        }
    }
}

impl fmt::Display for AttemptFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.detail)
    }
}

/// A provider's error response, parsed from any of the common formats.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct ProviderErrorBody {
    pub(crate) message: String,
    /// The error code or type.
    pub(crate) kind: String,
    /// The request field that caused the error.
    pub(crate) param: String,
    /// The HTTP status given in the body.
    pub(crate) status: Option<u16>,
    pub(crate) retry_after: Option<Duration>,
    /// The error object as JSON, or empty if it has no `message`.
    pub(crate) object: String,
}

impl ProviderErrorBody {
    /// Parses the body of an HTTP error response.
    pub(crate) fn from_body(body: &str) -> Self {
        let json = body.trim().trim_start_matches("data:").trim_start();
        match serde_json::from_str::<Value>(json) {
            Ok(value) => Self::from_value(&value, true).unwrap_or_default(),
            Err(_) => Self::from_text(body),
        }
    }

    pub(crate) fn from_text(text: &str) -> Self {
        Self {
            message: one_line(text),
            ..Self::default()
        }
    }

    /// Parses `value` as an error, or returns `None` if it is not one. Set `is_error` if it is known to be an error.
    pub(crate) fn from_value(value: &Value, is_error: bool) -> Option<Self> {
        let said_something = |value: &&Value| match value {
            Value::Null | Value::Bool(_) => false,
            Value::String(text) => !text.is_empty(),
            Value::Array(items) => !items.is_empty(),
            Value::Object(fields) => !fields.is_empty(),
            Value::Number(_) => true,
        };
        if let Some(error) = value.get("error").filter(said_something) {
            // Some providers put the code next to the error object instead of inside it.
            let own = Self::from_error_object(error);
            let beside = Self::from_error_object(value);
            return Some(Self {
                kind: if own.kind.is_empty() {
                    beside.kind
                } else {
                    own.kind
                },
                status: own.status.or(beside.status),
                retry_after: own.retry_after.or(beside.retry_after),
                ..own
            });
        }
        if let Some(Value::Array(errors)) = value.get("errors").filter(said_something) {
            return errors.first().map(Self::from_error_object);
        }
        // Some providers send a numeric code, which is 0 on success, next to a message.
        for (place, number) in [(&value["base_resp"], "status_code"), (value, "error_code")] {
            if place[number].as_i64().is_some_and(|code| code != 0) {
                return Some(Self::from_error_object(place));
            }
        }
        let is_answer = value.get("choices").is_some() || value.get("content").is_some();
        let has_words =
            value["detail"].is_string() || value["detail"].is_array() || value["message"].is_string();
        let has_type = value.get("type").is_some_and(|kind| kind != "error");
        // vLLM and others put the fields of an error at the top level of an event.
        let is_named = ["object", "type"].iter().any(|name| {
            let kind = value[*name].as_str().unwrap_or_default().to_ascii_lowercase();
            kind.ends_with("error") || kind.ends_with("exception")
        });
        let is_bare = is_named
            || (has_words && ((!is_answer && !has_type) || Self::from_error_object(value).status.is_some()));
        match value {
            Value::Array(values) if is_error => Self::from_value(values.first()?, true),
            _ => (is_bare || is_error).then(|| Self::from_error_object(value)),
        }
    }

    /// Parses the error object itself.
    fn from_error_object(error: &Value) -> Self {
        let details = || error["details"].as_array().into_iter().flatten();
        let reason = details().find_map(|detail| detail.get("reason"));
        let names = [
            reason.unwrap_or(&error["details"]["error_code"]),
            &error["code"],
            &error["type"],
            &error["status"],
            &error["reason"],
        ];
        let kind = names
            .into_iter()
            .filter_map(Value::as_str)
            .find(|kind| !kind.is_empty() && kind.parse::<u64>().is_err() && *kind != "error")
            .unwrap_or_default();
        let numbers = [&error["code"], &error["status"], &error["status_code"]];
        let status = numbers
            .into_iter()
            .filter_map(|code| code.as_u64().or_else(|| code.as_str()?.trim().parse().ok()))
            .filter_map(|code| u16::try_from(code).ok())
            .find(|code| (400..600).contains(code));
        let words = [
            "message",
            "msg",
            "detail",
            "status_msg",
            "error_msg",
            "error_description",
            "error",
            "text",
        ];
        let message = error
            .as_str()
            .or_else(|| words.iter().find_map(|name| error[*name].as_str()))
            .map_or_else(|| one_line(&error.to_string()), one_line);
        // Gateways word their messages differently, so detect a content filter by the findings in the
        // metadata.
        let metadata = &error["metadata"];
        let is_flagged = metadata["flagged_input"].is_string()
            || metadata["reasons"]
                .as_array()
                .is_some_and(|reasons| !reasons.is_empty());
        let kind = if is_flagged { "moderation" } else { kind };
        let retry_after = details().find_map(|detail| parse_seconds(detail["retryDelay"].as_str()?));
        // Gateways report only that an upstream server failed, and put its message in the metadata.
        let behind = metadata["raw"].as_str().map(one_line);
        Self {
            message: match behind {
                Some(behind) if !behind.is_empty() => format!("{message}: {behind}"),
                _ => message,
            },
            kind: kind.to_owned(),
            param: error["param"].as_str().unwrap_or_default().to_owned(),
            status,
            retry_after,
            object: if error["message"].is_string() {
                error.to_string()
            } else {
                String::new()
            },
        }
    }

    /// Formats the message and code, prefixed with `begin`.
    fn describe(&self, begin: &str) -> String {
        let words = match (self.message.as_str(), self.kind.as_str()) {
            ("", "") => return begin.to_owned(),
            ("", kind) => kind.to_owned(),
            (message, kind) if kind.is_empty() || message.contains(kind) => message.to_owned(),
            (message, kind) => format!("{message} ({kind})"),
        };
        format!("{begin}: {words}")
    }

    /// Removes everything that may quote the request. The code is kept only if it looks like an identifier.
    pub(crate) fn without_message(self) -> Self {
        let kind = if is_code(&self.kind) {
            self.kind
        } else {
            String::new()
        };
        Self {
            message: String::new(),
            param: String::new(),
            object: String::new(),
            kind,
            ..self
        }
    }
}

/// Whether `kind` is a short `snake_case` identifier, and so cannot contain text from the request.
fn is_code(kind: &str) -> bool {
    let is_plain = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'_';
    (1..=CODE_BYTES_MAX).contains(&kind.len()) && kind.contains('_') && kind.bytes().all(is_plain)
}

/// Parses a duration in Google's format, such as `1.5s`.
fn parse_seconds(text: &str) -> Option<Duration> {
    let count = text.trim().strip_suffix('s')?.parse().ok()?;
    Duration::try_from_secs_f64(count).ok()
}

fn one_line(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

/// Truncates `text` to [`DETAIL_CHARS_MAX`] characters, adding an ellipsis if it was longer.
pub(crate) fn truncate_detail(text: &str) -> String {
    match text.char_indices().nth(DETAIL_CHARS_MAX) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.to_owned(),
    }
}

#[cfg(test)]
mod tests;
