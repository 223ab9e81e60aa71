//! Tests of converting a model's opinion into violations.

use super::*;

#[test]
fn opinions_become_violations() {
    let opinion = |accept, reasons: &[&str]| OpinionAnswer {
        accept,
        reasons: reasons.iter().map(|reason| (*reason).to_owned()).collect(),
    };
    assert_eq!(opinion_violations(&opinion(true, &["nice"])), vec![]);
    let silent = opinion_violations(&opinion(false, &[" "]));
    assert_eq!(
        silent[0].detail,
        "the reviewer did not accept the work and gave no reason"
    );
    let many = opinion_violations(&opinion(false, &["no"; 20]));
    assert_eq!(many.len(), REASONS_MAX);
    assert!(
        many.iter()
            .all(|violation| violation.reason == ReasonCode::OpinionRejected)
    );
}

#[test]
fn a_long_reason_is_truncated() {
    let whole = "ä".repeat(REASON_CHARS_MAX);
    let opinion = OpinionAnswer {
        accept: false,
        reasons: vec![whole.clone(), format!("{whole}ä")],
    };
    let details = opinion_violations(&opinion)
        .into_iter()
        .map(|violation| violation.detail);
    assert_eq!(details.collect::<Vec<_>>(), [whole.clone(), whole]);
}
