//! The protocol by which a lead decides, records and settles an agent's tool call.
//!
//! The agent makes no decisions. It sends its intent, follows the lead's order and reports the outcome, until
//! an order ends the exchange. Every write uses this protocol, as does any other call that a policy rule may
//! apply to.

use std::collections::BTreeMap;
use std::sync::Arc;

use anthill_contracts::digest::{Blob, Digest};
use anthill_contracts::id::ToolCallId;
use anthill_contracts::job::choice::SubmissionChoice;
use anthill_contracts::job::protocol::StepEffect;
use anthill_contracts::job::step::StepRecord;
use anthill_contracts::ports::tool::{ToolCall, ToolOutput, WriteStep};
use serde_json::Value;

pub use anthill_contracts::job::call::DRAFT_RESULT;

/// A call that an agent wants to make in its current step.
#[derive(Debug, Clone, PartialEq)]
pub struct CallIntent {
    pub call_id: ToolCallId,
    pub call: Arc<ToolCall>,
    /// The agent's reason for making the call, which is shown to an approver. May be empty.
    pub reason: String,
    /// The reason why the agent's role may not make this call, if any.
    pub refusal: Option<String>,
    /// The question that the tool has just returned for this call, which must be shown to a person.
    pub question: Option<String>,
    /// The program's declaration of the call, if the program runs the call itself.
    pub declared_step: Option<DeclaredStep>,
    /// If this call is a delegation: the delegations that directly follow it in the same model response. The lead may start
    /// them all together.
    pub following: Vec<(ToolCallId, ToolCall)>,
    /// The blob that the lead ordered the agent to load.
    pub loaded: Option<Blob>,
    /// For the `needs` of each delegation: the ranked roles, or the reason why none fits.
    pub routes: BTreeMap<String, Result<SubmissionChoice, String>>,
}

/// A program's declaration of a call that it runs itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DeclaredStep {
    pub effect: StepEffect,
    /// Whether the call may run again with the same key.
    pub is_idempotent: bool,
    /// Whether the program has already started the call on an earlier order, and will report that outcome.
    pub is_started: bool,
}

/// The lead's instruction for a tool call.
#[derive(Debug, Clone, PartialEq)]
pub enum CallOrder {
    /// Run the read-only call. The exchange ends.
    Read {
        /// Arguments that replace the agent's.
        edit: Option<Arc<Value>>,
    },
    /// Send or probe the write once, and report the outcome.
    Write {
        step: WriteStep,
        /// The idempotency key.
        key: ToolCallId,
        /// Arguments that replace the agent's.
        edit: Option<Arc<Value>>,
    },
    /// Resend the intent after this many milliseconds.
    Wait(u64),
    /// Load this blob and resend the intent with the blob attached.
    Load(Digest),
    /// Record this as the step's outcome. The exchange ends.
    Return {
        output: Box<ToolOutput>,
        /// The blob that holds the output's text, if the outcome comes from the effect ledger.
        stored: Option<Digest>,
    },
    /// Record an earlier call's outcome as this step's outcome, and list the writes made since that call. The exchange ends.
    Replay {
        /// The earlier outcome, with a note. The list of later writes is appended to that note.
        output: Box<ToolOutput>,
        /// The blob that holds the output's text.
        stored: Option<Digest>,
        /// The tools and arguments of the later writes.
        later: Vec<(String, Digest)>,
    },
    /// Record this blob as the step's outcome. The blob holds the outcome of a step that already ran, either in the fork's
    /// parent job or in a task that relays calls for a child job. The exchange ends.
    Recorded(Digest),
    /// Render one page of these steps, and record it as the outcome of the `expand` tool call. The exchange ends.
    Page(Vec<StepRecord>),
    /// Stop. The lead has already decided how to handle the task.
    Stop,
}

impl CallOrder {
    /// Creates an order to record `output` unchanged.
    pub fn from_output(output: ToolOutput) -> Self {
        Self::Return {
            output: Box::new(output),
            stored: None,
        }
    }
}

/// Returns the note that informs an agent of an approver's edit.
pub fn edit_note(arguments: &Value) -> String {
    format!("An approver changed the arguments. The call ran with: {arguments}")
}
