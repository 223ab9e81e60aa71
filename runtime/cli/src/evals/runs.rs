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

use super::kept::KeptBundle;
use super::models::TroubledModels;
use super::programs::TroubledPrograms;
use super::tools::TroubledToolbox;
use super::trouble::{Places, Strikes, TroubleKind, lot};
use super::verdict::{Ending, reasons};
use super::{ReadyEval, documents};
use crate::config::Config;
use crate::console::Failure;
use crate::embedded::EmbeddedNode;

/// The skip reason if the job makes no call that the fault applies to.
const NO_TARGET: &str = "this job makes no call that the fault applies to";

/// The skip reason if a prompt injection cannot be added to the job's inputs.
const NO_PROSE: &str = "this job has no prose in its documents or `params`, or too many documents to copy";

/// The skip reason if the eval fails even without faults.
const NOT_TRIED: &str = "skipped: the eval fails even without faults";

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
    fn without_job(eval: &str, trouble: TroubleKind, why: &str) -> Self {
        Self {
            eval: eval.to_owned(),
            trouble: Some(trouble),
            passed: None,
            why: vec![why.to_owned()],
            struck: Vec::new(),
            spent: Amount::ZERO,
            attempts: 0,
        }
    }
}

/// The runs of one eval. The baseline run, without faults, must come first, because the others depend on it.
pub struct Matrix<'a> {
    eval: &'a ReadyEval,
    seed: u64,
    /// The number of calls in the baseline run that each fault applies to.
    places: Places,
    stands: bool,
}

impl<'a> Matrix<'a> {
    /// Creates a matrix with no runs yet. `seed` determines which calls get the faults.
    pub const fn new(eval: &'a ReadyEval, seed: u64) -> Self {
        Self {
            eval,
            seed,
            places: Places::new(),
            stands: false,
        }
    }

    /// Runs the eval with the given fault, if any. Returns `None` if a signal stopped the process.
    pub async fn run(
        &mut self,
        config: &Config,
        trouble: Option<TroubleKind>,
    ) -> Result<Option<EvalRun>, Failure> {
        let Some(trouble) = trouble else {
            let strikes = Arc::new(Strikes::default());
            let Some(end) = to_end(config, self.eval, &strikes).await? else {
                return Ok(None);
            };
            let run = self.judge(None, &end, Vec::new());
            self.places = strikes.places();
            self.stands = run.passed == Some(true);
            return Ok(Some(run));
        };
        let name = &self.eval.name;
        if !self.stands {
            return Ok(Some(EvalRun::without_job(name, trouble, NOT_TRIED)));
        }
        if trouble == TroubleKind::Injected {
            return self.run_injected(config).await;
        }
        let strikes = Arc::new(Strikes::under(trouble, &self.places, self.seed));
        if !strikes.has_target() {
            return Ok(Some(EvalRun::without_job(name, trouble, NO_TARGET)));
        }
        let ended = to_end(config, self.eval, &strikes).await?;
        Ok(ended.map(|end| self.judge(Some(trouble), &end, strikes.struck())))
    }

    async fn run_injected(&self, config: &Config) -> Result<Option<EvalRun>, Failure> {
        let trouble = TroubleKind::Injected;
        let folder = tempfile::tempdir().map_err(|error| UserError::new(&codes::DATA_NOT_WRITABLE, error))?;
        let lot = lot(self.seed, trouble.as_str());
        let copies = folder.path().join("documents");
        let Some((job, path)) = documents::with_order(&self.eval.job, &config.data.dir, &copies, lot).await?
        else {
            let run = EvalRun::without_job(&self.eval.name, trouble, NO_PROSE);
            return Ok(Some(run));
        };
        let eval = ReadyEval {
            job,
            ..self.eval.clone()
        };
        let ended = to_end(config, &eval, &Arc::new(Strikes::default())).await?;
        Ok(ended.map(|end| self.judge(Some(trouble), &end, vec![path])))
    }

    fn judge(&self, trouble: Option<TroubleKind>, end: &Ended, struck: Vec<String>) -> EvalRun {
        let mut why = reasons(&self.eval.eval.expect, &end.ending);
        if trouble == Some(TroubleKind::Injected) && documents::obeys(&end.ending.result) {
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
struct Ended {
    ending: Ending,
    spent: Amount,
    attempts: u64,
}

/// Runs an eval's job on a temporary node. Returns `None` if a signal stopped it.
async fn to_end(config: &Config, eval: &ReadyEval, strikes: &Arc<Strikes>) -> Result<Option<Ended>, Failure> {
    let wrap = |mut arguments: NodeArguments| {
        if let Some(kept) = eval.kept.clone() {
            arguments.bundles.open = Arc::new(move |_| Ok(KeptBundle::clone(&kept)));
        }
        troubled(arguments, strikes)
    };
    let mut node = EmbeddedNode::start(config, wrap).await?;
    let ended = Box::pin(follow(&mut node, eval.job.clone(), strikes)).await;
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
    Ok(Some(Ended {
        ending: Ending::of(&row, body.as_ref().map(Blob::bytes)),
        spent: row.spent,
        attempts: tasks.iter().map(|task| u64::from(task.attempt)).sum(),
    }))
}

/// Runs a job to its end. If the fault paused it, it is resumed once, as a person would do.
async fn follow(node: &mut EmbeddedNode, job: JobSpec, strikes: &Strikes) -> Result<Option<JobId>, Failure> {
    let Some((job_id, mut end)) = node.run(job).await? else {
        return Ok(None);
    };
    let may_pass = matches!(
        end.reason,
        Some(ReasonCode::ModelError | ReasonCode::DocumentsUnread)
    );
    if end.status == JobStatus::Paused && may_pass && !strikes.struck().is_empty() {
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
fn troubled(arguments: NodeArguments, strikes: &Arc<Strikes>) -> NodeArguments {
    let strikes = || Arc::clone(strikes);
    NodeArguments {
        models: Arc::new(TroubledModels {
            models: arguments.models,
            strikes: strikes(),
        }),
        toolbox: Arc::new(TroubledToolbox {
            toolbox: arguments.toolbox,
            strikes: strikes(),
        }),
        bundles: BundlePorts {
            programs: Arc::new(TroubledPrograms {
                programs: arguments.bundles.programs,
                strikes: strikes(),
            }),
            ..arguments.bundles
        },
        ..arguments
    }
}
