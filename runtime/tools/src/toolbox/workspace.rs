//! A working copy of a workspace, and dispatch for the tools that operate on it.

use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anthill_contracts::digest::Blob;
use anthill_contracts::fault::AgentFailure;
use anthill_contracts::job::workspace::BASH;
use anthill_contracts::ports::program::{Process, Program, ProgramEnv, ProgramFiles};
use anthill_contracts::ports::sources::SourcesRef;
use anthill_contracts::ports::tool::{EffectClass, ToolSpec};
use anthill_contracts::ports::workspace::{
    ApplyPatchError, ProgramSite, RebaseOutcome, Workspace, WorkspaceCallOutcome, WorkspaceCommandConfig,
    WorkspacePrograms,
};
use futures::future::BoxFuture;
use schemars::JsonSchema;
use serde::de::DeserializeOwned;
use serde_json::Value;

use self::bash::{Bash, WorkspaceShell};
use self::edits::{EditFile, ShowChanges, WriteFile};
use super::arguments::ArgumentSchema;
use anthill_documents::workspace::mask::WorkspaceProject;
use anthill_documents::workspace::tree::{FileChanges, FileTree, encode};
use anthill_documents::workspace::{apply, merge, patch};

mod bash;
mod edits;
mod environment;
mod site;

/// Extra time for writing the files before a command and reading them afterwards.
const OVERHEAD: Duration = Duration::from_mins(2);

/// A copy of a job's files.
struct WorkingCopy {
    /// The files at the start of the job.
    base: Arc<FileTree>,
    files: Mutex<Arc<FileTree>>,
    shell: WorkspaceShell,
}

/// The text for the agent, and the file changes to apply.
type WorkspaceToolOutcome = (Result<String, String>, FileChanges);

/// Returns the specs of the workspace tools. They only change the task's copy, so an unrecorded call can simply be
/// repeated.
pub(super) fn specs() -> [ToolSpec; 4] {
    fn spec<T: JsonSchema>(name: &str, description: &str) -> ToolSpec {
        ToolSpec {
            name: name.to_owned(),
            description: description.to_owned(),
            schema: Arc::new(ArgumentSchema::for_type::<T>().schema().clone()),
            effect: EffectClass::IdempotentWrite,
        }
    }
    [
        spec::<Bash>(BASH, Bash::DESCRIPTION),
        spec::<EditFile>(EditFile::NAME, EditFile::DESCRIPTION),
        spec::<ShowChanges>(ShowChanges::NAME, ShowChanges::DESCRIPTION),
        spec::<WriteFile>(WriteFile::NAME, WriteFile::DESCRIPTION),
    ]
}

/// Opens the stored copy of a job's files.
pub(super) fn open(
    packs: &[Blob],
    commands: WorkspaceCommandConfig,
    programs: Arc<dyn WorkspacePrograms>,
) -> Result<Arc<dyn Workspace>, AgentFailure> {
    let base = Arc::new(FileTree::default().with_stored_changes(packs)?);
    Ok(Arc::new(WorkingCopy {
        files: Mutex::new(Arc::clone(&base)),
        shell: WorkspaceShell::new(WorkspaceProject::new(commands, Arc::clone(&base)), programs),
        base,
    }))
}

impl WorkingCopy {
    fn lock(&self) -> MutexGuard<'_, Arc<FileTree>> {
        self.files.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn files(&self) -> Arc<FileTree> {
        Arc::clone(&self.lock())
    }

    async fn run(&self, tool: String, arguments: Value) -> Result<WorkspaceToolOutcome, String> {
        let base = Arc::clone(&self.base);
        let files = self.files();
        if tool == BASH {
            return self.shell.run(parse_arguments(&arguments)?, files).await;
        }
        let project = Arc::clone(&self.shell.project);
        let (text, changes) = bash::run_blocking(move || match tool.as_str() {
            EditFile::NAME => parse_arguments::<EditFile>(&arguments)?.run(&files),
            WriteFile::NAME => parse_arguments::<WriteFile>(&arguments)?.run(&files, &project.rules),
            _ => Ok((
                parse_arguments::<ShowChanges>(&arguments)?.run(&base, &files),
                FileChanges::new(),
            )),
        })
        .await?;
        Ok((Ok(text), changes))
    }

    async fn call_tool(&self, tool: String, arguments: Value) -> Result<WorkspaceCallOutcome, String> {
        let (text, changes) = self.run(tool, arguments).await?;
        let before = self.files();
        let (after, edit) = bash::run_blocking(move || with_changes(&before, changes)).await?;
        if edit.is_some() {
            *self.lock() = Arc::new(after);
        }
        Ok(WorkspaceCallOutcome { text, edit })
    }
}

impl Workspace for WorkingCopy {
    fn branch(&self, changes: &[Blob]) -> Result<Arc<dyn Workspace>, AgentFailure> {
        let files = match changes {
            [] => self.files(),
            _ => Arc::new(self.files().with_stored_changes(changes)?),
        };
        Ok(Arc::new(Self {
            base: Arc::clone(&self.base),
            files: Mutex::new(files),
            shell: self.shell.fork(!changes.is_empty()),
        }))
    }

    fn rebase(&self, own: &[Blob], others: &[Blob]) -> Result<RebaseOutcome, AgentFailure> {
        let files = self.files();
        Ok(merge::rebase(
            &files,
            &files.with_stored_changes(own)?,
            &files.with_stored_changes(others)?,
        ))
    }

    fn patch(&self) -> Blob {
        Blob::new(patch::patch(&self.base, &self.base.changes_to(&self.files())))
    }

    fn apply(&self, directory: &Path) -> Result<String, ApplyPatchError> {
        let files = apply::apply(directory, &self.base, self.base.changes_to(&self.files()))?;
        Ok(format!("files changed: {files}"))
    }

    fn sources(&self) -> SourcesRef {
        self.files()
    }

    fn call(self: Arc<Self>, tool: String, arguments: Value) -> BoxFuture<'static, WorkspaceCallOutcome> {
        Box::pin(async move {
            let called = self.call_tool(tool, arguments).await;
            called.unwrap_or_else(|problem| WorkspaceCallOutcome {
                text: Err(problem),
                edit: None,
            })
        })
    }

    fn time_max(&self) -> Duration {
        self.shell.time_max() + OVERHEAD
    }

    fn start(
        &self,
        program: &Program,
        files: &ProgramFiles,
        variables: &ProgramEnv,
    ) -> Result<Box<dyn Process>, AgentFailure> {
        self.shell.start(&self.files(), program, files, variables)
    }

    fn open_site(self: Arc<Self>) -> Result<Arc<dyn ProgramSite>, AgentFailure> {
        Ok(Arc::new(site::CheckedOutSite::new(self)?))
    }
}

/// Returns the changed tree, and the stored form of the changes if there are any.
fn with_changes(before: &FileTree, changes: FileChanges) -> Result<(FileTree, Option<Blob>), String> {
    let mut after = before.clone();
    after.apply_changes(changes);
    after.check_size()?;
    let edit = encode(&before.changes_to(&after));
    Ok((after, edit))
}

fn parse_arguments<T: DeserializeOwned>(arguments: &Value) -> Result<T, String> {
    T::deserialize(arguments).map_err(|error| {
        // Truncate the error, because it may include a whole file.
        let flaw: String = error.to_string().chars().take(300).collect();
        format!("the arguments do not match the schema: {flaw}")
    })
}

#[cfg(test)]
mod tests;
