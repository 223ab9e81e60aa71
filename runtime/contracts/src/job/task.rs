//! The task machine's words: status, reason codes, and which status may follow which.

use std::fmt;
use std::str::FromStr;

use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

use crate::job::budget::Dimension;

/// Status of a task.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum TaskStatus {
    /// Waiting for its dependencies or a free worker.
    Pending,
    /// A worker or critic is running.
    Running,
    /// Completed successfully; its output is valid.
    Succeeded,
    /// Failed, with a reason code.
    Failed,
    /// Cancelled on request.
    Cancelled,
    /// Not needed: a condition is false, or its item was removed from the list.
    Skipped,
}

impl TaskStatus {
    /// Whether no other status can follow.
    pub const fn is_terminal(self) -> bool {
        !matches!(self, Self::Pending | Self::Running)
    }

    /// Whether `next` may follow. A running task may start again: that is its next attempt. A task that is reopened
    /// begins from nothing; that is no step of this machine.
    pub const fn may_become(self, next: Self) -> bool {
        match self {
            Self::Pending | Self::Running => !matches!(next, Self::Pending),
            Self::Succeeded | Self::Failed | Self::Cancelled | Self::Skipped => false,
        }
    }

    /// The word used in tables and metrics.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Pending => "pending",
            Self::Running => "running",
            Self::Succeeded => "succeeded",
            Self::Failed => "failed",
            Self::Cancelled => "cancelled",
            Self::Skipped => "skipped",
        }
    }
}

impl fmt::Display for TaskStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

macro_rules! reason_codes {
    ($($(#[$doc:meta])* $variant:ident = $text:literal,)*) => {
        /// Why something ended or was refused; printed and stored as the text that `anthill explain` knows.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum ReasonCode {
            /// A limit was reached in this dimension; printed `budget_exhausted:usd`.
            BudgetExhausted(Dimension),
            $($(#[$doc])* $variant,)*
        }

        impl ReasonCode {
            /// Every code that carries no dimension.
            pub const PLAIN: &'static [Self] = &[$(Self::$variant),*];
        }

        impl fmt::Display for ReasonCode {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                match self {
                    Self::BudgetExhausted(dimension) => write!(f, "budget_exhausted:{dimension}"),
                    $(Self::$variant => f.write_str($text),)*
                }
            }
        }

        impl FromStr for ReasonCode {
            type Err = String;

            fn from_str(text: &str) -> Result<Self, String> {
                if let Some(dimension) = text.strip_prefix("budget_exhausted:") {
                    return dimension.parse().map(Self::BudgetExhausted);
                }
                match text {
                    $($text => Ok(Self::$variant),)*
                    _ => Err(format!("invalid reason code `{text}`")),
                }
            }
        }
    };
}

reason_codes! {
    /// Policy forbids it.
    PolicyDenied = "policy_denied",
    /// An answer does not fit the output contract.
    ContractViolation = "contract_violation",
    /// The critic refused every round.
    CriticRejected = "critic_rejected",
    /// Quoted words do not stand in their source at their place.
    QuoteNotFound = "quote_not_found",
    /// A claim has no citation.
    ClaimUncited = "claim_uncited",
    /// A text is longer than its contract allows.
    TooLong = "too_long",
    /// A model reviewing the work did not accept it.
    OpinionRejected = "opinion_rejected",
    /// A task that this one needs did not succeed.
    DependencyFailed = "dependency_failed",
    /// The model's provider refused or failed for good.
    ModelError = "model_error",
    /// The same input killed its worker again and again, or the same job the daemon; it is set aside.
    Poison = "poison",
    /// It was cancelled.
    Cancelled = "cancelled",
    /// The node was told to stop; the job can be resumed.
    Interrupted = "interrupted",
    /// An input file is gone or has other content than when the job listed it.
    InputChanged = "input_changed",
    /// No plan passed validation.
    PlanInvalid = "plan_invalid",
    /// The runtime itself is at fault.
    Defect = "defect",
    /// A guard that was learned does not let the tool call run.
    KnownBad = "known_bad",
    /// The prompt is longer than the model can take.
    PromptTooLong = "prompt_too_long",
    /// The model's answer was cut off at its token limit.
    AnswerCut = "answer_cut",
    /// The model refused to answer, or a content filter withheld the answer.
    AnswerRefused = "answer_refused",
    /// Some of the documents could not be read; the result is made of the rest.
    DocumentsUnread = "documents_unread",
    /// The operating system does not let anybody read an input file.
    InputUnreadable = "input_unreadable",
    /// The process may not open any more files.
    DescriptorsExhausted = "descriptors_exhausted",
    /// The program that does the work has ended or failed without it.
    ProgramFailed = "program_failed",
    /// A program that checks work did not accept it.
    CheckRejected = "check_rejected",
    /// A program that was started anew asks for something else than before.
    Diverged = "diverged",
    /// A person has said that the work is wrong.
    Invalidated = "invalidated",
    /// An agent repeated the same calls or the same refused answer, was silent for too long, or used up its steps.
    Stalled = "stalled",
    /// A secret is not there that a program or tool needs.
    SecretMissing = "secret_missing",
    /// A proposal changes what others have changed since the version that it is based on.
    MergeConflict = "merge_conflict",
    /// A proposal is based on a version that is too old, or does not count any more.
    ProposalStale = "proposal_stale",
    /// Work that it needs is held back, or its tenant has spent what it may for now. A daemon goes on with it by itself.
    Held = "held",
    /// It waits for the answer of a person.
    Unanswered = "unanswered",
    /// A tool call waits for approval.
    AwaitingApproval = "awaiting_approval",
    /// A write may or may not have taken effect, and a person must resolve it.
    EffectInDoubt = "effect_in_doubt",
    /// A task would have to start over after an irreversible write, which only a person may ask for.
    IrreversibleEffect = "irreversible_effect",
    /// The task that writes the result failed; the result consists of the verified findings.
    WriterFailed = "writer_failed",
    /// Rows of a table have failed.
    RowsFailed = "rows_failed",
}

impl ReasonCode {
    /// Whether a job paused for this reason has run to its end with a partial result. Resuming it retries what failed.
    pub const fn ends_partial(self) -> bool {
        matches!(
            self,
            Self::DocumentsUnread | Self::WriterFailed | Self::RowsFailed
        )
    }

    /// Whether a failure for this reason says something of the work, and not only of what it met.
    pub const fn judges_work(self) -> bool {
        matches!(
            self,
            Self::CriticRejected
                | Self::ContractViolation
                | Self::QuoteNotFound
                | Self::ClaimUncited
                | Self::TooLong
                | Self::OpinionRejected
                | Self::CheckRejected
                | Self::Invalidated
        )
    }
}

impl Serialize for ReasonCode {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for ReasonCode {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer)?
            .parse()
            .map_err(de::Error::custom)
    }
}

impl JsonSchema for ReasonCode {
    fn schema_name() -> std::borrow::Cow<'static, str> {
        "ReasonCode".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        schemars::json_schema!({ "type": "string", "description": "A reason code, such as `critic_rejected`." })
    }
}

#[cfg(test)]
mod tests;
