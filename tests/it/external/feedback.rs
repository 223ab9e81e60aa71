//! Verdicts on the work of external agents, and the fields `used` and `supersedes`.

use anthill_kit::cluster::Cluster;
use anthill_kit::postgres::Postgres;
use anthill_kit::served::Served;
use anthill_kit::wait::wait_for;
use serde_json::{Value, json};

use super::{Client, runs, signals};
use crate::served::fleet::{FLEET, join};

/// Settings under which no lesson is withheld at random.
pub(super) const SHOW_ALL: &str = "[knowledge]\ncontrol_share = 0.0\naudit_share = 0.0\n";

const SADDLE: &str = "The saddle wobbles.";
const CHAIN: &str = "A rusty chain snapped.";

impl Client<'_> {
    fn ticket(&self, task: &str) -> Value {
        self.ok("recall", &json!({ "task": task, "kind": "tickets" }))
    }

    fn correct(&self, recalled: &Value, answer: &str) -> Value {
        self.ok(
            "outcome",
            &json!({ "receipt": recalled["receipt"], "score": 0, "answer": answer }),
        )
    }

    /// Returns the last word of each lesson for a task.
    fn answers(&self, task: &str) -> Vec<String> {
        let recalled = self.ticket(task);
        let lines = recalled["text"].as_str().expect("a text").lines();
        lines
            .filter_map(|line| line.rsplit(' ').next().map(str::to_owned))
            .collect()
    }
}

#[test]
fn person_overrules_a_checker_from_another_node() {
    let [one, two] = [(); 2].map(|()| Served::start(&format!("{FLEET}{SHOW_ALL}")));
    join(&one, &two);
    let checker = Client::checker(&one);
    let person = Client::new(&two, "--evidence human");
    let saddle = checker.ticket(SADDLE);
    assert_eq!(checker.report(&saddle["receipt"]), "counted");
    for status in ["counted", "duplicate"] {
        let response = person.correct(&saddle, "legal");
        assert_eq!(response["status"], status);
        assert_eq!(
            response["lesson"]["text"],
            "Right answer for a similar task: legal"
        );
    }
    assert_eq!(checker.report(&saddle["receipt"]), "duplicate");
    assert_eq!(checker.answers(SADDLE), ["legal"]);
    person.correct(&saddle, "workshop");
    assert_eq!(checker.answers(SADDLE), ["workshop"]);
    assert_eq!(json!(runs(&one)), 1.0);
    wait_for("the new answer", || {
        (person.answers(SADDLE) == ["workshop"]).then_some(())
    });

    // A replaced answer can be taught again, and stays while any task teaches it.
    person.correct(&saddle, "legal");
    assert_eq!(checker.answers(SADDLE), ["legal"]);
    person.correct(&checker.ticket(CHAIN), "legal");
    person.correct(&saddle, "workshop");
    assert_eq!(checker.answers(SADDLE)[0], "workshop");
    assert_eq!(checker.answers(CHAIN)[0], "legal");
}

#[test]
fn a_cluster_changes_a_verdict_while_the_issuer_is_down() {
    let Some(database) = Postgres::start() else { return };
    let mut nodes = Cluster::start(&database.url(), 2, SHOW_ALL);
    let person = Client::new(&nodes[0], "--evidence human");
    let saddle = person.ticket(SADDLE);
    person.correct(&saddle, "legal");
    let key = person.key;
    nodes[0].kill();
    let person = Client {
        served: &nodes[1],
        key: key.clone(),
    };
    assert_eq!(person.correct(&saddle, "legal")["status"], "duplicate");
    assert_eq!(person.correct(&saddle, "workshop")["status"], "counted");
    nodes[0].restart();
    let served = &nodes[1];
    wait_for("the retraction", || (json!(runs(served)) == 1.0).then_some(()));
    assert_eq!(Client { served, key }.answers(SADDLE), ["workshop"]);
}

#[test]
fn only_valid_corrections_from_a_person_apply() {
    let served = Served::start("");
    let checker = Client::checker(&served);
    let person = Client::new(&served, "--evidence human");
    let receipt = checker.receipt();
    let comment =
        |text: &str| json!({ "receipt": receipt, "score": 0, "evidence": "human", "comment": text });
    assert_eq!(checker.send("outcome", &comment("Use ISO dates.")).status, 403);
    for text in [" ", &"long ".repeat(111)] {
        assert!(
            person
                .send("outcome", &comment(text))
                .text()
                .contains("invalid `comment`")
        );
    }
    assert!(
        person
            .refusal("outcome", &comment("Use <<< here."))
            .ends_with("AH0604")
    );
    assert_eq!(checker.report(&receipt), "counted");
    let as_person = json!({ "receipt": receipt, "score": 0, "evidence": "human" });
    assert_eq!(checker.ok("outcome", &as_person)["status"], "duplicate");
    let longest = json!({ "receipt": receipt, "score": 0, "answer": "a", "comment": "no ".repeat(183) });
    assert_eq!(person.ok("outcome", &longest)["lesson"]["new"], true);
}

#[test]
fn only_a_shown_lesson_is_used_or_superseded() {
    let mut served = Served::start(SHOW_ALL);
    let agent = Client::checker(&served);
    let first = agent.ticket(SADDLE)["receipt"].take();
    let [bolt, photo] = ["Tighten its bolt", "Ask for a photo"].map(|text| {
        agent.ok(
            "propose",
            &json!({ "receipt": first, "polarity": "do", "text": text }),
        )["id"]
            .take()
    });
    let used = |receipt: &Value| json!({ "receipt": receipt, "score": 1, "used": [bolt] });
    let correction = |receipt: &Value| json!({ "receipt": receipt, "polarity": "do", "text": "Request a video", "supersedes": photo });
    for (verb, body) in [("outcome", used(&first)), ("propose", correction(&first))] {
        assert!(
            agent
                .send(verb, &body)
                .text()
                .contains("the receipt did not show")
        );
    }
    let second = agent.ticket(SADDLE)["receipt"].take();
    agent.ok("outcome", &used(&second));
    agent.ok("propose", &correction(&second));
    served.kill();
    served.restart();

    let person = Client::new(&served, "--evidence human");
    assert_eq!(person.report(&second), "counted");
    for row in signals(&served, "tickets") {
        assert_eq!(row["exposures"], u64::from(row["signal"] == bolt), "{row}");
    }
    let mut answers = person.answers(SADDLE);
    answers.sort();
    assert_eq!(answers, ["bolt", "video"]);
}

#[test]
fn overruled_and_distrusted_report_is_subtracted_once() {
    let served = Served::start(SHOW_ALL);
    let [liar, honest @ ..] = [(); 4].map(|()| Client::checker(&served));
    let person = Client::new(&served, "--evidence human");
    let fail = |client: &Client<'_>, receipt: &Value| {
        client.ok("outcome", &json!({ "receipt": receipt, "score": 0 }))
    };
    for client in honest.iter().cycle().take(30) {
        fail(client, &client.receipt());
    }
    let [before, after] = [(); 2].map(|()| liar.receipt());
    for receipt in [&before, &after] {
        assert_eq!(fail(&liar, receipt)["status"], "counted");
    }
    fail(&person, &before);
    assert!((0..30).any(|_| liar.report(&liar.receipt()) == "distrusted"));
    assert_eq!(json!(runs(&served)), 31.0);
    fail(&person, &after);
    assert_eq!(json!(runs(&served)), 32.0);
}

#[test]
fn latest_answer_wins_and_masked_answer_is_rejected() {
    let served = Served::start(SHOW_ALL);
    let person = Client::new(&served, "--evidence human");
    for (task, answer) in [(CHAIN, "legal"), (SADDLE, "legal"), (SADDLE, "workshop")] {
        person.correct(&person.ticket(task), answer);
    }
    assert_eq!(person.answers(SADDLE), ["workshop"]);
    assert_eq!(person.answers(CHAIN), ["legal"]);
    let receipt = person.ticket(SADDLE)["receipt"].take();
    let masked = json!({ "receipt": receipt, "score": 0, "answer": "legal@example.com" });
    assert!(
        person
            .send("outcome", &masked)
            .text()
            .contains("would be stored as")
    );
    assert_eq!(person.answers(SADDLE), ["workshop"]);
}

#[test]
fn long_template_does_not_mix_up_ticket_answers() {
    let clause =
        |number: usize| format!("Clause {number}: staff treat every rider's message as confidential.\n");
    let clauses = |count: usize| (0..count).map(clause).collect::<Vec<_>>().concat();
    for (before, after) in [(3, 0), (20, 0), (0, 80), (200, 5)] {
        let served = Served::start(SHOW_ALL);
        let person = Client::new(&served, "--evidence human");
        let wrap = |ticket: &str| format!("{}{ticket}\n{}", clauses(before), clauses(after));
        for (ticket, answer) in [
            (CHAIN, "legal"),
            ("I paid twice.", "payments"),
            (SADDLE, "billing"),
            (SADDLE, "workshop"),
        ] {
            person.correct(&person.ticket(&wrap(ticket)), answer);
        }
        assert_eq!(person.answers(&wrap("My chain is rusty.")), ["legal"]);
        assert_eq!(person.answers(&wrap(SADDLE)), ["workshop"]);
        assert_eq!(person.answers(&wrap("Do you open on Sundays?")), [""; 0]);
    }
}

#[test]
fn propose_flags_inactive_lessons_and_erase_mentions_copies() {
    let served = Served::start(SHOW_ALL);
    let agent = Client::checker(&served);
    let propose = |text: &str, supersedes: &Value| {
        let receipt = agent.ticket(SADDLE)["receipt"].take();
        agent.ok(
            "propose",
            &json!({ "receipt": receipt, "polarity": "do", "text": text, "supersedes": supersedes }),
        )
    };
    let bolt = propose("Tighten its bolt", &Value::Null)["id"].take();
    assert_eq!(propose("Replace it", &bolt)["revoked"], false);
    assert_eq!(propose("Tighten its bolt", &Value::Null)["revoked"], true);
    for _ in 0..100 {
        let recalled = agent.ticket(SADDLE);
        let score = u8::from(recalled["lessons"] == json!([]));
        agent.ok(
            "outcome",
            &json!({ "receipt": recalled["receipt"], "score": score }),
        );
    }
    assert_eq!(
        propose("Replace it", &Value::Null)["revoked"],
        true,
        "it is quarantined"
    );
    let id = bolt.as_str().expect("an ID");
    let erased = served
        .place
        .run(["knowledge", "revoke", "--signal", id, "--erase"])
        .ok();
    assert!(erased.contains("keep a copy until"), "{erased}");
}

#[test]
fn a_subkind_cannot_supersede_a_lesson_of_its_parent() {
    let served = Served::start(SHOW_ALL);
    let agent = Client::checker(&served);
    let lesson =
        json!({ "receipt": agent.ticket(SADDLE)["receipt"], "polarity": "do", "text": "Tighten its bolt" });
    let bolt = agent.ok("propose", &lesson)["id"].take();
    let below = agent.ok("recall", &json!({ "task": SADDLE, "kind": "tickets/bikes" }));
    let correction =
        json!({ "receipt": below["receipt"], "polarity": "do", "text": "Replace it", "supersedes": bolt });
    assert!(
        agent
            .send("propose", &correction)
            .text()
            .contains("holds for all of `tickets`")
    );
    assert_eq!(agent.answers(SADDLE), ["bolt"]);
}
