//! Failed items and failed tool calls appear in summaries and reports.

use anthill_kit::model_server::Response;
use serde_json::{Value, json};

use super::scripted::{KEYED, Scripted};

fn refusal() -> Response {
    Response::status(400, "text/plain", "no such table \u{1b}[2J")
}

#[test]
fn failed_call_is_reported_until_its_task_reruns() {
    let scripted = Scripted::new(KEYED, vec![refusal(), refusal()]);
    let run = scripted.run("run job.toml --strict", [json!({ "to": 1 }), json!({ "to": 2 })]);
    run.refused(1, "AH0516");
    let shown = ["job show job", "job why job"].map(|command| scripted.run(command, []).ok());
    for text in shown.iter().chain([&run.stdout()]) {
        assert!(
            text.contains("2 calls of `set`") && text.contains("no such table"),
            "{text}"
        );
        assert!(!text.contains('\u{1b}'));
    }
    let report: Value =
        serde_json::from_str(&scripted.place.read("anthill-out/job/result.json")).expect("JSON");
    assert_eq!(report["trouble"]["tools"][0]["failed_calls"], 2);
    let redo = "job invalidate job clerk --because fixed --strict";
    scripted.run(redo, [json!({ "to": 1 })]).ok();
}

#[test]
fn items_are_labeled_and_rejected_answers_not_cached() {
    let scripted = Scripted::new(KEYED, Vec::new());
    let place = &scripted.place;
    place.write(
        "b/roles/clerk.md",
        "---\ntools: [set]\nanthill: {input: item, output: any}\n---\nLabel it.\n",
    );
    let plan = r#"nodes = [
        { id = "rows", kind = "list", items = ["first", "second"] },
        { id = "label", kind = "map", role = "clerk", deps = ["rows"], over = "rows", optional = true },
        { id = "all", kind = "reduce", role = "join", deps = ["label"] },
    ]"#;
    place.write("b/plans/default.toml", plan);
    place.write(
        "job.toml",
        place.read("job.toml") + "work = { workers_max = 1, attempts_max = 1, cache = \"1h\" }\n",
    );
    let turns = std::iter::once(json!(r#"{"n": 1}"#)).chain(vec![json!("no JSON"); 20]);
    let summary = scripted.run("run job.toml --quiet", turns).ok();
    assert!(
        summary.contains("with failures") && summary.contains("second in `label`"),
        "{summary}"
    );
    let items: Value = serde_json::from_str(&place.read("anthill-out/job/job.items.json")).expect("JSON");
    assert_eq!(
        [&items[0]["item"], &items[0]["output"]],
        [&json!("first"), &json!({ "n": 1 })]
    );
    assert_eq!([&items[1]["item"], &items[1]["status"]], ["second", "failed"]);

    let asked = scripted.model.calls().len();
    scripted.run("run job.toml --strict", []).ok();
    assert_eq!(scripted.model.calls().len(), asked + 1);
}

#[test]
fn tool_try_obeys_the_policy_without_a_model() {
    let scripted = Scripted::new(KEYED, vec![refusal()]);
    let command = r#"tool try b set {"to":1}"#;
    assert!(
        scripted
            .run(command, [])
            .refused(1, "AH0501")
            .contains("no such table")
    );
    assert_eq!(scripted.run(command, []).ok().trim(), r#"{"ok":true}"#);
    scripted.run(&format!("{command} --draft"), []).ok();
    scripted.place.write("policy.toml", "default = \"deny\"\n");
    assert!(scripted.run(command, []).refused(1, "AH0501").contains("denied"));
    assert!(scripted.run("tool try b sett", []).stderr().contains("[set]"));
    assert_eq!(scripted.receiver.calls().len(), 2);
    assert!(scripted.model.calls().is_empty());
}
