//! Handlers for the requests that other nodes forward for their callers.

use std::sync::Arc;

use anthill_contracts::fault::UserError;
use anthill_contracts::job::run::JobUpdate;
use anthill_contracts::ports::identity::Caller;
use anthill_contracts::ports::store::StoreError;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::actor_tree;
use super::routing::Router;
use super::{JobService, peers, why};
use crate::services::trail::Asked;

/// Registers the handlers.
pub(super) fn serve(service: &JobService) {
    for_callers(
        service,
        peers::SUBMIT,
        |Router { acting, tasks }, (spec, key)| async move {
            acting.check_met(&acting.needs(&spec).await?).await?;
            acting.submit(&tasks, spec, key).await
        },
    );
    for_callers(
        service,
        peers::FORECAST,
        |Router { acting, tasks }, spec| async move {
            acting.check_met(&acting.needs(&spec).await?).await?;
            acting.forecast(&tasks, spec).await
        },
    );
    for_callers(
        service,
        peers::CHANGE,
        |Router { acting, tasks }, (job_id, change)| async move {
            acting.change(&tasks, job_id, change, Asked::none()).await
        },
    );
    for_callers(
        service,
        peers::FORK,
        |Router { acting, tasks }, (parent, request)| async move { acting.fork(&tasks, parent, request).await },
    );
    on(service, peers::LIVE, |service, (job_id, feed)| async move {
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
    on(service, peers::UNMET, |service, needs| async move {
        service.shared.unmet(&needs).await
    });
    for_callers(service, peers::TREE, |Router { acting, .. }, jobs| async move {
        Ok(actor_tree::of_node(&acting.shared, &acting.caller, &jobs).await)
    });
    for_callers(service, peers::CRASH, |Router { acting, .. }, row| async move {
        actor_tree::crash_here(&acting.shared, &acting.caller, &row).await
    });
    for_callers(service, peers::WHY, |Router { acting, .. }, job_id| async move {
        why::explain_here(&acting.wall, job_id).await
    });
}

/// Registers a handler whose requests name a caller. A rejection is sent as a successful reply, so that the sender can
/// distinguish it from a lost reply.
fn for_callers<Q, A, F>(
    service: &JobService,
    topic: &'static str,
    handle: impl Fn(Router, Q) -> F + Send + Sync + 'static,
) where
    Q: DeserializeOwned + Send + 'static,
    A: Serialize + Send + 'static,
    F: Future<Output = Result<A, UserError>> + Send + 'static,
{
    on(service, topic, move |service, (caller, request): (Caller, Q)| {
        let handling = handle(service.router(caller), request);
        async { Ok(handling.await) }
    });
}

/// Registers a handler for a topic. The service owns the cluster, so the handler holds only a weak reference to it.
pub(super) fn on<Q, A, F>(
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
