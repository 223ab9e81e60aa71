//! What waits until it is known what the store holds of a receipt; then it is decided from memory alone.

use anthill_contracts::id::ReceiptId;
use anthill_contracts::knowledge::recall::{RecallRequest, RunReport};
use anthill_contracts::knowledge::signal::Receipt;
use anthill_contracts::ports::knowledge::KnowledgeError;
use anthill_signals::choice::retrieval::Vector;

use super::Reply;
use super::archive::Archive;

/// What waits for the store's word on a receipt.
pub(super) enum Question {
    /// What a run is to be shown.
    Recall {
        ask: Box<RecallRequest>,
        vector: Option<Vector>,
        reply: Reply<Receipt>,
    },
    /// How a run ended.
    Conclude {
        conclusion: Box<RunReport>,
        reply: Reply<()>,
    },
}

impl Question {
    /// The receipt that it is about.
    pub(super) const fn receipt_id(&self) -> ReceiptId {
        match self {
            Self::Recall { ask, .. } => ask.receipt_id,
            Self::Conclude { conclusion, .. } => conclusion.receipt.receipt_id,
        }
    }

    /// Removes the outcomes of a run that a node of the cluster has counted, so that its conclusion only closes the receipt.
    pub(super) async fn drop_counted(&mut self, archive: Option<&Archive>) -> Result<(), KnowledgeError> {
        if let (Self::Conclude { conclusion, .. }, Some(archive)) = (self, archive)
            && !conclusion.outcomes.is_empty()
            && archive.is_counted(&conclusion.receipt).await?
        {
            conclusion.outcomes.clear();
        }
        Ok(())
    }

    /// Answers that it cannot be decided.
    pub(super) fn fail(self, error: KnowledgeError) {
        // An asker that is gone by now needs no answer.
        match self {
            Self::Recall { reply, .. } => drop(reply.send(Err(error))),
            Self::Conclude { reply, .. } => drop(reply.send(Err(error))),
        }
    }
}

/// Tells how the model of a run was chosen, where it was.
pub(super) fn told(receipt: &Receipt) {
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
