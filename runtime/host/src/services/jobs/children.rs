//! Chooses the node that runs each child job, and delivers the parent's `ChildOrder`s to it. Child jobs take no job slot,
//! because each parent limits the number of its children.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::NodeId;
use anthill_contracts::job::event::JobEvent;
use anthill_contracts::job::spec::JobSpec;
use anthill_contracts::ports::store::StoreError;
use anthill_supervisors::lead::machine::{ChildOrder, JobRequest};

use super::local_commands::hold_until_end;
use super::ownership::HeldJobPolicy;
use super::slots::{JobSlotPool, JobSlots};
use super::{JobPermit, JobService, remote_commands};

const TOPIC: &str = "child order";

impl JobService {
    /// Registers this service as the host of its node's child jobs. The service owns the node, so the callback holds
    /// only a weak reference.
    pub(super) fn host_children(&self) {
        let shared = Arc::downgrade(&self.shared);
        let tasks = self.tasks.downgrade();
        self.shared.node.host_children(Arc::new(move |order| {
            let service = shared
                .upgrade()
                .zip(tasks())
                .map(|(shared, tasks)| Self { shared, tasks });
            Box::pin(async { service.ok_or(StoreError::LeaseLost)?.route_order(order).await })
        }));
    }

    /// Starts handling orders from parents on other nodes.
    pub(super) fn serve_children(&self) {
        remote_commands::register(self, TOPIC, |service, order| async move {
            service.apply_order(order).await
        });
    }

    async fn route_order(&self, order: ChildOrder) -> Result<String, UserError> {
        let shared = &self.shared;
        let here = shared.cluster.node_id();
        let owner = if shared.node.is_leading(order.job_id) {
            Some(here)
        } else {
            shared.remote_owner(order.job_id).await?
        };
        let node = match owner {
            Some(owner) => owner,
            None if order.limits.is_some() && shared.cluster.is_shared() => self.pick_node(&order).await?,
            None => here,
        };
        if node == here {
            self.apply_order(order).await?;
        } else {
            match shared.cluster.request(node, TOPIC, &order).await {
                // Fall back to the parent's node, which has everything that the child needs.
                Err(_) if owner.is_none() => {
                    return self.apply_order(order).await.map(|()| self.node_name(here));
                }
                applied => applied?,
            }
        }
        Ok(self.node_name(node))
    }

    fn node_name(&self, node: NodeId) -> String {
        self.shared
            .cluster
            .cards()
            .get(&node)
            .map_or_default(|card| card.name.clone())
    }

    /// Picks a node for a child job, round-robin among the nodes that can run it.
    async fn pick_node(&self, order: &ChildOrder) -> Result<NodeId, UserError> {
        let shared = &self.shared;
        let mut needs = shared.needs(self.child_spec(order).await?).await?;
        // A node's card may not list these kinds of resource, so the chosen node checks them itself.
        needs.retain(|need| {
            !["program:", "path:", "script:", "secret:", "price:"]
                .iter()
                .any(|kind| need.starts_with(kind))
        });
        let mut nodes = shared.peers_with(&needs);
        nodes.push(shared.cluster.node_id());
        nodes.sort_unstable();
        Ok(nodes[shared.placements.fetch_add(1, Ordering::Relaxed) % nodes.len()])
    }

    async fn child_spec(&self, order: &ChildOrder) -> Result<JobSpec, StoreError> {
        if let Some(JobEvent::JobSubmitted { spec }) = order.opening.first() {
            return Ok(JobSpec::clone(spec));
        }
        let job_id = order.job_id;
        let spec = self.shared.store.spec(job_id).await?;
        spec.map(Arc::unwrap_or_clone).ok_or(StoreError::NoJob { job_id })
    }

    async fn apply_order(&self, mut order: ChildOrder) -> Result<(), UserError> {
        let job_id = order.job_id;
        let answers = std::mem::take(&mut order.answers);
        let pauses = order.pauses;
        if order.limits.is_none() || !self.shared.node.is_leading(job_id) {
            self.start_or_cancel(order).await?;
        }
        if pauses {
            self.shared
                .node
                .send_request(job_id, JobRequest::PauseWithParent)
                .await?;
        } else if !answers.is_empty() {
            self.shared
                .node
                .send_request(job_id, JobRequest::Relayed(answers))
                .await?;
        }
        Ok(())
    }

    async fn start_or_cancel(&self, order: ChildOrder) -> Result<(), UserError> {
        let job_id = order.job_id;
        let shared = Arc::clone(&self.shared);
        let spec = self.child_spec(&order).await?;
        let tenant = spec.tenant.clone();
        if order.limits.is_some()
            && shared.cluster.is_shared()
            && !shared.unmet_needs(&shared.needs(spec).await?).await?.is_empty()
        {
            return Err(UserError::new(
                &codes::NO_NODE,
                "this node lacks what the job needs",
            ));
        }
        let place = Arc::new(JobSlots::new(1))
            .take(JobSlotPool::All, &tenant, None)
            .ok()
            .filter(|_| order.limits.is_none() || !shared.slots.is_closed());
        let place = place.ok_or_else(|| UserError::new(&codes::SERVER_BUSY, "the node is stopping"))?;
        self.tasks
            .run_detached(async move {
                let _turn = shared.lock_job(job_id).await;
                shared.acquire(job_id, &tenant).await?;
                let started = shared.node.order_child(order).await;
                if !matches!(started, Ok(Some(_))) {
                    shared.release(job_id, &tenant, HeldJobPolicy::Wait).await;
                }
                Ok((
                    (),
                    hold_until_end(started?.map(|run| (run, JobPermit::new(&shared, place)))),
                ))
            })
            .await
    }
}
