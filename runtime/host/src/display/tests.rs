//! Tests of human-readable formatting.

use super::*;

#[test]
fn counts_and_times_are_human_readable() {
    assert_eq!(count(7), "7");
    assert_eq!(count(1_234_567), "1,234,567");
    assert_eq!(count_with_noun(1, "step"), "1 step");
    assert_eq!(count_with_noun(1000, "step"), "1,000 steps");
    assert_eq!(duration(850), "850 ms");
    assert_eq!(duration(4250), "4.2 s");
    assert_eq!(duration(185_000), "3 min 05 s");
    assert_eq!(duration(3_725_000), "1 h 02 min");
    assert_eq!(timestamp(Timestamp(0)), "1970-01-01 00:00:00");
}

#[test]
fn an_amount_omits_unused_optional_dimensions() {
    let spent = Amount {
        tokens_in: 1200,
        tokens_out: 80,
        usd_micro: 1_500_000,
        steps: 1,
        ..Amount::ZERO
    };
    assert_eq!(amount(&spent), "1,200 tokens in, 80 out, $1.50, 1 step");
    let searched = Amount {
        tool_calls: 3,
        search_steps: 2,
        ..Amount::ZERO
    };
    assert_eq!(
        amount(&searched),
        "0 tokens in, 0 out, $0.00, 3 tool calls, 2 search steps"
    );
}

/// A file name that held an escape sequence cleared the terminal of whoever looked at the job, and one with a line feed
/// wrote a line of its own into the summary.
#[test]
fn control_characters_in_names_are_replaced() {
    assert_eq!(sanitize_line("a b\u{e9}.md"), "a b\u{e9}.md");
    assert_eq!(
        sanitize_line("\u{1b}[2Jx\n\r\u{9b}\u{202e}y"),
        "\u{fffd}[2Jx\u{fffd}\u{fffd}\u{fffd}\u{fffd}y"
    );
    assert_eq!(sanitize_text("a\tb\nc\u{1b}[31m"), "a\tb\nc\u{fffd}[31m");
}

#[test]
fn money_is_rounded_for_display() {
    let shown = [0, 7, 4_338, 35_000, 103_622, 999_999, 1_234_567_890].map(money);
    assert_eq!(
        shown,
        [
            "$0.00",
            "$0.000007",
            "$0.0043",
            "$0.035",
            "$0.10",
            "$1.00",
            "$1,234.57"
        ]
    );
}
