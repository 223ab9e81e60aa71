//! Draft mode at submission: which jobs are drafts, and which bundles cannot run as one.

use std::sync::Arc;

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::job::bundle::{Bundle, CheckSpec, Run};
use anthill_contracts::job::spec::JobSpec;
use anthill_contracts::job::workspace::BASH;
use anthill_contracts::ports::gateway::CALL_BUNDLE;
use anthill_contracts::ports::policy::Policy;
use anthill_contracts::ports::program::Program;

/// Returns the job as it runs under the operator's policy. Fails if the bundle's rules are invalid, or if a draft could act
/// outside the ledger.
pub(super) fn apply(
    mut spec: Arc<JobSpec>,
    bundle: &Bundle,
    policy: &dyn Policy,
) -> Result<Arc<JobSpec>, UserError> {
    let rules = policy
        .rules(bundle)
        .map_err(|problem| UserError::new(&codes::POLICY_INVALID, problem))?;
    if !spec.draft && !rules.is_draft(&spec.tenant) {
        return Ok(spec);
    }
    let is_unsafe = |(name, program): &(&str, &Program)| {
        (program.may.network.is_open() || !program.may.write.is_empty()) && !rules.is_safe_in_draft(name)
    };
    let bash = bundle
        .bash
        .iter()
        .filter(|_| spec.workspace.is_some())
        .map(|program| (BASH, program));
    if let Some((name, program)) = programs(bundle).chain(bash).find(is_unsafe) {
        let reach = if program.may.network.is_open() {
            "an open network"
        } else {
            "`may.write`"
        };
        let message = format!(
            "the job is a draft, but `{}/{name}` runs a program with {reach}",
            bundle.name
        );
        return Err(UserError::new(&codes::DRAFT_UNSAFE, message));
    }
    let mut workers = bundle
        .roles
        .iter()
        .filter(|(_, role)| matches!(role.run, Run::Worker(_)));
    if let Some((name, _)) =
        workers.find(|(name, _)| bundle.name != CALL_BUNDLE && !rules.is_safe_in_draft(name))
    {
        let message = format!(
            "the job is a draft, but `{}/{name}` runs in a worker, outside the sandbox",
            bundle.name
        );
        return Err(UserError::new(&codes::DRAFT_UNSAFE, message));
    }
    let draft = Arc::make_mut(&mut spec);
    (draft.draft, draft.knowledge.used) = (true, false);
    Ok(spec)
}

/// Returns the programs that a draft may start, each with the name of its role or tool.
fn programs(bundle: &Bundle) -> impl Iterator<Item = (&str, &Program)> {
    let of_roles = bundle.roles.iter().flat_map(|(name, role)| {
        let checks = role.checks.iter().filter_map(|check| match check {
            CheckSpec::Program(program) => Some(program),
            CheckSpec::Native(_) | CheckSpec::Opinion(_) => None,
        });
        let own = match &role.run {
            Run::Program(program) => Some(program),
            Run::Model | Run::Native(_) | Run::Tool(_) | Run::Worker(_) => None,
        };
        checks.chain(own).map(move |program| (name.as_str(), program))
    });
    let reads = bundle.tools.iter().filter(|(_, tool)| !tool.effect.writes());
    let of_tools = reads.filter_map(|(name, tool)| Some((name.as_str(), tool.run.program()?)));
    of_roles.chain(of_tools)
}
