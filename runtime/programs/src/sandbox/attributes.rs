//! Changes the modes, owners and times of a program's own files on its behalf.
//!
//! Landlock does not restrict these calls, and a seccomp filter cannot see which file they refer to. So the kernel
//! passes each call to this process, which opens the file, checks its location, and changes the open file. The original
//! call is never resumed, so the program cannot swap the path after the check. Unlike read-only mounts, this needs no
//! namespace and works in containers.

use std::ffi::{CStr, OsStr};
use std::fs::{self, File};
use std::io;
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustix::event::{PollFd, PollFlags, poll};
use rustix::fs::{AtFlags, CWD, FileType, Mode, OFlags, Timespec, Timestamps, UTIME_NOW};
use rustix::io::Errno;
use seccompy::SeccompNotif;
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use tokio::task::JoinSet;

use super::filter;

/// The arguments with which a system call identifies its file. The new attribute values follow them.
#[derive(Clone, Copy)]
enum FileArgument {
    Descriptor,
    /// A path, with the flags that the call implies.
    #[cfg(target_arch = "x86_64")]
    Path(AtFlags),
    /// A directory descriptor and a path, with the index of the flags argument if there is one.
    At(Option<usize>),
}

/// The attribute that a system call changes.
#[derive(Clone, Copy)]
enum AttributeChange {
    Mode,
    Owner,
    /// The timestamps. Holds the unit of the call's sub-second field in nanoseconds, or `None` if it has no such field.
    Times(Option<i64>),
}

const INTERCEPTED_CALLS: &[(libc::c_long, FileArgument, AttributeChange)] = &[
    (libc::SYS_fchmod, FileArgument::Descriptor, AttributeChange::Mode),
    (libc::SYS_fchmodat, FileArgument::At(None), AttributeChange::Mode),
    // `fchmodat2` has this number on all architectures.
    (452, FileArgument::At(Some(3)), AttributeChange::Mode),
    (libc::SYS_fchown, FileArgument::Descriptor, AttributeChange::Owner),
    (
        libc::SYS_fchownat,
        FileArgument::At(Some(4)),
        AttributeChange::Owner,
    ),
    (
        libc::SYS_utimensat,
        FileArgument::At(Some(3)),
        AttributeChange::Times(Some(1)),
    ),
    #[cfg(target_arch = "x86_64")]
    (
        libc::SYS_chmod,
        FileArgument::Path(AtFlags::empty()),
        AttributeChange::Mode,
    ),
    #[cfg(target_arch = "x86_64")]
    (
        libc::SYS_chown,
        FileArgument::Path(AtFlags::empty()),
        AttributeChange::Owner,
    ),
    #[cfg(target_arch = "x86_64")]
    (
        libc::SYS_lchown,
        FileArgument::Path(AtFlags::SYMLINK_NOFOLLOW),
        AttributeChange::Owner,
    ),
    #[cfg(target_arch = "x86_64")]
    (
        libc::SYS_futimesat,
        FileArgument::At(None),
        AttributeChange::Times(Some(1000)),
    ),
    #[cfg(target_arch = "x86_64")]
    (
        libc::SYS_utimes,
        FileArgument::Path(AtFlags::empty()),
        AttributeChange::Times(Some(1000)),
    ),
    #[cfg(target_arch = "x86_64")]
    (
        libc::SYS_utime,
        FileArgument::Path(AtFlags::empty()),
        AttributeChange::Times(None),
    ),
];

/// Handles the intercepted system calls of one program.
pub(super) struct AttributeBroker {
    listener: OwnedFd,
    /// The directories in which the program may write.
    writable: Vec<PathBuf>,
}

impl AttributeBroker {
    /// Intercepts the attribute changes of this thread and of the processes that it spawns. Returns `None` if the
    /// kernel cannot forward these system calls, in which case they are denied.
    pub(super) fn intercept(writable: Vec<PathBuf>) -> io::Result<Option<Self>> {
        let listener = filter::intercept(INTERCEPTED_CALLS.iter().map(|(number, ..)| *number))?;
        Ok(listener.map(|listener| Self { listener, writable }))
    }

    /// Serves calls on the current runtime until `tasks` is dropped.
    pub(super) fn serve(self, tasks: &mut JoinSet<()>) -> io::Result<()> {
        #[expect(
            deprecated,
            reason = "it is unsound only for a descriptor that its value does not own"
        )]
        let listener = AsyncFd::with_interest(Arc::new(self.listener), Interest::READABLE)?;
        let writable = Arc::new(self.writable);
        tasks.spawn(async move {
            while let Ok(mut ready) = listener.readable().await
                && !ready.ready().is_read_closed()
            {
                let listener = Arc::clone(listener.get_ref());
                let writable = Arc::clone(&writable);
                match tokio::task::spawn_blocking(move || handle_next(&listener, &writable)).await {
                    Ok(true) => {}
                    Ok(false) => ready.clear_ready(),
                    Err(_) => return,
                }
            }
        });
        Ok(())
    }
}

/// Handles one pending call. Returns `false` if there is none.
fn handle_next(listener: &OwnedFd, writable: &[PathBuf]) -> bool {
    let mut polled = [PollFd::new(listener, PollFlags::IN)];
    let waiting = rustix::io::retry_on_intr(|| poll(&mut polled, Some(&Timespec::default())));
    if waiting.is_err() || !polled[0].revents().contains(PollFlags::IN) {
        return false;
    }
    // Receiving and responding fail if the caller was interrupted.
    if let Ok(call) = seccompy::receive_notification(listener.as_raw_fd()) {
        let response = match perform(&call, writable) {
            Ok(()) => seccompy::return_syscall(call, 0),
            Err(error) => {
                let number = error.raw_os_error().unwrap_or(libc::EFAULT);
                seccompy::fail_syscall(call, u16::try_from(number).unwrap_or(1))
            }
        };
        let _ = seccompy::send_response(listener.as_raw_fd(), response);
    }
    true
}

fn perform(call: &SeccompNotif, writable: &[PathBuf]) -> io::Result<()> {
    let known = INTERCEPTED_CALLS
        .iter()
        .find(|(number, ..)| *number == libc::c_long::from(call.data.nr));
    let &(_, naming, change) = known.ok_or(Errno::PERM)?;
    let caller = CallingThread(format!("/proc/{}", call.pid).into());
    let arguments = &call.data.args;
    let descriptor = low_u32(arguments[0]).cast_signed();
    let (file, values) = match naming {
        FileArgument::Descriptor => (caller.descriptor(descriptor)?, &arguments[1..]),
        #[cfg(target_arch = "x86_64")]
        FileArgument::Path(flags) => (caller.open(libc::AT_FDCWD, arguments[0], flags)?, &arguments[1..]),
        // This is `futimens`.
        FileArgument::At(_) if arguments[1] == 0 => (caller.descriptor(descriptor)?, &arguments[2..]),
        FileArgument::At(flags) => {
            let flags = AtFlags::from_bits_retain(flags.map_or(0, |position| low_u32(arguments[position])));
            (caller.open(descriptor, arguments[1], flags)?, &arguments[2..])
        }
    };
    let path = format!("/proc/self/fd/{}", file.as_raw_fd());
    let real = fs::read_link(&path)?;
    if !writable
        .iter()
        .flat_map(fs::canonicalize)
        .any(|place| real.starts_with(place))
    {
        return Err(Errno::PERM.into());
    }
    match change {
        AttributeChange::Mode if FileType::from_raw_mode(rustix::fs::fstat(&file)?.st_mode).is_symlink() => {
            Err(Errno::NOTSUP.into())
        }
        AttributeChange::Mode => Ok(rustix::fs::chmod(path, Mode::from_raw_mode(low_u32(values[0])))?),
        AttributeChange::Owner => {
            std::os::unix::fs::chown(path, Some(low_u32(values[0])), Some(low_u32(values[1])))
        }
        AttributeChange::Times(unit) => Ok(rustix::fs::utimensat(
            CWD,
            path,
            &caller.times(values[0], unit)?,
            AtFlags::empty(),
        )?),
    }
}

#[expect(
    clippy::cast_possible_truncation,
    reason = "the kernel also ignores the upper half of such an argument"
)]
const fn low_u32(argument: u64) -> u32 {
    argument as u32
}

/// The `/proc` directory of a thread that is blocked in an intercepted call.
struct CallingThread(PathBuf);

impl CallingThread {
    const FLAGS: OFlags = OFlags::PATH.union(OFlags::CLOEXEC);

    fn descriptor(&self, number: i32) -> Result<OwnedFd, Errno> {
        let name = if number == libc::AT_FDCWD {
            "cwd".to_owned()
        } else {
            format!("fd/{number}")
        };
        let opened = rustix::fs::open(self.0.join(name), Self::FLAGS, Mode::empty());
        opened.map_err(|error| if error == Errno::NOENT { Errno::BADF } else { error })
    }

    /// Opens the file whose path is at `address` in the caller's memory.
    fn open(&self, directory: i32, address: u64, flags: AtFlags) -> io::Result<OwnedFd> {
        let mut bytes = [0; 4096];
        let length = File::open(self.0.join("mem"))?.read_at(&mut bytes, address)?;
        let text = CStr::from_bytes_until_nul(&bytes[..length]).map_err(|_| Errno::NAMETOOLONG)?;
        let path = Path::new(OsStr::from_bytes(text.to_bytes()));
        let directory = self.descriptor(if path.is_absolute() {
            libc::AT_FDCWD
        } else {
            directory
        })?;
        if text.is_empty() && flags.contains(AtFlags::EMPTY_PATH) {
            return Ok(directory);
        }
        // The C library implements `lchmod` with such a path.
        let path = path
            .strip_prefix("/proc/self")
            .map_or_else(|_| path.to_owned(), |own| self.0.join(own));
        let mut how = Self::FLAGS;
        how.set(OFlags::NOFOLLOW, flags.contains(AtFlags::SYMLINK_NOFOLLOW));
        Ok(rustix::fs::openat(directory, path, how, Mode::empty())?)
    }

    fn times(&self, address: u64, unit: Option<i64>) -> io::Result<Timestamps> {
        let time = |index: u64| -> io::Result<Timespec> {
            let number = |position: u64| {
                let mut bytes = [0; 8];
                File::open(self.0.join("mem"))?
                    .read_exact_at(&mut bytes, address.saturating_add(8 * position))?;
                io::Result::Ok(i64::from_ne_bytes(bytes))
            };
            let (seconds, fraction) = match unit {
                _ if address == 0 => (0, UTIME_NOW),
                Some(unit) => (number(2 * index)?, number(2 * index + 1)?.saturating_mul(unit)),
                None => (number(index)?, 0),
            };
            Ok(Timespec {
                tv_sec: seconds,
                tv_nsec: fraction,
            })
        };
        Ok(Timestamps {
            last_access: time(0)?,
            last_modification: time(1)?,
        })
    }
}
