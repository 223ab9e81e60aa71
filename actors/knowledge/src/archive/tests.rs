//! Tests of several nodes that share knowledge through one archive, without gossip.

use std::collections::BTreeSet;
use std::sync::Mutex;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use anthill_contracts::digest::Digest;
use anthill_contracts::id::TenantId;
use anthill_contracts::knowledge::recall::RunReport;
use anthill_contracts::knowledge::signal::{BundleClass, FactOrigin};
use anthill_contracts::ports::clock::{Clock, SystemClock};
use anthill_contracts::ports::cluster::StoreFuture;
use anthill_contracts::ports::knowledge::{FactRow, Knowledge as _, KnowledgeBatch};
use anthill_kit::node_key::NodeKey;
use anthill_signals::base::{Contribution, Revocation};
use anthill_signals::facts::fact::TombstoneReason;
use anthill_store::MemoryKnowledge;
use ractor::{ActorCell, ActorStatus};

use super::*;
use crate::KnowledgeArguments;
use crate::tests::{ask, conclusion, kill};

mod verdicts;

/// An archive whose reads ignore the cursor, as they may.
#[derive(Default)]
struct Memory {
    facts: Mutex<BTreeMap<Vec<u8>, ArchivedFact>>,
    outcomes: Mutex<BTreeMap<ReceiptId, i64>>,
    calls: AtomicU64,
    announcements: AtomicU64,
    is_down: AtomicBool,
}

impl Memory {
    async fn reached(&self) {
        while self.is_down.load(Ordering::SeqCst) {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        self.calls.fetch_add(1, Ordering::SeqCst);
    }

    fn rows(&self) -> Vec<ArchivedFact> {
        self.facts.lock().expect("no panic").values().cloned().collect()
    }
}

impl FactArchive for Memory {
    fn read(&self, _: u64) -> StoreFuture<'_, (Vec<ArchivedFact>, u64)> {
        Box::pin(async {
            self.reached().await;
            Ok((self.rows(), 1))
        })
    }

    fn write(&self, batch: ArchiveBatch) -> StoreFuture<'_, bool> {
        Box::pin(async move {
            self.reached().await;
            let mut counted = self.outcomes.lock().expect("no panic");
            let receipts = batch.outcomes.iter().map(|(_, receipt)| *receipt);
            if receipts
                .clone()
                .any(|receipt| counted.get(&receipt).is_some_and(|id| *id != batch.id))
            {
                return Ok(false);
            }
            counted.extend(receipts.map(|receipt| (receipt, batch.id)));
            self.announcements
                .fetch_add(batch.is_announced.into(), Ordering::SeqCst);
            let mut facts = self.facts.lock().expect("no panic");
            for fact in batch.facts {
                if facts
                    .get(&fact.key)
                    .is_none_or(|held| held.version <= fact.version)
                {
                    facts.insert(fact.key.clone(), fact);
                }
            }
            facts.retain(|_, fact| fact.value.is_some());
            Ok(true)
        })
    }

    fn receipt(&self, _: ReceiptId) -> StoreFuture<'_, Option<ReceiptRow>> {
        Box::pin(async { Ok(None) })
    }

    fn receipts_after(&self, _: Option<ReceiptId>) -> StoreFuture<'_, Vec<ReceiptRow>> {
        Box::pin(async { Ok(Vec::new()) })
    }

    fn is_counted(&self, _: JobId, receipt_id: ReceiptId) -> StoreFuture<'_, bool> {
        Box::pin(async move {
            self.reached().await;
            Ok(self.outcomes.lock().expect("no panic").contains_key(&receipt_id))
        })
    }
}

struct TestNode {
    handle: KnowledgeHandle,
    cell: ActorCell,
    store: Arc<MemoryKnowledge>,
}

async fn start(number: u64, archive: Option<&Arc<Memory>>, store: Arc<MemoryKnowledge>) -> TestNode {
    start_at(number, archive, store, 0).await
}

/// A clock that is some days ahead.
struct Later(u64);

impl Clock for Later {
    fn now(&self) -> Timestamp {
        Timestamp(SystemClock::new().now().0 + self.0 * 86_400_000)
    }

    fn mono(&self) -> Duration {
        Duration::ZERO
    }
}

async fn start_at(
    number: u64,
    archive: Option<&Arc<Memory>>,
    store: Arc<MemoryKnowledge>,
    day: u64,
) -> TestNode {
    let arguments = KnowledgeArguments {
        archive: archive
            .map(|archive| ArchiveClient::new(Arc::clone(archive) as _, Arc::new(NodeKey(number)))),
        ..KnowledgeArguments::new(Arc::clone(&store) as _, Arc::new(Later(day)), number << 48)
    };
    let handle = KnowledgeHandle::unbound(&arguments);
    let (cell, _) = handle.spawn(arguments).await.expect("it starts");
    TestNode { handle, cell, store }
}

/// Starts a node with an empty disk.
async fn empty(number: u64, archive: &Arc<Memory>) -> TestNode {
    start(number, Some(archive), Arc::default()).await
}

impl TestNode {
    async fn facts(&self) -> Vec<Fact> {
        self.handle.report(None).await.expect("a report").base.facts()
    }

    /// Returns the number of runs that the facts count in the scope of [`ask`].
    async fn runs(&self) -> u32 {
        let facts = self.facts().await;
        let scope = anthill_signals::facts::fact::ScopeId::from_path(&ask(0).scope);
        let runs = facts.iter().map(|fact| match fact {
            Fact::ScopeCell { scope: of, cell, .. } if *of == scope => (cell.slow.n + (1 << 15)) >> 16,
            _ => 0,
        });
        runs.sum()
    }

    async fn run(&self, number: u32) -> Receipt {
        let receipt = self.handle.recall(ask(number)).await.expect("a receipt");
        self.handle
            .conclude(conclusion(&receipt))
            .await
            .expect("it is stored");
        receipt
    }

    async fn contribute(&self, receipt: &Receipt, share: Visibility) -> anthill_contracts::id::SignalId {
        let contribution = Contribution {
            scope: "write".parse().expect("a scope"),
            proposal: conclusion(receipt).proposals.remove(0),
            tenant: FactOrigin::tenant_number(&TenantId::default()),
            share,
            born_in: None,
            bundle: BundleClass::default(),
        };
        self.handle
            .contribute(contribution)
            .await
            .expect("it is stored")
            .signal
    }
}

fn signals(facts: &[Fact]) -> BTreeSet<anthill_contracts::id::SignalId> {
    let ids = facts.iter().filter_map(|fact| match fact {
        Fact::Signal { signal, .. } => Some(signal.id),
        _ => None,
    });
    ids.collect()
}

#[tokio::test(start_paused = true)]
async fn new_node_loads_facts_except_private_and_erased() {
    let archive = Arc::default();
    let one = empty(1, &archive).await;
    let first = one.run(1).await;
    let second = one.run(2).await;
    let private = one.contribute(&first, Visibility::Private).await;
    let erased = one.contribute(&second, Visibility::Tenant).await;
    let tenant = TenantId::default();
    let revoking = one
        .handle
        .revoke(Revocation::Signal(erased), TombstoneReason::Erasure, &tenant);
    revoking.await.expect("it is stored");
    let mut expected = one.facts().await;
    assert!(signals(&expected).contains(&private));
    expected.retain(|fact| !is_private(fact));
    assert_eq!(archive.rows().len(), expected.len());
    kill(one.cell).await;

    let two = empty(2, &archive).await;
    assert_eq!((two.facts().await, two.runs().await), (expected.clone(), 2));
    let calls = archive.calls.load(Ordering::SeqCst);
    tokio::time::sleep(Duration::from_mins(5)).await;
    assert_eq!(
        archive.calls.load(Ordering::SeqCst),
        calls,
        "an idle node makes no query"
    );
    assert_eq!(archive.announcements.load(Ordering::SeqCst), 0);
    // It can relay them, and does not ask its peers for them again.
    let kept = StoredKnowledge::load(&*two.store).await.expect("it is in memory");
    let versions = kept.node.expect("it has a row").versions;
    for fact in &expected {
        assert_eq!(
            *kept.proofs[&codec::row_key(fact)],
            anthill_gossip::sign(&NodeKey(1), fact)
        );
        assert!(versions[&fact.stream()] >= fact.stamp().seq);
    }
}

#[tokio::test(start_paused = true)]
async fn an_outcome_counts_once_on_whichever_node_reports_it() {
    let archive = Arc::default();
    let one = empty(1, &archive).await;
    let two = empty(2, &archive).await;
    let counted = one.run(1).await;
    let open = one.handle.recall(ask(2)).await.expect("a receipt");
    kill(one.cell).await;
    for receipt in [&counted, &open, &open] {
        two.handle
            .conclude(conclusion(receipt))
            .await
            .expect("it is accepted");
    }
    assert_eq!(two.runs().await, 1);
    two.handle.catch_up().await.expect("the archive is there");
    assert_eq!(two.runs().await, 2);

    // The replay at a start reports the receipts that are open on this disk.
    let one = start(1, Some(&archive), one.store).await;
    assert_eq!(one.handle.open_receipts(9).await, Ok(vec![open.clone()]));
    one.handle
        .conclude(conclusion(&open))
        .await
        .expect("it is accepted");
    assert_eq!(
        (one.runs().await, one.handle.open_receipts(9).await),
        (2, Ok(Vec::new()))
    );
}

/// A node that was frozen still remembers the receipt as open.
#[tokio::test(start_paused = true)]
async fn loser_of_an_outcome_race_stores_nothing() {
    let archive = Arc::default();
    let one = empty(1, &archive).await;
    let two = empty(2, &archive).await;
    let receipt = one.handle.recall(ask(1)).await.expect("a receipt");
    two.handle
        .conclude(conclusion(&receipt))
        .await
        .expect("it is accepted");
    assert_eq!(
        one.handle.conclude(conclusion(&receipt)).await,
        Err(KnowledgeError::Away)
    );
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(one.cell.get_status(), ActorStatus::Stopped);
    let one = start(1, Some(&archive), one.store).await;
    one.handle
        .conclude(conclusion(&receipt))
        .await
        .expect("it is accepted");
    assert_eq!(one.runs().await, 1);
}

#[tokio::test(start_paused = true)]
async fn archived_withdrawal_is_not_subtracted_twice() {
    let archive = Arc::default();
    let version = Digest::of(b"bad");
    let one = empty(1, &archive).await;
    one.run(1).await;
    let receipt = one.handle.recall(ask(2)).await.expect("a receipt");
    let report = RunReport {
        version: Some(version),
        ..conclusion(&receipt)
    };
    one.handle.conclude(report).await.expect("it is stored");
    let before = one.store.load_facts().await.expect("it is in memory");
    one.handle.withdraw(version).await.expect("it is stored");
    assert_eq!(one.runs().await, 1);
    kill(one.cell).await;

    // The node's own store never got the withdrawal.
    let after = one.store.load_facts().await.expect("it is in memory");
    let removed = after.into_iter().map(|row| FactRow { value: None, ..row });
    let batch = KnowledgeBatch {
        facts: removed.chain(before).collect(),
        ..KnowledgeBatch::default()
    };
    one.store.commit(batch).await.expect("it is in memory");
    let one = start(1, Some(&archive), one.store).await;
    one.handle.withdraw(version).await.expect("it is stored");
    assert_eq!(one.runs().await, 1);

    let running = one.handle.recall(ask(3)).await.expect("a receipt");
    let report = RunReport {
        version: Some(version),
        ..conclusion(&running)
    };
    let facts = one.facts().await;
    one.handle.conclude(report).await.expect("it is accepted");
    assert_eq!(
        one.facts().await,
        facts,
        "a withdrawn version teaches nothing more"
    );
}

#[tokio::test(start_paused = true)]
async fn withdrawal_subtracts_each_runs_decayed_weight() {
    let version = Digest::of(b"bad");
    let report = |receipt: &Receipt| RunReport {
        version: Some(version),
        ..conclusion(receipt)
    };
    let mut left = Vec::new();
    for bad_runs in [0, 20] {
        let one = start(1, None, Arc::default()).await;
        let late = one.handle.recall(ask(1)).await.expect("a receipt");
        kill(one.cell).await;
        let one = start_at(1, None, one.store, 1).await;
        for number in 2..2 + bad_runs {
            let receipt = one.handle.recall(ask(number)).await.expect("a receipt");
            one.handle.conclude(report(&receipt)).await.expect("it is stored");
        }
        for number in 100..120 {
            one.run(number).await;
        }
        kill(one.cell).await;
        let one = start_at(1, None, one.store, 6).await;
        one.handle.conclude(report(&late)).await.expect("it is stored");
        one.handle.withdraw(version).await.expect("it is stored");
        left.push(one.runs().await);
    }
    assert!(left[0] > 5 && left[0] == left[1], "{left:?}");
}

#[tokio::test(start_paused = true)]
async fn an_outcome_survives_an_archive_outage() {
    let archive: Arc<Memory> = Arc::default();
    let one = empty(1, &archive).await;
    let receipt = one.handle.recall(ask(1)).await.expect("a receipt");
    archive.is_down.store(true, Ordering::SeqCst);
    assert_eq!(
        one.handle.conclude(conclusion(&receipt)).await,
        Err(KnowledgeError::Away)
    );
    archive.is_down.store(false, Ordering::SeqCst);
    assert_eq!(one.runs().await, 1);
    assert_eq!(empty(2, &archive).await.runs().await, 1);
}

#[tokio::test(start_paused = true)]
async fn facts_from_before_the_cluster_are_uploaded_and_announced() {
    let alone = start(1, None, Arc::default()).await;
    let receipt = alone.run(1).await;
    let facts = alone.facts().await;
    kill(alone.cell).await;

    let migrated: Arc<Memory> = Arc::default();
    for _ in 0..2 {
        assert_eq!(archive_store(&*alone.store, &*migrated).await, Ok(facts.len()));
    }
    let two = empty(2, &migrated).await;
    two.handle
        .conclude(conclusion(&receipt))
        .await
        .expect("it is accepted");
    assert_eq!(two.facts().await, facts);

    let [joined, imported]: [Arc<Memory>; 2] = Default::default();
    start(1, Some(&joined), alone.store).await.facts().await;
    let third = empty(3, &imported).await;
    third
        .handle
        .import(&codec::encode_snapshot(&facts))
        .await
        .expect("it is stored");
    for archive in [joined, imported] {
        assert_eq!(archive.announcements.load(Ordering::SeqCst), 1);
        assert_eq!(empty(4, &archive).await.facts().await, facts);
    }
}

#[tokio::test(start_paused = true)]
async fn a_late_report_does_not_restore_a_deleted_receipt() {
    let archive = Arc::default();
    let receipt = empty(1, &archive)
        .await
        .handle
        .recall(ask(1))
        .await
        .expect("a receipt");
    // This node's store lacks the receipt, as it does after a deletion.
    let node = empty(2, &archive).await;
    let late = node.handle.conclude_stored(conclusion(&receipt)).await;
    assert!(matches!(late, Err(KnowledgeError::Refused { .. })), "{late:?}");
    assert_eq!(node.runs().await, 0);
    node.handle
        .conclude(conclusion(&receipt))
        .await
        .expect("a job that has failed over reports");
    assert_eq!(node.runs().await, 1);
}
