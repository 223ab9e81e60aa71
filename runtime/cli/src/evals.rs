//! Evals: a bundle's test jobs and their expected outcomes, run both normally and under injected faults.
//!
//! An eval is a file `evals/NAME.toml` in a bundle. It is not part of the bundle that a job stores, because
//! adding an eval must not change the bundle's content address. Its job runs on the real node, in a data
//! directory that is deleted afterwards. Faults are injected between the node and its ports, so the bundle
//! sees them as it would in any other job. A scripted model with wrong answers is not used, because that
//! would test the script and not the bundle.

mod commit;
mod compare;
mod documents;
mod faults;
mod models;
mod programs;
mod record;
mod runs;
mod stored_bundle;
mod tools;
mod verdict;

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

use anthill_bundle::parse_file::hint;
use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::is_name;
use anthill_contracts::job::budget::BudgetLimits;
use anthill_contracts::job::bundle::BundleRef;
use anthill_contracts::job::spec::JobSpec;
use schemars::JsonSchema;
use serde::de::value::MapAccessDeserializer;
use serde::de::{self, MapAccess, Visitor};
use serde::{Deserialize, Deserializer};

use crate::job_file::{self, JobFlags};
use crate::{bundles, document, embedded};

pub use anthill_api::eval::Expect;
pub use commit::extract_commit;
pub use compare::{BundleComparison, ComparedMetric, EvalTally};
pub use faults::TroubleKind;
pub use record::{RecordedEval, record};
pub use runs::{EvalRun, EvalRunner};
pub use stored_bundle::{BundleWithFiles, load_by_address};

/// The name of the directory in a bundle that contains its evals.
pub const FOLDER: &str = "evals";

/// Contents of `evals/NAME.toml`. Paths are relative to the bundle's directory.
#[derive(Debug, Clone, PartialEq, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Eval {
    /// The job to run.
    pub job: EvalJob,
    /// The expected outcome.
    #[serde(default)]
    pub expect: Expect,
    /// Limits that override the job's budget, per dimension.
    #[serde(default)]
    pub budget: BudgetLimits,
    /// Faults to inject, each in a separate run. Defaults to all faults.
    #[serde(default = "TroubleKind::all")]
    pub trouble: Vec<TroubleKind>,
}

/// The job of an eval: the path of a job file in the bundle, or an inline job.
#[derive(Debug, Clone, PartialEq, JsonSchema)]
#[schemars(untagged)]
pub enum EvalJob {
    /// Path of a job file.
    File(PathBuf),
    /// An inline job.
    Inline(Box<JobSpec>),
}

/// Accepts a path or an inline job. Not an untagged enum, because a misspelt key would then only be reported
/// as matching no variant.
impl<'de> Deserialize<'de> for EvalJob {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct PathOrJob;
        impl<'de> Visitor<'de> for PathOrJob {
            type Value = EvalJob;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a job, or the path of a job file")
            }

            fn visit_str<E: de::Error>(self, path: &str) -> Result<EvalJob, E> {
                Ok(EvalJob::File(path.into()))
            }

            fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<EvalJob, A::Error> {
                let spec = JobSpec::deserialize(MapAccessDeserializer::new(map))?;
                Ok(EvalJob::Inline(Box::new(spec)))
            }
        }
        deserializer.deserialize_any(PathOrJob)
    }
}

/// A loaded eval whose job is ready to submit.
#[derive(Debug, Clone)]
pub struct LoadedEval {
    /// The file name, without its extension.
    pub name: String,
    pub eval: Eval,
    /// The eval's job, limited to one task at a time so that its calls have a defined order.
    pub job: JobSpec,
    /// A stored bundle to run instead of the directory that the job names.
    pub kept: Option<Arc<BundleWithFiles>>,
}

/// Loads the evals in the bundle directory `home`, or only the one named `only`. They will run against `bundle`, which
/// is usually the same directory. Fails if any of them is invalid, so that errors appear before an eval runs.
pub fn load_evals(home: &Path, bundle: &Path, only: Option<&str>) -> Result<Vec<LoadedEval>, UserError> {
    // Open the bundle first, so that its errors are not reported as errors of a job.
    bundles::open(bundle)?;
    let refused = |message: String| UserError::new(&codes::BUNDLE_INVALID, message);
    let bundle = std::path::absolute(bundle)
        .map_err(|error| refused(format!("cannot read the bundle `{}`: {error}", bundle.display())))?;
    let names = eval_names(home)
        .map_err(|error| refused(format!("cannot read the bundle `{}`: {error}", home.display())))?;
    if names.is_empty() {
        let message = format!(
            "the bundle `{}` has no evals: write `{FOLDER}/NAME.toml`, or record one from a job with `anthill eval record JOB`",
            home.display()
        );
        return Err(refused(message));
    }
    if let Some(only) = only.filter(|only| !names.iter().any(|name| name == only)) {
        let known: Vec<&str> = names.iter().map(String::as_str).collect();
        let message = format!("unknown eval `{only}`{}", hint(only, &known));
        return Err(UserError::new(&codes::USAGE, message));
    }
    let wanted = names
        .into_iter()
        .filter(|name| only.is_none_or(|only| only == name));
    wanted.map(|name| load_one(home, name, &bundle)).collect()
}

/// Returns the sorted names of a bundle's evals.
fn eval_names(home: &Path) -> io::Result<Vec<String>> {
    let entries = match fs::read_dir(home.join(FOLDER)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?,
    };
    let mut names = Vec::new();
    for entry in entries {
        let name = entry?.file_name();
        // Skip the directories that contain the evals' documents.
        names.extend(name.to_string_lossy().strip_suffix(".toml").map(str::to_owned));
    }
    names.sort();
    Ok(names)
}

fn load_one(home: &Path, name: String, bundle: &Path) -> Result<LoadedEval, UserError> {
    let path = home.join(FOLDER).join(format!("{name}.toml"));
    let refused =
        |flaw: &dyn fmt::Display| UserError::new(&codes::SPEC_VALUE, format!("{}: {flaw}", path.display()));
    if !is_name(&name) {
        let flaw = format!("invalid name `{name}`: expected 1 to 63 characters of a-z, 0-9, - and _");
        return Err(refused(&flaw));
    }
    let eval: Eval = document::load(&path, &codes::SPEC_MISSING)?;
    if let Some(flaw) = eval.expect.validation_error() {
        return Err(refused(&flaw));
    }
    let (mut spec, file) = match &eval.job {
        EvalJob::Inline(spec) => (JobSpec::clone(spec), path.clone()),
        EvalJob::File(job) => {
            let file = home.join(job);
            (document::load(&file, &codes::SPEC_MISSING)?, file)
        }
    };
    spec.bundle = Some(BundleRef::Folder(bundle.to_owned()));
    spec.budget = merge_limits(&eval.budget, &spec.budget);
    spec.work.workers_max = 1;
    spec.draft |= embedded::needs_draft(bundles::open(bundle)?.bundle());
    let folder = match &eval.job {
        EvalJob::Inline(_) => home,
        EvalJob::File(_) => file.parent().unwrap_or(home),
    };
    let shown = file.display().to_string();
    let job = job_file::finalize_spec(spec, (folder, &shown), JobFlags::default())?;
    Ok(LoadedEval {
        name,
        eval,
        job,
        kept: None,
    })
}

/// Returns the limits in `own`, with unset ones taken from `others`.
fn merge_limits(own: &BudgetLimits, others: &BudgetLimits) -> BudgetLimits {
    BudgetLimits {
        tokens_in: own.tokens_in.or(others.tokens_in),
        tokens_out: own.tokens_out.or(others.tokens_out),
        usd: own.usd.or(others.usd),
        tool_calls: own.tool_calls.or(others.tool_calls),
        steps: own.steps.or(others.steps),
        wall: own.wall.or(others.wall),
        agents: own.agents.or(others.agents),
        search_steps: own.search_steps.or(others.search_steps),
    }
}

// Former names, for backward compatibility.
#[doc(hidden)]
pub use self::{
    BundleComparison as Comparison, BundleWithFiles as KeptBundle, ComparedMetric as Figure,
    EvalRunner as Matrix, EvalTally as Tally, LoadedEval as ReadyEval, RecordedEval as Recorded,
    extract_commit as at_commit, load_by_address as at_address, load_evals as ready,
};

#[cfg(test)]
mod tests;
