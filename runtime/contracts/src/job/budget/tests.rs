//! Tests that amounts add without overflow, and that limits parse from human-readable values.

use super::*;
use crate::ports::model::Price;

#[test]
fn dollars_and_durations_parse_into_integers() {
    let limits: BudgetLimits =
        serde_json::from_str(r#"{"usd": 0.5, "wall": "1m 30s", "steps": 7}"#).expect("the limits read");
    assert_eq!(limits.get(Dimension::Usd), Some(500_000));
    assert_eq!(limits.get(Dimension::Wall), Some(90_000));
    let packed = rmp_serde::to_vec(&limits).expect("the limits encode");
    assert_eq!(
        rmp_serde::from_slice::<BudgetLimits>(&packed).expect("the limits decode"),
        limits
    );
}

/// Before searches were counted, an amount had seven numbers and limits seven bounds.
#[test]
fn older_encodings_still_decode() {
    let amount: Amount = rmp_serde::from_slice(&[0x97, 1, 2, 3, 4, 5, 6, 7]).expect("an older amount");
    assert_eq!((amount.agents, amount.search_steps), (7, 0));
    let bounds = [0x97, 1, 0xc0, 0xc0, 4, 5, 0xc0, 7];
    let limits: BudgetLimits = rmp_serde::from_slice(&bounds).expect("older limits");
    assert_eq!((limits.agents, limits.search_steps), (Some(7), None));
}

#[test]
fn invalid_limits_are_rejected() {
    for wrong in [
        r#"{"usd": -1}"#,
        r#"{"wall": "soon"}"#,
        r#"{"tokens": 3}"#,
        r#"{"usd": 1e300}"#,
    ] {
        assert!(serde_json::from_str::<BudgetLimits>(wrong).is_err(), "{wrong}");
    }
}

#[test]
fn the_first_exceeded_dimension_is_named() {
    let limits = BudgetLimits {
        tokens_out: Some(10),
        steps: Some(1),
        ..BudgetLimits::default()
    };
    let check = |amount: Amount, expected| assert_eq!(limits.exceeded_by(&amount), expected);
    check(
        Amount {
            tokens_out: 10,
            steps: 1,
            tokens_in: 9_999,
            ..Amount::ZERO
        },
        None,
    );
    check(
        Amount {
            tokens_out: 11,
            steps: 2,
            ..Amount::ZERO
        },
        Some(Dimension::TokensOut),
    );
}

#[test]
fn amounts_saturate() {
    let huge = Amount {
        tokens_in: u64::MAX,
        ..Amount::ZERO
    };
    assert_eq!(huge.plus(huge).tokens_in, u64::MAX);
    assert!(Amount::ZERO.minus(huge).is_zero());
}

#[test]
fn money_prints_in_dollars() {
    assert_eq!(Usd(1_500_000).to_string(), "$1.50");
    assert_eq!(Usd(1_234).to_string(), "$0.001234");
    assert_eq!(Usd(21_000).to_string(), "$0.021");
    assert_eq!(Usd(2_000_000).to_string(), "$2.00");
}

#[test]
fn fitted_call_stays_in_budget_and_covers_its_cost() {
    for rate in [100, 333_333, 1_000_001, 75_000_000] {
        let rates = Price::flat(1_250_001, rate).rates;
        let at = |tokens_out| Amount {
            tokens_in: 777,
            tokens_out,
            usd_micro: rates.cost(777, tokens_out),
            ..Amount::ZERO
        };
        let floor = at(2_000);
        let full = at(16_001);
        let dollars = (0..17_000).step_by(97).map(|tokens| Some(at(tokens).usd_micro));
        for usd in dollars.chain([None, Some(0), Some(u64::MAX)]) {
            for tokens in [None, Some(0), Some(2_000), Some(5_555), Some(16_001)] {
                let left = |dimension| match dimension {
                    Dimension::Usd => usd,
                    Dimension::TokensOut => tokens,
                    _ => None,
                };
                let fits = |call: Amount| {
                    usd.is_none_or(|usd| call.usd_micro <= usd)
                        && tokens.is_none_or(|tokens| call.tokens_out <= tokens)
                };
                let fitted = full.fit(Some(floor), left);
                let case = format!("{fitted:?} at {rate} within {usd:?} and {tokens:?}");
                assert!(
                    if fits(floor) {
                        fits(fitted)
                    } else {
                        fitted == floor
                    },
                    "{case}"
                );
                assert!(fitted.usd_micro >= at(fitted.tokens_out).usd_micro, "{case}");
                assert!(
                    (floor.tokens_out..=full.tokens_out).contains(&fitted.tokens_out),
                    "{case}"
                );
                assert_eq!((fitted == full, fitted.tokens_in), (fits(full), 777), "{case}");
                assert_eq!(full.fit(None, left), full);
            }
        }
    }
}
