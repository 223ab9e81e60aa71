//! The changes to a signal that preserve or alter its ID.

use proptest::prelude::*;

use super::*;

fn id(text: &str) -> SignalId {
    of("read/html", Polarity::Do, text)
}

fn of(scope: &str, polarity: Polarity, text: &str) -> SignalId {
    let body = SignalBody::Text {
        text: text.to_owned(),
    };
    signal_id(&scope.parse().expect("a scope"), polarity, &body)
}

fn action(schema: &str, args: &str) -> SignalId {
    let body = SignalBody::Action {
        schema: schema.to_owned(),
        args: args.to_owned(),
    };
    signal_id(&"read/html".parse().expect("a scope"), Polarity::Do, &body)
}

#[test]
fn case_and_punctuation_count_but_encoding_does_not() {
    for [one, other] in [
        ["Separate with \",\".", "Separate with \";\"."],
        ["git branch -d", "git branch -D"],
        ["userId", "UserID"],
    ] {
        assert_ne!(id(one), id(other));
    }
    assert_eq!(id("café"), id(" caf\u{200b}e\u{301}\n"));
}

#[test]
fn legacy_ids_ignore_spelling() {
    let id = |text: &str| {
        legacy_id(
            &"read".parse().expect("a scope"),
            Polarity::Do,
            &SignalBody::Text {
                text: text.to_owned(),
            },
        )
    };
    let plain = id("don't skip the first 3 headings of café.html");
    for same in [
        "  Don't   skip the first 3 headings\nof café.html. ",
        "dont skip -- the first 3 headings, of cafe\u{301}.html!",
        "Don\u{2019}t skip the \u{201c}first\u{201d} 3 headings (of café.html)",
        "Don't skip\u{200b} the first 3 head\u{ad}ings of CAFÉ.html",
    ] {
        assert_eq!(id(same), plain, "{same}: {}", canonical_text(same));
    }
}

#[test]
fn meaningful_differences_change_the_id() {
    let texts = [
        "use 3 threads",
        "use -3 threads",
        "use 0.3 threads",
        "use 0 3 threads",
        "use no 3 threads",
        "use a < b",
        "use a > b",
        "use a != b",
        "use a = b",
        "open main.rs",
        "open main rs",
        "use c",
        "use c++",
        "use c#",
        "at 10:30",
        "at 10 30",
        "run -v",
        "run v",
        "split a/b",
        "split a b",
        "do",
        "don't",
    ];
    for (place, text) in texts.iter().enumerate() {
        for other in &texts[..place] {
            assert_ne!(id(text), id(other), "{text} and {other}");
        }
    }
    assert_ne!(of("read", Polarity::Do, "x"), of("read/html", Polarity::Do, "x"));
    assert_ne!(of("read", Polarity::Do, "x"), of("read", Polarity::Avoid, "x"));
}

#[test]
fn action_id_ignores_json_formatting() {
    let plain = action("extract_strategy", r#"{"b":[1,{"d":2,"c":"X"}],"a":0.5}"#);
    assert_eq!(
        plain,
        action(
            "extract_strategy",
            "{ \"a\": 0.5,\n \"b\": [1, {\"c\": \"X\", \"d\": 2}] }"
        )
    );
    assert_ne!(plain, action("other", r#"{"b":[1,{"d":2,"c":"X"}],"a":0.5}"#));
    assert_ne!(
        plain,
        action("extract_strategy", r#"{"b":[1,{"d":2,"c":"x"}],"a":0.5}"#)
    );
    assert_ne!(
        plain,
        action("extract_strategy", r#"{"b":[{"d":2,"c":"X"},1],"a":0.5}"#)
    );
    assert_ne!(action("note", "x"), id("x"));
}

proptest! {
    #[test]
    fn the_canonical_form_is_its_own(text in any::<String>()) {
        let once = canonical_text(&text);
        prop_assert_eq!(canonical_text(&once), once);
    }

    #[test]
    fn so_it_is_where_punctuation_is_dense(text in "[aA5éß' .:,!=_+\u{200b}\u{2019}\u{301}-]{0,24}") {
        let once = canonical_text(&text);
        prop_assert_eq!(canonical_text(&once), once);
    }
}
