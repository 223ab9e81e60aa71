//! What a machine can hold programs to, and whether one that is `strict` may run there.
//!
//! Each system finds out by itself what it enforces. What follows from that is decided here for all of them, so that it can
//! be tested without a kernel of each age.

use std::io;

/// What a machine can hold programs to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Holds {
    /// Reading and writing of files.
    pub files: bool,
    /// Connections over the network.
    pub network: bool,
    /// Signals to processes that the program has not started.
    pub signals: bool,
}

impl Holds {
    /// Nothing at all.
    pub const NOTHING: Self = Self {
        files: false,
        network: false,
        signals: false,
    };

    /// All that there is.
    pub const EVERYTHING: Self = Self {
        files: true,
        network: true,
        signals: true,
    };

    /// Whether that suffices for commands that a model writes.
    pub(crate) const fn confines(self) -> bool {
        self.files && self.network
    }

    /// Refuses a program that is `strict` where it is held to less than everything.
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
