//! Holds programs to what they may do: files by Landlock, everything else by a filter of system calls.
//!
//! Both are put on a thread that starts the program. The program and all that it starts inherit them, and the runtime
//! itself stays free. The thread has inherited the filter in the same way, from its [starter]. So no code runs between
//! fork and exec, which would need unsafe code, and a fork that takes ten times as long beside a large runtime. The kernel
//! enforces what it knows of; [`holds`] says what that is.
//!
//! Only a program with a host list gets a [namespace], and possibly a [launcher]: namespaces need rights that containers
//! do not give, and a launcher costs another exec.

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
use tokio::process::{Child, Command};

use self::filter::{Filter, KEEPS_WHOLE};
use self::launcher::Launcher;
use self::starter::Starter;
use crate::confinement::Holds;
use crate::spawn::until_free;

mod filter;
mod launcher;
mod namespace;
mod starter;

pub use launcher::launch_if_requested;

/// The newest version of Landlock whose restrictions are asked for.
const WANTED: ABI = ABI::V6;

/// The first version that keeps programs from signalling others. It came with Linux 6.12.
const KEEPS_SIGNALS: ABI = ABI::V6;

/// What every program may read: programs, libraries, and settings of the system that hold no secrets.
const SYSTEM: [&str; 44] = [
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
    "/proc/meminfo",
    "/proc/stat",
    "/proc/version",
];

/// What programs need of the folder above theirs, such as `/opt/python` above `/opt/python/bin`. Homebrew keeps the
/// programs themselves in `Cellar`, and OpenSSL reads its settings when it is loaded.
const BESIDE_PROGRAMS: [&str; 8] = [
    "lib",
    "lib64",
    "libexec",
    "include",
    "pyvenv.cfg",
    "Cellar",
    "etc/openssl@3/cert.pem",
    "etc/openssl@3/openssl.cnf",
];

/// What shims need beside their folder. Version managers such as pyenv and asdf put them in the place of programs; they
/// read which version is chosen, and start it. Without these files another Python than the user's would run.
const BESIDE_SHIMS: [&str; 5] = ["version", "versions", "installs", "plugins", "defaults"];

/// Below `~/.local/share` all programs of a user keep their data, and some of them their keys. These keep programs
/// there.
const IN_SHARED_DATA: [&str; 4] = [
    "share/mise/installs",
    "share/pipx",
    "share/uv/python",
    "share/uv/tools",
];

/// Files that say which versions of programs are meant in the folders below.
const VERSION_FILES: [&str; 4] = [
    ".node-version",
    ".python-version",
    ".ruby-version",
    ".tool-versions",
];

type Reach = BitFlags<AccessFs>;

/// What all programs of a host are held to, made once.
pub(crate) struct Sandbox {
    /// What every program may read, open, with what it may do there.
    ground: Vec<(PathFd, Reach)>,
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
}

/// How a confined thread starts its program.
pub(crate) enum Spawner {
    /// Directly, in the network of this process.
    Shared,
    /// Directly: the thread is in a new network namespace, which has this listener for the proxy.
    Isolated(TcpListener),
    /// Through a launcher, which creates the namespace.
    Launched(Launcher),
}

impl Spawner {
    /// Moves this thread into a new network namespace and filters it, or leaves both to a launcher if it lacks the privilege.
    fn isolating(may: &Permits, landlock: ABI) -> io::Result<Self> {
        match (namespace::enter(), Launcher::new(may, landlock)) {
            (Ok(listener), _) => {
                Filter::new(may, landlock)?
                    .apply()
                    .map_err(namespace::unenforced)?;
                Ok(Self::Isolated(listener))
            }
            (Err(error), Some(launcher)) if error.kind() == io::ErrorKind::PermissionDenied => {
                Ok(Self::Launched(launcher))
            }
            (Err(error), _) => Err(namespace::unenforced(error)),
        }
    }

    /// Starts the program that its bundle calls `name`. Also returns the listener for its proxy, if it has a host list.
    pub(crate) fn spawn(self, command: &mut Command, name: &str) -> io::Result<(Child, Option<TcpListener>)> {
        let listener = match self {
            Self::Shared => None,
            Self::Isolated(listener) => Some(listener),
            Self::Launched(launcher) => {
                let (child, listener) = launcher.spawn(command.as_std(), name)?;
                return Ok((child, Some(listener)));
            }
        };
        Ok((until_free(|| command.spawn())?, listener))
    }
}

impl Sandbox {
    /// With the programs of this search path. What lies in the `hidden` folder is closed to all programs, also where everything
    /// around it is open.
    pub(crate) fn new(search: Option<&OsString>, hidden: &Path) -> io::Result<Self> {
        let hidden = fs::canonicalize(hidden)?;
        let folders = search.map(std::env::split_paths).into_iter().flatten();
        let programs = folders.filter(|folder| folder.is_absolute()).flat_map(|folder| {
            let beside = beside(&folder);
            std::iter::once(folder).chain(beside)
        });
        let read = SYSTEM.iter().map(PathBuf::from).chain(programs);
        let read = outermost(read)
            .into_iter()
            .flat_map(|place| around(place, &hidden));
        let mut ground: Vec<(PathFd, Reach)> =
            read.filter_map(|path| opened(&path, reading(&path))).collect();
        let sink = Path::new("/dev/null");
        ground.extend(opened(sink, AccessFs::ReadFile | AccessFs::WriteFile));
        Ok(Self {
            ground,
            hidden,
            landlock: landlock(),
            starters: Default::default(),
        })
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
        (may, places): (&Permits, &Places<'_>),
        start: impl FnOnce(Spawner) -> io::Result<(T, Then)> + Send + 'static,
    ) -> io::Result<T> {
        let mut rules = self.files(may, places).map_err(|error| unconfined(&error))?;
        let has_host_list = !may.network.is_open() && !may.network.is_off();
        // A starter's filter would forbid creating the namespace.
        let threads = (!has_host_list).then(|| self.starter(may)).transpose()?;
        let is_filtered = threads.is_none_or(Starter::is_filtered);
        let (may, landlock) = (may.clone(), self.landlock);
        let (answer, answered) = sync_channel(1);
        let restrict = move || {
            let spawner = if has_host_list {
                Spawner::isolating(&may, landlock)?
            } else {
                Spawner::Shared
            };
            if let Spawner::Launched(launcher) = &spawner
                && let Some((path, reach)) = opened(launcher.path(), reading(launcher.path()))
            {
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

    /// The rules for files that hold this program.
    fn files(&self, may: &Permits, places: &Places<'_>) -> Result<RulesetCreated, RulesetError> {
        let mut rules = ruleset(&may.network)?;
        for (path, reach) in &self.ground {
            rules = rules.add_rule(PathBeneath::new(path.as_fd(), *reach))?;
        }
        let named = outermost(may.read.iter().cloned());
        let more = named.iter().flat_map(|place| around(place.clone(), &self.hidden));
        let more: Vec<PathBuf> = more.collect();
        let more = more.iter().map(|path| (path.as_path(), reading(path)));
        // A folder that was named can be listed. A rule holds for all below its place, so names in the hidden folder are seen, too.
        let is_above = |place: &&PathBuf| self.hidden.starts_with(place) && **place != self.hidden;
        let listed = named.iter().filter(is_above);
        let more = more.chain(listed.map(|place| (place.as_path(), Reach::from(AccessFs::ReadDir))));
        let above = places.bundle.ancestors().skip(1);
        let versions: Vec<PathBuf> = above
            .flat_map(|folder| VERSION_FILES.map(|name| folder.join(name)))
            .collect();
        let versions = versions
            .iter()
            .map(|path| (path.as_path(), Reach::from(AccessFs::ReadFile)));
        // A device that the superuser makes would lead to any disk, and to the memory of the machine.
        let devices = AccessFs::MakeChar | AccessFs::MakeBlock;
        let own = [
            (places.bundle, reading(places.bundle)),
            (places.scratch, AccessFs::from_all(WANTED) & !devices),
        ];
        let all = more.chain(versions).chain(own);
        for (path, reach) in all.filter_map(|(path, reach)| opened(path, reach)) {
            rules = rules.add_rule(PathBeneath::new(path, reach))?;
        }
        Ok(rules)
    }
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

/// What programs of this folder in the search path need beside it.
fn beside(programs: &Path) -> Vec<PathBuf> {
    let Some(tree) = programs.parent() else {
        return Vec::new();
    };
    let versions: &[&str] = if programs.ends_with("shims") {
        &BESIDE_SHIMS
    } else {
        &[]
    };
    let shared: &[&str] = if tree.ends_with(".local") {
        &IN_SHARED_DATA
    } else {
        &["share"]
    };
    let parts = BESIDE_PROGRAMS.iter().chain(versions).chain(shared);
    parts.map(|part| tree.join(part)).collect()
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
    let checking = thread::Builder::new().spawn(move || match Spawner::isolating(&may, landlock())? {
        Spawner::Launched(launcher) => launcher.check(),
        _ => Ok(()),
    })?;
    let checked = checking.join();
    checked.unwrap_or_else(|_| Err(io::Error::other("the check panicked")))
}

#[cfg(test)]
mod tests;
