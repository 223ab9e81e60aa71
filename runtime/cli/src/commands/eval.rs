//! `anthill eval`: runs, records and compares the evals of a bundle.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use indicatif::{ProgressBar, ProgressStyle};
use serde_json::json;
use tempfile::TempDir;

use crate::commands::{EvalCommand, GlobalOptions, prefix};
use crate::config::Config;
use crate::console::{CommandFailure, Console};
use crate::context::CommandContext;
use crate::embedded::{self, DRAFT_NOTICE, STOPPED_EXIT};
use crate::evals::{self, BundleComparison, ComparedMetric, EvalRun, EvalRunner, LoadedEval, TroubleKind};
use crate::view::Audience;
use crate::{blocking, connect, display, invocation, notices, tables};

/// The refresh interval of the progress bar.
const TICK: Duration = Duration::from_millis(200);

/// The label of a run without an injected fault.
const NO_FAULT: &str = "none";

pub(super) fn perform(
    common: &GlobalOptions,
    command: EvalCommand,
    console: &mut Console,
) -> Result<u8, CommandFailure> {
    match command {
        EvalCommand::Run { bundle, only, seed } => {
            let evals = evals::load_evals(&bundle, &bundle, only.as_deref())?;
            let setting = common.load_settings(None)?;
            blocking::block_on_all_cores(async {
                Box::pin(run(&setting, common.quiet, &evals, seed, console)).await
            })
        }
        EvalCommand::Record { job, inputs, out } => record(common, &job, (inputs, out), console),
        EvalCommand::Compare { one, other, seeds } => compare(common, &one, &other, seeds, console),
    }
}

/// Runs evals and prints their results. Fails if any did not pass.
pub(super) async fn run(
    setting: &CommandContext,
    is_quiet: bool,
    evals: &[LoadedEval],
    seed: u64,
    console: &mut Console,
) -> Result<u8, CommandFailure> {
    announce_drafts(evals);
    let progress = EvalProgress::new(setting, Audience::of(console, is_quiet), run_count(evals));
    let runs = Box::pin(run_all(&setting.config, evals, seed, &progress, console)).await;
    progress.close();
    print_results(&runs?, console)
}

fn record(
    common: &GlobalOptions,
    job: &str,
    files: (Vec<PathBuf>, Option<PathBuf>),
    console: &mut Console,
) -> Result<u8, CommandFailure> {
    let setting = common.load_settings(None)?;
    let recorded = blocking::block_on(async {
        let jobs = connect::job_reads(&setting).await?;
        let job_id = prefix::resolve_job(&*jobs, job).await?;
        Box::pin(evals::record((&*jobs, &setting.config), job_id, files)).await
    })?;
    let run = format!(
        "eval run {} --only {}",
        invocation::quote_path(&recorded.bundle),
        recorded.name
    );
    let next = setting.call.command(&run);
    if console.is_json() {
        console.document(&json!({ "eval": recorded, "next": next }))?;
        return Ok(0);
    }
    console.line(recorded.file.display())?;
    if recorded.copied > 0 {
        let documents = display::count_with_noun(recorded.copied as u64, "document");
        console.line(format!("{documents} copied next to it"))?;
    }
    console.line(format!("\nnext: {next}"))?;
    Ok(0)
}

fn compare(
    common: &GlobalOptions,
    one: &Path,
    other: &Path,
    seeds: u32,
    console: &mut Console,
) -> Result<u8, CommandFailure> {
    let address = other.to_str().filter(|other| other.starts_with("b3:"));
    // The commit's temporary checkout must outlive the runs.
    let at_commit = (!other.is_dir() && address.is_none())
        .then(|| evals::extract_commit(one, other))
        .transpose()?;
    let folder = at_commit.as_ref().map_or(other, TempDir::path);
    let folder = if address.is_some() { one } else { folder };
    let mut evals = (
        evals::load_evals(one, one, None)?,
        evals::load_evals(one, folder, None)?,
    );
    let setting = common.load_settings(None)?;
    if let Some(address) = address {
        let kept = blocking::block_on(async {
            let jobs = connect::job_reads(&setting).await?;
            Ok(Arc::new(evals::load_by_address(&*jobs, address).await?))
        })?;
        for eval in &mut evals.1 {
            eval.kept = Some(Arc::clone(&kept));
            eval.job.draft |= embedded::needs_draft(&kept.0);
        }
    }
    announce_drafts(evals.0.iter().chain(&evals.1));
    // With `--json`, print only the comparison and no object per run.
    let audience = match Audience::of(console, common.quiet) {
        Audience::Program => Audience::None,
        audience => audience,
    };
    let runs = 2 * u64::from(seeds) * run_count(&evals.0);
    let progress = EvalProgress::new(&setting, audience, runs);
    let pairs = blocking::block_on_all_cores(async {
        let sides = [(one, &*evals.0), (other, &*evals.1)];
        Box::pin(run_pairs(&setting.config, (sides, seeds), &progress, console)).await
    });
    progress.close();
    match pairs? {
        Some(pairs) => print_comparison(one, other, &BundleComparison::of(&pairs), console),
        None => Ok(report_interrupted()),
    }
}

fn announce_drafts<'a>(evals: impl IntoIterator<Item = &'a LoadedEval>) {
    if evals.into_iter().any(|eval| eval.job.draft) {
        notices::notice(DRAFT_NOTICE);
    }
}

/// Returns the total number of runs: one per eval, plus one per fault.
fn run_count(evals: &[LoadedEval]) -> u64 {
    evals.iter().map(|eval| 1 + eval.eval.trouble.len() as u64).sum()
}

/// Returns the fault of each run of an eval, starting with `None` for the fault-free run.
fn faults(eval: &LoadedEval) -> impl Iterator<Item = Option<TroubleKind>> {
    std::iter::once(None).chain(eval.eval.trouble.iter().copied().map(Some))
}

/// The eval runs that have finished. Some are missing if an OS signal interrupted the command.
struct FinishedEvalRuns {
    runs: Vec<EvalRun>,
    is_complete: bool,
}

async fn run_all(
    config: &Config,
    evals: &[LoadedEval],
    seed: u64,
    progress: &EvalProgress,
    console: &mut Console,
) -> Result<FinishedEvalRuns, CommandFailure> {
    let mut runs = Vec::new();
    for eval in evals {
        let mut matrix = EvalRunner::new(eval, seed);
        for failure in faults(eval) {
            let run = run_one(&mut matrix, &eval.name, config, failure, progress, console);
            let Some(run) = run.await? else {
                return Ok(FinishedEvalRuns {
                    runs,
                    is_complete: false,
                });
            };
            runs.push(run);
        }
    }
    Ok(FinishedEvalRuns {
        runs,
        is_complete: true,
    })
}

/// Runs the same evals on two bundles, and pairs up the results. Returns `None` if an OS signal interrupts it.
async fn run_pairs(
    config: &Config,
    ([one, other], seeds): ([(&Path, &[LoadedEval]); 2], u32),
    progress: &EvalProgress,
    console: &mut Console,
) -> Result<Option<Vec<(EvalRun, EvalRun)>>, CommandFailure> {
    let mut pairs = Vec::new();
    for seed in 1..=u64::from(seeds) {
        for evals in one.1.iter().zip(other.1) {
            let name = &evals.0.name;
            let [of_one, of_other] = [one.0, other.0].map(|folder| format!("{}: {name}", folder.display()));
            let mut matrices = (EvalRunner::new(evals.0, seed), EvalRunner::new(evals.1, seed));
            for failure in faults(evals.0) {
                let Some(first) =
                    run_one(&mut matrices.0, &of_one, config, failure, progress, console).await?
                else {
                    return Ok(None);
                };
                let Some(second) =
                    run_one(&mut matrices.1, &of_other, config, failure, progress, console).await?
                else {
                    return Ok(None);
                };
                pairs.push((first, second));
            }
        }
    }
    Ok(Some(pairs))
}

/// Runs an eval once and shows its progress. Returns `None` if an OS signal interrupts it.
async fn run_one(
    matrix: &mut EvalRunner<'_>,
    what: &str,
    config: &Config,
    failure: Option<TroubleKind>,
    progress: &EvalProgress,
    console: &mut Console,
) -> Result<Option<EvalRun>, CommandFailure> {
    let what = format!("{what}, fault: {}", fault_name(failure));
    progress.start_run(&what);
    let run = Box::pin(matrix.run(config, failure)).await?;
    if let Some(run) = &run {
        progress.finish_run(&what, run, console)?;
    }
    Ok(run)
}

fn report_interrupted() -> u8 {
    notices::notice("interrupted by a signal");
    STOPPED_EXIT
}

/// Prints the results, and returns the exit code.
fn print_results(runs: &FinishedEvalRuns, console: &mut Console) -> Result<u8, CommandFailure> {
    if !console.is_json() {
        let mut table = tables::table(["EVAL", "FAULT", "PASSED", "COST", "STEPS", "ATTEMPTS", "FAILURE"]);
        for run in &runs.runs {
            table.add_row([
                run.eval.clone(),
                fault_name(run.trouble).to_owned(),
                passed_label(run).to_owned(),
                display::cost(&run.spent),
                run.spent.steps.to_string(),
                run.attempts.to_string(),
                failure_reason(run),
            ]);
        }
        console.line(tables::render(&table))?;
    }
    if !runs.is_complete {
        return Ok(report_interrupted());
    }
    let failed = runs.runs.iter().filter(|run| run.passed == Some(false)).count();
    if failed == 0 {
        return Ok(0);
    }
    let message = format!(
        "{failed} of {} failed",
        display::count_with_noun(runs.runs.len() as u64, "run")
    );
    Err(UserError::new(&codes::EVAL_FAILED, message).into())
}

fn fault_name(failure: Option<TroubleKind>) -> &'static str {
    failure.map_or(NO_FAULT, TroubleKind::as_str)
}

fn passed_label(run: &EvalRun) -> &'static str {
    match run.passed {
        Some(true) => "yes",
        Some(false) => "no",
        None => "-",
    }
}

/// Returns the reasons why a run did not pass, with the faults that were injected.
fn failure_reason(run: &EvalRun) -> String {
    let why = run.why.join("; ");
    if run.struck.is_empty() || run.passed != Some(false) {
        return why;
    }
    format!("{why} (injected: {})", run.struck.join(", "))
}

/// Prints the comparison of two bundles.
fn print_comparison(
    one: &Path,
    other: &Path,
    comparison: &BundleComparison,
    console: &mut Console,
) -> Result<u8, CommandFailure> {
    if console.is_json() {
        console.document(comparison)?;
        return Ok(0);
    }
    let mut evals = tables::table(["EVAL", "FAULT", "RUNS", "A PASSED", "B PASSED"]);
    for tally in &comparison.evals {
        evals.add_row([
            tally.eval.clone(),
            fault_name(tally.trouble).to_owned(),
            tally.runs.to_string(),
            tally.one.to_string(),
            tally.other.to_string(),
        ]);
    }
    console.line(tables::render(&evals))?;
    console.line(format!("\nA is {}, B is {}\n", one.display(), other.display()))?;
    let mut stats = tables::table(["FIGURE", "A", "B", "B - A", "95 % INTERVAL"]);
    for (name, figure, digits) in [
        ("pass rate", comparison.passed, 2),
        ("dollars per run", comparison.usd, 4),
        ("tokens per run", comparison.tokens, 0),
    ] {
        stats.add_row(comparison_row(name, figure, digits));
    }
    console.line(tables::render(&stats))?;
    Ok(0)
}

fn comparison_row(name: &str, figure: ComparedMetric, digits: usize) -> [String; 5] {
    let ComparedMetric {
        one,
        other,
        difference,
    } = figure;
    let (difference, interval) = difference.map_or_else(
        || (format!("{:+.digits$}", other - one), "too few runs".to_owned()),
        |difference| {
            let low = difference.low;
            let high = difference.high;
            (
                format!("{:+.digits$}", difference.mean),
                format!("{low:+.digits$} to {high:+.digits$}"),
            )
        },
    );
    [
        name.to_owned(),
        format!("{one:.digits$}"),
        format!("{other:.digits$}"),
        difference,
        interval,
    ]
}

/// Progress output: a bar in a terminal, or otherwise one line or JSON object per run.
struct EvalProgress {
    audience: Audience,
    bar: Option<ProgressBar>,
}

impl EvalProgress {
    fn new(setting: &CommandContext, audience: Audience, runs: u64) -> Self {
        let bar = (audience == Audience::Terminal).then(|| {
            let style = ProgressStyle::with_template("{spinner} {pos}/{len} {wide_msg} {elapsed}")
                .expect("the template is a constant");
            let bar = setting.bars.add(ProgressBar::new(runs).with_style(style));
            bar.enable_steady_tick(TICK);
            bar
        });
        Self { audience, bar }
    }

    fn start_run(&self, what: &str) {
        if let Some(bar) = &self.bar {
            bar.set_message(display::sanitize_line(what).into_owned());
        }
    }

    fn finish_run(&self, what: &str, run: &EvalRun, console: &mut Console) -> Result<(), CommandFailure> {
        if let Some(bar) = &self.bar {
            bar.inc(1);
        }
        match self.audience {
            Audience::Program => console.object(run),
            Audience::Pipe => console.line(format!("{what}, passed: {}", passed_label(run))),
            Audience::Terminal | Audience::None => Ok(()),
        }
    }

    fn close(&self) {
        if let Some(bar) = &self.bar {
            bar.finish_and_clear();
        }
    }
}
