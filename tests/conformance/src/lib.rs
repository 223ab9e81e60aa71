//! The tests that every storage engine must pass.
//!
//! An engine provides a way to create an empty store and to reopen it. Each case uses its own IDs, so all can run in one database.
//!
//! It may depend on `contracts` and `store`, and only tests may depend on it.

use std::sync::Arc;

use anthill_contracts::digest::Blob;
use anthill_contracts::id::JobId;
use anthill_contracts::job::event::JobEvent;
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::store::{Append, Store, StoreError};

pub mod calls;
pub mod cases;
pub mod control;
pub mod files;
pub mod knowledge;
pub mod ownership;
pub mod reading;
pub mod removal;
pub mod samples;

/// Closes a store, given its last handle, and opens its data again.
pub type Reopen = Box<dyn Fn(Arc<dyn Store>) -> Arc<dyn Store> + Send>;

/// A store under test.
pub struct Subject {
    pub store: Arc<dyn Store>,
    pub reopen: Reopen,
}

impl Subject {
    /// Closes and reopens the store.
    #[must_use]
    pub fn reopen(self) -> Self {
        let store = (self.reopen)(self.store);
        Self {
            store,
            reopen: self.reopen,
        }
    }
}

/// Runs every case of a whole engine, each on an empty store.
pub async fn run(make: impl Fn() -> Subject) {
    journal(&make).await;
    blobs(&make).await;
    read_models(&make).await;
}

/// Runs the cases of [`anthill_contracts::ports::store::JournalStore`].
pub async fn journal(make: &impl Fn() -> Subject) {
    cases::epochs_rise_for_ever(make()).await;
    cases::only_the_owner_appends(make()).await;
    cases::frames_follow_each_other(make()).await;
    cases::what_cannot_be_stored_is_refused(make()).await;
    cases::frames_come_back_in_order(make()).await;
    cases::frames_are_chained(make()).await;
    cases::the_newest_snapshot_is_kept(make()).await;
    cases::appends_of_many_jobs_last(make()).await;
    cases::a_refusal_harms_no_other_append(make()).await;
    cases::frames_are_handed_in_ahead(make()).await;
    cases::nothing_is_taken_in_after_the_end(make()).await;
    reading::an_audit_counts_what_it_walked(make()).await;
}

/// Runs the cases of [`anthill_contracts::ports::store::BlobStore`].
pub async fn blobs(make: &impl Fn() -> Subject) {
    cases::bodies_come_back_by_content(make()).await;
    reading::an_audit_names_a_missing_body(make()).await;
    removal::a_removed_job_takes_along_what_is_its_own(make()).await;
}

/// Runs the cases of [`anthill_contracts::ports::store::ReadModels`].
pub async fn read_models(make: &impl Fn() -> Subject) {
    reading::unknown_things_are_empty(make()).await;
    reading::a_job_is_read_as_it_was_written(make()).await;
    reading::a_paused_job_runs_again(make()).await;
    reading::jobs_are_listed_newest_first(make()).await;
    reading::memos_are_found_by_their_tenant(make()).await;
    reading::reads_see_what_was_acknowledged(make()).await;
    reading::spending_is_summed_by_tenant_and_hour(make()).await;
    calls::a_call_is_read_as_it_changes(make()).await;
    calls::calls_are_filtered_and_paged(make()).await;
    calls::the_ledger_changes_after_the_end_of_its_job(make()).await;
    removal::each_job_has_its_size_until_it_is_removed(make()).await;
}

/// A job's single writer, standing in for its lead.
pub struct Lead {
    store: Arc<dyn Store>,
    pub job_id: JobId,
    /// The epoch of this writer's lease.
    pub epoch: u64,
    /// The sequence number of the last frame.
    pub seq: u64,
}

impl Lead {
    /// Takes the lease of a job.
    pub async fn take(store: &Arc<dyn Store>, job_id: JobId) -> Self {
        let lease = store
            .take_lease(job_id, samples::node_id())
            .await
            .expect("a lease is granted");
        Self {
            store: Arc::clone(store),
            job_id,
            epoch: lease.epoch,
            seq: lease.last_seq,
        }
    }

    /// Appends one frame.
    pub async fn append(&mut self, events: Vec<JobEvent>, blobs: Vec<Blob>) {
        self.try_append(self.epoch, self.seq + 1, events, blobs)
            .await
            .expect("the owner may append");
        self.seq += 1;
    }

    /// Tries to append a frame with the given epoch and sequence number.
    pub async fn try_append(
        &self,
        epoch: u64,
        seq: u64,
        events: Vec<JobEvent>,
        blobs: Vec<Blob>,
    ) -> Result<(), StoreError> {
        self.store.append(self.frame(epoch, seq, events, blobs)).await
    }

    /// Builds a frame with the given epoch and sequence number.
    pub fn frame(&self, epoch: u64, seq: u64, events: Vec<JobEvent>, blobs: Vec<Blob>) -> Append {
        Append {
            job_id: self.job_id,
            epoch,
            seq,
            at: Timestamp(1_000 + seq % 1_000_000),
            events: events.into(),
            blobs,
        }
    }
}

/// Returns one event that depends on no other.
fn tick(number: u32) -> Vec<JobEvent> {
    vec![JobEvent::PlanRefused {
        proposal: number,
        reasons: vec![format!("reason {number}")],
    }]
}
