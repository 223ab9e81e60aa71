//! Verdicts on jobs, with the triage example and the feedback guide.

use anthill_kit::model_server::{ModelServer, Protocol};
use anthill_kit::served::Served;
use anthill_kit::wait::wait_for;
use serde_json::{Value, json};

use super::feedback::SHOW_ALL;
use super::guide::has_programs;
use super::runs;
use crate::cli::workplace;
use crate::manual::{commands, follow};
use crate::served::fleet::{FLEET, join};

const README: &str = "examples/triage/README.md";

/// A job that routes documents instead of rows.
const DOCUMENTS: &str = concat!(
    "'",
    env!("CARGO_MANIFEST_DIR"),
    "/tests/lab/lessons/triage_bundle/job.toml'"
);

/// Returns the number of correct routes in each scored run.
fn scores(output: &str) -> Vec<u32> {
    output
        .lines()
        .filter_map(|line| {
            line.strip_prefix("  correct  ")?
                .split_once(" of 12 rows")?
                .0
                .parse()
                .ok()
        })
        .collect()
}

#[test]
fn the_example_improves_and_a_model_gets_the_same_lessons() {
    if !has_programs() {
        return;
    }
    let place = workplace();
    place.write("all.toml", SHOW_ALL);
    let output = follow(
        &place,
        &format!("export ANTHILL_CONFIG=all.toml\n{}", commands(README)),
    );
    assert!(matches!(scores(&output)[..], [10..=12]), "{output}");

    let model = ModelServer::start(|call| call.says(r#"{"queue": "workshop"}"#));
    model.configure(&place, Protocol::Anthropic, SHOW_ALL);
    place.write("new.csv", "text\nAnother flat tyre!");
    place
        .run("run examples/triage/classify.md --rows new.csv --model fake/m --config anthill.toml".split(' '))
        .ok();
    let prompt = model.calls()[0].body().to_string();
    let (_, first) = prompt.split_once("for a similar task: ").expect("a lesson");
    assert!(
        first.starts_with(r#"queue = \"workshop"#) && prompt.contains("Another flat"),
        "{prompt}"
    );
    assert!(
        !prompt.contains("after a mile"),
        "the earlier ticket is not shown: {prompt}"
    );
}

#[test]
fn tickets_are_distinguished_after_a_long_preamble() {
    if !has_programs() {
        return;
    }
    let place = workplace();
    place.write("all.toml", SHOW_ALL);
    let preamble = "This message came through our contact form, and may be confidential.\n".repeat(80);
    for (file, text) in [
        ("old/1.txt", "The tyre is flat."),
        ("old/2.txt", "I was charged twice."),
        ("old/6.txt", "Delete my data."),
        ("new/3.txt", "Charged twice again!"),
        ("new/4.txt", "Do you open on Sundays?"),
    ] {
        place.write(file, format!("{preamble}{text}"));
    }
    follow(
        &place,
        &format!(
            "export ANTHILL_CONFIG=all.toml
        anthill run {DOCUMENTS} --input old
        anthill job verdict triage 1.txt bad --answer workshop
        anthill job verdict triage 2.txt bad --answer payments
        anthill job verdict triage 6.txt bad --answer legal
        anthill run {DOCUMENTS} --input new"
        ),
    );
    let routes: Value = serde_json::from_str(&place.read("anthill-out/triage-2/triage.json")).expect("JSON");
    assert_eq!(
        [&routes[0]["queue"], &routes[1]["queue"]],
        ["payments", "unsorted"]
    );
    let mistyped = place.run(["job", "verdict", "triage", "5.txt", "bad"]).stderr();
    assert!(mistyped.contains("task or artifact"), "{mistyped}");
}

#[test]
fn peer_routes_email_by_content_not_sender() {
    if !has_programs() {
        return;
    }
    let [one, two] = [(); 2].map(|()| Served::start(&format!("{FLEET}{SHOW_ALL}")));
    join(&one, &two);
    let mail = |subject: &str, body: &str| {
        format!(
            "From: Anna Weber <anna@northwind.example>\nTo: help@bikes.example\nSubject: {subject}\n\n{body}\n\n\
             Kind regards,\nAnna Weber\nNorthwind Holdings, 12 Harbour Street\n\n\
             This message is confidential. If it has reached you in error, delete it and notify the sender.\n"
        )
    };
    one.place
        .write("old/1.eml", mail("Charge", "I was charged twice."));
    one.place.write("old/2.txt", "The tyre is flat.");
    two.place
        .write("new/3.eml", mail("Puncture", "My front tyre went flat."));
    follow(
        &one.place,
        &format!(
            "anthill run {DOCUMENTS} --input old
        anthill job verdict triage 1.eml bad --answer payments
        anthill job verdict triage 2.txt bad --answer workshop"
        ),
    );
    wait_for("the verdicts", || (json!(runs(&two)) == 2.0).then_some(()));
    follow(&two.place, &format!("anthill run {DOCUMENTS} --input new"));
    let routes = two.place.read("anthill-out/triage/triage.json");
    assert!(routes.contains("workshop"), "{routes}");
}

#[test]
fn peer_routes_by_replicated_corrections() {
    if !has_programs() {
        return;
    }
    let [one, two] = [(); 2].map(|()| Served::start(&format!("{FLEET}{SHOW_ALL}")));
    join(&one, &two);
    let script = commands(README);
    let (monday, tuesday) = script.split_at(script.rfind("anthill run").expect("a second job"));
    assert!(follow(&one.place, monday).contains("12 rows corrected"));
    wait_for("the verdicts", || (json!(runs(&two)) == 12.0).then_some(()));
    let output = follow(&two.place, tuesday);
    assert!(matches!(scores(&output)[..], [10..=12]), "{output}");
}

#[test]
fn job_verdict_does_not_override_task_verdicts() {
    if !has_programs() {
        return;
    }
    let served = Served::start("");
    let output = follow(&served.place, &commands("docs/guides/feedback.md"));
    for expected in [
        "good for 2 tasks, 1 unchanged",
        "accounts (Accounts refunds double charges.)",
        "counted as human",
        "the earlier verdict's correction is withdrawn",
    ] {
        assert!(output.contains(expected), "{output}");
    }
    let changed = served
        .place
        .run([
            "job",
            "verdict",
            "classify",
            "bad",
            "--comment",
            "Read it twice.",
            "--json",
        ])
        .json();
    assert_eq!(changed["changed"], 2);
    assert_eq!(changed["lessons"].as_array().map(Vec::len), Some(1));
    assert_eq!(json!(runs(&served)), 4.0);
}
