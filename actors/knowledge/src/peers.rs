//! Handles events and queries from the other nodes of a fleet.
//!
//! Peer links call the handle like any other port, so they are unaffected by actor restarts. There is no
//! intermediate actor, because it would be one more queue for a busy peer to fill.

use std::collections::BTreeSet;
use std::sync::Arc;

use anthill_contracts::id::{JobId, SignalId};
use anthill_contracts::ports::fleet::{PeerAnswer, PeerCard, PeerEvents, PeerQuestion, PeerRequestHandler};
use futures::future::BoxFuture;
use tokio::runtime::Handle;
use tokio::task::spawn_blocking;

use super::commands::exposed_runs;
use super::replication::GossipInput;
use super::{KnowledgeHandle, KnowledgeMessage};

impl PeerEvents for KnowledgeHandle {
    fn connected(&self, peer: PeerCard) {
        self.fleet.peers.send_modify(|peers| {
            peers.insert(peer.node, peer);
        });
    }

    fn gone(&self, node: u64) {
        self.fleet.peers.send_modify(|peers| {
            peers.remove(&node);
        });
    }

    fn arrived(&self, from: u64, message: Vec<u8>) {
        let input = GossipInput::Arrived { from, message };
        if let Ok(mailbox) = self.peer_mailbox.get() {
            // If the mailbox is full, the facts are requested again later.
            let _ = mailbox.try_send(KnowledgeMessage::Gossip { input });
        }
    }
}

impl PeerRequestHandler for KnowledgeHandle {
    fn answer(&self, _: u64, question: PeerQuestion) -> BoxFuture<'_, Result<PeerAnswer, String>> {
        Box::pin(async move {
            match question {
                PeerQuestion::Exposed { signals } => count_exposures(self, signals).await,
                PeerQuestion::Receipt(call) => {
                    let result = self.handle_receipt_call(call).await;
                    result.map(PeerAnswer::Receipt).map_err(|error| error.to_string())
                }
            }
        })
    }
}

/// Counts this node's runs that were shown any of `signals`, and the jobs that they belong to.
async fn count_exposures(knowledge: &KnowledgeHandle, signals: Vec<SignalId>) -> Result<PeerAnswer, String> {
    if signals.len() > PeerQuestion::SIGNALS_MAX {
        return Err(format!(
            "invalid query for {} signals: expected at most {}",
            signals.len(),
            PeerQuestion::SIGNALS_MAX
        ));
    }
    let store = Arc::clone(&knowledge.store);
    let room = Arc::clone(&knowledge.scan_permits).acquire_owned().await;
    // Scanning many receipts is slow, and must not block the runtime's threads.
    let looking = spawn_blocking(move || {
        // Hold the permit until the scan ends, even if the peer stops waiting.
        let _room = room;
        Handle::current().block_on(exposed_runs(&*store, &signals))
    });
    let runs = looking.await.map_err(|error| error.to_string())?;
    let runs = runs.map_err(|error| error.to_string())?;
    let of_jobs = runs.iter().filter(|run| !run.receipt_id.is_external());
    let jobs: BTreeSet<JobId> = of_jobs.map(|run| run.job_id).collect();
    Ok(PeerAnswer::Exposed {
        runs: runs.len() as u64,
        jobs: jobs.len() as u64,
    })
}

#[cfg(test)]
mod tests;
