//! Tests of running without restarts: configuration reloads, service manager notifications and recovery from a full
//! disk.

use std::fs;
use std::io::{BufRead as _, BufReader};
use std::os::unix::net::UnixDatagram;
use std::path::Path;

use anthill_kit::wait::{WAIT_MAX, wait_for};
use rustix::fs::{CWD, Mode, OFlags, mkfifoat, open};
use rustix::process::Signal;
use serde_json::{Value, json};

use super::commands::{documents, listed};
use super::rig::{Reply, Served};
use crate::cli::workplace;

/// The share of the one tenant that is configured.
#[track_caller]
fn weight(served: &Served) -> Value {
    let tenants = served.call(("GET", "/v1/tenants"), Some(&served.admin_key), None);
    assert_eq!(tenants.status, 200, "{}", tenants.text());
    let tenants = tenants.json();
    let mut rows = tenants["rows"].as_array().expect("a list").iter();
    let row = rows.find(|row| row["tenant"] == "acme");
    row.unwrap_or_else(|| panic!("{tenants}"))["weight"].clone()
}

#[test]
fn new_configuration_applies_without_a_restart() {
    let served = Served::start("[serve.tenants.acme]\nweight = 2\n");
    let first = served.place.read("anthill.toml");
    let configure = |weight: u32| {
        let text = first.replace("weight = 2", &format!("weight = {weight}"));
        served.place.write("anthill.toml", text);
    };
    assert_eq!(weight(&served), 2);
    configure(3);
    let told = served.place.run(["reload", "--json"]).json();
    assert_eq!(told, json!({ "changed": ["serve.tenants"], "needs_restart": [] }));
    assert_eq!(weight(&served), 3);

    configure(4);
    served.signal(Signal::HUP);
    wait_for("the new weight", || (weight(&served) == 4).then_some(()));

    configure(0);
    let refused = served.place.run(["reload"]).refused(2, "AH0104");
    assert!(refused.contains("serve.tenants.acme.weight"), "{refused}");
    assert_eq!(weight(&served), 4);

    let logged = first.replace("[telemetry]\n", "[telemetry]\nlog = \"info\"\n");
    served.place.write("anthill.toml", logged);
    served.place.run(["reload"]).ok();
    let log = served.stop().1.stderr();
    assert_eq!(log.matches("reloaded the configuration").count(), 1, "{log}");
    let warnings: Vec<&str> = log.lines().filter(|line| line.contains(" WARN ")).collect();
    let [refused] = warnings[..] else { panic!("{log}") };
    assert!(refused.contains("keeping the current one"), "{log}");
}

#[test]
fn reload_applies_a_new_rate_limit() {
    let served = Served::start("");
    let is_refused = || {
        let ask = |_| served.call(("GET", "/v1/jobs"), Some(&served.admin_key), None);
        (0..100).map(ask).any(|reply| reply.status == 429)
    };
    assert!(!is_refused());
    let first = served.place.read("anthill.toml");
    let slower = first.replace("[serve]\n", "[serve]\nrequests_per_second_max = 1\n");
    served.place.write("anthill.toml", slower);
    let told = served.place.run(["reload", "--json"]).json();
    assert_eq!(told["changed"], json!(["serve.requests_per_second_max"]));
    assert!(is_refused());
}

/// Its first warning aborted it where nothing read its error stream any more, as behind `anthill serve 2>&1 | head`.
#[test]
fn a_daemon_outlives_the_reader_of_its_log() {
    let place = workplace();
    let config = "[telemetry]\nmetrics_addr = \"127.0.0.1:0\"\n[serve]\nlisten = \"off\"\n";
    place.write("anthill.toml", config);
    let mut daemon = place.start(["serve", "--config", "anthill.toml"]);
    drop(daemon.stderr.take());
    let mut told = BufReader::new(daemon.stdout.take().expect("it is piped"));
    let read = told.read_line(&mut String::new());
    place.write("anthill.toml", format!("{config}[data]\njournal_bytes_max = 0\n"));
    let refused = [place.run(["reload"]), place.run(["reload"])];
    daemon.kill().expect("an own child can be killed");
    daemon.wait().expect("it can be waited for");
    assert!(read.is_ok_and(|bytes| bytes > 0), "it has not begun");
    for refused in refused {
        refused.refused(2, "AH0104");
    }
}

#[test]
fn service_manager_is_notified_of_state_changes() {
    let place = workplace();
    let path = place.path("notify");
    let socket = UnixDatagram::bind(&path).expect("a socket");
    let waiting = socket.set_read_timeout(Some(WAIT_MAX));
    waiting.expect("it is no time of zero");
    let hear = |state: &str| {
        let mut bytes = [0; 1000];
        loop {
            let length = socket.recv(&mut bytes);
            let length = length.unwrap_or_else(|error| panic!("{state}: {error}"));
            if String::from_utf8_lossy(&bytes[..length])
                .lines()
                .any(|line| line == state)
            {
                return;
            }
        }
    };
    let place = place
        .with_variable("NOTIFY_SOCKET", path.to_str().expect("it is UTF-8"))
        .with_variable("WATCHDOG_USEC", "1000000");
    let config = "[telemetry]\nmetrics_addr = \"127.0.0.1:0\"\n[serve]\nlisten = \"off\"\n";
    place.write("anthill.toml", config);
    let daemon = place.launch(["serve", "--config", "anthill.toml"]);
    hear("READY=1");
    hear("WATCHDOG=1");
    let reloading = place.launch(["reload"]);
    hear("RELOADING=1");
    hear("READY=1");
    reloading.end().ok();
    daemon.interrupt();
    hear("STOPPING=1");
    daemon.end().ok();
}

/// The thread that waited for a file was the one that listened for signals.
#[test]
fn hung_startup_exits_on_the_first_signal() {
    let place = workplace();
    let pipe = place.path("pipe.pem");
    mkfifoat(CWD, &pipe, Mode::RUSR | Mode::WUSR).expect("a pipe can be made");
    let config = "[telemetry]\nmetrics_addr = \"127.0.0.1:0\"\n[serve]\nlisten = \"off\"\n\
                  [serve.tls]\ncertificate = \"pipe.pem\"\nkey = \"pipe.pem\"\n";
    place.write("anthill.toml", config);
    let daemon = place.launch(["serve", "--config", "anthill.toml"]);
    // It can be opened as soon as the daemon reads it, and says nothing.
    let flags = OFlags::WRONLY | OFlags::NONBLOCK;
    let _silent = wait_for("the daemon to read its certificate", || {
        open(&pipe, flags, Mode::empty()).ok()
    });
    daemon.signal(Signal::TERM);
    assert_eq!(daemon.end().exit(), Some(130));
}

/// What the doctor says of a daemon, when it comes to this exit code.
fn examined(served: &Served, exit: i32) -> String {
    wait_for("the doctor's verdict", || {
        let examined = served.place.run(["doctor", "--server"]);
        (examined.exit() == Some(exit)).then(|| examined.stdout())
    })
}

/// Hands in a job that is like no other one, and long.
fn submitted(served: &Served, number: usize) -> Reply {
    let job = json!({
        "name": "sea",
        "goal": format!("What moves the sea in year {number}? {}", "Really? ".repeat(900)),
        "inputs": [{ "path": "docs" }],
    });
    served.call(("POST", "/v1/jobs"), Some(&served.admin_key), Some(&job))
}

/// A daemon went on taking jobs in, its doctor found nothing, and after the next start all jobs were gone. Later it ended with
/// the only copy of them without a word.
#[test]
fn jobs_are_rejected_while_the_journal_is_missing() {
    let served = Served::start(
        "[telemetry]\nlog_format = \"json\"\n[serve]\ndrain = \"100ms\"\n[serve.folders]\ndocs = \"docs\"\n",
    );
    documents(&served.place);
    assert_eq!(submitted(&served, 0).status, 200);
    let data = served.place.path(".anthill");
    let aside = served.place.path("aside");
    fs::create_dir(&aside).expect("a folder");
    let move_journal = |from: &Path, to: &Path| {
        // A daemon that waits for it opens it as soon as it is there.
        for file in ["journal.db-wal", "journal.db-shm", "journal.db"] {
            fs::rename(from.join(file), to.join(file)).expect("it is there");
        }
    };
    move_journal(&data, &aside);
    let refused = submitted(&served, 1);
    assert_eq!((refused.status, &refused.json()["code"]), (503, &json!("AH0211")));
    wait_for("the doctor's verdict", || {
        let told = served.place.run(["doctor", "--server"]).stdout();
        told.contains("cannot write: the journal").then_some(())
    });
    assert_eq!(served.ask_after_health("/readyz").status, 503);

    move_journal(&aside, &data);
    wait_for("a job that is taken in", || {
        (submitted(&served, 2).status == 200).then_some(())
    });
    assert_eq!(listed(&served.place).len(), 2);
    fs::remove_file(data.join("journal.db")).expect("it is there");
    let (place, stopped) = served.stop();
    let said = stopped.stderr();
    assert!(said.contains("the only copy will be lost"), "{said}");
    let is_json = |line: &str| serde_json::from_str::<Value>(line).is_ok();
    assert!(said.lines().all(is_json), "{said}");
    place
        .run(["serve", "--config", "anthill.toml"])
        .refused(4, "AH0211");
}

#[test]
fn daemon_recovers_when_the_journal_limit_is_raised() {
    let served = Served::start(
        "[data]\njournal_bytes_max = 600000\n[serve.folders]\ndocs = \"docs\"\n\
         [serve.tenants.default]\njobs_bytes_max = 1000000000\n",
    );
    documents(&served.place);
    let viewer = served.key("viewer", "viewer", "web");
    examined(&served, 0);
    let mut replies = (0..1000).map(|number| submitted(&served, number));
    let refused = replies.find(|reply| reply.status != 200);
    let refused = refused.expect("the journal is full by now");
    // Another job may have met it first, and the store has stopped then.
    let code = refused.json()["code"].clone();
    assert!(code == "AH0203" || code == "AH0205", "{}", refused.text());
    assert!(!listed(&served.place).is_empty(), "what is there can be read");
    let told = examined(&served, 7);
    assert!(told.contains("cannot write: "), "{told}");
    let health = served.call(("GET", "/v1/health"), Some(&viewer), None).text();
    for told in [refused.text(), health] {
        assert!(!told.contains(".anthill"), "tenants are told no path: {told}");
    }

    let config = served.place.read("anthill.toml");
    served
        .place
        .write("anthill.toml", config.replace("600000", "600000000"));
    let told = served.place.run(["reload", "--json"]).json();
    assert_eq!(told["changed"], json!(["data.journal_bytes_max"]));
    wait_for("a job that is taken in", || {
        (submitted(&served, 1000).status == 200).then_some(())
    });
    wait_for("the end of every job", || {
        let has_ended = |job: &Value| job["status"] == "succeeded";
        listed(&served.place).iter().all(has_ended).then_some(())
    });
    examined(&served, 0);
    // It is the process that was started first.
    served.stop().1.ok();
}
