//! Holds programs to what they may do: files by Landlock, everything else by a filter of system calls.
//!
//! Both are put on a thread that starts the program. The program and all that it starts inherit them, and the runtime
//! itself stays free. The thread has inherited the filter in the same way, from its [starter]. So no code runs between
//! fork and exec, which would need unsafe code, and a fork that takes ten times as long beside a large runtime. The kernel
//! enforces what it knows of; [`holds`] says what that is.
//!
//! Namespaces need rights that containers do not give, so only a host list gets a [namespace], and only a workspace a [view]. A
//! [launcher] costs another exec, and is used only for those or for access to the program's [own process](own_process).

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
use self::editable::Sources;
use self::filter::{Filter, KEEPS_WHOLE};
use self::launcher::Launcher;
use self::starter::Starter;
use crate::confinement::Holds;
use crate::spawn::{Spawned, until_free};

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

/// The newest version of Landlock whose restrictions are asked for.
const WANTED: ABI = ABI::V6;

/// The first version that keeps programs from signalling others. It came with Linux 6.12.
const KEEPS_SIGNALS: ABI = ABI::V6;

/// What every program may read: programs, libraries, and settings of the system that hold no secrets.
const SYSTEM: [&str; 50] = [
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

/// The names that runtimes look up in all directories above a program: versions to use, and packages of Node.
const INHERITED: [&str; 5] = [
    ".node-version",
    ".python-version",
    ".ruby-version",
    ".tool-versions",
    "node_modules",
];

/// The interpreters on `PATH` whose installations every program may read, even if they are links to another place.
const ON_PATH: [&str; 3] = ["java", "node", "python3"];

type Reach = BitFlags<AccessFs>;

/// What all programs of a host are held to, made once.
pub(crate) struct Sandbox {
    /// What every program may read, open, with what it may do there.
    ground: Vec<(PathFd, Reach)>,
    /// The paths of the same places, including the hidden directory where it lies in one.
    ground_paths: Vec<PathBuf>,
    /// The same places as programs name them, and the links on those paths.
    ground_names: Vec<PathBuf>,
    ground_links: BTreeMap<PathBuf, PathBuf>,
    /// The directories on `PATH` outside the system, each with what else its programs need in a view.
    linked: Vec<(PathBuf, OnceLock<Vec<PathBuf>>)>,
    /// The Python environments on `PATH`.
    environments: Vec<PathBuf>,
    /// The home directory of this process.
    home: Option<PathBuf>,
    /// The folder that is closed to all of them.
    hidden: PathBuf,
    landlock: ABI,
    /// Start the threads of programs, by whether these may use the network and may change attributes; each made with its first one.
    starters: [[OnceLock<Starter>; 2]; 2],
}

/// The places of one program.
pub(crate) struct Places<'a> {
    /// The files of its bundle.
    pub(crate) bundle: &'a Path,
    /// Where it may write.
    pub(crate) scratch: &'a Path,
    /// Its copy of a workspace, where it may write too.
    pub(crate) workspace: Option<&'a Path>,
    /// Its executable, and the interpreter of that.
    pub(crate) executables: &'a [PathBuf],
}

/// The access of one program beyond what all programs have.
#[derive(Default)]
struct Grants {
    /// Places to read, except for the hidden directory.
    read: Vec<PathBuf>,
    /// Directories in which it may list names, at any depth.
    listed: Vec<PathBuf>,
    /// Whether it may read its own statistics in `/proc`.
    reads_own_process: bool,
}

/// How a confined thread starts its program.
#[derive(Default)]
pub(crate) struct Spawner {
    /// Set if the program changes attributes through this process.
    broker: Option<AttributeBroker>,
    /// The listener for the proxy, if this thread is in a new network namespace.
    listener: Option<TcpListener>,
    /// Set if the program is not started directly.
    launcher: Option<Launcher>,
}

impl Spawner {
    /// Moves this thread into a new network namespace and filters it, or leaves both to a launcher if it lacks the privilege.
    fn isolating(may: &Permits, landlock: ABI, launcher: Option<Launcher>) -> io::Result<Self> {
        let error = match namespace::enter() {
            Ok(listener) => {
                Filter::new(may, landlock)?
                    .apply()
                    .map_err(namespace::unenforced)?;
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
                launcher: Some(launcher.isolating()),
                ..Self::default()
            }),
            _ => Err(namespace::unenforced(error)),
        }
    }

    /// Starts the program that its bundle calls `name`.
    pub(crate) fn spawn(self, command: &mut Command, name: &str) -> io::Result<Spawned> {
        let mut tasks = JoinSet::new();
        if let Some(broker) = self.broker {
            broker.serve(&mut tasks)?;
        }
        let (child, listener) = match self.launcher {
            Some(launcher) => launcher.spawn(command.as_std(), name)?,
            None => (until_free(|| command.spawn())?, None),
        };
        Ok(Spawned {
            child,
            listener: listener.or(self.listener),
            tasks,
        })
    }
}

impl Sandbox {
    /// Creates the sandbox for programs with this `PATH`, of a user with this home directory. The `hidden` directory is closed
    /// to all programs, even where everything around it is open.
    pub(crate) fn new(search: Option<&OsString>, home: Option<&OsString>, hidden: &Path) -> io::Result<Self> {
        let hidden = fs::canonicalize(hidden)?;
        let home = home.and_then(|home| fs::canonicalize(home).ok());
        let mut read: Vec<PathBuf> = SYSTEM.iter().map(PathBuf::from).collect();
        read.extend(runtimes::settings(Path::new("/etc")));
        let mut environments = Vec::new();
        let mut linked = Vec::new();
        let mut ground_links = BTreeMap::new();
        let folders = search.map(std::env::split_paths).into_iter().flatten();
        for folder in folders.filter(|folder| folder.is_absolute()) {
            let roots = ON_PATH.map(|name| runtimes::roots(&folder.join(name), home.as_deref()));
            read.extend(roots.iter().flatten().flat_map(|root| runtimes::parts(root)));
            let [.., of_python] = roots;
            environments.extend(of_python);
            for name in ON_PATH {
                view::add_links(&folder.join(name), &mut ground_links);
            }
            read.extend(runtimes::beside(&folder));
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
            view::add_links(path, &mut ground_links);
        }
        let ground_names = read;
        let mut ground_paths = outermost(ground_names.iter().cloned());
        let read = ground_paths
            .iter()
            .flat_map(|place| around(place.clone(), &hidden));
        let mut ground: Vec<(PathFd, Reach)> =
            read.filter_map(|path| opened(&path, reading(&path))).collect();
        let sink = Path::new("/dev/null");
        ground.extend(opened(sink, AccessFs::ReadFile | AccessFs::WriteFile));
        ground_paths.push(sink.to_owned());
        Ok(Self {
            ground,
            ground_paths,
            ground_names,
            ground_links,
            linked,
            environments,
            home,
            hidden,
            landlock: landlock(),
            starters: Default::default(),
        })
    }

    /// Returns what a program with these permits is held to.
    pub(crate) fn holds(&self, may: &Permits) -> Holds {
        let is_filtered = has_host_list(may) || self.starter(may).is_ok_and(Starter::is_filtered);
        held_by(self.landlock, is_filtered)
    }

    /// What starts the threads of programs with these permits.
    fn starter(&self, may: &Permits) -> io::Result<&Starter> {
        let known = &self.starters[usize::from(may.network.is_open())][usize::from(may.attributes)];
        if let Some(starter) = known.get() {
            return Ok(starter);
        }
        let made = Filter::new(may, self.landlock)?.starter()?;
        Ok(known.get_or_init(|| made))
    }

    /// Whether a program can signal what it has started and nothing else.
    pub(crate) fn holds_signals(&self) -> bool {
        self.landlock >= KEEPS_SIGNALS
    }

    /// Runs this on a thread that is held to what a program may do; whatever it starts inherits that. The second thing
    /// that it answers with is what the thread does afterwards.
    pub(crate) fn within<T: Send + 'static, Then: FnOnce()>(
        &self,
        may: &Permits,
        places: &Places<'_>,
        start: impl FnOnce(Spawner) -> io::Result<(T, Then)> + Send + 'static,
    ) -> io::Result<T> {
        self.check_writable(&may.write)?;
        let grants = self.grants(may, places);
        let launcher = self.narrowing_launcher(may, places, &grants);
        let rules = self.files(may, places, &grants);
        let mut rules = rules.map_err(|error| unconfined(&error))?;
        let has_host_list = has_host_list(may);
        // A starter's filter would forbid creating the namespace.
        let threads = (!has_host_list).then(|| self.starter(may)).transpose()?;
        let is_filtered = threads.is_none_or(Starter::is_filtered);
        let own = [places.scratch]
            .into_iter()
            .chain(places.workspace)
            .map(Path::to_owned);
        let writable = own.chain(may.write.iter().cloned()).collect();
        let may = may.clone();
        let landlock = self.landlock;
        let (answer, answered) = sync_channel(1);
        let restrict = move || {
            let mut spawner = if has_host_list {
                Spawner::isolating(&may, landlock, launcher)?
            } else {
                Spawner {
                    launcher,
                    ..Spawner::default()
                }
            };
            if is_filtered && !may.attributes {
                spawner.broker = AttributeBroker::intercept(writable)?;
            }
            let needed = spawner.launcher.iter().flat_map(Launcher::needs);
            for (path, reach) in needed.filter_map(|path| opened(path, reading(path))) {
                let rule = PathBeneath::new(path, reach);
                rules = rules.add_rule(rule).map_err(|error| unconfined(&error))?;
            }
            let status = rules.restrict_self().map_err(|error| unconfined(&error))?;
            held_by(status.landlock.into(), is_filtered).check(may.strict)?;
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

    /// Checks that each place is a directory apart from the hidden one, because a rule covers everything below its place.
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

    /// Collects what the program may read because of its permits, its runtime and its place.
    fn grants(&self, may: &Permits, places: &Places<'_>) -> Grants {
        let mut grants = Grants::default();
        // `/proc/self` resolves to this process, whose environment has the secrets.
        let own = fs::canonicalize("/proc/self").ok();
        for place in outermost(may.read.iter().chain(&may.write).cloned()) {
            if own.as_ref().is_some_and(|own| place.starts_with(own)) {
                grants.reads_own_process = true;
                continue;
            }
            // A named directory can be listed. A rule covers everything below it, including names in the hidden directory.
            if self.hidden.starts_with(&place) && place != self.hidden {
                grants.listed.push(place.clone());
            }
            grants.read.push(place);
        }
        let home = self.home.as_deref();
        let mut sources: Vec<Sources> = Vec::new();
        sources.extend(
            self.environments
                .iter()
                .map(|root| Sources::of_trusted(root, home)),
        );
        // A script may start the interpreter of an environment that `may.read` names.
        let environments = may.read.iter().filter(|place| runtimes::is_environment(place));
        let interpreters: Vec<PathBuf> = environments.map(|root| root.join("bin/python")).collect();
        for executable in places.executables.iter().chain(&interpreters) {
            grants.reads_own_process |= own_process::is_needed_by(executable);
            for root in runtimes::roots(executable, home) {
                // The hidden directory has the files of bundles, uploads, and what programs have written.
                if !root.starts_with(&self.hidden) && !self.environments.contains(&root) {
                    grants.read.extend(runtimes::parts(&root));
                    sources.push(Sources::of_named(&root, home));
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
        grants.read.extend(inherited(places.bundle));
        grants
    }

    /// Returns the directories in which a program's Python finds editable installs.
    pub(crate) fn import_roots(&self, may: &Permits) -> Vec<PathBuf> {
        let environments = self.environments.iter().chain(&may.read);
        environments
            .flat_map(|root| Sources::of_trusted(root, self.home.as_deref()).roots)
            .collect()
    }

    /// Returns the launcher for a program that may read its own statistics.
    fn narrowing_launcher(&self, may: &Permits, places: &Places<'_>, grants: &Grants) -> Option<Launcher> {
        if !grants.reads_own_process || self.landlock == ABI::Unsupported {
            return None;
        }
        let own = [places.bundle, places.scratch]
            .into_iter()
            .chain(places.workspace);
        let own: Vec<PathBuf> = own.map(Path::to_owned).collect();
        let all = [&self.ground_paths[..], &grants.read, &grants.listed, &own].concat();
        Some(Launcher::new(may, self.landlock)?.narrowing(all))
    }

    /// The rules for files that hold this program.
    fn files(
        &self,
        may: &Permits,
        places: &Places<'_>,
        grants: &Grants,
    ) -> Result<RulesetCreated, RulesetError> {
        let mut rules = ruleset(&may.network)?;
        for (path, reach) in &self.ground {
            rules = rules.add_rule(PathBeneath::new(path.as_fd(), *reach))?;
        }
        let read = grants
            .read
            .iter()
            .flat_map(|place| around(place.clone(), &self.hidden));
        let read = read.filter_map(|path| opened(&path, reading(&path)));
        let listed = grants.listed.iter();
        let listed = listed.filter_map(|place| opened(place, AccessFs::ReadDir.into()));
        // A device that the superuser makes would lead to any disk, and to the memory of the machine.
        let devices = AccessFs::MakeChar | AccessFs::MakeBlock;
        let own = [
            opened(places.bundle, reading(places.bundle)),
            opened(places.scratch, AccessFs::from_all(WANTED) & !devices),
        ];
        let written = may
            .write
            .iter()
            .map(PathBuf::as_path)
            .chain(places.workspace)
            .filter_map(|path| opened(path, AccessFs::from_all(WANTED) & !devices));
        for (path, reach) in read.chain(listed).chain(written).chain(own.into_iter().flatten()) {
            rules = rules.add_rule(PathBeneath::new(path, reach))?;
        }
        Ok(rules)
    }
}

const fn has_host_list(may: &Permits) -> bool {
    !may.network.is_open() && !may.network.is_off()
}

/// Returns the [`INHERITED`] files above a directory. A link counts only if its target has such a name, because a checkout
/// that contains the data directory may have supplied it.
fn inherited(folder: &Path) -> impl Iterator<Item = PathBuf> {
    let above = folder.ancestors().skip(1);
    let found = above.flat_map(|folder| INHERITED.map(|name| folder.join(name)));
    let resolved = found.filter(|path| path.exists()).flat_map(fs::canonicalize);
    resolved.filter(|real| INHERITED.contains(&runtimes::name(real)))
}

fn unconfined(error: &RulesetError) -> io::Error {
    io::Error::other(format!("it cannot be sandboxed: {error}"))
}

/// The places that are there, without those that lie below others: each takes the kernel time at every start.
fn outermost(places: impl Iterator<Item = PathBuf>) -> Vec<PathBuf> {
    // Links are followed, as `/bin` mostly is one.
    let mut places: Vec<PathBuf> = places.filter_map(|place| fs::canonicalize(place).ok()).collect();
    places.sort_unstable();
    // What lies below a place follows it.
    let mut outermost: Vec<PathBuf> = Vec::new();
    for place in places {
        if !outermost.last().is_some_and(|above| place.starts_with(above)) {
            outermost.push(place);
        }
    }
    outermost
}

/// This place; or, where the hidden folder lies in it, everything there but that. Rules can only open places, so what is put
/// beside the hidden folder later stays closed until the next start. The choice rejected was to refuse a data directory there:
/// a container whose work lies in `/usr/src/app` could run no job.
fn around(place: PathBuf, hidden: &Path) -> Vec<PathBuf> {
    if place.starts_with(hidden) {
        return Vec::new();
    }
    if !hidden.starts_with(&place) {
        return vec![place];
    }
    let entries = fs::read_dir(place).into_iter().flatten().flatten();
    // What a link leads to is open where it lies, or not at all.
    let own = entries.filter(|entry| entry.file_type().is_ok_and(|kind| !kind.is_symlink()));
    own.flat_map(|entry| around(entry.path(), hidden)).collect()
}

/// Rules that allow nothing yet.
fn ruleset(network: &Network) -> Result<RulesetCreated, RulesetError> {
    let rules = Ruleset::default()
        .handle_access(AccessFs::from_all(WANTED))?
        .scope(Scope::from_all(WANTED))?;
    let rules = if network.is_off() {
        rules.handle_access(AccessNet::from_all(WANTED))?
    } else {
        rules
    };
    rules.create()
}

/// What may be done with something that may be read.
fn reading(path: &Path) -> Reach {
    let is_folder = fs::metadata(path).is_ok_and(|path| path.is_dir());
    if is_folder {
        AccessFs::from_read(WANTED)
    } else {
        AccessFs::ReadFile | AccessFs::Execute
    }
}

/// A place that a rule can name; nothing where it is not there.
fn opened(path: &Path, reach: Reach) -> Option<(PathFd, Reach)> {
    PathFd::new(path).ok().map(|path| (path, reach))
}

/// The version of Landlock that this kernel has, found by being held by it.
fn landlock() -> ABI {
    let looking = thread::Builder::new().spawn(|| {
        let status = ruleset(&Network::default())
            .and_then(RulesetCreated::restrict_self)
            .ok()?;
        Some(ABI::from(status.landlock))
    });
    let found = looking.ok().and_then(|looking| looking.join().ok());
    found.flatten().unwrap_or(ABI::Unsupported)
}

/// What a thread is held to by this version of Landlock, and by the filter of system calls where it has one.
fn held_by(landlock: ABI, is_filtered: bool) -> Holds {
    Holds {
        files: landlock >= KEEPS_WHOLE || (landlock >= ABI::V1 && is_filtered),
        network: is_filtered,
        signals: landlock >= KEEPS_SIGNALS,
    }
}

/// What this machine can hold programs to, found by doing it.
pub fn holds() -> Holds {
    let landlock = landlock();
    let starter = Filter::new(&Permits::default(), landlock).and_then(Filter::starter);
    held_by(landlock, starter.is_ok_and(|starter| starter.is_filtered()))
}

/// Checks that this machine can enforce a host list, by isolating an empty program. The error includes the remedy.
pub fn check_host_lists() -> io::Result<()> {
    let may = Permits {
        network: Network::All(true),
        ..Permits::default()
    };
    let checking = thread::Builder::new().spawn(move || {
        let launcher = Spawner::isolating(&may, landlock(), None)?.launcher;
        launcher.map_or(Ok(()), |launcher| launcher.check())
    })?;
    let checked = checking.join();
    checked.unwrap_or_else(|_| Err(io::Error::other("the check panicked")))
}

#[cfg(test)]
mod tests;
