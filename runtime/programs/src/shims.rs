//! Lets the programs of a workspace make files executable, although the sandbox ignores the system call for that.
//!
//! The kernel cannot limit `chmod` to one directory. A new file does get the mode that it is created with, so stand-ins for `chmod`
//! and the linker replace a file with an executable copy. They run inside the sandbox and grant nothing.

use std::ffi::OsString;
use std::fs::{self, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::{OpenOptionsExt as _, symlink};
use std::path::Path;

use tokio::process::Command;

/// Writes the stand-ins to a program's scratch directory, and puts them first in its search path.
pub(crate) fn install(command: &mut Command, scratch: &Path, search: Option<&OsString>) -> io::Result<()> {
    let (directory, search) = (scratch.join(".bin"), search.cloned().unwrap_or_default());
    fs::create_dir(&directory)?;
    let mut script = OpenOptions::new()
        .write(true)
        .create_new(true)
        .mode(0o755)
        .open(directory.join("chmod"))?;
    script.write_all(include_bytes!("shims.sh"))?;
    symlink("chmod", directory.join("ld"))?;
    let path = [directory.as_os_str(), &search].join(":".as_ref());
    command
        .env("PATH", path)
        .env("COMPILER_PATH", directory)
        .env("ANTHILL_PATH", search);
    Ok(())
}
