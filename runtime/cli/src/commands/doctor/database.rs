//! The doctor's checks of a cluster's database.

use super::{Check, Verdict};
use crate::config::ClusterConfig;
use crate::console::Failure;
use crate::{blocking, boot};

const NAME: &str = "database";

/// Checks the database given by `--store` or the environment, if there is one.
pub(super) fn checks(flag: Option<&str>) -> Result<Vec<Check>, Failure> {
    let Some(url) = ClusterConfig::store_of(flag)? else {
        return Ok(Vec::new());
    };
    let state = match blocking::block_on(async { Ok(boot::database_state(&url).await) })? {
        Ok(state) => state,
        Err(problem) => return Ok(vec![Check::failed(NAME, problem)]),
    };
    let mut checks = vec![match state.check() {
        Ok(()) => Check::new(
            NAME,
            Verdict::Good,
            format!("PostgreSQL {} at {url}", state.version),
        ),
        Err(error) => Check::failed(NAME, error.into()),
    }];
    checks.extend(
        state
            .warnings()
            .into_iter()
            .map(|warning| Check::new(NAME, Verdict::Warning, warning)),
    );
    Ok(checks)
}
