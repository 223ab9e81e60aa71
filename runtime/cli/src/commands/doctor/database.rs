//! The doctor's checks of a cluster's database.

use super::{DoctorCheck, DoctorVerdict};
use crate::config::ClusterConfig;
use crate::console::CommandFailure;
use crate::{blocking, boot};

const NAME: &str = "database";

/// Checks the database given by `--store` or the environment, if there is one.
pub(super) fn checks(flag: Option<&str>) -> Result<Vec<DoctorCheck>, CommandFailure> {
    let Some(url) = ClusterConfig::store_of(flag)? else {
        return Ok(Vec::new());
    };
    let state = match blocking::block_on(async { Ok(boot::database_state(&url).await) })? {
        Ok(state) => state,
        Err(problem) => return Ok(vec![DoctorCheck::failed(NAME, problem)]),
    };
    let mut checks = vec![match state.check() {
        Ok(()) => DoctorCheck::new(
            NAME,
            DoctorVerdict::Good,
            format!("PostgreSQL {} at {url}", state.version),
        ),
        Err(error) => DoctorCheck::failed(NAME, error.into()),
    }];
    checks.extend(
        state
            .warnings()
            .into_iter()
            .map(|warning| DoctorCheck::new(NAME, DoctorVerdict::Warning, warning)),
    );
    Ok(checks)
}
