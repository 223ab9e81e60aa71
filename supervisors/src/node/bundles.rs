//! Loads and caches the bundles of a node's jobs: the built-in default bundle, and the bundles that jobs supply.
//!
//! A job's journal names its bundle by content address, and the bundle is stored as a blob with the journal. A resumed
//! job therefore gets the roles that it started with, even if their directory has changed.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};

use anthill_bundle::roles::Roles;
use anthill_contracts::digest::{Blob, Digest};
use anthill_contracts::fault::UserError;
use anthill_contracts::job::bundle::{Bundle, BundleRef};
use anthill_contracts::job::plan::PlanNode;
use anthill_contracts::job::spec::{JobSpec, Shape};
use anthill_contracts::ports::program::ProgramFiles;
use anthill_contracts::ports::store::Store;
use anthill_contracts::ports::tool::ToolSpec;
use anthill_contracts::{codes, stored};

use super::{BundlePorts, workspace};

/// Loads a bundle from a directory, with the files that its programs need. Performs blocking I/O.
pub type OpenBundle = Arc<dyn Fn(&Path) -> Result<(Bundle, ProgramFiles), UserError> + Send + Sync>;

/// Maximum number of cached bundles, not counting the default bundle.
const CACHED_MAX: usize = 64;

/// A cache of loaded bundles.
#[derive(Clone)]
pub(crate) struct BundleCache {
    open: OpenBundle,
    /// The node's built-in tools.
    tools: Arc<[ToolSpec]>,
    default_bundle: Arc<PreparedBundle>,
    cached: Arc<Mutex<BTreeMap<Digest, Arc<Roles>>>>,
}

/// A loaded bundle with its serialized form.
pub(crate) struct PreparedBundle {
    pub(crate) roles: Arc<Roles>,
    pub(crate) body: Blob,
}

impl PreparedBundle {
    pub(crate) fn new(roles: Arc<Roles>) -> Result<Self, UserError> {
        Ok(Self {
            body: serialize_bundle(roles.bundle())?,
            roles,
        })
    }

    /// Returns all blobs that must be stored for this bundle.
    pub(crate) fn blobs(&self) -> Vec<Blob> {
        let files = self.roles.files().files.values();
        std::iter::once(&self.body).chain(files).cloned().collect()
    }
}

impl BundleCache {
    /// Creates a cache that contains only the default bundle.
    pub(crate) fn new(ports: &BundlePorts, tools: Arc<[ToolSpec]>) -> Result<Self, UserError> {
        let default = PreparedBundle {
            body: serialize_bundle(&ports.usual)?,
            roles: build_roles(ports.usual.clone(), ProgramFiles::default(), &tools)?,
        };
        Ok(Self {
            open: Arc::clone(&ports.open),
            default_bundle: Arc::new(default),
            tools,
            cached: Arc::default(),
        })
    }

    /// Loads the bundle of a job that is about to be submitted, and returns the spec as it will be journaled. If the job's
    /// own plan needs no agents, the spec is returned unchanged instead of being bound to the stored bundle.
    pub(crate) async fn load_for_new_job(
        &self,
        spec: Arc<JobSpec>,
    ) -> Result<(Arc<JobSpec>, Arc<PreparedBundle>), UserError> {
        let kept = match &spec.bundle {
            Some(BundleRef::Folder(path)) => {
                let bundles = self.clone();
                let path = path.clone();
                let opening = tokio::task::spawn_blocking(move || bundles.open(&path));
                let opened = opening
                    .await
                    .map_err(|error| UserError::new(&codes::DEFECT, error))??;
                Arc::new(opened)
            }
            Some(BundleRef::Kept { name, .. }) => {
                let message =
                    format!("the bundle `{name}` is specified by its digest; specify its directory");
                return Err(UserError::new(&codes::SPEC_VALUE, message));
            }
            None => Arc::clone(&self.default_bundle),
        };
        let kept = match workspace::with_apply_tool(&spec, kept.roles.bundle())? {
            None => kept,
            Some(bundle) => Arc::new(PreparedBundle {
                body: serialize_bundle(&bundle)?,
                roles: build_roles(bundle, ProgramFiles::clone(kept.roles.files()), &self.tools)?,
            }),
        };
        let own_plan = spec.plan.as_ref().filter(|_| spec.shape == Shape::Plan);
        if own_plan.is_some_and(|plan| !plan.iter().any(PlanNode::produces_output)) {
            return Ok((spec, kept));
        }
        Ok((self.bind_to_spec(JobSpec::clone(&spec), &kept), kept))
    }

    /// Like [`Self::load_for_new_job`], but for a fork that uses its parent's bundle.
    pub(crate) async fn load_for_fork(
        &self,
        spec: Arc<JobSpec>,
        store: &dyn Store,
    ) -> Result<(Arc<JobSpec>, Arc<PreparedBundle>), UserError> {
        let kept = PreparedBundle::new(self.load_roles(Some(&spec), store).await?)?;
        let spec = if spec.bundle.is_some() {
            self.bind_to_spec(JobSpec::clone(&spec), &kept)
        } else {
            spec
        };
        Ok((spec, Arc::new(kept)))
    }

    /// Caches a bundle, and returns `spec` with a reference to it by content address.
    pub(crate) fn bind_to_spec(&self, spec: JobSpec, prepared_bundle: &PreparedBundle) -> Arc<JobSpec> {
        let address = prepared_bundle.body.digest();
        self.cache(address, &prepared_bundle.roles);
        let bundle = BundleRef::Kept {
            name: prepared_bundle.roles.bundle().name.clone(),
            address,
        };
        Arc::new(JobSpec {
            bundle: Some(bundle),
            ..spec
        })
    }

    /// Returns the roles of a job that was already submitted.
    pub(crate) async fn load_roles(
        &self,
        spec: Option<&JobSpec>,
        store: &dyn Store,
    ) -> Result<Arc<Roles>, UserError> {
        self.load_roles_with(spec, &[], store).await
    }

    /// Like [`Self::load_roles`], but looks in `unstored` before the store. The blobs of a new job are not stored until its
    /// lead has started, and other jobs may have evicted its bundle from the cache by then.
    pub(crate) async fn load_roles_with(
        &self,
        spec: Option<&JobSpec>,
        unstored: &[Blob],
        store: &dyn Store,
    ) -> Result<Arc<Roles>, UserError> {
        let Some(BundleRef::Kept { address, .. }) = spec.and_then(|spec| spec.bundle.as_ref()) else {
            return Ok(Arc::clone(&self.default_bundle.roles));
        };
        if *address == self.default_bundle.body.digest() {
            return Ok(Arc::clone(&self.default_bundle.roles));
        }
        if let Some(roles) = self.get_cached(*address) {
            return Ok(roles);
        }
        let load = async |digest: Digest| match unstored.iter().find(|blob| blob.digest() == digest) {
            Some(blob) => Ok(blob.clone()),
            None => store.blob(digest).await,
        };
        let body = load(*address).await?;
        let bundle: Bundle = stored::decode_json("the job's bundle", body.bytes())?;
        let mut files = BTreeMap::new();
        for (path, digest) in &bundle.files {
            files.insert(path.clone(), load(*digest).await?);
        }
        let roles = build_roles(bundle, ProgramFiles::new(files), &self.tools)?;
        self.cache(*address, &roles);
        Ok(roles)
    }

    /// Loads a bundle from a directory. Performs blocking I/O.
    fn open(&self, path: &Path) -> Result<PreparedBundle, UserError> {
        let (bundle, files) = (self.open)(path)?;
        let body = serialize_bundle(&bundle)?;
        let roles = match self.get_cached(body.digest()) {
            Some(roles) => roles,
            None => build_roles(bundle, files, &self.tools)?,
        };
        Ok(PreparedBundle { roles, body })
    }

    fn get_cached(&self, address: Digest) -> Option<Arc<Roles>> {
        let ready = self.cached.lock().unwrap_or_else(PoisonError::into_inner);
        ready.get(&address).cloned()
    }

    fn cache(&self, address: Digest, roles: &Arc<Roles>) {
        let mut ready = self.cached.lock().unwrap_or_else(PoisonError::into_inner);
        if ready.len() >= CACHED_MAX && !ready.contains_key(&address) {
            ready.clear();
        }
        ready.insert(address, Arc::clone(roles));
    }
}

fn serialize_bundle(bundle: &Bundle) -> Result<Blob, UserError> {
    let body = serde_json::to_vec(bundle).map_err(|error| UserError::new(&codes::BUNDLE_INVALID, error))?;
    Ok(Blob::new(body))
}

fn build_roles(bundle: Bundle, files: ProgramFiles, tools: &[ToolSpec]) -> Result<Arc<Roles>, UserError> {
    let roles =
        Roles::new(Arc::new(bundle)).map_err(|error| UserError::new(&codes::BUNDLE_INVALID, error))?;
    Ok(Arc::new(roles.with_files(files).with_node_tools(tools)))
}

#[cfg(test)]
mod tests;
