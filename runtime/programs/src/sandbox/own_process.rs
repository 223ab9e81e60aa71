//! Read access to a program's own statistics in `/proc/self`, and to nothing else in `/proc`.
//!
//! A Landlock rule needs an existing file, so only the process itself can create this rule. The thread that spawns a
//! [launcher](super::launcher) therefore allows all of `/proc`, and the launcher narrows that with a second layer
//! before it executes the program. Leaving `/proc` readable would expose the command lines of all processes and,
//! through that thread, the daemon's environment.

use std::ffi::OsString;
use std::io;
use std::os::fd::OwnedFd;
use std::path::Path;

use landlock::{
    AccessFs, PathBeneath, PathFd, Ruleset, RulesetAttr as _, RulesetCreatedAttr as _, RulesetError,
    RulesetStatus,
};
use rustix::fs::{Mode, OFlags};

/// The readable files in `/proc/self`. Others, such as `net` and `mountinfo`, describe the machine.
const FILES: [&str; 7] = ["cmdline", "io", "limits", "maps", "stat", "statm", "status"];

/// The language runtimes that get access to `FILES` automatically, because their standard libraries read them. Other
/// programs must request access, because it needs a launcher, which costs another exec.
const RUNTIMES: [&str; 5] = ["bun", "deno", "java", "node", "nodejs"];

/// Whether an executable gets this access without requesting it.
pub(super) fn is_needed_by(executable: &Path) -> bool {
    RUNTIMES.iter().any(|name| executable.ends_with(name))
}

/// Restricts reading to `places` and the process's own statistics.
///
/// The returned descriptors must stay open across `exec`. Otherwise the kernel may evict these `/proc` inodes
/// and create new ones that no rule covers.
pub(super) fn restrict_reads(places: &[OsString]) -> io::Result<Vec<OwnedFd>> {
    let open = |name: &&str| rustix::fs::open(format!("/proc/self/{name}"), OFlags::PATH, Mode::empty());
    let files: Vec<OwnedFd> = FILES.iter().flat_map(open).collect();
    let restrict = || -> Result<RulesetStatus, RulesetError> {
        // A layer that does not grant `Refer` forbids moving files between directories.
        let all = AccessFs::ReadFile | AccessFs::ReadDir | AccessFs::Refer;
        let mut rules = Ruleset::default().handle_access(all)?.create()?;
        for place in places.iter().map(Path::new) {
            let Ok(opened) = PathFd::new(place) else { continue };
            let reach = if place.is_dir() {
                all
            } else {
                AccessFs::ReadFile.into()
            };
            rules = rules.add_rule(PathBeneath::new(opened, reach))?;
        }
        for file in &files {
            rules = rules.add_rule(PathBeneath::new(file, AccessFs::ReadFile))?;
        }
        Ok(rules.restrict_self()?.ruleset)
    };
    match restrict().map_err(io::Error::other)? {
        RulesetStatus::NotEnforced => Err(io::Error::other(
            "it cannot be sandboxed: Landlock is unavailable",
        )),
        _ => Ok(files),
    }
}
