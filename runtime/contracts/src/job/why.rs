//! Why a job does not move, or what it does where it does: each reason with a kind for programs and in words for people.
//!
//! The words are made where the facts are known, so that a command, a live view and the API say the same. Rejected: the
//! facts alone, which each of these would have to put into words. Commands in a text stand between backticks, as
//! `anthill WORDS`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::id::JobId;
use crate::job::trouble::Trouble;
use crate::ports::clock::Timestamp;

/// An explanation of a job's current state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Why {
    /// The job.
    pub job_id: JobId,
    /// Whether the job is making progress: at least one agent is running, even if other work is blocked.
    pub moves: bool,
    /// All known reasons, root cause first; once the first is resolved, the next may still block the job. Contains 1 to 16
    /// entries.
    pub reasons: Vec<Reason>,
    /// Its failed items and failed tool calls; absent if it has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub trouble: Option<Box<Trouble>>,
}

impl Why {
    /// Most reasons of one answer.
    pub const REASONS_MAX: usize = 16;
}

/// One thing that blocks a job, or its current activity.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Reason {
    /// Kind of reason.
    pub kind: Kind,
    /// One-line description of the wait or activity, without the job's name.
    pub text: String,
    /// Start time, if known.
    pub since: Option<Timestamp>,
    /// Time at which it resolves automatically, if known.
    pub until: Option<Timestamp>,
    /// One-line remedy with the command to run; null if no action is needed.
    pub remedy: Option<String>,
}

/// Kind of reason, ordered from root cause to symptom.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Kind {
    /// The job has ended.
    Ended,
    /// The lead stopped on an error that is not in the journal, such as a full disk.
    Broken,
    /// The daemon crashed every time it resumed the job, which now needs manual action.
    SetAside,
    /// An operator's hold covers the job or work that it needs to do.
    Held,
    /// The tenant's budget, or the budget shared by all tenants, cannot cover the next call.
    TenantBudget,
    /// The job's own budget is exhausted.
    JobBudget,
    /// The job hit an error that needs a manual fix.
    Fault,
    /// No process is running the job.
    Left,
    /// The job is queued for a slot among the running jobs.
    Place,
    /// A write is in doubt until a person resolves it.
    InDoubt,
    /// A tool call is waiting for approval.
    Approval,
    /// The job is waiting for a person's answer.
    Question,
    /// The model provider is not responding or is not yet accepting more requests.
    Provider,
    /// Tasks are waiting for a worker.
    Worker,
    /// The job's agents or their calls are queued.
    Turn,
    /// A task that others depend on has failed.
    Failure,
    /// The plan is being repaired after a failure.
    Repair,
    /// Nothing is known to block the job, but it has recorded nothing for a long time.
    Silent,
    /// The job's agents are running.
    Work,
}

impl Kind {
    /// The word used in tables and data.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Ended => "ended",
            Self::Broken => "broken",
            Self::SetAside => "set_aside",
            Self::Held => "held",
            Self::TenantBudget => "tenant_budget",
            Self::JobBudget => "job_budget",
            Self::Fault => "fault",
            Self::Left => "left",
            Self::Place => "place",
            Self::InDoubt => "in_doubt",
            Self::Approval => "approval",
            Self::Question => "question",
            Self::Provider => "provider",
            Self::Worker => "worker",
            Self::Turn => "turn",
            Self::Failure => "failure",
            Self::Repair => "repair",
            Self::Silent => "silent",
            Self::Work => "work",
        }
    }
}
