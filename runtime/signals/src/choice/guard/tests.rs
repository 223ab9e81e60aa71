//! Guard matching, modes and circuit breakers.

use serde_json::json;

use super::*;

const NOW: u64 = 1_790_000_000_000;

fn predicate(at: &str, is: ValueTest) -> Predicate {
    Predicate {
        at: at.to_owned(),
        is,
    }
}

fn state(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
    let owned = |(key, value): &(&str, &str)| ((*key).to_owned(), (*value).to_owned());
    pairs.iter().map(owned).collect()
}

fn scope(path: &str) -> ScopePath {
    path.parse().expect("a path")
}

#[test]
fn each_predicate_matches_only_the_intended_values() {
    let args = json!({
        "path": "notes/ants.md", "limit": 50, "ratio": 2.5, "long": "100000000000000000000", "huge": u64::MAX, "deep": {"list": [1, 2, 3]},
        "nothing": null, "a/b": "slash", "flag": true,
    });
    let text = |text: &str| text.to_owned();
    let cases = [
        ("/path", ValueTest::Present, true),
        ("/absent", ValueTest::Present, false),
        ("/nothing", ValueTest::Present, false),
        ("/deep/list/2", ValueTest::Present, true),
        ("/a~1b", ValueTest::Present, true),
        ("", ValueTest::Present, true),
        ("/path", ValueTest::Equals(text("\"notes/ants.md\"")), true),
        ("/path", ValueTest::Equals(text("\"notes/ants\"")), false),
        ("/limit", ValueTest::Equals(text("50")), true),
        ("/limit", ValueTest::Equals(text("\"50\"")), false),
        ("/flag", ValueTest::Equals(text("true")), true),
        ("/deep", ValueTest::Equals(text("{\"list\": [1, 2, 3]}")), true),
        ("/nothing", ValueTest::Equals(text("null")), true),
        ("/absent", ValueTest::Equals(text("null")), false),
        ("/path", ValueTest::Equals(text("no json")), false),
        ("/path", ValueTest::Prefix(text("notes/")), true),
        ("/path", ValueTest::Prefix(text("ants")), false),
        ("/limit", ValueTest::Prefix(text("5")), false),
        ("/path", ValueTest::Contains(text("ants")), true),
        ("/path", ValueTest::Contains(text("bees")), false),
        ("/limit", ValueTest::Above(49), true),
        ("/limit", ValueTest::Above(50), false),
        ("/ratio", ValueTest::Above(2), true),
        ("/ratio", ValueTest::Above(3), false),
        ("/huge", ValueTest::Above(i64::MAX), true),
        ("/long", ValueTest::Above(i64::MAX), true),
        ("/long", ValueTest::Equals(text("100000000000000000000")), true),
        ("/long", ValueTest::Equals(text("100000000000000000001")), false),
        ("/path", ValueTest::Above(0), false),
        ("/path", ValueTest::LongerThan(12), true),
        ("/path", ValueTest::LongerThan(13), false),
        ("/deep/list", ValueTest::LongerThan(2), true),
        ("/deep/list", ValueTest::LongerThan(3), false),
        ("/limit", ValueTest::LongerThan(0), false),
    ];
    for (at, is, expected) in cases {
        let guard = Guard {
            tool: "search".to_owned(),
            when: vec![predicate(at, is.clone())],
            state: BTreeMap::new(),
        };
        let found = matches(&guard, "search", &args, &BTreeMap::new());
        assert_eq!(found, expected, "{at} {is:?}");
        assert!(!matches(&guard, "read", &args, &BTreeMap::new()), "{at} {is:?}");
    }
}

#[test]
fn all_conditions_must_hold_and_unknown_values_do_not() {
    let guard = Guard {
        tool: "search".to_owned(),
        when: vec![
            predicate("/query", ValueTest::Contains("*".to_owned())),
            predicate("/limit", ValueTest::Above(10)),
        ],
        state: state(&[("document_kind", "html")]),
    };
    let html = state(&[("document_kind", "html"), ("role", "generalist")]);
    let both = json!({"query": "a*", "limit": 11});
    let one = json!({"query": "a*", "limit": 10});
    assert!(matches(&guard, "search", &both, &html));
    assert!(!matches(&guard, "search", &one, &html));
    assert!(!matches(&guard, "search", &both, &BTreeMap::new()));
    assert!(!matches(
        &guard,
        "search",
        &both,
        &state(&[("document_kind", "text")])
    ));
}

#[test]
fn invalid_guards_are_rejected() {
    let guard = |tool: &str, when: Vec<Predicate>| Guard {
        tool: tool.to_owned(),
        when,
        state: BTreeMap::new(),
    };
    let present = || predicate("/a", ValueTest::Present);
    assert_eq!(
        validate(&guard("search", vec![present(); CONDITIONS_MAX])),
        Ok(())
    );
    for wrong in [
        guard("", Vec::new()),
        guard("search", vec![present(); CONDITIONS_MAX + 1]),
        guard("search", vec![predicate("a", ValueTest::Present)]),
        guard(
            "search",
            vec![predicate("/a", ValueTest::Equals("plain".to_owned()))],
        ),
    ] {
        assert!(validate(&wrong).is_err(), "{wrong:?}");
    }
}

fn entry(name: &str, mode: GuardMode) -> GuardEntry {
    GuardEntry {
        signal: SignalId::of_parts(&[name.as_bytes()]),
        scope: scope("answer"),
        guard: Guard {
            tool: "search".to_owned(),
            when: Vec::new(),
            state: BTreeMap::new(),
        },
        mode,
        evidence: name.to_owned(),
        since: NOW,
        outage: None,
    }
}

/// Judges calls of `search` by a task of the kind `answer/findings`.
struct Court {
    book: GuardBook,
    breakers: Breakers,
}

impl Court {
    fn new(entries: &[GuardEntry]) -> Self {
        Self {
            book: GuardBook::new(entries.to_vec()),
            breakers: Breakers::default(),
        }
    }

    fn judge(&mut self, now: u64, probe_sample: u64) -> GuardVerdict {
        let args = json!({});
        let none = BTreeMap::new();
        let kind = scope("answer/findings");
        let call = GuardedCall {
            tool: "search",
            args: &args,
            scope: Some(&kind),
            state: &none,
            address: None,
            tool_is_healthy: false,
            probe_sample,
            now,
        };
        self.book.decide(&call, &mut self.breakers)
    }
}

fn why(entry: &GuardEntry) -> (SignalId, String) {
    (entry.signal, entry.evidence.clone())
}

#[test]
fn the_strictest_guard_decides() {
    let [advise, warn, block] = [
        entry("advise", GuardMode::Advise),
        entry("warn", GuardMode::Warn),
        entry("block", GuardMode::Block),
    ];
    assert_eq!(Court::new(&[]).judge(0, 0), GuardVerdict::Pass);
    let (signal, said) = why(&advise);
    let advised = GuardVerdict::Advise { signal, why: said };
    assert_eq!(Court::new(std::slice::from_ref(&advise)).judge(0, 0), advised);
    let (signal, said) = why(&warn);
    let warned = GuardVerdict::Warn { signal, why: said };
    assert_eq!(Court::new(&[advise.clone(), warn.clone()]).judge(0, 0), warned);
    let (signal, said) = why(&block);
    let blocked = GuardVerdict::Block { signal, why: said };
    assert_eq!(Court::new(&[advise, block, warn]).judge(0, 0), blocked);
}

#[test]
fn guard_matches_only_its_task_kind() {
    let book = GuardBook::new(vec![entry("block", GuardMode::Block)]);
    let args = json!({});
    let none = BTreeMap::new();
    for (kind, expected) in [
        (Some("answer"), 1),
        (Some("answer/findings"), 1),
        (Some("answers"), 0),
        (Some("read"), 0),
        (None, 0),
    ] {
        let kind = kind.map(scope);
        let call = GuardedCall {
            tool: "search",
            args: &args,
            scope: kind.as_ref(),
            state: &none,
            address: None,
            tool_is_healthy: false,
            probe_sample: 0,
            now: 0,
        };
        assert_eq!(book.matching(&call).len(), expected, "{kind:?}");
    }
}

#[test]
fn breaker_allows_one_probe_after_its_cool_down() {
    let mut breaker = Breaker::default();
    assert!(
        !breaker.allows(COOL_DOWN_MS, 0, u64::MAX),
        "what never blocked is not probed"
    );
    breaker.record_block(100);
    breaker.record_block(5_000);
    assert!(!breaker.allows(COOL_DOWN_MS, 0, 99 + COOL_DOWN_MS));
    let half_open = 100 + COOL_DOWN_MS;
    assert!(
        breaker.allows(COOL_DOWN_MS, 0, half_open),
        "the cool-down counts from the first call"
    );
    for chance in 1..PROBE_ONE_IN {
        assert!(!breaker.allows(COOL_DOWN_MS, chance, half_open));
    }
    breaker.start_probe(half_open);
    assert!(!breaker.allows(COOL_DOWN_MS, 0, half_open + 1));
    assert!(
        breaker.allows(COOL_DOWN_MS, 0, half_open + COOL_DOWN_MS),
        "a lost probe is given up"
    );
    breaker.end_probe(true, half_open + 2);
    assert!(breaker.allows(COOL_DOWN_MS, 0, half_open + 3));
    breaker.start_probe(half_open + 3);
    breaker.end_probe(false, half_open + 4);
    assert_eq!((breaker.probes_ok, breaker.probes_failed), (0, 1));
    assert!(!breaker.allows(COOL_DOWN_MS, 0, half_open + 3 + COOL_DOWN_MS));
    assert!(breaker.allows(COOL_DOWN_MS, 0, half_open + 4 + COOL_DOWN_MS));
}

#[test]
fn three_consecutive_good_probes_lift_a_guard() {
    let mut breaker = Breaker::default();
    breaker.record_block(0);
    for ok in [true, true, false, true, true] {
        breaker.end_probe(ok, 0);
        assert!(!breaker.is_lifted());
    }
    breaker.end_probe(true, 0);
    assert!(breaker.is_lifted() && breaker.allows(COOL_DOWN_MS, 1, 0));
    breaker.end_probe(false, 1);
    assert!(!breaker.is_lifted() && !breaker.allows(COOL_DOWN_MS, 0, 2));
}

#[test]
fn no_probe_while_any_guard_still_blocks() {
    let [stale, fresh] = ["stale", "fresh"].map(|name| entry(name, GuardMode::Block));
    let mut court = Court::new(&[stale.clone(), fresh.clone()]);
    for _ in 0..PROBES_TO_LIFT {
        court.breakers.get_or_insert(stale.signal).end_probe(true, 0);
    }
    let blocked = |verdict| matches!(verdict, GuardVerdict::Block { signal, .. } if signal == fresh.signal);
    assert!(blocked(court.judge(0, 0)));
    assert!(blocked(court.judge(COOL_DOWN_MS, 1)));
    let mut signals = vec![stale.signal, fresh.signal];
    signals.sort();
    assert_eq!(court.judge(COOL_DOWN_MS, 0), GuardVerdict::Probe { signals });
    assert!(blocked(court.judge(COOL_DOWN_MS, 0)), "one probe at a time");
}

#[test]
fn breakers_of_removed_guards_are_dropped() {
    let [gone, stays] = ["gone", "stays"].map(|name| entry(name, GuardMode::Block));
    let mut court = Court::new(&[gone.clone(), stays.clone()]);
    court.judge(0, 1);
    court
        .breakers
        .retain_guards_in(&GuardBook::new(vec![stays.clone()]));
    assert!(court.breakers.get(gone.signal).is_none());
    assert!(court.breakers.get(stays.signal).is_some());
}

/// An outage of the tool at this address.
fn outage(address: Digest) -> GuardEntry {
    GuardEntry {
        outage: Some(address),
        ..entry("outage", GuardMode::Block)
    }
}

/// What happens to a call of the tool at this address, by a task of which nothing is known.
fn called(court: &mut Court, address: Digest, tool_is_healthy: bool, now: u64) -> GuardVerdict {
    let args = json!({});
    let none = BTreeMap::new();
    let call = GuardedCall {
        tool: "search",
        args: &args,
        scope: None,
        state: &none,
        address: Some(address),
        tool_is_healthy,
        probe_sample: 1,
        now,
    };
    court.book.decide(&call, &mut court.breakers)
}

fn is_blocked(verdict: &GuardVerdict) -> bool {
    matches!(verdict, GuardVerdict::Block { .. })
}

#[test]
fn outage_blocks_one_tool_and_probes_with_backoff() {
    let [broken, mended] = ["broken", "mended"].map(|version| Digest::of(version.as_bytes()));
    let outage = outage(broken);
    let signal = outage.signal;
    let mut court = Court::new(std::slice::from_ref(&outage));
    let probed = GuardVerdict::Probe {
        signals: vec![signal],
    };
    assert_eq!(called(&mut court, mended, false, NOW), GuardVerdict::Pass);
    let mut now = NOW;
    for times in [1, 2, 4] {
        let cool_down = times * OUTAGE_COOL_DOWN_MS;
        assert!(is_blocked(&called(&mut court, broken, false, now)));
        assert!(is_blocked(&called(
            &mut court,
            broken,
            false,
            now + cool_down - 1
        )));
        now += cool_down;
        assert_eq!(called(&mut court, broken, false, now), probed);
        assert!(
            is_blocked(&called(&mut court, broken, false, now)),
            "one at a time"
        );
        court.breakers.get_or_insert(signal).end_probe(false, now);
    }
    now += 8 * OUTAGE_COOL_DOWN_MS;
    for _ in 0..=PROBES_TO_LIFT {
        assert_eq!(called(&mut court, broken, false, now), probed, "each call is one");
        court.breakers.get_or_insert(signal).end_probe(true, now);
    }
    let often = Breaker {
        probes_failed: u32::MAX,
        ..Breaker::default()
    };
    assert_eq!(outage.cool_down_ms(&often), COOL_DOWN_MS);
}

/// What another node says must not stop a tool that works here, and an old outage says little.
#[test]
fn recently_working_tool_is_blocked_only_after_local_failures() {
    let address = Digest::of(b"tool");
    for (works, now) in [(true, NOW), (false, NOW + COOL_DOWN_MS)] {
        let mut court = Court::new(&[outage(address)]);
        let mut call = |works: bool| called(&mut court, address, works, now);
        assert!(matches!(call(works), GuardVerdict::Probe { .. }));
        assert!(matches!(call(works), GuardVerdict::Probe { .. }), "also at once");
        let breaker = court.breakers.get_or_insert(outage(address).signal);
        // Both are lost.
        breaker.end_probe(false, now);
        breaker.end_probe(false, now);
        assert_eq!(breaker.probes_failed, 1);
        assert!(is_blocked(&called(&mut court, address, false, now)));
    }
}
