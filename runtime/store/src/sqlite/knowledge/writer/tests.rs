//! The size of the write-ahead log.

use anthill_contracts::ports::knowledge::{FactRow, KnowledgeStore as _};

use super::*;
use crate::sqlite::knowledge::KnowledgeDb;

/// A small row changes whole pages, so the log grows much faster than the data.
#[tokio::test]
async fn wal_stays_near_its_threshold_with_small_batches() {
    let folder = tempfile::tempdir().expect("a folder");
    let options = StoreOptions {
        checkpoint_bytes: 128 * 1024,
        ..StoreOptions::default()
    };
    let db = KnowledgeDb::open(folder.path(), options).expect("it opens");
    let commit = async |key: u8, bytes: usize| {
        let batch = KnowledgeBatch {
            facts: vec![FactRow {
                key: vec![key],
                value: Some(vec![1; bytes]),
            }],
            ..KnowledgeBatch::default()
        };
        db.commit(batch).await.expect("it is durable");
        let log = fs::metadata(folder.path().join(LOG_FILE));
        log.expect("the log exists").len()
    };
    assert!(commit(0, 1024 * 1024).await > 1024 * 1024);
    for key in 1..=200 {
        let log_bytes = commit(key, 1).await;
        assert!(log_bytes < 160 * 1024, "{log_bytes} bytes after batch {key}");
    }
}
