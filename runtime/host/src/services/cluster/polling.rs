//! The polling loop that renews the lease, and the expiry of silent nodes.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use anthill_contracts::ports::cluster::ClusterPollResult;
use anthill_contracts::ports::store::StoreError;
use anthill_scheduling::lease::{CompletedPoll, NodeLease};
use futures::FutureExt as _;
use metrics::{counter, gauge};
use tokio::time::{sleep, timeout};
use tracing::{debug, info, warn};

use super::Cluster;
use crate::metrics::{CLUSTER_NODES, LEASE_REMAINING_SECONDS, LEASES_EXPIRED, LEASES_LOST};

/// Minimum delay between two polls.
const POLL_DELAY_MIN: Duration = Duration::from_millis(10);

impl Cluster {
    /// Polls without waiting for the interval.
    pub fn poll_now(&self) {
        if self.0.is_shared {
            self.0.wake.notify_one();
        } else {
            // In-memory tables respond immediately and cannot fail.
            let _ = self.poll().now_or_never();
        }
    }

    /// Polls immediately, and then at growing intervals, because more activity is likely to follow.
    pub(super) fn poll_faster(&self) {
        self.state().hurried_at = Some(self.0.clock.mono());
        self.poll_now();
    }

    /// Polls once, reads the cards if they have changed, and publishes both.
    pub(super) async fn poll(&self) -> Result<(), StoreError> {
        let sent = self.0.clock.mono();
        let jobs = self.0.jobs.load(Ordering::Relaxed);
        let poll = self.state().lease.next_poll(sent, jobs);
        let polled = self.0.prompt.poll(poll).await?;
        let mut cards = self.cards();
        if !has_same_cards(&self.0.polls.borrow(), &polled) {
            cards = Arc::new(self.0.prompt.cards().await?);
        }
        let contact = CompletedPoll {
            poll,
            sent,
            received: self.0.clock.mono(),
            polled: &polled,
            cards: &cards,
        };
        let silent = self.with_lease(|lease| lease.on_poll(contact));
        let mut state = self.state();
        state.cards = cards;
        state.silent = silent;
        state.polled_at = sent;
        self.0.polls.send_replace(Arc::new(polled));
        Ok(())
    }

    /// Polls until the lease is lost.
    pub(super) async fn poll_loop(self) {
        counter!(LEASES_EXPIRED).increment(0);
        counter!(LEASES_LOST).increment(0);
        let mut is_failing = false;
        while !self.state().lease.is_over() {
            self.record_metrics();
            sleep(POLL_DELAY_MIN).await;
            // Timing out is the normal case.
            let _ = timeout(self.poll_delay(), self.0.wake.notified()).await;
            let outcome = self.poll_hedged().await;
            match &outcome {
                Ok(()) if is_failing => info!("polling the cluster works again"),
                Err(error) if !is_failing => warn!(%error, "cannot poll the cluster; retrying"),
                _ => {}
            }
            is_failing = outcome.is_err();
            if is_failing {
                self.with_lease(NodeLease::on_failure);
            }
        }
        self.record_metrics();
        counter!(LEASES_LOST).increment(1);
        warn!(node_id = %self.0.node_id, "this node's lease was expired; other nodes continue its jobs");
    }

    /// Expires the nodes that have been silent for a whole lease period.
    pub(super) async fn expiry_loop(self) {
        let mut polls = self.subscribe_to_polls();
        while polls.changed().await.is_ok() {
            let silent = std::mem::take(&mut self.state().silent);
            for (node_id, departure) in silent {
                let name = self.cards().get(&node_id).map(|card| card.name.clone());
                match self.0.prompt.depart(node_id, departure).await {
                    Ok(true) => {
                        counter!(LEASES_EXPIRED).increment(1);
                        warn!(%node_id, name, "expired the lease of a silent node");
                        self.poll_now();
                    }
                    Ok(false) => {}
                    Err(error) => debug!(%node_id, %error, "cannot expire a lease; retrying"),
                }
            }
        }
    }

    /// Polls, and starts parallel attempts if the first one is slow. A dead connection must not cost the lease, but a
    /// plain timeout would prevent a node from ever reaching a slow database.
    async fn poll_hedged(&self) -> Result<(), StoreError> {
        let patience = Duration::from_millis(self.state().card.lease_ms) / 3;
        let others = async {
            sleep(patience).await;
            loop {
                self.record_metrics();
                if let Ok(outcome) = timeout(patience, self.poll()).await {
                    return outcome;
                }
            }
        };
        tokio::select! {
            biased;
            outcome = self.poll() => outcome,
            outcome = others => outcome,
        }
    }

    /// Returns the delay until the next poll, minus the [`POLL_DELAY_MIN`] that the loop always waits.
    fn poll_delay(&self) -> Duration {
        let state = self.state();
        let now = self.0.clock.mono();
        let calm = state
            .hurried_at
            .map_or(Duration::MAX, |at| now.saturating_sub(at) / 4);
        calm.min(state.lease.interval()).saturating_sub(POLL_DELAY_MIN)
    }

    fn record_metrics(&self) {
        let state = self.state();
        gauge!(CLUSTER_NODES).set(state.cards.len() as f64);
        gauge!(LEASE_REMAINING_SECONDS).set(state.lease.trusted_until().saturating_sub(self.0.clock.mono()));
    }
}

fn has_same_cards(before: &ClusterPollResult, after: &ClusterPollResult) -> bool {
    let [before, after] =
        [before, after].map(|polled| polled.nodes.iter().map(|node| (node.node_id, node.card_version)));
    before.eq(after)
}
