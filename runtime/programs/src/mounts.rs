//! Detection of `noexec` mounts.

use std::path::Path;

/// Returns whether a path is on a `noexec` mount, or would be once it is created.
#[cfg(target_os = "linux")]
pub fn is_noexec(path: &Path) -> bool {
    use rustix::fs::{StatVfsMountFlags, statvfs};

    let mount = path.ancestors().find_map(|ancestor| statvfs(ancestor).ok());
    mount.is_some_and(|mount| mount.f_flag.contains(StatVfsMountFlags::NOEXEC))
}

/// Returns `false`, because only Linux reports this mount option.
#[cfg(not(target_os = "linux"))]
pub const fn is_noexec(_: &Path) -> bool {
    false
}
