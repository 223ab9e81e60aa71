//! Tests of the blackboard tools, and of subtasks that change an output or a workspace.

use super::teams::{delegating, parts, team_of};
use super::*;

const TOOLS: &str = "read_artifact, append_artifact, edit_artifact";
const LIST: &str = r#"{"type": "object", "properties": {"all": {"type": "array", "items": {"type": "string", "maxLength": 8}}}, "required": ["all"]}"#;

pub(super) fn part(call: &Call) -> String {
    let user = call.user();
    user[user.find("part-").expect("a subtask")..][..6].to_owned()
}

pub(super) fn append(name: &str, text: &str) -> (&'static str, Value) {
    ("append_artifact", json!({ "name": name, "text": text }))
}

fn edit(version: u32, old: &str, new: &str) -> (&'static str, Value) {
    (
        "edit_artifact",
        json!({ "name": "log", "version": version, "old": old, "new": new }),
    )
}

pub(super) fn log(team: &Team) -> String {
    team.place.run(["artifact", "show", "job", "log"]).ok()
}

fn alone(steps: Vec<(&'static str, Value)>) -> Team {
    let team = Team::new(move |call| script(call, &steps));
    team.role("solver", TOOLS, "").job("");
    team
}

#[test]
fn concurrent_appends_are_all_kept_with_their_authors() {
    for spread in ["", "spread: true"] {
        let team = team_of(parts(6), |call| {
            script(call, &[append("log", &part(call)), append("log", "vote")])
        });
        team.role("helper", TOOLS, spread).result();
        let log = log(&team);
        assert_eq!(
            (log.matches("part-").count(), log.matches("vote").count()),
            (6, 6),
            "{log}"
        );
        assert_eq!(team.calls_of("helper").len(), 18);
        let history = team.place.run(["artifact", "list", "job"]).ok();
        assert_eq!(history.matches("changed by solver-sub4").count(), 2, "{history}");
    }
}

#[test]
fn a_stale_or_ambiguous_edit_returns_the_current_version() {
    let team = alone(vec![
        edit(0, "", "é è"),
        append("log", "ü ü"),
        edit(1, "é", "x"),
        edit(2, "ü", "x"),
        edit(2, "è", "Ĩ"),
        append("solver", "x"),
        append("../x", "x"),
    ]);
    let result = team.result();
    for expected in [
        "version 1 is not the current one. Version 2 of `log` (12 bytes): é è ü ü",
        "more than once",
        "now at version 3",
        "is a node of the plan",
        "invalid `name`",
    ] {
        assert!(result.contains(expected), "{result}");
    }
    assert_eq!(log(&team).trim(), "é Ĩ\nü ü");
    assert!(
        team.place
            .run(["artifact", "diff", "job", "log"])
            .ok()
            .contains("-é è")
    );
}

#[test]
fn a_long_artifact_is_read_in_pages() {
    let read = |offset: u32| ("read_artifact", json!({ "name": "log", "offset": offset }));
    let result = alone(vec![
        append("log", &("a ".repeat(7500) + "end")),
        read(0),
        read(15_000),
    ])
    .result();
    assert!(result.contains("continues at `offset` 15000") && result.ends_with("(15004 bytes): end"));
}

#[test]
fn every_change_is_checked_against_the_contract() {
    let team = alone(vec![
        append("log", "42"),
        append("log", "far too long"),
        edit(1, "all", "none"),
    ]);
    team.place.write("contracts/log.json", LIST);
    assert_eq!(team.result().matches("break the artifact's contract").count(), 2);
    assert_eq!(
        serde_json::from_str::<Value>(&log(&team)).ok(),
        Some(json!({ "all": ["42"] }))
    );
}

#[test]
fn reader_waits_for_changes_and_detects_deadlock() {
    for spread in ["", "spread: true"] {
        let wait = |after: u32| {
            (
                "read_artifact",
                json!({ "name": "log", "after": after, "wait_seconds": 3600 }),
            )
        };
        let team = team_of(parts(2), move |call| match part(call).as_str() {
            "part-0" => script(call, &[wait(0), wait(1)]),
            _ => script(call, &[append("log", "news")]),
        });
        let result = team
            .role("helper", TOOLS, spread)
            .job("work.workers_max = 1")
            .result();
        assert!(
            result.contains("(5 bytes): news") && result.contains("are waiting too"),
            "{result}"
        );
    }
}

#[test]
fn subtasks_change_an_earlier_output_by_tool_or_by_proposal() {
    for (proposes, checks, kept) in [
        (false, "", 4),
        (true, "", 4),
        (false, "checks: [{program: [cat], speaks: text}]", 0),
    ] {
        let team = Team::new(move |call| match () {
            () if is(call, "maker") => call.says(r#"{"all": []}"#),
            () if is(call, "solver") => delegating(call, &parts(4)),
            () if is(call, "reader") => call.says(call.user().matches("part-").count().to_string()),
            () if proposes => call.says(json!({ "all": [part(call)] }).to_string()),
            () => script(call, &[append("board", &part(call))]),
        });
        team.place.write("contracts/list.json", LIST);
        let (tools, own) = if proposes {
            ("", "output: list, proposes: true")
        } else {
            (TOOLS, "")
        };
        team.role("maker", "", &format!("output: list, {checks}"))
            .role("solver", "", "delegates: [helper]")
            .role("helper", tools, own)
            .role("reader", "", "input: outputs");
        team.plan(r#"{ id = "board", kind = "agent", role = "maker" }, { id = "work", kind = "agent", role = "solver", after = ["board"] },
            { id = "read", kind = "reduce", role = "reader", deps = ["board"], after = ["work"] }"#, "");
        assert_eq!(team.result(), kept.to_string());
    }
}

#[test]
fn parent_sees_its_subtasks_file_edits() {
    let team = Team::new(|call| match call.tool_outcomes().len() {
        _ if is(call, "helper") => script(
            call,
            &[(
                "edit_file",
                json!({ "path": "new.txt", "old_string": part(call), "new_string": "done" }),
            )],
        ),
        0 => ask(
            call,
            "write_file",
            &json!({ "path": "new.txt", "content": "part-0\na\nb\nc\npart-1\n" }),
        ),
        1 => call.asks(
            &[("a", r#"{"task": "part-0"}"#), ("b", r#"{"task": "part-1"}"#)].map(|(id, args)| ToolAsk {
                id,
                name: "delegate",
                args,
            }),
        ),
        3 => ask(call, "read_file", &json!({ "path": "new.txt" })),
        _ => call.says(&call.tool_outcomes()[3].1),
    });
    team.place.write("project/old.txt", "old\n");
    team.role("solver", "write_file, read_file", "delegates: [helper]")
        .role("helper", "edit_file", "");
    let result = team
        .job("workspace = true\ninputs = [{ path = \"project\" }]")
        .result();
    assert_eq!(result.matches("done").count(), 2, "{result}");
    assert_eq!(
        team.place
            .run(["artifact", "show", "job", "workspace.patch"])
            .ok()
            .matches("+done")
            .count(),
        2
    );
}

#[test]
fn edits_of_a_failed_subtree_are_discarded() {
    let write = |path: &str| ("write_file", json!({ "path": path, "content": "half" }));
    let team = team_of(parts(1), move |call| {
        if is(call, "helper") {
            script(call, &[write("a"), ("delegate", json!({ "task": "more" }))])
        } else {
            script(call, &[write("b")])
        }
    });
    team.place.write("project/old.txt", "old\n");
    team.role(
        "helper",
        "write_file",
        &format!("delegates: [clerk], {CHECKED}, rounds: 0"),
    )
    .role("clerk", "write_file", "");
    assert!(
        team.job("workspace = true\ninputs = [{ path = \"project\" }]")
            .result()
            .contains("did not succeed")
    );
    assert!(
        !team
            .place
            .run(["artifact", "show", "job", "workspace.patch"])
            .ok()
            .contains("half")
    );
    assert_eq!(team.show()["job"]["trouble"]["failed_tasks"], 1);
}

#[test]
fn each_change_is_replayed_for_one_call_after_restart() {
    for spread in ["", "spread: true"] {
        let runs = AtomicUsize::new(0);
        let team = team_of(parts(1), move |call| {
            if is(call, "voter") {
                return script(call, &[append("log", "yes")]);
            }
            let is_first = is(call, "clerk") && call.tool_outcomes().is_empty();
            delegating(
                call,
                &parts(
                    1 + if is_first {
                        runs.fetch_add(1, Ordering::SeqCst)
                    } else {
                        0
                    },
                ),
            )
        });
        team.role("helper", "", &format!("delegates: [clerk], {spread}"))
            .role(
                "clerk",
                "",
                &format!("delegates: [voter], {CHECKED}, rounds: 0, restarts: 2"),
            )
            .role("voter", TOOLS, "")
            .result();
        assert_eq!(log(&team).trim(), "yes\nyes\nyes");
    }
}

#[test]
fn reordered_delegations_start_each_subtask_once() {
    let team = team_of(Vec::new(), |call| call.says("done"));
    team.place.write("programs/lead", r#"read -r line
for part in $(seq 5 | shuf); do echo '{"tool":{"name":"delegate","args":{"task":"part-'$part'"}}}'; read -r line; done
echo '{"finish":"done"}'
"#);
    team.place.write(
        "programs/echo",
        r#"read -r line; case "$line" in *'"subtask":"part-'*) echo '{"finish":"ok"}';; esac"#,
    );
    team.role(
        "solver",
        "",
        "delegates: [helper], run: {program: [sh, programs/lead]}",
    )
    .role("helper", "", "run: {program: [sh, programs/echo]}")
    .result();
    let job = &team.show()["job"];
    assert_eq!((&job["tasks"], &job["tasks_succeeded"]), (&json!(6), &json!(6)));
}

#[test]
fn reverted_edit_is_reapplied_after_a_restart() {
    let runs = AtomicUsize::new(0);
    let team = team_of(parts(1), move |call| {
        runs.fetch_add(usize::from(call.tool_outcomes().is_empty()), Ordering::SeqCst);
        match runs.load(Ordering::SeqCst) {
            1 => script(
                call,
                &[
                    edit(0, "", "a open"),
                    edit(1, "open", "done"),
                    edit(2, "done", "open"),
                    edit(3, "a", "ab"),
                ],
            ),
            _ => script(call, &[edit(4, "open", "done"), edit(5, "a", "ab")]),
        }
    });
    team.role("helper", TOOLS, &format!("{CHECKED}, rounds: 0, restarts: 1"))
        .result();
    assert_eq!(log(&team).trim(), "ab done");
}

#[test]
fn many_subtasks_merge_their_files_at_once() {
    let team = team_of(parts(10), |call| {
        script(
            call,
            &[("write_file", json!({ "path": part(call), "content": "made" }))],
        )
    });
    team.place.write("project/old.txt", "old\n");
    team.role("helper", "write_file", "")
        .job("workspace = true\ninputs = [{ path = \"project\" }]")
        .result();
    assert_eq!(
        team.place
            .run([
                "artifact",
                "show",
                "job",
                anthill_contracts::job::workspace::PATCH
            ])
            .ok()
            .matches("+made")
            .count(),
        10
    );
}

#[test]
fn a_job_has_a_limited_number_of_shared_artifacts() {
    let team = alone(
        (0..65)
            .map(|number| append(&format!("log{number}"), "x"))
            .collect(),
    );
    let result = team.job("work.steps_per_task_max = 200").result();
    assert!(
        result.contains("`log63`") && result.ends_with("64 shared artifacts: use one of them"),
        "{result}"
    );
}
