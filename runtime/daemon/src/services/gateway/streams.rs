//! Streams a model call that another node makes. The final reply repeats all chunks of the stream, so a chunk that is lost
//! between the nodes still arrives, only later.

use std::sync::{Arc, Mutex};

use anthill_contracts::fault::UserError;
use anthill_contracts::id::NodeId;
use anthill_contracts::ports::model::{DeltaSink, ModelDelta, RelayedChunk};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::lock;
use crate::services::cluster::{Cluster, FeedAddress};

/// The outcome of a call, with the parts of its stream.
pub(super) type StreamedOutcome<A> = (Result<A, UserError>, Vec<RelayedChunk>);

/// Runs a call on another node, and passes its stream to `deltas`.
pub(super) async fn call_remote<A: DeserializeOwned>(
    cluster: &Cluster,
    node: NodeId,
    topic: &'static str,
    request: &(impl Serialize + Sync),
    deltas: DeltaSink,
) -> Result<A, UserError> {
    let mut feed = cluster.open_feed();
    let request = (request, feed.address);
    let mut passed = 0;
    let passing = async {
        while let Some((_, part)) = feed
            .next::<(usize, RelayedChunk)>()
            .await
            .filter(|(number, _)| *number == passed)
        {
            deltas(ModelDelta::Relayed(part));
            passed += 1;
        }
        std::future::pending().await
    };
    let reply: Result<StreamedOutcome<A>, UserError> = tokio::select! {
        reply = cluster.request_directly(node, topic, &request) => reply,
        never = passing => never,
    };
    // On failure, send a second `Begin` to mark the stream as broken, so that no recorded reply is used to complete it.
    let (outcome, parts) =
        reply.inspect_err(|_| deltas(ModelDelta::Relayed(RelayedChunk::Begin(Vec::new()))))?;
    parts
        .into_iter()
        .skip(passed)
        .for_each(|part| deltas(ModelDelta::Relayed(part)));
    outcome
}

/// Makes a call on behalf of another node, and writes its stream to `feed`.
pub(super) async fn serve_call<A, F: Future<Output = Result<A, UserError>>>(
    cluster: &Cluster,
    feed: FeedAddress,
    call: impl FnOnce(DeltaSink) -> F,
) -> StreamedOutcome<A> {
    let write = cluster.feed_writer(feed);
    let parts = Arc::new(Mutex::new(Vec::new()));
    let written = Arc::clone(&parts);
    let outcome = call(Arc::new(move |delta| {
        if let ModelDelta::Relayed(part) = delta {
            let mut written = lock(&written);
            write((written.len(), part.clone()));
            written.push(part);
        }
    }))
    .await;
    (outcome, std::mem::take(&mut lock(&parts)))
}
