//! Generates the plan for a job that runs over a table's rows.

use std::sync::Arc;

use anthill_bundle::parse_file::hint;
use anthill_bundle::roles::is_worker_role;
use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::job::bundle::{Bundle, RoleInput, RoleRunner, fields_contract_name};
use anthill_contracts::job::plan::{NodeKind, Plan, PlanNode};
use anthill_contracts::job::rows::{ROWS_NODE, RowsSpec};
use anthill_contracts::job::spec::{JobSpec, Shape};

/// Adds the plan that `spec.rows` implies. A spec without `rows` is returned unchanged.
pub fn with_rows_plan(mut spec: Arc<JobSpec>, bundle: &Bundle) -> Result<Arc<JobSpec>, UserError> {
    let Some(rows) = &spec.rows else { return Ok(spec) };
    let refused = |message: &str| UserError::new(&codes::SPEC_VALUE, message);
    let name = select_role(rows, bundle).map_err(|message| refused(&message))?;
    let role = &bundle.roles[name];
    let plan = Plan::from_iter([PlanNode {
        role: Some(name.to_owned()),
        // An SDK worker may provide its own check.
        review: !role.checks.is_empty() || matches!(role.run, RoleRunner::Worker(_)),
        optional: true,
        ..PlanNode::new(ROWS_NODE, NodeKind::Map)
    }]);
    let has_own_plan = spec.plan.as_ref().map_or(spec.shape != Shape::Auto, |own| {
        *own != plan && rows.table.is_none()
    });
    if has_own_plan || spec.workspace.is_some() {
        return Err(refused(
            "a job with `rows` runs one role on each row: remove `shape`, `plan` and `workspace`",
        ));
    }
    if role.verbatim && role.system.contains("{{") {
        return Err(refused(RowsSpec::NEEDS_FIELDS));
    }
    if rows.sample == Some(0) {
        return Err(refused("invalid `sample`: expected at least 1"));
    }
    let planned = Arc::make_mut(&mut spec);
    planned.shape = Shape::Plan;
    planned.plan = Some(plan);
    Ok(spec)
}

fn select_role<'a>(rows: &'a RowsSpec, bundle: &'a Bundle) -> Result<&'a str, String> {
    let able = bundle.roles.iter().filter(|(_, role)| {
        is_worker_role(role) && role.compose.is_none() && !role.proposes && role.input != RoleInput::Outputs
    });
    let able: Vec<&str> = able.map(|(name, _)| name.as_str()).collect();
    let with_fields: Vec<&str> = able
        .iter()
        .copied()
        .filter(|name| bundle.roles[*name].output == fields_contract_name(name))
        .collect();
    let lead = bundle.lead().filter(|lead| {
        with_fields
            .iter()
            .all(|name| bundle.with_delegates([*lead]).contains(name))
    });
    match (rows.role.as_deref().or(lead), &with_fields[..], &able[..]) {
        (_, _, []) => Err(format!(
            "no role of the bundle `{}` can work on rows: name a role file or another bundle",
            bundle.name
        )),
        (Some(name), ..) if able.contains(&name) => Ok(name),
        (Some(name), ..) => Err(format!("no role `{name}` can work on rows{}", hint(name, &able))),
        (_, [name], _) | (_, _, [name]) => Ok(name),
        _ => Err(format!("set `rows.role` to one of {}", able.join(", "))),
    }
}
