//! Bundles of this program: its own, those that lie in folders, and those that were pushed.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use anthill_actors::{lead_tools, planner};
use anthill_bundle::checks::{ANSWERS, Answers, QUOTES, Quotes};
use anthill_bundle::folder::lock::{LOCK, Lock};
use anthill_bundle::folder::{self, Files, Flaw, Known, MANIFEST, Reading, SERVERS};
use anthill_bundle::join::{JOIN, Join};
use anthill_bundle::roles::{ReadyRole, Roles};
use anthill_contracts::codes;
use anthill_contracts::digest::{Blob, Digest};
use anthill_contracts::fault::UserError;
use anthill_contracts::job::bundle::{Bundle, BundleRef};
use anthill_contracts::job::spec::JobSpec;
use anthill_contracts::ports::gateway::CALL_BUNDLE;
use anthill_contracts::ports::identity::Caller;
use anthill_contracts::ports::native::Natives;
use anthill_contracts::ports::program::ProgramFiles;
use anthill_contracts::ports::tool::{OwnTool, ToolSpec, Toolbox as _};
use anthill_contracts::{stored, text_file};
use anthill_programs::{Host, is_noexec};
use anthill_store::BundleFolder;
use anthill_supervisors::node::BundlePorts;
use anthill_tools::toolbox::{StandardToolbox, post_artifact_spec};

use self::files::{files_of, name_of};
use crate::config;

pub(crate) mod archive;
mod files;

pub use archive::pack;

/// The folder of a data directory in which the files of bundles are laid out for their programs.
pub(crate) const LAID_OUT: &str = "programs";

/// The name of the built-in bundle that writes lessons.
pub(crate) const LESSONS: &str = "anthill-lessons";

/// The directory that stands for built-in bundles. It cannot exist.
const BUILT_IN: &str = "/dev/null";

const CALL_FILES: [(&str, &str); 3] = [
    (MANIFEST, include_str!("../shipped/endpoint/bundle.toml")),
    (
        "plans/default.toml",
        include_str!("../shipped/endpoint/plans/default.toml"),
    ),
    ("roles/call.md", include_str!("../shipped/endpoint/roles/call.md")),
];

/// The bundle that summarizes conversations.
pub(crate) const SUMMARY: &str = "anthill-summary";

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

/// Where programs are looked for where nothing says so.
const USUAL_PATH: &str = "/usr/local/bin:/usr/bin:/bin";

/// Maximum number of cached bundles.
const OPENED_MAX: usize = 64;

/// What a node over this data directory needs to know of bundles.
pub fn ports(data_dir: &Path) -> BundlePorts {
    BundlePorts {
        usual: Bundle::clone(own().bundle()),
        open: Arc::new(|path| {
            let roles = open(path)?;
            Ok((Bundle::clone(roles.bundle()), ProgramFiles::clone(roles.files())))
        }),
        natives: natives(),
        programs: Arc::new(host(data_dir)),
    }
}

/// Starts programs whose files it lays out in this data directory.
pub fn host(data_dir: &Path) -> Host {
    // A program starts elsewhere, and must find its files all the same.
    let data_dir = std::path::absolute(data_dir).unwrap_or_else(|_| data_dir.to_owned());
    Host::new(data_dir.join(LAID_OUT), environment().clone()).hiding(data_dir)
}

/// Returns the directory of the packages of MCP servers. It is not in the data directory, which programs cannot read.
pub(crate) fn packages() -> PathBuf {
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

/// Returns a warning for each directory from which programs run files, but which is mounted `noexec`.
pub fn noexec_warnings(data_dir: &Path) -> Vec<String> {
    let temporary = environment().get("TMPDIR").map(PathBuf::from);
    let temporary = temporary.filter(|path| path.is_absolute());
    let data_dir = std::path::absolute(data_dir).unwrap_or_else(|_| data_dir.to_owned());
    let directories = [
        (
            data_dir.join(LAID_OUT),
            "the data directory",
            "the executable files of bundles",
        ),
        (
            temporary.unwrap_or_else(|| "/tmp".into()),
            "the temporary directory",
            "what a workspace builds",
        ),
        (packages(), "the directory of MCP packages", "their servers"),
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
        // A service may be started with none.
        let path = environment.entry("PATH".to_owned());
        path.or_insert_with(|| USUAL_PATH.into());
        environment
    })
}

/// Parts of roles that a program built on this crate has registered.
static REGISTERED: OnceLock<Natives> = OnceLock::new();

/// Registers further parts of roles; before anything else, and once.
pub fn register(natives: Natives) {
    // A second registration would come too late for bundles that were read already.
    let _ = REGISTERED.set(natives);
}

/// The parts of roles that this program brings, and those that were registered.
pub fn natives() -> Natives {
    match REGISTERED.get() {
        Some(registered) => own_natives().with(registered),
        None => own_natives(),
    }
}

/// The parts of roles that this program brings. They see the documents of a job, and nothing else of the machine.
fn own_natives() -> Natives {
    anthill_brief::natives()
        .role(JOIN, Join)
        .check(QUOTES, Quotes)
        .check(ANSWERS, Answers)
}

/// The program's own bundle, for jobs that name none.
pub fn own() -> &'static Arc<Roles> {
    static OWN: OnceLock<Arc<Roles>> = OnceLock::new();
    OWN.get_or_init(|| {
        let bundle = Arc::new(anthill_brief::bundle());
        let roles = Roles::new(bundle).expect("a test reads the bundle that is compiled in");
        Arc::new(roles.with_node_tools(node_tools()))
    })
}

/// The roles that work on a job, which is yet to be submitted.
pub fn of_job(spec: &JobSpec) -> Result<Arc<Roles>, UserError> {
    match &spec.bundle {
        Some(BundleRef::Folder(path)) => borrowed(path).cloned().map_or_else(|| open(path), Ok),
        Some(BundleRef::Kept { .. }) | None => Ok(Arc::clone(own())),
    }
}

/// A bundle as it was last opened at some path.
struct Opened {
    /// The digest of its files.
    content: Digest,
    /// The programs that it needs on the machine.
    installed: BTreeSet<String>,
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

/// Returns the path that stands for the built-in bundle with this name, if there is one.
pub(crate) fn built_in(name: &str) -> Option<PathBuf> {
    built_in_files(name).map(|_| Path::new(BUILT_IN).join(name))
}

/// A daemon's bundle, under the name by which the job of this command refers to it.
static BORROWED: OnceLock<(PathBuf, Arc<Roles>)> = OnceLock::new();

/// Makes a daemon's bundle known to a command under its name, so that the command can check a job and write its result.
pub fn borrow(name: PathBuf, bundle: Bundle) -> Result<(), UserError> {
    let roles =
        Roles::new(Arc::new(bundle)).map_err(|error| UserError::new(&codes::BUNDLE_INVALID, error))?;
    BORROWED.get_or_init(|| (name, Arc::new(roles.with_node_tools(node_tools()))));
    Ok(())
}

/// Returns the daemon's bundle that was made known under this name.
pub fn borrowed(name: &Path) -> Option<&'static Arc<Roles>> {
    BORROWED
        .get()
        .filter(|(known, _)| known == name)
        .map(|(_, roles)| roles)
}

/// The bundle of a folder, or one that was pushed; refused with the first thing that is wrong with it.
///
/// Its files are read on every call, so an edit applies at once. They are parsed and checked only when they have changed.
pub fn open(path: &Path) -> Result<Arc<Roles>, UserError> {
    static OPENED: Mutex<BTreeMap<PathBuf, Arc<Opened>>> = Mutex::new(BTreeMap::new());
    let lock = || OPENED.lock().unwrap_or_else(PoisonError::into_inner);
    let built_in = path
        .strip_prefix(BUILT_IN)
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
        files_of(path)?
    };
    let parts = files.iter().flat_map(|(name, bytes)| [name.as_bytes(), bytes]);
    let content = pushed
        .as_ref()
        .map_or_else(|| Digest::of_parts(parts), Blob::digest);
    let last = lock().get(path).cloned();
    if let Some(last) = last.filter(|last| last.content == content)
        && last.installed.iter().all(|name| has_program(name))
    {
        return Ok(Arc::clone(&last.roles));
    }
    let reading = match pushed {
        Some(body) => Reading {
            bundle: bundle_of(&body)?,
            ..Reading::default()
        },
        None => read_folder(path, &files),
    };
    demand_flawless(&format!("the bundle `{}`", path.display()), &reading.flaws)?;
    let roles = Roles::new(Arc::new(reading.bundle));
    let roles = roles.map_err(|error| UserError::new(&codes::BUNDLE_INVALID, error))?;
    let roles = Arc::new(roles.with_files(reading.files).with_node_tools(node_tools()));
    let mut opened = lock();
    if opened.len() >= OPENED_MAX {
        opened.clear();
    }
    let last = Opened {
        content,
        installed: reading.installed,
        roles: Arc::clone(&roles),
    };
    opened.insert(path.to_owned(), Arc::new(last));
    Ok(roles)
}

/// Reads a bundle that also has an application's tools, from these files or else from its directory.
pub(crate) fn with_tools(
    path: &Path,
    files: Option<Files>,
    tools: &BTreeMap<String, OwnTool>,
) -> Result<(Bundle, ProgramFiles), UserError> {
    let files = files.map_or_else(|| files_of(path), Ok)?;
    let reading = checked(path, &files, folder::read_with_tools(&files, &known(), tools));
    demand_flawless(&format!("the bundle `{}`", path.display()), &reading.flaws)?;
    Ok((reading.bundle, reading.files))
}

/// The same as [`open`] for a caller that knows it by a name. What is wrong with the operator's files is told to the owner alone.
pub(crate) fn open_for(caller: &Caller, name: &str, path: &Path) -> Result<Arc<Roles>, UserError> {
    open(path).map_err(|problem| {
        if caller.is_owner {
            return problem;
        }
        tracing::warn!(%problem, "cannot load a configured bundle");
        let message = format!("the bundle `{name}` is unavailable; see the daemon's log for the cause");
        UserError::new(problem.code, message)
    })
}

/// Refuses a bundle with the first of its flaws.
fn demand_flawless(named: &str, flaws: &[Flaw]) -> Result<(), UserError> {
    let Some((flaw, others)) = flaws.split_first() else {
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
    files_of(path)
}

/// Everything that is wrong with the bundle of a folder, its plans included.
pub fn read(path: &Path) -> Result<Reading, UserError> {
    let (files, omitted) = files::files_and_omissions(path)?;
    let mut reading = read_folder(path, &files);
    reading.warnings.extend(omitted);
    Ok(reading)
}

/// Reads the MCP servers of a folder and its lock file, which may be missing. Other problems of the bundle do not matter.
pub fn read_servers(path: &Path) -> Result<(Reading, Lock), UserError> {
    if !path.join(SERVERS).is_file() {
        let message = format!(
            "`{}` has no `{SERVERS}`: name the directory that has it",
            path.display()
        );
        return Err(UserError::new(&codes::USAGE, message));
    }
    let mut files = files_of(path)?;
    files.insert(SERVERS.to_owned(), files::file_in(path, SERVERS)?);
    let lock = files
        .entry(LOCK.to_owned())
        .or_insert_with(|| br#"{"servers": {}}"#.into());
    let lock = text_file::decode(lock.clone()).unwrap_or_default();
    let mut reading = folder::read(&files, &known());
    for list in [&mut reading.flaws, &mut reading.warnings] {
        list.retain(|flaw| [SERVERS, LOCK].contains(&flaw.file.as_str()));
    }
    demand_flawless(&format!("the bundle `{}`", path.display()), &reading.flaws)?;
    Ok((reading, serde_json::from_str(&lock).unwrap_or_default()))
}

/// Returns the warnings about the agent files among some roles of the bundle in a folder.
pub fn agent_warnings(path: &Path, roles: &[&Arc<ReadyRole>]) -> Vec<Flaw> {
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

/// Returns the warnings about the written plans of the bundle in a folder, if one of them skips a role's checks.
pub fn plan_warnings(path: &Path, bundle: &Bundle) -> Vec<Flaw> {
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

fn read_folder(path: &Path, files: &Files) -> Reading {
    checked(path, files, folder::read(files, &known()))
}

/// Checks the plans of a directory's bundle, and names it after the directory if it has no manifest.
fn checked(path: &Path, files: &Files, reading: Reading) -> Reading {
    let mut reading = with_plan_flaws(reading);
    if !files.contains_key(MANIFEST) {
        reading.bundle.name = name_of(path);
    }
    reading
}

fn read_files(files: &Files, known: &Known) -> Reading {
    with_plan_flaws(folder::read(files, known))
}

fn with_plan_flaws(mut reading: Reading) -> Reading {
    // Where a role or a plan could not be read, the job that names it is not to blame.
    if !reading.is_partial
        && let Ok(roles) = Roles::new(Arc::new(reading.bundle.clone()))
    {
        let roles = roles.with_node_tools(node_tools());
        reading.flaws.extend(plan_flaws(&roles, &reading.lines));
    }
    reading
}

/// The tools that every bundle has.
pub(crate) fn node_tools() -> &'static [ToolSpec] {
    static SPECS: OnceLock<Vec<ToolSpec>> = OnceLock::new();
    SPECS.get_or_init(|| {
        let tools = StandardToolbox::new().specs().into_iter();
        tools
            .chain([post_artifact_spec()])
            .chain(lead_tools::specs())
            .collect()
    })
}

/// What bundles can name of this program.
fn known() -> Known {
    Known {
        natives: natives().names(),
        tools: node_tools().iter().map(|tool| tool.name.clone()).collect(),
        has_program: Some(has_program),
        skips_checks: false,
    }
}

/// Whether a program is installed on this machine.
pub(crate) fn has_program(name: &str) -> bool {
    Host::has(name, environment().get("PATH"))
}

/// Why plans of a bundle could not be carried out by its roles.
fn plan_flaws(roles: &Roles, lines: &BTreeMap<String, BTreeMap<String, usize>>) -> Vec<Flaw> {
    // A plan of a bundle is held to nothing that a job says, but for the documents that it may have.
    const DOCUMENTS: usize = 2;
    let Ok(spec) = serde_json::from_value::<JobSpec>(serde_json::json!({ "name": "check", "goal": "check" }))
    else {
        return Vec::new();
    };
    let all = &roles.bundle().plans;
    let flaws = all.iter().flat_map(|(name, plan)| {
        let flaws = if roles.bundle().is_part(name) {
            // The rest is checked within the plan that uses it: there it is given what it works on.
            planner::expand(plan, roles.bundle()).1
        } else {
            planner::validate(plan, &spec, roles, DOCUMENTS)
        };
        flaws.into_iter().map(move |flaw| {
            let of_node = flaw.node.and_then(|node| lines.get(name)?.get(&node).copied());
            Flaw {
                file: format!("plans/{name}.toml"),
                line: of_node.unwrap_or(0),
                message: flaw.message,
                remedy: flaw.remedy.to_owned(),
            }
        })
    });
    flaws.collect()
}

/// A bundle by the body that was kept of it.
pub(crate) fn bundle_of(body: &Blob) -> Result<Bundle, UserError> {
    Ok(stored::decode_json("a pushed bundle", body.bytes())?)
}

#[cfg(test)]
mod tests;
