//! Tests of a review's summary.

use super::*;
use crate::id::JobId;

#[test]
fn a_summary_lists_the_first_violations() {
    let flaw = |detail: &str| Violation {
        reason: ReasonCode::CheckRejected,
        detail: detail.to_owned(),
    };
    let summary = |details: &[&str]| {
        let review = Review {
            artifact_id: ArtifactId::derive(TaskId::planning(JobId::new(1, 1)), "out"),
            version: 1,
            round: 0,
            violations: details.iter().map(|detail| flaw(detail)).collect(),
            score_milli: None,
            merged_with: None,
        };
        review.summary()
    };
    assert_eq!(summary(&[]), "");
    assert_eq!(summary(&["a", "b"]), "check_rejected: a; check_rejected: b");
    let many = summary(&["a", "b", "c", "d", "e"]);
    assert!(many.ends_with("check_rejected: c; and 2 more"), "{many}");
}
