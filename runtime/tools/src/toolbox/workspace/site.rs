//! The environment in which a working copy's programs run: a sandbox view if the machine supports it, otherwise the
//! copy's directory.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anthill_contracts::fault::AgentFailure;
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::ports::program::{Process, Program, ProgramFiles, Variables};
use anthill_contracts::ports::workspace::{StartError, View, WITHOUT_VIEW, WorkDirectory, WorkspacePrograms};
use anthill_text::name;

use anthill_documents::workspace::checkout::Checkout;
use anthill_documents::workspace::mask::{Mask, Project};
use anthill_documents::workspace::tree::{Changes, Tree};

/// A working copy on disk, with the other state that persists between its commands.
pub(super) struct Site {
    project: Arc<Project>,
    programs: Arc<dyn WorkspacePrograms>,
    checkout: Checkout,
    _state: WorkDirectory,
    view: View,
    /// Created when the first program starts.
    mask: Option<Mask>,
    /// Whether creating the sandbox view failed.
    is_limited: bool,
    pub(super) is_for_check: bool,
    /// Whether earlier commands ran in another environment, and the agent has not yet been notified.
    pub(super) is_reset: bool,
}

impl Site {
    pub(super) fn new(
        project: Arc<Project>,
        programs: Arc<dyn WorkspacePrograms>,
        tree: &Tree,
    ) -> Result<Self, AgentFailure> {
        let checkout = Checkout::new(programs.directory()?)
            .write(tree)
            .map_err(write_error)?;
        let state = programs.directory()?;
        let files = checkout.path().canonicalize().map_err(write_error)?;
        let view = View {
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
            is_limited: false,
            is_for_check: false,
            is_reset: false,
        })
    }

    /// Updates the files on disk to match `tree`.
    pub(super) fn update(mut self, tree: &Tree) -> io::Result<Self> {
        self.checkout = self.checkout.write(tree)?;
        Ok(self)
    }

    /// Returns the changes that programs have made since the last update.
    pub(super) fn changes(&mut self) -> Result<Changes, String> {
        self.checkout.read(&self.project.rules)
    }

    /// Returns the notes to append to a command's result.
    pub(super) fn notes(&mut self, has_failed: bool) -> String {
        let mut notes = Vec::new();
        if has_failed && self.is_limited {
            notes.push(format!("\n[on this machine, {WITHOUT_VIEW}]"));
        }
        if std::mem::take(&mut self.is_reset) && self.view.mask.is_some() {
            notes.push("\n[ignored files were reset to those of the original project before this command: build again]".to_owned());
        }
        let mut left_out = std::mem::take(&mut self.checkout.private);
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
                name::shown(&left_out.join(", "))
            ));
        }
        notes.concat()
    }

    /// Starts a program. The files on disk must match `tree`.
    pub(super) fn start(
        &mut self,
        tree: &Tree,
        program: &Program,
        files: &ProgramFiles,
        own: &Variables,
    ) -> Result<Box<dyn Process>, AgentFailure> {
        if !self.is_limited {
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
                        .warning
                        .call_once(|| tracing::warn!(target: "anthill_notice", "{cause}; {WITHOUT_VIEW}"));
                }
                started => return Ok(started?),
            }
            self.is_limited = true;
            self.view.path.clone_from(&self.view.files);
            self.mask
                .take()
                .unwrap_or_default()
                .fill(&self.project, &self.view.files)
                .map_err(write_error)?;
        }
        let mut program = program.clone();
        program.may.read.extend(self.project.dependencies());
        let variables = [own.clone(), self.variables(tree, &program)].concat();
        self.programs
            .start_in(&self.view.files, &program, files, &variables)
    }

    fn update_mask(&mut self, tree: &Tree, program: &Program) -> io::Result<()> {
        if self.mask.as_ref().is_none_or(Mask::is_outdated) {
            let mask = Mask::new(&self.project, &program.may.read, self.is_for_check);
            mask.set_times(tree, &self.view.files, self.mask.is_none());
            let layer = self.view.state.join("mask");
            self.view.mask = self.mask.insert(mask).write(&layer)?.then_some(layer);
        }
        Ok(())
    }

    fn variables(&self, tree: &Tree, program: &Program) -> Variables {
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
        // `uv run` would reinstall the project for the copy's new inodes, which needs the network.
        if program.may.network.is_off() && tree.0.contains_key("uv.lock") && root.join(".venv").exists() {
            variables.push(("UV_NO_SYNC".into(), "1".to_owned()));
        }
        // Otherwise tests would import a version that is installed elsewhere.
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

    /// Replaces the project's path with `.` in output, because the other tools take relative paths. Does nothing if a
    /// file contains that path, as a Dockerfile may contain `/app`.
    pub(super) fn with_relative_paths(&self, output: String, tree: &Tree) -> String {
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
