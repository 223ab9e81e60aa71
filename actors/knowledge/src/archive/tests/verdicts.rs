//! Verdicts replace earlier credit, on one node and in a cluster.

use anthill_contracts::knowledge::external::RunVerdict;
use anthill_contracts::knowledge::report::Rating;
use anthill_signals::facts::fact::ScopeId;

use super::*;
use crate::VerdictContext;

impl TestNode {
    /// Returns whether the verdict changed anything.
    async fn rate(&self, receipt: &Receipt, rating: Rating) -> bool {
        let judged = self
            .handle
            .judge(receipt.clone(), rating.into(), VerdictContext::default());
        judged.await.expect("it is stored").is_changed
    }

    /// Returns the runs and the successes in the scope of [`ask`], once this node has read the archive and acted on it.
    async fn tally(&self) -> [u32; 2] {
        self.handle.catch_up().await.expect("the archive is there");
        tokio::time::sleep(Duration::from_secs(1)).await;
        let mut sums = [0; 2];
        for fact in self.facts().await {
            if let Fact::ScopeCell { scope, cell, .. } = fact
                && scope == ScopeId::from_path(&ask(0).scope)
            {
                sums[0] += cell.slow.n + cell.control_n;
                sums[1] += cell.slow.y + cell.control_y;
            }
        }
        sums.map(|sum| (sum + (1 << 15)) >> 16)
    }
}

#[tokio::test(start_paused = true)]
async fn a_verdict_replaces_earlier_credit_across_restarts() {
    let mut one = start(1, None, Arc::default()).await;
    one.run(1).await;
    let receipt = one.run(2).await;
    for (rating, successes) in [(Rating::Bad, 1), (Rating::Good, 2), (Rating::Bad, 1)] {
        assert!(one.rate(&receipt, rating).await);
        kill(one.cell).await;
        one = start(1, None, one.store).await;
        assert!(!one.rate(&receipt, rating).await);
        assert_eq!(one.tally().await, [2, successes]);
    }
    let report = one.handle.report(None).await.expect("a report");
    let total = report
        .base
        .benefit(FactOrigin::tenant_number(&receipt.tenant), Later(0).now().0)
        .total;
    assert_eq!((total.treated.runs, total.treated.score), (2, Some(0.45)));
}

#[tokio::test(start_paused = true)]
async fn simultaneous_verdicts_and_a_late_check_count_as_one_run() {
    let one = start(1, None, Arc::default()).await;
    let receipt = one.handle.recall(ask(1)).await.expect("a receipt");
    tokio::join!(
        one.rate(&receipt, Rating::Harmful),
        one.rate(&receipt, Rating::Bad)
    );
    one.run(1).await;
    assert_eq!(one.tally().await, [1, 0]);
}

#[tokio::test(start_paused = true)]
async fn a_verdict_of_an_older_format_is_replaced_with_its_outcome() {
    let one = start(1, None, Arc::default()).await;
    let receipt = one.run(1).await;
    let mut older = ask(1);
    older.receipt_id = ReceiptId::derive(older.task_id, "person");
    let older = one.handle.recall(older).await.expect("a receipt");
    one.handle
        .conclude(conclusion(&older))
        .await
        .expect("it is stored");
    one.run(2).await;
    let on_job = RunVerdict {
        is_of_job: true,
        ..Rating::Bad.into()
    };
    let judged = one
        .handle
        .judge(receipt.clone(), on_job, VerdictContext::default())
        .await;
    assert!(!judged.expect("it is stored").is_changed);
    one.rate(&receipt, Rating::Good).await;
    one.rate(&receipt, Rating::Bad).await;
    assert_eq!(one.tally().await, [2, 1]);
}

#[tokio::test(start_paused = true)]
async fn restarted_node_retracts_credit_overruled_by_a_peer() {
    let archive = Arc::default();
    let mut one = empty(1, &archive).await;
    let two = empty(2, &archive).await;
    one.run(1).await;
    let receipt = one.run(2).await;
    for is_first in [true, false] {
        kill(one.cell).await;
        assert_eq!(two.rate(&receipt, Rating::Bad).await, is_first);
        one = start(1, Some(&archive), one.store).await;
        assert_eq!(one.tally().await, [2, 1]);
    }
    assert!(!one.rate(&receipt, Rating::Bad).await);
    assert!(one.rate(&receipt, Rating::Good).await);
    assert_eq!(two.tally().await, [2, 2]);

    // Neither knows of the other's verdict.
    one.rate(&receipt, Rating::Harmful).await;
    two.rate(&receipt, Rating::Bad).await;
    one.tally().await;
    assert_eq!([two.tally().await, one.tally().await], [[2, 1]; 2]);
}

#[tokio::test(start_paused = true)]
async fn a_verdict_that_reached_only_the_archive_can_be_changed() {
    let archive = Arc::default();
    let one = empty(1, &archive).await;
    one.run(1).await;
    let receipt = one.run(2).await;
    let before = KnowledgeBatch {
        facts: one.store.load_facts().await.expect("facts"),
        issued: one.store.receipts_since(Timestamp(0), 9).await.expect("receipts"),
        ..KnowledgeBatch::default()
    };
    one.rate(&receipt, Rating::Bad).await;
    kill(one.cell).await;
    let store = Arc::new(MemoryKnowledge::default());
    store.commit(before).await.expect("it is in memory");
    let one = start(1, Some(&archive), store).await;
    one.rate(&receipt, Rating::Good).await;
    assert_eq!(one.tally().await, [2, 2]);
}

#[tokio::test(start_paused = true)]
async fn a_rollback_withdraws_a_verdict_once_and_keeps_its_lesson() {
    let one = start(1, None, Arc::default()).await;
    let version = Digest::of(b"bad");
    let teaching = VerdictContext {
        version: Some(version),
        ..VerdictContext::default()
    };
    one.run(1).await;
    let receipt = one.handle.recall(ask(2)).await.expect("a receipt");
    let report = RunReport {
        version: Some(version),
        ..conclusion(&receipt)
    };
    one.handle.conclude(report).await.expect("it is stored");
    for rating in [Rating::Bad, Rating::Good] {
        let verdict = RunVerdict {
            lesson: Some("Read the tables.".to_owned()),
            ..rating.into()
        };
        let judged = one.handle.judge(receipt.clone(), verdict, teaching).await;
        assert!(!judged.expect("it is stored").lesson.expect("a lesson").revoked);
        one.handle.withdraw(version).await.expect("it is stored");
        assert_eq!(one.tally().await, [1, 1]);
    }
}
