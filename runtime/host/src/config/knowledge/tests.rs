//! Tests of the limits on signals per run and on receipt retention.

use super::*;

#[test]
fn signal_slots_and_tokens_are_limited() {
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
fn receipt_retention_is_at_least_a_day() {
    let keeping = |ms: u64| KnowledgeConfig {
        keep_receipts: Millis(ms),
        ..KnowledgeConfig::default()
    };
    let shortest = keeping(RECEIPT_RETENTION_MS_MIN);
    assert_eq!(shortest.check(), Ok(()));
    assert!(keeping(RECEIPT_RETENTION_MS_MIN - 1).check().is_err());
}
