//! Tests that the circuit breaker opens only for an outage, sends one probe at a time, and closes when probes succeed.

use std::time::Duration;

use super::{
    ANSWERS, Attempt, Breaker, DOUBTED_MAX, HEED_AGAIN, LEFT_MAX, PROBE_WAIT_FIRST, PROBE_WAIT_MAX, RECENT,
};

/// Fails until the breaker opens, but at most this often; answers how often that was.
fn failures(breaker: &mut Breaker, most: usize) -> usize {
    let is_closed = |_: &usize| !breaker.failed(Duration::ZERO, Attempt::Usual, "HTTP 503".to_owned());
    (0..most).take_while(is_closed).count()
}

#[test]
fn it_opens_when_most_of_the_latest_tries_failed() {
    let mut breaker = Breaker::default();
    for _ in 0..100 {
        assert_eq!(failures(&mut breaker, RECENT / 2), RECENT / 2);
        for _ in 0..RECENT / 2 {
            breaker.answered(Attempt::Usual);
        }
    }
    assert_eq!(breaker.outage(), None, "half of them is not most");
    assert_eq!(failures(&mut breaker, RECENT), RECENT / 2, "one more opens it");
    assert_eq!(
        breaker.outage().map(|outage| outage.reason.as_str()),
        Some("HTTP 503")
    );
}

#[test]
fn it_stays_closed_for_what_never_answered() {
    assert_eq!(failures(&mut Breaker::default(), 1000), 1000);
    let mut trusted = Breaker::default();
    trusted.trust();
    assert_eq!(failures(&mut trusted, 1000), RECENT / 2, "but not for ever");
}

#[test]
fn a_request_without_retries_opens_it_unless_others_are_answered() {
    let check = |answers: &[bool], expected: bool| {
        let mut breaker = Breaker::default();
        for is_answered in answers {
            if *is_answered {
                breaker.answered(Attempt::Usual);
            } else {
                breaker.failed(Duration::ZERO, Attempt::Usual, "HTTP 503".to_owned());
            }
        }
        let begins = breaker.used_up(Duration::ZERO, 2, "HTTP 503".to_owned());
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
fn single_probes_go_out_after_growing_waits_until_some_are_answered() {
    let mut breaker = Breaker::default();
    breaker.answered(Attempt::Usual);
    failures(&mut breaker, RECENT);
    let mut now = Duration::ZERO;
    let mut waits = Vec::new();
    for _ in 0..6 {
        waits.push(breaker.wait(now).as_secs());
        now += breaker.wait(now);
        assert_eq!(breaker.begin(), Attempt::Probe);
        assert_eq!(breaker.wait(now), Duration::MAX, "one at a time");
        // What went out before the outage decides nothing.
        assert!(!breaker.answered(Attempt::Usual));
        assert!(!breaker.failed(now, Attempt::Probe, "HTTP 500".to_owned()));
    }
    let longest = PROBE_WAIT_MAX.as_secs();
    assert_eq!(waits, [1, 2, 4, 8, longest, longest]);

    now += breaker.wait(now);
    breaker.begin();
    breaker.abandoned();
    assert_eq!(breaker.wait(now), Duration::ZERO, "another one may go out");
    for answer in 1..=ANSWERS {
        assert_eq!(breaker.begin(), Attempt::Probe);
        assert_eq!(breaker.answered(Attempt::Probe), answer == ANSWERS);
    }
    assert_eq!(
        (breaker.wait(now), breaker.begin()),
        (Duration::ZERO, Attempt::Usual)
    );
}

#[test]
fn probes_are_left_to_nodes_that_go_first_but_not_for_ever() {
    let check = |turn: Duration, expected: Duration| {
        let mut breaker = Breaker::default();
        breaker.answered(Attempt::Usual);
        failures(&mut breaker, RECENT);
        breaker.heed(Duration::ZERO, Some(turn));
        assert_eq!(breaker.wait(Duration::ZERO), expected, "{turn:?}");
        assert_eq!(breaker.closed_for(Duration::ZERO), Some(PROBE_WAIT_FIRST));
    };
    check(Duration::ZERO, PROBE_WAIT_FIRST);
    check(Duration::from_secs(20), Duration::from_secs(20));
    check(Duration::MAX, LEFT_MAX);
}

#[test]
fn an_outage_of_which_only_others_know_is_doubted() {
    let told = Some(Duration::MAX);
    let mut breaker = Breaker::default();
    breaker.answered(Attempt::Usual);
    breaker.heed(Duration::ZERO, told);
    assert_eq!(breaker.wait(Duration::ZERO), DOUBTED_MAX);
    assert_eq!(breaker.closed_for(Duration::ZERO), None, "no rumour goes round");

    assert_eq!(breaker.begin(), Attempt::Probe);
    assert!(breaker.answered(Attempt::Probe), "one answer is enough");
    breaker.heed(DOUBTED_MAX, told);
    assert_eq!(breaker.wait(DOUBTED_MAX), Duration::ZERO, "it has been wrong");

    breaker.heed(HEED_AGAIN, told);
    assert_eq!(breaker.wait(HEED_AGAIN), DOUBTED_MAX);
    breaker.heed(HEED_AGAIN, None);
    assert_eq!(breaker.outage(), None, "the others have taken it back");
}
