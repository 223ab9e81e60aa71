//! `anthill run` and the commands that act on an existing job: resume, invalidate, answer, top up, cancel, compensate,
//! fork and watch.

use std::collections::BTreeSet;

use anthill_actors::planner;
use anthill_bundle::roles::is_worker_role;
use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::{JobId, ModelName};
use anthill_contracts::job::bundle::{BundleRef, EVERY_TOOL, RoleInput, RoleRunner, RoleSpec};
use anthill_contracts::job::provenance::ForkRequest;
use anthill_contracts::job::spec::JobSpec;
use anthill_contracts::job::table::TableFormat;
use anthill_contracts::job::workspace::WorkspaceSpec;
use anthill_contracts::ports::model::Models as _;
use anthill_contracts::ports::services::{InvalidWork, Resumption};
use serde_json::json;

use crate::commands::{ForkArguments, GlobalOptions, JobArguments, RunArguments, RunOptions, prefix, why};
use crate::config::Config;
use crate::connect::JobBackend;
use crate::console::{CommandFailure, Console};
use crate::context::CommandContext;
use crate::job_file::{self, BudgetFlag, JobFlags};
use crate::session::{Continuation, JobSession, job_ended_error, watching};
use crate::view::Audience;
use crate::{blocking, boot, bundles, config, connect, notices};

/// Runs one job. An invalid job is reported before the data directory is touched.
pub(super) fn run(
    common: &GlobalOptions,
    arguments: RunArguments,
    teaches: bool,
    console: &mut Console,
) -> Result<u8, CommandFailure> {
    let RunArguments {
        job:
            JobArguments {
                job,
                inputs,
                goal,
                model,
                rows,
            },
        user,
        labels,
        draft,
        workspace,
        apply,
        ending,
    } = arguments;
    let has_question_of_file = goal.is_none() && !inputs.is_empty();
    let asks_for_metrics = ending.metrics_addr.is_some();
    let setting = common.load_settings(ending.metrics_addr)?;
    let flags = JobFlags {
        inputs,
        goal,
        model,
        budget: ending.budget,
        rows,
        workspace: (workspace || apply).then(|| WorkspaceSpec {
            apply,
            ..WorkspaceSpec::default()
        }),
    };
    connect::fetch_missing_bundle(&setting, job.as_deref())?;
    let mut spec = job_file::load_or_build(job.as_deref(), flags)?;
    spec.trace = config::traceparent();
    spec.draft |= draft;
    spec.user = user.or(spec.user);
    spec.labels.extend(unique_labels(labels)?);
    super::switches::add_table_images(&mut spec, connect::is_remote(&setting))?;
    if spec.rows.is_some() && ending.out.as_ref().and_then(TableFormat::of).is_some() {
        return Err(UserError::new(
            &codes::USAGE,
            "`--out` names a directory: choose the kind of file with `--format`",
        )
        .into());
    }
    if teaches && (spec.rows.as_ref().is_none_or(|rows| rows.expected.is_none()) || !spec.knowledge.used) {
        let message = "`--teach` needs `--rows FILE` and `--expected COLUMN`, in a job that uses knowledge";
        return Err(UserError::new(&codes::USAGE, message).into());
    }
    if !common.quiet {
        warn_about_agents(&spec);
        warn_about_monorepo(&spec);
    }
    warn_about_policy(&setting, &spec);
    let audience = Audience::of(console, common.quiet);
    blocking::block_on_all_cores(async {
        let check = || check_models(&setting.config, &spec).map(|()| setting.config.clone());
        let mut session = JobSession::open(&setting, audience, console, check).await?;
        if asks_for_metrics {
            session.print_metrics_notice();
        }
        session.is_strict = ending.strict;
        session.teaches = teaches;
        if has_question_of_file {
            session.hint("using the goal from the job file; override it with `--goal TEXT`");
        }
        Box::pin(session.run(spec, ending.out)).await
    })
}

fn unique_labels(
    labels: Vec<(String, String)>,
) -> Result<std::collections::BTreeMap<String, String>, UserError> {
    let mut distinct = std::collections::BTreeMap::new();
    for (name, value) in labels {
        if distinct.insert(name.clone(), value).is_some() {
            let message = format!("the label `{name}` is given twice: a name has one value");
            return Err(UserError::new(&codes::USAGE, message));
        }
    }
    Ok(distinct)
}

/// Parses `NAME=VALUE`.
pub(super) fn parse_label(text: &str) -> Result<(String, String), &'static str> {
    let (name, value) = text.split_once('=').ok_or("expected `NAME=VALUE`")?;
    Ok((name.to_owned(), value.to_owned()))
}

/// Maximum number of warnings about agent files that a run prints.
const WARNINGS_MAX: usize = 20;

/// Warns about mismatches between a job and its roles, and about unsupported features in its agent files.
pub(super) fn warn_about_agents(spec: &JobSpec) {
    let Ok(roles) = bundles::roles_for_job(spec) else {
        return;
    };
    super::switches::warn_about_switches(spec, &roles);
    let asking = planner::roles_using_models(spec, &roles);
    let edits = |role| roles.bundle().needs_workspace(role);
    let mut editors = asking.iter().filter(|role| edits(&role.spec));
    match (&spec.workspace, editors.next()) {
        (None, Some(role)) if roles.bundle().is_coding_agent(&role.name) => notices::notice(&format!(
            "warning: without a workspace, `{}` works in an empty directory and its files are discarded",
            role.name
        )),
        (None, Some(role)) => notices::notice(&format!(
            "warning: `{}`{} can edit files and run commands only with `--workspace`",
            role.name,
            match editors.count() {
                0 => String::new(),
                others => format!(
                    " and {}",
                    crate::display::count_with_noun(others as u64, "other role")
                ),
            }
        )),
        (Some(_), _)
            if !roles
                .bundle()
                .roles
                .values()
                .any(|role| edits(role) || matches!(role.run, RoleRunner::Program(_))) =>
        {
            notices::notice(
                "warning: no role can edit the workspace; give one `Edit`, `Write` or `Bash` in `tools`",
            );
        }
        (Some(workspace), _) if workspace.hidden && workspace.ignored.is_none() => notices::notice(
            "commands can read files that git ignores, except credentials such as `.env`; `workspace = { ignored = false }` in a job file hides them",
        ),
        _ => {}
    }
    // Images are attached for a role that cannot open them.
    if !spec.inputs.is_empty()
        && !spec.uses_images()
        && !asking.is_empty()
        && !roles.bundle().roles.values().any(|role| may_read_input(role))
    {
        notices::notice(
            "warning: no role can read the input; give one `search` and `read_file` in `tools`, or `input: item`",
        );
    }
    if let Some(BundleRef::Folder(path)) = &spec.bundle {
        let warnings = [
            bundles::agent_warnings(path, &asking),
            bundles::plan_warnings(path, roles.bundle()),
        ];
        let mut seen = BTreeSet::new();
        let mut warnings = warnings.concat();
        warnings.retain(|warning| seen.insert(warning.to_string()));
        for warning in warnings.iter().take(WARNINGS_MAX) {
            notices::notice(&format!("warning: {warning}"));
        }
        if warnings.len() > WARNINGS_MAX {
            let more = warnings.len() - WARNINGS_MAX;
            notices::notice(&format!(
                "warning: and {more} more; `anthill bundle check` lists them"
            ));
        }
    }
}

fn may_read_input(role: &RoleSpec) -> bool {
    let readers = [
        EVERY_TOOL,
        "search",
        "read_file",
        "grep",
        "glob",
        "list_files",
        "bash",
    ];
    is_worker_role(role)
        && (role.run != RoleRunner::Model
            || matches!(role.input, RoleInput::Item | RoleInput::Inputs)
            || role.tools.iter().any(|tool| readers.contains(&tool.as_str())))
}

/// Warns if the input of a workspace is one package of a larger project.
fn warn_about_monorepo(spec: &JobSpec) {
    let input = spec
        .inputs
        .first()
        .filter(|_| spec.workspace.is_some())
        .and_then(|input| input.path.canonicalize().ok());
    let root = input
        .iter()
        .flat_map(|input| input.ancestors())
        .find(|root| root.join(".git").exists());
    let manifests = ["Cargo.toml", "package.json", "pom.xml", "pyproject.toml"];
    let is_shared = |root: &&std::path::Path| {
        input.as_ref().is_some_and(|input| {
            input != root
                && manifests
                    .iter()
                    .any(|name| [root, &**input].iter().all(|place| place.join(name).exists()))
        })
    };
    if let Some(root) = root.filter(is_shared) {
        notices::notice(&format!(
            "warning: commands cannot see the rest of `{}`; if the build needs it, use that as the input",
            root.display()
        ));
    }
}

/// Warns about policy rules that name a tool which the bundle lacks. If the policy comes from the configuration instead
/// of `--policy`, only likely typos are reported, because that policy also applies to other bundles.
fn warn_about_policy(setting: &CommandContext, spec: &JobSpec) {
    if setting.config.policy.file.is_none() {
        return;
    }
    let (Ok(roles), Ok(policy)) = (bundles::roles_for_job(spec), boot::policy(&setting.config)) else {
        return;
    };
    for name in anthill_host::policy::unknown_tool_names(&policy.settings().file, &roles) {
        let meant =
            anthill_bundle::parse_file::nearest(name, roles.bundle().tools.keys().map(String::as_str));
        if setting.has_policy_flag || meant.is_some() {
            notices::notice(&format!(
                "warning: the policy names the tool `{name}`, which this bundle does not have"
            ));
        }
    }
}

/// Rejects a job whose models are unknown or have no key.
fn check_models(config: &Config, spec: &JobSpec) -> Result<(), UserError> {
    let models = boot::models(config, boot::clock())?;
    let roles = bundles::roles_for_job(spec)?;
    let asking = planner::roles_using_models(spec, &roles);
    for model in spec.models(asking.iter().map(|role| &role.spec)) {
        models.provider(model)?;
    }
    Ok(())
}

/// Resumes a job. `wrong` optionally names a task or artifact to invalidate, and the reason. That work is
/// redone, along with everything that depends on it.
pub(super) fn resume(
    common: &GlobalOptions,
    job: &str,
    wrong: Option<(&str, String)>,
    model: Option<ModelName>,
    ending: RunOptions,
    console: &mut Console,
) -> Result<u8, CommandFailure> {
    let asks_for_metrics = ending.metrics_addr.is_some();
    let setting = common.load_settings(ending.metrics_addr)?;
    let budget = job_file::raised_limits(&ending.budget)?;
    let audience = Audience::of(console, common.quiet);
    blocking::block_on_all_cores(async {
        // Resolve the ID first, so that a wrong one does not create a data directory.
        let jobs = connect::job_reads(&setting).await?;
        let job_id = prefix::resolve_job(&*jobs, job).await?;
        let invalid = match wrong {
            Some((work, because)) => Some(InvalidWork {
                task_id: prefix::resolve_work(&*jobs, job_id, work).await?,
                because,
            }),
            None => None,
        };
        drop(jobs);
        let mut session =
            JobSession::open(&setting, audience, console, || setting.config_for_job(job_id)).await?;
        session.is_strict = ending.strict;
        if asks_for_metrics {
            session.print_metrics_notice();
        }
        let how = Continuation::Resume(Resumption {
            budget,
            invalid,
            model,
        });
        Box::pin(session.resume(job_id, how, ending.out)).await
    })
}

/// Forks a job, follows the fork, and prints how it differs.
pub(super) fn fork(
    common: &GlobalOptions,
    arguments: ForkArguments,
    console: &mut Console,
) -> Result<u8, CommandFailure> {
    let setting = common.load_settings(None)?;
    let audience = Audience::of(console, common.quiet);
    blocking::block_on_all_cores(async {
        let jobs = connect::job_reads(&setting).await?;
        let parent = prefix::resolve_job(&*jobs, &arguments.job).await?;
        let at = match &arguments.at {
            Some(task) => Some(prefix::resolve_task(&jobs.tasks(parent).await?, task)?.task_id),
            None => None,
        };
        drop(jobs);
        // As in `bundle show`, an explicit `--server` makes the argument a bundle name rather than a directory. A
        // remote daemon accepts only names.
        let local = |name: &String| {
            std::fs::canonicalize(name)
                .ok()
                .filter(|_| !common.asks_server && !connect::is_remote(&setting))
                .map(|path| path.display().to_string())
        };
        let bundle = arguments.bundle.map(|name| local(&name).unwrap_or(name));
        let request = ForkRequest {
            at,
            bundle,
            model: arguments.model,
            live: arguments.live,
        };
        let session = JobSession::open(&setting, audience, &mut *console, || {
            setting.config_for_job(parent)
        })
        .await?;
        let mut comparison = None;
        let exit = Box::pin(session.fork(parent, request, arguments.out, &mut comparison)).await;
        match comparison {
            Some(comparison) if console.is_json() => console.object(&json!({ "comparison": comparison }))?,
            Some(comparison) => drop(
                console
                    .line("")
                    .and_then(|()| why::print_differences(&comparison, console))?,
            ),
            None => {}
        }
        exit
    })
}

/// Submits the answer to a task's question.
pub(super) fn answer(
    common: &GlobalOptions,
    job: &str,
    task: &str,
    text: String,
    console: &mut Console,
) -> Result<u8, CommandFailure> {
    let setting = common.load_settings(None)?;
    let audience = Audience::of(console, common.quiet);
    blocking::block_on_all_cores(async {
        let jobs = connect::job_reads(&setting).await?;
        let job_id = prefix::resolve_job(&*jobs, job).await?;
        let task_id = prefix::resolve_task(&jobs.tasks(job_id).await?, task)?.task_id;
        drop(jobs);
        let Some(place) = JobBackend::with_daemon(&setting).await? else {
            let how = Continuation::Answer(task_id, text);
            return resume_locally(&setting, job_id, how, audience, console).await;
        };
        setting.reject_policy_flag()?;
        place.control.answer(job_id, task_id, text).await?;
        // The job may already have finished, because a repeated answer is accepted even then.
        let status = place.jobs.show(job_id).await?.row.status;
        let stands = if status.is_terminal() {
            "has finished"
        } else {
            "continues"
        };
        if console.is_json() {
            console.document(&json!({ "job_id": job_id, "task_id": task_id }))?;
        } else {
            console.line(format!("{task_id} is answered, and {job_id} {stands}"))?;
        }
        Ok(0)
    })
}

/// Raises a job's budget limits.
pub(super) fn top_up(
    common: &GlobalOptions,
    job: &str,
    budget: &[BudgetFlag],
    console: &mut Console,
) -> Result<u8, CommandFailure> {
    let setting = common.load_settings(None)?;
    let budget = job_file::raised_limits(budget)?;
    let audience = Audience::of(console, common.quiet);
    blocking::block_on_all_cores(async {
        let job_id = prefix::resolve_job(&*connect::job_reads(&setting).await?, job).await?;
        let Some(place) = JobBackend::with_daemon(&setting).await? else {
            let how = Continuation::Resume(Resumption {
                budget,
                ..Resumption::default()
            });
            return resume_locally(&setting, job_id, how, audience, console).await;
        };
        setting.reject_policy_flag()?;
        let budget = budget.unwrap_or_default();
        place.control.top_up(job_id, budget).await?;
        if console.is_json() {
            console.document(&json!({ "job_id": job_id, "budget": budget }))?;
        } else {
            let limits = planner::format_limits(&budget);
            console.line(format!("{job_id}: budget raised to {limits}"))?;
        }
        Ok(0)
    })
}

/// Resumes a job in this process, because without a daemon nothing else would act on the change.
pub(super) async fn resume_locally(
    setting: &CommandContext,
    job_id: JobId,
    how: Continuation,
    audience: Audience,
    console: &mut Console,
) -> Result<u8, CommandFailure> {
    let session = JobSession::open(setting, audience, console, || setting.config_for_job(job_id)).await?;
    Box::pin(session.resume(job_id, how, None)).await
}

/// Undoes the writes of a job that has ended.
pub(super) fn compensate(
    common: &GlobalOptions,
    job: &str,
    console: &mut Console,
) -> Result<u8, CommandFailure> {
    let setting = common.load_settings(None)?;
    let audience = Audience::of(console, common.quiet);
    blocking::block_on_all_cores(async {
        let job_id = prefix::resolve_job(&*connect::job_reads(&setting).await?, job).await?;
        let session =
            JobSession::open(&setting, audience, console, || setting.config_for_job(job_id)).await?;
        Box::pin(session.compensate(job_id)).await
    })
}

/// Shows a job's progress until its current run ends.
pub(super) fn watch(
    common: &GlobalOptions,
    job: &str,
    from: Option<u64>,
    console: &mut Console,
) -> Result<u8, CommandFailure> {
    let mut setting = common.load_settings(None)?;
    let audience = Audience::of(console, common.quiet);
    blocking::block_on(async {
        let jobs = connect::job_reads(&setting).await?;
        let job_id = prefix::resolve_job(&*jobs, job).await?;
        setting.call = common.invocation_for_job(job_id, &connect::output_record_dir(&setting));
        Box::pin(watching::watch(&setting, &*jobs, job_id, from, audience, console)).await
    })
}

/// Cancels a job permanently.
pub(super) fn cancel(common: &GlobalOptions, job: &str, console: &mut Console) -> Result<u8, CommandFailure> {
    let setting = common.load_settings(None)?;
    blocking::block_on_all_cores(async {
        let job_id = prefix::resolve_job(&*connect::job_reads(&setting).await?, job).await?;
        let place = connect::job_backend(&setting).await?;
        let cancelled = cancel_unfinished(&place, job_id).await;
        place.close_after(cancelled).await?;
        if console.is_json() {
            console.document(&json!({ "job_id": job_id, "status": "cancelled" }))?;
        } else {
            console.line(format!("{job_id} is cancelled"))?;
        }
        Ok(0)
    })
}

async fn cancel_unfinished(place: &JobBackend, job_id: JobId) -> Result<(), UserError> {
    let job = place.jobs.show(job_id).await?;
    if job.row.status.is_terminal() {
        return Err(job_ended_error(&job.row));
    }
    place.control.cancel(job_id).await.map(drop)
}
