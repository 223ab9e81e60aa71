//! Checks that the deployment files in `config` are accepted by their tools, and that the systemd service stays
//! hardened.
//!
//! No daemon is started from them here, because the service needs systemd and the image needs a container engine.

use std::fs;
use std::process::{Command, Output};

use anthill::config::{Config, Overrides};
use anthill_kit::cli::Workplace;
use anthill_kit::counterparts::{installed, missing};
use serde_json::Value;

use super::workspace::root;
use super::{Flaw, demand_none};
use crate::cli::workplace;

/// What `systemd-analyze security` may find open in the service, in tenths of its points.
const EXPOSURE: &str = "--threshold=13";

fn path(name: &str) -> String {
    root().join("config").join(name).display().to_string()
}

fn read(name: &str) -> String {
    fs::read_to_string(path(name)).unwrap_or_else(|error| panic!("{name}: {error}"))
}

fn load(name: &str) -> Config {
    let config = Config::load(Some(path(name).as_ref()), Overrides::default());
    config.unwrap_or_else(|problem| panic!("{name}: {problem}"))
}

/// What a tool answers; nothing where it is not installed.
fn ask(tool: &str, arguments: &[&str]) -> Option<Output> {
    let answer = Command::new(tool).args(arguments).output().ok();
    if answer.is_none() {
        missing(&format!("`{tool}`"));
    }
    answer
}

/// systemd passes over what it does not know, and once did so with the system calls that the sandbox of programs is made with.
#[test]
fn systemd_accepts_the_service_file() {
    let service = read("anthill.service").replace("/usr/local/bin/anthill", env!("CARGO_BIN_EXE_anthill"));
    let place = workplace();
    let copy = place.write("anthill.service", service).display().to_string();
    let Some(answer) = ask("systemd-analyze", &["verify", &copy]) else {
        return;
    };
    // It looks at what the service depends on as well.
    let complaints = String::from_utf8_lossy(&answer.stderr);
    let own = complaints.lines().filter(|line| line.contains("anthill.service"));
    assert_eq!(own.collect::<Vec<_>>(), [""; 0]);
}

#[test]
fn service_exposure_is_low_and_documented() {
    let name = path("anthill.service");
    let arguments = [
        "security",
        "--offline=true",
        "--json=short",
        "--no-pager",
        EXPOSURE,
        &name,
    ];
    let Some(answer) = ask("systemd-analyze", &arguments) else {
        return;
    };
    let Ok(parts) = serde_json::from_slice::<Vec<Value>>(&answer.stdout) else {
        missing("`systemd-analyze` of version 250 or newer");
        return;
    };
    let open = parts.iter().filter(|part| !part["exposure"].is_null());
    let names: Vec<&str> = open.filter_map(|part| part["name"].as_str()).collect();
    assert!(answer.status.success(), "more is open than before: {names:?}");
    let service = read("anthill.service");
    let settings = names.iter().filter_map(|name| name.split_inclusive('=').next());
    let unexplained = settings.filter(|setting| !service.contains(setting));
    demand_none(
        unexplained
            .map(|setting| Flaw::in_file("config/anthill.service", format!("leaves `{setting}` open"))),
        "close it, or say there why it has to be open",
    );
}

#[test]
fn compose_needs_a_password_and_gives_every_daemon_its_database() {
    let place = workplace();
    let name = path("container/compose.yml");
    let compose = |variables: &str| {
        let file = place.write("variables", variables).display().to_string();
        ask(
            "docker-compose",
            &["--env-file", &file, "--file", &name, "config", "--format=json"],
        )
    };
    let Some(refused) = compose("") else { return };
    assert!(String::from_utf8_lossy(&refused.stderr).contains("ANTHILL_DATABASE_PASSWORD is missing"));
    let answer = compose("ANTHILL_DATABASE_PASSWORD=chosen").expect("it is installed");
    assert!(
        answer.status.success(),
        "{}",
        String::from_utf8_lossy(&answer.stderr)
    );
    let project: Value = serde_json::from_slice(&answer.stdout).expect("it is JSON");
    let database = &project["services"]["postgres"]["environment"];
    assert_eq!(database["POSTGRES_PASSWORD"], "chosen");
    let port = database["PGPORT"].as_str().expect("a port");
    for daemon in ["one", "two", "three"] {
        let url = &project["services"][daemon]["environment"]["ANTHILL_STORE"];
        assert_eq!(
            *url,
            format!("postgres://anthill:chosen@127.0.0.1:{port}/anthill")
        );
    }
}

#[test]
fn kubernetes_manifests_match_the_schemas_and_config() {
    let manifests = read("kubernetes/anthill.yml");
    let config = load("kubernetes/anthill.toml");
    let health = config
        .telemetry
        .metrics_addr
        .expect("the probes need a fixed address");
    assert_eq!(manifests.matches(&format!("\"http://{health}/")).count(), 2);
    let (_, rest) = manifests
        .split_once("terminationGracePeriodSeconds: ")
        .expect("a grace period");
    let grace: u64 = rest
        .lines()
        .next()
        .and_then(|text| text.parse().ok())
        .expect("seconds");
    for serve in [config.serve, load("kubernetes/ingress/anthill.toml").serve] {
        assert!(
            grace * 1000 >= 2 * serve.drain.0,
            "the drain must end before the pod is killed"
        );
    }
    let Some(validator) = installed("kubernetes-validate") else {
        return missing("`kubernetes-validate`: install tests/counterparts/requirements.txt");
    };
    Workplace::new(validator)
        .run([
            "--strict",
            &path("kubernetes/anthill.yml"),
            &path("kubernetes/ingress/ingress.yml"),
        ])
        .ok();
}

#[test]
fn stop_timeouts_exceed_the_default_drain() {
    let seconds = 2 * Config::default().serve.drain.0 / 1000;
    assert!(read("anthill.service").contains(&format!("\nTimeoutStopSec={seconds}\n")));
    assert!(read("container/compose.yml").contains(&format!("stop_grace_period: {}m\n", seconds / 60)));
}

/// An engine makes an empty folder of a path that is not there.
#[test]
fn paths_in_the_compose_file_exist() {
    let text = read("container/compose.yml");
    let words = text.split([' ', '"', '[', '\n']);
    let given = words.filter(|word| word.starts_with("./") || word.starts_with("../"));
    let given: Vec<&str> = given.filter_map(|word| word.split(':').next()).collect();
    assert!(given.len() > 5, "the paths are found: {given:?}");
    let folder = root().join("config/container");
    let absent = given.into_iter().filter(|given| !folder.join(given).exists());
    demand_none(
        absent.map(|given| Flaw::in_file("config/container/compose.yml", format!("gives `{given}`"))),
        "name what there is now",
    );
}

#[test]
fn each_container_daemon_is_scraped_and_load_balanced() {
    let watched = read("container/nodes.yml");
    let balanced = read("container/haproxy.cfg");
    for name in ["one", "two", "three"] {
        let config = load(&format!("container/{name}.toml"));
        let address = config
            .telemetry
            .metrics_addr
            .expect("each has an address of its own");
        assert!(
            watched.contains(&format!("\"{address}\"]\n  labels: {{instance: {name}}}")),
            "{address}: {watched}"
        );
        let api = config.serve.listen.expect("each has an address of its own");
        assert!(balanced.contains(&format!("server {name} {api}\n")), "{balanced}");
    }
}
