//! Withdraws what a version of a bundle has taught this node, once the version is rolled back.
//!
//! The version is first marked, so that its runs teach nothing more. Then its stored conclusions are read beside the actor, and
//! taken back in the batch that marks it as done. A node that dies in between starts over. In a cluster the batch may have
//! reached only the archive, so there it also counts as an outcome, which no node records twice.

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
    /// Marks a version. The reply is empty if it has been unlearned already.
    Begin {
        version: Digest,
        reply: Reply<Option<Box<Retraction>>>,
    },
    Finish {
        version: Digest,
        /// Empty if the archive has the result already.
        retraction: Option<Box<Retraction>>,
        reply: Reply<()>,
    },
}

/// Returns the outcome that stands for a node's withdrawal of a version.
fn outcome(version: Digest, node: u64) -> (JobId, ReceiptId) {
    let receipt_id = ReceiptId::external(&[b"withdrawal", version.as_bytes(), &node.to_le_bytes()]);
    (JobId::external(receipt_id), receipt_id)
}

impl KnowledgeHandle {
    /// Withdraws what was taught under a key, as far back as receipts are kept. Repeating it changes nothing.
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
            // The batch may have arrived after this node's start.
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

    /// Adds the runs of a version in the order in which they were credited, so that each decays as it has in the knowledge.
    async fn gather(&self, version: Digest, retraction: &mut Retraction) -> Result<(), KnowledgeError> {
        let mut pages = Pages::of(&*self.store);
        let mut runs = Vec::new();
        while let Some(rows) = pages.next().await? {
            for row in &rows {
                let Some(ConclusionRow { taught, verdict, .. }) = kept::conclusion_of(row) else {
                    continue;
                };
                // A person's correction holds whichever version made the mistake.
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
