//! Bundle-defined program tools: their input, the meaning of their exit status, and the limit on their result.

use std::collections::BTreeMap;

use anthill_contracts::fault::AgentFailure;
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::ports::program::{
    Process, ProcessEvent, Program, ProgramExit, ProgramFiles, ProgramInput,
};
use anthill_contracts::ports::tool::{EffectClass, HttpCall, HttpMethod, Repeats};
use anthill_contracts::secret::SecretRef;
use futures::future::BoxFuture;
use serde_json::json;

use super::super::tests::{Bench, call, context};
use super::*;

/// Programs that are no processes: each does what its name says with its argument.
struct Scripts;

impl Programs for Scripts {
    fn start(
        &self,
        program: &Program,
        _: &ProgramFiles,
        variables: &ProgramEnv,
    ) -> Result<Box<dyn Process>, AgentFailure> {
        assert!(variables.is_empty(), "its result depends on its arguments alone");
        let mut words = program.argv.iter().cloned();
        let name = words.next().unwrap_or_default();
        let argument = words.next().unwrap_or_default();
        if name == "lack" {
            return Err(AgentFailure {
                reason: ReasonCode::ProgramFailed,
                detail: argument,
                concerns_job: true,
            });
        }
        Ok(Box::new(Script {
            name,
            argument,
            has_begun: false,
        }))
    }
}

struct Script {
    name: String,
    argument: String,
    has_begun: bool,
}

impl Process for Script {
    fn exchange(&mut self, told: ProgramInput) -> BoxFuture<'_, ProcessEvent> {
        let has_begun = std::mem::replace(&mut self.has_begun, true);
        let argument = self.argument.clone();
        let heard = match self.name.as_str() {
            "hang" => return Box::pin(std::future::pending()),
            "say" if !has_begun => ProcessEvent::Line(argument.into_bytes()),
            "repeat" if !has_begun => ProcessEvent::Line(told.bytes.trim_ascii_end().to_vec()),
            "fail" => ProcessEvent::Ended(ProgramExit {
                code: Some(3),
                complaint: argument,
                ..ProgramExit::default()
            }),
            "die" => ProcessEvent::Ended(ProgramExit {
                signal: Some(9),
                ..ProgramExit::default()
            }),
            _ => ProcessEvent::Ended(ProgramExit {
                code: Some(0),
                ..ProgramExit::default()
            }),
        };
        Box::pin(std::future::ready(heard))
    }

    fn complaint(&mut self) -> String {
        String::new()
    }
}

/// Without secrets.
struct Empty;

impl Vault for Empty {
    fn value(&self, of: &SecretRef) -> Result<String, String> {
        Err(format!("there is no secret at `{of}`"))
    }
}

/// The output of a tool that is this program and makes text, or else data that fits this schema.
async fn output((name, argument): (&str, &str), result: Option<Value>, needs_whole: bool) -> ToolOutput {
    let run = ToolRun::Program(Program::new(vec![name.to_owned(), argument.to_owned()]));
    let args = if name == "misfit" {
        json!({ "n": "one" })
    } else {
        json!({ "n": 1 })
    };
    output_of(run, &args, result, needs_whole).await
}

/// The output of a tool that is carried out like this.
async fn output_of(run: ToolRun, args: &Value, result: Option<Value>, needs_whole: bool) -> ToolOutput {
    let schema = json!({ "type": "object", "properties": { "n": { "type": "integer" } } });
    let tool = BundleTool {
        description: String::new(),
        version: String::new(),
        effect: EffectClass::Read,
        arguments: Arc::new(schema),
        result: result.map(Arc::new),
        run,
        key: None,
        probe: None,
        undo: None,
        repeats: Repeats::Equal,
        success: None,
    };
    let ports = BundleToolPorts {
        network: NetworkRules::default(),
        mcp: None,
        functions: BTreeMap::new(),
        programs: Arc::new(Scripts),
        vault: Arc::new(Empty),
    };
    let bench = Bench::new(&[]);
    let context = ToolContext {
        needs_whole,
        ..context(&bench.sources)
    };
    let runner = BundleToolRunner::new(ports);
    runner.run(&context, &tool, &call("tool", args)).await
}

#[tokio::test(start_paused = true)]
async fn program_exit_determines_the_tool_output() {
    let object = || Some(json!({ "type": "object" }));
    let table = [
        (("repeat", ""), None, (true, false), "{\"n\":1}"),
        (("say", "{\"n\": 2}"), object(), (true, false), "{\"n\": 2}"),
        (
            ("say", "100000000000000000000"),
            Some(json!({ "type": "number" })),
            (true, false),
            "100000000000000000000",
        ),
        (
            ("say", "[]"),
            object(),
            (false, false),
            "invalid result of `tool`: ",
        ),
        (
            ("say", "two"),
            object(),
            (false, false),
            "invalid result of `tool`: expected JSON",
        ),
        (
            ("misfit", ""),
            None,
            (false, false),
            "the arguments do not match the schema: `n`: ",
        ),
        (
            ("fail", "no such unit"),
            None,
            (false, false),
            "it ended with exit code 3: no such unit",
        ),
        (("die", ""), None, (false, true), "it ended with signal 9"),
        (
            ("hang", ""),
            None,
            (false, true),
            "tool_timeout: `tool` ran for 600 s",
        ),
    ];
    for (program, result, (ok, is_unknown), text) in table {
        let output = output(program, result, false).await;
        assert_eq!((output.ok, output.is_unknown), (ok, is_unknown), "{output:?}");
        assert!(output.text.starts_with(text), "{program:?}: {output:?}");
    }
}

/// A missing secret or program pauses the job instead of failing it.
#[tokio::test]
async fn missing_secret_or_program_is_a_job_level_failure() {
    let page = HttpCall {
        url: "http://127.0.0.1:9/".to_owned(),
        hosts: vec!["127.0.0.1:9".to_owned()],
        headers: BTreeMap::from([("authorization".to_owned(), "env:TOKEN".parse().expect("a place"))]),
        seconds_max: 10,
        method: HttpMethod::Get,
        form: false,
    };
    let lacks_secret = output_of(ToolRun::Http(page), &json!({}), None, false).await;
    let lacks_program = output(("lack", "`jq` is not installed"), None, true).await;
    let has_failed = output(("fail", "no such unit"), None, true).await;
    for (output, hindrance, text) in [
        (
            lacks_secret,
            Some(ReasonCode::SecretMissing),
            "the tool `tool` cannot be called: there is no secret at `env:TOKEN`",
        ),
        (
            lacks_program,
            Some(ReasonCode::ProgramFailed),
            "the tool `tool` cannot be called: `jq` is not installed",
        ),
        (has_failed, None, "it ended with exit code 3: no such unit"),
    ] {
        assert_eq!((output.hindrance, output.text.as_str()), (hindrance, text));
    }
}

#[tokio::test]
async fn long_result_is_not_truncated() {
    let text = "x".repeat(OUTPUT_BYTES_MAX + 1);
    for needs_whole in [true, false] {
        let whole = output(("say", &text), None, needs_whole).await;
        assert!(whole.text == text && !whole.truncated);
    }
}

#[tokio::test]
async fn result_size_is_limited() {
    // The end of its line counts, too.
    for (bytes, ok) in [(RESULT_BYTES_MAX - 1, true), (RESULT_BYTES_MAX, false)] {
        let output = output(("say", &"x".repeat(bytes)), None, true).await;
        assert_eq!(output.ok, ok, "{bytes} bytes");
    }
}

#[test]
fn long_failure_message_is_truncated() {
    let whole = "x".repeat(FAILURE_CHARS_MAX);
    assert_eq!(truncate_failure(&format!("{whole}y")), whole);
}
