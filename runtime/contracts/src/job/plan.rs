//! A plan is data: nodes, their dependencies, and how lists fan out and come together.
//!
//! The planner proposes it, validation accepts or refuses it with reasons, the lead carries it out. Nothing is spent
//! on a plan that has not passed validation.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use schemars::JsonSchema;
use serde::ser::SerializeStruct as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::{Map, Number, Value};

use crate::id::TaskId;
use crate::job::budget::{Limits, Millis};
use crate::job::document::{DocumentKind, DocumentSlice};
use crate::job::shape::{Debate, Needs, Part, Selector, Width};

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
    /// The nodes, in the order in which they are shown.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = &PlanNode> + ExactSizeIterator {
        self.nodes.iter().map(|node| &**node)
    }

    /// The node with this name.
    pub fn node(&self, id: &str) -> Option<&PlanNode> {
        self.iter().find(|node| node.id == id)
    }

    /// Whether the agent of a node is handed nothing that others have made, and reads the documents by itself.
    pub fn finds_own_way(&self, node: &PlanNode) -> bool {
        let owner = self.subplans_around(node).next();
        let node = owner.filter(|owner| node.is_member_of(&owner.id)).unwrap_or(node);
        let condition = node.when.as_ref().map(|when| &when.of);
        let hands_on = |dep: &&String| Some(*dep) != condition && !node.after.contains(dep);
        // What a subplan is given says only when its agents begin.
        let is_agents = |dep: &String| {
            let maker = self.node(dep).filter(|maker| maker.hands_on());
            maker.is_some_and(|maker| maker.within == node.within)
        };
        node.kind == NodeKind::Agent && !node.deps.iter().filter(hands_on).any(is_agents)
    }

    /// The nodes that must end before a node begins, the nearest first.
    pub fn before<'a>(&'a self, node: &'a PlanNode) -> Vec<&'a PlanNode> {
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

    /// The subplans that a node stands in, the innermost first.
    pub fn subplans_around<'a>(&'a self, node: &'a PlanNode) -> impl Iterator<Item = &'a PlanNode> {
        let outer = |inner: &&'a PlanNode| self.node(inner.within.as_ref()?);
        std::iter::successors(outer(&node), outer)
    }

    /// Where the items of a `list` or `map` come from.
    pub fn source_of<'a>(&'a self, node: &'a PlanNode) -> ListSource<'a> {
        let Some(over) = &node.over else {
            return match node.kind {
                NodeKind::List if node.items.is_empty() => ListSource::Inputs,
                _ => ListSource::Written(&node.items),
            };
        };
        match self.node(over) {
            // A list over a list is refused; one that slipped through must not lead in a circle.
            Some(list) if list.kind == NodeKind::List && node.kind != NodeKind::List => self.source_of(list),
            _ => ListSource::Output {
                of: over,
                at: node.at.as_deref().unwrap_or_default(),
            },
        }
    }
}

/// Leaves the nodes that call tools out of the JSON Schema of a [`Plan`].
///
/// A model is shown it like this where there is no tool to call: arguments are objects of any form, and no provider
/// holds a model to a schema that allows one.
pub fn leave_out_calls(schema: &mut Value) {
    leave_out(schema, NodeKind::Tool, &["tool", "given", "take"]);
}

/// Refuses nodes that ask people in the JSON Schema of a [`Plan`]: a model asks no person by itself. That another node has no
/// choices may be said.
pub fn refuse_questions(schema: &mut Value) {
    leave_out(schema, NodeKind::Ask, &[]);
}

/// Leaves these nodes out of the schema altogether, as a model is shown it, and the keys that only people write.
pub fn leave_out_questions(schema: &mut Value) {
    leave_out(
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

/// Leaves a kind of node out of a schema, with the fields that no other kind has.
fn leave_out(schema: &mut Value, kind: NodeKind, own_fields: &[&str]) {
    match schema {
        Value::Object(fields) => {
            if let Some(properties) = fields.get_mut("properties").and_then(Value::as_object_mut) {
                properties.retain(|name, _| !own_fields.contains(&name.as_str()));
            }
            if let Some(kinds) = fields.get_mut("oneOf").and_then(Value::as_array_mut) {
                kinds.retain(|known| known["const"] != kind.as_str());
            }
            for field in fields.values_mut() {
                leave_out(field, kind, own_fields);
            }
        }
        Value::Array(items) => {
            for item in items {
                leave_out(item, kind, own_fields);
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

/// Where the items of a list come from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ListSource<'a> {
    /// The job's documents, in parts where they are long.
    Inputs,
    /// The plan itself.
    Written(&'a [String]),
    /// An array in what a node has made.
    Output {
        /// The node.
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

/// Most nodes of one plan.
pub const NODES_MAX: usize = 256;

/// Most items that one map may fan out to.
pub const ITEMS_MAX: usize = 100_000;

/// Most bytes of an answer to the question of an `ask` node.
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
    pub budget: Limits,
    /// Whether the job continues if a task of this node fails.
    #[serde(default)]
    pub optional: bool,
    /// JSON pointer to the list in the output of `over`, such as `/cities`; defaults to the whole output.
    #[serde(default)]
    pub at: Option<String>,
    /// Condition for running this node. If false, the node is skipped, as are nodes that depend only on it.
    #[serde(default)]
    pub when: Option<Condition>,
    /// For `subplan`: the bundle plan to run.
    #[serde(default)]
    pub plan: Option<String>,
    /// For `subplan`: condition on its result (omit `of`). If false, the subplan runs again with the problems as feedback.
    #[serde(default)]
    pub until: Option<Condition>,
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
    pub part: Option<Box<Part>>,
}

/// Leaves out unused trailing fields, so that a plan without them keeps its hash. The journal finds fields by position, which
/// rules out skipping each on its own.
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
        if self.is_shaped() || self.needs.is_some() || self.part.is_some() {
            fields!(after width debate needs part)
        } else if self.after.is_empty() {
            fields!()
        } else {
            fields!(after)
        }
    }
}

/// Most rounds of a subplan.
pub const ROUNDS_MAX: u32 = 8;

/// Rounds of a subplan that says nothing of them.
pub const ROUNDS_USUAL: u32 = 3;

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
pub struct Condition {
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
    /// Whether a value is this constant; `1` and `1.0` are the same number.
    fn is(&self, value: &Value) -> bool {
        match (self, value) {
            (Self::Truth(truth), Value::Bool(value)) => truth == value,
            (Self::Number(number), Value::Number(value)) => {
                number == value || number.as_f64() == value.as_f64()
            }
            (Self::Text(text), Value::String(value)) => text == value,
            _ => false,
        }
    }
}

impl Condition {
    /// Whether it holds for what the node has made.
    pub fn holds(&self, output: &Value) -> bool {
        let value = output.pointer(self.at.as_deref().unwrap_or_default());
        let number = value.and_then(Value::as_f64);
        let is = |constant: &Constant| value.is_some_and(|value| constant.is(value));
        let beyond = |limit: &Number, fits: fn(f64, f64) -> bool| {
            number
                .zip(limit.as_f64())
                .is_some_and(|(value, limit)| fits(value, limit))
        };
        self.is.as_ref().is_none_or(is)
            && !self.not.as_ref().is_some_and(is)
            && (self.above.as_ref()).is_none_or(|limit| beyond(limit, |value, limit| value > limit))
            && (self.below.as_ref()).is_none_or(|limit| beyond(limit, |value, limit| value < limit))
    }

    /// How many comparisons it makes; one is right.
    pub fn comparisons(&self) -> usize {
        usize::from(self.is.is_some())
            + usize::from(self.not.is_some())
            + usize::from(self.above.is_some())
            + usize::from(self.below.is_some())
    }
}

impl fmt::Display for Condition {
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
    /// Returns the text with which a subtask was delegated, as one short line.
    pub fn assignment(&self) -> Option<String> {
        let text = self
            .instructions
            .as_ref()?
            .strip_prefix(super::wait::SUBTASK_HEADING)?;
        Some(super::trouble::Trouble::message(text))
    }

    /// A node of this name and kind that says no more.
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
            budget: Limits::default(),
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

    /// The same node in a plan whose nodes have other names.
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

    /// Whether its result comes from attempts or a debate, and not from an agent of its own.
    pub const fn is_shaped(&self) -> bool {
        self.width.is_some() || self.debate.is_some()
    }

    /// Whether its result is the list of all distinct answers.
    pub fn keeps_all(&self) -> bool {
        self.width
            .as_ref()
            .is_some_and(|width| width.select == Selector::All)
    }

    /// Returns the task that has delegated it, if it is a subtask.
    pub fn parent(&self) -> Option<TaskId> {
        match self.part.as_deref()? {
            Part::Subtask { parent, .. } | Part::Relay { parent } => Some(*parent),
            _ => None,
        }
    }

    /// Whether it makes the calls of an agent in a child job.
    pub fn is_relay(&self) -> bool {
        matches!(self.part.as_deref(), Some(Part::Relay { .. }))
    }

    /// Whether it is an attempt, a statement or the judge of this node.
    pub fn is_member_of(&self, owner: &str) -> bool {
        self.part.is_some() && self.parent().is_none() && self.within.as_deref() == Some(owner)
    }

    /// Returns the role that judges its attempts or its debate, if it names one.
    pub fn judge(&self) -> Option<&str> {
        let of_width = self.width.as_ref().and_then(|width| width.judge.as_deref());
        of_width.or_else(|| self.debate.as_ref()?.judge.as_deref())
    }

    /// Returns its role, then the other speakers of its debate.
    pub fn speakers(&self) -> impl Iterator<Item = &str> {
        let others = self.debate.iter().flat_map(|debate| &debate.with);
        self.role.iter().chain(others).map(String::as_str)
    }

    /// Returns all roles that it names.
    pub fn roles(&self) -> impl Iterator<Item = &str> {
        self.speakers().chain(self.judge())
    }

    /// The nodes of whose output it takes arguments.
    pub fn takes_from(&self) -> impl Iterator<Item = &str> {
        let sources = self.take.values().map(|source| ArgumentSource::read(source));
        sources.filter_map(|source| source.of)
    }

    /// Whether its agent reads what is asked of it beyond the job's goal.
    pub fn reads_instructions(&self) -> bool {
        self.hands_on() && !matches!(self.kind, NodeKind::Tool | NodeKind::Ask)
    }

    /// Whether it makes something for the nodes that need it.
    pub fn hands_on(&self) -> bool {
        self.has_agent() || matches!(self.kind, NodeKind::Subplan | NodeKind::Ask)
    }

    /// Whether its agent is given what a node makes that it needs. An answer that only decides whether it begins is no
    /// work to build on.
    pub fn is_given(&self, maker: &Self) -> bool {
        let decides =
            maker.kind == NodeKind::Ask && self.when.as_ref().is_some_and(|when| when.of == maker.id);
        maker.hands_on() && !decides && !self.after.contains(&maker.id)
    }

    /// Whether it lists the job's documents.
    pub const fn lists_inputs(&self) -> bool {
        matches!(self.kind, NodeKind::List) && self.over.is_none() && self.items.is_empty()
    }

    /// Whether an agent works on its tasks, so that an attempt of one counts as an agent.
    pub const fn has_agent(&self) -> bool {
        // The role of a `tool` follows from what it calls, and may not stand there yet.
        self.role.is_some() || self.needs.is_some() || matches!(self.kind, NodeKind::Tool)
    }
}

/// Where an argument of a `tool` node is taken from, as [`PlanNode::take`] says it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ArgumentSource<'a> {
    /// The node whose output holds it; nothing where the job's `params` do.
    pub of: Option<&'a str>,
    /// JSON pointer to it; empty for all of it.
    pub at: &'a str,
}

impl<'a> ArgumentSource<'a> {
    /// Reads `NODE#/POINTER` or `params#/POINTER`.
    pub fn read(written: &'a str) -> Self {
        let (of, at) = written.split_once('#').unwrap_or((written, ""));
        Self {
            of: (of != "params").then_some(of),
            at,
        }
    }
}

/// The role of a node. Plans of older versions say `nobody` where they name none.
fn role<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<String>, D::Error> {
    let role = Option::<String>::deserialize(deserializer)?;
    Ok(role.filter(|role| role != "nobody"))
}

impl NodeKind {
    /// The word used in plans and tables.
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
pub struct Item {
    /// Display label: a path or the inline text.
    pub label: String,
    /// For a document: its content and byte range.
    pub document: Option<DocumentSlice>,
    /// For a document: its format.
    #[serde(default)]
    pub kind: Option<DocumentKind>,
    /// For an element of an array in a node's output: the element, if the label does not contain all of it.
    #[serde(default)]
    pub value: Option<Value>,
}

/// Most characters of a label that is made of a value.
const LABEL_CHARS_MAX: usize = 80;

/// Names of fields that say what an element is called, the first one first.
const NAMING_FIELDS: [&str; 6] = ["name", "title", "label", "id", "path", "url"];

impl Item {
    /// A written-out text.
    pub fn written(text: impl Into<String>) -> Self {
        Self {
            label: text.into(),
            document: None,
            kind: None,
            value: None,
        }
    }

    /// An element of an array.
    pub fn of_value(value: Value) -> Self {
        let named = match &value {
            Value::String(text) => text.clone(),
            Value::Object(fields) => {
                let names = NAMING_FIELDS
                    .iter()
                    .filter_map(|name| fields.get(*name)?.as_str());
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
            ..Self::written(label)
        }
    }

    /// What it is called among items that were listed elsewhere: the label, cut as that of an element is.
    pub fn name(&self) -> &str {
        let mut places = self.label.char_indices();
        let end = places
            .nth(LABEL_CHARS_MAX)
            .map_or(self.label.len(), |(end, _)| end);
        self.label[..end].trim()
    }

    /// All that there is to say of it, where it is no document: a text as it is, anything else as JSON.
    pub fn text(&self) -> Cow<'_, str> {
        match &self.value {
            None => Cow::Borrowed(&self.label),
            Some(Value::String(text)) => Cow::Borrowed(text),
            Some(value) => Cow::Owned(format!("{value:#}")),
        }
    }
}

#[cfg(test)]
mod tests;
