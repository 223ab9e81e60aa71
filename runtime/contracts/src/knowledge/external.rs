//! The knowledge API for external agents, which anthill does not run: recall, outcome and propose.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize};

use crate::codes;
use crate::fault::UserError;
use crate::id::{JobId, ReceiptId, ScopePath, SignalId, TenantId};
use crate::knowledge::signal::{EvidenceClass, Polarity, SIGNAL_TEXT_BYTES_MAX, SignalState, TaskExcerpt};

/// The task kind that is used if a request specifies none.
pub const DEFAULT_KIND: &str = "general";

/// Maximum length of `task`, `tried` and `why`, in bytes.
pub const TEXT_BYTES_MAX: usize = 64 * 1024;

/// Maximum number of tags, options or used lessons per recall.
pub const LIST_ITEMS_MAX: usize = 32;

/// Maximum length of a tag, an option or an episode ID, in bytes.
pub const LABEL_BYTES_MAX: usize = 200;

const COST_MAX: f64 = 1e6;

/// An external agent's reference to a receipt: the issuing node and the receipt ID.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(try_from = "String", into = "String")]
#[schemars(with = "String", description = "A receipt that `recall` returned.")]
pub struct ReceiptToken {
    /// The number of the issuing node.
    pub node: u64,
    /// The receipt.
    pub id: ReceiptId,
}

impl fmt::Display for ReceiptToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}_{:016x}", self.id, self.node)
    }
}

impl FromStr for ReceiptToken {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        // The responses of one conversation share a receipt, and a suffix keeps their IDs distinct.
        let text = text.split('.').next().unwrap_or_default();
        let parsed = text.trim().rsplit_once('_').and_then(|(id, node)| {
            Some(Self {
                node: u64::from_str_radix(node, 16).ok().filter(|_| node.len() == 16)?,
                id: id.parse().ok()?,
            })
        });
        parsed.ok_or("invalid receipt: expected the complete `receipt` that recall returned")
    }
}

impl TryFrom<String> for ReceiptToken {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        text.parse()
    }
}

impl From<ReceiptToken> for String {
    fn from(token: ReceiptToken) -> Self {
        token.to_string()
    }
}

/// A request for lessons before a task.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RecallQuery {
    /// Description of the task.
    pub task: String,
    /// The category of tasks that share lessons, such as `billing` or `billing/refunds`; defaults to `general`.
    pub kind: Option<ScopePath>,
    /// Attributes of the task, such as `python` or `customer=acme`. With `user=NAME`, the recall is erased with that end user.
    #[serde(default, deserialize_with = "deserialize_nullable_list")]
    pub tags: Vec<String>,
    /// Maximum total tokens of the lessons; the daemon's `knowledge.tokens_max` applies as well.
    pub tokens_max: Option<u32>,
    /// Names of prompts, strategies or models to choose one of. The first is the default, which the control group gets.
    #[serde(default, deserialize_with = "deserialize_nullable_list")]
    pub options: Vec<String>,
    /// Your ID for this attempt. Repeating a recall with it returns the same receipt and lessons.
    pub episode: Option<String>,
}

impl RecallQuery {
    /// Rejects a request that exceeds a limit.
    pub fn check(&self) -> Result<(), UserError> {
        check_text("task", &self.task, TEXT_BYTES_MAX)?;
        for (name, labels) in [("tags", &self.tags), ("options", &self.options)] {
            if labels.len() > LIST_ITEMS_MAX {
                return Err(invalid_field(name, &format!("at most {LIST_ITEMS_MAX} entries")));
            }
            for label in labels {
                check_text(name, label, LABEL_BYTES_MAX)?;
            }
        }
        let mut episode = self.episode.iter();
        episode.try_for_each(|episode| check_text("episode", episode, LABEL_BYTES_MAX))
    }

    /// Returns the tags as attributes that a lesson can require. A tag without `=` has the value `true`.
    pub fn attributes(&self) -> BTreeMap<String, String> {
        let pairs = self
            .tags
            .iter()
            .map(|tag| tag.split_once('=').unwrap_or((tag, "true")));
        pairs
            .map(|(key, value)| (key.to_owned(), value.to_owned()))
            .collect()
    }
}

/// Lessons for a task.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Recalled")]
pub struct RecallResponse {
    /// Identifies this recall in `outcome` and `propose`.
    pub receipt: ReceiptToken,
    /// The lessons as lines for a prompt; empty if there are none.
    pub text: String,
    /// The lessons with their evidence.
    pub lessons: Vec<Lesson>,
    /// The chosen option; null if none were listed, or all are revoked.
    pub option: Option<String>,
}

/// A recalled lesson.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Lesson {
    /// Signal ID.
    pub id: SignalId,
    /// Advice or warning.
    pub polarity: Polarity,
    /// The lesson.
    pub text: String,
    /// Lifecycle state.
    pub state: SignalState,
    /// Estimated gain in score from showing it.
    pub gain: f64,
    /// The 95% interval of the gain.
    pub interval: [f64; 2],
    /// Number of runs behind the estimate, weighted and decayed.
    pub runs: f64,
}

/// A report of a task's outcome.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct OutcomeReport {
    /// The receipt from the recall before the task.
    pub receipt: ReceiptToken,
    /// From 0 (failure) to 1 (success).
    pub score: f64,
    /// Cost of the task in US dollars.
    pub cost: Option<f64>,
    /// The answer or approach, for reflection.
    pub tried: Option<String>,
    /// The reason for a failure, such as the checker's message, for reflection.
    pub why: Option<String>,
    /// The evidence class of the report, at most as strong as the API key's. Defaults to the key's class, or
    /// to `self_report` without a key.
    pub evidence: Option<EvidenceClass>,
    /// IDs of the recalled lessons that the agent used; only these are credited. Defaults to all of them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub used: Option<Vec<SignalId>>,
    /// A person's advice for similar tasks, which becomes a lesson. Requires a key of the class `human`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub comment: Option<String>,
    /// The right answer, which becomes a lesson for similar tasks. Requires a key of the class `human`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub answer: Option<String>,
}

impl OutcomeReport {
    /// Rejects a report with a value out of range.
    pub fn check(&self) -> Result<(), UserError> {
        if !(0.0..=1.0).contains(&self.score) {
            return Err(invalid_field("score", "a number from 0 to 1"));
        }
        if self.cost.is_some_and(|cost| !(0.0..=COST_MAX).contains(&cost)) {
            return Err(invalid_field("cost", &format!("US dollars from 0 to {COST_MAX}")));
        }
        if self.used.as_ref().is_some_and(|used| used.len() > LIST_ITEMS_MAX) {
            return Err(invalid_field(
                "used",
                &format!("at most {LIST_ITEMS_MAX} entries"),
            ));
        }
        for (name, text) in [("tried", &self.tried), ("why", &self.why)] {
            if text.as_ref().is_some_and(|text| text.len() > TEXT_BYTES_MAX) {
                return Err(invalid_field(name, &format!("at most {TEXT_BYTES_MAX} bytes")));
            }
        }
        Ok(())
    }
}

/// Whether a report counted as evidence, and if not, why.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(rename = "Counting")]
pub enum OutcomeStatus {
    /// The report counts as evidence.
    Counted,
    /// The agent reported on its own work, which does not count as evidence. The receipt stays open.
    SelfReport,
    /// The receipt already has an outcome.
    Duplicate,
    /// The report does not count as evidence, because the key's reports disagree with other keys' reports. The receipt
    /// stays open.
    Distrusted,
}

impl OutcomeStatus {
    /// Returns a human-readable explanation.
    pub const fn reason(self) -> &'static str {
        match self {
            Self::Counted => "reported by a checker",
            Self::SelfReport => {
                "an agent's own report is not evidence; a checker can still report it, with a key from `anthill key create NAME \
                 --role developer --evidence verifier`"
            }
            Self::Duplicate => "the receipt already has an outcome",
            Self::Distrusted => {
                "this key's reports on this kind of task contradict or far outnumber those of other keys"
            }
        }
    }
}

/// The response to a report.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct OutcomeResponse {
    /// Whether this report changed the evidence.
    pub counted: bool,
    /// The report's class of evidence.
    pub counted_as: EvidenceClass,
    /// Machine-readable reason why the report was or was not counted.
    pub status: OutcomeStatus,
    /// Human-readable explanation.
    pub reason: String,
    /// The reflection job that the report started, if any.
    pub reflection: Option<JobId>,
    /// The lesson made from `comment` and `answer`, if any.
    pub lesson: Option<AcceptedLesson>,
}

/// A lesson that an agent learned from a task.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct LessonProposal {
    /// The receipt from the recall before the task.
    pub receipt: ReceiptToken,
    /// Advice or warning.
    pub polarity: Polarity,
    /// One or two sentences that help with other tasks of this kind; at most 600 bytes.
    pub text: String,
    /// ID of a lesson from the same recall that this one corrects. That lesson is then no longer shown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub supersedes: Option<SignalId>,
}

impl LessonProposal {
    /// Rejects a text that is empty or too long.
    pub fn check(&self) -> Result<(), UserError> {
        check_text("text", &self.text, SIGNAL_TEXT_BYTES_MAX)
    }
}

/// A lesson that was accepted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Proposed")]
pub struct AcceptedLesson {
    /// Signal ID.
    pub id: SignalId,
    /// The text after redaction.
    pub text: String,
    /// Whether the lesson is new. A new lesson starts on probation.
    pub new: bool,
    /// Whether the lesson remains unused, because it is revoked, superseded or quarantined.
    pub revoked: bool,
}

/// The recalls of external agents in one experiment group.
#[derive(Debug, Clone, Copy, PartialEq, Default, Serialize, Deserialize, JsonSchema)]
pub struct ArmReports {
    /// Receipts issued.
    pub issued: u64,
    /// Receipts with a counted outcome.
    pub reported: u64,
    /// Counted outcomes that include a cost.
    pub priced: u64,
    /// Sum of their costs in US dollars.
    pub cost: f64,
}

/// Statistics on the recalls that external agents made on one node. Comparing the two groups is biased if they report their
/// outcomes at different rates.
#[derive(Debug, Clone, Copy, PartialEq, Default, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Reporting")]
pub struct ExternalRecallStats {
    /// The treatment group.
    pub treated: ArmReports,
    /// The control group.
    pub control: ArmReports,
}

/// An authenticated request about a receipt, which a node forwards to the node that issued the receipt.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReceiptCall {
    pub receipt: ReceiptToken,
    /// The caller's ID.
    pub caller: String,
    /// The caller's tenant; `None` for all tenants.
    pub tenant: Option<TenantId>,
    pub request: ReceiptRequest,
    /// Whether the caller's outcomes count only as self-reports. This is also true of the user who runs the daemon, because
    /// local agents act as that user.
    #[serde(default)]
    pub is_agent: bool,
}

/// The request of a [`ReceiptCall`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReceiptRequest {
    /// Records an outcome.
    Outcome {
        /// Score in thousandths.
        score_milli: u16,
        class: EvidenceClass,
        /// Cost in millionths of a US dollar.
        cost_micro: Option<u64>,
        /// The lessons that the agent used, if it named them.
        #[serde(default)]
        used: Option<Vec<SignalId>>,
        /// Present if the reporter is a person. An older node ignores it and returns [`ReceiptResult::Outcome`].
        #[serde(default)]
        verdict: Option<RunVerdict>,
    },
    /// Adds a lesson.
    Propose {
        /// Advice or warning.
        polarity: Polarity,
        /// The lesson, not yet redacted.
        text: String,
    },
    /// Adds a lesson that replaces another. This is a separate variant so that an older node rejects the request. Such a
    /// node would silently ignore a new field of `Propose`.
    Supersede {
        /// Advice or warning.
        polarity: Polarity,
        /// The lesson, not yet redacted.
        text: String,
        /// The lesson to retire.
        old: SignalId,
    },
}

/// A verdict on one run.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct RunVerdict {
    /// Score in thousandths.
    pub score_milli: u16,
    /// Whether the work caused harm.
    pub harm: bool,
    /// The lesson, not yet redacted.
    pub lesson: Option<String>,
    /// Whether the verdict was given for a whole job, in which case a verdict on the task takes precedence.
    pub is_of_job: bool,
}

/// The result of a [`ReceiptCall`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReceiptResult {
    /// The receipt is forged, expired or another tenant's.
    NotFound,
    /// The outcome was handled.
    Outcome(OutcomeStatus, RecalledTask),
    /// The lesson was accepted.
    Proposed(AcceptedLesson),
    /// The lesson was rejected for this reason.
    Rejected(String),
    /// The verdict was handled. Includes the lesson made from it, if any.
    Judged(OutcomeStatus, RecalledTask, Option<AcceptedLesson>),
    /// The request names a lesson that the recall did not return.
    NotShown(SignalId),
}

/// The task for which a receipt was issued.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecalledTask {
    pub tenant: TenantId,
    /// The kind of task.
    pub scope: ScopePath,
    /// An excerpt of the task, if the issuing node has reflection configured.
    pub excerpt: Option<TaskExcerpt>,
}

/// A request to pin or unpin a lesson.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "Pin")]
pub struct PinRequest {
    /// The lesson.
    pub signal: SignalId,
    /// Whether the tenant's runs are shown the lesson regardless of its evidence.
    pub pinned: bool,
}

/// The jobs that a request to consolidate lessons has started.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Consolidation {
    /// One job for each group of near duplicates and each long lesson.
    pub jobs: Vec<JobId>,
}

/// Deserializes `null`, which clients send for an omitted argument, as an empty list.
fn deserialize_nullable_list<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<String>, D::Error> {
    Ok(Option::deserialize(deserializer)?.unwrap_or_default())
}

pub(super) fn check_text(name: &str, text: &str, bytes_max: usize) -> Result<(), UserError> {
    if text.trim().is_empty() || text.len() > bytes_max {
        return Err(invalid_field(name, &format!("text of 1 to {bytes_max} bytes")));
    }
    Ok(())
}

pub(super) fn invalid_field(name: &str, expected: &str) -> UserError {
    UserError::new(
        &codes::REQUEST_INVALID,
        format!("invalid `{name}`: expected {expected}"),
    )
}

// Former names, for backward compatibility.
#[doc(hidden)]
pub use self::{
    AcceptedLesson as Proposed, ExternalRecallStats as Reporting, OutcomeStatus as Counting,
    PinRequest as Pin, RecallResponse as Recalled,
};
