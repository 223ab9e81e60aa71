//! Builds the file system of a `SandboxView` in a new mount namespace.
//!
//! Earlier commands may have planted symlinks in its directories. So the sources are opened first, and mount points are
//! created only after the host's root is unmounted, when no symlink can lead outside.

use std::ffi::{CString, OsString};
use std::fs::{self, File};
use std::io;
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::os::unix::ffi::OsStringExt as _;
use std::os::unix::fs::{FileTypeExt as _, symlink};
use std::path::{Path, PathBuf};

use anthill_contracts::ports::workspace::SandboxView;
use rustix::fs::{CWD, FileType};
use rustix::io::Errno;
use rustix::mount::{
    MountFlags, MountPropagationFlags, MoveMountFlags, OpenTreeFlags, UnmountFlags, mount, mount_bind,
    mount_change, mount_remount, move_mount, open_tree, unmount,
};

use super::{Mount, ViewPlan};

const DEVICE_LINKS: [(&str, &str); 5] = [
    ("/dev/fd", "/proc/self/fd"),
    ("/dev/ptmx", "pts/ptmx"),
    ("/dev/stderr", "fd/2"),
    ("/dev/stdin", "fd/0"),
    ("/dev/stdout", "fd/1"),
];

/// Replaces this process's file system with the one in `plan`, hiding `sockets`. Returns the writable directories.
pub(super) fn enter<'a>(plan: &'a ViewPlan, sockets: &[&Path]) -> io::Result<Vec<&'a Path>> {
    mount_change("/", MountPropagationFlags::PRIVATE | MountPropagationFlags::REC)?;
    let project =
        project_dir(&plan.view).map_err(|error| mount_error("an overlay of the input".as_ref(), &error))?;
    let mut writable = vec![Path::new("/dev/pts")];
    let mut sources = Vec::new();
    for (path, kind) in &plan.mounts {
        let source = match kind {
            Mount::ReadOnly => Some(path),
            Mount::Writable(source) => Some(source),
            Mount::Project => Some(&project),
            Mount::Empty => None,
        };
        writable.extend(matches!(kind, Mount::Writable(_) | Mount::Project).then_some(path.as_path()));
        let flags =
            OpenTreeFlags::OPEN_TREE_CLONE | OpenTreeFlags::OPEN_TREE_CLOEXEC | OpenTreeFlags::AT_RECURSIVE;
        sources.push((
            path,
            source.map(|source| open_tree(CWD, source, flags)).transpose()?,
        ));
    }
    let root = &plan.view.state;
    mount_new("tmpfs", root, "mode=755")?;
    mount_new("proc", &root.join("proc"), "").map_err(|error| mount_error("/proc".as_ref(), &error))?;
    mount_new("devpts", &root.join("dev/pts"), "ptmxmode=666,max=256")?;
    std::env::set_current_dir(root)?;
    rustix::process::pivot_root(".", ".")?;
    unmount(".", UnmountFlags::DETACH)?;
    std::env::set_current_dir("/")?;
    for (path, source) in sources {
        attach(path, source).map_err(|error| mount_error(path, &error))?;
    }
    let links = plan
        .links
        .iter()
        .map(|(link, target)| (link.as_path(), target.as_path()));
    for (link, target) in links.chain(DEVICE_LINKS.map(|(link, target)| (link.as_ref(), target.as_ref()))) {
        // The link may remain from an earlier command.
        let _ = fs::create_dir_all(link.parent().unwrap_or(link)).and_then(|()| symlink(target, link));
    }
    // A read-only mount does not prevent connecting to a socket.
    for socket in sockets
        .iter()
        .filter(|path| fs::metadata(path).is_ok_and(|about| about.file_type().is_socket()))
    {
        mount_bind("/dev/null", *socket)?;
    }
    for (path, flags) in mount_points()?
        .into_iter()
        .filter(|(path, _)| !writable.contains(&path.as_path()))
    {
        match mount_remount(&path, flags | MountFlags::BIND | MountFlags::RDONLY, "") {
            // These errors mean that the program cannot reach the mount either.
            Ok(()) | Err(Errno::NOENT | Errno::INVAL | Errno::ACCESS) => {}
            Err(error) => return Err(mount_error(&path, &error.into())),
        }
    }
    Ok(writable)
}

/// Returns a directory that contains the project as programs see it, mounting an overlay if needed.
fn project_dir(view: &SandboxView) -> io::Result<PathBuf> {
    let Some(mask) = &view.mask else {
        return Ok(view.files.clone());
    };
    let is_hidden = |below: &Path| {
        below
            .ancestors()
            .any(|step| mask.join(step).metadata().is_ok_and(|about| !about.is_dir()))
    };
    for (path, _) in mount_points()? {
        if path != view.path && path.strip_prefix(&view.path).is_ok_and(|below| !is_hidden(below)) {
            return Err(io::Error::other(format!("`{}` is a mount point", path.display())));
        }
    }
    let work = view.state.join("work");
    // `volatile` avoids syncing the whole disk on unmount, but leaves a marker that would prevent the next mount.
    let _ = fs::remove_dir_all(work.join("work"));
    fs::create_dir_all(&work)?;
    // Descriptor paths need no escaping in the mount options.
    let layers = [
        File::open(mask)?,
        File::open(&view.path)?,
        File::open(&view.files)?,
        File::open(&work)?,
    ];
    let [mask, input, files, work] = layers
        .each_ref()
        .map(|layer| format!("/proc/self/fd/{}", layer.as_raw_fd()));
    let merged = view.state.join("merged");
    let options =
        format!("lowerdir={mask}:{input},upperdir={files},workdir={work},index=off,userxattr,volatile");
    mount_new("overlay", &merged, &options)?;
    Ok(merged)
}

fn mount_new(kind: &str, path: &Path, options: &str) -> io::Result<()> {
    fs::create_dir_all(path)?;
    Ok(mount(
        kind,
        path,
        kind,
        MountFlags::NOSUID,
        CString::new(options)?.as_c_str(),
    )?)
}

fn attach(path: &Path, source: Option<OwnedFd>) -> io::Result<()> {
    if path.ancestors().any(Path::is_symlink) {
        return Err(Errno::LOOP.into());
    }
    let Some(source) = source else {
        return mount_new("tmpfs", path, "mode=755");
    };
    if FileType::from_raw_mode(rustix::fs::fstat(&source)?.st_mode).is_dir() {
        fs::create_dir_all(path)?;
    } else if !path.exists() {
        fs::create_dir_all(path.parent().unwrap_or(path))?;
        File::create_new(path)?;
    }
    Ok(move_mount(
        source,
        "",
        CWD,
        path,
        MoveMountFlags::MOVE_MOUNT_F_EMPTY_PATH,
    )?)
}

/// Returns all mount points, with the flags that a remount must preserve.
fn mount_points() -> io::Result<Vec<(PathBuf, MountFlags)>> {
    let table = fs::read("/proc/self/mountinfo")?;
    let mounts = table.split(|byte| *byte == b'\n').filter_map(|line| {
        let mut fields = line.split(|byte| *byte == b' ').skip(4);
        // Special characters are written as a backslash and three octal digits.
        let mut pieces = fields.next()?.split(|byte| *byte == b'\\');
        let mut path = pieces.next()?.to_vec();
        for piece in pieces {
            let (digits, rest) = piece.split_at_checked(3)?;
            path.push(u8::from_str_radix(str::from_utf8(digits).ok()?, 8).ok()?);
            path.extend(rest);
        }
        let flags = fields
            .next()?
            .split(|byte| *byte == b',')
            .map(|option| match option {
                b"nodev" => MountFlags::NODEV,
                b"noexec" => MountFlags::NOEXEC,
                _ => MountFlags::NOSUID,
            });
        Some((OsString::from_vec(path).into(), flags.collect()))
    });
    Ok(mounts.collect())
}

fn mount_error(what: &Path, error: &io::Error) -> io::Error {
    io::Error::other(format!("failed to mount {}: {error}", what.display()))
}
