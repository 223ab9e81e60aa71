//! Comparison of two jobs: reads each journal once, frame by frame, and compares their [summaries](sheet).

use anthill_contracts::codes;
use anthill_contracts::digest::Blob;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::JobId;
use anthill_contracts::job::bundle::{Bundle, BundleRef};
use anthill_contracts::job::comparison::{Comparison, Subject};
use anthill_contracts::ports::store::{JobRow, StoreError};
use serde_json::Value;
use sheet::{Account, Sheet};

use super::wall::{VisibleJob, Wall};

mod sheet;

/// Number of frames in one read.
const FRAMES_AT_ONCE: usize = 512;
/// Maximum size of a result that is compared line by line.
const RESULT_BYTES_MAX: usize = 256 * 1024;

/// Compares two of a caller's jobs. Jobs of different tenants are rejected, even if the caller can see both.
pub(super) async fn compare(wall: &Wall, [from, to]: [JobId; 2]) -> Result<Comparison, UserError> {
    let jobs = [wall.row(from).await?, wall.row(to).await?];
    if jobs[0].tenant != jobs[1].tenant {
        let message = "cannot compare jobs that belong to different tenants";
        return Err(UserError::new(&codes::REQUEST_INVALID, message));
    }
    let sheets = [sheet_of(wall, &jobs[0]).await?, sheet_of(wall, &jobs[1]).await?];
    Ok(sheet::compared(jobs, &sheets))
}

/// Reads a job's journal and builds its summary.
async fn sheet_of(wall: &Wall, job: &JobRow) -> Result<Sheet, UserError> {
    let visible = wall.pass(job.job_id).await?;
    let mut account = Account::new(job.job_id);
    let mut next = 1;
    loop {
        let frames = visible.frames(next, FRAMES_AT_ONCE).await?;
        let Some(last) = frames.last() else { break };
        next = last.seq + 1;
        for event in frames.iter().flat_map(|frame| &frame.events) {
            account.take(event);
        }
    }
    let bundle = bundle_of(&visible, &account).await?;
    let mut sheet = account.sheet(job, &bundle);
    for (tool, arguments) in visible.effects().await? {
        sheet
            .entry((Subject::Effects, Some(tool)))
            .or_default()
            .push(arguments);
    }
    if let Some(output) = job.output {
        sheet.insert((Subject::Result, None), lines_of(&visible.body(output).await?));
    }
    Ok(sheet)
}

/// Splits a result into lines, with JSON pretty-printed. A large result yields only its digest.
fn lines_of(result: &Blob) -> Vec<String> {
    if result.bytes().len() > RESULT_BYTES_MAX {
        return vec![result.digest().to_string()];
    }
    let text = match serde_json::from_slice(result.bytes()) {
        Ok(Value::String(text)) => text,
        Ok(value) => format!("{value:#}"),
        Err(_) => String::from_utf8_lossy(result.bytes()).into_owned(),
    };
    text.lines().map(|line| line.trim().to_owned()).collect()
}

/// Loads a job's stored bundle. A missing one is treated as empty, with no roles to compare.
async fn bundle_of(job: &VisibleJob, account: &Account) -> Result<Bundle, StoreError> {
    let Some(BundleRef::Kept { address, .. }) = account.bundle() else {
        return Ok(Bundle::default());
    };
    match job.body(*address).await {
        Ok(body) => Ok(serde_json::from_slice(body.bytes()).unwrap_or_default()),
        Err(StoreError::NoBlob { .. }) => Ok(Bundle::default()),
        Err(error) => Err(error),
    }
}
