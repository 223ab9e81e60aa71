//! Integers beyond 64 bits keep their digits, or are rejected.

use anthill_kit::cli::Workplace;
use anthill_kit::cluster::Cluster;
use anthill_kit::model_server::{ModelServer, Protocol, ToolAsk};
use anthill_kit::postgres::Postgres;
use anthill_kit::wait::wait_for;
use serde_json::json;

use super::programs::has_python;
use crate::cli::workplace;
use crate::erasure::{approval, approve};
use crate::servers::assert_has;

/// A float prints these very digits, so only its length marks it as an integer.
const SIM: &str = "89014103211118510000";

#[test]
fn a_tables_answer_is_exact_or_fails() {
    let place = workplace();
    place.write("sims.csv", "text\nThe first card\n");
    place.write("sim.toml", format!("[[rules]]\ntext = '{{\"sim\": {SIM}}}'\n"));
    let run = |kind: &str| {
        let role = format!("---\nanthill:\n  fields:\n    sim: {kind}\n---\nFind it: {{{{ text }}}}\n");
        place.write("sim.md", role);
        let out = if kind.starts_with('[') { "choice" } else { kind };
        let command = format!("run sim.md --rows sims.csv --model scripted/sim.toml --strict --out {out}");
        place.run(command.split(' '))
    };
    run("string").ok();
    assert_has(&place.read("string/sim.csv"), &[&format!(",{SIM},succeeded")]);
    run(&format!("[{SIM}, 89014103211118510001]")).ok();
    assert_has(&place.read("choice/sim.csv"), &[&format!(",{SIM},succeeded")]);
    run("number").ok();
    assert_has(
        &place.read("number/sim.csv"),
        &[",8.901410321111851e+19,succeeded"],
    );
    let failed = run("integer");
    assert_ne!(failed.exit(), Some(0));
    assert_has(&(failed.stdout() + &failed.stderr()), &["too many digits"]);
}

#[test]
fn a_model_repairs_a_rounded_integer_but_no_model_is_asked_to_shorten_one() {
    let exact = "1234567890123456789";
    for (first, calls) in [
        ("1234567890123456789.0", 2),
        ("1.2345678901234568e18", 2),
        (SIM, 1),
    ] {
        let server = ModelServer::start(move |call| {
            let is_repair = String::from_utf8_lossy(call.bytes()).contains("write every digit");
            let sim = if is_repair { exact } else { first };
            call.says(format!(r#"In the form {{"sim": 0}}, it is {{"sim": {sim}}}"#))
        });
        let place = workplace();
        place.write("sims.csv", "text\nThe first card\n");
        let front = "anthill:\n  models: [fake/m, fake/larger]\n  fields:\n    sim: integer";
        place.write("sim.md", format!("---\n{front}\n---\nFind it: {{{{ text }}}}\n"));
        server.configure(&place, Protocol::Openai, "");
        place.run("run sim.md --rows sims.csv --config anthill.toml --out out".split(' '));
        let sim = if first == SIM {
            ",failed".to_owned()
        } else {
            format!("{exact},succeeded")
        };
        assert_has(&place.read("out/sim.csv"), &[&format!("card,{sim}")]);
        assert_eq!(server.calls().len(), calls, "{first}");
    }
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
    assert_has(
        &attempt("number", "1234567890123456789.0").stderr(),
        &["write every digit"],
    );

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

#[test]
fn a_chats_team_keeps_the_digits_across_an_approval_and_a_failover() {
    let Some(postgres) = Postgres::start() else { return };
    let server = ModelServer::start(|call| {
        let is_clerk = call.system().contains("You activate cards.");
        let (name, args) = if is_clerk {
            ("activate", format!(r#"{{"sim": {SIM}}}"#))
        } else {
            ("delegate", r#"{"task": "Activate it."}"#.to_owned())
        };
        match call.tool_outcomes().pop() {
            Some((_, outcome)) if is_clerk => call.says(format!(
                r#"{{"sim": {SIM}, "is_exact": {}}}"#,
                outcome.contains(SIM)
            )),
            Some((_, outcome)) => call.says(outcome),
            None => call.asks(&[ToolAsk {
                id: name,
                name,
                args: &args,
            }]),
        }
    });
    let place = workplace();
    place.write(
        "b/lead.md",
        "---\nanthill:\n  delegates: [clerk]\n---\nYou delegate.\n",
    );
    let clerk =
        "description: Activates.\ntools: [activate]\nanthill:\n  fields: {sim: string, is_exact: boolean}";
    place.write("b/clerk.md", format!("---\n{clerk}\n---\nYou activate cards.\n"));
    let tool = "description = 'Activates.'\neffect = 'irreversible'\nprogram = ['cat']\n\
                arguments = { type = 'object', properties.sim.type = 'string' }";
    place.write("b/tools/activate.toml", tool);
    let tables = format!(
        "[policy]\nself_approval = true\n[serve]\nbundles.b = '{}'",
        place.path("b").display()
    );
    let config = server.config(Protocol::Openai, &tables);
    let mut cluster = Cluster::start(&postgres.database(), 1, &config);
    let job = json!({ "name": "b", "bundle": "b", "model": "fake/m" });
    let message = json!({ "text": "Activate my card.", "settings": { "job": job } });
    let sent = cluster[0].admin(("POST", "/v1/conversations/k/messages"), Some(&message));
    assert_eq!(sent.status, 200, "{}", sent.text());
    assert_has(&approval(&cluster[0]).to_string(), &[SIM]);

    cluster.add(Workplace::default(), &config);
    cluster[0].kill();
    approve(&cluster[1]);
    let reply = wait_for("a reply", || {
        let entries = cluster[1]
            .admin(("GET", "/v1/conversations/k/entries"), None)
            .json();
        let reply = entries["rows"]
            .as_array()?
            .iter()
            .find(|entry| entry["kind"] == "reply")?;
        Some(reply["text"].as_str().unwrap_or_default().replace(' ', ""))
    });
    assert_has(&reply, &[&format!(r#""sim":"{SIM}""#), r#""is_exact":true"#]);
}
