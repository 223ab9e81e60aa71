//! Sandboxed processes for the programs of roles, checks and tools.
//!
//! Each runs in its own process group, which is killed when its handle is dropped, or by the [`reaper`] if this process
//! dies. On Linux, processes that have left the group are found by their [`traces`].
//!
//! It may depend on `contracts`, `text`, `otp` and `endpoint`.

use std::collections::{BTreeMap, HashMap};
use std::ffi::OsString;
use std::io::Read as _;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::{fs, io};

use anthill_contracts::fault::{AgentFailure, is_out_of_descriptors};
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::job::workspace;
use anthill_contracts::ports::program::{Process, Program, ProgramEnv, ProgramFiles, Programs};
use anthill_contracts::ports::workspace::{SandboxView, StartError, WorkDirectory, WorkspacePrograms};
use anthill_contracts::secret::{SecretRef, Vault};
use anthill_text::network::NetworkRules;
use anthill_text::redact::is_secret;
use tokio::process::Command;

use crate::bundle_dirs::BundleDirs;
use crate::launch::LaunchSite;
use crate::reaper::Reaper;
use crate::sandbox::{ProgramPaths, Sandbox};
use crate::scratch::ScratchPool;
use crate::watchdog::Watchdog;

mod bundle_dirs;
mod confinement;
mod hint;
mod java;
mod launch;
mod memory;
mod mounts;
mod proxy;
mod reaper;
mod running;
#[cfg(target_os = "linux")]
mod sandbox;
#[cfg(not(target_os = "linux"))]
#[path = "sandbox/none.rs"]
mod sandbox;
mod scratch;
mod script;
mod spawn;
mod traces;
mod watchdog;

pub use confinement::SandboxEnforcement;
pub use memory::{guard_memory, memory_limit_mib};
pub use mounts::is_noexec;
pub use sandbox::{check_host_lists, check_views, enforcement, launch_if_requested};

/// Environment variables that every program inherits.
const INHERITED_VARIABLES: [&str; 3] = ["PATH", "LANG", "LC_ALL"];

/// Environment variables that are set to the program's scratch directory.
const SCRATCH_VARIABLES: [&str; 2] = ["TMPDIR", "HOME"];

/// Git's system configuration. It may contain credentials, and git fails if it exists but is unreadable.
const GIT_CONFIG: &str = "/etc/gitconfig";

/// Disables git's background maintenance after a commit, because it cannot detach in the sandbox and would print an
/// error.
const GIT_SETTINGS: (&str, &str) = ("GIT_CONFIG_PARAMETERS", "'maintenance.auto=false'");

/// The subdirectory of `SandboxView::state` that holds the program's home and temporary directories.
const PRIVATE_DIR: &str = "private";

/// Maximum size of a secret file.
const SECRET_BYTES_MAX: u64 = 64 * 1024;

/// Starts programs on this machine.
pub struct ProgramHost {
    /// The directory that is hidden from programs, except for each program's own files in it.
    hidden: PathBuf,
    bundle_dirs: BundleDirs,
    environment: BTreeMap<String, OsString>,
    /// The rules for connections to the hosts in a program's `may.network`.
    network: NetworkRules,
    reaper: Arc<Reaper>,
    watchdog: Arc<Watchdog>,
    scratches: Arc<ScratchPool>,
    /// Workspace directories. They are kept outside the data directory, because that is often inside the project. Build
    /// tools that search parent directories would then find the project's original files and fail to read them.
    checkouts: Arc<ScratchPool>,
    /// Created when the first program starts.
    sandbox: OnceLock<Sandbox>,
    /// Cached results of `PATH` lookups.
    path_cache: Mutex<HashMap<String, PathBuf>>,
}

impl ProgramHost {
    /// Creates a host that stores bundle files under `folder` and takes programs' environment variables from
    /// `environment`.
    pub fn new(folder: PathBuf, environment: BTreeMap<String, OsString>) -> Self {
        let temporary = environment
            .get("TMPDIR")
            .map(PathBuf::from)
            .filter(|path| path.is_absolute());
        let temporary = temporary.unwrap_or_else(|| "/tmp".into());
        Self {
            reaper: Arc::new(Reaper::new(folder.clone())),
            watchdog: Arc::default(),
            network: NetworkRules::default(),
            scratches: Arc::new(ScratchPool::new(folder.clone())),
            checkouts: Arc::new(ScratchPool::shared(temporary, &folder)),
            sandbox: OnceLock::new(),
            bundle_dirs: BundleDirs::new(folder.clone()),
            hidden: folder,
            environment,
            path_cache: Mutex::default(),
        }
    }

    /// Hides `data_dir` from programs, except for their own files. This applies even if it is inside a directory that
    /// all programs can read, such as `/opt`.
    #[must_use]
    pub fn with_hidden_dir(mut self, data_dir: PathBuf) -> Self {
        self.hidden = data_dir;
        self
    }

    /// Sets the rules for connections to the hosts in a program's `may.network`.
    #[must_use]
    pub fn with_network(mut self, network: NetworkRules) -> Self {
        self.network = network;
        self
    }

    /// Returns the number and total size in bytes of the bundle directories that no program has used since
    /// the last `remove_unused`. Blocks on disk I/O.
    pub fn unused_bundle_dirs(&self) -> io::Result<(u64, u64)> {
        self.bundle_dirs.sweep(true)
    }

    /// Removes the directories that `unused_bundle_dirs` counts, and returns their number and size. They are
    /// recreated on demand.
    pub fn remove_unused(&self) -> io::Result<(u64, u64)> {
        self.bundle_dirs.sweep(false)
    }

    /// Whether `name` is an absolute path to a file or the name of an executable in `path`.
    pub fn program_exists(name: &str, path: Option<&OsString>) -> bool {
        if name.contains('/') {
            // A relative path is resolved against the bundle's directory, which is unknown here.
            return Path::new(name).is_absolute() && Path::new(name).is_file();
        }
        find_in_path(name, path).is_some()
    }

    /// Looks up `name` in `PATH`, with caching. Returns `name` itself if it is not found.
    fn lookup_program(&self, name: &str) -> PathBuf {
        let mut known = self.path_cache.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(path) = known.get(name).filter(|path| is_executable(path)) {
            return path.clone();
        }
        let Some(path) = find_in_path(name, self.environment.get("PATH")) else {
            return name.into();
        };
        known.insert(name.to_owned(), path.clone());
        path
    }

    /// Returns the variables that the program requests with `env` and `secrets`.
    fn requested_variables(&self, program: &Program) -> Result<Vec<(String, String)>, String> {
        let given = program.env.iter().filter_map(|name| {
            let value = self.environment.get(name)?.to_string_lossy().into_owned();
            Some(Ok((name.clone(), value)))
        });
        let named = program
            .secrets
            .iter()
            .map(|(name, secret)| Ok((name.clone(), self.value(secret)?)));
        given.chain(named).collect()
    }

    fn sandbox(&self) -> io::Result<&Sandbox> {
        if let Some(sandbox) = self.sandbox.get() {
            return Ok(sandbox);
        }
        self.scratches.remove_stale();
        let made = Sandbox::new(
            self.environment.get("PATH"),
            self.environment.get("HOME"),
            &self.hidden,
        )?;
        Ok(self.sandbox.get_or_init(|| made))
    }

    /// Resolves a program's executable. A path is relative to the bundle's `folder`; a bare name is looked up in `PATH`.
    fn executable(&self, name: &str, folder: &Path) -> PathBuf {
        // Letting the child search `PATH` would require a fork, which is ten times slower for a large parent process.
        if name.contains('/') {
            folder.join(name)
        } else {
            self.lookup_program(name)
        }
    }

    fn command(&self, program: &Program, path: &Path, paths: &ProgramPaths<'_>) -> Command {
        let (name, arguments) = program
            .argv
            .split_first()
            .map_or(("", &[][..]), |(name, arguments)| (name.as_str(), arguments));
        let given = INHERITED_VARIABLES
            .into_iter()
            .filter_map(|name| Some((name, self.environment.get(name)?)));
        // asdf's shims look for their programs under `HOME`, which is replaced here.
        let versions = self.environment.get("PATH").and_then(asdf_data_dir);
        let mut command = Command::new(path);
        if !name.contains('/') {
            command.arg0(name);
        }
        let reads_git_config = program
            .may
            .read
            .iter()
            .any(|place| Path::new(GIT_CONFIG).starts_with(place));
        command
            .args(arguments)
            .env_clear()
            .envs(given)
            .envs(versions.map(|folder| ("ASDF_DATA_DIR", folder)))
            .envs((!reads_git_config).then_some(("GIT_CONFIG_NOSYSTEM", "1")))
            .envs([GIT_SETTINGS])
            .envs(SCRATCH_VARIABLES.map(|name| (name, paths.scratch)))
            .envs(paths.workspace.map(|directory| (workspace::VARIABLE, directory)))
            .current_dir(paths.bundle)
            .process_group(0)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .kill_on_drop(true);
        command
    }
}

impl Programs for ProgramHost {
    fn start(
        &self,
        program: &Program,
        files: &ProgramFiles,
        variables: &ProgramEnv,
    ) -> Result<Box<dyn Process>, AgentFailure> {
        Ok(self.launch(program, files, variables, LaunchSite::Bundle)?)
    }
}

impl WorkspacePrograms for ProgramHost {
    fn directory(&self) -> Result<WorkDirectory, AgentFailure> {
        self.checkouts.remove_stale();
        // In a container, the data directory may be the only writable one.
        let made = self.bundle_dirs.prepare(&ProgramFiles::default());
        let made = made.and_then(|_| self.checkouts.create().or_else(|_| self.scratches.create()));
        Ok(Box::new(
            made.map_err(|error| start_failure("a command", &error))?,
        ))
    }

    fn confines(&self, program: &Program) -> bool {
        self.sandbox()
            .is_ok_and(|sandbox| sandbox.enforcement(&program.may).confines_commands())
    }

    fn start_in(
        &self,
        directory: &Path,
        program: &Program,
        files: &ProgramFiles,
        variables: &ProgramEnv,
    ) -> Result<Box<dyn Process>, AgentFailure> {
        Ok(self.launch(program, files, variables, LaunchSite::Copy(directory))?)
    }

    fn start_in_view(
        &self,
        view: &SandboxView,
        program: &Program,
        files: &ProgramFiles,
        variables: &ProgramEnv,
    ) -> Result<Box<dyn Process>, StartError> {
        self.launch(program, files, variables, LaunchSite::View(view))
    }

    fn import_roots(&self, program: &Program) -> Vec<PathBuf> {
        self.sandbox()
            .map_or_default(|sandbox| sandbox.import_roots(&program.may))
    }
}

fn start_failure(what: &str, error: &io::Error) -> AgentFailure {
    AgentFailure {
        reason: if is_out_of_descriptors(error) {
            ReasonCode::DescriptorsExhausted
        } else {
            ReasonCode::ProgramFailed
        },
        detail: format!("{what} cannot be started: {error}"),
        // Every other task of the role would fail in the same way.
        concerns_job: true,
    }
}

impl Drop for ProgramHost {
    fn drop(&mut self) {
        self.watchdog.finish();
    }
}

impl Vault for ProgramHost {
    fn value(&self, of: &SecretRef) -> Result<String, String> {
        let found = match of {
            SecretRef::Variable(name) => self
                .environment
                .get(name)
                .map(|value| value.to_string_lossy().into_owned()),
            SecretRef::File(path) => read_secret_file(path),
        };
        let is_there = found.filter(|value| !value.is_empty());
        is_there.ok_or_else(|| match of {
            SecretRef::Variable(name) => {
                format!("there is no secret at `{of}`: set the environment variable `{name}`")
            }
            SecretRef::File(_) => {
                format!(
                    "there is no secret at `{of}`: expected a file with 1 to {SECRET_BYTES_MAX} bytes of text"
                )
            }
        })
    }
}

/// Returns the variables to redact from a program's output: its `secrets`, and any `env` variables that look like
/// secrets.
///
/// Other variables are mostly settings, and redacting a value such as `true` would garble the output.
fn secrets<'a>(
    program: &'a Program,
    given: &'a [(String, String)],
) -> impl Iterator<Item = (&'a str, &'a str)> {
    given
        .iter()
        .filter(move |(name, value)| program.secrets.contains_key(name) || is_secret(name, value))
        .map(|(name, value)| (name.as_str(), value.as_str()))
}

/// Reads a secret from a file, without trailing newlines. Accepts only a regular file, because the bundle chooses the
/// path and could name a pipe or a device that never ends.
fn read_secret_file(path: &Path) -> Option<String> {
    // Opening a pipe would block until it has a writer.
    fs::metadata(path).ok().filter(fs::Metadata::is_file)?;
    let file = fs::File::open(path).ok()?;
    let mut text = String::new();
    file.take(SECRET_BYTES_MAX + 1).read_to_string(&mut text).ok()?;
    (text.len() as u64 <= SECRET_BYTES_MAX).then(|| text.trim_end_matches(['\r', '\n']).to_owned())
}

/// Returns the first executable called `name` in the search path.
fn find_in_path(name: &str, path: Option<&OsString>) -> Option<PathBuf> {
    let folders = path.map(std::env::split_paths).into_iter().flatten();
    // Skip relative entries, because the program has a different working directory.
    let folders = folders.into_iter().filter(|folder| folder.is_absolute());
    let mut files = folders.map(|folder| folder.join(name));
    files.find(|file| is_executable(file))
}

/// Returns asdf's data directory if its shims are in the search path.
fn asdf_data_dir(path: &OsString) -> Option<PathBuf> {
    let mut folders = std::env::split_paths(path);
    let shims = folders.find(|folder| folder.ends_with(".asdf/shims"))?;
    shims.parent().map(Path::to_owned)
}

fn is_executable(file: &Path) -> bool {
    fs::metadata(file).is_ok_and(|file| file.is_file() && file.permissions().mode() & 0o111 != 0)
}

#[cfg(test)]
mod tests;
