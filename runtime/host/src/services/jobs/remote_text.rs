//! Streaming of the live text of a job that runs on another node.

use std::sync::Arc;
use std::time::Duration;

use anthill_contracts::id::{JobId, NodeId};
use anthill_contracts::job::run::JobUpdate;
use futures::stream::{self, Stream};
use tokio::time::{sleep, timeout};

use super::{JobServiceInner, peers};
use crate::services::cluster::RelayFeed;

/// How often to check which node owns a job while no live text arrives.
const OWNER_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Returns an endless stream of a job's live text, which follows the job when its owner changes.
pub(super) fn subscribe(inner: Arc<JobServiceInner>, job_id: JobId) -> impl Stream<Item = JobUpdate> {
    stream::unfold((inner, None), move |(inner, mut source)| async move {
        Some((next_update(&inner, job_id, &mut source).await, (inner, source)))
    })
}

async fn next_update(
    inner: &JobServiceInner,
    job_id: JobId,
    source: &mut Option<(NodeId, RelayFeed)>,
) -> JobUpdate {
    loop {
        if let Some((_, feed)) = source {
            match timeout(OWNER_CHECK_INTERVAL, feed.next()).await {
                Ok(Some((task_id, delta))) => return JobUpdate::Live { task_id, delta },
                Ok(None) => *source = None,
                Err(_) => {}
            }
        }
        let owner = if inner.node.is_leading(job_id) {
            None
        } else {
            inner.remote_owner(job_id).await.ok().flatten()
        };
        source.take_if(|(node, _)| Some(*node) != owner);
        if let Some(owner) = owner.filter(|_| source.is_none()) {
            let feed = inner.cluster.open_feed();
            let is_open = inner
                .cluster
                .request_directly(owner, peers::LIVE, &(job_id, feed.address))
                .await;
            *source = (is_open == Ok(true)).then_some((owner, feed));
        }
        if source.is_none() {
            sleep(OWNER_CHECK_INTERVAL / 2).await;
        }
    }
}
