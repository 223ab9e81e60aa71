//! A team's writes follow the same rules as a single agent's, and its result reports failures.

use serde_json::json;

use super::shop::{Shop, list, post, settled, submit, text};

const BUNDLES: [&str; 3] = ["team", "spread", "nested"];

#[test]
fn a_teams_writes_are_one_ordered_history() {
    let shop = Shop::open();
    let node = shop.daemon();
    for bundle in BUNDLES {
        for (plan, expected) in [
            ("switch on|switch off|switch on", "switch on|switch off|switch on"),
            ("switch on|switch on", "switch on"),
            ("tick 1|tick 1", "tick 1|tick 1"),
            ("refund 1|switch on|refund 1", "refund 1|switch on"),
            (
                "switch on|switch off|switch on|stall",
                "switch on|switch off|switch on",
            ),
            ("mail careful|stall", "mail careful"),
        ] {
            let job = settled(&node, &submit(&node, bundle, plan));
            let writes = std::mem::take(&mut shop.books().writes).join("|");
            assert_eq!(
                (text(&job["status"]), writes.as_str()),
                ("succeeded", expected),
                "{bundle} {plan}: {job}"
            );
        }
    }
}

#[test]
fn reworded_write_in_a_rerun_needs_approval() {
    let shop = Shop::open();
    let node = shop.daemon();
    for bundle in BUNDLES {
        let restarted = submit(&node, bundle, "mail 1|stall");
        assert_eq!(
            settled(&node, &restarted)["reason"],
            "awaiting_approval",
            "{bundle}"
        );
        let redone = submit(&node, bundle, "mail 2");
        node.wait_until(&redone, "succeeded");
        let tasks = list(&node, &format!("jobs/{redone}/tasks"));
        post(
            &node,
            &format!("jobs/{redone}/resume"),
            &json!({ "invalid": { "task_id": tasks[0]["task_id"], "because": "Again." } }),
        );
        assert_eq!(
            node.wait_until(&redone, "paused")["reason"],
            "awaiting_approval",
            "{bundle}"
        );
        assert_eq!(std::mem::take(&mut shop.books().writes), ["mail 1", "mail 2"]);
    }
}

#[test]
fn timed_out_subtask_counts_as_failed() {
    let shop = Shop::open();
    let node = shop.daemon();
    for bundle in BUNDLES {
        let job = settled(&node, &submit(&node, bundle, "hang"));
        assert!(job["trouble"].to_string().contains("deadline"), "{job}");
    }
    assert_eq!(
        node.metric("anthill_supervisors_unclean_jobs_total{tenant=\"default\"}"),
        Some(3.0)
    );
    let role = node
        .place
        .read("team/roles/hand.md")
        .replace("spread: false", "required: true, restarts: 1");
    node.place.write("team/roles/hand.md", role);
    assert_eq!(settled(&node, &submit(&node, "team", "hang"))["status"], "failed");
}

#[test]
fn drafted_writes_fail_strict_mode() {
    let shop = Shop::open();
    let node = shop.daemon();
    let run = |goal| {
        node.place.run([
            "run", "solo", "--model", "fake/m", "--draft", "--strict", "--goal", goal,
        ])
    };
    run("Nothing.").ok();
    assert!(run("do[switch on]").stderr().contains("only drafted"));
}

#[test]
fn a_rollout_counts_a_rejected_write_as_a_failure() {
    let shop = Shop::open();
    let node = shop.daemon();
    node.place
        .run("bundle rollout start team spread --steps 99 --jobs 1".split(' '))
        .ok();
    node.wait_until(&submit(&node, "team", "mail bad"), "succeeded");
    let tally = anthill_kit::wait::wait_for("the tally", || {
        let rollout = list(&node, "rollouts").pop()?;
        ["of_stable", "of_candidate"]
            .into_iter()
            .map(|arm| rollout[arm].clone())
            .find(|tally| tally["jobs"] == 1)
    });
    assert_eq!(tally["failures"], 1);
}

#[test]
fn children_with_a_dollar_budget_run_on_all_nodes() {
    let Some(postgres) = anthill_kit::postgres::Postgres::start() else {
        return;
    };
    let shop = Shop::open();
    let cluster = shop.cluster(&postgres.database());
    let node = &cluster[1];
    let mut job = super::shop::job("spread");
    job["goal"] = "plan[a|b|c|d]".into();
    job["budget"] = json!({ "usd": 50 });
    let job_id = node.submit(&node.admin_key, &job);
    node.wait_until(&job_id, "succeeded");
    let tasks = list(node, &format!("jobs/{job_id}/tasks"));
    assert!(
        tasks.iter().any(|task| task["child"]["node"] == "one"),
        "{tasks:?}"
    );
}

#[test]
fn failed_subtasks_write_is_retained_and_needs_one_approval() {
    let shop = Shop::open();
    let node = shop.daemon();
    let plan = "switch on|switch crash|switch on|switch off";
    let job_id = submit(&node, "team", plan);
    crate::erasure::approve(&node);
    node.wait_until(&job_id, "succeeded");
    assert_eq!(shop.books().writes.join("|"), plan);
}

#[test]
fn rollout_ignores_jobs_with_drafted_writes() {
    let shop = Shop::open();
    let node = shop.daemon();
    node.place
        .run("bundle rollout start team spread --steps 99 --jobs 5".split(' '))
        .ok();
    node.place.run(["pause", "draft"]).ok();
    node.wait_until(&submit(&node, "team", "switch on"), "succeeded");
    node.place.run(["resume", "draft"]).ok();
    node.wait_until(&submit(&node, "team", "switch on"), "succeeded");
    let counts = anthill_kit::wait::wait_for("the tally", || {
        let rollout = list(&node, "rollouts").pop()?;
        let sum = |count: &str| {
            Some(rollout["of_stable"][count].as_u64()? + rollout["of_candidate"][count].as_u64()?)
        };
        Some([sum("jobs")?, sum("failures")?]).filter(|[jobs, _]| *jobs > 0)
    });
    assert_eq!(counts, [1, 0]);
}

#[test]
fn an_inherited_write_is_sent_again_after_a_different_one() {
    let shop = Shop::open();
    let node = shop.daemon();
    let plan = "switch on|unlock 1|switch on";
    let job_id = submit(&node, "team", plan);
    node.wait_until(&job_id, "paused");
    node.place.run(["job", "cancel", &job_id]);
    node.wait_until(&job_id, "cancelled");
    let fork = post(&node, &format!("jobs/{job_id}/fork"), &json!({ "live": true }));
    crate::erasure::approve(&node);
    node.wait_until(text(&fork["job_id"]), "succeeded");
    assert_eq!(shop.books().writes.join("|"), plan);
}
