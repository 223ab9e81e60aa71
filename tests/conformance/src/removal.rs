//! Conformance cases for removal: a job's own data is deleted, but nothing that another job refers to.

use std::collections::BTreeMap;
use std::sync::Arc;

use anthill_contracts::digest::{Blob, Digest};
use anthill_contracts::id::{JobId, TaskId};
use anthill_contracts::job::event::JobEvent;
use anthill_contracts::ports::store::{JobFilter, ReclaimedStorage, StoreError};

use super::{Lead, Subject, samples};

/// A removed job is invisible to all reads, also after a restart. Its blobs are deleted unless another job refers to
/// them, and their number matches the prior estimate.
pub async fn a_removed_job_takes_along_what_is_its_own(subject: Subject) {
    let gone = JobId::new(60, 1);
    let stays = JobId::new(60, 2);
    let [own, shared] = ["own", "shared"].map(samples::body);
    let last = finish(&subject, gone, &[&own, &shared]).await;
    finish(&subject, stays, &[&shared]).await;
    let store = &subject.store;
    let expected = store.would_free(vec![gone]).await.expect("all journals are read");
    assert_eq!(expected.bodies, 1);
    let seq = last - 1;
    let changed = StoreError::OutOfOrder {
        job_id: gone,
        seq,
        last,
    };
    assert_eq!(store.remove(gone, seq).await, Err(changed), "it has gone on");
    assert_eq!(store.remove(gone, last).await, Ok(()));
    let unknown = StoreError::NoJob { job_id: gone };
    assert_eq!(store.remove(gone, last).await, Err(unknown));
    check_gone(&subject, gone, stays).await;
    let subject = subject.reopen();
    check_gone(&subject, gone, stays).await;
    let store = &subject.store;
    assert_eq!(store.sweep().await, Ok(expected));
    let digest = own.digest();
    assert_eq!(store.blob(digest).await, Err(StoreError::NoBlob { digest }));
    assert_eq!(store.blob(shared.digest()).await, Ok(shared));
    assert_eq!(store.verify(None).await.expect("an audit").flaws, []);
    assert_eq!(
        store.sweep().await,
        Ok(ReclaimedStorage::default()),
        "nothing is left"
    );
}

/// The storage size of each of a tenant's jobs is reported, also after a restart. A shared blob counts toward every job
/// that wrote it.
pub async fn each_job_has_its_size_until_it_is_removed(subject: Subject) {
    let [large, other, small] = [1, 2, 3].map(|number| JobId::new(61, number));
    let parts = (0..1_000_u32).flat_map(|part| *Digest::of(&part.to_le_bytes()).as_bytes());
    // It cannot be compressed.
    let body = Blob::new(parts.collect::<Vec<u8>>());
    let last = finish(&subject, large, &[&body]).await;
    finish(&subject, other, &[&body]).await;
    finish(&subject, small, &[]).await;
    let sizes = async |of: &Subject| {
        // A list waits until all that was written can be found.
        of.store.jobs(JobFilter::default()).await.expect("a read");
        let tenant = samples::spec("default").tenant;
        let sizes = of.store.sizes(tenant.clone()).await.expect("a read");
        let total = (sizes.values().sum(), sizes.len() as u64);
        assert_eq!(of.store.total_size(tenant).await, Ok(total));
        sizes
    };
    let before = sizes(&subject).await;
    for (job_id, expected) in [
        (large, 32_000..50_000),
        (other, 32_000..50_000),
        (small, 100..20_000),
    ] {
        let size = before[&job_id];
        assert!(expected.contains(&size), "{job_id}: {size}, not {expected:?}");
    }
    let subject = subject.reopen();
    assert_eq!(sizes(&subject).await, before);
    assert_eq!(subject.store.remove(large, last).await, Ok(()));
    let left: Vec<JobId> = sizes(&subject).await.into_keys().collect();
    assert_eq!(left, [other, small]);
    let stranger = samples::spec("stranger").tenant;
    assert_eq!(subject.store.total_size(stranger.clone()).await, Ok((0, 0)));
    assert_eq!(subject.store.sizes(stranger).await, Ok(BTreeMap::new()));
}

async fn check_gone(subject: &Subject, gone: JobId, stays: JobId) {
    let store = &subject.store;
    assert_eq!(store.job(gone).await, Ok(None));
    assert_eq!(store.frames(gone, 1, 10).await, Ok(Vec::new()));
    assert_eq!(store.tasks(gone).await, Ok(Vec::new()));
    let listed = store.jobs(JobFilter::default()).await.expect("a read");
    let listed: Vec<JobId> = listed.iter().map(|row| row.job_id).collect();
    assert_eq!(listed, [stays]);
    let tenant = samples::spec("default").tenant;
    assert_eq!(
        store.memo(samples::asker(), tenant, memo_of(gone)).await,
        Ok(None)
    );
    assert_eq!(store.verify(None).await.expect("an audit").flaws, []);
}

/// Returns the memo key of a job's work.
fn memo_of(job_id: JobId) -> Digest {
    Digest::of(job_id.as_bytes())
}

/// Writes a finished job with these blobs as outputs, and returns its last sequence number.
async fn finish(subject: &Subject, job_id: JobId, bodies: &[&Blob]) -> u64 {
    let mut lead = Lead::take(&subject.store, job_id).await;
    let submitted = JobEvent::JobSubmitted {
        spec: Arc::new(samples::spec("default")),
    };
    lead.append(vec![submitted], Vec::new()).await;
    for (index, body) in (0..).zip(bodies) {
        let succeeded = JobEvent::TaskSucceeded {
            task_id: TaskId::derive(job_id, "read", Some(index)),
            output: Some(body.digest()),
            reused: None,
            memo: Some(memo_of(job_id)),
        };
        lead.append(vec![succeeded], vec![Blob::clone(body)]).await;
    }
    let ended = JobEvent::JobSucceeded {
        output: None,
        wall_ms: 1,
    };
    lead.append(vec![ended], Vec::new()).await;
    lead.seq
}
