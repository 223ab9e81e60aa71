//! The fallback for platforms without a sandbox. Programs run unrestricted, unless they are `strict` or have a host
//! list, in which case they are rejected.

use std::ffi::OsString;
use std::io;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anthill_contracts::ports::program::Permits;
use anthill_contracts::ports::workspace::SandboxView;
use tokio::process::Command;
use tokio::task::JoinSet;

use crate::confinement::SandboxEnforcement;
use crate::spawn::{SpawnedChild, retry_while_busy};

/// A sandbox that enforces nothing.
pub(crate) struct Sandbox;

/// The directories and executables of one program.
pub(crate) struct ProgramPaths<'a> {
    /// The directory with the bundle's files.
    pub(crate) bundle: &'a Path,
    /// The program's writable temporary directory.
    pub(crate) scratch: &'a Path,
    /// The program's writable copy of a workspace.
    pub(crate) workspace: Option<&'a Path>,
    /// The program's executable and its interpreter.
    pub(crate) executables: &'a [PathBuf],
}

/// Spawns a program directly.
pub(crate) struct Spawner;

impl Spawner {
    /// Spawns the program, which never has a proxy.
    pub(crate) fn spawn(self, command: &mut Command, _: &str) -> io::Result<SpawnedChild> {
        Ok(SpawnedChild {
            child: retry_while_busy(|| command.spawn())?,
            listener: None,
            tasks: JoinSet::new(),
        })
    }
}

impl Sandbox {
    pub(crate) fn new(_: Option<&OsString>, _: Option<&OsString>, _: &Path) -> io::Result<Self> {
        Ok(Self)
    }

    pub(crate) const fn enforcement(&self, _: &Permits) -> SandboxEnforcement {
        enforcement()
    }

    /// Always `false`: programs can signal any process that their user can.
    pub(crate) const fn restricts_signals(&self) -> bool {
        false
    }

    /// Always fails on this system.
    pub(crate) fn in_view(
        &self,
        _: &SandboxView,
        _: &Permits,
        _: &ProgramPaths<'_>,
        _: &mut Command,
        _: impl Fn(&str) -> Option<PathBuf>,
    ) -> io::Result<Spawner> {
        check_views().map(|()| Spawner)
    }

    /// Returns nothing, because editable installs are not searched on this system.
    pub(crate) const fn import_roots(&self, _: &Permits) -> Vec<PathBuf> {
        Vec::new()
    }

    /// Runs `start`, unless the program is `strict` or has a host list.
    pub(crate) fn run_confined<T, Then: FnOnce()>(
        &self,
        may: &Permits,
        _: &ProgramPaths<'_>,
        start: impl FnOnce(Spawner) -> io::Result<(T, Then)>,
    ) -> io::Result<T> {
        enforcement().check(may.strict)?;
        if !may.network.is_open() && !may.network.is_off() {
            check_host_lists()?;
        }
        start(Spawner).map(|(started, _)| started)
    }
}

/// Always fails on this system.
pub fn check_host_lists() -> io::Result<()> {
    Err(io::Error::other(
        "a host list in `may.network` can only be enforced on Linux; use an HTTP tool, or set `may.network` to `true` to \
         allow every host",
    ))
}

/// Always fails on this system.
pub fn check_views() -> io::Result<()> {
    Err(io::Error::new(
        io::ErrorKind::Unsupported,
        "only Linux has namespaces",
    ))
}

/// Returns `None`, because this system needs no launcher.
pub fn launch_if_requested(_: impl IntoIterator<Item = OsString>) -> Option<ExitCode> {
    None
}

/// Reports that this system enforces no restrictions.
pub const fn enforcement() -> SandboxEnforcement {
    SandboxEnforcement::NOTHING
}
