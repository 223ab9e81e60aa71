//! Tests of applying the provider reports of other nodes, and of scheduling this node's reports.

use std::sync::Arc;
use std::time::Duration;

use anthill_contracts::job::budget::Millis;
use anthill_contracts::ports::fleet::{ProviderNews, ProviderPace};

use super::{Account, LATER, LIFETIME, MEMBERS_MAX, Others, Peers, REPEAT};

const START: Duration = Duration::from_hours(1);

fn news(about: u64) -> ProviderNews {
    ProviderNews {
        about,
        wanted: 6,
        pace: None,
        closed_for: None,
    }
}

#[test]
fn the_smallest_number_probes_first_and_the_word_of_the_others_ends() {
    let wait = Duration::from_secs(3);
    let check = |closed: &[u64], expected: Option<Duration>| {
        let mut peers = Peers {
            here: 2,
            ..Peers::default()
        };
        for from in [1, 3] {
            let closed_for = closed.contains(&from).then_some(Millis::from(wait));
            peers.hear(
                START,
                from,
                vec![ProviderNews {
                    closed_for,
                    ..news(7)
                }],
            );
        }
        assert_eq!(peers.of(7, START).turn, expected, "{closed:?}");
        assert_eq!(peers.of(7, START).wanted.len(), 2);
        assert_eq!(peers.of(8, START), Others::default(), "of another model");
        assert_eq!(peers.of(7, START + LIFETIME), Others::default());
    };
    check(&[], None);
    check(&[3], Some(Duration::ZERO));
    check(&[1], Some(START + wait + LATER));
    check(&[1, 3], Some(START + wait + LATER));
}

#[test]
fn the_rate_that_was_learned_last_counts() {
    let mut peers = Peers::default();
    for (from, requests, ago) in [(1, 100, 9_000), (2, 60, 1_000), (3, 80, 5_000)] {
        let pace = ProviderPace {
            requests: Some(requests),
            tokens: None,
            ago: Millis(ago),
        };
        let pace = Some(pace);
        peers.hear(START, from, vec![ProviderNews { pace, ..news(7) }]);
    }
    let pace = peers.of(7, START).pace.expect("three were told");
    assert_eq!(pace.requests, Some(60));
}

#[test]
fn more_than_a_fleet_can_say_is_passed_over() {
    let mut peers = Peers::default();
    let models = ProviderNews::MODELS_MAX as u64;
    for from in 0..=MEMBERS_MAX as u64 {
        peers.hear(START, from, (0..=models).map(news).collect());
    }
    assert_eq!(peers.of(0, START).wanted.len(), MEMBERS_MAX);
    assert_eq!(peers.of(models, START), Others::default());
}

#[test]
fn what_is_new_is_said_at_once_and_the_rest_now_and_then() {
    let mut peers = Peers::default();
    let mut check = |now: Duration, news: &[ProviderNews], expected: bool| {
        assert_eq!(peers.is_due(now, news), expected, "{now:?}: {news:?}");
    };
    let closed = ProviderNews {
        closed_for: Some(Millis(1)),
        ..news(7)
    };
    check(START, &[], false);
    check(START, &[news(7)], true);
    check(START, &[news(7)], false);
    check(START, std::slice::from_ref(&closed), true);
    check(START, std::slice::from_ref(&closed), false);
    check(START + REPEAT, &[closed], true);
    // The others need not wait until it has been forgotten.
    check(START + REPEAT, &[], true);
    check(START + REPEAT * 2, &[], false);
}

#[test]
fn nodes_with_other_keys_speak_of_something_else() {
    let about = |url: &str, key: Option<&str>, model: &str| {
        let account = Account::new(&url.parse().expect("a URL"), key, Arc::default());
        account.model(model).news(1.0, None, None).map(|news| news.about)
    };
    let one = about("https://a.example/v1", Some("key"), "m");
    assert!(one.is_some());
    assert_eq!(one, about("https://a.example/v1", Some("key"), "m"));
    for other in [
        about("https://b.example/v1", Some("key"), "m"),
        about("https://a.example/v1", Some("other"), "m"),
        about("https://a.example/v1", Some("key"), "n"),
    ] {
        assert!(other.is_some() && other != one);
    }
    assert_eq!(
        about("http://127.0.0.1/v1", None, "m"),
        None,
        "a server of this machine"
    );
}
