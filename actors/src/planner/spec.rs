//! Validates a job spec before it is submitted.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::ops::RangeInclusive;
use std::sync::Arc;

use anthill_bundle::roles::{ReadyRole, Roles};
use anthill_bundle::written::hint;
use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::{ModelName, is_name};
use anthill_contracts::job::budget::Dimension;
use anthill_contracts::job::bundle::{Bundle, EVERY_TOOL, Run};
use anthill_contracts::job::choice::ADVISED;
use anthill_contracts::job::plan::{Plan, PlanNode};
use anthill_contracts::job::spec::{InputSpec, JobSpec, ReviewSpec, RoutingSpec, Shape, WorkSpec};
use anthill_contracts::ports::conversations::check_label;
use anthill_contracts::ports::gateway::CALL_BUNDLE;
use anthill_contracts::ports::model::ToolChoice;
use serde_json::Value;

use super::expand;
use super::validate::reads_documents;

/// Maximum number of inputs of a job.
const INPUTS_MAX: usize = 64;

/// Maximum number of `include` or `exclude` patterns of an input.
const PATTERNS_MAX: usize = 64;
const PATTERN_BYTES_MAX: usize = 512;

/// Maximum number of plans that an error lists.
const PLANS_LISTED_MAX: usize = 12;

/// Whether all of a bundle's roles run on SDK workers.
pub fn is_for_workers(bundle: &Bundle) -> bool {
    let mut roles = bundle.roles.values();
    bundle.name != CALL_BUNDLE
        && !bundle.roles.is_empty()
        && roles.all(|role| matches!(role.run, Run::Worker(_)))
}

/// Applies the defaults that depend on the job's bundle.
pub fn with_defaults(mut spec: Arc<JobSpec>, bundle: &Bundle) -> Arc<JobSpec> {
    if spec.work.has_open_steps() || spec.work.has_default_answer_limit() {
        Arc::make_mut(&mut spec).work.settle_steps(is_for_workers(bundle));
    }
    spec
}

/// Validates a spec. Returns the first error, with its code and the allowed values.
pub fn validate_spec(spec: &JobSpec, roles: &Roles) -> Result<(), UserError> {
    texts(spec, is_for_workers(roles.bundle()))?;
    labels(spec)?;
    budget(spec)?;
    shape(spec, roles)?;
    model(spec, roles)?;
    params(spec, roles)?;
    inputs(spec, roles)?;
    review(&spec.review)?;
    work(&spec.work)?;
    tool_choice(spec, roles)?;
    routing(spec)?;
    match (&spec.shape, &spec.plan) {
        (Shape::Plan, None) => Err(refused("shape is `plan`, but there is no `plan`")),
        (Shape::Plan, Some(_)) | (_, None) => Ok(()),
        (_, Some(_)) => Err(refused("there is a `plan`, but shape is not `plan`")),
    }
}

fn refused(message: impl Display) -> UserError {
    UserError::new(&codes::SPEC_VALUE, message)
}

fn texts(spec: &JobSpec, is_for_workers: bool) -> Result<(), UserError> {
    if !is_name(&spec.name) {
        let name: String = spec.name.chars().take(64).collect();
        return Err(refused(format!(
            "name `{name}`: use 1 to 63 characters of a-z, 0-9, - and _"
        )));
    }
    if spec.knowledge.kind.as_ref().is_some_and(|kind| !is_name(kind)) {
        return Err(refused(
            "knowledge.kind: use 1 to 63 characters of a-z, 0-9, - and _",
        ));
    }
    if spec.goal.trim().is_empty() && spec.rows.is_none() {
        return Err(refused(
            "goal is empty: describe what you want, usually as a question",
        ));
    }
    let most = if is_for_workers || spec.conversation.is_some() {
        JobSpec::MESSAGE_BYTES_MAX
    } else {
        JobSpec::GOAL_BYTES_MAX
    };
    if spec.goal.len() > most {
        let length = spec.goal.len();
        return Err(refused(format!(
            "goal has {length} bytes; at most {most} are allowed"
        )));
    }
    let is_strange = |character: char| character.is_control() && !matches!(character, '\n' | '\r' | '\t');
    if spec.goal.contains(is_strange) {
        return Err(refused("goal contains control characters"));
    }
    Ok(())
}

fn labels(spec: &JobSpec) -> Result<(), UserError> {
    // A conversation turn may gain one more label after a restore.
    if spec.labels.len() > 32 + usize::from(spec.conversation.is_some())
        || !spec.labels.keys().all(|name| is_name(name))
    {
        return Err(refused(
            "labels: use at most 32 names, each of 1 to 63 characters of a-z, 0-9, - and _",
        ));
    }
    let mut texts = spec.user.iter().chain(spec.labels.values());
    texts.try_for_each(|text| check_label("user or label", text))
}

fn budget(spec: &JobSpec) -> Result<(), UserError> {
    match Dimension::ALL
        .into_iter()
        .find(|dimension| spec.budget.get(*dimension) == Some(0))
    {
        Some(dimension) => Err(UserError::new(
            &codes::BUDGET_ZERO,
            format!("budget.{dimension} is zero"),
        )),
        None => Ok(()),
    }
}

/// Whether the advisor chooses the job's plan.
pub fn is_advised(spec: &JobSpec, bundle: &Bundle) -> bool {
    matches!(&spec.shape, Shape::Named(name) if name == ADVISED && !bundle.plans.contains_key(name))
}

/// Returns the expanded plans that the job may use, to the extent that they are known in advance.
fn plans(spec: &JobSpec, roles: &Roles) -> Vec<Plan> {
    let bundle = roles.bundle();
    let plans = &roles.bundle().plans;
    let known: Vec<&Plan> = match &spec.shape {
        Shape::Plan => spec.plan.iter().collect(),
        Shape::Named(name) if !is_advised(spec, bundle) => plans.get(name).into_iter().collect(),
        Shape::Named(_) | Shape::Auto | Shape::Model => [0, 2]
            .into_iter()
            .filter_map(|documents| plans.get(bundle.usual_plan(documents)))
            .collect(),
    };
    known.into_iter().map(|plan| expand(plan, bundle).0).collect()
}

/// Returns the roles that may call a model in this job. If a model writes the plan, all roles are considered.
pub fn asking<'a>(spec: &JobSpec, roles: &'a Roles) -> Vec<&'a Arc<ReadyRole>> {
    let bundle = roles.bundle();
    let plans: Option<Vec<Plan>> = match &spec.shape {
        Shape::Plan | Shape::Named(_) => Some(plans(spec, roles)),
        // Learned knowledge may select any of the plans.
        Shape::Auto => {
            let whole = bundle.plans.iter().filter(|(name, _)| !bundle.is_part(name));
            Some(whole.map(|(_, plan)| expand(plan, bundle).0).collect())
        }
        Shape::Model => None,
    };
    let is_at_work = |name: &String| {
        let is_its = |node: &PlanNode| bundle.with_delegates(node.roles()).contains(name.as_str());
        let has_it = |plan: &Plan| plan.iter().any(is_its);
        plans.as_ref().is_none_or(|plans| plans.iter().any(has_it))
    };
    let names = bundle.roles.keys().filter(|name| is_at_work(name));
    let asks = |role: &&Arc<ReadyRole>| {
        let is_judged = spec.review.opinion && role.spec.critic().is_some();
        let has_worker = matches!(role.spec.run, Run::Worker(_)) && spec.model != ModelName::default();
        role.is_model() || !role.spec.models.is_empty() || is_judged || has_worker
    };
    names.filter_map(|name| roles.get(name)).filter(asks).collect()
}

/// Rejects the built-in model for roles that need a language model. It would only build sentences from the question.
fn model(spec: &JobSpec, roles: &Roles) -> Result<(), UserError> {
    let plans = plans(spec, roles);
    let nodes = plans.iter().flat_map(Plan::iter);
    let named = roles.bundle().with_delegates(nodes.flat_map(PlanNode::roles));
    let mut working = named.into_iter().filter_map(|name| roles.get(name));
    let builtin = ModelName::default();
    let critics = spec.review.model.as_ref().unwrap_or(&spec.model);
    let lacks_model = |role: &&Arc<ReadyRole>| {
        let asks = role.is_model() && *spec.usual_model(Some(&role.spec)) == builtin;
        let is_judged = spec.review.opinion && role.spec.critic().is_some() && *critics == builtin;
        role.spec.compose.is_none() && (asks || is_judged)
    };
    match working.find(lacks_model) {
        Some(role) => Err(refused(format!(
            "the role `{}` requires a language model: set `model` in the job file or pass `--model`, such as `anthropic/MODEL`",
            role.name
        ))),
        None => Ok(()),
    }
}

/// Checks the job's parameters against the bundle's schema.
fn params(spec: &JobSpec, roles: &Roles) -> Result<(), UserError> {
    let Some(contract) = roles.params() else {
        return Ok(());
    };
    let schema = &contract.schema.schema;
    let params = spec.all_params();
    if params.is_empty() && is_all_optional(schema) {
        return Ok(());
    }
    let known = schema.get("properties").and_then(Value::as_object);
    if let Some(known) = known.filter(|_| schema.get("additionalProperties") == Some(&Value::Bool(false)))
        && let Some(unknown) = params.keys().find(|name| !known.contains_key(*name))
    {
        let known: Vec<&str> = known.keys().map(String::as_str).collect();
        let message = format!("unknown key `{unknown}` in `params`{}", hint(unknown, &known));
        return Err(UserError::new(&codes::SPEC_KEY, message));
    }
    match contract.violations(&params.into()).first() {
        Some(flaw) => Err(refused(format!(
            "`params` does not match the bundle's schema: {}",
            flaw.detail
        ))),
        None => Ok(()),
    }
}

/// Whether a schema only lists optional fields. An empty object then matches it, so it need not be compiled.
fn is_all_optional(schema: &Value) -> bool {
    let only_lists = |key: &String| ["type", "properties", "additionalProperties"].contains(&key.as_str());
    schema["type"] == "object" && schema.as_object().is_some_and(|keys| keys.keys().all(only_lists))
}

/// Checks that the bundle has the named plan, or a default plan if the job names none.
fn shape(spec: &JobSpec, roles: &Roles) -> Result<(), UserError> {
    let plans = &roles.bundle().plans;
    if spec.shape == Shape::Auto || is_advised(spec, roles.bundle()) {
        let usual = [0, 2].map(|documents| roles.bundle().usual_plan(documents));
        return match usual.into_iter().find(|name| !plans.contains_key(*name)) {
            Some(_) if !plans.is_empty() => {
                let names = plans.keys().take(PLANS_LISTED_MAX).map(String::as_str);
                let more = (plans.len() > PLANS_LISTED_MAX).then_some("...");
                Err(refused(format!(
                    "the bundle `{}` has no default plan: set `shape` to one of {}",
                    roles.bundle().name,
                    names.chain(more).collect::<Vec<_>>().join(", ")
                )))
            }
            Some(_) => Err(refused(format!(
                "the bundle `{}` has no default plan: add `plans/default.toml`, or set `shape`",
                roles.bundle().name
            ))),
            None => Ok(()),
        };
    }
    let Shape::Named(name) = &spec.shape else {
        return Ok(());
    };
    if plans.contains_key(name) {
        return Ok(());
    }
    let known = ["auto", ADVISED, "plan", "model"].into_iter();
    let known: Vec<&str> = known.chain(plans.keys().map(String::as_str)).collect();
    let name: String = name.chars().take(64).collect();
    let hint = hint(&name, &known);
    Err(refused(format!("`shape`: `{name}` is not allowed{hint}")))
}

fn inputs(spec: &JobSpec, roles: &Roles) -> Result<(), UserError> {
    let plans = plans(spec, roles);
    let mut nodes = plans.iter().flat_map(Plan::iter);
    let reads = nodes.any(|node| reads_documents(node, roles));
    let mut named = plans
        .iter()
        .flat_map(Plan::iter)
        .filter_map(|node| roles.get(node.role.as_ref()?));
    if let Some(role) = named.find(|role| !role.spec.columns.is_empty() && spec.rows.is_none()) {
        return Err(refused(format!(
            "the role `{}` names the column `{}`: give it a table with `--rows FILE`",
            role.name, role.spec.columns[0]
        )));
    }
    if spec.inputs.is_empty() && reads && spec.rows.is_none() {
        return Err(refused("inputs is empty: specify a directory or file to read"));
    }
    if spec.workspace.is_some() && spec.inputs.len() != 1 {
        return Err(refused(
            "a workspace needs exactly one input: the directory to copy",
        ));
    }
    if spec.inputs.len() > INPUTS_MAX {
        let count = spec.inputs.len();
        return Err(refused(format!(
            "inputs has {count} entries; at most {INPUTS_MAX} are allowed"
        )));
    }
    spec.inputs
        .iter()
        .enumerate()
        .try_for_each(|(index, input)| one_input(index, input))
}

fn one_input(index: usize, input: &InputSpec) -> Result<(), UserError> {
    if input.path.as_os_str().is_empty() {
        return Err(refused(format!("inputs[{index}].path is empty")));
    }
    for (key, patterns) in [("include", &input.include), ("exclude", &input.exclude)] {
        let is_odd = |pattern: &String| pattern.is_empty() || pattern.len() > PATTERN_BYTES_MAX;
        if patterns.len() > PATTERNS_MAX || patterns.iter().any(is_odd) {
            let bounds =
                format!("at most {PATTERNS_MAX} patterns of 1 to {PATTERN_BYTES_MAX} bytes are allowed");
            return Err(refused(format!("inputs[{index}].{key}: {bounds}")));
        }
    }
    Ok(())
}

fn review(review: &ReviewSpec) -> Result<(), UserError> {
    within("review.rounds", review.rounds, &(0..=ReviewSpec::ROUNDS_MAX))
}

fn work(work: &WorkSpec) -> Result<(), UserError> {
    within("work.workers_max", work.workers_max, &(1..=1_024))?;
    within("work.attempts_max", work.attempts_max, &(1..=16))?;
    within("work.steps_per_task_max", work.steps_per_task_max, &(1..=10_000))?;
    within(
        "work.context_tokens_max",
        work.context_tokens_max,
        &(1_000..=2_000_000),
    )?;
    within(
        "work.answer_tokens_max",
        work.answer_tokens_max,
        &(16..=WorkSpec::ANSWER_TOKENS_MAX),
    )?;
    within(
        "work.file_bytes_max",
        work.file_bytes_max,
        &(1..=4 * 1024 * 1024 * 1024),
    )?;
    within("work.priority", work.priority, &(1..=WorkSpec::PRIORITY_MAX))?;
    // Each reader holds one chunk, and accepts none larger than this.
    within("work.chunk_bytes", work.chunk_bytes, &(1_024..=256 * 1024))
}

/// Checks that some role has the tool that the job forces.
fn tool_choice(spec: &JobSpec, roles: &Roles) -> Result<(), UserError> {
    let Some(ToolChoice::Named(name)) = &spec.work.tool_choice else {
        return Ok(());
    };
    let tools = roles.bundle().roles.values().flat_map(|role| &role.tools);
    let known: BTreeSet<&str> = tools
        .map(String::as_str)
        .chain(["auto", "none", "required"])
        .collect();
    if known.contains(name.as_str()) || known.contains(EVERY_TOOL) {
        return Ok(());
    }
    let name: String = name.chars().take(64).collect();
    let hint = hint(&name, &Vec::from_iter(known));
    Err(refused(format!(
        "`work.tool_choice`: no role has a tool `{name}`{hint}"
    )))
}

fn routing(spec: &JobSpec) -> Result<(), UserError> {
    let models = &spec.routing.models;
    if models.len() > RoutingSpec::MODELS_MAX {
        let count = models.len();
        let most = RoutingSpec::MODELS_MAX;
        return Err(refused(format!(
            "routing.models has {count} entries; at most {most} are allowed"
        )));
    }
    let twice = models
        .iter()
        .enumerate()
        .find(|(place, model)| models[..*place].contains(model));
    if let Some((_, model)) = twice {
        return Err(refused(format!("routing.models lists `{model}` twice")));
    }
    if spec.routing.is_on() && !spec.knowledge.used {
        return Err(refused(
            "routing.models requires `knowledge.use = true`: models are selected by their learned results",
        ));
    }
    Ok(())
}

fn within<T: PartialOrd + Display + Copy>(
    key: &str,
    value: T,
    range: &RangeInclusive<T>,
) -> Result<(), UserError> {
    if range.contains(&value) {
        return Ok(());
    }
    Err(refused(format!(
        "{key} is {value}; expected {} to {}",
        range.start(),
        range.end()
    )))
}

#[cfg(test)]
mod tests;
