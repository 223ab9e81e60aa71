//! The node's API for hosting child jobs.

use anthill_contracts::fault::UserError;
use anthill_contracts::ports::store::Append;

use super::{JobRun, Node};
use crate::lead::child_link::ChildHost;
use crate::lead::journal::append_with_retry;
use crate::lead::machine::ChildOrder;

impl Node {
    /// Sets the host through which this node's leads reach their children.
    pub fn host_children(&self, host: ChildHost) {
        self.services.child_host.get_or_init(|| host);
    }

    /// Starts, resumes or cancels a child job that this node owns. Returns the run if it started one.
    ///
    /// A child is created even if the order cancels it, so that a late order to start it finds it already ended.
    pub async fn order_child(&self, order: ChildOrder) -> Result<Option<JobRun>, UserError> {
        let job_id = order.job_id;
        let store = &*self.arguments.store;
        if !order.opening.is_empty() && store.job(job_id).await?.is_none() {
            let epoch = store.take_lease(job_id, self.id()).await?.epoch;
            let first = Append {
                job_id,
                epoch,
                seq: 1,
                at: self.arguments.clock.now(),
                events: order.opening.clone().into(),
                blobs: Vec::new(),
            };
            append_with_retry(store, first).await?;
        }
        // Check for a lead before reading the row, so that a pause in between is not missed.
        let is_led = self.is_leading(job_id);
        let row = self.row(job_id).await?;
        match order.limits {
            _ if !order.is_run_open(row.seq, row.status, row.reason) => Ok(None),
            None => self.cancel(job_id).await.map(|_| None),
            Some(_) if is_led => Ok(None),
            limits => self
                .resume(job_id, limits.filter(|_| row.seq == order.after))
                .await
                .map(Some),
        }
    }
}
