//! Tests of the MCP client, with bundles whose tools come from MCP servers.

use anthill_kit::cli::Workplace;
use anthill_kit::counterparts::missing;
use serde_json::{Value, json};

use crate::cli::workplace;

mod faults;
mod oauth;
mod quirks;
mod reference;
mod sessions;
mod setup;

const PYTHON: &str = "/usr/bin/python3";

/// Returns a directory with a job whose role makes the calls in its goal. It may call these tools.
pub(crate) fn with_caller(tools: &str) -> Option<Workplace> {
    if !std::path::Path::new(PYTHON).exists() {
        missing(PYTHON);
        return None;
    }
    let place = workplace();
    let role = format!(
        "---\ntools: [{tools}]\nanthill:\n  output: json\n  run: {{program: [{PYTHON}, programs/caller.py]}}\n---\n"
    );
    place.write("bundle/bundle.toml", "name = \"calls\"\n");
    place.write("bundle/roles/caller.md", role);
    place.write("bundle/programs/caller.py", include_str!("servers/caller.py"));
    place.write(
        "job.toml",
        "name = \"calls\"\ngoal = \"[]\"\nbundle = \"bundle\"\n",
    );
    Some(place)
}

fn declare(place: &Workplace, servers: &Value) {
    place.write("bundle/.mcp.json", json!({ "mcpServers": servers }).to_string());
}

/// Returns the entry of the server that misbehaves on request.
fn moody(place: &Workplace) -> Value {
    place.write("bundle/programs/server.py", include_str!("servers/server.py"));
    place.write("state/log", "");
    let state = place.path("state");
    json!({ "command": PYTHON, "args": ["programs/server.py", state], "anthill": { "may": { "write": [state] } } })
}

/// Returns a directory with a locked bundle whose server `s` misbehaves on request, after a change to its entry.
fn locked(change: impl FnOnce(&mut Value)) -> Option<Workplace> {
    let place = with_caller("mcp__s")?;
    let mut entry = moody(&place);
    change(&mut entry);
    declare(&place, &json!({ "s": entry }));
    place.run(["bundle", "lock", "bundle"]).ok();
    Some(place)
}

/// Returns calls of the misbehaving server's tool.
fn doing(tool: &str, deeds: &[&str]) -> Value {
    deeds
        .iter()
        .map(|deed| json!([format!("mcp__s__{tool}"), { "do": deed }]))
        .collect()
}

fn run_arguments(calls: &Value) -> [String; 4] {
    ["run", "job.toml", "--goal", &calls.to_string()].map(str::to_owned)
}

/// Returns the results of the last job's calls.
fn results(place: &Workplace) -> Vec<String> {
    let folders = std::fs::read_dir(place.path("anthill-out")).expect("a job has ended");
    let last = folders
        .flatten()
        .map(|folder| folder.path())
        .max()
        .expect("its directory");
    serde_json::from_str(&place.read(last.join("calls.json"))).expect("a list of texts")
}

/// Runs a job that makes these calls, and returns their results.
#[track_caller]
pub(crate) fn call(place: &Workplace, calls: &Value) -> Vec<String> {
    place.run(run_arguments(calls)).ok();
    results(place)
}

/// Returns the ID of the one request for approval, and its message.
#[track_caller]
pub(crate) fn approval(place: &Workplace) -> (String, String) {
    let listed = place.run(["approval", "list", "--json"]).json();
    let id = listed["approvals"][0]["approval"]["approval_id"]
        .as_str()
        .expect("an approval")
        .to_owned();
    let shown = place.run(["approval", "show", &id, "--json"]).ok();
    (id, shown)
}

#[track_caller]
pub(crate) fn assert_has(text: &str, parts: &[&str]) {
    assert!(
        parts.iter().all(|part| text.contains(part)),
        "expected {parts:?} in: {text}"
    );
}
