//! The knowledge database: atomic batches, durability of acknowledged writes, corruption reports, and reads concurrent
//! with a writer.

use anthill_conformance as conformance;
use anthill_contracts::id::{JobId, TaskId};
use tempfile::TempDir;

use super::*;
use crate::testing::{acknowledge, start_writer, told_dir};

fn open(dir: &Path) -> KnowledgeDb {
    KnowledgeDb::open(dir, StoreOptions::default()).expect("it opens")
}

fn folder() -> TempDir {
    tempfile::tempdir().expect("a folder")
}

fn fact(key: u64, value: &[u8]) -> FactRow {
    FactRow {
        key: key.to_be_bytes().to_vec(),
        value: Some(value.to_vec()),
    }
}

fn receipt(number: u32) -> ReceiptRow {
    let task = TaskId::derive(JobId::from_bytes([1; 16]), "read", Some(number));
    ReceiptRow {
        receipt_id: ReceiptId::derive(task, "worker"),
        at: Timestamp(1000 + u64::from(number)),
        receipt: vec![7; 40],
        conclusion: None,
    }
}

#[tokio::test]
async fn knowledge_db_conforms() {
    let folders = folder();
    let count = std::cell::Cell::new(0);
    conformance::knowledge::run(|| {
        count.set(count.get() + 1);
        let dir = folders.path().join(count.get().to_string());
        conformance::knowledge::Subject {
            store: Arc::new(open(&dir)),
            reopen: Box::new(move |store| {
                drop(store);
                Arc::new(open(&dir))
            }),
        }
    })
    .await;
}

#[tokio::test]
async fn second_owner_is_rejected_but_readers_are_allowed() {
    let folder = folder();
    assert!(
        KnowledgeDb::open_read_only(folder.path())
            .expect("it looks")
            .is_none()
    );
    let db = open(folder.path());
    let Err(KnowledgeError::NotKept { detail }) = KnowledgeDb::open(folder.path(), StoreOptions::default())
    else {
        panic!("two processes must not write")
    };
    assert!(
        detail.contains(&format!("process {}", std::process::id())),
        "{detail}"
    );
    let reader = KnowledgeDb::open_read_only(folder.path())
        .expect("it looks")
        .expect("it is there");
    let batch = KnowledgeBatch {
        facts: vec![fact(1, b"one")],
        ..KnowledgeBatch::default()
    };
    db.commit(batch.clone()).await.expect("it is durable");
    assert_eq!(reader.load_facts().await.expect("facts"), [fact(1, b"one")]);
    assert!(matches!(
        reader.commit(batch).await,
        Err(KnowledgeError::NotKept { .. })
    ));
}

#[tokio::test]
async fn corrupt_row_does_not_hide_the_others() {
    let folder = folder();
    let db = open(folder.path());
    let batch = KnowledgeBatch {
        facts: vec![fact(1, b"one"), fact(2, b"two")],
        issued: vec![receipt(1), receipt(2)],
        ..KnowledgeBatch::default()
    };
    db.commit(batch).await.expect("it is durable");
    drop(db);
    let conn = Connection::open(folder.path().join(KNOWLEDGE_FILE)).expect("the file");
    conn.execute("UPDATE facts SET value = x'00' WHERE value = x'6f6e65'", [])
        .expect("a change");
    conn.execute("UPDATE receipts SET receipt = x'00' WHERE at = 1001", [])
        .expect("a change");
    drop(conn);
    let db = open(folder.path());
    let facts = db.load_facts().await.expect("facts");
    assert_eq!(facts[0].value, None);
    assert_eq!(facts[1], fact(2, b"two"));
    let emptied = ReceiptRow {
        receipt: Vec::new(),
        ..receipt(1)
    };
    let listed = db.receipts_since(Timestamp(0), 9).await;
    assert_eq!(listed, Ok(vec![emptied, receipt(2)]));
    let damaged = db.receipt(receipt(1).receipt_id).await;
    assert!(
        matches!(damaged, Err(KnowledgeError::Damaged { .. })),
        "{damaged:?}"
    );
    assert_eq!(
        db.receipt(receipt(2).receipt_id).await.expect("a read"),
        Some(receipt(2))
    );
}

#[tokio::test]
async fn non_database_file_is_reported_as_damaged() {
    let folder = folder();
    std::fs::write(folder.path().join(KNOWLEDGE_FILE), vec![b'x'; 8192]).expect("a file");
    let opened = KnowledgeDb::open(folder.path(), StoreOptions::default()).map(drop);
    assert!(
        matches!(opened, Err(KnowledgeError::Damaged { .. })),
        "{opened:?}"
    );
    let opened = KnowledgeDb::open_read_only(folder.path()).map(drop);
    assert!(
        matches!(opened, Err(KnowledgeError::Damaged { .. })),
        "{opened:?}"
    );
}

#[tokio::test]
async fn a_full_disk_stops_the_writer_and_leaves_whole_batches() {
    let folder = folder();
    let small = StoreOptions {
        database_bytes_max: Some(256 * 1024),
        ..StoreOptions::default()
    };
    let db = KnowledgeDb::open(folder.path(), small).expect("it opens");
    let mut acked = 0;
    let failure = loop {
        // Two rows each, so that half a batch would show.
        let rows = vec![fact(2 * acked, &[1; 3000]), fact(2 * acked + 1, &[2; 3000])];
        let batch = KnowledgeBatch {
            facts: rows,
            ..KnowledgeBatch::default()
        };
        match db.commit(batch).await {
            Ok(()) => acked += 1,
            Err(error) => break error,
        }
        assert!(acked < 1000, "the bound was never reached");
    };
    assert!(matches!(failure, KnowledgeError::NotKept { .. }), "{failure:?}");
    let after = db.commit(KnowledgeBatch::default()).await;
    assert!(matches!(after, Err(KnowledgeError::NotKept { .. })), "{after:?}");
    assert!(db.close().is_err());
    drop(db);
    let rows = open(folder.path()).load_facts().await.expect("facts").len() as u64;
    assert_eq!(rows, 2 * acked);
}

#[cfg(unix)]
#[test]
fn file_is_accessible_only_to_its_owner() {
    use std::os::unix::fs::PermissionsExt as _;
    let folder = folder();
    let dir = folder.path().join("data");
    drop(open(&dir));
    let mode = |path: &Path| std::fs::metadata(path).expect("it is there").permissions().mode() & 0o777;
    assert_eq!(mode(&dir), 0o700);
    assert_eq!(mode(&dir.join(KNOWLEDGE_FILE)), 0o600);
}

const KILLS: usize = 6;

/// The other process: says `ack N` after each batch that was acknowledged. A batch holds a fact, which counts, and a
/// receipt with its end.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "started by `batches_are_atomic_and_durable_across_a_kill`"]
async fn writer_that_is_killed() {
    let db = open(&told_dir());
    let begun = db.load_facts().await.expect("facts").len() as u64;
    for number in begun..=u64::MAX {
        let row = receipt(u32::try_from(number).expect("a test is short"));
        let batch = KnowledgeBatch {
            facts: vec![fact(number, b"fact")],
            concluded: vec![(row.receipt_id, b"end".to_vec())],
            issued: vec![row],
            ..KnowledgeBatch::default()
        };
        db.commit(batch).await.expect("it is durable");
        acknowledge(&(number + 1));
    }
}

#[tokio::test]
async fn batches_are_atomic_and_durable_across_a_kill() {
    let folder = folder();
    let mut acked = 0;
    for kill in 1..=KILLS {
        let writer = "sqlite::knowledge::tests::writer_that_is_killed";
        let (mut child, acks) = start_writer(writer, folder.path());
        for (count, number) in acks.enumerate() {
            acked = number.parse::<usize>().expect("a number");
            if count == 7 * kill {
                child.kill().expect("it is killed");
            }
        }
        child.wait().expect("it is gone");
        let db = open(folder.path());
        let facts = db.load_facts().await.expect("facts").len();
        let receipts = db
            .receipts_since(Timestamp(0), usize::MAX)
            .await
            .expect("receipts");
        assert!(facts >= acked, "{facts} facts, {acked} acknowledged");
        assert_eq!(receipts.len(), facts, "a batch is there whole or not at all");
        assert!(receipts.iter().all(|row| row.conclusion.is_some()));
    }
    assert!(acked > 7 * KILLS, "it did write: {acked}");
}

/// Keeps one fact and one receipt.
async fn learn(db: &KnowledgeDb, number: u32) -> Result<(), KnowledgeError> {
    let batch = KnowledgeBatch {
        facts: vec![fact(number.into(), b"value")],
        issued: vec![receipt(number)],
        ..KnowledgeBatch::default()
    };
    db.commit(batch).await
}

/// Facts were acknowledged into a file that had been deleted, and the next start knew nothing.
#[tokio::test]
async fn deleted_file_is_recreated() {
    for (deleted, later) in [
        (&[""][..], 1),
        (&["", "-wal", "-shm"], 1),
        (&["", "-wal", "-shm"], 0),
    ] {
        let folder = folder();
        let db = open(folder.path());
        assert_eq!(learn(&db, 0).await, Ok(()));
        assert_eq!(db.load_facts().await.map(|facts| facts.len()), Ok(1));
        for end in deleted {
            std::fs::remove_file(folder.path().join(format!("{KNOWLEDGE_FILE}{end}"))).expect("it is there");
        }
        for number in 1..=later {
            assert_eq!(learn(&db, number).await, Ok(()));
            let found = db.receipt(receipt(number).receipt_id).await;
            assert_eq!(found, Ok(Some(receipt(number))), "{deleted:?}");
        }
        assert_eq!(db.close(), Ok(()));
        let facts = open(folder.path()).load_facts().await.expect("it is read");
        assert_eq!(facts.len(), 1 + later as usize, "{deleted:?}");
    }
}

#[tokio::test]
async fn replaced_file_rejects_writes_until_reopened() {
    let other = folder();
    let folder = folder();
    drop(open(other.path()));
    let db = open(folder.path());
    assert_eq!(learn(&db, 0).await, Ok(()));
    let [from, to] = [&other, &folder].map(|dir| dir.path().join(KNOWLEDGE_FILE));
    std::fs::rename(from, to).expect("it can be moved");
    let refused = learn(&db, 1).await.expect_err("it would be lost");
    assert!(refused.to_string().contains("was replaced"), "{refused}");
    drop(db);
    let db = open(folder.path());
    assert_eq!(db.load_facts().await, Ok(Vec::new()));
    assert_eq!(learn(&db, 1).await, Ok(()));
}
