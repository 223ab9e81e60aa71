//! A rollback in a three-node cluster reaches every node, and leaves the knowledge base as if the version had never
//! run.

use std::time::Duration;

use anthill_contracts::ports::clock::{Clock, SystemClock};
use anthill_kit::cli::Workplace;
use anthill_kit::cluster::Cluster;
use anthill_kit::postgres::Postgres;
use anthill_kit::served::Served;
use anthill_kit::wait::wait_for;
use serde_json::{Value, json};

use super::{ended, version};

const CONFIG: &str =
    "[serve.bundles]\ndig = \"good\"\ndig-next = \"bad\"\n[knowledge]\ncontrol_share = 0.0\n";
const ROLE: &str = "---\nanthill:\n  input: item\n  output: text\n  rounds: 0\n  strategies: [way]\n  run: {program: [sh, programs/dig]}\n  \
                    checks: [{program: [grep, -q, ants], speaks: text}]\n---\n";

/// Writes two versions. The good one finds ants if it digs deep, and the bad one if it does not; that also teaches two lessons.
fn place() -> Workplace {
    let place = Workplace::default();
    let lesson = r#"echo '{"propose": {"polarity": "do", "text": "Dig where the rumour says."}}'"#;
    for (folder, way, more) in [("good", "downward", ""), ("bad", "sideways", lesson)] {
        place.write(format!("{folder}/bundle.toml"), "name = \"dig\"\n");
        place.write(
            format!("{folder}/contracts/way.json"),
            r#"{"enum": ["downward", "sideways"]}"#,
        );
        place.write(format!("{folder}/roles/digger.md"), ROLE);
        let program = format!(
            "read -r task\n{more}\ncase $task in\n*{way}*) echo '{{\"finish\": \"ants\"}}' ;;\n*) echo '{{\"finish\": \"water\"}}' ;;\nesac\n"
        );
        place.write(format!("{folder}/programs/dig"), program);
    }
    place.write(
        "bad/knowledge/prior.jsonl",
        r#"{"scope": "work/digger", "polarity": "do", "text": "Trust the mole."}"#,
    );
    place
}

/// Runs a job of twelve tasks on each node, and returns the versions that they ran on.
fn dig(cluster: &Cluster, key: &str) -> Vec<String> {
    let job = || {
        let items: Vec<String> = (0..12).map(|_| format!("Hole {}.", fastrand::u64(..))).collect();
        let each = json!({ "id": "each", "kind": "map", "role": "digger", "items": items, "review": true, "optional": true });
        json!({ "name": "dig", "goal": "Dig.", "bundle": "dig", "shape": "plan", "plan": { "nodes": [each, { "id": "all", "kind": "join", "deps": ["each"] }] } })
    };
    let jobs: Vec<String> = cluster.iter().map(|node| node.submit(key, &job())).collect();
    jobs.iter()
        .map(|job_id| version(&ended(&cluster[0], job_id)).to_owned())
        .collect()
}

fn signal(node: &Served, key: &str, word: &str) -> Value {
    let signals = node
        .call(("GET", "/v1/knowledge/signals"), Some(key), None)
        .json();
    let is_meant = |row: &&Value| row["body"].to_string().contains(word) && row["polarity"] == "do";
    signals["rows"]
        .as_array()
        .and_then(|rows| rows.iter().find(is_meant))
        .cloned()
        .unwrap_or_default()
}

/// Returns the runs behind both strategies, once all nodes agree on them.
fn runs(cluster: &Cluster, key: &str, total: f64) -> [f64; 2] {
    wait_for("the nodes to agree", || {
        let runs = |node| {
            ["downward", "sideways"].map(|way| {
                signal(node, key, way)["runs"]
                    .as_f64()
                    .unwrap_or_default()
                    .round()
            })
        };
        let all: Vec<[f64; 2]> = cluster.iter().map(runs).collect();
        all.iter()
            .all(|runs| (runs[0] + runs[1] - total).abs() < 0.5)
            .then_some(all[0])
    })
}

/// Returns how many of 90 queries, spread over the nodes, recommend digging downward.
fn downward(cluster: &Cluster, key: &str) -> usize {
    let is_downward = |run: &usize| {
        let answer = cluster[run % 3]
            .call(
                ("POST", "/v1/knowledge/query"),
                Some(key),
                Some(&json!({ "scope": "work/digger", "text": "Dig.", "run": run })),
            )
            .json();
        answer["taken"]
            .as_array()
            .expect("a list")
            .iter()
            .any(|row| row["polarity"] == "do" && row["body"].to_string().contains("downward"))
    };
    (0..90).filter(is_downward).count()
}

#[test]
#[expect(clippy::print_stdout, reason = "the benchmarks quote these figures")]
#[ignore = "slow: run by .ci/long"]
fn rollback_unlearns_the_version_on_every_node() {
    let Some(postgres) = Postgres::start() else { return };
    let mut cluster = Cluster::start(&postgres.url(), 0, "");
    for _ in 0..3 {
        cluster.add(place(), CONFIG);
    }
    let [exposed, spared] = ["exposed", "spared"].map(|tenant| cluster[0].key(tenant, "developer", tenant));
    assert_eq!(
        [dig(&cluster, &exposed), dig(&cluster, &spared)].concat(),
        ["none"; 6]
    );
    let before = runs(&cluster, &exposed, 36.0);
    runs(&cluster, &spared, 36.0);

    cluster[0]
        .place
        .run([
            "bundle", "rollout", "start", "dig", "dig-next", "--first", "exposed",
        ])
        .ok();
    for _ in 0..3 {
        assert_eq!(dig(&cluster, &exposed), ["dig-next"; 3]);
    }
    let states = |node: &Served| ["rumour", "mole"].map(|word| signal(node, &exposed, word)["state"].take());
    // The bad version teaches only once it succeeds, and jobs may take ten seconds to notice that the old strategy has broken.
    wait_for("the bad lessons", || {
        assert_eq!(dig(&cluster, &exposed), ["dig-next"; 3]);
        cluster
            .iter()
            .all(|node| !states(node).contains(&Value::Null))
            .then_some(())
    });
    let (usual, misled) = (downward(&cluster, &spared), downward(&cluster, &exposed));
    assert!(misled + 25 < usual, "{misled} against {usual}");

    let clock = SystemClock::new();
    let began: Duration = clock.mono();
    assert_eq!(
        cluster[1]
            .admin(("POST", "/v1/bundles/dig/rollout/abort"), Some(&json!({})))
            .status,
        200
    );
    println!(
        "every node had the rollback after {:?}",
        clock.mono().saturating_sub(began)
    );
    assert!(
        cluster
            .iter()
            .all(|node| node.metric("anthill_daemon_active_rollouts") == Some(0.0))
    );

    assert_eq!(
        format!("{:?}", runs(&cluster, &exposed, 36.0)),
        format!("{before:?}")
    );
    wait_for("the quarantine", || {
        cluster
            .iter()
            .all(|node| states(node) == ["quarantined", "quarantined"])
            .then_some(())
    });
    println!(
        "every node had un-learned after {:?}",
        clock.mono().saturating_sub(began)
    );
    let restored = wait_for("the same choices", || {
        Some(downward(&cluster, &exposed)).filter(|restored| restored.abs_diff(usual) <= 15)
    });
    println!(
        "downward in {usual} of 90 without the version, {misled} with it, {restored} after its rollback"
    );

    // A node that starts again subtracts nothing twice, and new jobs teach as before.
    cluster[2].kill();
    cluster[2].restart();
    assert_eq!(dig(&cluster, &exposed), ["none"; 3]);
    runs(&cluster, &exposed, 72.0);
}

#[test]
fn node_down_during_rollback_unlearns_on_restart() {
    let Some(postgres) = Postgres::start() else { return };
    let mut cluster = Cluster::start(&postgres.url(), 0, "");
    for _ in 0..2 {
        cluster.add(place(), CONFIG);
    }
    let key = cluster[0].key("app", "developer", "default");
    cluster[0]
        .place
        .run([
            "bundle", "rollout", "start", "dig", "dig-next", "--first", "default",
        ])
        .ok();
    dig(&cluster, &key);
    runs(&cluster, &key, 24.0);
    cluster[1].kill();
    cluster[0].place.run(["bundle", "rollout", "abort", "dig"]).ok();
    cluster[1].restart();
    runs(&cluster, &key, 0.0);
}

#[test]
#[expect(clippy::print_stdout, reason = "the benchmarks quote this figure")]
fn failures_across_nodes_trigger_a_cluster_wide_rollback() {
    let Some(postgres) = Postgres::start() else { return };
    let mut cluster = Cluster::start(&postgres.url(), 0, "");
    for _ in 0..3 {
        let place = place();
        place.write("bad/programs/dig", "exit 1\n");
        place.write(
            "good/programs/dig",
            "read -r task\necho '{\"finish\": \"ants\"}'\n",
        );
        cluster.add(place, CONFIG);
    }
    let key = cluster[0].key("app", "developer", "default");
    cluster[0]
        .place
        .run(["bundle", "rollout", "start", "dig", "dig-next", "--steps", "50"])
        .ok();
    let knows = |node: &Served| node.metric("anthill_daemon_active_rollouts") == Some(0.0);
    let clock = SystemClock::new();
    let mut nodes = cluster.iter().cycle();
    let mut run = || {
        let each = json!({ "id": "each", "kind": "map", "role": "digger", "items": [format!("Hole {}.", fastrand::u64(..))] });
        let job = json!({ "name": "dig", "goal": "Dig.", "bundle": "dig", "shape": "plan", "work": { "attempts_max": 1 },
                          "plan": { "nodes": [each, { "id": "all", "kind": "join", "deps": ["each"] }] } });
        let node = nodes.next().expect("it is a cycle");
        ended(node, &node.submit(&key, &job))
    };
    let status = |node: &Served| {
        let status = node.place.run(["bundle", "rollout", "status", "dig", "--json"]);
        status.json()["rollout"].take()
    };
    let mut jobs = 0;
    let mut failures = 0;
    let submitted = wait_for("the rollback", || {
        let submitted = clock.mono();
        failures += u64::from(run()["status"] != "succeeded");
        jobs += 1;
        // Waiting for the count makes the last job the one that triggers.
        let rollout = wait_for("the job to be counted", || {
            let counted = |rollout: &Value| {
                ["of_stable", "of_candidate"]
                    .map(|side| rollout[side]["jobs"].as_u64())
                    .into_iter()
                    .sum::<Option<u64>>()
            };
            Some(status(&cluster[0])).filter(|rollout| counted(rollout) == Some(jobs))
        });
        (rollout["state"] == "rolled_back").then_some(submitted)
    });
    wait_for("every node", || cluster.iter().all(knows).then_some(()));
    println!(
        "every node had the rollback {:?} after the last job was submitted",
        clock.mono().saturating_sub(submitted)
    );
    for node in cluster.iter() {
        let rollout = status(node);
        assert_eq!(
            (&rollout["state"], &rollout["of_candidate"]["failures"]),
            (&json!("rolled_back"), &json!(failures))
        );
    }
    assert!((0..9).all(|_| run()["status"] == "succeeded"));
}
