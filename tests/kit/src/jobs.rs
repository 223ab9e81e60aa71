//! Job fixtures that simulate what an earlier process left in a store.

use anthill_contracts::digest::Blob;
use anthill_contracts::id::{JobId, NodeId, TenantId};
use anthill_contracts::job::budget::Amount;
use anthill_contracts::job::event::JobEvent;
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::model::Billing;
use anthill_contracts::ports::store::{Append, JobRow, JobStatus, JournalStore};

/// Appends frames to a job's journal as its next writer. Each frame is a list of events and the blobs that they
/// reference.
pub async fn append_frames(
    store: &dyn JournalStore,
    job_id: JobId,
    frames: impl IntoIterator<Item = (Vec<JobEvent>, Vec<Blob>)>,
) {
    let lease = store.take_lease(job_id, NodeId::new(1, 1)).await;
    let lease = lease.expect("the job has no other writer");
    for ((events, blobs), seq) in frames.into_iter().zip(lease.last_seq + 1..) {
        let append = Append {
            job_id,
            epoch: lease.epoch,
            seq,
            at: Timestamp(1),
            events: events.into(),
            blobs,
        };
        store.append(append).await.expect("its writer may append");
    }
}

/// Returns the row of a succeeded job that did no work.
pub fn job_row() -> JobRow {
    JobRow {
        job_id: JobId::new(1, 1),
        name: "ants".to_owned(),
        tenant: TenantId::default(),
        goal: "How do ants find food?".to_owned(),
        status: JobStatus::Succeeded,
        reason: None,
        detail: None,
        submitted_at: Timestamp(1),
        updated_at: Timestamp(1),
        seq: 1,
        epoch: 1,
        tasks: 0,
        tasks_succeeded: 0,
        tasks_reused: 0,
        spent: Amount::ZERO,
        saved: Amount::ZERO,
        output: None,
        score: None,
        submitter: None,
        until: None,
        bundle: None,
        obstacle: None,
        provider: None,
        billing: Billing::default(),
        warnings: Vec::new(),
        draft: false,
        effects: anthill_contracts::job::call::CallCounts::default(),
        provenance: None,
        trouble: None,
        user: None,
        labels: std::collections::BTreeMap::new(),
        conversation: None,
        spending: None,
    }
}
