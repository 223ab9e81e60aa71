//! Admission control for submitted jobs, and document uploads.
//!
//! The owner of the data directory can read whatever the process can, so the owner's absolute paths are used unchanged.
//! Other callers refer to a folder or bundle by its name in the configuration, or to an upload of their tenant. Every
//! component of such a path is validated before it is joined to a local path, and the result must stay inside its root after
//! symlinks are resolved. Errors repeat the requested name and never reveal a local path. An entry that is restricted to
//! other tenants is treated as missing.
//!
//! A single daemon journals the resolved paths. A cluster journals the names, because the paths differ between nodes.
//!
//! A tenant's configured limits, such as its allowed models, apply to all its jobs, even if the owner submits them.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::future::ready;
use std::io::{self, BufReader, BufWriter, Read, Write};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anthill_actors::metrics::record_refused_action;
use anthill_actors::planner;
use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::{ModelName, TenantId};
use anthill_contracts::job::bundle::BundleRef;
use anthill_contracts::job::document::{SkipReason, SkippedFile};
use anthill_contracts::job::spec::{InputSpec, JobSpec};
use anthill_contracts::job::workspace::{BASH, WorkspaceSpec};
use anthill_contracts::knowledge::signal::Visibility;
use anthill_contracts::ports::cluster::Resources;
use anthill_contracts::ports::files::{FileKey, FileKind};
use anthill_contracts::ports::identity::Caller;
use anthill_contracts::ports::services::{JobAdmission, PortFuture, Upload, Uploads};
use anthill_contracts::ports::sources::{DocumentListing, InputSources, SourceError};
use anthill_contracts::ports::store::StoreError;
use anthill_documents::{FolderSources, SourceLimits};
use anthill_store::{BundleFolder, UploadFolder};
use futures::StreamExt as _;
use futures::executor::block_on;
use futures::stream::{self, BoxStream};
use tokio::io::{AsyncSeekExt as _, AsyncWriteExt as _};
use tokio::sync::mpsc;

use self::needs::NodeResources;
use crate::config::{LiveConfig, ServedDirectory};
use crate::services::files::DaemonFiles;
use crate::services::files::inputs::{self, InputLocation, resolve_within};
use crate::{boot, bundles, display, notices};

pub mod needs;

/// The provider whose models are script files with canned responses.
const SCRIPTED: &str = "scripted";

/// Maximum number of inputs per job, unless the caller owns the data directory. The limit exists because the time to open
/// the inputs grows faster than linearly.
const INPUTS_MAX: usize = 100;

/// Maximum number of characters of an invalid name that an error repeats.
const SHOWN_CHARS_MAX: usize = 80;

/// The size of one chunk of a streamed archive.
const CHUNK_BYTES: usize = 256 * 1024;

/// Maximum number of chunks that are packed ahead of the stream's reader.
const CHUNKS_AHEAD: usize = 4;

/// An archive as a stream of chunks.
type ArchiveStream = BoxStream<'static, io::Result<Vec<u8>>>;

/// Admission for in-process callers, which accepts every job.
pub struct UnrestrictedAdmission;

impl JobAdmission for UnrestrictedAdmission {
    fn admit(&self, _: &Caller, spec: JobSpec) -> Result<JobSpec, UserError> {
        Ok(JobSpec {
            submitter: None,
            ..spec
        })
    }
}

/// Finds the active version of the bundle that a tenant pushed under a name. Blocks on the store.
pub type FindPushedBundle = Arc<dyn Fn(&TenantId, &str) -> Result<Option<PathBuf>, UserError> + Send + Sync>;

/// Admission for a daemon's callers, which resolves names and enforces tenant limits.
pub struct DaemonAdmission {
    /// The current configuration, with the named folders and bundles and the tenants' limits.
    pub serve: LiveConfig,
    /// The names of the scripts that callers may use as models.
    pub scripts: BTreeSet<String>,
    /// The callers' uploads.
    pub files: DaemonFiles,
    /// Looks up the bundles that callers have pushed.
    pub find_pushed: FindPushedBundle,
    /// The node's resources; `None` outside a cluster, where jobs are not matched to nodes.
    pub resources: Option<NodeResources>,
}

impl JobAdmission for DaemonAdmission {
    fn admit(&self, caller: &Caller, mut spec: JobSpec) -> Result<JobSpec, UserError> {
        if let Some(own) = &caller.tenant {
            spec.tenant = own.clone();
        }
        if !caller.is_owner {
            check_inputs(&spec)?;
            check_share(caller, &spec)?;
        }
        restrict_workspace(caller, &mut spec)?;
        let table = spec.rows.as_mut().map(|rows| &mut rows.path);
        for path in spec.inputs.iter_mut().map(|input| &mut input.path).chain(table) {
            if !is_trusted_path(caller, path) {
                *path = self.resolve_input(path, [&spec.tenant, &caller.acting_tenant()])?;
            }
        }
        let named = spec.bundle.take();
        let bundle = named
            .clone()
            .map(|named| self.resolve_bundle(caller, &spec.tenant, named));
        spec.bundle = bundle.transpose()?;
        self.check_models(caller, &spec, named.as_ref())?;
        check_commands(&spec)?;
        spec.submitter = Some(caller.name.clone());
        Ok(spec)
    }

    fn readmit(&self, spec: &JobSpec) -> Result<(), UserError> {
        let serve = self.serve.now();
        let tenant = &spec.tenant;
        let is_folder_lost = |input: &InputSpec| {
            if let InputLocation::Folder(name, _) = InputLocation::parse(&input.path, tenant) {
                return are_for_other_tenants(serve.folders.get(name).into_iter(), tenant);
            }
            let holds = |folder: &&ServedDirectory| {
                folder
                    .path
                    .canonicalize()
                    .is_ok_and(|root| input.path.starts_with(root))
            };
            !self.files.is_upload_storage(&input.path)
                && are_for_other_tenants(serve.folders.values().filter(holds), tenant)
        };
        // A job records the name that its bundle declares, which may differ from the bundle's key in the
        // configuration.
        let is_bundle_lost = |name: &str| {
            let has_name = |entry: &&ServedDirectory| {
                bundles::open(&entry.path).is_ok_and(|roles| roles.bundle().name == name)
            };
            let is_lost = name != bundles::default_bundle().bundle().name
                && are_for_other_tenants(serve.bundles.values().filter(has_name), tenant)
                && (self.find_pushed)(tenant, name)?.is_none();
            Ok::<_, UserError>(is_lost)
        };
        let bundle = spec.bundle.as_ref().and_then(BundleRef::name);
        if !spec.inputs.iter().any(is_folder_lost) && !bundle.map_or(Ok(false), is_bundle_lost)? {
            return Ok(());
        }
        let message = format!(
            "the job's inputs or bundle are no longer available to tenant `{tenant}`: ask the operator for access"
        );
        Err(UserError::new(&codes::CALLER_REFUSED, message))
    }

    fn check_fork(&self, caller: &Caller, spec: &JobSpec) -> Result<(), UserError> {
        let serve = self.serve.now();
        let tenant = &spec.tenant;
        let is_open = |input: &InputSpec| match InputLocation::parse(&input.path, tenant) {
            InputLocation::Upload(..) | InputLocation::Folder(..) => true,
            InputLocation::Local => {
                let mut folders = serve.folders.values().filter(|folder| folder.is_for(tenant));
                folders.any(|folder| input.path.starts_with(&folder.resolved))
                    && !self.files.is_upload_storage(&input.path)
            }
        };
        let is_privileged = spec
            .workspace
            .as_ref()
            .is_some_and(|workspace| workspace.hidden || workspace.apply);
        // A job records the name that its bundle declares, which may differ from the bundle's key in the
        // configuration.
        let is_offered = |name: &str| {
            let has_name = |entry: &ServedDirectory| {
                entry.is_for(tenant)
                    && bundles::open(&entry.path).is_ok_and(|roles| roles.bundle().name == name)
            };
            let is_listed =
                name == bundles::default_bundle().bundle().name || serve.bundles.values().any(has_name);
            Ok::<_, UserError>(is_listed || (self.find_pushed)(tenant, name)?.is_some())
        };
        let bundle = spec.bundle.as_ref().and_then(BundleRef::name);
        if caller.is_owner
            || spec.inputs.iter().all(is_open) && !is_privileged && bundle.map_or(Ok(true), is_offered)?
        {
            return Ok(());
        }
        Err(UserError::new(
            &codes::CALLER_REFUSED,
            "the job has inputs or a bundle that only the daemon's owner may use",
        ))
    }

    fn offers(&self) -> Resources {
        let equipment = self.resources.as_ref();
        equipment.map_or_else(Resources::new, |equipment| equipment.offers(&self.serve.now()))
    }

    fn needs(&self, spec: &JobSpec) -> Resources {
        let Some(equipment) = &self.resources else {
            return Resources::new();
        };
        let roles = match &spec.bundle {
            Some(BundleRef::Kept { address, .. }) => equipment.roles(*address),
            None if spec.submitter.is_some() => Some(Arc::clone(bundles::default_bundle())),
            _ => return self.needs_before_admission(spec),
        };
        let mut needs = needs::for_inputs(spec);
        // If the roles cannot be read now, the node that claims the job computes the remaining needs.
        if let Some(roles) = roles {
            needs.extend(needs::for_roles(spec, &roles));
            needs.extend(needs::for_prices(spec, &roles));
        }
        needs
    }

    fn met(&self, mut needs: Resources) -> Resources {
        if let Some(equipment) = self.resources.as_ref().filter(|_| !needs.is_empty()) {
            let offers = self.offers();
            needs.retain(|need| equipment.meets(need, &offers));
        }
        needs
    }

    /// Model calls need a limit of their own, because a call continues after its client has disconnected.
    fn calls_max(&self) -> usize {
        self.serve.now().connections_max
    }

    fn jobs_max(&self, tenant: &TenantId) -> Option<usize> {
        self.serve.now().tenant(tenant).jobs_max
    }

    fn queues(&self) -> BTreeMap<TenantId, usize> {
        let serve = self.serve.now();
        let queues = serve.tenants.iter().filter_map(|(tenant, limits)| {
            Some((tenant.clone(), limits.queue_max.filter(|most| *most > 0)?))
        });
        queues.collect()
    }
}

/// Whether `entries` is non-empty and `tenant` may use none of them.
fn are_for_other_tenants<'a>(entries: impl Iterator<Item = &'a ServedDirectory>, tenant: &TenantId) -> bool {
    entries.map(|entry| entry.is_for(tenant)).max() == Some(false)
}

/// Whether a path is used unchanged instead of being resolved as a name.
fn is_trusted_path(caller: &Caller, path: &Path) -> bool {
    caller.is_owner && path.is_absolute()
}

impl DaemonAdmission {
    /// Returns the resources that a job needs, before the job has passed admission. Reads only bundles that are available to
    /// the job's tenant, because the caller's permissions have not been checked yet.
    fn needs_before_admission(&self, spec: &JobSpec) -> Resources {
        let mut needs = needs::for_inputs(spec);
        let roles = match &spec.bundle {
            None => Some(Arc::clone(bundles::default_bundle())),
            Some(BundleRef::Kept { .. }) => None,
            Some(BundleRef::Folder(path)) if path.is_absolute() => {
                needs.insert(needs::for_path(path));
                None
            }
            Some(BundleRef::Folder(name)) => {
                let place = self.find_bundle(&spec.tenant, name);
                if place == Ok(None) || self.configured_bundle(&spec.tenant, name).is_some() {
                    needs.insert(format!("bundle:{}@{}", name.display(), spec.tenant));
                }
                place.ok().flatten().and_then(|place| bundles::open(&place).ok())
            }
        };
        // An invalid job needs nothing for its roles, because any node can reject it.
        if let Some(roles) = roles.filter(|roles| planner::validate_spec(spec, roles).is_ok()) {
            needs.extend(needs::for_roles(spec, &roles));
        }
        needs
    }

    /// Returns the path or name under which an input is journaled. `tenants[0]` is the job's tenant. An upload is looked up
    /// in that tenant first, and then in `tenants[1]`.
    fn resolve_input(&self, path: &Path, tenants: [&TenantId; 2]) -> Result<PathBuf, UserError> {
        let serve = self.serve.now();
        let refused = || {
            let message = format!(
                "invalid input `{}`: expected an upload, or a path in one of these directories: {}",
                display_path(path),
                format_allowed_names(&serve.folders, tenants[0])
            );
            UserError::new(&codes::INPUT_MISSING, message)
        };
        let parts = safe_components(path).ok_or_else(refused)?;
        let (name, (full, below)) = match parts[..] {
            [UploadFolder::PATH_PREFIX, name, ref below @ ..] => {
                let (key, root) = self.find_upload(name, tenants)?.ok_or_else(|| {
                    let message = format!("the tenant has no upload `{}`", display_path(path));
                    UserError::new(&codes::UPLOAD_NOT_FOUND, message)
                })?;
                let found = resolve_within(&root, &PathBuf::from_iter(below));
                (inputs::upload_name(&key, tenants[0]), found.ok_or_else(refused)?)
            }
            [name, ref below @ ..] => {
                let folder = serve.folders.get(name).filter(|folder| folder.is_for(tenants[0]));
                let found =
                    folder.and_then(|folder| resolve_within(&folder.path, &PathBuf::from_iter(below)));
                // A configured folder may contain the data directory, and thus every tenant's uploads.
                let found = found.filter(|(full, _)| !self.files.is_upload_storage(full));
                (name.to_owned(), found.ok_or_else(refused)?)
            }
            [] => return Err(refused()),
        };
        if !self.files.is_shared() {
            return Ok(full);
        }
        Ok(Path::new(&name).iter().chain(&below).collect())
    }

    /// Finds an upload by name, trying the tenants in order.
    fn find_upload(
        &self,
        name: &str,
        tenants: [&TenantId; 2],
    ) -> Result<Option<(FileKey, PathBuf)>, StoreError> {
        let Ok(digest) = name.parse() else {
            return Ok(None);
        };
        for tenant in tenants {
            let key = FileKey {
                tenant: tenant.clone(),
                kind: FileKind::Upload,
                digest,
            };
            if let Some(root) = block_on(self.files.store.fetch(key.clone()))? {
                return Ok(Some((key, root)));
            }
        }
        Ok(None)
    }

    /// Resolves a caller's bundle reference to a local directory.
    fn resolve_bundle(
        &self,
        caller: &Caller,
        tenant: &TenantId,
        named: BundleRef,
    ) -> Result<BundleRef, UserError> {
        let serve = self.serve.now();
        let refused = |name: &Path| {
            let message = format!(
                "invalid bundle `{}`: expected one that the tenant has pushed or its worker has declared (see `anthill bundle list`), or one of these: {}",
                display_path(name),
                format_allowed_names(&serve.bundles, tenant)
            );
            Err(UserError::new(&codes::BUNDLE_INVALID, message))
        };
        match named {
            BundleRef::Folder(path) if is_trusted_path(caller, &path) => Ok(BundleRef::Folder(path)),
            BundleRef::Folder(name) => {
                let Some(place) = self.find_bundle(tenant, &name)? else {
                    return refused(&name);
                };
                Ok(BundleRef::Folder(std::path::absolute(&place).unwrap_or(place)))
            }
            // Reject a content address, which would let a caller use another tenant's bundle.
            BundleRef::Kept { name, .. } => refused(Path::new(&name)),
        }
    }

    /// Finds a bundle by name: first in the configuration, then among the built-in bundles, then among those the tenant
    /// has pushed.
    fn find_bundle(&self, tenant: &TenantId, name: &Path) -> Result<Option<PathBuf>, UserError> {
        match (self.configured_bundle(tenant, name), name.to_str()) {
            (None, Some(name)) => bundles::built_in_path(name)
                .map_or_else(|| (self.find_pushed)(tenant, name), |path| Ok(Some(path))),
            (listed, _) => Ok(listed),
        }
    }

    fn configured_bundle(&self, tenant: &TenantId, name: &Path) -> Option<PathBuf> {
        let serve = self.serve.now();
        let listed = serve.bundles.get(name.to_str()?);
        listed
            .filter(|bundle| bundle.is_for(tenant))
            .map(|bundle| bundle.path.clone())
    }

    /// Rejects models that the tenant may not use. Also rejects a scripted model that is not in the configuration, because
    /// its script is a local file. The data directory's owner may use any script.
    fn check_models(
        &self,
        caller: &Caller,
        spec: &JobSpec,
        named: Option<&BundleRef>,
    ) -> Result<(), UserError> {
        let tenant = self.serve.now().tenant(&spec.tenant);
        if caller.is_owner && tenant.models.is_empty() {
            return Ok(());
        }
        let roles = match (&spec.bundle, named) {
            (Some(BundleRef::Folder(folder)), Some(BundleRef::Folder(name))) => {
                Some(bundles::open_for(caller, &display_path(name), folder)?)
            }
            _ => None,
        };
        let of_roles = roles.iter().flat_map(|roles| roles.bundle().roles.values());
        let mut models = spec.models(of_roles);
        // Do not check the default model: if the job sets none, agents in SDK workers name a model in each
        // call.
        if roles
            .as_ref()
            .is_some_and(|roles| planner::is_worker_bundle(roles.bundle()))
        {
            models.remove(&ModelName::default());
        }
        for model in models.into_iter().chain(&spec.review.model) {
            if !tenant.allows(model) {
                record_refused_action(&spec.tenant, "allow_list");
                let message = format!(
                    "invalid model `{}`: expected one that tenant `{}` may use: {}",
                    display::shorten(&model.to_string(), SHOWN_CHARS_MAX),
                    spec.tenant,
                    tenant.models.join(", ")
                );
                return Err(UserError::new(&codes::MODEL_UNKNOWN, message));
            }
            if !caller.is_owner {
                self.check_script(model)?;
            }
        }
        Ok(())
    }

    fn check_script(&self, model: &ModelName) -> Result<(), UserError> {
        if model.provider() != SCRIPTED || self.scripts.contains(model.name()) {
            return Ok(());
        }
        let name = display::shorten(&model.to_string(), SHOWN_CHARS_MAX);
        let message =
            format!("invalid model `{name}`: expected a script that the daemon's configuration lists");
        Err(UserError::new(&codes::MODEL_UNKNOWN, message))
    }
}

fn check_inputs(spec: &JobSpec) -> Result<(), UserError> {
    let inputs = spec.inputs.len();
    if inputs <= INPUTS_MAX {
        return Ok(());
    }
    let message = format!("the job has {inputs} inputs; the limit is {INPUTS_MAX}");
    Err(UserError::new(&codes::REQUEST_INVALID, message))
}

/// Restricts a job's workspace: excludes hidden files, and rejects the `apply` option. Does nothing if the caller owns the
/// data directory and all inputs are absolute paths.
fn restrict_workspace(caller: &Caller, spec: &mut JobSpec) -> Result<(), UserError> {
    let is_own = spec
        .inputs
        .iter()
        .all(|input| is_trusted_path(caller, &input.path));
    let Some(workspace) = spec.workspace.as_mut().filter(|_| !is_own) else {
        return Ok(());
    };
    workspace.hidden = false;
    if workspace.apply {
        let message = "only the daemon's owner can have a patch applied, on the daemon's machine: remove `apply`, and use `git apply`";
        return Err(UserError::new(&codes::CALLER_REFUSED, message));
    }
    Ok(())
}

/// Rejects a job that has a workspace and a pushed bundle in which a role uses the built-in `bash` tool. A job without a
/// workspace passes, because its roles are not offered `bash`.
fn check_commands(spec: &JobSpec) -> Result<(), UserError> {
    let (Some(_), Some(BundleRef::Folder(path))) = (&spec.workspace, &spec.bundle) else {
        return Ok(());
    };
    if BundleFolder::read(path).is_none() {
        return Ok(());
    }
    let roles = bundles::open(path)?;
    let mut all = roles
        .bundle()
        .roles
        .iter()
        .filter(|_| !roles.bundle().tools.contains_key(BASH));
    let Some((name, _)) = all.find(|(_, role)| role.tools.iter().any(|tool| tool == BASH)) else {
        return Ok(());
    };
    let message = format!(
        "the role `{name}` has `bash`, which a pushed bundle may not use: give it `disallowedTools: Bash`, or ask the operator \
         to list the bundle"
    );
    Err(UserError::new(&codes::CALLER_REFUSED, message))
}

/// Rejects sharing knowledge publicly if the caller is limited to one tenant, because the authors of that tenant's documents
/// could then influence every tenant's agents. Sharing with a group is allowed, since its members opt in.
fn check_share(caller: &Caller, spec: &JobSpec) -> Result<(), UserError> {
    if caller.tenant.is_none() || spec.knowledge.share != Visibility::Public {
        return Ok(());
    }
    let message = format!(
        "{} is limited to one tenant, but `public` signals are shown to the agents of all tenants: use a \
         different `knowledge.share`, or an API key for all tenants",
        caller.name
    );
    Err(UserError::new(&codes::CALLER_REFUSED, message))
}

fn display_path(path: &Path) -> String {
    display::shorten(&path.to_string_lossy(), SHOWN_CHARS_MAX)
}

/// Formats the names in `table` that a tenant may use, for an error message.
fn format_allowed_names(table: &BTreeMap<String, ServedDirectory>, tenant: &TenantId) -> String {
    let own = table.iter().filter(|(_, entry)| entry.is_for(tenant));
    let names: Vec<String> = own.map(|(name, _)| format!("`{name}`")).collect();
    if names.is_empty() {
        "none configured".to_owned()
    } else {
        names.join(", ")
    }
}

/// Splits a path into its components, ignoring a trailing slash. Returns `None` if a component is empty, contains NUL,
/// or starts with a dot, as `..` and hidden files do.
fn safe_components(path: &Path) -> Option<Vec<&str>> {
    let text = path.to_str()?;
    let parts: Vec<&str> = text.strip_suffix('/').unwrap_or(text).split('/').collect();
    let is_plain = |part: &&str| !part.is_empty() && !part.starts_with('.') && !part.contains('\0');
    parts.iter().all(is_plain).then_some(parts)
}

/// Returns a caller's upload service, which enforces its tenant's upload quota.
pub fn uploads_for_caller(files: DaemonFiles, serve: LiveConfig, caller: &Caller) -> Arc<dyn Uploads> {
    Arc::new(TenantUploads {
        files,
        serve,
        tenant: caller.acting_tenant(),
    })
}

/// The upload service of one tenant.
struct TenantUploads {
    files: DaemonFiles,
    serve: LiveConfig,
    tenant: TenantId,
}

impl Uploads for TenantUploads {
    fn take(&self, archive: ArchiveStream) -> PortFuture<'_, Upload> {
        Box::pin(async move {
            let room = self
                .files
                .local
                .try_acquire_permits(&self.tenant)
                .ok_or_else(|| {
                    let message = "too many concurrent uploads; retry later";
                    UserError::new(&codes::SERVER_BUSY, message)
                })?;
            // Receive the whole archive before unpacking it, so that a slow caller cannot block a thread.
            let draft = self.files.local.temp_file().map_err(upload_error)?;
            let draft = receive_archive(draft, archive).await?;
            let store = Arc::clone(&self.files.store);
            let tenant = self.tenant.clone();
            let bytes_max = self.serve.now().tenant(&tenant).uploads_bytes_max;
            // This task completes even if the caller disconnects, so no temporary file is left behind.
            let taking = tokio::task::spawn_blocking(move || {
                let taken = block_on(store.put_upload(tenant, draft, bytes_max));
                drop(room);
                taken
            });
            let taken = taking
                .await
                .map_err(|error| UserError::new(&codes::DEFECT, error))?;
            taken.map_err(upload_error)
        })
    }
}

/// Streams an archive into `draft`, and returns the file rewound.
async fn receive_archive(draft: File, mut archive: ArchiveStream) -> Result<File, UserError> {
    let not_written = |error: io::Error| {
        let code = match error.kind() {
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => &codes::DISK_FULL,
            _ => &codes::DATA_NOT_WRITABLE,
        };
        UserError::new(code, format!("cannot store the archive: {error}"))
    };
    let mut draft = tokio::fs::File::from_std(draft);
    while let Some(chunk) = archive.next().await {
        let chunk = chunk.map_err(receive_error)?;
        draft.write_all(&chunk).await.map_err(not_written)?;
    }
    draft.flush().await.map_err(not_written)?;
    draft.rewind().await.map_err(not_written)?;
    Ok(draft.into_std().await)
}

/// Converts the error of an incomplete archive stream, preserving any error that the sender put in it.
fn receive_error(error: io::Error) -> UserError {
    let error = match error.downcast::<UserError>() {
        Ok(problem) => return problem,
        Err(error) => error,
    };
    match error.downcast::<SourceError>() {
        Ok(problem) => problem.into(),
        Err(error) => {
            let message = format!("the archive was not received completely: {error}");
            UserError::new(&codes::REQUEST_INVALID, message)
        }
    }
}

/// Converts a failure to store an upload into the caller's error.
fn upload_error(error: StoreError) -> UserError {
    match error {
        StoreError::Invalid { detail } => {
            UserError::new(&codes::REQUEST_INVALID, format!("invalid archive: {detail}"))
        }
        error => error.into(),
    }
}

/// Packs the documents of `inputs` into an archive, under the names they would have in a local job. If one cannot be
/// read, the stream's error wraps a [`SourceError`].
pub fn pack(inputs: Vec<InputSpec>) -> ArchiveStream {
    pack_documents(inputs, false)
}

/// Like [`pack`], but also packs the images if `has_images`.
pub fn pack_documents(inputs: Vec<InputSpec>, has_images: bool) -> ArchiveStream {
    spawn_packer(move |out| write_archive(&inputs, has_images, out))
}

/// Like [`pack`], but packs the files of a workspace, including empty and binary ones.
pub fn pack_workspace(inputs: Vec<InputSpec>) -> ArchiveStream {
    spawn_packer(move |out| {
        let visible = WorkspaceSpec {
            hidden: false,
            ..WorkspaceSpec::default()
        };
        let sources = FolderSources::open(&inputs, SourceLimits::default());
        let files = sources.and_then(|sources| sources.workspace_files(&visible));
        let mut archive = tar::Builder::new(BufWriter::with_capacity(CHUNK_BYTES, out));
        for (path, bytes) in files.map_err(io::Error::other)? {
            archive.append_data(&mut tar_header(bytes.len() as u64), path, bytes.as_slice())?;
        }
        archive.into_inner()?.flush()
    })
}

fn tar_header(bytes: u64) -> tar::Header {
    let mut header = tar::Header::new_gnu();
    header.set_entry_type(tar::EntryType::Regular);
    header.set_mode(0o600);
    header.set_size(bytes);
    header
}

fn spawn_packer(write: impl FnOnce(ChannelWriter) -> io::Result<()> + Send + 'static) -> ArchiveStream {
    let (sender, mut receiver) = mpsc::channel(CHUNKS_AHEAD);
    // The task ends when the archive is complete or the stream is dropped.
    let packing = tokio::task::spawn_blocking(move || write(ChannelWriter(sender)));
    let chunks = stream::poll_fn(move |context| receiver.poll_recv(context)).map(Ok);
    let end = stream::once(packing).filter_map(|ended| {
        let ended = ended.unwrap_or_else(|error| Err(io::Error::other(error)));
        ready(ended.err().map(Err))
    });
    chunks.chain(end).boxed()
}

fn write_archive(inputs: &[InputSpec], has_images: bool, out: ChannelWriter) -> io::Result<()> {
    // Open without an extractor, because the daemon needs the original files and extracts their text itself.
    let sources = FolderSources::open(inputs, SourceLimits::default()).map_err(io::Error::other)?;
    let DocumentListing { documents, skipped } = sources.list().map_err(io::Error::other)?;
    let mut files: BTreeMap<String, u64> = documents
        .into_iter()
        .map(|document| (document.path, document.bytes))
        .collect();
    let mut unsent = Vec::new();
    for file in skipped {
        match extractable_file_len(&sources, &file, has_images).map_err(io::Error::other)? {
            Some(bytes) => drop(files.insert(file.path, bytes)),
            None => unsent.push(file),
        }
    }
    if files.is_empty() {
        let paths = inputs.iter().map(|input| input.path.as_path());
        return Err(io::Error::other(SourceError::no_documents(paths, &unsent)));
    }
    unsent.retain(|file| file.reason != SkipReason::OwnOutput);
    if !unsent.is_empty() {
        let files = display::count_with_noun(unsent.len() as u64, "file");
        notices::notice(&format!("not uploaded: {files} that no job could read"));
    }
    let mut archive = tar::Builder::new(BufWriter::with_capacity(CHUNK_BYTES, out));
    for (path, bytes) in &files {
        let content = SourceFileReader {
            sources: &sources,
            path,
            remaining: 0..*bytes,
        };
        archive.append_data(
            &mut tar_header(*bytes),
            path,
            BufReader::with_capacity(CHUNK_BYTES, content),
        )?;
    }
    archive.into_inner()?.flush()
}

/// Returns the length of a file that is not plain text, if its text can be extracted.
fn extractable_file_len(
    sources: &FolderSources,
    file: &SkippedFile,
    has_images: bool,
) -> Result<Option<u64>, SourceError> {
    if !matches!(file.reason, SkipReason::Binary | SkipReason::UnknownEncoding) {
        return Ok(None);
    }
    let bytes = sources.bytes(&file.path, 0, SourceLimits::default().file_bytes_max)?;
    let is_readable =
        has_images && anthill_documents::is_image(&bytes) || boot::extractor().recognizes(&file.path, &bytes);
    Ok(is_readable.then_some(bytes.len() as u64))
}

/// A reader of a source file. It yields exactly the number of bytes that the file had when it was listed.
struct SourceFileReader<'a> {
    sources: &'a FolderSources,
    path: &'a str,
    remaining: Range<u64>,
}

impl Read for SourceFileReader<'_> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let wanted = (self.remaining.end - self.remaining.start).min(into.len() as u64);
        if wanted == 0 {
            return Ok(0);
        }
        let read = self.sources.bytes(self.path, self.remaining.start, wanted);
        let read = read.map_err(io::Error::other)?;
        if read.is_empty() {
            return Err(io::Error::other(SourceError::Changed {
                path: self.path.to_owned(),
            }));
        }
        into[..read.len()].copy_from_slice(&read);
        self.remaining.start += read.len() as u64;
        Ok(read.len())
    }
}

/// A blocking writer that forwards its bytes to a stream.
struct ChannelWriter(mpsc::Sender<Vec<u8>>);

impl Write for ChannelWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let sent = self.0.blocking_send(bytes.to_vec());
        sent.map_err(|_| io::Error::from(io::ErrorKind::BrokenPipe))?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests;
