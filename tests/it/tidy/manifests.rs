//! Checks that every member manifest inherits its lints and dependency versions from the workspace.

use std::fs;

use toml::{Table, Value};

use super::workspace::{packages, root};
use super::{Flaw, demand_none, told};

const SECTIONS: [&str; 3] = ["dependencies", "dev-dependencies", "build-dependencies"];

fn defers(value: Option<&Value>) -> bool {
    value
        .and_then(|value| value.get("workspace"))
        .and_then(Value::as_bool)
        .unwrap_or(false)
}

fn flaws(path: &str, text: &str) -> Vec<Flaw> {
    let manifest: Table = text.parse().unwrap_or_else(|error| panic!("{path}: {error}"));
    let lints =
        (!defers(manifest.get("lints"))).then(|| Flaw::in_file(path, "lacks `[lints] workspace = true`"));
    let versions = SECTIONS
        .iter()
        .filter_map(|section| manifest.get(*section)?.as_table())
        .flatten()
        .filter(|(_, value)| !defers(Some(value)))
        .map(|(name, _)| Flaw::in_file(path, format!("`{name}` does not say `workspace = true`")));
    lints.into_iter().chain(versions).collect()
}

#[test]
fn every_member_inherits_from_the_workspace() {
    let found = packages().into_iter().flat_map(|package| {
        let text = fs::read_to_string(&package.manifest_path).expect("cargo names manifests that exist");
        let path = package
            .manifest_path
            .strip_prefix(root().to_str().expect("the root is UTF-8"))
            .unwrap_or(&package.manifest_path)
            .trim_start_matches('/');
        flaws(path, &text)
    });
    demand_none(
        found,
        "lints stand in `[workspace.lints]`, versions in `[workspace.dependencies]` of the root manifest",
    );
}

#[test]
fn manifest_that_does_not_inherit_is_detected() {
    let text = "[dependencies]\nserde = \"1\"\ntokio.workspace = true\n[dev-dependencies]\nrand = { version = \"1\" }\n";
    assert_eq!(
        told(flaws("actors/Cargo.toml", text)),
        [
            "actors/Cargo.toml: lacks `[lints] workspace = true`",
            "actors/Cargo.toml: `serde` does not say `workspace = true`",
            "actors/Cargo.toml: `rand` does not say `workspace = true`",
        ]
    );
    assert_eq!(told(flaws("a", "[lints]\nworkspace = true\n")), [""; 0]);
}

/// The README's first command is `cargo run -- ...`. With a second program in the workspace Cargo refused it.
#[test]
fn cargo_run_defaults_to_anthill() {
    let named = packages().into_iter().filter_map(|package| package.default_run);
    assert_eq!(named.collect::<Vec<_>>(), ["anthill"]);
}
