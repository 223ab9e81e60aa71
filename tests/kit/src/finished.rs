//! What a program left behind, and what tests ask of it.

use std::process::Output;

use serde_json::Value;

/// What a program left behind.
#[derive(Debug)]
pub struct Finished {
    output: Output,
}

impl Finished {
    pub(crate) const fn new(output: Output) -> Self {
        Self { output }
    }

    /// The exit code; `None` where a signal ended it.
    pub fn exit(&self) -> Option<i32> {
        self.output.status.code()
    }

    /// The standard output stream.
    pub fn stdout(&self) -> String {
        text(&self.output.stdout)
    }

    /// The standard error stream.
    pub fn stderr(&self) -> String {
        text(&self.output.stderr)
    }

    /// The output of a program that ended well.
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

    /// The JSON document of a program that ended well.
    #[track_caller]
    pub fn json(&self) -> Value {
        serde_json::from_str(&self.ok()).expect("the output is one JSON document")
    }

    /// The JSON objects of the output, one for each line, however the program ended.
    #[track_caller]
    pub fn json_lines(&self) -> Vec<Value> {
        let line = |line: &str| serde_json::from_str(line).expect("each line is a JSON object");
        self.stdout().lines().map(line).collect()
    }

    /// Checks that the program refused: this exit code, and one line with this error code and a remedy.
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
