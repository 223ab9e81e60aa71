//! Where the operating system has no way to hold programs to what they may do, they run as they are; those that demand more
//! do not run.

use std::ffi::OsString;
use std::io;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anthill_contracts::ports::program::Permits;
use anthill_contracts::ports::workspace::View;
use tokio::process::Command;
use tokio::task::JoinSet;

use crate::confinement::Holds;
use crate::spawn::{Spawned, until_free};

/// Nothing that programs are held to.
pub(crate) struct Sandbox;

/// The places of one program.
pub(crate) struct Places<'a> {
    /// The files of its bundle.
    pub(crate) bundle: &'a Path,
    /// Where it may write.
    pub(crate) scratch: &'a Path,
    /// Its copy of a workspace, where it may write too.
    pub(crate) workspace: Option<&'a Path>,
    /// Its executable, and the interpreter of that.
    pub(crate) executables: &'a [PathBuf],
}

/// Starts a program directly.
pub(crate) struct Spawner;

impl Spawner {
    /// Starts the program. It never has a proxy.
    pub(crate) fn spawn(self, command: &mut Command, _: &str) -> io::Result<Spawned> {
        Ok(Spawned {
            child: until_free(|| command.spawn())?,
            listener: None,
            tasks: JoinSet::new(),
        })
    }
}

impl Sandbox {
    /// As on other systems.
    pub(crate) fn new(_: Option<&OsString>, _: Option<&OsString>, _: &Path) -> io::Result<Self> {
        Ok(Self)
    }

    /// Returns that a program is held to nothing.
    pub(crate) const fn holds(&self, _: &Permits) -> Holds {
        holds()
    }

    /// Programs can signal whatever their user can.
    pub(crate) const fn holds_signals(&self) -> bool {
        false
    }

    /// Always fails on this system.
    pub(crate) fn in_view(
        &self,
        _: &View,
        _: (&Permits, &Places<'_>),
        _: &mut Command,
        _: impl Fn(&str) -> Option<PathBuf>,
    ) -> io::Result<Spawner> {
        check_views().map(|()| Spawner)
    }

    /// Editable installs are not searched on this system.
    pub(crate) const fn import_roots(&self, _: &Permits) -> Vec<PathBuf> {
        Vec::new()
    }

    /// Starts it, unless it demands to be confined.
    pub(crate) fn within<T, Then: FnOnce()>(
        &self,
        may: &Permits,
        _: &Places<'_>,
        start: impl FnOnce(Spawner) -> io::Result<(T, Then)>,
    ) -> io::Result<T> {
        holds().check(may.strict)?;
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

/// This system needs no launcher.
pub fn launch_if_requested(_: impl IntoIterator<Item = OsString>) -> Option<ExitCode> {
    None
}

/// Nothing on this system.
pub const fn holds() -> Holds {
    Holds::NOTHING
}
