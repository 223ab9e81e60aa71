//! Tests of invalid bundle folders: each error is reported in one line.

use std::sync::Arc;

use anthill_contracts::job::plan::NodeKind;
use anthill_contracts::ports::program::Program;

use super::knowledge::LESSONS_MAX;
use super::*;

const GOOD: [(&str, &str); 4] = [
    ("bundle.toml", "name = \"sums\"\n"),
    (
        "roles/adder.md",
        "---\nanthill:\n  output: sum\n---\nAdd the numbers.\n",
    ),
    ("contracts/sum.json", "{\"type\": \"object\"}"),
    ("programs/check", "#!/bin/sh\n"),
];

pub(super) fn known() -> RuntimeCatalog {
    RuntimeCatalog {
        tools: [
            "search",
            "read_file",
            "list_files",
            "grep",
            "glob",
            "post_artifact",
            "claim",
        ]
        .map(str::to_owned)
        .into(),
        has_program: Some(|name| name == "sh"),
        ..RuntimeCatalog::default()
    }
}

/// What is read of a good bundle in which some files are others; an empty one is gone.
pub(super) fn reading(changed: &[(&str, &str)]) -> ParsedBundle {
    let files = GOOD.iter().chain(changed);
    let mut files: Files = files
        .map(|(path, text)| ((*path).to_owned(), text.as_bytes().to_vec()))
        .collect();
    files.retain(|_, text| !text.is_empty());
    read(&files, &known())
}

#[track_caller]
fn check(path: &str, text: &str, expected: &str) {
    let flaws = reading(&[(path, text)]).flaws;
    let told: Vec<String> = flaws.iter().map(ToString::to_string).collect();
    assert!(
        told.len() == 1 && told[0].starts_with(expected) && told[0].contains("(remedy: "),
        "expected one flaw that begins with\n  {expected}\nfound {told:#?}"
    );
}

fn role(keys: &str) -> String {
    format!("---\nname: one\nanthill:\n{keys}\n---\nDo it.\n")
}

#[test]
fn a_valid_bundle_loads_with_a_default_plan() {
    let reading = reading(&[]);
    assert_eq!(reading.flaws, []);
    let plan = &reading.bundle.plans["default"];
    let nodes: Vec<_> = plan
        .iter()
        .map(|node| (node.kind, node.role.as_deref()))
        .collect();
    assert_eq!(nodes, [(NodeKind::Agent, Some("adder"))]);
    assert_eq!(reading.bundle.default_plan(5), "default");
    assert_eq!(reading.files.files.len(), 1);
}

#[test]
fn each_error_is_reported_with_its_line() {
    check("bundle.toml", "nam = \"sums\"\n", "bundle.toml:1: ");
    check(
        "bundle.toml",
        "name = \"My Sums\"\n",
        "bundle.toml:1: invalid name `My Sums`",
    );
    check(
        "contracts/sum.json",
        "{\"type\": \"objekt\"}",
        "contracts/sum.json:1: invalid JSON Schema: ",
    );
    check("contracts/sum.json", "{\"type\":\n", "contracts/sum.json:2: ");
    check(
        "contracts/sum.json",
        "{\n  \"type\": \"object\",\n  \"properties\": {\n    \"type\": {},\n    \"sum\": {\"type\": \"numbr\"}\n  }\n}",
        "contracts/sum.json:5: invalid JSON Schema: ",
    );
    check(
        "plans/default.toml",
        "[[nodes]]\nid = \"a\"\nkind = \"agnet\"\n",
        "plans/default.toml:3: ",
    );
    check(
        "roles/one.md",
        "---\nname: one\nDo it.\n",
        "roles/one.md:1: unterminated front matter",
    );
    check("roles/one.md", &role("  outptu: text"), "roles/one.md:4: ");
    check("roles/one.md", &role("  input: [item]"), "roles/one.md:4: ");
    check(
        "roles/one.md",
        &role("  output: total"),
        "roles/one.md:4: contract `total` not found",
    );
    check(
        "roles/one.md",
        &role("  compose: brief"),
        "roles/one.md:4: unknown composer `brief`",
    );
    check(
        "roles/one.md",
        &role("  checks: [lint]"),
        "roles/one.md:4: unknown check `lint`",
    );
    check(
        "roles/one.md",
        "---\ntools: [serach]\nanthill: {}\n---\n",
        "roles/one.md:2: unknown tool `serach`; did you mean `search`?",
    );
    check(
        "roles/one.md",
        "---\nanthill: {}\n---\nAnswer\n{{ gaol }}\n",
        "roles/one.md:5: unknown variable `gaol`",
    );
}

#[test]
fn ignored_keys_and_unknown_template_names_are_reported() {
    let at = "roles/one.md";
    check(
        at,
        "---\noutput: text\nanthill: {}\n---\n",
        "roles/one.md:2: `output` is ignored at the top level; move it under `anthill:`",
    );
    check(
        at,
        "---\nname: one\ntolls: [search]\n---\n",
        "roles/one.md:3: unknown key `tolls`; did you mean `tools`?",
    );
    check(
        at,
        "\n---\nname: one\n---\nDo it.\n",
        "roles/one.md:2: the front matter must start on the first line",
    );
    check(
        at,
        "---\nanthill: {}\n---\n\n{{ goal | shout }}\n",
        "roles/one.md:5: filter shout is unknown",
    );
    check(
        at,
        "---\nanthill: {}\n---\n{% include \"ruls\" %}\n",
        "roles/one.md:4: ",
    );
    check(
        at,
        &role("  user: \"{{ gaol }}\""),
        "roles/one.md:4: unknown variable `gaol`; did you mean `goal`?",
    );
}

/// Bundles are data: none of them may hold up whoever reads it.
#[test]
fn a_runaway_template_is_rejected() {
    let loops = "{% for a in range(99999) %}{% for b in range(99999) %}{% endfor %}{% endfor %}";
    let floods = format!("{{% for a in range(99999) %}}{}{{% endfor %}}", "x".repeat(1000));
    for (template, told) in [
        (loops, "rendering exceeds the limit of"),
        (&*floods, "the rendered text exceeds"),
    ] {
        let flaws = reading(&[("roles/one.md", &format!("---\nanthill: {{}}\n---\n{template}\n"))]).flaws;
        assert!(flaws.len() == 1 && flaws[0].message.contains(told), "{flaws:?}");
    }
}

/// Below `run` and `checks` the nearest key was not named, and a key within `may` was told on the line of `run`.
#[test]
fn misspelt_keys_are_reported_at_any_depth() {
    let check = |keys: &str, expected: &str| {
        let file = role(keys);
        check("roles/one.md", &file, &format!("roles/one.md:{expected}"));
    };
    check(
        "  run:\n    program: [sh]\n    second_max: 5",
        "6: unknown key `second_max` in `anthill.run`; did you mean `seconds_max`?",
    );
    check(
        "  run: {progam: [sh]}",
        "4: unknown key `progam` in `anthill.run`; did you mean `program`?",
    );
    check(
        "  run:\n    program: [sh]\n    may:\n      netwrk: true",
        "7: unknown key `netwrk` in `anthill.run.may`; did you mean `network`?",
    );
    check(
        "  checks:\n    - program: [sh]\n      speeks: text",
        "6: unknown key `speeks` in `anthill.checks[0]`; did you mean `speaks`?",
    );
    check(
        "  checks: [{opinon: one}]",
        "4: unknown key `opinon` in `anthill.checks[0]`; did you mean `opinion`?",
    );
}

#[test]
fn malformed_run_and_check_entries_are_reported() {
    let check = |keys: &str, expected: &str| {
        let file = role(keys);
        check("roles/one.md", &file, &format!("roles/one.md:4: {expected}"));
    };
    let run = "`anthill.run`: expected `program: [NAME, ARGUMENT..]`, `agent: NAME`, `worker: {}` or `native: NAME`";
    for keys in [
        "{program: [sh], native: join}",
        "{native: join, seconds_max: 5}",
        "{worker: {}, program: [sh]}",
        "{opinion: one}",
        "sh programs/check",
        "[sh, programs/check]",
    ] {
        check(&format!("  run: {keys}"), run);
    }
    check(
        "  run: {program: []}",
        "`anthill.run`: invalid program: expected at least a program name",
    );
    check(
        "  checks: [{native: quotes}]",
        "`anthill.checks[0]`: expected the name of a check, `opinion: ROLE` or `program: ",
    );
}

#[test]
fn invalid_takes_and_models_are_reported() {
    check(
        "roles/one.md",
        &role("  takes: [sums]"),
        "roles/one.md:4: the role takes `sums`, which no role produces",
    );
    check(
        "roles/one.md",
        &role("  models: [a/b]\n  output: opinion"),
        "roles/one.md:4: `models` applies only to workers",
    );
    check(
        "roles/one.md",
        &role("  models: [a/b, a/b]"),
        "roles/one.md:4: the model `a/b` is listed twice",
    );
    check("roles/one.md", &role("  models: [small]"), "roles/one.md:4: ");
}

#[test]
fn an_unusable_bundle_is_reported() {
    check("roles/adder.md", "", "bundle.toml: the bundle has no role");
    check(
        "contracts/sum.json",
        "{\"type\": \"array\"}",
        "roles/adder.md:3: the contract `sum` has the type `array`",
    );
    let asking = role("  checks: [{opinion: adder}]");
    check(
        "roles/one.md",
        &asking,
        "roles/one.md:4: the `opinion` check refers to the role `adder`, which does not output an opinion",
    );
}

#[test]
fn programs_that_cannot_start_are_reported() {
    let check =
        |program: &str, expected: &str| check("roles/one.md", &role(&format!("  run: {program}")), expected);
    check("{program: []}", "roles/one.md:4: ");
    check("{program: [sh], seconds: 5}", "roles/one.md:4: ");
    check(
        "{program: [no-such]}",
        "roles/one.md:4: program `no-such` not found on this machine",
    );
    check(
        "{program: [sh, programs/run.sh]}",
        "roles/one.md:4: file `programs/run.sh` not found",
    );
    check(
        "{program: [sh], may: {read: [/srv/texts, notes]}}",
        "roles/one.md:4: invalid path `notes` in `may.read`: expected an absolute path",
    );
    check(
        "{program: [sh], seconds_max: 0}",
        "roles/one.md:4: invalid `seconds_max: 0`",
    );
    let script = [
        ("programs/plain.py", "print(1)\n"),
        (
            "roles/one.md",
            &role("  checks: [{program: [programs/plain.py]}]"),
        ),
    ];
    let flaws = reading(&script).flaws;
    assert_eq!(flaws.len(), 1, "{flaws:?}");
    assert_eq!(
        flaws[0].message,
        "invalid program `programs/plain.py`: expected a shebang line"
    );
}

#[test]
fn program_timeout_is_limited() {
    let longest = Program::SECONDS_MAX;
    let running = |seconds: u32| role(&format!("  run: {{program: [sh], seconds_max: {seconds}}}"));
    assert_eq!(reading(&[("roles/one.md", &running(longest))]).flaws, []);
    let above = longest + 1;
    check(
        "roles/one.md",
        &running(above),
        &format!("roles/one.md:4: invalid `seconds_max: {above}`"),
    );
}

#[test]
fn silence_timeout_is_accepted_only_if_enforceable() {
    let silent = |more: &str| role(&format!("  run: {{program: [sh], seconds_max: 60, {more}}}"));
    assert_eq!(
        reading(&[("roles/one.md", &silent("silence_seconds_max: 60"))]).flaws,
        []
    );
    for (run, seconds) in [
        (silent("silence_seconds_max: 0"), 0),
        (silent("silence_seconds_max: 61"), 61),
        (silent("silence_seconds_max: 5, speaks: text"), 5),
        (role("  checks: [{program: [sh], silence_seconds_max: 7}]"), 7),
    ] {
        let expected = format!("invalid `silence_seconds_max: {seconds}`");
        let flaws = reading(&[("roles/one.md", &run)]).flaws;
        assert!(
            flaws.iter().any(|flaw| flaw.message == expected),
            "{run}: {flaws:?}"
        );
    }
}

#[test]
fn a_coding_assistant_role_loads_unchanged() {
    let text = "---\nname: reviewer\ndescription: Use it after a change.\ntools: Read, Grep, Bash\nmodel: inherit\ncolor: red\n---\n\
                You review {{ code }} and {% nothing %} else.\n";
    let reading = reading(&[("roles/reviewer.md", text)]);
    assert_eq!(reading.flaws, []);
    let role = &reading.bundle.roles["reviewer"];
    assert_eq!(role.tools, ["grep", "read_file", "search"]);
    assert!(role.verbatim);
    assert_eq!(role.system, "You review {{ code }} and {% nothing %} else.\n");
    let warned: Vec<_> = reading
        .warnings
        .iter()
        .filter(|flaw| flaw.file == "roles/reviewer.md")
        .map(|flaw| (flaw.line, &*flaw.message))
        .collect();
    assert_eq!(warned.len(), 1, "{warned:?}");
    assert!(
        warned[0].0 == 4 && warned[0].1.starts_with("unknown tool `Bash`"),
        "{warned:?}"
    );
}

#[test]
fn plan_is_inferred_from_unambiguous_roles() {
    let item = role("  input: item").replace("name: one", "name: reader");
    let outputs = role("  input: outputs").replace("name: one", "name: writer");
    let without = ("roles/adder.md", "");
    let two = reading(&[without, ("roles/reader.md", &item), ("roles/writer.md", &outputs)]);
    assert_eq!(two.flaws, []);
    let nodes: Vec<_> = two.bundle.plans["default"]
        .iter()
        .map(|node| (node.id.as_str(), node.kind, node.deps.join(" ")))
        .collect();
    let expected = [
        ("documents", NodeKind::List, String::new()),
        ("reader", NodeKind::Map, "documents".to_owned()),
        ("writer", NodeKind::Reduce, "reader".to_owned()),
    ];
    assert_eq!(nodes, expected);
    let reader = two.bundle.plans["default"].node("reader").expect("it is there");
    assert!(reader.optional, "one document that fails must not cost the rest");
    let alone = reading(&[without, ("roles/reader.md", &item)]);
    let roles = alone.bundle.plans["default"]
        .iter()
        .filter_map(|node| node.role.as_deref());
    assert_eq!(roles.collect::<Vec<_>>(), ["reader", "join"]);
    let unclear = reading(&[("roles/reader.md", &item)]);
    assert!(
        unclear.bundle.plans.is_empty(),
        "two roles, and nothing says who begins"
    );
}

#[test]
fn an_ignored_file_is_only_a_warning() {
    let reading = reading(&[("roles/two.txt", "Do it."), ("plans/a.json", "{}")]);
    assert_eq!(reading.flaws, []);
    let files: Vec<&str> = reading.warnings.iter().map(|flaw| flaw.file.as_str()).collect();
    assert_eq!(files, ["plans/a.json", "roles/two.txt"]);
}

/// Work that was done in other ways is not taken over, so that the new ones are tried.
#[test]
fn different_strategies_change_the_role_digest() {
    let digest = |ways: &str| {
        let role = role("  strategies: [way]");
        let bundle = reading(&[("contracts/way.json", ways), ("roles/one.md", &role)]).bundle;
        let roles = crate::roles::Roles::new(Arc::new(bundle)).expect("it is ready");
        roles.get("one").expect("a role").digest
    };
    let usual = digest("{\"enum\": [\"short\", \"long\"]}");
    assert_eq!(digest("{ \"enum\": [\"short\", \"long\"] }"), usual);
    assert_ne!(digest("{\"enum\": [\"short\", \"wordy\"]}"), usual);
}

#[test]
fn strategies_must_be_passed_to_the_agent() {
    let flaws = |keys: &str| {
        let way = ("contracts/way.json", "{\"enum\": [\"short\", \"long\"]}");
        let role = role(&format!("  strategies: [way]\n{keys}"));
        let flaws = reading(&[way, ("roles/one.md", &role)]).flaws;
        let told: Vec<String> = flaws.iter().map(ToString::to_string).collect();
        told.join("\n")
    };
    assert_eq!(flaws("  output: text"), "");
    assert_eq!(flaws("  run: {program: [sh]}"), "");
    assert_eq!(flaws("  user: \"{{ goal }} {{ signals }}\""), "");
    assert_eq!(
        flaws("  user: \"{% if body %}{{ body | length }}{% include 'signals' %}{% endif %}\""),
        ""
    );
    let deaf = [
        (
            "  user: \"The signals of {{ goal }}\"",
            "{% include \"signals\" %}",
        ),
        ("  run: {program: [sh], speaks: text}", "remove `speaks: text`"),
        ("  output: opinion", "not critics"),
    ];
    for (keys, remedy) in deaf {
        let told = flaws(keys);
        let begin = "roles/one.md:4: the selected strategy is never passed to the agent";
        assert!(told.starts_with(begin) && told.contains(remedy), "{told}");
    }
}

#[test]
fn too_many_lessons_are_rejected() {
    let flaws = |count: usize| {
        let lesson = r#"{"scope": "read", "polarity": "do", "text": "Read the title first."}"#;
        let lessons = format!("{lesson}\n").repeat(count);
        reading(&[("knowledge/prior.jsonl", lessons.as_str())]).flaws
    };
    assert_eq!(flaws(LESSONS_MAX), []);
    let refused = flaws(LESSONS_MAX + 1);
    assert!(
        refused.len() == 1 && refused[0].file == "knowledge/prior.jsonl",
        "{refused:?}"
    );
}
