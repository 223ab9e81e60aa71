//! A job that a release recorded resumes and forks with the prompts of that release.

use std::collections::BTreeSet;

use anthill_kit::cli::Workplace;
use anthill_kit::cluster::Cluster;
use anthill_kit::model_server::{Call, ModelServer, Protocol};
use anthill_kit::postgres::Postgres;
use anthill_kit::served::Served;
use anthill_kit::wait::wait_for;
use serde_json::{Value, json};

use super::fixture::{RELEASES, job_id, unpack};
use super::upgrade::{CONFIG, unpack_after_downtime};

/// The fixtures for which `make.sh` ran `agents_data`.
const WITH_AGENTS: [&str; 2] = ["7d53fa65", "journal-21"];

fn model() -> (ModelServer, String) {
    let model = ModelServer::start(|call| call.says(r#"{"mood": "calm"}"#));
    let config = model
        .config(Protocol::Openai, CONFIG)
        .replace("providers.fake", "providers.open")
        .replace("fake/", "open/");
    (model, config)
}

fn fork(place: &Workplace, name: &str) {
    place
        .run(["job", "fork", &job_id(place, name), "--config", "anthill.toml"])
        .ok();
}

fn resume_and_fork(served: &Served, model: &ModelServer) {
    let place = &served.place;
    for name in ["moods", "crew", "host"] {
        served.wait_until(&job_id(place, name), "succeeded");
    }
    let sent: Vec<String> = model.calls().iter().map(|call| call.body().to_string()).collect();
    let recorded = |name: &str| -> BTreeSet<String> {
        let lines = place.read(format!("listed/{name}.jsonl"));
        lines
            .lines()
            .map(|line| line.parse::<Value>().expect("a request").to_string())
            .collect()
    };
    for request in recorded("open") {
        assert!(sent.contains(&request), "{request} is not among {sent:#?}");
    }
    assert!(sent.iter().all(|request| !recorded("answered").contains(request)));
    // The lead's answer is the only request that the release had not started.
    assert_eq!(sent.len(), recorded("open").len() + 1);
    for name in ["clerk", "moods", "crew", "host"] {
        fork(place, name);
        let calls = model.calls();
        assert_eq!(
            calls.len(),
            sent.len(),
            "{name}: {:?}",
            calls.last().map(Call::body)
        );
    }
}

/// Sends the conversation's next message, and returns the request of that turn.
fn next_turn(served: &Served, model: &ModelServer, text: &str) -> String {
    let sent = served.admin(
        ("POST", "/v1/conversations/ada/messages"),
        Some(&json!({ "text": text })),
    );
    assert_eq!(sent.status, 200, "{}", sent.text());
    wait_for("the turn's request", || {
        model
            .calls()
            .iter()
            .map(Call::user)
            .find(|user| user.contains(text))
    })
}

#[test]
fn resumed_and_forked_jobs_keep_their_release_prompts() {
    for fixture in WITH_AGENTS {
        let (model, config) = model();
        let served = Served::start_on_data(unpack_after_downtime(fixture), &config);
        resume_and_fork(&served, &model);
        let request = next_turn(&served, &model, "And now?");
        assert!(
            request.contains("Delft") && request.contains("It is now "),
            "{request}"
        );
    }
}

#[test]
fn cluster_uses_new_prompts_only_after_finalizing() {
    let Some(postgres) = Postgres::start() else { return };
    let place = unpack_after_downtime("7d53fa65.postgres");
    let url = postgres.database();
    postgres.psql(&url, &format!("\\i '{}'", place.path("dump.sql").display()));
    let (model, config) = model();
    let mut cluster = Cluster::start(&url, 0, "");
    let served = cluster.add(place, &config);
    resume_and_fork(served, &model);
    assert!(!next_turn(served, &model, "And now?").contains("It is now "));
    served.place.run(["node", "finalize"]).ok();
    assert!(next_turn(served, &model, "And then?").contains("It is now "));
}

/// The jobs of the first release have no stored bundle, so their forks run on the current one.
#[test]
fn forked_brief_is_replayed_without_model_calls() {
    for release in &RELEASES[1..] {
        let place = unpack(Workplace::default(), release);
        place.write("anthill.toml", "");
        fork(&place, "ended");
        let fork = &place.run(["job", "list", "--json"]).json()["jobs"][0];
        assert_eq!(
            (&fork["status"], &fork["spent"]["tokens_in"]),
            (&json!("succeeded"), &json!(0)),
            "{release}"
        );
    }
}
