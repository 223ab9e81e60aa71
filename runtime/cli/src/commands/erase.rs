//! `anthill erase`: erases data and all its copies. A dry run is the default.

use std::collections::BTreeSet;

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::TenantId;
use anthill_contracts::ports::erasure::{Erasure, ErasureReport, ErasureRequest, ErasureSubject};
use anthill_contracts::ports::identity::Caller;
use anthill_contracts::ports::store::JobFilter;
use clap::{Args, ValueEnum};

use crate::commands::{GlobalOptions, prefix};
use crate::console::{CommandFailure, Console};
use crate::context::CommandContext;
use crate::services::gc;
use crate::{blocking, connect, display, notices};

/// The arguments of `anthill erase`.
#[derive(Debug, Args)]
pub struct EraseArguments {
    /// Kind of data
    kind: SubjectKind,
    /// Job ID, conversation key, upload path, end user or tenant
    name: String,
    /// Tenant of the conversation, upload or end user [default: the caller's]
    #[arg(long, value_name = "TENANT")]
    tenant: Option<TenantId>,
    /// Also erase the other jobs that were shown an erased lesson
    #[arg(long)]
    with_shown: bool,
    /// Erase the data instead of only counting it; this cannot be undone
    #[arg(long)]
    yes: bool,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum SubjectKind {
    Job,
    Conversation,
    Upload,
    User,
    Tenant,
}

pub(super) fn erase(
    common: &GlobalOptions,
    arguments: &EraseArguments,
    console: &mut Console,
) -> Result<u8, CommandFailure> {
    let setting = common.load_settings(None)?;
    let report = blocking::block_on_all_cores(async {
        let request = ErasureRequest {
            what: resolve_subject(&setting, arguments).await?,
            confirm: arguments.yes,
            with_shown: arguments.with_shown,
            round: None,
        };
        let tenant = arguments
            .tenant
            .clone()
            .filter(|_| !matches!(arguments.kind, SubjectKind::Tenant));
        if let Some(services) = connect::daemon_services(&setting, tenant.clone()).await? {
            return Ok(services.upkeep.erase_with_report(request).await?);
        }
        let caller = Caller {
            tenant,
            ..Caller::owner()
        };
        let erasing = gc::with_offline_collector(&setting.config, async |collector| {
            Box::pin(collector.erase_with_report(&caller, &request)).await
        });
        Ok(erasing.await?)
    })?;
    if matches!(arguments.kind, SubjectKind::User) && arguments.tenant.is_none() {
        // Ignore errors, because the erasure's result must be shown in any case.
        let tenants = blocking::block_on(tenants_with_jobs(&setting, &arguments.name)).unwrap_or_default();
        if !tenants.is_empty() && (arguments.yes || report.erasure.jobs == 0 || tenants.len() > 1) {
            let names = Vec::from_iter(tenants).join(", ");
            notices::warning(&format!(
                "this user has jobs in these tenants: {names}; erase each with `--tenant`"
            ));
        }
    }
    if console.is_json() {
        console.document(&report)?;
        return Ok(0);
    }
    for node in &report.absent_nodes {
        console.line(format!("the node `{node}` is absent or not upgraded, and clears its copies when it next starts; if it is retired, wipe its disk and run `anthill node revoke`"))?;
    }
    for warning in &report.warnings {
        notices::warning(warning);
    }
    if report.erasure == Erasure::default() && report.recalls == 0 {
        let message = format!(
            "nothing is stored for `{}`: check its spelling and `--tenant`",
            arguments.name
        );
        return Err(UserError::new(&codes::USAGE, message).into());
    }
    print_report(&report, arguments, console).map(|()| 0)
}

async fn tenants_with_jobs(setting: &CommandContext, user: &str) -> Result<BTreeSet<String>, CommandFailure> {
    let filter = JobFilter {
        user: Some(user.to_owned()),
        rows_max: 1000,
        ..JobFilter::default()
    };
    let jobs = connect::job_reads(setting).await?.list(filter).await?;
    Ok(jobs.iter().map(|job| job.row.tenant.to_string()).collect())
}

async fn resolve_subject(
    setting: &CommandContext,
    arguments: &EraseArguments,
) -> Result<ErasureSubject, CommandFailure> {
    let name = &arguments.name;
    let invalid = |expected| {
        UserError::new(
            &codes::USAGE,
            format!("invalid name `{name}`: expected {expected}"),
        )
    };
    Ok(match arguments.kind {
        // A garbage-collected job can be identified only by its full ID.
        SubjectKind::Job if let Ok(job_id) = name.parse() => ErasureSubject::Job(job_id),
        SubjectKind::Job => {
            let job_id = prefix::resolve_job(&*connect::job_reads(setting).await?, name).await?;
            notices::notice(&format!("`{name}` is {job_id}"));
            ErasureSubject::Job(job_id)
        }
        SubjectKind::Conversation => ErasureSubject::Conversation(name.clone()),
        SubjectKind::Upload => {
            let digest = name.trim_start_matches("upload/").parse();
            ErasureSubject::Upload(digest.map_err(|_| invalid("`upload/DIGEST`"))?)
        }
        SubjectKind::User => ErasureSubject::User(name.clone()),
        SubjectKind::Tenant
            if arguments
                .tenant
                .as_ref()
                .is_some_and(|tenant| tenant.as_str() != name) =>
        {
            return Err(invalid("the tenant that `--tenant` names").into());
        }
        SubjectKind::Tenant => ErasureSubject::Tenant(name.parse().map_err(|_| invalid("a tenant"))?),
    })
}

fn print_report(
    report: &ErasureReport,
    arguments: &EraseArguments,
    console: &mut Console,
) -> Result<(), CommandFailure> {
    let erasure = &report.erasure;
    let counts = [
        (erasure.jobs, "job"),
        (erasure.conversations, "conversation"),
        (erasure.notes, "note"),
        (erasure.files, "file"),
        (erasure.lessons, "lesson"),
    ];
    let counts = counts
        .into_iter()
        .chain((report.recalls > 0).then_some((report.recalls, "recall")));
    let counts = counts
        .map(|(count, noun)| display::count_with_noun(count, noun))
        .collect::<Vec<_>>()
        .join(", ");
    let place = match (arguments.kind, &arguments.tenant) {
        (SubjectKind::Job | SubjectKind::Tenant, _) => String::new(),
        (_, Some(tenant)) => format!(" in the tenant `{tenant}`"),
        (_, None) => " in your own tenant; `--tenant` names another".to_owned(),
    };
    console.line(format!(
        "{} {counts}{place}",
        if arguments.yes { "erased" } else { "would erase" }
    ))?;
    if !erasure.shown_to.is_empty() {
        let remedy = if arguments.yes {
            "erase each with `anthill erase job`"
        } else {
            "`--with-shown` erases them too"
        };
        console.line(format!(
            "these jobs were shown such a lesson and keep its text; {remedy}:"
        ))?;
        for job_id in &erasure.shown_to {
            console.line(format!("  {job_id}"))?;
        }
    }

    for obstacle in &erasure.obstacles {
        console.line(format!("first: {obstacle}"))?;
    }
    if !arguments.yes {
        let first = if erasure.obstacles.is_empty() {
            ""
        } else {
            "do the above, then "
        };
        console.line(format!("nothing was changed; {first}add `--yes` to erase it"))?;
    }
    Ok(())
}
