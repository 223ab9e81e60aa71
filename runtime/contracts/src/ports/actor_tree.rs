//! A view of the live supervision tree of each node.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::id::{JobId, NodeId, TaskId, TenantId};
use crate::job::supervision::RestartStrategy;

/// The live supervision trees that a caller may see.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct ActorTree {
    /// One tree for each node of the cluster.
    pub nodes: Vec<NodeTree>,
}

/// The supervision tree of one node.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct NodeTree {
    /// The node.
    pub node_id: Option<NodeId>,
    /// The node's name from `cluster.name`; a standalone daemon without one is named `local`.
    pub name: String,
    /// The node's supervisors and actors, depth first. A row's supervisor is the nearest preceding row with a
    /// lower depth.
    pub actors: Vec<ActorRow>,
    /// The number of jobs and agents that are omitted because the tree is too large.
    pub omitted: u64,
    /// The reason why the node's tree could not be read.
    pub error: Option<String>,
}

/// The kind of a row in the tree.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum ActorKind {
    /// The supervisor of a node, a tenant or a job.
    #[default]
    Supervisor,
    /// The actor that runs tool calls.
    Executor,
    /// The actor that stores and gossips lessons.
    Knowledge,
    /// The actor that owns a job's journal and starts its agents.
    Lead,
    /// The actor that owns a job's artifacts.
    Blackboard,
    /// The agent of a task.
    Agent,
}

/// The state of a row in the tree.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum ActorState {
    /// It is alive.
    #[default]
    Running,
    /// It has crashed or failed, and is about to start again.
    Restarting,
    /// The task is waiting for a free slot, and has no actor.
    Queued,
    /// The task is waiting for subtasks, a child job or a person, and has no actor.
    Waiting,
}

impl ActorState {
    /// Returns the name used in JSON.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Running => "running",
            Self::Restarting => "restarting",
            Self::Queued => "queued",
            Self::Waiting => "waiting",
        }
    }
}

/// A supervisor or an actor.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct ActorRow {
    /// The id with which a caller can crash the actor, such as `NODE:knowledge`, `JOB:lead` or `JOB/TASK`.
    /// Supervisors have none.
    pub id: Option<String>,
    /// Its depth in the tree: the number of its ancestors.
    pub depth: usize,
    /// Its kind.
    pub kind: ActorKind,
    /// The actor's name. An agent is named after its task.
    pub name: String,
    /// The strategy by which it restarts its children.
    pub strategy: Option<RestartStrategy>,
    /// Its tenant, unless it serves all.
    pub tenant: Option<TenantId>,
    /// Its job.
    pub job_id: Option<JobId>,
    /// An agent's task.
    pub task_id: Option<TaskId>,
    /// An agent's role.
    pub role: Option<String>,
    /// An agent's subtask or item, shortened.
    pub assignment: Option<String>,
    /// Its state.
    pub state: ActorState,
    /// The number of messages in its mailbox.
    pub mailbox: Option<u64>,
    /// The number of its restarts.
    pub restarts: u32,
    /// The cause of the latest restart.
    pub last_cause: Option<String>,
}

impl ActorRow {
    /// Creates a row in the running state, with default values in its other fields.
    pub fn new(depth: usize, kind: ActorKind, name: impl Into<String>) -> Self {
        Self {
            depth,
            kind,
            name: name.into(),
            ..Self::default()
        }
    }

    /// Whether the row is a running actor that can be crashed on request.
    pub fn can_crash(&self) -> bool {
        self.id.is_some() && self.state == ActorState::Running
    }
}
