//! Two nodes in one process replicate their knowledge through the full stack, except for the network.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anthill_contracts::id::{SignalId, TenantId};
use anthill_contracts::knowledge::signal::{
    BundleClass, FactOrigin, Polarity, Proposal, SignalBody, Trigger, Visibility,
};
use anthill_contracts::ports::fleet::{PeerCard, PeerEvents};
use anthill_contracts::ports::knowledge::KnowledgeStore;
use anthill_contracts::ports::transport::Transport;
use anthill_kit::node_key::NodeKey;
use anthill_knowledge::{KnowledgeHandle, ReplicationArguments};
use anthill_signals::base::Contribution;
use anthill_store::MemoryKnowledge;
use serde_json::json;

use super::rig::{Act, Colony, colony_numbered, patiently};

/// The knowledge of each node that can be reached, by the node's number.
#[derive(Default)]
struct Wire(Mutex<BTreeMap<u64, KnowledgeHandle>>);

impl Wire {
    fn nodes(&self) -> std::sync::MutexGuard<'_, BTreeMap<u64, KnowledgeHandle>> {
        self.0.lock().expect("no test panics with it")
    }

    /// Lets a node be reached, and introduces it to the others and them to it.
    fn join(self: &Arc<Self>, number: u64, colony: &Colony) {
        let knowledge = colony.node.knowledge().clone();
        knowledge.add_tenants(&[TenantId::default()]);
        knowledge.start_replication(ReplicationArguments {
            transport: Arc::new(End(Arc::clone(self), number)),
            signatures: Arc::new(NodeKey(number)),
        });
        let mut nodes = self.nodes();
        for (other, handle) in nodes.iter().filter(|(other, _)| **other != number) {
            handle.connected(peer(number));
            knowledge.connected(peer(*other));
        }
        nodes.insert(number, knowledge);
    }
}

/// One end of the wire.
struct End(Arc<Wire>, u64);

impl Transport for End {
    fn send(&self, to: u64, message: Vec<u8>) {
        if let Some(node) = self.0.nodes().get(&to) {
            node.arrived(self.1, message);
        }
    }
}

fn tenant() -> u128 {
    FactOrigin::tenant_number(&TenantId::default())
}

fn peer(node: u64) -> PeerCard {
    PeerCard {
        node,
        tenants: BTreeSet::from([tenant()]),
        groups: BTreeSet::new(),
    }
}

async fn node(wire: &Arc<Wire>, number: u64) -> Colony {
    let colony = colony_numbered(number).await;
    wire.join(number, &colony);
    colony
}

async fn says(colony: &Colony, text: &str, share: Visibility) -> SignalId {
    let contribution = Contribution {
        scope: "read".parse().expect("a scope"),
        proposal: Proposal {
            polarity: Polarity::Do,
            body: SignalBody::Text {
                text: text.to_owned(),
            },
            trigger: Trigger::default(),
            parents: Vec::new(),
            source: "person".to_owned(),
        },
        tenant: tenant(),
        share,
        born_in: None,
        bundle: BundleClass::default(),
    };
    let taken = colony.node.knowledge().contribute(contribution).await;
    taken.expect("it is taken").signal
}

/// Every fact that a node has kept, as bytes; what is the node's own business has keys that begin otherwise.
async fn rows(store: &MemoryKnowledge) -> BTreeMap<Vec<u8>, Option<Vec<u8>>> {
    let rows = store.load_facts().await.expect("it is in memory");
    let facts = rows.into_iter().filter(|row| row.key.first() != Some(&0xff));
    facts.map(|row| (row.key, row.value)).collect()
}

/// Waits until both have kept the same bytes, and answers how many facts that are.
async fn wait_equal(one: &Colony, other: &Colony) -> usize {
    patiently(async {
        loop {
            let ours = rows(&one.learned).await;
            let theirs = rows(&other.learned).await;
            if ours == theirs {
                return ours.len();
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_nodes_converge_across_restarts() {
    let wire = Arc::new(Wire::default());
    let one = node(&wire, 1).await;
    let other = node(&wire, 2).await;
    let advice = "Quote the sentences that follow a heading of the page";
    says(&one, advice, Visibility::Tenant).await;
    one.run(json!({})).await;
    let before = wait_equal(&one, &other).await;
    assert!(before > 3, "the job has taught something: {before} facts");

    // One of them is away while the other one learns, and comes back over what it had kept.
    wire.nodes().remove(&1);
    let one = one.again(|_, _| Act::Extract).await;
    other.run(json!({})).await;
    let near = says(
        &other,
        "Quote the sentences that directly follow a heading of the page",
        Visibility::Tenant,
    );
    near.await;
    assert_ne!(rows(&one.learned).await, rows(&other.learned).await);
    wire.join(1, &one);
    let after = wait_equal(&one, &other).await;
    assert!(after > before, "{after} facts, {before} before");

    // What a node has from the other is as good as its own: it is indexed, and found again by what says nearly the same.
    let pairs = |store: Arc<MemoryKnowledge>| async move {
        let report = super::rig::report(&store).await;
        report.base.replica().aliases().count()
    };
    assert_eq!(pairs(Arc::clone(&one.learned)).await, 1);

    let secret = says(
        &one,
        "Ask for the key of the archive at the desk.",
        Visibility::Private,
    )
    .await;
    says(
        &one,
        "Quote the caption together with its table.",
        Visibility::Tenant,
    )
    .await;
    patiently(async {
        while rows(&other.learned).await.len() + 1 < rows(&one.learned).await.len() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    })
    .await;
    let report = super::rig::report(&other.learned).await;
    assert!(
        report.base.replica().signal(secret).is_none(),
        "a private signal stays on its node"
    );
}
