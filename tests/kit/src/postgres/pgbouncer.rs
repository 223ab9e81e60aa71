//! `pgbouncer` in transaction mode, in front of a test server.

use std::fs;
use std::net::{SocketAddr, TcpStream};
use std::path::PathBuf;

use rustix::process::{Signal, geteuid};
use tempfile::TempDir;

use super::process::{Process, command};
use super::{USER, VERIFIER, with_hosts};
use crate::counterparts::{installed, missing};
use crate::loopback::free_address;

/// A running pooler. Dropping it stops it.
#[derive(Debug)]
pub struct Pgbouncer {
    url: String,
    process: Process,
    _folder: TempDir,
}

impl Pgbouncer {
    pub(super) fn start(server: SocketAddr, url: &str) -> Option<Self> {
        let debian = Some(PathBuf::from("/usr/sbin/pgbouncer")).filter(|program| program.is_file());
        let Some(program) = installed("pgbouncer").or(debian) else {
            missing("pgbouncer");
            return None;
        };
        let folder = tempfile::tempdir().expect("a temporary folder can be made");
        let users = folder.path().join("users");
        let settings = folder.path().join("pgbouncer.ini");
        let address = free_address();
        // Round-robin over few server connections, each reset after every transaction, exposes any use of session state.
        let text = format!(
            "[databases]\n* = host=127.0.0.1 port={}\n[pgbouncer]\nlisten_addr = 127.0.0.1\nlisten_port = {}\n\
             unix_socket_dir =\nauth_type = scram-sha-256\nauth_file = {}\npool_mode = transaction\n\
             default_pool_size = 8\nmax_client_conn = 500\nserver_round_robin = 1\nserver_reset_query_always = 1\n\
             server_login_retry = 1\n{}",
            server.port(),
            address.port(),
            users.display(),
            if geteuid().is_root() {
                "user = nobody\n"
            } else {
                ""
            },
        );
        fs::write(&users, format!("\"{USER}\" \"{VERIFIER}\"\n")).expect("a file can be written");
        fs::write(&settings, text).expect("a file can be written");
        super::process::hand_over(folder.path());
        let program = [program.as_os_str(), settings.as_os_str()];
        let mut process = Process::start(command("/bin/sh"), folder.path(), &program);
        process.wait_until(|| TcpStream::connect(address).is_ok());
        Some(Self {
            url: with_hosts(url, &[address]),
            process,
            _folder: folder,
        })
    }

    /// The URL of the database through the pooler.
    pub fn url(&self) -> String {
        self.url.clone()
    }
}

impl Drop for Pgbouncer {
    fn drop(&mut self) {
        // Older versions have no handler for `SIGQUIT`, which a background job ignores.
        self.process.end(Signal::KILL);
    }
}
