//! Provenance links, which tell an erasure where data came from if the data itself does not say. A recall (an external
//! agent's request for lessons) is linked to its end user or model call, and a reflection job to its recall.
//!
//! A recall is identified by the job ID in its receipt. The lessons learned from the recall store the same ID.

use std::collections::BTreeSet;

use anthill_contracts::digest::Blob;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::{JobId, ReceiptId, TenantId};
use anthill_contracts::knowledge::external::ReceiptToken;
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::control::{ControlRow, ControlSpace, ControlStore};
use anthill_contracts::ports::erasure::ErasureSubject;
use anthill_contracts::ports::model::ModelReply;
use anthill_contracts::ports::store::StoreError;

use super::{Collector, retention_cutoff};
use crate::services::rows;

/// The control space that stores provenance links. It is shared with older nodes, which expect a list of strings in each
/// row, and ignore rows that are not named after a job.
const SPACE: ControlSpace = ControlSpace::Teachers;
const PREFIX: &str = "link/";
const LINKS_PER_PAGE: usize = 1000;

/// A record that `target`, which is a job or an external agent's recall, must be erased whenever `source` is.
pub(crate) struct ProvenanceLink {
    pub(super) tenant: TenantId,
    /// The pseudonym of an [`ErasureSubject`].
    pub(super) source: String,
    pub(super) target: JobId,
    at: Timestamp,
}

impl ProvenanceLink {
    pub(crate) fn new(tenant: TenantId, source: &ErasureSubject, target: JobId, at: Timestamp) -> Self {
        // Rounded up to the hour, so that the calls of a conversation share a row.
        let at = Timestamp(at.0.next_multiple_of(3_600_000));
        Self {
            tenant,
            source: source.pseudonym(),
            target,
            at,
        }
    }

    pub(crate) async fn save(&self, control: &dyn ControlStore) -> Result<(), StoreError> {
        rows::save(control, SPACE, &self.row_name(), 0, &[""; 0])
            .await
            .map(drop)
    }

    pub(super) async fn remove(&self, control: &dyn ControlStore) -> Result<(), StoreError> {
        control.remove(SPACE, self.row_name(), 1).await.map(drop)
    }

    pub(super) async fn all(control: &dyn ControlStore) -> Result<Vec<Self>, StoreError> {
        Ok(rows::with_prefix(control, SPACE, PREFIX)
            .await?
            .iter()
            .filter_map(Self::from_row)
            .collect())
    }

    pub(super) fn source_job(&self) -> Option<JobId> {
        self.source.parse().ok()
    }

    /// Whether this link's target is the source of another link.
    async fn has_successor(&self, control: &dyn ControlStore) -> Result<bool, StoreError> {
        let prefix = format!("{PREFIX}{}/{}/", self.tenant, self.target);
        let next = control.list(SPACE, prefix.clone(), 1).await?;
        Ok(next.iter().any(|row| row.name.starts_with(&prefix)))
    }

    fn row_name(&self) -> String {
        format!(
            "{PREFIX}{}/{}/{}/{}",
            self.tenant, self.source, self.target, self.at.0
        )
    }

    fn from_row(row: &ControlRow) -> Option<Self> {
        let mut parts = row.name.split('/').skip(1);
        Some(Self {
            tenant: parts.next()?.parse().ok()?,
            source: parts.next()?.to_owned(),
            target: parts.next()?.parse().ok()?,
            at: Timestamp(parts.next()?.parse().ok()?),
        })
    }
}

/// Extracts the receipt from the ID of a recorded model endpoint response.
pub(crate) fn receipt_from_reply(reply: &Blob) -> Option<ReceiptId> {
    let reply: ModelReply = serde_json::from_slice(reply.bytes()).ok()?;
    let body: serde_json::Value = serde_json::from_str(&reply.raw?.body).ok()?;
    Some(body["id"].as_str()?.parse::<ReceiptToken>().ok()?.id)
}

impl Collector {
    /// Removes the provenance links whose target no longer has a receipt, a job, a lesson or a further link.
    pub(super) async fn collect_links(&self, teachers: &BTreeSet<JobId>) -> Result<(), UserError> {
        let control = &*self.arguments.control;
        let expired_before = retention_cutoff(self.arguments.clock.now(), self.arguments.keep_receipts);
        let mut after = PREFIX.to_owned();
        loop {
            let mut page = control.list(SPACE, after, LINKS_PER_PAGE).await?;
            page.retain(|row| row.name.starts_with(PREFIX));
            for link in page.iter().filter_map(ProvenanceLink::from_row) {
                if link.at < expired_before
                    && !teachers.contains(&link.target)
                    && !link.has_successor(control).await?
                    && self.arguments.store.job(link.target).await?.is_none()
                {
                    link.remove(control).await?;
                }
            }
            let Some(last) = page.pop() else { return Ok(()) };
            after = last.name;
        }
    }

    /// Returns the recalls whose receipts appear in the recorded responses of these model endpoint calls. This is needed for
    /// data from earlier releases, which stored no `ProvenanceLink`.
    pub(super) async fn recorded_recalls(&self, calls: Vec<JobId>) -> Result<Vec<JobId>, StoreError> {
        let store = &self.arguments.store;
        let mut recalls = Vec::new();
        for job_id in calls {
            let reading = async {
                let Some(step) = store.steps(job_id).await?.pop() else {
                    return Ok(None);
                };
                store
                    .blob(step.answer)
                    .await
                    .map(|reply| receipt_from_reply(&reply))
            };
            match reading.await {
                Err(StoreError::Corrupt { .. }) => {}
                receipt => recalls.extend(receipt?.map(JobId::external)),
            }
        }
        Ok(recalls)
    }
}
