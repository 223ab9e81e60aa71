//! Invalid arguments are rejected with messages that a model can act on.

use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::json;

use super::*;

#[derive(Debug, PartialEq, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Sample {
    /// What to look for.
    #[schemars(length(min = 1, max = 10))]
    query: String,
    /// How many.
    #[serde(default = "three")]
    #[schemars(range(min = 1, max = 5))]
    limit: u32,
}

fn three() -> u32 {
    3
}

fn check(given: &Value, expected: Result<(&str, u32), &str>) {
    let found = ArgumentSchema::for_type::<Sample>().parse::<Sample>(given);
    match expected {
        Ok((query, limit)) => assert_eq!(
            found,
            Ok(Sample {
                query: query.to_owned(),
                limit
            })
        ),
        Err(words) => {
            let told = found.expect_err("the arguments are wrong");
            assert!(told.contains(words), "{told}");
        }
    }
}

#[test]
fn arguments_are_checked_and_defaults_are_filled_in() {
    check(&json!({"query": "ants"}), Ok(("ants", 3)));
    check(&json!({"query": "ants", "limit": 5}), Ok(("ants", 5)));
}

#[test]
fn error_names_the_invalid_argument() {
    check(&json!({}), Err("\"query\" is a required property"));
    check(&json!({"query": 7}), Err("`query`: 7 is not of type \"string\""));
    check(
        &json!({"query": "ants", "limit": 6}),
        Err("`limit`: 6 is greater than the maximum of 5"),
    );
    check(&json!({"query": "ants", "limitt": 2}), Err("limitt"));
    check(&json!("query=ants"), Err("not of type \"object\""));
}

#[test]
fn a_huge_value_is_not_repeated() {
    let told = ArgumentSchema::for_type::<Sample>().parse::<Sample>(&json!({"query": "x".repeat(100_000)}));
    assert!(told.expect_err("it is too long").len() < 400);
}

#[test]
fn schema_is_strict_and_omits_metadata() {
    let arguments = ArgumentSchema::for_type::<Sample>();
    let schema = arguments.schema();
    assert_eq!(schema["type"], "object");
    assert_eq!(schema["additionalProperties"], false);
    assert_eq!(schema["properties"]["query"]["description"], "What to look for.");
    assert_eq!(schema.get("title").or(schema.get("$schema")), None);
}

#[test]
fn long_violation_message_is_truncated() {
    let whole = "é".repeat(VIOLATION_CHARS_MAX);
    assert_eq!(format_violation("", &whole), whole);
    assert_eq!(format_violation("", &format!("{whole}x")), whole);
}

#[test]
fn number_of_reported_violations_is_limited() {
    for wrong in [VIOLATIONS_MAX, VIOLATIONS_MAX + 1] {
        let told = ArgumentSchema::for_type::<Vec<u32>>().parse::<Vec<u32>>(&json!(vec!["x"; wrong]));
        let told = told.expect_err("none of them is a number");
        assert_eq!(told.matches("is not of type").count(), VIOLATIONS_MAX, "{told}");
    }
}
