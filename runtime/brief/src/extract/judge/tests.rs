//! Tests of the limits on the reasons given for unsupported claims.

use super::{REASONS_MAX, SHOWN_BYTES_MAX, review_claims};
use crate::brief::Finding;

fn unbacked(bytes: usize) -> Finding {
    Finding {
        text: "x".repeat(bytes),
        quotes: Vec::new(),
        relevance_milli: 0,
        heading: None,
    }
}

#[test]
fn a_long_claim_is_truncated() {
    let reasons = |bytes: usize| review_claims(&[unbacked(bytes)]).reasons;
    let whole = reasons(SHOWN_BYTES_MAX);
    assert!(whole[0].contains(&"x".repeat(SHOWN_BYTES_MAX)), "{whole:?}");
    assert_eq!(reasons(SHOWN_BYTES_MAX + 1), whole);
}

#[test]
fn reasons_are_limited() {
    for count in [REASONS_MAX, REASONS_MAX + 1] {
        let told = review_claims(&vec![unbacked(1); count]);
        assert_eq!((told.accept, told.reasons.len()), (false, REASONS_MAX));
    }
}
