//! Describes a job's writes as text, so that two jobs can be compared whether they executed, drafted or inherited the
//! writes.

use anthill_contracts::id::JobId;
use anthill_contracts::job::call::CallState;
use anthill_contracts::ports::calls::CallFilter;
use anthill_contracts::ports::store::{Store, StoreError};

/// Maximum number of a job's ledger entries that are read.
const CALLS_MAX: usize = 1000;

/// Returns the tool and arguments of each write, sorted. The arguments may be prefixed with `(not made)` or `(in doubt)`.
pub(super) async fn describe_writes(
    store: &dyn Store,
    job_id: JobId,
) -> Result<Vec<(String, String)>, StoreError> {
    let calls = store
        .calls(CallFilter {
            job_id: Some(job_id),
            rows_max: CALLS_MAX,
            ..CallFilter::default()
        })
        .await?;
    let mut effects = Vec::new();
    for call in calls.into_iter().filter(|call| call.effect.writes()) {
        let mark = match call.state {
            CallState::Done | CallState::Drafted | CallState::Replayed | CallState::Compensated => "",
            CallState::Prepared | CallState::InDoubt => "(in doubt) ",
            _ => "(not made) ",
        };
        let arguments = store
            .blob(call.requested_digest.unwrap_or(call.arguments_digest))
            .await?;
        effects.push((
            call.tool,
            format!("{mark}{}", String::from_utf8_lossy(arguments.bytes())),
        ));
    }
    effects.sort();
    Ok(effects)
}
