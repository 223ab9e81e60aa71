//! Handlers for the requests that other nodes forward for their callers.

use std::sync::Arc;

use anthill_contracts::fault::UserError;
use anthill_contracts::job::run::JobUpdate;
use anthill_contracts::ports::identity::Caller;
use anthill_contracts::ports::store::StoreError;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::actor_tree;
use super::routing::JobRouter;
use super::{JobService, peers, why};
use crate::services::audit_log::AuditedRequest;

/// Registers the handlers.
pub(super) fn serve(service: &JobService) {
    register_for_caller(
        service,
        peers::SUBMIT,
        |JobRouter { local, tasks }, (spec, key)| async move {
            local.check_needs_met(&local.needs(&spec).await?).await?;
            local.submit(&tasks, spec, key).await
        },
    );
    register_for_caller(
        service,
        peers::FORECAST,
        |JobRouter { local, tasks }, spec| async move {
            local.check_needs_met(&local.needs(&spec).await?).await?;
            local.forecast(&tasks, spec).await
        },
    );
    register_for_caller(
        service,
        peers::CHANGE,
        |JobRouter { local, tasks }, (job_id, change)| async move {
            local.change(&tasks, job_id, change, AuditedRequest::none()).await
        },
    );
    register_for_caller(
        service,
        peers::FORK,
        |JobRouter { local, tasks }, (parent, request)| async move { local.fork(&tasks, parent, request).await },
    );
    register(service, peers::LIVE, |service, (job_id, feed)| async move {
        let Some(mut run) = service.shared.node.watch(job_id, u64::MAX) else {
            return Ok(false);
        };
        let write = service.shared.cluster.feed_writer(feed);
        service.tasks.spawn(async move {
            while let Ok(Some(JobUpdate::Live { task_id, delta })) = run.next().await
                && write(Some((task_id, delta)))
            {}
            write(None);
        });
        Ok(true)
    });
    register(service, peers::UNMET, |service, needs| async move {
        service.shared.unmet_needs(&needs).await
    });
    register_for_caller(service, peers::TREE, |JobRouter { local, .. }, jobs| async move {
        Ok(actor_tree::local_tree(&local.shared, &local.caller, &jobs).await)
    });
    register_for_caller(service, peers::CRASH, |JobRouter { local, .. }, row| async move {
        actor_tree::crash_local(&local.shared, &local.caller, &row).await
    });
    register_for_caller(
        service,
        peers::WHY,
        |JobRouter { local, .. }, job_id| async move { why::explain_locally(&local.scope, job_id).await },
    );
}

/// Registers a handler for requests that are forwarded on behalf of a `Caller`. A rejection is sent as a successful reply,
/// so that the sender can distinguish it from a lost reply.
fn register_for_caller<Q, A, F>(
    service: &JobService,
    topic: &'static str,
    handle: impl Fn(JobRouter, Q) -> F + Send + Sync + 'static,
) where
    Q: DeserializeOwned + Send + 'static,
    A: Serialize + Send + 'static,
    F: Future<Output = Result<A, UserError>> + Send + 'static,
{
    register(service, topic, move |service, (caller, request): (Caller, Q)| {
        let handling = handle(service.router(caller), request);
        async { Ok(handling.await) }
    });
}

/// Registers a handler for a topic. The handler holds only a weak reference to the service, because the service owns the
/// `Cluster` that stores the handler.
pub(super) fn register<Q, A, F>(
    service: &JobService,
    topic: &'static str,
    handle: impl Fn(JobService, Q) -> F + Send + Sync + 'static,
) where
    Q: DeserializeOwned + Send + 'static,
    A: Serialize + Send + 'static,
    F: Future<Output = Result<A, UserError>> + Send + 'static,
{
    let shared = Arc::downgrade(&service.shared);
    let tasks = service.tasks.downgrade();
    service.shared.cluster.serve(topic, move |request| {
        let alive = shared.upgrade().zip(tasks());
        let handling = alive.map(|(shared, tasks)| handle(JobService { shared, tasks }, request));
        Box::pin(async { handling.ok_or(StoreError::LeaseLost)?.await })
    });
}
