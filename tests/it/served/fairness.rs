//! Tests of fair scheduling: when demand exceeds the daemon's concurrency limits, each tenant gets its share regardless
//! of the others' load.

use anthill_kit::wait::wait_for;
use serde_json::{Value, json};

use super::rig::Served;

/// Jobs of the tenant that wants most.
const LOUD_JOBS: u64 = 10;

/// Tasks of one of them, and those of the only job of the other tenant.
const TASKS: (u64, u64) = (400, 40);

/// The script of a model that takes as long for each task.
const EVEN: &str = "[[rules]]\nlatency = \"40ms\"\ntext = \"done\"\n";

/// A daemon with a bundle whose one role says an item.
pub(super) fn served(config: &str, script: &str) -> Served {
    let served = Served::start(&format!("{config}[serve.bundles]\nwork = \"work\"\n"));
    served.place.write("script.toml", script);
    served.place.write("work/bundle.toml", "name = \"work\"\n");
    let role = "---\nname: worker\nanthill:\n  input: item\n---\nSay it.\n";
    served.place.write("work/roles/worker.md", role);
    served
}

/// A job with a task for each item. No two items are the same, so that no work is taken over.
pub(super) fn job(name: &str, tasks: u64) -> Value {
    let items: Vec<String> = (0..tasks).map(|task| format!("{name} {task}")).collect();
    json!({
        "name": name, "goal": "Say each of them.", "bundle": "work", "model": "scripted/script.toml",
        "knowledge": { "use": false }, "shape": "plan",
        "plan": { "nodes": [
            { "id": "each", "kind": "map", "role": "worker", "items": items },
            { "id": "all", "kind": "reduce", "role": "join", "deps": ["each"] },
        ] },
    })
}

/// How many tasks of the tenants `loud` and `quiet` have ended well, both as of one moment.
#[track_caller]
fn done(served: &Served) -> [u64; 2] {
    let jobs = served.call(("GET", "/v1/jobs"), Some(&served.admin_key), None);
    let jobs = jobs.json();
    let rows = jobs["rows"].as_array().expect("a list");
    ["loud", "quiet"].map(|tenant| {
        let own = rows.iter().filter(|row| row["tenant"] == tenant);
        own.map(|row| row["tasks_succeeded"].as_u64().expect("a number"))
            .sum()
    })
}

/// How many agents of a tenant are at work, once it has this many together with those that wait for their turn.
#[track_caller]
fn agents_among(served: &Served, all: u64) -> u64 {
    wait_for("all agents", || {
        let tenants = served.place.run(["tenant", "list", "--json"]).json();
        let rows = tenants["tenants"].as_array().expect("a list").iter();
        let mut counts =
            rows.map(|row| ["agents", "waiting"].map(|key| row[key].as_u64().expect("a number")));
        counts.find_map(|[at_work, waiting]| (at_work + waiting == all).then_some(at_work))
    })
}

#[test]
fn light_tenant_does_not_wait_for_a_heavy_one() {
    let served = served("agents_max = 4\n", EVEN);
    let [loud, quiet] = ["loud", "quiet"].map(|tenant| served.key(tenant, "developer", tenant));
    let submit = |key: &str, job: &Value| {
        let reply = served.call(("POST", "/v1/jobs"), Some(key), Some(job));
        assert_eq!(reply.status, 200, "{}", reply.text());
    };
    for number in 0..LOUD_JOBS {
        submit(&loud, &job(&format!("loud-{number}"), TASKS.0));
    }
    wait_for("agents at work", || (done(&served)[0] > 0).then_some(()));
    submit(&quiet, &job("quiet", TASKS.1));
    // Both have more to do than they may from the first of these moments to the second one.
    let [before, after] = [1, TASKS.1 * 3 / 4].map(|tasks| {
        wait_for("the work of the quiet tenant", || {
            Some(done(&served)).filter(|done| done[1] >= tasks)
        })
    });
    let shares = [0, 1].map(|tenant| (after[tenant] - before[tenant]) as f64);
    let squares: f64 = shares.iter().map(|share| share * share).sum();
    let evenness = shares.iter().sum::<f64>().powi(2) / (2.0 * squares);
    assert!(evenness > 0.95, "loud and quiet did {shares:?}");
    let [done, _] = wait_for("the end of the quiet job", || {
        Some(done(&served)).filter(|done| done[1] > TASKS.1)
    });
    let all = LOUD_JOBS * TASKS.0;
    assert!(done < all / 4, "{done} of {all} were done before");
}

/// One tenant held every place for agents, and after a restart every place for jobs that go on by themselves.
#[test]
fn hung_tenant_does_not_block_others() {
    let script = "[[rules]]\nwhen = { prompt = \"loud\" }\nlatency = \"10m\"\n[[rules]]\ntext = \"done\"\n";
    let served = served("agents_max = 16\njobs_max = 8\ndrain = \"10ms\"\n", script);
    let [loud, quiet] = ["loud", "quiet"].map(|tenant| served.key(tenant, "developer", tenant));
    served.place.run(["pause", "tenant:quiet"]).ok();
    let jobs = (0..5).map(|number| (&loud, job(&format!("loud-{number}"), 16)));
    for (key, job) in jobs.chain([(&quiet, job("quiet", 3))]) {
        let reply = served.call(("POST", "/v1/jobs"), Some(key), Some(&job));
        assert_eq!(reply.status, 200, "{}", reply.text());
    }
    let served = served.again();
    assert_eq!(agents_among(&served, 32), 16);
    served.place.run(["resume", "tenant:quiet"]).ok();
    wait_for("the end of the quiet job", || {
        (done(&served) == [0, 4]).then_some(())
    });
}

#[test]
fn the_built_in_join_obeys_holds_but_needs_no_slot() {
    let script = "[[rules]]\nwhen = { prompt = \"hangs\" }\nlatency = \"10m\"\n[[rules]]\ntext = \"done\"\n";
    for (table, slot_holder) in [("", "loud"), ("[serve.tenants.quiet]\n", "quiet")] {
        let served = served(&format!("{table}agents_max = 1\n"), script);
        let submit = |name: &str, tenant: &str| {
            let key = served.key(name, "developer", tenant);
            let reply = served.call(("POST", "/v1/jobs"), Some(&key), Some(&job(name, 2)));
            assert_eq!(reply.status, 200, "{}", reply.text());
        };
        served.place.run(["pause", "role:join"]).ok();
        submit("ends", "quiet");
        wait_for("the tasks before the join", || {
            (done(&served) == [0, 2]).then_some(())
        });
        submit("hangs", slot_holder);
        assert_eq!(agents_among(&served, 2), 1);
        assert_eq!(done(&served), [0, 2]);
        served.place.run(["resume", "role:join"]).ok();
        wait_for("the join", || (done(&served) == [0, 3]).then_some(()));
    }
}

#[test]
fn job_limit_changes_without_a_restart() {
    let served = served("jobs_max = 2\n", "[[rules]]\nlatency = \"10m\"\n");
    let place = &served.place;
    let mut running = Vec::new();
    let mut jobs_max = 2;
    // Raised; lowered below what runs; raised again while places are still to go; lowered while there is room.
    for (next, cancelled, expected) in [(2, 0, 2), (5, 0, 5), (1, 2, 3), (4, 0, 4), (4, 4, 4), (2, 4, 2)] {
        let [old, new] = [jobs_max, next].map(|most| format!("jobs_max = {most}"));
        place.write("anthill.toml", place.read("anthill.toml").replace(&old, &new));
        assert_eq!(place.run(["reload", "--json"]).json()["needs_restart"], json!([]));
        jobs_max = next;
        for job_id in running.drain(..cancelled).collect::<Vec<String>>() {
            place.run(["job", "cancel", &job_id]).ok();
        }
        let submit = || {
            served.call(
                ("POST", "/v1/jobs"),
                Some(&served.admin_key),
                Some(&job("slow", 1)),
            )
        };
        // The place of a job is free a moment after its end was told.
        wait_for("the jobs that have room", || {
            if running.len() < expected {
                running.extend(submit().json()["job_id"].as_str().map(str::to_owned));
            }
            (running.len() == expected).then_some(())
        });
        assert_eq!(submit().status, 503, "{expected} jobs under a limit of {next}");
    }
}

/// After the restart the first agent has the only place, and the other three hold the budget that it needs.
#[test]
fn agents_holding_needed_budget_bypass_the_slot_limit() {
    let config = "agents_max = 4\n[serve.at_once]\n\"provider:scripted\" = 1\n";
    let served = served(config, "[[rules]]\nlatency = \"10m\"\n");
    let mut job = job("tight", 4);
    job["budget"] = json!({ "tokens_out": 9_000 });
    job["work"]["answer_tokens_max"] = 2_000.into();
    let key = served.key("loud", "developer", "loud");
    let reply = served.call(("POST", "/v1/jobs"), Some(&key), Some(&job));
    let job_id = reply.json()["job_id"].as_str().expect("an id").to_owned();
    let script = wait_for("one request and three that wait for the provider", || {
        let events = served.place.run(["job", "events", &job_id]).ok();
        let counts = ["budget_reserved", "step_asked"].map(|kind| events.matches(kind).count());
        (counts == [4, 1]).then(|| served.place.write("script.toml", EVEN))
    });
    let served = served.after_kill_and(|| {
        let file = script.with_file_name("anthill.toml");
        let config = std::fs::read_to_string(&file).expect("it is there");
        std::fs::write(file, config.replace("agents_max = 4", "agents_max = 1")).expect("it is written");
    });
    wait_for("the end of the job", || (done(&served)[0] == 5).then_some(()));
}

#[test]
fn crash_looping_tenant_does_not_affect_others() {
    let served = served("agents_max = 4\n", EVEN);
    let run = "{program: [sh, -c, 'grep -q loud && kill -9 $$; echo done'], speaks: text}";
    let role = format!("---\nname: worker\nanthill:\n  input: item\n  run: {run}\n---\n");
    served.place.write("work/roles/worker.md", role);
    let [loud, quiet] = ["loud", "quiet"].map(|tenant| served.key(tenant, "developer", tenant));
    let mut crashing = job("loud", TASKS.0);
    crashing["plan"]["nodes"][0]["optional"] = true.into();
    let [crashing, calm] = [(&loud, crashing), (&quiet, job("quiet", TASKS.1))].map(|(key, job)| {
        let reply = served.call(("POST", "/v1/jobs"), Some(key), Some(&job));
        assert_eq!(reply.status, 200, "{}", reply.text());
        reply.json()["job_id"].as_str().expect("an id").to_owned()
    });
    wait_for("the end of the quiet job", || {
        (done(&served)[1] > TASKS.1).then_some(())
    });
    let retries = |job_id: &str| {
        let events = served.place.run(["job", "events", job_id]).ok();
        events.matches("task_retried").count()
    };
    assert!(retries(&crashing) > 0, "its agents have crashed meanwhile");
    assert_eq!(retries(&calm), 0);
    assert_eq!(served.ask_after_health("/readyz").status, 200);
}
