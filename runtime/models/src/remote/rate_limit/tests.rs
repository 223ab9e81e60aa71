//! Tests of request pacing. The limiter's tests cover many concurrent callers.

use std::time::Duration;

use anthill_contracts::job::budget::Millis;

use super::{
    BLOCKED_MAX, FIRST_RESPONSE_WAIT, FleetDemand, INITIAL_BURST_MAX, INTERVAL_MAX, ModelRateLimiter,
    ProviderRateLimit, ReportedLimit,
};

const START: Duration = Duration::from_hours(1);

fn pace() -> ModelRateLimiter {
    ModelRateLimiter::new(8.0, Duration::from_mins(1))
}

/// How many requests of this size may go out at once.
fn burst(pace: &mut ModelRateLimiter, now: Duration, tokens: u64) -> usize {
    (0..1000)
        .take_while(|_| pace.try_acquire(now, tokens).is_ok())
        .count()
}

#[test]
fn requests_are_limited_until_the_first_response() {
    let mut heard = pace();
    let first = heard.try_acquire(START, 1_000_000).expect("nothing is known yet");
    assert_eq!(
        burst(&mut heard, START, 1_000_000),
        INITIAL_BURST_MAX as usize - 1
    );
    assert_eq!(heard.try_acquire(START, 0).err(), Some(FIRST_RESPONSE_WAIT));
    heard.record_limits(START, &first, [None, None]);
    assert_eq!(burst(&mut heard, START, 1_000_000), 1000);

    let mut unheard = pace();
    burst(&mut unheard, START, 0);
    assert_eq!(burst(&mut unheard, START + FIRST_RESPONSE_WAIT, 0), 1000);
}

#[test]
fn a_daily_limit_allows_a_burst() {
    let day = ReportedLimit {
        capacity: 1000.0,
        remaining: 100.0,
        reset: Some(Duration::from_hours(20)),
    };
    let mut at_once = pace();
    let taken = at_once.try_acquire(START, 0).expect("nothing is known yet");
    at_once.record_limits(START, &taken, [Some(day), None]);
    assert_eq!(burst(&mut at_once, START, 0), 100);

    // Also where a limit of a minute, which no header names, has refused a request.
    let mut refused = pace();
    let taken = refused.try_acquire(START, 0).expect("nothing is known yet");
    refused.record_limits(START, &taken, [Some(day), None]);
    let second = Duration::from_secs(1);
    refused.record_rate_limited(START, &taken, Some(second));
    assert_eq!(refused.try_acquire(START, 0).err(), Some(second));
    assert_eq!(burst(&mut refused, START + second, 0), 1);
    let wait = refused.try_acquire(START + second, 0).expect_err("it must wait");
    assert!(wait < second, "{wait:?}");
}

#[test]
fn an_exhausted_limit_is_probed_periodically() {
    let mut pace = pace();
    let taken = pace.try_acquire(START, 0).expect("nothing is known yet");
    let nothing = ReportedLimit {
        capacity: 10.0,
        remaining: 0.0,
        reset: Some(Duration::MAX),
    };
    pace.record_limits(START, &taken, [Some(nothing), None]);
    for number in 0..3 {
        let now = START + BLOCKED_MAX * number;
        assert_eq!(pace.try_acquire(now, 0).err(), Some(BLOCKED_MAX));
        assert_eq!(burst(&mut pace, now + BLOCKED_MAX, 0), 1);
    }
}

#[test]
fn rejections_slow_requests_up_to_a_maximum_interval() {
    let mut pace = pace();
    let mut now = START;
    for _ in 0..30 {
        let taken = pace.try_acquire(now, 0).expect("its turn has come");
        pace.record_rate_limited(now + Duration::from_millis(10), &taken, None);
        now += INTERVAL_MAX;
    }
    pace.try_acquire(now, 0).expect("its turn has come");
    let wait = pace.try_acquire(now, 0).expect_err("it must wait");
    assert!(wait > INTERVAL_MAX / 2 && wait <= INTERVAL_MAX, "{wait:?}");
}

#[test]
fn token_budget_follows_the_providers_remaining_count() {
    let check = |left: f64, expected: usize| {
        let mut pace = pace();
        let tokens = |left| ReportedLimit {
            capacity: 6000.0,
            remaining: left,
            reset: None,
        };
        let first = pace.try_acquire(START, 1000).expect("nothing is known yet");
        pace.record_limits(START, &first, [None, Some(tokens(5000.0))]);
        let second = pace.try_acquire(START, 1000).expect("5000 are left");
        pace.record_usage(&first, 0);
        pace.record_limits(START, &second, [None, Some(tokens(left))]);
        assert_eq!(burst(&mut pace, START, 1000), expected, "{left}");
    };
    // As estimated; less than estimated; more, for others use it as well.
    check(4000.0, 4);
    check(6000.0, 5);
    check(1500.0, 1);
}

/// What other nodes say of the rate.
fn found(requests: u32) -> ProviderRateLimit {
    ProviderRateLimit {
        requests: Some(requests),
        tokens: None,
        ago: Millis(0),
    }
}

#[test]
fn peer_rate_applies_until_the_provider_advertises_one() {
    let mut pace = pace();
    pace.apply_peer_reports(START, FleetDemand::default(), Some(found(60)));
    let first = pace.try_acquire(START, 0).expect("its turn has come");
    let wait = pace.try_acquire(START, 0).expect_err("it must wait").as_millis();
    assert!((990..=1010).contains(&wait), "{wait}");
    assert_eq!(pace.observed_rate(START), None, "it has found nothing itself");
    let limit = ReportedLimit {
        capacity: 60.0,
        remaining: 50.0,
        reset: None,
    };
    pace.record_limits(START, &first, [Some(limit), None]);
    pace.apply_peer_reports(START, FleetDemand::default(), Some(found(0)));
    assert_eq!(burst(&mut pace, START, 0), 50);
    let own = pace.observed_rate(START).and_then(|found| found.requests);
    assert_eq!(own, Some(59), "a little less than the limit");
}

#[test]
fn pace_recovers_from_a_false_peer_rate() {
    let mut pace = pace();
    let mut sent = [0; 7];
    for second in 0..420 {
        let now = START + Duration::from_secs(second);
        pace.apply_peer_reports(now, FleetDemand::default(), Some(found(0)));
        let minute = usize::try_from(second / 60).expect("seven minutes");
        sent[minute] += burst(&mut pace, now, 0);
    }
    assert!((15..=30).contains(&sent[0]), "{sent:?}");
    assert!(sent[6] >= 60 * 1000, "nothing holds it any more: {sent:?}");
}

#[test]
fn a_node_stays_within_its_share() {
    let mut pace = pace();
    let demand = FleetDemand {
        local: 100.0,
        others: vec![100.0, 100.0],
    };
    pace.apply_peer_reports(START, demand.clone(), None);
    let first = pace.try_acquire(START, 0).expect("nothing is known yet");
    let limit = ReportedLimit {
        capacity: 60.0,
        remaining: 59.0,
        reset: None,
    };
    pace.record_limits(START, &first, [Some(limit), None]);
    assert_eq!(
        burst(&mut pace, START, 0),
        19,
        "a third of what is left beside one for each other"
    );
    // The others have gone.
    pace.apply_peer_reports(
        START,
        FleetDemand {
            others: Vec::new(),
            ..demand
        },
        None,
    );
    let minute = START + Duration::from_mins(1);
    assert_eq!(burst(&mut pace, minute, 0), 58);
}
