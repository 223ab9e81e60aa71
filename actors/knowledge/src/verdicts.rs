//! Verdicts by people. A verdict replaces its run's conclusion: the earlier credit is subtracted and the verdict's is
//! added.
//!
//! Only the node that credited a run can subtract the credit. In a cluster, any node accepts a verdict and
//! publishes the revised conclusion as a fact, and the crediting node retracts its credit when that fact
//! arrives. Verdicts are not forwarded to the crediting node, because that would fail while it is down.

use std::collections::BTreeSet;
use std::sync::Arc;

use anthill_contracts::digest::Digest;
use anthill_contracts::id::{ReceiptId, SignalId, TaskId, TenantId};
use anthill_contracts::job::spec::RoutingSpec;
use anthill_contracts::knowledge::external::{AcceptedLesson, RunVerdict};
use anthill_contracts::knowledge::signal::{
    EvidenceClass, FactOrigin, Receipt, ScoredOutcome, Visibility, worker_receipt,
};
use anthill_contracts::ports::knowledge::{KnowledgeError, KnowledgeStore};
use anthill_otp::mailbox::{Envelope, MailboxPermit};
use anthill_signals::base::{SignalRejection, revised_run};
use anthill_signals::facts::fact::Fact;

use super::persistence::{self, ConclusionRow, StoredVerdict};
use super::{KnowledgeHandle, KnowledgeMessage, KnowledgeState, Reply};

/// The number of overruled runs that are loaded and retracted at a time.
const BATCH_RUNS: usize = 64;

/// The job settings and source that determine how a verdict is applied.
#[derive(Debug, Clone, Copy, Default)]
pub struct VerdictContext {
    /// The key of the job's bundle version.
    pub version: Option<Digest>,
    /// The visibility of the verdict's lesson.
    pub share: Visibility,
    /// Whether the verdict is from an end user, and so cannot replace a verdict from any other source.
    pub is_from_end_user: bool,
}

/// The effect of a verdict on one run.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct JudgedRun {
    /// Whether the verdict is new or differs from the last one.
    pub is_changed: bool,
    /// The lesson that the verdict taught, if any.
    pub lesson: Option<AcceptedLesson>,
    /// The lesson of the replaced verdict, if it differs from the new one.
    pub withdrawn: Option<SignalId>,
}

/// A run loaded from the store.
pub(super) struct StoredRun {
    pub(super) receipt: Receipt,
    pub(super) conclusion: Option<ConclusionRow>,
    /// The run's verdict, if it was stored in format 3 or older. Those formats credited a verdict under a separate receipt,
    /// in addition to the run's outcome.
    pub(super) added_verdict: Option<Box<Self>>,
}

/// Runs for which another node has recorded a verdict. This node may have credited them, and must then retract that credit.
#[derive(Default)]
pub(super) struct OverruledRuns {
    pub(super) runs: BTreeSet<ReceiptId>,
    is_reading: bool,
}

pub(super) enum VerdictMessage {
    Judge {
        run: Box<StoredRun>,
        verdict: RunVerdict,
        teaching: VerdictContext,
        reply: Reply<JudgedRun>,
    },
    /// Returns the conclusion that takes precedence across the cluster for this task, if its verdict rejects the result.
    Rejection {
        tenant: TenantId,
        task_id: TaskId,
        reply: Reply<Option<ConclusionRow>>,
    },
    /// Internal: a batch of [`OverruledRuns`] has been loaded.
    OverruledRead { runs: Vec<StoredRun> },
}

impl StoredRun {
    async fn read(store: &dyn KnowledgeStore, id: ReceiptId) -> Result<Option<Self>, KnowledgeError> {
        let Some(row) = store.receipt(id).await? else {
            return Ok(None);
        };
        Ok(Some(Self {
            receipt: persistence::decode_receipt(&row)?,
            conclusion: persistence::decode_conclusion(&row),
            added_verdict: None,
        }))
    }

    async fn with_added_verdict(mut self, store: &dyn KnowledgeStore) -> Result<Self, KnowledgeError> {
        let id = ReceiptId::derive(self.receipt.task_id, "person");
        self.added_verdict = Self::read(store, id).await?.map(Box::new);
        Ok(self)
    }
}

fn is_rejection(row: &ConclusionRow) -> bool {
    let mut outcomes = row.outcomes.iter();
    outcomes.any(|outcome| outcome.class == EvidenceClass::Human && outcome.score_milli == 0)
}

impl KnowledgeHandle {
    /// Returns the receipt of a task's last worker, if this node has it.
    pub async fn worker_receipt(&self, task_id: TaskId) -> Result<Option<Receipt>, KnowledgeError> {
        for tier in (0..RoutingSpec::MODELS_MAX).rev() {
            if let Some(row) = self.store.receipt(worker_receipt(task_id, tier)).await? {
                return persistence::decode_receipt(&row).map(Some);
            }
        }
        Ok(None)
    }

    /// Prevents the answer cache from serving these replies again. Returns once that is durable.
    pub async fn reject_replies(
        &self,
        tenant: &TenantId,
        replies: Vec<Digest>,
    ) -> Result<(), KnowledgeError> {
        let tenant = FactOrigin::tenant_number(tenant);
        self.with_base(move |base, now| {
            let facts = replies
                .into_iter()
                .filter_map(|reply| base.reject_reply(tenant, reply, now));
            ((), facts.collect())
        })
        .await
    }

    /// Returns a task's conclusion if a verdict has rejected its result. Errors are logged and yield `None`.
    pub(super) async fn rejection(&self, tenant: TenantId, task_id: TaskId) -> Option<ConclusionRow> {
        let found = self.find_rejection(tenant, task_id).await;
        found
            .inspect_err(
                |error| tracing::warn!(%task_id, %error, "cannot look up the verdict on a reused result"),
            )
            .ok()?
    }

    async fn find_rejection(
        &self,
        tenant: TenantId,
        task_id: TaskId,
    ) -> Result<Option<ConclusionRow>, KnowledgeError> {
        if self.archive.is_some() {
            return self
                .call(|reply| {
                    KnowledgeMessage::Verdict(VerdictMessage::Rejection {
                        tenant,
                        task_id,
                        reply,
                    })
                })
                .await;
        }
        for tier in 0..RoutingSpec::MODELS_MAX {
            let Some(row) = self.store.receipt(worker_receipt(task_id, tier)).await? else {
                break;
            };
            if let Some(rejection) = persistence::decode_conclusion(&row).filter(is_rejection) {
                return Ok(Some(rejection));
            }
        }
        Ok(None)
    }

    /// Records a verdict on a run of a job. Returns when it is durable.
    pub async fn judge(
        &self,
        receipt: Receipt,
        verdict: RunVerdict,
        teaching: VerdictContext,
    ) -> Result<JudgedRun, KnowledgeError> {
        let run = StoredRun::read(&*self.store, receipt.receipt_id)
            .await?
            .unwrap_or(StoredRun {
                receipt,
                conclusion: None,
                added_verdict: None,
            });
        let run = Box::new(run.with_added_verdict(&*self.store).await?);
        self.call(|reply| {
            KnowledgeMessage::Verdict(VerdictMessage::Judge {
                run,
                verdict,
                teaching,
                reply,
            })
        })
        .await
    }
}

impl KnowledgeState {
    pub(super) fn on_verdict(&mut self, message: VerdictMessage, permit: MailboxPermit) {
        match message {
            VerdictMessage::Judge {
                run,
                verdict,
                teaching,
                reply,
            } => {
                let judged = self.judge(&run, &verdict, None, teaching);
                self.respond(judged, reply, permit);
            }
            VerdictMessage::Rejection {
                tenant,
                task_id,
                reply,
            } => {
                let mut holding = (0..RoutingSpec::MODELS_MAX)
                    .filter_map(|tier| self.winning_revision(&tenant, worker_receipt(task_id, tier)));
                drop(reply.send(Ok(holding.next_back().filter(is_rejection))));
            }
            VerdictMessage::OverruledRead { runs } => {
                self.overruled.is_reading = false;
                for run in &runs {
                    self.retract_if_overruled(run);
                }
            }
        }
    }

    /// Replaces a run's conclusion with a verdict. Changes nothing if the verdict's lesson is rejected.
    pub(super) fn judge(
        &mut self,
        run: &StoredRun,
        verdict: &RunVerdict,
        used: Option<Vec<SignalId>>,
        context: VerdictContext,
    ) -> Result<JudgedRun, SignalRejection> {
        let receipt = &run.receipt;
        let mut row = self.conclusion(run);
        let earlier = row.verdict.max(self.cluster_verdict(receipt));
        let mut added = run.added_verdict.iter();
        let has_own = earlier.is_some_and(|earlier| earlier.is_of_task)
            || added.any(|added| !self.conclusion(added).outcomes.is_empty());
        if verdict.is_of_job && has_own {
            return Ok(JudgedRun::default());
        }
        if context.is_from_end_user && earlier.is_some_and(|earlier| !earlier.is_from_end_user()) {
            return Err(SignalRejection {
                detail: "the reply has a verdict already, which an end user cannot replace".to_owned(),
            });
        }
        let at = if context.is_from_end_user {
            0
        } else {
            self.now().max(StoredVerdict::TIME_MIN)
        };
        let text = verdict.lesson.as_deref();
        let lesson = text
            .map(|text| self.add_verdict_lesson(receipt, text, context.share))
            .transpose()?;
        let stored = StoredVerdict {
            is_of_task: !verdict.is_of_job,
            at: at.max(earlier.map_or(0, |earlier| earlier.at.saturating_add(1))),
            node: self.node,
            digest: Digest::of(&persistence::encode(&(verdict, &used))),
            lesson: lesson.as_ref().map(|lesson| lesson.id),
        };
        let is_changed = earlier.is_none_or(|earlier| {
            earlier.digest != stored.digest || earlier.is_from_end_user() != stored.is_from_end_user()
        });
        if is_changed {
            self.adopt_receipt(receipt);
            for replaced in BTreeSet::from([row.verdict, earlier]) {
                self.remove_verdict_lesson(receipt, replaced, stored);
            }
            self.retract_credit(run, &mut row);
            if verdict.score_milli == 0 {
                let facts = self.base.remove_examples(receipt, self.now());
                self.persist_and_replicate(&facts);
            }
            row.verdict = Some(stored);
            if !self.bundle_versions.is_withdrawn(context.version) {
                row.used = used.or(row.used);
                row.taught.version = context.version;
                self.credit(receipt, verdict, &mut row);
            }
            self.revise(receipt, row);
        }
        let replaced = earlier.and_then(|earlier| earlier.lesson);
        Ok(JudgedRun {
            is_changed,
            lesson,
            withdrawn: replaced.filter(|id| is_changed && stored.lesson != Some(*id)),
        })
    }

    /// Returns the verdict that takes precedence among those that the cluster's nodes have published for this receipt's run.
    pub(super) fn cluster_verdict(&self, receipt: &Receipt) -> Option<StoredVerdict> {
        self.winning_revision(&receipt.tenant, receipt.receipt_id)?
            .verdict
    }

    fn winning_revision(&self, tenant: &TenantId, run: ReceiptId) -> Option<ConclusionRow> {
        let revisions = self.base.revisions(tenant, run);
        revisions
            .filter_map(|(_, bytes)| persistence::decode::<ConclusionRow>(bytes).ok())
            .max_by_key(|row| row.verdict)
    }

    /// Handles a fact that revises a run's conclusion. If another node wrote the fact, queues the run for retraction. If this
    /// node wrote it, stores the revision, because after a crash the revision may exist only in the archive.
    pub(super) fn track_revision(&mut self, fact: &Fact) {
        if let Fact::Other { origin, other, .. } = fact
            && let Some(id) = revised_run(other)
        {
            if origin.node != self.node {
                self.overruled.runs.insert(id);
            } else if let Ok(row) = persistence::decode(&other.content) {
                self.store_revision(id, row);
            }
        }
    }

    /// Loads the next batch of overruled runs in the background. An unreadable run is retried at the next start.
    pub(super) fn load_overruled_runs(&mut self) {
        if self.overruled.is_reading || self.overruled.runs.is_empty() {
            return;
        }
        self.overruled.is_reading = true;
        let ids: Vec<_> = std::iter::from_fn(|| self.overruled.runs.pop_first())
            .take(BATCH_RUNS)
            .collect();
        let store = Arc::clone(&self.arguments.store);
        let myself = self.myself.clone();
        // Wait for the pending batch, because a newly adopted receipt is not in the store yet.
        let (flushed, flushing) = tokio::sync::oneshot::channel();
        self.batch
            .add_waiter(Box::new(|outcome| drop(flushed.send(outcome))), true);
        self.tasks.spawn(async move {
            let _ = flushing.await;
            let mut runs = Vec::new();
            for id in ids {
                let read = match StoredRun::read(&*store, id).await {
                    Ok(Some(run)) => run.with_added_verdict(&*store).await.map(Some),
                    other => other,
                };
                match read {
                    Ok(run) => runs.extend(run),
                    Err(error) => tracing::warn!(%id, %error, "cannot read an overruled run"),
                }
            }
            let _ = myself.send_message(Envelope::internal(KnowledgeMessage::Verdict(
                VerdictMessage::OverruledRead { runs },
            )));
        });
    }

    /// Retracts this node's credit and lesson if another node's verdict wins.
    fn retract_if_overruled(&mut self, run: &StoredRun) {
        let holding = self.cluster_verdict(&run.receipt);
        let Some(holding) = holding.filter(|verdict| verdict.node != self.node) else {
            return;
        };
        let before = self.conclusion(run);
        let mut row = before.clone();
        self.retract_credit(run, &mut row);
        let replaced = row.verdict.take_if(|own| own.lesson != holding.lesson);
        self.remove_verdict_lesson(&run.receipt, replaced, holding);
        if row != before {
            self.revise(&run.receipt, row);
        }
    }

    /// Returns this node's current conclusion of a run, or an empty one.
    fn conclusion(&self, run: &StoredRun) -> ConclusionRow {
        let recent = self.recent.conclusion(run.receipt.receipt_id);
        let published = || {
            let (_, bytes) = self
                .base
                .revisions(&run.receipt.tenant, run.receipt.receipt_id)
                .find(|(node, _)| *node == self.node)?;
            persistence::decode(bytes).ok()
        };
        recent
            .or(run.conclusion.as_ref())
            .cloned()
            .or_else(published)
            .unwrap_or_default()
    }

    /// Subtracts a conclusion's credit and clears its outcomes. Skips a conclusion from a withdrawn bundle
    /// version, because the withdrawal subtracts its credit.
    fn retract_credit(&mut self, run: &StoredRun, row: &mut ConclusionRow) {
        if let Some(added) = &run.added_verdict {
            let mut added_row = self.conclusion(added);
            if !added_row.outcomes.is_empty() {
                self.retract_credit(added, &mut added_row);
                self.revise(&added.receipt, added_row);
            }
        }
        if !row.outcomes.is_empty() && !self.bundle_versions.is_withdrawn(row.taught.version) {
            let report = row.credited_report(run.receipt.clone());
            let facts = self.base.retract_run(&report, row.taught.baseline, self.now());
            self.persist_and_replicate(&facts);
            row.outcomes.clear();
        }
    }

    fn credit(&mut self, receipt: &Receipt, verdict: &RunVerdict, row: &mut ConclusionRow) {
        let at = self.arguments.clock.now();
        row.taught.at = Some(at);
        row.outcomes = vec![ScoredOutcome {
            receipt_id: receipt.receipt_id,
            score_milli: verdict.score_milli,
            class: EvidenceClass::Human,
            harm: verdict.harm,
            at,
        }];
        let concluded = self
            .base
            .record_outcome(&row.credited_report(receipt.clone()), at.0);
        row.taught.baseline = concluded.baseline;
        super::metrics::record_conclusion(&concluded);
        self.persist_and_replicate(&concluded.facts);
    }

    fn add_verdict_lesson(
        &mut self,
        receipt: &Receipt,
        text: &str,
        share: Visibility,
    ) -> Result<AcceptedLesson, SignalRejection> {
        let (lesson, facts) = self.base.add_verdict_lesson(receipt, text, share, self.now())?;
        self.persist_and_replicate(&facts);
        Ok(lesson)
    }

    /// Removes the lesson of a replaced verdict, unless the winning verdict has the same lesson.
    fn remove_verdict_lesson(
        &mut self,
        receipt: &Receipt,
        replaced: Option<StoredVerdict>,
        holding: StoredVerdict,
    ) {
        if let Some(lesson) = replaced.and_then(|verdict| verdict.lesson)
            && holding.lesson != Some(lesson)
        {
            let facts = self.base.remove_verdict_lesson(receipt, lesson, self.now());
            self.persist_and_replicate(&facts);
        }
    }

    fn revise(&mut self, receipt: &Receipt, mut row: ConclusionRow) {
        // The proposals have become lessons, and may be private to this node.
        row.proposals.clear();
        if self.arguments.archive.is_some() {
            let fact = self
                .base
                .publish_revision(receipt, persistence::encode(&row), self.now());
            self.persist_and_replicate(fact.as_slice());
        }
        self.store_revision(receipt.receipt_id, row);
    }

    pub(super) fn store_revision(&mut self, id: ReceiptId, row: ConclusionRow) {
        if self.recent.conclusion(id) != Some(&row) {
            self.batch.replace_conclusion(id, persistence::encode(&row));
            self.recent.put_conclusion(id, row);
        }
    }
}
