//! Passes the commit that is being built to the program, as `ANTHILL_COMMIT`, and links a debug build so that it starts quickly.
#![expect(
    clippy::disallowed_methods,
    reason = "a build script is configured by its environment"
)]

use std::path::Path;
use std::process::Command;
use std::{env, fs};

/// Number of hex digits that are shown.
const DIGITS: usize = 9;

fn main() {
    // For a build without the repository, such as that of a container image.
    println!("cargo::rerun-if-env-changed=ANTHILL_COMMIT");
    let given = env::var("ANTHILL_COMMIT")
        .ok()
        .filter(|commit| !commit.is_empty());
    let commit = given.or_else(of_package).or_else(of_checkout);
    let commit = commit.as_deref().unwrap_or("unknown");
    println!("cargo::rustc-env=ANTHILL_COMMIT={commit:.DIGITS$}");

    // Unoptimized and position-independent, the program applies 700,000 relocations at each start, and the tests start it thousands of times.
    let is_debug = env::var("PROFILE").is_ok_and(|profile| profile == "debug");
    // A static program would crash at its start.
    let is_static =
        env::var("CARGO_CFG_TARGET_FEATURE").is_ok_and(|features| features.contains("crt-static"));
    if is_debug && !is_static && env::var("TARGET").is_ok_and(|target| target.ends_with("-linux-gnu")) {
        println!("cargo::rustc-link-arg-bins=-no-pie");
    }
}

/// Reads the commit that `cargo package` recorded.
fn of_package() -> Option<String> {
    let info = fs::read_to_string(".cargo_vcs_info.json").ok()?;
    let (_, rest) = info.split_once("\"sha1\"")?;
    rest.split('"').nth(1).map(str::to_owned)
}

fn of_checkout() -> Option<String> {
    // A copy of the sources inside another repository must not name that repository's commit.
    if !Path::new(".git").exists() {
        return None;
    }
    // HEAD changes with a checkout, and its log with each commit. Cargo would rebuild every time for a missing file.
    for file in ["HEAD", "logs/HEAD"] {
        if let Some(path) = git(&["rev-parse", "--git-path", file]).filter(|path| Path::new(path).exists()) {
            println!("cargo::rerun-if-changed={path}");
        }
    }
    git(&["rev-parse", "HEAD"])
}

fn git(arguments: &[&str]) -> Option<String> {
    let output = Command::new("git").args(arguments).output().ok()?;
    let text = String::from_utf8(output.stdout).ok()?;
    output.status.success().then(|| text.trim().to_owned())
}
