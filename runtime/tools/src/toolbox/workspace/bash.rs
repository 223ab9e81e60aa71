//! Runs the `bash` tool and other programs in a directory with a workspace's files.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anthill_contracts::fault::AgentFailure;
use anthill_contracts::job::workspace::{BASH, VARIABLE};
use anthill_contracts::ports::program::{
    Process, ProcessEvent, Program, ProgramEnv, ProgramFiles, ProgramInput,
};
use anthill_contracts::ports::workspace::WorkspacePrograms;
use anthill_text::name;
use futures::future::BoxFuture;
use schemars::JsonSchema;
use serde::Deserialize;
use tokio::sync::Mutex;

use super::environment::CommandEnvironment;
use anthill_documents::workspace::mask::WorkspaceProject;
use anthill_documents::workspace::tree::{FileChanges, FileTree};

/// Maximum length of a command. Linux limits one argument to 128 KiB.
const COMMAND_BYTES_MAX: usize = 100_000;

/// Default timeout of a command.
const SECONDS_DEFAULT: u32 = 120;

/// Bytes shown from the start and from the end of a long output. The end gets more, because errors and summaries come
/// last.
const SHOWN_BYTES: [usize; 2] = [4 * 1024, 12 * 1024];

/// Maximum number of changed files that the output names.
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
    /// Accepted and ignored, because models are used to sending it to the `bash` tools of coding assistants.
    #[serde(default, rename = "description")]
    #[schemars(skip)]
    _description: Option<String>,
}

/// Runs the programs of one working copy.
pub(super) struct WorkspaceShell {
    /// The limits and permissions of commands.
    settings: Program,
    pub(super) project: Arc<WorkspaceProject>,
    programs: Arc<dyn WorkspacePrograms>,
    /// The environment of the last command. A running call moves it out of this field, so a cancelled call
    /// leaves no stale state.
    environment: Mutex<Option<CommandEnvironment>>,
    /// Whether commands may have run on this copy before.
    is_used: AtomicBool,
}

/// A process with its environment, which must live as long as the process.
struct WorkspaceProcess {
    process: Box<dyn Process>,
    _environment: CommandEnvironment,
}

/// The head and tail of a command's output.
#[derive(Default)]
struct CommandOutputBuffer {
    head: Vec<u8>,
    tail: VecDeque<u8>,
    omitted: usize,
}

impl Bash {
    pub(super) const DESCRIPTION: &str = "Runs a command in the project's root and returns its output and exit code. Changes to \
        files are kept; the current directory, variables and background processes are not. The project is a copy without \
        `.git`, and commands may lack network access. The middle of a long output is cut; to read all of it, redirect it to a file.";
}

impl WorkspaceShell {
    pub(super) fn new(project: WorkspaceProject, programs: Arc<dyn WorkspacePrograms>) -> Self {
        Self {
            settings: project
                .commands
                .bash
                .clone()
                .unwrap_or_else(|| Program::new(vec![BASH.to_owned()])),
            project: Arc::new(project),
            is_used: AtomicBool::default(),
            programs,
            environment: Mutex::default(),
        }
    }

    /// Returns a shell with the same settings and a separate directory.
    pub(super) fn fork(&self, is_used: bool) -> Self {
        Self {
            is_used: is_used.into(),
            settings: self.settings.clone(),
            project: Arc::clone(&self.project),
            programs: Arc::clone(&self.programs),
            environment: Mutex::default(),
        }
    }

    pub(super) fn time_max(&self) -> Duration {
        Duration::from_secs(self.settings.seconds_max.into())
    }

    /// Runs a command, and returns its output with the files that it changed.
    pub(super) async fn run(
        &self,
        call: Bash,
        files: Arc<FileTree>,
    ) -> Result<(Result<String, String>, FileChanges), String> {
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
        let shell = self.fork(self.is_used.swap(true, Ordering::Relaxed));
        let kept = self.environment.lock().await.take();
        let tree = Arc::clone(&files);
        let (mut process, mut site) =
            run_blocking(move || shell.start_command(call.command, kept, &tree)).await?;
        let mut output = CommandOutputBuffer::default();
        let ended =
            tokio::time::timeout(Duration::from_secs(seconds.into()), output.collect(&mut *process)).await;
        let ended = ended.unwrap_or_else(|_| Err(format!("killed after {seconds} s; see `timeout_seconds`")));
        drop(process);
        let (mut site, text, changes) = run_blocking(move || {
            let text = site.with_relative_paths(output.text(), &files);
            let changes = site.changes();
            Ok((site, text, changes))
        })
        .await?;
        let end = ended.clone().err().unwrap_or_else(|| "exit code 0".to_owned());
        let changes = changes.map_err(|problem| {
            format!(
                "{text}[{end}]\n[its changes were discarded: {problem}; list generated files in `.gitignore`]"
            )
        })?;
        let text = format!(
            "{text}[{end}]{}{}",
            summarize_changes(&changes),
            site.notes(ended.is_err())
        );
        *self.environment.lock().await = Some(site);
        Ok((if ended.is_ok() { Ok(text) } else { Err(text) }, changes))
    }

    fn start_command(
        &self,
        command: String,
        kept: Option<CommandEnvironment>,
        files: &FileTree,
    ) -> Result<(Box<dyn Process>, CommandEnvironment), String> {
        // If an ignored file blocks the update of the old directory, use a new one.
        let kept = kept.and_then(|site| site.update(files).ok());
        let mut site = kept
            .map_or_else(|| self.check_out(files), Ok)
            .map_err(|failure| failure.detail)?;
        if !self.programs.confines(&self.settings) {
            return Err(
                "commands cannot run on this machine, because it enforces no sandbox; see `anthill doctor`"
                    .to_owned(),
            );
        }
        let mut program = self.settings.clone();
        let script = format!(r#"cd "${VARIABLE}" && exec -a bash "$BASH" -c "$1" 2>&1"#);
        program
            .argv
            .extend(["-c".to_owned(), script, "bash".to_owned(), command]);
        let process = site.start(files, &program, &ProgramFiles::default(), &ProgramEnv::new());
        Ok((process.map_err(|failure| failure.detail)?, site))
    }

    /// Starts a check's program in a fresh directory.
    pub(super) fn start(
        &self,
        tree: &FileTree,
        program: &Program,
        files: &ProgramFiles,
        own: &ProgramEnv,
    ) -> Result<Box<dyn Process>, AgentFailure> {
        let mut site = self.check_out(tree)?;
        site.is_for_check = true;
        let process = site.start(tree, program, files, own)?;
        Ok(Box::new(WorkspaceProcess {
            process,
            _environment: site,
        }))
    }

    pub(super) fn check_out(&self, files: &FileTree) -> Result<CommandEnvironment, AgentFailure> {
        let mut site = CommandEnvironment::new(Arc::clone(&self.project), Arc::clone(&self.programs), files)?;
        site.needs_reset_notice = self.is_used.load(Ordering::Relaxed);
        Ok(site)
    }
}

impl Process for WorkspaceProcess {
    fn exchange(&mut self, input: ProgramInput) -> BoxFuture<'_, ProcessEvent> {
        self.process.exchange(input)
    }

    fn complaint(&mut self) -> String {
        self.process.complaint()
    }
}

impl CommandOutputBuffer {
    /// Collects output until the command exits. An error describes how it failed.
    async fn collect(&mut self, process: &mut dyn Process) -> Result<(), String> {
        loop {
            let told = ProgramInput {
                bytes: Vec::new(),
                is_last: true,
            };
            match process.exchange(told).await {
                ProcessEvent::Line(mut line) => {
                    line.push(b'\n');
                    let room = SHOWN_BYTES[0].saturating_sub(self.head.len());
                    self.tail.extend(line.split_off(room.min(line.len())));
                    self.head.extend(line);
                    let surplus = self.tail.len().saturating_sub(SHOWN_BYTES[1]);
                    self.omitted += self.tail.drain(..surplus).len();
                }
                ProcessEvent::TooMuch(bytes) => {
                    return Err(format!("killed for printing more than {bytes} bytes"));
                }
                ProcessEvent::Ended(exit) if exit.code == Some(0) => return Ok(()),
                ProcessEvent::Ended(exit) => return Err(exit.describe()),
            }
        }
    }

    fn text(mut self) -> String {
        if self.omitted > 0 {
            self.head
                .extend(format!("\n[cut: {} bytes]\n", self.omitted).bytes());
        }
        self.head.extend(self.tail);
        String::from_utf8_lossy(&self.head).into_owned()
    }
}

fn summarize_changes(changes: &FileChanges) -> String {
    let named = changes
        .keys()
        .take(NAMED_FILES_MAX)
        .map(|path| name::for_display(path));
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

pub(super) async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, String> + Send + 'static,
) -> Result<T, String> {
    tokio::task::spawn_blocking(work)
        .await
        .map_err(|error| format!("the tool failed: {error}"))?
}
