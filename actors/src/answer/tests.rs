//! Tests of parsing answers out of model output, and of the errors for invalid answers.

use anthill_bundle::{Contract, schema_of};
use anthill_contracts::job::prompts::PromptVersion;
use anthill_contracts::ports::model::OpinionAnswer;
use serde_json::json;

use super::*;

fn reasons(flaws: &[Violation]) -> Vec<String> {
    flaws
        .iter()
        .map(|flaw| format!("{}: {}", flaw.reason, flaw.detail))
        .collect()
}

fn contract(schema: Value) -> Contract {
    Contract::new("answer", schema.into()).expect("it is a schema")
}

#[test]
fn answers_are_extracted_from_model_output() {
    let opinions = contract(schema_of::<OpinionAnswer>());
    let accepted = [
        "{\"accept\": true}",
        "  {\"accept\": true, \"reasons\": []}\n",
        "```json\n{\"accept\": true}\n```",
        "Here is my opinion:\n\n{\"accept\": true}\n\nI hope {it} helps.",
        "Take the set {x}:\n```\n{\"accept\": true}\n```\n",
        "<think>{\"accept\": false}</think>{\"accept\": true}",
    ];
    for text in accepted {
        let opinion = parse_answer(text, &opinions);
        assert!(opinion.is_ok_and(|opinion| opinion["accept"] == true), "{text}");
    }
}

#[test]
fn violations_name_their_location() {
    let claims = contract(json!({
        "type": "object",
        "required": ["claims"],
        "properties": { "claims": { "items": { "properties": { "text": { "type": "string" } } } } },
    }));
    let long = " ".repeat(ANSWER_BYTES_MAX + 1);
    let refused: [(&str, &str); 7] = [
        ("", "contract_violation: the answer contains no JSON object"),
        (
            "I cannot.",
            "contract_violation: the answer contains no JSON object",
        ),
        (
            "{\"claims\": [{\"text\": \"Ants",
            "contract_violation: the answer's JSON is incomplete",
        ),
        (
            "{\"claims\": oops}",
            "contract_violation: the answer is not valid JSON",
        ),
        (
            "{\"claims\": [{\"text\": 7, \"quotes\": []}]}",
            "contract_violation: /claims/0/text: value is not of type \"string\"",
        ),
        (
            "{\"sections\": []}",
            "contract_violation: the answer: \"claims\" is a required property",
        ),
        (&long, "too_long: the answer has 1048577 bytes"),
    ];
    for (text, expected) in refused {
        let flaws = parse_answer(text, &claims).expect_err("this is no answer");
        assert!(
            reasons(&flaws)[0].starts_with(expected),
            "{:?} for {expected}",
            reasons(&flaws)
        );
    }
}

#[test]
fn an_earlier_object_never_replaces_an_invalid_answer() {
    let card = contract(json!({ "required": ["sim"], "properties": { "sim": { "type": "integer" } } }));
    for last in [
        r#"{"sim": 7.5}"#,
        r#"{"sim": null}"#,
        r#"{"SIM": 7}"#,
        r#"{"answer": {"sim": 7}}"#,
        r#"{"error": "the text has no number"}"#,
        "{}",
    ] {
        let mut expected = parse_answer(last, &card).expect_err("it is invalid");
        assert_eq!(expected.len(), 1, "{last}");
        expected.push(violation(
            ReasonCode::ContractViolation,
            LAST_OBJECT_ADVICE.to_owned(),
        ));
        let text = format!(r#"In the form {{"sim": 0}}, it is {last}."#);
        assert_eq!(parse_answer(&text, &card), Err(expected));
        let corrected = format!(r#"Not {last}, but {{"sim": 7}}."#);
        assert_eq!(parse_answer(&corrected, &card), Ok(json!({ "sim": 7 })));
    }
}

#[test]
fn an_unrelated_object_after_the_answer_does_not_replace_it() {
    let card = contract(json!({ "properties": { "sim": { "type": "integer" } } }));
    for remark in ["I removed `catch (e) {}`.", r#"The row was {"id": 3}."#] {
        let flaws = parse_answer(&format!(r#"{{"sim": 7}} {remark}"#), &card);
        assert_eq!(flaws.expect_err("it is ambiguous")[0].detail, LAST_OBJECT_ADVICE);
    }
    let none = r#"The row {"id": 3} has no number, so: {}"#;
    assert_eq!(parse_answer(none, &card), Ok(json!({})));
}

#[test]
fn lessons_after_the_answer_do_not_replace_it() {
    for required in [json!([]), json!(["sim"])] {
        let card = contract(json!({ "required": required, "properties": { "sim": { "type": "integer" } } }));
        let card = card
            .with_lessons(PromptVersion::CURRENT)
            .expect("it has room for a field");
        let text = "{\"sim\": 7}\n{\"lessons\": [{\"polarity\": \"do\", \"text\": \"Count.\"}]}";
        assert_eq!(parse_answer(text, &card), Ok(json!({ "sim": 7 })));
        assert_eq!(list_violation(text, &card), None);
        assert_eq!(parse_lessons(text).len(), 1);
        let bare =
            r#"{"sim": 7} Lessons: [{"polarity": "do", "text": "A."}, {"polarity": "do", "text": "B."}]"#;
        assert_eq!(parse_answer(bare, &card), Ok(json!({ "sim": 7 })));
        assert_eq!(list_violation(bare, &card), None);
        assert!(parse_answer("{\"sim\": 7,}\n{\"lessons\": []}", &card).is_err());
        assert!(list_violation(&format!("{{\"sim\": 6}}\n{text}"), &card).is_some());
    }
}

#[test]
fn a_list_of_different_answers_is_rejected() {
    let any = contract(json!({ "type": "object" }));
    for list in [
        r#"Here: [{"a": 0}, {"a": 1}, {"a": 1}]"#,
        "{\"a\": 0}\n{\"a\": 1}",
    ] {
        assert!(list_violation(list, &any).is_some(), "{list}");
    }
    let schema = json!({ "required": ["a"], "properties": { "a": { "type": "integer" } } });
    let whole = contract(schema.clone());
    assert!(list_violation(r#"[{"a": 7.5, "note": "x"}, {"a": 1}]"#, &whole).is_some());
    assert_eq!(list_violation(&format!("{schema}\n{{\"a\": 1}}"), &whole), None);
    for one in [r#"{"a": 1} {"a": 1}"#, r#"{"a": 0} No, rather: {"a": 1}"#] {
        assert_eq!(list_violation(one, &any), None);
    }
}

/// Strict schemas have models write every field; a small one had made up the age of a person.
#[test]
fn null_is_treated_as_an_omitted_field() {
    let home = json!({
        "type": "object",
        "required": ["town", "street"],
        "properties": {
            "town": { "type": "string" },
            "rooms": { "type": "integer" },
            "street": { "type": ["string", "null"] },
        },
    });
    let person = contract(json!({
        "type": "object",
        "required": ["name"],
        "properties": {
            "name": { "type": "string" },
            "of/age": { "type": "integer" },
            "title": { "type": ["string", "null"] },
            "towns": { "items": { "properties": { "name": { "type": "string" } } } },
            "home": { "anyOf": [{ "type": "null" }, home] },
        },
    }));
    for (text, expected) in [
        (
            r#"{"name": "Ann", "of/age": null, "title": null, "towns": [{"name": null}]}"#,
            json!({ "name": "Ann", "title": null, "towns": [{}] }),
        ),
        (
            r#"{"name": "Ann", "home": {"town": "Ulm", "rooms": null, "street": null}}"#,
            json!({ "name": "Ann", "home": { "town": "Ulm", "street": null } }),
        ),
    ] {
        assert_eq!(parse_answer(text, &person), Ok(expected));
    }
    assert!(parse_answer(r#"{"name": null}"#, &person).is_err());
}

#[test]
fn a_long_integer_stays_a_string_if_an_alternative_takes_one() {
    let form = |kind: &str| json!({ "properties": { "n": { "type": kind }, "note": { "type": "string" } } });
    let text = r#"{"n": 100000000000000000000, "note": null}"#;
    let either = contract(json!({ "anyOf": [form("number"), form("string")] }));
    assert_eq!(
        parse_answer(text, &either),
        Ok(json!({ "n": "100000000000000000000" }))
    );
    let number = contract(json!({ "anyOf": [form("number"), form("boolean")] }));
    assert_eq!(parse_answer(text, &number), Ok(json!({ "n": 1e20 })));
}

#[test]
fn lessons_are_stripped_from_the_output() {
    let strict = json!({
        "type": "object",
        "additionalProperties": false,
        "properties": { "answer": { "type": "string" } },
    });
    let own = contract(strict);
    let teaching = own
        .with_lessons(PromptVersion::CURRENT)
        .expect("it has room for a field");
    let text = r#"{"answer": "yes", "lessons": [{"polarity": "do", "text": "Ask."}]}"#;
    assert!(parse_answer(text, &own).is_err());
    assert_eq!(parse_answer(text, &teaching), Ok(json!({ "answer": "yes" })));
    assert!(
        contract(json!({ "type": "object" }))
            .with_lessons(PromptVersion::CURRENT)
            .is_none()
    );
}

#[test]
fn lessons_are_parsed_separately() {
    fn lessons_of(text: &str) -> Vec<String> {
        let bodies = parse_lessons(text).into_iter().map(|lesson| match lesson.body {
            SignalBody::Text { text } => format!("{} {text}", lesson.polarity.as_str()),
            SignalBody::Action { .. } => panic!("an agent hands in words"),
        });
        bodies.collect()
    }

    let given = |lessons: &str| lessons_of(&format!(r#"Here: {{"claims": [], "lessons": {lessons}}}"#));
    let good =
        r#"[{"polarity": "do", "text": " Read  the end\nfirst. "}, {"polarity": "avoid", "text": "Guess."}]"#;
    assert_eq!(given(good), ["do Read the end first.", "avoid Guess."]);
    let bad =
        r#"[{"polarity": "maybe", "text": "x"}, {"polarity": "do"}, 7, {"polarity": "do", "text": "..."}]"#;
    assert_eq!(given(bad), Vec::<String>::new());
    let long = format!(r#"[{{"polarity": "do", "text": "{}"}}]"#, "a".repeat(601));
    assert_eq!(given(&long), Vec::<String>::new());
    let many = format!("[{}]", [r#"{"polarity": "do", "text": "a"}"#; 9].join(","));
    assert_eq!(given(&many).len(), 3);
    assert!(lessons_of(r#"{"claims": []}"#).is_empty());
    assert!(lessons_of("no JSON").is_empty());
}
