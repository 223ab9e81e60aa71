//! Tests of bundles that tenants push to a daemon, and of idempotent requests.

use anthill_kit::wait::wait_for;
use serde_json::{Value, json};

use super::commands::{STUCK, documents};
use super::rig::Served;

/// Writes the bundle `notes`, whose one role is told this.
fn write(served: &Served, words: &str) {
    let role = format!("---\nanthill:\n  input: none\n  models: [scripted/script.toml]\n---\n{words}\n");
    served.place.write("notes/bundle.toml", "name = \"notes\"\n");
    served.place.write("notes/roles/writer.md", role);
}

/// Runs a job that names the bundle to its end, and answers with the version that it has on record.
fn ran_on(served: &Served, key: &str, goal: &str) -> Value {
    let job = json!({ "name": "sea", "goal": goal, "bundle": "notes" });
    let job = served.call(("POST", "/v1/jobs"), Some(key), Some(&job)).json();
    let path = format!(
        "/v1/jobs/{}",
        job["job_id"].as_str().unwrap_or_else(|| panic!("{job}"))
    );
    wait_for("the end of the job", || {
        let row = served.call(("GET", &path), Some(key), None).json();
        assert_ne!(row["status"], "failed", "{row}");
        (row["status"] == "succeeded").then_some(())
    });
    let frames = served.call(("GET", &format!("{path}/frames?limit=1")), Some(key), None);
    frames.json()["rows"][0]["events"][0]["job_submitted"]["spec"]["bundle"].clone()
}

#[test]
fn new_jobs_run_on_the_version_that_was_promoted() {
    let mut served = Served::start("");
    served
        .place
        .write("script.toml", "[[rules]]\ntext = \"The moon.\"\n");
    let key = served.key("ci", "developer", "default");
    let push = |served: &Served, words: &str| {
        write(served, words);
        served.place.run(["bundle", "push", "notes", "--json"]).json()
    };
    let name_of = |row: &Value| {
        json!(format!(
            "notes@{}",
            row["version"]["address"].as_str().expect("an address")
        ))
    };

    let first = push(&served, "Be brief.");
    assert_eq!(
        (&first["version"]["number"], &first["is_in_use"]),
        (&json!(1), &json!(true))
    );
    assert_eq!(ran_on(&served, &key, "What moves the sea?"), name_of(&first));
    let second = push(&served, "Be long.");
    assert_eq!(
        (&second["version"]["number"], &second["is_in_use"]),
        (&json!(2), &json!(false))
    );
    assert_eq!(ran_on(&served, &key, "What moves the air?"), name_of(&first));

    let address = second["version"]["address"].as_str().expect("an address");
    served.place.run(["bundle", "promote", "notes", address]).ok();
    served = served.again();
    assert_eq!(ran_on(&served, &key, "What moves the sand?"), name_of(&second));
    let listed = served.place.run(["bundle", "list"]).ok();
    let line = listed.lines().find(|line| line.ends_with(address));
    assert!(line.is_some_and(|line| line.contains("2, in use")), "{listed}");
    served.place.run(["bundle", "rollback", "notes"]).ok();
    assert_eq!(ran_on(&served, &key, "What moves the ice?"), name_of(&first));
    served
        .place
        .run(["bundle", "rollback", "notes"])
        .refused(6, "AH0713");
}

#[test]
fn pushed_bundles_are_private_and_cannot_run_programs() {
    let served = Served::start("");
    write(&served, "Be brief.");
    served.place.run(["bundle", "push", "notes"]).ok();
    let role = "---\nanthill:\n  input: none\n  run: {program: [id]}\n---\n";
    served.place.write("notes/roles/writer.md", role);
    let told = served.place.run(["bundle", "push", "notes"]).refused(2, "AH0115");
    assert!(told.contains("roles/writer.md: it runs a program"), "{told}");

    let other = served.key("other", "developer", "shop");
    let listed = served.call(("GET", "/v1/bundles"), Some(&other), None).json();
    assert_eq!(listed["rows"], json!([]));
    let job = json!({ "name": "sea", "goal": "What moves the sea?", "bundle": "notes" });
    let refused = served.call(("POST", "/v1/jobs"), Some(&other), Some(&job));
    assert_eq!((refused.status, &refused.json()["code"]), (400, &json!("AH0115")));
    let refused = served.call(("POST", "/v1/bundles/notes/rollback"), Some(&other), None);
    assert_eq!((refused.status, &refused.json()["code"]), (404, &json!("AH0713")));
}

#[test]
fn idempotent_response_survives_a_restart() {
    let served = Served::start("drain = \"100ms\"\n[serve.folders]\ndocs = \"docs\"\n");
    documents(&served.place);
    served.place.write("script.toml", STUCK);
    let key = served.key("ci", "developer", "web");
    let job = json!({
        "name": "sea", "goal": "What moves the sea?", "model": "scripted/script.toml", "inputs": [{ "path": "docs" }],
    });
    let job = served.call(("POST", "/v1/jobs"), Some(&key), Some(&job)).json();
    let path = format!(
        "/v1/jobs/{}/cancel",
        job["job_id"].as_str().unwrap_or_else(|| panic!("{job}"))
    );
    let once = format!("{key}\r\nidempotency-key: once");
    let first = served.call(("POST", &path), Some(&once), None);
    assert_eq!(
        (first.status, &first.json()["status"]),
        (200, &json!("cancelled"))
    );
    let served = served.again();
    let again = served.call(("POST", &path), Some(&once), None);
    assert_eq!((again.status, again.text()), (200, first.text()));
    let without = served.call(("POST", &path), Some(&key), None);
    assert_eq!((without.status, &without.json()["code"]), (409, &json!("AH0403")));
    let differs = served.call(("POST", &path.replace("cancel", "resume")), Some(&once), None);
    assert_eq!((differs.status, &differs.json()["code"]), (409, &json!("AH0707")));
}
