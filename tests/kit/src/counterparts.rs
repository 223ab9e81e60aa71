//! Third-party programs and system features that tests need, and what happens when one is missing.
//!
//! A machine with only a compiler must be able to test, so such a test is skipped there. It fails where `CI` or
//! `ANTHILL_COUNTERPARTS` is set.

use std::env;
use std::ffi::OsString;
use std::io::Write as _;
use std::path::PathBuf;

/// Names the virtual environment that holds the counterparts.
const ENVIRONMENT: &str = "ANTHILL_COUNTERPARTS";

/// Returns a variable of the environment unless it is unset or empty.
#[expect(clippy::disallowed_methods, reason = "the switches of these tests")]
fn variable(name: &str) -> Option<OsString> {
    env::var_os(name).filter(|value| !value.is_empty())
}

/// The environment in which the programs are installed, if they are.
pub fn environment() -> PathBuf {
    variable(ENVIRONMENT).map_or_else(|| target().join("counterparts/venv"), PathBuf::from)
}

/// The target folder, where a test program lies in `PROFILE/deps`.
pub(crate) fn target() -> PathBuf {
    let own = env::current_exe().expect("a test knows its own program");
    let target = own.ancestors().nth(3);
    target.expect("it lies in the target folder").to_owned()
}

/// A program in that environment or in the `PATH`.
pub fn installed(name: &str) -> Option<PathBuf> {
    let path = variable("PATH").unwrap_or_default();
    let folders = [environment().join("bin")].into_iter();
    let mut programs = folders
        .chain(env::split_paths(&path))
        .map(|folder| folder.join(name));
    programs.find(|program| program.is_file())
}

/// Reports something that a test needs and this machine lacks. Fails the test where `CI` or `ANTHILL_COUNTERPARTS` is set;
/// elsewhere it prints a line, and the caller skips what depends on it.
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
