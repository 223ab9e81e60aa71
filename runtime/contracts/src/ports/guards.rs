//! The guards that the executor consults before a tool call runs.

use std::sync::Arc;

use crate::ports::tool::{ToolCall, ToolContext, ToolOutput};

/// Receives the output of a call. It is dropped without being called if the call is abandoned or panics.
pub type CallObserver = Box<dyn FnOnce(&ToolOutput) + Send>;

/// Decides whether tool calls may run.
pub trait Guards: Send + Sync {
    /// Decides whether a call may run. If the guards track the tool's health, also returns an observer that
    /// must be given the tool's unmodified output.
    fn judge(
        self: Arc<Self>,
        context: &ToolContext,
        call: &ToolCall,
    ) -> (GuardDecision, Option<CallObserver>);
}

/// The decision on a tool call.
pub enum GuardDecision {
    /// The call runs.
    Run,
    /// The call runs, and a warning is appended to its output.
    RunWarned {
        /// The warning.
        line: String,
    },
    /// The call does not run.
    Blocked {
        /// The output that the model receives instead.
        output: Box<ToolOutput>,
    },
    /// The call runs to test whether a guard still applies.
    Probe(CallObserver),
}

// Former names, for backward compatibility.
#[doc(hidden)]
pub use self::GuardDecision as Ruling;
