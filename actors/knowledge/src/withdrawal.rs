//! Withdraws what this node learned from a bundle version that has been rolled back.
//!
//! The version is marked as withdrawn first, so that nothing more is learned from its runs. Its stored
//! conclusions are then loaded outside the actor, and retracted in the batch that marks the withdrawal as
//! done. A node that dies in between starts over. In a cluster, a crash may leave that batch only in the
//! archive, so the batch includes a synthetic outcome, which the archive accepts only once.

use std::sync::atomic::Ordering;

use anthill_contracts::digest::Digest;
use anthill_contracts::id::{JobId, ReceiptId, SignalId};
use anthill_contracts::ports::knowledge::KnowledgeError;
use anthill_otp::mailbox::MailboxPermit;
use anthill_signals::base::Retraction;

use super::pages::ReceiptPages;
use super::persistence::ConclusionRow;
use super::{KnowledgeHandle, KnowledgeMessage, KnowledgeState, Reply, persistence};

pub(super) enum WithdrawalMessage {
    /// Marks a version as withdrawn. Replies with `None` if its knowledge has already been retracted.
    Begin {
        version: Digest,
        reply: Reply<Option<Box<Retraction>>>,
    },
    Finish {
        version: Digest,
        /// `None` if the archive already contains this retraction.
        retraction: Option<Box<Retraction>>,
        reply: Reply<()>,
    },
}

/// Returns the synthetic outcome that marks a node's withdrawal of a version in the archive.
fn withdrawal_marker(version: Digest, node: u64) -> (JobId, ReceiptId) {
    let receipt_id = ReceiptId::external(&[b"withdrawal", version.as_bytes(), &node.to_le_bytes()]);
    (JobId::external(receipt_id), receipt_id)
}

impl KnowledgeHandle {
    /// Withdraws what was learned from a bundle version, except from runs whose receipts were deleted. Idempotent.
    pub async fn withdraw(&self, version: Digest) -> Result<(), KnowledgeError> {
        let beginning =
            self.call(|reply| KnowledgeMessage::Withdrawal(WithdrawalMessage::Begin { version, reply }));
        let Some(mut retraction) = beginning.await? else {
            return Ok(());
        };
        self.collect_runs(version, &mut retraction).await?;
        let (job_id, receipt_id) = withdrawal_marker(version, self.fleet.node.load(Ordering::Relaxed));
        let is_archived = match &self.archive {
            Some(archive) => archive.has_outcome(job_id, receipt_id).await?,
            None => false,
        };
        if is_archived {
            // The batch may have reached the archive after this node started.
            self.catch_up().await?;
        }
        self.call(|reply| {
            KnowledgeMessage::Withdrawal(WithdrawalMessage::Finish {
                version,
                retraction: (!is_archived).then_some(retraction),
                reply,
            })
        })
        .await
    }

    /// Adds a version's runs to `retraction` in the order in which they were credited, so that each run's
    /// evidence decays as it did in the knowledge base.
    async fn collect_runs(&self, version: Digest, retraction: &mut Retraction) -> Result<(), KnowledgeError> {
        let mut pages = ReceiptPages::new(&*self.store);
        let mut runs = Vec::new();
        while let Some(rows) = pages.next_page().await? {
            for row in &rows {
                let Some(ConclusionRow { taught, verdict, .. }) = persistence::decode_conclusion(row) else {
                    continue;
                };
                // A person's correction stays valid regardless of which version made the mistake.
                retraction.exempt(verdict.and_then(|verdict| verdict.lesson).as_slice());
                if taught.version == Some(version) {
                    runs.push((taught.at, row.receipt_id));
                } else {
                    retraction.exempt(&taught.lessons);
                }
            }
        }
        runs.sort_unstable();
        for (_, receipt_id) in runs {
            if let Some(row) = self.store.receipt(receipt_id).await?
                && let (Some(conclusion), Ok(receipt)) = (
                    persistence::decode_conclusion(&row),
                    persistence::decode_receipt(&row),
                )
            {
                let taught = &conclusion.taught;
                retraction.add(
                    &conclusion.credited_report(receipt),
                    taught.baseline,
                    &taught.lessons,
                );
            }
        }
        Ok(())
    }
}

impl KnowledgeState {
    pub(super) fn on_withdrawal(&mut self, message: WithdrawalMessage, permit: MailboxPermit) {
        match message {
            WithdrawalMessage::Begin { version, reply } => {
                let is_done = self.bundle_versions.is_unlearned(version);
                self.bundle_versions.withdraw(version, is_done, &mut self.batch);
                self.reply_when_durable(
                    (!is_done).then(|| Box::new(self.base.new_retraction())),
                    reply,
                    permit,
                );
            }
            WithdrawalMessage::Finish {
                version,
                retraction,
                reply,
            } => {
                if !self.bundle_versions.is_unlearned(version) {
                    let shipped: Vec<(SignalId, u128)> =
                        self.bundle_versions.take_shipped(version, &mut self.batch);
                    if let Some(retraction) = retraction {
                        let facts = self.base.unlearn(&retraction, &shipped, self.now());
                        tracing::info!(%version, facts = facts.len(), "withdrew what a rolled-back version taught");
                        self.persist_and_replicate(&facts);
                        self.archive_outcome(withdrawal_marker(version, self.node));
                    }
                    self.publish_guards();
                    self.bundle_versions.withdraw(version, true, &mut self.batch);
                }
                self.reply_when_durable((), reply, permit);
            }
        }
    }
}
