//! Changes that callers ask for, on record before they begin: jobs and the knowledge lie elsewhere than the record, and go on when
//! their caller is gone. A refusal is an entry of its own. To change the first one instead was rejected: entries are only added.

use std::future::{Ready, ready};
use std::sync::Arc;

use anthill_contracts::fault::UserError;
use anthill_contracts::ports::control::ControlStore;
use anthill_contracts::ports::operations::AuditEntry;
use tracing::warn;

/// A change that is on record as asked for; nothing where a service keeps no record.
#[derive(Default)]
pub(super) struct Asked(Option<(Arc<dyn ControlStore>, AuditEntry)>);

impl Asked {
    /// Puts it on record.
    pub(super) async fn record(control: Arc<dyn ControlStore>, entry: AuditEntry) -> Result<Self, UserError> {
        control.record(entry.clone(), None).await?;
        Ok(Self(Some((control, entry))))
    }

    /// Returns no record, for a change that is logged elsewhere or not at all.
    pub(super) fn none() -> Ready<Result<Self, UserError>> {
        ready(Ok(Self::default()))
    }

    /// Answers what has come of it, with another entry for a refusal.
    pub(super) async fn settled<T>(self, outcome: Result<T, UserError>) -> Result<T, UserError> {
        let problem = match outcome {
            Ok(done) => return Ok(done),
            Err(problem) => problem,
        };
        if let Some((control, entry)) = self.0 {
            let refusal = AuditEntry {
                outcome: problem.code.id.to_owned(),
                ..entry
            };
            if let Err(error) = control.record(refusal, None).await {
                warn!(%error, "cannot record a rejected request in the audit log");
            }
        }
        Err(problem)
    }
}
