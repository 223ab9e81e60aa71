//! The MCP server, tested with the official clients and the conformance suite.

use std::io::{BufRead as _, BufReader, Write as _};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use anthill_kit::cli::Workplace;
use anthill_kit::counterparts::{environment, missing};
use anthill_kit::http::Reply;
use anthill_kit::served::Served;
use serde_json::{Value, json};

use super::Client;
use crate::cli::workplace;
use crate::served::commands::shell;

const PROGRAM: &str = env!("CARGO_BIN_EXE_anthill");

/// The scenarios that need neither fixtures nor prompts or resources, by revision.
const SCENARIOS: [(&str, &[&str]); 2] = [
    (
        "2025-11-25",
        &[
            "server-initialize",
            "ping",
            "tools-list",
            "dns-rebinding-protection",
        ],
    ),
    (
        "2026-07-28",
        &[
            "tools-list",
            "dns-rebinding-protection",
            "server-sse-multiple-streams",
            "http-header-validation",
        ],
    ),
];

/// Returns the directory of the Node scripts, if their packages are installed.
pub(crate) fn node_scripts() -> Option<PathBuf> {
    let scripts = environment().join("mcp");
    if !scripts.join("node_modules").exists() {
        missing("the MCP clients, which .ci/tools installs");
        return None;
    }
    Some(scripts)
}

#[test]
#[ignore = "slow: run by .ci/long"]
fn the_official_clients_call_every_tool_over_both_transports() {
    let Some(scripts) = node_scripts() else { return };
    let python = format!(
        "'{}/bin/python' '{}/tests/counterparts/mcp_client.py'",
        environment().display(),
        env!("CARGO_MANIFEST_DIR")
    );
    let typescript = format!("node '{}/client.mjs'", scripts.display());
    let [local, remote] = [(); 2].map(|()| workplace());
    for place in [&local, &remote] {
        place.write("docs/sea.txt", "The moon moves the sea.");
    }
    let served = Served::start_in(remote, "folders = { docs = \"docs\" }\n");
    let http = format!("http://{}/mcp {}", served.http, Client::checker(&served).key);
    for client in [python, typescript] {
        for (server, status) in [("anthill mcp", "self_report"), (&http, "counted")] {
            let seen = shell(&local, &format!("{client} docs {server}")).end().json();
            assert_eq!(
                seen["tools"],
                json!([
                    "recall",
                    "outcome",
                    "propose",
                    "submit_job",
                    "job_status",
                    "job_result"
                ])
            );
            assert!(
                seen["claimed"].to_string().contains("follows from the API key"),
                "{seen}"
            );
            assert_eq!(seen["outcome"]["status"], status, "{seen}");
            assert_eq!(seen["propose"]["text"], "Write the day first.");
            assert_eq!(seen["job_status"]["status"], "succeeded");
            assert!(
                seen["job_result"]["result"]
                    .to_string()
                    .contains("The moon moves the sea."),
                "{seen}"
            );
        }
    }
}

#[test]
fn the_conformance_suite_passes_without_fixtures() {
    let Some(scripts) = node_scripts() else { return };
    let served = Served::start("");
    let suite = scripts.join("conformance.mjs");
    let key = &served.admin_key;
    for (revision, scenarios) in SCENARIOS {
        let command = format!("node '{}' {} {key}", suite.display(), served.http);
        let output = shell(
            &served.place,
            &format!("{command} --requirements {revision} -o {revision}"),
        )
        .end()
        .stdout();
        for scenario in scenarios {
            assert!(
                output.contains(&format!("✓ {scenario}: ")),
                "{scenario}: {output}"
            );
        }
    }
    // These two mix checks with and without fixtures.
    for entry in std::fs::read_dir(served.place.path("2026-07-28"))
        .expect("the results")
        .flatten()
    {
        let name = entry.file_name().to_string_lossy().into_owned();
        if name.starts_with("server-server-stateless-") || name.starts_with("server-caching-") {
            let checks: Vec<Value> =
                serde_json::from_str(&served.place.read(entry.path().join("checks.json"))).expect("JSON");
            for check in checks.iter().filter(|check| check["status"] == "FAILURE") {
                let problem = check["errorMessage"].to_string();
                assert!(
                    ["diagnostic tool", "prompts/", "resources/"]
                        .iter()
                        .any(|absent| problem.contains(absent)),
                    "{check}"
                );
            }
        }
    }
    let ping = json!({ "jsonrpc": "2.0", "id": 1, "method": "ping" });
    let viewer = served.key("viewer", "viewer", "default");
    let statuses = [None, Some(&*viewer)].map(|key| served.call(("POST", "/mcp"), key, Some(&ping)).status);
    assert_eq!(statuses, [401, 403]);
}

/// A session of `anthill mcp`.
struct Session(Child);

impl Session {
    fn start(place: &Workplace) -> Self {
        let mut command = Command::new(PROGRAM);
        command.arg("mcp").current_dir(place.path("")).env_clear();
        let mut session = Self(
            command
                .stdin(Stdio::piped())
                .stdout(Stdio::piped())
                .spawn()
                .expect("it starts"),
        );
        let client = json!({ "name": "test", "version": "1" });
        session.ask(
            "initialize",
            &json!({ "protocolVersion": "2025-11-25", "capabilities": {}, "clientInfo": client }),
        );
        session
    }

    fn ask(&mut self, method: &str, params: &Value) -> Value {
        let request = json!({ "jsonrpc": "2.0", "id": 1, "method": method, "params": params });
        self.send(&request.to_string())["result"]["structuredContent"].take()
    }

    fn send(&mut self, request: &str) -> Value {
        writeln!(self.0.stdin.as_mut().expect("a pipe"), "{request}").expect("it listens");
        let mut line = String::new();
        let mut output = BufReader::new(self.0.stdout.as_mut().expect("a pipe"));
        output.read_line(&mut line).expect("it responds");
        serde_json::from_str(&line).expect("JSON")
    }

    fn recall(&mut self) -> String {
        let recalled = self.ask(
            "tools/call",
            &json!({ "name": "recall", "arguments": { "task": "Reply." } }),
        );
        recalled["receipt"].as_str().expect("a receipt").to_owned()
    }

    fn end(mut self) {
        drop(self.0.stdin.take());
        assert!(self.0.wait().expect("it ends").success());
    }
}

#[test]
fn a_long_integer_keeps_its_digits_over_both_transports() {
    let request =
        r#"{"jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": {"name": 89014103211118510721}}"#;
    let served = Served::start("");
    let headers = format!(
        "Authorization: Bearer {}\r\nContent-Type: application/json\r\nAccept: application/json, text/event-stream\r\n",
        served.admin_key
    );
    let place = workplace();
    let mut session = Session::start(&place);
    for reply in [
        session.send(request),
        Reply::of(&served.http, ("POST", "/mcp"), (&headers, request)).json(),
    ] {
        assert_eq!(
            reply["error"]["message"], "unknown tool `89014103211118510721`",
            "{reply}"
        );
    }
    session.end();
}

#[test]
fn sessions_and_hooks_share_an_embedded_store() {
    let place = workplace();
    let [mut first, mut second] = [(); 2].map(|()| Session::start(&place));
    let report = |receipt: &str| {
        place
            .run(["knowledge", "outcome", receipt, "1", "--evidence", "test"])
            .ok()
    };
    let receipts = [first.recall(), second.recall()];
    assert!(report(&receipts[0]).starts_with("counted as test"));
    first.end();
    let later = second.recall();
    assert!(report(&receipts[1]).starts_with("counted"));
    second.end();
    assert!(report(&later).starts_with("counted"));
}
