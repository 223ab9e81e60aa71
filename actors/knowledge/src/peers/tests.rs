//! Tests of replication between two nodes over an in-memory transport.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use anthill_contracts::id::TenantId;
use anthill_contracts::ports::clock::SystemClock;
use anthill_contracts::ports::knowledge::Knowledge;
use anthill_store::MemoryKnowledge;
use ractor::ActorCell;
use tokio::time::{sleep, timeout};

use super::*;
use crate::tests::{Nodes, ask, builtin, conclusion, exchange_with, kill, list};
use crate::{KnowledgeArguments, ReplicationArguments};

struct Node {
    handle: KnowledgeHandle,
    store: Arc<MemoryKnowledge>,
    arguments: KnowledgeArguments,
    cell: ActorCell,
}

impl Node {
    /// A node of a fleet that works for no tenant yet.
    async fn start(nodes: &Nodes, number: u64) -> Self {
        Self::start_with(Some(exchange_with(nodes, number)), nodes, number).await
    }

    async fn start_with(exchange: Option<ReplicationArguments>, nodes: &Nodes, number: u64) -> Self {
        let store = Arc::new(MemoryKnowledge::default());
        let arguments = KnowledgeArguments {
            builtins: ["lead", "centrality", "frequency"].map(builtin).into(),
            ..KnowledgeArguments::new(Arc::clone(&store) as _, Arc::new(SystemClock::new()), number)
        };
        let handle = KnowledgeHandle::unbound(&arguments);
        if let Some(exchange) = exchange {
            handle.start_replication(exchange);
        }
        let (cell, _) = handle.spawn(arguments.clone()).await.expect("it starts");
        let mut known = nodes.lock().expect("no test panics with it");
        known.insert(number, handle.clone());
        Self {
            handle,
            store,
            arguments,
            cell,
        }
    }

    /// Has runs end well, each of which proposes a signal.
    async fn learn(&self, numbers: Range<u32>) {
        for number in numbers {
            let receipt = self.handle.recall(ask(number)).await.expect("a receipt");
            let ended = self.handle.conclude(conclusion(&receipt)).await;
            ended.expect("it is durable");
        }
    }

    /// Hears of another one as its links would tell it.
    fn hear_of(&self, other: &Self) {
        self.handle
            .connected(other.handle.subscribe_card().borrow().clone());
    }

    /// Whether it keeps the same signals as another one within this time.
    async fn follows(&self, other: &Self, within: Duration) -> bool {
        let following = async {
            while list(&self.store).await.len() < list(&other.store).await.len() {
                sleep(Duration::from_millis(5)).await;
            }
        };
        timeout(within, following).await.is_ok()
    }
}

#[tokio::test(start_paused = true)]
async fn node_promptly_receives_facts_for_its_tenants() {
    let nodes = Nodes::default();
    let one = Node::start(&nodes, 1).await;
    let other = Node::start(&nodes, 2).await;
    one.learn(0..5).await;
    let mut cards = one.handle.subscribe_card();
    let works = cards.wait_for(|card| !card.tenants.is_empty()).await;
    assert_eq!(works.expect("the handle lives").node, 1);
    one.hear_of(&other);
    other.hear_of(&one);
    let second = Duration::from_secs(1);
    assert!(!other.follows(&one, second).await, "it works for no tenant");

    other.handle.add_tenants(&[TenantId::default()]);
    one.hear_of(&other);
    assert!(other.follows(&one, 2 * second).await);
    one.learn(5..6).await;
    assert!(other.follows(&one, second / 20).await, "it is pushed");
    assert_eq!(other.handle.peer_lags(), BTreeMap::from([(1, 0)]));

    kill(other.cell.clone()).await;
    one.learn(6..8).await;
    let restarted = other.handle.spawn(other.arguments.clone()).await;
    let _started = restarted.expect("it starts");
    assert!(other.follows(&one, 2 * second).await, "it knows its peers still");
}

#[tokio::test(start_paused = true)]
async fn a_running_node_can_join_a_fleet() {
    let nodes = Nodes::default();
    let one = Node::start(&nodes, 1).await;
    let late = Node::start_with(None, &nodes, 2).await;
    one.learn(0..5).await;
    late.handle.start_replication(exchange_with(&nodes, 2));
    late.handle.add_tenants(&[TenantId::default()]);
    let mut cards = late.handle.subscribe_card();
    let begun = cards.wait_for(|card| card.node == 2).await.is_ok();
    assert!(begun, "it has a number");
    one.hear_of(&late);
    late.hear_of(&one);
    let soon = Duration::from_secs(2);
    assert!(late.follows(&one, soon).await);

    kill(late.cell.clone()).await;
    one.learn(5..7).await;
    let restarted = late.handle.spawn(late.arguments.clone()).await;
    let _started = restarted.expect("it starts");
    assert!(late.follows(&one, soon).await, "it is in the fleet still");
}

#[tokio::test]
async fn a_peer_can_query_exposure_counts() {
    let Node { handle, .. } = Node::start(&Nodes::default(), 1).await;
    let mut shown = Vec::new();
    for number in 0..10 {
        let receipt = handle.recall(ask(number)).await.expect("a receipt");
        let kept = receipt.exposures.iter().filter(|exposure| exposure.kept);
        shown.extend(kept.map(|exposure| exposure.signal));
    }
    let signal = shown[0];
    // Each run is one of a job of its own.
    let runs = shown.iter().filter(|of| **of == signal).count() as u64;
    for (signals, expected) in [
        (1, Some(PeerAnswer::Exposed { runs, jobs: runs })),
        (PeerQuestion::SIGNALS_MAX + 1, None),
    ] {
        let question = PeerQuestion::Exposed {
            signals: vec![signal; signals],
        };
        assert_eq!(handle.answer(2, question).await.ok(), expected);
    }
}
