//! `anthill bundle rollout`: starts, inspects and controls the rollout of a new version.

use std::path::{Path, PathBuf};

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::TenantId;
use anthill_contracts::job::budget::{Millis, Usd};
use anthill_contracts::ports::rollouts::{
    RollbackEvidence, Rollout, RolloutRequest, RolloutStage, RolloutTally, ShadowReport,
};
use anthill_contracts::ports::services::CallerServices;
use clap::{Args, Subcommand};
use serde_json::json;

use crate::commands::{GlobalOptions, eval};
use crate::console::{CommandFailure, Console};
use crate::{blocking, bundles, connect, display, evals, tables};

/// Maximum number of shadow jobs with a different result that are printed.
const PAIRS_MAX: usize = 10;

/// The subcommands of `anthill bundle rollout`.
#[derive(Debug, Subcommand)]
pub enum RolloutCommand {
    /// Start moving new jobs to a new version; jobs that have started keep theirs
    Start(RolloutStartArguments),
    /// List the latest rollout of each bundle, or show one with its statistics and shadow report
    Status {
        /// Bundle name
        name: Option<String>,
        #[command(flatten)]
        of: BundleOwnerFlags,
    },
    /// Start the next stage now
    Advance {
        /// Bundle name
        name: String,
        #[command(flatten)]
        of: BundleOwnerFlags,
    },
    /// Roll the candidate back, and withdraw the lessons learned from it
    Abort {
        /// Bundle name
        name: String,
        /// Reason, shown with the rollout
        #[arg(long, value_name = "TEXT")]
        because: Option<String>,
        #[command(flatten)]
        of: BundleOwnerFlags,
    },
}

/// The tenant of a pushed bundle.
#[derive(Debug, Args)]
pub struct BundleOwnerFlags {
    /// The tenant that pushed the bundle, if the API key is for all tenants
    #[arg(long, value_name = "TENANT")]
    tenant: Option<TenantId>,
}

/// The arguments of `anthill bundle rollout start`.
#[derive(Debug, Args)]
pub struct RolloutStartArguments {
    /// Bundle name
    name: String,
    /// Version number of a pushed bundle [default: the newest], or the name of the new version's directory in
    /// `serve.bundles`
    candidate: Option<String>,
    /// First shadow this percentage of new jobs, until you advance
    #[arg(long, value_name = "PERCENT")]
    shadow: Option<u8>,
    /// Budget of all shadows, in US dollars
    #[arg(long, value_name = "USD", default_value_t = 5.0, requires = "shadow")]
    shadow_usd: f64,
    /// For a bundle in `serve.bundles`: tenants that get the candidate first, for all their jobs
    #[arg(long, value_name = "TENANTS", value_delimiter = ',')]
    first: Vec<TenantId>,
    /// Increasing percentages of new jobs that use the candidate; after the last stage, all do
    #[arg(long, value_name = "PERCENTS", value_delimiter = ',', default_value = "10,50")]
    steps: Vec<u8>,
    /// Jobs of the candidate that must end in each stage
    #[arg(long, value_name = "N", default_value_t = RolloutRequest::default().jobs)]
    jobs: u32,
    /// How long a stage waits for its open jobs once `--jobs` of them have started; those that take longer
    /// count as failures
    #[arg(long, value_name = "DURATION", default_value_t = RolloutRequest::default().wait, value_parser = super::key::parse_duration)]
    wait: Millis,
    /// Percentage by which the cost per success may rise
    #[arg(long, value_name = "PERCENT", default_value_t = RolloutRequest::default().cost_tolerance_percent)]
    cost_tolerance: u32,
    /// Directory of the candidate; its evals run here first, and must pass
    #[arg(long, value_name = "DIR")]
    evals: Option<PathBuf>,
    #[command(flatten)]
    of: BundleOwnerFlags,
}

pub(super) fn perform(
    common: &GlobalOptions,
    command: RolloutCommand,
    console: &mut Console,
) -> Result<u8, CommandFailure> {
    use RolloutCommand::{Abort, Advance, Start, Status};
    let setting = common.load_settings(None)?;
    let (Start(RolloutStartArguments { of, .. }) | Status { of, .. } | Advance { of, .. } | Abort { of, .. }) =
        &command;
    let tenant = of.tenant.clone();
    blocking::block_on_all_cores(async {
        let services = connect::require_daemon(&setting, tenant).await?;
        let rollout = match command {
            Start(mut arguments) => {
                if let Some(dir) = &arguments.evals {
                    arguments.candidate = Some(verify_candidate(&services, dir, &arguments).await?);
                    let exit = Box::pin(eval::run(
                        &setting,
                        common.quiet,
                        &evals::load_evals(dir, dir, None)?,
                        1,
                        console,
                    ))
                    .await?;
                    if exit != 0 {
                        return Ok(exit);
                    }
                }
                services
                    .rollouts
                    .start(arguments.name.clone(), build_request(arguments)?)
                    .await?
            }
            Status { name: None, .. } => return print_list(&services.rollouts.list().await?, console),
            Status { name: Some(name), .. } => return status(&setting, &services, &name, console).await,
            Advance { name, .. } => services.rollouts.advance(name).await?,
            Abort { name, because, .. } => services.rollouts.abort(name, because.unwrap_or_default()).await?,
        };
        show(&rollout, None, console)
    })
}

fn build_request(arguments: RolloutStartArguments) -> Result<RolloutRequest, UserError> {
    let invalid = || {
        UserError::new(
            &codes::USAGE,
            "invalid `--shadow-usd`: expected a dollar amount such as `0.50`",
        )
    };
    Ok(RolloutRequest {
        candidate: arguments.candidate,
        shadow_percent: arguments.shadow,
        shadow_usd: Usd::from_dollars(arguments.shadow_usd).ok_or_else(invalid)?,
        tenants: arguments.first.into_iter().collect(),
        steps: arguments.steps,
        jobs: arguments.jobs,
        wait: arguments.wait,
        cost_tolerance_percent: arguments.cost_tolerance,
    })
}

/// Resolves the candidate, and fails unless `dir` contains exactly that version.
async fn verify_candidate(
    services: &CallerServices,
    dir: &Path,
    arguments: &RolloutStartArguments,
) -> Result<String, UserError> {
    let name = &arguments.name;
    let rows = services.bundles.list().await?;
    let is_meant = |number: u64, address: String| {
        arguments
            .candidate
            .as_ref()
            .is_none_or(|asked| *asked == number.to_string() || *asked == address)
    };
    let mut pushed = rows
        .iter()
        .filter(|row| row.name == *name)
        .filter_map(|row| row.version);
    let pushed = pushed
        .find(|version| is_meant(version.number, version.address.to_string()))
        .map(|version| format!("{name}@{}", version.number));
    let candidate = pushed
        .or_else(|| arguments.candidate.clone())
        .unwrap_or_else(|| name.clone());
    if services.bundles.show(candidate.clone()).await? == **bundles::open(dir)?.bundle() {
        return Ok(candidate);
    }
    let message = format!(
        "`{}` differs from `{candidate}`, so its evals say nothing about that version: give its directory",
        dir.display()
    );
    Err(UserError::new(&codes::BUNDLE_INVALID, message))
}

fn print_list(rollouts: &[Rollout], console: &mut Console) -> Result<u8, CommandFailure> {
    if console.is_json() {
        return console.document(&json!({ "rollouts": rollouts })).map(|()| 0);
    }
    if rollouts.is_empty() {
        return console.line("no bundle has had a rollout").map(|()| 0);
    }
    let mut table = tables::table(["BUNDLE", "TENANT", "CANDIDATE", "STATE", "STAGE", "DETAIL"]);
    for rollout in rollouts {
        table.add_row([
            rollout.bundle.clone(),
            rollout
                .tenant
                .as_ref()
                .map_or_else(|| "all".to_owned(), ToString::to_string),
            rollout.candidate.clone(),
            rollout.state.as_str().to_owned(),
            rollout
                .stages
                .get(rollout.stage)
                .map_or_else(String::new, ToString::to_string),
            display::sanitize_line(&rollout.status_message()).into_owned(),
        ]);
    }
    console.line(tables::render(&table)).map(|()| 0)
}

async fn status(
    setting: &crate::context::CommandContext,
    services: &CallerServices,
    name: &str,
    console: &mut Console,
) -> Result<u8, CommandFailure> {
    let mut rollouts = services.rollouts.list().await?;
    rollouts.retain(|rollout| rollout.bundle == name);
    let rollout = match rollouts.as_slice() {
        [rollout] => rollout,
        [] => {
            return Err(UserError::new(
                &codes::ROLLOUT_STATE,
                format!("the bundle `{name}` has had no rollout"),
            )
            .into());
        }
        several => return print_list(several, console),
    };
    let mut report = None;
    if matches!(rollout.stages.first(), Some(RolloutStage::Shadow(_))) {
        report = match connect::require_daemon(setting, rollout.tenant.clone())
            .await?
            .rollouts
            .shadow_report(name.to_owned())
            .await
        {
            Err(problem) if problem.code == &codes::CALLER_REFUSED => None,
            report => Some(report?),
        };
    }
    show(rollout, report.as_ref(), console)
}

fn show(
    rollout: &Rollout,
    report: Option<&ShadowReport>,
    console: &mut Console,
) -> Result<u8, CommandFailure> {
    if console.is_json() {
        return console
            .object(&json!({ "rollout": rollout, "shadow": report }))
            .map(|()| 0);
    }
    let stages = rollout.stages.iter().enumerate();
    let stages: Vec<String> = stages
        .map(|(position, stage)| {
            if position == rollout.stage {
                format!("[{stage}]")
            } else {
                stage.to_string()
            }
        })
        .collect();
    console.line(format!(
        "{} -> {}: {}",
        rollout.stable,
        rollout.candidate,
        rollout.state.as_str()
    ))?;
    console.line(format!("  stages    {}", stages.join(" > ")))?;
    console.line(format!(
        "  detail    {}",
        display::sanitize_line(&rollout.status_message())
    ))?;
    if !rollout.evidence.is_empty() {
        let evidence: Vec<String> = rollout
            .evidence
            .iter()
            .map(|one| format!("{} {:.1}", one.trigger.words(), one.value))
            .collect();
        console.line(format!(
            "  evidence  {}; {} triggers a rollback",
            evidence.join(", "),
            RollbackEvidence::THRESHOLD
        ))?;
        print_statistics(
            ["STABLE", "CANDIDATE"],
            [rollout.of_stable, rollout.of_candidate],
            console,
        )?;
    }
    let Some(report) = report else { return Ok(0) };
    print_statistics(["LIVE", "SHADOW"], [report.live, report.shadow], console)?;
    console.line(format!("\n{}", report.summary()))?;
    for pair in report.differing().into_iter().take(PAIRS_MAX) {
        console.line("")?;
        for (name, side) in [("live", &pair.live), ("shadow", &pair.shadow)] {
            console.line(format!("{name:<6}  {} {}", side.job_id, side.status))?;
            side.effects
                .iter()
                .try_for_each(|effect| console.line(format!("        {}", display::sanitize_line(effect))))?;
        }
        pair.problem
            .iter()
            .try_for_each(|problem| console.line(format!("        {}", display::sanitize_line(problem))))?;
    }
    Ok(0)
}

fn print_statistics(
    heads: [&str; 2],
    tallies: [RolloutTally; 2],
    console: &mut Console,
) -> Result<(), CommandFailure> {
    let [one, other] = tallies.map(|tally| tally.figures());
    let mut table = tables::table(["FIGURE", heads[0], heads[1]]);
    for (name, (one, other)) in RolloutTally::FIGURES.iter().zip(one.into_iter().zip(other)) {
        table.add_row([name.to_lowercase(), one, other]);
    }
    console.line(format!("\n{}", tables::render(&table)))
}
