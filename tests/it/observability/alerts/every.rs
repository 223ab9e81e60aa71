//! Fires the alerts that the drill omits, so that every alert is tested with a real fault.
//!
//! The faults are injected into a few daemons all at once, because most of the time is spent waiting: a node evaluates
//! the benefit of its knowledge only every ten seconds. Faults that take minutes or need delayed system calls are in
//! [`super::slow`].

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anthill_contracts::alerts;
use anthill_contracts::ports::clock::{Clock, SystemClock, Timestamp};
use anthill_fleet::Credentials;
use anthill_kit::certificates::Authority;
use anthill_kit::cli::{Workplace, golden_table};
use anthill_kit::counterparts::missing;
use anthill_kit::model_server::{ModelServer, Protocol, Response, config_at};
use anthill_kit::prometheus::{Prometheus, program};
use anthill_kit::stretched::{self, Alert, Episode};
use anthill_kit::wait::wait_for;
use rusqlite::Connection;
use serde_json::{Value, json};

use super::{Daemons, FAULTS, cluster, configure, open_calls, slow};
use crate::cli::workplace;
use crate::served::rig::Served;
use crate::served::tls::{TLS, install, issue};

/// An alert, the daemon that has it here, and the fault that fires it.
pub(super) type Fired = [&'static str; 3];

/// The alerts that fire here.
const FIRED: [Fired; 18] = [
    ["AnthillKeepsStarting", "dying", "a daemon is killed six times"],
    [
        "AnthillDiskNearlyFull",
        "expiring",
        "the data directory is on a 1 GiB disk, if the test can mount one",
    ],
    [
        "AnthillCertificateEnds",
        "expiring",
        "the API certificate expires in ten days",
    ],
    ["AnthillJobStuck", "busy", "a program hangs"],
    [
        "AnthillJobsLeft",
        "dying",
        "a daemon is started without the provider that its open job needs",
    ],
    [
        "AnthillQueueOld",
        "busy",
        "a hanging program holds the only slot of a role",
    ],
    [
        "AnthillBudgetSpent",
        "busy",
        "the next call of a job could cost more than is left",
    ],
    [
        "AnthillEffectsInDoubt",
        "expiring",
        "a daemon is started on a journal with a write whose outcome is unknown",
    ],
    [
        "AnthillApprovalOld",
        "expiring",
        "a daemon is started on a journal with a request for approval from long ago",
    ],
    [
        "AnthillRolloutRolledBack",
        "misled",
        "a rollout's candidate fails every job",
    ],
    [
        "AnthillBreakerOpen",
        "busy",
        "a provider returns HTTP 500 to 16 agents",
    ],
    [
        "AnthillNodeCertificateEnds",
        "expiring",
        "a node's certificate is 25 days old, and the key of the fleet's authority is gone",
    ],
    [
        "AnthillKnowledgeNoveltyCollapsed",
        "misled",
        "a role has two strategies, and agents try nothing else",
    ],
    [
        "AnthillKnowledgeHarms",
        "misled",
        "a role's strategies are wrong, and the control group does well",
    ],
    [
        "AnthillKnowledgeSignalsQuarantined",
        "misled",
        "the signals of one source are revoked",
    ],
    [
        "AnthillKnowledgeConclusionsGivenUp",
        "locked",
        "another process locks `knowledge.db` while agents finish",
    ],
    [
        "AnthillKnowledgeNotKept",
        "locked",
        "another process locks `knowledge.db` for more than five seconds",
    ],
    [
        "AnthillKnowledgeDamaged",
        "dying",
        "rows of `knowledge.db` are corrupted on disk",
    ],
];

/// The beginning of the table in `tests/it/observability/README.md`.
const TABLE: &str = "| alert | what fires it |\n|---|---|\n";

/// For how many minutes the faults are to have lasted: some rules wait for an hour.
pub(super) const MINUTES: u32 = 75;

/// How often a daemon is killed. Four starts within an hour are too many.
const KILLS: usize = 6;

/// Where the key of a fleet's authority lies that its node does not find. It is on the same disk.
const HIDDEN: &str = ".anthill/hidden.key";

/// The bundle `work`: each role does one thing.
const WORK: [(&str, &str); 9] = [
    ("bundle.toml", "name = \"work\"\n"),
    ("contracts/way.json", "{\"enum\": [\"deep\", \"deeper\"]}\n"),
    (
        "roles/digger.md",
        "---\nanthill:\n  input: item\n  output: text\n  rounds: 1\n  strategies: [way]\n  \
         run: {program: [sh, programs/dig]}\n  checks: [{program: [sh, programs/check]}]\n---\n",
    ),
    // It does well as long as it is not told how.
    (
        "programs/dig",
        "read -r task\ncase $task in\n*deep*) echo '{\"finish\": \"water\"}' ;;\n*) echo '{\"finish\": \"ants\"}' ;;\nesac\n",
    ),
    ("programs/check", "grep -q ants\n"),
    (
        "roles/teller.md",
        "---\nanthill:\n  input: item\n  output: text\n---\nSay it.\n",
    ),
    (
        "roles/sleeper.md",
        "---\nanthill:\n  input: item\n  output: text\n  run: {program: [sleep, '600'], speaks: text}\n---\n",
    ),
    (
        "roles/napper.md",
        "---\nanthill:\n  input: item\n  output: text\n  run: {program: [sh, programs/nap]}\n---\n",
    ),
    (
        "programs/nap",
        "read -r task\nsleep 4\necho '{\"finish\": \"done\"}'\n",
    ),
];

/// Daemons, and what their faults need.
struct Scene {
    /// Taken out before the folder goes in which it lies. None where this machine does not allow it.
    disk: Option<Disk>,
    daemons: Daemons,
    _model: ModelServer,
}

/// A disk of its own for a data directory: a file system in memory.
struct Disk(PathBuf);

/// The clock of 25 days ago.
struct Earlier(SystemClock);

impl Disk {
    /// Puts in a large one.
    fn put_in(place: &Workplace) -> Option<Self> {
        let disk = Self(place.path(".anthill"));
        fs::create_dir(&disk.0).expect("a folder can be made");
        let is_in = disk.mount(&["-t", "tmpfs", "-o", "size=4g,mode=700", "tmpfs"]);
        if !is_in {
            missing("root, to mount a tmpfs");
            fs::remove_dir(&disk.0).expect("it is empty");
        }
        is_in.then_some(disk)
    }

    fn resize(&self, size: &str) {
        let is_changed = self.mount(&["-o", &format!("remount,size={size}")]);
        assert!(is_changed, "it can be mounted with another size");
    }

    fn mount(&self, arguments: &[&str]) -> bool {
        let mounted = Command::new("mount").args(arguments).arg(&self.0).output();
        mounted.is_ok_and(|mounted| mounted.status.success())
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        // A daemon may still work there. Where that fails, nothing was mounted.
        let _ = Command::new("umount").arg("--lazy").arg(&self.0).output();
    }
}

impl Clock for Earlier {
    fn now(&self) -> Timestamp {
        Timestamp(self.0.now().0 - 25 * 24 * 60 * 60 * 1000)
    }

    fn mono(&self) -> Duration {
        self.0.mono()
    }
}

/// A daemon with the bundle `work`, whose provider `fake` is configured like this.
pub(super) fn daemon(place: Workplace, provider: &str, more: &str) -> Served {
    for (file, text) in WORK {
        place.write(format!("work/{file}"), text);
    }
    Served::start_in(
        place,
        &format!("{provider}[serve.bundles]\nwork = \"work\"\n{more}"),
    )
}

/// Hands in a job whose agents have this role, one for each item. Answers with its id.
pub(super) fn hand_in(served: &Served, key: &str, name: &str, role: &str, agents: usize) -> String {
    let items: Vec<String> = (1..=agents).map(|item| format!("Dig hole {item}.")).collect();
    let is_checked = role == "digger";
    let each = json!({
        "id": "each", "kind": "map", "role": role, "items": items, "review": is_checked, "optional": true,
    });
    let job = json!({
        "name": name,
        "goal": format!("Do the work that is called {name}."),
        "bundle": "work",
        // An end user's objections teach no lesson, which would be a novelty.
        "user": is_checked.then_some("gardener"),
        "shape": "plan",
        "model": "fake/m",
        "work": { "workers_max": 64, "answer_tokens_max": 55 },
        "plan": { "nodes": [each, { "id": "all", "kind": "join", "deps": ["each"] }] },
    });
    let reply = served.call(("POST", "/v1/jobs"), Some(key), Some(&job));
    assert_eq!(reply.status, 200, "{name}: {}", reply.text());
    reply.json()["job_id"].as_str().expect("an id").to_owned()
}

/// The jobs of all tenants.
fn jobs(served: &Served) -> Vec<Value> {
    let mut listed = served
        .call(("GET", "/v1/jobs"), Some(&served.admin_key), None)
        .json();
    std::mem::take(listed["rows"].as_array_mut().expect("a list"))
}

/// Changes what a daemon has learned, as another program could.
fn knowledge(served: &Served) -> Connection {
    let file = served.place.path(".anthill/knowledge.db");
    Connection::open(file).expect("it is a database")
}

/// Kills a daemon and starts it anew.
fn kill(daemons: &mut Daemons, name: &'static str) {
    let served = daemons.remove(name).expect("it runs");
    daemons.insert(name, served.after_kill());
}

/// Has programs hang, a budget be spent, and a provider fail.
fn burden(busy: &Served) {
    hand_in(busy, &busy.admin_key, "hanging", "sleeper", 2);
    let poor = busy.key("poor", "developer", "poor");
    hand_in(busy, &poor, "dear", "teller", 2);
    wait_for("a job that is held back", || {
        let is_held = |job: &Value| job["reason"] == "held";
        jobs(busy).iter().any(is_held).then_some(())
    });
    hand_in(busy, &busy.admin_key, "failing", "teller", 16);
}

/// Rolls out a version that lacks the role of the jobs, until it is rolled back.
fn roll_out(served: &Served) {
    served
        .place
        .run(["bundle", "rollout", "start", "work", "next", "--steps", "50"])
        .ok();
    let nodes = json!([{ "id": "each", "kind": "map", "role": "digger", "items": ["Dig."] }, { "id": "all", "kind": "join", "deps": ["each"] }]);
    let job = json!({ "name": "canary", "goal": "Dig.", "bundle": "work", "shape": "plan", "plan": { "nodes": nodes }, "knowledge": { "use": false } });
    wait_for("the rollback", || {
        let job_id = served.submit(&served.admin_key, &job);
        wait_for("its end", || {
            (served.job(&job_id)["status"] != "running").then_some(())
        });
        served
            .admin(("GET", "/v1/rollouts"), None)
            .text()
            .contains("rolled_back")
            .then_some(())
    });
}

/// Gives a daemon certificates that end soon. That of its fleet nothing renews.
fn expire(place: &Workplace) {
    install(place, &issue(&Authority::generate(), 10));
    let begin = ["node", "ca", "init", "--name", "one", "--listen", "127.0.0.1:0"];
    place.run(begin).ok();
    let fleet = place.path(".anthill").join(anthill_fleet::FLEET_DIR);
    let clock: Arc<dyn Clock> = Arc::new(Earlier(SystemClock::new()));
    let known = Credentials::open(&fleet, Arc::clone(&clock)).expect("it can be read");
    let number = known.expect("it was made").node();
    fs::remove_file(fleet.join("node.pem")).expect("it is there");
    Credentials::create(&fleet, number, "one", clock).expect("its keys are still there");
    fs::rename(fleet.join("authority.key"), place.path(HIDDEN)).expect("it is there");
}

/// Takes its provider from a daemon with the next start, and damages what it has learned.
fn damage(dying: &Served) {
    let config = dying.place.read("anthill.toml");
    dying.place.write("anthill.toml", config.replace("fake", "other"));
    let changed = knowledge(dying).execute("UPDATE facts SET value = x'00' WHERE key < x'ff'", []);
    assert_ne!(changed, Ok(0), "something was learned");
}

/// Hands in a job whose agents do nothing for four seconds, and waits until the first of them does.
pub(super) fn begin_naps(served: &Served, agents: usize) {
    let job_id = hand_in(served, &served.admin_key, "naps", "napper", agents);
    let frames = format!("/v1/jobs/{job_id}/frames");
    wait_for("an agent at work", || {
        let told = served.call(("GET", &frames), Some(&served.admin_key), None);
        told.text().contains("task_started").then_some(())
    });
}

/// Holds what a daemon has learned, so that it cannot take in how its agents end.
fn lock(locked: &Served) -> Connection {
    begin_naps(locked, 4);
    let lock = knowledge(locked);
    lock.execute_batch("BEGIN IMMEDIATE").expect("it is free");
    lock
}

impl Scene {
    /// Daemons that are well. One has learned what is wrong, and does nothing more with it.
    fn start() -> Self {
        let has_answered = AtomicBool::new(false);
        let model = ModelServer::start(move |call| match call.target().split('/').nth(1) {
            Some("stuck") => Response::raw("").then_pause(Duration::from_hours(1)),
            _ if !has_answered.swap(true, Ordering::SeqCst) => call.says("ants"),
            _ => Response::status(500, "text/plain", "out of order"),
        });
        let provider = model.config(Protocol::Openai, "");
        let stuck = config_at("openai", &format!("{}/stuck/v1", model.url()), "");
        // Where metrics are told must stay the same over restarts, and be free then.
        let own = [fastrand::u8(1..), fastrand::u8(..)];
        let health = |number: u8| {
            let [first, second] = own;
            format!("[telemetry]\nmetrics_addr = \"127.{first}.{second}.{number}:7701\"\n")
        };

        let place = workplace();
        place.write("next/bundle.toml", WORK[0].1);
        place.write(
            "next/roles/other.md",
            "---\nanthill: {input: none}\n---\nSay it.\n",
        );
        let misled = daemon(
            place,
            &provider,
            "next = \"next\"\n[knowledge]\ncontrol_share = 0.3\n",
        );
        let contribute = ["knowledge", "contribute", "read", "--do", "Ask the mole."];
        misled
            .place
            .run(contribute.iter().chain(&["--source", "rumour"]))
            .ok();
        hand_in(&misled, &misled.admin_key, "first", "digger", 120);

        let limits =
            "[serve.at_once]\n\"role:sleeper\" = 1\n[serve.tenants.poor]\nbudget.day = { tokens_out = 55 }\n";
        let busy = daemon(workplace(), &provider, limits);
        let dying = daemon(workplace(), &stuck, &health(1));
        dying.place.run(contribute).ok();
        hand_in(&dying, &dying.admin_key, "waiting", "teller", 1);
        let place = workplace();
        install(&place, &issue(&Authority::generate(), 100));
        let disk = Disk::put_in(&place);
        let expiring = daemon(place, &provider, &format!("{TLS}{}", health(2)));
        let locked = daemon(workplace(), &provider, "");
        Self {
            disk,
            daemons: Daemons::from([
                ("misled", misled),
                ("busy", busy),
                ("dying", dying),
                ("expiring", expiring),
                ("locked", locked),
            ]),
            _model: model,
        }
    }

    /// Begins all faults but for the kills. What is answered holds one of them.
    fn begin(&mut self) -> Connection {
        burden(&self.daemons["busy"]);
        damage(&self.daemons["dying"]);
        let revoke = ["knowledge", "revoke", "--source", "rumour"];
        self.daemons["misled"].place.run(revoke).ok();
        roll_out(&self.daemons["misled"]);
        if let Some(disk) = &self.disk {
            disk.resize("1g");
        }
        let expiring = self.daemons.remove("expiring").expect("it runs");
        let neglected = expiring.again_after(|place| {
            expire(place);
            open_calls::add(place);
        });
        self.daemons.insert("expiring", neglected);
        lock(&self.daemons["locked"])
    }

    /// Mends what does not pass by itself.
    fn mend(&mut self) {
        let busy = &self.daemons["busy"];
        configure(busy, ["tokens_out = 55", "tokens_out = 5500"]);
        for job in jobs(busy) {
            let path = format!("/v1/jobs/{}/cancel", job["job_id"].as_str().expect("an id"));
            busy.call(("POST", &path), Some(&busy.admin_key), None);
        }

        let dying = &self.daemons["dying"];
        let config = dying.place.read("anthill.toml");
        dying.place.write("anthill.toml", config.replace("other", "fake"));
        let removed = knowledge(dying).execute("DELETE FROM facts WHERE value = x'00'", []);
        removed.expect("it can be changed");
        kill(&mut self.daemons, "dying");

        if let Some(disk) = &self.disk {
            disk.resize("4g");
        }
        let expiring = self.daemons.remove("expiring").expect("it runs");
        let renewed = expiring.again_after(|place| {
            install(place, &issue(&Authority::generate(), 100));
            let key = place.path(".anthill/fleet/authority.key");
            fs::rename(place.path(HIDDEN), key).expect("it is there");
        });
        open_calls::settle(&renewed);
        self.daemons.insert("expiring", renewed);
    }

    /// The alerts that can fire on this machine.
    fn alerts(&self) -> Vec<Alert> {
        let fired = FIRED.into_iter().map(|[alert, instance, _]| [alert, instance]);
        let can_fire = |[alert, _]: &Alert| self.disk.is_some() || *alert != "AnthillDiskNearlyFull";
        fired.filter(can_fire).collect()
    }
}

#[test]
#[ignore = "slow: run by .ci/long"]
fn each_injected_fault_fires_its_alert() {
    let Some((place, promtool)) = Prometheus::place().zip(program("promtool")) else {
        return;
    };
    if !cfg!(target_os = "linux") {
        missing("Linux, which has a loopback address for each daemon");
        return;
    }
    let mut scene = Scene::start();
    let watched = scene.daemons.iter();
    let watched = watched.map(|(name, served)| (*name, served.health.as_str()));
    let prometheus = Prometheus::watch(place, watched);
    let look = || stretched::look(&prometheus, prometheus.now(), 5);
    wait_for("what the knowledge is worth", || {
        let known = prometheus.query("anthill_actors_knowledge_gain_ratio");
        (!known.is_empty()).then_some(())
    });
    let well = look();

    let begun = scene.begin();
    let mut faulty = Vec::new();
    for number in 1..=KILLS {
        let misled = &scene.daemons["misled"];
        let name = format!("further-{number}");
        hand_in(misled, &misled.admin_key, &name, "digger", 30);
        kill(&mut scene.daemons, "dying");
        faulty.push(look());
    }
    let alerts = scene.alerts();
    stretched::wait_for_begin(&prometheus, &alerts);
    drop(begun);
    faulty.push(look());

    scene.mend();
    // A restart ends a daemon's alerts until the next scrape, even if their causes are still reported.
    look();
    wait_for("no open calls", || {
        let open = "anthill_supervisors_in_doubt_effects > 0 or anthill_supervisors_approval_age_seconds > 0";
        prometheus.query(open).is_empty().then_some(())
    });
    stretched::wait_for_end(&prometheus, &alerts);
    wait_for("daemons that are at work", || {
        let ready = prometheus.query("sum(anthill_daemon_ready) == 5");
        (!ready.is_empty()).then_some(())
    });
    let episode = Episode {
        well,
        faulty,
        minutes: MINUTES,
        alerts,
    };
    stretched::judge(promtool, &[episode], &look());
}

#[test]
fn the_manual_lists_what_fires_each_alert() {
    let drilled = FAULTS.iter();
    let drilled = drilled.map(|fault| (fault.alert, "see the drill".to_owned()));
    let fired = FIRED
        .iter()
        .chain(&cluster::FIRED)
        .map(|[alert, _, fault]| (*alert, (*fault).to_owned()));
    let slow = slow::FIRED.iter();
    let slow = slow.map(|[alert, _, fault]| (*alert, format!("{fault}; with `ANTHILL_TESTS=long`")));
    let causes: BTreeMap<&str, String> = drilled.chain(fired).chain(slow).collect();
    let rows = alerts::ALL.iter().map(|alert| {
        let cause = causes.get(alert.name);
        let cause = cause.unwrap_or_else(|| panic!("list `{}` with what fires it", alert.name));
        format!("| `{}` | {cause} |\n", alert.name)
    });
    let page = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/it/observability/README.md");
    golden_table(&page, TABLE, &rows.collect::<String>());
}
