//! `result.json`: the provenance of a result, for programs and for people who find the files later.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use anthill_contracts::codes;
use anthill_contracts::digest::Digest;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::JobId;
use anthill_contracts::job::budget::Amount;
use anthill_contracts::job::bundle::BundleRef;
use anthill_contracts::job::failures::FailureSummary;
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::model::Billing;
use anthill_contracts::ports::store::{JobRow, JobStatus};
use serde::{Deserialize, Serialize};

use super::ResultFile;
use crate::results::REPORT;
use crate::view::effects::Effects;
use crate::view::score::Score;

/// The text that precedes the checksum in a report.
const CHECKSUM_PREFIX: &str = "\"checksum\": \"";

/// The maximum size of a report that is read back. A larger file is not treated as a report.
const BYTES_MAX: u64 = 1024 * 1024;

/// The contents of `result.json`.
#[derive(Debug, Serialize)]
struct ResultReport<'a> {
    job_id: JobId,
    name: &'a str,
    goal: &'a str,
    /// The bundle that ran the job, as `NAME@ADDRESS`.
    bundle: Option<&'a BundleRef>,
    status: JobStatus,
    /// The reason why the result is partial, if it is.
    reason: Option<ReasonCode>,
    detail: Option<&'a str>,
    submitted_at: Timestamp,
    ended_at: Timestamp,
    tasks: u64,
    tasks_succeeded: u64,
    tasks_reused: u64,
    spent: Amount,
    saved: Amount,
    #[serde(skip_serializing_if = "Billing::is_empty")]
    billing: Billing,
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    warnings: &'a [String],
    #[serde(skip_serializing_if = "Option::is_none")]
    trouble: Option<&'a FailureSummary>,
    score: Option<Score>,
    #[serde(skip_serializing_if = "Option::is_none")]
    effects: Option<&'a Effects>,
    #[serde(flatten)]
    proof: ResultHashes,
}

/// The hashes that show which job the files belong to, and that they are unmodified.
#[derive(Debug, Serialize, Deserialize)]
struct ResultHashes {
    /// The hash of the job's goal and inputs. A later job with the same hash may replace these files.
    question: Digest,
    /// The content hash of each result file.
    files: BTreeMap<String, Digest>,
    /// The hash of this file, computed with this field set to an empty string.
    checksum: String,
}

/// Builds `result.json` for a job and its result files.
pub(crate) fn build(
    row: &JobRow,
    effects: &Effects,
    bundle: Option<&BundleRef>,
    question: Digest,
    files: &[(String, Digest)],
) -> Result<ResultFile, UserError> {
    let report = ResultReport {
        job_id: row.job_id,
        name: &row.name,
        goal: &row.goal,
        bundle,
        status: row.status,
        reason: row.reason,
        detail: row.detail.as_deref(),
        submitted_at: row.submitted_at,
        ended_at: row.updated_at,
        tasks: row.tasks,
        tasks_succeeded: row.tasks_succeeded,
        tasks_reused: row.tasks_reused,
        spent: row.spent,
        saved: row.saved,
        billing: row.billing,
        warnings: &row.warnings,
        trouble: row.trouble.as_deref(),
        score: row.score.as_ref().map(Score::of),
        effects: (!effects.is_empty()).then_some(effects),
        proof: ResultHashes {
            question,
            files: files.iter().cloned().collect(),
            checksum: String::new(),
        },
    };
    let json =
        serde_json::to_string_pretty(&report).map_err(|error| UserError::new(&codes::DEFECT, error))?;
    let checksum = format!("{CHECKSUM_PREFIX}{}", Digest::of(json.as_bytes()));
    let json = format!("{}\n", json.replacen(CHECKSUM_PREFIX, &checksum, 1));
    Ok((REPORT.to_owned(), json.into_bytes()))
}

/// Whether the `result.json` in `folder` lists a file with this name and content hash. The report must be unmodified,
/// and must be for the same goal and inputs (`question`). It always counts as listing itself.
pub(crate) fn vouches_for(folder: &Path, name: &str, content: Digest, question: Digest) -> bool {
    let path = folder.join(REPORT);
    let is_small = fs::metadata(&path).is_ok_and(|file| file.is_file() && file.len() <= BYTES_MAX);
    let json = is_small.then(|| fs::read_to_string(&path).ok()).flatten();
    let proof = json.and_then(|json| {
        let proof: ResultHashes = serde_json::from_str(&json).ok()?;
        let blank = json.trim_end().replacen(&proof.checksum, "", 1);
        (Digest::of(blank.as_bytes()).to_string() == proof.checksum).then_some(proof)
    });
    proof.is_some_and(|proof| {
        proof.question == question && (name == REPORT || proof.files.get(name) == Some(&content))
    })
}

#[cfg(test)]
mod tests;
