//! The fact archive: the copy of all facts in a cluster's database.
//!
//! A batch is written to the archive first, then to the node's store, and only then sent to peers, so no fact
//! stream in the archive has gaps. The archive records that a run's outcome was counted in the same
//! transaction as the resulting facts. If another node has already counted one of a batch's outcomes, the
//! batch is stored nowhere and the actor restarts from its store.

use std::collections::BTreeMap;
use std::mem;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use anthill_contracts::fault::UserError;
use anthill_contracts::id::{JobId, ReceiptId};
use anthill_contracts::knowledge::signal::{Receipt, Visibility};
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::fleet::Signatures;
use anthill_contracts::ports::knowledge::{
    ArchiveBatch, ArchivedFact, FactArchive, KnowledgeError, KnowledgeStore, ReceiptRow,
};
use anthill_contracts::ports::store::StoreError;
use anthill_signals::facts::codec;
use anthill_signals::facts::exchange::FactExchange as _;
use anthill_signals::facts::fact::Fact;
use anthill_signals::facts::replica::{Delta, Proof, VersionSpan, VersionVector};
use tokio::task::spawn_blocking;

use super::pages::ReceiptPages;
use super::persistence::{self, StoredKnowledge};
use super::{KnowledgeHandle, KnowledgeMessage, KnowledgeState};

/// Number of archived facts that a running actor merges per message. The limit lets it serve agents' requests in between.
const CHUNK_FACTS: usize = 500;

/// A fact, and its signature if it has one.
pub(super) type SignedFact = (Fact, Option<Proof>);

/// A node's client for its cluster's fact archive. Clones share the cursor.
#[derive(Clone)]
pub struct ArchiveClient {
    pub(super) facts: Arc<dyn FactArchive>,
    signatures: Arc<dyn Signatures>,
    /// The position up to which this node has read the archive.
    cursor: Arc<AtomicU64>,
}

/// The changes to write to the archive with the next batch.
#[derive(Default)]
pub(super) struct ArchiveQueue {
    facts: BTreeMap<Vec<u8>, FactChange>,
    outcomes: Vec<(JobId, ReceiptId)>,
    is_announced: bool,
    receipts: Vec<(JobId, ReceiptRow)>,
    forgotten: Vec<ReceiptId>,
    expired_before: Timestamp,
}

enum FactChange {
    Write(SignedFact),
    Remove(Fact),
}

impl ArchiveClient {
    /// Creates a client that signs with `signatures`. The `facts` handle should retry until an outage ends.
    pub fn new(facts: Arc<dyn FactArchive>, signatures: Arc<dyn Signatures>) -> Self {
        Self {
            facts,
            signatures,
            cursor: Arc::default(),
        }
    }

    /// Returns whether any node has counted the outcome of this receipt.
    pub(super) async fn is_counted(&self, receipt: &Receipt) -> Result<bool, KnowledgeError> {
        self.has_outcome(receipt.job_id, receipt.receipt_id).await
    }

    pub(super) async fn has_outcome(
        &self,
        job_id: JobId,
        receipt_id: ReceiptId,
    ) -> Result<bool, KnowledgeError> {
        let counted = self.facts.is_counted(job_id, receipt_id);
        counted.await.map_err(|error| unavailable(&error))
    }

    /// Looks up a receipt that any node issued to an external agent.
    pub(super) async fn receipt(&self, id: ReceiptId) -> Result<Option<ReceiptRow>, KnowledgeError> {
        self.facts.receipt(id).await.map_err(|error| unavailable(&error))
    }

    /// Returns the facts that changed since `cursor`, sorted by stream and stamp, and the next cursor.
    async fn read(&self, cursor: u64) -> Result<(Vec<SignedFact>, u64), KnowledgeError> {
        let (rows, next) = self
            .facts
            .read(cursor)
            .await
            .map_err(|error| unavailable(&error))?;
        let decoded = rows.into_iter().filter_map(|row| {
            let fact = codec::decode_row(&row.key, &row.value?);
            let fact = fact.inspect_err(|flaw| tracing::warn!(%flaw, "skipped a fact in the database"));
            Some((fact.ok()?, row.proof.map(Proof::from)))
        });
        let mut facts: Vec<SignedFact> = decoded.collect();
        facts.sort_by_key(|(fact, _)| (fact.stream(), fact.stamp()));
        Ok((facts, next))
    }

    /// Signs the facts that `node` wrote, and stores the changes. Fails with [`KnowledgeError::Away`].
    pub(super) async fn write(
        &self,
        changes: ArchiveQueue,
        node: u64,
        id: i64,
    ) -> Result<(), KnowledgeError> {
        let has_receipts = !changes.receipts.is_empty() || !changes.forgotten.is_empty();
        if changes.facts.is_empty() && changes.outcomes.is_empty() && !has_receipts {
            return Ok(());
        }
        let signatures = Arc::clone(&self.signatures);
        let sign = move |fact: &Fact| {
            (fact.origin().node == node).then(|| Proof::from(anthill_gossip::sign(&*signatures, fact)))
        };
        let rows = changes.facts.into_values().map(move |change| match change {
            FactChange::Write((fact, proof)) => archive_row(&fact, proof.or_else(|| sign(&fact))),
            FactChange::Remove(fact) => ArchivedFact {
                value: None,
                ..archive_row(&fact, None)
            },
        });
        let facts = spawn_blocking(move || rows.collect()).await;
        let batch = ArchiveBatch {
            id,
            facts: facts.map_err(|_| KnowledgeError::Away)?,
            outcomes: changes.outcomes,
            is_announced: changes.is_announced,
            receipts: changes.receipts,
            forgotten: changes.forgotten,
            expired_before: changes.expired_before,
        };
        if self
            .facts
            .write(batch)
            .await
            .map_err(|error| unavailable(&error))?
        {
            return Ok(());
        }
        tracing::warn!("another node has counted the same outcome; the knowledge restarts from its store");
        Err(KnowledgeError::Away)
    }
}

impl KnowledgeState {
    /// Merges the whole archive, and queues the local facts that the archive lacks. Must run before the first
    /// write, because a crash may have left the node's last batch only in the archive.
    pub(super) async fn reconcile(&mut self) -> Result<(), KnowledgeError> {
        let Some(archive) = self.arguments.archive.clone() else {
            return Ok(());
        };
        let (facts, cursor) = archive.read(0).await?;
        let archived = facts
            .iter()
            .map(|(fact, proof)| (fact.entry(), (fact.stamp(), proof.is_some())));
        let archived: BTreeMap<_, _> = archived.collect();
        self.restore(facts);
        archive.cursor.store(cursor, Ordering::Relaxed);
        for fact in self.base.facts() {
            let is_signed = fact.origin().node == self.node || self.base.replica().proof(&fact).is_some();
            if archived.get(&fact.entry()) < Some(&(fact.stamp(), is_signed)) && !is_private(&fact) {
                self.queue_for_archive(&fact);
                self.archive_queue.is_announced = true;
            }
        }
        Ok(())
    }

    /// Merges facts from the archive. The earlier facts of their streams must already be merged.
    pub(super) fn restore(&mut self, mut facts: Vec<SignedFact>) {
        // An imported fact has no signature, and its stream may have gaps.
        let signed = facts.iter().filter(|(_, proof)| proof.is_some());
        let heads: VersionVector = signed
            .map(|(fact, _)| (fact.stream(), fact.stamp().seq))
            .collect();
        let spans = heads.into_iter().map(|(stream, upto)| VersionSpan {
            stream,
            after: 0,
            upto,
        });
        let replica = self.base.replica();
        facts.retain(|(fact, proof)| {
            let lacks_proof =
                proof.is_some() && fact.origin().node != self.node && replica.proof(fact).is_none();
            lacks_proof || !replica.contains(fact)
        });
        let delta = Delta {
            spans: spans.collect(),
            facts: facts.iter().map(|(fact, _)| fact.clone()).collect(),
        };
        let received = self.base.receive(delta, self.now());
        let held = facts.into_iter().filter_map(|(fact, proof)| {
            if let Some(proof) = proof.filter(|_| fact.origin().node != self.node) {
                self.base.store_proof(&fact, proof);
            }
            self.base.replica().contains(&fact).then_some(fact)
        });
        let held: Vec<Fact> = held.collect();
        self.persist_locally(&held);
        self.persist_and_replicate(&received.written);
    }

    /// Queues this node's own facts and imported facts for the archive, because no other node will archive them.
    pub(super) fn archive_new(&mut self, facts: &[Fact]) {
        if self.arguments.archive.is_none() {
            return;
        }
        for fact in facts.iter().filter(|fact| !is_private(fact)) {
            let replica = self.base.replica();
            let is_own = fact.origin().node == self.node;
            if (is_own || replica.proof(fact).is_none()) && replica.contains(fact) {
                self.queue_for_archive(fact);
                self.archive_queue.is_announced |= !is_own;
            }
        }
    }

    fn queue_for_archive(&mut self, fact: &Fact) {
        let signed = (fact.clone(), self.base.replica().proof(fact).cloned());
        self.archive_queue
            .facts
            .insert(codec::row_key(fact), FactChange::Write(signed));
    }

    /// Queues the removal of facts that were erased or have decayed.
    pub(super) fn archive_removal(&mut self, facts: Vec<Fact>) {
        if self.arguments.archive.is_some() {
            let removals = facts
                .into_iter()
                .map(|fact| (codec::row_key(&fact), FactChange::Remove(fact)));
            self.archive_queue.facts.extend(removals);
        }
    }

    /// Queues a record that a run's outcome has been counted.
    pub(super) fn archive_outcome(&mut self, outcome: (JobId, ReceiptId)) {
        if self.arguments.archive.is_some() {
            self.archive_queue.outcomes.push(outcome);
        }
    }

    /// Queues a receipt that was issued to an external agent.
    pub(super) fn archive_receipt(&mut self, receipt: &Receipt) {
        if self.arguments.archive.is_some() {
            self.archive_queue
                .receipts
                .push((receipt.job_id, persistence::receipt_row(receipt)));
            self.archive_queue.expired_before = Timestamp(self.receipt_expiry_cutoff());
        }
    }

    /// Queues the deletion of external agents' receipts.
    pub(super) fn archive_receipt_removal(&mut self, receipts: &[ReceiptId]) {
        if self.arguments.archive.is_some() {
            self.archive_queue.forgotten.extend(receipts);
        }
    }

    /// Whether an archive write has failed. If so, memory is ahead of the node's store, although that store still works.
    pub(super) fn must_restart(&self) -> bool {
        self.arguments.archive.is_some() && self.write_error == Some(KnowledgeError::Away)
    }

    /// Takes the queued changes and returns a future that archives them. That future must succeed before the
    /// batch is committed to the node's store.
    pub(super) fn take_archive_write(&mut self) -> impl Future<Output = Result<(), KnowledgeError>> + use<> {
        let archive = self.arguments.archive.clone();
        let changes = mem::take(&mut self.archive_queue);
        // The node's number is random, so IDs from different nodes are unlikely to collide.
        let node = self.node;
        let id = (self.node ^ self.now()).cast_signed();
        async move {
            match archive {
                Some(archive) => archive.write(changes, node, id).await,
                None => Ok(()),
            }
        }
    }
}

impl KnowledgeHandle {
    /// Merges the facts archived since the last call, such as facts that a node stored just before it died.
    pub async fn catch_up(&self) -> Result<(), KnowledgeError> {
        let Some(archive) = &self.archive else {
            return Ok(());
        };
        let (facts, cursor) = archive.read(archive.cursor.load(Ordering::Relaxed)).await?;
        for chunk in facts.chunks(CHUNK_FACTS) {
            let facts = chunk.to_vec();
            self.call(|reply| KnowledgeMessage::Restore { facts, reply })
                .await?;
        }
        archive.cursor.store(cursor, Ordering::Relaxed);
        Ok(())
    }
}

/// Copies a store's facts, external receipts and concluded run ids into an archive, and returns the number of facts.
/// Fails if a fact is missing from the archive afterwards. This is idempotent and does not modify the store.
pub async fn archive_store(
    store: &dyn KnowledgeStore,
    archive: &dyn FactArchive,
) -> Result<usize, UserError> {
    let StoredKnowledge {
        facts, mut proofs, ..
    } = StoredKnowledge::load(store).await?;
    let shared = facts.iter().filter(|fact| !is_private(fact));
    let rows = shared.map(|fact| archive_row(fact, proofs.remove(&codec::row_key(fact))));
    let rows: BTreeMap<_, _> = rows.map(|row| (row.key.clone(), row)).collect();
    let batch = ArchiveBatch {
        facts: rows.values().cloned().collect(),
        is_announced: true,
        ..ArchiveBatch::default()
    };
    archive.write(batch).await?;
    let mut pages = ReceiptPages::new(store);
    while let Some(page) = pages.next_page().await? {
        let concluded = page.iter().filter(|row| row.conclusion.is_some());
        let ids =
            concluded.filter_map(|row| Some((persistence::decode_receipt(row).ok()?.job_id, row.receipt_id)));
        let external = page.iter().filter(|row| row.receipt_id.is_external());
        let batch = ArchiveBatch {
            outcomes: ids.collect(),
            receipts: external
                .map(|row| (JobId::external(row.receipt_id), row.clone()))
                .collect(),
            ..ArchiveBatch::default()
        };
        archive.write(batch).await?;
    }
    let (stored, _) = archive.read(0).await?;
    let is_copied = |stored: &&ArchivedFact| {
        let source = rows.get(&stored.key);
        source.is_some_and(|source| stored.version > source.version || stored.value == source.value)
    };
    let copied = stored.iter().filter(is_copied).count();
    if copied < rows.len() {
        let detail = format!("the database has only {copied} of {} facts", rows.len());
        return Err(KnowledgeError::NotKept { detail }.into());
    }
    Ok(copied)
}

/// Returns whether a fact must not leave its node.
fn is_private(fact: &Fact) -> bool {
    matches!(fact, Fact::Signal { signal, .. } if signal.share == Visibility::Private)
}

fn archive_row(fact: &Fact, proof: Option<Proof>) -> ArchivedFact {
    let (key, value) = codec::encode_row(fact);
    let stamp = fact.stamp();
    ArchivedFact {
        key,
        version: [stamp.inc.to_be_bytes().as_slice(), &stamp.seq.to_be_bytes()].concat(),
        value: Some(value),
        proof: proof.map(Vec::from),
    }
}

pub(super) fn unavailable(error: &StoreError) -> KnowledgeError {
    tracing::warn!(%error, "cannot access the facts in the database");
    KnowledgeError::Away
}

#[cfg(test)]
mod tests;
