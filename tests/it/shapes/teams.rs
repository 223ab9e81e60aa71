//! Tests of teams: directories of roles whose delegations run concurrently.

use super::context::{sending, with_send};
use super::*;

/// Delegates all of these in one response, and then answers with the outcomes.
pub(super) fn delegating(call: &Call, subtasks: &[Value]) -> Response {
    if !call.tool_outcomes().is_empty() {
        return script(call, &[]);
    }
    let texts: Vec<_> = (0..)
        .zip(subtasks)
        .map(|(number, args)| (format!("call_{number}"), args.to_string()))
        .collect();
    let asks: Vec<_> = texts
        .iter()
        .map(|(id, args)| ToolAsk {
            id,
            name: "delegate",
            args,
        })
        .collect();
    call.asks(&asks)
}

pub(super) fn parts(count: usize) -> Vec<Value> {
    (0..count)
        .map(|number| json!({ "task": format!("part-{number}") }))
        .collect()
}

/// Returns a team whose solver delegates these subtasks to helpers.
pub(crate) fn team_of(
    subtasks: Vec<Value>,
    helper: impl Fn(&Call) -> Response + Send + Sync + 'static,
) -> Team {
    let team = Team::new(move |call| {
        if is(call, "solver") {
            delegating(call, &subtasks)
        } else {
            helper(call)
        }
    });
    team.role("solver", "", "delegates: [helper]")
        .role("helper", "claim", "")
        .job("");
    team
}

pub(crate) fn approve_first(team: &Team, flags: &[&str]) -> Finished {
    let listed = team.place.run(["approval", "list", "--json"]).stdout();
    let (_, rest) = listed.split_once("\"approval_id\"").expect("a call waits");
    let id = rest.split('"').nth(1).expect("an id");
    team.place.run(
        ["approval", "approve", id, "--config", "anthill.toml"]
            .iter()
            .chain(flags),
    )
}

#[test]
fn the_guide_and_its_example_run_offline() {
    let place = crate::bundles::programs::workplace();
    let script = commands("docs/guides/teams.md");
    let told = follow(&place, &script);
    let model = "scripted/examples/team/script.toml";
    let planned = place
        .run(["plan", "examples/team", "--goal", "Go.", "--model", model])
        .ok();
    assert!(!planned.contains("another plan"), "{planned}");
    assert!(
        told.contains("│ ├ lead-sub2-sub2")
            && told.contains("Rent: 3,000")
            && told.contains("About 4,000 a day."),
        "{told}"
    );
    assert!(
        place
            .read("anthill-out/team/team.md")
            .starts_with("Open the bakery")
    );
}

#[test]
fn team_directory_needs_a_goal_and_a_single_lead() {
    let team = team_of(parts(30), |call| call.says("done"));
    let run = || {
        team.place.run([
            "run",
            ".",
            "--goal",
            "Go.",
            "--model",
            "fake/m",
            "--config",
            "anthill.toml",
        ])
    };
    team.place
        .write("job.toml", "name = \"job\"\ngoal = \"Go.\"\nbudget.steps = 1");
    assert_eq!(run().exit(), Some(3));
    std::fs::remove_file(team.place.path("job.toml")).expect("it exists");
    assert!(team.place.run(["run", "."]).stderr().contains("--goal"));
    run().ok();
    assert_eq!(team.calls_of("helper").len(), 30);
    team.role("rival", "", "delegates: [helper]");
    assert!(run().stderr().contains("no single lead"));
}

#[test]
fn concurrent_subtasks_survive_a_kill_and_return_in_order() {
    let gate = Gate::default();
    let held = gate.clone();
    let team = team_of(parts(3), move |call| {
        if call.user().contains("part-2") {
            return call.says("fast");
        }
        held.pass();
        call.says("slow")
    });
    let result = team.result_after_kill(&gate, |team| {
        team.calls_of("helper").len() == 3 && team.events("task_succeeded").len() == 1
    });
    let words: Vec<_> = result
        .split(' ')
        .filter(|word| ["slow", "fast"].contains(word))
        .collect();
    assert_eq!(words, ["slow", "slow", "fast"], "{result}");
    assert_eq!(
        (team.events("wait_started").len(), team.calls_of("helper").len()),
        (3, 5)
    );
}

#[test]
fn a_deep_tree_finishes_with_one_slot() {
    let team = team_of(parts(2), |call| {
        if is(call, "leaf") {
            call.says("found")
        } else {
            delegating(call, &parts(2))
        }
    });
    team.role("helper", "", "delegates: [branch]")
        .role("branch", "", "delegates: [leaf]")
        .role("leaf", "", "");
    assert_eq!(
        team.job("work.workers_max = 1").result().matches("found").count(),
        8
    );
}

#[test]
fn delegations_respect_budgets_and_spending_rules() {
    let rule = "[[rules]]\nname = \"few\"\ntools = [\"delegate\"]\nwhen = \"spent.tool_calls >= 2\"\ndecision = \"deny\"";
    for (node, job, policy, expected) in [
        ("budget = { tokens_out = 4000 }", "", "", 4),
        ("review = false", "budget.tool_calls = 2", "", 2),
        ("review = false", "", rule, 2),
    ] {
        let team = team_of(parts(4), |call| call.says("done"));
        team.place.write("policy.toml", policy);
        team.node(node, job).run();
        assert_eq!(team.calls_of("helper").len(), expected, "{node} {job} {policy}");
    }
}

#[test]
fn sibling_write_does_not_reset_deduplication() {
    let gates = [Gate::default(), Gate::default()];
    let team = team_of(parts(2), move |call| {
        let is_first = call.user().contains("part-0");
        match (is_first, call.tool_outcomes().len()) {
            (true, 1) => (gates[0].open(), gates[1].pass()).0,
            (false, 0) => gates[0].pass(),
            (false, _) => gates[1].open(),
            _ => {}
        }
        script(call, &vec![("send", json!({ "amount": u8::from(is_first) })); 2])
    });
    with_send(&team, "echo '{}'");
    team.run().ok();
    assert_eq!(team.events("effect_prepared").len(), 2);
}

#[test]
fn later_subtask_times_out_while_parent_awaits_another() {
    let gate = Gate::default();
    let held = gate.clone();
    let subtasks = vec![
        json!({ "task": "a" }),
        json!({ "task": "b", "wait_seconds": 0.5 }),
    ];
    let team = team_of(subtasks, move |call| (held.pass(), call.says("done")).1);
    let result = team.result_after_kill(&gate, |team| {
        json!(team.events("task_failed")).to_string().contains("deadline")
    });
    assert!(
        result.contains("done") && result.contains("its deadline has passed"),
        "{result}"
    );
}

#[test]
fn policy_applies_to_each_concurrent_delegation() {
    let mut subtasks = parts(5);
    subtasks[4]["role"] = "nobody".into();
    let team = team_of(subtasks, |call| call.says("done"));
    let rule = |decision, task| {
        format!(
            "[[rules]]\nname = \"{decision}\"\ntools = [\"delegate\"]\nwhen = \"args.task == '{task}'\"\ndecision = \"{decision}\"\n"
        )
    };
    team.place
        .write("policy.toml", rule("deny", "part-1") + &rule("ask", "part-3"));
    assert_eq!((team.run().exit(), team.calls_of("helper").len()), (Some(3), 2));
    approve_first(&team, &[]).ok();
    let result = team.output();
    assert!(
        result.contains("the policy denies") && result.contains("invalid `role`"),
        "{result}"
    );
    assert_eq!(team.calls_of("helper").len(), 3);
}

#[test]
fn identical_concurrent_subtask_writes_are_sent_once() {
    for (approvals, flags) in [(0, &[][..]), (2, &[]), (2, &["--set", "amount=50"])] {
        let team = sending("sleep 1; echo '{}'", |call| delegating(call, &parts(2)));
        if approvals > 0 {
            team.place.write("operator.toml", "");
        }
        let first = team.job("").run();
        (0..approvals)
            .fold(first, |_, _| approve_first(&team, flags))
            .ok();
        assert_eq!(
            (
                team.events("effect_prepared").len(),
                team.events("effect_replayed").len()
            ),
            (1, 1)
        );
    }
}

#[test]
fn concurrent_append_proposals_merge_in_one_round() {
    let team = Team::new(|call| match () {
        () if is(call, "starter") => call.says(r#"{"findings": []}"#),
        () if is(call, "editor") => call.says(call.user().matches("finding-").count().to_string()),
        () => call.says(json!({ "findings": [format!("finding-{}", call.number())] }).to_string()),
    });
    team.role("starter", "", "output: json")
        .role("adder", "", "input: item, output: json, proposes: true")
        .role("editor", "", "input: outputs");
    let nodes = r#"{ id = "board", kind = "agent", role = "starter" },
        { id = "add", kind = "map", role = "adder", deps = ["board"], items = ["a", "b", "c", "d", "e", "f"], review = true },
        { id = "edit", kind = "reduce", role = "editor", deps = ["add"] }"#;
    assert_eq!(team.plan(nodes, "").result(), "6");
    assert_eq!(team.calls_of("adder").len(), 6);
}
