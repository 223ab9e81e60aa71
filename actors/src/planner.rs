//! Selects, generates and validates plans, which come from the bundle, the job's spec or a model.
//!
//! A plan is validated before anything is spent on it. All violations are reported at once, worded so that the author
//! can fix them: a model receives them in its next request, and a person reads them. Leaving it to the lead to find
//! errors at run time would waste the work of every node before the first error.
//!
//! A job's result is the output of the one plan node that no other depends on. If a role requires
//! verification, a `check` node verifies its work before it becomes part of the result.

use std::sync::Arc;

use anthill_bundle::roles::{Roles, is_worker_role};
use anthill_contracts::job::budget::{BudgetLimits, Dimension, Millis, Usd};
use anthill_contracts::job::bundle::RoleInput;
use anthill_contracts::job::plan::{NodeKind, Plan, PlanNode};
use anthill_contracts::job::spec::{JobSpec, Shape};
use anthill_contracts::knowledge::signal::{Polarity, Receipt, SignalBody};
use anthill_contracts::ports::model::PLAN_SHAPE_SCHEMA;
use anthill_contracts::ports::native::PromptMaterial;
use serde_json::{Map, Value, json};

use crate::answer::parse_answer;
use crate::prompts::WorkOrder;

mod estimate;
mod graph;
mod rows;
mod spec;
mod subplans;
mod validate;

pub use estimate::CostEstimator;
pub use rows::with_rows_plan;
pub use spec::{is_advised, is_worker_bundle, roles_using_models, validate_spec, with_defaults};
pub use subplans::{collapse, expand, expand_next_round, unique_name};
pub use validate::{PlanViolation, validate};

/// Maximum number of plans that a model may propose, including the first.
pub const PROPOSALS_MAX: u32 = 3;

/// Maximum size of a proposed plan.
const PLAN_BYTES_MAX: usize = 256 * 1024;

/// Returns the job's plan and its author if no model is needed to write it. Returns `None` if a model must plan, or if
/// the plan that the spec refers to is missing.
///
/// If the spec leaves the choice open, this uses the plan learned for similar jobs, falling back to the bundle's default.
pub fn predefined_plan(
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
        Shape::Auto => learned.unwrap_or_else(|| bundle.default_plan(documents)),
    };
    let plan = bundle.plans.get(name)?.clone();
    Some((plan, format!("template:{name}")))
}

/// Returns the bundle plan that a receipt recommends, or `None` if it names no known plan or cannot be parsed.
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

/// Returns the node whose output is the job's result: the only one that no other node depends on.
pub fn result_node(plan: &Plan) -> Option<&PlanNode> {
    let mut ends = graph::final_nodes(plan).into_iter();
    let end = ends.next();
    end.filter(|_| ends.next().is_none())
}

/// A planner's inputs other than the job's spec and roles.
#[derive(Debug, Clone, Copy, Default)]
pub struct PlanContext<'a> {
    /// The number of documents that the job may read.
    pub documents: usize,
    /// The reasons why earlier proposals were rejected.
    pub rejections: &'a [String],
    /// The failures of the plan being revised.
    pub failures: &'a [String],
    /// The plan being revised, if any.
    pub plan: Option<&'a Plan>,
}

/// Builds the work order for writing a plan or revising a failed one.
pub fn planner_work_order(spec: &JobSpec, roles: &Arc<Roles>, context: PlanContext<'_>) -> WorkOrder {
    let bundle = roles.bundle();
    let documents = context.documents;
    let default = bundle.plans.get(bundle.default_plan(documents));
    let example = context
        .plan
        .or(default)
        .map(|plan| json!(without_questions(plan)));
    let example = example.unwrap_or_default();
    let on_one_line = |reasons: &[String]| {
        let words = |reason: &String| reason.split_whitespace().collect::<Vec<_>>().join(" ");
        reasons.iter().map(words).collect::<Vec<String>>()
    };
    let words = json!({
        "documents": documents,
        "limits": format_limits(&spec.budget),
        "refused": on_one_line(context.rejections),
        "failed": on_one_line(context.failures),
        "example": example_text(example.clone()),
        "roles": describe_roles(roles),
        "tools": describe_tools(roles),
        "verified": role_names(roles, |role| role.verified),
    });
    let data = json!({ "kind": "plan", "example": example });
    let material = PromptMaterial {
        words: into_object(words),
        data: into_object(data),
        ..PromptMaterial::default()
    };
    WorkOrder::new(spec, roles, roles.planner(), material)
}

/// Removes the `ask` nodes from a plan, because a model may not write them.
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

/// Parses a model's answer as a plan, or returns the reasons why it is invalid. Clears settings that do not apply to a
/// node's kind.
pub fn parse_plan(reply_text: &str, roles: &Roles) -> Result<Plan, Vec<String>> {
    if reply_text.len() > PLAN_BYTES_MAX {
        let length = reply_text.len();
        return Err(vec![format!(
            "the plan has {length} bytes; at most {PLAN_BYTES_MAX} are allowed"
        )]);
    }
    let contract = roles.planner().contract(false);
    let contract = contract.ok_or_else(|| vec!["plans have no contract".to_owned()])?;
    let plan = parse_answer(reply_text, contract).map_err(|errors| {
        errors
            .into_iter()
            .map(|flaw| roles.versioned_text(flaw.detail))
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

/// Returns the kinds of plan node that a role with this input can work on.
pub fn node_kinds_for(input: RoleInput) -> &'static [NodeKind] {
    match input {
        RoleInput::None | RoleInput::Inputs => &[NodeKind::Agent],
        RoleInput::Item => &[NodeKind::Map],
        RoleInput::Outputs => &[NodeKind::Reduce, NodeKind::Agent],
    }
}

/// Describes, for the planner's prompt, the roles that a plan may use. Critics are omitted, because only checks refer
/// to them.
fn describe_roles(roles: &Roles) -> Vec<Value> {
    let listed = roles
        .bundle()
        .roles
        .iter()
        .filter(|(_, role)| is_worker_role(role));
    let told = listed.map(|(name, role)| {
        let kinds = node_kinds_for(role.input)
            .iter()
            .map(|kind| format!("`{}`", kind.as_str()));
        let kinds = kinds.collect::<Vec<_>>().join(" or ");
        json!({ "name": name, "kinds": kinds, "description": role.description })
    });
    told.collect()
}

/// Describes the tools that a plan may call, for the planner's prompt. Empty if the bundle has no tools, because the plan
/// schema for such a bundle does not allow tool calls.
fn describe_tools(roles: &Roles) -> Vec<Value> {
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

/// Returns the names of the roles that a plan may use and that satisfy `fits`, joined with "and".
fn role_names(roles: &Roles, fits: impl Fn(&anthill_contracts::job::bundle::RoleSpec) -> bool) -> String {
    let fitting = roles
        .bundle()
        .roles
        .iter()
        .filter(|(_, role)| is_worker_role(role) && fits(role));
    let names = fitting.map(|(name, _)| format!("`{name}`"));
    names.collect::<Vec<_>>().join(" and ")
}

fn into_object(value: Value) -> Map<String, Value> {
    match value {
        Value::Object(fields) => fields,
        _ => Map::new(),
    }
}

/// Formats a plan as a person would write it, omitting null, false and empty values.
fn example_text(plan: Value) -> String {
    serde_json::to_string_pretty(&prune_empty(plan)).expect("a JSON value is always JSON text")
}

fn prune_empty(value: Value) -> Value {
    match value {
        Value::Object(fields) => {
            let fields = fields.into_iter().map(|(key, field)| (key, prune_empty(field)));
            Value::Object(fields.filter(|(_, field)| !is_omittable(field)).collect())
        }
        Value::Array(items) => Value::Array(items.into_iter().map(prune_empty).collect()),
        scalar => scalar,
    }
}

fn is_omittable(value: &Value) -> bool {
    match value {
        Value::Null | Value::Bool(false) => true,
        Value::Array(items) => items.is_empty(),
        Value::Object(fields) => fields.is_empty(),
        Value::Bool(true) | Value::Number(_) | Value::String(_) => false,
    }
}

/// Formats limits as in `tokens_in 100000, usd $0.50`. Returns an empty string if nothing is limited.
pub fn format_limits(limits: &BudgetLimits) -> String {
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
