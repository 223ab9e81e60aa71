//! Tests of applying the provider reports of other nodes, and of scheduling this node's reports.

use std::sync::Arc;
use std::time::Duration;

use anthill_contracts::job::budget::Millis;
use anthill_contracts::ports::fleet::{ProviderRateLimit, ProviderReport};

use super::{
    MEMBERS_MAX, PROBE_STAGGER, PeerModelStatus, PeerReports, ProviderAccount, REPORT_INTERVAL,
    REPORT_LIFETIME,
};

const START: Duration = Duration::from_hours(1);

fn news(about: u64) -> ProviderReport {
    ProviderReport {
        about,
        wanted: 6,
        pace: None,
        closed_for: None,
    }
}

#[test]
fn lowest_node_probes_first_and_peer_reports_expire() {
    let wait = Duration::from_secs(3);
    let check = |closed: &[u64], expected: Option<Duration>| {
        let mut peers = PeerReports {
            local_node: 2,
            ..PeerReports::default()
        };
        for from in [1, 3] {
            let closed_for = closed.contains(&from).then_some(Millis::from(wait));
            peers.receive(
                START,
                from,
                vec![ProviderReport {
                    closed_for,
                    ..news(7)
                }],
            );
        }
        assert_eq!(peers.model_status(7, START).probe_at, expected, "{closed:?}");
        assert_eq!(peers.model_status(7, START).demands.len(), 2);
        assert_eq!(
            peers.model_status(8, START),
            PeerModelStatus::default(),
            "of another model"
        );
        assert_eq!(
            peers.model_status(7, START + REPORT_LIFETIME),
            PeerModelStatus::default()
        );
    };
    check(&[], None);
    check(&[3], Some(Duration::ZERO));
    check(&[1], Some(START + wait + PROBE_STAGGER));
    check(&[1, 3], Some(START + wait + PROBE_STAGGER));
}

#[test]
fn the_most_recently_learned_rate_wins() {
    let mut peers = PeerReports::default();
    for (from, requests, ago) in [(1, 100, 9_000), (2, 60, 1_000), (3, 80, 5_000)] {
        let pace = ProviderRateLimit {
            requests: Some(requests),
            tokens: None,
            ago: Millis(ago),
        };
        let pace = Some(pace);
        peers.receive(START, from, vec![ProviderReport { pace, ..news(7) }]);
    }
    let pace = peers.model_status(7, START).pace.expect("three were told");
    assert_eq!(pace.requests, Some(60));
}

#[test]
fn reports_beyond_the_limits_are_ignored() {
    let mut peers = PeerReports::default();
    let models = ProviderReport::MODELS_MAX as u64;
    for from in 0..=MEMBERS_MAX as u64 {
        peers.receive(START, from, (0..=models).map(news).collect());
    }
    assert_eq!(peers.model_status(0, START).demands.len(), MEMBERS_MAX);
    assert_eq!(peers.model_status(models, START), PeerModelStatus::default());
}

#[test]
fn changes_are_sent_immediately_and_repeated_periodically() {
    let mut peers = PeerReports::default();
    let mut check = |now: Duration, news: &[ProviderReport], expected: bool| {
        assert_eq!(peers.record_if_due(now, news), expected, "{now:?}: {news:?}");
    };
    let closed = ProviderReport {
        closed_for: Some(Millis(1)),
        ..news(7)
    };
    check(START, &[], false);
    check(START, &[news(7)], true);
    check(START, &[news(7)], false);
    check(START, std::slice::from_ref(&closed), true);
    check(START, std::slice::from_ref(&closed), false);
    check(START + REPORT_INTERVAL, &[closed], true);
    // The others need not wait until it has been forgotten.
    check(START + REPORT_INTERVAL, &[], true);
    check(START + REPORT_INTERVAL * 2, &[], false);
}

#[test]
fn reports_are_scoped_to_url_key_and_model() {
    let about = |url: &str, key: Option<&str>, model: &str| {
        let account = ProviderAccount::new(&url.parse().expect("a URL"), key, Arc::default());
        account
            .model(model)
            .report(1.0, None, None)
            .map(|news| news.about)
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
