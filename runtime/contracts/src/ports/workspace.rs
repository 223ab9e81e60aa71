//! The ports of a [workspace](crate::job::workspace): its files, and the programs that run in a copy of them.
//!
//! Changes are passed as blobs whose format is private to the implementation. All methods block, except
//! [`Workspace::call`].

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::digest::Blob;
use crate::fault::AgentFailure;
use crate::job::task::ReasonCode;
use crate::ports::program::{Process, Program, ProgramEnv, ProgramFiles};
use crate::ports::sources::SourcesRef;

/// One copy of a job's files, in memory.
pub trait Workspace: Send + Sync {
    /// Returns an independent copy with these changes applied in order.
    fn branch(&self, changes: &[Blob]) -> Result<Arc<dyn Workspace>, AgentFailure>;

    /// Rebases a task's `own` changes onto other tasks' changes (`others`), line by line. Both are relative to this copy.
    fn rebase(&self, own: &[Blob], others: &[Blob]) -> Result<RebaseOutcome, AgentFailure>;

    /// Returns the diff against the job's original files, in the format of `git apply`.
    fn patch(&self) -> Blob;

    /// Applies the diff from [`Self::patch`] to a directory.
    fn apply(&self, directory: &Path) -> Result<String, ApplyPatchError>;

    /// Returns the current files, for read-only tools.
    fn sources(&self) -> SourcesRef;

    /// Runs one of the [workspace tools](crate::job::workspace::TOOLS). Dropping the future leaves the copy unchanged.
    fn call(self: Arc<Self>, tool: String, arguments: Value) -> BoxFuture<'static, WorkspaceCallOutcome>;

    /// Returns the maximum duration of a call.
    fn time_max(&self) -> Duration;

    /// Starts a program with a temporary directory that holds the files of this copy. The program's changes
    /// are discarded.
    fn start(
        &self,
        program: &Program,
        files: &ProgramFiles,
        variables: &ProgramEnv,
    ) -> Result<Box<dyn Process>, AgentFailure>;

    /// Writes this copy to a directory in which a role's program works.
    fn open_site(self: Arc<Self>) -> Result<Arc<dyn ProgramSite>, AgentFailure> {
        Err(AgentFailure::defect(
            "this workspace cannot host a role's program",
        ))
    }
}

/// The path of the home directory of a program in a [`ProgramSite`]. It is the same on every node.
pub const SITE_HOME: &str = "/anthill/home";

/// The contents of regular files, by path within a home directory.
pub type HomeFiles = BTreeMap<String, Vec<u8>>;

/// The directories in which a role's program works: its task's copy of the workspace, and its home. They are removed
/// when this is dropped.
pub trait ProgramSite: Send + Sync {
    /// Starts the program.
    fn start(
        &self,
        program: &Program,
        files: &ProgramFiles,
        variables: &ProgramEnv,
    ) -> Result<Box<dyn Process>, AgentFailure>;

    /// Returns the path at which the started program sees the copy, or `None` if it runs without a [`SandboxView`].
    fn view_path(&self) -> Option<PathBuf>;

    /// Applies the program's changes since the last call to the task's copy. Returns a diff of them as `text`, or the
    /// reason why they cannot be kept.
    fn take_changes(&self) -> WorkspaceCallOutcome;

    /// Reads the files below these directories of [`SITE_HOME`]. With an empty list, reads all files except caches.
    fn read_home(&self, directories: &[&str]) -> Result<HomeFiles, String>;

    /// Adds files to [`SITE_HOME`].
    fn write_home(&self, files: &HomeFiles) -> Result<(), String>;
}

/// The permissions and inputs of the programs that run in a workspace.
#[derive(Clone, Default)]
pub struct WorkspaceCommandConfig {
    /// The limits and permissions of `bash`, if they are not the defaults.
    pub bash: Option<Program>,
    /// The original input directory. Programs see their copy at this path, and may read the dependencies installed there.
    pub origin: Option<PathBuf>,
    /// Whether programs may also read the directory's other ignored files.
    pub reads_ignored: bool,
    /// The job's input.
    pub input: Option<SourcesRef>,
}

impl fmt::Debug for WorkspaceCommandConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Commands")
            .field("origin", &self.origin)
            .finish_non_exhaustive()
    }
}

/// The outcome of a workspace tool.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WorkspaceCallOutcome {
    /// The text for the agent; an error if the call failed.
    pub text: Result<String, String>,
    /// The changes that the call made. A failed command can have made changes too.
    pub edit: Option<Blob>,
}

/// A task's changes, rebased onto other tasks' changes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RebaseOutcome {
    /// The changes that remain, if any.
    pub changes: Option<Blob>,
    /// The conflicts, each with its file. These files keep the other tasks' version.
    pub conflicts: Vec<String>,
}

/// A failure to apply a patch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ApplyPatchError {
    /// Nothing was changed.
    Untouched(String),
    /// Some files may have been changed.
    Partly(String),
}

/// A temporary directory, which is removed when this is dropped.
pub type WorkDirectory = Box<dyn AsRef<Path> + Send + Sync>;

/// The file system layout in which sandboxed programs see a workspace copy. None of its paths contains a symlink.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct SandboxView {
    /// The copy, which receives all changes.
    pub files: PathBuf,
    /// A directory on the same file system for other state that persists between commands.
    pub state: PathBuf,
    /// The path at which programs find the copy.
    pub path: PathBuf,
    /// An overlay layer. If set, the real directory at `path` is visible beneath the copy, except where this layer has a
    /// whiteout.
    pub mask: Option<PathBuf>,
}

impl SandboxView {
    /// Returns the directory that programs see as [`SITE_HOME`], if it exists.
    pub fn site_home(&self) -> PathBuf {
        self.state.join("home")
    }
}

/// A description of the limitations of programs that run without a [`SandboxView`].
pub const WITHOUT_VIEW: &str = "commands run in a copy at another path, without loopback, local sockets or `/dev/shm`; of ignored \
    directories they see only `.venv` and `node_modules`, read-only";

/// A failure to start a program in a [`SandboxView`].
#[derive(Debug)]
pub enum StartError {
    /// The `SandboxView` cannot be created, for this reason.
    NoView(String),
    /// The program would also fail to start without a `SandboxView`.
    Failed(AgentFailure),
}

impl From<AgentFailure> for StartError {
    fn from(failure: AgentFailure) -> Self {
        Self::Failed(failure)
    }
}

impl From<StartError> for AgentFailure {
    fn from(error: StartError) -> Self {
        match error {
            StartError::NoView(detail) => Self {
                reason: ReasonCode::ProgramFailed,
                detail,
                concerns_job: true,
            },
            StartError::Failed(failure) => failure,
        }
    }
}

/// Starts programs in copies of a workspace.
pub trait WorkspacePrograms: Send + Sync {
    /// Creates an empty directory that only programs started in it can access.
    fn directory(&self) -> Result<WorkDirectory, AgentFailure>;

    /// Whether this machine can isolate the program from other files and from the network.
    fn confines(&self, program: &Program) -> bool;

    /// Starts a program that may read and change `directory`. The directory's path is passed in its environment.
    fn start_in(
        &self,
        directory: &Path,
        program: &Program,
        files: &ProgramFiles,
        variables: &ProgramEnv,
    ) -> Result<Box<dyn Process>, AgentFailure>;

    /// Starts a program in a `SandboxView`, whose `path` is passed in the program's environment.
    fn start_in_view(
        &self,
        _: &SandboxView,
        _: &Program,
        _: &ProgramFiles,
        _: &ProgramEnv,
    ) -> Result<Box<dyn Process>, StartError> {
        Err(StartError::NoView("this host has no namespaces".to_owned()))
    }

    /// Returns the directories in which a program's Python finds editable installs.
    fn import_roots(&self, _: &Program) -> Vec<PathBuf> {
        Vec::new()
    }
}

// Former names, for backward compatibility.
#[doc(hidden)]
pub use self::{
    ApplyPatchError as NotApplied, RebaseOutcome as Rebased, SandboxView as View,
    WorkspaceCallOutcome as Called, WorkspaceCommandConfig as Commands,
};
