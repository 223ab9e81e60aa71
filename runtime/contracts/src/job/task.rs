//! Task statuses, their allowed transitions, and reason codes.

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

    /// Whether the transition to `next` is allowed. A running task may start again, which is its next attempt.
    /// Reopening resets a task, and is not a transition of this state machine.
    pub const fn may_become(self, next: Self) -> bool {
        match self {
            Self::Pending | Self::Running => !matches!(next, Self::Pending),
            Self::Succeeded | Self::Failed | Self::Cancelled | Self::Skipped => false,
        }
    }

    /// Returns the name used in tables and metrics.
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
        /// The reason that something ended or was rejected. It is printed and stored as a code that `anthill explain`
        /// accepts.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum ReasonCode {
            /// A limit was reached in this dimension. Printed as, for example, `budget_exhausted:usd`.
            BudgetExhausted(Dimension),
            $($(#[$doc])* $variant,)*
        }

        impl ReasonCode {
            /// All codes except `BudgetExhausted`, which carries a dimension.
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
    /// Policy forbids the action.
    PolicyDenied = "policy_denied",
    /// An answer does not match the output contract.
    ContractViolation = "contract_violation",
    /// The critic rejected the work in every round.
    CriticRejected = "critic_rejected",
    /// A quotation does not appear at the cited position in its source.
    QuoteNotFound = "quote_not_found",
    /// A claim has no citation.
    ClaimUncited = "claim_uncited",
    /// A text is longer than its contract allows.
    TooLong = "too_long",
    /// A reviewing model rejected the work.
    OpinionRejected = "opinion_rejected",
    /// A dependency of the task did not succeed.
    DependencyFailed = "dependency_failed",
    /// The model's provider rejected the request or failed permanently.
    ModelError = "model_error",
    /// An input repeatedly crashed its worker, or a job repeatedly crashed the daemon, and was quarantined.
    Poison = "poison",
    /// The job or task was cancelled.
    Cancelled = "cancelled",
    /// The node was asked to stop; the job can be resumed.
    Interrupted = "interrupted",
    /// An input file was removed or modified after the job listed it.
    InputChanged = "input_changed",
    /// No plan passed validation.
    PlanInvalid = "plan_invalid",
    /// A bug in the runtime.
    Defect = "defect",
    /// A learned guard blocked the tool call.
    KnownBad = "known_bad",
    /// The prompt is too long for the model.
    PromptTooLong = "prompt_too_long",
    /// The model's answer was truncated at its token limit.
    AnswerCut = "answer_cut",
    /// The model refused to answer, or a content filter withheld the answer.
    AnswerRefused = "answer_refused",
    /// Some documents could not be read; the result is based on the rest.
    DocumentsUnread = "documents_unread",
    /// The operating system could not read an input file.
    InputUnreadable = "input_unreadable",
    /// The process has run out of file descriptors.
    DescriptorsExhausted = "descriptors_exhausted",
    /// The role's program exited or failed without a result.
    ProgramFailed = "program_failed",
    /// A check program rejected the work.
    CheckRejected = "check_rejected",
    /// A restarted program made different requests than in its recorded run.
    Diverged = "diverged",
    /// A person marked the work as wrong.
    Invalidated = "invalidated",
    /// An agent repeated the same calls or the same rejected answer, was silent for too long, or used up its steps.
    Stalled = "stalled",
    /// A secret that a program or tool needs is missing.
    SecretMissing = "secret_missing",
    /// A proposal conflicts with changes made since its base version.
    MergeConflict = "merge_conflict",
    /// A proposal's base version is too old or no longer valid.
    ProposalStale = "proposal_stale",
    /// A hold covers work that the job needs, or its tenant's budget is exhausted for now. A daemon resumes the job
    /// automatically.
    Held = "held",
    /// The job is waiting for a person's answer.
    Unanswered = "unanswered",
    /// A tool call is waiting for approval.
    AwaitingApproval = "awaiting_approval",
    /// A write may or may not have taken effect, and a person must resolve it.
    EffectInDoubt = "effect_in_doubt",
    /// Continuing would restart a task that has made an irreversible write, and only a person may request
    /// that.
    IrreversibleEffect = "irreversible_effect",
    /// The task that writes the result failed; the result consists of the verified findings.
    WriterFailed = "writer_failed",
    /// Rows of a table have failed.
    RowsFailed = "rows_failed",
}

impl ReasonCode {
    /// Whether this pause reason means that the job ran to the end with a partial result. Resuming it retries the failed
    /// work.
    pub const fn ends_partial(self) -> bool {
        matches!(
            self,
            Self::DocumentsUnread | Self::WriterFailed | Self::RowsFailed
        )
    }

    /// Whether a failure for this reason reflects the quality of the work, as opposed to its circumstances.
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
