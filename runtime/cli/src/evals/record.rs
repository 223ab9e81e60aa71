//! Creates an eval from a recorded job: its spec as submitted, its documents and its outcome.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anthill_api::eval::RecordedJob;
use anthill_contracts::codes;
use anthill_contracts::digest::Digest;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::{JobId, is_name};
use anthill_contracts::job::bundle::BundleRef;
use anthill_contracts::job::spec::{InputSpec, JobSpec};
use anthill_contracts::ports::services::JobReads;
use serde::Serialize;

use super::{FOLDER, documents};
use crate::config::Config;
use crate::console::CommandFailure;
use crate::{boot, bundles, job_file};

/// An eval that was recorded from a job.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct RecordedEval {
    pub file: PathBuf,
    /// The bundle's directory.
    #[serde(skip)]
    pub bundle: PathBuf,
    pub name: String,
    /// The number of documents copied next to the eval. Inputs that are too large, or are inside the bundle, are
    /// referenced by path instead.
    pub copied: usize,
}

/// Records a job as an eval and writes it to `out`, which defaults to `evals/NAME.toml` in the current directory.
/// `places` gives the local paths of the job's inputs if it ran on another machine.
pub async fn record(
    (jobs, config): (&dyn JobReads, &Config),
    job_id: JobId,
    (places, out): (Vec<PathBuf>, Option<PathBuf>),
) -> Result<RecordedEval, CommandFailure> {
    let mut job = RecordedJob::read(jobs, job_id).await?;
    let out = out.unwrap_or_else(|| Path::new(FOLDER).join(format!("{}.toml", job.row.name)));
    let (bundle, name) = parse_eval_path(&out)?;
    let ran_on = match &job.spec.bundle {
        Some(BundleRef::Kept { name, .. }) => name.clone(),
        _ => String::new(),
    };
    let target = bundles::read(&bundle)?.bundle.name;
    if ran_on != target {
        let message = format!(
            "{job_id} ran on the bundle `{ran_on}`, but `{}` would belong to `{target}`, which has different roles",
            out.display()
        );
        return Err(UserError::new(&codes::USAGE, message).into());
    }
    if !places.is_empty() {
        job_file::resolve_inputs(&mut job.spec, Path::new(""), places)?;
    }
    let (inputs, copied) = record_inputs(&job.spec, &job.documents, &bundle, &name, config).await?;
    job.spec.inputs = inputs;
    let text = job.into_file()?;
    documents::write(&out, text.as_bytes()).await?;
    Ok(RecordedEval {
        file: out,
        bundle,
        name,
        copied,
    })
}

/// Returns the bundle directory and the eval name for the path `out`. Fails if that eval already exists.
fn parse_eval_path(out: &Path) -> Result<(PathBuf, String), UserError> {
    let refused = |why: &str| {
        let message = format!("invalid file `{}`: {why}", out.display());
        UserError::new(&codes::USAGE, message)
    };
    let name = out
        .file_name()
        .and_then(|name| name.to_str()?.strip_suffix(".toml"));
    let folder = out.parent().filter(|folder| folder.ends_with(FOLDER));
    let (Some(name), Some(folder)) = (name.filter(|name| is_name(name)), folder) else {
        return Err(refused("expected a path such as `BUNDLE/evals/NAME.toml`"));
    };
    let bundle = match folder.parent() {
        Some(bundle) if !bundle.as_os_str().is_empty() => bundle,
        _ => Path::new("."),
    };
    if !bundle.join("bundle.toml").is_file() {
        return Err(refused(
            "it is not inside a bundle; specify one with `--out BUNDLE/evals/NAME.toml`",
        ));
    }
    if out.symlink_metadata().is_ok() || bundle.join(FOLDER).join(name).symlink_metadata().is_ok() {
        return Err(refused("an eval with this name already exists"));
    }
    Ok((bundle.to_owned(), name.to_owned()))
}

/// Returns the eval's inputs and the number of documents that were copied for it.
async fn record_inputs(
    spec: &JobSpec,
    read: &BTreeMap<String, Digest>,
    bundle: &Path,
    name: &str,
    config: &Config,
) -> Result<(Vec<InputSpec>, usize), CommandFailure> {
    if spec.inputs.is_empty() {
        return Ok((Vec::new(), 0));
    }
    let sources = boot::open_sources(spec, &config.data.dir).map_err(UserError::from)?;
    let listed = sources.list().map_err(UserError::from)?.documents;
    let there: BTreeMap<&str, Digest> = listed
        .iter()
        .map(|document| (document.path.as_str(), document.digest))
        .collect();
    let is_other = |(path, digest): &(&String, &Digest)| there.get(path.as_str()) != Some(*digest);
    if let Some((path, _)) = read.iter().find(is_other) {
        let message = format!("`{path}` is missing or has changed since the job read it");
        return Err(UserError::new(&codes::INPUT_CHANGED, message).into());
    }
    let home = bundle.canonicalize().unwrap_or_else(|_| bundle.to_owned());
    let within = |input: &InputSpec| Some(input.path.strip_prefix(&home).ok()?.to_owned());
    let is_apart = spec.inputs.iter().any(|input| within(input).is_none());
    // A workspace is not copied, because it contains other files besides its documents.
    if is_apart && documents::fit_copy_limit(&listed) && spec.workspace.is_none() {
        let folder = Path::new(FOLDER).join(name);
        documents::copy(spec, &listed, &bundle.join(&folder)).await?;
        let input = InputSpec {
            path: folder,
            include: Vec::new(),
            exclude: Vec::new(),
        };
        return Ok((vec![input], listed.len()));
    }
    let named = spec.inputs.iter().map(|input| InputSpec {
        path: match within(input) {
            Some(path) if path.as_os_str().is_empty() => PathBuf::from("."),
            Some(path) => path,
            None => input.path.clone(),
        },
        ..input.clone()
    });
    Ok((named.collect(), 0))
}

#[cfg(test)]
mod tests;
