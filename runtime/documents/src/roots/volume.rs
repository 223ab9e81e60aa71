//! Resolves the symbolic links of a volume that Kubernetes mounts from a `ConfigMap` or a `Secret`.
//!
//! Each name in the volume is a link to `..data/NAME`, and `..data` is a link to a hidden directory such as
//! `..2031_07_04`. Resolving them only yields another path inside the input. That path is then opened without following
//! any link, so a link that changes in between cannot lead outside.

use std::fs;
use std::path::Path;

/// Returns the path, relative to `base`, at which a volume stores the file or directory `below`.
///
/// The result may differ from `below` only by one extra directory, whose name must start with two dots. This
/// ensures that every file has just one name, and that no other hidden file can be reached.
pub(super) fn real_path(base: &Path, below: &str) -> Option<String> {
    let real = fs::canonicalize(base.join(below)).ok()?;
    let real = real.strip_prefix(base).ok()?.to_str()?;
    let (hidden, visible): (Vec<&str>, Vec<&str>) = real.split('/').partition(|name| name.starts_with(".."));
    let is_inside = !real.ends_with(hidden.first()?);
    (hidden.len() == 1 && is_inside && visible.join("/") == below).then(|| real.to_owned())
}
