//! Key rotation, tenant budgets and fallbacks in a daemon.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anthill_kit::model_server::{Call, ModelServer, Protocol, Response};
use anthill_kit::wait::wait_for;
use serde_json::{Value, json};

use super::silent_failures::BRIEF;
use super::{Rig, WORD, assert_mentions, error, failed, limit, word_job};
use crate::served::rig::Served;

const FALLBACK: &str = "retries_max = 1\n[models.options.\"fake/m\"]\nfallback = \"fake/spare\"\n";

/// A daemon whose provider `fake` is a mock server and has its key in the file `key`.
struct Daemon {
    served: Served,
    mock: ModelServer,
    /// The API key of the tenant `web`.
    key: String,
}

impl Daemon {
    /// `more` follows the provider's table in the configuration.
    fn start(more: &str, answer: impl Fn(&Call) -> Response + Send + Sync + 'static) -> Self {
        let mock = ModelServer::start(answer);
        let place = word_job();
        let file = place.write("key", "\u{feff}one\r\n");
        let place = place.with_variable("FAKE_KEY_FILE", &file.to_string_lossy());
        let more = format!("key_env = \"FAKE_KEY\"\n{more}\n[serve.bundles]\nword = \"word\"\n");
        let served = Served::start_in(place, &mock.config(Protocol::Openai, &more));
        let key = served.key("web", "developer", "web");
        Self { served, mock, key }
    }

    /// Submits a job, and returns its ID.
    fn submit(&self, goal: &str) -> String {
        let job = json!({ "name": "word", "goal": goal, "bundle": "word", "model": "fake/m" });
        let reply = self
            .served
            .call(("POST", "/v1/jobs"), Some(&self.key), Some(&job));
        assert_eq!(reply.status, 200, "{}", reply.text());
        reply.json()["job_id"].as_str().expect("an ID").to_owned()
    }

    /// Waits for a job to succeed, and returns it.
    #[track_caller]
    fn succeeded(&self, job_id: &str) -> Value {
        let job = wait_for("the end of the job", || {
            let job = self
                .served
                .call(("GET", &format!("/v1/jobs/{job_id}")), Some(&self.key), None);
            Some(job.json()).filter(|job| job["status"] != "running")
        });
        assert_eq!(job["status"], "succeeded", "{job}");
        job
    }

    /// Runs a job, and returns its requests.
    #[track_caller]
    fn run(&self, goal: &str) -> Vec<Call> {
        let before = self.mock.calls().len();
        self.succeeded(&self.submit(goal));
        self.mock.calls().split_off(before)
    }
}

fn models(calls: &[Call]) -> Vec<&str> {
    calls
        .iter()
        .filter_map(|call| call.body()["model"].as_str())
        .collect()
}

/// Returns a server in which `fake/m` is down until the flag is set, and that flag.
fn outage() -> (impl Fn(&Call) -> Response, Arc<AtomicBool>) {
    let is_back = Arc::new(AtomicBool::new(false));
    let flag = Arc::clone(&is_back);
    let answer = move |call: &Call| {
        if call.body()["model"] == "m" && !is_back.load(Ordering::SeqCst) {
            error(503, "The server is down.")
        } else {
            call.says(WORD)
        }
    };
    (answer, flag)
}

#[test]
fn key_file_is_reread_on_reload_and_401() {
    let daemon = Daemon::start("", |call| {
        if call.user().contains("revoked") && call.header("authorization") != Some("Bearer three") {
            error(401, "Invalid API key.")
        } else {
            call.says(WORD)
        }
    });
    let keys = |goal: &str| -> Vec<String> {
        let calls = daemon.run(goal);
        calls
            .iter()
            .filter_map(|call| call.header("authorization"))
            .map(str::to_owned)
            .collect()
    };
    assert_eq!(keys("Say a word."), ["Bearer one"]);
    daemon.served.place.write("key", "two\n");
    daemon.served.place.run(["reload"]).ok();
    assert_eq!(keys("Say a new word."), ["Bearer two"]);
    daemon.served.place.write("key", "three\n");
    assert_eq!(keys("Say a revoked word."), ["Bearer two", "Bearer three"]);
    assert_eq!(keys("Say a last word."), ["Bearer three"]);
}

#[test]
fn a_tenant_budget_lowers_the_output_limit() {
    let daemon = Daemon::start("[serve.tenants.web]\nbudget.day = { usd = 0.05 }", |call| {
        call.says(WORD)
    });
    // Five cents buy 5 000 output tokens, less the prompt.
    let limits: Vec<u64> = daemon.run("Say a word.").iter().filter_map(limit).collect();
    assert!(matches!(limits[..], [4_500..5_000]), "{limits:?}");
}

#[test]
fn crashed_call_is_charged_at_its_lowered_limit() {
    let daemon = Daemon::start("[serve.tenants.web]\nbudget.day = { usd = 0.05 }", |_| {
        Response::raw("").then_pause(Duration::from_mins(10))
    });
    daemon.submit("Say a word.");
    wait_for("the request", || daemon.mock.calls().pop());
    let tenants = daemon
        .served
        .after_kill()
        .admin(("GET", "/v1/tenants"), None)
        .json();
    let spent = tenants["rows"][0]["today"]["usd_micro"].as_u64();
    assert!(matches!(spent, Some(45_000..=50_000)), "{tenants}");
}

#[test]
fn tenant_list_shows_worst_case_charges_separately() {
    let daemon = Daemon::start("", |call| match call.number() {
        1 => Response::stream("data: {\"choices\": [{\"delta\": {\"content\": \"{\"}}]}\n\n"),
        _ => call.says(WORD),
    });
    let job = daemon.succeeded(&daemon.submit("Say a word."));
    // The second try was counted, at a tenth of a cent.
    let at_bound = job["spent"]["usd_micro"].as_u64().expect("a number") - 1_000;
    assert!(at_bound > 160_000, "{job}");
    let check = |served: &Served| {
        let listed = served.place.run(["tenant", "list", "--json"]).json();
        let mut rows = listed["tenants"].as_array().expect("a list").iter();
        let row = rows.find(|row| row["tenant"] == "web").expect("the tenant");
        let costs = ["today", "unknown", "month_unknown"].map(|name| &row[name]["usd_micro"]);
        assert_eq!(json!(costs), json!([at_bound + 1_000, at_bound, at_bound]));
        assert_mentions(&served.place.run(["tenant", "list"]).ok(), &["bound"]);
    };
    check(&daemon.served);
    check(&daemon.served.again());
}

#[test]
fn a_fallback_takes_new_tasks_until_the_model_recovers() {
    let (answer, is_back) = outage();
    let daemon = Daemon::start(FALLBACK, answer);
    let first = daemon.submit("Say a word.");
    daemon.succeeded(&first);
    assert_eq!(models(&daemon.mock.calls()), ["m", "m", "spare"]);
    let events = daemon.served.place.run(["job", "events", &first, "--json"]).ok();
    assert_mentions(&events, &["model_fell_back"]);
    // The breaker is open, so a task sends at most a probe.
    let second = daemon.run("Say a new word.");
    assert!(
        matches!(models(&second)[..], ["spare"] | ["m", "spare"]),
        "{second:?}"
    );
    is_back.store(true, Ordering::SeqCst);
    wait_for("a task on the original model", || {
        (models(&daemon.run("Say a later word.")) == ["m"]).then_some(())
    });
    assert_eq!(models(&daemon.run("Say a last word.")), ["m"]);
}

#[test]
fn fallback_outside_the_tenants_allowlist_is_not_used() {
    let (answer, is_back) = outage();
    let daemon = Daemon::start(
        &format!("{FALLBACK}[serve.tenants.web]\nmodels = [\"fake/m\"]"),
        answer,
    );
    let job_id = daemon.submit("Say a word.");
    wait_for("a request after the retries", || {
        daemon.mock.calls().get(2).cloned()
    });
    is_back.store(true, Ordering::SeqCst);
    daemon.succeeded(&job_id);
    assert!(!models(&daemon.mock.calls()).contains(&"spare"));
}

#[test]
fn a_run_without_a_daemon_falls_back_with_a_warning() {
    let rig = Rig::new(Protocol::Openai, outage().0).with("anthill.toml", FALLBACK);
    assert_mentions(
        &rig.run().ok(),
        &["warning", "`fake/m` was unavailable", "`fake/spare`"],
    );
    assert_eq!(models(&rig.server.calls()), ["m", "m", "spare"]);
}

#[test]
fn critic_fallback_does_not_change_the_workers_model() {
    let has_rejected = AtomicBool::new(false);
    let rig = Rig::new(Protocol::Openai, move |call| match call.is_critic() {
        true if call.body()["model"] == "m" => error(503, "The server is down."),
        true if !has_rejected.swap(true, Ordering::SeqCst) => {
            call.says(json!({ "accept": false, "reasons": ["Too vague."] }).to_string())
        }
        _ => call.says(call.honest().to_string()),
    });
    let rig = rig.with("anthill.toml", FALLBACK);
    rig.place
        .write("job.toml", format!("{BRIEF}[review]\nopinion = true\n"));
    rig.run();
    let mut repairs = rig.server.calls();
    repairs.retain(|call| !call.is_critic() && call.body().to_string().contains("Too vague."));
    assert_eq!(models(&repairs), ["m"]);
}

#[test]
fn a_critic_that_lists_two_verdicts_is_asked_again() {
    let has_listed = AtomicBool::new(false);
    let rig = Rig::new(Protocol::Openai, move |call| {
        if call.is_critic() && !has_listed.swap(true, Ordering::SeqCst) {
            let verdicts = json!([{ "accept": false, "reasons": ["Too vague."] }, { "accept": true }]);
            return call.says(verdicts.to_string());
        }
        call.says(call.honest().to_string())
    });
    rig.place
        .write("job.toml", format!("{BRIEF}[review]\nopinion = true\n"));
    rig.run();
    let mut repairs = rig.server.calls();
    repairs.retain(|call| call.body().to_string().contains("give exactly one object"));
    assert_eq!(repairs.len(), 1);
    assert!(repairs[0].is_critic());
}

#[test]
fn unusable_fallback_is_reported() {
    let config = FALLBACK.replace("fake/spare", "other/spare")
        + "[models.providers.other]\nkind = \"openai\"\nbase_url = \"http://127.0.0.1:1\"";
    let rig = Rig::new(Protocol::Openai, outage().0).with("anthill.toml", &config);
    assert_mentions(
        &failed(&rig.run()),
        &["`other/spare` was not used: it has no price"],
    );
}
