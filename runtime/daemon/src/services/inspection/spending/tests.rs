//! The limit on the jobs that a report reads.

use super::*;
use crate::services::test_journal::{Journal, store_with};

#[tokio::test]
async fn a_truncated_report_is_marked_incomplete() {
    let folder = tempfile::tempdir().expect("a folder");
    let journal = |number| {
        Journal::new(
            JobId::new(number + 1, 1),
            if number == 0 { "shop" } else { "web" },
        )
    };
    let store = store_with(folder.path(), (0..=JOBS_MAX as u64).map(journal)).await;
    let web = Caller::owner().of_tenant("web".parse().expect("a tenant"));
    for (caller, is_incomplete) in [(Caller::owner(), true), (web.expect("a caller"), false)] {
        let report = read(&*store, &caller, Timestamp(1), 1).await.expect("a report");
        assert_eq!(report.is_incomplete, is_incomplete);
    }
}
