//! Choices that are made at submission, based on measured outcomes: the job's shape, the form of a debate, or a node's role.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::id::JobId;
use crate::id::{ReceiptId, ScopePath, SignalId, TaskId};
use crate::job::spec::JobSpec;
use crate::knowledge::signal::{Arm, BundleClass, Exposure, Polarity, Receipt, SelectionReason, SignalBody};
use crate::ports::clock::Timestamp;

/// The `shape` value that selects a shape from measured outcomes. A bundle's plan with this name takes precedence.
pub const ADVISED: &str = "advised";

/// The `schema` of the action signal that represents a choice in its receipt. The signal's `args` are the name of the chosen
/// option. No bundle can define a schema with this name.
const SCHEMA: &str = "#choice";

/// A choice among options.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Choice")]
pub struct SubmissionChoice {
    /// The subject of the choice.
    pub subject: ChoiceSubject,
    /// The plan node that the choice applies to; null if the subject is the job's shape.
    pub node: Option<String>,
    /// The kind of task under which outcomes are measured; null if the job uses no knowledge.
    pub scope: Option<ScopePath>,
    /// The chosen option.
    pub taken: String,
    /// Human-readable reason.
    pub why: String,
    /// The options, starting with the chosen one. If there are many, only the closest are listed.
    pub options: Vec<WeighedOption>,
}

/// The subject of a choice.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(rename = "Subject")]
pub enum ChoiceSubject {
    /// The shape of the job.
    Shape,
    /// The form of a debate.
    Form,
    /// The role for a plan node that specifies `needs` instead of a role.
    Role,
}

impl ChoiceSubject {
    /// Returns the name used in tables and scopes.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Shape => "shape",
            Self::Form => "form",
            Self::Role => "role",
        }
    }
}

/// An option, with its statistics at the time of the choice.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct WeighedOption {
    /// The option's name.
    pub name: String,
    /// Number of measured jobs; older jobs have less weight.
    pub jobs: u32,
    /// Success rate of those jobs, in thousandths; null if there are none.
    pub success_milli: Option<u16>,
    /// Measured or estimated cost of a run, in millionths of a US dollar.
    pub usd_micro: u64,
    /// The reason the option was rejected; null for the chosen one.
    pub rejected: Option<String>,
}

/// The measured outcomes of an option.
#[derive(Debug, Clone, Copy, PartialEq, Default)]
pub struct TrackRecord {
    /// Number of jobs; older jobs have less weight.
    pub jobs: f64,
    /// Sum of their scores, each from 0 to 1.
    pub successes: f64,
    /// Mean tokens sent and received.
    pub tokens: [f64; 2],
}

impl SubmissionChoice {
    /// Returns the receipt id of the job's choice at `position`.
    pub fn receipt_id(job_id: JobId, position: usize) -> ReceiptId {
        ReceiptId::derive(TaskId::planning(job_id), &format!("choice {position}"))
    }

    /// Returns the receipt used to report the choice's outcome. `None` if the choice has no scope, and so is not measured.
    pub fn receipt(&self, job_id: JobId, spec: &JobSpec, position: usize) -> Option<Receipt> {
        let exposure = Exposure {
            signal: option_signal_id(&self.taken),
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

/// Returns the signal id under which an option's outcomes are measured.
pub fn option_signal_id(option: &str) -> SignalId {
    SignalId::of_parts(&[SCHEMA.as_bytes(), option.as_bytes()])
}

/// Returns the signal id of the chosen option, if `receipt` belongs to a choice.
pub fn chosen_signal_id(receipt: &Receipt) -> Option<SignalId> {
    let exposure = receipt.exposures.first()?;
    matches!(&exposure.body, SignalBody::Action { schema, .. } if schema == SCHEMA).then_some(exposure.signal)
}

// Former names, for backward compatibility.
#[doc(hidden)]
pub use self::{
    ChoiceSubject as Subject, SubmissionChoice as Choice, chosen_signal_id as option_of,
    option_signal_id as signal_of,
};
