//! Tests of `anthill job why`: through the daemon's socket, over HTTP, and after the daemon has stopped.

use anthill_kit::cli::Workplace;
use anthill_kit::wait::wait_for;
use serde_json::Value;

use crate::served::budgets::{MODEL, daemon, submit};
use crate::served::questions::release;
use crate::served::rig::Served;

/// One agent at a time. An answer costs ten cents, and may cost twenty.
const CONFIG: &str = r#"
agents_max = 1
[models.prices]
"scripted/*" = { usd_per_million_in = 0.0, usd_per_million_out = 1000.0 }
[serve.bundles]
word = "word"
[serve.tenants.web]
budget.day = { usd = 0.25 }
"#;

/// Hands in a job of the tenant of a key.
#[track_caller]
fn submitted(served: &Served, key: &str, word: &str) -> String {
    let reply = submit(served, key, word, MODEL);
    assert_eq!(reply.status, 200, "{}", reply.text());
    reply.json()["job_id"].as_str().expect("an id").to_owned()
}

fn why(place: &Workplace, job: &str) -> Value {
    place.run(["job", "why", job, "--json"]).json()
}

/// The one reason why a job does not move, once it is of this kind.
#[track_caller]
fn only_reason(place: &Workplace, job: &str, kind: &str) -> Value {
    wait_for(kind, || {
        let told = why(place, job);
        let reasons = told["reasons"].as_array().expect("a list");
        let is_it = reasons.len() == 1 && reasons[0]["kind"] == kind;
        is_it.then(|| reasons[0].clone())
    })
}

/// That a text says so.
#[track_caller]
fn assert_says(text: &Value, part: &str) {
    let has = text.as_str().is_some_and(|text| text.contains(part));
    assert!(has, "`{part}` is missing: {text}");
}

#[test]
fn why_reports_the_blocker_and_its_remedy() {
    let served = daemon(CONFIG);
    let place = &served.place;
    let [web, shop] = ["web", "shop"].map(|tenant| served.key(tenant, "developer", tenant));
    let done = submitted(&served, &web, "short");
    only_reason(place, &done, "ended");

    let late = submitted(&served, &web, "long");
    let reason = only_reason(place, &late, "tenant_budget");
    assert_says(&reason["remedy"], "`serve.tenants.web.budget.day`");
    assert!(reason["until"].is_number(), "{reason}");

    let slow = submitted(&served, &shop, "slow");
    wait_for("its agent", || {
        let tenants = served.call(("GET", "/v1/tenants"), Some(&served.admin_key), None);
        let rows = tenants.json()["rows"].clone();
        let mut rows = rows.as_array().into_iter().flatten();
        rows.any(|row| row["agents"] == 1).then_some(())
    });
    only_reason(place, &slow, "work");
    let next = submitted(&served, &shop, "next");
    let reason = only_reason(place, &next, "turn");
    assert_says(&reason["text"], "the node may run at most 1 agent at once");
    assert_says(&reason["remedy"], "`serve.agents_max`");

    place.run(["pause", &next, "--because", "too loud"]).ok();
    let reason = only_reason(place, &next, "held");
    assert_says(&reason["text"], "too loud");
    let told = place.run(["job", "why", &next]).ok();
    let resume = format!("anthill resume job:{next}`");
    assert!(told.contains("is blocked") && told.contains(&resume), "{told}");

    let asked = |key: &str, job: &str| served.call(("GET", &format!("/v1/jobs/{job}/why")), Some(key), None);
    let reason = asked(&shop, &next).json()["reasons"][0].clone();
    assert_eq!(reason["text"], why(place, &next)["reasons"][0]["text"]);
    assert_says(&reason["remedy"], "an operator of all tenants runs");
    let nowhere = next.replace(|letter: char| letter.is_ascii_digit(), "0");
    let [theirs, none] = [&next, &nowhere].map(|job| {
        let reply = asked(&web, job);
        (reply.status, reply.text().replace(job.as_str(), "JOB"))
    });
    assert_eq!((theirs.0, &theirs), (404, &none));

    place.run(["job", "cancel", &slow]).ok();
    only_reason(place, &slow, "ended");
    let (place, finished) = served.stop();
    finished.ok();
    let reason = only_reason(&place, &next, "held");
    assert_says(&reason["remedy"], &resume);
    only_reason(&place, &late, "tenant_budget");
    only_reason(&place, &done, "ended");
}

#[test]
fn why_shows_how_to_answer_a_question() {
    let served = Served::start("");
    let place = &served.place;
    release(place, "");
    place.run(["run", "job.toml", "--quiet"]).refused(3, "AH0509");
    let reason = only_reason(place, "release", "question");
    assert_says(&reason["text"], "Publish it? (yes, no)");
    let job_id = why(place, "release")["job_id"].clone();
    let answering = format!(
        "anthill job answer {} approve ANSWER",
        job_id.as_str().expect("an id")
    );
    assert_says(&reason["remedy"], &answering);
}
