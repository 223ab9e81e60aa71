//! Tests of holds: no held work starts, even after a restart, until an operator releases it.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anthill_contracts::ports::clock::{Clock as _, SystemClock};
use anthill_kit::extent::check_speed;
use anthill_kit::model_server::{ModelServer, Protocol, Response};
use anthill_kit::wait::{WAIT_MAX, wait_for, wait_up_to};
use serde_json::{Value, json};

use super::commands::{STUCK, begun, documents};
use super::fairness;
use super::rig::{SCRIPT, Served};

/// How soon a program is gone that an operator cuts off.
const KILL_TIME: Duration = Duration::from_secs(5);

/// How soon a stop is acknowledged.
const STOP_TIME: Duration = Duration::from_secs(1);

/// Agents that are at work then, and those that wait for their turn.
const AGENTS: u64 = 200;
const WAITING: u64 = 20;

/// Asks for something, so that it is known to run, and then takes longer than any test waits.
const PROGRAM: &str =
    "read -r task\necho '{\"tool\":{\"name\":\"list_files\",\"args\":{}}}'\nread -r files\nsleep 600\n";

#[test]
fn held_tenant_stays_paused_until_resumed() {
    let may_answer = Arc::new(AtomicBool::new(false));
    let is_held = Arc::clone(&may_answer);
    let model = ModelServer::start(move |call| {
        wait_for("the hold", || is_held.load(Ordering::SeqCst).then_some(()));
        call.says(call.honest().to_string())
    });
    let served = Served::start(&model.config(Protocol::Openai, "[serve.folders]\ndocs = \"docs\"\n"));
    documents(&served.place);
    let key = served.key("ci", "developer", "web");
    let job = json!({
        "name": "sea", "goal": "What moves the sea?", "model": "fake/m", "inputs": [{ "path": "docs" }],
        "work": { "workers_max": 1 },
    });
    let job_id = served.submit(&key, &job);
    wait_for("a reader", || (model.calls().len() == 1).then_some(()));

    let pause = ["pause", "tenant:web", "--because", "too loud"];
    let told = served.place.run(pause).ok();
    assert!(told.contains("anthill resume tenant:web"), "{told}");
    may_answer.store(true, Ordering::SeqCst);
    let paused = served.wait_until(&job_id, "paused");
    assert_eq!(paused["reason"], "held", "{paused}");
    assert!(paused["detail"].to_string().contains("too loud"), "{paused}");
    assert_eq!(model.calls().len(), 1, "no reader began behind the answer");

    let served = served.after_kill();
    let place = &served.place;
    let holds = place.run(["pause", "--json"]).json();
    assert_eq!(holds["holds"][0]["scope"], "tenant:web", "{holds}");
    assert_eq!(served.ready["open_jobs"], 0);
    let standing = served.job(&job_id);
    assert_eq!(
        standing["seq"], paused["seq"],
        "it is not begun only to pause again"
    );

    place.run(["resume", "tenant:web"]).ok();
    served.wait_until(&job_id, "succeeded");
    place.run(["resume", "tenant:web"]).refused(6, "AH0710");
}

/// After an outage each of them needed a command of its own.
#[test]
fn resuming_a_provider_resumes_its_paused_jobs() {
    let is_mended = Arc::new(AtomicBool::new(false));
    let may_answer = Arc::clone(&is_mended);
    let model = ModelServer::start(move |call| {
        if may_answer.load(Ordering::SeqCst) {
            call.says(call.honest().to_string())
        } else {
            Response::json(401, &json!({ "error": { "message": "this key is revoked" } }))
        }
    });
    let served = Served::start(&model.config(Protocol::Openai, "[serve.folders]\ndocs = \"docs\"\n"));
    documents(&served.place);
    let key = served.key("ci", "developer", "web");
    let job = json!({
        "name": "sea", "goal": "What moves the sea?", "model": "fake/m", "inputs": [{ "path": "docs" }],
    });
    let job_ids = [(); 2].map(|()| served.submit(&key, &job));
    for job_id in &job_ids {
        assert_eq!(served.wait_until(job_id, "paused")["reason"], "model_error");
    }
    let place = &served.place;
    let why = place.run(["job", "why", &job_ids[0]]).ok();
    assert!(why.contains("anthill resume provider:fake"), "{why}");
    is_mended.store(true, Ordering::SeqCst);
    let stranger = served.key("ops", "operator", "shop");
    let resuming = ("DELETE", "/v1/holds?scope=provider:fake");
    let refused = served.call(resuming, Some(&stranger), None);
    assert_eq!(refused.json()["code"], "AH0710", "they are another tenant's");

    place.run(["resume", "provider:fake"]).ok();
    for job_id in &job_ids {
        served.wait_until(job_id, "succeeded");
    }
    place.run(["resume", "provider:fake"]).refused(6, "AH0710");
    let trail = place.run(["audit", "list", "--limit", "1", "--json"]).json();
    assert_eq!(trail["changes"][0]["object"], "provider:fake", "{trail}");
}

#[test]
fn kill_terminates_a_running_program() {
    let served = Served::start("[serve.bundles]\nslow = \"slow\"\n");
    let place = &served.place;
    place.write("slow/bundle.toml", "name = \"slow\"\n");
    place.write(
        "slow/roles/waiter.md",
        "---\ndescription: Waits.\ntools: [list_files]\nanthill:\n  input: none\n  \
         run: {program: [sh, programs/wait]}\n  output: text\n---\n",
    );
    place.write("slow/programs/wait", PROGRAM);
    let job = json!({ "name": "slow", "goal": "Wait.", "bundle": "slow" });
    let job_id = served.submit(&served.admin_key, &job);
    wait_for("a program that has asked", || {
        let events = place.run(["job", "events", &job_id]).ok();
        events.contains("step_recorded").then_some(())
    });
    place.run(["kill", "job:slow"]).ok();
    let clock = SystemClock::new();
    let ended = wait_up_to(WAIT_MAX, || {
        let is_over = served.job(&job_id)["reason"] == "held" && place.programs().is_empty();
        is_over.then_some(())
    });
    assert!(ended.is_some(), "{}: {:?}", served.job(&job_id), place.programs());
    check_speed("ending the program", clock.mono(), KILL_TIME);
    let shown = wait_for("the way on", || {
        let shown = place.run(["job", "show", "slow"]).ok();
        shown.contains("  next  ").then_some(shown)
    });
    let resume = format!("anthill resume job:{job_id}`");
    assert!(shown.contains(&resume) && !shown.contains("running"), "{shown}");
}

/// An operator who stops everything cannot wait, and must not see it go on.
#[test]
fn kill_is_acknowledged_immediately_and_blocks_new_calls() {
    anthill::open_files::raise_limit().expect("this process may open some files");
    let answers = Arc::new(Mutex::new(()));
    let of_server = Arc::clone(&answers);
    // But for the first call, behind which the others come, none is answered before the test is over.
    let _held = answers.lock().expect("it is new");
    let model = ModelServer::start(move |call| {
        if call.number() > 1 {
            drop(of_server.lock());
        }
        call.says("done")
    });
    let provider = model.config(Protocol::Openai, &format!("concurrency_max = {AGENTS}\n"));
    let served = fairness::served(&format!("agents_max = {AGENTS}\n{provider}"), SCRIPT);
    let mut job = fairness::job("many", AGENTS + WAITING);
    job["model"] = json!("fake/m");
    job["work"] = json!({ "workers_max": AGENTS + WAITING });
    let job_id = served.submit(&served.admin_key, &job);
    let calls = || model.calls().len() as u64;
    wait_for("all agents", || (calls() == 1 + AGENTS).then_some(()));

    let hold = json!({ "scope": "all", "cuts_off": true });
    let clock = SystemClock::new();
    let reply = served.call(("POST", "/v1/holds"), Some(&served.admin_key), Some(&hold));
    let taken = clock.mono();
    assert_eq!(reply.status, 200, "{}", reply.text());
    // No call in flight has been answered, so the acknowledgement waited for none of them.
    check_speed("the acknowledgement", taken, STOP_TIME);
    assert_eq!(served.wait_until(&job_id, "paused")["reason"], "held");
    assert_eq!(calls(), 1 + AGENTS, "some began behind the answer");
}

/// Agents of the default tenant that wait for their turn.
fn waiting(served: &Served) -> u64 {
    let tenants = served.call(("GET", "/v1/tenants"), Some(&served.admin_key), None);
    let rows = tenants.json()["rows"].clone();
    let waiting = rows.as_array().into_iter().flatten().map(|row| &row["waiting"]);
    waiting.filter_map(Value::as_u64).sum()
}

/// It counted as running until an agent of another job had ended.
#[test]
fn job_with_agents_waiting_for_slots_pauses_immediately() {
    let served = Served::start("agents_max = 1\n[serve.folders]\ndocs = \"docs\"\n");
    documents(&served.place);
    served.place.write("script.toml", STUCK);
    let running = begun(&served.place, &["--quiet"]);
    wait_for("an agent of the first job", || {
        (waiting(&served) > 0).then_some(())
    });
    let before = waiting(&served);
    let job = json!({
        "name": "air", "goal": "What moves the air?", "model": "scripted/script.toml", "inputs": [{ "path": "docs" }],
    });
    let job_id = served.submit(&served.admin_key, &job);
    wait_for("one of the second job", || {
        (waiting(&served) > before).then_some(())
    });
    served.place.run(["pause", &job_id]).ok();
    assert_eq!(served.wait_until(&job_id, "paused")["reason"], "held");
    drop(running);
}

#[test]
fn operators_can_hold_only_their_own_tenant() {
    let served = Served::start("");
    let hold = |key: &str, scope: &str| {
        let body = json!({ "scope": scope });
        served.call(("POST", "/v1/holds"), Some(key), Some(&body))
    };
    let developer = served.key("ci", "developer", "web");
    assert_eq!(hold(&developer, "all").status, 403);
    let operator = served.key("ops", "operator", "web");
    assert_eq!(hold(&operator, "all").json()["tenant"], "web");
    let [theirs, nowhere] = ["shop", "nowhere"].map(|tenant| {
        let reply = hold(&operator, &format!("tenant:{tenant}"));
        (reply.status, reply.text().replace(tenant, "TENANT"))
    });
    assert_eq!((theirs.0, &theirs), (400, &nowhere));
    let other = served.key("ops", "operator", "shop");
    let told = served.call(("GET", "/v1/holds"), Some(&other), None);
    assert_eq!(told.json()["rows"], json!([]));
    let place = &served.place;
    let told = place.run(["resume", "all"]).refused(6, "AH0710");
    assert!(told.contains("resume all --tenant web`"), "{told}");
    place.run(["resume", "all", "--tenant", "web"]).ok();
    place.run(["pause", "tenant:web"]).ok();
    let told = place.run(["doctor", "--server"]).stdout();
    assert!(told.contains("only an operator of all tenants may"), "{told}");
    let lifted = served.call(("DELETE", "/v1/holds?scope=tenant:web"), Some(&operator), None);
    let told = lifted.text();
    assert!(told.contains("only an operator of all tenants may"), "{told}");
}

/// Who may end a job may pause it as well; what an operator holds back stays so.
#[test]
fn developers_pause_single_jobs() {
    let served = Served::start("[serve.folders]\ndocs = \"docs\"\n");
    documents(&served.place);
    served.place.write("script.toml", STUCK);
    let [ci, ops] =
        [("ci", "developer"), ("ops", "operator")].map(|(name, role)| served.key(name, role, "web"));
    let job = json!({
        "name": "sea", "goal": "What moves the sea?", "model": "scripted/script.toml", "inputs": [{ "path": "docs" }],
    });
    let scope = format!("job:{}", served.submit(&ci, &job));
    let lifting = format!("/v1/holds?scope={scope}");
    for (holders, lifted) in [(&[&ci][..], 200), (&[&ci, &ops][..], 403)] {
        for holder in holders {
            let hold = json!({ "scope": scope });
            let reply = served.call(("POST", "/v1/holds"), Some(holder), Some(&hold));
            assert_eq!(reply.status, 200, "{}", reply.text());
        }
        let reply = served.call(("DELETE", &lifting), Some(&ci), None);
        assert_eq!(reply.status, lifted, "{}", reply.text());
    }
}

#[test]
fn pause_requires_a_daemon() {
    let place = crate::cli::workplace();
    let told = place.run(["pause", "all"]).refused(7, "AH0703");
    assert!(told.contains("no daemon is running on"), "{told}");
    place.run(["pause", "planet:earth"]).refused(2, "AH0114");
}

#[test]
fn pausing_an_unknown_name_suggests_the_nearest() {
    let served = Served::start("[serve.bundles]\nwords = \"words\"\n");
    served.place.write("words/bundle.toml", "name = \"words\"\n");
    let role = "---\nname: teller\nanthill:\n  input: none\n  output: text\n---\nSay a word.\n";
    served.place.write("words/roles/teller.md", role);
    let shop = served.key("shop", "operator", "shop");
    served.key("web", "viewer", "web");
    let warning = |command: &[&str]| {
        let finished = served.place.run(command);
        assert!(!finished.ok().is_empty());
        finished.stderr()
    };
    for (typed, meant) in [
        ("tenant:wbe", "tenant:web"),
        ("provider:antropic", "provider:anthropic"),
        ("bundle:wrods", "bundle:words"),
        ("role:teler", "role:teller"),
        ("tool:read_files", "tool:read_file"),
    ] {
        let warned = warning(&["pause", typed]);
        assert!(warned.contains(&format!("did you mean `{meant}`")), "{warned}");
        assert_eq!(warning(&["pause", meant]), "");
    }
    assert!(warning(&["degrade", "1", "tenant:wbe"]).contains("`tenant:web`"));
    assert!(warning(&["pause", "all", "--tenant", "wbe"]).contains("`tenant:web`"));
    assert_eq!(warning(&["pause", "all", "--tenant", "web"]), "");
    let listed = served.place.run(["pause", "--json"]).json();
    assert_eq!(listed["holds"].as_array().map(Vec::len), Some(12));
    assert!(!listed.to_string().contains("warning"), "{listed}");
    let guess = json!({ "scope": "tenant:wbe" });
    let refused = served.call(("POST", "/v1/holds"), Some(&shop), Some(&guess));
    assert!(
        refused.status == 400 && !refused.text().contains("web"),
        "{}",
        refused.text()
    );
}
