//! What a run asks of the knowledge before it begins, and what it reports when it has ended.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::digest::Digest;
use crate::id::{JobId, ModelName, ReceiptId, ScopePath, TaskId, TenantId};
use crate::job::spec::Quality;
use crate::knowledge::signal::{
    BundleClass, EvidenceClass, Outcome, Polarity, Proposal, Receipt, Signal, SignalBody, Visibility,
};
use crate::ports::clock::Timestamp;
use crate::ports::model::Price;

/// Most signals that an agent can be shown; the configuration of a node says how many it is shown.
pub const SIGNALS_SHOWN_MAX: u32 = 32;

/// Most tokens of the signals that an agent can be shown.
pub const SIGNAL_TOKENS_SHOWN_MAX: u32 = 16_384;

/// Separates a task's own input from the goal and instructions that it shares with other tasks: the paragraph separator.
pub const INPUT_END: &str = "\u{2029}";

/// A reference from a job's journal to a knowledge snapshot.
///
/// All selections for a job use the snapshot taken when the job started, so they do not depend on what other tasks and jobs
/// learn in the meantime or on the order in which they finish.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Cut {
    /// Digest of the snapshot; identical knowledge has the same digest on every node and at any time.
    pub digest: Digest,
    /// Time of the snapshot; evidence is decayed to this time.
    pub at: Timestamp,
}

/// What one agent of a task wants to know before it begins.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecallRequest {
    /// The id of the receipt that answers it; asking again under one id is answered with the first receipt.
    pub receipt_id: ReceiptId,
    /// The job.
    pub job_id: JobId,
    /// The task.
    pub task_id: TaskId,
    /// What the task is, by its content alone: goal, plan node, agent, document. Everything that is drawn by lot is drawn
    /// from this and from the cut.
    pub seed: Digest,
    /// The moment as of which the knowledge is read; `None` as it is now.
    pub cut: Option<Cut>,
    /// How many tasks of the job are of this task's node: those beside it draw by themselves, and are shown new signals
    /// the more seldom the more they are.
    pub peers: u32,
    /// The tenant.
    pub tenant: TenantId,
    /// The kind of task.
    pub scope: ScopePath,
    /// With what the run is made.
    pub bundle: BundleClass,
    /// The task. If a job's task has an input of its own, that comes first, up to [`INPUT_END`].
    pub text: String,
    /// Values of the task that triggers may require.
    pub state: BTreeMap<String, String>,
    /// Schemas of the actions that this agent can follow; other actions are not chosen.
    pub schemas: Vec<String>,
    /// For those of the schemas that list their actions: the arguments of those that the agent's bundle lists, as
    /// canonical JSON. No other action of them is chosen.
    pub ways: BTreeMap<String, Vec<String>>,
    /// Whether it can read words; a program that cannot is shown no texts.
    pub reads_text: bool,
    /// Most tokens of everything that is shown.
    pub tokens_max: u32,
    /// Most signals that are shown.
    pub slots_max: u32,
    /// The models between which the run is routed, in the order in which ties are decided; none where its model is
    /// settled. What the other fields say holds for the model that is used where nothing is chosen.
    pub models: Vec<ModelOption>,
    /// The share of success that is enough for a model to be taken for its cost.
    pub quality_min: Quality,
    /// Who will say how good the work is. Where answers are known beforehand, work that every check accepts may still
    /// be found worth nothing.
    pub judge: EvidenceClass,
}

impl RecallRequest {
    /// Returns the text that is specific to the task. A masked excerpt of it is stored.
    pub fn own_text(&self) -> &str {
        self.shared_text().map_or(&self.text, |shared| {
            &self.text[..self.text.len() - shared.len() - INPUT_END.len()]
        })
    }

    /// Returns the goal and instructions of a job's task that has an input of its own.
    pub fn shared_text(&self) -> Option<&str> {
        let (own, shared) = self.text.rsplit_once(INPUT_END)?;
        (!self.receipt_id.is_external() && !own.trim().is_empty()).then_some(shared)
    }

    /// Whether the agent's bundle lists what a signal advises; nothing where it does not list actions of this schema.
    pub fn lists(&self, signal: &Signal) -> Option<bool> {
        let SignalBody::Action { schema, args } = &signal.body else {
            return None;
        };
        let ways = self.ways.get(schema)?;
        Some(signal.polarity == Polarity::Do && ways.contains(args))
    }
}

/// A model that a run may be made with, and what of the run depends on it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ModelOption {
    /// The model.
    pub model: ModelName,
    /// With what the run would be made.
    pub bundle: BundleClass,
    /// What it costs; one whose price is not written down counts as free.
    pub price: Option<Price>,
    /// Values of the task that this model changes, in the place of those of [`RecallRequest::state`].
    pub state: BTreeMap<String, String>,
    /// As [`RecallRequest::schemas`].
    pub schemas: Vec<String>,
    /// As [`RecallRequest::reads_text`].
    pub reads_text: bool,
    /// Whether it is out of the question: checks have refused its work on this task, or that of a larger one.
    pub refused: bool,
}

impl ModelOption {
    /// Takes the model out of the question whose work on the task was refused, and with it all smaller ones of its list.
    pub fn refuse(list: &mut [Self], refused: &ModelName) {
        if let Some(place) = list.iter().position(|option| option.model == *refused) {
            for option in &mut list[..=place] {
                option.refused = true;
            }
        }
    }
}

/// What a run has spent: facts, which every node multiplies with its own prices.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Spent {
    /// Tokens sent to models.
    pub tokens_in: u64,
    /// Tokens written by models.
    pub tokens_out: u64,
}

/// How the run behind a receipt ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RunReport {
    /// What it was shown.
    pub receipt: Receipt,
    /// What is known of its quality, one per class of evidence; the surest counts.
    pub outcomes: Vec<Outcome>,
    /// What its agent proposes; more than [`crate::knowledge::signal::PROPOSALS_PER_RUN_MAX`] are cut off.
    pub proposals: Vec<Proposal>,
    /// How far the proposals may travel.
    pub share: Visibility,
    /// When it ended.
    pub at: Timestamp,
    /// What the run has spent; `None` where that is not known.
    pub spent: Option<Spent>,
    /// Whether checks have refused its work in all rounds.
    pub refused: bool,
    /// The key of its bundle's version, under which what it teaches can be withdrawn.
    pub version: Option<Digest>,
}
