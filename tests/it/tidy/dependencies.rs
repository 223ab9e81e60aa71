//! Checks that dependencies point one way: contracts <- {text, otp} <- {policy, signals, store, models, tools, ..} <-
//! {gossip, brief} <- {actors, knowledge} <- supervisors <- host <- daemon <- anthill.
//!
//! Runtime crates on the same level do not depend on each other. They communicate through ports in `contracts`, which
//! the daemon wires up. The kit, the conformance suite and the lab may use everything left of the daemon. Only tests
//! may use the kit and the conformance suite.

use super::workspace::{Dependency, Package, packages};
use super::{Flaw, demand_none, told};

const KIT: &str = "anthill-kit";
const CONFORMANCE: &str = "anthill-conformance";
const OF_TESTS: [&str; 3] = [KIT, CONFORMANCE, "anthill-lab"];

/// How far right a package stands; two of the same rank do not see each other.
fn rank(package: &str) -> Option<u8> {
    Some(match package {
        "anthill-contracts" => 0,
        "anthill-text" | "anthill-otp" => 1,
        "anthill-documents" | "anthill-endpoint" => 2,
        "anthill-scheduling" | "anthill-signals" | "anthill-store" | "anthill-models" | "anthill-tools"
        | "anthill-programs" | "anthill-bundle" | "anthill-fleet" | "anthill-api" | "anthill-rules"
        | "anthill-formats" | "anthill-mcp" | "anthill-embedder" => 3,
        "anthill-brief" | "anthill-gossip" | "anthill-postgres" | "anthill-console" => 4,
        "anthill-actors" | "anthill-knowledge" => 5,
        "anthill-supervisors" => 6,
        "anthill-host" => 7,
        "anthill-daemon" => 8,
        "anthill" => 9,
        _ => return None,
    })
}

/// What is wrong with one edge, if anything.
fn breach(from: &str, to: &Dependency) -> Option<String> {
    let is_dev = to.kind.as_deref() == Some("dev");
    if [KIT, CONFORMANCE].contains(&to.name.as_str()) {
        return (!is_dev).then(|| format!("`{}` is for tests: make it a dev-dependency", to.name));
    }
    let Some(target) = rank(&to.name) else {
        return Some(format!("`{}` has no place on the arrow", to.name));
    };
    if from == "anthill-actors" && ["anthill-signals", "anthill-gossip"].contains(&to.name.as_str()) {
        return Some(format!("must reach `{}` through a port", to.name));
    }
    if [
        "anthill-rules",
        "anthill-formats",
        "anthill-postgres",
        "anthill-mcp",
        "anthill-embedder",
    ]
    .contains(&to.name.as_str())
        && !["anthill-host", "anthill-daemon"].contains(&from)
    {
        return Some(format!("must reach `{}` through a port or the daemon", to.name));
    }
    let allowed = match rank(from) {
        Some(source) => target < source,
        None => OF_TESTS.contains(&from) && target < 7,
    };
    (!allowed).then(|| format!("must not depend on `{}`", to.name))
}

fn flaws(package: &Package) -> Vec<Flaw> {
    let stray = (!OF_TESTS.contains(&package.name.as_str()) && rank(&package.name).is_none())
        .then(|| Flaw::in_file(&package.name, "has no place on the arrow"));
    let edges = package
        .dependencies
        .iter()
        .filter(|edge| edge.path.is_some())
        .filter_map(|edge| breach(&package.name, edge).map(|what| Flaw::in_file(&package.name, what)));
    stray.into_iter().chain(edges).collect()
}

#[test]
fn dependencies_follow_the_layering() {
    demand_none(
        packages().iter().flat_map(flaws),
        "depend to the left only; put the words that both need into `contracts`, or let the daemon wire a port",
    );
}

#[test]
fn layering_violation_is_detected() {
    let edge = |name: &str, kind: Option<&str>| Dependency {
        name: name.to_owned(),
        kind: kind.map(str::to_owned),
        path: Some("/somewhere".to_owned()),
    };
    let check = |name: &str, edges: Vec<Dependency>, expected: &[&str]| {
        let package = Package {
            name: name.to_owned(),
            manifest_path: String::new(),
            dependencies: edges,
            default_run: None,
        };
        assert_eq!(told(flaws(&package)), expected);
    };
    check(
        "anthill-store",
        vec![
            edge("anthill-contracts", None),
            edge("anthill-scheduling", None),
            edge(KIT, Some("dev")),
        ],
        &["anthill-store: must not depend on `anthill-scheduling`"],
    );
    check(
        "anthill-actors",
        vec![
            edge("anthill-tools", None),
            edge("anthill-supervisors", Some("dev")),
            edge("anthill-signals", None),
        ],
        &[
            "anthill-actors: must not depend on `anthill-supervisors`",
            "anthill-actors: must reach `anthill-signals` through a port",
        ],
    );
    check(
        "anthill",
        vec![edge("anthill-supervisors", None), edge(KIT, None)],
        &["anthill: `anthill-kit` is for tests: make it a dev-dependency"],
    );
    check(
        KIT,
        vec![edge("anthill-supervisors", None), edge("anthill", None)],
        &["anthill-kit: must not depend on `anthill`"],
    );
    check(
        "anthill-supervisors",
        vec![edge("anthill-rules", None)],
        &["anthill-supervisors: must reach `anthill-rules` through a port or the daemon"],
    );
    check(
        "anthill-extra",
        vec![],
        &["anthill-extra: has no place on the arrow"],
    );
}
