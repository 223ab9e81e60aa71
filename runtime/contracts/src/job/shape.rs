//! Plan node shapes: several attempts, a debate, or a role selected by capability.
//!
//! The lead adds attempts and debate statements to the plan on demand, each as an ordinary node marked with its
//! [`NodePurpose`].

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::digest::Digest;
use crate::id::{ModelName, TaskId, ToolCallId};
use crate::job::budget::{Millis, Usd};

/// Maximum number of attempts of one node.
pub const WIDTH_MAX: u32 = 32;

/// Maximum number of speakers in a debate.
pub const SPEAKERS_MAX: usize = 8;

/// The value of `compare` that selects the last line of a text.
pub const LAST_LINE: &str = "last_line";

/// The built-in contract for a judge that selects an answer instead of writing one.
pub const SELECTION: &str = "selection";

/// Independent attempts at a node's task, under the node's budget.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(
    deny_unknown_fields,
    expecting = "a table such as `{ n = 5, select = \"majority\" }`"
)]
pub struct Width {
    /// Maximum number of attempts, 2 to 32.
    pub n: u32,
    /// How the result is selected.
    pub select: Selector,
    /// Maximum number of attempts that start together. Default: more than half of `n`.
    #[serde(default)]
    pub wave: Option<u32>,
    /// Number of equal answers that ends the node early. Default: more than half of `n`.
    #[serde(default)]
    pub agree: Option<u32>,
    /// The part of an answer that must be equal: a JSON pointer such as `/answer`, or `last_line`. Default: all of it.
    #[serde(default)]
    pub compare: Option<String>,
    /// For `select = "judge"`: the judge's role. A role with the output `selection` picks an answer; any
    /// other role writes its own. Default: the node's role.
    #[serde(default)]
    pub judge: Option<String>,
    /// Whether attempts are assigned the role's or job's models in round-robin order, bypassing model routing.
    #[serde(default)]
    pub each_model: bool,
    /// How long a cancelled attempt's model call may continue, so that it is charged at its real cost. Default: `30s`.
    #[serde(default)]
    pub grace: Option<Millis>,
}

impl Width {
    /// Creates a width with all optional settings at their defaults.
    pub const fn new(n: u32, select: Selector) -> Self {
        Self {
            n,
            select,
            wave: None,
            agree: None,
            compare: None,
            judge: None,
            each_model: false,
            grace: None,
        }
    }
}

/// The rule that selects among attempts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Selector {
    /// The answer with the best score from the role's checks.
    Check,
    /// The most frequent answer.
    Majority,
    /// A judge decides, unless the attempts agree.
    Judge,
    /// The first answer that is accepted.
    FirstValid,
    /// All distinct answers, as a JSON array with the most frequent first.
    All,
}

/// A debate between the node's role and others.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, expecting = "a table such as `{ with = [\"sceptic\"] }`")]
pub struct Debate {
    /// The other speakers: 1 to 7 roles with the same `output` as the node's role.
    pub with: Vec<String>,
    /// Maximum number of rounds, 1 to 8. Default: 2.
    #[serde(default = "two")]
    pub rounds: u32,
    /// Token limit for all speakers. Another round starts only if it would fit at the cost of the last one.
    #[serde(default)]
    pub tokens: Option<u64>,
    /// The part of an answer that must be equal: a JSON pointer such as `/answer`, or `last_line`. Default: all of it.
    #[serde(default)]
    pub compare: Option<String>,
    /// The role that decides if the speakers still disagree; see `width.judge`.
    #[serde(default)]
    pub judge: Option<String>,
    /// How the debate runs. Default: the form with the lower measured cost per success.
    #[serde(default)]
    pub form: Option<DebateForm>,
}

const fn two() -> u32 {
    2
}

impl Debate {
    /// Creates a debate with all optional settings at their defaults.
    pub const fn new(with: Vec<String>) -> Self {
        Self {
            with,
            rounds: two(),
            tokens: None,
            compare: None,
            judge: None,
            form: None,
        }
    }
}

/// How a debate runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum DebateForm {
    /// Each statement is a task of its own.
    Agents,
    /// One model plays all speakers in one call.
    Collapsed,
}

impl DebateForm {
    /// Returns the name used in plans.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Agents => "agents",
            Self::Collapsed => "collapsed",
        }
    }
}

/// The answer of a judge that selects.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SelectionAnswer {
    /// Why that statement is the best.
    #[serde(default)]
    pub reason: String,
    /// The number of the best statement.
    pub choice: u32,
}

/// What a node needs of the role that runs it.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(
    default,
    deny_unknown_fields,
    expecting = "a table such as `{ about = \"translate German\" }`"
)]
pub struct Needs {
    /// A short description of the work, which is matched against the descriptions and tags of capability
    /// cards.
    pub about: String,
    /// Tags that the card must have.
    pub tags: Vec<String>,
    /// Tools that the role must have and be allowed to call.
    pub tools: Vec<String>,
    /// Sensitivity of the data; the card must allow at least this. Default: `internal`.
    pub sensitivity: Sensitivity,
    /// The contract that the role must produce. Default: any.
    pub output: Option<String>,
}

/// The part of a capability card that the role's description and tools do not cover.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Card {
    /// Version; outcomes are measured for each one separately. Default: the version of the worker or the bundle.
    pub version: Option<String>,
    /// Keywords.
    pub tags: Vec<String>,
    /// Tools that a program or worker provides itself.
    pub tools: Vec<String>,
    /// Cost of a task in US dollars, apart from the model calls that anthill records.
    pub cost: Option<Usd>,
    /// The most sensitive data that the role may receive. Default: `internal`.
    pub sensitivity: Sensitivity,
}

/// A class of data, from the least to the most sensitive.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Sensitivity {
    /// Anyone may see it.
    Public,
    /// Everyone in the organization may see it.
    #[default]
    Internal,
    /// Only authorized people may see it.
    Confidential,
    /// It is regulated or secret.
    Restricted,
}

/// The reason why the lead added a node to a plan. The failure of such a node does not fail the job.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(rename = "Part")]
pub enum NodePurpose {
    /// An attempt of a node with `width`.
    Attempt {
        /// Its number, from 1.
        number: u32,
        /// Its model, if that is fixed.
        model: Option<ModelName>,
    },
    /// A statement in a debate.
    Statement {
        /// The round, from 1.
        round: u32,
        /// The speaker, from 1.
        speaker: u32,
    },
    /// A whole debate in one call.
    Collapsed,
    /// The judge of attempts or of a debate.
    Judge,
    /// A subtask that an agent has delegated.
    Subtask {
        /// The task of that agent.
        parent: TaskId,
        /// The `delegate` call that created the subtask.
        call_id: ToolCallId,
        /// If the subtask's role proposes changes: the artifact's newest version at the time of that call.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        base: Option<Digest>,
    },
    /// The subtask that a child job works on for its parent.
    Assignment,
    /// A task that makes the calls of an agent in a child job.
    Relay {
        /// The task that the child works on.
        parent: TaskId,
    },
}

impl NodePurpose {
    /// Returns a number that distinguishes this node from siblings with the same prompt, so that they do not
    /// share a cached answer.
    pub const fn sample(&self) -> u32 {
        match self {
            Self::Attempt { number, .. } | Self::Statement { speaker: number, .. } => *number,
            Self::Collapsed | Self::Judge | Self::Subtask { .. } | Self::Assignment | Self::Relay { .. } => 0,
        }
    }
}

/// The decision that ends a node with `width` or `debate`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Selection")]
pub struct ResultSelection {
    /// The task whose output is the result; null if the result is the list of all distinct answers.
    pub winner: Option<TaskId>,
    /// The tasks grouped by equal answers, the largest group first.
    pub distinct: Vec<Vec<TaskId>>,
    /// Human-readable reason.
    pub why: String,
}

// Former names, for backward compatibility.
#[doc(hidden)]
pub use self::{NodePurpose as Part, ResultSelection as Selection};
