//! A throw-away `PostgreSQL` server on loopback, with a synchronous replica and a pooler on request.
//!
//! The data directory is a copy of one `initdb` result, which is cached in the target folder. `fsync` is off, because no test
//! cuts the power of the server.

use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU32, Ordering};

use rustix::process::Signal;
use tempfile::TempDir;

pub use self::pgbouncer::Pgbouncer;
use self::process::{Process, command, hand_over, run, unprivileged};
use crate::counterparts::{installed, missing, target};
use crate::loopback::free_address;
use crate::wait::wait_for;

mod pgbouncer;
mod process;

/// The superuser.
pub const USER: &str = "anthill";

/// The password of [`USER`]. It is distinctive, so that a test can search logs for it.
pub const PASSWORD: &str = "pw-7Qx-never-in-a-log";

/// The SCRAM verifier of [`PASSWORD`] with one round. The usual 4096 cost an unoptimized client 60 ms for each connection.
const VERIFIER: &str = "SCRAM-SHA-256$1:YW50aGlsbC10ZXN0LXNhbHQ=$W8JrziGG+HVTXIaJAwnT8WuAuN9SGvGlWnxqQwSRmrY=:\
                        UEKF2X+kEbb87nwsVXC01/r9GLDBA5WDVPxX8R3VwSk=";

/// The oldest supported major version.
const VERSION_MIN: u32 = 15;

const SETTINGS: &str = "listen_addresses = '127.0.0.1'\nunix_socket_directories = ''\nfsync = off\njit = off\n\
                        shared_buffers = 16MB\nmax_connections = 200\ndynamic_shared_memory_type = mmap\n\
                        wal_keep_size = 256MB\nwal_retrieve_retry_interval = 100ms\n";

/// A server. Dropping it stops the server and deletes its data.
#[derive(Debug)]
pub struct Postgres {
    /// `None` while the server is stopped.
    process: Option<Process>,
    folder: TempDir,
    programs: &'static Path,
    address: SocketAddr,
    databases: AtomicU32,
}

impl Postgres {
    /// Starts a server. Returns `None` if `PostgreSQL` is not installed and the test may be skipped.
    #[track_caller]
    pub fn start() -> Option<Self> {
        static TEMPLATE: OnceLock<PathBuf> = OnceLock::new();
        let mut server = Self::empty(programs()?);
        let template = TEMPLATE.get_or_init(|| template(server.programs));
        run(command("cp").arg("-Rp").arg(template).arg(server.data()));
        hand_over(&server.data());
        server.restart();
        Some(server)
    }

    /// The address that the server listens on, also after a restart.
    pub const fn address(&self) -> SocketAddr {
        self.address
    }

    /// The process id of the running server.
    pub fn process_id(&self) -> u32 {
        self.process.as_ref().expect("the server runs").id()
    }

    /// The URL of the default database.
    pub fn url(&self) -> String {
        self.url_of("postgres")
    }

    /// Creates an empty database, and returns its URL.
    pub fn database(&self) -> String {
        let name = format!("test{}", self.databases.fetch_add(1, Ordering::Relaxed));
        self.psql(&self.url(), &format!("CREATE DATABASE {name} STRATEGY FILE_COPY"));
        self.url_of(&name)
    }

    /// Runs SQL that must succeed. Returns one line for each row, with `|` between columns.
    #[track_caller]
    pub fn psql(&self, url: &str, sql: &str) -> String {
        let mut psql = command(self.programs.join("psql"));
        run(psql.args(["-XAtqw", "-v", "ON_ERROR_STOP=1", "-c", sql, url]))
    }

    /// Changes a setting that needs no restart, and waits until new sessions have it.
    #[track_caller]
    pub fn set(&self, name: &str, value: &str) {
        let loaded = || self.psql(&self.url(), "SELECT pg_conf_load_time()");
        self.psql(&self.url(), &format!("ALTER SYSTEM SET {name} = '{value}'"));
        let before = self.psql(&self.url(), "SELECT pg_conf_load_time() FROM pg_reload_conf()");
        wait_for("a reload", || (loaded() != before).then_some(()));
    }

    /// The server's log, over all its restarts.
    pub fn log(&self) -> String {
        let log = fs::read(self.folder.path().join("log")).unwrap_or_default();
        String::from_utf8_lossy(&log).into_owned()
    }

    /// Stops the server cleanly, which disconnects its clients.
    pub fn stop(&mut self) {
        if let Some(mut process) = self.process.take() {
            process.end(Signal::INT);
        }
    }

    /// Stops the server at once. The next start runs crash recovery.
    pub fn crash(&mut self) {
        self.process = None;
    }

    /// Stops the server if it runs, starts it, and waits until it accepts connections.
    pub fn restart(&mut self) {
        self.stop();
        let program = self.programs.join("postgres");
        let data = self.data();
        let port = format!("--port={}", self.address.port());
        let program = [
            program.as_os_str(),
            "-D".as_ref(),
            data.as_os_str(),
            port.as_ref(),
        ];
        let process = Process::start(unprivileged("/bin/sh"), self.folder.path(), &program);
        let id = format!("{}\n", process.id());
        self.process.insert(process).wait_until(|| {
            let status = fs::read_to_string(data.join("postmaster.pid")).unwrap_or_default();
            status.starts_with(&id) && status.trim_end().ends_with("ready")
        });
    }

    /// Starts `pgbouncer` in transaction mode in front of the database at `url`. Returns `None` as [`start`](Self::start) does.
    #[track_caller]
    pub fn pgbouncer(&self, url: &str) -> Option<Pgbouncer> {
        Pgbouncer::start(self.address, url)
    }

    /// Starts a streaming synchronous replica. From then on, commits wait for a replica, also on the promoted one.
    #[must_use]
    pub fn replica(&self) -> Self {
        self.set("synchronous_standby_names", "*");
        let mut replica = Self::empty(self.programs);
        replica.follow(self);
        replica
    }

    /// Promotes this replica. Stop the primary first, and make it [`follow`](Self::follow) this server afterwards.
    pub fn promote(&self) {
        assert_eq!(self.psql(&self.url(), "SELECT pg_promote()"), "t");
    }

    /// Discards this server's data, and rebuilds it at the same address as the synchronous replica of `primary`.
    pub fn follow(&mut self, primary: &Self) {
        self.crash();
        // A new replica has no data yet.
        let _ = fs::remove_dir_all(self.data());
        let mut backup = unprivileged(self.programs.join("pg_basebackup"));
        backup.args([
            "--write-recovery-conf",
            "--checkpoint=fast",
            "--no-sync",
            "--no-manifest",
        ]);
        run(backup
            .args(["--wal-method=fetch", "-d", &primary.url(), "-D"])
            .arg(self.data()));
        self.restart();
        wait_for("a synchronous replica", || {
            let states = primary.psql(
                &primary.url(),
                "SELECT sync_state, state FROM pg_stat_replication",
            );
            states
                .contains("sync|streaming")
                .then_some(())
                .filter(|()| !states.contains("async"))
        });
    }

    fn empty(programs: &'static Path) -> Self {
        let folder = tempfile::tempdir().expect("a temporary folder can be made");
        hand_over(folder.path());
        Self {
            process: None,
            folder,
            programs,
            address: free_address(),
            databases: AtomicU32::new(1),
        }
    }

    fn data(&self) -> PathBuf {
        self.folder.path().join("data")
    }

    fn url_of(&self, database: &str) -> String {
        format!("postgres://{USER}:{PASSWORD}@{}/{database}", self.address)
    }
}

/// Returns `url` with other hosts: a proxy, or a primary and its replica.
pub fn with_hosts(url: &str, hosts: &[SocketAddr]) -> String {
    let (credentials, rest) = url.split_once('@').expect("the URL has a user");
    let (_, database) = rest.split_once('/').expect("the URL has a database");
    let hosts: Vec<String> = hosts.iter().map(SocketAddr::to_string).collect();
    format!("{credentials}@{}/{database}", hosts.join(","))
}

/// Returns the folder of `PostgreSQL`'s programs: Debian's newest, or the one on the `PATH`. Reports it as missing otherwise.
#[track_caller]
pub fn programs() -> Option<&'static Path> {
    static FOUND: OnceLock<Option<PathBuf>> = OnceLock::new();
    let found = FOUND.get_or_init(|| {
        let debian = fs::read_dir("/usr/lib/postgresql")
            .into_iter()
            .flatten()
            .flatten();
        let debian = debian.map(|version| version.path().join("bin/initdb"));
        let candidates = debian
            .chain(installed("initdb"))
            .filter_map(|initdb| initdb.canonicalize().ok());
        let versions =
            candidates.filter_map(|initdb| Some((version(initdb.parent()?)?, initdb.parent()?.to_owned())));
        let (version, folder) = versions.max()?;
        (version >= VERSION_MIN).then_some(folder)
    });
    if found.is_none() {
        missing("PostgreSQL 15 or newer");
    }
    found.as_deref()
}

/// The major version of the programs in a folder, if the server's user can run them.
fn version(programs: &Path) -> Option<u32> {
    let output = unprivileged(programs.join("postgres"))
        .arg("--version")
        .output()
        .ok()?;
    let text = String::from_utf8_lossy(&output.stdout);
    let mut numbers = text.split(|letter: char| !letter.is_ascii_digit());
    numbers.find_map(|number| number.parse().ok())
}

/// Returns the cached result of `initdb`, which is created on first use.
fn template(programs: &Path) -> PathBuf {
    let inputs = format!(
        "{}{:?}{SETTINGS}{VERIFIER}",
        programs.display(),
        version(programs)
    );
    let cache = target().join("tmp");
    let template = cache.join(
        format!(
            "postgres-{}",
            anthill_contracts::digest::Digest::of(inputs.as_bytes())
        )
        .replace(':', "-"),
    );
    if template.exists() {
        return template;
    }
    // The server's user may have no access to the target folder.
    let scratch = tempfile::tempdir().expect("a temporary folder can be made");
    let password = scratch.path().join("password");
    let data = scratch.path().join("data");
    fs::write(&password, VERIFIER).expect("a file can be written");
    hand_over(scratch.path());
    let mut initdb = unprivileged(programs.join("initdb"));
    initdb.args(["--no-sync", "--no-locale", "--encoding=UTF8", "--wal-segsize=1"]);
    initdb.args(["--auth=scram-sha-256", "--username", USER, "--pwfile"]);
    run(initdb.arg(&password).arg(&data));
    fs::write(data.join("postgresql.conf"), SETTINGS).expect("a file can be written");
    fs::create_dir_all(&cache).expect("a folder can be made");
    let staged = tempfile::tempdir_in(&cache).expect("a temporary folder can be made");
    run(command("cp").arg("-Rp").arg(&data).arg(staged.path()));
    // It fails if another test process has won the race, and that result is as good.
    let _ = fs::rename(staged.path().join("data"), &template);
    template
}

#[cfg(test)]
mod tests;
