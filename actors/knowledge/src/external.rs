//! Recalls, outcomes and proposals of external agents, which run outside any job.
//!
//! The handle loads the receipt from the store, so that the actor can decide from memory. The loaded receipt may be
//! stale by then, so the list of open receipts determines whether an outcome counts. In a cluster the archive
//! determines this, by accepting only one outcome per receipt.

use std::sync::atomic::Ordering;

use anthill_contracts::id::{JobId, ReceiptId, ScopePath, SignalId, TenantId};
use anthill_contracts::knowledge::external::{
    AcceptedLesson, OutcomeStatus, RecallResponse, RecalledTask, ReceiptCall, ReceiptRequest, ReceiptResult,
};
use anthill_contracts::knowledge::recall::RunReport;
use anthill_contracts::knowledge::signal::{
    EvidenceClass, FactOrigin, Polarity, Receipt, ScoredOutcome, Visibility,
};
use anthill_contracts::ports::knowledge::KnowledgeError;
use anthill_otp::mailbox::MailboxPermit;
use anthill_signals::base::LessonOrigin;
use anthill_signals::base::{ExternalRecall, SignalRejection, VERDICT_SOURCE};
use anthill_signals::choice::retrieval::Vector;

use super::verdicts::{StoredRun, VerdictContext};
use super::{KnowledgeHandle, KnowledgeMessage, KnowledgeState, Reply, embeddings, persistence};

/// A lesson produced by a reflection or consolidation job.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DerivedLesson {
    pub job_id: JobId,
    pub tenant: TenantId,
    /// The kind of task that the lesson applies to.
    pub scope: ScopePath,
    pub polarity: Polarity,
    pub text: String,
    /// The lessons that this one restates. If there are any, it inherits their scope and polarity.
    pub parents: Vec<SignalId>,
    /// The lesson that this one corrects or refines.
    pub supersedes: Option<SignalId>,
    /// The redacted task that the lesson came from, or an empty string.
    pub task: String,
}

pub(super) enum ExternalMessage {
    Recall {
        recall: Box<ExternalRecall>,
        vector: Option<Vector>,
        /// The receipt of an earlier recall in the same episode.
        earlier: Option<Box<Receipt>>,
        reply: Reply<RecallResponse>,
    },
    Call {
        call: ReceiptCall,
        found: Box<LoadedReceipt>,
        reply: Reply<ReceiptResult>,
    },
    Pin {
        tenant: u128,
        signal: SignalId,
        is_pinned: bool,
        reply: Reply<()>,
    },
    Learn {
        lesson: Box<DerivedLesson>,
        reply: Reply<SignalId>,
    },
}

/// The caller that proposes a lesson.
#[derive(Clone, Copy)]
struct Proposer<'a> {
    name: &'a str,
    /// Whether the caller is a checker, or a checker has reported on its task.
    is_checked: bool,
}

/// A receipt loaded from the store or the archive.
pub(super) struct LoadedReceipt {
    run: StoredRun,
    is_counted: bool,
    /// Whether only the cluster's archive has it.
    is_foreign: bool,
}

impl KnowledgeHandle {
    /// Selects lessons for an external agent. Returns once the receipt is durable.
    ///
    /// If `repeats` names a receipt of the same caller for the same kind of task, that receipt is returned instead.
    pub async fn recall_external(
        &self,
        recall: ExternalRecall,
        repeats: Option<ReceiptId>,
    ) -> Result<RecallResponse, KnowledgeError> {
        let mut earlier = None;
        if let Some(receipt_id) = repeats {
            let is_own = |receipt: &Receipt| {
                let caller = receipt.external.as_ref().map(|run| &run.caller);
                receipt.tenant == recall.request.tenant
                    && receipt.scope == recall.request.scope
                    && caller == Some(&recall.caller)
            };
            let found = self.load_receipt(receipt_id).await?;
            earlier = found.map(|found| found.run.receipt).filter(is_own).map(Box::new);
        }
        let vector = match &self.embedder {
            Some(embedder) => embeddings::embed_task(&**embedder, &recall.request).await,
            None => None,
        };
        self.call_external(|reply| ExternalMessage::Recall {
            recall: Box::new(recall),
            vector,
            earlier,
            reply,
        })
        .await
    }

    /// Handles an external agent's request about a receipt of this node or its cluster, and waits until it is durable.
    pub async fn handle_receipt_call(&self, call: ReceiptCall) -> Result<ReceiptResult, KnowledgeError> {
        let is_visible = |found: &LoadedReceipt| {
            call.tenant
                .as_ref()
                .is_none_or(|own| *own == found.run.receipt.tenant)
        };
        let Some(found) = self.load_receipt(call.receipt.id).await?.filter(is_visible) else {
            return Ok(ReceiptResult::NotFound);
        };
        if matches!(call.request, ReceiptRequest::Outcome { verdict: Some(_), .. }) {
            // An earlier verdict may have reached another node.
            self.catch_up().await?;
        }
        let found = Box::new(found);
        self.call_external(|reply| ExternalMessage::Call { call, found, reply })
            .await
    }

    /// Whether this node or its cluster still has a receipt.
    pub async fn has_receipt(&self, id: ReceiptId) -> Result<bool, KnowledgeError> {
        Ok(self.load_receipt(id).await?.is_some())
    }

    /// Returns the embedding of a task, if a model provides one in time.
    pub async fn embed_task(&self, tenant: &TenantId, text: &str) -> Option<Vector> {
        embeddings::embed_text(self.embedder.as_deref()?, tenant, text).await
    }

    /// Pins or unpins a lesson for a tenant.
    pub async fn pin(
        &self,
        tenant: &TenantId,
        signal: SignalId,
        is_pinned: bool,
    ) -> Result<(), KnowledgeError> {
        self.call_external(|reply| ExternalMessage::Pin {
            tenant: FactOrigin::tenant_number(tenant),
            signal,
            is_pinned,
            reply,
        })
        .await
    }

    /// Adds a lesson that a job produced. This is idempotent.
    pub async fn learn(&self, lesson: DerivedLesson) -> Result<SignalId, KnowledgeError> {
        let lesson = Box::new(lesson);
        self.call_external(|reply| ExternalMessage::Learn { lesson, reply })
            .await
    }

    /// Returns whether the node uses a cluster's archive, and can thus find the receipts of all nodes.
    pub const fn shares_receipts(&self) -> bool {
        self.archive.is_some()
    }

    /// Returns this node's numeric ID, which is recorded in the receipts that it issues.
    pub fn node(&self) -> u64 {
        self.fleet.node.load(Ordering::Relaxed)
    }

    async fn call_external<T: Send + 'static>(
        &self,
        build: impl FnOnce(Reply<T>) -> ExternalMessage,
    ) -> Result<T, KnowledgeError> {
        self.call(|reply| KnowledgeMessage::External {
            message: build(reply),
        })
        .await
    }

    async fn load_receipt(&self, id: ReceiptId) -> Result<Option<LoadedReceipt>, KnowledgeError> {
        // Only the job itself may report on a job's receipt.
        if !id.is_external() {
            return Ok(None);
        }
        let local = self.store.receipt(id).await?;
        let is_foreign = local.is_none();
        let row = match &self.archive {
            Some(archive) if is_foreign => archive.receipt(id).await?,
            _ => local,
        };
        let Some(row) = row else { return Ok(None) };
        let receipt = persistence::decode_receipt(&row)?;
        let is_counted = match &self.archive {
            Some(archive) if row.conclusion.is_none() => archive.is_counted(&receipt).await?,
            _ => row.conclusion.is_some(),
        };
        Ok(Some(LoadedReceipt {
            run: StoredRun {
                receipt,
                conclusion: persistence::decode_conclusion(&row),
                added_verdict: None,
            },
            is_counted,
            is_foreign,
        }))
    }
}

impl KnowledgeState {
    pub(super) fn on_external(&mut self, message: ExternalMessage, permit: MailboxPermit) {
        match message {
            ExternalMessage::Recall {
                recall,
                vector,
                earlier,
                reply,
            } => {
                let recalled = self.recall_external(*recall, vector.as_ref(), earlier.as_deref());
                self.respond(recalled, reply, permit);
            }
            ExternalMessage::Call { call, found, reply } => {
                let result = self.handle_receipt_call(call, &found);
                self.reply_when_durable(result, reply, permit);
            }
            ExternalMessage::Pin {
                tenant,
                signal,
                is_pinned,
                reply,
            } => {
                let pinned = self.base.pin_lesson(tenant, signal, is_pinned, self.now());
                let pinned = pinned.map(|facts| self.persist_and_replicate(&facts));
                self.respond(pinned, reply, permit);
            }
            ExternalMessage::Learn { lesson, reply } => {
                let learned = self.learn(&lesson);
                self.respond(learned, reply, permit);
            }
        }
    }

    pub(super) fn respond<T: Send + 'static>(
        &mut self,
        result: Result<T, SignalRejection>,
        reply: Reply<T>,
        permit: MailboxPermit,
    ) {
        match result {
            Ok(value) => self.reply_when_durable(value, reply, permit),
            Err(SignalRejection { detail }) => drop(reply.send(Err(KnowledgeError::Refused { detail }))),
        }
    }

    fn recall_external(
        &mut self,
        recall: ExternalRecall,
        vector: Option<&Vector>,
        earlier: Option<&Receipt>,
    ) -> Result<RecallResponse, SignalRejection> {
        let now = self.now();
        let recent = self.recent.receipts.get(&recall.request.receipt_id);
        if let Some(receipt) = earlier.or(recent.map(|(receipt, _)| receipt)) {
            return Ok(self.base.recall_response(receipt, now));
        }
        self.fleet
            .add_tenants([FactOrigin::tenant_number(&recall.request.tenant)]);
        let mut facts = Vec::new();
        let added = self.base.add_options(&recall, &mut facts, now);
        self.persist_and_replicate(&facts);
        added?;
        let receipt = self.base.recall_external(recall, vector, now);
        self.issue_receipt(&receipt);
        self.archive_receipt(&receipt);
        let evicted =
            self.open_receipts
                .insert(&receipt, self.arguments.params.open_receipts_max, &mut self.batch);
        self.delete_receipts(evicted);
        Ok(self.base.recall_response(&receipt, now))
    }

    fn handle_receipt_call(&mut self, call: ReceiptCall, loaded_receipt: &LoadedReceipt) -> ReceiptResult {
        let receipt = &loaded_receipt.run.receipt;
        let recent = self.recent.receipts.get(&receipt.receipt_id);
        let is_counted = loaded_receipt.is_counted
            || recent.is_some_and(|(_, is_concluded)| *is_concluded)
            || self.cluster_verdict(receipt).is_some();
        let is_known = is_counted || loaded_receipt.is_foreign || self.open_receipts.contains(receipt);
        if !is_known || receipt.at.0 < self.receipt_expiry_cutoff() {
            return ReceiptResult::NotFound;
        }
        if let Some(lesson) = find_unshown_lesson(&call.request, receipt) {
            return ReceiptResult::NotShown(lesson);
        }
        let proposer = Proposer {
            name: &call.caller,
            is_checked: is_counted || !call.is_agent,
        };
        let result = match call.request {
            ReceiptRequest::Outcome {
                verdict: Some(verdict),
                used,
                cost_micro,
                ..
            } => self
                .judge(&loaded_receipt.run, &verdict, used, VerdictContext::default())
                .map(|judged| {
                    self.open_receipts.close(receipt, cost_micro, &mut self.batch);
                    let counting = if judged.is_changed {
                        OutcomeStatus::Counted
                    } else {
                        OutcomeStatus::Duplicate
                    };
                    ReceiptResult::Judged(counting, recalled_task(receipt), judged.lesson)
                }),
            ReceiptRequest::Outcome {
                score_milli,
                class,
                cost_micro,
                used,
                verdict: None,
            } => {
                let counting = if is_counted {
                    OutcomeStatus::Duplicate
                } else {
                    self.count_outcome(receipt, &call.caller, score_milli, class, used)
                };
                // Another node may have counted the outcome while this node was unreachable.
                if matches!(counting, OutcomeStatus::Counted | OutcomeStatus::Duplicate) {
                    self.open_receipts.close(receipt, cost_micro, &mut self.batch);
                }
                Ok(ReceiptResult::Outcome(counting, recalled_task(receipt)))
            }
            ReceiptRequest::Propose { polarity, text } => self
                .propose(receipt, proposer, polarity, &text)
                .map(ReceiptResult::Proposed),
            ReceiptRequest::Supersede { polarity, text, old } => self
                .supersede(receipt, proposer, polarity, &text, old)
                .map(ReceiptResult::Proposed),
        };
        result.unwrap_or_else(|SignalRejection { detail }| ReceiptResult::Rejected(detail))
    }

    fn supersede(
        &mut self,
        receipt: &Receipt,
        proposer: Proposer<'_>,
        polarity: Polarity,
        text: &str,
        old: SignalId,
    ) -> Result<AcceptedLesson, SignalRejection> {
        if !proposer.is_checked {
            let detail = "`supersedes` needs a checker's key, or a receipt with a counted outcome; \
                          report the outcome first, or omit it";
            return Err(SignalRejection {
                detail: detail.to_owned(),
            });
        }
        let tenant = FactOrigin::tenant_number(&receipt.tenant);
        self.base.check_correction(old, &receipt.scope, tenant)?;
        let new = self.propose(receipt, proposer, polarity, text)?;
        let facts = self.base.supersede(old, new.id, tenant, self.now())?;
        self.persist_and_replicate(&facts);
        Ok(AcceptedLesson {
            revoked: self.base.is_quarantined(new.id, tenant, self.now()),
            ..new
        })
    }

    fn propose(
        &mut self,
        receipt: &Receipt,
        proposer: Proposer<'_>,
        polarity: Polarity,
        text: &str,
    ) -> Result<AcceptedLesson, SignalRejection> {
        let origin = LessonOrigin {
            tenant: &receipt.tenant,
            scope: &receipt.scope,
            run: receipt.job_id,
        };
        let (taken, text) = self
            .base
            .propose(origin, polarity, text, proposer.name, self.now())?;
        self.persist_and_replicate(&taken.facts);
        let tenant = FactOrigin::tenant_number(&receipt.tenant);
        let task = receipt.task_text().unwrap_or_default();
        let now = self.now();
        // An unchecked proposal may link its task only to a new or unchecked lesson, not to an established
        // one.
        if proposer.is_checked || taken.is_new || self.base.is_unchecked(taken.signal, tenant) {
            let mut facts = self
                .base
                .link_task(taken.signal, tenant, receipt.job_id, task, now);
            facts.extend(if proposer.is_checked {
                self.base.mark_checked(taken.signal, tenant, now)
            } else {
                self.base.mark_unchecked(taken.signal, tenant, now)
            });
            self.persist_and_replicate(&facts);
        }
        Ok(AcceptedLesson {
            id: taken.signal,
            text,
            new: taken.is_new,
            revoked: taken.is_revoked || self.base.is_quarantined(taken.signal, tenant, now),
        })
    }

    fn count_outcome(
        &mut self,
        receipt: &Receipt,
        reporter: &str,
        score_milli: u16,
        class: EvidenceClass,
        used: Option<Vec<SignalId>>,
    ) -> OutcomeStatus {
        let at = self.arguments.clock.now();
        self.base.end_trials(receipt);
        if class == EvidenceClass::SelfReport {
            return OutcomeStatus::SelfReport;
        }
        let outcome = ScoredOutcome {
            receipt_id: receipt.receipt_id,
            score_milli,
            class,
            harm: false,
            at,
        };
        let mut credited = receipt.clone();
        if let Some(used) = &used {
            credited.credit_only(used);
        }
        let (is_admitted, retractions) = self.base.screen_report(&credited, reporter, &outcome);
        for (retracted, facts) in retractions {
            self.persist_and_replicate(&facts);
            // A later verdict must not subtract the retracted outcome again.
            self.store_revision(retracted, persistence::ConclusionRow::default());
        }
        if !is_admitted {
            return OutcomeStatus::Distrusted;
        }
        self.adopt_receipt(receipt);
        let report = RunReport {
            receipt: credited,
            outcomes: vec![outcome],
            proposals: Vec::new(),
            share: Visibility::default(),
            at,
            spent: None,
            refused: false,
            version: None,
        };
        self.conclude(report, used)
            .expect("the receipt was just accepted");
        OutcomeStatus::Counted
    }

    fn learn(&mut self, lesson: &DerivedLesson) -> Result<SignalId, SignalRejection> {
        let now = self.now();
        let tenant = FactOrigin::tenant_number(&lesson.tenant);
        // A model may replace what was learned, but not what a person has written.
        let is_learned = |old: &SignalId| {
            let mut claims = self.base.replica().claims(*old);
            claims.all(|claim| claim.born_in.is_some() && claim.source != VERDICT_SOURCE)
                && self.base.check_correction(*old, &lesson.scope, tenant).is_ok()
        };
        let replaced = lesson.supersedes.filter(is_learned);
        let taken = if lesson.parents.is_empty() {
            let origin = LessonOrigin {
                tenant: &lesson.tenant,
                scope: &lesson.scope,
                run: lesson.job_id,
            };
            self.base
                .propose_derived(origin, lesson.polarity, &lesson.text, "reflection", replaced, now)?
                .0
        } else {
            self.base
                .consolidate(tenant, &lesson.parents, &lesson.text, now)?
        };
        self.persist_and_replicate(&taken.facts);
        if let Some(old) = replaced {
            let facts = self.base.supersede(old, taken.signal, tenant, now);
            self.persist_and_replicate(&facts.unwrap_or_default());
        }
        if !lesson.task.is_empty() {
            let facts = self
                .base
                .link_task(taken.signal, tenant, lesson.job_id, &lesson.task, now);
            self.persist_and_replicate(&facts);
        }
        Ok(taken.signal)
    }

    /// Returns the time before which receipts have expired.
    pub(super) fn receipt_expiry_cutoff(&self) -> u64 {
        self.now().saturating_sub(self.arguments.params.receipt_life_ms)
    }

    /// Deletes the open receipts that have expired.
    pub(super) fn expire_receipts(&mut self) {
        let expired = self
            .open_receipts
            .expire(self.receipt_expiry_cutoff(), &mut self.batch);
        self.delete_receipts(expired);
    }

    fn delete_receipts(&mut self, receipts: Vec<ReceiptId>) {
        self.archive_receipt_removal(&receipts);
        self.batch.delete_receipts(receipts);
    }
}

/// Returns the first lesson that the request names but the receipt did not show, if any.
fn find_unshown_lesson(request: &ReceiptRequest, receipt: &Receipt) -> Option<SignalId> {
    let named = match request {
        ReceiptRequest::Outcome { used, .. } => used.as_deref()?,
        ReceiptRequest::Supersede { old, .. } => std::slice::from_ref(old),
        ReceiptRequest::Propose { .. } => return None,
    };
    let is_shown = |lesson: &SignalId| {
        receipt
            .exposures
            .iter()
            .any(|shown| shown.kept && shown.signal == *lesson)
    };
    named.iter().copied().find(|lesson| !is_shown(lesson))
}

fn recalled_task(receipt: &Receipt) -> RecalledTask {
    RecalledTask {
        tenant: receipt.tenant.clone(),
        scope: receipt.scope.clone(),
        excerpt: receipt.external.as_ref().and_then(|run| run.task.clone()),
    }
}
