//! Appends the frames of several jobs in one statement.
//!
//! The statement is safe to retry, because a job's frames are written only if their predecessor is the
//! journal's last frame. After a commit with an unknown result, the same statement is sent again. If it then
//! rejects a job, the stored hash shows whether the first attempt wrote the frames.

use std::collections::BTreeMap;
use std::sync::Arc;

use anthill_contracts::digest::Digest;
use anthill_contracts::id::JobId;
use anthill_contracts::job::chain::predecessor;
use anthill_contracts::job::event::JobEvent;
use anthill_contracts::ports::store::StoreError;
use anthill_store::journal::{FrameHeader, JournalHead, frame_hash};

use super::blobs::PackedBlob;
use crate::Database;
use crate::columns::{bigint, job_id_param, job_ids, single_row};

/// Approximate size of a row and its index entries, without its body.
const ROW_BYTES: usize = 100;

/// An encoded frame with its blobs.
#[derive(Debug)]
pub(super) struct PreparedFrame {
    pub(super) header: FrameHeader,
    pub(super) body: Vec<u8>,
    pub(super) events: Arc<[JobEvent]>,
    pub(super) blobs: Vec<PackedBlob>,
    /// Blobs of other jobs that must exist for this frame to be written.
    pub(super) needed: Vec<Digest>,
}

impl PreparedFrame {
    /// Returns the bytes that the frame adds to a statement.
    pub(super) fn bytes(&self) -> usize {
        let blobs = self.blobs.iter().map(|blob| ROW_BYTES + blob.body().len());
        ROW_BYTES + self.body.len() + blobs.sum::<usize>()
    }

    /// Returns the bytes that count toward the job's size. The blobs of a first frame are the bundle's files,
    /// which many jobs share, so they count only if the frame also includes a workspace.
    fn job_size_bytes(&self) -> usize {
        match self.header.seq {
            1 if !self.events.iter().any(JobEvent::brings_workspace) => ROW_BYTES + self.body.len(),
            _ => self.bytes(),
        }
    }
}

/// Consecutive frames of one job, which are written together or not at all.
#[derive(Debug)]
pub(super) struct FrameRun {
    /// The journal's head before these frames. Its epoch is the one that the job must still have.
    pub(super) before: JournalHead,
    pub(super) after: JournalHead,
    pub(super) frames: Vec<(PreparedFrame, Digest)>,
}

impl FrameRun {
    pub(super) const fn new(head: JournalHead) -> Self {
        Self {
            before: head,
            after: head,
            frames: Vec::new(),
        }
    }

    /// Appends a frame, and extends the hash chain.
    pub(super) fn push(&mut self, frame: PreparedFrame) {
        let hash = frame_hash(self.after.head, &frame.header, &frame.body);
        self.after.advance(&frame.header, hash);
        self.frames.push((frame, hash));
    }
}

/// A link of a blob chain, and the digest of its predecessor.
type PackedLink<'a> = (&'a PackedBlob, Option<Digest>);

/// The parameters of `anthill.append` that describe frames.
#[derive(Default)]
struct AppendColumns<'a> {
    ids: Vec<&'a [u8]>,
    numbers: [Vec<i64>; 4],
    hashes: Vec<&'a [u8]>,
    bodies: Vec<&'a [u8]>,
    /// The blob references, keyed by job and digest. The value says whether the blob must already exist.
    references: BTreeMap<(&'a [u8], Digest), bool>,
    blobs: BTreeMap<Digest, &'a PackedBlob>,
    /// The links of blob chains, by digest and job.
    links: BTreeMap<(Digest, &'a [u8]), PackedLink<'a>>,
    memos: (Vec<&'a [u8]>, Vec<i64>, Vec<String>),
}

impl<'a> AppendColumns<'a> {
    fn push(&mut self, frame: &'a PreparedFrame, hash: &'a Digest) {
        let FrameHeader {
            job_id,
            seq,
            epoch,
            at,
        } = &frame.header;
        let id = job_id_param(job_id);
        let numbers = [*seq, *epoch, at.0, frame.job_size_bytes() as u64];
        self.ids.push(id);
        for (column, number) in self.numbers.iter_mut().zip(numbers) {
            column.push(bigint(number));
        }
        self.hashes.push(hash.as_bytes());
        self.bodies.push(&frame.body);
        let mut blobs: BTreeMap<_, _> = frame
            .blobs
            .iter()
            .map(|blob| (blob.blob.digest(), blob))
            .collect();
        for last in frame.events.iter().flat_map(JobEvent::chains) {
            let mut next = Some(*last);
            while let Some(link) = next.and_then(|digest| blobs.remove(&digest)) {
                next = predecessor(&link.blob);
                self.links.insert((link.blob.digest(), id), (link, next));
            }
        }
        for (digest, blob) in blobs {
            self.blobs.insert(digest, blob);
            self.references.entry((id, digest)).or_default();
        }
        for event in &*frame.events {
            for digest in event.blob_digests() {
                self.references.entry((id, digest)).or_default();
            }
            for memo in event.memo_keys() {
                self.memos.extend([(id, bigint(*seq), memo.to_string())]);
            }
        }
        self.references
            .extend(frame.needed.iter().map(|digest| ((id, *digest), true)));
    }
}

/// Appends each job's frames, and returns the jobs whose frames are not in the journal afterwards.
pub(super) async fn append(
    db: &Database,
    author: i64,
    runs: &BTreeMap<JobId, FrameRun>,
) -> Result<Vec<JobId>, StoreError> {
    let mut absent = Vec::new();
    let mut rejected = send(db, author, runs).await?;
    rejected.sort_unstable();
    rejected.dedup();
    for job_id in rejected {
        let after = runs[&job_id].after;
        if !is_stored(db, job_id, after).await? {
            absent.push(job_id);
        }
    }
    Ok(absent)
}

/// Returns whether a journal contains the frame that `head` points to, and therefore all frames before it.
pub(super) async fn is_stored(db: &Database, job_id: JobId, head: JournalHead) -> Result<bool, StoreError> {
    let sql = "SELECT 1 FROM anthill.frames WHERE job_id = $1 AND seq = $2 AND hash = $3";
    let rows = db
        .query(
            sql,
            &[
                &job_id_param(&job_id),
                &bigint(head.last_seq),
                &head.head.as_bytes().as_slice(),
            ],
        )
        .await?;
    Ok(!rows.is_empty())
}

async fn send(
    db: &Database,
    author: i64,
    runs: &BTreeMap<JobId, FrameRun>,
) -> Result<Vec<JobId>, StoreError> {
    let ids: Vec<_> = runs.keys().map(job_id_param).collect();
    let mut fences = Vec::new();
    let mut afters = Vec::new();
    let mut prevs = Vec::new();
    let mut columns = AppendColumns::default();
    for FrameRun { before, frames, .. } in runs.values() {
        fences.push(bigint(before.epoch));
        afters.push(bigint(before.last_seq));
        prevs.push((before.last_seq > 0).then_some(before.head.as_bytes().as_slice()));
        for (frame, hash) in frames {
            columns.push(frame, hash);
        }
    }
    let references = columns.references.iter();
    let references: (Vec<_>, Vec<_>, Vec<_>) = references
        .map(|((id, digest), is_needed)| (*id, digest.as_bytes().as_slice(), *is_needed))
        .collect();
    let blobs = columns.blobs.iter();
    let blobs: (Vec<_>, Vec<_>, Vec<_>) = blobs
        .map(|(digest, packed)| {
            (
                digest.as_bytes().as_slice(),
                bigint(packed.blob.bytes().len()),
                packed.body(),
            )
        })
        .collect();
    let links = columns.links.iter();
    let links: (Vec<_>, Vec<_>, Vec<_>, Vec<_>, Vec<_>) = links
        .map(|((digest, id), (packed, after))| {
            let after = after.as_ref().map(|after| after.as_bytes().as_slice());
            (
                *id,
                digest.as_bytes().as_slice(),
                after,
                bigint(packed.blob.bytes().len()),
                packed.body(),
            )
        })
        .collect();
    let [seqs, epochs, ats, sizes] = &columns.numbers;
    let memos = &columns.memos;
    let sql = "SELECT anthill.store_links(
                   anthill.append($1, $2, $3, $4, $5, $6, $7, $8, $9, $10, $11, $12, $13, $14, $15, $16, $17, $18, $19, $20, $21),
                   $22, $23, $24, $25, $26)";
    #[rustfmt::skip]
    let rows = db.query(sql, &[
        &author, &ids, &fences, &afters, &prevs,
        &columns.ids, seqs, epochs, ats, sizes, &columns.hashes, &columns.bodies,
        &references.0, &references.1, &references.2,
        &blobs.0, &blobs.1, &blobs.2,
        &memos.0, &memos.1, &memos.2,
        &links.0, &links.1, &links.2, &links.3, &links.4,
    ]).await?;
    job_ids(single_row(&rows), 0)
}
