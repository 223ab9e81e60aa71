//! A person's verdict on a task. In a cluster the receipt comes from the journal, because any node may have run the task.

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::{JobId, TaskId};
use anthill_contracts::job::event::JobEvent;
use anthill_contracts::job::spec::RoutingSpec;
use anthill_contracts::knowledge::report::Rating;
use anthill_contracts::knowledge::signal::{Receipt, worker_receipt};
use anthill_contracts::ports::knowledge::KnowledgeError;
use anthill_contracts::ports::store::{Store, StoreError};

use super::Node;

/// Frames that are read at once.
const PAGE_FRAMES: usize = 512;

impl Node {
    /// Counts a verdict on the work of a task, once. `store` should report an outage instead of waiting.
    pub async fn judge(
        &self,
        store: &dyn Store,
        (job_id, task_id): (JobId, TaskId),
        rating: Rating,
    ) -> Result<(), UserError> {
        let provenance = store
            .job(job_id)
            .await?
            .and_then(|row| row.provenance)
            .unwrap_or_default();
        if provenance.fork.is_some() {
            return Err(UserError::new(
                &codes::VERDICT_REFUSED,
                "a fork teaches nothing: judge the task of its parent",
            ));
        }
        let journaled = match self.arguments.archive {
            Some(_) => last_worker_receipt(store, job_id, task_id).await?,
            None => None,
        };
        let judged = match journaled {
            Some(receipt) => {
                self.knowledge
                    .judge_run(receipt, rating, provenance.teaches_as)
                    .await
            }
            None => self.knowledge.judge(task_id, rating, provenance.teaches_as).await,
        };
        judged.map_err(|error| match error {
            KnowledgeError::Refused { detail } => UserError::new(&codes::VERDICT_REFUSED, detail),
            error => error.into(),
        })
    }
}

/// Reads all frames, because the job's state drops a receipt once it is credited.
async fn last_worker_receipt(
    store: &dyn Store,
    job_id: JobId,
    task_id: TaskId,
) -> Result<Option<Receipt>, StoreError> {
    let wanted: Vec<_> = (0..RoutingSpec::MODELS_MAX)
        .map(|tier| worker_receipt(task_id, tier))
        .collect();
    let (mut seq, mut found) = (0, None);
    loop {
        let frames = store.frames(job_id, seq + 1, PAGE_FRAMES).await?;
        let Some(last) = frames.last() else {
            return Ok(found);
        };
        seq = last.seq;
        for event in frames.iter().flat_map(|frame| &frame.events) {
            if let JobEvent::SignalExposed { receipt, .. } = event
                && wanted.contains(&receipt.receipt_id)
            {
                found = Some(Receipt::clone(receipt));
            }
        }
    }
}
