//! Tools report errors in their output, and never fail their caller.

use std::fs;
use std::sync::Arc;

use anthill_contracts::id::{JobId, StepId, TaskId, ToolCallId};
use anthill_contracts::job::spec::InputSpec;
use anthill_contracts::ports::sources::SourcesRef;
use serde_json::json;

use super::*;
use anthill_documents::{FolderSources, SourceLimits};

/// A folder as the inputs of a job, and a toolbox over it.
pub(super) struct Bench {
    pub(super) dir: tempfile::TempDir,
    pub(super) sources: SourcesRef,
    toolbox: StandardToolbox,
}

impl Bench {
    pub(super) fn new(files: &[(&str, &[u8])]) -> Self {
        let dir = tempfile::tempdir().expect("a temporary folder");
        for (path, bytes) in files {
            let full = dir.path().join(path);
            fs::create_dir_all(full.parent().expect("every path has a folder"))
                .expect("the folder can be made");
            fs::write(full, bytes).expect("the file can be written");
        }
        let input = InputSpec {
            path: dir.path().to_path_buf(),
            include: Vec::new(),
            exclude: Vec::new(),
        };
        let sources = FolderSources::open(&[input], SourceLimits::default()).expect("the input exists");
        Self {
            dir,
            sources: Arc::new(sources),
            toolbox: StandardToolbox::new(),
        }
    }

    pub(super) fn run(&self, tool: &str, args: &Value) -> ToolOutput {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .build()
            .expect("a runtime");
        runtime.block_on(self.toolbox.run(self.context(), call(tool, args)))
    }

    fn context(&self) -> ToolContext {
        context(&self.sources)
    }
}

pub(super) fn context(sources: &SourcesRef) -> ToolContext {
    let job_id = JobId::new(1, 1);
    let task_id = TaskId::derive(job_id, "answer", None);
    let step_id = StepId::derive(task_id, 0);
    ToolContext {
        job_id,
        task_id,
        call_id: ToolCallId::derive(step_id, "tool", "{}"),
        sources: Arc::clone(sources),
        workspace: None,
        setting: Arc::default(),
        own: Arc::default(),
        needs_whole: false,
        span: None,
    }
}

pub(super) fn call(tool: &str, args: &Value) -> ToolCall {
    ToolCall {
        call: "call-1".to_owned(),
        tool: tool.to_owned(),
        args: args.clone(),
    }
}

#[test]
fn unknown_tool_is_rejected() {
    let output = Bench::new(&[]).run("write_file", &json!({}));
    assert!(!output.ok);
    assert_eq!(output.text, "there is no tool `write_file`");
}

#[test]
fn invalid_arguments_get_an_actionable_error() {
    let bench = Bench::new(&[("a.txt", b"Some words.")]);
    let output = bench.run("read_file", &json!({"file": "a.txt"}));
    assert!(!output.ok);
    assert!(
        output.text.contains("\"path\" is a required property"),
        "{}",
        output.text
    );
    assert!(output.text.contains("file"), "{}", output.text);
}

#[test]
fn every_tool_describes_itself_and_its_arguments() {
    let toolbox = StandardToolbox::new();
    let mut specs = toolbox.specs();
    specs.push(post_artifact_spec());
    for spec in &specs {
        assert!(
            spec.description.len() > 40 && !spec.description.contains("  "),
            "{}",
            spec.description
        );
        assert_eq!(spec.schema["additionalProperties"], false, "{}", spec.name);
        let properties = spec.schema["properties"]
            .as_object()
            .expect("arguments are an object");
        assert!(
            properties
                .values()
                .all(|property| property["description"].is_string()),
            "{}",
            spec.name
        );
    }
    let names: Vec<&str> = specs.iter().map(|spec| spec.name.as_str()).collect();
    assert_eq!(
        names,
        [
            "list_files",
            "read_file",
            "search",
            "grep",
            "glob",
            "remember",
            "remind",
            "send_message",
            "bash",
            "edit_file",
            "show_changes",
            "write_file",
            "web_fetch",
            "web_search",
            "post_artifact"
        ]
    );
}

/// A tool that panics must not take the runtime with it, nor what other calls share.
#[test]
fn a_panic_in_a_tool_is_an_output() {
    struct Broken;
    impl anthill_contracts::ports::sources::InputSources for Broken {
        fn list(
            &self,
        ) -> Result<
            anthill_contracts::ports::sources::DocumentListing,
            anthill_contracts::ports::sources::SourceError,
        > {
            panic!("a defect")
        }
        fn read(
            &self,
            _: &anthill_contracts::job::document::DocumentSlice,
        ) -> Result<
            Vec<anthill_contracts::job::document::Passage>,
            anthill_contracts::ports::sources::SourceError,
        > {
            panic!("a defect")
        }
        fn bytes(
            &self,
            _: &str,
            _: u64,
            _: u64,
        ) -> Result<Vec<u8>, anthill_contracts::ports::sources::SourceError> {
            panic!("a defect")
        }
        fn locate(
            &self,
            _: &str,
            _: &str,
        ) -> Result<
            Option<anthill_contracts::ports::sources::LocatedQuote>,
            anthill_contracts::ports::sources::SourceError,
        > {
            panic!("a defect")
        }
    }
    let runtime = tokio::runtime::Builder::new_current_thread()
        .build()
        .expect("a runtime");
    let broken: SourcesRef = Arc::new(Broken);
    let bench = Bench::new(&[("a.txt", b"Some words.")]);
    for _ in 0..2 {
        let output = runtime.block_on(
            bench
                .toolbox
                .run(context(&broken), call("list_files", &json!({}))),
        );
        assert!(
            !output.ok && output.text.contains("`list_files` failed"),
            "{}",
            output.text
        );
    }
    assert!(bench.run("list_files", &json!({})).ok);
}
