//! Tests of the one-line error for each kind of malformed file.

use anthill_contracts::job::spec::JobSpec;

use super::*;

fn check(format: FileSyntax, text: &str, expected: &str) {
    let problem = parse::<JobSpec>(format, text)
        .expect_err("the text is wrong")
        .in_file("job");
    assert_eq!(format!("{} {}", problem.code.id, problem.message), expected);
}

#[test]
fn toml_errors_have_a_location_and_code() {
    let toml = |text, expected| check(FileSyntax::Toml, text, expected);
    toml(
        "name = \"a\"\ngoal = \"b",
        "AH0102 job:2:10: invalid basic string, expected `\"`",
    );
    toml("name = \"a\"\nname = \"b\"", "AH0102 job:2:1: duplicate key");
    toml(
        "name = \"a\"\ngoal = \"b\"\nmodle = \"x/y\"",
        "AH0103 job:3:1: unknown key `modle`; did you mean `model`?",
    );
    toml(
        "name = \"a\"\ngoal = \"b\"\n[budget]\ntokns_in = 5",
        "AH0103 job:4:1: unknown key `tokns_in` in `budget`; did you mean `tokens_in`?",
    );
    toml(
        "name = \"a\"\ngoal = \"b\"\n[budget]\nwall = \"soon\"",
        "AH0104 job:4:8: `budget.wall`: invalid duration `soon`: expected a value such as `90s` or `10m` (expected number at 0)",
    );
    toml(
        "name = \"a\"\ngoal = \"b\"\n[budget]\nsteps = -1",
        "AH0104 job:4:9: `budget.steps`: expected a non-negative integer, found `-1`",
    );
    toml("goal = \"a\"", "AH0104 job:1:1: `name` is missing");
}

#[test]
fn json_errors_have_a_location_and_code() {
    let json = |text, expected| check(FileSyntax::Json, text, expected);
    json(
        "{\"name\": \"a\",\n \"goal\" \"b\"}",
        "AH0102 job:2:9: expected `:`",
    );
    json(
        "{\"name\": \"a\", \"goal\": \"b\",\n \"modle\": \"x/y\"}",
        "AH0103 job:2:8: unknown key `modle`; did you mean `model`?",
    );
    json(
        "{\"name\": \"a\", \"goal\": \"b\", \"budget\": {\"zebra\": 1}}",
        "AH0103 job:1:45: unknown key `zebra` in `budget`; known: tokens_in, tokens_out, usd, tool_calls, steps, wall, agents, search_steps",
    );
    json(
        "{\"name\": \"a\", \"goal\": 7}",
        "AH0104 job:1:23: `goal`: expected a string, found `7`",
    );
    json(
        "{\"name\": \"a\", \"goal\": \"b\"} x",
        "AH0102 job:1:28: trailing characters",
    );
}

#[test]
fn format_follows_the_extension_or_content() {
    let of = |name: &str, text| FileSyntax::detect(Path::new(name), text);
    assert_eq!(of("a/job.JSON", "a = 1"), FileSyntax::Json);
    assert_eq!(of("job.toml", "{}"), FileSyntax::Toml);
    assert_eq!(of("job", "a = 1"), FileSyntax::Toml);
    assert_eq!(
        of(
            "/dev/fd/63",
            "
 {}"
        ),
        FileSyntax::Json
    );
}

#[test]
fn yaml_errors_have_a_location_and_code() {
    let yaml = |text, expected| check(FileSyntax::Yaml, text, expected);
    yaml(
        "name: a\ngoal: b\nmodle: x/y",
        "AH0103 job:3:1: unknown key `modle`; did you mean `model`?",
    );
    yaml(
        "name: a\ngoal: b\nbudget:\n  steps: 5\n  tokns_in: 5",
        "AH0103 job:5:3: unknown key `tokns_in` in `budget`; did you mean `tokens_in`?",
    );
    yaml(
        "name: a\ngoal: [b]",
        "AH0104 job:2:1: `goal`: expected a string, found a list",
    );
    let problem = parse::<JobSpec>(FileSyntax::Yaml, "name: a\ngoal: \"b").expect_err("it does not parse");
    assert_eq!(
        (problem.code.id, problem.line),
        ("AH0102", 2),
        "{}",
        problem.message
    );
}

#[test]
fn a_syntax_error_from_copying_names_its_cause() {
    for (format, text, cause) in [
        (
            FileSyntax::Toml,
            "```toml\nname = \"a\"\n```\n",
            "a Markdown code fence",
        ),
        (FileSyntax::Json, "```json\n{}\n```\n", "a Markdown code fence"),
        (FileSyntax::Toml, "name =\u{a0}\"a\"", "no-break space (U+00A0)"),
        (FileSyntax::Toml, "name\u{a0}= \"a\"", "no-break space (U+00A0)"),
        (
            FileSyntax::Toml,
            "name = \u{201c}a b\u{201d}",
            "typographic quotation mark (U+201C)",
        ),
        (
            FileSyntax::Json,
            "{\u{200b}\"name\": \"a\"}",
            "invisible character (U+200B)",
        ),
        (FileSyntax::Toml, "name = \"a\"\rgoal = \"b\"\r", "LF or CRLF"),
        (FileSyntax::Json, "{\n  // Why.\n}", "does not allow comments"),
        (
            FileSyntax::Json,
            "{\"budget\": {\"usd\": NaN}}",
            "NaN or Infinity",
        ),
        (FileSyntax::Json, "\n", "the file is empty"),
        (FileSyntax::Toml, "name = \"a\u{a0}b c d\" x", "expected newline"),
    ] {
        let message = parse::<JobSpec>(format, text)
            .expect_err("the text is wrong")
            .message;
        assert!(message.contains(cause), "{text:?}: {message}");
    }
}

#[test]
fn a_long_integer_keeps_its_digits_unless_it_is_a_limit() {
    let json = r#"{"enum": [89014103211118510720, 89014103211118510721, -9223372036854775809, 18446744073709551615],
        "89014103211118510720": {"text": "card 89014103211118510720", "const": 25000000000000000000},
        "mass": {"type": "number", "enum": [100000000000000000000]},
        "maximum": 99999999999999999999, "fraction": 0.50000000000000000000}"#;
    let expected = serde_json::json!({
        "enum": ["89014103211118510720", "89014103211118510721", "-9223372036854775809", u64::MAX],
        "89014103211118510720": { "text": "card 89014103211118510720", "const": "25000000000000000000" },
        "mass": { "type": "number", "enum": [1e20] },
        "maximum": 1e20,
        "fraction": 0.5,
    });
    assert_eq!(parse_yaml(json), Ok(expected.clone()));
    let schema = parse_json(json).expect("JSON");
    assert_eq!(long_integers::exact_schema(schema, json), expected);
    let wide = "7".repeat(60);
    let plain = format!("id: {wide} # {wide}\ntext: card {wide}, or {wide}.\n");
    let expected = serde_json::json!({ "id": wide, "text": format!("card {wide}, or {wide}.") });
    assert_eq!(parse_yaml(&plain), Ok(expected));
}
