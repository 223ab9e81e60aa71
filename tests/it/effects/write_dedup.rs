//! Write deduplication: the rules for treating two calls as the same write.

use anthill_kit::model_server::{Protocol, Response};
use anthill_kit::served::Served;
use serde_json::{Value, json};

use super::scripted::{KEYED, Scripted};
use crate::manual;

fn set(to: &str) -> Value {
    json!({ "order": 7, "to": serde_json::from_str(to).unwrap_or_else(|_| json!(to)) })
}

#[test]
fn deduplication_matches_the_guides_table() {
    let page = manual::read("docs/reference/effects.md");
    let (_, table) = page.split_once("| The receiver gets |").expect("the table");
    let rows: Vec<&str> = table
        .lines()
        .skip(2)
        .take_while(|line| line.starts_with('|'))
        .collect();
    assert!(rows.len() >= 10, "{rows:?}");
    for row in rows {
        let cells: Vec<&str> = row.split('|').map(str::trim).collect();
        let keys = cells[1].trim_matches('`');
        let scripted = Scripted::new(&format!("{KEYED}{keys}"), Vec::new());
        let mut exit = None;
        for (number, run) in cells[2].split("; a live fork: ").enumerate() {
            let turns = run.split(", ").map(|turn| match turn {
                "a rejected answer" => json!("no JSON"),
                call => set(call.trim_matches('`')),
            });
            let command = match number {
                0 => "run job.toml".to_owned(),
                _ => format!("job fork job --live --model fake/m{number}"),
            };
            exit = scripted.run(&command, turns).exit();
        }
        let received = scripted.receiver.calls();
        let sent: Vec<String> = received
            .iter()
            .map(|call| format!("`{}`", call.body()["to"]).replace('"', ""))
            .collect();
        let asks = match exit {
            Some(0) => "",
            Some(3) => "; then a person is asked",
            other => panic!("exit code {other:?} for {row}"),
        };
        assert_eq!(format!("{}{asks}", sent.join(", ")), cells[3], "{row}");
    }
}

#[test]
fn replayed_write_lists_later_writes_and_can_be_resent() {
    let scripted = Scripted::new(KEYED, Vec::new());
    let turns = [set("on"), set("off"), json!("no JSON"), set("on"), set("on")];
    scripted.run("run job.toml", turns).refused(3, "AH0510");
    let told = scripted.told();
    assert!(
        told[2].contains("not sent again") && told[2].contains(r#"- set {"order":7,"to":"off"}"#),
        "{told:?}"
    );
    let (approval, _) = crate::servers::approval(&scripted.place);
    scripted
        .run(&format!("approval approve {approval}"), [set("on")])
        .ok();
    assert_eq!(scripted.receiver.calls().len(), 3);
}

#[test]
fn parallel_tasks_do_not_duplicate_a_once_write() {
    let slow = Response::raw("").then_pause(std::time::Duration::from_millis(300));
    let slow = slow.then("HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\n{}");
    let scripted = Scripted::new(&format!("{KEYED}once = [\"order\"]"), vec![slow]);
    let node = |id: &str, order: &str| {
        format!("[[nodes]]\nid = \"{id}\"\nkind = \"tool\"\ntool = \"set\"\ngiven.order = {order}\n")
    };
    let last = "[[nodes]]\nid = \"all\"\nkind = \"agent\"\nrole = \"clerk\"\nafter = [\"a\", \"b\", \"c\"]\n";
    scripted.place.write(
        "b/plans/default.toml",
        [node("a", "7"), node("b", "7.0"), node("c", "8")].concat() + last,
    );
    scripted.run("run job.toml", []).ok();
    assert_eq!(scripted.receiver.calls().len(), 2);
}

#[test]
fn live_forks_and_their_parent_write_one_at_a_time() {
    let scripted = Scripted::new(KEYED, Vec::new());
    let rule = "[[rules]]\nname = \"off\"\nwhen = \"args.to == 'off'\"\ndecision = \"ask\"\n";
    scripted.place.write("policy.toml", rule);
    scripted.run("run job.toml", []).ok();
    let fork = "job fork job --live --model fake/other";
    scripted.run(fork, [set("on"), set("off")]).refused(3, "AH0510");
    assert!(scripted.run(fork, []).stderr().contains("could repeat a write"));
    let held = scripted.run("job invalidate job clerk --because wrong", [set("on")]);
    assert!(held.stdout().contains("shares this job's writes"), "{held:?}");
    scripted.run("job cancel fork-job", []);
    scripted.run("job resume job", []).ok();
    assert!(scripted.told()[0].contains("not sent again"));
    assert_eq!(scripted.receiver.calls().len(), 1);
}

#[test]
fn a_write_after_an_edit_is_new() {
    let scripted = Scripted::new(KEYED, Vec::new());
    let role = "---\ntools: [set, write_file]\nanthill: {input: none, output: text}\n---\nDo it.\n";
    scripted.place.write("b/roles/clerk.md", role);
    scripted.place.write("project/a.txt", "a");
    let edit = json!({ "path": "a.txt", "content": "b" });
    let turns = [set("on"), edit, set("on"), set("on")];
    scripted
        .run("run job.toml --workspace --input project", turns)
        .ok();
    assert_eq!(scripted.receiver.calls().len(), 2);
}

#[test]
fn new_once_key_matches_parent_writes_and_is_validated() {
    let scripted = Scripted::new(KEYED, Vec::new());
    scripted.run("run job.toml", [set("50")]).ok();
    let tool = scripted.place.read("b/tools/set.toml");
    scripted
        .place
        .write("b/tools/set.toml", tool + "once = [\"order\"]\n");
    let turns = [set("60"), json!({ "to": 1 }), json!({ "order": 1e20 })];
    scripted
        .run("job fork job --live --bundle b --model fake/other", turns)
        .ok();
    for (told, part) in scripted
        .told()
        .iter()
        .zip(["only once", "`order` is required", "too many digits"])
    {
        assert!(told.contains(part), "{told}");
    }
    assert_eq!(scripted.receiver.calls().len(), 1);
}

#[test]
fn hold_blocks_role_try_and_tool_try() {
    let Scripted {
        place,
        model,
        receiver,
        ..
    } = Scripted::new(KEYED, Vec::new());
    let served = Served::start_in(place, &model.config(Protocol::Openai, ""));
    served.place.run(["kill", "all"]).ok();
    let (place, _) = served.stop();
    for command in ["role try b clerk --model fake/m", "tool try b set"] {
        let held = place.run(command.split(' ').chain(["--config", "anthill.toml"]));
        assert!(held.stderr().contains("`all` is paused"), "{held:?}");
    }
    assert_eq!(model.calls().len() + receiver.calls().len(), 0);
}
