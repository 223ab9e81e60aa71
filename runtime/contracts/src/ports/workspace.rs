//! The ports of a [workspace](crate::job::workspace): its files, and the programs that run in a copy of them.
//!
//! Changes travel as blobs that only the implementation reads. All methods block, except [`Workspace::call`].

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
use crate::ports::program::{Process, Program, ProgramFiles, Variables};
use crate::ports::sources::SourcesRef;

/// One copy of a job's files, in memory.
pub trait Workspace: Send + Sync {
    /// Returns an independent copy with these changes applied in order.
    fn branch(&self, changes: &[Blob]) -> Result<Arc<dyn Workspace>, AgentFailure>;

    /// Merges a task's own changes to this copy with those of others, line by line.
    fn rebase(&self, own: &[Blob], others: &[Blob]) -> Result<Rebased, AgentFailure>;

    /// Returns the difference from the job's original files, as `git apply` reads it.
    fn patch(&self) -> Blob;

    /// Applies that difference to a directory.
    fn apply(&self, directory: &Path) -> Result<String, NotApplied>;

    /// Returns the files as they are now, for the tools that read.
    fn sources(&self) -> SourcesRef;

    /// Runs one of the [workspace tools](crate::job::workspace::TOOLS). Dropping the future leaves the copy unchanged.
    fn call(self: Arc<Self>, tool: String, arguments: Value) -> BoxFuture<'static, Called>;

    /// Returns the longest time that a call may take.
    fn time_max(&self) -> Duration;

    /// Starts a program with a temporary directory that holds these files. Its changes are discarded.
    fn start(
        &self,
        program: &Program,
        files: &ProgramFiles,
        variables: &Variables,
    ) -> Result<Box<dyn Process>, AgentFailure>;
}

/// What the programs of a workspace may use.
#[derive(Clone, Default)]
pub struct Commands {
    /// The limits and permissions of `bash`, if they are not the defaults.
    pub bash: Option<Program>,
    /// The directory whose path they run at, and whose installed dependencies they may read.
    pub origin: Option<PathBuf>,
    /// Whether they may read its other ignored files too.
    pub reads_ignored: bool,
    /// The job's input.
    pub input: Option<SourcesRef>,
}

impl fmt::Debug for Commands {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Commands")
            .field("origin", &self.origin)
            .finish_non_exhaustive()
    }
}

/// The outcome of a workspace tool.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Called {
    /// The text for the agent; an error if the call failed.
    pub text: Result<String, String>,
    /// The changes that it made, which a failed command can have too.
    pub edit: Option<Blob>,
}

/// A task's changes on top of those of others.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rebased {
    /// The changes that remain, if any.
    pub changes: Option<Blob>,
    /// The conflicts, each with its file. Those files are as the others left them.
    pub conflicts: Vec<String>,
}

/// Failed to apply a patch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum NotApplied {
    /// Nothing was changed.
    Untouched(String),
    /// Some files may have been changed.
    Partly(String),
}

/// A temporary directory, which is removed when this is dropped.
pub type WorkDirectory = Box<dyn AsRef<Path> + Send + Sync>;

/// A copy as its programs see it, in namespaces of their own. No path contains a link.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct View {
    /// The copy, which receives all changes.
    pub files: PathBuf,
    /// A directory on the same file system for what else lasts between commands.
    pub state: PathBuf,
    /// The path at which programs find the copy.
    pub path: PathBuf,
    /// If set, the real directory at `path` shows through the copy, except where this overlay layer has a whiteout.
    pub mask: Option<PathBuf>,
}

/// What programs lack without a [`View`].
pub const WITHOUT_VIEW: &str = "commands run in a copy at another path, without loopback, local sockets or `/dev/shm`; of ignored \
    directories they see only `.venv` and `node_modules`, read-only";

/// Failed to start a program in a view.
#[derive(Debug)]
pub enum StartError {
    /// The view cannot be made, for this reason.
    NoView(String),
    /// The program would not start without a view either.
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
    /// Creates an empty directory that no program can reach unless it is started in it.
    fn directory(&self) -> Result<WorkDirectory, AgentFailure>;

    /// Whether this machine keeps a program away from other files and from the network.
    fn confines(&self, program: &Program) -> bool;

    /// Starts a program that may read and change this directory, whose path is in its environment.
    fn start_in(
        &self,
        directory: &Path,
        program: &Program,
        files: &ProgramFiles,
        variables: &Variables,
    ) -> Result<Box<dyn Process>, AgentFailure>;

    /// Starts a program in a view, whose path is in its environment.
    fn start_in_view(
        &self,
        _: &View,
        _: &Program,
        _: &ProgramFiles,
        _: &Variables,
    ) -> Result<Box<dyn Process>, StartError> {
        Err(StartError::NoView("this host has no namespaces".to_owned()))
    }

    /// Returns the directories in which a program's Python finds editable installs.
    fn import_roots(&self, _: &Program) -> Vec<PathBuf> {
        Vec::new()
    }
}
