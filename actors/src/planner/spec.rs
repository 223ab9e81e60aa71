//! Validates a job spec before it is submitted.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::ops::RangeInclusive;
use std::sync::Arc;

use anthill_bundle::parse_file::hint;
use anthill_bundle::roles::{ReadyRole, Roles};
use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::{ModelName, is_name};
use anthill_contracts::job::attachment::IMAGES_LABEL;
use anthill_contracts::job::budget::Dimension;
use anthill_contracts::job::bundle::{Bundle, EVERY_TOOL, RoleRunner};
use anthill_contracts::job::choice::ADVISED;
use anthill_contracts::job::coding_agent::login_variable;
use anthill_contracts::job::plan::{Plan, PlanNode};
use anthill_contracts::job::spec::{InputSpec, JobSpec, ReviewSpec, RoutingSpec, Shape, WorkSpec};
use anthill_contracts::job::web::WEB_LABEL;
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
pub fn is_worker_bundle(bundle: &Bundle) -> bool {
    let mut roles = bundle.roles.values();
    bundle.name != CALL_BUNDLE
        && !bundle.roles.is_empty()
        && roles.all(|role| matches!(role.run, RoleRunner::Worker(_)))
}

/// Applies the defaults that depend on the job's bundle.
pub fn with_defaults(mut spec: Arc<JobSpec>, bundle: &Bundle) -> Arc<JobSpec> {
    if spec.work.is_step_limit_unset() || spec.work.has_default_answer_limit() {
        Arc::make_mut(&mut spec).work.resolve_defaults(
            is_worker_bundle(bundle) || bundle.roles.keys().any(|role| bundle.is_coding_agent(role)),
        );
    }
    spec
}

/// Validates a spec. Returns the first error, with its code and the allowed values.
pub fn validate_spec(spec: &JobSpec, roles: &Roles) -> Result<(), UserError> {
    validate_texts(spec, is_worker_bundle(roles.bundle()))?;
    validate_labels(spec)?;
    validate_budget(spec)?;
    validate_shape(spec, roles)?;
    validate_model(spec, roles)?;
    validate_params(spec, roles)?;
    validate_inputs(spec, roles)?;
    validate_review(&spec.review)?;
    validate_work(&spec.work)?;
    validate_tool_choice(spec, roles)?;
    validate_routing(spec)?;
    match (&spec.shape, &spec.plan) {
        (Shape::Plan, None) => Err(invalid_value("shape is `plan`, but there is no `plan`")),
        (Shape::Plan, Some(_)) | (_, None) => Ok(()),
        (_, Some(_)) => Err(invalid_value("there is a `plan`, but shape is not `plan`")),
    }
}

fn invalid_value(message: impl Display) -> UserError {
    UserError::new(&codes::SPEC_VALUE, message)
}

fn validate_texts(spec: &JobSpec, is_for_workers: bool) -> Result<(), UserError> {
    if !is_name(&spec.name) {
        let name: String = spec.name.chars().take(64).collect();
        return Err(invalid_value(format!(
            "name `{name}`: use 1 to 63 characters of a-z, 0-9, - and _"
        )));
    }
    if spec.knowledge.kind.as_ref().is_some_and(|kind| !is_name(kind)) {
        return Err(invalid_value(
            "knowledge.kind: use 1 to 63 characters of a-z, 0-9, - and _",
        ));
    }
    if spec.goal.trim().is_empty() && spec.rows.is_none() {
        return Err(invalid_value(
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
        return Err(invalid_value(format!(
            "goal has {length} bytes; at most {most} are allowed"
        )));
    }
    let is_strange = |character: char| character.is_control() && !matches!(character, '\n' | '\r' | '\t');
    if spec.goal.contains(is_strange) {
        return Err(invalid_value("goal contains control characters"));
    }
    Ok(())
}

fn validate_labels(spec: &JobSpec) -> Result<(), UserError> {
    // A conversation turn may gain one more label after a restore.
    if spec.labels.len() > 32 + usize::from(spec.conversation.is_some())
        || !spec.labels.keys().all(|name| is_name(name))
    {
        return Err(invalid_value(
            "labels: use at most 32 names, each of 1 to 63 characters of a-z, 0-9, - and _",
        ));
    }
    let is_invalid = |name: &&str| {
        spec.labels
            .get(*name)
            .is_some_and(|value| !["true", "false"].contains(&&**value))
    };
    if let Some(name) = [IMAGES_LABEL, WEB_LABEL].into_iter().find(is_invalid) {
        return Err(invalid_value(format!(
            "invalid label `{name}`: expected `true` or `false`"
        )));
    }
    let mut texts = spec.user.iter().chain(spec.labels.values());
    texts.try_for_each(|text| check_label("user or label", text))
}

fn validate_budget(spec: &JobSpec) -> Result<(), UserError> {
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
fn candidate_plans(spec: &JobSpec, roles: &Roles) -> Vec<Plan> {
    let bundle = roles.bundle();
    let plans = &roles.bundle().plans;
    let known: Vec<&Plan> = match &spec.shape {
        Shape::Plan => spec.plan.iter().collect(),
        Shape::Named(name) if !is_advised(spec, bundle) => plans.get(name).into_iter().collect(),
        Shape::Named(_) | Shape::Auto | Shape::Model => [0, 2]
            .into_iter()
            .filter_map(|documents| plans.get(bundle.default_plan(documents)))
            .collect(),
    };
    known.into_iter().map(|plan| expand(plan, bundle).0).collect()
}

/// Returns the roles that may call a model in this job. If a model writes the plan, all roles are considered.
pub fn roles_using_models<'a>(spec: &JobSpec, roles: &'a Roles) -> Vec<&'a Arc<ReadyRole>> {
    let bundle = roles.bundle();
    let plans: Option<Vec<Plan>> = match &spec.shape {
        Shape::Plan | Shape::Named(_) => Some(candidate_plans(spec, roles)),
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
        let has_worker = matches!(role.spec.run, RoleRunner::Worker(_)) && spec.model != ModelName::default();
        role.is_model()
            || bundle.is_coding_agent(&role.name)
            || !role.spec.models.is_empty()
            || is_judged
            || has_worker
    };
    names.filter_map(|name| roles.get(name)).filter(asks).collect()
}

/// Rejects the built-in model for roles that need a language model, because it only builds sentences from the question.
fn validate_model(spec: &JobSpec, roles: &Roles) -> Result<(), UserError> {
    let plans = candidate_plans(spec, roles);
    let nodes = plans.iter().flat_map(Plan::iter);
    let named = roles.bundle().with_delegates(nodes.flat_map(PlanNode::roles));
    let mut working = named.into_iter().filter_map(|name| roles.get(name));
    let builtin = ModelName::default();
    let critics = spec.review.model.as_ref().unwrap_or(&spec.model);
    let lacks_model = |role: &&Arc<ReadyRole>| {
        let is_agent = matches!(&role.spec.run, RoleRunner::Program(program)
            if roles.bundle().is_coding_agent(&role.name) && login_variable(program).is_none());
        let asks = (role.is_model() || is_agent) && *spec.default_model(Some(&role.spec)) == builtin;
        let is_judged = spec.review.opinion && role.spec.critic().is_some() && *critics == builtin;
        role.spec.compose.is_none() && (asks || is_judged)
    };
    match working.find(lacks_model) {
        Some(role) => Err(invalid_value(format!(
            "the role `{}` requires a language model: set `model` in the job file or pass `--model`, such as `anthropic/MODEL`",
            role.name
        ))),
        None => Ok(()),
    }
}

/// Checks the job's parameters against the bundle's schema.
fn validate_params(spec: &JobSpec, roles: &Roles) -> Result<(), UserError> {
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
        Some(error) => Err(invalid_value(format!(
            "`params` does not match the bundle's schema: {}",
            error.detail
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
fn validate_shape(spec: &JobSpec, roles: &Roles) -> Result<(), UserError> {
    let plans = &roles.bundle().plans;
    if spec.shape == Shape::Auto || is_advised(spec, roles.bundle()) {
        let default = [0, 2].map(|documents| roles.bundle().default_plan(documents));
        return match default.into_iter().find(|name| !plans.contains_key(*name)) {
            Some(_) if !plans.is_empty() => {
                let names = plans.keys().take(PLANS_LISTED_MAX).map(String::as_str);
                let more = (plans.len() > PLANS_LISTED_MAX).then_some("...");
                Err(invalid_value(format!(
                    "the bundle `{}` has no default plan: set `shape` to one of {}",
                    roles.bundle().name,
                    names.chain(more).collect::<Vec<_>>().join(", ")
                )))
            }
            Some(_) => Err(invalid_value(format!(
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
    Err(invalid_value(format!("`shape`: `{name}` is not allowed{hint}")))
}

fn validate_inputs(spec: &JobSpec, roles: &Roles) -> Result<(), UserError> {
    let plans = candidate_plans(spec, roles);
    let mut nodes = plans.iter().flat_map(Plan::iter);
    let reads = nodes.any(|node| reads_documents(node, roles));
    let mut named = plans
        .iter()
        .flat_map(Plan::iter)
        .filter_map(|node| roles.get(node.role.as_ref()?));
    if let Some(role) = named.find(|role| !role.spec.columns.is_empty() && spec.rows.is_none()) {
        return Err(invalid_value(format!(
            "the role `{}` names the column `{}`: give it a table with `--rows FILE`",
            role.name, role.spec.columns[0]
        )));
    }
    let mut used = plans
        .iter()
        .flat_map(Plan::iter)
        .filter_map(|node| roles.get(node.role.as_ref()?));
    if let Some(role) = used.find(|role| spec.uses_images() && role.spec.compose.is_some()) {
        return Err(invalid_value(format!(
            "the role `{}` works only on text, so this job cannot use images: run an agent file with `read_file` instead",
            role.name
        )));
    }
    if spec.inputs.is_empty() && reads && spec.rows.is_none() {
        return Err(invalid_value(
            "inputs is empty: specify a directory or file to read",
        ));
    }
    if spec.workspace.is_some() && spec.inputs.len() != 1 {
        return Err(invalid_value(
            "a workspace needs exactly one input: the directory to copy",
        ));
    }
    if spec.inputs.len() > INPUTS_MAX {
        let count = spec.inputs.len();
        return Err(invalid_value(format!(
            "inputs has {count} entries; at most {INPUTS_MAX} are allowed"
        )));
    }
    spec.inputs
        .iter()
        .enumerate()
        .try_for_each(|(index, input)| validate_input(index, input))
}

fn validate_input(index: usize, input: &InputSpec) -> Result<(), UserError> {
    if input.path.as_os_str().is_empty() {
        return Err(invalid_value(format!("inputs[{index}].path is empty")));
    }
    for (key, patterns) in [("include", &input.include), ("exclude", &input.exclude)] {
        let is_odd = |pattern: &String| pattern.is_empty() || pattern.len() > PATTERN_BYTES_MAX;
        if patterns.len() > PATTERNS_MAX || patterns.iter().any(is_odd) {
            let bounds =
                format!("at most {PATTERNS_MAX} patterns of 1 to {PATTERN_BYTES_MAX} bytes are allowed");
            return Err(invalid_value(format!("inputs[{index}].{key}: {bounds}")));
        }
    }
    Ok(())
}

fn validate_review(review: &ReviewSpec) -> Result<(), UserError> {
    check_range("review.rounds", review.rounds, &(0..=ReviewSpec::ROUNDS_MAX))
}

fn validate_work(work: &WorkSpec) -> Result<(), UserError> {
    check_range("work.workers_max", work.workers_max, &(1..=1_024))?;
    check_range("work.attempts_max", work.attempts_max, &(1..=16))?;
    check_range("work.steps_per_task_max", work.steps_per_task_max, &(1..=10_000))?;
    check_range(
        "work.context_tokens_max",
        work.context_tokens_max,
        &(1_000..=2_000_000),
    )?;
    check_range(
        "work.answer_tokens_max",
        work.answer_tokens_max,
        &(16..=WorkSpec::ANSWER_TOKENS_MAX),
    )?;
    check_range(
        "work.file_bytes_max",
        work.file_bytes_max,
        &(1..=4 * 1024 * 1024 * 1024),
    )?;
    check_range("work.priority", work.priority, &(1..=WorkSpec::PRIORITY_MAX))?;
    // Each reader holds one chunk, and accepts none larger than this.
    check_range("work.chunk_bytes", work.chunk_bytes, &(1_024..=256 * 1024))
}

/// Checks that some role has the tool that the job forces.
fn validate_tool_choice(spec: &JobSpec, roles: &Roles) -> Result<(), UserError> {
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
    Err(invalid_value(format!(
        "`work.tool_choice`: no role has a tool `{name}`{hint}"
    )))
}

fn validate_routing(spec: &JobSpec) -> Result<(), UserError> {
    let models = &spec.routing.models;
    if models.len() > RoutingSpec::MODELS_MAX {
        let count = models.len();
        let most = RoutingSpec::MODELS_MAX;
        return Err(invalid_value(format!(
            "routing.models has {count} entries; at most {most} are allowed"
        )));
    }
    let twice = models
        .iter()
        .enumerate()
        .find(|(place, model)| models[..*place].contains(model));
    if let Some((_, model)) = twice {
        return Err(invalid_value(format!("routing.models lists `{model}` twice")));
    }
    if spec.routing.is_on() && !spec.knowledge.used {
        return Err(invalid_value(
            "routing.models requires `knowledge.use = true`: models are selected by their learned results",
        ));
    }
    Ok(())
}

fn check_range<T: PartialOrd + Display + Copy>(
    key: &str,
    value: T,
    range: &RangeInclusive<T>,
) -> Result<(), UserError> {
    if range.contains(&value) {
        return Ok(());
    }
    Err(invalid_value(format!(
        "{key} is {value}; expected {} to {}",
        range.start(),
        range.end()
    )))
}

#[cfg(test)]
mod tests;
