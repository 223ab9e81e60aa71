//! Tests of row jobs that call tools with side effects.

use super::*;
use crate::shapes::context::with_send;
use crate::shapes::teams::approve_first;
use crate::shapes::{Gate, script};

const SEND: &str = "run job.toml --key id";

/// Returns a table whose rows send the first digit of their text, and then answer once the gate is open.
fn sending(csv: &str, gate: Gate) -> Team {
    let team = table(csv, move |call| {
        if call.tool_outcomes().is_empty() {
            return script(
                call,
                &[("send", json!({ "amount": cell(call).as_bytes()[0] - b'0' }))],
            );
        }
        gate.pass();
        echo(call)
    });
    with_send(&team, "echo sent");
    team.place.write(
        "roles/label.md",
        ROLE.replace("anthill:", "tools: [send]\nanthill:"),
    );
    team.place.write(
        "job.toml",
        "name = \"job\"\nbundle = \".\"\nmodel = \"fake/m\"\nrows = \"t.csv\"",
    );
    team
}

fn sent(team: &Team) -> usize {
    team.events("effect_prepared").len()
}

#[test]
fn row_writes_once_and_changed_writes_need_approval() {
    let gate = Gate::default();
    gate.open();
    let team = sending("id,text\na,5\nb,5\nc,7 bad\n", gate);
    assert!(run(&team, "run job.toml").stderr().contains("--key"));
    assert_eq!((run(&team, SEND).exit(), sent(&team)), (Some(3), 3));

    team.place.write("t.csv", "id,text\nd,5\nc,7 fixed\nb,5\na,5\n");
    assert_eq!((calls(&team, SEND), sent(&team)), (4, 1));
    assert_eq!((calls(&team, &format!("{SEND} --fresh")), sent(&team)), (8, 0));
    for amount in [6, 5] {
        team.place.write("t.csv", format!("id,text\na,{amount}\n"));
        assert_eq!((run(&team, SEND).exit(), sent(&team)), (Some(3), 0));
        approve_first(&team, &[]).ok();
        assert_eq!(sent(&team), 1);
    }
    assert!(
        run(&team, "job fork job --live")
            .stderr()
            .contains("no live fork")
    );
}

#[test]
fn second_job_defers_writes_while_killed_job_is_open() {
    let gate = Gate::default();
    let team = sending("id,text\na,5\n", gate.clone());
    let running = team
        .place
        .launch(SEND.split(' ').chain(["--config", "anthill.toml"]));
    wait_for("the write", || (team.model.calls().len() == 2).then_some(()));
    running.kill();
    gate.open();
    let first = run(&team, "job list --json").json()["jobs"][0]["job_id"].clone();
    assert!(run(&team, SEND).stderr().contains("shares this job's writes"));
    run(&team, &format!("job cancel {}", first.as_str().expect("an id"))).ok();
    run(&team, "job resume job").ok();
    assert_eq!((sent(&team), team.events("effect_replayed").len()), (0, 1));
}

#[test]
fn duplicate_approvals_write_once_and_show_earlier_writes() {
    let gate = Gate::default();
    gate.open();
    let team = sending("id,text\na,5\n", gate);
    team.place.write("operator.toml", "");
    run(&team, SEND);
    run(&team, SEND);
    let outputs = [(); 2].map(|()| approve_first(&team, &["--json"]).ok());
    assert_eq!(outputs.concat().matches("effect_prepared").count(), 1);
    team.place.write("t.csv", "id,text\na,6\n");
    for (key, doubt) in [
        ("id", "this tool for the same row"),
        ("text", "another key column"),
    ] {
        run(&team, &SEND.replace("id", key));
        assert!(run(&team, "approval list --json").ok().contains(doubt));
    }
}

#[test]
fn row_needs_approval_after_its_writing_job_is_deleted() {
    let gate = Gate::default();
    gate.open();
    let team = sending("id,text\na,5\n", gate);
    assert_eq!((calls(&team, SEND), calls(&team, SEND)), (2, 0));
    run(&team, "job keep job").ok();
    team.place.write("gc.toml", "serve.keep.jobs = \"1ms\"");
    assert_eq!(
        team.place.run("gc --json --config gc.toml".split(' ')).json()["jobs"],
        1
    );
    assert_eq!((run(&team, SEND).exit(), sent(&team)), (Some(3), 0));
}

#[test]
fn denied_subtask_write_prevents_row_reuse() {
    let team = crate::shapes::teams::team_of(vec![json!({ "task": "Send." })], |call| {
        script(call, &[("send", json!({}))])
    });
    with_send(&team, "echo sent");
    team.place.write("t.csv", "id\n1");
    let policy = team.place.read("operator.toml");
    for (decision, writes) in [("deny", 0), ("allow", 1)] {
        team.place
            .write("operator.toml", policy.replace("allow", decision));
        run(&team, &format!("{SEND} --rows t.csv")).ok();
        assert_eq!(sent(&team), writes);
    }
}
