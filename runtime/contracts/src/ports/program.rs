//! External programs that agents run: their specification, and the port that starts them.
//!
//! A program runs in its own process, and inherits none of the runtime's environment except the variables that it is
//! given. Dropping a [`Process`] kills the program and all processes that it started.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use futures::future::BoxFuture;
use futures::stream::BoxStream;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::digest::{Blob, Digest};
use crate::fault::AgentFailure;
use crate::secret::SecretRef;

/// A program with its arguments.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Program {
    /// The program and its arguments. It runs in the bundle's directory, so bundle files can be given by relative path.
    #[serde(rename = "program")]
    pub argv: Vec<String>,
    /// Environment variables passed through from the runtime, in addition to `PATH`, `LANG` and `TMPDIR`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub env: Vec<String>,
    /// Maximum run time, in seconds.
    #[serde(default = "Program::default_seconds_max")]
    pub seconds_max: u32,
    /// Maximum time between two output lines of a role's program, in seconds. A program that is silent for longer is
    /// restarted. If omitted, only `seconds_max` applies.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub silence_seconds_max: Option<u32>,
    /// Input and output format.
    #[serde(default)]
    pub speaks: ProgramIoFormat,
    /// Environment variables that contain secrets, each with the source of its value. The value is read when the program
    /// starts.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub secrets: BTreeMap<String, SecretRef>,
    /// Permissions and resource limits.
    #[serde(default, skip_serializing_if = "Permits::is_default")]
    pub may: Permits,
}

/// Permissions and resource limits of a program, including its child processes.
///
/// A program can always read system programs and libraries and its bundle's files, and write to a private directory that is
/// removed when it exits. It cannot inspect or signal processes that it did not start.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Permits {
    /// Network access: `false`, `true`, or a list of hosts that it may reach through a proxy. The entry `model-endpoint` lets
    /// a role's program call the task's model with an `OpenAI` client.
    pub network: Network,
    /// Additional files and directories that it may read, as absolute paths.
    pub read: Vec<PathBuf>,
    /// Directories that the program may read and modify, as absolute paths. Allowed only for MCP servers.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub write: Vec<PathBuf>,
    /// Maximum memory, in MiB.
    pub memory_mib: u32,
    /// Maximum data written to files, in MiB.
    pub disk_mib: u32,
    /// Maximum concurrent processes and threads.
    pub processes: u32,
    /// Maximum CPU time, in seconds.
    pub cpu_seconds: u32,
    /// Whether to refuse to run it on a machine that cannot enforce all of these limits.
    pub strict: bool,
    /// Whether the program may change the permissions, owners, timestamps and extended attributes of any file that belongs
    /// to its user. If false, it can change permissions, owners and timestamps only on files that it may write, and all
    /// other attribute changes fail.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub attributes: bool,
}

/// The entry of `may.network` that lets a program reach the model endpoint.
pub const ENDPOINT_HOST: &str = "model-endpoint";

/// The model endpoint's origin within the network namespace of a program.
pub const ENDPOINT_ORIGIN: &str = "http://127.0.0.1:31280";

/// Maximum size of a request to the model endpoint, which may contain images.
pub const ENDPOINT_BYTES_MAX: usize = 32 * 1024 * 1024;

/// Handles a program's request to the model endpoint. The arguments are the path, the `anthropic-beta` header and the
/// body.
pub type ModelEndpoint =
    Arc<dyn Fn(&str, String, &[u8]) -> BoxFuture<'static, EndpointResponse> + Send + Sync>;

/// An HTTP response of the model endpoint.
pub enum EndpointResponse {
    /// A status and a JSON body.
    Json(u16, String),
    /// Server-sent events, with status 200.
    Events(BoxStream<'static, String>),
}

/// The network access of a program.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(
    untagged,
    expecting = "invalid `network`: expected `true`, `false` or a list of hosts"
)]
pub enum Network {
    /// Access to all hosts, or to none.
    All(bool),
    /// Access to these hosts only, each as `HOST` or `HOST:PORT`.
    Hosts(Vec<String>),
}

impl Network {
    /// Whether every host can be reached.
    pub const fn is_open(&self) -> bool {
        matches!(self, Self::All(true))
    }

    /// Whether the list names the model endpoint.
    pub fn has_endpoint(&self) -> bool {
        matches!(self, Self::Hosts(hosts) if hosts.iter().any(|host| host == ENDPOINT_HOST))
    }

    /// Whether no host can be reached.
    pub const fn is_off(&self) -> bool {
        match self {
            Self::All(is_open) => !*is_open,
            Self::Hosts(hosts) => hosts.is_empty(),
        }
    }
}

impl Default for Network {
    fn default() -> Self {
        Self::All(false)
    }
}

impl Permits {
    /// Whether all permissions and limits have their default values.
    fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

impl Default for Permits {
    fn default() -> Self {
        Self {
            network: Network::default(),
            read: Vec::new(),
            write: Vec::new(),
            memory_mib: 4096,
            disk_mib: 1024,
            processes: 512,
            cpu_seconds: 3600,
            strict: false,
            attributes: false,
        }
    }
}

/// Input and output format of a program.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(rename = "Speech")]
pub enum ProgramIoFormat {
    /// The JSON program protocol, which lets it call models and tools.
    #[default]
    Json,
    /// Plain text, like a Unix filter: it reads its input and writes its result.
    Text,
}

impl Program {
    /// Upper limit on `seconds_max`.
    pub const SECONDS_MAX: u32 = 86_400;

    /// Creates a program with the default limits.
    pub fn new(argv: Vec<String>) -> Self {
        Self {
            argv,
            env: Vec::new(),
            seconds_max: Self::default_seconds_max(),
            silence_seconds_max: None,
            speaks: ProgramIoFormat::Json,
            secrets: BTreeMap::new(),
            may: Permits::default(),
        }
    }

    const fn default_seconds_max() -> u32 {
        600
    }
}

/// The files of a bundle that its programs need.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProgramFiles {
    /// The content address of the set of files.
    pub address: Digest,
    /// The contents of the files, by path within the bundle's directory.
    pub files: BTreeMap<String, Blob>,
}

impl ProgramFiles {
    /// Creates a set of files, and computes its address from their paths and contents.
    pub fn new(files: BTreeMap<String, Blob>) -> Self {
        let digests: Vec<(&str, Digest)> = files
            .iter()
            .map(|(path, blob)| (path.as_str(), blob.digest()))
            .collect();
        let parts = digests
            .iter()
            .flat_map(|(path, digest)| [path.as_bytes(), digest.as_bytes()]);
        Self {
            address: Digest::of_parts(parts),
            files,
        }
    }
}

impl Default for ProgramFiles {
    fn default() -> Self {
        Self::new(BTreeMap::new())
    }
}

/// The environment variables that are passed to a program: the [task](TASK_VARIABLE), the goal and the name of the task's
/// item.
pub type ProgramEnv = Vec<(Cow<'static, str>, String)>;

/// The environment variable with the task's ID, which is the same in every attempt.
pub const TASK_VARIABLE: &str = "ANTHILL_TASK";

/// The environment variable with the job's goal.
pub const GOAL_VARIABLE: &str = "ANTHILL_GOAL";

/// The environment variable with the name of the task's item, such as the path of a document.
pub const ITEM_VARIABLE: &str = "ANTHILL_ITEM";

/// The environment variable with the role's name. It is set only for the program that runs the role.
pub const ROLE_VARIABLE: &str = "ANTHILL_ROLE";

/// The environment variable with the text of a subtask, or else with the goal and the plan node's instructions.
pub const ASSIGNMENT_VARIABLE: &str = "ANTHILL_ASSIGNMENT";

/// The environment variable with the task's lessons, one per line, for a text program that does not use the model endpoint.
pub const LESSONS_VARIABLE: &str = "ANTHILL_LESSONS";

/// The environment variable that is set for a coding agent that may call its provider with its own login. Its clients
/// are not pointed at the model endpoint.
pub const OWN_LOGIN_VARIABLE: &str = "ANTHILL_OWN_LOGIN";

/// Starts programs.
pub trait Programs: Send + Sync {
    /// Starts a program in its bundle's directory, with `variables` in addition to the ones that the program requests.
    /// Blocks on disk I/O.
    fn start(
        &self,
        program: &Program,
        files: &ProgramFiles,
        variables: &ProgramEnv,
    ) -> Result<Box<dyn Process>, AgentFailure>;
}

/// A running program. Dropping it must kill its whole process group.
pub trait Process: Send {
    /// Writes the input to the program's stdin, closes stdin if this is the last input, and waits for the next line of
    /// output.
    ///
    /// If the program was given secrets and its stdin is closed, its output may be withheld until it exits, because a
    /// secret can span several lines.
    fn exchange(&mut self, told: ProgramInput) -> BoxFuture<'_, ProcessEvent>;

    /// Returns the tail of the program's stderr so far.
    fn complaint(&mut self) -> String;

    /// Discards the program's stderr so far, so that a later failure is described by its own output.
    fn clear_complaint(&mut self) {}

    /// Resets the count of output bytes, so that a server's output is limited per request and not over its lifetime.
    fn reset_output_count(&mut self) {}

    /// Treats output without a trailing newline as a complete line once the program has been silent for a
    /// second, provided that the given predicate accepts the output.
    fn accept_unterminated(&mut self, _is_whole: fn(&[u8]) -> bool) {}

    /// Serves the program's requests to the model endpoint, if its `may.network` lists the endpoint.
    fn serve_models(&mut self, _endpoint: ModelEndpoint) {}

    /// Returns advice for a failure that the running program reported, if the sandbox may be the cause.
    fn hint(&self, _failure: &str) -> Option<String> {
        None
    }

    /// Returns the filter that redacts the program's secrets in its output, if it has any.
    fn output_filter(&self) -> Option<OutputFilter> {
        None
    }
}

/// Returns bytes with a program's secrets redacted.
pub type OutputFilter = Arc<dyn Fn(&[u8]) -> Vec<u8> + Send + Sync>;

/// Input for a program.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ProgramInput {
    /// The bytes to write to stdin; may be empty.
    pub bytes: Vec<u8>,
    /// Whether to close stdin afterwards.
    pub is_last: bool,
}

/// The result of waiting for a program's next line of output.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ProcessEvent {
    /// A line of output, without its line terminator.
    Line(Vec<u8>),
    /// The program exceeded its output limit: one line, or the whole output, is longer than this many bytes.
    TooMuch(u64),
    /// The program has exited.
    Ended(ProgramExit),
}

/// The exit status of a program, with diagnostics.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ProgramExit {
    /// The exit code. `None` if a signal ended the program, or if the program closed its stdout but kept running and was
    /// killed.
    pub code: Option<i32>,
    /// The signal that ended the program.
    pub signal: Option<i32>,
    /// The resource limit for which the program was killed, if any, such as `more than 64 MiB of memory`.
    pub excess: Option<String>,
    /// Whether a child process still held stdout open but had stopped writing. The output may then be incomplete.
    pub is_cut: bool,
    /// The tail of the program's stderr.
    pub complaint: String,
    /// Advice that names the setting to change, if the sandbox may have caused the failure.
    pub hint: Option<String>,
}

impl ProgramExit {
    /// Returns a short description for error messages.
    pub fn describe(&self) -> String {
        let how = match (&self.excess, self.code, self.signal) {
            (Some(excess), _, _) => format!("a forced kill for using {excess}"),
            (None, Some(code), _) => format!("exit code {code}"),
            (None, None, Some(signal)) => format!("signal {signal}"),
            (None, None, None) => "its stdout closed while it was still running".to_owned(),
        };
        let how = if self.is_cut {
            format!("{how}, while a child process kept its stdout open")
        } else {
            how
        };
        // Put the hint before stderr, because long messages are truncated at the end.
        let how = match &self.hint {
            Some(hint) => format!("{how} ({hint})"),
            None => how,
        };
        match summarize_stderr(&self.complaint) {
            complaint if complaint.is_empty() => how,
            complaint => format!("{how}: {complaint}"),
        }
    }
}

/// Formats a program's stderr with the last line first, because most programs report the error there.
pub fn summarize_stderr(complaint: &str) -> String {
    match complaint.trim().rsplit_once('\n') {
        None => complaint.trim().to_owned(),
        Some((above, last)) => format!("{}; preceded by: {}", last.trim(), above.trim()),
    }
}

// Former names, for backward compatibility.
#[doc(hidden)]
pub use self::{
    ProcessEvent as Heard, ProgramEnv as Variables, ProgramExit as Exit, ProgramInput as Told,
    ProgramIoFormat as Speech, summarize_stderr as essence,
};

#[doc(hidden)]
impl ProgramExit {
    pub fn words(&self) -> String {
        self.describe()
    }
}
