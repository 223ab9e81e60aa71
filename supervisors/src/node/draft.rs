//! Draft mode at submission: decides which jobs are drafts, and rejects bundles that cannot safely run as one.

use std::sync::Arc;

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::job::bundle::{Bundle, CheckSpec, RoleRunner};
use anthill_contracts::job::spec::JobSpec;
use anthill_contracts::job::workspace::BASH;
use anthill_contracts::ports::gateway::CALL_BUNDLE;
use anthill_contracts::ports::policy::{Policy, Rules};
use anthill_contracts::ports::program::Program;

/// Applies the operator's draft policy to a spec. Fails if the bundle's rules are invalid, or if a draft or fork could cause
/// effects outside the effect ledger. Disables knowledge for a draft, unless the draft is a fork, because a fork is shown the
/// signals in its parent's receipts.
pub(super) fn apply_policy(
    mut spec: Arc<JobSpec>,
    bundle: &Bundle,
    policy: &dyn Policy,
    is_fork: bool,
) -> Result<Arc<JobSpec>, UserError> {
    let is_draft = rules(bundle, policy)?.is_draft(&spec.tenant) || spec.draft;
    if is_draft || is_fork {
        check(
            bundle,
            if is_fork { "fork" } else { "draft" },
            spec.workspace.is_some(),
            policy,
        )?;
    }
    if is_draft {
        let draft = Arc::make_mut(&mut spec);
        draft.draft = true;
        draft.knowledge.used &= is_fork;
    }
    Ok(spec)
}

pub(super) fn rules(bundle: &Bundle, policy: &dyn Policy) -> Result<Arc<dyn Rules>, UserError> {
    policy
        .rules(bundle)
        .map_err(|problem| UserError::new(&codes::POLICY_INVALID, problem))
}

/// Fails if a draft, shadow or fork of this bundle could cause effects outside the effect ledger.
pub(super) fn check(
    bundle: &Bundle,
    kind: &str,
    has_workspace: bool,
    policy: &dyn Policy,
) -> Result<(), UserError> {
    let rules = rules(bundle, policy)?;
    let is_unsafe = |(name, program): &(&str, &Program)| {
        (program.may.network.is_open() || !program.may.write.is_empty()) && !rules.is_safe_in_draft(name)
    };
    let bash = bundle
        .bash
        .iter()
        .filter(|_| has_workspace)
        .map(|program| (BASH, program));
    if let Some((name, program)) = programs(bundle).chain(bash).find(is_unsafe) {
        let reach = if program.may.network.is_open() {
            "an open network"
        } else {
            "`may.write`"
        };
        let message = format!(
            "the job is a {kind}, but `{}/{name}` runs a program with {reach}",
            bundle.name
        );
        return Err(UserError::new(&codes::DRAFT_UNSAFE, message));
    }
    let mut workers = bundle
        .roles
        .iter()
        .filter(|(_, role)| matches!(role.run, RoleRunner::Worker(_)));
    if let Some((name, _)) =
        workers.find(|(name, _)| bundle.name != CALL_BUNDLE && !rules.is_safe_in_draft(name))
    {
        let message = format!(
            "the job is a {kind}, but `{}/{name}` runs in a worker, outside the sandbox",
            bundle.name
        );
        return Err(UserError::new(&codes::DRAFT_UNSAFE, message));
    }
    Ok(())
}

/// Returns the programs that a draft may start, each with the name of its role or tool.
fn programs(bundle: &Bundle) -> impl Iterator<Item = (&str, &Program)> {
    let of_roles = bundle.roles.iter().flat_map(|(name, role)| {
        let checks = role.checks.iter().filter_map(|check| match check {
            CheckSpec::Program(program) => Some(program),
            CheckSpec::Native(_) | CheckSpec::Opinion(_) => None,
        });
        let own = match &role.run {
            RoleRunner::Program(program) => Some(program),
            RoleRunner::Model | RoleRunner::Native(_) | RoleRunner::Tool(_) | RoleRunner::Worker(_) => None,
        };
        checks.chain(own).map(move |program| (name.as_str(), program))
    });
    let reads = bundle.tools.iter().filter(|(_, tool)| !tool.effect.writes());
    let of_tools = reads.filter_map(|(name, tool)| Some((name.as_str(), tool.run.program()?)));
    of_roles.chain(of_tools)
}
