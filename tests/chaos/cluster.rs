//! Five daemons on a database with a synchronous replica, under a steady stream of jobs, while nodes, connections and
//! the database fail.
//!
//! The database is checked against the client's acknowledgements and the records of the servers that the jobs call.

mod client;
mod faults;
mod workload;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anthill_contracts::job::call::CallState;
use anthill_contracts::ports::calls::CallView;
use anthill_kit::extent::endurance;
use anthill_kit::model_server::USAGE_OUT;
use anthill_kit::postgres::PASSWORD;
use anthill_kit::served::Served;
use anthill_kit::wait::{WAIT_MAX, wait_for, wait_up_to};
use serde_json::{Value, json};

use self::client::Client;
use self::faults::{Fault, System};
use self::workload::{CAPPED, EFFECTS, MODEL_CALLS, Servers, TENANTS};
use crate::fixture::words;
use crate::history::History;
use crate::seed::dice;

/// Faults: by default, in full, and in a long run. Each round of eight has every kind once.
const FAULTS: [usize; 3] = [8, 8, 100];

/// The last fault of a long run.
const LONG_ABSENCE: [Option<Fault>; 3] = [None, None, Some(Fault::Absence(Duration::from_mins(1)))];

/// Stops the client when the faults are over, or when one of their checks fails.
struct StopOnDrop<'a>(&'a AtomicBool);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Returns the rows of all jobs, by id.
fn jobs(node: &Served) -> BTreeMap<String, Value> {
    let mut jobs = BTreeMap::new();
    let mut query = Some(String::new());
    while let Some(before) = query {
        // On a busy machine a node may be late with a renewal.
        let reply = wait_for("a node with a lease", || {
            let reply = node.admin(("GET", &format!("/v1/jobs?limit=60{before}")), None);
            (reply.status != 503).then_some(reply)
        });
        assert_eq!(reply.status, 200, "{}", reply.text());
        let page = reply.json();
        for row in page["rows"].as_array().expect("a list") {
            jobs.insert(row["job_id"].as_str().expect("an id").to_owned(), row.clone());
        }
        query = page["next"].as_str().map(|next| format!("&before={next}"));
    }
    jobs
}

/// Resolves each call in doubt as its server's records say, and returns their number.
fn resolve_doubts(node: &Served, servers: &Servers) -> usize {
    let list = node
        .place
        .run(words("effect list --json --state in_doubt"))
        .json();
    let calls: Vec<CallView> = serde_json::from_value(list["effects"].clone()).expect("a list of calls");
    for call in calls.iter().filter(|call| call.row.state == CallState::InDoubt) {
        assert_eq!(
            call.row.tool, "unkeyed",
            "a keyed write needs no person: {call:?}"
        );
        let task = call.arguments["task"].as_u64().expect("a task number");
        let finding = match servers.records().applied("unkeyed", task) {
            0 => json!({ "finding": "retry" }),
            _ => json!({ "finding": "done", "result": "{}" }),
        };
        let path = format!("/v1/effects/{}/resolve", call.row.call_id);
        let reply = node.admin(("POST", &path), Some(&finding));
        assert_eq!(reply.status, 200, "{call:?}: {}", reply.text());
    }
    calls.len()
}

/// Acts as the operator until every job has succeeded or is `excused`. Returns the number of calls that were in doubt.
fn finish(node: &Served, servers: &Servers, excused: impl Fn(&Value) -> bool) -> usize {
    let mut doubts = 0;
    let mut open = Vec::new();
    let finished = wait_up_to(WAIT_MAX, || {
        doubts += resolve_doubts(node, servers);
        let rows = jobs(node).into_values();
        open = rows
            .filter(|job| job["status"] != "succeeded" && !excused(job))
            .collect();
        let failed = open.iter().any(|job| job["status"] == "failed");
        (open.is_empty() || failed).then_some(())
    });
    if let Some(job) = open.iter().find(|job| job["status"] == "failed").or(open.first()) {
        let id = job["job_id"].as_str().expect("an id");
        let [why, events] = ["why", "events"].map(|command| node.place.run(["job", command, id]).stdout());
        panic!(
            "{} jobs did not succeed, such as {job}\n{why}\n{events}",
            open.len()
        );
    }
    assert!(finished.is_some());
    doubts
}

/// Checks that every node's accounts equal the sums of the jobs, and returns the output tokens of the capped tenant.
fn check_accounts(nodes: &[Served]) -> u64 {
    let jobs = jobs(&nodes[0]);
    let of_jobs = |tenant: &str, unit: &str| -> u64 {
        let own = jobs.values().filter(|job| job["tenant"] == tenant);
        own.map(|job| job["spent"][unit].as_u64().expect("a number"))
            .sum()
    };
    let units = ["usd_micro", "tokens_in", "tokens_out"];
    let expected = TENANTS.map(|tenant| units.map(|unit| Some(of_jobs(tenant, unit))));
    for node in nodes {
        let mut accounts = None;
        // Nodes report their spending to each other periodically.
        wait_up_to(WAIT_MAX, || {
            let listed = node.place.run(words("tenant list --json")).json();
            let rows = listed["tenants"].as_array().expect("a list");
            accounts = Some(TENANTS.map(|tenant| {
                let row = rows.iter().find(|row| row["tenant"] == tenant);
                units.map(|unit| row?["month"][unit].as_u64())
            }));
            accounts.filter(|accounts| *accounts == expected)
        });
        assert_eq!(accounts, Some(expected), "{units:?} of {TENANTS:?}");
    }
    of_jobs(CAPPED, "tokens_out")
}

/// Checks one job against the servers' records, and returns its history.
fn check_job(node: &Served, servers: &Servers, number: u64, row: &Value) -> History {
    let id = row["job_id"].as_str().expect("an id");
    let lines = node.place.run(["job", "events", id, "--json"]).json_lines();
    let history = History::new(lines);
    history.check_ended();
    assert_eq!(row["spent"]["usd_micro"], history.charged().usd_micro, "{row}");
    assert_eq!(
        history.settled().tokens_out,
        MODEL_CALLS * USAGE_OUT,
        "{id} paid for a step twice"
    );
    let records = servers.records();
    // A model call is repeated only if the journal has charged the first one as lost.
    let sent = records.model_calls(number);
    let lost = history.count("step_lost") as u64;
    assert!(
        (MODEL_CALLS..=MODEL_CALLS + lost).contains(&sent),
        "{id} sent {sent} model calls and lost {lost}: {history:?}"
    );
    for (tool, task) in workload::effects(number) {
        assert_eq!(
            records.applied(tool, task),
            1,
            "`{tool}` of task {task} of {id}: {history:?}"
        );
    }
    history
}

#[test]
fn five_daemons_lose_no_job_and_repeat_no_effect() {
    let _turn = crate::five_daemons_turn();
    let mut dice = dice("five_daemons_lose_no_job_and_repeat_no_effect");
    let faults = Fault::plan(endurance(FAULTS), &mut dice).chain(endurance(LONG_ABSENCE));
    let faults: Vec<Fault> = faults.collect();
    // The capped tenant can afford one job for every two faults.
    let cap = faults.len() as u64 / 2 * MODEL_CALLS * USAGE_OUT;
    let servers = Servers::start();
    let Some(mut system) = System::start(&servers, cap) else {
        return;
    };
    let (client, is_over) = (Client::new(&system.nodes), AtomicBool::new(false));
    let acknowledged = std::thread::scope(|scope| {
        let submitting = scope.spawn(|| client.submit_until(&is_over));
        let stop = StopOnDrop(&is_over);
        for fault in &faults {
            assert!(!submitting.is_finished(), "the client has failed");
            system.inject(*fault, &mut dice);
        }
        drop(stop);
        submitting.join().expect("every job is acknowledged")
    });

    let is_held = |job: &Value| job["tenant"] == CAPPED && job["reason"] == "held";
    let mut doubts = finish(&system.nodes[0], &servers, is_held);
    let spent = check_accounts(&system.nodes);
    assert!(
        (cap / 2..=cap).contains(&spent),
        "{spent} of {cap} tokens were spent"
    );
    assert!(
        jobs(&system.nodes[0]).values().any(is_held),
        "the budget was never reached"
    );
    system.lift_cap();
    doubts += finish(&system.nodes[1], &servers, |_| false);
    check_accounts(&system.nodes);

    let rows = jobs(&system.nodes[2]);
    let mut ids: Vec<&String> = acknowledged.iter().collect();
    ids.sort();
    assert_eq!(
        rows.keys().collect::<Vec<_>>(),
        ids,
        "each acknowledged job exists once"
    );
    let checked = (0..).zip(&acknowledged).zip(system.nodes.iter().cycle());
    let histories = checked.map(|((number, id), node)| check_job(node, &servers, number, &rows[id]));
    let lost: usize = histories.map(|history| history.count("step_lost")).sum();
    assert!(lost > 0, "no fault hit a call in flight");
    system.check_keys_and_audit();
    for node in system.nodes.iter() {
        let log = node.log();
        assert!(!log.contains(PASSWORD) && !log.contains("panicked"), "{log}");
    }
    eprintln!(
        "{} faults, {} jobs acknowledged, 0 lost; {} effects, none twice, {doubts} in doubt; {lost} calls lost in flight; \
         {spent} of {cap} capped tokens; the slowest failover took {:?}",
        faults.len(),
        acknowledged.len(),
        acknowledged.len() * EFFECTS,
        system.slowest_failover,
    );
}
