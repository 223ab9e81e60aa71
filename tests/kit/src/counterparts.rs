//! Third-party programs and system features that tests need, and the handling of missing ones.
//!
//! The suite must run on a machine with only a compiler, so a test that lacks something is skipped. It fails instead if
//! `CI` or `ANTHILL_COUNTERPARTS` is set.

use std::env;
use std::ffi::OsString;
use std::io::Write as _;
use std::path::PathBuf;

/// The environment variable that names the virtual environment with the third-party programs.
const ENVIRONMENT: &str = "ANTHILL_COUNTERPARTS";

/// Returns an environment variable, unless it is unset or empty.
#[expect(clippy::disallowed_methods, reason = "the switches of these tests")]
fn variable(name: &str) -> Option<OsString> {
    env::var_os(name).filter(|value| !value.is_empty())
}

/// Returns the path of the virtual environment for the third-party programs, which may not exist.
pub fn environment() -> PathBuf {
    variable(ENVIRONMENT).map_or_else(|| target().join("counterparts/venv"), PathBuf::from)
}

/// Returns the folder of the Cargo profile that built this test, such as `target/debug`.
pub(crate) fn profile_folder() -> PathBuf {
    let own = env::current_exe().expect("a test knows its own program");
    let build = own.ancestors().find(|folder| folder.ends_with("build"));
    let profile = build.and_then(|folder| folder.parent());
    profile.expect("a test is below `PROFILE/build`").to_owned()
}

/// Returns Cargo's target folder.
pub(crate) fn target() -> PathBuf {
    let mut folder = profile_folder();
    folder.pop();
    folder
}

/// Finds a program in the virtual environment or on the `PATH`.
pub fn installed(name: &str) -> Option<PathBuf> {
    let path = variable("PATH").unwrap_or_default();
    let folders = [environment().join("bin")].into_iter();
    let mut programs = folders
        .chain(env::split_paths(&path))
        .map(|folder| folder.join(name));
    programs.find(|program| program.is_file())
}

/// Reports a missing prerequisite. Fails the test if `CI` or `ANTHILL_COUNTERPARTS` is set. Otherwise it prints a line,
/// and the caller skips the dependent checks.
#[track_caller]
pub fn missing(what: &str) {
    for name in ["CI", ENVIRONMENT] {
        assert!(
            variable(name).is_none(),
            "{name} is set, so this test cannot be skipped; it needs {what}"
        );
    }
    // Unlike `eprintln!`, this is not captured when the test passes.
    let _ = std::io::stderr().write_all(format!("skipped: a test needs {what}\n").as_bytes());
}
