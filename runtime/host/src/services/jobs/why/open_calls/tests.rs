//! Calls that wait for a person are named with the command that settles them.

use anthill_contracts::id::JobId;
use serde_json::json;

use super::*;
use crate::services::jobs::testing::{Journal, store_with, wall_of};
use crate::services::jobs::why::explain;

#[tokio::test]
async fn the_first_approvals_are_named_and_the_rest_are_counted() {
    let folder = tempfile::tempdir().expect("a folder");
    let job_id = JobId::new(1, 1);
    let mut journal = Journal::new(job_id, "shop");
    for _ in 0..NAMED_MAX + 2 {
        journal.write(CallState::Waiting, &json!({}), "");
    }
    let wall = wall_of(&store_with(folder.path(), [journal]).await, "shop");
    let mut reasons = explain(&wall, job_id).await.expect("a job").reasons;
    reasons.retain(|reason| reason.kind == ReasonKind::Approval);
    assert_eq!(
        reasons[0].text,
        "a call of `refund` is waiting for approval (0 of 2) under rule `refunds`"
    );
    assert_eq!(
        [reasons[0].since, reasons[0].until].map(|at| at.map(|at| at.0)),
        [Some(1), Some(9)]
    );
    assert_eq!(reasons[NAMED_MAX].text, "2 more calls are waiting for approval");
}

#[tokio::test]
async fn a_job_that_has_ended_names_its_effects_in_doubt() {
    let folder = tempfile::tempdir().expect("a folder");
    let job_id = JobId::new(1, 1);
    let mut journal = Journal::new(job_id, "shop");
    let call_id = journal.write(CallState::InDoubt, &json!({}), "");
    journal.cancel();
    let wall = wall_of(&store_with(folder.path(), [journal]).await, "shop");
    let reasons = explain(&wall, job_id).await.expect("a job").reasons;
    let kinds: Vec<ReasonKind> = reasons.iter().map(|reason| reason.kind).collect();
    assert_eq!(kinds, [ReasonKind::Ended, ReasonKind::InDoubt]);
    let remedy = reasons[1].remedy.as_deref().unwrap_or_default();
    assert!(
        remedy.contains(&format!("`anthill effect resolve {call_id}`")),
        "{remedy}"
    );
}
