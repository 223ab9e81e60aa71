//! Tests of parsing rate limit headers, with the names and time formats of both protocols.

use std::time::Duration;

use anthill_contracts::ports::clock::Timestamp;
use reqwest::header::{HeaderMap, HeaderName, HeaderValue};

use super::{ReportedLimit, parse_limits};

/// 2026-01-01T00:00:00Z.
const NOW: Timestamp = Timestamp(1_767_225_600_000);

fn limits(headers: &[(&'static str, &'static str)]) -> [Option<ReportedLimit>; 2] {
    let headers: HeaderMap = headers
        .iter()
        .map(|&(name, value)| (HeaderName::from_static(name), HeaderValue::from_static(value)))
        .collect();
    parse_limits(&headers, NOW)
}

#[test]
fn both_protocols_parse_to_the_same_limits() {
    let expected = [
        Some(ReportedLimit {
            capacity: 60.0,
            remaining: 59.0,
            reset: Some(Duration::from_secs(1)),
        }),
        Some(ReportedLimit {
            capacity: 150_000.0,
            remaining: 149_984.0,
            reset: Some(Duration::from_mins(6)),
        }),
    ];
    let openai = limits(&[
        ("x-ratelimit-limit-requests", "60"),
        ("x-ratelimit-remaining-requests", "59"),
        ("x-ratelimit-reset-requests", "1s"),
        ("x-ratelimit-limit-tokens", "150000"),
        ("x-ratelimit-remaining-tokens", "149984"),
        ("x-ratelimit-reset-tokens", "6m0s"),
    ]);
    let anthropic = limits(&[
        ("anthropic-ratelimit-requests-limit", "60"),
        ("anthropic-ratelimit-requests-remaining", "59"),
        ("anthropic-ratelimit-requests-reset", "2026-01-01T00:00:01Z"),
        ("anthropic-ratelimit-tokens-limit", "150000"),
        ("anthropic-ratelimit-tokens-remaining", "149984"),
        ("anthropic-ratelimit-tokens-reset", "2026-01-01T00:06:00Z"),
    ]);
    assert_eq!(openai, expected);
    assert_eq!(anthropic, expected);
}

#[test]
fn a_reset_is_read_in_every_form() {
    let check = |reset: &'static str, expected: Option<Duration>| {
        let [requests, tokens] = limits(&[
            ("x-ratelimit-limit-requests", "60"),
            ("x-ratelimit-reset-requests", reset),
        ]);
        assert_eq!(requests.and_then(|limit| limit.reset), expected, "{reset}");
        assert_eq!(tokens, None);
    };
    check("250ms", Some(Duration::from_millis(250)));
    check("2m59.5s", Some(Duration::from_millis(179_500)));
    check(" 12 ", Some(Duration::from_secs(12)));
    check("0.5", Some(Duration::from_millis(500)));
    check("2026-01-01T00:00:30.5Z", Some(Duration::from_millis(30_500)));
    check("2025-12-31T23:59:59Z", Some(Duration::ZERO));
    for nonsense in ["soon", "-5", "inf", "NaN", "1e300", ""] {
        check(nonsense, None);
    }
}

#[test]
fn an_invalid_limit_is_ignored() {
    for whole in ["0", "-1", "many", "inf", "NaN"] {
        let [requests, _] = limits(&[("x-ratelimit-limit-requests", whole)]);
        assert_eq!(requests, None, "{whole}");
    }
    let [requests, _] = limits(&[
        ("x-ratelimit-limit-requests", "10"),
        ("x-ratelimit-remaining-requests", "-1"),
    ]);
    let nothing_is_left = ReportedLimit {
        capacity: 10.0,
        remaining: 0.0,
        reset: None,
    };
    assert_eq!(requests, Some(nothing_is_left));
}
