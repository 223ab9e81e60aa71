//! Tests of strategy parsing.

use super::*;

#[test]
fn a_strategy_is_read_from_its_arguments() {
    let lead = ReadingStrategy::parse_or_default(Some(r#"{"rank":"lead","sections":true,"sentences":2}"#));
    let expected = ReadingStrategy {
        rank: RankCriterion::Lead,
        sentences: Some(2),
        sections: true,
    };
    assert_eq!(lead, expected);
    assert_eq!(lead.claims_max(5), 2);
    assert_eq!(ReadingStrategy::default().claims_max(5), 5);
}

#[test]
fn invalid_arguments_give_the_default_strategy() {
    for args in [
        None,
        Some("{"),
        Some(r#"{"rank":"best"}"#),
        Some(r#"{"run":"rm"}"#),
    ] {
        assert_eq!(
            ReadingStrategy::parse_or_default(args),
            ReadingStrategy::default(),
            "{args:?}"
        );
    }
}

#[test]
fn a_strategy_allows_at_least_one_claim() {
    assert_eq!(
        ReadingStrategy::parse_or_default(Some(r#"{"sentences":0}"#)).claims_max(5),
        1
    );
}

#[test]
fn every_known_strategy_parses_and_is_canonical() {
    for args in STRATEGIES {
        let value: serde_json::Value = serde_json::from_str(args).expect("JSON");
        assert_eq!(value.to_string(), args, "keys are sorted and nothing is spaced");
        assert!(serde_json::from_str::<ReadingStrategy>(args).is_ok(), "{args}");
    }
}
