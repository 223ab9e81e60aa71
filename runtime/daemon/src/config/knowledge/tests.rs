//! Tests of the limits on signals per run and on receipt retention.

use super::*;

#[test]
fn a_run_may_be_shown_as_much_as_the_bounds_say_and_no_more() {
    let check = |slots_max: u32, tokens_max: u32| {
        let config = KnowledgeConfig {
            tokens_max,
            slots_max,
            ..KnowledgeConfig::default()
        };
        config.check()
    };
    assert_eq!(check(SIGNALS_SHOWN_MAX, SIGNAL_TOKENS_SHOWN_MAX), Ok(()));
    for (slots_max, tokens_max, key) in [
        (
            SIGNALS_SHOWN_MAX + 1,
            SIGNAL_TOKENS_SHOWN_MAX,
            "`knowledge.slots_max`",
        ),
        (
            SIGNALS_SHOWN_MAX,
            SIGNAL_TOKENS_SHOWN_MAX + 1,
            "`knowledge.tokens_max`",
        ),
    ] {
        let refused = check(slots_max, tokens_max).expect_err("one too many");
        assert!(refused.message.starts_with(key), "{refused}");
    }
}

#[test]
fn receipts_are_kept_for_as_long_as_it_says_and_at_least_for_a_day() {
    let keeping = |ms: u64| KnowledgeConfig {
        keep_receipts: Millis(ms),
        ..KnowledgeConfig::default()
    };
    let shortest = keeping(RECEIPTS_KEPT_MS_MIN);
    assert_eq!(shortest.check(), Ok(()));
    assert!(keeping(RECEIPTS_KEPT_MS_MIN - 1).check().is_err());
}
