//! Tests of the display of events.

use super::*;

fn failed(detail_chars: usize) -> JobEvent {
    JobEvent::JobFailed {
        reason: ReasonCode::CriticRejected,
        detail: "x".repeat(detail_chars),
        wall_ms: 1,
    }
}

#[test]
fn long_fields_are_truncated() {
    let room = FIELDS_CHARS_MAX - format_fields(&failed(0)).chars().count();
    for (detail_chars, is_cut) in [(room, false), (room + 1, true)] {
        let shown = format_fields(&failed(detail_chars));
        assert_eq!(
            (shown.chars().count(), shown.ends_with('…')),
            (FIELDS_CHARS_MAX, is_cut)
        );
    }
}
