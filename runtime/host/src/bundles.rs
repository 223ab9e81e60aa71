//! Loads and validates built-in, directory and pushed bundles.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use anthill_actors::{lead_tools, planner};
use anthill_bundle::checks::{ANSWERS, KnownAnswersCheck, QUOTES, QuotesCheck};
use anthill_bundle::folder::lock::{LOCK, McpLockFile};
use anthill_bundle::folder::{
    self, BundleDiagnostic, Files, MANIFEST, ParsedBundle, RuntimeCatalog, SERVERS,
};
use anthill_bundle::join::{JOIN, Join};
use anthill_bundle::roles::{ReadyRole, Roles};
use anthill_contracts::codes;
use anthill_contracts::digest::{Blob, Digest};
use anthill_contracts::fault::UserError;
use anthill_contracts::job::bundle::{Bundle, BundleRef};
use anthill_contracts::job::spec::JobSpec;
use anthill_contracts::ports::gateway::CALL_BUNDLE;
use anthill_contracts::ports::identity::Caller;
use anthill_contracts::ports::native::NativeRegistry;
use anthill_contracts::ports::program::ProgramFiles;
use anthill_contracts::ports::tool::{BundleTool, ToolSpec, Toolbox as _};
use anthill_contracts::{stored, text_file};
use anthill_programs::{ProgramHost, is_noexec};
use anthill_store::BundleFolder;
use anthill_supervisors::node::BundlePorts;
use anthill_tools::toolbox::{StandardToolbox, post_artifact_spec};

use self::files::{default_name, load_files};
use crate::config;

pub mod archive;
mod files;

pub use archive::pack;

/// The subdirectory of the data directory into which bundle files are unpacked for their programs.
pub const PROGRAMS_DIR: &str = "programs";

/// The name of the built-in bundle that writes lessons.
pub const LESSONS: &str = "anthill-lessons";

/// The placeholder parent directory of built-in bundles. No such directory can exist.
const BUILT_IN_DIR: &str = "/dev/null";

const CALL_FILES: [(&str, &str); 3] = [
    (MANIFEST, include_str!("../shipped/endpoint/bundle.toml")),
    (
        "plans/default.toml",
        include_str!("../shipped/endpoint/plans/default.toml"),
    ),
    ("roles/call.md", include_str!("../shipped/endpoint/roles/call.md")),
];

/// The name of the built-in bundle that summarizes conversations.
pub(crate) const SUMMARY: &str = anthill_supervisors::conversation::SUMMARY_BUNDLE;

const SUMMARY_FILES: [(&str, &str); 3] = [
    (MANIFEST, include_str!("../shipped/summary/bundle.toml")),
    (
        "plans/default.toml",
        include_str!("../shipped/summary/plans/default.toml"),
    ),
    (
        "roles/summarize.md",
        include_str!("../shipped/summary/roles/summarize.md"),
    ),
];

const LESSONS_FILES: [(&str, &str); 5] = [
    (MANIFEST, include_str!("../shipped/lessons/bundle.toml")),
    (
        "plans/consolidate.toml",
        include_str!("../shipped/lessons/plans/consolidate.toml"),
    ),
    (
        "plans/reflect.toml",
        include_str!("../shipped/lessons/plans/reflect.toml"),
    ),
    (
        "roles/consolidate.md",
        include_str!("../shipped/lessons/roles/consolidate.md"),
    ),
    (
        "roles/reflect.md",
        include_str!("../shipped/lessons/roles/reflect.md"),
    ),
];

/// The search path for programs if `PATH` is unset.
const DEFAULT_PATH: &str = "/usr/local/bin:/usr/bin:/bin";

/// Maximum number of cached bundles.
const CACHED_BUNDLES_MAX: usize = 64;

/// Builds the bundle ports for a node on `data_dir`.
pub fn ports(data_dir: &Path) -> BundlePorts {
    BundlePorts {
        usual: Bundle::clone(default_bundle().bundle()),
        open: Arc::new(|path| {
            let roles = open(path)?;
            Ok((Bundle::clone(roles.bundle()), ProgramFiles::clone(roles.files())))
        }),
        natives: natives(),
        programs: Arc::new(program_host(data_dir)),
    }
}

/// Returns a program host that unpacks bundle files into `data_dir`.
pub fn program_host(data_dir: &Path) -> ProgramHost {
    // Programs run in a different working directory, so the path must be absolute.
    let data_dir = std::path::absolute(data_dir).unwrap_or_else(|_| data_dir.to_owned());
    ProgramHost::new(data_dir.join(PROGRAMS_DIR), environment().clone()).with_hidden_dir(data_dir)
}

/// Returns the directory of MCP server packages. It is outside the data directory, which programs cannot read.
pub(crate) fn mcp_packages_dir() -> PathBuf {
    let folder = |name| {
        environment()
            .get(name)
            .map(PathBuf::from)
            .filter(|path| path.is_absolute())
    };
    let data = folder("XDG_DATA_HOME").or_else(|| Some(folder("HOME")?.join(".local/share")));
    data.unwrap_or_else(|| "/usr/local/share".into())
        .join("anthill/mcp")
}

/// Returns a warning for each directory that programs execute files from but that is mounted `noexec`.
pub fn noexec_warnings(data_dir: &Path) -> Vec<String> {
    let temporary = environment().get("TMPDIR").map(PathBuf::from);
    let temporary = temporary.filter(|path| path.is_absolute());
    let data_dir = std::path::absolute(data_dir).unwrap_or_else(|_| data_dir.to_owned());
    let directories = [
        (
            data_dir.join(PROGRAMS_DIR),
            "the data directory",
            "the executable files of bundles",
        ),
        (
            temporary.unwrap_or_else(|| "/tmp".into()),
            "the temporary directory",
            "what a workspace builds",
        ),
        (
            mcp_packages_dir(),
            "the directory of MCP packages",
            "their servers",
        ),
    ];
    let forbidden = directories.iter().filter(|(path, ..)| is_noexec(path));
    let warnings = forbidden.map(|(_, directory, files)| {
        format!(
            "{directory} is mounted `noexec`, so {files} cannot run: mount it with `exec`, or list it in `ExecPaths=` \
             of the systemd unit"
        )
    });
    warnings.collect()
}

fn environment() -> &'static BTreeMap<String, OsString> {
    static ENVIRONMENT: OnceLock<BTreeMap<String, OsString>> = OnceLock::new();
    ENVIRONMENT.get_or_init(|| {
        let mut environment = config::environment();
        // A system service may be started without a `PATH`.
        let path = environment.entry("PATH".to_owned());
        path.or_insert_with(|| DEFAULT_PATH.into());
        environment
    })
}

/// Native role components registered by an application that embeds this crate.
static REGISTERED_NATIVES: OnceLock<NativeRegistry> = OnceLock::new();

/// Registers additional native role components. Call this once, before anything else; later calls are ignored.
pub fn register_natives(natives: NativeRegistry) {
    // A second registration would not apply to bundles that are already loaded.
    let _ = REGISTERED_NATIVES.set(natives);
}

/// Returns the built-in and the registered native role components.
pub fn natives() -> NativeRegistry {
    match REGISTERED_NATIVES.get() {
        Some(registered) => built_in_natives().with(registered),
        None => built_in_natives(),
    }
}

/// Returns the built-in native role components. They can access a job's documents, but nothing else on the machine.
fn built_in_natives() -> NativeRegistry {
    anthill_brief::natives()
        .role(JOIN, Join)
        .check(QUOTES, QuotesCheck)
        .check(ANSWERS, KnownAnswersCheck)
}

/// Returns the default bundle, used by jobs that specify none.
pub fn default_bundle() -> &'static Arc<Roles> {
    static OWN: OnceLock<Arc<Roles>> = OnceLock::new();
    OWN.get_or_init(|| {
        let bundle = Arc::new(anthill_brief::bundle());
        let roles = Roles::new(bundle).expect("a test reads the bundle that is compiled in");
        Arc::new(roles.with_node_tools(node_tools()))
    })
}

/// Returns the roles for a job that has not been submitted yet.
pub fn roles_for_job(spec: &JobSpec) -> Result<Arc<Roles>, UserError> {
    match &spec.bundle {
        Some(BundleRef::Folder(path)) => daemon_bundle(path).cloned().map_or_else(|| open(path), Ok),
        Some(BundleRef::Kept { .. }) | None => Ok(Arc::clone(default_bundle())),
    }
}

/// The bundle that was last loaded from a path.
struct CachedBundle {
    /// The digest of its files.
    digest: Digest,
    /// The programs that it requires to be installed.
    required_programs: BTreeSet<String>,
    roles: Arc<Roles>,
}

fn built_in_files(name: &str) -> Option<&'static [(&'static str, &'static str)]> {
    match name {
        LESSONS => Some(&LESSONS_FILES),
        SUMMARY => Some(&SUMMARY_FILES),
        CALL_BUNDLE => Some(&CALL_FILES),
        _ => None,
    }
}

/// Returns the placeholder path of the built-in bundle `name`, if there is one.
pub fn built_in_path(name: &str) -> Option<PathBuf> {
    built_in_files(name).map(|_| Path::new(BUILT_IN_DIR).join(name))
}

/// A bundle obtained from a daemon, and the name by which this command's job refers to it.
static DAEMON_BUNDLE: OnceLock<(PathBuf, Arc<Roles>)> = OnceLock::new();

/// Registers a bundle that was fetched from a daemon, so that a CLI command can validate a job and write the job's result.
pub fn register_daemon_bundle(name: PathBuf, bundle: Bundle) -> Result<(), UserError> {
    let roles =
        Roles::new(Arc::new(bundle)).map_err(|error| UserError::new(&codes::BUNDLE_INVALID, error))?;
    DAEMON_BUNDLE.get_or_init(|| (name, Arc::new(roles.with_node_tools(node_tools()))));
    Ok(())
}

/// Returns the daemon's bundle that was registered under `name`.
pub fn daemon_bundle(name: &Path) -> Option<&'static Arc<Roles>> {
    DAEMON_BUNDLE
        .get()
        .filter(|(known, _)| known == name)
        .map(|(_, roles)| roles)
}

/// Loads a bundle from a directory, or one that was pushed. If it is invalid, the error reports its first problem.
///
/// The files are read on every call, so edits apply immediately. They are parsed and validated only when they have
/// changed.
pub fn open(path: &Path) -> Result<Arc<Roles>, UserError> {
    static OPENED: Mutex<BTreeMap<PathBuf, Arc<CachedBundle>>> = Mutex::new(BTreeMap::new());
    let lock = || OPENED.lock().unwrap_or_else(PoisonError::into_inner);
    let built_in = path
        .strip_prefix(BUILT_IN_DIR)
        .ok()
        .and_then(|name| built_in_files(name.to_str()?));
    let pushed = if built_in.is_some() {
        None
    } else {
        BundleFolder::read(path).transpose()?
    };
    let files = if let Some(files) = built_in {
        files
            .iter()
            .map(|(name, text)| ((*name).to_owned(), (*text).into()))
            .collect()
    } else if pushed.is_some() {
        Files::new()
    } else {
        load_files(path)?
    };
    let parts = files.iter().flat_map(|(name, bytes)| [name.as_bytes(), bytes]);
    let digest = pushed
        .as_ref()
        .map_or_else(|| Digest::of_parts(parts), Blob::digest);
    let last = lock().get(path).cloned();
    if let Some(last) = last.filter(|last| last.digest == digest)
        && last.required_programs.iter().all(|name| has_program(name))
    {
        return Ok(Arc::clone(&last.roles));
    }
    let reading = match pushed {
        Some(body) => ParsedBundle {
            bundle: decode_bundle(&body)?,
            ..ParsedBundle::default()
        },
        None => read_folder(path, &files),
    };
    ensure_valid(&format!("the bundle `{}`", path.display()), &reading.flaws)?;
    let roles = Roles::new(Arc::new(reading.bundle));
    let roles = roles.map_err(|error| UserError::new(&codes::BUNDLE_INVALID, error))?;
    let roles = Arc::new(roles.with_files(reading.files).with_node_tools(node_tools()));
    let mut opened = lock();
    if opened.len() >= CACHED_BUNDLES_MAX {
        opened.clear();
    }
    let last = CachedBundle {
        digest,
        required_programs: reading.installed,
        roles: Arc::clone(&roles),
    };
    opened.insert(path.to_owned(), Arc::new(last));
    Ok(roles)
}

/// Loads a bundle and adds an application's tools to it. Reads the directory at `path` unless `files` is given.
pub(crate) fn open_with_tools(
    path: &Path,
    files: Option<Files>,
    tools: &BTreeMap<String, BundleTool>,
) -> Result<(Bundle, ProgramFiles), UserError> {
    let files = files.map_or_else(|| load_files(path), Ok)?;
    let reading = check_directory_bundle(
        path,
        &files,
        folder::read_with_tools(&files, &runtime_catalog(), tools),
    );
    ensure_valid(&format!("the bundle `{}`", path.display()), &reading.flaws)?;
    Ok((reading.bundle, reading.files))
}

/// Like [`open`], but for a caller that refers to the bundle by name. Only the data directory's owner is told why the bundle
/// cannot be loaded, because its files belong to the operator.
pub fn open_for(caller: &Caller, name: &str, path: &Path) -> Result<Arc<Roles>, UserError> {
    open(path).map_err(|problem| {
        if caller.is_owner {
            return problem;
        }
        tracing::warn!(%problem, "cannot load a configured bundle");
        let message = format!("the bundle `{name}` is unavailable; see the daemon's log for the cause");
        UserError::new(problem.code, message)
    })
}

/// Fails with the first of `errors`, if there are any.
fn ensure_valid(named: &str, errors: &[BundleDiagnostic]) -> Result<(), UserError> {
    let Some((flaw, others)) = errors.split_first() else {
        return Ok(());
    };
    let more = match others.len() {
        0 => String::new(),
        more => format!("; and {more} more"),
    };
    let message = format!("{named}: {flaw}{more}");
    Err(UserError::new(&codes::BUNDLE_INVALID, message))
}

/// Returns the files of a directory's bundle, if it is valid.
pub fn valid_files(path: &Path) -> Result<Files, UserError> {
    open(path)?;
    load_files(path)
}

/// Reads the bundle in a directory and collects all of its problems, including those in its plans.
pub fn read(path: &Path) -> Result<ParsedBundle, UserError> {
    let (files, omitted) = files::files_and_omissions(path)?;
    let mut reading = read_folder(path, &files);
    reading.warnings.extend(omitted);
    Ok(reading)
}

/// Reads a directory's MCP servers and its optional lock file. Problems elsewhere in the bundle are ignored.
pub fn read_servers(path: &Path) -> Result<(ParsedBundle, McpLockFile), UserError> {
    if !path.join(SERVERS).is_file() {
        let message = format!(
            "`{}` has no `{SERVERS}`: name the directory that has it",
            path.display()
        );
        return Err(UserError::new(&codes::USAGE, message));
    }
    let mut files = load_files(path)?;
    files.insert(SERVERS.to_owned(), files::read_file_in(path, SERVERS)?);
    let lock = files
        .entry(LOCK.to_owned())
        .or_insert_with(|| br#"{"servers": {}}"#.into());
    let lock = text_file::decode(lock.clone()).unwrap_or_default();
    let mut reading = folder::read(&files, &runtime_catalog());
    for list in [&mut reading.flaws, &mut reading.warnings] {
        list.retain(|error| [SERVERS, LOCK].contains(&error.file.as_str()));
    }
    ensure_valid(&format!("the bundle `{}`", path.display()), &reading.flaws)?;
    Ok((reading, serde_json::from_str(&lock).unwrap_or_default()))
}

/// Returns the warnings for those of `roles` that are defined by a coding assistant's agent file in the bundle at `path`.
pub fn agent_warnings(path: &Path, roles: &[&Arc<ReadyRole>]) -> Vec<BundleDiagnostic> {
    let agents: Vec<_> = roles.iter().filter(|role| role.spec.verbatim).collect();
    if agents.is_empty() {
        return Vec::new();
    }
    let mut reading = read(path).unwrap_or_default();
    let files: Vec<_> = agents
        .iter()
        .filter_map(|role| reading.role_files.get(&role.name))
        .collect();
    reading.warnings.retain(|warning| files.contains(&&warning.file));
    reading.warnings
}

/// Returns the warnings for the plan files of the bundle at `path`, if any plan skips a role's checks.
pub fn plan_warnings(path: &Path, bundle: &Bundle) -> Vec<BundleDiagnostic> {
    let mut unreviewed = bundle
        .plans
        .values()
        .flat_map(|plan| &plan.nodes)
        .filter(|node| !node.review);
    if !unreviewed.any(|node| {
        node.role
            .as_ref()
            .and_then(|role| bundle.role(role))
            .is_some_and(|role| !role.checks.is_empty())
    }) {
        return Vec::new();
    }
    let mut warnings = read(path).unwrap_or_default().warnings;
    warnings.retain(|warning| warning.file.starts_with("plans/") && warning.line > 0);
    warnings
}

fn read_folder(path: &Path, files: &Files) -> ParsedBundle {
    check_directory_bundle(path, files, folder::read(files, &runtime_catalog()))
}

/// Checks the plans of a bundle that was read from a directory. A bundle without a manifest is named after the directory.
fn check_directory_bundle(path: &Path, files: &Files, reading: ParsedBundle) -> ParsedBundle {
    let mut reading = check_plans(reading);
    if !files.contains_key(MANIFEST) {
        reading.bundle.name = default_name(path);
    }
    reading
}

fn read_files(files: &Files, catalog: &RuntimeCatalog) -> ParsedBundle {
    check_plans(folder::read(files, catalog))
}

fn check_plans(mut bundle: ParsedBundle) -> ParsedBundle {
    // Skip plan validation if a role or plan failed to parse, because references to it would be reported as
    // errors too.
    if !bundle.is_partial
        && let Ok(roles) = Roles::new(Arc::new(bundle.bundle.clone()))
    {
        let roles = roles.with_node_tools(node_tools());
        bundle.flaws.extend(plan_problems(&roles, &bundle.lines));
    }
    bundle
}

/// Returns the tools that are available to every bundle.
pub fn node_tools() -> &'static [ToolSpec] {
    static SPECS: OnceLock<Vec<ToolSpec>> = OnceLock::new();
    SPECS.get_or_init(|| {
        let tools = StandardToolbox::new().specs().into_iter();
        tools
            .chain([post_artifact_spec()])
            .chain(lead_tools::specs())
            .collect()
    })
}

/// Returns the native components, tools and programs that a bundle may refer to.
fn runtime_catalog() -> RuntimeCatalog {
    RuntimeCatalog {
        natives: natives().names(),
        tools: node_tools().iter().map(|tool| tool.name.clone()).collect(),
        has_program: Some(has_program),
        skips_checks: false,
    }
}

/// Whether a program is installed on this machine.
pub fn has_program(name: &str) -> bool {
    ProgramHost::program_exists(name, environment().get("PATH"))
}

/// Returns the problems that prevent the bundle's roles from executing its plans.
fn plan_problems(roles: &Roles, lines: &BTreeMap<String, BTreeMap<String, usize>>) -> Vec<BundleDiagnostic> {
    // Plans are validated against a placeholder job with this many documents.
    const DOCUMENTS: usize = 2;
    let Ok(spec) = serde_json::from_value::<JobSpec>(serde_json::json!({ "name": "check", "goal": "check" }))
    else {
        return Vec::new();
    };
    let all = &roles.bundle().plans;
    let errors = all.iter().flat_map(|(name, plan)| {
        let errors = if roles.bundle().is_part(name) {
            // Only expand the plan of a subplan or team member. It is fully validated with its parent plan,
            // which supplies the inputs.
            planner::expand(plan, roles.bundle()).1
        } else {
            planner::validate(plan, &spec, roles, DOCUMENTS)
        };
        errors.into_iter().map(move |error| {
            let of_node = error.node.and_then(|node| lines.get(name)?.get(&node).copied());
            BundleDiagnostic {
                file: format!("plans/{name}.toml"),
                line: of_node.unwrap_or(0),
                message: error.message,
                remedy: error.remedy.to_owned(),
            }
        })
    });
    errors.collect()
}

/// Decodes a pushed bundle from its stored blob.
pub fn decode_bundle(body: &Blob) -> Result<Bundle, UserError> {
    Ok(stored::decode_json("a pushed bundle", body.bytes())?)
}

// Former names, for backward compatibility.
#[doc(hidden)]
pub use self::{
    daemon_bundle as borrowed, default_bundle as own, program_host as host, register_daemon_bundle as borrow,
    register_natives as register, roles_for_job as of_job,
};

#[cfg(test)]
mod tests;
