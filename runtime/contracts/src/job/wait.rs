//! Tool calls that the lead answers, at once or after a wait: delegation, and coordination between the tasks of a job.

use std::sync::Arc;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::digest::Digest;
use crate::id::{TaskId, ToolCallId};
use crate::job::budget::Amount;
use crate::job::child::RelayedCall;
use crate::ports::clock::Timestamp;

/// The tool that starts a subtask.
pub const DELEGATE: &str = "delegate";

/// The start of a subtask's instructions, before the text of its delegation.
pub const SUBTASK_HEADING: &str = "Do only this subtask of the goal, and report your conclusion:\n";

/// The tool that reads recorded steps back.
pub const EXPAND: &str = "expand";

/// The tools that change a shared artifact.
pub const ARTIFACT_CHANGES: [&str; 2] = ["append_artifact", "edit_artifact"];

/// The tools that the lead answers. A role has one only if it names it, and a bundle's own tool may have the same name.
pub const LEAD_TOOLS: [&str; 10] = [
    DELEGATE,
    EXPAND,
    "lock",
    "leader",
    "barrier",
    "vote",
    "subscribe",
    "read_artifact",
    "append_artifact",
    "edit_artifact",
];

/// A call that waits for its outcome.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Wait {
    /// The calling task.
    pub task_id: TaskId,
    /// The call.
    pub call_id: ToolCallId,
    /// What it asks for.
    pub wanted: Wanted,
    /// Its deadline, which a restart does not extend.
    pub until: Option<Timestamp>,
    /// The digest of its tool and arguments, if a program makes it. A program may repeat parallel calls in another order.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub request: Option<Digest>,
}

impl Wait {
    /// Returns the node of the subtask that it waits for.
    pub fn subtask(&self) -> Option<&str> {
        match &self.wanted {
            Wanted::Subtask { node } => Some(node),
            _ => None,
        }
    }
}

/// The request of a waiting call.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Wanted {
    /// The end of a subtask.
    Subtask {
        /// Its node.
        node: String,
    },
    /// A lock, or more time for one that the task holds.
    Lock {
        /// Its name.
        name: String,
        /// How long it is held.
        hold_ms: u64,
    },
    /// The release of a lock.
    Unlock {
        /// Its name.
        name: String,
    },
    /// The leadership of a group, if it is free or the task's own.
    Leader {
        /// The group.
        name: String,
        /// How long it is held.
        hold_ms: u64,
    },
    /// The arrival of other tasks.
    Barrier {
        /// Its name.
        name: String,
        /// Number of tasks that pass together.
        parties: u32,
    },
    /// The result of a vote.
    Vote {
        /// Its name.
        name: String,
        /// The task's ballot.
        choice: String,
        /// Number of voters.
        voters: u32,
    },
    /// A version of another task's artifact.
    Version {
        /// That task.
        of: TaskId,
        /// The last version that the caller knows.
        after: u32,
    },
    /// A version of a shared artifact. A read or a change of any artifact that does not wait has `after` 0.
    Artifact {
        /// Its name.
        name: String,
        /// The last version that the caller knows.
        after: u32,
        /// The first byte to return.
        offset: usize,
    },
    /// A change that was made before a restart, and now counts as the caller's.
    EarlierChange {
        /// Its key.
        key: ToolCallId,
        /// Its position among the changes with that key.
        position: usize,
    },
    /// The outcome of a call that the parent job makes. It is granted if the call has had an effect.
    Parent(Arc<RelayedCall>),
}

/// The outcome of a waiting call.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct WaitOutcome {
    /// Whether the call got what it asked for.
    pub is_granted: bool,
    /// The message for the agent.
    pub text: String,
    /// Digest of the conclusion or version that comes with it.
    pub body: Option<Digest>,
    /// For a lock or a leadership: the time at which it expires.
    pub held_until: Option<Timestamp>,
    /// For a subtask: its cost, which the caller's own limits lose.
    pub spent: Amount,
}
