//! Tests that an audit lists each call once, regardless of page boundaries.

use anthill_contracts::ports::clock::Timestamp;
use serde_json::json;

use super::*;
use crate::services::jobs::testing::{Journal, store_with, wall_of};

/// Returns the calls of all pages, and the number of pages.
async fn walk(wall: &TenantScope, mut query: CallAuditQuery) -> (Vec<AuditedCall>, usize) {
    let mut calls = Vec::new();
    let mut pages = 0;
    loop {
        let CallAudit { rows, next } = read_page(wall, query.clone()).await.expect("a page");
        calls.extend(rows);
        pages += 1;
        query.after = next;
        if query.after.is_none() {
            return (calls, pages);
        }
    }
}

/// The reads come first, so that each write's entry and its step are in different batches.
#[tokio::test]
async fn each_call_is_listed_once_across_pages() {
    let folder = tempfile::tempdir().expect("a folder");
    let mut long = Journal::new(JobId::new(1, 3), "shop");
    let reads = 2 * BATCH_ROWS;
    let writes = BATCH_ROWS + 1;
    (0..reads).for_each(|_| long.read());
    for _ in 0..writes {
        long.write(CallState::Done, &json!({}), "");
    }
    let others = [(1, "shop"), (2, "web")].map(|(number, tenant)| {
        let mut journal = Journal::new(JobId::new(1, number), tenant);
        journal.write(CallState::Waiting, &json!({}), "");
        journal
    });
    let store = store_with(folder.path(), others.into_iter().chain([long])).await;
    let (calls, pages) = walk(&wall_of(&store, "shop"), CallAuditQuery::default()).await;
    let keys: BTreeSet<ToolCallId> = calls.iter().map(|call| call.key).collect();
    assert_eq!(
        (keys.len(), calls.len(), pages),
        (reads + writes + 1, keys.len(), 2)
    );
    assert_eq!(calls.iter().filter(|call| call.writes).count(), writes + 1);
    assert!(calls.iter().all(|call| call.tenant.as_str() == "shop"));
}

#[tokio::test]
async fn calls_are_selected_by_time_and_tool() {
    let folder = tempfile::tempdir().expect("a folder");
    let mut journal = Journal::new(JobId::new(1, 1), "shop");
    journal.write(CallState::Done, &json!({}), "");
    journal.read();
    let wall = wall_of(&store_with(folder.path(), [journal]).await, "shop");
    for (since, until, tool, expected) in [
        (Some(1), Some(2), None, vec!["refund", "lookup"]),
        (Some(2), None, None, vec![]),
        (None, Some(1), None, vec![]),
        (None, None, Some("lookup"), vec!["lookup"]),
    ] {
        let query = CallAuditQuery {
            since: since.map(Timestamp),
            until: until.map(Timestamp),
            tool: tool.map(str::to_owned),
            after: None,
        };
        let (calls, _) = walk(&wall, query).await;
        assert_eq!(calls.iter().map(|call| &call.tool).collect::<Vec<_>>(), expected);
    }
    let query = CallAuditQuery {
        after: Some(format!("{}:0:{}", JobId::new(1, 1), u64::MAX)),
        ..CallAuditQuery::default()
    };
    let problem = read_page(&wall, query).await.expect_err("no page ends there");
    assert_eq!(problem.code, &codes::REQUEST_INVALID);
}
