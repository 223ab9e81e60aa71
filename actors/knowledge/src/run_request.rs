//! Requests that wait for a receipt lookup in the store, and are then served from memory.

use anthill_contracts::id::ReceiptId;
use anthill_contracts::knowledge::recall::{RecallRequest, RunReport};
use anthill_contracts::knowledge::signal::Receipt;
use anthill_contracts::ports::knowledge::KnowledgeError;
use anthill_signals::choice::retrieval::Vector;

use super::Reply;
use super::archive::ArchiveClient;

/// A request about a run, which needs the run's receipt to be looked up first.
pub(super) enum RunRequest {
    /// Selects the signals to show to a run.
    Recall {
        request: Box<RecallRequest>,
        vector: Option<Vector>,
        reply: Reply<Receipt>,
    },
    /// Records the outcome of a run.
    Conclude {
        conclusion: Box<RunReport>,
        /// Whether the sender found the receipt in the store. If it is gone now, it was deleted and not lost.
        was_stored: bool,
        reply: Reply<()>,
    },
}

impl RunRequest {
    pub(super) const fn receipt_id(&self) -> ReceiptId {
        match self {
            Self::Recall { request, .. } => request.receipt_id,
            Self::Conclude { conclusion, .. } => conclusion.receipt.receipt_id,
        }
    }

    /// Clears the run's outcomes if a node of the cluster has already counted them, so that the conclusion only closes
    /// the receipt.
    pub(super) async fn drop_counted_outcomes(
        &mut self,
        archive: Option<&ArchiveClient>,
    ) -> Result<(), KnowledgeError> {
        if let (Self::Conclude { conclusion, .. }, Some(archive)) = (self, archive)
            && !conclusion.outcomes.is_empty()
            && archive.is_counted(&conclusion.receipt).await?
        {
            conclusion.outcomes.clear();
        }
        Ok(())
    }

    /// Replies with an error.
    pub(super) fn fail(self, error: KnowledgeError) {
        // The caller may have stopped waiting.
        match self {
            Self::Recall { reply, .. } => drop(reply.send(Err(error))),
            Self::Conclude { reply, .. } => drop(reply.send(Err(error))),
        }
    }
}

/// Logs the models that routing considered, if it selected the run's model.
pub(super) fn log_model_choice(receipt: &Receipt) {
    let Some(model) = &receipt.model else { return };
    for other in &receipt.weighed {
        tracing::debug!(
            task_id = %receipt.task_id,
            model = %other.model,
            taken = other.model == *model,
            success = f64::from(other.success_micro) / 1e6,
            cost_usd_micro = other.cost_usd_micro,
            "model weighed"
        );
    }
}
