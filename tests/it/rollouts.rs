//! Rollouts on a real daemon: shadows, canaries, rollbacks and their unlearning, and the rollout and incident guides.

use std::time::Duration;

use anthill_kit::cli::Workplace;
use anthill_kit::model_server::{ModelServer, Protocol, Response};
use anthill_kit::served::Served;
use anthill_kit::wait::wait_for;
use serde_json::{Value, json};

use crate::manual::commands;
use crate::served::commands::shell;

mod canary;
mod shadow;
mod unlearning;

/// A daemon to which the bundle `notes` is pushed. Its model answers badly if its prompt says so.
struct Notes {
    served: Served,
    model: ModelServer,
    key: String,
}

impl Notes {
    fn start(config: &str) -> Self {
        let model = ModelServer::start(|call| match call.system() {
            system if system.contains("Ramble") => call.says("no JSON"),
            system if system.contains("odd notes") && !call.user().contains("Odd") => {
                call.says(r#"{"is_brief": true}"#)
            }
            system if system.contains("Dawdle") => Response::raw("").then_pause(Duration::from_mins(5)),
            system => call.says(json!({ "is_brief": system.contains(" brief") }).to_string()),
        });
        let dear = model
            .config(Protocol::Openai, "")
            .replace("in = 1.0", "in = 100.0")
            .replace("out = 10.0", "out = 1.0");
        let served = Served::start(&format!("{dear}{config}"));
        let key = served.key("app", "developer", "default");
        let notes = Self { served, model, key };
        notes.push("Be clear.");
        notes
    }

    fn push(&self, words: &str) {
        let place = &self.served.place;
        place.write("notes/bundle.toml", "name = \"notes\"\n");
        place.write(
            "notes/contracts/note.json",
            r#"{"type": "object", "required": ["is_brief"]}"#,
        );
        place.write(
            "notes/roles/writer.md",
            format!("---\nanthill: {{input: none, output: note}}\n---\n{words}\n"),
        );
        place.run(["bundle", "push", "notes"]).ok();
    }

    fn rollout(&self, arguments: &[&str]) -> Value {
        self.served
            .place
            .run([&["bundle", "rollout"], arguments, &["--json"]].concat())
            .json()
    }

    fn status(&self) -> Value {
        self.rollout(&["status", "notes"])["rollout"].take()
    }

    /// Runs a job that no earlier one has done, and returns its row.
    fn run(&self) -> Value {
        let job = json!({ "name": "note", "goal": format!("Note {}.", fastrand::u64(..)), "bundle": "notes", "model": "fake/m" });
        ended(&self.served, &self.served.submit(&self.key, &job))
    }
}

fn ended(served: &Served, job_id: &str) -> Value {
    wait_for("the end of the job", || {
        Some(served.job(job_id)).filter(|row| row["status"] != "running")
    })
}

fn version(job: &Value) -> &str {
    job["provenance"]["version"].as_str().unwrap_or("none")
}

/// Follows a guide, with its daemon in the background, and returns the output.
fn follow(page: &str) -> String {
    let place: Workplace = crate::bundles::programs::workplace();
    let script = commands(page);
    let serve = "anthill serve --config daemon.toml\n";
    let (before, after) = script.split_once(serve).expect("the guide starts a daemon");
    let free = r#"printf '[telemetry]\nmetrics_addr = ":0"\n[serve]\nlisten = ":0"\n' >> daemon.toml"#;
    let before = before.replace("examples/", concat!(env!("CARGO_MANIFEST_DIR"), "/examples/"));
    let serving = shell(&place, &format!("{before}{free}\nexec {serve}"));
    serving.wait_for_output("admin key");
    // On a busy machine a shadow may take longer than the guide waits.
    let after = after.replace(
        "sleep 1 ",
        "until anthill bundle rollout status desk | grep -q 'pairs: 1'; do sleep 0.1; done ",
    );
    let told = shell(&place, &format!("cd desk-demo\n{after}")).end().ok();
    serving.interrupt();
    serving.end().ok();
    told
}

#[test]
fn the_guide_shadows_rolls_back_and_forks() {
    let told = follow("docs/guides/rollouts.md");
    assert!(!told.contains("not made"), "{told}");
    for part in [
        r#"refund {"amount":400,"order":1001}"#,
        "same effects: 0",
        "the candidate is worse in",
        "aborted by",
        "result, effects",
    ] {
        assert!(told.contains(part), "no `{part}` in {told}");
    }
}

#[test]
#[ignore = "slow: run by .ci/long"]
fn the_incident_guide_leads_from_the_alert_to_a_gate() {
    let told = follow("docs/operations/incident.md");
    for part in [
        "rolled_back",
        "version    desk-next",
        "Be generous.",
        "generous.toml",
        "the gate held",
    ] {
        assert!(told.contains(part), "no `{part}` in {told}");
    }
}
