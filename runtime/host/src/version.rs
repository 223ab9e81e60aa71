//! The version of the running program, and the commit that it was built from.
//!
//! The root package supplies the commit, so that a new commit rebuilds that package alone.

use std::sync::OnceLock;

static COMMIT: OnceLock<&'static str> = OnceLock::new();

/// Records the commit. Only the first call has an effect.
pub fn set_commit(commit: &'static str) {
    COMMIT.get_or_init(|| commit);
}

/// Returns the abbreviated commit, or `unknown`.
pub fn commit() -> &'static str {
    COMMIT.get().unwrap_or(&"unknown")
}

/// Returns the version with the commit as its build metadata: `0.1.0+a1f324c00`.
pub fn with_commit() -> String {
    format!("{}+{}", env!("CARGO_PKG_VERSION"), commit())
}
