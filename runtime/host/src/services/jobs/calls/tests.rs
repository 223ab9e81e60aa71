//! Pages of calls are limited in bytes, and show a tenant only its own.

use anthill_contracts::id::JobId;
use anthill_contracts::job::call::{ARGUMENTS_BYTES_MAX, CallState};
use serde_json::json;

use super::*;
use crate::services::jobs::testing::{Journal, store_with, wall_of};

fn all() -> CallFilter {
    CallFilter {
        rows_max: 100,
        ..CallFilter::default()
    }
}

#[tokio::test]
async fn a_page_ends_early_and_truncates_results_but_never_arguments() {
    let folder = tempfile::tempdir().expect("a folder");
    let arguments = json!({ "text": "x".repeat(ARGUMENTS_BYTES_MAX - 20) });
    let result = "é".repeat(LISTED_RESULT_CHARS_MAX + 1);
    let mut journal = Journal::new(JobId::new(1, 1), "shop");
    let ids = [(); 9].map(|()| journal.write(CallState::Done, &arguments, &result));
    let wall = wall_of(&store_with(folder.path(), [journal]).await, "shop");

    let page = list(&wall, all()).await.expect("a page");
    assert_eq!(page.len(), PAGE_BYTES_MAX / ARGUMENTS_BYTES_MAX);
    assert!(page.iter().all(|call| call.arguments == arguments));
    let truncated = format!("{}…", "é".repeat(LISTED_RESULT_CHARS_MAX));
    assert_eq!(page[0].result, Some(truncated));
    let id_prefix = Some(ids[8].to_string());
    let found = list(&wall, CallFilter { id_prefix, ..all() }).await;
    assert_eq!(found.expect("a page")[0].result, Some(result));
}

#[tokio::test]
async fn no_filter_shows_another_tenants_call() {
    let folder = tempfile::tempdir().expect("a folder");
    let mut journal = Journal::new(JobId::new(1, 1), "shop");
    let id = journal.write(CallState::Waiting, &json!({}), "").to_string();
    let store = store_with(folder.path(), [journal]).await;
    let by_job = CallFilter {
        job_id: Some(JobId::new(1, 1)),
        ..all()
    };
    let by_tenant = CallFilter {
        tenant: "shop".parse().ok(),
        ..all()
    };
    for (tenant, expected) in [("shop", 1), ("web", 0)] {
        let wall = wall_of(&store, tenant);
        for filter in [all(), by_job.clone(), by_tenant.clone()] {
            assert_eq!(list(&wall, filter).await.expect("a page").len(), expected);
        }
        assert_eq!(find(&wall, "effect", id.clone()).await.is_ok(), expected == 1);
    }
}
