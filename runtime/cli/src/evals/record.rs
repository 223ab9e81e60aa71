//! Makes an eval of a job that ran: the job as it was asked for, its documents, and what came of it.
//!
//! The eval expects what a program can compare: how the job ended, how good its checks found the work, and those parts
//! of the result that another run would repeat. The words of a model differ from run to run; those of programs do not,
//! unless they were shown what other jobs have learned: an eval begins without that.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anthill_contracts::codes;
use anthill_contracts::digest::Digest;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::{JobId, is_name};
use anthill_contracts::job::bundle::BundleRef;
use anthill_contracts::job::event::JobEvent;
use anthill_contracts::job::plan::{Condition, Constant, NodeKind, PlanNode};
use anthill_contracts::job::spec::{InputSpec, JobSpec, Quality, WorkSpec};
use anthill_contracts::job::workspace::WorkspaceSpec;
use anthill_contracts::ports::colony::JobReads;
use anthill_contracts::ports::store::{JobRow, JobStatus};
use serde::Serialize;
use serde_json::Value;

use super::verdict::value_of;
use super::{Expect, FOLDER, documents};
use crate::config::Config;
use crate::console::Failure;
use crate::view::score::Score;
use crate::{boot, bundles, job_file};

/// Frames that are read at once.
const PAGE_FRAMES: usize = 500;

/// Most bytes of a text in a result that is expected word for word.
const TEXT_BYTES_MAX: usize = 4096;

/// What was made.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Recorded {
    /// The eval's file.
    pub file: PathBuf,
    /// The folder of its bundle.
    #[serde(skip)]
    pub bundle: PathBuf,
    /// Its name.
    pub name: String,
    /// Documents that were copied beside it. What is too large, or lies in the bundle, is named by its path.
    pub copied: usize,
}

/// A job as its journal tells it.
#[derive(Default)]
struct Told {
    spec: Option<Arc<JobSpec>>,
    /// The documents that its tasks were given, with the hashes that they had.
    read: BTreeMap<String, Digest>,
    /// Whether an agent was shown anything that was learned.
    was_shown: bool,
}

/// Writes the eval of a job to a file `BUNDLE/evals/NAME.toml`, by default to the bundle of the current folder. `places`
/// are those of its documents on this machine, where it has read them on another one.
pub async fn record(
    (jobs, config): (&dyn JobReads, &Config),
    job_id: JobId,
    (places, out): (Vec<PathBuf>, Option<PathBuf>),
) -> Result<Recorded, Failure> {
    let row = jobs.show(job_id).await?.row;
    if matches!(row.status, JobStatus::Running | JobStatus::Cancelled) {
        let message = format!(
            "{job_id} is {}: an eval can only be recorded from a job that ran to its end",
            row.status
        );
        return Err(UserError::new(&codes::USAGE, message).into());
    }
    let out = out.unwrap_or_else(|| Path::new(FOLDER).join(format!("{}.toml", row.name)));
    let (bundle, name) = place_of(&out)?;
    let told = told(jobs, job_id).await?;
    let spec = told.spec.as_ref().ok_or_else(|| {
        UserError::new(
            &codes::DATA_CORRUPT,
            format!("the journal of {job_id} does not start with the job's submission"),
        )
    })?;
    if spec.rows.is_some() {
        return Err(UserError::new(
            &codes::USAGE,
            "a job with `rows` cannot be recorded: score its table with `--expected` instead",
        )
        .into());
    }
    let ran_on = match &spec.bundle {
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
    let mut spec = JobSpec::clone(spec);
    if std::mem::take(&mut spec.work.default_answer_limit) {
        spec.work.omits_answer_limit = WorkSpec::default().omits_answer_limit;
    }
    if !places.is_empty() {
        job_file::place_inputs(&mut spec, Path::new(""), places)?;
    }
    let (inputs, copied) = inputs((&spec, &told.read), (&bundle, &name), config).await?;
    let spec = JobSpec {
        bundle: None,
        inputs,
        submitter: None,
        trace: None,
        workspace: spec.workspace.map(|copy| WorkspaceSpec {
            hidden: copy.hidden,
            ..WorkspaceSpec::default()
        }),
        ..spec
    };
    let result = match row.output {
        Some(digest) => value_of(jobs.body(job_id, digest).await?.bytes()),
        None => Value::Null,
    };
    let text = text(&spec, &expected((&spec, &row), &result, &told))?;
    documents::write(&out, text.as_bytes()).await?;
    Ok(Recorded {
        file: out,
        bundle,
        name,
        copied,
    })
}

/// The folder of the bundle and the name of the eval that a file belongs to. Nothing that is there is touched.
fn place_of(out: &Path) -> Result<(PathBuf, String), UserError> {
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

async fn told(jobs: &dyn JobReads, job_id: JobId) -> Result<Told, Failure> {
    let mut told = Told::default();
    let mut next = 1;
    loop {
        let frames = jobs.frames(job_id, next, PAGE_FRAMES).await?;
        let Some(last) = frames.last() else {
            return Ok(told);
        };
        next = last.seq + 1;
        for event in frames.iter().flat_map(|frame| &frame.events) {
            match event {
                JobEvent::JobSubmitted { spec } => told.spec = Some(Arc::clone(spec)),
                JobEvent::NodeExpanded { items, .. } | JobEvent::NodeGrown { items, .. } => {
                    let documents = items.iter().filter_map(|item| item.document.as_ref());
                    told.read
                        .extend(documents.map(|slice| (slice.path.clone(), slice.digest)));
                }
                JobEvent::SignalExposed { receipt, .. } => {
                    told.was_shown |= receipt.exposures.iter().any(|exposure| exposure.kept);
                }
                _ => {}
            }
        }
    }
}

/// The inputs of the eval, and how many documents were copied for it.
async fn inputs(
    (spec, read): (&JobSpec, &BTreeMap<String, Digest>),
    (bundle, name): (&Path, &str),
    config: &Config,
) -> Result<(Vec<InputSpec>, usize), Failure> {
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
    // A workspace has more files than its documents.
    if is_apart && documents::are_small(&listed) && spec.workspace.is_none() {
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

/// What would hold again.
fn expected((spec, job): (&JobSpec, &JobRow), result: &Value, told: &Told) -> Expect {
    // An eval knows nothing of what the job had learned from others, and may be worse without it.
    let score = job.score.as_ref().filter(|_| !spec.knowledge.used);
    let score = score.map(|sums| Score::of(sums).all.score.mean);
    Expect {
        status: job.status,
        // Down to hundredths: the next run need not be as good to the last digit.
        score_min: score.and_then(|score| Quality::from_share((score * 100.0).floor() / 100.0)),
        result: conditions(result, job.spent.tokens_out > 0 || told.was_shown),
    }
}

/// Conditions on the first level of a result. Where it varies from run to run, because models or lessons had a part in it, only on
/// values that are true or false.
fn conditions(result: &Value, varies: bool) -> Vec<Condition> {
    let constant = |value: &Value| match value {
        Value::Bool(truth) => Some(Constant::Truth(*truth)),
        Value::Number(number) if !varies => Some(Constant::Number(number.clone())),
        Value::String(text) if !varies && text.len() <= TEXT_BYTES_MAX => Some(Constant::Text(text.clone())),
        _ => None,
    };
    let holds = |at: Option<String>, value: &Value| {
        Some(Condition {
            at,
            is: Some(constant(value)?),
            ..Condition::default()
        })
    };
    match result {
        Value::Object(fields) => {
            let pointer = |name: &String| format!("/{}", name.replace('~', "~0").replace('/', "~1"));
            fields
                .iter()
                .filter_map(|(name, value)| holds(Some(pointer(name)), value))
                .collect()
        }
        value => holds(None, value).into_iter().collect(),
    }
}

/// The text of the file, without keys that have their default value.
fn text(spec: &JobSpec, expect: &Expect) -> Result<String, UserError> {
    #[derive(Serialize)]
    struct File {
        job: toml::Value,
        expect: toml::Value,
    }
    let written = || -> Result<String, toml::ser::Error> {
        let nothing = serde_json::json!({ "name": "", "goal": "" });
        let usual: JobSpec =
            serde_json::from_value(nothing).expect("a job needs no more than a name and a goal");
        let mut job = without(toml::Value::try_from(spec)?, &toml::Value::try_from(usual)?);
        let mut node = toml::Table::try_from(PlanNode::new("", NodeKind::Join))?;
        // Every node says what it does.
        node.remove("kind");
        each(
            job.get_mut("plan").and_then(|plan| plan.get_mut("nodes")),
            &node.into(),
        );
        let mut expect = toml::Value::try_from(expect)?;
        let condition = toml::Value::try_from(Condition::default())?;
        each(expect.get_mut("result"), &condition);
        toml::to_string_pretty(&File { job, expect })
    };
    let text = written().map_err(|error| {
        let message = format!("cannot serialize the job as TOML: {error}");
        UserError::new(&codes::SPEC_VALUE, message)
    })?;
    Ok(format!(
        "# Recorded from a job. `anthill eval run` checks the bundle against this outcome.\n\n{text}"
    ))
}

/// Leaves the default values out of each element of a list.
fn each(list: Option<&mut toml::Value>, usual: &toml::Value) {
    for element in list.and_then(toml::Value::as_array_mut).into_iter().flatten() {
        let whole = std::mem::replace(element, toml::Value::Boolean(false));
        *element = without(whole, usual);
    }
}

/// A table without the entries that the usual one has too.
fn without(value: toml::Value, usual: &toml::Value) -> toml::Value {
    let table = match value {
        toml::Value::Table(table) => table,
        other => return other,
    };
    let shorter = table
        .into_iter()
        .filter_map(|(name, value)| match usual.get(&name) {
            None => Some((name, value)),
            Some(usual) if *usual == value => None,
            Some(usual) => Some((name, without(value, usual))),
        });
    toml::Value::Table(shorter.collect())
}

#[cfg(test)]
mod tests;
