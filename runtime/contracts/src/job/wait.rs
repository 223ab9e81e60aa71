//! Tool calls that the lead handles, immediately or after a wait: delegation, and coordination between a job's tasks.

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

/// The prefix of a subtask's instructions, which is followed by the text of the delegation.
pub const SUBTASK_HEADING: &str = "Do only this subtask of the goal, and report your conclusion:\n";

/// The tool that retrieves recorded steps.
pub const EXPAND: &str = "expand";

/// The tools that change a shared artifact.
pub const ARTIFACT_CHANGES: [&str; 2] = ["append_artifact", "edit_artifact"];

/// The tools that the lead handles. A role must list one by name to use it, and a bundle-defined tool may have the same
/// name.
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

/// The tool that asks a person a question. The lead handles it like those of [`LEAD_TOOLS`].
pub const ASK_PERSON: &str = "ask_person";

/// Whether the lead handles the built-in tool with this name.
pub fn is_lead_tool(name: &str) -> bool {
    name == ASK_PERSON || LEAD_TOOLS.contains(&name)
}

/// A tool call that the lead handles, and that may have to wait for its outcome.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Wait {
    /// The calling task.
    pub task_id: TaskId,
    /// The call.
    pub call_id: ToolCallId,
    /// The request.
    pub wanted: WaitRequest,
    /// The call's deadline, which a restart does not extend.
    pub until: Option<Timestamp>,
    /// Digest of the tool and arguments. Set only if a program makes the call, because a program may repeat its parallel
    /// calls in a different order.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub request: Option<Digest>,
}

impl Wait {
    /// Returns the node of the subtask that the call waits for, if any.
    pub fn subtask(&self) -> Option<&str> {
        match &self.wanted {
            WaitRequest::Subtask { node } => Some(node),
            _ => None,
        }
    }
}

/// The request of a waiting call.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(rename = "Wanted")]
pub enum WaitRequest {
    /// Waits for a subtask to end.
    Subtask {
        /// The subtask's node.
        node: String,
    },
    /// Acquires a lock, or extends one that the task holds.
    Lock {
        /// The lock's name.
        name: String,
        /// Time to hold the lock, in milliseconds.
        hold_ms: u64,
    },
    /// Releases a lock.
    Unlock {
        /// The lock's name.
        name: String,
    },
    /// Makes the task the leader of a group, unless another task is the leader.
    Leader {
        /// The group.
        name: String,
        /// Time to hold the leadership, in milliseconds.
        hold_ms: u64,
    },
    /// Waits for other tasks to reach a barrier.
    Barrier {
        /// The barrier's name.
        name: String,
        /// Number of tasks that pass together.
        parties: u32,
    },
    /// Casts a ballot, and waits for the result of the vote.
    Vote {
        /// The vote's name.
        name: String,
        /// The task's ballot.
        choice: String,
        /// Number of voters.
        voters: u32,
    },
    /// Waits for a new version of another task's artifact.
    Version {
        /// The task that owns the artifact.
        of: TaskId,
        /// The last version that the caller knows.
        after: u32,
    },
    /// Waits for a version of a shared artifact that is newer than `after`. Artifact reads and changes that complete without
    /// waiting are also recorded as this variant, with `after` set to 0.
    Artifact {
        /// The artifact's name.
        name: String,
        /// The last version that the caller knows.
        after: u32,
        /// The first byte to return.
        offset: usize,
    },
    /// Repeats a change to a shared artifact that was already applied before a restart. The earlier change is attributed to
    /// the caller, and is not applied again.
    EarlierChange {
        /// A key derived from the artifact and the change's content, so identical changes share it.
        key: ToolCallId,
        /// The index of this change among the identical changes that share `key`.
        position: usize,
    },
    /// Relays a call to the parent job, and waits for its outcome. The request counts as granted if the call took effect.
    Parent(Arc<RelayedCall>),
}

/// The outcome of a waiting call.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct WaitOutcome {
    /// Whether the request was granted.
    pub is_granted: bool,
    /// The message for the agent.
    pub text: String,
    /// Digest of the content that accompanies the message, such as a subtask's result or an artifact version.
    pub body: Option<Digest>,
    /// For a lock or a leadership: the time at which it expires.
    pub held_until: Option<Timestamp>,
    /// For a subtask: its cost, which counts against the caller's own limits.
    pub spent: Amount,
}

// Former names, for backward compatibility.
#[doc(hidden)]
pub use self::WaitRequest as Wanted;
