//! Tests of which answers are accepted, and which of them replace a row's result.

use serde_json::json;

use super::*;

/// Returns an object with these properties, all required except `days`.
fn object(properties: &Value) -> Value {
    let names = properties.as_object().expect("an object").keys();
    let required: Vec<_> = names.filter(|name| *name != "days").collect();
    json!({ "properties": properties, "required": required, "$defs": { "q": { "enum": ["accounts"] } } })
}

/// Each rejected answer comes with a part of its message.
#[track_caller]
fn judge(properties: &Value, accepted: &[&str], rejected: &[(&str, &str)]) {
    let schema = object(properties);
    for answer in accepted {
        assert_eq!(check(&schema, answer), Ok(()), "{answer}");
    }
    for (answer, part) in rejected {
        let message = check(&schema, answer).expect_err(answer);
        assert!(message.contains(part), "{answer}: {message}");
    }
}

#[test]
fn a_role_with_only_listed_values_needs_one_of_them() {
    judge(
        &json!({ "queue": { "enum": ["accounts", "Bills, refunds", "账户", "card_arrival"] } }),
        &[
            " Accounts\n",
            "It goes to accounts.",
            "queue: bills, refunds",
            r#"queue = "ACCOUNTS""#,
            r#"{"queue": "accounts"}"#,
            "应该是账户",
            "card arrival",
        ],
        &[
            ("acounts", "did you mean `accounts`?"),
            ("legal", "`legal` as `queue`: expected one of accounts, "),
            ("accounts_old", "as `queue`"),
            ("queue=legal", "`legal` as `queue`"),
            (r#"queue = "old accounts""#, "`old accounts`"),
            (r#"queue = """#, "as `queue`"),
            (r#"{"qeue": "accounts"}"#, "no field `qeue`"),
            (r#"{"queue": 1}"#, "`1` as `queue`"),
        ],
    );
}

#[test]
fn beside_free_text_only_typos_and_named_fields_are_rejected() {
    judge(
        &json!({
            "queue": { "enum": ["accounts", "card"] },
            "reason": { "type": "string" },
            "tags": { "type": "array", "items": { "enum": ["refund", "a, b"] } },
        }),
        &[
            "The customer cannot sign in.",
            "cart",
            "lost password, account",
            "reason: lost card, account",
            r#"reason = "x, queue: legal", tags = "refund|refund""#,
            r#"{"tags": ["a, b"], "note": {"a": 1, "queue": 2}}"#,
            r#"tags = """#,
        ],
        &[
            ("Acounts.", "as `queue`"),
            ("acounts (double charge)", "`acounts` as `queue`"),
            ("card, refnud", "as `tags`"),
            ("queue: legal, reason: not card", "`legal` as `queue`"),
            (r#"reason = "card";queue = "legal""#, "`legal` as `queue`"),
            (
                r#"{"note": 1, "queue": "legal", "reason": "card"}"#,
                "`legal` as `queue`",
            ),
            (r#"{"tags": ["refund", "x"]}"#, "`x` as `tags`"),
        ],
    );
}

#[test]
fn numbers_and_booleans_may_be_written_as_people_write_them() {
    judge(
        &json!({ "is_spam": { "type": "boolean" }, "days": { "type": "integer", "maximum": 20 } }),
        &[
            "No",
            "Y",
            "Answer: not spam",
            "about 12",
            "three",
            r#"is_spam = "yes", days = "2""#,
            r#"{"days": null}"#,
        ],
        &[
            ("flase", "expected one of true, false"),
            ("is_spam: maybe", "`maybe` as `is_spam`"),
            (r#"is_spam = "spam""#, "expected one of true, false"),
            ("days: soon, is_spam: 1", "`soon` as `days`"),
            (r#"days = "2.5""#, "a whole number up to 20"),
            ("days = 21", "a whole number up to 20"),
        ],
    );
}

#[test]
fn references_and_nullable_fields_are_checked() {
    judge(
        &json!({
            "queue": { "anyOf": [{ "$ref": "#/$defs/q" }, { "type": "null" }] },
            "count": { "type": ["integer", "null"] },
            "again": { "$ref": "#/properties/again" },
        }),
        &[r#"queue = "null""#, "count: null", "again: anything"],
        &[
            ("queue: legal", "one of accounts"),
            ("count: soon", "a whole number"),
        ],
    );
}

#[test]
fn an_output_without_fields_is_one_field() {
    assert_eq!(check(&json!({ "type": "object" }), "{anything: é"), Ok(()));
    assert!(check(&json!({ "enum": ["up", "down"] }), "left").is_err());
    let text = values(&Value::Null, r#"output = "a (b)" (why)"#);
    assert_eq!(text, Some(vec![("output".to_owned(), json!("a (b)"))]));
}

#[test]
fn only_clear_values_replace_a_result() {
    let mut properties = json!({ "queue": { "enum": ["accounts", "card"] }, "days": { "type": "number" }, "urgent": { "type": "boolean" } });
    let read = |properties: &Value, text| {
        let values = values(&object(properties), text)?;
        Some(Value::Object(values.into_iter().collect()))
    };
    for text in [
        "Accounts",
        "accounts (no, queue: card is wrong)",
        "queue = accounts",
        r#"{"queue": "ACCOUNTS"}"#,
    ] {
        assert_eq!(
            read(&properties, text),
            Some(json!({ "queue": "accounts" })),
            "{text}"
        );
    }
    assert_eq!(
        read(&properties, r#"urgent = "yes"; days: 2.5"#),
        Some(json!({ "urgent": true, "days": 2.5 }))
    );
    for text in [
        "not accounts",
        "accounts, card",
        "1",
        "days: 1,000",
        "queue: card, but ask first",
    ] {
        assert_eq!(read(&properties, text), None, "{text}");
    }
    properties["reason"] = json!({ "type": "string" });
    for text in ["accounts", "reason: lost"] {
        assert_eq!(read(&properties, text), None, "{text}");
    }
    assert_eq!(
        read(&properties, r#"reason = "12""#),
        Some(json!({ "reason": "12" }))
    );
}

#[test]
fn a_correction_is_read_whole_or_not_at_all() {
    let properties = json!({
        "queue": { "enum": ["Billing", "Billing (refund)"] },
        "boxes": { "enum": [1, 1000] },
        "days": { "type": ["integer", "null"] },
    });
    let billing = json!({ "queue": "Billing" });
    let refund = json!({ "queue": "Billing (refund)" });
    let misread: Vec<_> = [
        ("Billing (refund)", &refund),
        ("Billing (refund) (why)", &refund),
        (r#"queue = "Billing (refund)" (why)"#, &refund),
        ("Billing (see (a), then (b))", &billing),
        ("Billing (1) paid, 2) sent)", &billing),
        ("Billing (sorry :()", &billing),
        ("queue: Billing (paid twice), days: 2 (why)", &Value::Null),
        ("boxes: 1,000", &Value::Null),
        ("queue: null", &Value::Null),
        (
            r#"{"queue": "Billing", "days": null }"#,
            &json!({ "queue": "Billing", "days": null }),
        ),
    ]
    .into_iter()
    .filter(|(text, expected)| {
        let values = values(&object(&properties), text);
        values.map_or(Value::Null, |values| values.into_iter().collect()) != **expected
    })
    .map(|(text, _)| text)
    .collect();
    assert!(misread.is_empty(), "{misread:#?}");
    let hint = "did you mean `Billing (refund)`?";
    judge(
        &properties,
        &["Billing (refund)", "Billing (paid twice)"],
        &[("Billing (refnud)", hint), ("queue: Billing (refnud)", hint)],
    );
}

#[test]
fn a_long_integer_is_exact_or_rejected() {
    let properties =
        json!({ "sim": { "type": "integer" }, "sims": { "type": "array" }, "mass": { "type": "number" } });
    judge(
        &properties,
        &["sim: 18446744073709551615", "mass: 89014103211118510000"],
        &[
            ("sim: 89014103211118510000", "too many digits"),
            ("mass: 89014103211118510721", "too many digits"),
            ("sim: 1.23457E+18", "write every digit"),
        ],
    );
    let read = |text| values(&object(&properties), text);
    assert_eq!(read("sim: 89014103211118510721"), None);
    assert_eq!(
        read("mass: 100000000000000000000"),
        Some(vec![("mass".to_owned(), json!(1e20))])
    );
    assert_eq!(
        read("sims: [89014103211118510721]"),
        Some(vec![("sims".to_owned(), json!(r#"["89014103211118510721"]"#))])
    );
}

mod fuzz {
    use anthill_kit::mutation::mutated;

    use super::*;

    /// No answer causes a panic, and quoted text is read unchanged.
    #[test]
    fn corrections() {
        let schema = object(
            &json!({ "queue": { "enum": ["accounts"] }, "days": { "type": "integer" }, "reason": {} }),
        );
        let samples = [
            r#"{"queue": "accounts", "a": [1]}"#,
            "Grüße, days: 2; queue = accounts (a, b)",
        ];
        bolero::check!().with_max_len(600).for_each(|bytes: &[u8]| {
            let text = mutated(&samples, bytes);
            drop((check(&schema, &text), values(&schema, &text)));
            let answer = format!("reason = {}", json!(text));
            assert_eq!(check(&schema, &answer), Ok(()));
            assert_eq!(
                values(&schema, &format!("{answer} (why)")),
                Some(vec![("reason".to_owned(), json!(text))])
            );
        });
    }
}
