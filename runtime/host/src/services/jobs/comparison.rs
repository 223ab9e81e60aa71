//! Comparison of two jobs: reads each journal once, frame by frame, and compares their [summaries](summary).

use anthill_contracts::codes;
use anthill_contracts::digest::Blob;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::JobId;
use anthill_contracts::job::bundle::{Bundle, BundleRef};
use anthill_contracts::job::comparison::{ComparisonAspect, JobComparison};
use anthill_contracts::ports::store::{JobRow, StoreError};
use anthill_text::long_integer;
use serde_json::Value;
use summary::{ComparisonSummary, ComparisonSummaryBuilder};

use super::tenant_scope::{TenantScope, VisibleJob};

mod summary;
mod tables;

/// Number of frames in one read.
const PAGE_FRAMES: usize = 512;
/// Maximum size of a result that is compared line by line.
const RESULT_BYTES_MAX: usize = 256 * 1024;

/// Compares two of a caller's jobs. Jobs of different tenants are rejected, even if the caller can see both.
pub(super) async fn compare(scope: &TenantScope, [from, to]: [JobId; 2]) -> Result<JobComparison, UserError> {
    let jobs = [scope.row(from).await?, scope.row(to).await?];
    if jobs[0].tenant != jobs[1].tenant {
        let message = "cannot compare jobs that belong to different tenants";
        return Err(UserError::new(&codes::REQUEST_INVALID, message));
    }
    let mut sheets = [
        summarize(scope, &jobs[0]).await?,
        summarize(scope, &jobs[1]).await?,
    ];
    tables::compare(scope, [from, to], &mut sheets).await?;
    Ok(summary::compare(jobs, &sheets))
}

/// Reads a job's journal and builds its summary.
async fn summarize(scope: &TenantScope, job: &JobRow) -> Result<ComparisonSummary, UserError> {
    let visible = scope.authorize(job.job_id).await?;
    let mut account = ComparisonSummaryBuilder::new(job.job_id);
    let mut next = 1;
    loop {
        let frames = visible.frames(next, PAGE_FRAMES).await?;
        let Some(last) = frames.last() else { break };
        next = last.seq + 1;
        for event in frames.iter().flat_map(|frame| &frame.events) {
            account.apply(event);
        }
    }
    let bundle = load_bundle(&visible, &account).await?;
    let mut sheet = account.build(job, &bundle);
    for (tool, arguments) in visible.effects().await? {
        sheet
            .entry((ComparisonAspect::Effects, Some(tool)))
            .or_default()
            .push(arguments);
    }
    if let Some(output) = job.output {
        sheet.insert(
            (ComparisonAspect::Result, None),
            result_lines(&visible.blob(output).await?),
        );
    }
    Ok(sheet)
}

/// Splits a result into lines, with JSON pretty-printed. A large result yields only its digest.
fn result_lines(result: &Blob) -> Vec<String> {
    if result.bytes().len() > RESULT_BYTES_MAX {
        return vec![result.digest().to_string()];
    }
    let text = match long_integer::parse(result.bytes()) {
        Ok(Value::String(text)) => text,
        Ok(value) => format!("{value:#}"),
        Err(_) => String::from_utf8_lossy(result.bytes()).into_owned(),
    };
    text.lines().map(|line| line.trim().to_owned()).collect()
}

/// Loads a job's stored bundle. A missing one is treated as empty, with no roles to compare.
async fn load_bundle(job: &VisibleJob, builder: &ComparisonSummaryBuilder) -> Result<Bundle, StoreError> {
    let Some(BundleRef::Kept { address, .. }) = builder.bundle() else {
        return Ok(Bundle::default());
    };
    match job.blob(*address).await {
        Ok(body) => Ok(serde_json::from_slice(body.bytes()).unwrap_or_default()),
        Err(StoreError::NoBlob { .. }) => Ok(Bundle::default()),
        Err(error) => Err(error),
    }
}
