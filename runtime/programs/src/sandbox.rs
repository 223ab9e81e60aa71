//! The Linux sandbox: Landlock restricts file access, and a seccomp filter restricts everything else.
//!
//! Both are applied to a thread that then spawns the program. The program and its descendants inherit them,
//! and the rest of the runtime is unaffected. The thread in turn inherits the filter from its [starter]. No
//! code therefore has to run between fork and exec, which would need unsafe code and a full fork, ten times
//! slower for a large process. The kernel enforces the restrictions that it supports, and [`enforcement`]
//! reports them.
//!
//! Namespaces need privileges that containers do not grant, so only a program with a host list gets a [namespace], and
//! only a workspace gets a [view]. A [launcher] costs another exec, and is used only for these two or for access to the
//! program's [own process](own_process).

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs;
use std::io;
use std::net::TcpListener;
use std::os::fd::AsFd as _;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::sync::mpsc::sync_channel;
use std::thread;

use anthill_contracts::ports::program::{Network, Permits};
use landlock::{
    ABI, Access as _, AccessFs, AccessNet, BitFlags, PathBeneath, PathFd, Ruleset, RulesetAttr as _,
    RulesetCreated, RulesetCreatedAttr as _, RulesetError, Scope,
};
use tokio::process::Command;
use tokio::task::JoinSet;

use self::attributes::AttributeBroker;
use self::editable::EditableSources;
use self::filter::{SyscallFilter, TRUNCATE_ABI};
use self::launcher::Launcher;
use self::starter::Starter;
use crate::confinement::SandboxEnforcement;
use crate::spawn::{SpawnedChild, retry_while_busy};

mod attributes;
mod editable;
mod entry;
mod filter;
mod launcher;
mod namespace;
mod own_process;
mod runtimes;
mod starter;
mod view;

pub use entry::launch_if_requested;
pub use view::check_views;

/// The newest Landlock ABI whose restrictions are requested.
const TARGET_ABI: ABI = ABI::V6;

/// The first Landlock ABI that restricts signals (Linux 6.12).
const SIGNAL_SCOPE_ABI: ABI = ABI::V6;

/// Paths that every program may read: executables, libraries, and system settings that contain no secrets.
const SYSTEM_PATHS: [&str; 50] = [
    "/usr",
    "/bin",
    "/sbin",
    "/lib",
    "/lib32",
    "/lib64",
    "/libx32",
    "/opt",
    "/nix/store",
    "/gnu/store",
    "/etc/alternatives",
    "/etc/ca-certificates",
    "/etc/crypto-policies",
    "/etc/debian_version",
    "/etc/fonts",
    "/etc/group",
    "/etc/host.conf",
    "/etc/hosts",
    "/etc/java",
    "/etc/ld.so.cache",
    "/etc/ld.so.conf",
    "/etc/ld.so.conf.d",
    "/etc/locale.alias",
    "/etc/localtime",
    "/etc/magic",
    "/etc/mime.types",
    "/etc/nsswitch.conf",
    "/etc/os-release",
    "/etc/passwd",
    "/etc/perl",
    "/etc/pki/ca-trust",
    "/etc/pki/tls/certs",
    "/etc/protocols",
    "/etc/python3",
    "/etc/resolv.conf",
    "/etc/services",
    "/etc/ssl/certs",
    "/etc/ssl/openssl.cnf",
    "/etc/timezone",
    "/dev/random",
    "/dev/urandom",
    "/dev/zero",
    "/proc/cpuinfo",
    "/proc/loadavg",
    "/proc/meminfo",
    "/proc/stat",
    "/proc/uptime",
    "/proc/version",
    "/sys/devices/system/cpu/online",
    "/sys/devices/system/cpu/possible",
];

/// Version files and Node.js package folders that language runtimes look for in every ancestor of a program's directory.
const ANCESTOR_LOOKUP_NAMES: [&str; 5] = [
    ".node-version",
    ".python-version",
    ".ruby-version",
    ".tool-versions",
    "node_modules",
];

/// Interpreters on `PATH` whose installations every program may read, even if they are symlinks to another directory.
const PATH_INTERPRETERS: [&str; 3] = ["java", "node", "python3"];

type FsAccess = BitFlags<AccessFs>;

/// The sandbox state shared by all programs of a host.
pub(crate) struct Sandbox {
    /// Open descriptors for the paths that every program may access, with their access rights.
    base_rules: Vec<(PathFd, FsAccess)>,
    /// The canonical paths that every program may access. Unlike `base_rules`, they may contain the hidden directory.
    base_paths: Vec<PathBuf>,
    /// The base paths before resolving symlinks. `base_links` has the symlinks along those paths.
    base_names: Vec<PathBuf>,
    base_links: BTreeMap<PathBuf, PathBuf>,
    /// The `PATH` directories outside `/usr`, each with the other paths that its executables need in a `SandboxView`.
    linked: Vec<(PathBuf, OnceLock<Vec<PathBuf>>)>,
    /// The Python environments on `PATH`.
    environments: Vec<PathBuf>,
    /// The home directory of this process.
    home: Option<PathBuf>,
    /// The directory that is hidden from all programs.
    hidden: PathBuf,
    landlock: ABI,
    /// The threads that hold a seccomp filter, indexed by whether the network is open and whether attribute changes are
    /// allowed. Each is created on first use.
    starters: [[OnceLock<Starter>; 2]; 2],
}

/// The directories and executables of one program.
pub(crate) struct ProgramPaths<'a> {
    /// The directory with the bundle's files.
    pub(crate) bundle: &'a Path,
    /// The program's writable temporary directory.
    pub(crate) scratch: &'a Path,
    /// The program's writable copy of a workspace.
    pub(crate) workspace: Option<&'a Path>,
    /// The program's executable and its interpreter.
    pub(crate) executables: &'a [PathBuf],
}

/// The access that one program has in addition to the base rules.
#[derive(Default)]
struct Grants {
    /// Readable paths. The hidden directory is excluded from them.
    read: Vec<PathBuf>,
    /// Directories whose entries may be listed, at any depth.
    listed: Vec<PathBuf>,
    /// Whether the program may read its own statistics in `/proc/self`.
    reads_own_process: bool,
}

/// Spawns a program from a confined thread.
#[derive(Default)]
pub(crate) struct Spawner {
    /// Set if this process changes file attributes on the program's behalf.
    broker: Option<AttributeBroker>,
    /// The proxy's listener, if this thread is in a new network namespace.
    listener: Option<TcpListener>,
    /// Set if the program is started through a launcher.
    launcher: Option<Launcher>,
}

impl Spawner {
    /// Moves this thread into a new network namespace and applies the seccomp filter. If the thread lacks the
    /// privilege, the returned spawner uses a `Launcher` to do both.
    fn with_network_namespace(may: &Permits, landlock: ABI, launcher: Option<Launcher>) -> io::Result<Self> {
        let error = match namespace::enter() {
            Ok(listener) => {
                SyscallFilter::new(may, landlock)?
                    .apply()
                    .map_err(namespace::isolation_error)?;
                let listener = Some(listener);
                return Ok(Self {
                    broker: None,
                    listener,
                    launcher,
                });
            }
            Err(error) => error,
        };
        match launcher.or_else(|| Launcher::new(may, landlock)) {
            Some(launcher) if error.kind() == io::ErrorKind::PermissionDenied => Ok(Self {
                launcher: Some(launcher.with_network_namespace()),
                ..Self::default()
            }),
            _ => Err(namespace::isolation_error(error)),
        }
    }

    /// Spawns the program. `name` is the command name as written in the bundle.
    pub(crate) fn spawn(self, command: &mut Command, name: &str) -> io::Result<SpawnedChild> {
        let mut tasks = JoinSet::new();
        if let Some(broker) = self.broker {
            broker.serve(&mut tasks)?;
        }
        let (child, listener) = match self.launcher {
            Some(launcher) => launcher.spawn(command.as_std(), name)?,
            None => (retry_while_busy(|| command.spawn())?, None),
        };
        Ok(SpawnedChild {
            child,
            listener: listener.or(self.listener),
            tasks,
        })
    }
}

impl Sandbox {
    /// Creates the sandbox for the given `PATH` and home directory. No program can access `hidden`, even if its parent
    /// directory is readable.
    pub(crate) fn new(search: Option<&OsString>, home: Option<&OsString>, hidden: &Path) -> io::Result<Self> {
        let hidden = fs::canonicalize(hidden)?;
        let home = home.and_then(|home| fs::canonicalize(home).ok());
        let mut read: Vec<PathBuf> = SYSTEM_PATHS.iter().map(PathBuf::from).collect();
        read.extend(runtimes::settings_paths(Path::new("/etc")));
        let mut environments = Vec::new();
        let mut linked = Vec::new();
        let mut base_links = BTreeMap::new();
        let folders = search.map(std::env::split_paths).into_iter().flatten();
        for folder in folders.filter(|folder| folder.is_absolute()) {
            let roots =
                PATH_INTERPRETERS.map(|name| runtimes::install_prefixes(&folder.join(name), home.as_deref()));
            read.extend(
                roots
                    .iter()
                    .flatten()
                    .flat_map(|root| runtimes::required_paths(root)),
            );
            let [.., of_python] = roots;
            environments.extend(of_python);
            for name in PATH_INTERPRETERS {
                view::add_links(&folder.join(name), &mut base_links);
            }
            read.extend(runtimes::sibling_paths(&folder));
            linked.extend(
                fs::canonicalize(&folder)
                    .ok()
                    .filter(|real| !real.starts_with("/usr"))
                    .map(|real| (real, OnceLock::new())),
            );
            read.push(folder);
        }
        environments.sort_unstable();
        environments.dedup();
        read.retain(|path| path.exists());
        for path in &read {
            view::add_links(path, &mut base_links);
        }
        let base_names = read;
        let mut base_paths = outermost_paths(base_names.iter().cloned());
        let read = base_paths
            .iter()
            .flat_map(|place| without_hidden(place.clone(), &hidden));
        let mut base_rules: Vec<(PathFd, FsAccess)> = read
            .filter_map(|path| open_for_rule(&path, read_access(&path)))
            .collect();
        let sink = Path::new("/dev/null");
        base_rules.extend(open_for_rule(sink, AccessFs::ReadFile | AccessFs::WriteFile));
        base_paths.push(sink.to_owned());
        Ok(Self {
            base_rules,
            base_paths,
            base_names,
            base_links,
            linked,
            environments,
            home,
            hidden,
            landlock: detect_landlock_abi(),
            starters: Default::default(),
        })
    }

    /// Returns the restrictions that are enforced for a program with these permits.
    pub(crate) fn enforcement(&self, may: &Permits) -> SandboxEnforcement {
        let is_filtered = has_host_list(may) || self.starter(may).is_ok_and(Starter::is_filtered);
        enforced_by(self.landlock, is_filtered)
    }

    /// Returns the `Starter` thread for programs with these permits, creating it if necessary.
    fn starter(&self, may: &Permits) -> io::Result<&Starter> {
        let known = &self.starters[usize::from(may.network.is_open())][usize::from(may.attributes)];
        if let Some(starter) = known.get() {
            return Ok(starter);
        }
        let made = SyscallFilter::new(may, self.landlock)?.into_starter()?;
        Ok(known.get_or_init(|| made))
    }

    /// Whether a program can signal only its own descendants.
    pub(crate) fn restricts_signals(&self) -> bool {
        self.landlock >= SIGNAL_SCOPE_ABI
    }

    /// Runs `start` on a thread that is confined to the program's permits. Every process that the thread spawns
    /// inherits the confinement. `start` returns its result and a closure that the thread runs afterwards.
    pub(crate) fn run_confined<T: Send + 'static, Then: FnOnce()>(
        &self,
        may: &Permits,
        paths: &ProgramPaths<'_>,
        start: impl FnOnce(Spawner) -> io::Result<(T, Then)> + Send + 'static,
    ) -> io::Result<T> {
        self.check_writable(&may.write)?;
        let grants = self.grants(may, paths);
        let launcher = self.narrowing_launcher(may, paths, &grants);
        let rules = self.build_ruleset(may, paths, &grants);
        let mut rules = rules.map_err(|error| sandbox_error(&error))?;
        let has_host_list = has_host_list(may);
        // A starter's filter would forbid creating the namespace.
        let threads = (!has_host_list).then(|| self.starter(may)).transpose()?;
        let is_filtered = threads.is_none_or(Starter::is_filtered);
        let own = [paths.scratch]
            .into_iter()
            .chain(paths.workspace)
            .map(Path::to_owned);
        let writable = own.chain(may.write.iter().cloned()).collect();
        let may = may.clone();
        let landlock = self.landlock;
        let (answer, answered) = sync_channel(1);
        let restrict = move || {
            let mut spawner = if has_host_list {
                Spawner::with_network_namespace(&may, landlock, launcher)?
            } else {
                Spawner {
                    launcher,
                    ..Spawner::default()
                }
            };
            if is_filtered && !may.attributes {
                spawner.broker = AttributeBroker::intercept(writable)?;
            }
            let needed = spawner.launcher.iter().flat_map(Launcher::required_paths);
            for (path, reach) in needed.filter_map(|path| open_for_rule(path, read_access(path))) {
                let rule = PathBeneath::new(path, reach);
                rules = rules.add_rule(rule).map_err(|error| sandbox_error(&error))?;
            }
            let status = rules.restrict_self().map_err(|error| sandbox_error(&error))?;
            enforced_by(status.landlock.into(), is_filtered).check(may.strict)?;
            Ok(spawner)
        };
        let work = move || match restrict().and_then(start) {
            Ok((started, then)) => {
                if answer.send(Ok(started)).is_ok() {
                    then();
                }
            }
            Err(error) => drop(answer.send(Err(error))),
        };
        match threads {
            Some(threads) => threads.run(Box::new(work)),
            None => starter::start(Box::new(work)),
        }
        let lost = "the launcher thread failed to start or panicked";
        answered.recv().unwrap_or_else(|_| Err(io::Error::other(lost)))
    }

    /// Checks that each path is a directory that does not overlap the hidden directory, because a Landlock
    /// rule covers everything below its path.
    fn check_writable(&self, places: &[PathBuf]) -> io::Result<()> {
        for place in places {
            let problem = match fs::canonicalize(place).ok().filter(|real| real.is_dir()) {
                None => "is not a directory: create it",
                Some(real) if real.starts_with(&self.hidden) || self.hidden.starts_with(&real) => {
                    "overlaps the data directory: choose another one with `--data-dir`, or name a subdirectory"
                }
                Some(_) => continue,
            };
            return Err(io::Error::other(format!(
                "`{}` in `may.write` {problem}",
                place.display()
            )));
        }
        Ok(())
    }

    /// Collects the paths that the program may read because of its permits, its runtime and its location.
    fn grants(&self, may: &Permits, paths: &ProgramPaths<'_>) -> Grants {
        let mut grants = Grants::default();
        // `/proc/self` resolves to this process, whose environment contains secrets.
        let own = fs::canonicalize("/proc/self").ok();
        for place in outermost_paths(may.read.iter().chain(&may.write).cloned()) {
            if own.as_ref().is_some_and(|own| place.starts_with(own)) {
                grants.reads_own_process = true;
                continue;
            }
            // A directory named in the permits must be listable even if it contains the hidden directory,
            // although this exposes the file names in the latter.
            if self.hidden.starts_with(&place) && place != self.hidden {
                grants.listed.push(place.clone());
            }
            grants.read.push(place);
        }
        let home = self.home.as_deref();
        let mut sources: Vec<EditableSources> = Vec::new();
        sources.extend(
            self.environments
                .iter()
                .map(|root| EditableSources::from_trusted(root, home)),
        );
        // A script may start the interpreter of an environment that `may.read` names.
        let environments = may.read.iter().filter(|place| runtimes::is_environment(place));
        let interpreters: Vec<PathBuf> = environments.map(|root| root.join("bin/python")).collect();
        for executable in paths.executables.iter().chain(&interpreters) {
            grants.reads_own_process |= own_process::is_needed_by(executable);
            for root in runtimes::install_prefixes(executable, home) {
                // The hidden directory contains bundle files, uploads and programs' output, none of which is trusted as
                // a runtime.
                if !root.starts_with(&self.hidden) && !self.environments.contains(&root) {
                    grants.read.extend(runtimes::required_paths(&root));
                    sources.push(EditableSources::from_untrusted(&root, home));
                }
            }
        }
        for found in sources {
            grants.read.extend(found.read);
            let listed = found.listed.into_iter();
            grants
                .listed
                .extend(listed.filter(|place| !place.starts_with(&self.hidden)));
        }
        grants.read.extend(ancestor_files(paths.bundle));
        grants
    }

    /// Returns the directories in which a program's Python finds editable installs.
    pub(crate) fn import_roots(&self, may: &Permits) -> Vec<PathBuf> {
        let environments = self.environments.iter().chain(&may.read);
        environments
            .flat_map(|root| EditableSources::from_trusted(root, self.home.as_deref()).roots)
            .collect()
    }

    /// Returns a `Launcher` if the program needs one to read its own entries in `/proc/self`.
    fn narrowing_launcher(
        &self,
        may: &Permits,
        paths: &ProgramPaths<'_>,
        grants: &Grants,
    ) -> Option<Launcher> {
        if !grants.reads_own_process || self.landlock == ABI::Unsupported {
            return None;
        }
        let own = [paths.bundle, paths.scratch].into_iter().chain(paths.workspace);
        let own: Vec<PathBuf> = own.map(Path::to_owned).collect();
        let all = [&self.base_paths[..], &grants.read, &grants.listed, &own].concat();
        Some(Launcher::new(may, self.landlock)?.with_readable_paths(all))
    }

    /// Builds the program's Landlock ruleset.
    fn build_ruleset(
        &self,
        may: &Permits,
        paths: &ProgramPaths<'_>,
        grants: &Grants,
    ) -> Result<RulesetCreated, RulesetError> {
        let mut rules = empty_ruleset(&may.network)?;
        for (path, reach) in &self.base_rules {
            rules = rules.add_rule(PathBeneath::new(path.as_fd(), *reach))?;
        }
        let read = grants
            .read
            .iter()
            .flat_map(|place| without_hidden(place.clone(), &self.hidden));
        let read = read.filter_map(|path| open_for_rule(&path, read_access(&path)));
        let listed = grants.listed.iter();
        let listed = listed.filter_map(|place| open_for_rule(place, AccessFs::ReadDir.into()));
        // A device node created by root would give access to any disk and to the machine's memory.
        let devices = AccessFs::MakeChar | AccessFs::MakeBlock;
        let own = [
            open_for_rule(paths.bundle, read_access(paths.bundle)),
            open_for_rule(paths.scratch, AccessFs::from_all(TARGET_ABI) & !devices),
        ];
        let written = may
            .write
            .iter()
            .map(PathBuf::as_path)
            .chain(paths.workspace)
            .filter_map(|path| open_for_rule(path, AccessFs::from_all(TARGET_ABI) & !devices));
        for (path, reach) in read.chain(listed).chain(written).chain(own.into_iter().flatten()) {
            rules = rules.add_rule(PathBeneath::new(path, reach))?;
        }
        Ok(rules)
    }
}

const fn has_host_list(may: &Permits) -> bool {
    !may.network.is_open() && !may.network.is_off()
}

/// Returns the canonical paths of the `ANCESTOR_LOOKUP_NAMES` found in the ancestors of `folder`. A symlink
/// counts only if its target also has such a name, because the link may come from an untrusted checkout that
/// contains the data directory.
fn ancestor_files(folder: &Path) -> impl Iterator<Item = PathBuf> {
    let above = folder.ancestors().skip(1);
    let found = above.flat_map(|folder| ANCESTOR_LOOKUP_NAMES.map(|name| folder.join(name)));
    let resolved = found.filter(|path| path.exists()).flat_map(fs::canonicalize);
    resolved.filter(|real| ANCESTOR_LOOKUP_NAMES.contains(&runtimes::name(real)))
}

fn sandbox_error(error: &RulesetError) -> io::Error {
    io::Error::other(format!("it cannot be sandboxed: {error}"))
}

/// Canonicalizes the paths that exist and drops any that are inside another. Every rule costs kernel time at each
/// program start.
fn outermost_paths(places: impl Iterator<Item = PathBuf>) -> Vec<PathBuf> {
    // Resolve symlinks, because `/bin` usually is one.
    let mut places: Vec<PathBuf> = places.filter_map(|place| fs::canonicalize(place).ok()).collect();
    places.sort_unstable();
    // After sorting, a path's descendants directly follow it.
    let mut outermost: Vec<PathBuf> = Vec::new();
    for place in places {
        if !outermost.last().is_some_and(|above| place.starts_with(above)) {
            outermost.push(place);
        }
    }
    outermost
}

/// Returns paths that cover `place` except for the `hidden` directory.
///
/// Landlock rules can only grant access, so the hidden directory's siblings are listed one by one, and siblings created
/// later are inaccessible until the next start. Simply rejecting a data directory inside a readable path would prevent
/// all jobs in a container whose working directory is `/usr/src/app`.
fn without_hidden(place: PathBuf, hidden: &Path) -> Vec<PathBuf> {
    if place.starts_with(hidden) {
        return Vec::new();
    }
    if !hidden.starts_with(&place) {
        return vec![place];
    }
    let entries = fs::read_dir(place).into_iter().flatten().flatten();
    // Skip symlinks. Their targets are accessible only if a rule covers them directly.
    let own = entries.filter(|entry| entry.file_type().is_ok_and(|kind| !kind.is_symlink()));
    own.flat_map(|entry| without_hidden(entry.path(), hidden))
        .collect()
}

/// Creates a ruleset that allows nothing yet.
fn empty_ruleset(network: &Network) -> Result<RulesetCreated, RulesetError> {
    let rules = Ruleset::default()
        .handle_access(AccessFs::from_all(TARGET_ABI))?
        .scope(Scope::from_all(TARGET_ABI))?;
    let rules = if network.is_off() {
        rules.handle_access(AccessNet::from_all(TARGET_ABI))?
    } else {
        rules
    };
    rules.create()
}

/// Returns the rights for reading and executing `path`.
fn read_access(path: &Path) -> FsAccess {
    let is_folder = fs::metadata(path).is_ok_and(|path| path.is_dir());
    if is_folder {
        AccessFs::from_read(TARGET_ABI)
    } else {
        AccessFs::ReadFile | AccessFs::Execute
    }
}

/// Opens `path` for use in a rule, or returns `None` if it cannot be opened.
fn open_for_rule(path: &Path, access: FsAccess) -> Option<(PathFd, FsAccess)> {
    PathFd::new(path).ok().map(|path| (path, access))
}

/// Detects the kernel's Landlock ABI by restricting a temporary thread.
fn detect_landlock_abi() -> ABI {
    let looking = thread::Builder::new().spawn(|| {
        let status = empty_ruleset(&Network::default())
            .and_then(RulesetCreated::restrict_self)
            .ok()?;
        Some(ABI::from(status.landlock))
    });
    let found = looking.ok().and_then(|looking| looking.join().ok());
    found.flatten().unwrap_or(ABI::Unsupported)
}

/// Returns the restrictions that this Landlock ABI enforces, together with the seccomp filter if `is_filtered`.
fn enforced_by(landlock: ABI, is_filtered: bool) -> SandboxEnforcement {
    SandboxEnforcement {
        files: landlock >= TRUNCATE_ABI || (landlock >= ABI::V1 && is_filtered),
        network: is_filtered,
        signals: landlock >= SIGNAL_SCOPE_ABI,
    }
}

/// Detects the restrictions that this machine enforces by applying them to temporary threads.
pub fn enforcement() -> SandboxEnforcement {
    let landlock = detect_landlock_abi();
    let starter = SyscallFilter::new(&Permits::default(), landlock).and_then(SyscallFilter::into_starter);
    enforced_by(landlock, starter.is_ok_and(|starter| starter.is_filtered()))
}

/// Checks that this machine can enforce a host list, by isolating an empty program. The error includes the remedy.
pub fn check_host_lists() -> io::Result<()> {
    let may = Permits {
        network: Network::All(true),
        ..Permits::default()
    };
    let checking = thread::Builder::new().spawn(move || {
        let launcher = Spawner::with_network_namespace(&may, detect_landlock_abi(), None)?.launcher;
        launcher.map_or(Ok(()), |launcher| launcher.check())
    })?;
    let checked = checking.join();
    checked.unwrap_or_else(|_| Err(io::Error::other("the check panicked")))
}

#[cfg(test)]
mod tests;
