//! Writes of every effect class against servers that inject faults, while the daemon is killed at random and at each
//! step of a write.
//!
//! The servers' records are the ground truth: nothing is applied twice, and the ledger agrees with them exactly.

mod receivers;
mod workload;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use anthill_contracts::job::call::CallState;
use anthill_contracts::ports::calls::CallView;
use anthill_contracts::ports::clock::{Clock as _, SystemClock};
use anthill_kit::counterparts::{installed, missing};
use anthill_kit::extent::endurance;
use anthill_kit::model_server::{ModelServer, Protocol};
use anthill_kit::wait::WAIT_MAX;
use serde_json::{Value, json};

use self::receivers::{Class, EffectId, Fault, Receivers};
use crate::cli::workplace;
use crate::served::rig::Served;

/// Tasks, each with three writes: by default, in full, and in a long run.
const TASKS: [u64; 3] = [50, 100, 167];

/// Each fault is planned once per class for this many tasks.
const TASKS_PER_FAULT: u64 = 40;

/// There is one kill at a random moment for this many tasks.
const TASKS_PER_RANDOM_KILL: u64 = 12;

const SEED: u64 = 0x00ef_fec7;

/// Time between two looks at the job.
const POLL: Duration = Duration::from_millis(40);

/// Plans each fault for each class: network faults in the calm stage, and kills in the other.
fn plan_faults(tasks: u64, random: &mut fastrand::Rng) -> BTreeMap<EffectId, Fault> {
    let mut planned = BTreeMap::new();
    let calm = workload::calm_tasks(tasks);
    for class in Class::ALL {
        let mut kills = vec![Fault::KillBefore, Fault::KillAfter, Fault::KillAnswered];
        if class == Class::Probeable {
            kills.extend([Fault::KillProbing, Fault::KillStarting, Fault::Late]);
        }
        for (stage, faults) in [(0..calm, &Fault::NETWORK[..]), (calm..tasks, &kills)] {
            let mut free: Vec<u64> = stage.collect();
            random.shuffle(&mut free);
            for &fault in (0..tasks / TASKS_PER_FAULT).flat_map(|_| faults) {
                // Only even tasks have a program tool.
                let fits = |task: &u64| fault != Fault::KillStarting || task.is_multiple_of(2);
                let task = free.remove(free.iter().position(fits).expect("a task without a fault"));
                planned.insert(EffectId { class, task }, fault);
            }
        }
    }
    planned
}

fn effect_of(call: &CallView) -> EffectId {
    EffectId {
        class: workload::class_of(&call.row.tool),
        task: call.arguments["task"].as_u64().expect("a task number"),
    }
}

/// The operator of one run, who kills the daemon, approves calls and resolves them truthfully.
struct Operator {
    receivers: Arc<Receivers>,
    job_id: String,
    kills: usize,
    kills_in_flight: usize,
    approved: BTreeSet<EffectId>,
    doubted: BTreeSet<EffectId>,
    /// The calls that the operator had sent again.
    retried: Vec<EffectId>,
}

impl Operator {
    /// Runs the job to its end. A random kill follows once each of these numbers of effects has reached a server.
    fn run(&mut self, mut served: Served, mut random_kills: Vec<usize>) -> Served {
        let clock = SystemClock::new();
        let mut seen = 0;
        let mut deadline = WAIT_MAX;
        loop {
            let is_wanted = self.receivers.awaits_kill(POLL);
            let arrived = self.receivers.state().records.len();
            if arrived > seen {
                seen = arrived;
                deadline = clock.mono() + WAIT_MAX;
            }
            if is_wanted || random_kills.pop_if(|after| *after <= arrived).is_some() || self.approve(&served)
            {
                served = self.kill(served);
                continue;
            }
            let job = get(&served, &format!("/v1/jobs/{}", self.job_id));
            match (job["status"].as_str(), job["reason"].as_str()) {
                (Some("succeeded"), _) => return served,
                (Some("paused"), Some("effect_in_doubt")) => self.resolve(&served),
                (Some("running"), _) | (Some("paused"), Some("awaiting_approval")) => {}
                _ => panic!("the job has stopped: {job}"),
            }
            assert!(clock.mono() < deadline, "the job makes no progress: {job}");
        }
    }

    /// Approves one waiting call, and returns whether there was one.
    fn approve(&mut self, served: &Served) -> bool {
        let waiting = get(served, "/v1/approvals");
        let Ok(call) = serde_json::from_value::<CallView>(waiting["rows"][0].clone()) else {
            return false;
        };
        let effect = effect_of(&call);
        assert_eq!(
            self.receivers.state().applied(effect),
            0,
            "sent without approval: {call:?}"
        );
        // Only a resolution with `retry` makes a call ask again.
        let is_first = self.approved.insert(effect);
        assert!(
            is_first || self.retried.contains(&effect),
            "an approval was lost: {call:?}"
        );
        let id = call.row.approval.expect("a request").approval_id;
        post(served, &format!("/v1/approvals/{id}/approve"), &json!({}));
        true
    }

    /// Kills the daemon, checks the ledger that it leaves, and starts the next one.
    fn kill(&mut self, served: Served) -> Served {
        let data = served.place.path(".anthill");
        served.after_kill_and(|| {
            self.receivers.note_kill();
            let list = [
                "effect",
                "list",
                "--json",
                "--data-dir",
                data.to_str().expect("a path"),
            ];
            let ledger = self.check(&workplace().run(list).json());
            self.kills += 1;
            self.kills_in_flight +=
                usize::from(ledger.iter().any(|call| call.row.state == CallState::Prepared));
        })
    }

    /// Compares the output of `effect list` with the servers' records. Nothing may be running.
    fn check(&self, list: &Value) -> Vec<CallView> {
        let ledger: Vec<CallView> = serde_json::from_value(list["effects"].clone()).expect("a list of calls");
        let calls: BTreeMap<_, _> = ledger.iter().map(|call| (effect_of(call), &call.row)).collect();
        assert_eq!(calls.len(), ledger.len(), "a write is listed twice");
        let state = self.receivers.state();
        for (id, record) in &state.records {
            let call = calls
                .get(id)
                .unwrap_or_else(|| panic!("{id:?} was sent before it was recorded"));
            assert!(record.applied <= 1, "applied twice: {record:?}, {call:?}");
            assert_eq!(record.keys, [call.call_id.to_string()].into(), "{call:?}");
            assert!(
                record.requests <= call.sends as usize || id.class != Class::Irreversible,
                "{record:?}, {call:?}"
            );
            let may_be_applied = matches!(
                call.state,
                CallState::Prepared | CallState::InDoubt | CallState::Done
            );
            assert!(record.applied == 0 || may_be_applied, "{record:?}, {call:?}");
        }
        for (id, call) in calls {
            assert!(
                call.state != CallState::Done || state.applied(id) == 1,
                "not applied: {call:?}"
            );
        }
        ledger
    }

    /// Resolves every call in doubt as the servers' records say.
    fn resolve(&mut self, served: &Served) {
        let list = served
            .place
            .run(["effect", "list", "--json", "--state", "in_doubt"])
            .json();
        let doubted: Vec<CallView> =
            serde_json::from_value(list["effects"].clone()).expect("a list of calls");
        for call in doubted {
            let id = effect_of(&call);
            assert_ne!(id.class, Class::Keyed, "a keyed write needs no person: {call:?}");
            self.doubted.insert(id);
            let resolution = if self.receivers.state().applied(id) == 0 {
                self.retried.push(id);
                json!({ "finding": "retry" })
            } else {
                json!({ "finding": "done", "result": "{}" })
            };
            post(
                served,
                &format!("/v1/effects/{}/resolve", call.row.call_id),
                &resolution,
            );
        }
    }

    /// Checks that an irreversible write was resent only on request, and was in doubt whenever its outcome was ambiguous.
    fn check_irreversible(&self) {
        let state = self.receivers.state();
        for (id, record) in state
            .records
            .iter()
            .filter(|(id, _)| id.class == Class::Irreversible)
        {
            let retries = self.retried.iter().filter(|retried| *retried == id).count();
            assert!(record.requests <= 1 + retries, "resent: {id:?}, {record:?}");
            assert!(
                !record.was_ambiguous || self.doubted.contains(id),
                "never in doubt: {id:?}, {record:?}"
            );
        }
    }
}

fn get(served: &Served, path: &str) -> Value {
    let reply = served.call(("GET", path), Some(&served.admin_key), None);
    assert_eq!(reply.status, 200, "{path}: {}", reply.text());
    reply.json()
}

fn post(served: &Served, path: &str, body: &Value) -> Value {
    let reply = served.call(("POST", path), Some(&served.admin_key), Some(body));
    assert_eq!(reply.status, 200, "{path}: {}", reply.text());
    reply.json()
}

fn daemon(model: &ModelServer, servers: &[ModelServer; 3], tasks: u64) -> Served {
    let path = anthill::config::environment().remove("PATH").unwrap_or_default();
    let place = workplace().with_variable("PATH", &path.to_string_lossy());
    workload::write(&place, servers, tasks);
    let config = format!(
        "[serve.bundles]\nwork = \"work\"\n[policy]\nfile = \"policy.toml\"\nself_approval = true\n{}",
        model.config(Protocol::Openai, "")
    );
    Served::start_in(place, &config)
}

#[test]
fn no_write_is_repeated_or_lost_under_faults_and_kills() {
    if installed("bash").is_none() {
        return missing("`bash`");
    }
    let tasks = endurance(TASKS);
    let effects = usize::try_from(tasks * 3).expect("a small number");
    let mut random = fastrand::Rng::with_seed(SEED);
    let receivers = Receivers::new(plan_faults(tasks, &mut random), random.fork());
    let servers = Class::ALL.map(|class| receivers.serve(class));
    let model = workload::model();
    let served = daemon(&model, &servers, tasks);
    let submitted = post(&served, "/v1/jobs", &workload::job(tasks));
    let mut operator = Operator {
        receivers: Arc::clone(&receivers),
        job_id: submitted["job_id"].as_str().expect("an id").to_owned(),
        kills: 0,
        kills_in_flight: 0,
        approved: BTreeSet::new(),
        doubted: BTreeSet::new(),
        retried: Vec::new(),
    };
    let kills = 0..tasks / TASKS_PER_RANDOM_KILL;
    let mut random_kills: Vec<usize> = kills
        .map(|_| random.usize(effects / 3..effects * 9 / 10))
        .collect();
    random_kills.sort_unstable_by(|a, b| b.cmp(a));
    let served = operator.run(served, random_kills);

    let ledger = operator.check(&served.place.run(["effect", "list", "--json"]).json());
    let done = ledger.iter().filter(|call| call.row.state == CallState::Done);
    assert_eq!(done.count(), effects, "{ledger:?}");
    operator.check_irreversible();
    assert_eq!(operator.approved.len(), workload::asking_tasks(tasks).count());

    let state = receivers.state();
    let unattended = effects - operator.doubted.union(&operator.approved).count();
    let summary = format!(
        "{effects} effects, none twice, {unattended} without a person, {} in doubt ({} probeable), {} approved; {} requests, {} faults, \
         {} of {} kills hit calls in flight (seed {SEED})",
        operator.doubted.len(),
        operator
            .doubted
            .iter()
            .filter(|id| id.class == Class::Probeable)
            .count(),
        operator.approved.len(),
        state
            .records
            .values()
            .map(|record| record.requests)
            .sum::<usize>(),
        state.injected,
        operator.kills_in_flight,
        operator.kills,
    );
    eprintln!("{summary}");
    assert!(state.planned.is_empty(), "never injected: {:?}", state.planned);
    assert!(
        unattended * 5 >= effects * 4,
        "too few calls succeeded: {summary}"
    );
    assert!(
        operator.kills_in_flight * 2 >= operator.kills,
        "too few kills hit: {summary}"
    );
}
