//! Tests of the knowledge actor: acknowledged writes are durable and count once, even across crashes.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anthill_contracts::digest::Digest;
use anthill_contracts::id::{JobId, ReceiptId, TaskId, TenantId};
use anthill_contracts::job::spec::Quality;
use anthill_contracts::knowledge::report::Rating;
use anthill_contracts::knowledge::signal::{
    BundleClass, EvidenceClass, Polarity, Proposal, ScoredOutcome, SignalBody, SignalState, Trigger,
    Visibility,
};
use anthill_contracts::ports::clock::{Clock, SystemClock, Timestamp};
use anthill_contracts::ports::fleet::PeerEvents;
use anthill_contracts::ports::knowledge::{FactRow, Knowledge, KnowledgeBatch, KnowledgeStore};
use anthill_contracts::ports::transport::Transport;
use anthill_kit::node_key::NodeKey;
use anthill_kit::recorded::Recorded;
use anthill_signals::base::SignalRow;
use anthill_signals::facts::fact::{ScopeCell, ScopeId, Stamp};
use anthill_signals::facts::replica::VersionVector;
use anthill_store::MemoryKnowledge;
use futures::future::BoxFuture;
use ractor::ActorCell;

use super::maintenance::{STATS_SHARE, SURVEY_SHARE, TICK};
use super::*;

mod cost;
mod migration;
mod routing;
mod signed;

const SCHEMA: &str = "extract_strategy";

pub(super) fn builtin(name: &str) -> BuiltinSignal {
    BuiltinSignal {
        scope: "read".parse().expect("a scope"),
        polarity: Polarity::Do,
        body: SignalBody::Action {
            schema: SCHEMA.to_owned(),
            args: format!("{{\"strategy\":\"{name}\"}}"),
        },
        trigger: Trigger::default(),
        source: "anthill".to_owned(),
        measured: Vec::new(),
    }
}

/// A knowledge that holds this from the start, and has learned nothing.
pub(super) fn base(builtins: Vec<BuiltinSignal>) -> KnowledgeBase {
    KnowledgeBase::open(KnowledgeInit {
        facts: Vec::new(),
        node: 1,
        inc: 0,
        versions: VersionVector::new(),
        builtins,
        params: Params::default(),
        groups: BTreeSet::new(),
        now: 0,
    })
}

/// An actor of its own over a store.
pub(super) async fn start(store: Arc<dyn KnowledgeStore>) -> (KnowledgeHandle, ActorCell) {
    let clock: Arc<dyn Clock> = Arc::new(SystemClock::new());
    let arguments = KnowledgeArguments {
        builtins: ["lead", "centrality", "frequency"].map(builtin).into(),
        ..KnowledgeArguments::new(store, clock, 42)
    };
    let handle = KnowledgeHandle::unbound(&arguments);
    let (cell, _) = handle.spawn(arguments).await.expect("it starts");
    (handle, cell)
}

/// The knowledge of each node that can be reached, by the node's number.
pub(super) type Nodes = Arc<Mutex<BTreeMap<u64, KnowledgeHandle>>>;

/// The way from one node to the others.
struct Wire {
    from: u64,
    nodes: Nodes,
}

impl Transport for Wire {
    fn send(&self, to: u64, message: Vec<u8>) {
        let nodes = self.nodes.lock().expect("no test panics with it");
        if let Some(node) = nodes.get(&to) {
            node.arrived(self.from, message);
        }
    }
}

/// What the node with this number needs to exchange facts with these.
pub(super) fn exchange_with(nodes: &Nodes, number: u64) -> ReplicationArguments {
    let wire = Wire {
        from: number,
        nodes: Arc::clone(nodes),
    };
    ReplicationArguments {
        transport: Arc::new(wire),
        signatures: Arc::new(NodeKey(number)),
    }
}

/// What a store holds, as people look at it.
async fn report(store: &MemoryKnowledge) -> KnowledgeReport {
    let opening = KnowledgeInit {
        builtins: ["lead", "centrality", "frequency"].map(builtin).into(),
        now: SystemClock::new().now().0,
        ..KnowledgeInit::default()
    };
    let report = KnowledgeReport::open(store, opening);
    report.await.expect("it is in memory")
}

/// Everything that a node of the usual tenant may have of it.
async fn snapshot(store: &MemoryKnowledge) -> Vec<u8> {
    let tenant = FactOrigin::tenant_number(&TenantId::default());
    codec::encode_snapshot(&report(store).await.base.facts_shared_with(tenant))
}

/// Every signal that a store holds.
pub(super) async fn list(store: &MemoryKnowledge) -> Vec<SignalRow> {
    let tenant = FactOrigin::tenant_number(&TenantId::default());
    report(store).await.base.list(tenant, SystemClock::new().now().0)
}

/// The actor dies as it does when its node is killed: without a word.
pub(super) async fn kill(cell: ActorCell) {
    cell.kill();
    while cell.get_status() != ractor::ActorStatus::Stopped {
        tokio::task::yield_now().await;
    }
}

/// What the run of this number asks.
pub(super) fn ask(number: u32) -> RecallRequest {
    let job_id = JobId::new(1, u128::from(number));
    let task_id = TaskId::derive(job_id, "read", Some(number));
    RecallRequest {
        receipt_id: ReceiptId::derive(task_id, "worker"),
        job_id,
        task_id,
        seed: Digest::of(task_id.as_bytes()),
        cut: None,
        peers: 1,
        tenant: TenantId::default(),
        scope: "read/markdown".parse().expect("a scope"),
        bundle: BundleClass::default(),
        text: "How do ants find food?".to_owned(),
        state: BTreeMap::new(),
        schemas: vec![SCHEMA.to_owned()],
        reads_text: true,
        ways: BTreeMap::new(),
        tokens_max: 512,
        slots_max: 8,
        models: Vec::new(),
        quality_min: Quality::default(),
        judge: EvidenceClass::Test,
    }
}

pub(super) fn conclusion(receipt: &Receipt) -> RunReport {
    RunReport {
        receipt: receipt.clone(),
        outcomes: vec![ScoredOutcome {
            receipt_id: receipt.receipt_id,
            score_milli: 900,
            class: EvidenceClass::Verifier,
            harm: false,
            at: Timestamp(5),
        }],
        proposals: vec![Proposal {
            polarity: Polarity::Do,
            body: SignalBody::Text {
                // A whole ID would be masked.
                text: format!("Look at section {} first.", &receipt.task_id.to_string()[25..]),
            },
            trigger: Trigger::default(),
            parents: Vec::new(),
            source: String::new(),
        }],
        share: Visibility::Tenant,
        at: Timestamp(5),
        spent: None,
        refused: false,
        version: None,
    }
}

async fn rows(store: &MemoryKnowledge) -> Vec<FactRow> {
    store.load_facts().await.expect("facts")
}

#[tokio::test]
async fn recall_is_idempotent_across_restarts() {
    let store = Arc::new(MemoryKnowledge::default());
    let (handle, cell) = start(Arc::clone(&store) as _).await;
    let mut first = Vec::new();
    for number in 0..30 {
        first.push(handle.recall(ask(number)).await.expect("a receipt"));
    }
    for receipt in &first {
        handle.conclude(conclusion(receipt)).await.expect("it is durable");
    }
    assert_eq!(handle.recall(ask(3)).await.expect("a receipt"), first[3]);
    kill(cell).await;
    assert_eq!(handle.recall(ask(3)).await, Err(KnowledgeError::Away));
    let (handle, _) = start(store).await;
    // What was learned since would choose otherwise; a resumed run is shown what it was shown.
    for (number, receipt) in (0..).zip(&first) {
        assert_eq!(&handle.recall(ask(number)).await.expect("a receipt"), receipt);
    }
}

#[tokio::test]
async fn a_receipt_is_concluded_once_across_restarts() {
    let store = Arc::new(MemoryKnowledge::default());
    let (handle, cell) = start(Arc::clone(&store) as _).await;
    let receipt = handle.recall(ask(1)).await.expect("a receipt");
    handle
        .conclude(conclusion(&receipt))
        .await
        .expect("it is durable");
    let after_first = rows(&store).await;
    handle
        .conclude(conclusion(&receipt))
        .await
        .expect("nothing changes");
    assert_eq!(rows(&store).await, after_first);
    kill(cell).await;
    let (handle, _) = start(Arc::clone(&store) as _).await;
    handle
        .conclude(conclusion(&receipt))
        .await
        .expect("nothing changes");
    assert_eq!(rows(&store).await, after_first);
}

#[tokio::test]
async fn only_issued_receipts_count_as_evidence() {
    let store = Arc::new(MemoryKnowledge::default());
    let (handle, _) = start(Arc::clone(&store) as _).await;
    let other = Arc::new(MemoryKnowledge::default());
    let (elsewhere, _) = start(other).await;
    let receipt = elsewhere.recall(ask(1)).await.expect("a receipt");
    let before = rows(&store).await;
    let refused = handle.conclude(conclusion(&receipt)).await;
    assert!(
        matches!(refused, Err(KnowledgeError::Refused { .. })),
        "{refused:?}"
    );
    assert_eq!(rows(&store).await, before);
    // A receipt that was issued counts as it was issued, whatever exposures somebody claims.
    let issued = handle.recall(ask(2)).await.expect("a receipt");
    let mut claimed = conclusion(&issued);
    claimed.receipt.exposures.clear();
    handle.conclude(claimed).await.expect("it is durable");
    let shown = issued.exposures.len() as u64;
    let seen: u64 = list(&store).await.iter().map(|row| row.exposures).sum();
    let kept = issued.exposures.iter().filter(|exposure| exposure.kept).count() as u64;
    assert!(shown == 0 || seen == kept, "{seen} of {kept} exposures counted");
}

/// Expected gains of what was learned, as the next run is told them.
async fn gains(handle: &KnowledgeHandle) -> Vec<(SignalId, i32)> {
    let receipt = handle.recall(ask(99)).await.expect("a receipt");
    let mut gains: Vec<_> = receipt
        .exposures
        .iter()
        .map(|exposure| (exposure.signal, exposure.mean_micro))
        .collect();
    gains.sort();
    gains
}

/// A node on which some runs came out as somebody says, and what it expects of its signals then.
async fn taught(class: EvidenceClass, score_milli: u16) -> Vec<(SignalId, i32)> {
    let store = Arc::new(MemoryKnowledge::default());
    let (handle, _) = start(Arc::clone(&store) as _).await;
    for number in 0..20 {
        let receipt = handle.recall(ask(number)).await.expect("a receipt");
        let mut conclusion = conclusion(&receipt);
        conclusion.proposals.clear();
        conclusion.outcomes[0].class = class;
        conclusion.outcomes[0].score_milli = score_milli;
        handle.conclude(conclusion).await.expect("it is durable");
    }
    gains(&handle).await
}

#[tokio::test]
async fn self_reports_do_not_change_estimates() {
    let (untaught, _) = start(Arc::new(MemoryKnowledge::default())).await;
    let before = gains(&untaught).await;
    assert_eq!(taught(EvidenceClass::SelfReport, 1000).await, before);
    assert_ne!(taught(EvidenceClass::Verifier, 1000).await, before);
}

/// Rates the last worker of a task.
async fn rate(handle: &KnowledgeHandle, task_id: TaskId, rating: Rating) {
    let receipt = handle
        .worker_receipt(task_id)
        .await
        .expect("a read")
        .expect("a receipt");
    handle
        .judge(receipt, rating.into(), VerdictContext::default())
        .await
        .expect("it is durable");
}

#[tokio::test]
async fn two_harmful_ratings_quarantine_a_signal() {
    let store = Arc::new(MemoryKnowledge::default());
    let (handle, _) = start(Arc::clone(&store) as _).await;
    let mut shown: BTreeMap<SignalId, Vec<TaskId>> = BTreeMap::new();
    for number in 0..20 {
        let receipt = handle.recall(ask(number)).await.expect("a receipt");
        for exposure in receipt.exposures.iter().filter(|exposure| exposure.kept) {
            shown.entry(exposure.signal).or_default().push(receipt.task_id);
        }
    }
    let (signal, tasks) = shown
        .iter()
        .find(|(_, tasks)| tasks.len() > 1)
        .expect("one of three");
    for (task_id, expected) in tasks.iter().zip([false, true]) {
        rate(&handle, *task_id, Rating::Harmful).await;
        let rows = list(&store).await;
        let row = rows
            .iter()
            .find(|row| row.signal == *signal)
            .expect("it is kept for the record");
        assert_eq!(row.state == SignalState::Quarantined, expected, "{row:?}");
    }
    for number in 100..140 {
        let receipt = handle.recall(ask(number)).await.expect("a receipt");
        assert!(
            receipt
                .exposures
                .iter()
                .all(|exposure| exposure.signal != *signal)
        );
    }
}

#[tokio::test]
async fn node_number_and_counter_survive_a_restart() {
    let store = Arc::new(MemoryKnowledge::default());
    let (handle, cell) = start(Arc::clone(&store) as _).await;
    let receipt = handle.recall(ask(1)).await.expect("a receipt");
    handle
        .conclude(conclusion(&receipt))
        .await
        .expect("it is durable");
    let before = snapshot(&store).await;
    kill(cell).await;
    let (handle, _) = start(Arc::clone(&store) as _).await;
    assert_eq!(snapshot(&store).await, before);
    let receipt = handle.recall(ask(2)).await.expect("a receipt");
    handle
        .conclude(conclusion(&receipt))
        .await
        .expect("it is durable");
    let facts = |snapshot: &[u8]| codec::decode_snapshot(snapshot).expect("it is whole");
    let after = snapshot(&store).await;
    let stamps: BTreeSet<_> = facts(&before).iter().map(Fact::stamp).collect();
    let (old, new): (Vec<_>, Vec<_>) = facts(&after)
        .into_iter()
        .partition(|fact| stamps.contains(&fact.stamp()));
    assert!(!new.is_empty());
    assert!(
        old.iter().all(|fact| facts(&before).contains(fact)),
        "a stamp was used twice"
    );
    let origins: BTreeSet<_> = new.iter().chain(&old).map(Fact::origin).collect();
    assert_eq!(origins.len(), 1, "{origins:?}");
}

#[tokio::test]
async fn another_node_starts_warm_from_a_snapshot() {
    let store = Arc::new(MemoryKnowledge::default());
    let (handle, _) = start(Arc::clone(&store) as _).await;
    for number in 0..20 {
        let receipt = handle.recall(ask(number)).await.expect("a receipt");
        handle
            .conclude(conclusion(&receipt))
            .await
            .expect("it is durable");
    }
    let snapshot = snapshot(&store).await;
    let store = Arc::new(MemoryKnowledge::default());
    let (newcomer, cell) = start(Arc::clone(&store) as _).await;
    let imported = newcomer.import(&snapshot).await.expect("it is durable");
    assert!(!imported.new_facts.is_empty());
    let again = newcomer.import(&snapshot).await.expect("it is durable");
    assert_eq!(again.new_facts, Vec::new());
    let listed = list(&store).await;
    assert!(
        listed.len() > 3,
        "the signals of the first node are there: {listed:?}"
    );
    kill(cell).await;
    let (newcomer, _) = start(Arc::clone(&store) as _).await;
    assert_eq!(list(&store).await.len(), listed.len());
    let mut broken = snapshot;
    let middle = broken.len() / 2;
    broken[middle] ^= 1;
    let refused = newcomer.import(&broken).await;
    assert!(
        matches!(refused, Err(KnowledgeError::Refused { .. })),
        "{refused:?}"
    );
}

#[tokio::test]
async fn revocation_reports_the_exposed_runs() {
    let (handle, _) = start(Arc::new(MemoryKnowledge::default())).await;
    let mut shown = Vec::new();
    for number in 0..10 {
        let receipt = handle.recall(ask(number)).await.expect("a receipt");
        let kept = receipt.exposures.iter().find(|exposure| exposure.kept);
        shown.extend(kept.map(|exposure| (exposure.signal, receipt.task_id)));
    }
    let (signal, _) = shown[0];
    let report = handle
        .revoke(
            Revocation::Signal(signal),
            TombstoneReason::Quarantine,
            &TenantId::default(),
        )
        .await
        .expect("it is durable");
    assert_eq!(report.revoked.signals, [signal]);
    let expected: BTreeSet<_> = shown
        .iter()
        .filter(|(of, _)| *of == signal)
        .map(|(_, task)| *task)
        .collect();
    let told: BTreeSet<_> = report.exposed.iter().map(|exposed| exposed.task_id).collect();
    assert_eq!(told, expected);
    for number in 100..140 {
        let receipt = handle.recall(ask(number)).await.expect("a receipt");
        assert!(receipt.exposures.iter().all(|exposure| exposure.signal != signal));
    }
}

/// A store whose disk fills up.
#[derive(Default)]
struct Filling {
    rows: MemoryKnowledge,
    is_full: AtomicBool,
    /// Whether it takes for ever to write.
    is_stuck: AtomicBool,
}

impl KnowledgeStore for Filling {
    fn load_facts(&self) -> BoxFuture<'_, Result<Vec<FactRow>, KnowledgeError>> {
        self.rows.load_facts()
    }

    fn receipt(&self, receipt_id: ReceiptId) -> BoxFuture<'_, Result<Option<ReceiptRow>, KnowledgeError>> {
        self.rows.receipt(receipt_id)
    }

    fn open_receipts(
        &self,
        from: Timestamp,
        rows_max: usize,
    ) -> BoxFuture<'_, Result<Vec<ReceiptRow>, KnowledgeError>> {
        self.rows.open_receipts(from, rows_max)
    }

    fn receipts_since(
        &self,
        from: Timestamp,
        rows_max: usize,
    ) -> BoxFuture<'_, Result<Vec<ReceiptRow>, KnowledgeError>> {
        self.rows.receipts_since(from, rows_max)
    }

    fn commit(&self, batch: KnowledgeBatch) -> BoxFuture<'_, Result<(), KnowledgeError>> {
        if self.is_full.load(Ordering::SeqCst) {
            let detail = "the disk is full".to_owned();
            return Box::pin(async { Err(KnowledgeError::NotKept { detail }) });
        }
        if self.is_stuck.load(Ordering::SeqCst) {
            return Box::pin(std::future::pending());
        }
        self.rows.commit(batch)
    }

    fn close(&self) -> Result<(), KnowledgeError> {
        self.rows.close()
    }
}

#[tokio::test]
async fn failed_writes_are_not_acknowledged() {
    let store = Arc::new(Filling::default());
    let (handle, _) = start(Arc::clone(&store) as _).await;
    let receipt = handle.recall(ask(1)).await.expect("a receipt");
    store.is_full.store(true, Ordering::SeqCst);
    let unkept = |answer: &KnowledgeError| matches!(answer, KnowledgeError::NotKept { .. });
    let told = handle
        .conclude(conclusion(&receipt))
        .await
        .expect_err("it is not kept");
    assert!(unkept(&told), "{told:?}");
    // Room comes back, and still nothing is told: what memory holds is ahead of what the disk does.
    store.is_full.store(false, Ordering::SeqCst);
    let told = handle.recall(ask(2)).await.expect_err("it is not kept");
    assert!(unkept(&told), "{told:?}");
    let (handle, _) = start(store).await;
    handle
        .conclude(conclusion(&receipt))
        .await
        .expect("a new life takes it in");
}

#[tokio::test]
async fn concurrent_runs_all_get_replies() {
    let store = Arc::new(MemoryKnowledge::default());
    let (handle, _) = start(Arc::clone(&store) as _).await;
    let runs = (0..300).map(|number| {
        let handle = handle.clone();
        async move {
            let receipt = handle.recall(ask(number)).await.expect("a receipt");
            handle
                .conclude(conclusion(&receipt))
                .await
                .expect("it is durable");
        }
    });
    futures::future::join_all(runs).await;
    let rows = store.receipts_since(Timestamp(0), 1000).await.expect("receipts");
    let concluded = rows.iter().filter(|row| row.conclusion.is_some());
    assert_eq!(concluded.count(), 300);
}

#[tokio::test]
async fn a_node_keeps_its_preassigned_number() {
    let store = Arc::new(MemoryKnowledge::default());
    assert_eq!(node_number(&*store).await, Ok(None));
    for drawn in [7, 8] {
        assert_eq!(claim_node_number(&*store, drawn, Timestamp(5)).await, Ok(7));
    }
    let (handle, _) = start(Arc::clone(&store) as _).await;
    let receipt = handle.recall(ask(1)).await.expect("a receipt");
    handle
        .conclude(conclusion(&receipt))
        .await
        .expect("it is durable");
    assert_eq!(node_number(&*store).await, Ok(Some(7)));
}

#[tokio::test(start_paused = true)]
async fn metrics_report_change_points() {
    check_metrics_with(&base(Vec::new())).await;
}

#[tokio::test(start_paused = true)]
async fn a_large_base_has_its_metrics_from_a_survey() {
    let mut large = base(Vec::new());
    let now = SystemClock::new().now().0;
    for number in 0..=4096 {
        let body = SignalBody::Action {
            schema: SCHEMA.to_owned(),
            args: number.to_string(),
        };
        let contribution = Contribution {
            scope: "other".parse().expect("a scope"),
            proposal: Proposal {
                polarity: Polarity::Do,
                body,
                trigger: Trigger::default(),
                parents: Vec::new(),
                source: "test".to_owned(),
            },
            tenant: 2,
            share: Visibility::Tenant,
            born_in: None,
            bundle: BundleClass::default(),
        };
        large.contribute(&contribution, now).expect("it is valid");
    }
    assert!(large.is_large());
    check_metrics_with(&large).await;
}

#[tokio::test]
async fn an_unreported_receipt_expires() {
    use anthill_contracts::knowledge::external::{RecallQuery, ReceiptCall, ReceiptRequest, ReceiptResult};

    for (life_ms, has_expired) in [(3_600_000, false), (1, true)] {
        let mut arguments = KnowledgeArguments::new(
            Arc::new(MemoryKnowledge::default()),
            Arc::new(SystemClock::new()),
            42,
        );
        arguments.params.receipt_life_ms = life_ms;
        let handle = KnowledgeHandle::unbound(&arguments);
        let _running = handle.spawn(arguments).await.expect("it starts");
        let scope = "work".parse().expect("a scope");
        let recall = anthill_signals::base::ExternalRecall::new(
            RecallQuery::default(),
            scope,
            TenantId::default(),
            "key",
            1,
        );
        let receipt = handle
            .recall_external(recall, None)
            .await
            .expect("a receipt")
            .receipt;
        tokio::time::sleep(Duration::from_millis(20)).await;
        let request = ReceiptRequest::Outcome {
            score_milli: 1000,
            class: EvidenceClass::Test,
            cost_micro: None,
            used: None,
            verdict: None,
        };
        let call = ReceiptCall {
            is_agent: false,
            receipt,
            tenant: None,
            caller: "key".to_owned(),
            request,
        };
        let result = handle.handle_receipt_call(call).await.expect("a result");
        assert_eq!(matches!(result, ReceiptResult::NotFound), has_expired);
    }
}

/// Checks the metrics of a node that has the facts of this base, and a vote.
async fn check_metrics_with(base: &KnowledgeBase) {
    let recorded = Recorded::begin();
    let store = Arc::new(MemoryKnowledge::default());
    let voted = Fact::ScopeCell {
        origin: FactOrigin { tenant: 1, node: 1 },
        scope: ScopeId::from_path(&"read".parse().expect("a scope")),
        cell: ScopeCell {
            stamp: Stamp { inc: 1, seq: 1 },
            at: SystemClock::new().now().0,
            votes: vec![(SignalId::from_bytes([1; 16]), 3)],
            ..ScopeCell::default()
        },
    };
    let rows = base
        .facts()
        .into_iter()
        .chain([voted])
        .map(|fact| codec::encode_row(&fact));
    let batch = KnowledgeBatch {
        facts: rows
            .map(|(key, value)| FactRow {
                key,
                value: Some(value),
            })
            .collect(),
        ..KnowledgeBatch::default()
    };
    store.commit(batch).await.expect("it is kept");
    let _running = start(store).await;
    tokio::time::sleep(2 * TICK).await;
    recorded.check("anthill_actors_knowledge_regime_bumps 3");
}

#[test]
fn metrics_take_a_hundredth_of_the_time_and_surveys_a_twentieth() {
    for (took_ms, ticks) in [(0, [1, 1]), (90, [1, 1]), (100, [2, 1]), (2_000, [21, 5])] {
        let after = |share| MaintenanceSchedule::default().next_due(Duration::from_millis(took_ms), share);
        assert_eq!([STATS_SHARE, SURVEY_SHARE].map(after), ticks, "{took_ms} ms");
    }
}
