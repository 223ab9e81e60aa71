//! Stores the writes that a turn shares with the later turns of its conversation.

use std::sync::Arc;

use anthill_contracts::fault::UserError;
use anthill_contracts::id::TenantId;
use anthill_contracts::ports::clock::Clock;
use anthill_contracts::ports::store::{JobRow, JobStatus, StoreError};
use anthill_supervisors::conversation::ActiveTurn;
use anthill_supervisors::lead::machine::TurnWrites;
use anthill_supervisors::lead::turns::TurnWritesSource;

use super::log::{ConversationAddress, ConversationLogs, LOGS};
use super::{ConversationService, TICK};
use crate::boot::OpenControlStore;
use crate::services::rows;

/// The number of rows read per page. It is small because most conversations have no shared writes, and the last page also
/// reads unrelated rows.
const PAGE_ROWS: usize = 4;

fn prefix(address: &ConversationAddress) -> String {
    format!("{}/w/", address.id)
}

impl ConversationService {
    /// Stores the shared writes of a turn that has ended. Idempotent, unless an interrupt has arrived in the meantime.
    pub(super) async fn store_writes(
        &self,
        address: &ConversationAddress,
        turn: &ActiveTurn,
        job: &JobRow,
    ) -> Result<(), UserError> {
        if job.effects.done + job.effects.in_doubt == 0 {
            return Ok(());
        }
        let is_interrupted = turn.stop.is_some() || job.status != JobStatus::Succeeded;
        let shared = self.node.turn_writes(job, is_interrupted).await?;
        if !shared.writes.is_empty() {
            let name = format!("{}{:020}/{is_interrupted}", prefix(address), turn.seq);
            self.logs.save(address, name, 0, &(turn.seq, shared)).await?;
        }
        Ok(())
    }
}

/// Returns the function with which a job's lead loads the writes that a conversation's turns have shared.
pub(crate) fn loader(open: OpenControlStore, clock: Arc<dyn Clock>) -> TurnWritesSource {
    Arc::new(move |tenant, key| {
        let logs = open().map(|control| ConversationLogs::new(control, Arc::clone(&clock)));
        Box::pin(async move {
            let logs = logs.map_err(|detail| StoreError::Invalid { detail })?;
            loop {
                match load(&logs, &tenant, &key).await {
                    // Jobs retry until a database outage ends.
                    Err(StoreError::Unavailable { .. }) => tokio::time::sleep(TICK).await,
                    turns => return Ok(turns?),
                }
            }
        })
    })
}

async fn load(logs: &ConversationLogs, tenant: &TenantId, key: &str) -> Result<Vec<TurnWrites>, StoreError> {
    let Some(address) = logs.head(tenant, key).await?.1 else {
        return Ok(Vec::new());
    };
    let mut turns: Vec<(u64, TurnWrites)> = Vec::new();
    for row in rows::with_prefix_paged(&*logs.control, LOGS, &prefix(&address), PAGE_ROWS).await? {
        turns.push(logs.decode(row).await?);
    }
    if turns.iter().any(|(_, turn)| turn.is_interrupted) {
        let last_completed = logs.open(address).await?.state.last_completed;
        for (seq, turn) in &mut turns {
            turn.is_interrupted &= *seq > last_completed;
        }
    }
    Ok(turns.into_iter().map(|(_, turn)| turn).collect())
}
