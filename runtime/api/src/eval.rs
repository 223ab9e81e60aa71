//! Derives an eval from a finished job: the job as it was submitted, and its outcome.
//!
//! The eval expects only what a program can compare: the job's final status, its score from the checks, and the parts of the
//! result that another run would repeat. A model's text differs between runs. A program's output is repeatable, unless the
//! program was shown knowledge from other jobs, which an eval does not get.

use std::collections::BTreeMap;
use std::sync::Arc;

use anthill_contracts::codes;
use anthill_contracts::digest::Digest;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::JobId;
use anthill_contracts::job::event::JobEvent;
use anthill_contracts::job::plan::{Constant, NodeKind, PlanCondition, PlanNode};
use anthill_contracts::job::spec::{JobSpec, Quality, WorkSpec};
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::job::workspace::WorkspaceSpec;
use anthill_contracts::ports::services::JobReads;
use anthill_contracts::ports::store::{JobRow, JobStatus};
use anthill_text::long_integer;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The number of frames read per request.
const PAGE_FRAMES: usize = 500;

/// The maximum length of a string in a result that is expected verbatim.
const TEXT_BYTES_MAX: usize = 4096;

/// Expected outcome of an eval's job.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Expect {
    /// Expected final status of the job.
    pub status: JobStatus,
    /// Minimum score from the job's checks, from 0 to 1.
    pub score_min: Option<Quality>,
    /// Conditions that the result must meet, in the syntax of plan conditions: `{at = "/total", above = 0}`.
    pub result: Vec<PlanCondition>,
}

impl Default for Expect {
    fn default() -> Self {
        Self {
            status: JobStatus::Succeeded,
            score_min: None,
            result: Vec::new(),
        }
    }
}

impl Expect {
    /// Returns a description of the first invalid condition, if any.
    pub fn validation_error(&self) -> Option<String> {
        let flaw = |condition: &PlanCondition| {
            let at = condition.at.as_deref().unwrap_or_default();
            if condition.comparisons() != 1 {
                Some("specify exactly one of `is`, `not`, `above` and `below`")
            } else if !condition.of.is_empty() {
                Some("remove `of`: the condition applies to the job's result")
            } else if !at.is_empty() && !at.starts_with('/') {
                Some("`at`: expected a JSON pointer, which starts with `/`")
            } else {
                None
            }
        };
        let mut errors = (1..).zip(&self.result);
        errors.find_map(|(number, condition)| {
            Some(format!(
                "`expect.result`, condition {number}: {}",
                flaw(condition)?
            ))
        })
    }
}

/// The parts of a finished job that its eval needs.
pub struct RecordedJob {
    pub row: JobRow,
    /// The job as it was submitted.
    pub spec: JobSpec,
    /// The hashes, by path, of the documents that the job's tasks were given.
    pub documents: BTreeMap<String, Digest>,
    expect: Expect,
}

impl RecordedJob {
    /// Whether a job has an outcome that another run could reproduce, that is, it is not running, cancelled,
    /// interrupted or held.
    pub fn has_outcome(job: &JobRow) -> bool {
        let is_stopped = matches!(job.reason, Some(ReasonCode::Interrupted | ReasonCode::Held));
        !is_stopped && !matches!(job.status, JobStatus::Running | JobStatus::Cancelled)
    }

    /// Reads a job. Fails if no eval can be recorded from it.
    pub async fn read(jobs: &dyn JobReads, job_id: JobId) -> Result<Self, UserError> {
        let row = jobs.show(job_id).await?.row;
        if job_id.is_call() || job_id.is_child() {
            let message =
                format!("{job_id} is a plain call or a child job: choose a job from `anthill job list`");
            return Err(UserError::new(&codes::USAGE, message));
        }
        if !Self::has_outcome(&row) {
            let message = format!(
                "{job_id} is {}: an eval can only be recorded from a job that ran to its end",
                row.status
            );
            return Err(UserError::new(&codes::USAGE, message));
        }
        let told = scan_journal(jobs, job_id).await?;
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
            ));
        }

        let mut spec = JobSpec::clone(spec);
        if std::mem::take(&mut spec.work.default_answer_limit) {
            spec.work.omits_answer_limit = WorkSpec::default().omits_answer_limit;
        }
        let result = match row.output {
            Some(digest) => result_value(jobs.body(job_id, digest).await?.bytes()),
            None => Value::Null,
        };
        Ok(Self {
            expect: expectations(&spec, &row, &result, &told),
            documents: told.documents,
            row,
            spec,
        })
    }

    /// Returns the text of the eval's file.
    pub fn into_file(self) -> Result<String, UserError> {
        let spec = JobSpec {
            bundle: None,
            submitter: None,
            trace: None,
            user: None,
            labels: BTreeMap::new(),
            workspace: self.spec.workspace.map(|copy| WorkspaceSpec {
                hidden: copy.hidden,
                ..WorkspaceSpec::default()
            }),
            ..self.spec
        };
        file_text(&spec, &self.expect)
    }

    /// Like [`Self::into_file`], but fails if the eval needs input documents.
    pub(crate) fn into_standalone_file(self) -> Result<String, UserError> {
        if !self.spec.inputs.is_empty() {
            let message = format!(
                "the eval needs the job's documents: run `anthill eval record {}` in its bundle",
                self.row.job_id
            );
            return Err(UserError::new(&codes::USAGE, message));
        }
        self.into_file()
    }
}

/// The information that an eval needs from a job's journal.
#[derive(Default)]
struct EvalJournalScan {
    spec: Option<Arc<JobSpec>>,
    /// The hashes, by path, of the documents that the job's tasks were given.
    documents: BTreeMap<String, Digest>,
    was_shown_knowledge: bool,
}

async fn scan_journal(jobs: &dyn JobReads, job_id: JobId) -> Result<EvalJournalScan, UserError> {
    let mut told = EvalJournalScan::default();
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
                    told.documents
                        .extend(documents.map(|slice| (slice.path.clone(), slice.digest)));
                }
                JobEvent::SignalExposed { receipt, .. } => {
                    told.was_shown_knowledge |= receipt.exposures.iter().any(|exposure| exposure.kept);
                }
                _ => {}
            }
        }
    }
}

/// Parses a result for conditions: a JSON object or array, or else trimmed text.
pub fn result_value(body: &[u8]) -> Value {
    // Text such as `12` is valid JSON too, but must remain a string.
    let begins_data = matches!(body.trim_ascii_start().first(), Some(b'{' | b'['));
    let data = begins_data.then(|| long_integer::parse(body).ok()).flatten();
    data.unwrap_or_else(|| Value::from(String::from_utf8_lossy(body).trim()))
}

/// Returns the expectations that another run of the job should meet.
fn expectations(spec: &JobSpec, job: &JobRow, result: &Value, scan: &EvalJournalScan) -> Expect {
    // An eval runs without the knowledge that the job had, and may score lower as a result.
    let score = job.score.as_ref().filter(|_| !spec.knowledge.used);
    let milli = score.map(|sums| {
        (sums.with.sum_milli + sums.control.sum_milli + sums.unaided.sum_milli) / sums.tasks().max(1)
    });
    Expect {
        status: job.status,
        // Round down to hundredths, so that the next run need not match the last digit.
        score_min: milli
            .and_then(|milli| u16::try_from(milli / 10 * 10).ok())
            .map(Quality),
        result: conditions(result, job.spent.tokens_out > 0 || scan.was_shown_knowledge),
    }
}

/// Returns conditions on the top-level values of a result. Set `varies` if models or lessons contributed to the result. Only
/// booleans then get conditions, because other values differ between runs.
fn conditions(result: &Value, varies: bool) -> Vec<PlanCondition> {
    let constant = |value: &Value| match value {
        Value::Bool(truth) => Some(Constant::Truth(*truth)),
        Value::Number(number) if !varies => Some(Constant::Number(number.clone())),
        Value::String(text) if !varies && text.len() <= TEXT_BYTES_MAX => Some(Constant::Text(text.clone())),
        _ => None,
    };
    let holds = |at: Option<String>, value: &Value| {
        Some(PlanCondition {
            at,
            is: Some(constant(value)?),
            ..PlanCondition::default()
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

/// Serializes an eval's file, omitting keys that have their default value.
pub fn file_text(spec: &JobSpec, expect: &Expect) -> Result<String, UserError> {
    #[derive(Serialize)]
    struct File {
        job: toml::Value,
        expect: toml::Value,
    }
    let written = || -> Result<String, toml::ser::Error> {
        let nothing = serde_json::json!({ "name": "", "goal": "" });
        let default: JobSpec =
            serde_json::from_value(nothing).expect("a job needs no more than a name and a goal");
        let mut job = strip_defaults(toml::Value::try_from(spec)?, &toml::Value::try_from(default)?);
        let mut node = toml::Table::try_from(PlanNode::new("", NodeKind::Join))?;
        // Every node must state its `kind`, so it has no default.
        node.remove("kind");
        strip_defaults_in_list(
            job.get_mut("plan").and_then(|plan| plan.get_mut("nodes")),
            &node.into(),
        );
        let mut expect = toml::Value::try_from(expect)?;
        let condition = toml::Value::try_from(PlanCondition::default())?;
        strip_defaults_in_list(expect.get_mut("result"), &condition);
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

/// Removes the default values from each element of a list.
fn strip_defaults_in_list(list: Option<&mut toml::Value>, default: &toml::Value) {
    for element in list.and_then(toml::Value::as_array_mut).into_iter().flatten() {
        let whole = std::mem::replace(element, toml::Value::Boolean(false));
        *element = strip_defaults(whole, default);
    }
}

/// Recursively removes the entries of a table that equal their counterparts in `default`.
fn strip_defaults(value: toml::Value, default: &toml::Value) -> toml::Value {
    let table = match value {
        toml::Value::Table(table) => table,
        other => return other,
    };
    let shorter = table
        .into_iter()
        .filter_map(|(name, value)| match default.get(&name) {
            None => Some((name, value)),
            Some(default) if *default == value => None,
            Some(default) => Some((name, strip_defaults(value, default))),
        });
    toml::Value::Table(shorter.collect())
}

// Former names, for backward compatibility.
#[doc(hidden)]
impl Expect {
    pub fn flaw(&self) -> Option<String> {
        self.validation_error()
    }
}

#[cfg(test)]
mod tests;
