//! Tests of request pacing. The limiter's tests cover many concurrent callers.

use std::time::Duration;

use anthill_contracts::job::budget::Millis;

use super::{Demand, FIRST_REQUESTS, FIRST_RESPONSE, INTERVAL_MAX, Limit, Pace, ProviderPace, SILENCE_MAX};

const START: Duration = Duration::from_hours(1);

fn pace() -> Pace {
    Pace::new(8.0, Duration::from_mins(1))
}

/// How many requests of this size may go out at once.
fn burst(pace: &mut Pace, now: Duration, tokens: u64) -> usize {
    (0..1000).take_while(|_| pace.ask(now, tokens).is_ok()).count()
}

#[test]
fn some_requests_go_out_before_the_first_response_and_all_behind_it() {
    let mut heard = pace();
    let first = heard.ask(START, 1_000_000).expect("nothing is known yet");
    assert_eq!(burst(&mut heard, START, 1_000_000), FIRST_REQUESTS as usize - 1);
    assert_eq!(heard.ask(START, 0).err(), Some(FIRST_RESPONSE));
    heard.heard(START, &first, [None, None]);
    assert_eq!(burst(&mut heard, START, 1_000_000), 1000);

    let mut unheard = pace();
    burst(&mut unheard, START, 0);
    assert_eq!(burst(&mut unheard, START + FIRST_RESPONSE, 0), 1000);
}

#[test]
fn a_limit_of_a_day_is_not_spread_over_the_day() {
    let day = Limit {
        whole: 1000.0,
        left: 100.0,
        reset: Some(Duration::from_hours(20)),
    };
    let mut at_once = pace();
    let taken = at_once.ask(START, 0).expect("nothing is known yet");
    at_once.heard(START, &taken, [Some(day), None]);
    assert_eq!(burst(&mut at_once, START, 0), 100);

    // Also where a limit of a minute, which no header names, has refused a request.
    let mut refused = pace();
    let taken = refused.ask(START, 0).expect("nothing is known yet");
    refused.heard(START, &taken, [Some(day), None]);
    let second = Duration::from_secs(1);
    refused.refused(START, &taken, Some(second));
    assert_eq!(refused.ask(START, 0).err(), Some(second));
    assert_eq!(burst(&mut refused, START + second, 0), 1);
    let wait = refused.ask(START + second, 0).expect_err("it must wait");
    assert!(wait < second, "{wait:?}");
}

#[test]
fn a_limit_that_is_used_up_is_tried_again_now_and_then() {
    let mut pace = pace();
    let taken = pace.ask(START, 0).expect("nothing is known yet");
    let nothing = Limit {
        whole: 10.0,
        left: 0.0,
        reset: Some(Duration::MAX),
    };
    pace.heard(START, &taken, [Some(nothing), None]);
    for number in 0..3 {
        let now = START + SILENCE_MAX * number;
        assert_eq!(pace.ask(now, 0).err(), Some(SILENCE_MAX));
        assert_eq!(burst(&mut pace, now + SILENCE_MAX, 0), 1);
    }
}

#[test]
fn refusals_alone_slow_requests_down_to_a_bound() {
    let mut pace = pace();
    let mut now = START;
    for _ in 0..30 {
        let taken = pace.ask(now, 0).expect("its turn has come");
        pace.refused(now + Duration::from_millis(10), &taken, None);
        now += INTERVAL_MAX;
    }
    pace.ask(now, 0).expect("its turn has come");
    let wait = pace.ask(now, 0).expect_err("it must wait");
    assert!(wait > INTERVAL_MAX / 2 && wait <= INTERVAL_MAX, "{wait:?}");
}

#[test]
fn tokens_that_an_answer_did_not_need_are_free_when_the_provider_says_so() {
    let check = |left: f64, expected: usize| {
        let mut pace = pace();
        let tokens = |left| Limit {
            whole: 6000.0,
            left,
            reset: None,
        };
        let first = pace.ask(START, 1000).expect("nothing is known yet");
        pace.heard(START, &first, [None, Some(tokens(5000.0))]);
        let second = pace.ask(START, 1000).expect("5000 are left");
        pace.answered(&first, 0);
        pace.heard(START, &second, [None, Some(tokens(left))]);
        assert_eq!(burst(&mut pace, START, 1000), expected, "{left}");
    };
    // As estimated; less than estimated; more, for others use it as well.
    check(4000.0, 4);
    check(6000.0, 5);
    check(1500.0, 1);
}

/// What other nodes say of the rate.
fn found(requests: u32) -> ProviderPace {
    ProviderPace {
        requests: Some(requests),
        tokens: None,
        ago: Millis(0),
    }
}

#[test]
fn the_rate_that_others_have_found_holds_until_the_provider_names_a_limit() {
    let mut pace = pace();
    pace.heed(START, Demand::default(), Some(found(60)));
    let first = pace.ask(START, 0).expect("its turn has come");
    let wait = pace.ask(START, 0).expect_err("it must wait").as_millis();
    assert!((990..=1010).contains(&wait), "{wait}");
    assert_eq!(pace.found(START), None, "it has found nothing itself");
    let limit = Limit {
        whole: 60.0,
        left: 50.0,
        reset: None,
    };
    pace.heard(START, &first, [Some(limit), None]);
    pace.heed(START, Demand::default(), Some(found(0)));
    assert_eq!(burst(&mut pace, START, 0), 50);
    let own = pace.found(START).and_then(|found| found.requests);
    assert_eq!(own, Some(59), "a little less than the limit");
}

#[test]
fn a_false_rate_is_outgrown_where_the_provider_names_none() {
    let mut pace = pace();
    let mut sent = [0; 7];
    for second in 0..420 {
        let now = START + Duration::from_secs(second);
        pace.heed(now, Demand::default(), Some(found(0)));
        let minute = usize::try_from(second / 60).expect("seven minutes");
        sent[minute] += burst(&mut pace, now, 0);
    }
    assert!((15..=30).contains(&sent[0]), "{sent:?}");
    assert!(sent[6] >= 60 * 1000, "nothing holds it any more: {sent:?}");
}

#[test]
fn a_node_keeps_to_its_part_of_a_limit() {
    let mut pace = pace();
    let demand = Demand {
        own: 100.0,
        others: vec![100.0, 100.0],
    };
    pace.heed(START, demand.clone(), None);
    let first = pace.ask(START, 0).expect("nothing is known yet");
    let limit = Limit {
        whole: 60.0,
        left: 59.0,
        reset: None,
    };
    pace.heard(START, &first, [Some(limit), None]);
    assert_eq!(
        burst(&mut pace, START, 0),
        19,
        "a third of what is left beside one for each other"
    );
    // The others have gone.
    pace.heed(
        START,
        Demand {
            others: Vec::new(),
            ..demand
        },
        None,
    );
    let minute = START + Duration::from_mins(1);
    assert_eq!(burst(&mut pace, minute, 0), 58);
}
