//! The ports of a [workspace](crate::job::workspace): its files, and the programs that run in a copy of them.
//!
//! Changes travel as blobs that only the implementation reads. All methods block, except [`Workspace::call`].

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use serde_json::Value;

use crate::digest::Blob;
use crate::fault::AgentFailure;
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
#[derive(Debug, Clone, Default)]
pub struct Commands {
    /// The limits and permissions of `bash`, if they are not the defaults.
    pub bash: Option<Program>,
    /// The directory whose installed dependencies they may read.
    pub origin: Option<PathBuf>,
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
}
