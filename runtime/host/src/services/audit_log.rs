//! Audit logging of the changes that callers request. A change is recorded before it starts, because jobs and knowledge
//! are stored apart from the log, and continue after their caller disconnects. A rejection gets a second entry, because
//! the log is append-only.

use std::future::{Ready, ready};
use std::sync::Arc;

use anthill_contracts::fault::UserError;
use anthill_contracts::ports::control::ControlStore;
use anthill_contracts::ports::operations::AuditEntry;
use tracing::warn;

/// A requested change that has been recorded in the audit log; empty if the service has no audit log.
#[derive(Default)]
pub struct AuditedRequest(Option<(Arc<dyn ControlStore>, AuditEntry)>);

impl AuditedRequest {
    /// Appends the request's entry to the audit log.
    pub async fn record(control: Arc<dyn ControlStore>, entry: AuditEntry) -> Result<Self, UserError> {
        control.record(entry.clone(), None).await?;
        Ok(Self(Some((control, entry))))
    }

    /// Returns an `AuditedRequest` that records nothing, for a change that is logged elsewhere or not at all.
    pub fn none() -> Ready<Result<Self, UserError>> {
        ready(Ok(Self::default()))
    }

    /// Passes the change's outcome through, appending a second entry if it is an error.
    pub async fn finish<T>(self, outcome: Result<T, UserError>) -> Result<T, UserError> {
        let problem = match outcome {
            Ok(done) => return Ok(done),
            Err(problem) => problem,
        };
        if let Some((control, entry)) = self.0 {
            let rejection = AuditEntry {
                outcome: problem.code.id.to_owned(),
                ..entry
            };
            if let Err(error) = control.record(rejection, None).await {
                warn!(%error, "cannot record a rejected request in the audit log");
            }
        }
        Err(problem)
    }
}
