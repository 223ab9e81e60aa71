//! Times and CSV cells.

use super::*;

#[test]
fn a_time_is_absolute_or_a_duration_ago() {
    let parse = |text| parse_time(text, Timestamp(86_400_000)).map(|at| at.to_string());
    for (text, expected) in [
        ("2026-03-01", "2026-03-01T00:00:00.000Z"),
        ("2026-03-01t09:00:00.25z", "2026-03-01T09:00:00.250Z"),
        ("2026-03-01 09:00:00", "2026-03-01T09:00:00.000Z"),
        ("2026-03-01T00:00:00+05:30", "2026-02-28T18:30:00.000Z"),
        ("2026-03-01T09:00:00-08:00", "2026-03-01T17:00:00.000Z"),
        ("2h", "1970-01-01T22:00:00.000Z"),
        ("100years", "1970-01-01T00:00:00.000Z"),
    ] {
        assert_eq!(parse(text).as_deref(), Ok(expected), "{text}");
    }
    for text in [
        "",
        "5",
        "-2h",
        "2026-02-30",
        "2026-03-01T09:00:00+25:00",
        "gestern früh+ä",
    ] {
        assert!(parse(text).is_err(), "{text}");
    }
}

#[test]
fn formula_and_number_like_cells_are_escaped() {
    for text in [
        "=1+1", "+1", "-1", "@SUM(A1)", "\t1", "\r1", "  =1", "007", "1e5", "1-2",
    ] {
        assert!(escape_cell(text).starts_with('\''), "{text:?}");
    }
    assert_eq!(escape_cell("a=1\n\u{1b}"), "a=1\\n\\u001b");
}
