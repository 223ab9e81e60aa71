//! The policy file under which a job last ran without a daemon.
//!
//! Each command that continues such a job starts a new node. If the command is given no policy, it uses the
//! recorded one. Otherwise, omitting `--policy` from `anthill approval approve` would run the rest of the job
//! without rules.

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt as _;
use std::path::{Path, PathBuf};
use std::{fs, io};

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::JobId;

use crate::config::Config;
use crate::console::CommandFailure;
use crate::write_file::write_whole;

/// The subdirectory of the data directory with one file per job, which contains the path of its policy.
const DIRECTORY: &str = "job-policies";

/// Records the policy file of a job.
pub(crate) async fn record(data_dir: &Path, job_id: JobId, policy: &Path) -> Result<(), CommandFailure> {
    let directory = data_dir.join(DIRECTORY);
    let policy = fs::create_dir_all(&directory).and_then(|()| std::path::absolute(policy));
    let policy = policy.map_err(|error| access_error(&directory, &error))?;
    let file = directory.join(job_id.to_string());
    write_whole(&file, policy.as_os_str().as_encoded_bytes())
        .await
        .map(drop)
}

pub(crate) fn recorded_policy(data_dir: &Path, job_id: JobId) -> Result<Option<PathBuf>, UserError> {
    let file = data_dir.join(DIRECTORY).join(job_id.to_string());
    match fs::read(&file) {
        Ok(bytes) => Ok(Some(OsString::from_vec(bytes).into())),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(access_error(&file, &error)),
    }
}

/// Fails if the data directory belongs to a stopped daemon that has a policy or limits which `config` lacks. Running a
/// job in this process would then bypass those restrictions.
pub(crate) fn require_daemon_restrictions(config: &Config) -> Result<(), UserError> {
    let Some(control) = anthill_host::policy::missing_restriction(config) else {
        return Ok(());
    };
    let message = format!(
        "the daemon of this data directory has {control}, but is not running; start it, or pass its configuration with `--config`"
    );
    Err(UserError::new(&codes::USAGE, message))
}

fn access_error(path: &Path, error: &io::Error) -> UserError {
    let message = format!("cannot access `{}`: {error}", path.display());
    UserError::new(&codes::DATA_NOT_WRITABLE, message)
}
