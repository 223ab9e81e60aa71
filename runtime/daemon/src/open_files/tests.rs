//! Tests of handling the limit on open files.

use super::{NEEDED, WANTED_MAX, verdict, wanted, within_quarter};

#[test]
fn too_low_a_limit_is_refused_with_its_number() {
    let refused = verdict(Some(NEEDED - 1), NEEDED).expect_err("one file too few");
    assert_eq!(refused.code.id, "AH0003");
    assert!(refused.message.contains("63"), "{refused}");
    assert_eq!(verdict(Some(NEEDED), NEEDED), Ok(()));
    assert_eq!(verdict(None, NEEDED), Ok(()));
}

#[test]
fn no_more_files_are_asked_for_than_the_bound_says() {
    assert_eq!(wanted(Some(WANTED_MAX - 1)), WANTED_MAX - 1);
    for maximum in [Some(WANTED_MAX), Some(WANTED_MAX + 1), None] {
        assert_eq!(wanted(maximum), WANTED_MAX, "{maximum:?}");
    }
}

#[test]
fn connections_leave_half_of_the_files() {
    for (limit, expected) in [
        (None, 512),
        (Some(4096), 512),
        (Some(1024), 256),
        (Some(NEEDED), 16),
    ] {
        assert_eq!(within_quarter(512, limit), expected, "{limit:?}");
    }
}
