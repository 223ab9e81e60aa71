//! Visibility of a new lesson, and of the task that it was learned from.

use anthill_kit::cli::Workplace;
use anthill_kit::served::Served;
use serde_json::{Value, json};

use super::Client;

#[test]
fn unchecked_lesson_reaches_about_half_of_the_agents() {
    let served = Served::start_in(Workplace::default(), "");
    let agent = Client::new(&served, "");
    let recall = || agent.ok("recall", &json!({ "task": "My parcel never arrived." }));
    let reached = || {
        std::thread::scope(|scope| {
            let agents = [(); 64].map(|()| scope.spawn(recall));
            let recalls = agents
                .into_iter()
                .map(|agent| agent.join().expect("the recall succeeds"));
            recalls
                .filter(|recalled| recalled["text"] != "")
                .collect::<Vec<_>>()
        })
    };
    let receipt = recall()["receipt"].take();
    let proposal = json!({ "receipt": receipt, "polarity": "do", "text": "Ask logistics." });
    let lesson = agent.ok("propose", &proposal)["id"].take();
    let shown = reached();
    assert!((12..52).contains(&shown.len()), "{}", shown.len());
    let correction =
        json!({ "receipt": shown[0]["receipt"], "polarity": "do", "text": "Wait.", "supersedes": lesson });
    assert!(agent.refusal("propose", &correction).ends_with("AH0604"));

    assert_eq!(Client::checker(&served).report(&receipt), "counted");
    agent.ok("propose", &proposal);
    assert!(reached().len() >= 52);
}

#[test]
fn only_an_operator_exports_the_masked_task() {
    let served = Served::start("");
    let checker = Client::checker(&served);
    let recalled = checker.ok(
        "recall",
        &json!({ "task": "The parcel of ana@example.org is late." }),
    );
    checker.ok(
        "propose",
        &json!({ "receipt": recalled["receipt"], "polarity": "do", "text": "Ask logistics." }),
    );
    let operator = served
        .place
        .run("key create admin --role operator".split(' '))
        .ok()
        .trim()
        .to_owned();
    for (key, has_task) in [(&checker.key, false), (&operator, true)] {
        let export = served
            .call(("POST", "/v1/knowledge/export"), Some(key), None)
            .body;
        let export = String::from_utf8_lossy(&export);
        assert!(export.contains("Ask logistics."), "{export}");
        assert_eq!(export.contains("The parcel of [email] is late."), has_task);
    }
}

#[test]
fn corrections_are_reversible_and_not_stored_if_rejected() {
    let served = Served::start(super::feedback::SHOW_ALL);
    let checker = Client::checker(&served);
    let correction = |text: &str, old: &Value| json!({ "receipt": checker.receipt(), "polarity": "do", "text": text, "supersedes": old });
    let days = checker.ok("propose", &correction("Days first.", &Value::Null))["id"].take();
    let years = checker.ok("propose", &correction("Years first.", &days))["id"].take();
    assert_eq!(
        checker.ok("propose", &correction("Days first.", &years))["revoked"],
        false
    );
    let id = days.as_str().expect("an ID");
    let receipt = checker.receipt();
    let unchecked = [
        "knowledge",
        "propose",
        receipt.as_str().expect("a receipt"),
        "--do",
        "Guess.",
        "--supersedes",
        id,
    ];
    served.place.run(unchecked).refused(2, "AH0604");
    served.place.run(["knowledge", "pin", id]).ok();
    assert_eq!(
        checker.refusal("propose", &correction("Months first.", &days)),
        "400 AH0604"
    );
    assert_eq!(
        checker.ok("recall", &json!({ "task": "Write the date.", "kind": "dates" }))["text"],
        "- do: Days first.\n"
    );
}
