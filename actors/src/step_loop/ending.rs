//! Classifies how a model reply ended, to decide whether an unusable answer is worth a retry.
//!
//! An answer that satisfies its contract is accepted however the reply ended. For an unusable answer, the ending
//! decides: a truncated reply would be truncated again under the same limit, and a refusal or content filter would
//! recur for the same request. A retry would only cost money, so the task fails with a message that suggests a remedy.
//! Only a reply that completed normally or was discarded is retried.

use anthill_contracts::codes::{self, Code};
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::ports::model::{ModelReply, StopReason};
use anthill_text::line::shorten;

use crate::agent::AgentFailure;

/// Maximum number of characters shown from a refusal.
const REFUSAL_CHARS_MAX: usize = 200;

/// If a truncated reply used at least this percentage of the request's token limit, that limit is assumed to be the cause.
/// Otherwise a lower limit on the server is assumed.
const LIMIT_PERCENT_MIN: u64 = 90;

/// The reason why a model reply ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ReplyEnding {
    /// The reply completed normally.
    Complete,
    /// The reply hit a token limit.
    Truncated {
        /// The number of output tokens, if the provider counted them.
        tokens_out: Option<u64>,
        /// Whether reasoning consumed all the tokens, leaving no text.
        thoughts_only: bool,
    },
    /// The reply filled the model's context window.
    ContextFull,
    /// The model refused to answer.
    Refused {
        /// The shortened text of the refusal. May be empty.
        message: String,
    },
    /// The provider's content filter blocked the reply.
    Filtered,
    /// The provider could not make the response conform to its schema.
    Discarded,
    /// The provider failed after incurring a cost.
    Failed {
        /// The provider's error message.
        message: String,
    },
}

impl ReplyEnding {
    /// Returns the text to parse as an answer. It is empty if the reply only contains a provider error.
    pub(super) fn answer_text(reply: &ModelReply) -> String {
        match reply.stop {
            StopReason::Failed | StopReason::SchemaFailure => String::new(),
            _ => reply.text.clone(),
        }
    }

    pub fn from_reply(reply: &ModelReply) -> Self {
        match reply.stop {
            StopReason::End | StopReason::ToolCalls => Self::Complete,
            StopReason::Length => Self::Truncated {
                tokens_out: reply.counted.is_whole().then_some(reply.usage.tokens_out),
                thoughts_only: reply.thought_bytes > 0 && reply.text.trim().is_empty(),
            },
            StopReason::Context => Self::ContextFull,
            StopReason::Refusal => Self::Refused {
                message: shorten(&reply.text, REFUSAL_CHARS_MAX),
            },
            StopReason::Filtered => Self::Filtered,
            StopReason::SchemaFailure => Self::Discarded,
            StopReason::Failed => Self::Failed {
                message: reply.text.clone(),
            },
        }
    }

    /// Returns the failure that ends the task if its answer is unusable, or `None` if a retry is worthwhile.
    /// `answer_tokens_max` is the request's output limit.
    pub fn failure(&self, answer_tokens_max: u32) -> Option<AgentFailure> {
        let (reason, code, detail): (ReasonCode, &Code, String) = match self {
            Self::Complete | Self::Discarded => return None,
            Self::Truncated {
                tokens_out,
                thoughts_only,
            } => (
                ReasonCode::AnswerCut,
                &codes::ANSWER_CUT,
                truncation_message(*tokens_out, *thoughts_only, answer_tokens_max),
            ),
            Self::ContextFull => (
                ReasonCode::PromptTooLong,
                &codes::PROMPT_TOO_LONG,
                "the prompt and response exceed the model's context window; lower `work.chunk_bytes` to \
                 shorten prompts"
                    .to_owned(),
            ),
            Self::Refused { message: words } if words.is_empty() => (
                ReasonCode::AnswerRefused,
                &codes::ANSWER_REFUSED,
                "the model refused to answer".to_owned(),
            ),
            Self::Refused { message: words } => (
                ReasonCode::AnswerRefused,
                &codes::ANSWER_REFUSED,
                format!("the model refused to answer: {words}"),
            ),
            Self::Failed { message: words } => {
                (ReasonCode::ModelError, &codes::MODEL_UNAVAILABLE, words.clone())
            }
            Self::Filtered => (
                ReasonCode::AnswerRefused,
                &codes::MODEL_FILTERED,
                "the provider's content filter blocked the response".to_owned(),
            ),
        };
        Some(AgentFailure {
            reason,
            detail: format!("{}: {detail}", code.id),
            // A provider failure concerns the whole job, because its other tasks would hit it too.
            concerns_job: matches!(self, Self::Failed { .. }),
        })
    }
}

/// Whether a response truncated after `tokens_out` tokens hit `limit`, rather than a lower server limit.
pub(crate) fn is_at_limit(tokens_out: u64, limit: u32) -> bool {
    tokens_out.saturating_mul(100) >= u64::from(limit) * LIMIT_PERCENT_MIN
}

/// Describes a truncated answer. Suggests raising `work.answer_tokens_max` unless a lower limit was hit.
fn truncation_message(tokens_out: Option<u64>, thoughts_only: bool, answer_tokens_max: u32) -> String {
    let what = if thoughts_only {
        "the model spent all response tokens on reasoning and returned no text"
    } else {
        "the response was truncated at its token limit"
    };
    match tokens_out {
        Some(tokens) if tokens > 0 && !is_at_limit(tokens, answer_tokens_max) => format!(
            "{what} after {tokens} tokens, although `work.answer_tokens_max` allows {answer_tokens_max}: the \
             model's `output_tokens_max` or a server limit, such as its context size, is lower"
        ),
        _ => format!("{what}; raise `work.answer_tokens_max`, which is {answer_tokens_max}"),
    }
}

#[cfg(test)]
mod tests;
