//! Validates plan nodes that have `width`, `debate` or `needs`.

use anthill_bundle::parse_file::hint;
use anthill_bundle::roles::{Roles, is_worker_role};
use anthill_contracts::job::bundle::{RoleInput, RoleRunner, RoleSpec, TEXT};
use anthill_contracts::job::plan::{NodeKind, PlanNode, ROUNDS_MAX};
use anthill_contracts::job::shape::{
    Debate, DebateForm, LAST_LINE, SPEAKERS_MAX, Selector, WIDTH_MAX, Width,
};
use anthill_contracts::job::spec::JobSpec;
use anthill_contracts::job::workspace::TOOLS;

use crate::shapes::cards::RoleCard;

/// Maximum total length of the texts in `needs`.
const NEEDS_BYTES_MAX: usize = 4096;

/// A problem and its remedy. The problem completes a sentence that starts with the node's name.
pub(super) type ShapeViolation = (String, &'static str);

/// Checks a node's `width`, `debate` and `needs`, and returns the first violation.
pub(super) fn check(node: &PlanNode, roles: &Roles, spec: &JobSpec) -> Result<(), ShapeViolation> {
    check_needs(node, roles)?;
    if !node.is_ensemble() {
        return Ok(());
    }
    require(
        node.width.is_none() || node.debate.is_none(),
        "has both `width` and `debate`",
        "keep one of them",
    )?;
    let is_single = matches!(node.kind, NodeKind::Agent | NodeKind::Reduce);
    require(
        is_single,
        "has `width` or `debate`, which only `agent` and `reduce` support",
        "remove it",
    )?;
    let own = node.role.as_ref().and_then(|name| roles.bundle().role(name));
    if let Some(width) = &node.width {
        check_width(width, own.map(|role| &**role))?;
    }
    if let Some(debate) = &node.debate {
        check_debate(debate)?;
    }
    // A missing role is reported elsewhere, or is chosen later.
    let Some(own) = own else { return Ok(()) };
    let compare = node.width.as_ref().and_then(|width| width.compare.as_ref());
    if let Some(compare) = compare.or_else(|| node.debate.as_ref()?.compare.as_ref()) {
        let fits = if own.output == TEXT {
            compare == LAST_LINE
        } else {
            let schema = roles.bundle().contracts.get(&own.output);
            let fields = schema.and_then(|schema| schema.get("properties")?.as_object());
            let first = compare.strip_prefix('/').and_then(|rest| rest.split('/').next());
            first.is_some_and(|first| {
                first.contains('~') || fields.is_none_or(|fields| fields.contains_key(first))
            })
        };
        require(
            fits,
            "has a `compare` that does not fit its output",
            "use `last_line` for text, and for JSON a pointer to a field of the contract, such as `/answer`",
        )?;
    }
    let is_collapsed = node
        .debate
        .as_ref()
        .is_some_and(|debate| debate.form == Some(DebateForm::Collapsed));
    require(
        !is_collapsed || own.run == RoleRunner::Model,
        "collapses its debate, but no model runs its role",
        "set `form = \"agents\"`",
    )?;
    node.roles()
        .try_for_each(|name| check_role(name, node, own, roles))?;
    let changing = roles
        .bundle()
        .with_delegates(node.roles())
        .into_iter()
        .find_map(|name| Some((name, side_effect_tool(name, roles, spec)?)));
    changing.map_or(Ok(()), |(role, tool)| {
        Err((
            format!("runs the role `{role}` several times, but its tool `{tool}` changes things"),
            "select first, and write in a later node",
        ))
    })
}

fn check_needs(node: &PlanNode, roles: &Roles) -> Result<(), ShapeViolation> {
    let Some(needs) = &node.needs else { return Ok(()) };
    let bytes: usize = needs
        .tags
        .iter()
        .chain(&needs.tools)
        .chain([&needs.about])
        .map(|text| text.trim().len())
        .sum();
    let has_role = matches!(node.kind, NodeKind::Agent | NodeKind::Map | NodeKind::Reduce);
    require(has_role, "has `needs`, but its kind takes no role", "remove it")?;
    require(
        (1..=NEEDS_BYTES_MAX).contains(&bytes),
        "has empty or overlong `needs`",
        "set `about`, `tags` or `tools`, in at most 4096 bytes",
    )?;
    let named = node
        .role
        .as_ref()
        .and_then(|name| Some((name, roles.bundle().role(name)?)));
    if let Some(lack) = named.and_then(|(name, role)| RoleCard::new(name, role, "").unmet_need(needs)) {
        return Err((
            format!("names a role that does not meet its `needs` ({lack})"),
            "remove `role`, or change the card",
        ));
    }
    Ok(())
}

fn require(holds: bool, problem: &str, remedy: &'static str) -> Result<(), ShapeViolation> {
    holds.then_some(()).ok_or_else(|| (problem.to_owned(), remedy))
}

fn check_width(width: &Width, role: Option<&RoleSpec>) -> Result<(), ShapeViolation> {
    require(
        (2..=WIDTH_MAX).contains(&width.n),
        &format!("has a width of {}; expected 2 to {WIDTH_MAX}", width.n),
        "change `n`",
    )?;
    let is_within =
        |number: Option<u32>, least: u32| number.is_none_or(|number| (least..=width.n).contains(&number));
    require(
        is_within(width.wave, 1),
        "has an invalid `wave`",
        "choose 1 to `n`",
    )?;
    require(
        is_within(width.agree, 2),
        "has an invalid `agree`",
        "choose 2 to `n`",
    )?;
    require(
        width.judge.is_none() || width.select == Selector::Judge,
        "has a `judge` that is never asked",
        "set `select = \"judge\"`",
    )?;
    let Some(role) = role else { return Ok(()) };
    require(
        width.select != Selector::Check || role.has_verifier(),
        "selects by `check`, but its role has none",
        "add `checks` to the role, or use another selector",
    )?;
    require(
        width.select != Selector::All || !role.verified,
        "keeps all answers of a role whose one result must be verified",
        "use another selector",
    )
}

fn check_debate(debate: &Debate) -> Result<(), ShapeViolation> {
    require(
        (1..SPEAKERS_MAX).contains(&debate.with.len()),
        "has too few or too many speakers",
        "list 1 to 7 roles in `with`",
    )?;
    require(
        (1..=ROUNDS_MAX).contains(&debate.rounds),
        "has an invalid number of rounds",
        "choose 1 to 8",
    )?;
    require(
        debate.tokens != Some(0),
        "allows its debate no tokens",
        "raise or remove `tokens`",
    )
}

/// Checks that the role of a speaker or judge is compatible with the node's main role, `own`.
fn check_role(name: &str, node: &PlanNode, own: &RoleSpec, roles: &Roles) -> Result<(), ShapeViolation> {
    let all = &roles.bundle().roles;
    let Some(role) = all.get(name).filter(|role| is_worker_role(role)) else {
        let known: Vec<&str> = all
            .iter()
            .filter(|(_, role)| is_worker_role(role))
            .map(|(name, _)| name.as_str())
            .collect();
        return Err((
            format!(
                "names the role {}, which the bundle does not have{}",
                super::quote_name(name),
                hint(name, &known)
            ),
            "name another role",
        ));
    };
    let selects = roles.selects(name) && node.speakers().all(|speaker| speaker != name);
    let problem = |what: &str| format!("names the role `{name}`, which {what}");
    require(
        role.output == own.output || selects,
        &problem(&format!("does not produce `{}`", own.output)),
        "give all speakers one `output`; a judge may also have `selection`",
    )?;
    require(
        role.input != RoleInput::Item && !role.proposes,
        &problem("works on an item or proposes changes"),
        "name another role",
    )
}

/// Returns a tool of the role that has side effects, which every attempt would repeat.
fn side_effect_tool<'a>(role: &str, roles: &'a Roles, spec: &JobSpec) -> Option<&'a str> {
    let changes = |name: &&String| match roles.bundle().tools.get(*name) {
        Some(tool) => tool.effect.writes(),
        None => spec.workspace.is_some() && TOOLS.contains(&name.as_str()),
    };
    roles
        .bundle()
        .role(role)?
        .tools
        .iter()
        .find(changes)
        .map(String::as_str)
}
