//! `bash`, and other programs that run in a directory with a workspace's files.

use std::collections::VecDeque;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anthill_contracts::fault::AgentFailure;
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::job::workspace::{BASH, VARIABLE};
use anthill_contracts::ports::program::{Heard, Process, Program, ProgramFiles, Told, Variables};
use anthill_contracts::ports::workspace::{Commands, WorkspacePrograms};
use anthill_text::name;
use futures::future::BoxFuture;
use schemars::JsonSchema;
use serde::Deserialize;
use tokio::sync::Mutex;

use crate::workspace::checkout::Checkout;
use crate::workspace::tree::{Changes, Entry, Kind, Tree};

/// The names of the directories in which a project has its installed dependencies.
const DEPENDENCIES: [&str; 2] = [".venv", "node_modules"];

/// Maximum length of a command. Linux limits one argument to 128 KiB.
const COMMAND_BYTES_MAX: usize = 100_000;

/// Time limit of a command that sets none.
const SECONDS_DEFAULT: u32 = 120;

/// Bytes shown of the start and of the end of a long output. Errors and summaries come last.
const SHOWN_BYTES: [usize; 2] = [4 * 1024, 12 * 1024];

/// Maximum number of changed files that are named.
const NAMED_FILES_MAX: usize = 20;

/// Arguments of `bash`.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Bash {
    /// The command.
    command: String,
    /// Time limit in seconds; the default is 120.
    #[serde(default, alias = "timeout")]
    #[schemars(with = "u32")]
    timeout_seconds: Option<u32>,
    /// Models add this for coding assistants.
    #[serde(default, rename = "description")]
    #[schemars(skip)]
    _description: Option<String>,
}

/// Runs the programs of one copy.
pub(super) struct Shell {
    /// The limits and permissions of commands.
    settings: Program,
    /// The directories of installed dependencies, which are linked into every copy and can only be read.
    dependencies: Vec<PathBuf>,
    programs: Arc<dyn WorkspacePrograms>,
    /// The directory of the last command. A call takes it out, so one that is cut off leaves nothing behind.
    checkout: Mutex<Option<Checkout>>,
}

/// A program with the directory that lives as long as it does.
struct InCheckout {
    process: Box<dyn Process>,
    _checkout: Checkout,
}

/// The start and the end of a command's output.
#[derive(Default)]
struct Output {
    start: Vec<u8>,
    end: VecDeque<u8>,
    omitted: usize,
}

impl Bash {
    pub(super) const DESCRIPTION: &str = "Runs a command in the project's root and returns its output and exit code. Changes to \
        files are kept; the current directory, variables and background processes are not. The project is a copy without \
        `.git`, and commands may lack network access.";
}

impl Shell {
    pub(super) fn new(commands: Commands, programs: Arc<dyn WorkspacePrograms>) -> Self {
        let dependencies = commands
            .origin
            .iter()
            .flat_map(|origin| DEPENDENCIES.map(|name| origin.join(name)));
        // A link would open whatever it points to.
        let is_directory = |path: &PathBuf| path.symlink_metadata().is_ok_and(|about| about.is_dir());
        Self {
            dependencies: dependencies.filter(is_directory).collect(),
            settings: commands
                .bash
                .unwrap_or_else(|| Program::new(vec![BASH.to_owned()])),
            programs,
            checkout: Mutex::default(),
        }
    }

    /// Returns a shell with the same settings and its own directory.
    pub(super) fn another(&self) -> Self {
        Self {
            settings: self.settings.clone(),
            dependencies: self.dependencies.clone(),
            programs: Arc::clone(&self.programs),
            checkout: Mutex::default(),
        }
    }

    pub(super) fn time_max(&self) -> Duration {
        Duration::from_secs(self.settings.seconds_max.into())
    }

    /// Runs a command, and returns its output with the files that it changed.
    pub(super) async fn run(
        &self,
        call: Bash,
        files: Arc<Tree>,
    ) -> Result<(Result<String, String>, Changes), String> {
        if call.command.len() > COMMAND_BYTES_MAX || call.command.contains('\0') {
            return Err(format!(
                "invalid `command`: expected at most {COMMAND_BYTES_MAX} bytes, without NUL characters"
            ));
        }
        let seconds = call
            .timeout_seconds
            .filter(|seconds| *seconds > 0)
            .unwrap_or(SECONDS_DEFAULT);
        let seconds = seconds.min(self.settings.seconds_max);
        let (shell, kept, tree) = (
            self.another(),
            self.checkout.lock().await.take(),
            Arc::clone(&files),
        );
        let (mut process, mut checkout) =
            blocking(move || shell.start_command(call.command, kept, &tree)).await?;
        let mut output = Output::default();
        let ended =
            tokio::time::timeout(Duration::from_secs(seconds.into()), output.collect(&mut *process)).await;
        let ended = ended.unwrap_or_else(|_| Err(format!("killed after {seconds} s; see `timeout_seconds`")));
        drop(process);
        let (checkout, text, changes) = blocking(move || {
            let (text, changes) = (output.text(&checkout), checkout.read());
            Ok((checkout, text, changes))
        })
        .await?;
        let end = ended.clone().err().unwrap_or_else(|| "exit code 0".to_owned());
        let mut changes = changes.map_err(|problem| {
            format!(
                "{text}[{end}]\n[its changes were discarded: {problem}; list generated files in `.gitignore`]"
            )
        })?;
        *self.checkout.lock().await = Some(checkout);
        if !self.settings.may.attributes {
            restore_kinds(&mut changes, &files);
        }
        let text = format!("{text}[{end}]{}", summary(&changes));
        Ok((if ended.is_ok() { Ok(text) } else { Err(text) }, changes))
    }

    fn start_command(
        &self,
        command: String,
        kept: Option<Checkout>,
        files: &Tree,
    ) -> Result<(Box<dyn Process>, Checkout), String> {
        // An ignored file may be in the way in the old directory.
        let kept = kept.and_then(|checkout| checkout.write(files).ok());
        let checkout = kept
            .map_or_else(|| self.check_out(files), Ok)
            .map_err(|failure| failure.detail)?;
        if !self.programs.confines(&self.settings) {
            return Err(
                "commands cannot run on this machine, because it enforces no sandbox; see `anthill doctor`"
                    .to_owned(),
            );
        }
        let mut program = self.with_dependencies(&self.settings);
        let script = format!(r#"cd "${VARIABLE}" && exec -a bash "$BASH" -c "$1" 2>&1"#);
        program
            .argv
            .extend(["-c".to_owned(), script, "bash".to_owned(), command]);
        let process = self.programs.start_in(
            checkout.path(),
            &program,
            &ProgramFiles::default(),
            &variables(&checkout, files),
        );
        Ok((process.map_err(|failure| failure.detail)?, checkout))
    }

    /// Starts a program with a directory of its own.
    pub(super) fn start(
        &self,
        tree: &Tree,
        program: &Program,
        files: &ProgramFiles,
        own: &Variables,
    ) -> Result<Box<dyn Process>, AgentFailure> {
        let checkout = self.check_out(tree)?;
        let variables = [own.clone(), variables(&checkout, tree)].concat();
        Ok(Box::new(InCheckout {
            process: self.programs.start_in(
                checkout.path(),
                &self.with_dependencies(program),
                files,
                &variables,
            )?,
            _checkout: checkout,
        }))
    }

    fn with_dependencies(&self, program: &Program) -> Program {
        let mut program = program.clone();
        program.may.read.extend_from_slice(&self.dependencies);
        program
    }

    fn check_out(&self, files: &Tree) -> Result<Checkout, AgentFailure> {
        let checkout = Checkout::new(self.programs.directory()?).write(files);
        let checkout = checkout.map_err(|error| AgentFailure {
            reason: ReasonCode::ProgramFailed,
            detail: format!("cannot write a copy of the workspace: {error}"),
            concerns_job: true,
        })?;
        for installed in &self.dependencies {
            // The tree has no such name, because it is always ignored.
            let _ = symlink(
                installed,
                checkout.path().join(installed.file_name().unwrap_or_default()),
            );
        }
        Ok(checkout)
    }
}

impl Process for InCheckout {
    fn exchange(&mut self, told: Told) -> BoxFuture<'_, Heard> {
        self.process.exchange(told)
    }

    fn complaint(&mut self) -> String {
        self.process.complaint()
    }
}

impl Output {
    /// Collects output until the command ends. The error says how it failed.
    async fn collect(&mut self, process: &mut dyn Process) -> Result<(), String> {
        loop {
            let told = Told {
                bytes: Vec::new(),
                is_last: true,
            };
            match process.exchange(told).await {
                Heard::Line(mut line) => {
                    line.push(b'\n');
                    let room = SHOWN_BYTES[0].saturating_sub(self.start.len());
                    self.end.extend(line.split_off(room.min(line.len())));
                    self.start.extend(line);
                    let surplus = self.end.len().saturating_sub(SHOWN_BYTES[1]);
                    self.omitted += self.end.drain(..surplus).len();
                }
                Heard::TooMuch(bytes) => return Err(format!("killed for printing more than {bytes} bytes")),
                Heard::Ended(exit) if exit.code == Some(0) => return Ok(()),
                Heard::Ended(exit) => return Err(exit.words()),
            }
        }
    }

    /// Returns the text with relative paths: the other tools take no absolute ones, and the directory differs after a resume.
    fn text(mut self, checkout: &Checkout) -> String {
        if self.omitted > 0 {
            self.start
                .extend(format!("\n[cut: {} bytes]\n", self.omitted).bytes());
        }
        self.start.extend(self.end);
        let mut text = String::from_utf8_lossy(&self.start).into_owned();
        for path in checkout
            .path()
            .canonicalize()
            .iter()
            .map(|path| &**path)
            .chain([checkout.path()])
        {
            text = text.replace(&*path.to_string_lossy(), ".");
        }
        text
    }
}

fn variables(checkout: &Checkout, files: &Tree) -> Variables {
    let (root, text) = (checkout.path(), |path: &Path| path.to_string_lossy().into_owned());
    let mut variables = vec![
        // Python takes a source file of the same size and second for unchanged, and would run the code before an edit.
        ("PYTHONDONTWRITEBYTECODE".into(), "1".to_owned()),
        (
            "GIT_CEILING_DIRECTORIES".into(),
            text(root.parent().unwrap_or(root)),
        ),
    ];
    // With an editable install, tests would import the original code.
    if files.0.contains_key("pyproject.toml") || files.0.contains_key("setup.py") {
        let source = files.has_directory("src").then(|| root.join("src"));
        variables.push(("PYTHONPATH".into(), text(source.as_deref().unwrap_or(root))));
    }
    variables
}

/// Corrects the modes that a command could not set: where `chmod` is ignored, `sed -i` would take a script's execute permission.
fn restore_kinds(changes: &mut Changes, before: &Tree) {
    for (path, entry) in changes {
        let Some(new) = entry.as_mut().filter(|new| new.kind == Kind::File) else {
            continue;
        };
        match before.0.get(path) {
            Some(old) if old.kind == Kind::Executable => *new = Entry::new(old.kind, new.bytes.clone()),
            None if new.bytes.starts_with(b"#!") => *new = Entry::created(new.bytes.clone()),
            _ => {}
        }
    }
}

fn summary(changes: &Changes) -> String {
    let named = changes.keys().take(NAMED_FILES_MAX).map(|path| name::shown(path));
    let more = if changes.len() > NAMED_FILES_MAX {
        ", ..."
    } else {
        ""
    };
    match changes.len() {
        0 => String::new(),
        count => format!(
            "\n[changed files ({count}): {}{more}]",
            named.collect::<Vec<_>>().join(", ")
        ),
    }
}

pub(super) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, String> + Send + 'static,
) -> Result<T, String> {
    tokio::task::spawn_blocking(work)
        .await
        .map_err(|error| format!("the tool failed: {error}"))?
}
