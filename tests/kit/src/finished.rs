//! The result of a finished program, with assertions for tests.

use std::process::Output;

use serde_json::Value;

/// The exit status and output of a finished program.
#[derive(Debug)]
pub struct Finished {
    output: Output,
}

impl Finished {
    pub(crate) const fn new(output: Output) -> Self {
        Self { output }
    }

    /// Returns the exit code, or `None` if a signal ended the program.
    pub fn exit(&self) -> Option<i32> {
        self.output.status.code()
    }

    pub fn stdout(&self) -> String {
        text(&self.output.stdout)
    }

    pub fn stderr(&self) -> String {
        text(&self.output.stderr)
    }

    /// Asserts that the program succeeded, and returns its stdout.
    #[track_caller]
    pub fn ok(&self) -> String {
        assert_eq!(
            self.exit(),
            Some(0),
            "stdout: {}\nstderr: {}",
            self.stdout(),
            self.stderr()
        );
        self.stdout()
    }

    /// Asserts that the program succeeded, and parses its stdout as one JSON document.
    #[track_caller]
    pub fn json(&self) -> Value {
        serde_json::from_str(&self.ok()).expect("the output is one JSON document")
    }

    /// Parses each line of stdout as JSON, regardless of the exit code.
    #[track_caller]
    pub fn json_lines(&self) -> Vec<Value> {
        let line = |line: &str| serde_json::from_str(line).expect("each line is a JSON object");
        self.stdout().lines().map(line).collect()
    }

    /// Asserts that the program exited with `exit` and printed one error line with `code` and a remedy. Returns that
    /// line.
    #[track_caller]
    pub fn refused(&self, exit: i32, code: &str) -> String {
        let stderr = self.stderr();
        assert_eq!(
            self.exit(),
            Some(exit),
            "stdout: {}\nstderr: {stderr}",
            self.stdout()
        );
        assert_eq!(stderr.lines().count(), 1, "an error is one line: {stderr}");
        assert!(stderr.starts_with(&format!("error: {code}: ")), "{stderr}");
        assert!(
            stderr.trim_end().ends_with(')') && stderr.contains(" (remedy: "),
            "{stderr}"
        );
        stderr.trim_end().to_owned()
    }
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8(bytes.to_vec()).expect("the program writes UTF-8")
}
