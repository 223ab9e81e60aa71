//! The protocol by which an agent has its lead decide, record and settle a tool call.
//!
//! The agent decides nothing. It states its intent, does what it is ordered to, and reports the outcome, until an order ends the
//! exchange. Every write goes this way, and so does every other call that a rule may apply to.

use std::sync::Arc;

use anthill_contracts::digest::{Blob, Digest};
use anthill_contracts::id::ToolCallId;
use anthill_contracts::job::protocol::StepEffect;
use anthill_contracts::job::step::StepRecord;
use anthill_contracts::ports::tool::{ToolCall, ToolOutput, WriteStep};
use serde_json::Value;

pub use anthill_contracts::job::call::DRAFT_RESULT;

/// A call that an agent wants to make in its current step.
#[derive(Debug, Clone, PartialEq)]
pub struct CallIntent {
    /// The call's id.
    pub call_id: ToolCallId,
    /// The tool and the arguments.
    pub call: Arc<ToolCall>,
    /// The agent's reason, for an approver; may be empty.
    pub reason: String,
    /// Why the agent's role may not make the call, if that is so.
    pub refusal: Option<String>,
    /// The question with which the tool has just answered this call. A person has to see it.
    pub question: Option<String>,
    /// The declaration, if the agent's program runs the call itself.
    pub own_step: Option<DeclaredStep>,
    /// For a delegation: those that directly follow it in the same response, which may start with it.
    pub following: Vec<(ToolCallId, ToolCall)>,
    /// The body that the lead has ordered it to load.
    pub loaded: Option<Blob>,
}

/// What a program has declared about a call that it runs itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DeclaredStep {
    /// Its effect.
    pub effect: StepEffect,
    /// Whether it may run again with the same key.
    pub is_idempotent: bool,
    /// Whether the program has started it on an earlier order, and will report that outcome.
    pub is_started: bool,
}

/// The lead's order on a call.
#[derive(Debug, Clone, PartialEq)]
pub enum CallOrder {
    /// Run the call, which only reads. The exchange ends.
    Read {
        /// Arguments that replace the agent's.
        edit: Option<Arc<Value>>,
    },
    /// Send or probe the write once, and report the outcome.
    Write {
        /// The operation.
        step: WriteStep,
        /// The idempotency key.
        key: ToolCallId,
        /// Arguments that replace the agent's.
        edit: Option<Arc<Value>>,
    },
    /// State the intent again after this many milliseconds.
    Wait(u64),
    /// State the intent again, with this body.
    Load(Digest),
    /// Record this as the step's outcome. The exchange ends.
    Return {
        /// The outcome.
        output: Box<ToolOutput>,
        /// The blob that holds its text, if the outcome comes from the ledger.
        stored: Option<Digest>,
    },
    /// Record the outcome of an earlier call, with a list of the writes that came after it. The exchange ends.
    Replay {
        /// The outcome, with a note that the list is added to.
        output: Box<ToolOutput>,
        /// The blob that holds its text.
        stored: Option<Digest>,
        /// The tools and arguments of the later writes.
        later: Vec<(String, Digest)>,
    },
    /// Record this blob, the outcome of a step of the forked job or of a relay task, as the step's outcome. The exchange ends.
    Recorded(Digest),
    /// Record a page of these steps as the outcome of `expand`. The exchange ends.
    Page(Vec<StepRecord>),
    /// Stop; the lead has already decided what becomes of the task.
    Stop,
}

impl CallOrder {
    /// Returns the order to record an outcome as it is.
    pub fn of(output: ToolOutput) -> Self {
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
