//! Hints for failed programs: the setting to change if the sandbox may be the cause.
//!
//! The kernel does not report what it denied, so hints are based on the program's output. A failure without a known
//! symptom gets no hint. Hints are fixed text, so they cannot leak a secret.

use std::io;

use anthill_contracts::ports::program::{Network, ProgramExit};
use rustix::io::Errno;

use crate::confinement::SandboxEnforcement;

/// The number of bytes of error output that are searched. Java prints the cause above a long stack trace.
const ERRORS_BYTES_MAX: usize = 16 * 1024;

/// The number of bytes of the last output line that are searched, since some programs print their error there.
const LINE_BYTES_MAX: usize = 512;

/// The exit code of a shell that found a command but could not execute it.
const NOT_EXECUTABLE: i32 = 126;

/// Keywords in the description of an exceeded limit, each with its hint. The first match applies.
const LIMIT_HINTS: [(&str, &str); 5] = [
    (
        "container",
        "give the container or service more memory, or run fewer programs at once with `serve.at_once`",
    ),
    ("memory", "raise `may.memory_mib`"),
    ("processes", "raise `may.processes`"),
    ("CPU", "raise `may.cpu_seconds`"),
    ("more than", "raise `may.disk_mib`"),
];

const NOEXEC_HINT: &str = "its directory is mounted `noexec`, so no file there can run; mount it with `exec`";

const DENIED_SYMPTOMS: &[&str] = &[
    "Permission denied",
    ": permission denied",
    "EACCES",
    "AccessDeniedException",
];

const NOT_PERMITTED_SYMPTOMS: &[&str] = &["Operation not permitted", "operation not permitted", "EPERM"];

const ATTRIBUTE_SYMPTOMS: &[&str] = &["chmod", "chown", "utime", "setting times"];

const PROC_SYMPTOMS: &[&str] = &["/proc/", "uv_resident_set_memory"];

/// Error texts that appear when Python creates a shared semaphore or Node.js lists network interfaces. No sandbox
/// setting allows either operation.
const UNAVAILABLE_SYMPTOMS: &[&str] = &["_multiprocessing.SemLock(", "uv_interface_addresses"];

const OFFLINE_SYMPTOMS: &[&str] = &[
    "name resolution",
    "Name or service not known",
    "Could not resolve",
    "unable to resolve",
    "EAI_AGAIN",
    "ENOTFOUND",
    "UnknownHostException",
    "UnresolvedAddressException",
    "ConnectException",
    "Failed to connect",
    "Couldn't connect",
    "Network is unreachable",
    "ENETUNREACH",
    "Connection refused",
    "ECONNREFUSED",
    "Tunnel connection failed",
    "CONNECT tunnel failed",
    "host not allowed",
];

const MISSING_MODULE_SYMPTOMS: &[&str] = &[
    "No module named",
    "Cannot find module",
    "Cannot find package",
    "in @INC",
    "ClassNotFoundException",
    "Unable to access jarfile",
    "error while loading shared libraries",
];

/// Further error texts, each with its hint. They cover limits that the kernel enforces by failing a system call, and
/// git errors caused by the hidden home directory.
const OTHER_HINTS: [(&[&str], &str); 5] = [
    (
        &[
            "MemoryError\n",
            "Cannot allocate memory",
            "ENOMEM",
            "insufficient memory",
        ],
        "the sandbox limits memory; raise `may.memory_mib`",
    ),
    (
        &["File too large", "EFBIG", "File size limit exceeded"],
        "the sandbox limits file sizes; raise `may.disk_mib`",
    ),
    (
        &[
            "Cannot fork",
            "fork: ",
            "can't start new thread",
            "unable to create native thread",
        ],
        "the sandbox limits processes and threads; raise `may.processes`",
    ),
    (
        &["Too many open files", "EMFILE"],
        "the sandbox limits the number of open files, and no setting raises that limit",
    ),
    (
        &["identity unknown", "auto-detect email", "dubious ownership"],
        "the sandbox hides the configuration files of git; use `git -c`, or pass `GIT_*` variables with `env`",
    ),
];

/// Collects the end of a program's output and explains its failure.
pub(crate) struct FailureAdvisor {
    network: Network,
    enforcement: SandboxEnforcement,
    script_problem: Option<String>,
    /// Whether the program or its workspace is on a `noexec` mount.
    pub(crate) is_noexec: bool,
    errors: Vec<u8>,
    last_line: Vec<u8>,
}

impl FailureAdvisor {
    pub(crate) const fn new(
        network: Network,
        enforcement: SandboxEnforcement,
        script_problem: Option<String>,
    ) -> Self {
        Self {
            network,
            enforcement,
            script_problem,
            is_noexec: false,
            errors: Vec::new(),
            last_line: Vec::new(),
        }
    }

    pub(crate) fn record_stderr(&mut self, bytes: &[u8]) {
        self.errors.extend_from_slice(bytes);
        self.errors
            .drain(..self.errors.len().saturating_sub(ERRORS_BYTES_MAX));
    }

    /// Records the latest line of standard output.
    pub(crate) fn record_stdout_line(&mut self, line: &[u8]) {
        line[..line.len().min(LINE_BYTES_MAX)].clone_into(&mut self.last_line);
    }

    /// Adds the cause and the remedy to the error of a program that could not be started.
    pub(crate) fn explain_start(&self, error: io::Error) -> io::Error {
        let advice = match (Errno::from_io_error(&error), &self.script_problem) {
            (Some(Errno::NOENT | Errno::NOEXEC), Some(flaw)) => return io::Error::other(flaw.clone()),
            (Some(Errno::NOEXEC), None) => "a script needs a first line such as `#!/bin/sh`",
            (Some(Errno::ACCESS), _) if self.is_noexec => NOEXEC_HINT,
            (Some(Errno::ACCESS), _) if self.enforcement.files => {
                "if it is executable, the sandbox hides it or its interpreter: add the directory to `may.read`"
            }
            _ => return error,
        };
        io::Error::other(format!("{error}; {advice}"))
    }

    /// Returns the hint for a program that has exited.
    pub(crate) fn hint_for_exit(&self, exit: &ProgramExit) -> Option<String> {
        if let Some(excess) = &exit.excess {
            let limit = LIMIT_HINTS.iter().find(|(word, _)| excess.contains(word));
            return limit.map(|(_, advice)| (*advice).to_owned());
        }
        match exit.code {
            Some(0) => None,
            Some(NOT_EXECUTABLE) if self.is_noexec => Some(NOEXEC_HINT.to_owned()),
            Some(NOT_EXECUTABLE) if self.enforcement.files && self.script_problem.is_none() => Some(
                "in the sandbox, running a file outside the system directories requires `may.read`"
                    .to_owned(),
            ),
            _ if self.errors.is_empty() => self.hint_for_failure(&String::from_utf8_lossy(&self.last_line)),
            _ => self.hint_for_failure(""),
        }
    }

    /// Returns the hint for a failure, based on `message` and the error output.
    pub(crate) fn hint_for_failure(&self, message: &str) -> Option<String> {
        let text = format!("{}\n{message}\n", String::from_utf8_lossy(&self.errors));
        self.script_problem
            .clone()
            .or_else(|| self.hint_for_text(&text).map(str::to_owned))
    }

    fn hint_for_text(&self, text: &str) -> Option<&'static str> {
        let shows = |symptoms: &[&str]| symptoms.iter().any(|symptom| text.contains(symptom));
        let is_blocked = self.enforcement.network && shows(NOT_PERMITTED_SYMPTOMS);
        let is_offline = self.enforcement.network && !self.network.is_open() && shows(OFFLINE_SYMPTOMS);
        let is_denied = self.enforcement.files && shows(DENIED_SYMPTOMS);
        if self.enforcement.files && shows(UNAVAILABLE_SYMPTOMS) {
            return Some(
                "the sandbox blocks `/dev/shm` and the list of network interfaces, whatever `may` allows",
            );
        }
        if is_blocked && shows(ATTRIBUTE_SYMPTOMS) {
            return Some(
                "the sandbox changes modes, owners and times only where a program may write; `may.attributes` allows it everywhere",
            );
        }
        if self.network.is_off() && (is_blocked || is_offline) {
            return Some(
                "the sandbox blocks the network and some system calls; `may.network` allows the network",
            );
        }
        if is_offline {
            return Some(
                "the sandbox allows only the hosts in `may.network`, through the proxy in `HTTPS_PROXY`",
            );
        }
        if is_denied && shows(PROC_SYMPTOMS) {
            return Some(
                "the sandbox hides `/proc`; only a program's first process can read its own statistics: add `/proc/self` to \
                 `may.read`, and in a script start the command with `exec`",
            );
        }
        if is_denied {
            return Some(
                "the sandbox may be the cause: add paths to read to `may.read`, and write only in `TMPDIR`",
            );
        }
        if is_blocked {
            return Some(
                "the sandbox blocks local sockets and some system calls, whatever `may.network` allows",
            );
        }
        if self.enforcement.files && shows(MISSING_MODULE_SYMPTOMS) {
            return Some("if it is installed, the sandbox may hide it: add its directory to `may.read`");
        }
        let other = OTHER_HINTS.iter().find(|(symptoms, _)| shows(symptoms));
        other.map(|(_, advice)| *advice)
    }
}

#[cfg(test)]
mod tests;
