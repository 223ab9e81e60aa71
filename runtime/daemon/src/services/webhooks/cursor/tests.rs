//! The cursor never passes a time at which a frame may still arrive.

use anthill_contracts::ports::control::ControlRow;

use super::*;

fn at(seconds: u64) -> (Duration, Timestamp) {
    (Duration::from_secs(seconds), Timestamp(seconds * 1000))
}

#[test]
fn cursor_trails_by_a_margin_of_uninterrupted_scans() {
    let mut scans = ScanHistory::default();
    let mut cursor = WebhookCursor::default();
    cursor.add_handled(at(5).1, 1);
    cursor.add_handled(at(30).1, 2);
    (1..=70).for_each(|second| scans.record_success(at(second), &mut cursor));
    assert_eq!(cursor.until, at(10).1);
    assert!(!cursor.has_handled(1) && cursor.has_handled(2));

    scans.record_interruption();
    (500..560).for_each(|second| scans.record_success(at(second), &mut cursor));
    assert_eq!(cursor.until, at(10).1);
    scans.record_success(at(560), &mut cursor);
    assert_eq!(cursor.until, at(500).1);
}

#[test]
fn it_follows_a_clock_that_is_set_back() {
    let mut cursor = WebhookCursor {
        until: at(9000).1,
        ..WebhookCursor::default()
    };
    ScanHistory::default().record_success(at(100), &mut cursor);
    assert_eq!(cursor.until, at(100).1);
}

#[test]
fn a_full_cursor_fits_into_a_row() {
    let mut cursor = WebhookCursor {
        problem: Some("x".repeat(2000)),
        ..WebhookCursor::default()
    };
    (0..5000).for_each(|_| cursor.add_handled(Timestamp(1 << 42), u64::MAX));
    assert!(serde_json::to_vec(&cursor).expect("valid test data").len() < ControlRow::VALUE_BYTES_MAX);
}
