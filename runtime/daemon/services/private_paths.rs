//! The paths of this machine that the server hides from a caller, and the names that it shows instead.
//!
//! Entries for other tenants are left out. A caller could otherwise find them by guessing a path and seeing it replaced.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anthill_contracts::ports::colony::PrivatePath;
use anthill_contracts::ports::identity::Caller;

use crate::config::{Config, Listed, ServeConfig};

/// The directories below the data directory that jobs refer to, with their names.
const IN_DATA: [(&str, &str); 3] = [
    ("uploads/*/*", "upload/b3:*"),
    ("bundles/*/*", "[bundle]"),
    ("programs/*", "[program]"),
];

/// The private paths that do not change while the daemon runs.
pub(crate) struct PrivatePaths(Vec<PrivatePath>);

impl PrivatePaths {
    /// Collects the paths of a daemon with this configuration, which was read from this file. Blocks on the disk.
    pub(crate) fn new(config: &Config, file: Option<&Path>) -> Self {
        let mut paths = Vec::new();
        let scripts = config.models.scripts.values().map(PathBuf::as_path);
        // The parent of a bare file name is empty, and means the working directory.
        let parents = scripts.chain(file).filter_map(Path::parent);
        for directory in parents.chain([Path::new(".")]).flat_map(spellings) {
            paths.push(private(&directory, "[daemon]"));
        }
        for data in spellings(&config.data.dir) {
            paths.push(private(&data, "[data]"));
            paths.extend(IN_DATA.map(|(below, name)| PrivatePath {
                is_common: is_top_level(&data),
                ..private(&data.join(below), name)
            }));
        }
        Self(paths)
    }

    /// Returns the paths to hide from a caller. Of two equal paths, the later one applies.
    pub(crate) fn of(&self, caller: &Caller, serve: &ServeConfig) -> Arc<[PrivatePath]> {
        if caller.is_owner {
            return Arc::default();
        }
        let is_visible = |entry: &Listed| caller.tenant.as_ref().is_none_or(|tenant| entry.is_for(tenant));
        let mut paths = self.0.clone();
        for (name, bundle) in serve.bundles.iter().filter(|(_, entry)| is_visible(entry)) {
            paths.push(private(&bundle.resolved, name));
        }
        for (name, folder) in serve.folders.iter().filter(|(_, entry)| is_visible(entry)) {
            paths.push(private(&folder.resolved, name));
        }
        paths.retain(|private| private.path != "/");
        paths.into()
    }
}

fn private(path: &Path, name: &str) -> PrivatePath {
    PrivatePath {
        path: path.to_string_lossy().into_owned(),
        name: name.to_owned(),
        is_common: true,
    }
}

/// Returns a directory's absolute path with and without symbolic links.
fn spellings(directory: &Path) -> BTreeSet<PathBuf> {
    let directory = Path::new(".").join(directory);
    let absolute = std::path::absolute(&directory).map(|path| path.components().collect());
    absolute.into_iter().chain(directory.canonicalize()).collect()
}

/// Whether a directory is one such as `/data`, which any document may mention.
fn is_top_level(directory: &Path) -> bool {
    directory.parent() == Some(Path::new("/"))
}
