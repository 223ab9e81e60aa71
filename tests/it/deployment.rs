//! A daemon as it is deployed: behind a proxy, in a container, and with nodes that join and leave.

use std::process::Command;
use std::sync::{Arc, OnceLock};

use anthill_kit::cli::Workplace;
use anthill_kit::cluster::Cluster;
use anthill_kit::counterparts::missing;
use anthill_kit::finished::Finished;
use anthill_kit::http::Reply;
use anthill_kit::loopback::{PROVIDERS, free_address};
use anthill_kit::model_server::{ModelServer, Protocol, ToolAsk};
use anthill_kit::postgres::Postgres;
use anthill_kit::served::Served;
use anthill_kit::wait::wait_for;
use rustix::process::Signal;
use serde_json::{Value, json};

use crate::manual::read;
use crate::served::commands::shell;

const BUNDLES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/config/container/bundles");

/// Shows the process a cgroup of version 1 or 2 in which 1000 of 1024 MiB are used.
const FULL_CONTAINER: &str = "mount -t tmpfs none /sys/fs/cgroup
(cd /sys/fs/cgroup && mkdir memory && echo 1073741824 | tee memory.max > memory/memory.limit_in_bytes
echo anon 1048576000 > memory.stat && echo total_rss 1048576000 > memory/memory.stat)";

/// Starts a daemon with the configuration for an Ingress, the image's bundles and this model.
fn behind_ingress(model: &ModelServer) -> Served {
    let shipped = read("config/kubernetes/ingress/anthill.toml")
        .replace(":7700", ":0")
        .replace(":7701", ":0")
        .replace("/srv/bundles", BUNDLES);
    let place = Workplace::default();
    let key_file = place.write("anthropic", "sk-from-a-secret\n");
    let place = place.with_variable("PROVIDER_KEY_FILE", &key_file.to_string_lossy());
    let provider = model.config(Protocol::Anthropic, "key_env = \"PROVIDER_KEY\"\n");
    let mut served = Served::start_in(place, &format!("{shipped}{provider}"));
    served.http = served.http.replace("0.0.0.0", "127.0.0.1");
    served
}

fn question() -> Value {
    json!({ "name": "days", "bundle": "assistant", "model": "fake/m", "goal": "How many days had the year 2024?" })
}

fn readiness(address: &str) -> Reply {
    Reply::of(address, ("GET", "/readyz"), ("", ""))
}

#[test]
fn image_agent_runs_its_tool_behind_an_ingress() {
    let model = ModelServer::start(|call| match call.tool_outcomes().first() {
        Some((_, days)) => call.says(days),
        None => call.asks(&[ToolAsk {
            id: "one",
            name: "days_between",
            args: r#"{"start": "2024-01-01", "end": "2025-01-01"}"#,
        }]),
    });
    let served = behind_ingress(&model);
    assert_eq!(served.ready["console"], "https://anthill.example.com/console/");
    let job_id = served.submit(&served.key("ci", "developer", "web"), &question());
    served.wait_until(&job_id, "succeeded");
    let last = &model.calls()[1];
    assert_eq!(last.header("x-api-key"), Some("sk-from-a-secret"));
    assert!(
        last.tool_outcomes()[0].1.contains("366"),
        "{:?}",
        last.tool_outcomes()
    );
}

#[test]
fn readiness_has_no_body_and_fails_while_draining() {
    let api = Arc::new(OnceLock::<String>::new());
    let known = Arc::clone(&api);
    let model = ModelServer::start(move |call| {
        wait_for("the drain", || {
            let reply = readiness(known.get()?);
            (reply.status == 503 && reply.body.is_empty()).then_some(())
        });
        call.says("366")
    });
    let served = behind_ingress(&model);
    let ready = wait_for("readiness", || {
        Some(readiness(&served.http)).filter(|reply| reply.status == 200)
    });
    assert_eq!(ready.text(), "");
    assert_eq!(served.call(("GET", "/metrics"), None, None).status, 401);
    served.submit(&served.admin_key, &question());
    wait_for("the call", || (model.calls().len() == 1).then_some(()));
    api.set(served.http.clone()).expect("it is set once");
    let (_, finished) = served.stop();
    finished.ok();
    assert_eq!(model.calls().len(), 1);
}

/// Runs a job whose only role is this executable script, and then `doctor`, in a mount namespace that `mounts` prepares.
fn run_with_mounts(mounts: &str, script: &str) -> Option<Finished> {
    let unshared = Command::new("unshare").args(["-Urm", "true"]).output();
    if !unshared.is_ok_and(|run| run.status.success()) {
        missing("`unshare` and user namespaces");
        return None;
    }
    let place = Workplace::default();
    let role = "---\nanthill:\n  input: none\n  output: text\n  run: {program: [programs/work], speaks: text}\n---\n";
    let job = "name = \"job\"\ngoal = \"Work.\"\nshape = \"plan\"\nbundle = \"work\"\n\
               [[plan.nodes]]\nid = \"work\"\nkind = \"agent\"\nrole = \"worker\"\n";
    place.write("work/bundle.toml", "name = \"work\"\n");
    place.write("work/roles/worker.md", role);
    place.write("work/programs/work", script);
    place.write("job.toml", job);
    place.write(
        "inside",
        format!("{mounts}\nanthill doctor\nanthill run job.toml 2>&1 && echo the job passed\ntrue"),
    );
    Some(shell(&place, "chmod +x work/programs/work; unshare -Urm sh -e inside").end())
}

#[test]
fn full_container_kills_only_large_programs() {
    let large = "#!/usr/bin/python3\nimport time\nheld = b'x' * 100_000_000\ntime.sleep(30)\nprint('done')\n";
    let Some(finished) = run_with_mounts(FULL_CONTAINER, large) else {
        return;
    };
    let output = finished.ok();
    for expected in [
        "limit is 1024 MiB",
        "the container's 1024 MiB ran out",
        "give the container or service more memory",
    ] {
        assert!(output.contains(expected), "{output}");
    }
    let small = run_with_mounts(FULL_CONTAINER, "#!/bin/sh\nsleep 0.3\necho done\n");
    let output = small.expect("namespaces work").ok();
    assert!(output.contains("the job passed"), "{output}");
}

#[test]
fn noexec_data_directory_is_diagnosed() {
    let mounts = "mkdir .anthill; mount -t tmpfs -o noexec,mode=700 none .anthill
anthill serve --config daemon.toml > served 2>&1 &
until grep -q ^ready served; do kill -0 $!; sleep 0.05; done
anthill doctor --server | sed 's/^/daemon: /'
kill $!; wait";
    let config = format!("{PROVIDERS}[serve]\nlisten = \"off\"\n[telemetry]\nmetrics_addr = \":0\"\n");
    let mounts = format!("cat > daemon.toml <<'END'\n{config}END\n{mounts}");
    let Some(finished) = run_with_mounts(&mounts, "#!/bin/sh\necho done\n") else {
        return;
    };
    let output = finished.ok();
    let warnings = output
        .lines()
        .filter(|line| line.contains("the data directory is mounted `noexec`"));
    let of_daemon: Vec<bool> = warnings.map(|line| line.starts_with("daemon: ")).collect();
    assert_eq!(of_daemon, [true, false], "{output}");
    assert!(output.contains("so no file there can run"), "{output}");
    assert!(!output.contains("may.read"), "{output}");
}

#[test]
fn stopped_node_exits_cleanly_and_its_metrics_disappear() {
    let Some(postgres) = Postgres::start() else { return };
    let mut nodes = Cluster::start(&postgres.url(), 2, "");
    let has_series = |node: &Served| node.ask_after_health("/metrics").text().contains("peer=\"two\"");
    wait_for("the series", || has_series(&nodes[0]).then_some(()));
    nodes[1].ask_to_stop();
    wait_for("the node to exit", || nodes[1].has_ended().then_some(()));
    wait_for("the series to end", || (!has_series(&nodes[0])).then_some(()));

    let health = free_address().to_string();
    let place = Workplace::default().with_variable("ANTHILL_STORE", &postgres.url());
    // Opening bundles widens the time between the first 200 and the printed `ready`.
    let bundles = (0..100).map(|number| format!("b{number} = \"{BUNDLES}/assistant\"\n"));
    let config = format!(
        "{PROVIDERS}[telemetry]\nmetrics_addr = \"{health}\"\n[serve]\nlisten = \"off\"\n[serve.bundles]\n{}",
        bundles.collect::<Vec<_>>().concat()
    );
    place.write("anthill.toml", config);
    let links = free_address().to_string();
    let node = place.launch(["serve", "--config", "anthill.toml", "--node-address", &links]);
    wait_for("the first 200", || {
        Reply::try_of(&health, ("GET", "/readyz"), ("", "")).filter(|reply| reply.status == 200)
    });
    node.signal(Signal::TERM);
    node.end().ok();
}

#[test]
fn server_variable_selects_the_daemon_and_its_bundles() {
    let model = ModelServer::start(|call| call.says("366"));
    let served = behind_ingress(&model);
    let job_id = served.submit(&served.admin_key, &question());
    served.wait_until(&job_id, "succeeded");
    wait_for("readiness", || {
        (readiness(&served.http).status == 200).then_some(())
    });
    let client = Workplace::default()
        .with_variable("ANTHILL_KEY", &served.admin_key)
        .with_variable("ANTHILL_SERVER", &served.http);
    let checked = client.run(["doctor", "--server"]).ok();
    assert!(checked.contains("all components are healthy"), "{checked}");
    client.write("assistant/notes.md", "A folder with the name of the bundle.");
    client.run(["job", "fork", &job_id, "--bundle", "assistant"]).ok();
}
