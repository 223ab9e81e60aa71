//! Loads a bundle as a job stored it, for comparison with its current version. Its directory may have been deleted or
//! be on another machine.

use std::collections::BTreeMap;

use anthill_contracts::digest::Digest;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::JobId;
use anthill_contracts::job::bundle::{Bundle, BundleRef};
use anthill_contracts::ports::program::ProgramFiles;
use anthill_contracts::ports::services::JobReads;
use anthill_contracts::ports::store::JobFilter;
use anthill_contracts::{codes, stored};

/// The number of recent jobs that are searched for the bundle.
const SEARCHED_JOBS_MAX: usize = 1000;

/// A bundle with the files of its programs.
pub type BundleWithFiles = (Bundle, ProgramFiles);

/// Loads the bundle whose content address starts with `beginning`, from the newest job that used it.
pub async fn load_by_address(jobs: &dyn JobReads, beginning: &str) -> Result<BundleWithFiles, UserError> {
    let (job_id, address) = find_job_by_bundle(jobs, beginning).await?;
    let body = jobs.body(job_id, address).await?;
    let bundle: Bundle = stored::decode_json(format!("the bundle of {job_id}"), body.bytes())?;
    let mut files = BTreeMap::new();
    for (path, digest) in &bundle.files {
        files.insert(path.clone(), jobs.body(job_id, *digest).await?);
    }
    Ok((bundle, ProgramFiles::new(files)))
}

/// Returns the newest job whose bundle address starts with `beginning`, and the full address. Fails if the prefix is
/// ambiguous.
async fn find_job_by_bundle(jobs: &dyn JobReads, beginning: &str) -> Result<(JobId, Digest), UserError> {
    let newest = JobFilter {
        rows_max: SEARCHED_JOBS_MAX,
        ..JobFilter::default()
    };
    let mut found = BTreeMap::new();
    for job in jobs.list(newest).await? {
        if let Some(spec) = jobs.spec(job.row.job_id).await?
            && let Some(BundleRef::Kept { address, .. }) = &spec.bundle
            && address.to_string().starts_with(beginning)
        {
            found.entry(*address).or_insert(job.row.job_id);
        }
    }
    let message = match (found.pop_first(), found.len()) {
        (Some((address, job_id)), 0) => return Ok((job_id, address)),
        (Some(_), others) => format!(
            "{} bundle addresses start with `{beginning}`: use a longer prefix",
            others + 1
        ),
        (None, _) => format!(
            "invalid bundle `{beginning}`: expected the address of a bundle used by one of the last {SEARCHED_JOBS_MAX} jobs; \
             see `anthill bundle list`"
        ),
    };
    Err(UserError::new(&codes::BUNDLE_INVALID, message))
}
