//! Tests of loading tool files: each error is reported in one line.

use anthill_contracts::job::bundle::RoleRunner;
use anthill_contracts::job::plan::NodeKind;

use super::super::ParsedBundle;
use super::super::tests::reading;
use super::*;

const DAY: (&str, &str) = (
    "contracts/day.json",
    r#"{"type": "object", "properties": {"day": {"type": "string"}}, "required": ["day"]}"#,
);

const PROGRAM: &str = r#"
description = "Adds the lines."
effect = "pure"
arguments = "sum"
program = ["sh", "programs/check"]
"#;

const PAGE: &str = r#"
description = "Says what a euro is worth."
effect = "read"
arguments = "day"
result = "json"
url = "https://api.example.org/rates/{day}"
hosts = ["api.example.org"]
headers = { authorization = "env:RATES_TOKEN" }
"#;

/// What is read of a bundle with this file of a tool.
fn read(text: &str) -> ParsedBundle {
    reading(&[DAY, ("tools/tool.toml", text)])
}

/// A file with one thing written otherwise has one flaw, which begins like this.
#[track_caller]
fn check(file: &str, (right, wrong): (&str, &str), expected: &str) {
    assert!(file.contains(right), "`{right}` stands in the file");
    let flaws = read(&file.replacen(right, wrong, 1)).flaws;
    let told: Vec<String> = flaws.iter().map(ToString::to_string).collect();
    let is_told = told.len() == 1 && told[0].starts_with(&format!("tools/tool.toml{expected}"));
    assert!(
        is_told,
        "expected one flaw that begins with `{expected}`, found {told:#?}"
    );
}

#[test]
fn a_tool_loads_with_a_generated_role() {
    for (file, makes) in [(PROGRAM, TEXT), (PAGE, JSON)] {
        let reading = read(file);
        assert_eq!(reading.flaws, []);
        let tool = &reading.bundle.tools["tool"];
        assert_eq!(tool.result.is_some(), makes == JSON);
        let role = &reading.bundle.roles["tool:tool"];
        assert_eq!(
            (role.output.as_str(), &role.run),
            (makes, &RoleRunner::Tool("tool".to_owned()))
        );
        let plan = &reading.bundle.plans["default"];
        let nodes: Vec<_> = plan
            .iter()
            .map(|node| (node.kind, node.role.as_deref()))
            .collect();
        assert_eq!(
            nodes,
            [(NodeKind::Agent, Some("adder"))],
            "no plan follows from a tool"
        );
    }
    let tool = &read(PROGRAM).bundle.tools["tool"];
    assert_eq!((tool.effect, tool.seconds_max()), (EffectClass::Pure, 600));
    let tool = &read(PAGE).bundle.tools["tool"];
    assert_eq!(
        (tool.effect, tool.seconds_max()),
        (EffectClass::Read, DEFAULT_HTTP_SECONDS)
    );
}

#[test]
fn each_tool_error_is_reported_with_its_line() {
    let program = |change, expected| check(PROGRAM, change, expected);
    program(
        ("effect =", "efect ="),
        ":3: unknown key `efect`; did you mean `effect`?",
    );
    program(
        ("\"pure\"", "\"write\""),
        ":3: `effect`: invalid effect `write`: expected `pure`, `read`, `idempotent_write`, `probeable_write` or",
    );
    program(("\"sum\"", "\"total\""), ":4: contract `total` not found");
    program(
        ("[\"sh\",", "[\"no-such\","),
        ":5: program `no-such` not found on this machine",
    );
    program(
        ("programs/check", "programs/gone"),
        ":5: file `programs/gone` not found",
    );
    program(
        ("[\"sh\", \"programs/check\"]", "[]"),
        ":5: invalid program: expected at least a program name",
    );
    program(
        ("program =", "seconds_max = 0\nprogram ="),
        ":6: invalid `seconds_max: 0`",
    );
    program(
        ("program =", "hosts = [\"a.b\"]\nprogram ="),
        ":6: `hosts` and `headers` apply only to a tool with a `url`",
    );
    program(
        ("program = [\"sh\", \"programs/check\"]", ""),
        ": a tool must have exactly one of `program` and `url`",
    );
    program(
        ("program =", "may = { network = true }\nprogram ="),
        ":3: a tool that uses the network cannot be `pure`",
    );
    let page = |change, expected| check(PAGE, change, expected);
    page(
        ("\"read\"", "\"pure\""),
        ":3: a tool that uses the network cannot be `pure`",
    );
    page(
        ("{day}", "{days}"),
        ":6: `url` uses `{days}`, which is not one of the arguments; did you mean `day`?",
    );
    page(
        ("https://api.", "https://www."),
        ":6: `www.example.org:443` is missing in `hosts`",
    );
    page(
        ("https://", "http://"),
        ":6: invalid URL `http://api.example.org`: expected `https`",
    );
    for host in [
        "{day}.example.org",
        "api.example.org{day}",
        "api.example.org:{day}",
    ] {
        page(("api.example.org", host), ":6: invalid URL `https://");
    }
    page(
        ("[\"api", "[\"https://api"),
        ":7: invalid host `https://api.example.org`",
    );
    page(
        ("env:RATES_TOKEN", "s3cr3t"),
        ":8: `headers.authorization`: invalid secret",
    );
    page(
        ("url =", "env = [\"DAY\"]\nurl ="),
        ":7: `env`, `secrets` and `may` apply only to a tool with a `program`",
    );
}

/// A server that has several sites chooses one by the header `host`, whatever `hosts` says.
#[test]
fn reserved_and_malformed_headers_are_rejected() {
    for name in ["Host", "proxy-authorization", "\"x y\""] {
        check(PAGE, ("authorization", name), ":8: invalid header `");
    }
}

#[test]
fn a_tool_cannot_use_a_builtin_name() {
    let flaws = reading(&[DAY, ("tools/search.toml", PAGE)]).flaws;
    assert_eq!(flaws.len(), 1, "{flaws:?}");
    assert_eq!(flaws[0].message, "`search` is the name of a built-in tool");
}

#[test]
fn a_role_may_call_the_tools_of_its_bundle() {
    let role = "---\ntools: [tool, search]\nanthill: {}\n---\nAnswer.\n";
    let reading = reading(&[DAY, ("tools/tool.toml", PAGE), ("roles/one.md", role)]);
    assert_eq!(reading.flaws, []);
    assert_eq!(reading.bundle.roles["one"].tools, ["search", "tool"]);
}
