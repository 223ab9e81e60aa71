//! Export of journals in their stored form, for migration to another engine.

use std::ops::ControlFlow;
use std::sync::Arc;

use anthill_contracts::digest::Blob;
use anthill_contracts::id::{JobId, TenantId};
use anthill_contracts::job::event::JobEvent;
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::store::{ModelCosts, StoreError};

use super::SqliteStore;
use super::failure::read_failure;
use super::readers::StoreReader;
use super::sweep::BlobRefScanner;
use super::{frames, leases, removed_costs};
use crate::journal::{JournalHead, RawFrame};

/// A page ends once its frames and blobs reach this size.
const PAGE_BYTES: usize = 4 * 1024 * 1024;

/// One page of an exported journal.
#[derive(Debug)]
pub struct ExportedPage {
    /// The head of the whole journal.
    pub head: JournalHead,
    /// Consecutive frames, verified against the hash chain. Empty past the end of the journal.
    pub frames: Vec<ExportedFrame>,
}

/// A frame with the blobs that it needs.
#[derive(Debug)]
pub struct ExportedFrame {
    pub raw: RawFrame,
    pub events: Vec<JobEvent>,
    /// The blobs that the frame references, including the files of a bundle.
    pub blobs: Vec<Blob>,
}

impl SqliteStore {
    /// Returns the page of a journal that starts at frame `from_seq`.
    pub async fn export(&self, job_id: JobId, from_seq: u64) -> Result<ExportedPage, StoreError> {
        self.readers
            .run(move |reader| read_page(reader, job_id, from_seq.max(1)))
            .await
    }

    /// Returns the spending of removed jobs by hour and tenant.
    pub async fn removed_costs(&self) -> Result<Vec<(Timestamp, TenantId, ModelCosts)>, StoreError> {
        self.readers
            .run(|reader| removed_costs::all(&reader.journal).map_err(read_failure))
            .await
    }
}

fn read_page(reader: &StoreReader, job_id: JobId, from_seq: u64) -> Result<ExportedPage, StoreError> {
    let tx = reader.begin()?;
    let lease = leases::load(&tx, job_id)?.ok_or(StoreError::NoJob { job_id })?;
    let mut reading = BlobRefScanner::new(Arc::clone(&reader.folder));
    let mut frames = Vec::new();
    let mut bytes = 0;
    let walked = frames::walk_raw(&tx, &lease, from_seq, |frame, raw| {
        let mut blobs = Vec::new();
        reading.clear_visited();
        for digest in reading.referenced_blobs(&frame.events, &tx)? {
            match reader.blob(digest) {
                Ok(blob) => blobs.push(blob),
                // Skip a missing blob. The copy then lacks it as the original does, and an audit reports it
                // in both.
                Err(StoreError::NoBlob { .. }) => {}
                Err(error) => return Err(error),
            }
        }
        bytes += raw.body.len() + blobs.iter().map(|blob| blob.bytes().len()).sum::<usize>();
        frames.push(ExportedFrame {
            raw,
            events: frame.events,
            blobs,
        });
        Ok(if bytes < PAGE_BYTES {
            ControlFlow::Continue(())
        } else {
            ControlFlow::Break(())
        })
    });
    walked.map_err(|error| error.into_store_error(job_id))?;
    Ok(ExportedPage {
        head: lease.head,
        frames,
    })
}
