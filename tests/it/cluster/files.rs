//! Folders, uploads and bundles in a cluster whose nodes have different directories.

use std::thread;

use anthill_kit::cli::Workplace;
use anthill_kit::cluster::Cluster;
use anthill_kit::postgres::Postgres;
use anthill_kit::served::Served;
use anthill_kit::wait::wait_for;
use serde_json::{Value, json};
use tar::EntryType;

use crate::served::uploads::{archive, send};

const TIDES: &str = "# Tides\n\nThe moon moves the sea: it draws the water towards itself, twice a day.\n";
const WIND: &str = "# Waves\n\nThe wind moves the sea as well: waves follow it for days.\n";

const QUOTA: &str = "[serve.tenants.small]\nuploads_bytes_max = 15\n";

/// Adds a node that has the folder `docs` in this directory, and whose model applies `rule` before it answers as usual.
fn add_with_docs(cluster: &mut Cluster, directory: &str, rule: &str) {
    let place = Workplace::default();
    place.write(format!("{directory}/tides.md"), TIDES);
    place.write(
        "script.toml",
        format!("[[rules]]\n{rule}\n[[rules]]\nextract = true\n"),
    );
    cluster.add(
        place,
        &format!("{QUOTA}[serve.folders]\ndocs = \"{directory}\"\n"),
    );
}

fn upload(node: &Served, key: &str, text: &str) -> (u16, Value) {
    let bytes = archive(&[(EntryType::Regular, "wind.md", text)]);
    send(node, key, bytes.len(), &bytes)
}

/// Returns the route of a job over these inputs, or the code of the error.
fn submit(node: &Served, key: &str, inputs: &[&Value]) -> Result<String, Value> {
    let inputs: Vec<Value> = inputs.iter().map(|path| json!({ "path": path })).collect();
    let job = json!({ "name": "sea", "goal": "What moves the sea?", "model": "scripted/script.toml", "inputs": inputs });
    let reply = node.call(("POST", "/v1/jobs"), Some(key), Some(&job)).json();
    let route = reply["job_id"]
        .as_str()
        .map(|job_id| format!("/v1/jobs/{job_id}"));
    route.ok_or_else(|| reply["code"].clone())
}

fn get(node: &Served, route: &str) -> String {
    node.admin(("GET", route), None).text()
}

fn wait_for_success(node: &Served, job: &str) {
    wait_for("the job to succeed", || {
        let row = node.admin(("GET", job), None).json();
        assert!(row["status"] != "failed" && row["status"] != "paused", "{row}");
        (row["status"] == "succeeded").then_some(())
    });
}

fn collect(node: &Served) -> Value {
    node.place.run(["gc", "--json"]).json()["uploads"].clone()
}

#[test]
fn inputs_and_bundles_work_across_nodes_and_failovers() {
    let Some(postgres) = Postgres::start() else { return };
    let url = postgres.url();
    let mut cluster = Cluster::start(&url, 1, QUOTA);
    let stuck = "when = { prompt = \"waves follow\" }\nlatency = \"10m\"\nextract = true";
    add_with_docs(&mut cluster, "texts", stuck);
    let key = cluster.admin_key().to_owned();
    bundle_names_are_shared(&cluster[0], &cluster[1]);
    the_limit_counts_over_all_nodes(&cluster[0], &cluster[1]);
    paths_of_other_nodes_are_hidden(&cluster[0], &cluster[1]);

    // The node that receives the upload and the job does not have the folder.
    let [used, unused] = [WIND, "Unused."].map(|text| upload(&cluster[0], &key, text).1["path"].clone());
    let job = submit(&cluster[0], &key, &[&json!("docs"), &used]).expect("another node has the folder");
    assert_eq!(submit(&cluster[0], &key, &[&json!("typo")]), Err(json!("AH0105")));
    wait_for("the first document to be read", || {
        let tasks = cluster[0].admin(("GET", &format!("{job}/tasks")), None).json();
        let is_read =
            |task: &Value| task.to_string().contains("docs/tides.md") && task["status"] == "succeeded";
        tasks["rows"].as_array()?.iter().any(is_read).then_some(())
    });

    postgres.psql(
        &url,
        "UPDATE anthill.files SET used_at = 0 WHERE tenant = 'default'",
    );
    assert_eq!(
        collect(&cluster[0]),
        1,
        "an open job on another node keeps its upload"
    );
    assert_eq!(
        submit(&cluster[0], &key, &[&unused]),
        Err(json!("AH0709")),
        "the cache does not count"
    );

    let repeated = "when = { kind = \"read\", prompt = \"draws the water\" }\nfault = \"refused\"";
    add_with_docs(&mut cluster, "other/manual", repeated);
    cluster[1].kill();
    wait_for_success(&cluster[0], &job);
    let frames = get(&cluster[0], &format!("{job}/frames"));
    assert!(
        frames.contains("docs/tides.md") && frames.contains("/wind.md"),
        "{frames}"
    );
    assert!(
        !frames.contains("texts/") && !frames.contains("manual/"),
        "{frames}"
    );
    assert_eq!(
        collect(&cluster[0]),
        0,
        "the resumed job has just used its upload"
    );
}

fn bundle_names_are_shared(one: &Served, two: &Served) {
    let push = |node: &Served, words: &str| {
        let role = format!("---\nanthill:\n  input: none\n---\n{words}\n");
        node.place.write("notes/bundle.toml", "name = \"notes\"\n");
        node.place.write("notes/roles/writer.md", role);
        node.place.run(["bundle", "push", "notes", "--json"]).json()
    };
    let rows = thread::scope(|scope| {
        let pushing = scope.spawn(|| push(two, "Be long."));
        [push(one, "Be brief."), pushing.join().expect("it ends")]
    });
    let mut numbers = rows.each_ref().map(|row| row["version"]["number"].as_u64());
    numbers.sort_unstable();
    assert_eq!(numbers, [Some(1), Some(2)]);
    for (row, words, (here, there)) in [
        (&rows[0], "Be brief.", (one, two)),
        (&rows[1], "Be long.", (two, one)),
    ] {
        let address = row["version"]["address"].as_str().expect("an address");
        here.place.run(["bundle", "promote", "notes", address]).ok();
        assert!(get(there, "/v1/bundles/notes").contains(words));
    }
    one.place.run(["bundle", "rollback", "notes"]).ok();
    assert!(get(two, "/v1/bundles/notes").contains("Be brief."));
    two.place.run(["bundle", "remove", "notes"]).ok();
    assert_eq!(one.admin(("GET", "/v1/bundles/notes"), None).status, 404);
}

fn the_limit_counts_over_all_nodes(one: &Served, two: &Served) {
    let key = one.key("small", "developer", "small");
    assert_eq!(upload(one, &key, "Ten bytes.").0, 200);
    let (_, refused) = upload(two, &key, "Ten again.");
    assert!(refused.to_string().contains("uploads_bytes_max"), "{refused}");
}

/// An owner's job is journaled with an absolute path.
fn paths_of_other_nodes_are_hidden(one: &Served, two: &Served) {
    two.place.write(
        "job.toml",
        "name = \"own\"\ngoal = \"What moves the sea?\"\n[[inputs]]\npath = \"texts\"\n",
    );
    two.place.run(["run", "job.toml", "--quiet"]).ok();
    let jobs = one.admin(("GET", "/v1/jobs"), None).json();
    let route = format!(
        "/v1/jobs/{}/frames?limit=1",
        jobs["rows"][0]["job_id"].as_str().expect("an id")
    );
    let frames = one.admin(("GET", &route), None).json();
    assert_eq!(
        frames["rows"][0]["events"][0]["job_submitted"]["spec"]["inputs"][0]["path"],
        "docs"
    );
}
