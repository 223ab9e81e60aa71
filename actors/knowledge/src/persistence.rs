//! The storage format of the knowledge base.
//!
//! There is one row for the node itself, and one for each fact, peer signature, guard breaker, embedding, job
//! snapshot and undo log record. Receipts and their conclusions are stored as opaque bytes.

use std::collections::{BTreeMap, BTreeSet};

use anthill_contracts::digest::Digest;
use anthill_contracts::id::{JobId, SignalId, TenantId};
use anthill_contracts::knowledge::recall::{RunReport, RunTokenUsage, SnapshotRef};
use anthill_contracts::knowledge::signal::{Proposal, Receipt, ScoredOutcome, Visibility};
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::knowledge::{
    FactRow, KnowledgeBatch, KnowledgeError, KnowledgeStore, ReceiptRow,
};
use anthill_contracts::ports::store::StoreError;
use anthill_contracts::stored;
use anthill_signals::base::{KnowledgeBase, KnowledgeSnapshot, LearningResult};
use anthill_signals::choice::guard::Breaker;
use anthill_signals::facts::codec;
use anthill_signals::facts::codec::bytes::ByteReader;
use anthill_signals::facts::exchange::FactExchange;
use anthill_signals::facts::fact::{Fact, OriginStream};
use anthill_signals::facts::legacy_tenants::LegacyTenantMap;
use anthill_signals::facts::replica::{PreviousValue, Proof, RecordKey, VersionVector};
use serde::{Deserialize, Serialize};

use super::bundle_versions::BundleVersions;
use super::open_receipts::OpenReceipts;
use super::pages::ReceiptPages;

/// Key of the node's row. No fact's key starts with it.
const NODE_KEY: &[u8] = &[0xff, b'n'];

/// Key prefix of a breaker. No fact's key starts with it.
const BREAKER_KEY: &[u8] = &[0xff, b'b'];

/// Key prefix of an embedding.
const VECTOR_KEY: &[u8] = &[0xff, b'v'];

/// Key prefix of a job's snapshot; the job's ID follows.
const SNAPSHOT_KEY: &[u8] = &[0xff, b'j'];

/// Key prefix of a record of the undo log; the encoded [`RecordKey`] follows.
const RECORD_KEY: &[u8] = &[0xff, b'u'];

/// Key prefix of a [`CopyReader`], which only storage format 1 wrote. The job's ID follows.
const READER_KEY: &[u8] = &[0xff, b'h'];

/// Key prefix of a full copy of the knowledge in format 1.
const COPY_KEY: &[u8] = &[0xff, b'k'];

/// Key prefix of a fact's signature; the fact's key follows.
const PROOF_KEY: &[u8] = &[0xff, b's'];

/// Length of an embedding's key: the prefix, and a hash of the model and the text.
const VECTOR_KEY_BYTES: usize = 2 + 16;

/// Length of a breaker's key: the prefix, the tenant and the guard's signal.
const BREAKER_KEY_BYTES: usize = 2 + 16 + 16;
/// Length of a breaker's key in older releases, which used 4 bytes for the tenant.
const SHORT_BREAKER_KEY_BYTES: usize = 2 + 4 + 16;

/// The stored state of a guard's circuit breaker.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct BreakerRow {
    blocked_since: Option<u64>,
    probes_ok: u32,
    probes_failed: u32,
}

/// The node's identity and stream versions.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct NodeRow {
    /// The node's number, which is part of the origin of every fact that it writes.
    pub(super) node: u64,
    /// The initial incarnation (`Stamp::inc`) of the fact streams that this node writes.
    pub(super) inc: u32,
    /// The latest sequence number of each fact stream.
    pub(super) versions: VersionVector,
}

impl NodeRow {
    /// Creates the row of a new node with the random number `drawn`.
    pub(super) fn new(drawn: u64, now: Timestamp) -> Self {
        Self {
            node: drawn.max(1),
            // Start at the Unix time in seconds, so that a node that lost its store gets a higher incarnation than
            // before.
            inc: u32::try_from(now.0 / 1000).unwrap_or(u32::MAX),
            versions: VersionVector::default(),
        }
    }
}

/// Returns the number of the node that owns `store`, or `None` if it has none yet.
pub async fn node_number(store: &dyn KnowledgeStore) -> Result<Option<u64>, KnowledgeError> {
    let mut rows = store.load_facts().await?;
    rows.retain(|row| row.key == NODE_KEY);
    rows.iter().try_for_each(check_not_newer)?;
    Ok(StoredKnowledge::from_rows(&rows).node.map(|node| node.node))
}

/// Like [`node_number`], but durably assigns the random number `drawn` if the store has none.
pub async fn claim_node_number(
    store: &dyn KnowledgeStore,
    drawn: u64,
    now: Timestamp,
) -> Result<u64, KnowledgeError> {
    if let Some(number) = node_number(store).await? {
        return Ok(number);
    }
    let node = NodeRow::new(drawn, now);
    let (key, value) = node_row(&node);
    let row = FactRow {
        key,
        value: Some(value),
    };
    let batch = KnowledgeBatch {
        facts: vec![row],
        ..KnowledgeBatch::default()
    };
    store.commit(batch).await?;
    Ok(node.node)
}

/// The stored conclusion of a run.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub(super) struct ConclusionRow {
    pub(super) outcomes: Vec<ScoredOutcome>,
    pub(super) proposals: Vec<Proposal>,
    share: Visibility,
    at: Timestamp,
    #[serde(default)]
    spent: Option<RunTokenUsage>,
    #[serde(default)]
    refused: bool,
    #[serde(default)]
    pub(super) taught: RunContribution,
    /// The lessons that the agent used, if it named them.
    #[serde(default)]
    pub(super) used: Option<Vec<SignalId>>,
    #[serde(default)]
    pub(super) verdict: Option<StoredVerdict>,
}

/// The data needed to withdraw a run's evidence and lessons.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub(super) struct RunContribution {
    /// The key of the run's bundle version.
    pub(super) version: Option<Digest>,
    /// The baseline against which the run was credited.
    pub(super) baseline: f64,
    /// The signals created from the run's proposals.
    pub(super) lessons: Vec<SignalId>,
    /// The time at which the run was credited. This can be long after it ended, if its node was down.
    #[serde(default)]
    pub(super) at: Option<Timestamp>,
}

/// A person's verdict, as stored in a run's conclusion. If a run has two verdicts, the greater one according to `Ord` wins.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct StoredVerdict {
    pub(super) is_of_task: bool,
    /// The time of the verdict. For an end user's verdict this is a counter that starts at 0, so that a verdict from any
    /// other source overrides it on every node.
    pub(super) at: u64,
    pub(super) node: u64,
    /// A hash that detects a repeated verdict without storing its text.
    pub(super) digest: Digest,
    pub(super) lesson: Option<SignalId>,
}

impl StoredVerdict {
    /// The minimum `at` of a verdict that is not from an end user.
    pub(super) const TIME_MIN: u64 = 1000;

    pub(super) const fn is_from_end_user(self) -> bool {
        self.at < Self::TIME_MIN
    }
}

impl ConclusionRow {
    pub(super) fn new(conclusion: &RunReport, result: &LearningResult, now: Timestamp) -> Self {
        Self {
            outcomes: conclusion.outcomes.clone(),
            proposals: conclusion.proposals.clone(),
            share: conclusion.share,
            at: conclusion.at,
            spent: conclusion.spent,
            refused: conclusion.refused,
            taught: RunContribution {
                version: conclusion.version,
                baseline: result.baseline,
                lessons: result.signals.clone(),
                at: Some(now),
            },
            used: None,
            verdict: None,
        }
    }

    /// Reconstructs the `RunReport` that was used to credit the run. The report's proposals are left empty.
    pub(super) fn credited_report(&self, mut receipt: Receipt) -> RunReport {
        if let Some(used) = &self.used {
            receipt.credit_only(used);
        }
        RunReport {
            receipt,
            outcomes: self.outcomes.clone(),
            proposals: Vec::new(),
            share: self.share,
            at: self.taught.at.unwrap_or(self.at),
            spent: self.spent,
            refused: self.refused,
            version: self.taught.version,
        }
    }
}

/// The readable contents of the knowledge store.
#[derive(Debug, Default)]
pub(super) struct StoredKnowledge {
    pub(super) node: Option<NodeRow>,
    pub(super) facts: Vec<Fact>,
    /// Breakers, by tenant and guard.
    pub(super) breakers: BTreeMap<(u128, SignalId), Breaker>,
    /// Whether some rows have an older format, so that everything must be rewritten.
    pub(super) has_old_format: bool,
    /// Whether some facts are stored under outdated keys and must be rewritten.
    pub(super) has_old_keys: bool,
    /// Keys of the fact rows, and of obsolete rows to delete.
    pub(super) keys: BTreeSet<Vec<u8>>,
    /// Embeddings of signals, by row key.
    pub(super) vectors: BTreeMap<Vec<u8>, Vec<i8>>,
    pub(super) snapshots: StoredSnapshots,
    pub(super) open_receipts: OpenReceipts,
    pub(super) bundle_versions: BundleVersions,
    /// Signatures of facts, by the fact's row key.
    pub(super) proofs: BTreeMap<Vec<u8>, Proof>,
    /// The number of unreadable rows.
    pub(super) damaged: usize,
    /// The number of rows written by a newer release. They are left untouched.
    pub(super) newer: usize,
}

/// The stored snapshots of jobs.
#[derive(Debug, Default)]
pub(super) struct StoredSnapshots {
    pub(super) snapshots: BTreeMap<JobId, KnowledgeSnapshot>,
    pub(super) records: Vec<(RecordKey, PreviousValue)>,
    /// Storage format 1 only: the jobs whose snapshot is one of `copies`.
    pub(super) copy_readers: BTreeMap<JobId, CopyReader>,
    /// Format 1: the compressed copies, by their hash.
    pub(super) copies: BTreeMap<Digest, Vec<u8>>,
    /// Keys of the rows of format 1.
    pub(super) obsolete_keys: Vec<Vec<u8>>,
}

impl StoredSnapshots {
    /// Loads a row if it belongs to the snapshots, and returns whether it did.
    fn load_row(&mut self, key: &[u8], value: &[u8]) -> Result<bool, String> {
        let job = |rest: &[u8]| match rest.try_into() {
            Ok(id) => Ok(JobId::from_bytes(id)),
            Err(_) => Err(format!("invalid key of {} bytes", key.len())),
        };
        let (prefix, rest) = key.split_at(key.len().min(2));
        if [READER_KEY, COPY_KEY].contains(&prefix) {
            self.obsolete_keys.push(key.to_vec());
        }
        match prefix {
            SNAPSHOT_KEY => drop(self.snapshots.insert(job(rest)?, decode(value)?)),
            RECORD_KEY => self.records.push((decode(rest)?, decode(value)?)),
            READER_KEY => drop(self.copy_readers.insert(job(rest)?, decode(value)?)),
            COPY_KEY => drop(self.copies.insert(Digest::of(value), value.to_vec())),
            _ => return Ok(false),
        }
        Ok(true)
    }
}

/// A job's snapshot in format 1.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct CopyReader {
    /// The snapshot's reference in the job's journal.
    pub(super) cut: SnapshotRef,
    /// The hash of the copy that the job reads.
    pub(super) copy: Digest,
}

impl StoredKnowledge {
    /// Loads the whole store. Older releases stored short tenant IDs, which are expanded using the tenants in the stored
    /// receipts. Their full-copy snapshots are dropped, and the affected jobs continue with current knowledge.
    pub(super) async fn load(store: &dyn KnowledgeStore) -> Result<Self, KnowledgeError> {
        let rows = store.load_facts().await?;
        rows.iter().try_for_each(check_not_newer)?;
        let mut kept = Self::from_rows(&rows);
        drop(rows);
        if kept.has_old_format {
            let mut pages = ReceiptPages::new(store);
            let mut tenants = BTreeSet::from([TenantId::default()]);
            while let Some(page) = pages.next_page().await? {
                tenants.extend(
                    page.iter()
                        .filter_map(|row| Some(decode_receipt(row).ok()?.tenant)),
                );
            }
            kept.expand_tenants(&tenants.into_iter().collect());
        }
        Ok(kept)
    }

    fn expand_tenants(&mut self, numbers: &LegacyTenantMap) {
        for fact in &mut self.facts {
            numbers.upgrade(fact);
        }
        if let Some(node) = &mut self.node {
            let versions = std::mem::take(&mut node.versions).into_iter();
            let completed = versions.map(|(stream, count)| {
                let origin = numbers.resolve_origin(stream.origin);
                (OriginStream { origin, ..stream }, count)
            });
            node.versions = completed.collect();
        }
        let breakers = std::mem::take(&mut self.breakers).into_iter();
        let completed =
            breakers.map(|((tenant, signal), breaker)| ((numbers.resolve(tenant), signal), breaker));
        self.breakers = completed.collect();
        self.snapshots.copy_readers.clear();
    }

    /// Decodes rows. Unreadable ones are logged and skipped.
    fn from_rows(rows: &[FactRow]) -> Self {
        let mut kept = Self::default();
        for row in rows {
            let value = row.value.as_deref().unwrap_or_default();
            if row.key == NODE_KEY {
                match decode(value) {
                    Ok(node) => kept.node = Some(node),
                    Err(error) => kept.report_corrupt(&row.key, &error),
                }
                continue;
            }
            if row.key.starts_with(BREAKER_KEY) {
                match decode_breaker(&row.key, value) {
                    Ok((of, breaker)) => {
                        kept.breakers.insert(of, breaker);
                        if row.key.len() == SHORT_BREAKER_KEY_BYTES {
                            kept.keys.insert(row.key.clone());
                            kept.has_old_format = true;
                        }
                    }
                    Err(error) => kept.report_corrupt(&row.key, &error),
                }
                continue;
            }
            if row.key.starts_with(VECTOR_KEY) {
                if row.value.is_some() && row.key.len() == VECTOR_KEY_BYTES {
                    let numbers = value.iter().map(|byte| byte.cast_signed());
                    kept.vectors.insert(row.key.clone(), numbers.collect());
                } else {
                    kept.report_corrupt(&row.key, &"no embedding");
                }
                continue;
            }
            let is_read = kept.snapshots.load_row(&row.key, value).and_then(|is_read| {
                Ok(is_read
                    || kept.open_receipts.load_row(&row.key, value)?
                    || kept.bundle_versions.load_row(&row.key, value)?)
            });
            if is_read.inspect_err(|error| kept.report_corrupt(&row.key, error)) != Ok(false) {
                continue;
            }
            if let Some(key) = row.key.strip_prefix(PROOF_KEY) {
                let proof = value.get(1..).unwrap_or_default();
                kept.proofs.insert(key.to_vec(), proof.into());
                continue;
            }
            match codec::decode_row(&row.key, value) {
                Ok(fact) => {
                    kept.has_old_format |= value
                        .first()
                        .is_some_and(|version| *version < codec::WIDE_TENANT_VERSION);
                    kept.has_old_keys |= codec::row_key(&fact) != row.key;
                    kept.facts.push(fact);
                    kept.keys.insert(row.key.clone());
                }
                Err(codec::FactDecodeError::NewerVersion) => kept.newer += 1,
                Err(flaw) => kept.report_corrupt(&row.key, &flaw),
            }
        }
        kept
    }

    fn report_corrupt(&mut self, key: &[u8], error: &dyn std::fmt::Display) {
        self.damaged += 1;
        tracing::error!(?key, %error, "skipped a corrupt knowledge row");
    }
}

/// Fails if a newer release wrote the row and this release would overwrite it. Fact rows from a newer release
/// are not an error, because they are left untouched.
fn check_not_newer(row: &FactRow) -> Result<(), KnowledgeError> {
    let what = "a row of `knowledge.db`";
    let value = row.value.as_deref().unwrap_or_default();
    let error = match row.key.as_slice() {
        NODE_KEY => stored::decode::<NodeRow>(what, value).err(),
        key if key.starts_with(BREAKER_KEY) => stored::decode::<BreakerRow>(what, value).err(),
        key if key.starts_with(SNAPSHOT_KEY) => stored::decode::<KnowledgeSnapshot>(what, value).err(),
        _ => None,
    };
    match error {
        Some(StoreError::TooNew { detail }) => Err(KnowledgeError::TooNew { detail }),
        _ => Ok(()),
    }
}

pub(super) fn node_row(node: &NodeRow) -> (Vec<u8>, Vec<u8>) {
    (NODE_KEY.to_vec(), encode(node))
}

pub(super) fn breaker_row(key: (u128, SignalId), breaker: &Breaker) -> (Vec<u8>, Vec<u8>) {
    let row = BreakerRow {
        blocked_since: breaker.blocked_since,
        probes_ok: breaker.probes_ok,
        probes_failed: breaker.probes_failed,
    };
    (breaker_key(key), encode(&row))
}

pub(super) fn breaker_key((tenant, signal): (u128, SignalId)) -> Vec<u8> {
    [BREAKER_KEY, &tenant.to_be_bytes(), signal.as_bytes()].concat()
}

fn decode_breaker(key: &[u8], value: &[u8]) -> Result<((u128, SignalId), Breaker), String> {
    let version = match key.len() {
        BREAKER_KEY_BYTES => codec::VERSION,
        SHORT_BREAKER_KEY_BYTES => codec::WIDE_TENANT_VERSION - 1,
        bytes => return Err(format!("invalid key of {bytes} bytes")),
    };
    let mut of = ByteReader::with_version(&key[BREAKER_KEY.len()..], version);
    let of = of.tenant().and_then(|tenant| Ok((tenant, of.array()?)));
    let (tenant, signal) = of.map_err(|error| error.to_string())?;
    let row: BreakerRow = decode(value)?;
    let breaker = Breaker {
        blocked_since: row.blocked_since,
        probing_since: None,
        probes_ok: row.probes_ok,
        probes_failed: row.probes_failed,
    };
    Ok(((tenant, SignalId::from_bytes(signal)), breaker))
}

/// Returns the row key for the signature of the fact stored under `key`.
pub(super) fn proof_key(key: &[u8]) -> Vec<u8> {
    [PROOF_KEY, key].concat()
}

/// Encodes a signature so that older releases treat its row as a newer format rather than as corrupt.
pub(super) fn proof_value(proof: &Proof) -> Vec<u8> {
    [&[codec::VERSION_END][..], &**proof].concat()
}

/// Attaches the stored signatures to the facts in `base`. Returns the keys of the signatures whose facts no longer
/// exist under that key.
pub(super) fn restore_proofs(
    base: &mut KnowledgeBase,
    mut proofs: BTreeMap<Vec<u8>, Proof>,
) -> impl Iterator<Item = Vec<u8>> {
    if !proofs.is_empty() {
        for fact in base.facts() {
            if let Some(proof) = proofs.remove(&codec::row_key(&fact)) {
                base.store_proof(&fact, proof);
            }
        }
    }
    proofs.into_keys()
}

pub(super) fn snapshot_row(job_id: JobId, snapshot: &KnowledgeSnapshot) -> (Vec<u8>, Vec<u8>) {
    (snapshot_key(job_id), encode(snapshot))
}

pub(super) fn snapshot_key(job_id: JobId) -> Vec<u8> {
    [SNAPSHOT_KEY, job_id.as_bytes()].concat()
}

/// Returns the row key of a record of the undo log.
pub(super) fn record_key(key: RecordKey) -> Vec<u8> {
    [RECORD_KEY, &encode(&key)].concat()
}

/// Returns the row value of a record of the undo log.
pub(super) fn record_value(earlier: &PreviousValue) -> Vec<u8> {
    encode(earlier)
}

/// Returns the row key for the embedding of `text` by the model `maker`.
pub(super) fn vector_key(maker: &str, text: &str) -> Vec<u8> {
    let digest = Digest::of_parts([b"vector v1".as_slice(), maker.as_bytes(), text.as_bytes()]);
    [VECTOR_KEY, &digest.as_bytes()[..16]].concat()
}

pub(super) fn vector_value(numbers: &[i8]) -> Vec<u8> {
    numbers.iter().map(|number| number.cast_unsigned()).collect()
}

/// Returns the row of a newly issued receipt.
pub(super) fn receipt_row(receipt: &Receipt) -> ReceiptRow {
    ReceiptRow {
        receipt_id: receipt.receipt_id,
        at: receipt.at,
        receipt: encode(receipt),
        conclusion: None,
    }
}

pub(super) fn decode_receipt(row: &ReceiptRow) -> Result<Receipt, KnowledgeError> {
    stored::decode(row.receipt_id, &row.receipt).map_err(|error| match error {
        StoreError::TooNew { detail } => KnowledgeError::TooNew { detail },
        StoreError::Corrupt { detail } => KnowledgeError::Damaged { detail },
        error => KnowledgeError::NotKept {
            detail: error.to_string(),
        },
    })
}

/// Decodes a row's conclusion. Returns `None` if it is missing or unreadable.
pub(super) fn decode_conclusion(row: &ReceiptRow) -> Option<ConclusionRow> {
    decode(row.conclusion.as_ref()?).ok()
}

pub(super) fn encode(value: &impl Serialize) -> Vec<u8> {
    rmp_serde::to_vec(value).expect("writing plain data to memory cannot fail")
}

pub(super) fn decode<T: for<'a> Deserialize<'a>>(bytes: &[u8]) -> Result<T, String> {
    rmp_serde::from_slice(bytes).map_err(|error| error.to_string())
}
