//! Tests that knowledge commands give the same output locally, through a daemon and over the network, and that tenants
//! are isolated.

use std::fs;

use anthill_kit::cli::Workplace;
use serde_json::{Value, json};

use super::commands::{STUCK, begun, documents};
use super::rig::{SCRIPT, Served};
use crate::cli::workplace;

/// Stands in everything that the first team says.
const CANARY: &str = "kolibrium";

/// Where commands are run, and what stands behind each.
struct Way<'a> {
    place: &'a Workplace,
    behind: Vec<String>,
}

impl<'a> Way<'a> {
    /// On the knowledge of this folder, with a daemon or without one.
    const fn here(place: &'a Workplace) -> Self {
        let behind = Vec::new();
        Self { place, behind }
    }

    /// Over HTTP.
    fn to(served: &Served, place: &'a Workplace) -> Self {
        let behind = vec!["--server".to_owned(), format!("http://{}", served.http)];
        Self { place, behind }
    }

    #[track_caller]
    fn say(&self, words: &[&str]) -> String {
        let behind = self.behind.iter().map(String::as_str);
        self.place.run(words.iter().copied().chain(behind)).ok()
    }

    /// Everything that changes what is known, with a file that another colony has exported.
    #[track_caller]
    fn teach(&self, export: &[u8]) -> Vec<String> {
        self.place.write("theirs.ants", export);
        let price = "Quote the sentence that names the price.";
        let commands: [&[&str]; 8] = [
            &["knowledge", "contribute", "read/html", "--do", price],
            &["knowledge", "contribute", "read/html", "--do", price, "--json"],
            &[
                "knowledge",
                "contribute",
                "read",
                "--avoid",
                "{\"tool\": \"search\"}",
                "--schema",
                "guard",
            ],
            &[
                "knowledge",
                "contribute",
                "read",
                "--do",
                "Read the tables first.",
                "--source",
                "notes",
            ],
            &["knowledge", "revoke", "--source", "notes"],
            &["knowledge", "revoke", "--source", "notes", "--json"],
            &["knowledge", "import", "theirs.ants"],
            &["knowledge", "import", "theirs.ants", "--json"],
        ];
        commands.map(|words| self.say(words)).into()
    }

    /// Everything that tells what is known, the bytes of an export included.
    #[track_caller]
    fn look(&self, signal: &str) -> (Vec<String>, Vec<u8>) {
        let commands: [&[&str]; 11] = [
            &["knowledge", "list"],
            &[
                "knowledge",
                "list",
                "--json",
                "--state",
                "probation",
                "--scope",
                "read/html",
            ],
            &["knowledge", "list", "--tenant", "web"],
            &["knowledge", "show", &signal[..20]],
            &["knowledge", "show", signal, "--json"],
            &["knowledge", "query", "read/html", "--text", "What is the price?"],
            &["knowledge", "query", "read/html", "--run", "7", "--json"],
            &["knowledge", "stats"],
            &["knowledge", "stats", "--json"],
            &["knowledge", "export", "all.ants"],
            &[
                "knowledge",
                "export",
                "more.ants",
                "--since",
                "all.ants",
                "--json",
            ],
        ];
        let told = commands.map(|words| self.say(words)).into();
        (told, fs::read(self.place.path("all.ants")).expect("the export"))
    }
}

/// What another colony has learned.
fn export() -> Vec<u8> {
    let place = workplace();
    let advice = "Look at the captions of pictures.";
    place
        .run(["knowledge", "contribute", "read", "--do", advice])
        .ok();
    place.run(["knowledge", "export", "all.ants"]).ok();
    fs::read(place.path("all.ants")).expect("the export")
}

#[test]
fn knowledge_writes_match_locally_and_through_a_daemon() {
    let export = export();
    let alone = workplace();
    let served = [Served::start(""), Served::start("")];
    let expected = Way::here(&alone).teach(&export);
    assert!(expected[0].contains(" is new"), "{expected:?}");
    let beside = Way::here(&served[0].place).teach(&export);
    assert_eq!(beside, expected);
    let client = workplace().with_variable("ANTHILL_KEY", &served[1].admin_key);
    assert_eq!(Way::to(&served[1], &client).teach(&export), expected);
    assert!(
        !client.path(".anthill").exists(),
        "nothing is kept where the client is"
    );
}

#[test]
fn knowledge_reads_match_locally_and_through_a_daemon() {
    let served = Served::start("");
    Way::here(&served.place).teach(&export());
    let listed = served
        .place
        .run(["knowledge", "list", "--scope", "read/html", "--json"])
        .json();
    let signal = listed["signals"][0]["signal"].as_str().expect("an id").to_owned();
    let beside = Way::here(&served.place).look(&signal);
    assert!(beside.0[0].contains("names the price"), "{beside:?}");
    let client = workplace().with_variable("ANTHILL_KEY", &served.admin_key);
    assert_eq!(Way::to(&served, &client).look(&signal), beside);
    let (place, finished) = served.stop();
    finished.ok();
    assert_eq!(Way::here(&place).look(&signal), beside);
}

/// What the first team hands in: advice for itself and for one node, and a guard.
fn secrets() -> [Value; 3] {
    let said = |share: &str, polarity: &str, body: Value| {
        let source = format!("runbook of {CANARY}");
        let proposal = json!({ "polarity": polarity, "body": body, "source": source });
        json!({ "scope": format!("read/{CANARY}"), "proposal": proposal, "share": share })
    };
    let text = |words: &str| json!({ "text": { "text": format!("{words} {CANARY}.") } });
    let guard = json!({ "tool": CANARY }).to_string();
    [
        said("tenant", "do", text("Quote the prices of")),
        said("private", "do", text("Look for the owner of")),
        said(
            "tenant",
            "avoid",
            json!({ "action": { "schema": "guard", "args": guard } }),
        ),
    ]
}

#[test]
fn knowledge_does_not_leak_between_tenants() {
    let served = Served::start("");
    let [ours, theirs] = ["ours", "theirs"].map(|tenant| served.key(tenant, "operator", tenant));
    let mut signals = Vec::new();
    for secret in secrets() {
        let reply = served.call(("POST", "/v1/knowledge/signals"), Some(&ours), Some(&secret));
        assert_eq!(reply.status, 200, "{}", reply.text());
        signals.push(reply.json()["signal"].as_str().expect("an id").to_owned());
    }
    let question = json!({ "scope": format!("read/{CANARY}"), "text": "What are the prices?" });
    let mut requests = vec![
        ("GET", "/v1/knowledge/signals?limit=100000".to_owned(), None),
        ("GET", "/v1/knowledge/stats".to_owned(), None),
        ("POST", "/v1/knowledge/query".to_owned(), Some(question)),
        ("POST", "/v1/knowledge/export".to_owned(), None),
    ];
    for signal in &signals {
        let revocation = json!({ "what": { "signal": signal }, "erase": true });
        requests.push(("GET", format!("/v1/knowledge/signals/{signal}"), None));
        requests.push(("POST", "/v1/knowledge/revocations".to_owned(), Some(revocation)));
    }
    for (method, path, body) in &requests {
        let reply = served.call((method, path), Some(&theirs), body.as_ref());
        let is_about_one = path.contains("signal_") || path.ends_with("revocations");
        assert_eq!(
            reply.status,
            if is_about_one { 404 } else { 200 },
            "{path}: {}",
            reply.text()
        );
        assert!(
            !reply.text().to_lowercase().contains(CANARY),
            "{path}: {}",
            reply.text()
        );
    }
    let listed = served
        .call(("GET", "/v1/knowledge/signals"), Some(&ours), None)
        .json();
    let rows = listed["rows"].as_array().expect("a list");
    let own = rows
        .iter()
        .filter(|row| row["source"].to_string().contains(CANARY));
    let states: Vec<&Value> = own.map(|row| &row["state"]).collect();
    assert_eq!(
        states, ["probation"; 3],
        "the other team has taken nothing out of use"
    );
}

/// The command has handed its job in, and another process tells it how that has ended.
#[test]
fn run_command_gets_its_result_after_a_daemon_restart() {
    let served = Served::start("");
    documents(&served.place);
    served.place.write("script.toml", STUCK);
    let running = begun(&served.place, &["--quiet"]);
    served.place.write("script.toml", SCRIPT);
    let served = served.after_kill();
    running.end().ok();
    let brief = served.place.read("anthill-out/sea/brief.md");
    assert!(brief.contains("tides.md"), "{brief}");
}
