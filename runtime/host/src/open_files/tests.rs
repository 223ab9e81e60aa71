//! Tests of handling the limit on open files.

use super::{NEEDED, SOFT_LIMIT_MAX, cap_at_quarter, check_limit, target_limit};

#[test]
fn a_too_low_limit_is_rejected_with_its_value() {
    let refused = check_limit(Some(NEEDED - 1), NEEDED).expect_err("one file too few");
    assert_eq!(refused.code.id, "AH0003");
    assert!(refused.message.contains("63"), "{refused}");
    assert_eq!(check_limit(Some(NEEDED), NEEDED), Ok(()));
    assert_eq!(check_limit(None, NEEDED), Ok(()));
}

#[test]
fn the_requested_limit_is_capped() {
    assert_eq!(target_limit(Some(SOFT_LIMIT_MAX - 1)), SOFT_LIMIT_MAX - 1);
    for maximum in [Some(SOFT_LIMIT_MAX), Some(SOFT_LIMIT_MAX + 1), None] {
        assert_eq!(target_limit(maximum), SOFT_LIMIT_MAX, "{maximum:?}");
    }
}

#[test]
fn connections_are_capped_at_a_quarter_of_the_limit() {
    for (limit, expected) in [
        (None, 512),
        (Some(4096), 512),
        (Some(1024), 256),
        (Some(NEEDED), 16),
    ] {
        assert_eq!(cap_at_quarter(512, limit), expected, "{limit:?}");
    }
}
