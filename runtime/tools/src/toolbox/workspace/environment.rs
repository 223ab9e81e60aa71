//! The environment in which a working copy's programs run: a `SandboxView` if the machine supports it,
//! otherwise the copy's directory.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anthill_contracts::fault::AgentFailure;
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::ports::program::{Process, Program, ProgramEnv, ProgramFiles};
use anthill_contracts::ports::workspace::{
    SandboxView, StartError, WITHOUT_VIEW, WorkDirectory, WorkspacePrograms,
};
use anthill_text::name;

use anthill_documents::workspace::checkout::Checkout;
use anthill_documents::workspace::mask::{OverlayMask, WorkspaceProject};
use anthill_documents::workspace::tree::{FileChanges, FileTree};

/// The path at which a role's program sees a copy whose original is not on this machine.
const DEFAULT_PATH: &str = "/anthill/workspace";

/// A working copy on disk, with the other state that persists between its commands.
pub(super) struct CommandEnvironment {
    project: Arc<WorkspaceProject>,
    programs: Arc<dyn WorkspacePrograms>,
    checkout: Checkout,
    _state: WorkDirectory,
    view: SandboxView,
    /// Created when the first program starts.
    mask: Option<OverlayMask>,
    /// Whether creating the sandbox view failed.
    is_view_unavailable: bool,
    pub(super) is_for_check: bool,
    /// Whether earlier commands ran in another environment, and the agent has not yet been notified.
    pub(super) needs_reset_notice: bool,
}

impl CommandEnvironment {
    pub(super) fn new(
        project: Arc<WorkspaceProject>,
        programs: Arc<dyn WorkspacePrograms>,
        tree: &FileTree,
    ) -> Result<Self, AgentFailure> {
        let checkout = Checkout::new(programs.directory()?)
            .write(tree)
            .map_err(write_error)?;
        let state = programs.directory()?;
        let files = checkout.path().canonicalize().map_err(write_error)?;
        let view = SandboxView {
            state: (*state).as_ref().canonicalize().map_err(write_error)?,
            path: project.commands.origin.clone().unwrap_or_else(|| files.clone()),
            files,
            mask: None,
        };
        Ok(Self {
            project,
            programs,
            checkout,
            _state: state,
            view,
            mask: None,
            is_view_unavailable: false,
            is_for_check: false,
            needs_reset_notice: false,
        })
    }

    /// Gives programs a home, and paths that are the same in every run. Returns the home's directory.
    pub(super) fn add_home(&mut self) -> Result<PathBuf, AgentFailure> {
        if self.project.commands.origin.is_none() {
            self.view.path = DEFAULT_PATH.into();
        }
        std::fs::create_dir(self.view.site_home()).map_err(write_error)?;
        Ok(self.view.site_home())
    }

    /// Returns the path at which programs see the copy, unless they run without a view.
    pub(super) fn view_path(&self) -> Option<&Path> {
        (!self.is_view_unavailable).then_some(&self.view.path)
    }

    /// Updates the files on disk to match `tree`.
    pub(super) fn update(mut self, tree: &FileTree) -> io::Result<Self> {
        self.checkout = self.checkout.write(tree)?;
        Ok(self)
    }

    /// Returns the changes that programs have made since the last update.
    pub(super) fn changes(&mut self) -> Result<FileChanges, String> {
        self.checkout.read_changes(&self.project.rules)
    }

    /// Returns the notes to append to a command's result.
    pub(super) fn notes(&mut self, has_failed: bool) -> String {
        let mut notes = Vec::new();
        if has_failed && self.is_view_unavailable {
            notes.push(format!("\n[on this machine, {WITHOUT_VIEW}]"));
        }
        if std::mem::take(&mut self.needs_reset_notice) && self.view.mask.is_some() {
            notes.push("\n[ignored files were reset to those of the original project before this command: build again]".to_owned());
        }
        let mut left_out = std::mem::take(&mut self.checkout.excluded_changes);
        left_out.extend(
            self.mask
                .iter_mut()
                .flat_map(|mask| mask.take_changed(&self.view.files))
                .map(|path| path.to_string_lossy().into()),
        );
        left_out.sort_unstable();
        left_out.dedup();
        if !left_out.is_empty() {
            notes.push(format!(
                "\n[changed, but ignored and not in the patch: {:.400}]",
                name::for_display(&left_out.join(", "))
            ));
        }
        notes.concat()
    }

    /// Starts a program. The files on disk must match `tree`.
    pub(super) fn start(
        &mut self,
        tree: &FileTree,
        program: &Program,
        files: &ProgramFiles,
        own: &ProgramEnv,
    ) -> Result<Box<dyn Process>, AgentFailure> {
        if !self.is_view_unavailable {
            let is_first = self.mask.is_none();
            let variables = [own.clone(), self.variables(tree, program)].concat();
            let masked = self
                .update_mask(tree, program)
                .map_err(|error| StartError::NoView(format!("failed to mask the input: {error}")));
            match masked.and_then(|()| {
                self.programs
                    .start_in_view(&self.view, program, files, &variables)
            }) {
                Err(StartError::NoView(cause)) if is_first => {
                    self.project
                        .no_view_warning
                        .call_once(|| tracing::warn!(target: "anthill_notice", "{cause}; {WITHOUT_VIEW}"));
                }
                started => return Ok(started?),
            }
            self.is_view_unavailable = true;
            self.view.path.clone_from(&self.view.files);
            self.mask
                .take()
                .unwrap_or_default()
                .populate_without_view(&self.project, &self.view.files)
                .map_err(write_error)?;
        }
        let mut program = program.clone();
        program.may.read.extend(self.project.dependencies());
        let variables = [own.clone(), self.variables(tree, &program)].concat();
        self.programs
            .start_in(&self.view.files, &program, files, &variables)
    }

    fn update_mask(&mut self, tree: &FileTree, program: &Program) -> io::Result<()> {
        if self.mask.as_ref().is_none_or(OverlayMask::is_outdated) {
            let mask = OverlayMask::new(&self.project, &program.may.read, self.is_for_check);
            mask.set_times(tree, &self.view.files, self.mask.is_none());
            let layer = self.view.state.join("mask");
            self.view.mask = self.mask.insert(mask).write(&layer)?.then_some(layer);
        }
        Ok(())
    }

    fn variables(&self, tree: &FileTree, program: &Program) -> ProgramEnv {
        let root = &self.view.path;
        let text = |path: &Path| path.to_string_lossy().into_owned();
        let mut variables = vec![
            // Python treats a source file with the same size and modification second as unchanged, and would run stale
            // bytecode after an edit.
            ("PYTHONDONTWRITEBYTECODE".into(), "1".to_owned()),
            (
                "GIT_CEILING_DIRECTORIES".into(),
                text(root.parent().unwrap_or(root)),
            ),
        ];
        // In a copy the files have new inodes, so `uv run` would reinstall the project, which needs the
        // network.
        if program.may.network.is_off() && tree.0.contains_key("uv.lock") && root.join(".venv").exists() {
            variables.push(("UV_NO_SYNC".into(), "1".to_owned()));
        }
        // Put the project on the import path, or tests would import a version that is installed elsewhere.
        let mut imports: Vec<PathBuf> = Vec::new();
        if tree.0.contains_key("pyproject.toml") || tree.0.contains_key("setup.py") {
            imports.push(if tree.has_directory("src") {
                root.join("src")
            } else {
                root.clone()
            });
        }
        let input = self
            .project
            .commands
            .input
            .as_ref()
            .and_then(|input| input.directory());
        if let Some(input) = input.filter(|input| input != root) {
            let originals = self.programs.import_roots(program);
            imports.extend(
                originals
                    .iter()
                    .filter_map(|original| Some(root.join(original.strip_prefix(input).ok()?))),
            );
        }
        if !imports.is_empty() {
            variables.push((
                "PYTHONPATH".into(),
                imports
                    .iter()
                    .map(|path| text(path))
                    .collect::<Vec<_>>()
                    .join(":"),
            ));
        }
        variables
    }

    /// Replaces the project's path with `.` in output, because the other tools take relative paths. Does
    /// nothing if the text of any file contains that path, for example `/app` in a Dockerfile.
    pub(super) fn with_relative_paths(&self, output: String, tree: &FileTree) -> String {
        let path = self.view.path.to_string_lossy();
        let mut texts = tree
            .0
            .values()
            .filter_map(|entry| str::from_utf8(&entry.bytes).ok());
        if !output.contains(&*path) || texts.any(|text| text.contains(&*path)) {
            return output;
        }
        let is_in_name = |letter: char| letter.is_alphanumeric() || "-_.".contains(letter);
        let mut pieces = output.split(&*path);
        let mut text = pieces.next().unwrap_or_default().to_owned();
        for piece in pieces {
            let is_part =
                text.ends_with(is_in_name) && path.matches('/').count() < 3 || piece.starts_with(is_in_name);
            text.push_str(if is_part { &path } else { "." });
            text.push_str(piece);
        }
        text
    }
}

#[expect(clippy::needless_pass_by_value, reason = "it is an argument of `map_err`")]
fn write_error(error: io::Error) -> AgentFailure {
    AgentFailure {
        reason: ReasonCode::ProgramFailed,
        detail: format!("cannot write a copy of the workspace: {error}"),
        concerns_job: true,
    }
}
