//! Tests of subtasks, `expand` and compaction.

use super::*;

const PAGES: usize = 200;

/// Returns the highest number that follows a word anywhere in a request.
fn highest(call: &Call, word: &str) -> Option<usize> {
    let body = call.body()["messages"].to_string();
    let numbers = body
        .split(word)
        .skip(1)
        .filter_map(|rest| rest.get(..3)?.parse().ok());
    numbers.max()
}

/// Reads the next page up to `last`. After that it asks for a detail of page 3 in the way that `recall` says, and reports it.
fn reader(call: &Call, last: usize, recall: Option<Value>) -> Response {
    let read = highest(call, "Page ").unwrap_or(0);
    if call.user().contains("Summarize your work") {
        return call.says(format!("Read up to Page {read:03}."));
    }
    if read < last {
        return ask(
            call,
            "read_file",
            &json!({ "path": format!("{:03}.txt", read + 1) }),
        );
    }
    let outcomes = call.tool_outcomes();
    let code = outcomes
        .iter()
        .find_map(|(_, text)| text.split("code of 003 is ").nth(1)?.get(..4));
    match (code, recall) {
        (_, None) => call.says(format!("Read up to Page {read:03}.")),
        (Some(code), _) => call.says(code),
        (None, Some(args)) => ask(call, "expand", &args),
    }
}

/// Runs a task over all pages, and returns its team and the bytes of all prompts.
fn read_all(own: &str, model: impl Fn(&Call) -> Response + Send + Sync + 'static) -> (Team, usize) {
    let team = Team::new(model);
    for page in 1..=PAGES {
        let filler = "The ants carry one more grain to the nest. ".repeat(15);
        let text = format!(
            "Page {page:03}. The code of {page:03} is {}. {filler}",
            4708 + page
        );
        team.place.write(format!("pages/{page:03}.txt"), text);
    }
    let more = "inputs = [{ path = \"pages\" }]\nknowledge.use = false\nwork = { steps_per_task_max = 500, context_tokens_max = 200000 }";
    team.role("solver", "read_file, delegate, expand", own)
        .role("helper", "read_file", "");
    assert_eq!(team.node("review = false", more).result(), "4711");
    let bytes = team
        .model
        .calls()
        .iter()
        .map(|call| call.body().to_string().len())
        .sum();
    (team, bytes)
}

#[test]
#[ignore = "slow: run by .ci/long"]
fn subtasks_and_compaction_cut_tokens_fivefold_without_loss() {
    let (_, flat) = read_all("", |call| reader(call, PAGES, Some(Value::Null)));
    let (tree, delegated) = read_all("delegates: [helper]", |call| {
        let read = highest(call, "Page ").unwrap_or(0);
        match highest(call, "until ") {
            Some(last) if is(call, "helper") => reader(call, last, None),
            _ if read < PAGES => {
                let task = format!("Read after Page {read:03} until {:03}.", read + 10);
                ask(call, "delegate", &json!({ "task": task }))
            }
            _ => reader(
                call,
                PAGES,
                Some(json!({ "subtask": "work-sub1", "find": "003.txt" })),
            ),
        }
    });
    let (compacting, compacted) = read_all("compact_tokens: 2500", |call| {
        reader(call, PAGES, Some(json!({ "find": "003.txt" })))
    });
    eprintln!("prompt bytes: {flat} flat, {delegated} with subtasks, {compacted} with compaction");
    assert!(delegated * 5 <= flat && compacted * 5 <= flat);

    let has_page = |call: &&Call| call.body().to_string().contains("one more grain");
    assert_eq!(
        tree.calls_of("solver").iter().filter(has_page).count(),
        1,
        "only `expand` shows a subtask's turns"
    );

    let calls = compacting.model.calls();
    assert!(
        calls
            .iter()
            .all(|call| is(call, "solver") && call.user().contains("Solve it."))
    );
    let step = compacting.task("work")["spent"]["steps"]
        .as_u64()
        .map_or(0, |steps| steps - 1)
        .to_string();
    let rebuilt = compacting
        .place
        .run(["job", "transcript", "job", "work", "--step", &step])
        .ok();
    for message in calls[calls.len() - 1].body()["messages"]
        .as_array()
        .into_iter()
        .flatten()
    {
        let text = message["content"].as_str().unwrap_or_default().trim();
        assert!(rebuilt.contains(text), "{text} is not in {rebuilt}");
    }
}

fn delegation(more: &Value) -> [(&'static str, Value); 1] {
    let mut args = json!({ "task": "Go deeper." });
    args.as_object_mut()
        .into_iter()
        .for_each(|args| args.extend(more.as_object().cloned().unwrap_or_default()));
    [("delegate", args)]
}

#[test]
fn subtask_depth_limit_applies_to_map_items() {
    let team = Team::new(|call| script(call, &delegation(&Value::Null)));
    team.role("solver", "delegate", "input: item, depth_max: 3");
    let nodes = r#"{ id = "work", kind = "map", role = "solver", items = ["a", "b"] }, { id = "all", kind = "reduce", role = "join", deps = ["work"] }"#;
    let result = team.plan(nodes, "").result();
    assert_eq!(
        result.matches("the maximum depth of subtasks is reached").count(),
        2,
        "{result}"
    );
    assert_eq!(team.task("work-2-sub1-sub1-sub1")["status"], "succeeded");
}

#[test]
fn subtask_shares_its_parents_budget_but_fails_alone() {
    let team = Team::new(|call| {
        if is(call, "helper") {
            return ask(call, "claim", &json!({ "name": call.number().to_string() }));
        }
        script(call, &delegation(&Value::Null))
    });
    team.role("solver", "delegate", "delegates: [helper]")
        .role("helper", "claim", "");
    let result = team.node("budget = { steps = 12 }", "").result();
    assert!(
        result.contains("the subtask `work-sub1` did not succeed"),
        "{result}"
    );
    assert!(team.show()["job"]["spent"]["steps"].as_u64() <= Some(12) && team.calls_of("helper").len() > 2);
}

#[test]
fn overdue_subtask_fails_and_cancels_its_descendants() {
    let gate = Gate::default();
    let held = gate.clone();
    let team = Team::new(move |call| match () {
        () if is(call, "solver") => script(call, &delegation(&json!({ "wait_seconds": 2 }))),
        () if is(call, "helper") => script(call, &delegation(&Value::Null)),
        () => (held.pass(), call.says("too late")).1,
    });
    team.role("solver", "delegate", "delegates: [helper]")
        .role("helper", "delegate", "delegates: [slow]")
        .role("slow", "", "");
    let result = team.node("review = false", "").result();
    gate.open();
    assert!(result.contains("its deadline has passed"), "{result}");
    let show = team.show();
    assert_eq!(show["tasks"][1]["status"], "failed");
    assert!(
        show["tasks"]
            .as_array()
            .into_iter()
            .flatten()
            .skip(2)
            .all(|task| task["status"] == "skipped"),
        "{show}"
    );
}

#[test]
fn program_delegates_once_despite_restart_and_crash() {
    let team = Team::new(in_turn(&["unused"]));
    let parent = r#"read -r task
echo '{"tool": {"name": "delegate", "args": {"task": "Try."}}}'
read -r answer
case $answer in *'did not succeed'*) echo '{"finish": "survived"}' ;; esac
"#;
    team.place.write("programs/parent", parent);
    team.place.write("programs/child", "kill -KILL $$\n");
    team.role(
        "solver",
        "delegate",
        "delegates: [helper], run: {program: [sh, programs/parent]}",
    );
    team.role("helper", "", "run: {program: [sh, programs/child]}");
    assert_eq!(
        team.node("review = false", "work.attempts_max = 2").result(),
        "survived"
    );
    assert_eq!(team.events("wait_started").len(), 1);
}

/// Returns a team with the irreversible tool `send`, which runs this script, and a helper that calls it once.
pub(super) fn sending(send: &str, solver: impl Fn(&Call) -> Response + Send + Sync + 'static) -> Team {
    let team = Team::new(move |call| match () {
        () if is(call, "solver") => solver(call),
        () => script(call, &[("send", json!({ "amount": 80 }))]),
    });
    with_send(&team, send);
    team
}

/// Gives a team that tool, and the roles that use it.
pub(crate) fn with_send(team: &Team, send: &str) {
    team.place.write("programs/send", send);
    team.place.write(
        "contracts/send.json",
        r#"{"type": "object", "properties": {"amount": {"type": "number"}}}"#,
    );
    team.place.write(
        "tools/send.toml",
        "description = \"Sends.\"\narguments = \"send\"\neffect = \"irreversible\"\nprogram = [\"sh\", \"programs/send\"]\n",
    );
    team.place.write(
        "operator.toml",
        "[[rules]]\nname = \"all\"\ntools = [\"send\"]\ndecision = \"allow\"\n",
    );
    team.place.write(
        "anthill.toml",
        team.place.read("anthill.toml") + "\n[policy]\nfile = \"operator.toml\"\n",
    );
    team.role("solver", "delegate, lock", "delegates: [helper]")
        .role("helper", "send", "");
}

#[test]
fn subtask_write_is_not_repeated_when_parent_reruns() {
    let team = sending("echo '{}'", |call| match call.tool_outcomes().len() {
        0 => script(call, &delegation(&Value::Null)),
        _ => ask(call, "lock", &json!({ "name": "door", "release": true })),
    });
    assert_eq!(team.node("review = false", "").run().exit(), Some(1));
    assert_eq!(
        team.calls_of("helper").len(),
        2,
        "the stalled parent must not start over"
    );
    team.place.run([
        "job",
        "invalidate",
        "job",
        "work",
        "--because",
        "again",
        "--config",
        "anthill.toml",
    ]);
    assert_eq!(
        (
            team.events("effect_prepared").len(),
            team.events("effect_replayed").len()
        ),
        (1, 3),
        "each of its three new attempts is answered from the ledger"
    );
}

#[test]
fn a_subtask_with_a_write_in_doubt_outlives_its_deadline() {
    let team = sending("sleep 6; kill -KILL $$", |call| {
        script(call, &delegation(&json!({ "wait_seconds": 5 })))
    });
    team.node("review = false", "").run();
    assert_eq!(team.show()["job"]["reason"], "effect_in_doubt");
}

#[test]
fn a_summary_that_fails_replaces_nothing() {
    let team = Team::new(|call| match call.tool_outcomes().len() {
        _ if call.user().contains("Summarize your work") => call.says(""),
        12 => call.says("all there"),
        turn => ask(
            call,
            "claim",
            &json!({ "name": format!("{turn}{}", "x".repeat(500)) }),
        ),
    });
    assert_eq!(
        team.role("solver", "claim", "compact_tokens: 500")
            .node("review = false", "work.steps_per_task_max = 40")
            .result(),
        "all there"
    );
    assert!(
        (14..18).contains(&team.model.calls().len()),
        "{}",
        team.model.calls().len()
    );
}
