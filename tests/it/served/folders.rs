//! Tests of folders and bundles restricted to tenants, and that callers never see the daemon's paths.

use std::collections::BTreeSet;
use std::fs;

use anthill_kit::cli::Workplace;
use anthill_kit::wait::wait_for;
use serde_json::{Value, json};
use tar::EntryType;

use super::keys::described;
use super::rig::{Reply, Served};
use super::uploads::{archive, send};
use crate::cli::workplace;

const CONFIG: &str = "[serve.folders]\nwiki = \"shelf/pages\"\n\
                      payroll = { path = \"shelf/salaries\", tenants = [\"hr\"] }\n\
                      [serve.bundles.clerks]\npath = \"shelf/roles\"\ntenants = [\"hr\"]\n";

const TEXT: &str = "# Leave\n\nEmployees request leave two weeks ahead.\n";

/// Calls a tool that prints its directories, then prints its own and fails.
const PROGRAM: &str = r#"read -r task
echo '{"tool":{"name":"locate","args":{}}}'
read -r answer
echo "crashed in $PWD with $HOME" >&2
exit 3
"#;

fn start() -> Served {
    let place = workplace();
    let tool = "description = \"Prints paths.\"\neffect = \"read\"\narguments = \"any\"\n\
                program = [\"sh\", \"-c\", \"echo located in $PWD with $HOME\"]\n";
    let role = |program: &str| {
        format!(
            "---\ntools: [locate]\nanthill:\n  input: none\n  run: {{program: [{program}]}}\n  output: text\n---\n"
        )
    };
    for (path, text) in [
        ("pages/team/leave.md", TEXT),
        ("pages/blank/.keep", ""),
        ("salaries/leave.md", TEXT),
        ("roles/bundle.toml", "name = \"office\"\n"),
        ("roles/contracts/any.json", r#"{"type": "object"}"#),
        ("roles/tools/locate.toml", tool),
        ("roles/programs/crash", PROGRAM),
        ("roles/programs/stillborn", "#!/no/such/interpreter\n"),
        ("roles/roles/crash.md", &role("sh, programs/crash")),
        ("roles/roles/stillborn.md", &role("programs/stillborn")),
    ] {
        place.write(format!("shelf/{path}"), text);
    }
    Served::start_in(place, CONFIG)
}

fn reading(path: &str) -> Value {
    json!({ "name": "leave", "goal": "When do employees request leave?", "inputs": [{ "path": path }] })
}

fn running(bundle: &str, role: &str) -> Value {
    let plan = json!({ "nodes": [{ "id": "work", "kind": "agent", "role": role }] });
    json!({ "name": role, "goal": "Work.", "bundle": bundle, "shape": "plan", "plan": plan })
}

/// Submits a job, waits until it stops, and returns its id.
#[track_caller]
fn finish(served: &Served, key: &str, job: &Value) -> String {
    let reply = served.call(("POST", "/v1/jobs"), Some(key), Some(job));
    assert_eq!(reply.status, 200, "{}", reply.text());
    let id = reply.json()["job_id"].as_str().expect("an id").to_owned();
    wait_for("the job to stop", || {
        let job = served
            .call(("GET", &format!("/v1/jobs/{id}")), Some(key), None)
            .json();
        (job["status"] != "running" && job["is_led"] == false).then_some(())
    });
    id
}

fn reconfigure(place: &Workplace, from: &str, to: &str) {
    place.write("anthill.toml", place.read("anthill.toml").replace(from, to));
}

#[test]
fn other_tenants_entries_appear_not_to_exist() {
    let served = start();
    let [hr, web] = ["hr", "web"].map(|tenant| served.key(tenant, "developer", tenant));
    let responses = |key: &str, [folder, bundle]: [&str; 2]| {
        let mut replies = vec![served.call(("GET", &format!("/v1/bundles/{bundle}")), Some(key), None)];
        for job in [reading(folder), running(bundle, "crash")] {
            replies.extend(
                ["/v1/forecasts", "/v1/jobs"].map(|path| served.call(("POST", path), Some(key), Some(&job))),
            );
        }
        let unnamed = |reply: &Reply| {
            (
                reply.status,
                reply.text().replace(folder, "F").replace(bundle, "B"),
            )
        };
        replies.iter().map(unnamed).collect::<Vec<_>>()
    };
    let limited = ["payroll", "clerks"];
    assert!(responses(&hr, limited).iter().all(|(status, _)| *status == 200));
    assert_eq!(responses(&web, limited), responses(&web, ["pensions", "porters"]));
    for (key, rows) in [(&hr, 1), (&web, 0)] {
        let listed = served.call(("GET", "/v1/bundles"), Some(key), None).json();
        assert_eq!(listed["rows"].as_array().map(Vec::len), Some(rows), "{listed}");
    }
    finish(&served, &web, &reading("wiki"));
    for flags in [["--server"].as_slice(), &["--config", "anthill.toml"]] {
        let report = served.place.run([&["doctor"], flags].concat()).stdout();
        assert!(
            report.contains("every tenant can use `serve.folders.wiki`:"),
            "{report}"
        );
    }

    let job = finish(&served, &hr, &reading("payroll"));
    reconfigure(&served.place, "[\"hr\"]", "[\"web\"]");
    served.place.run(["reload"]).ok();
    assert!(responses(&web, limited).iter().all(|(status, _)| *status == 200));
    assert_eq!(responses(&hr, limited), responses(&hr, ["pensions", "porters"]));
    let tasks = served
        .call(("GET", &format!("/v1/jobs/{job}/tasks")), Some(&hr), None)
        .json();
    let redo = json!({ "invalid": { "task_id": tasks["rows"][0]["task_id"], "because": "Read it again." } });
    let resumed = served.call(
        ("POST", &format!("/v1/jobs/{job}/resume")),
        Some(&hr),
        Some(&redo),
    );
    assert_eq!(resumed.status, 403, "{}", resumed.text());
}

/// Returns the responses of every `GET` route for these jobs, with all bodies that the responses name.
fn crawl(served: &Served, key: &str, jobs: &[String]) -> String {
    let get = |path: &str| served.call(("GET", path), Some(key), None).text();
    let routes = described(served).into_iter();
    let routes = routes.filter(|(method, path)| method == "GET" && !path.ends_with("openapi.json"));
    let (of_job, general): (Vec<String>, Vec<String>) = routes
        .map(|(_, path)| path)
        .partition(|path| path.contains("{job_id}"));
    let mut seen: String = general
        .iter()
        .map(|path| get(&path.replace("{name}", "clerks")))
        .collect();
    for job in jobs {
        let texts: String = of_job
            .iter()
            .map(|path| get(&path.replace("{job_id}", job)))
            .collect();
        let digests: BTreeSet<&str> = texts
            .match_indices("b3:")
            .filter_map(|(at, _)| texts.get(at..at + 67))
            .collect();
        seen.extend(
            digests
                .iter()
                .map(|digest| get(&format!("/v1/jobs/{job}/bodies/{digest}"))),
        );
        seen += &texts;
    }
    seen
}

#[test]
fn responses_use_caller_names_instead_of_daemon_paths() {
    let served = start();
    let key = served.key("hr", "operator", "hr");
    let documents = archive(&[(EntryType::Regular, "leave.md", TEXT)]);
    let (_, upload) = send(&served, &key, documents.len(), &documents);
    let upload = upload["path"].as_str().expect("a path");
    let jobs = [
        reading("wiki/team"),
        reading("payroll"),
        reading(upload),
        running("clerks", "crash"),
        running("clerks", "stillborn"),
    ];
    let jobs = jobs.map(|job| finish(&served, &key, &job));
    // The journals still hold the path of a folder that is no longer listed.
    let served = served.again_after(|place| reconfigure(place, "shelf/salaries", "shelf/other"));
    let post =
        |key: &str, path: &str, body: &Value| served.call(("POST", path), Some(key), Some(body)).text();
    let mut seen = crawl(&served, &key, &jobs) + &crawl(&served, &served.admin_key, &[]);
    for job in [reading("wiki"), reading("payroll"), running("clerks", "crash")] {
        seen += &post(&key, "/v1/forecasts", &job);
    }
    seen += &post(&key, "/v1/jobs", &reading("wiki/blank"));
    fs::remove_file(served.place.path("shelf/roles/contracts/any.json")).expect("it exists");
    seen += &post(&key, "/v1/jobs", &running("clerks", "crash"));
    let rules = served.place.path("rules/absent.toml");
    reconfigure(
        &served.place,
        "[serve.folders]",
        &format!("[policy]\nfile = \"{}\"\n[serve.folders]", rules.display()),
    );
    seen += &post(&served.admin_key, "/v1/reload", &json!({}));

    let root = served.place.path("").canonicalize().expect("it exists");
    let root = root.to_str().expect("it is text");
    let leak = seen
        .find(root)
        .map(|at| &seen[seen.floor_char_boundary(at.saturating_sub(200))..]);
    assert_eq!(leak.map(|text| text.chars().take(400).collect::<String>()), None);
    for name in [
        r#""path":"wiki/team""#,
        &format!(r#""path":"{upload}""#),
        "no readable document in `wiki/blank`",
        "crashed in [program]",
        "located in [program]",
        "absent.toml",
    ] {
        assert!(seen.contains(name), "{name}");
    }

    let (client, url) = (
        workplace().with_variable("ANTHILL_KEY", &key),
        format!("http://{}", served.http),
    );
    let tasks = served
        .call(("GET", &format!("/v1/jobs/{}/tasks", jobs[3])), Some(&key), None)
        .json();
    let task = tasks["rows"][0]["task_id"].as_str().expect("an id");
    let transcript = client
        .run(["job", "transcript", &jobs[3], task, "--server", &url])
        .ok();
    assert!(transcript.contains("located in [program]"), "{transcript}");
    let for_owner = served.place.run(["job", "events", &jobs[0], "--json"]).ok();
    assert!(for_owner.contains(root), "{for_owner}");
}
