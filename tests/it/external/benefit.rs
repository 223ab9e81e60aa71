//! The report on the gain from knowledge, and the cost of prompting a model for lessons.

use anthill_kit::cli::Workplace;
use anthill_kit::model_server::{ModelServer, Protocol};
use anthill_kit::served::Served;
use serde_json::{Value, json};

use super::Client;

fn benefit(client: &Client<'_>, route: &str) -> Value {
    let path = format!("/v1/knowledge/{route}");
    client.served.call(("GET", &path), Some(&client.key), None).json()["benefit"].take()
}

#[test]
fn a_tenant_sees_its_own_gain_by_kind_and_over_time() {
    let served = Served::start("[knowledge]\ncontrol_share = 0.4\naudit_share = 0.0\n");
    let checker = Client::new(&served, "--evidence verifier --tenant default");
    let lesson = json!({ "receipt": checker.receipt(), "polarity": "do", "text": "Write the date with the day first." });
    let lesson = checker.ok("propose", &lesson);
    served
        .place
        .run(["knowledge", "pin", lesson["id"].as_str().expect("an ID")])
        .ok();
    let mut shown = 0;
    for kind in ["dates"; 60].into_iter().chain(["sums"]) {
        let recalled = checker.ok("recall", &json!({ "task": "Write the date.", "kind": kind }));
        let score = u32::from(recalled["text"] != "");
        shown += score;
        checker.ok(
            "outcome",
            &json!({ "receipt": recalled["receipt"], "score": score }),
        );
    }
    assert_eq!(Client::new(&served, "").report(&checker.receipt()), "self_report");

    let report = benefit(&checker, "stats");
    let dates = &report["kinds"][0]["total"];
    assert_eq!(dates["treated"], json!({ "runs": shown, "score": 1.0 }));
    assert_eq!(dates["control"], json!({ "runs": 60 - shown, "score": 0.0 }));
    assert!(
        dates["gain"]["low"].as_f64() > Some(0.4) && dates["added_tokens"].as_f64() > Some(5.0),
        "{dates}"
    );
    assert!(report["periods"][0].is_object());
    assert_eq!(benefit(&checker, "trend"), report["periods"]);

    let stranger = Client::new(&served, "--tenant other");
    assert_eq!(benefit(&stranger, "stats")["kinds"], json!([]));
    assert_eq!(benefit(&stranger, "trend"), json!([]));

    let (place, _) = served.after_kill().stop();
    let stats = place.run(["knowledge", "stats"]).ok();
    for expected in ["Lessons help", "+100.0 (", "too little data"] {
        assert!(stats.contains(expected), "{stats}");
    }
    assert_eq!(
        place
            .run(["knowledge", "stats", "--kind", "dates", "--json"])
            .json(),
        report["kinds"][0]
    );
    let unknown = place.run(["knowledge", "stats", "--kind", "date"]);
    assert!(unknown.exit() == Some(2) && unknown.stderr().contains("omit `--kind`"));
}

#[test]
fn lessons_are_requested_only_for_scored_work() {
    let checks = ", checks: [{program: ['true']}]";
    for (checks, review, is_scored) in [("", true, false), (checks, false, false), (checks, true, true)] {
        let place = Workplace::new(env!("CARGO_BIN_EXE_anthill"));
        let server = ModelServer::start(|call| call.says(r#"{"label": "billing"}"#));
        server.configure(&place, Protocol::Openai, "");
        place.write("desk/bundle.toml", "name = 'desk'");
        place.write(
            "desk/contracts/label.json",
            r#"{"type": "object", "properties": {"label": {"type": "string"}}}"#,
        );
        place.write(
            "desk/roles/clerk.md",
            format!("---\nanthill: {{output: label{checks}}}\n---\nLabel it.{{% if lessons %}} Add lessons.{{% endif %}}"),
        );
        place.write(
            "desk/plans/default.toml",
            format!("nodes = [{{id = 'a', kind = 'agent', role = 'clerk', review = {review}}}]"),
        );
        place.write(
            "job.toml",
            "name = 'label'\ngoal = 'Label.'\nbundle = 'desk'\nmodel = 'fake/m'",
        );
        place.run(["run", "job.toml", "--config", "anthill.toml"]).ok();
        let request = server.calls()[0].body().to_string();
        assert_eq!(request.contains("lessons"), is_scored, "{request}");
        let stats = place.run(["knowledge", "stats", "--json"]).json();
        assert_eq!(stats["benefit"]["kinds"][0].is_object(), is_scored, "{stats}");
    }
}
