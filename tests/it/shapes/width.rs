//! Tests of width: several attempts at one task.

use anthill_kit::model_server::USAGE_OUT;

use super::*;

const MAJORITY: &str = r#"width = { n = 5, select = "majority" }"#;

#[test]
fn attempts_stop_on_agreement_and_rerun_independently() {
    let team = Team::new(in_turn(&["Seven.", "seven", "SEVEN", "a", "b", "c", "d", "d"]));
    team.role("solver", "", "").node(MAJORITY, "");
    assert!(team.result().to_lowercase().starts_with("seven"));
    assert_eq!(team.model.calls().len(), 3);

    team.place
        .run([
            "job",
            "invalidate",
            "job",
            "work",
            "--because",
            "it is even",
            "--config",
            "anthill.toml",
        ])
        .ok();
    assert_eq!(team.output(), "d");
    assert!(
        team.model.calls()[3..]
            .iter()
            .all(|call| call.user().contains("it is even"))
    );
}

#[test]
fn second_job_does_not_reuse_one_answer_for_all_attempts() {
    let team = Team::new(in_turn(&["a", "b", "c", "d", "e", "a", "b", "c", "d", "e"]));
    team.role("solver", "", "")
        .node(r#"width = { n = 5, select = "all" }"#, "");
    for _ in 0..2 {
        let mut all: Vec<String> = serde_json::from_str(&team.result()).expect("a list");
        all.sort();
        assert_eq!(all, ["a", "b", "c", "d", "e"]);
    }
}

#[test]
fn check_selects_the_best_score_despite_a_failed_attempt() {
    let team = Team::new(in_turn(&["0.4", "bad", "0.9", "0.6"]));
    team.place.write(
        "programs/score",
        "read -r n\n[ \"$n\" != bad ] && echo \"{\\\"score\\\": $n, \\\"violations\\\": []}\"\n",
    );
    team.role(
        "solver",
        "",
        "checks: [{program: [sh, programs/score], speaks: text}], rounds: 1",
    );
    assert_eq!(
        team.node(r#"width = { n = 4, select = "check", wave = 4 }"#, "")
            .result(),
        "0.9"
    );
}

#[test]
fn judge_selects_or_merges_deduplicated_answers() {
    let answers = in_turn(&["a", "b", "b", "c", "d", "e"]);
    let team = Team::new(move |call| match () {
        () if is(call, "picker") => {
            let second = call
                .user()
                .split("Statement 2")
                .nth(1)
                .is_some_and(|rest| rest.contains("\na\n"));
            call.says(json!({ "choice": 1 + u32::from(second) }).to_string())
        }
        () if is(call, "editor") => call.says("merged"),
        () => answers(call),
    });
    team.role("solver", "", "")
        .role("picker", "", "output: selection")
        .role("editor", "", "");
    let width =
        |judge: &str| format!("width = {{ n = 3, agree = 3, select = \"judge\", judge = \"{judge}\" }}");
    assert_eq!(team.node(&width("picker"), "").result(), "a");
    assert_eq!(
        team.calls_of("picker")[0].user().matches("\nStatement ").count(),
        2
    );
    assert_eq!(
        team.node(&format!("{}, instructions = \"Again.\"", width("editor")), "")
            .result(),
        "merged"
    );
}

#[test]
fn each_attempt_can_have_another_model() {
    let team = Team::new(|call| call.says(call.body()["model"].as_str().unwrap_or_default()));
    team.role("solver", "", "models: [fake/small, fake/large]");
    let all = team
        .node(r#"width = { n = 3, select = "all", each_model = true }"#, "")
        .result();
    assert_eq!(
        serde_json::from_str::<Value>(&all).ok(),
        Some(json!(["small", "large"]))
    );
}

#[test]
fn all_attempts_share_the_budget_of_their_node() {
    let team = Team::new(in_turn(&["a", "b", "c", "d", "e"]));
    team.role("solver", "", "")
        .node(&format!("{MAJORITY}, budget = {{ steps = 2 }}"), "");
    assert!(["a", "b"].contains(&team.result().as_str()));
    assert_eq!(team.model.calls().len(), 2);
}

/// Runs three attempts of which one answers, and a later node. The others answer once that node has started, or never.
fn race(grace: &str, others_answer: bool) -> Value {
    let all_asked = Gate::default();
    let others = Gate::default();
    let end = others.clone();
    let team = Team::new(move |call| {
        match call.number() {
            1 => all_asked.pass(),
            2 => others.pass(),
            3 => (all_asked.open(), others.pass()).1,
            _ if others_answer => others.open(),
            _ => {}
        }
        call.says(format!("answer {}", call.number()))
    });
    let width = format!("width = {{ n = 3, wave = 3, select = \"first_valid\", grace = \"{grace}\" }}");
    let nodes = format!(
        r#"{{ id = "work", kind = "agent", role = "solver", {width} }}, {{ id = "next", kind = "reduce", role = "reader", deps = ["work"] }}"#
    );
    team.role("solver", "", "").role("reader", "", "input: outputs");
    assert_eq!(
        team.plan(&nodes, "work.answer_tokens_max = 2000").result(),
        "answer 4"
    );
    end.open();
    assert!(team.calls_of("reader")[0].user().contains("answer 1"));
    team.show()["job"].clone()
}

#[test]
fn cancelled_attempt_is_charged_actual_or_reserved_cost() {
    assert_eq!(race("10m", true)["spent"]["tokens_out"], 4 * USAGE_OUT);
    assert_eq!(race("0s", false)["spent"]["tokens_out"], 2 * USAGE_OUT + 2 * 2000);
}

#[test]
fn a_killed_job_keeps_its_attempts() {
    let gate = Gate::default();
    let held = gate.clone();
    let team = Team::new(move |call| {
        if call.number() > 3 {
            held.pass();
        }
        call.says(if call.number() == 2 { "other" } else { "same" })
    });
    team.role("solver", "", "").node(MAJORITY, "");
    assert_eq!(
        team.result_after_kill(&gate, |team| team.model.calls().len() == 4),
        "same"
    );
    assert_eq!(team.model.calls().len(), 5, "only the call under way is repeated");
    assert_eq!(team.task("work")["detail"], "3 of 4 attempts gave this answer");
}
