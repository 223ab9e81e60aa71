//! Plans: from the bundle, from the spec or from a model, and what makes one acceptable.
//!
//! A plan is validated before anything is spent on it, with every reason at once, in words that its author can mend:
//! a model gets them back in the next request, a person reads them. The choice rejected was to let the lead find out
//! while it carries the plan out; then the first flaw costs the work of every node before it.
//!
//! The result of a job is the output of the one node that no other node needs. Where a role says so, its work is checked
//! by a `check` node before it leaves the job.

use std::sync::Arc;

use anthill_bundle::roles::{Roles, works};
use anthill_contracts::job::budget::{Dimension, Limits, Millis, Usd};
use anthill_contracts::job::bundle::RoleInput;
use anthill_contracts::job::plan::{NodeKind, Plan, PlanNode};
use anthill_contracts::job::spec::{JobSpec, Shape};
use anthill_contracts::knowledge::signal::{Polarity, Receipt, SignalBody};
use anthill_contracts::ports::model::PLAN_SHAPE_SCHEMA;
use anthill_contracts::ports::native::Material;
use serde_json::{Map, Value, json};

use crate::answer::parse_answer;
use crate::prompts::WorkOrder;

mod estimate;
mod graph;
mod rows;
mod spec;
mod subplans;
mod validate;

pub use estimate::Costing;
pub use rows::with_rows_plan;
pub use spec::{asking, is_advised, is_for_workers, validate_spec, with_defaults};
pub use subplans::{another_round, collapse, expand, free_name};
pub use validate::{PlanFlaw, validate};

/// How often a model may propose a plan, the first time included.
pub const PROPOSALS_MAX: u32 = 3;

/// Most bytes of a proposed plan.
const PLAN_BYTES_MAX: usize = 256 * 1024;

/// The plan that needs no model to be written, and its author; nothing where a model must plan, or where the spec
/// promises a plan and holds none. Where the spec leaves the plan open, the one is taken that was learned to suit jobs
/// like this, or else the bundle's usual one.
pub fn plan_of(
    spec: &JobSpec,
    roles: &Roles,
    documents: usize,
    learned: Option<&str>,
) -> Option<(Plan, String)> {
    let bundle = roles.bundle();
    let name = match &spec.shape {
        Shape::Plan => return spec.plan.clone().map(|plan| (plan, "spec".to_owned())),
        Shape::Model => return None,
        Shape::Named(name) => name,
        Shape::Auto => learned.unwrap_or_else(|| bundle.usual_plan(documents)),
    };
    let plan = bundle.plans.get(name)?.clone();
    Some((plan, format!("template:{name}")))
}

/// The plan that a receipt names, among those of the bundle; what cannot be understood names none.
pub fn learned_plan<'a>(receipt: &Receipt, roles: &'a Roles) -> Option<&'a str> {
    let shapes = receipt.exposures.iter().filter(|exposure| exposure.kept);
    let said = shapes
        .filter(|exposure| exposure.polarity == Polarity::Do)
        .find_map(|exposure| match &exposure.body {
            SignalBody::Action { schema, args } if schema == PLAN_SHAPE_SCHEMA => {
                let args: Value = serde_json::from_str(args).ok()?;
                args["shape"].as_str().map(str::to_owned)
            }
            SignalBody::Action { .. } | SignalBody::Text { .. } => None,
        })?;
    let bundle = roles.bundle();
    let mut known = bundle.plans.keys().map(String::as_str);
    known.find(|name| **name == said && !bundle.is_part(name))
}

/// The node whose output is the job's result: the only one that no other node needs.
pub fn result_node(plan: &Plan) -> Option<&PlanNode> {
    let mut ends = graph::ends(plan).into_iter();
    let end = ends.next();
    end.filter(|_| ends.next().is_none())
}

/// What a planner knows beside the job and the roles.
#[derive(Debug, Clone, Copy, Default)]
pub struct PlanContext<'a> {
    /// How many documents the job may read.
    pub documents: usize,
    /// Why earlier proposals were refused.
    pub refused: &'a [String],
    /// What went wrong with the plan that is to be changed.
    pub failed: &'a [String],
    /// The plan that is to be changed, if there is one.
    pub plan: Option<&'a Plan>,
}

/// The work of writing a plan, or of writing one anew that has failed.
pub fn plan_order(spec: &JobSpec, roles: &Arc<Roles>, ground: PlanContext<'_>) -> WorkOrder {
    let bundle = roles.bundle();
    let documents = ground.documents;
    let usual = bundle.plans.get(bundle.usual_plan(documents));
    let example = ground.plan.or(usual).map(|plan| json!(without_questions(plan)));
    let example = example.unwrap_or_default();
    let on_one_line = |reasons: &[String]| {
        let words = |reason: &String| reason.split_whitespace().collect::<Vec<_>>().join(" ");
        reasons.iter().map(words).collect::<Vec<String>>()
    };
    let words = json!({
        "documents": documents,
        "limits": limits_in_words(&spec.budget),
        "refused": on_one_line(ground.refused),
        "failed": on_one_line(ground.failed),
        "example": example_text(example.clone()),
        "roles": roles_in_words(roles),
        "tools": tools_in_words(roles),
        "verified": names(roles, |role| role.verified),
    });
    let data = json!({ "kind": "plan", "example": example });
    let material = Material {
        words: fields(words),
        data: fields(data),
        ..Material::default()
    };
    WorkOrder::new(spec, roles, roles.planner(), material)
}

/// The plan as a model could write it, which asks no person.
fn without_questions(plan: &Plan) -> Plan {
    let is_asked = |name: &String| plan.node(name).is_some_and(|node| node.kind == NodeKind::Ask);
    let others = plan.iter().filter(|node| node.kind != NodeKind::Ask);
    let others = others.cloned().map(|mut node| {
        node.deps.append(&mut node.after);
        node.deps.retain(|dep| !is_asked(dep));
        node.when = node.when.filter(|when| !is_asked(&when.of));
        node
    });
    others.collect()
}

/// Reads a model's answer as a plan, or says why it is none. What a node without a role cannot use is dropped.
pub fn parse_plan(reply_text: &str, roles: &Roles) -> Result<Plan, Vec<String>> {
    if reply_text.len() > PLAN_BYTES_MAX {
        let length = reply_text.len();
        return Err(vec![format!(
            "the plan has {length} bytes; at most {PLAN_BYTES_MAX} are allowed"
        )]);
    }
    let contract = roles.planner().contract(false);
    let contract = contract.ok_or_else(|| vec!["plans have no contract".to_owned()])?;
    let plan = parse_answer(reply_text, contract).map_err(|flaws| {
        flaws
            .into_iter()
            .map(|flaw| roles.worded(flaw.detail))
            .collect::<Vec<String>>()
    })?;
    let mut plan: Plan = serde_json::from_value(plan).map_err(|error| vec![error.to_string()])?;
    for node in plan.nodes.iter_mut().map(Arc::make_mut) {
        if !node.has_agent() {
            node.review = false;
        }
        if !node.has_agent() || node.kind == NodeKind::Tool {
            node.instructions = None;
        }
        node.instructions = node.instructions.take().filter(|text| !text.trim().is_empty());
        node.optional &= node.kind == NodeKind::Map;
    }
    Ok(plan)
}

/// The kinds of nodes that a role can work on.
pub fn kinds_of(input: RoleInput) -> &'static [NodeKind] {
    match input {
        RoleInput::None | RoleInput::Inputs => &[NodeKind::Agent],
        RoleInput::Item => &[NodeKind::Map],
        RoleInput::Outputs => &[NodeKind::Reduce, NodeKind::Agent],
    }
}

/// The roles that a plan may name, as a model is told of them. A critic is named by checks and by no plan.
fn roles_in_words(roles: &Roles) -> Vec<Value> {
    let listed = roles.bundle().roles.iter().filter(|(_, role)| works(role));
    let told = listed.map(|(name, role)| {
        let kinds = kinds_of(role.input)
            .iter()
            .map(|kind| format!("`{}`", kind.as_str()));
        let kinds = kinds.collect::<Vec<_>>().join(" or ");
        json!({ "name": name, "kinds": kinds, "description": role.description })
    });
    told.collect()
}

/// The tools that a plan may call, as a model is told of them. Where the bundle brings none, the form of its plan has no
/// calls, and it is told of no tool.
fn tools_in_words(roles: &Roles) -> Vec<Value> {
    let has_calls = !roles.bundle().tools.is_empty();
    let told = roles
        .callable()
        .filter(|tool| has_calls && tool.only_reads())
        .map(|tool| {
            let arguments = tool.schema.to_string();
            json!({ "name": tool.name, "description": tool.description, "arguments": arguments })
        });
    told.collect()
}

/// The names of the roles that fit.
fn names(roles: &Roles, fits: impl Fn(&anthill_contracts::job::bundle::RoleSpec) -> bool) -> String {
    let fitting = roles
        .bundle()
        .roles
        .iter()
        .filter(|(_, role)| works(role) && fits(role));
    let names = fitting.map(|(name, _)| format!("`{name}`"));
    names.collect::<Vec<_>>().join(" and ")
}

fn fields(value: Value) -> Map<String, Value> {
    match value {
        Value::Object(fields) => fields,
        _ => Map::new(),
    }
}

/// A plan as people would write it: without the keys that say nothing.
fn example_text(plan: Value) -> String {
    serde_json::to_string_pretty(&pruned(plan)).expect("a JSON value is always JSON text")
}

fn pruned(value: Value) -> Value {
    match value {
        Value::Object(fields) => {
            let fields = fields.into_iter().map(|(key, field)| (key, pruned(field)));
            Value::Object(fields.filter(|(_, field)| !says_nothing(field)).collect())
        }
        Value::Array(items) => Value::Array(items.into_iter().map(pruned).collect()),
        scalar => scalar,
    }
}

fn says_nothing(value: &Value) -> bool {
    match value {
        Value::Null | Value::Bool(false) => true,
        Value::Array(items) => items.is_empty(),
        Value::Object(fields) => fields.is_empty(),
        Value::Bool(true) | Value::Number(_) | Value::String(_) => false,
    }
}

/// `tokens_in 100000, usd $0.50`; empty without limits.
pub fn limits_in_words(limits: &Limits) -> String {
    let known = Dimension::ALL.into_iter().filter_map(|dimension| {
        let limit = limits.get(dimension)?;
        let amount = match dimension {
            Dimension::Usd => Usd(limit).to_string(),
            Dimension::Wall => Millis(limit).to_string(),
            _ => limit.to_string(),
        };
        Some(format!("{dimension} {amount}"))
    });
    known.collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests;
