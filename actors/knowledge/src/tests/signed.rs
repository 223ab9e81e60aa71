//! Tests of signed facts: signatures survive a relay's restart, and facts are replicated only once they are durable.

use anthill_contracts::ports::fleet::PeerCard;

use super::*;

fn tenant() -> u128 {
    FactOrigin::tenant_number(&TenantId::default())
}

fn peer(node: u64) -> PeerCard {
    PeerCard {
        node,
        tenants: [tenant()].into(),
        ..PeerCard::default()
    }
}

/// A node over a store, linked to one other.
async fn node(
    nodes: &Nodes,
    number: u64,
    other: u64,
    store: &Arc<impl KnowledgeStore + 'static>,
) -> (KnowledgeHandle, ActorCell) {
    let (handle, cell) = alone(number, store).await;
    link(nodes, number, other, &handle);
    (handle, cell)
}

/// A node over a store that belongs to no fleet yet.
async fn alone(number: u64, store: &Arc<impl KnowledgeStore + 'static>) -> (KnowledgeHandle, ActorCell) {
    let clock: Arc<dyn Clock> = Arc::new(SystemClock::new());
    let arguments = KnowledgeArguments::new(Arc::clone(store) as _, clock, number);
    let handle = KnowledgeHandle::unbound(&arguments);
    handle.add_tenants(&[TenantId::default()]);
    let (cell, _) = handle.spawn(arguments).await.expect("it starts");
    (handle, cell)
}

/// Links a node with another one.
fn link(nodes: &Nodes, number: u64, other: u64, handle: &KnowledgeHandle) {
    handle.start_replication(exchange_with(nodes, number));
    handle.connected(peer(other));
    let mut known = nodes.lock().expect("no test panics with it");
    known.insert(number, handle.clone());
}

/// What a store holds beside the node's own business, whose keys begin otherwise.
async fn facts(store: &MemoryKnowledge) -> Vec<FactRow> {
    let mut facts = rows(store).await;
    facts.retain(|row| row.key.first() != Some(&0xff));
    facts
}

/// Waits until a store holds the facts of another one.
async fn wait_equal(store: &MemoryKnowledge, expected: &MemoryKnowledge) {
    let expected = facts(expected).await;
    assert!(!expected.is_empty());
    let equal = async {
        while facts(store).await != expected {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    let in_time = tokio::time::timeout(Duration::from_mins(1), equal).await;
    in_time.expect("the facts have come");
}

/// The advice of a person.
fn advice() -> Contribution {
    Contribution {
        scope: "read".parse().expect("a scope"),
        proposal: Proposal {
            polarity: Polarity::Do,
            body: SignalBody::Text {
                text: "Read the introduction before anything else.".to_owned(),
            },
            trigger: Trigger::default(),
            parents: Vec::new(),
            source: String::new(),
        },
        tenant: tenant(),
        share: Visibility::Tenant,
        born_in: None,
        bundle: BundleClass::default(),
    }
}

#[tokio::test(start_paused = true)]
async fn restarted_relay_forwards_signed_facts() {
    let recorded = Recorded::begin();
    let nodes = Nodes::default();
    let [written, relayed, read] = [(); 3].map(|()| Arc::new(MemoryKnowledge::default()));
    let (writer, first) = node(&nodes, 1, 2, &written).await;
    let (_, second) = node(&nodes, 2, 1, &relayed).await;
    writer.contribute(advice()).await.expect("it is fine");
    wait_equal(&relayed, &written).await;
    // That is no message.
    writer.arrived(2, Vec::new());
    tokio::time::sleep(Duration::from_millis(1)).await;
    recorded.check("anthill_actors_knowledge_gossip_refusals_total{why=\"unreadable\"} 1");
    kill(first).await;
    kill(second).await;
    // The writer stays away.
    let _relay = node(&nodes, 2, 3, &relayed).await;
    let _reader = node(&nodes, 3, 2, &read).await;
    wait_equal(&read, &written).await;
}

/// Peers asked for evidence before it was durable, and gave it back to a node that had lost it and concluded the run again.
#[tokio::test(start_paused = true)]
async fn unpersisted_facts_are_not_replicated() {
    let nodes = Nodes::default();
    let full = Arc::new(Filling::default());
    let read = Arc::new(MemoryKnowledge::default());
    let (writer, _) = node(&nodes, 1, 2, &full).await;
    let _reader = node(&nodes, 2, 1, &read).await;
    full.is_full.store(true, Ordering::SeqCst);
    let told = writer.contribute(advice()).await;
    assert!(matches!(told, Err(KnowledgeError::NotKept { .. })), "{told:?}");
    // Forty rounds, in each of which both nodes ask.
    tokio::time::sleep(Duration::from_secs(10)).await;
    assert_eq!(facts(&read).await, Vec::new());
}

/// The disk was still at work on it when the node found its fleet, and only what came later waited.
#[tokio::test(start_paused = true)]
async fn writes_pending_at_join_are_not_replicated_early() {
    let nodes = Nodes::default();
    let stuck = Arc::new(Filling::default());
    let read = Arc::new(MemoryKnowledge::default());
    let (writer, _) = alone(1, &stuck).await;
    let _reader = node(&nodes, 2, 1, &read).await;
    stuck.is_stuck.store(true, Ordering::SeqCst);
    let listening = async {
        tokio::time::sleep(Duration::from_secs(1)).await;
        link(&nodes, 1, 2, &writer);
        tokio::time::sleep(Duration::from_secs(10)).await;
        facts(&read).await
    };
    let (told, heard) = tokio::join!(writer.contribute(advice()), listening);
    assert_eq!((told.map(drop), heard), (Err(KnowledgeError::Away), Vec::new()));
}
