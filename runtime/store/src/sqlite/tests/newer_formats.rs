//! Data written by a newer version is rejected as too new and left unchanged.

use std::fs;

use anthill_conformance::{Lead, samples};
use anthill_contracts::codes;
use anthill_contracts::digest::Digest;
use anthill_contracts::job::event::EVENT_FORMAT;
use anthill_contracts::ports::store::{BlobStore as _, JobFilter, JournalStore as _, ReadModels as _};
use rusqlite::params;

use super::*;
use crate::journal::{FrameHeader, frame_hash};
use crate::sqlite::directory::{CONTROL_FILE, JOURNAL_FILE, KNOWLEDGE_FILE, VIEWS_FILE};
use crate::sqlite::{ControlDb, KnowledgeDb, check_formats, leases};

/// `[{"later": []}]`
const UNKNOWN_EVENT: &[u8] = b"\x91\x81\xa5later\x90";

/// `[{"job_cancelled": [1, 2]}]`
const EXTRA_FIELD: &[u8] = b"\x91\x81\xadjob_cancelled\x92\x01\x02";

#[track_caller]
fn assert_too_new<T>(result: Result<T, StoreError>) {
    let error = result.err();
    assert!(matches!(error, Some(StoreError::TooNew { .. })), "{error:?}");
}

/// Returns a closed store with two jobs of one frame each, which name the same bodies.
async fn written() -> tempfile::TempDir {
    let folder = tempfile::tempdir().expect("a folder");
    let store: Arc<dyn Store> = Arc::new(open(folder.path()));
    for number in [1, 2] {
        let mut lead = Lead::take(&store, job(number)).await;
        let task_id = TaskId::derive(lead.job_id, "read", None);
        let step = samples::model_step(task_id, 0);
        let bodies = vec![samples::body("request"), samples::body("answer")];
        lead.append(vec![JobEvent::StepRecorded { task_id, step }], bodies)
            .await;
    }
    folder
}

/// Replaces the frame of the first job by one with this body and a valid hash.
fn replace_frame(dir: &Path, body: &[u8]) {
    let conn = tamper(dir, JOURNAL_FILE);
    let mut lease = leases::load(&conn, job(1))
        .expect("it is read")
        .expect("it exists");
    let header = FrameHeader {
        job_id: job(1),
        seq: 1,
        epoch: lease.head.epoch,
        at: Timestamp(1),
    };
    lease.head.head = frame_hash(crate::journal::GENESIS, &header, body);
    let sql = "UPDATE frames SET at = 1, body = ?1, hash = ?2 WHERE id = ?3";
    let changed = conn.execute(sql, params![body, lease.head.head.as_bytes(), lease.frame_key(1)]);
    assert_eq!(changed, Ok(1));
    assert_eq!(leases::update(&conn, &lease, (lease.head.epoch, 1), 0), Ok(true));
}

#[tokio::test]
async fn an_intact_frame_that_does_not_decode_is_newer() {
    for (format, events) in [
        (EVENT_FORMAT, UNKNOWN_EVENT),
        (EVENT_FORMAT, EXTRA_FIELD),
        (EVENT_FORMAT + 1, b"anything".as_slice()),
    ] {
        let folder = written().await;
        replace_frame(folder.path(), &[&[format], events].concat());
        let store = open(folder.path());
        assert_too_new(store.frames(job(1), 1, 9).await);
        assert_too_new(store.job(job(1)).await);
        assert_too_new(store.jobs(JobFilter::default()).await);
        assert_too_new(store.spent(Timestamp(0)).await);
        assert_too_new(store.verify(None).await);
        assert_too_new(store.remove(job(1), 1).await);
        // The newer frame may name the bodies of the removed job.
        assert_eq!(store.remove(job(2), 1).await, Ok(()));
        assert_too_new(store.sweep().await);
        let body = samples::body("answer");
        assert_eq!(store.blob(body.digest()).await, Ok(body));
    }
}

#[tokio::test]
async fn a_frame_that_only_looks_newer_is_damaged() {
    for format in [EVENT_FORMAT, EVENT_FORMAT + 1] {
        let folder = written().await;
        let body = [&[format], UNKNOWN_EVENT].concat();
        let sql = "UPDATE frames SET body = ?1 WHERE id >> 32 = 1";
        assert_eq!(tamper(folder.path(), JOURNAL_FILE).execute(sql, [body]), Ok(1));
        let store = open(folder.path());
        assert_eq!(store.verify(None).await.map(|report| report.flaws.len()), Ok(1));
        assert_eq!(store.remove(job(2), 1).await, Ok(()));
        let swept = store.sweep().await;
        assert!(matches!(swept, Err(StoreError::Corrupt { .. })), "{swept:?}");
    }
}

#[tokio::test]
async fn newer_database_is_rejected_and_unchanged() {
    for file in [JOURNAL_FILE, VIEWS_FILE, CONTROL_FILE, KNOWLEDGE_FILE] {
        let folder = written().await;
        let dir = folder.path();
        drop(ControlDb::open(dir).expect("it opens"));
        drop(KnowledgeDb::open(dir, StoreOptions::default()).expect("it opens"));
        assert_eq!(check_formats(dir), Ok(()));
        let newer = tamper(dir, file).pragma_update(None, "user_version", 99);
        newer.expect("it is written");
        let digest = || Digest::of(&fs::read(dir.join(file)).expect("it is read"));
        let before = digest();
        assert_too_new(check_formats(dir));
        match file {
            CONTROL_FILE => assert_too_new(ControlDb::open(dir)),
            KNOWLEDGE_FILE => {
                let writing = KnowledgeDb::open(dir, StoreOptions::default()).err();
                for refused in [writing, KnowledgeDb::open_read_only(dir).err()] {
                    assert_eq!(refused.map(|error| error.code()), Some(&codes::DATA_TOO_NEW));
                }
            }
            _ => {
                assert_too_new(open_with(dir, StoreOptions::default()));
                assert_too_new(SqliteStore::open_read_only(dir));
            }
        }
        assert_eq!(digest(), before, "{file} has changed");
    }
}
