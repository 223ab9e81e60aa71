//! Tests of per-tenant budgets, job limits and allowed models. A tenant that reaches a limit gets the reason, and other
//! tenants are unaffected.

use anthill_kit::cli::Workplace;
use anthill_kit::wait::wait_for;
use serde_json::{Value, json};

use super::rig::{Reply, Served};
use crate::cli::workplace;

/// The model of the rig's script.
pub(crate) const MODEL: &str = "scripted/script.toml";

/// An answer costs ten cents, and may cost twenty.
const CONFIG: &str = r#"
[models.prices]
"scripted/*" = { usd_per_million_in = 0.0, usd_per_million_out = 1000.0 }
[serve.bundles]
word = "word"
[serve.tenants.web]
budget.day = { usd = 0.35 }
[serve.tenants.farm]
budget.day = { usd = 0.55 }
[serve.tenants.slow]
jobs_max = 1
[serve.tenants.shop]
models = ["scripted/*"]
"#;

/// A model that says a word, and takes its time where it is asked for a slow one.
const WORDS: &str = r#"
[[rules]]
when = { prompt = "slow" }
latency = "10m"
[[rules]]
text = '{"word": "ants"}'
usage = { tokens_in = 1000, tokens_out = 100 }
"#;

/// A daemon with this configuration, for a bundle whose one role asks its model once.
pub(crate) fn daemon(config: &str) -> Served {
    daemon_in(workplace(), config)
}

/// The same in this folder.
pub(super) fn daemon_in(place: Workplace, config: &str) -> Served {
    let served = Served::start_in(place, config);
    let place = &served.place;
    place.write("script.toml", WORDS);
    place.write("word/bundle.toml", "name = \"word\"\n");
    place.write(
        "word/roles/teller.md",
        "---\nname: teller\nanthill:\n  input: none\n  output: word\n---\nSay a word.\n",
    );
    let contract = json!({
        "type": "object",
        "required": ["word"],
        "properties": { "word": { "type": "string" } },
        "additionalProperties": false,
    });
    place.write("word/contracts/word.json", contract.to_string());
    served
}

/// Hands in a job that asks for a word like no other one, so that none takes over the work of another.
pub(crate) fn submit(served: &Served, key: &str, word: &str, model: &str) -> Reply {
    let job = json!({
        "name": "word",
        "goal": format!("Say a {word} word."),
        "bundle": "word",
        "model": model,
        "work": { "answer_tokens_max": 200 },
    });
    served.call(("POST", "/v1/jobs"), Some(key), Some(&job))
}

/// Hands in jobs, and answers with all of the tenant's when none is under way any more.
fn done(served: &Served, key: &str, words: &[&str]) -> Vec<Value> {
    for word in words {
        let reply = submit(served, key, word, MODEL);
        assert_eq!(reply.status, 200, "{}", reply.text());
    }
    wait_for("the end of every job", || {
        let jobs = served.call(("GET", "/v1/jobs"), Some(key), None).json();
        let rows = jobs["rows"].as_array().expect("a list").clone();
        rows.iter().all(|job| job["status"] != "running").then_some(rows)
    })
}

/// What a tenant has spent today, in millionths of a dollar.
fn spent_today(served: &Served, tenant: &str) -> u64 {
    let listed = served.place.run(["tenant", "list", "--json"]).json();
    let mut rows = listed["tenants"].as_array().expect("a list").iter();
    let row = rows.find(|row| row["tenant"] == tenant);
    let row = row.unwrap_or_else(|| panic!("{tenant} is not in {listed}"));
    row["today"]["usd_micro"].as_u64().expect("a number")
}

/// How often the journal of a job tells of this.
fn count(served: &Served, job_id: &str, kind: &str) -> u64 {
    let told = served.place.run(["job", "events", job_id, "--json"]).json_lines();
    told.iter().filter(|event| event["event"] == kind).count() as u64
}

/// The id of a job that asks its model for a slow word.
fn slow(served: &Served, key: &str) -> String {
    let reply = submit(served, key, "slow", MODEL);
    assert_eq!(reply.status, 200, "{}", reply.text());
    reply.json()["job_id"].as_str().expect("an id").to_owned()
}

#[test]
fn tenant_budget_is_shared_and_survives_a_kill() {
    let served = daemon(CONFIG);
    let [web, shop] = ["web", "shop"].map(|tenant| served.key(tenant, "developer", tenant));
    let jobs = done(&served, &web, &["short", "long", "loud", "quiet"]);
    let (well, held): (Vec<_>, Vec<_>) = jobs.iter().partition(|job| job["status"] == "succeeded");
    assert_eq!(
        (well.len(), held.len()),
        (2, 2),
        "a third answer might have cost too much: {jobs:?}"
    );
    for job in held {
        let detail = job["detail"].as_str().expect("it says why");
        let told = "tenant `web` for this day is exhausted: $0.20 of $0.35 spent, the next call may cost $0.20; the job resumes at ";
        assert!(job["reason"] == "held" && detail.contains(told), "{job}");
    }
    assert_eq!(spent_today(&served, "web"), 200_000);
    let other = done(&served, &shop, &["short", "long", "loud"]);
    assert!(other.iter().all(|job| job["status"] == "succeeded"), "{other:?}");

    let served = served.after_kill();
    let jobs = done(&served, &web, &["late"]);
    let late = jobs.iter().find(|job| job["goal"] == "Say a late word.");
    assert_eq!(late.expect("it was taken in")["reason"], "held", "{jobs:?}");
    assert_eq!(
        (spent_today(&served, "web"), spent_today(&served, "shop")),
        (200_000, 300_000)
    );
    let table = served.place.run(["tenant", "list"]).ok();
    assert!(table.contains("usd $0.35 per day"), "{table}");
}

/// A daemon was killed three times while a call was under way. Its provider was asked four times, and the account showed nothing.
#[test]
fn call_interrupted_by_a_kill_is_charged() {
    let mut served = daemon(CONFIG);
    let farm = served.key("farm", "developer", "farm");
    let job_id = slow(&served, &farm);
    for calls in 1..=2 {
        wait_for("a call", || {
            (count(&served, &job_id, "step_asked") == calls).then_some(())
        });
        served = served.after_kill();
        assert_eq!(spent_today(&served, "farm"), calls * 200_000);
    }
    let held = wait_for("the end of the money", || {
        let job = served.call(("GET", &format!("/v1/jobs/{job_id}")), Some(&farm), None);
        Some(job.json()).filter(|job| job["status"] == "paused")
    });
    let told = "tenant `farm` for this day is exhausted: $0.40 of $0.55 spent, the next call may cost $0.20";
    let detail = held["detail"].as_str().expect("it says why");
    assert!(detail.contains(told), "{held}");
    assert_eq!(held["spent"]["usd_micro"], 400_000, "{held}");
    let table = served.place.run(["tenant", "list"]).ok();
    assert!(table.contains("at bound"), "{table}");
}

/// A kill booked calls that had only waited for their turn at the provider, and a cancel gave back what the provider had been asked
/// for.
#[test]
fn only_sent_calls_are_charged() {
    let mut served = daemon(&format!("{CONFIG}[serve.at_once]\n\"provider:scripted\" = 1\n"));
    let farm = served.key("farm", "developer", "farm");
    let jobs = [slow(&served, &farm), slow(&served, &farm)];
    let calls = |served: &Served, kind: &str| jobs.each_ref().map(|job_id| count(served, job_id, kind));
    wait_for("a call, and one that waits for its end", || {
        let [reserved, asked] = ["budget_reserved", "step_asked"].map(|kind| calls(&served, kind));
        (reserved == [1, 1] && asked.iter().sum::<u64>() == 1).then_some(())
    });
    served = served.after_kill();
    assert_eq!(spent_today(&served, "farm"), 200_000);

    let is_first = wait_for("the next call", || {
        let asked = calls(&served, "step_asked");
        let lost = calls(&served, "step_lost");
        let [is_first, is_second] = [0, 1].map(|job| asked[job] > lost[job]);
        (asked.iter().sum::<u64>() == 2 && is_first != is_second).then_some(is_first)
    });
    // The one that waits comes first, or it would go out.
    for job in [usize::from(is_first), usize::from(!is_first)] {
        served.place.run(["job", "cancel", &jobs[job]]).ok();
    }
    wait_for("what the cancelled call may have cost", || {
        (spent_today(&served, "farm") == 400_000).then_some(())
    });
    let served = served.after_kill();
    assert_eq!(spent_today(&served, "farm"), 400_000, "the journals agree");
}

/// What a tenant had spent fell with the jobs that a collection removed, so jobs that a budget counted never made room.
#[test]
fn spending_of_removed_jobs_still_counts() {
    let served = daemon(&format!("{CONFIG}[serve.keep]\njobs = \"0s\"\n"));
    let web = served.key("web", "developer", "web");
    done(&served, &web, &["short", "long"]);
    let mut removed = 0;
    // A job that has just ended may still have its lead.
    wait_for("the end of both jobs", || {
        let gone = served.place.run(["gc", "--json"]).json();
        removed += gone["jobs"].as_u64().expect("a number");
        (removed == 2).then_some(())
    });
    let served = served.after_kill();
    assert_eq!(spent_today(&served, "web"), 200_000);
}

#[test]
fn tenant_job_limit_and_allowed_models_are_enforced() {
    let served = daemon(CONFIG);
    let [slow, shop] = ["slow", "shop"].map(|tenant| served.key(tenant, "developer", tenant));
    assert_eq!(submit(&served, &slow, "slow", MODEL).status, 200);
    let refused = submit(&served, &slow, "second", MODEL);
    assert_eq!((refused.status, &refused.json()["code"]), (429, &json!("AH0711")));
    let waits = refused.headers.iter().any(|(name, _)| name == "retry-after");
    assert!(waits, "{:?}", refused.headers);
    let health = served.call(("GET", "/v1/health"), Some(&shop), None).json();
    assert_eq!(
        health["jobs"], 0,
        "what another tenant does is not told: {health}"
    );
    let other = done(&served, &shop, &["short", "long"]);
    assert!(other.iter().all(|job| job["status"] == "succeeded"), "{other:?}");

    let refused = submit(&served, &shop, "dear", "openai/gpt");
    assert_eq!((refused.status, &refused.json()["code"]), (400, &json!("AH0301")));
    assert!(
        refused.text().contains("`shop` may use: scripted/*"),
        "{}",
        refused.text()
    );
}

/// Jobs that had been taken in went on asking a model that their tenant might not use any more.
#[test]
fn open_jobs_use_reloaded_models_and_prices() {
    let served = daemon(CONFIG);
    let key = served.key("shop", "developer", "shop");
    let reload = |from: &str, to: &str| {
        let config = served.place.read("anthill.toml");
        served.place.write("anthill.toml", config.replace(from, to));
        served.place.run(["reload"]).ok();
    };
    let job_when = |what: &str, is_so: &dyn Fn(&Value) -> bool| {
        wait_for(what, || {
            let jobs = served.call(("GET", "/v1/jobs"), Some(&key), None).json();
            Some(jobs["rows"][0].clone()).filter(is_so)
        })
    };
    served.place.run(["pause", "tenant:shop"]).ok();
    assert_eq!(submit(&served, &key, "late", MODEL).status, 200);
    reload("[\"scripted/*\"]", "[\"builtin/*\"]");
    served.place.run(["resume", "tenant:shop"]).ok();
    let held = job_when("the job to be held", &|job| {
        job["detail"]
            .as_str()
            .is_some_and(|detail| detail.contains("may no longer use"))
    });
    assert_eq!(held["spent"]["tokens_out"], 0, "{held}");
    reload("out = 1000.0", "out = 3000.0");
    reload("[\"builtin/*\"]", "[\"scripted/*\"]");
    let ended = job_when("its end", &|job| job["status"] == "succeeded");
    assert_eq!(ended["spent"]["usd_micro"], 300_000, "{ended}");
}
