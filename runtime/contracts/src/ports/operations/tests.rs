//! Tests that scopes round-trip, that the error for an invalid one lists the valid forms, and that periods follow the
//! calendar.

use super::*;

#[test]
fn a_scope_round_trips() {
    let job_id = JobId::from_bytes([7; 16]);
    for text in [
        "all",
        "tenant:acme",
        &format!("job:{job_id}"),
        "bundle:brief",
        "role:reader",
        "tool:fetch",
        "provider:openai",
        "provider:Z.ai_2",
    ] {
        let scope: WorkScope = text.parse().expect("it is a scope");
        assert_eq!(scope.to_string(), text);
        let json = serde_json::to_string(&scope).expect("a text is JSON");
        assert_eq!(
            serde_json::from_str::<WorkScope>(&json).expect("it reads back"),
            scope
        );
    }
}

#[test]
fn invalid_scope_error_lists_the_valid_forms() {
    for text in [
        "",
        "everything",
        "tenant:",
        "tenant:A B",
        "job:7",
        "planet:earth",
        "role:../x",
        "role:Reader",
        "provider:a/b",
        "provider:",
    ] {
        let refused = text.parse::<WorkScope>().expect_err("it is no scope");
        assert!(refused.contains("`tenant:NAME`"), "{refused}");
    }
}

#[test]
fn periods_end_when_the_next_one_begins() {
    let check = |at: u64, expected: [&str; 3]| {
        let ends = Period::ALL.map(|period| period.end(period.start(Timestamp(at))).to_string());
        assert_eq!(ends.map(|end| end[..16].to_owned()), expected);
    };
    // 2000-02-29, 2026-12-31 and 2027-01-31.
    check(
        951_827_696_789,
        ["2000-02-29T13:00", "2000-03-01T00:00", "2000-03-01T00:00"],
    );
    check(1_798_761_599_999, ["2027-01-01T00:00"; 3]);
    check(
        1_801_400_400_000,
        ["2027-01-31T14:00", "2027-02-01T00:00", "2027-02-01T00:00"],
    );
}
