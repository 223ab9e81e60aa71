//! Bundles: what the agents of a job are, as data.
//!
//! A bundle names roles: who works on a node of a plan, with which words, tools and checks, and what must come out. It is
//! addressed by its content, and its body is kept with the job, so that a resumed job goes on with what it began with.
//! How people write one, as a folder of files, is known to the `bundle` crate alone.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::digest::Digest;
use crate::id::{ModelName, ScopePath};
use crate::job::plan::Plan;
use crate::job::shape::Card;
use crate::job::wait::{ARTIFACT_CHANGES, DELEGATE};
use crate::job::workspace::TOOLS;
use crate::knowledge::signal::Polarity;
use crate::ports::model::ModelSettings;
use crate::ports::program::Program;
use crate::ports::tool::OwnTool;

/// The wildcard in [`RoleSpec::tools`]. It does not cover `claim` or tools that write: a role must name those.
pub const EVERY_TOOL: &str = "*";

/// The tool with which a task claims work, so that no other task of its job does it too. A role has it only where it names it: what
/// comes of a job with claims depends on which task is first.
pub const CLAIM_TOOL: &str = "claim";

/// The contract of an output that is plain text.
pub const TEXT: &str = "text";

/// The contract of an output that is any JSON value.
pub const JSON: &str = "json";

/// The contract that the `params` of a job are held to, where the bundle has one of this name.
pub const PARAMS: &str = "params";

/// Default depth of subtasks, for a role that already works above the new one.
pub const DEPTH_USUAL: u32 = 2;

/// Maximum depth of subtasks.
pub const DEPTH_MAX: u32 = 8;

/// The roles of a job and all that they need.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Bundle {
    /// Its name.
    pub name: String,
    /// Its version, for people.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub version: String,
    /// What it is for, in a sentence.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub description: String,
    /// The roles by their names.
    pub roles: BTreeMap<String, Arc<RoleSpec>>,
    /// JSON Schemas of answers and outputs by their names.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub contracts: BTreeMap<String, Arc<Value>>,
    /// Tools that it brings, by their names.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub tools: BTreeMap<String, Arc<OwnTool>>,
    /// Plans that a job can ask for by their names.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub plans: BTreeMap<String, Plan>,
    /// The plan of a job that asks for none.
    #[serde(default)]
    pub usual_plan: UsualPlan,
    /// What is known from the start of the tasks of its roles.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub prior: Vec<Prior>,
    /// The files that its programs need: their paths in its folder, and the addresses of what they hold.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub files: BTreeMap<String, Digest>,
    /// The text of its `policy.toml`: rules that tighten the operator's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub policy: Option<String>,
    /// The limits and permissions of the tool `bash`, if they are not the defaults.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bash: Option<Program>,
}

/// A lesson shipped with a bundle. It is treated as a human contribution and needs evidence like any other.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Prior {
    /// Task category that it applies to, such as `read/markdown`.
    pub scope: ScopePath,
    /// Advice or warning.
    pub polarity: Polarity,
    /// Lesson text.
    pub text: String,
}

/// Default plan of a job, selected by the number of input documents.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct UsualPlan {
    /// Plan for zero or one document.
    pub one: String,
    /// Plan for more than one document.
    pub many: String,
}

impl Bundle {
    /// The name of the plan that suits this number of documents.
    pub fn usual_plan(&self, documents: usize) -> &str {
        if documents > 1 {
            &self.usual_plan.many
        } else {
            &self.usual_plan.one
        }
    }

    /// The ways of working that a strategy of its roles lists; nothing where it is none of the bundle's contracts.
    pub fn ways(&self, strategy: &str) -> Option<&Vec<Value>> {
        self.contracts.get(strategy)?.get("enum")?.as_array()
    }

    /// The name under which the knowledge keeps a strategy: that of another bundle may list other ways under the same name.
    pub fn schema_of(&self, strategy: &str) -> String {
        match self.ways(strategy) {
            Some(_) => format!("{}-{strategy}", self.name),
            None => strategy.to_owned(),
        }
    }

    /// Whether another plan has this one as a part, or it is that of a role in a team that another leads. It may not make sense alone.
    pub fn is_part(&self, plan: &str) -> bool {
        let mut nodes = self.plans.values().flat_map(Plan::iter);
        let usual = self.usual_plan.one.as_str();
        nodes.any(|node| node.plan.as_deref() == Some(plan))
            || plan != usual
                && self.roles.contains_key(plan)
                && self.roles.contains_key(usual)
                && self.lead() == Some(usual)
    }

    /// Adds a tool, with the role in which `tool` nodes call it. `output` is the contract of its result.
    pub fn add_tool(&mut self, name: &str, tool: OwnTool, output: &str) {
        let role = RoleSpec {
            description: tool.description.clone(),
            run: Run::Tool(name.to_owned()),
            tools: vec![name.to_owned()],
            output: output.to_owned(),
            ..RoleSpec::default()
        };
        self.roles.insert(role_of_tool(name), Arc::new(role));
        self.tools.insert(name.to_owned(), Arc::new(tool));
    }

    /// Whether a role has a tool that only a job with a workspace offers.
    pub fn needs_workspace(&self, role: &RoleSpec) -> bool {
        role.tools
            .iter()
            .any(|tool| TOOLS.contains(&tool.as_str()) && !self.tools.contains_key(tool))
    }

    /// Returns the roles to which a role may delegate.
    pub fn delegates_of<'a>(&'a self, name: &'a str) -> Vec<&'a str> {
        let role = self
            .role(name)
            .filter(|role| role.tools.iter().any(|tool| tool == DELEGATE));
        match role.filter(|_| !self.tools.contains_key(DELEGATE)) {
            None => Vec::new(),
            Some(role) if role.delegates.is_empty() => vec![name],
            Some(role) => role.delegates.iter().map(String::as_str).collect(),
        }
    }

    /// Returns the lead of a team: the only role that delegates to others, and to which no other delegates.
    pub fn lead(&self) -> Option<&str> {
        let names = || self.roles.keys().map(String::as_str);
        let others = |name| {
            self.delegates_of(name)
                .into_iter()
                .filter(move |other| *other != name)
        };
        let members: BTreeSet<&str> = names().flat_map(others).collect();
        let mut leads = names().filter(|name| others(name).next().is_some() && !members.contains(name));
        leads.next().filter(|_| leads.next().is_none())
    }

    /// Returns these roles and all that their subtasks may have.
    pub fn with_delegates<'a>(&'a self, roles: impl IntoIterator<Item = &'a str>) -> BTreeSet<&'a str> {
        let mut found = BTreeSet::new();
        let mut open = Vec::from_iter(roles);
        while let Some(name) = open.pop() {
            if found.insert(name) {
                open.extend(self.delegates_of(name));
            }
        }
        found
    }

    /// The role with this name.
    pub fn role(&self, name: &str) -> Option<&Arc<RoleSpec>> {
        self.roles.get(name)
    }
}

/// The bundle that a job runs on: a directory path before submission, `NAME@ADDRESS` afterwards.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(from = "String", into = "String")]
#[schemars(with = "String")]
pub enum BundleRef {
    /// A directory.
    Folder(PathBuf),
    /// A stored bundle.
    Kept {
        /// Display name.
        name: String,
        /// Content address.
        address: Digest,
    },
}

impl BundleRef {
    /// The name of a bundle that is kept; a folder has none before it is read.
    pub fn name(&self) -> Option<&str> {
        match self {
            Self::Folder(_) => None,
            Self::Kept { name, .. } => Some(name),
        }
    }
}

impl From<String> for BundleRef {
    fn from(text: String) -> Self {
        let kept = text
            .rsplit_once('@')
            .and_then(|(name, address)| Some((name.to_owned(), address.parse().ok()?)));
        kept.map_or_else(
            || Self::Folder(text.into()),
            |(name, address)| Self::Kept { name, address },
        )
    }
}

impl From<BundleRef> for String {
    fn from(bundle: BundleRef) -> Self {
        match bundle {
            BundleRef::Folder(path) => path.display().to_string(),
            BundleRef::Kept { name, address } => format!("{name}@{address}"),
        }
    }
}

/// Who works on a node of a plan.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent settings")]
pub struct RoleSpec {
    /// What it does, in a sentence; a model that writes plans reads it.
    pub description: String,
    /// Who does the work.
    #[serde(default)]
    pub run: Run,
    /// The models that can do it, small to large; see [`JobSpec::models_of`](crate::job::spec::JobSpec::models_of).
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub models: Vec<ModelName>,
    /// Settings of its model requests; they take precedence over the job's.
    #[serde(default, skip_serializing_if = "ModelSettings::is_empty")]
    pub settings: ModelSettings,
    /// Template of the standing instructions.
    #[serde(default)]
    pub system: String,
    /// Whether the instructions are no template, but stand as they are.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub verbatim: bool,
    /// Template of the first turn; without one everything that the task is about is listed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// The tools that it may call, by name, or [`EVERY_TOOL`].
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub tools: Vec<String>,
    /// What it works on.
    #[serde(default)]
    pub input: RoleInput,
    /// Contracts of the outputs that it can work on; empty means any.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub takes: Vec<String>,
    /// The contract of what it makes: one of the bundle's, [`TEXT`] or [`JSON`].
    pub output: String,
    /// The contract of what its model answers, where a composer makes the output of it; else the output's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub answer: Option<String>,
    /// The registered composer that makes the output of the answer; without one the answer is the output.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub compose: Option<String>,
    /// What its work is held to, in this order, behind the contract itself.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub checks: Vec<CheckSpec>,
    /// How often its work may be mended that was refused; the job's `review.rounds` where it is left out.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rounds: Option<u32>,
    /// Whether a plan must have its work checked once more before the job ends.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub verified: bool,
    /// Template of the kind of task under which the knowledge keeps what was learned.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub scope: Option<String>,
    /// Ways of working that are tried, and learned from what the checks say: contracts whose `enum` lists the values,
    /// or schemas of actions that its composer follows.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub strategies: Vec<String>,
    /// Whether its work is a [change](crate::job::artifact::Change) to what another role has made.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub proposes: bool,
    /// Its capability card, beyond `description` and `tools`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub card: Option<Card>,
    /// The roles that it may delegate to; only itself if empty.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub delegates: Vec<String>,
    /// Maximum depth of the subtasks below its task.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub depth_max: Option<u32>,
    /// Tokens of turns after which its model summarizes the conversation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub compact_tokens: Option<u32>,
    /// Whether its subtasks and map items run as child jobs.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub spread: bool,
    /// How often a failed subtask of this role starts over.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restarts: Option<u32>,
    /// Whether a failed subtask of this role fails the task that delegated it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub required: bool,
    /// The columns of a table that its prompt names.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub columns: Vec<String>,
}

/// Returns the name of the contract that a role's `fields` define.
pub fn contract_of_fields(role: &str) -> String {
    format!("{role:.56}-fields")
}

/// The name of the role in which a `tool` node calls a tool of its bundle. No file can have it.
pub fn role_of_tool(tool: &str) -> String {
    format!("tool:{tool}")
}

impl RoleSpec {
    /// Whether it can change artifacts other than its own.
    pub fn changes_artifacts(&self) -> bool {
        self.proposes
            || self
                .tools
                .iter()
                .any(|tool| ARTIFACT_CHANGES.contains(&tool.as_str()))
    }

    /// Whether it stands for one call of a tool, and does no work of its own.
    pub const fn is_of_tool(&self) -> bool {
        matches!(self.run, Run::Tool(_))
    }

    /// The kind under which all its tasks are kept, whatever they are about; nothing where its template does not begin
    /// with one.
    pub fn kind_of_tasks(&self, name: &str) -> Option<ScopePath> {
        match &self.scope {
            None => format!("work/{name}").parse().ok(),
            Some(template) => {
                let fixed = template.split("{{").next().unwrap_or_default();
                fixed.trim().trim_end_matches('/').parse().ok()
            }
        }
    }

    /// Whether a program or a native check verifies its work.
    pub fn has_verifier(&self) -> bool {
        self.checks
            .iter()
            .any(|check| !matches!(check, CheckSpec::Opinion(_)))
    }

    /// The role whose opinion on the work is asked for.
    pub fn critic(&self) -> Option<&str> {
        self.checks.iter().find_map(|check| match check {
            CheckSpec::Opinion(critic) => Some(critic.as_str()),
            CheckSpec::Native(_) | CheckSpec::Program(_) => None,
        })
    }
}

/// Who does the work of a role.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Run {
    /// A model.
    #[default]
    Model,
    /// A part of the program, registered under this name.
    Native(String),
    /// A program of its own, which speaks the [protocol](crate::job::protocol).
    Program(Program),
    /// One call of a tool, whose result is the work. Nodes of the kind `tool` have such a role, which [`role_of_tool`]
    /// names.
    Tool(String),
    /// A process elsewhere, which leases the task from a daemon and speaks the same protocol as a program.
    Worker(WorkerRun),
}

/// The workers that may run a role.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct WorkerRun {
    /// Only workers of this version; any worker if omitted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
    /// Maximum time that a worker may spend on a task, in seconds. Model and tool calls through the daemon do not count.
    pub seconds_max: u32,
}

impl Default for WorkerRun {
    fn default() -> Self {
        Self {
            version: None,
            seconds_max: 3600,
        }
    }
}

/// The input of a role.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum RoleInput {
    /// Only the job's goal.
    #[default]
    None,
    /// One item of a list: a document or an inline text.
    Item,
    /// The job's documents, which the role finds with its tools.
    Inputs,
    /// The outputs of the nodes that the role's node depends on.
    Outputs,
}

impl RoleInput {
    /// A few words for messages.
    pub const fn words(self) -> &'static str {
        match self {
            Self::None => "the goal alone",
            Self::Item => "one item of a list",
            Self::Inputs => "the job's documents",
            Self::Outputs => "the outputs of other nodes",
        }
    }
}

/// What the work of a role is held to.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CheckSpec {
    /// A part of the program, registered under this name.
    Native(String),
    /// The opinion of a model in this role, which may only reject; asked where the job wants opinions.
    Opinion(String),
    /// A program that reads the work as JSON: exit code 0 accepts it, 1 rejects it with violations on the output, and
    /// anything else is the check's own failure.
    Program(Program),
}
