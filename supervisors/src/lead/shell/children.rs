//! Forwards a lead's orders to the links of its child jobs.

use std::collections::BTreeMap;
use std::sync::Arc;

use anthill_contracts::fault::UserError;
use anthill_contracts::id::JobId;
use anthill_otp::mailbox::Envelope;
use tokio::sync::watch;

use super::{LeadMessage, LeadShell, input_message};
use crate::lead::child_link::ChildLink;
use crate::lead::machine::ChildOrder;

/// The channels for orders to child jobs, one per run. The key is the child's ID and its last journal frame before that run.
pub(super) type OrderSenders = BTreeMap<(JobId, u64), watch::Sender<Arc<ChildOrder>>>;

impl LeadShell {
    pub(super) fn order_child(&mut self, order: Arc<ChildOrder>) {
        let run = (order.job_id, order.after);
        if let Some(link) = self.children.get(&run) {
            return drop(link.send_replace(order));
        }
        let (link, orders) = watch::channel(order);
        self.children.retain(|_, link| !link.is_closed());
        self.children.insert(run, link);
        let services = self.arguments.services.clone();
        let job_progress = self.arguments.job_progress.clone();
        let lead = self.myself.clone();
        let progress = move |input| {
            // Signal progress, because a parent whose children are working is not stalled.
            job_progress.mark_durable(0);
            drop(lead.send_message(Envelope::internal(input_message(input))));
        };
        self.spawn(async move {
            match ChildLink::new(&*services.store, services.child_host.get(), orders)
                .follow(&*services.clock, progress)
                .await
            {
                Ok(input) => input_message(input),
                Err(UserError { code, message }) => LeadMessage::Fatal {
                    problem: Box::new(UserError::new(
                        code,
                        format!("cannot run the child job {}: {message}", run.0),
                    )),
                },
            }
        });
    }
}
