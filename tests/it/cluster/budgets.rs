//! A budget is enforced across the cluster, even if a node dies while holding a chunk of it.

use anthill_kit::cli::Workplace;
use anthill_kit::cluster::Cluster;
use anthill_kit::postgres::Postgres;
use anthill_kit::served::Served;
use anthill_kit::wait::wait_for;
use serde_json::{Value, json};

/// A call may cost one cent. Each node runs one job, with two calls at once.
const CONFIG: &str = r#"
[models.prices]
"scripted/*" = { usd_per_million_in = 0.0, usd_per_million_out = 100.0 }
[serve]
jobs_max = 1
agents_max = 2
bundles = { work = "work" }
budget.month = { usd = 0.12 }
tenants.web.budget.day = { usd = 0.10 }
"#;

const HANGS: &str = "[[rules]]\nlatency = \"10m\"\n";
const COSTS_A_CENT: &str = "[[rules]]\ntext = \"done\"\nusage = { tokens_in = 10, tokens_out = 100 }\n";

fn place(script: &str) -> Workplace {
    let place = Workplace::default();
    place.write("script.toml", script);
    place.write("work/bundle.toml", "name = \"work\"\n");
    let role = "---\nname: worker\nanthill:\n  input: item\n---\nSay it.\n";
    place.write("work/roles/worker.md", role);
    place
}

/// Submits a job that would cost twenty cents.
fn submit(node: &Served, key: &str, name: &str) {
    let items: Vec<String> = (0..20).map(|item| format!("{name} {item}")).collect();
    let job = json!({
        "name": name, "goal": "Say each of them.", "bundle": "work", "model": "scripted/script.toml",
        "knowledge": { "use": false }, "work": { "answer_tokens_max": 100 }, "shape": "plan",
        "plan": { "nodes": [
            { "id": "each", "kind": "map", "role": "worker", "items": items },
            { "id": "all", "kind": "reduce", "role": "join", "deps": ["each"] },
        ] },
    });
    node.submit(key, &job);
}

/// Returns the tenant's row, and checks that it has spent at most this many cents.
#[track_caller]
fn tenant(node: &Served, cents: u64) -> Value {
    let row = node.admin(("GET", "/v1/tenants"), None).json()["rows"][0].clone();
    let spent = row["today"]["usd_micro"].as_u64().expect("an amount");
    assert!(spent <= cents * 10_000, "{row}");
    row
}

/// Waits until the tenant has spent exactly this many cents, and returns its row.
#[track_caller]
fn spent(node: &Served, cents: u64) -> Value {
    wait_for("the tenant's spending", || {
        Some(tenant(node, cents)).filter(|row| row["today"]["usd_micro"] == cents * 10_000)
    })
}

/// Waits until all three jobs are paused by this budget.
#[track_caller]
fn all_held(node: &Served, period: &str) {
    wait_for("three paused jobs", || {
        let jobs = node.admin(("GET", "/v1/jobs"), None).json();
        let rows = jobs["rows"].as_array().expect("a list").iter();
        let held = rows.filter(|job| job["reason"] == "held" && job["obstacle"].to_string().contains(period));
        (held.count() == 3).then_some(())
    });
}

#[test]
fn three_nodes_exhaust_a_budget_without_overspending() {
    let Some(postgres) = Postgres::start() else { return };
    let mut cluster = Cluster::start(&postgres.url(), 0, "");
    let key = cluster.add(place(HANGS), CONFIG).key("web", "developer", "web");
    submit(&cluster[0], &key, "one");
    spent(&cluster[0], 2);
    for name in ["two", "three"] {
        submit(cluster.add(place(COSTS_A_CENT), CONFIG), &key, name);
    }

    // The other nodes spend until they have to wait for the first node's calls.
    wait_for("the work of all nodes", || {
        let row = tenant(&cluster[2], 10);
        (row["jobs"] == 3 && row["agents"] == 6 && row["today"]["usd_micro"].as_u64() > Some(20_000))
            .then_some(())
    });
    let top = cluster[1].place.run(["top", "--once"]).ok();
    assert!(top.contains("3 jobs running"), "{top}");
    wait_for("gauges from the leader only", || {
        let open = cluster
            .iter()
            .map(|node| node.metric("anthill_supervisors_open_jobs"));
        open.eq([3.0, 0.0, 0.0].map(Some)).then_some(())
    });

    cluster[0].kill();
    all_held(&cluster[1], "day");
    let row = spent(&cluster[1], 10);
    assert_eq!(row["unknown"]["usd_micro"], 20_000, "the dead node's calls");

    // A start wakes held jobs. Without the tenant's budget, the common one has two cents left.
    for node in &mut cluster[1..] {
        let config = node
            .place
            .read("anthill.toml")
            .replace("usd = 0.1\n", "usd = 5.0\n");
        node.place.write("anthill.toml", config);
        node.restart();
    }
    all_held(&cluster[2], "month");
    spent(&cluster[2], 12);
}
