//! Tests of alerts whose faults take minutes, or need a slow or failing disk, network link or thread.
//!
//! `strace` delays a thread's system calls, as a slow disk would, or makes them fail. These tests therefore need
//! `strace` and root, and run only in `.ci/long`.

use std::fs;
use std::process::Command;
use std::time::Duration;

use anthill_kit::model_server::{ModelServer, Protocol};
use anthill_kit::prometheus::{Prometheus, program};
use anthill_kit::running::Running;
use anthill_kit::stretched::{self, Episode};
use anthill_kit::wait::{wait_for, wait_up_to};

use super::Daemons;
use super::every::{Fired, MINUTES, begin_naps, daemon, hand_in};
use crate::cli::workplace;
use crate::served::fleet::{FLEET, join, plant, wait_for_same_knowledge};
use crate::served::rig::Served;

/// As in [`super::every`].
pub(super) const FIRED: [Fired; 7] = [
    [
        "AnthillCollectionsFailed",
        "slow",
        "a file blocks the directory of programs during garbage collection",
    ],
    [
        "AnthillNodeBehind",
        "behind",
        "a link is too slow for the other node's new facts",
    ],
    [
        "AnthillPanics",
        "barred",
        "the system refuses new threads while documents are read",
    ],
    [
        "AnthillPartsRestart",
        "barred",
        "the system refuses new threads, so leads keep crashing",
    ],
    [
        "AnthillLoopStalled",
        "hung",
        "all threads of the main loop are blocked",
    ],
    ["AnthillStoreSlow", "slow", "a sync of the journal takes 0.6 s"],
    [
        "AnthillKnowledgeRecallTimeouts",
        "mute",
        "a sync of `knowledge.db` takes minutes",
    ],
];

/// Longest wait for an alert: the first collection comes after ten minutes.
const PATIENCE: Duration = Duration::from_mins(12);

/// Signals that are more than a node may be behind.
const SIGNALS: usize = 1500;

/// Documents that a job reads at once.
const DOCUMENTS: usize = 20;

/// Has each of these calls of the system meet a fault, in threads of a daemon whose names begin so, until it is interrupted.
fn tamper(served: &Served, threads: &str, [calls, fault]: [&str; 2]) -> Running {
    let folder = format!("/proc/{}/task", served.process_id());
    let mut command = Command::new("strace");
    command
        .args(["-qq", "-o", "/dev/null"])
        .arg(format!("--trace={calls}"))
        .arg(format!("--inject={calls}:{fault}"));
    let mut statuses = Vec::new();
    for thread in fs::read_dir(folder).expect("it runs").flatten() {
        let name = fs::read_to_string(thread.path().join("comm")).unwrap_or_default();
        if name.starts_with(threads) {
            command.arg("-p").arg(thread.file_name());
            statuses.push(thread.path().join("status"));
        }
    }
    let strace = Running::start(&mut command);
    let is_untraced = |status| fs::read_to_string(status).is_ok_and(|text| text.contains("TracerPid:\t0\n"));
    wait_for("strace", || (!statuses.iter().any(is_untraced)).then_some(()));
    strace
}

/// Has a daemon read many documents while it may begin no thread. Where the system has no room for one, it goes on with those that it
/// has; that threads are forbidden is another error, at which the runtime panics.
fn read_without_threads(barred: &Served) {
    for number in 0..DOCUMENTS {
        let text = format!("# Foraging {number}\n\nA scout that finds food lays a trail.\n");
        barred.place.write(format!("docs/{number}.md"), text);
    }
    let strace = tamper(barred, "", ["clone3,clone", "error=EPERM"]);
    let mut year = 0;
    // A lead crashes only if it needs a thread while none is idle.
    wait_for("restarts of leads", || {
        year += 1;
        // What an equal job has done would be taken over.
        let job = format!(
            "name = \"read\"\ngoal = \"What did ants find in year {year}?\"\n[[inputs]]\npath = \"docs\"\n"
        );
        barred.place.write("read.toml", job);
        barred.place.run(["run", "read.toml", "--quiet"]);
        // The alert ignores restarts of agents.
        barred
            .metric("anthill_supervisors_restarts_total{strategy=\"one_for_one\",kind=\"worker\"}")
            .filter(|restarts| *restarts > 5.0)
    });
    strace.interrupt();
    strace.end();
}

/// Waits until Prometheus has seen what fires an alert, however long that takes.
#[track_caller]
fn wait_patiently(prometheus: &Prometheus, [alert, instance, _]: Fired) {
    let begun = wait_up_to(PATIENCE, || {
        stretched::has_begun(prometheus, [alert, instance]).then_some(())
    });
    assert!(begun.is_some(), "{alert} has not begun within {PATIENCE:?}");
}

#[test]
#[ignore = "run by .ci/long: takes minutes and needs root, strace and Prometheus"]
fn slow_system_fires_its_alerts() {
    let installed = Prometheus::place().zip(program("promtool"));
    let (place, promtool) = installed.expect("Prometheus is installed");
    let tried = Command::new("strace").args(["-o", "/dev/null", "true"]).output();
    assert!(
        tried.is_ok_and(|tried| tried.status.success()),
        "`strace` is missing or not permitted"
    );
    let model = ModelServer::honest();
    let provider = model.config(Protocol::Openai, "");
    let start = |more: &str| daemon(workplace(), &provider, more);
    let daemons = Daemons::from([
        ("slow", start(FLEET)),
        ("behind", start(FLEET)),
        ("hung", start("")),
        ("mute", start("")),
        ("barred", start("")),
    ]);
    let (slow, mute) = (&daemons["slow"], &daemons["mute"]);
    join(slow, &daemons["behind"]);
    let watched = daemons.iter();
    let watched = watched.map(|(name, served)| (*name, served.health.as_str()));
    let prometheus = Prometheus::watch(place, watched);
    let look = || stretched::look(&prometheus, prometheus.now(), 5);
    let well = look();

    let [collections, behind, others @ ..] = FIRED;
    let programs = slow.place.path(".anthill/programs");
    fs::write(&programs, "").expect("no program has run");
    wait_patiently(&prometheus, collections);
    fs::remove_file(programs).expect("it is there");
    // More agents than are at work at once: the others ask what was learned when it is held up.
    begin_naps(mute, 100);
    let held_up = [
        tamper(mute, "anthill-knowled", ["fsync,fdatasync", "delay_enter=600s"]),
        tamper(slow, "anthill-store-w", ["fsync,fdatasync", "delay_enter=600ms"]),
        tamper(
            &daemons["behind"],
            "anthill-worker",
            ["recvfrom", "delay_enter=400ms"],
        ),
        tamper(&daemons["hung"], "anthill-worker", ["all", "delay_enter=600s"]),
    ];
    begin_naps(slow, 4);
    read_without_threads(&daemons["barred"]);
    for fired in others {
        wait_patiently(&prometheus, fired);
    }
    // The node catches up within a minute.
    plant(slow, SIGNALS);
    wait_patiently(&prometheus, behind);
    let begun = look();
    // The disk stays slow.
    let job_id = hand_in(slow, &slow.admin_key, "second", "napper", 4);
    slow.place.run(["job", "watch", &job_id, "--quiet"]).ok();
    let lasting = look();

    for strace in held_up {
        strace.interrupt();
        strace.end();
    }
    // An alert is also absent after a missed scrape, so its end does not show that the node has caught up.
    let lagging = &daemons["behind"];
    wait_for_same_knowledge(slow, lagging);
    wait_for("no missing facts", || {
        let missing = lagging.metric("anthill_actors_knowledge_missing_facts");
        missing.filter(|missing| *missing < 1.0)
    });
    let alerts = FIRED.map(|[alert, instance, _]| [alert, instance]);
    stretched::wait_for_end(&prometheus, &alerts);
    let episode = Episode {
        well,
        faulty: vec![begun, lasting],
        minutes: MINUTES,
        alerts: alerts.to_vec(),
    };
    stretched::judge(promtool, &[episode], &look());
}
