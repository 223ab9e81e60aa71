//! Writes to paths that the user specifies.
//!
//! The method depends on the kind of target. A device, pipe, socket or descriptor of the process (`/dev/stdout`) is
//! opened and written directly. A regular file is replaced atomically: a temporary file next to it is written, synced
//! and renamed, so that neither a crash nor a full disk leaves a partial file under the target's name. A symbolic link
//! is followed and preserved, and a dangling one gets its target created. A replaced file keeps its mode and, if the
//! system permits, its owner and group. A file that is not writable is not replaced, even if its directory would allow
//! that.
//!
//! The target is not truncated and rewritten in place. That would preserve links and modes automatically, but
//! a full disk would destroy the old content. The temporary file has a hidden random name, is created
//! exclusively, and is readable only by its owner until it gets the target's mode.

use std::fs::{self, File, Metadata, OpenOptions, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::{
    FileTypeExt as _, MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _, fchown,
};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use rustix::fs::OFlags;
use rustix::io::Errno;
use tokio::io::AsyncWriteExt as _;
use tokio::net::UnixStream;
use tokio::net::unix::pipe;
use tokio::time;

use crate::console::{self, CommandFailure};
use crate::notices;
use crate::os_signals::OsSignals;

/// The file name that means standard output.
const STANDARD_OUTPUT: &str = "-";

/// The maximum number of symbolic links to follow, which matches the kernel's limit.
const LINKS_MAX: u32 = 40;

/// The interval between checks for a pipe's reader.
const READER_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The mode of a new file, before the umask.
const NEW_FILE_MODE: u32 = 0o666;

/// The kind of object that a target path resolves to.
#[derive(Debug)]
enum WriteTarget {
    Stdout,
    Stderr,
    /// A regular file with its metadata, or a path that does not exist yet.
    File(PathBuf, Option<Metadata>),
    /// A regular file that is reached through a file descriptor path, such as `/proc/self/fd/3`.
    Descriptor(PathBuf),
    Device(PathBuf),
    /// A named pipe, or a pipe that is reached through a file descriptor path.
    Pipe(PathBuf),
    Socket(PathBuf),
}

/// The destination of a completed write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WriteDestination {
    /// Standard output. The command must print nothing else to it afterwards.
    ToOutput,
    /// Any other target.
    ToFile,
}

/// Writes `bytes` to `target`, atomically if it is a regular file. `-` means standard output.
pub async fn write_whole(target: &Path, bytes: &[u8]) -> Result<WriteDestination, CommandFailure> {
    let told = |error: &io::Error| not_writable_error(target, error);
    match resolve_target(target).map_err(|error| told(&error))? {
        WriteTarget::Stdout => {
            console::write_raw(bytes)?;
            return Ok(WriteDestination::ToOutput);
        }
        WriteTarget::Stderr => io::stderr()
            .lock()
            .write_all(bytes)
            .map_err(|error| told(&error))?,
        WriteTarget::File(path, old) => {
            replace(&path, old.as_ref(), bytes).map_err(|error| regular_file_error(target, &error))?;
        }
        WriteTarget::Descriptor(path) => {
            append(&path, bytes).map_err(|error| regular_file_error(target, &error))?;
        }
        WriteTarget::Device(path) => write_device(&path, bytes).map_err(|error| told(&error))?,
        WriteTarget::Pipe(path) => interruptible(target, write_pipe(&path, bytes)).await?,
        WriteTarget::Socket(path) => interruptible(target, write_socket(&path, bytes)).await?,
    }
    Ok(WriteDestination::ToFile)
}

/// Like [`write_whole`], but copies from a file that may not fit in memory.
pub(crate) async fn copy(target: &Path, mut content: File) -> Result<(), CommandFailure> {
    let failed = |error| regular_file_error(target, &error);
    io::Seek::rewind(&mut content).map_err(failed)?;
    if let Ok(WriteTarget::File(path, old)) = resolve_target(target) {
        return Ok(replace(&path, old.as_ref(), content).map_err(failed)?);
    }
    let mut bytes = Vec::new();
    io::copy(&mut content, &mut bytes).map_err(failed)?;
    write_whole(target, &bytes).await.map(drop)
}

/// Resolves a target, following symbolic links.
fn resolve_target(target: &Path) -> io::Result<WriteTarget> {
    if target.as_os_str() == STANDARD_OUTPUT {
        return Ok(WriteTarget::Stdout);
    }
    if target.as_os_str().as_encoded_bytes().ends_with(b"/") {
        return Err(io::ErrorKind::IsADirectory.into());
    }
    let mut path = target.to_owned();
    // The range is inclusive, so that the last link's target is still examined.
    for _ in 0..=LINKS_MAX {
        if let Some(stream) = standard_stream(&path) {
            return Ok(stream);
        }
        let about = match fs::symlink_metadata(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                return Ok(WriteTarget::File(path, None));
            }
            about => about?,
        };
        if !about.is_symlink() {
            return classify(path, about);
        }
        if is_descriptor(&path) {
            return classify_descriptor(path);
        }
        let link = fs::read_link(&path)?;
        path = parent_dir(&path).join(link);
    }
    Err(Errno::LOOP.into())
}

/// Returns the standard stream if the path is one of its well-known names, such as `/dev/stdout`.
fn standard_stream(path: &Path) -> Option<WriteTarget> {
    match path.to_str()? {
        "/dev/stdout" | "/dev/fd/1" | "/proc/self/fd/1" => Some(WriteTarget::Stdout),
        "/dev/stderr" | "/dev/fd/2" | "/proc/self/fd/2" => Some(WriteTarget::Stderr),
        _ => None,
    }
}

/// Whether the path is a file descriptor under `/proc`. These are magic links, which cannot be followed by reading the
/// link's target as a path.
fn is_descriptor(path: &Path) -> bool {
    let folder = parent_dir(path).canonicalize().unwrap_or_default();
    folder.starts_with("/proc") && folder.file_name().is_some_and(|name| name == "fd")
}

fn classify_descriptor(path: PathBuf) -> io::Result<WriteTarget> {
    let about = fs::metadata(&path)?;
    if about.is_file() {
        return Ok(WriteTarget::Descriptor(path));
    }
    classify(path, about)
}

fn classify(path: PathBuf, about: Metadata) -> io::Result<WriteTarget> {
    let kind = about.file_type();
    if kind.is_file() {
        Ok(WriteTarget::File(path, Some(about)))
    } else if kind.is_fifo() {
        Ok(WriteTarget::Pipe(path))
    } else if kind.is_socket() {
        Ok(WriteTarget::Socket(path))
    } else if kind.is_dir() {
        Err(io::ErrorKind::IsADirectory.into())
    } else {
        Ok(WriteTarget::Device(path))
    }
}

fn parent_dir(path: &Path) -> &Path {
    match path.parent() {
        Some(folder) if !folder.as_os_str().is_empty() => folder,
        _ => Path::new("."),
    }
}

/// Atomically replaces or creates a regular file.
fn replace(path: &Path, old: Option<&Metadata>, mut content: impl io::Read) -> io::Result<()> {
    let folder = parent_dir(path);
    let mut builder = tempfile::Builder::new();
    builder.prefix(".anthill-").suffix(".part");
    if old.is_some() {
        // Check that the file itself is writable, because a rename in its directory would bypass that.
        OpenOptions::new()
            .write(true)
            .custom_flags(OFlags::NONBLOCK.bits().cast_signed())
            .open(path)?;
    } else {
        builder.permissions(Permissions::from_mode(NEW_FILE_MODE));
    }
    let mut draft = builder
        .tempfile_in(folder)
        .map_err(|error| without_temp_path(&error))?;
    io::copy(&mut content, &mut draft).map_err(|error| without_temp_path(&error))?;
    if let Some(old) = old {
        copy_permissions(draft.as_file(), old)?;
    }
    draft.as_file().sync_all()?;
    draft.persist(path).map_err(|error| error.error)?;
    sync_folder(folder)
}

/// Strips the temporary file's name from an error, because the user does not know that file.
fn without_temp_path(error: &io::Error) -> io::Error {
    let inner = std::error::Error::source(error).and_then(|inner| inner.downcast_ref::<io::Error>());
    let raw = error.raw_os_error().or(inner.and_then(io::Error::raw_os_error));
    raw.map_or_else(|| error.kind().into(), io::Error::from_raw_os_error)
}

/// Gives the temporary file the mode of the file that it replaces, and also that file's owner and group if
/// permitted. If the group cannot be preserved, the new group gets no more permissions than other users have.
fn copy_permissions(draft: &File, old: &Metadata) -> io::Result<()> {
    let new = draft.metadata()?;
    let is_same = (new.uid(), new.gid()) == (old.uid(), old.gid());
    if !is_same && fchown(draft, Some(old.uid()), Some(old.gid())).is_err() {
        // Only root can change the owner, but a member of the group can set the group. If that fails too, the mode is
        // restricted below.
        let _ = fchown(draft, None, Some(old.gid()));
    }
    let mode = if draft.metadata()?.gid() == old.gid() {
        old.mode() & 0o777
    } else {
        restrict_group(old.mode())
    };
    draft.set_permissions(Permissions::from_mode(mode))
}

/// Removes from a file mode every group permission that other users do not also have.
const fn restrict_group(mode: u32) -> u32 {
    (mode & 0o707) | (mode & 0o070 & ((mode & 0o007) << 3))
}

/// Makes the rename durable. A directory that is writable but not readable cannot be synced, and some file systems do
/// not support it. Both cases are ignored, because the file has been renamed anyway.
fn sync_folder(folder: &Path) -> io::Result<()> {
    match File::open(folder).and_then(|folder| folder.sync_all()) {
        Err(error)
            if !matches!(
                error.kind(),
                io::ErrorKind::PermissionDenied | io::ErrorKind::InvalidInput
            ) =>
        {
            Err(error)
        }
        _ => Ok(()),
    }
}

/// Appends, to preserve what a shell has already written to the descriptor.
fn append(path: &Path, bytes: &[u8]) -> io::Result<()> {
    OpenOptions::new().append(true).open(path)?.write_all(bytes)
}

fn write_device(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let mut device = OpenOptions::new().write(true).open(path)?;
    device.write_all(bytes)?;
    if device.metadata()?.file_type().is_block_device() {
        device.sync_all()?;
    }
    Ok(())
}

/// Waits until a pipe has a reader, printing a notice once, and then writes to it.
async fn write_pipe(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let mut is_told = false;
    let mut sender = loop {
        match pipe::OpenOptions::new().open_sender(path) {
            Err(error) if Errno::from_io_error(&error) == Some(Errno::NXIO) => {
                if !is_told {
                    notices::notice(&format!("waiting for a reader of the pipe `{}`", path.display()));
                    is_told = true;
                }
                time::sleep(READER_POLL_INTERVAL).await;
            }
            sender => break sender?,
        }
    };
    sender.write_all(bytes).await
}

async fn write_socket(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let mut stream = UnixStream::connect(path).await?;
    stream.write_all(bytes).await?;
    stream.shutdown().await
}

/// Awaits a write that may never finish, and fails if an OS signal arrives first.
async fn interruptible(
    target: &Path,
    writing: impl Future<Output = io::Result<()>>,
) -> Result<(), CommandFailure> {
    let mut signals = OsSignals::listen()?;
    tokio::select! {
        written = writing => Ok(written.map_err(|error| not_writable_error(target, &error))?),
        () = signals.next() => {
            let message = format!("interrupted while writing `{}`", target.display());
            Err(UserError::new(&codes::INTERRUPTED, message).into())
        }
    }
}

/// Converts an error from a regular file, with a separate code for a full disk.
fn regular_file_error(target: &Path, error: &io::Error) -> UserError {
    use io::ErrorKind::{FileTooLarge, QuotaExceeded, StorageFull};
    let code = match error.kind() {
        StorageFull | QuotaExceeded | FileTooLarge => &codes::DISK_FULL,
        _ => return not_writable_error(target, error),
    };
    UserError::new(code, format!("`{}`: {error}", target.display()))
}

/// Converts an I/O error into a user-facing message.
fn not_writable_error(target: &Path, error: &io::Error) -> UserError {
    let name = target.display();
    let message = match error.kind() {
        io::ErrorKind::IsADirectory => format!("`{name}` is a directory: specify a file"),
        io::ErrorKind::NotFound => format!("`{name}`: the parent directory does not exist"),
        io::ErrorKind::ConnectionRefused => format!("`{name}` is a socket with no listener"),
        io::ErrorKind::BrokenPipe => format!("`{name}` was closed by its reader before the write finished"),
        _ => format!("`{name}`: {error}"),
    };
    UserError::new(&codes::OUTPUT_NOT_WRITABLE, message)
}

// Former names, for backward compatibility.
#[doc(hidden)]
pub use self::{WriteDestination as Written, write_whole as whole};

#[cfg(test)]
mod tests;
