//! Bundles: the definitions of a job's roles, tools, plans and contracts.
//!
//! A role specifies what runs a plan node, with which prompts, tools and checks, and what it must output. A bundle is
//! content-addressed and stored with the job, so a resumed job uses the bundle that it started with. Only the `bundle`
//! crate knows the directory format in which bundles are written.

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
use crate::ports::tool::BundleTool;

/// The wildcard in [`RoleSpec::tools`]. It excludes `claim` and tools that write, which a role must list by name.
pub const EVERY_TOOL: &str = "*";

/// The tool with which a task claims work, so that no other task of the job duplicates it. A role must list it by name,
/// because claims make a job's result depend on the order of its tasks.
pub const CLAIM_TOOL: &str = "claim";

/// The contract for plain-text output.
pub const TEXT: &str = "text";

/// The contract that accepts any JSON value.
pub const JSON: &str = "json";

/// The name of the optional contract that validates a job's `params`.
pub const PARAMS: &str = "params";

/// Default maximum depth of subtasks when delegation is recursive, that is, when the new subtask has the same
/// role as one of its ancestors.
pub const DEPTH_DEFAULT: u32 = 2;

/// Maximum depth of subtasks.
pub const DEPTH_MAX: u32 = 8;

/// A set of roles, with the contracts, tools, plans and files that they need.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Bundle {
    pub name: String,
    /// A human-readable version label.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub version: String,
    /// A one-sentence description of the bundle's purpose.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub description: String,
    /// Roles by name.
    pub roles: BTreeMap<String, Arc<RoleSpec>>,
    /// JSON Schemas for model answers and outputs, by name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub contracts: BTreeMap<String, Arc<Value>>,
    /// Tools that the bundle defines, by name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub tools: BTreeMap<String, Arc<BundleTool>>,
    /// Plans that a job can select, by name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub plans: BTreeMap<String, Plan>,
    /// The default plan, used if a job selects none.
    #[serde(default)]
    pub usual_plan: DefaultPlan,
    /// Initial lessons for the tasks of the bundle's roles.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub prior: Vec<PriorLesson>,
    /// Content addresses of the files that the bundle's programs need, by path within the bundle directory.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub files: BTreeMap<String, Digest>,
    /// The contents of the bundle's `policy.toml`, whose rules tighten the operator's policy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub policy: Option<String>,
    /// Limits and permissions for the `bash` tool, or `None` for the defaults.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bash: Option<Program>,
}

/// A lesson shipped with a bundle. It is treated as a person's contribution, and needs evidence like any
/// other lesson.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "Prior")]
pub struct PriorLesson {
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
#[schemars(rename = "UsualPlan")]
pub struct DefaultPlan {
    /// Plan for zero or one document.
    pub one: String,
    /// Plan for more than one document.
    pub many: String,
}

impl Bundle {
    /// Returns the name of the default plan for this number of documents.
    pub fn default_plan(&self, documents: usize) -> &str {
        if documents > 1 {
            &self.usual_plan.many
        } else {
            &self.usual_plan.one
        }
    }

    /// Returns the values in a strategy's `enum`, or `None` if the bundle has no such contract with an `enum`.
    pub fn strategy_values(&self, strategy: &str) -> Option<&Vec<Value>> {
        self.contracts.get(strategy)?.get("enum")?.as_array()
    }

    /// Returns the schema name under which the knowledge base stores a strategy.
    ///
    /// A strategy defined by this bundle is prefixed with the bundle's name, because another bundle may list different
    /// values under the same name.
    pub fn strategy_schema_name(&self, strategy: &str) -> String {
        match self.strategy_values(strategy) {
            Some(_) => format!("{}-{strategy}", self.name),
            None => strategy.to_owned(),
        }
    }

    /// Whether the plan is only a building block, which may not make sense on its own. This is true of a plan that is used
    /// as a subplan, and of the plan of a team member other than the team's top role (see `lead`).
    pub fn is_part(&self, plan: &str) -> bool {
        let mut nodes = self.plans.values().flat_map(Plan::iter);
        let default = self.usual_plan.one.as_str();
        nodes.any(|node| node.plan.as_deref() == Some(plan))
            || plan != default
                && self.roles.contains_key(plan)
                && self.roles.contains_key(default)
                && self.lead() == Some(default)
    }

    /// Adds a tool, and the role through which `tool` nodes call it. `output` is the contract for the tool's result.
    pub fn add_tool(&mut self, name: &str, tool: BundleTool, output: &str) {
        let role = RoleSpec {
            description: tool.description.clone(),
            run: RoleRunner::Tool(name.to_owned()),
            tools: vec![name.to_owned()],
            output: output.to_owned(),
            ..RoleSpec::default()
        };
        self.roles.insert(tool_role_name(name), Arc::new(role));
        self.tools.insert(name.to_owned(), Arc::new(tool));
    }

    /// Whether `role` uses a tool that is only available in a job with a workspace.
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

    /// Returns the team's top role, which delegates to other roles and is not delegated to by any. Returns `None` unless
    /// there is exactly one such role.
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

    /// Returns `roles` and all roles that they may delegate to, transitively.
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
    /// Returns the name of a stored bundle, or `None` for a directory, whose name is unknown until it is read.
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

/// The definition of a role: its prompts or program, input, output, tools and checks.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent settings")]
pub struct RoleSpec {
    /// A one-sentence description of the role, shown to the model that writes plans.
    pub description: String,
    /// The runner that does the role's work, such as a model or a program.
    #[serde(default)]
    pub run: RoleRunner,
    /// The models for this role, smallest to largest. See [`JobSpec::models_of`](crate::job::spec::JobSpec::models_of).
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub models: Vec<ModelName>,
    /// Model request settings, which override the job's.
    #[serde(default, skip_serializing_if = "ModelSettings::is_empty")]
    pub settings: ModelSettings,
    /// Template for the system prompt.
    #[serde(default)]
    pub system: String,
    /// Whether `system` is literal text instead of a template.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub verbatim: bool,
    /// Template for the first user message. If `None`, the message lists all of the task's inputs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// Names of the tools that the role may call, or [`EVERY_TOOL`].
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub tools: Vec<String>,
    #[serde(default)]
    pub input: RoleInput,
    /// Contracts of the outputs that the role accepts as input. If empty, it accepts any.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub takes: Vec<String>,
    /// The contract for the role's output: one defined by the bundle, [`TEXT`] or [`JSON`].
    pub output: String,
    /// The contract for the model's answer, if a composer builds the output from it. Defaults to `output`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub answer: Option<String>,
    /// The registered composer that builds the output from the answer. If `None`, the answer is the output.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub compose: Option<String>,
    /// Checks that the work must pass, run in order after contract validation.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub checks: Vec<CheckSpec>,
    /// Maximum number of revisions after the work is rejected. Defaults to the job's `review.rounds`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rounds: Option<u32>,
    /// Whether a plan must end with a `check` node that verifies the role's work again.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub verified: bool,
    /// Template for the scope (the kind of task) under which learned signals are stored.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub scope: Option<String>,
    /// The strategies for which the best value is learned from check results. Each entry names either a contract whose
    /// `enum` lists the values, or a kind of action that the role's composer implements.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub strategies: Vec<String>,
    /// Whether the role's output is a [change](crate::job::artifact::ProposedChange) to another role's artifact.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub proposes: bool,
    /// The role's capability card, which supplements `description` and `tools`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub card: Option<Card>,
    /// The roles that this role may delegate to. If empty, it may delegate only to itself.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub delegates: Vec<String>,
    /// Maximum depth of subtasks below this role's task.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub depth_max: Option<u32>,
    /// Conversation length, in tokens, after which the model summarizes the conversation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub compact_tokens: Option<u32>,
    /// Whether subtasks and map items of this role run as child jobs.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub spread: bool,
    /// Maximum number of restarts of a failed subtask of this role.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restarts: Option<u32>,
    /// Whether a failed subtask of this role fails the task that delegated it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub required: bool,
    /// The table columns that the role's prompt refers to.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub columns: Vec<String>,
}

/// Returns the name of the contract that a role's `fields` define.
pub fn fields_contract_name(role: &str) -> String {
    format!("{role:.56}-fields")
}

/// Returns the name of the role through which `tool` nodes call a bundle's tool. It cannot collide with a role defined
/// in a file.
pub fn tool_role_name(tool: &str) -> String {
    format!("tool:{tool}")
}

impl RoleSpec {
    /// Whether the role can change artifacts other than its own.
    pub fn changes_artifacts(&self) -> bool {
        self.proposes
            || self
                .tools
                .iter()
                .any(|tool| ARTIFACT_CHANGES.contains(&tool.as_str()))
    }

    /// Whether the role only wraps a single tool call.
    pub const fn is_tool_wrapper(&self) -> bool {
        matches!(self.run, RoleRunner::Tool(_))
    }

    /// Returns the scope that all tasks of the role share. This is the literal prefix of the `scope` template, or
    /// `work/NAME` if there is no template. Returns `None` if the template does not start with a valid scope.
    pub fn base_scope(&self, name: &str) -> Option<ScopePath> {
        match &self.scope {
            None => format!("work/{name}").parse().ok(),
            Some(template) => {
                let fixed = template.split("{{").next().unwrap_or_default();
                fixed.trim().trim_end_matches('/').parse().ok()
            }
        }
    }

    /// Whether a program or a native check verifies the role's work.
    pub fn has_verifier(&self) -> bool {
        self.checks
            .iter()
            .any(|check| !matches!(check, CheckSpec::Opinion(_)))
    }

    /// Returns the critic role that reviews this role's work, if any.
    pub fn critic(&self) -> Option<&str> {
        self.checks.iter().find_map(|check| match check {
            CheckSpec::Opinion(critic) => Some(critic.as_str()),
            CheckSpec::Native(_) | CheckSpec::Program(_) => None,
        })
    }
}

/// The runner that does a role's work.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RoleRunner {
    #[default]
    Model,
    /// Native Rust code, registered under this name.
    Native(String),
    /// An external program that speaks the [protocol](crate::job::protocol).
    Program(Program),
    /// A single tool call, whose result is the output. Used by the roles of `tool` nodes (see `tool_role_name`).
    Tool(String),
    /// An SDK worker: a separate process that leases the task from a daemon and speaks the same protocol as a program.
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
    /// Returns a short description for use in messages.
    pub const fn description(self) -> &'static str {
        match self {
            Self::None => "the goal alone",
            Self::Item => "one item of a list",
            Self::Inputs => "the job's documents",
            Self::Outputs => "the outputs of other nodes",
        }
    }
}

/// A check that a role's work must pass.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CheckSpec {
    /// Native Rust code, registered under this name.
    Native(String),
    /// A model review by the named role. It can only reject work, and runs only if the job enables model reviews.
    Opinion(String),
    /// A program that reads the work as JSON. Exit code 0 accepts the work, 1 rejects it with the violations printed as
    /// output, and any other code means that the check itself failed.
    Program(Program),
}

// Former names, for backward compatibility.
#[doc(hidden)]
pub use self::{
    DEPTH_DEFAULT as DEPTH_USUAL, DefaultPlan as UsualPlan, PriorLesson as Prior, RoleRunner as Run,
    fields_contract_name as contract_of_fields, tool_role_name as role_of_tool,
};

#[doc(hidden)]
impl Bundle {
    pub fn usual_plan(&self, documents: usize) -> &str {
        self.default_plan(documents)
    }

    pub fn ways(&self, strategy: &str) -> Option<&Vec<Value>> {
        self.strategy_values(strategy)
    }

    pub fn schema_of(&self, strategy: &str) -> String {
        self.strategy_schema_name(strategy)
    }
}

#[doc(hidden)]
impl RoleSpec {
    pub const fn is_of_tool(&self) -> bool {
        self.is_tool_wrapper()
    }

    pub fn kind_of_tasks(&self, name: &str) -> Option<ScopePath> {
        self.base_scope(name)
    }
}

#[doc(hidden)]
impl RoleInput {
    pub const fn words(self) -> &'static str {
        self.description()
    }
}
