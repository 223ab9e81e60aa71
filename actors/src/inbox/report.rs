//! Steps that a coding agent has already taken, and that only need recording.

use anthill_contracts::fault::UserError;
use anthill_contracts::job::prompts::TaskWarning;
use anthill_contracts::job::protocol::{ProgramMessage, ProgramStep};
use anthill_contracts::ports::tool::ToolOutput;
use serde_json::Value;

use super::{InboxPayload, ResponseSlot, TaskInbox};

/// The key of a step that records one of an agent's own tool calls, or a checkpoint.
pub(crate) const REPORTED_KEY: &str = "reported";

/// The failure message with which a coding agent asks to be restored. It does not count as a crash.
pub(crate) const RESTORE_REQUEST: &str = "restore the session";

/// The outcome of such a step.
pub(crate) struct StepReport {
    pub(crate) output: ToolOutput,
    /// A checkpoint, which is stored in the same blob as the output.
    pub(crate) session: Option<Value>,
    pub(crate) warning: Option<TaskWarning>,
}

impl From<ToolOutput> for StepReport {
    fn from(output: ToolOutput) -> Self {
        Self {
            output,
            session: None,
            warning: None,
        }
    }
}

impl TaskInbox {
    /// Queues a step together with its outcome.
    pub(crate) fn push_report(
        &self,
        step: ProgramStep,
        report: StepReport,
    ) -> Result<ResponseSlot, UserError> {
        let payload = InboxPayload {
            report: Some(Box::new(report)),
            ..InboxPayload::default()
        };
        self.push_with(&ProgramMessage::Step(step), payload, None)
    }

    /// Takes the outcome of the current request, if it has one.
    pub(crate) fn take_report(&self) -> Option<Box<StepReport>> {
        self.lock().current.as_mut()?.payload.report.take()
    }
}
