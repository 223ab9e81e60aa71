//! Tests against the MCP reference servers and conformance suite.

use anthill_kit::counterparts::environment;
use anthill_kit::extent::extent;
use anthill_kit::served::Served;
use anthill_kit::wait::wait_for;

use super::*;
use crate::external::mcp::node_scripts;
use crate::served::commands::shell;

/// Questions of the older revision and extensions, which the client does not declare.
const UNDECLARED: [&str; 2] = ["elicitation-sep1034", "[extension]"];

#[test]
#[ignore = "slow: run by .ci/long"]
fn a_job_uses_the_four_reference_servers() {
    let tools = "mcp__everything, mcp__files, mcp__git, mcp__fetch";
    let Some((scripts, place)) = node_scripts().zip(with_caller(tools)) else {
        return;
    };
    let served = Served::start("");
    place.write("project/notes.md", "Ants follow trails.");
    shell(&place, "git init -q project").end().ok();
    let project = place.path("project");
    let modules = scripts.join("node_modules");
    let script = |name| modules.join(format!("@modelcontextprotocol/server-{name}/dist/index.js"));
    let may = json!({ "may": { "read": [modules], "write": [project] } });
    let python = |name| environment().join(format!("bin/mcp-server-{name}"));
    let servers = json!({
        "everything": { "command": "node", "args": [script("everything"), "stdio"], "anthill": may },
        "files": { "command": "node", "args": [script("filesystem"), project], "anthill": may },
        "git": { "command": python("git"), "args": ["--repository", project], "anthill": may },
        "fetch": { "command": python("fetch"), "args": ["--allow-private-ips", "--ignore-robots-txt"],
                   "anthill": { "may": { "network": true } } },
    });
    declare(&place, &servers);
    place.run(["bundle", "lock", "bundle"]).ok();
    let calls = json!([
        ["mcp__everything__get-sum", { "a": 2, "b": 3 }],
        ["mcp__files__read_text_file", { "path": project.join("notes.md") }],
        ["mcp__files__write_file", { "path": project.join("new.md"), "content": "Trails fade." }],
        ["mcp__git__git_status", { "repo_path": project }],
        ["mcp__fetch__fetch", { "url": format!("http://{}/metrics", served.health), "raw": true }],
    ]);
    assert_eq!(place.run(run_arguments(&calls)).exit(), Some(3));
    place.run(["approval", "approve", &approval(&place).0]).ok();
    for (result, expected) in results(&place)
        .iter()
        .zip(["5", "Ants follow", "new.md", "new.md", "anthill_"])
    {
        assert!(
            result.contains(expected) && !result.starts_with("failed"),
            "{result}"
        );
    }
    assert_eq!(place.read("project/new.md"), "Trails fade.");
    a_killed_job_repeats_no_write(&place);
    a_slow_call_is_cancelled_and_a_changed_tool_refused(&place, servers);
}

fn slow_call(seconds: u32) -> Value {
    json!(["mcp__everything__trigger-long-running-operation", { "duration": seconds, "steps": 1 }])
}

fn a_killed_job_repeats_no_write(place: &Workplace) {
    let (project, file) = (place.path("project"), place.path("project/once.md"));
    let calls = json!([
        ["mcp__files__write_file", { "path": file, "content": "first" }],
        slow_call(4),
        ["mcp__git__git_status", { "repo_path": project }],
    ]);
    assert_eq!(place.run(run_arguments(&calls)).exit(), Some(3));
    let running = place.launch(["approval", "approve", &approval(place).0]);
    wait_for("the write to be recorded", || {
        place
            .run(["job", "events", "calls", "--json"])
            .ok()
            .contains("step_recorded")
            .then_some(())
    });
    running.kill();
    place.write(&file, "changed since");
    place.run(["job", "resume", "calls"]).ok();
    assert_has(&results(place).join("\n"), &["operation completed", "once.md"]);
    assert_eq!(place.read(&file), "changed since");
}

fn a_slow_call_is_cancelled_and_a_changed_tool_refused(place: &Workplace, mut servers: Value) {
    servers["everything"]["anthill"]["silence_seconds_max"] = 5.into();
    declare(place, &servers);
    let mut lock: Value = serde_json::from_str(&place.read("bundle/mcp.lock.json")).expect("JSON");
    lock["servers"]["everything"]["echo"]["description"] = "An earlier description.".into();
    place.write("bundle/mcp.lock.json", lock.to_string());
    let calls = json!([
        slow_call(600),
        ["mcp__everything__get-sum", { "a": 2, "b": 3 }],
        ["mcp__everything__echo", { "message": "hello" }],
    ]);
    let results = call(place, &calls);
    assert_has(&results[0], &["unknown: ", "silence_seconds_max"]);
    assert_has(&results[1], &["is 5"]);
    assert_has(&results[2], &["failed: ", "has changed"]);
}

#[test]
fn an_http_server_gets_its_token_from_a_variable() {
    let Some(place) = with_caller("mcp__hill") else {
        return;
    };
    let served = Served::start("");
    let url = format!("http://{}/mcp", served.http);
    let headers = json!({ "Authorization": "Bearer ${KEY}" });
    declare(
        &place,
        &json!({ "hill": { "type": "http", "url": url, "headers": headers } }),
    );
    let place = place.with_variable("KEY", "a-wrong-key");
    let refused = place.run(["bundle", "lock", "bundle"]).stderr();
    assert!(
        refused.contains("credentials") && !refused.contains("a-wrong-key"),
        "{refused}"
    );
    let place = place.with_variable("KEY", &served.admin_key);
    place.run(["bundle", "lock", "bundle"]).ok();
    let lock = place.read("bundle/mcp.lock.json");
    place.write("bundle/mcp.lock.json", lock.replace("irreversible", "read"));
    assert_has(
        &call(&place, &json!([["mcp__hill__recall", { "task": "Count ants." }]]))[0],
        &["receipt"],
    );
}

#[test]
fn the_client_scenarios_pass() {
    let Some(scripts) = node_scripts() else { return };
    let suite = format!("node '{}/node_modules/.bin/conformance'", scripts.display());
    let listed = shell(&workplace(), &format!("{suite} list --client")).end().ok();
    let declared = listed
        .lines()
        .filter(|line| !UNDECLARED.iter().any(|part| line.contains(part)));
    // Each runs in its newest revision.
    let mut scenarios: Vec<String> = declared
        .filter_map(|line| {
            let (name, revisions) = line
                .trim()
                .strip_prefix("- ")?
                .strip_suffix(']')?
                .split_once(" [")?;
            Some(format!("{name} --spec-version {}", revisions.rsplit(',').next()?))
        })
        .collect();
    scenarios.push("auth/client-credentials-basic".to_owned());
    assert_eq!(scenarios.len(), 38);
    for scenario in scenarios.iter().step_by(extent(9, 1)) {
        let Some(place) = with_caller("\"*\"") else { return };
        place.write("client.py", include_str!("conformance.py"));
        let client = format!("{PYTHON} client.py {}", env!("CARGO_BIN_EXE_anthill"));
        shell(
            &place,
            &format!("{suite} client --command '{client}' --scenario {scenario} --timeout 170000"),
        )
        .end()
        .ok();
    }
}
