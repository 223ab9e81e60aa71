//! The readers of a new lesson, and of the task that taught it.

use anthill_kit::cli::Workplace;
use anthill_kit::served::Served;
use serde_json::json;

use super::Client;

#[test]
fn a_new_lesson_reaches_concurrent_agents_and_only_half_of_them_while_unchecked() {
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
