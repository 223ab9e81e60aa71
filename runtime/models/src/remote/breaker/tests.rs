//! Tests that the circuit breaker opens only for an outage, sends one probe at a time, and closes when probes succeed.

use std::time::Duration;

use super::{
    AttemptKind, CONFIRMED_DEFERRAL_MAX, CircuitBreaker, PEER_REPORT_COOLDOWN, PROBE_WAIT_FIRST,
    PROBE_WAIT_MAX, SUCCESSES_TO_CLOSE, UNCONFIRMED_DEFERRAL_MAX, WINDOW_SIZE,
};

/// Fails until the breaker opens, but at most this often; answers how often that was.
fn failures(breaker: &mut CircuitBreaker, most: usize) -> usize {
    let is_closed =
        |_: &usize| !breaker.record_failure(Duration::ZERO, AttemptKind::Normal, "HTTP 503".to_owned());
    (0..most).take_while(is_closed).count()
}

#[test]
fn opens_when_most_recent_attempts_failed() {
    let mut breaker = CircuitBreaker::default();
    for _ in 0..100 {
        assert_eq!(failures(&mut breaker, WINDOW_SIZE / 2), WINDOW_SIZE / 2);
        for _ in 0..WINDOW_SIZE / 2 {
            breaker.record_success(AttemptKind::Normal);
        }
    }
    assert_eq!(breaker.outage(), None, "half of them is not most");
    assert_eq!(
        failures(&mut breaker, WINDOW_SIZE),
        WINDOW_SIZE / 2,
        "one more opens it"
    );
    assert_eq!(
        breaker.outage().map(|outage| outage.reason.as_str()),
        Some("HTTP 503")
    );
}

#[test]
fn stays_closed_if_the_provider_never_responded() {
    assert_eq!(failures(&mut CircuitBreaker::default(), 1000), 1000);
    let mut trusted = CircuitBreaker::default();
    trusted.assume_reachable();
    assert_eq!(failures(&mut trusted, 1000), WINDOW_SIZE / 2, "but not for ever");
}

#[test]
fn exhausted_retries_open_it_unless_others_succeed() {
    let check = |answers: &[bool], expected: bool| {
        let mut breaker = CircuitBreaker::default();
        for is_answered in answers {
            if *is_answered {
                breaker.record_success(AttemptKind::Normal);
            } else {
                breaker.record_failure(Duration::ZERO, AttemptKind::Normal, "HTTP 503".to_owned());
            }
        }
        let begins = breaker.record_retries_exhausted(Duration::ZERO, 2, "HTTP 503".to_owned());
        assert_eq!(
            (begins, breaker.outage().is_some()),
            (expected, expected),
            "{answers:?}"
        );
    };
    check(&[false, false, false], true);
    check(&[true, false, false, false], true);
    check(&[false, true, false, false], false);
}

#[test]
fn single_probes_back_off_until_enough_succeed() {
    let mut breaker = CircuitBreaker::default();
    breaker.record_success(AttemptKind::Normal);
    failures(&mut breaker, WINDOW_SIZE);
    let mut now = Duration::ZERO;
    let mut waits = Vec::new();
    for _ in 0..6 {
        waits.push(breaker.wait_time(now).as_secs());
        now += breaker.wait_time(now);
        assert_eq!(breaker.start_attempt(), AttemptKind::Probe);
        assert_eq!(breaker.wait_time(now), Duration::MAX, "one at a time");
        // What went out before the outage decides nothing.
        assert!(!breaker.record_success(AttemptKind::Normal));
        assert!(!breaker.record_failure(now, AttemptKind::Probe, "HTTP 500".to_owned()));
    }
    let longest = PROBE_WAIT_MAX.as_secs();
    assert_eq!(waits, [1, 2, 4, 8, longest, longest]);

    now += breaker.wait_time(now);
    breaker.start_attempt();
    breaker.abandon_probe();
    assert_eq!(breaker.wait_time(now), Duration::ZERO, "another one may go out");
    for answer in 1..=SUCCESSES_TO_CLOSE {
        assert_eq!(breaker.start_attempt(), AttemptKind::Probe);
        assert_eq!(
            breaker.record_success(AttemptKind::Probe),
            answer == SUCCESSES_TO_CLOSE
        );
    }
    assert_eq!(
        (breaker.wait_time(now), breaker.start_attempt()),
        (Duration::ZERO, AttemptKind::Normal)
    );
}

#[test]
fn probing_defers_to_peers_for_a_limited_time() {
    let check = |turn: Duration, expected: Duration| {
        let mut breaker = CircuitBreaker::default();
        breaker.record_success(AttemptKind::Normal);
        failures(&mut breaker, WINDOW_SIZE);
        breaker.apply_peer_reports(Duration::ZERO, Some(turn));
        assert_eq!(breaker.wait_time(Duration::ZERO), expected, "{turn:?}");
        assert_eq!(breaker.time_until_probe(Duration::ZERO), Some(PROBE_WAIT_FIRST));
    };
    check(Duration::ZERO, PROBE_WAIT_FIRST);
    check(Duration::from_secs(20), Duration::from_secs(20));
    check(Duration::MAX, CONFIRMED_DEFERRAL_MAX);
}

#[test]
fn peer_reported_outage_is_verified_by_a_probe() {
    let told = Some(Duration::MAX);
    let mut breaker = CircuitBreaker::default();
    breaker.record_success(AttemptKind::Normal);
    breaker.apply_peer_reports(Duration::ZERO, told);
    assert_eq!(breaker.wait_time(Duration::ZERO), UNCONFIRMED_DEFERRAL_MAX);
    assert_eq!(
        breaker.time_until_probe(Duration::ZERO),
        None,
        "no rumour goes round"
    );

    assert_eq!(breaker.start_attempt(), AttemptKind::Probe);
    assert!(breaker.record_success(AttemptKind::Probe), "one answer is enough");
    breaker.apply_peer_reports(UNCONFIRMED_DEFERRAL_MAX, told);
    assert_eq!(
        breaker.wait_time(UNCONFIRMED_DEFERRAL_MAX),
        Duration::ZERO,
        "it has been wrong"
    );

    breaker.apply_peer_reports(PEER_REPORT_COOLDOWN, told);
    assert_eq!(breaker.wait_time(PEER_REPORT_COOLDOWN), UNCONFIRMED_DEFERRAL_MAX);
    breaker.apply_peer_reports(PEER_REPORT_COOLDOWN, None);
    assert_eq!(breaker.outage(), None, "the others have taken it back");
}
