//! A cluster's knowledge outlives its nodes and its certificate authority, and each outcome is counted once.

use anthill_kit::cli::Workplace;
use anthill_kit::cluster::Cluster;
use anthill_kit::postgres::Postgres;
use anthill_kit::served::Served;
use anthill_kit::wait::wait_for;
use serde_json::json;

use crate::served::fleet::wait_for_state;

const CONFIG: &str = "[serve]\nbundles = { work = \"work\" }\n";

const ANSWERS: &str = "[[rules]]\ntext = \"done\"\n";
const HANGS_AT_THE_ROOF: &str =
    "[[rules]]\nwhen = { prompt = \"roof\" }\nlatency = \"10m\"\n[[rules]]\ntext = \"done\"\n";

fn place(script: &str) -> Workplace {
    let place = Workplace::default();
    place.write("script.toml", script);
    place.write("work/bundle.toml", "name = \"work\"\n");
    let role = "---\nname: worker\nanthill:\n  input: item\n---\nLook at it.\n";
    place.write("work/roles/worker.md", role);
    place
}

fn teach(node: &Served, text: &str) {
    node.place
        .run(["knowledge", "contribute", "read", "--do", text])
        .ok();
}

fn knows(node: &Served, text: &str) -> bool {
    let signals = node.admin(("GET", "/v1/knowledge/signals"), None);
    signals.text().contains(text)
}

#[test]
fn knowledge_survives_failover_rotation_and_disk_loss() {
    let Some(database) = Postgres::start() else { return };
    let mut nodes = Cluster::start(&database.url(), 0, "");
    let count = |rows: &str| {
        let counted = database.psql(&database.url(), &format!("SELECT count(*) FROM anthill.{rows}"));
        counted.trim().parse::<u64>().expect("a number")
    };
    let one = nodes.add(place(HANGS_AT_THE_ROOF), CONFIG);
    let job = json!({
        "name": "look", "goal": "Look around.", "bundle": "work", "model": "scripted/script.toml", "shape": "plan",
        "plan": { "nodes": [
            { "id": "each", "kind": "map", "role": "worker", "items": ["cellar", "roof"] },
            { "id": "all", "kind": "reduce", "role": "join", "deps": ["each"] },
        ] },
    });
    let job = &one.submit(&one.admin_key, &job);
    wait_for("the first outcome", || (count("outcomes") == 1).then_some(()));

    nodes.add(place(ANSWERS), CONFIG);
    wait_for_state(&nodes[0], "two", "up");
    teach(&nodes[0], "Count the windows from outside.");
    wait_for("gossip", || knows(&nodes[1], "windows").then_some(()));
    nodes[0].kill();
    nodes[1].place.run(["node", "ca", "rotate"]).ok();
    nodes[1].wait_until(job, "succeeded");
    assert_eq!(count("outcomes"), 2);

    // Only the dead node has issued this task's receipt.
    let tasks = nodes[1]
        .admin(("GET", &format!("/v1/jobs/{job}/tasks")), None)
        .json();
    let mut rows = tasks["rows"].as_array().expect("a list").iter();
    let task = &rows.find(|row| row["label"] == "cellar").expect("a task")["task_id"];
    let verdict = ["job", "verdict", job, task.as_str().expect("an id"), "good"];
    nodes[1].place.run(verdict).ok();
    teach(&nodes[1], "Draw the stairs last.");
    let export = |node: &Served| {
        node.place.run(["knowledge", "export", "known", "--quiet"]).ok();
        std::fs::read(node.place.path("known")).expect("it was written")
    };
    let known = export(&nodes[1]);
    nodes[1].ask_to_stop();
    wait_for("the last node to stop", || nodes[1].has_ended().then_some(()));

    let three = nodes.add(place(ANSWERS), CONFIG);
    assert!(knows(three, "windows") && knows(three, "stairs"));
    let again = three.place.run(verdict).ok();
    assert!(again.contains("already recorded"), "{again:?}");
    assert_eq!(export(three), known);
    let runs = crate::external::runs(three);

    // The first node finds the receipt of the second task open on its disk.
    nodes[0].restart();
    wait_for_state(&nodes[2], "one", "up");
    wait_for("the replay", || {
        (nodes[0].metric("anthill_supervisors_caught_up_conclusions_total") > Some(0.0)).then_some(())
    });
    // It also takes back the outcome that the verdict replaced.
    wait_for("the same facts", || {
        (export(&nodes[0]) == export(&nodes[2])).then_some(())
    });
    assert_eq!(json!(crate::external::runs(&nodes[0])), runs);
    assert_eq!(count("outcomes"), 2);
}
