//! Withdraws what this node learned from a bundle version that has been rolled back.
//!
//! The version is marked first, so that its runs teach nothing more. Its stored conclusions are then loaded outside the
//! actor, and retracted in the batch that marks the withdrawal as done. A node that dies in between starts over. In a
//! cluster that batch may have reached only the archive, so it is also recorded there as an outcome, which the archive
//! accepts only once.

use std::sync::atomic::Ordering;

use anthill_contracts::digest::Digest;
use anthill_contracts::id::{JobId, ReceiptId, SignalId};
use anthill_contracts::ports::knowledge::KnowledgeError;
use anthill_otp::mailbox::MailPermit;
use anthill_signals::base::Retraction;

use super::kept::ConclusionRow;
use super::pages::Pages;
use super::{KnowledgeHandle, KnowledgeMessage, KnowledgeState, Reply, kept};

pub(super) enum WithdrawalMessage {
    /// Marks a version as withdrawn. Replies with `None` if it has already been unlearned.
    Begin {
        version: Digest,
        reply: Reply<Option<Box<Retraction>>>,
    },
    Finish {
        version: Digest,
        /// `None` if the archive already has the result.
        retraction: Option<Box<Retraction>>,
        reply: Reply<()>,
    },
}

/// Returns the synthetic outcome that marks a node's withdrawal of a version in the archive.
fn outcome(version: Digest, node: u64) -> (JobId, ReceiptId) {
    let receipt_id = ReceiptId::external(&[b"withdrawal", version.as_bytes(), &node.to_le_bytes()]);
    (JobId::external(receipt_id), receipt_id)
}

impl KnowledgeHandle {
    /// Withdraws what was learned from a bundle version, limited by receipt retention. This is idempotent.
    pub async fn withdraw(&self, version: Digest) -> Result<(), KnowledgeError> {
        let beginning =
            self.call(|reply| KnowledgeMessage::Withdrawal(WithdrawalMessage::Begin { version, reply }));
        let Some(mut retraction) = beginning.await? else {
            return Ok(());
        };
        self.gather(version, &mut retraction).await?;
        let (job_id, receipt_id) = outcome(version, self.fleet.node.load(Ordering::Relaxed));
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

    /// Adds a version's runs to `retraction` in the order in which they were credited, so that each decays as it did in
    /// the knowledge base.
    async fn gather(&self, version: Digest, retraction: &mut Retraction) -> Result<(), KnowledgeError> {
        let mut pages = Pages::of(&*self.store);
        let mut runs = Vec::new();
        while let Some(rows) = pages.next().await? {
            for row in &rows {
                let Some(ConclusionRow { taught, verdict, .. }) = kept::conclusion_of(row) else {
                    continue;
                };
                // A person's correction stays valid regardless of which version made the mistake.
                retraction.spare(verdict.and_then(|verdict| verdict.lesson).as_slice());
                if taught.version == Some(version) {
                    runs.push((taught.at, row.receipt_id));
                } else {
                    retraction.spare(&taught.lessons);
                }
            }
        }
        runs.sort_unstable();
        for (_, receipt_id) in runs {
            if let Some(row) = self.store.receipt(receipt_id).await?
                && let (Some(conclusion), Ok(receipt)) = (kept::conclusion_of(&row), kept::receipt_of(&row))
            {
                let taught = &conclusion.taught;
                retraction.add(&conclusion.credited(receipt), taught.baseline, &taught.lessons);
            }
        }
        Ok(())
    }
}

impl KnowledgeState {
    pub(super) fn on_withdrawal(&mut self, message: WithdrawalMessage, permit: MailPermit) {
        match message {
            WithdrawalMessage::Begin { version, reply } => {
                let is_done = self.versions.is_unlearned(version);
                self.versions.withdraw(version, is_done, &mut self.ledger);
                self.answer_when_durable(
                    (!is_done).then(|| Box::new(self.base.retraction())),
                    reply,
                    permit,
                );
            }
            WithdrawalMessage::Finish {
                version,
                retraction,
                reply,
            } => {
                if !self.versions.is_unlearned(version) {
                    let shipped: Vec<(SignalId, u128)> =
                        self.versions.take_shipped(version, &mut self.ledger);
                    if let Some(retraction) = retraction {
                        let facts = self.base.unlearn(&retraction, &shipped, self.now());
                        tracing::info!(%version, facts = facts.len(), "withdrew what a rolled-back version taught");
                        self.keep(&facts);
                        self.archive_outcome(outcome(version, self.node));
                    }
                    self.publish_guards();
                    self.versions.withdraw(version, true, &mut self.ledger);
                }
                self.answer_when_durable((), reply, permit);
            }
        }
    }
}
