//! Path redaction: the local paths that the server hides from a caller, and the names that replace them.
//!
//! The paths of folders and bundles that only other tenants may use are not replaced. Otherwise a caller could discover them
//! by guessing a path and seeing it replaced.
//!
//! A cluster node shows jobs that other nodes have run. So each node stores its paths, and hides the paths of all
//! nodes, including departed ones.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use anthill_contracts::digest::Digest;
use anthill_contracts::id::TenantId;
use anthill_contracts::ports::control::{ControlRow, ControlSpace, ControlStore};
use anthill_contracts::ports::identity::Caller;
use anthill_contracts::ports::services::PrivatePath;
use anthill_contracts::ports::store::StoreError;
use serde::{Deserialize, Serialize};
use tracing::warn;

use crate::config::{Config, LiveConfig, ServeConfig};
use crate::services::cluster::Cluster;
use crate::services::rows;

/// The subdirectories of the data directory that jobs refer to, with their replacement names.
const DATA_SUBDIRS: [(&str, &str); 5] = [
    ("cache/uploads/*/*", "upload/b3:*"),
    ("cache/bundles/*/*", "[bundle]"),
    ("uploads/*/*", "upload/b3:*"),
    ("bundles/*/*", "[bundle]"),
    ("programs/*", "[program]"),
];

/// The name prefix of the settings rows that hold paths. The rest of the name is the hash of the row's value.
const ROW_PREFIX: &str = "paths/";

/// The number of paths in one row.
const ENTRIES_PER_ROW: usize = 50;

/// The interval between checks for a reloaded configuration.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The private paths of a daemon and of the other nodes of its cluster. Clones share their state.
#[derive(Clone)]
pub(crate) struct PrivatePaths {
    /// The paths that do not change while the daemon runs.
    fixed: Arc<[PrivatePathEntry]>,
    cluster_entries: Arc<Mutex<BTreeSet<PrivatePathEntry>>>,
}

/// The stored form of a private path.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct PrivatePathEntry {
    path: String,
    name: String,
    is_common: bool,
    /// The tenants that may use the path; `None` for all.
    tenants: Option<BTreeSet<TenantId>>,
}

impl PrivatePaths {
    /// Collects a daemon's paths from `config`, which was read from `file`. Blocks on the disk.
    pub(crate) fn new(config: &Config, file: Option<&Path>) -> Self {
        let mut paths = Vec::new();
        let scripts = config.models.scripts.values().map(PathBuf::as_path);
        // The parent of a bare file name is empty, and means the working directory.
        let parents = scripts.chain(file).filter_map(Path::parent);
        for directory in parents.chain([Path::new(".")]).flat_map(path_variants) {
            paths.push(new_entry(&directory, "[daemon]"));
        }
        for data in path_variants(&config.data.dir) {
            paths.push(new_entry(&data, "[data]"));
            paths.extend(DATA_SUBDIRS.map(|(below, name)| PrivatePathEntry {
                is_common: is_top_level(&data),
                ..new_entry(&data.join(below), name)
            }));
        }
        Self {
            fixed: paths.into(),
            cluster_entries: Arc::default(),
        }
    }

    /// Returns the paths to hide from a caller. If a path occurs twice, its later entry supplies the replacement name.
    pub(crate) fn for_caller(&self, caller: &Caller, serve: &ServeConfig) -> Arc<[PrivatePath]> {
        if caller.is_owner {
            return Arc::default();
        }
        let is_visible = |entry: &PrivatePathEntry| {
            let limited = entry.tenants.as_ref().zip(caller.tenant.as_ref());
            entry.path != "/" && limited.is_none_or(|(tenants, tenant)| tenants.contains(tenant))
        };
        let own = self.local_entries(serve);
        let of_cluster = self
            .cluster_entries
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        let others = of_cluster.iter().filter(|entry| !own.contains(entry));
        let visible = others.chain(&own).filter(|entry| is_visible(entry));
        let paths = visible.map(|entry| PrivatePath {
            path: entry.path.clone(),
            name: entry.name.clone(),
            is_common: entry.is_common,
        });
        paths.collect()
    }

    fn local_entries(&self, serve: &ServeConfig) -> Vec<PrivatePathEntry> {
        let listed = serve
            .bundles
            .iter()
            .chain(&serve.folders)
            .map(|(name, entry)| PrivatePathEntry {
                tenants: entry.tenants.clone(),
                ..new_entry(&entry.resolved, name)
            });
        self.fixed.iter().cloned().chain(listed).collect()
    }

    /// Subscribes to the paths that the cluster's nodes store, so that they are hidden too.
    pub(crate) fn follow(&self, cluster: &Cluster, control: Arc<dyn ControlStore>) {
        let paths = self.clone();
        cluster.on_change(&[ControlSpace::Settings], move || {
            let paths = paths.clone();
            let control = Arc::clone(&control);
            Box::pin(async move { Ok(paths.load(&*control).await?) })
        });
    }

    /// Stores this node's paths in its cluster's control rows, at startup and after each reload. Does nothing outside a
    /// cluster.
    pub(crate) async fn publish(self, control: Option<Arc<dyn ControlStore>>, live: LiveConfig) {
        let Some(control) = control else { return };
        let mut stored = None;
        loop {
            let serve = live.now();
            if !stored.as_ref().is_some_and(|stored| Arc::ptr_eq(stored, &serve)) {
                match self.store(&*control, &serve).await {
                    Err(StoreError::Unavailable { .. }) => {}
                    outcome => {
                        if let Err(error) = outcome {
                            warn!(%error, "cannot store this node's paths, so other nodes do not hide them");
                        }
                        stored = Some(serve);
                    }
                }
            }
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    }

    async fn store(&self, control: &dyn ControlStore, serve: &ServeConfig) -> Result<(), StoreError> {
        for entries in self.local_entries(serve).chunks(ENTRIES_PER_ROW) {
            let value = serde_json::to_vec(entries).expect("names and flags are valid JSON");
            let row = ControlRow {
                name: format!("{ROW_PREFIX}{}", Digest::of(&value)),
                version: 0,
                value,
            };
            control.swap(ControlSpace::Settings, row).await?;
        }
        Ok(())
    }

    async fn load(&self, control: &dyn ControlStore) -> Result<(), StoreError> {
        let rows = rows::with_prefix(control, ControlSpace::Settings, ROW_PREFIX).await?;
        let read = rows
            .iter()
            .filter_map(|row| serde_json::from_slice::<Vec<PrivatePathEntry>>(&row.value).ok());
        let mut of_cluster = self
            .cluster_entries
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        of_cluster.extend(read.flatten());
        Ok(())
    }
}

fn new_entry(path: &Path, name: &str) -> PrivatePathEntry {
    PrivatePathEntry {
        path: path.to_string_lossy().into_owned(),
        name: name.to_owned(),
        is_common: true,
        tenants: None,
    }
}

/// Returns a directory's absolute path, both with and without symbolic links resolved.
fn path_variants(directory: &Path) -> BTreeSet<PathBuf> {
    let directory = Path::new(".").join(directory);
    let absolute = std::path::absolute(&directory).map(|path| path.components().collect());
    absolute.into_iter().chain(directory.canonicalize()).collect()
}

/// Whether a directory is directly below the root, like `/data`. Such a path is so common that any document
/// may mention it.
fn is_top_level(directory: &Path) -> bool {
    directory.parent() == Some(Path::new("/"))
}
