//! Runs the real binary in a temporary folder.
//!
//! The program inherits nothing from the caller's environment except the shared library path, so keys and settings on
//! the developer's machine cannot affect a test. Providers default to loopback addresses: see [`loopback`].

use std::ffi::OsStr;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use crate::finished::Finished;
use crate::loopback;
use crate::running::Running;
use crate::terminal::Terminal;

/// A temporary folder in which the program runs.
#[derive(Debug)]
pub struct Workplace {
    program: PathBuf,
    folder: tempfile::TempDir,
    variables: Vec<(String, String)>,
    /// The limit on the program's open files, if any.
    open_files_max: Option<u64>,
}

impl Default for Workplace {
    /// Creates an empty folder for the `anthill` binary that Cargo builds for the root package's integration tests.
    fn default() -> Self {
        Self::new(crate::counterparts::profile_folder().join("anthill"))
    }
}

impl Workplace {
    /// Creates an empty folder in which to run `program`.
    pub fn new(program: impl Into<PathBuf>) -> Self {
        let folder = tempfile::tempdir().expect("a temporary folder can be made");
        Self {
            program: program.into(),
            folder,
            variables: Vec::new(),
            open_files_max: None,
        }
    }

    /// Sets an environment variable for the program.
    #[must_use]
    pub fn with_variable(mut self, name: &str, value: &str) -> Self {
        self.variables.push((name.to_owned(), value.to_owned()));
        self
    }

    /// Limits the number of files that the program may have open.
    #[must_use]
    pub fn with_open_files(mut self, most: u64) -> Self {
        self.open_files_max = Some(most);
        self
    }

    /// Resolves a path relative to the folder.
    pub fn path(&self, relative: impl AsRef<Path>) -> PathBuf {
        self.folder.path().join(relative)
    }

    /// Writes a file, creating its parent folders.
    pub fn write(&self, relative: impl AsRef<Path>, content: impl AsRef<[u8]>) -> PathBuf {
        let path = self.path(relative);
        let parent = path.parent().expect("a file lies in a folder");
        fs::create_dir_all(parent).expect("a folder can be made");
        fs::write(&path, content).expect("a file can be written");
        path
    }

    /// Reads a file as text.
    pub fn read(&self, relative: impl AsRef<Path>) -> String {
        let path = self.path(relative);
        fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
    }

    /// Returns the IDs of processes whose working directory is inside the data directory, such as bundle programs. The
    /// list is empty on systems without `/proc`.
    pub fn programs(&self) -> Vec<String> {
        let folder = self.path(".anthill").canonicalize();
        let processes = fs::read_dir("/proc");
        let (Ok(folder), Ok(processes)) = (folder, processes) else {
            return Vec::new();
        };
        let works_there = |process: &fs::DirEntry| {
            fs::read_link(process.path().join("cwd")).is_ok_and(|place| place.starts_with(&folder))
        };
        let processes = processes.flatten().filter(works_there);
        processes
            .map(|process| process.file_name().to_string_lossy().into_owned())
            .collect()
    }

    /// Runs the program to completion.
    #[track_caller]
    pub fn run<S: AsRef<OsStr>>(&self, arguments: impl IntoIterator<Item = S>) -> Finished {
        self.launch(arguments).end()
    }

    /// Runs the program to completion, with `input` as its standard input.
    pub fn run_with_input<S: AsRef<OsStr>>(
        &self,
        arguments: impl IntoIterator<Item = S>,
        input: &str,
    ) -> Finished {
        self.launch_with_input(arguments, input).end()
    }

    /// Starts the program, with `input` as its standard input.
    pub fn launch_with_input<S: AsRef<OsStr>>(
        &self,
        arguments: impl IntoIterator<Item = S>,
        input: &str,
    ) -> Running {
        let input = fs::File::open(self.write(".input", input)).expect("the file was just written");
        Running::start_with_input(&mut self.command(arguments), input.into())
    }

    /// Starts the program and collects its output as it is written.
    pub fn launch<S: AsRef<OsStr>>(&self, arguments: impl IntoIterator<Item = S>) -> Running {
        Running::start(&mut self.command(arguments))
    }

    /// Starts the program in its own terminal. `size` is `(columns, rows)`.
    pub fn in_terminal<S: AsRef<OsStr>>(
        &self,
        arguments: impl IntoIterator<Item = S>,
        size: (u16, u16),
    ) -> Terminal {
        let inner = self.command(arguments);
        // It takes the place of `setsid`, and its process id.
        let mut command = Command::new("setsid");
        command
            .arg("--ctty")
            .arg(inner.get_program())
            .args(inner.get_args())
            .current_dir(self.folder.path())
            .env_clear()
            .envs(loopback::variables(self.folder.path()))
            .envs(self.variables.iter().map(|(name, value)| (name, value)));
        Terminal::start(command, size)
    }

    /// Starts the program with stdout and stderr piped, for the test to read.
    pub fn start<S: AsRef<OsStr>>(&self, arguments: impl IntoIterator<Item = S>) -> Child {
        self.command(arguments)
            .spawn()
            .expect("the program can be started")
    }

    /// Runs the program to completion, with its standard output redirected to `stdout`.
    pub fn run_into<S: AsRef<OsStr>>(
        &self,
        arguments: impl IntoIterator<Item = S>,
        stdout: impl Into<Stdio>,
    ) -> Finished {
        let mut command = self.command(arguments);
        let child = command.stdout(stdout).spawn();
        // The program's own handle is the only one, so that a pipe ends with it.
        drop(command);
        let child = child.expect("the program can be started");
        Finished::new(child.wait_with_output().expect("a child can be waited for"))
    }

    fn command<S: AsRef<OsStr>>(&self, arguments: impl IntoIterator<Item = S>) -> Command {
        let mut command = match self.open_files_max {
            None => Command::new(&self.program),
            Some(most) => {
                // The program takes the place of the shell, and its process id.
                let mut shell = Command::new("/bin/sh");
                let limited = format!("ulimit -n {most} && exec \"$0\" \"$@\"");
                shell.args(["-c", &limited]).arg(&self.program);
                shell
            }
        };
        command
            .args(arguments)
            .current_dir(self.folder.path())
            .env_clear()
            .envs(loopback::variables(self.folder.path()))
            .envs(self.variables.iter().map(|(name, value)| (name, value)))
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        command
    }
}

/// Compares `actual` with a golden file, or writes the file if `UPDATE_GOLDEN` is set.
#[track_caller]
pub fn golden(file: &Path, actual: &str) {
    #[expect(clippy::disallowed_methods, reason = "the one switch of the golden files")]
    let update = std::env::var_os("UPDATE_GOLDEN").is_some();
    if update {
        let parent = file.parent().expect("a file lies in a folder");
        fs::create_dir_all(parent).expect("a folder can be made");
        fs::write(file, actual).expect("a golden file can be written");
        return;
    }
    let expected = fs::read_to_string(file).unwrap_or_default();
    let name = file.display();
    assert_eq!(
        actual, expected,
        "{name} differs; if that is wanted, run the tests with UPDATE_GOLDEN=1"
    );
}

/// Like [`golden`], but for the rows of the Markdown table in `page` that starts with `head`.
#[track_caller]
pub fn golden_table(page: &Path, head: &str, rows: &str) {
    let text = fs::read_to_string(page).expect("the page is there");
    let (before, rest) = text.split_once(head).expect("the table begins so");
    let old = rest
        .split_inclusive('\n')
        .take_while(|line| line.starts_with('|'));
    let end: usize = old.map(str::len).sum();
    golden(page, &[before, head, rows, &rest[end..]].concat());
}
