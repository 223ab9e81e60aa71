//! Tests of child jobs and the supervision of subtasks.

use anthill_kit::served::Served;

use super::blackboard::{append, log, part};
use super::context::with_send;
use super::teams::{approve_first, parts, team_of};
use super::*;

const SPREAD: &str = "spread: true";

fn command(team: &Team, line: &str) -> Finished {
    team.place
        .run(line.split(' ').chain(["--config", "anthill.toml"]))
}

fn child(team: &Team, node: &str) -> String {
    team.task(node)["child"]["job_id"]
        .as_str()
        .expect("a child")
        .to_owned()
}

/// Returns a team whose children each send these amounts.
fn senders(children: usize, amounts: &'static [u32], decision: &str) -> Team {
    let sends: Vec<_> = amounts
        .iter()
        .map(|amount| ("send", json!({ "amount": amount })))
        .collect();
    let team = team_of(parts(children), move |call| script(call, &sends));
    with_send(&team, "echo sent");
    team.place.write(
        "operator.toml",
        format!(
            "[[rules]]\nname = \"a\"\ntools = [\"send\"]\nwhen = \"role == 'helper'\"\ndecision = \"{decision}\"\n"
        ),
    );
    team.role("helper", "send", SPREAD);
    team
}

#[test]
fn tree_is_charged_listed_and_collected_as_one_job() {
    let [one, tree] = ["", SPREAD].map(|spread| {
        let team = team_of(parts(3), |call| script(call, &[append("log", &part(call))]));
        team.role("helper", "append_artifact", spread).result();
        team
    });
    for dimension in ["steps", "tool_calls", "agents"] {
        assert_eq!(
            tree.show()["job"]["spent"][dimension],
            one.show()["job"]["spent"][dimension],
            "{dimension}"
        );
    }
    assert_eq!(tree.show()["job"]["tasks"], 4);
    let child = child(&tree, "solver-sub2");
    assert!(!command(&tree, "job list").ok().contains(&child));
    assert!(
        command(&tree, "job transcript job solver-sub2")
            .ok()
            .contains("part-1")
    );
    assert!(
        command(&tree, &format!("job compensate {child}"))
            .stderr()
            .contains("is a child job")
    );
    assert_eq!(
        command(&tree, "job verdict job good --json").json()["changed"],
        command(&one, "job verdict job good --json").json()["changed"]
    );
    command(&tree, "gc").ok();
    command(&tree, &format!("job show {child}")).ok();
    tree.place.write("anthill.toml", "[serve.keep]\njobs = \"1ms\"");
    assert_eq!(command(&tree, "gc --json").json()["jobs"], 4);
}

#[test]
fn a_childs_writes_follow_the_rules_of_its_parent() {
    for (children, amounts, decision, sent) in [
        (1, &[1, 1, 2, 1][..], "allow", 3),
        (3, &[1], "allow", 1),
        (1, &[1], "deny", 0),
    ] {
        let team = senders(children, amounts, decision);
        team.result();
        assert_eq!(team.events("effect_prepared").len(), sent, "{amounts:?}");
    }
    let draft = senders(1, &[1], "allow");
    assert!(draft.job("draft = true").result().contains("draft"));
    assert!(draft.events("effect_prepared").is_empty());
}

#[test]
fn an_approval_pauses_the_parent_and_a_fork_replays_the_tree() {
    let team = senders(1, &[1], "ask");
    team.run();
    assert_eq!(team.show()["job"]["reason"], "awaiting_approval");
    approve_first(&team, &[]).ok();
    assert_eq!(team.show()["job"]["status"], "succeeded");
    assert_eq!(
        (team.events("effect_prepared").len(), team.model.calls().len()),
        (1, 4)
    );
    command(&team, "job fork job").ok();
    assert_eq!(team.model.calls().len(), 4);
}

#[test]
fn cancelling_a_paused_parent_ends_its_children() {
    let team = senders(2, &[1], "ask");
    team.run();
    assert!(
        command(&team, &format!("job cancel {}", child(&team, "solver-sub1")))
            .stderr()
            .contains("is a child job")
    );
    command(&team, "job cancel job");
    for node in ["solver-sub1", "solver-sub2"] {
        assert_eq!(
            command(&team, &format!("job show {} --json", child(&team, node))).json()["job"]["status"],
            "cancelled"
        );
    }
    assert!(team.events("effect_prepared").is_empty());
}

#[test]
fn children_exhaust_a_shared_budget_and_resume_after_top_up() {
    let team = team_of(parts(3), |call| {
        script(call, &["a", "b", "c"].map(|text| append("log", text)))
    });
    team.role("helper", "append_artifact", SPREAD)
        .job("budget.steps = 14")
        .run();
    let job = &team.show()["job"];
    assert_eq!(
        (&job["status"], &job["spent"]["steps"]),
        (&json!("paused"), &json!(14))
    );
    command(&team, "job resume job --budget steps=26").ok();
    assert_eq!((log(&team).lines().count(), team.model.calls().len()), (9, 14));
}

#[test]
fn map_items_run_as_children_and_survive_a_crash() {
    let gate = Gate::default();
    let closed = gate.clone();
    let team = Team::new(move |call| {
        if !call.tool_outcomes().is_empty() {
            closed.pass();
        }
        if is(call, "reader") {
            call.says(call.user().matches("Appended").count().to_string())
        } else {
            script(call, &[append("log", &part(call))])
        }
    });
    team.role("helper", "append_artifact", "input: item, spread: true")
        .role("reader", "", "input: outputs");
    team.plan(r#"{ id = "each", kind = "map", role = "helper", items = ["part-0", "part-1"] }, { id = "all", kind = "reduce", role = "reader", deps = ["each"] }"#, "");
    assert_eq!(
        team.result_after_kill(&gate, |team| team.model.calls().len() == 4),
        "2"
    );
    assert_eq!(log(&team).lines().count(), 2);
    assert_eq!(team.task("each")["child"]["phase"], "ended");
}

#[test]
fn required_subtask_restarts_then_stops_its_siblings() {
    for spread in ["", SPREAD] {
        let gate = Gate::default();
        let closed = gate.clone();
        let team = team_of(parts(2), move |call| {
            if part(call) == "part-1" {
                closed.pass();
            }
            script(call, &[append("log", &part(call))])
        });
        team.role(
            "helper",
            "append_artifact",
            &format!("{CHECKED}, rounds: 0, restarts: 2, required: true, {spread}"),
        );
        let failed = team.run();
        gate.open();
        assert!(
            failed.stderr().contains("it requires `solver-sub1`"),
            "{}",
            failed.stderr()
        );
        assert_eq!(
            (team.events("task_reopened").len(), log(&team).trim()),
            (2, "part-0")
        );
        assert_eq!(team.task("solver-sub2")["status"], "skipped");
    }
}

#[test]
fn a_role_that_cannot_run_in_a_child_is_rejected() {
    let team = team_of(parts(1), |call| call.says("unused"));
    assert!(
        team.role("helper", "claim", SPREAD)
            .run()
            .stderr()
            .contains("`helper` has the tool `claim`")
    );
}

#[test]
fn subtask_write_in_the_same_child_resets_deduplication() {
    let send = |amount: u32| ("send", json!({ "amount": amount }));
    let team = team_of(parts(1), move |call| {
        if is(call, "helper") {
            script(call, &[send(1), ("delegate", json!({ "task": "more" })), send(1)])
        } else {
            script(call, &[send(2)])
        }
    });
    with_send(&team, "echo sent");
    team.role("helper", "send", "delegates: [clerk], spread: true")
        .role("clerk", "send", "")
        .result();
    assert_eq!(team.events("effect_prepared").len(), 3);
}

#[test]
fn a_childs_writes_count_against_the_budget_of_its_node() {
    let team = senders(1, &[1, 2, 3, 4, 5], "allow");
    team.role("helper", "send", "input: item, spread: true")
        .role("reader", "", "input: outputs");
    team.plan(
        r#"{ id = "each", kind = "map", role = "helper", items = ["a"], budget = { tool_calls = 3 } }, { id = "all", kind = "reduce", role = "reader", deps = ["each"] }"#,
        "",
    )
    .run();
    assert_eq!(team.events("effect_prepared").len(), 3);
}

#[test]
fn write_approved_after_the_deadline_is_not_sent() {
    let team = team_of(parts(1), |call| {
        script(
            call,
            &[if is(call, "helper") {
                ("delegate", json!({ "task": "more", "wait_seconds": 6 }))
            } else {
                ("send", json!({}))
            }],
        )
    });
    with_send(&team, "echo sent");
    team.place.write("operator.toml", "");
    team.role("helper", "", "delegates: [clerk], spread: true")
        .role("clerk", "send", "");
    // On a slow machine, the deadline passes before the job pauses.
    if team.run().exit() != Some(0) {
        anthill_kit::wait::pause(std::time::Duration::from_secs(6));
        approve_first(&team, &[]);
    }
    assert_eq!(team.show()["job"]["status"], "succeeded");
    assert!(team.events("effect_prepared").is_empty());
}

#[test]
fn provider_error_in_a_child_pauses_the_tree() {
    let is_down = Arc::new(AtomicBool::new(true));
    let seen = Arc::clone(&is_down);
    let team = team_of(parts(3), move |call| {
        if seen.load(Ordering::SeqCst) {
            Response::json(401, &json!({}))
        } else {
            call.says("fine")
        }
    });
    team.role("helper", "", SPREAD).run();
    assert_eq!(team.show()["job"]["reason"], "model_error");
    is_down.store(false, Ordering::SeqCst);
    command(&team, "job resume job").ok();
    assert_eq!(team.output().matches("fine").count(), 3);
}

#[test]
fn policy_on_delegation_prevents_child_jobs() {
    let team = senders(1, &[], "allow");
    team.place.write(
        "operator.toml",
        team.place.read("operator.toml").replace("send", "delegate"),
    );
    team.result();
    assert!(team.task("solver-sub1")["child"].is_null());
}

#[test]
fn a_child_that_keeps_losing_its_lead_pauses_the_tree() {
    let gate = Gate::default();
    let closed = gate.clone();
    let team = team_of(parts(1), move |call| {
        closed.pass();
        call.says("fine")
    });
    team.role("helper", "", SPREAD);
    for (calls, line) in (1..).zip(["run job.toml", "job resume job", "job resume job"]) {
        let running = team
            .place
            .launch(line.split(' ').chain(["--config", "anthill.toml"]));
        wait_for("the child's call", || {
            (team.calls_of("helper").len() == calls).then_some(())
        });
        running.kill();
    }
    gate.open();
    assert!(
        command(&team, "job resume job")
            .stderr()
            .contains("lost its lead 3 times")
    );
    command(&team, "job resume job").ok();
}

#[test]
fn a_fork_keeps_the_correction_of_an_invalidated_task() {
    let agent = r#"{ id = "work", kind = "agent", role = "solver" }"#;
    let width = agent.replace(" }", r#", width = { n = 3, select = "majority" } }"#);
    let map = r#"{ id = "work", kind = "map", role = "solver", review = false, items = ["a", "b"] },
        { id = "all", kind = "reduce", role = "reader", deps = ["work"] }"#;
    for (nodes, keys) in [
        (agent, ""),
        (&width, ""),
        (map, "input: item"),
        (map, "input: item, spread: true"),
    ] {
        let team = Team::new(|call| {
            call.says(format!(
                "corrected-{}",
                call.user().matches("corrected-1").count()
            ))
        });
        team.role("solver", "", keys)
            .role("reader", "", "input: outputs")
            .plan(nodes, "");
        assert_eq!(team.result(), "corrected-0");
        let task = team.task("work");
        let task_id = task["task_id"].as_str().expect("an id");
        command(
            &team,
            &format!("job invalidate job {task_id} --because corrected-1"),
        )
        .ok();
        let calls = team.model.calls().len();
        let mut parent = "job".to_owned();
        for _ in 0..2 {
            command(&team, &format!("job fork {parent}")).ok();
            let jobs = command(&team, "job list --json").json();
            jobs["jobs"][0]["name"]
                .as_str()
                .expect("a name")
                .clone_into(&mut parent);
            assert_ne!(parent, "job");
            assert_eq!(
                team.place
                    .read(format!("anthill-out/{parent}/{parent}.md"))
                    .trim(),
                "corrected-1",
                "{nodes} {keys}"
            );
        }
        if nodes != width {
            assert_eq!(team.model.calls().len(), calls, "{nodes} {keys}");
        }
    }
}

#[test]
fn live_fork_needs_approval_to_write_after_reordered_changes() {
    let first = Arc::new(AtomicBool::new(true));
    let seen = Arc::clone(&first);
    let team = Team::new(move |call| {
        let (lines, amount) = if seen.load(Ordering::SeqCst) {
            (["1", "2"], 12)
        } else {
            (["2", "1"], 21)
        };
        script(
            call,
            &[
                append("log", lines[0]),
                append("log", lines[1]),
                ("send", json!({ "amount": amount })),
            ],
        )
    });
    with_send(&team, "echo sent");
    team.role("solver", "append_artifact, send", "")
        .node("review = false", "")
        .result();
    first.store(false, Ordering::SeqCst);
    command(&team, "job fork job --live").ok();
    assert_eq!(command(&team, "job fork job --live --at work").exit(), Some(3));
    assert!(
        command(&team, "approval list --json")
            .ok()
            .contains("order of changes")
    );
}

#[test]
fn tree_is_one_job_for_holds_slots_and_quotas() {
    let Team { model, place } = {
        let team = team_of(parts(6), |call| call.says(part(call)));
        team.role("helper", "", SPREAD);
        team
    };
    let tenant = "[serve.tenants.default]\njobs_max = 1\njobs_bytes_max = 99999999\n";
    let served = Served::start_in(place, &model.config(Protocol::Openai, tenant));
    let place = &served.place;
    place.run(["pause", "tool:delegate"]).ok();
    let first = place.launch(["run", "job.toml"]);
    let newest = || place.run(["job", "list", "--json"]).json()["jobs"][0].clone();
    wait_for("the hold", || (newest()["reason"] == "held").then_some(()));
    assert_eq!(model.calls().len(), 1);
    place.run(["resume", "tool:delegate"]).ok();
    wait_for("its end", || (newest()["status"] == "succeeded").then_some(()));
    first.kill();
    assert_eq!(
        served.metric(r#"anthill_supervisors_subtasks_total{event="succeeded"}"#),
        Some(6.0)
    );
    let spending = served.admin(("GET", "/v1/spending"), None).json();
    let tokens: Option<u64> = spending["rows"]
        .as_array()
        .into_iter()
        .flatten()
        .map(|row| row["tokens"].as_u64())
        .sum();
    let spent: Option<u64> = ["tokens_in", "tokens_out"]
        .into_iter()
        .map(|name| newest()["spent"][name].as_u64())
        .sum();
    assert_eq!(tokens, spent, "the calls of children count once");

    place.run(["run", "job.toml"]).ok();
    // The daemon measures a tenant at most once a second.
    anthill_kit::wait::pause(std::time::Duration::from_secs(1));
    let bytes = place.run(["tenant", "list", "--json"]).json()["tenants"][0]["bytes"]
        .as_u64()
        .expect("a size");
    place.write(
        "anthill.toml",
        place
            .read("anthill.toml")
            .replace("99999999", &(bytes * 3 / 4).to_string()),
    );
    place.run(["reload"]).ok();
    assert_eq!(place.run(["gc", "--json"]).json()["jobs"], 7);
}

#[test]
fn workspace_or_subplan_budget_prevents_child_jobs() {
    let team = team_of(parts(1), |call| call.says("done"));
    team.role("helper", "", SPREAD);
    team.place.write("project/a.txt", "a");
    team.job("inputs = [{ path = \"project\" }]\nworkspace = true")
        .result();
    assert!(team.task("solver-sub1")["child"].is_null());

    let team = team_of(parts(1), |call| call.says("done"));
    team.place.write(
        "plans/inner.toml",
        r#"nodes = [{ id = "a", kind = "agent", role = "solver" }]"#,
    );
    team.role("helper", "", SPREAD)
        .plan(
            r#"{ id = "all", kind = "subplan", plan = "inner", budget = { steps = 50 } }"#,
            "",
        )
        .result();
    assert_eq!(
        (team.calls_of("helper").len(), team.events("child_changed").len()),
        (1, 0)
    );
}
