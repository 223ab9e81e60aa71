//! The request that recalls signals before an agent runs, and the report of that run's result.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::digest::Digest;
use crate::id::{JobId, ModelName, ReceiptId, ScopePath, TaskId, TenantId};
use crate::job::spec::Quality;
use crate::knowledge::signal::{
    BundleClass, EvidenceClass, Polarity, Proposal, Receipt, ScoredOutcome, Signal, SignalBody, Visibility,
};
use crate::ports::clock::Timestamp;
use crate::ports::model::Price;

/// Upper limit on the number of signals shown to an agent. The node's configuration sets the actual limit.
pub const SIGNALS_SHOWN_MAX: u32 = 32;

/// Upper limit on the total tokens of the signals shown to an agent.
pub const SIGNAL_TOKENS_SHOWN_MAX: u32 = 16_384;

/// Separates a task's own input from the goal and instructions that it shares with other tasks. It is the Unicode paragraph
/// separator.
pub const INPUT_END: &str = "\u{2029}";

/// A reference from a job's journal to a knowledge snapshot.
///
/// All selections for a job use the snapshot taken when the job started, so they do not depend on what other tasks and jobs
/// learn in the meantime or on the order in which they finish.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Cut")]
pub struct SnapshotRef {
    /// Digest of the snapshot; identical knowledge has the same digest on every node and at any time.
    pub digest: Digest,
    /// Time of the snapshot; evidence is decayed to this time.
    pub at: Timestamp,
}

/// A request for the signals to show to one agent of a task before it starts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecallRequest {
    /// The ID of the receipt to issue. Repeating a request with the same ID returns the first receipt.
    pub receipt_id: ReceiptId,
    pub job_id: JobId,
    pub task_id: TaskId,
    /// The random seed: a digest of the task's goal, plan node, agent and document, and of nothing else. All random choices
    /// derive from this seed and the snapshot.
    pub seed: Digest,
    /// The snapshot to read; `None` reads the current knowledge.
    pub cut: Option<SnapshotRef>,
    /// The number of tasks in this task's plan node. Each task samples signals independently, so the more tasks there are,
    /// the less often each one is shown a new signal.
    pub peers: u32,
    pub tenant: TenantId,
    /// The kind of task.
    pub scope: ScopePath,
    /// The model, prompts and tools that the run uses.
    pub bundle: BundleClass,
    /// The text of the task. For a job's task with its own input, that input comes first, followed by
    /// [`INPUT_END`] and the shared text.
    pub text: String,
    /// Task attributes, which a signal's `Trigger` may require.
    pub state: BTreeMap<String, String>,
    /// The kinds of action (`schema` of an action signal) that this agent can follow. Other kinds are not chosen.
    pub schemas: Vec<String>,
    /// The allowed arguments, as canonical JSON, for each action schema whose values the agent's bundle enumerates. An
    /// action of such a schema is chosen only if its arguments are listed.
    pub ways: BTreeMap<String, Vec<String>>,
    /// Whether the agent can read text. If not, as with some programs, it is shown no text signals.
    pub reads_text: bool,
    /// Maximum total tokens of the signals to show.
    pub tokens_max: u32,
    /// Maximum number of signals to show.
    pub slots_max: u32,
    /// The candidate models for routing, in tie-breaking order; empty if the run's model is fixed. The other fields of this
    /// request describe the default model, which is used if routing chooses none.
    pub models: Vec<ModelOption>,
    /// The required success rate. Among the models that reach it, the choice is made by cost.
    pub quality_min: Quality,
    /// The class of evidence that will score the work. If the answers are known in advance, work that passes every
    /// check can still score zero.
    pub judge: EvidenceClass,
}

impl RecallRequest {
    /// Returns the part of `text` that is specific to this task. A redacted excerpt of it is stored.
    pub fn own_text(&self) -> &str {
        self.shared_text().map_or(&self.text, |shared| {
            &self.text[..self.text.len() - shared.len() - INPUT_END.len()]
        })
    }

    /// Returns the goal and instructions that the task shares with other tasks. Returns `None` for an external agent, and
    /// for a task without an input of its own.
    pub fn shared_text(&self) -> Option<&str> {
        let (own, shared) = self.text.rsplit_once(INPUT_END)?;
        (!self.receipt_id.is_external() && !own.trim().is_empty()).then_some(shared)
    }

    /// Returns whether `signal` advises one of the actions in `ways`. Returns `None` if the signal is not an action, or if
    /// `ways` has no entry for its schema.
    pub fn lists(&self, signal: &Signal) -> Option<bool> {
        let SignalBody::Action { schema, args } = &signal.body else {
            return None;
        };
        let ways = self.ways.get(schema)?;
        Some(signal.polarity == Polarity::Do && ways.contains(args))
    }
}

/// A candidate model for a run, with the request fields that depend on the model.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ModelOption {
    pub model: ModelName,
    /// The model, prompts and tools that the run would use.
    pub bundle: BundleClass,
    /// The model's price. A model without one counts as free.
    pub price: Option<Price>,
    /// Task attributes that depend on the model. They override their counterparts in [`RecallRequest::state`].
    pub state: BTreeMap<String, String>,
    /// Like [`RecallRequest::schemas`], for this model.
    pub schemas: Vec<String>,
    /// Like [`RecallRequest::reads_text`], for this model.
    pub reads_text: bool,
    /// Whether the model is excluded, because checks have rejected work on this task by this model or a larger one.
    pub refused: bool,
}

impl ModelOption {
    /// Excludes the model whose work on the task was rejected, and all smaller models, which precede it in `list`.
    pub fn refuse(list: &mut [Self], rejected: &ModelName) {
        if let Some(place) = list.iter().position(|option| option.model == *rejected) {
            for option in &mut list[..=place] {
                option.refused = true;
            }
        }
    }
}

/// The token usage of a run. Each node converts it to a cost with its own prices.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct RunTokenUsage {
    /// Model input tokens.
    pub tokens_in: u64,
    /// Model output tokens.
    pub tokens_out: u64,
}

/// The result of the run for which a receipt was issued.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RunReport {
    /// The record of the signals that the run was shown.
    pub receipt: Receipt,
    /// The run's outcomes, one per evidence class. The most reliable one counts.
    pub outcomes: Vec<ScoredOutcome>,
    /// The signals that the agent proposes. Only the first [`crate::knowledge::signal::PROPOSALS_PER_RUN_MAX`] are
    /// considered.
    pub proposals: Vec<Proposal>,
    /// The visibility of the proposed signals.
    pub share: Visibility,
    /// The time at which the run ended.
    pub at: Timestamp,
    /// The run's token usage, if known.
    pub spent: Option<RunTokenUsage>,
    /// Whether checks rejected the run's work in every round.
    pub refused: bool,
    /// Identifies the run's bundle version, so that everything learned from that version can be withdrawn.
    pub version: Option<Digest>,
}

// Former names, for backward compatibility.
#[doc(hidden)]
pub use self::{RunTokenUsage as Spent, SnapshotRef as Cut};
