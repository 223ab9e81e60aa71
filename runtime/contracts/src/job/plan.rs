//! Plans: nodes, their dependencies, and the fan-out and fan-in of lists.
//!
//! A plan is plain data. The planner proposes it, validation accepts it or rejects it with reasons, and the lead
//! executes it. No budget is spent on a plan that has not passed validation.

use std::borrow::Cow;
use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use schemars::JsonSchema;
use serde::ser::SerializeStruct as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::{Map, Number, Value};

use crate::id::TaskId;
use crate::job::budget::{BudgetLimits, Millis};
use crate::job::document::{DocumentKind, DocumentSlice};
use crate::job::shape::{Debate, Needs, NodePurpose, Selector, Width};
use crate::long_integer;

/// A plan's nodes in display order; only `deps` and `after` determine the execution order.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Plan {
    /// The nodes; 1 to 256 of them.
    pub nodes: Vec<Arc<PlanNode>>,
    /// Action to take if the job fails; by default, its effects remain.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub on_failure: Option<OnFailure>,
}

/// Action to take if a job fails.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum OnFailure {
    /// Undoes the job's writes, the latest first, with the tools that their files name in `undo`.
    Compensate,
}

impl Plan {
    /// Iterates over the nodes in display order.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = &PlanNode> + ExactSizeIterator {
        self.nodes.iter().map(|node| &**node)
    }

    /// Returns the node with this id.
    pub fn node(&self, id: &str) -> Option<&PlanNode> {
        self.iter().find(|node| node.id == id)
    }

    /// Whether `node` is an `agent` node that receives no outputs from other nodes, and so reads the documents itself.
    pub fn reads_documents_directly(&self, node: &PlanNode) -> bool {
        let owner = self.subplans_around(node).next();
        let node = owner.filter(|owner| node.is_member_of(&owner.id)).unwrap_or(node);
        let condition = node.when.as_ref().map(|when| &when.of);
        let hands_on = |dep: &&String| Some(*dep) != condition && !node.after.contains(dep);
        // Dependencies outside the node's own subplan only determine when it starts, so they are ignored.
        let is_agents = |dep: &String| {
            let maker = self.node(dep).filter(|maker| maker.produces_output());
            maker.is_some_and(|maker| maker.within == node.within)
        };
        node.kind == NodeKind::Agent && !node.deps.iter().filter(hands_on).any(is_agents)
    }

    /// Returns the transitive dependencies of `node`, nearest first.
    pub fn transitive_deps<'a>(&'a self, node: &'a PlanNode) -> Vec<&'a PlanNode> {
        let mut found: Vec<&PlanNode> = Vec::new();
        let mut open = node;
        let mut looked = 0;
        loop {
            for dep in open.deps.iter().filter_map(|dep| self.node(dep)) {
                if !found.iter().any(|known| known.id == dep.id) {
                    found.push(dep);
                }
            }
            let Some(next) = found.get(looked).copied() else {
                return found;
            };
            open = next;
            looked += 1;
        }
    }

    /// Returns the subplans that enclose `node`, innermost first.
    pub fn subplans_around<'a>(&'a self, node: &'a PlanNode) -> impl Iterator<Item = &'a PlanNode> {
        let outer = |inner: &&'a PlanNode| self.node(inner.within.as_ref()?);
        std::iter::successors(outer(&node), outer)
    }

    /// Returns the source of the items of a `list` or `map` node.
    pub fn source_of<'a>(&'a self, node: &'a PlanNode) -> ListSource<'a> {
        let Some(over) = &node.over else {
            return match node.kind {
                NodeKind::List if node.items.is_empty() => ListSource::Inputs,
                _ => ListSource::Written(&node.items),
            };
        };
        match self.node(over) {
            // Validation rejects a `list` node over another `list` node, but an invalid plan must not cause
            // infinite recursion here.
            Some(list) if list.kind == NodeKind::List && node.kind != NodeKind::List => self.source_of(list),
            _ => ListSource::Output {
                of: over,
                at: node.at.as_deref().unwrap_or_default(),
            },
        }
    }
}

/// Removes `tool` nodes and their fields from the JSON Schema of a [`Plan`].
///
/// A model is shown the resulting schema if the job has no tools to call. The fields are removed because tool arguments are
/// free-form objects, and no provider can enforce a schema that contains such objects.
pub fn omit_tool_nodes(schema: &mut Value) {
    omit_node_kind(schema, NodeKind::Tool, &["tool", "given", "take"]);
}

/// Removes the `ask` node kind from the JSON Schema of a [`Plan`], because a model may not add questions for
/// a person. The fields of `ask` stay in the schema, so that a node of another kind with an empty `choices`
/// is still valid.
pub fn forbid_ask_nodes(schema: &mut Value) {
    omit_node_kind(schema, NodeKind::Ask, &[]);
}

/// Removes `ask` nodes and all keys that only people may set from the JSON Schema of a [`Plan`], before the
/// schema is shown to a model.
pub fn omit_human_only_keys(schema: &mut Value) {
    omit_node_kind(
        schema,
        NodeKind::Ask,
        &[
            "choices",
            "wait",
            "otherwise",
            "after",
            "on_failure",
            "width",
            "debate",
            "needs",
            "part",
        ],
    );
}

/// Recursively removes a node kind and the properties in `own_fields` from a schema.
fn omit_node_kind(schema: &mut Value, kind: NodeKind, own_fields: &[&str]) {
    match schema {
        Value::Object(fields) => {
            if let Some(properties) = fields.get_mut("properties").and_then(Value::as_object_mut) {
                properties.retain(|name, _| !own_fields.contains(&name.as_str()));
            }
            if let Some(kinds) = fields.get_mut("oneOf").and_then(Value::as_array_mut) {
                kinds.retain(|known| known["const"] != kind.as_str());
            }
            for field in fields.values_mut() {
                omit_node_kind(field, kind, own_fields);
            }
        }
        Value::Array(items) => {
            for item in items {
                omit_node_kind(item, kind, own_fields);
            }
        }
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}

/// A planner's change to a running plan after a failure. Nodes that have started are not changed.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct PlanPatch {
    /// Nodes to drop because they failed or are no longer needed.
    pub drop: Vec<String>,
    /// New nodes, appended to the plan.
    pub add: Vec<Arc<PlanNode>>,
    /// Replacements for nodes of the same name that have not started.
    #[serde(default)]
    pub replace: Vec<Arc<PlanNode>>,
}

/// The source of a list's items.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ListSource<'a> {
    /// The job's documents, with long ones split into parts.
    Inputs,
    /// Items given inline in the plan.
    Written(&'a [String]),
    /// An array in a node's output.
    Output {
        /// The id of the node that produces the output.
        of: &'a str,
        /// JSON pointer to the array.
        at: &'a str,
    },
}

impl FromIterator<PlanNode> for Plan {
    fn from_iter<T: IntoIterator<Item = PlanNode>>(nodes: T) -> Self {
        Self {
            nodes: nodes.into_iter().map(Arc::new).collect(),
            on_failure: None,
        }
    }
}

/// Maximum number of nodes in a plan.
pub const NODES_MAX: usize = 256;

/// Maximum number of items that a map may fan out to.
pub const ITEMS_MAX: usize = 100_000;

/// Maximum size of the answer to an `ask` node's question, in bytes.
pub const REPLY_BYTES_MAX: usize = 8 * 1024;

/// One node of a plan.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct PlanNode {
    /// Node name, unique within the plan: `a-z`, `0-9`, `-`, `_`.
    pub id: String,
    /// Kind of node.
    pub kind: NodeKind,
    /// The bundle role that runs it. A `map` without a role does not process its items.
    #[serde(default, deserialize_with = "role")]
    pub role: Option<String>,
    /// Nodes that must finish first; their outputs are this node's inputs.
    #[serde(default)]
    pub deps: Vec<String>,
    /// The list to map over: a `list`, or a node whose output contains one. Must be in `deps`.
    #[serde(default)]
    pub over: Option<String>,
    /// For `map` and `list`: the items, given inline.
    #[serde(default)]
    pub items: Vec<String>,
    /// Instructions for this node in addition to the job's goal.
    #[serde(default)]
    pub instructions: Option<String>,
    /// Whether a critic reviews the output.
    #[serde(default)]
    pub review: bool,
    /// Budget for each task of this node.
    #[serde(default)]
    pub budget: BudgetLimits,
    /// Whether the job continues if a task of this node fails.
    #[serde(default)]
    pub optional: bool,
    /// JSON pointer to the list in the output of `over`, such as `/cities`; defaults to the whole output.
    #[serde(default)]
    pub at: Option<String>,
    /// Condition for running this node. If false, the node is skipped, as are nodes that depend only on it.
    #[serde(default)]
    pub when: Option<PlanCondition>,
    /// For `subplan`: the bundle plan to run.
    #[serde(default)]
    pub plan: Option<String>,
    /// For `subplan`: condition on its result (omit `of`). If false, the subplan runs again with the problems as feedback.
    #[serde(default)]
    pub until: Option<PlanCondition>,
    /// For `subplan` with `until`: maximum rounds, 1 to 8; defaults to 3.
    #[serde(default)]
    pub rounds_max: Option<u32>,
    /// The enclosing subplan. Set by the runtime; omit it.
    #[serde(default)]
    pub within: Option<String>,
    /// For `tool`: the tool to call.
    #[serde(default)]
    pub tool: Option<String>,
    /// For `tool`: constant arguments.
    #[serde(default)]
    pub given: Map<String, Value>,
    /// For `tool`: arguments by reference: `NODE#/POINTER` into the output of a node in `deps`, or `params#/POINTER` into
    /// the job's `params`. Omit the pointer for the whole value.
    #[serde(default)]
    pub take: BTreeMap<String, String>,
    /// For `ask`: the allowed answers; if empty, any text is allowed.
    #[serde(default)]
    pub choices: Vec<String>,
    /// For `ask`: timeout for the answer, such as `2h`; no timeout by default.
    #[serde(default)]
    pub wait: Option<Millis>,
    /// For `ask` with `wait`: the answer to use on timeout; without it the task fails.
    #[serde(default)]
    pub otherwise: Option<String>,
    /// Nodes that must finish first, although this node does not use their outputs.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub after: Vec<String>,
    /// For `agent` and `reduce`: several independent attempts, of which one is selected. The budget covers all of them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub width: Option<Box<Width>>,
    /// For `agent` and `reduce`: a debate with other roles. The budget covers all of it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub debate: Option<Box<Debate>>,
    /// Instead of `role`: what the role must be able to do. One is chosen when the job is submitted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub needs: Option<Box<Needs>>,
    /// The purpose of a node that the runtime has added. Omit it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub part: Option<Box<NodePurpose>>,
}

/// Omits unused trailing fields, so that a plan without them keeps its hash. Fields cannot be skipped individually,
/// because the journal encodes them by position.
impl Serialize for PlanNode {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        macro_rules! fields {
            (all $($field:ident)*) => {{
                let mut node = serializer.serialize_struct("PlanNode", [$(stringify!($field)),*].len())?;
                $(node.serialize_field(stringify!($field), &self.$field)?;)*
                node.end()
            }};
            ($($more:ident)*) => {
                fields!(all id kind role deps over items instructions review budget optional at when plan until rounds_max within
                    tool given take choices wait otherwise $($more)*)
            };
        }
        if self.is_ensemble() || self.needs.is_some() || self.part.is_some() {
            fields!(after width debate needs part)
        } else if self.after.is_empty() {
            fields!()
        } else {
            fields!(after)
        }
    }
}

/// Maximum number of rounds of a subplan.
pub const ROUNDS_MAX: u32 = 8;

/// Default round limit of a subplan that does not set `rounds_max`.
pub const ROUNDS_DEFAULT: u32 = 3;

/// Kind of node. `documents`, `verify` and `pass` are accepted as aliases of `list`, `check` and `join`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum NodeKind {
    /// A list to map over, without a model; defaults to the job's documents.
    #[serde(alias = "documents")]
    List,
    /// One task for each item of a list.
    Map,
    /// One task over the outputs of all its dependencies.
    Reduce,
    /// One task run by one agent with tools.
    Agent,
    /// Checks its dependency's output again, without a model. Its result is the job's result.
    #[serde(alias = "verify")]
    Check,
    /// Waits for its dependencies, without a model. At the end of a plan, their only output is the job's result.
    #[serde(alias = "pass")]
    Join,
    /// Runs another plan of the bundle and returns its result. The budget covers all of that plan's nodes.
    Subplan,
    /// One tool call, without a model.
    Tool,
    /// Asks a person the question in `instructions`, which is a template. Its output is the answer text.
    Ask,
}

/// A comparison of a value in a node's output with a constant. Set exactly one of `is`, `not`, `above` and `below`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "Condition")]
pub struct PlanCondition {
    /// The node; must be in `deps`.
    #[serde(default)]
    pub of: String,
    /// JSON pointer to the value, such as `/urgency`; defaults to the whole output.
    #[serde(default)]
    pub at: Option<String>,
    /// True if the value equals this.
    #[serde(default)]
    pub is: Option<Constant>,
    /// True if the value differs from this or is missing.
    #[serde(default)]
    pub not: Option<Constant>,
    /// True if the value is a number greater than this.
    #[serde(default)]
    pub above: Option<Number>,
    /// True if the value is a number less than this.
    #[serde(default)]
    pub below: Option<Number>,
}

/// A constant to compare with.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(untagged)]
pub enum Constant {
    /// True or false.
    Truth(bool),
    /// A number.
    Number(Number),
    /// A string.
    Text(String),
}

impl Constant {
    /// Whether `value` equals this constant. `1` and `1.0` are equal.
    fn matches(&self, value: &Value) -> bool {
        match (self, value) {
            (Self::Truth(truth), Value::Bool(value)) => truth == value,
            (Self::Number(number), value) => compare_number(value, number) == Some(Ordering::Equal),
            (Self::Text(text), Value::String(value)) => text == value,
            (Self::Text(text), value) => long_integer::as_float(text).is_some_and(|float| *value == float),
            _ => false,
        }
    }
}

/// Compares a value with a number, exactly if both are integers. An integer beyond 64 bits arrives as a string.
fn compare_number(value: &Value, number: &Number) -> Option<Ordering> {
    let float = match value {
        Value::Number(value) if let (Some(value), Some(number)) = (value.as_i128(), number.as_i128()) => {
            return Some(value.cmp(&number));
        }
        Value::String(text) if long_integer::would_be_rounded(text) => text.parse().ok()?,
        value => value.as_f64()?,
    };
    float.partial_cmp(&number.as_f64()?)
}

impl PlanCondition {
    /// Whether the condition holds for a node's `output`.
    pub fn holds(&self, output: &Value) -> bool {
        let value = output.pointer(self.at.as_deref().unwrap_or_default());
        let is = |constant: &Constant| value.is_some_and(|value| constant.matches(value));
        let order = |limit: &Number| compare_number(value?, limit);
        self.is.as_ref().is_none_or(is)
            && !self.not.as_ref().is_some_and(is)
            && (self.above.as_ref()).is_none_or(|limit| order(limit) == Some(Ordering::Greater))
            && (self.below.as_ref()).is_none_or(|limit| order(limit) == Some(Ordering::Less))
    }

    /// Returns the number of comparisons that are set. A valid condition has exactly one.
    pub fn comparisons(&self) -> usize {
        usize::from(self.is.is_some())
            + usize::from(self.not.is_some())
            + usize::from(self.above.is_some())
            + usize::from(self.below.is_some())
    }
}

impl fmt::Display for PlanCondition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.of.as_str(), self.at.as_deref().unwrap_or_default()) {
            ("", "") => f.write_str("the result")?,
            (of, at) => write!(f, "`{of}{at}`")?,
        }
        let constant = |constant: &Constant| match constant {
            Constant::Truth(truth) => truth.to_string(),
            Constant::Number(number) => number.to_string(),
            Constant::Text(text) => format!("`{text}`"),
        };
        if let Some(wanted) = &self.is {
            write!(f, " is {}", constant(wanted))?;
        }
        if let Some(unwanted) = &self.not {
            write!(f, " is not {}", constant(unwanted))?;
        }
        if let Some(limit) = &self.above {
            write!(f, " is above {limit}")?;
        }
        if let Some(limit) = &self.below {
            write!(f, " is below {limit}")?;
        }
        Ok(())
    }
}

impl PlanNode {
    /// Returns a subtask's assignment as one short line, or `None` if the node is not a delegated subtask.
    pub fn assignment(&self) -> Option<String> {
        let text = self
            .instructions
            .as_ref()?
            .strip_prefix(super::wait::SUBTASK_HEADING)?;
        Some(super::failures::FailureSummary::message(text))
    }

    /// Creates a node with all other fields at their defaults.
    pub fn new(id: impl Into<String>, kind: NodeKind) -> Self {
        Self {
            id: id.into(),
            kind,
            role: None,
            deps: Vec::new(),
            over: None,
            items: Vec::new(),
            instructions: None,
            review: false,
            budget: BudgetLimits::default(),
            optional: false,
            at: None,
            when: None,
            plan: None,
            until: None,
            rounds_max: None,
            within: None,
            tool: None,
            given: Map::new(),
            take: BTreeMap::new(),
            choices: Vec::new(),
            wait: None,
            otherwise: None,
            after: Vec::new(),
            width: None,
            debate: None,
            needs: None,
            part: None,
        }
    }

    /// Returns a copy with `name` applied to the node's id and to all its references to other nodes.
    #[must_use]
    pub fn renamed(&self, name: impl Fn(&String) -> String) -> Self {
        let mut node = self.clone();
        node.id = name(&self.id);
        node.deps = self.deps.iter().map(&name).collect();
        node.after = self.after.iter().map(&name).collect();
        node.over = self.over.as_ref().map(&name);
        node.within = self.within.as_ref().map(&name);
        if let Some(when) = &mut node.when {
            when.of = name(&when.of);
        }
        for source in node.take.values_mut() {
            if let ArgumentSource { of: Some(of), at } = ArgumentSource::read(source) {
                *source = format!("{}#{at}", name(&of.to_owned()));
            }
        }
        node
    }

    /// Whether the node's result comes from several attempts (`width`) or a `debate`, instead of a single agent.
    pub const fn is_ensemble(&self) -> bool {
        self.width.is_some() || self.debate.is_some()
    }

    /// Whether the node's result is the list of all distinct answers.
    pub fn keeps_all(&self) -> bool {
        self.width
            .as_ref()
            .is_some_and(|width| width.select == Selector::All)
    }

    /// Returns the parent task, if the node is a subtask or a relay.
    pub fn parent(&self) -> Option<TaskId> {
        match self.part.as_deref()? {
            NodePurpose::Subtask { parent, .. } | NodePurpose::Relay { parent } => Some(*parent),
            _ => None,
        }
    }

    /// Whether the node makes tool calls on behalf of an agent in a child job.
    pub fn is_relay(&self) -> bool {
        matches!(self.part.as_deref(), Some(NodePurpose::Relay { .. }))
    }

    /// Whether this is an attempt, debate statement or judge that belongs to the plan node named `owner`.
    pub fn is_member_of(&self, owner: &str) -> bool {
        self.part.is_some() && self.parent().is_none() && self.within.as_deref() == Some(owner)
    }

    /// Returns the role that judges the node's attempts or debate, if one is set.
    pub fn judge(&self) -> Option<&str> {
        let of_width = self.width.as_ref().and_then(|width| width.judge.as_deref());
        of_width.or_else(|| self.debate.as_ref()?.judge.as_deref())
    }

    /// Returns the node's role, followed by the other speakers in its debate.
    pub fn speakers(&self) -> impl Iterator<Item = &str> {
        let others = self.debate.iter().flat_map(|debate| &debate.with);
        self.role.iter().chain(others).map(String::as_str)
    }

    /// Returns all roles that the node refers to.
    pub fn roles(&self) -> impl Iterator<Item = &str> {
        self.speakers().chain(self.judge())
    }

    /// Returns the ids of the nodes whose outputs supply this `tool` node's arguments.
    pub fn takes_from(&self) -> impl Iterator<Item = &str> {
        let sources = self.take.values().map(|source| ArgumentSource::read(source));
        sources.filter_map(|source| source.of)
    }

    /// Whether the node's `instructions` are passed to an agent, in addition to the job's goal.
    pub fn reads_instructions(&self) -> bool {
        self.produces_output() && !matches!(self.kind, NodeKind::Tool | NodeKind::Ask)
    }

    /// Whether the node produces an output for its dependents.
    pub fn produces_output(&self) -> bool {
        self.has_agent() || matches!(self.kind, NodeKind::Subplan | NodeKind::Ask)
    }

    /// Whether this node's agent receives the output of its dependency `maker`. False if `maker` has no output, if this node
    /// lists it in `after`, or if `maker` is an `ask` node that this node's `when` condition tests.
    pub fn receives_output_of(&self, maker: &Self) -> bool {
        let decides =
            maker.kind == NodeKind::Ask && self.when.as_ref().is_some_and(|when| when.of == maker.id);
        maker.produces_output() && !decides && !self.after.contains(&maker.id)
    }

    /// Whether the node lists the job's documents.
    pub const fn lists_inputs(&self) -> bool {
        matches!(self.kind, NodeKind::List) && self.over.is_none() && self.items.is_empty()
    }

    /// Whether an agent runs the node's tasks. If so, each attempt counts against the budget's limit on agents.
    pub const fn has_agent(&self) -> bool {
        // A `tool` node's role is derived from its tool, and may not be set yet.
        self.role.is_some() || self.needs.is_some() || matches!(self.kind, NodeKind::Tool)
    }
}

/// The source of a `tool` node's argument, parsed from an entry of [`PlanNode::take`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ArgumentSource<'a> {
    /// The node whose output holds the argument, or `None` for the job's `params`.
    pub of: Option<&'a str>,
    /// JSON pointer to the argument; empty for the whole value.
    pub at: &'a str,
}

impl<'a> ArgumentSource<'a> {
    /// Parses `NODE#/POINTER` or `params#/POINTER`.
    pub fn read(written: &'a str) -> Self {
        let (of, at) = written.split_once('#').unwrap_or((written, ""));
        Self {
            of: (of != "params").then_some(of),
            at,
        }
    }
}

/// Deserializes a node's role. Plans from older versions use `nobody` for no role.
fn role<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<String>, D::Error> {
    let role = Option::<String>::deserialize(deserializer)?;
    Ok(role.filter(|role| role != "nobody"))
}

impl NodeKind {
    /// Returns the name used in plans and tables.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::List => "list",
            Self::Map => "map",
            Self::Reduce => "reduce",
            Self::Agent => "agent",
            Self::Check => "check",
            Self::Join => "join",
            Self::Subplan => "subplan",
            Self::Tool => "tool",
            Self::Ask => "ask",
        }
    }
}

/// One item of a list that a map fans out over.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Item")]
pub struct MapItem {
    /// Display label: a path or the inline text.
    pub label: String,
    /// For a document: its content and byte range.
    pub document: Option<DocumentSlice>,
    /// For a document: its format.
    #[serde(default)]
    pub kind: Option<DocumentKind>,
    /// The full value of an item that comes from an array in a node's output. Omitted if the label contains all of it.
    #[serde(default)]
    pub value: Option<Value>,
}

/// Maximum length of a label derived from a value, in characters.
const LABEL_CHARS_MAX: usize = 80;

/// Object fields that can supply an element's label, in order of preference.
const LABEL_FIELDS: [&str; 6] = ["name", "title", "label", "id", "path", "url"];

impl MapItem {
    /// Creates an item from inline text.
    pub fn inline(text: impl Into<String>) -> Self {
        Self {
            label: text.into(),
            document: None,
            kind: None,
            value: None,
        }
    }

    /// Creates an item from an array element, deriving its label from the value.
    pub fn of_value(value: Value) -> Self {
        let named = match &value {
            Value::String(text) => text.clone(),
            Value::Object(fields) => {
                let names = LABEL_FIELDS.iter().filter_map(|name| fields.get(*name)?.as_str());
                let name = names.map(str::trim).find(|name| !name.is_empty());
                name.map_or_else(|| value.to_string(), str::to_owned)
            }
            _ => value.to_string(),
        };
        let line = named.lines().next().unwrap_or_default().trim();
        let label: String = line.chars().take(LABEL_CHARS_MAX).collect();
        let says_all = value.is_null() || value.as_str() == Some(label.as_str());
        Self {
            value: (!says_all).then_some(value),
            ..Self::inline(label)
        }
    }

    /// Returns the name used to match this item with items of other lists: its label, truncated to `LABEL_CHARS_MAX`
    /// characters.
    pub fn name(&self) -> &str {
        let mut places = self.label.char_indices();
        let end = places
            .nth(LABEL_CHARS_MAX)
            .map_or(self.label.len(), |(end, _)| end);
        self.label[..end].trim()
    }

    /// Returns the full content of an item that is not a document: a string as is, and any other value as JSON.
    pub fn text(&self) -> Cow<'_, str> {
        match &self.value {
            None => Cow::Borrowed(&self.label),
            Some(Value::String(text)) => Cow::Borrowed(text),
            Some(value) => Cow::Owned(format!("{value:#}")),
        }
    }
}

// Former names, for backward compatibility.
#[doc(hidden)]
pub use self::{
    MapItem as Item, PlanCondition as Condition, ROUNDS_DEFAULT as ROUNDS_USUAL,
    forbid_ask_nodes as refuse_questions, omit_human_only_keys as leave_out_questions,
    omit_tool_nodes as leave_out_calls,
};

#[doc(hidden)]
impl Plan {
    pub fn finds_own_way(&self, node: &PlanNode) -> bool {
        self.reads_documents_directly(node)
    }

    pub fn before<'a>(&'a self, node: &'a PlanNode) -> Vec<&'a PlanNode> {
        self.transitive_deps(node)
    }
}

#[doc(hidden)]
impl PlanNode {
    pub const fn is_shaped(&self) -> bool {
        self.is_ensemble()
    }

    pub fn hands_on(&self) -> bool {
        self.produces_output()
    }

    pub fn is_given(&self, maker: &Self) -> bool {
        self.receives_output_of(maker)
    }
}

#[doc(hidden)]
impl MapItem {
    pub fn written(text: impl Into<String>) -> Self {
        Self::inline(text)
    }
}

#[cfg(test)]
mod tests;
