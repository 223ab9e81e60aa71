//! Integers beyond 64 bits keep their digits, or are rejected.

use anthill_kit::model_server::{ModelServer, Protocol, ToolAsk};
use serde_json::json;

use super::programs::has_python;
use crate::cli::workplace;
use crate::servers::assert_has;

const SIM: &str = "89014103211118510720";

#[test]
fn a_tables_answer_is_exact_or_fails() {
    let place = workplace();
    place.write("sims.csv", "text\nThe first card\n");
    place.write("sim.toml", format!("[[rules]]\ntext = '{{\"sim\": {SIM}}}'\n"));
    let run = |kind: &str| {
        let role = format!("---\nanthill:\n  fields:\n    sim: {kind}\n---\nFind it: {{{{ text }}}}\n");
        place.write("sim.md", role);
        let command = format!("run sim.md --rows sims.csv --model scripted/sim.toml --strict --out {kind}");
        place.run(command.split(' '))
    };
    run("string").ok();
    assert_has(&place.read("string/sim.csv"), &[&format!(",{SIM},succeeded")]);
    let failed = run("integer");
    assert_ne!(failed.exit(), Some(0));
    assert_has(&(failed.stdout() + &failed.stderr()), &["too many digits"]);
}

#[test]
fn a_tool_gets_and_returns_exact_digits_or_is_not_called() {
    if !has_python() {
        return;
    }
    let place = workplace();
    place.write("b/a.md", "---\ntools: [number, text]\n---\nLook it up.\n");
    for (name, kind) in [("number", "int"), ("text", "str")] {
        let body = "    \"\"\"Looks it up.\"\"\"\n    return {\"n\": int(n)}\n";
        let source = format!("# anthill: effect = \"read\"\ndef {name}(n: {kind}) -> dict:\n{body}");
        place.write(format!("b/tools/{name}.py"), source);
    }
    let attempt = |tool: &str, n: &str| place.run(["tool", "try", "b", tool, &format!(r#"{{"n": {n}}}"#)]);
    assert_has(&attempt("text", SIM).ok(), &[SIM]);
    assert_has(&attempt("number", SIM).stderr(), &["too many digits"]);
    let round = format!("1{}", "0".repeat(23));
    assert_has(&attempt("number", &round).ok(), &["1e+23"]);

    let server = ModelServer::start(|call| {
        let args = format!(r#"{{"n": {SIM}}}"#);
        let ask = |name| ToolAsk {
            id: name,
            name,
            args: &args,
        };
        if call.tool_outcomes().is_empty() {
            call.asks(&[ask("number"), ask("text")])
        } else {
            call.says("Done.")
        }
    });
    server.configure(&place, Protocol::Openai, "");
    place
        .run("run b --goal Go --model fake/m --config anthill.toml".split(' '))
        .ok();
    let outcomes = server.calls()[1].tool_outcomes();
    assert_has(&outcomes[0].1, &["too many digits"]);
    assert_has(&outcomes[1].1, &[SIM]);
}

#[test]
fn a_programs_result_keeps_its_digits() {
    if !has_python() {
        return;
    }
    let work = format!(r#"{{"sim": {SIM}}}"#);
    for (speaks, line) in [("", format!(r#"{{"finish": {work}}}"#)), (", speaks: text", work)] {
        let place = workplace();
        let run = format!("{{program: [python3, programs/run]{speaks}}}");
        place.write(
            "b/roles/sim.md",
            format!("---\nanthill:\n  output: json\n  run: {run}\n---\n"),
        );
        place.write(
            "b/programs/run",
            format!("import sys\nsys.stdin.readline()\nprint('{line}')\n"),
        );
        place.run("run b --goal Go --out out".split(' ')).ok();
        let result: serde_json::Value = serde_json::from_str(&place.read("out/b.json")).expect("JSON");
        assert_eq!(result, json!({ "sim": SIM }));
    }
}
