//! The restrictions that a machine can enforce, and whether a `strict` program may run on it.
//!
//! Each platform detects what it enforces. The decisions based on that are made here, so that they can be tested
//! without every kernel version.

use std::io;

/// The kinds of access that a machine's sandbox can restrict.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SandboxEnforcement {
    /// Reading and writing files.
    pub files: bool,
    pub network: bool,
    /// Sending signals to processes that the program did not start.
    pub signals: bool,
}

impl SandboxEnforcement {
    /// No restriction is enforced.
    pub const NOTHING: Self = Self {
        files: false,
        network: false,
        signals: false,
    };

    /// All restrictions are enforced.
    pub const EVERYTHING: Self = Self {
        files: true,
        network: true,
        signals: true,
    };

    /// Whether both file and network access are restricted, as required for running commands that a model
    /// wrote.
    pub(crate) const fn confines_commands(self) -> bool {
        self.files && self.network
    }

    /// Rejects a `strict` program unless all restrictions are enforced.
    pub(crate) fn check(self, is_strict: bool) -> io::Result<()> {
        if is_strict && self != Self::EVERYTHING {
            return Err(io::Error::other(
                "it cannot be sandboxed: this machine does not support everything that `strict` requires; `anthill \
                 doctor` shows what is enforced",
            ));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
