//! Loads the writes that a turn inherits from the other turns of its conversation.

use std::sync::Arc;

use anthill_contracts::fault::UserError;
use anthill_contracts::id::TenantId;
use anthill_contracts::job::spec::JobSpec;
use anthill_contracts::job::state::JobState;
use anthill_contracts::ports::store::{JobRow, Store, StoreError};
use futures::future::BoxFuture;

use super::journal::fold;
use super::machine::{Inheritance, TurnWrites};

/// Loads the stored writes of the conversation with the given tenant and key.
pub type TurnWritesSource =
    Arc<dyn Fn(TenantId, String) -> BoxFuture<'static, Result<Vec<TurnWrites>, UserError>> + Send + Sync>;

pub(crate) async fn load_turn_writes(
    store: &dyn Store,
    row: &JobRow,
    is_interrupted: bool,
) -> Result<TurnWrites, StoreError> {
    Ok(TurnWrites::new(
        row,
        &*fold(store, row.job_id).await?,
        is_interrupted,
    ))
}

pub(super) async fn inherit_writes(
    store: &dyn Store,
    source: Option<TurnWritesSource>,
    job: &JobState,
    spec: &JobSpec,
    inheritance: &mut Inheritance,
) -> Result<(), UserError> {
    let Some((context, source)) = spec.conversation.as_ref().zip(source) else {
        return Ok(());
    };
    let turns = source(spec.tenant.clone(), context.key.clone()).await?;
    for mut turn in turns.into_iter().filter(|turn| turn.job_id != job.job_id) {
        match store.job(turn.job_id).await? {
            // A person has resolved or undone a write since these were stored.
            Some(row) if row.seq != turn.seq => {
                turn = TurnWrites {
                    is_interrupted: turn.is_interrupted,
                    ..load_turn_writes(store, &row, true).await?
                }
            }
            Some(_) => {}
            None => turn.mark_job_deleted(),
        }
        inheritance.add_turn(job, &turn);
    }
    Ok(())
}
