//! How a model's reply ended, and what that means where no answer could be made of it.
//!
//! An answer that fits its contract counts, however the reply ended. Where none can be made of it, the way it ended
//! decides: a reply that was cut off would be cut off again under the same limit, and a refusal or a filter would
//! answer the same question in the same way. Asking again then costs and brings nothing, so the task ends there and
//! names what would change it. Only a reply that ended by itself or was discarded is asked for again.

use anthill_contracts::codes::{self, Code};
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::ports::model::{ModelReply, StopReason};
use anthill_text::line::shortened;

use crate::agent::AgentFailure;

/// Most characters of the model's own words that are shown.
const WORDS_CHARS_MAX: usize = 200;

/// A reply that has this share of its limit, in percent, was cut off by that limit and not by one of the server.
const LIMIT_PERCENT_MIN: u64 = 90;

/// How a reply ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Ending {
    /// By itself.
    Whole,
    /// At a limit on its tokens.
    Cut {
        /// Tokens of the answer, where the provider counted them.
        tokens_out: Option<u64>,
        /// Whether there were thoughts and no text: they have used the tokens up.
        thoughts_only: bool,
    },
    /// At the end of the model's context.
    ContextFull,
    /// With a refusal, in these words.
    Refused {
        /// The model's words, shortened; empty where it said nothing.
        words: String,
    },
    /// In a content filter of the provider.
    Filtered,
    /// With a response that the provider could not hold to its schema.
    Discarded,
    /// With a failure of the provider that has cost something, in these words.
    Failed {
        /// What the provider said.
        words: String,
    },
}

impl Ending {
    /// The text that an answer may be made of: what a provider says of its failure is none.
    pub(super) fn answer_of(reply: &ModelReply) -> String {
        match reply.stop {
            StopReason::Failed | StopReason::SchemaFailure => String::new(),
            _ => reply.text.clone(),
        }
    }

    /// How this reply ended.
    pub fn of(reply: &ModelReply) -> Self {
        match reply.stop {
            StopReason::End | StopReason::ToolCalls => Self::Whole,
            StopReason::Length => Self::Cut {
                tokens_out: reply.counted.is_whole().then_some(reply.usage.tokens_out),
                thoughts_only: reply.thought_bytes > 0 && reply.text.trim().is_empty(),
            },
            StopReason::Context => Self::ContextFull,
            StopReason::Refusal => Self::Refused {
                words: shortened(&reply.text, WORDS_CHARS_MAX),
            },
            StopReason::Filtered => Self::Filtered,
            StopReason::SchemaFailure => Self::Discarded,
            StopReason::Failed => Self::Failed {
                words: reply.text.clone(),
            },
        }
    }

    /// Why the task ends here although its answer is of no use; `None` where the model is worth asking again.
    /// `answer_tokens_max` is the limit that the request had.
    pub fn failure(&self, answer_tokens_max: u32) -> Option<AgentFailure> {
        let (reason, code, detail): (ReasonCode, &Code, String) = match self {
            Self::Whole | Self::Discarded => return None,
            Self::Cut {
                tokens_out,
                thoughts_only,
            } => (
                ReasonCode::AnswerCut,
                &codes::ANSWER_CUT,
                cut(*tokens_out, *thoughts_only, answer_tokens_max),
            ),
            Self::ContextFull => (
                ReasonCode::PromptTooLong,
                &codes::PROMPT_TOO_LONG,
                "the prompt and response exceed the model's context window; lower `work.chunk_bytes` to \
                 shorten prompts"
                    .to_owned(),
            ),
            Self::Refused { words } if words.is_empty() => (
                ReasonCode::AnswerRefused,
                &codes::ANSWER_REFUSED,
                "the model refused to answer".to_owned(),
            ),
            Self::Refused { words } => (
                ReasonCode::AnswerRefused,
                &codes::ANSWER_REFUSED,
                format!("the model refused to answer: {words}"),
            ),
            Self::Failed { words } => (ReasonCode::ModelError, &codes::MODEL_UNAVAILABLE, words.clone()),
            Self::Filtered => (
                ReasonCode::AnswerRefused,
                &codes::MODEL_FILTERED,
                "the provider's content filter blocked the response".to_owned(),
            ),
        };
        Some(AgentFailure {
            reason,
            detail: format!("{}: {detail}", code.id),
            // The next document would meet the same provider.
            concerns_job: matches!(self, Self::Failed { .. }),
        })
    }
}

/// Whether a truncated response of this many tokens hit this limit, and not a lower one of the server.
pub(crate) fn is_at_limit(tokens_out: u64, limit: u32) -> bool {
    tokens_out.saturating_mul(100) >= u64::from(limit) * LIMIT_PERCENT_MIN
}

/// What a cut answer is told as. The key is named only where its limit is what was hit.
fn cut(tokens_out: Option<u64>, thoughts_only: bool, answer_tokens_max: u32) -> String {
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
