//! Versions of the built-in prompts, and task warnings.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A version of all text that the runtime shows to models, and of the rules by which it is assembled.
///
/// A job keeps its version when it is resumed or forked, because recorded calls are matched by their exact request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum PromptVersion {
    /// The original version, which applies to journals that record no version.
    #[default]
    V1,
    /// Adds a description of the answer's fields, and paging of tool results. Also adds two checks: one for tool calls that
    /// are written as text, and one for missing quotations.
    V2,
}

impl PromptVersion {
    /// The version that new jobs use.
    pub const CURRENT: Self = Self::V2;
}

/// A reason to doubt the result of a task that did not fail.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum TaskWarning {
    /// The `quotes` check found no quotation to verify.
    NoQuotation,
    /// The model never saw a part of its input.
    InputUnread,
    /// The model answered without reading all pages of a tool's result.
    ResultUnread,
    /// Results or turns that the model had seen were left out of its later prompts.
    ContextShortened,
    /// anthill refused a request from the task's program, which may have ignored the error. Holds the reason for the
    /// refusal.
    CallRefused(String),
    /// A coding agent could not load its session after a restart. Holds the reason.
    SessionLost(String),
    /// The model did not see an image or a scan that its task refers to. Holds the reason.
    ImageUnseen(String),
    /// The answer quotes an image or a scan, which no check can read. Holds the file's path.
    QuotationUnverified(String),
    /// The task's program received a model's response that ended at the token limit or was filtered.
    ResponseCut,
}

impl fmt::Display for TaskWarning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::NoQuotation => "the answer has no quotation, so the `quotes` check verified nothing",
            Self::InputUnread => {
                "the model did not see all of its input; raise `work.context_tokens_max`, or use a model with a larger window"
            }
            Self::ResultUnread => "the model answered without reading all of a long tool result",
            Self::ContextShortened => "earlier results or turns were left out to fit the context limit",
            Self::ResponseCut => {
                "a model response was cut short by a token limit or a content filter, so the result may be incomplete"
            }
            Self::SessionLost(reason) => {
                return write!(f, "its agent started over with its files, because {reason}");
            }
            Self::ImageUnseen(reason) => return write!(f, "the model did not see an image or a scan: {reason}"),
            Self::QuotationUnverified(path) => {
                return write!(f, "its quotation from `{path}` is unverified, because that is an image or a scan");
            }
            Self::CallRefused(reason) => return write!(f, "one of its requests was refused: {reason}"),
        })
    }
}
