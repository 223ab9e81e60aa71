//! The share of recalls that get a new lesson while no outcomes arrive.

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
