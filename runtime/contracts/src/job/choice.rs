//! Choices that are made from measured outcomes when a job is submitted: its shape, the form of a debate, and roles.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::id::JobId;
use crate::id::{ReceiptId, ScopePath, SignalId, TaskId};
use crate::job::spec::JobSpec;
use crate::knowledge::signal::{Arm, BundleClass, Exposure, Polarity, Receipt, SelectionReason, SignalBody};
use crate::ports::clock::Timestamp;

/// The value of `shape` that has the advisor choose, unless the bundle has a plan of this name.
pub const ADVISED: &str = "advised";

/// The schema of the action on the receipt of a choice. Its argument is the name of the option. No bundle can name it.
const SCHEMA: &str = "#choice";

/// A choice among options.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Choice {
    /// What was chosen.
    pub subject: Subject,
    /// The node that it applies to; null for the job's shape.
    pub node: Option<String>,
    /// The kind of task under which outcomes are measured; null if the job uses no knowledge.
    pub scope: Option<ScopePath>,
    /// The option that was taken.
    pub taken: String,
    /// Human-readable reason.
    pub why: String,
    /// The options, the one that was taken first. Of many, only the closest are listed.
    pub options: Vec<WeighedOption>,
}

/// The subject of a choice.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Subject {
    /// The shape of the job.
    Shape,
    /// The form of a debate.
    Form,
    /// The role of a node with `needs`.
    Role,
}

impl Subject {
    /// The word used in tables and scopes.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Shape => "shape",
            Self::Form => "form",
            Self::Role => "role",
        }
    }
}

/// An option and what was known of it.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct WeighedOption {
    /// Its name.
    pub name: String,
    /// Number of measured jobs; old ones count less.
    pub jobs: u32,
    /// Their rate of success in thousandths; null without any.
    pub success_milli: Option<u16>,
    /// Measured or estimated cost of a run, in millionths of a US dollar.
    pub usd_micro: u64,
    /// Why it was not taken; null for the one that was.
    pub rejected: Option<String>,
}

/// The measured outcomes of an option.
#[derive(Debug, Clone, Copy, PartialEq, Default)]
pub struct TrackRecord {
    /// Number of jobs; old ones count less.
    pub jobs: f64,
    /// Sum of their scores, each from 0 to 1.
    pub successes: f64,
    /// Mean tokens sent and received.
    pub tokens: [f64; 2],
}

impl Choice {
    /// Returns the id of the receipt of a job's choice at this position.
    pub fn receipt_id(job_id: JobId, position: usize) -> ReceiptId {
        ReceiptId::derive(TaskId::planning(job_id), &format!("choice {position}"))
    }

    /// Returns the receipt under which its outcome is reported, if it is measured.
    pub fn receipt(&self, job_id: JobId, spec: &JobSpec, position: usize) -> Option<Receipt> {
        let exposure = Exposure {
            signal: signal_of(&self.taken),
            propensity_milli: 1000,
            kept: true,
            chosen: SelectionReason::Drawn,
            tokens: 0,
            polarity: Polarity::Do,
            body: SignalBody::Action {
                schema: SCHEMA.to_owned(),
                args: self.taken.clone(),
            },
            credit_milli: None,
            mean_micro: 0,
        };
        Some(Receipt {
            receipt_id: Self::receipt_id(job_id, position),
            job_id,
            task_id: TaskId::planning(job_id),
            tenant: spec.tenant.clone(),
            scope: self.scope.clone()?,
            bundle: BundleClass::default(),
            arm: Arm::Treated,
            exposures: vec![exposure],
            at: Timestamp::default(),
            model: None,
            weighed: Vec::new(),
            external: None,
            task: None,
        })
    }
}

/// Returns the id under which an option is measured.
pub fn signal_of(option: &str) -> SignalId {
    SignalId::of_parts(&[SCHEMA.as_bytes(), option.as_bytes()])
}

/// Returns the id of the option that a receipt is for, if it is the receipt of a choice.
pub fn option_of(receipt: &Receipt) -> Option<SignalId> {
    let exposure = receipt.exposures.first()?;
    matches!(&exposure.body, SignalBody::Action { schema, .. } if schema == SCHEMA).then_some(exposure.signal)
}
