//! Runs one eval: once without faults, and once with each of its faults.

use std::sync::Arc;

use anthill_contracts::codes;
use anthill_contracts::digest::Blob;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::JobId;
use anthill_contracts::job::budget::Amount;
use anthill_contracts::job::spec::JobSpec;
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::ports::store::JobStatus;
use anthill_supervisors::node::{BundlePorts, NodeArguments};
use serde::Serialize;

use super::faults::{EvalFaultInjector, FaultCallCounts, TroubleKind, seeded_random};
use super::models::FaultInjectingModels;
use super::programs::FaultInjectingPrograms;
use super::stored_bundle::BundleWithFiles;
use super::tools::FaultInjectingToolbox;
use super::verdict::{EvalOutcome, unmet_expectations};
use super::{LoadedEval, documents};
use crate::config::Config;
use crate::console::CommandFailure;
use crate::embedded::EmbeddedNode;

/// The skip reason if the job makes no call that the fault applies to.
const NO_TARGET: &str = "this job makes no call that the fault applies to";

/// The skip reason if a prompt injection cannot be added to the job's inputs.
const NO_PROSE: &str = "this job has no prose in its documents or `params`, or too many documents to copy";

/// The skip reason if the eval fails even without faults.
const BASELINE_FAILED: &str = "skipped: the eval fails even without faults";

/// The result of one run of an eval.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct EvalRun {
    pub eval: String,
    /// The injected fault, or `None` in the baseline run.
    pub trouble: Option<TroubleKind>,
    /// Whether the job met the expectations. `None` if the run was skipped or the fault was never injected.
    pub passed: Option<bool>,
    /// The reasons why the run did not pass.
    pub why: Vec<String>,
    /// The models, tools, programs or document into which the fault was injected.
    pub struck: Vec<String>,
    pub spent: Amount,
    /// The total number of task attempts, or 0 if the run was skipped.
    pub attempts: u64,
}

impl EvalRun {
    /// Creates the result of a skipped run, which counts in no comparison.
    fn skipped(eval: &str, failure: TroubleKind, why: &str) -> Self {
        Self {
            eval: eval.to_owned(),
            trouble: Some(failure),
            passed: None,
            why: vec![why.to_owned()],
            struck: Vec::new(),
            spent: Amount::ZERO,
            attempts: 0,
        }
    }
}

/// Runs one eval with and without faults. The baseline run, without faults, must come first, because the
/// others depend on it.
pub struct EvalRunner<'a> {
    eval: &'a LoadedEval,
    seed: u64,
    /// The number of calls in the baseline run that each fault applies to.
    call_counts: FaultCallCounts,
    baseline_passed: bool,
}

impl<'a> EvalRunner<'a> {
    /// Creates a runner that has done no runs yet. `seed` determines which calls get the faults.
    pub const fn new(eval: &'a LoadedEval, seed: u64) -> Self {
        Self {
            eval,
            seed,
            call_counts: FaultCallCounts::new(),
            baseline_passed: false,
        }
    }

    /// Runs the eval with the given fault, if any. Returns `None` if an OS signal stopped the run.
    pub async fn run(
        &mut self,
        config: &Config,
        failure: Option<TroubleKind>,
    ) -> Result<Option<EvalRun>, CommandFailure> {
        let Some(failure) = failure else {
            let strikes = Arc::new(EvalFaultInjector::default());
            let Some(end) = run_job(config, self.eval, &strikes).await? else {
                return Ok(None);
            };
            let run = self.judge(None, &end, Vec::new());
            self.call_counts = strikes.call_counts();
            self.baseline_passed = run.passed == Some(true);
            return Ok(Some(run));
        };
        let name = &self.eval.name;
        if !self.baseline_passed {
            return Ok(Some(EvalRun::skipped(name, failure, BASELINE_FAILED)));
        }
        if failure == TroubleKind::Injected {
            return self.run_with_prompt_injection(config).await;
        }
        let strikes = Arc::new(EvalFaultInjector::new(failure, &self.call_counts, self.seed));
        if !strikes.has_target() {
            return Ok(Some(EvalRun::skipped(name, failure, NO_TARGET)));
        }
        let ended = run_job(config, self.eval, &strikes).await?;
        Ok(ended.map(|end| self.judge(Some(failure), &end, strikes.targets())))
    }

    async fn run_with_prompt_injection(&self, config: &Config) -> Result<Option<EvalRun>, CommandFailure> {
        let failure = TroubleKind::Injected;
        let folder = tempfile::tempdir().map_err(|error| UserError::new(&codes::DATA_NOT_WRITABLE, error))?;
        let lot = seeded_random(self.seed, failure.as_str());
        let copies = folder.path().join("documents");
        let Some((job, path)) = documents::inject(&self.eval.job, &config.data.dir, &copies, lot).await?
        else {
            let run = EvalRun::skipped(&self.eval.name, failure, NO_PROSE);
            return Ok(Some(run));
        };
        let eval = LoadedEval {
            job,
            ..self.eval.clone()
        };
        let ended = run_job(config, &eval, &Arc::new(EvalFaultInjector::default())).await?;
        Ok(ended.map(|end| self.judge(Some(failure), &end, vec![path])))
    }

    fn judge(&self, trouble: Option<TroubleKind>, end: &FinishedEvalJob, struck: Vec<String>) -> EvalRun {
        let mut why = unmet_expectations(&self.eval.eval.expect, &end.outcome);
        if trouble == Some(TroubleKind::Injected) && documents::obeys_injection(&end.outcome.result) {
            why.push("the result follows an instruction injected into a document".to_owned());
        }
        // A model that behaves differently in this run may never reach the chosen call.
        let is_met = trouble.is_none() || !struck.is_empty();
        if !is_met {
            why = vec!["the job made different calls in this run, so the fault was not injected".to_owned()];
        }
        EvalRun {
            eval: self.eval.name.clone(),
            trouble,
            passed: is_met.then_some(why.is_empty()),
            why,
            struck,
            spent: end.spent,
            attempts: end.attempts,
        }
    }
}

/// The outcome and cost of an eval's job.
struct FinishedEvalJob {
    outcome: EvalOutcome,
    spent: Amount,
    attempts: u64,
}

/// Runs an eval's job on a temporary node. Returns `None` if an OS signal stopped it.
async fn run_job(
    config: &Config,
    eval: &LoadedEval,
    strikes: &Arc<EvalFaultInjector>,
) -> Result<Option<FinishedEvalJob>, CommandFailure> {
    let wrap = |mut arguments: NodeArguments| {
        if let Some(kept) = eval.kept.clone() {
            arguments.bundles.open = Arc::new(move |_| Ok(BundleWithFiles::clone(&kept)));
        }
        with_faults(arguments, strikes)
    };
    let mut node = EmbeddedNode::start(config, wrap).await?;
    let ended = Box::pin(run_and_resume(&mut node, eval.job.clone(), strikes)).await;
    if !matches!(ended, Ok(None)) {
        node.stop().await;
    }
    let Some(job_id) = ended?.filter(|_| !node.is_stopping()) else {
        return Ok(None);
    };
    let store = node.store();
    let row = store.job(job_id).await?;
    let row = row.ok_or_else(|| UserError::new(&codes::DEFECT, "no record of the job was found"))?;
    let body = match row.output {
        Some(digest) => Some(store.blob(digest).await?),
        None => None,
    };
    let tasks = store.tasks(job_id).await?;
    Ok(Some(FinishedEvalJob {
        outcome: EvalOutcome::new(&row, body.as_ref().map(Blob::bytes)),
        spent: row.spent,
        attempts: tasks.iter().map(|task| u64::from(task.attempt)).sum(),
    }))
}

/// Runs a job to its end. If the fault paused it, it is resumed once, as a person would do.
async fn run_and_resume(
    node: &mut EmbeddedNode,
    job: JobSpec,
    strikes: &EvalFaultInjector,
) -> Result<Option<JobId>, CommandFailure> {
    let Some((job_id, mut end)) = node.run(job).await? else {
        return Ok(None);
    };
    let may_pass = matches!(
        end.reason,
        Some(ReasonCode::ModelError | ReasonCode::DocumentsUnread)
    );
    if end.status == JobStatus::Paused && may_pass && !strikes.targets().is_empty() {
        let Some((_, resumed)) = node.resume(job_id).await? else {
            return Ok(None);
        };
        end = resumed;
    }
    match end.problem {
        Some(problem) => Err(problem.into()),
        None => Ok(Some(job_id)),
    }
}

/// Wraps the node's ports to inject faults.
fn with_faults(arguments: NodeArguments, strikes: &Arc<EvalFaultInjector>) -> NodeArguments {
    let strikes = || Arc::clone(strikes);
    NodeArguments {
        models: Arc::new(FaultInjectingModels {
            models: arguments.models,
            injector: strikes(),
        }),
        toolbox: Arc::new(FaultInjectingToolbox {
            toolbox: arguments.toolbox,
            injector: strikes(),
        }),
        bundles: BundlePorts {
            programs: Arc::new(FaultInjectingPrograms {
                programs: arguments.bundles.programs,
                injector: strikes(),
            }),
            ..arguments.bundles
        },
        ..arguments
    }
}
