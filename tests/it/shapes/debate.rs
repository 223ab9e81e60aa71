//! Tests of debates, both between agents and collapsed into one call.

use super::*;

fn stubborn() -> Team {
    let team = Team::new(|call| match () {
        () if call.user().contains("write a debate") => {
            call.says("solver: right\nsceptic: yes\n**Final answer:** right")
        }
        () if is(call, "solver") => call.says("right"),
        () if is(call, "sceptic") => call.says("wrong"),
        () => call.says(r#"{"choice": 1}"#),
    });
    team.role("solver", "", CHECKED)
        .role("sceptic", "", "")
        .role("critic", "", "output: selection");
    team
}

fn debate(more: &str) -> String {
    format!("debate = {{ with = [\"sceptic\"], judge = \"critic\", {more} }}")
}

#[test]
fn statements_show_whether_they_were_verified() {
    let team = stubborn();
    assert_eq!(team.node(&debate("rounds = 3"), "").result(), "right");
    let sceptic = team.calls_of("sceptic");
    let critic = team.calls_of("critic");
    assert_eq!((sceptic.len(), critic.len()), (3, 1));
    assert!(!sceptic[0].user().contains("Statement"));
    for (call, second) in [(&sceptic[1], "you"), (&critic[0], "`sceptic`")] {
        let read = call.user();
        assert!(
            read.contains("Statement 1, by `solver` (verified by a check)"),
            "{read}"
        );
        assert!(
            read.contains(&format!("Statement 2, by {second} (not verified by any check)")),
            "{read}"
        );
    }
}

#[test]
fn no_round_starts_beyond_the_token_limit() {
    let team = stubborn();
    // A round has two calls of 550 tokens.
    team.node(&debate("rounds = 8, tokens = 3000"), "").result();
    assert_eq!(team.calls_of("sceptic").len(), 2);
}

#[test]
fn a_collapsed_debate_is_one_call_whose_conclusion_is_checked() {
    let team = stubborn();
    assert_eq!(team.node(&debate("form = \"collapsed\""), "").result(), "right");
    let calls = team.model.calls();
    assert!(calls.len() == 1 && calls[0].user().contains("- sceptic: You are sceptic."));
    assert_eq!(team.events("artifact_reviewed").len(), 1);
}

#[test]
fn debate_form_is_chosen_from_past_outcomes() {
    let team = stubborn();
    let forms: Vec<Value> = (0..6)
        .map(|number| {
            team.node(
                &format!("{}, instructions = \"Case {number}.\"", debate("rounds = 2")),
                "",
            )
            .result();
            team.events("choice_made")[0]["choice"].clone()
        })
        .collect();
    let taken: Vec<&Value> = forms.iter().map(|choice| &choice["taken"]).collect();
    assert_eq!(
        taken,
        [
            "agents",
            "agents",
            "agents",
            "collapsed",
            "collapsed",
            "collapsed"
        ]
    );
    assert!(
        forms[5]["why"].to_string().contains("lowest measured cost"),
        "{}",
        forms[5]
    );
}

#[test]
fn a_debate_starts_over_when_its_input_is_redone() {
    let team = Team::new(|call| match call.user() {
        user if is(call, "source") => call.says(if user.contains("too vague") {
            "clear"
        } else {
            "vague"
        }),
        user if user.contains("clear") => call.says("agreed"),
        _ => call.says(call.number().to_string()),
    });
    team.role("source", "", "").role("solver", "", "input: outputs");
    let nodes = r#"{ id = "facts", kind = "agent", role = "source" },
                   { id = "work", kind = "reduce", role = "solver", deps = ["facts"], debate = { with = ["solver"], rounds = 3 } }"#;
    team.plan(nodes, "").result();
    team.place
        .run([
            "job",
            "invalidate",
            "job",
            "facts",
            "--because",
            "too vague",
            "--config",
            "anthill.toml",
        ])
        .ok();
    assert_eq!(
        (team.output().as_str(), team.calls_of("solver").len()),
        ("agreed", 7 + 2)
    );
}
