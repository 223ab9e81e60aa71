//! Tool definitions, calls and results, and the [`Toolbox`] port.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::digest::{Blob, Digest};
use crate::fault::AgentFailure;
use crate::id::{JobId, ScopePath, TaskId, TenantId, ToolCallId};
use crate::job::budget::Millis;
use crate::job::document::Passage;
use crate::job::task::ReasonCode;
use crate::ports::extractor::Extractor;
use crate::ports::mcp::{ANSWER_PREFIX, McpCall, McpTransport, has_answers};
use crate::ports::program::{Program, ProgramFiles};
use crate::ports::sources::SourcesRef;
use crate::ports::workspace::{Workspace, WorkspaceCommandConfig};
use crate::secret::SecretRef;
use crate::trace::TraceParent;

/// Side effects of a tool, which determine how a call may be retried.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum EffectClass {
    /// Depends only on its arguments.
    Pure,
    /// Reads external state without changing it.
    Read,
    /// Writes; repeating the call with the same key has no further effect.
    IdempotentWrite,
    /// Writes; a probe can determine whether a call took effect.
    ProbeableWrite,
    /// Writes; a call must never be repeated.
    Irreversible,
}

impl EffectClass {
    /// Whether a call changes anything.
    pub const fn writes(self) -> bool {
        !matches!(self, Self::Pure | Self::Read)
    }

    /// Returns the name used in tool files, rules and metrics.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Pure => "pure",
            Self::Read => "read",
            Self::IdempotentWrite => "idempotent_write",
            Self::ProbeableWrite => "probeable_write",
            Self::Irreversible => "irreversible",
        }
    }
}

/// A tool as a model sees it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ToolSpec {
    pub name: String,
    /// The description that the model is shown.
    pub description: String,
    /// JSON Schema of its arguments.
    pub schema: Arc<Value>,
    /// The tool's side effects.
    pub effect: EffectClass,
}

impl ToolSpec {
    /// Returns the names of the required arguments.
    pub fn required(&self) -> impl Iterator<Item = &str> {
        let names = self.schema.get("required").and_then(Value::as_array);
        names.into_iter().flatten().filter_map(Value::as_str)
    }

    /// Whether a call changes nothing.
    pub const fn only_reads(&self) -> bool {
        !self.effect.writes()
    }

    /// Returns the name and value of a task attribute that identifies this exact tool definition. Every task that is offered
    /// the tool has the attribute, and a lesson about the tool applies only to such tasks.
    pub fn attribute(&self) -> (String, String) {
        let schema = self.schema.to_string();
        let digest = Digest::of_parts([&self.name, &self.description, &schema].map(String::as_bytes));
        let [a, b, c, ..] = *digest.as_bytes();
        (
            format!("tool:{:.56}", self.name),
            format!("{a:02x}{b:02x}{c:02x}"),
        )
    }
}

/// A tool that a bundle defines.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BundleTool {
    /// The description that the model is shown.
    pub description: String,
    /// The tool's version, for display.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub version: String,
    /// The tool's side effects.
    pub effect: EffectClass,
    /// JSON Schema of its arguments.
    pub arguments: Arc<Value>,
    /// JSON Schema of its result; without one the result is plain text.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub result: Option<Arc<Value>>,
    /// The tool's implementation.
    pub run: ToolRun,
    /// How the idempotency key is passed to a tool that writes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<ToolKey>,
    /// The probe that determines whether a write took effect.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub probe: Option<WriteProbe>,
    /// The call that undoes a write.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub undo: Option<Undo>,
    /// The rule for which calls count as the same write.
    #[serde(default, skip_serializing_if = "Repeats::is_default")]
    pub repeats: Repeats,
    /// The condition that the result of a successful call satisfies.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub success: Option<Success>,
}

/// The rule for which calls of a tool count as the same write.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Repeats {
    /// Identical calls by a model count as one write, unless another write or a workspace edit came between them.
    #[default]
    Equal,
    /// Calls within one attempt and round are always separate writes.
    Allowed,
    /// Calls count as one write if they have equal values for these arguments, across a job and its non-draft forks.
    Once(Vec<String>),
}

impl Repeats {
    /// Builds the rule from a tool's `repeatable` and `once` settings, or returns an error message if they are invalid.
    pub fn of(is_repeatable: bool, once: &[String], tool: &BundleTool) -> Result<Self, String> {
        let properties = tool.arguments["properties"].as_object();
        let unknown = once
            .iter()
            .find(|name| properties.is_some_and(|known| !known.contains_key(*name)));
        match (is_repeatable, once.is_empty(), unknown) {
            (false, true, _) => Ok(Self::Equal),
            _ if !tool.effect.writes() => {
                Err("`repeatable` and `once` apply only to a tool that writes".to_owned())
            }
            (true, true, _) => Ok(Self::Allowed),
            (true, false, _) => Err("a tool cannot have both `repeatable` and `once`".to_owned()),
            (false, false, Some(name)) => Err(format!(
                "`once` lists `{name}`, which is not one of the arguments"
            )),
            (false, false, None) => Ok(Self::Once(once.to_vec())),
        }
    }

    /// Whether it is the default.
    pub const fn is_default(&self) -> bool {
        matches!(self, Self::Equal)
    }
}

/// A success condition on a call's JSON result. Needed for services that return a success status even if the call failed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Success {
    /// JSON pointer to a value of the result, such as `/ok`.
    pub at: String,
    /// The value that indicates success. By default, every value does except the falsy ones: `false`, `"false"`, `null`, 0
    /// and empty values. If this is `false`, success is indicated by a falsy or missing value.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub is: Option<Value>,
    /// The values that mean that the call changed nothing; used together with `is`. Any value that matches neither, such as
    /// `pending`, leaves the outcome unknown.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub refused: Vec<Value>,
}

impl Success {
    /// Returns whether a result indicates success, or `None` if it is inconclusive.
    pub fn holds(&self, text: &str) -> Option<bool> {
        let result: Value = serde_json::from_str(text).ok()?;
        let is_no = |value: &Value| {
            ["false", r#""false""#, "null", "0", r#""""#, "[]", "{}"].contains(&value.to_string().as_str())
        };
        match (&self.is, result.pointer(&self.at)) {
            (Some(Value::Bool(false)), found) => Some(found.is_none_or(is_no)),
            (None | Some(Value::Bool(true)), found) => found.map(|found| !is_no(found)),
            (Some(wanted), Some(found)) if found == wanted => Some(true),
            (Some(_), found) => self.refused.contains(found?).then_some(false),
        }
    }
}

/// How the idempotency key is passed to a tool and its probe.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ToolKey {
    /// The header of an HTTP tool, or the environment variable of a program.
    pub name: String,
    /// How long the receiving service remembers an idempotency key. Set for tools of the class `idempotent_write`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lifetime: Option<Millis>,
}

/// A read that determines whether a write took effect. It receives the write's arguments and key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WriteProbe {
    /// The probe's implementation.
    pub run: ToolRun,
    /// JSON pointer to the answer within its result; empty for the whole result.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub at: String,
    /// The maximum time that a write may take to become visible after its sender has stopped.
    pub settle: Millis,
}

/// The call that undoes a write.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Undo {
    /// A write tool of the same bundle.
    pub tool: String,
    /// That tool's arguments. Each is a pointer into the call being undone: `args#/POINTER` or
    /// `result#/POINTER`.
    pub take: BTreeMap<String, String>,
}

/// An HTTP method.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "UPPERCASE")]
pub enum HttpMethod {
    /// `GET`.
    #[default]
    #[serde(alias = "get")]
    Get,
    /// `POST`.
    #[serde(alias = "post")]
    Post,
    /// `PUT`.
    #[serde(alias = "put")]
    Put,
    /// `PATCH`.
    #[serde(alias = "patch")]
    Patch,
    /// `DELETE`.
    #[serde(alias = "delete")]
    Delete,
}

impl HttpMethod {
    /// Whether it is `GET`.
    pub const fn is_get(&self) -> bool {
        matches!(self, Self::Get)
    }
}

/// An operation on a write tool.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WriteStep {
    /// Sends the call, once.
    Send,
    /// Runs its probe.
    Probe,
}

/// The outcome of sending or probing a write. Every text is redacted and limited in length.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WriteOutcome {
    /// The write took effect, with this result.
    Done(String),
    /// The receiver rejected this attempt, or the probe found no trace of the write.
    NoEffect(String),
    /// This attempt did not reach the receiver; a retry may succeed.
    NotSent(String),
    /// The receiver did nothing, and requests a retry later.
    Later {
        /// The receiver's response.
        detail: String,
        /// The delay that the receiver requests.
        wait: Option<Duration>,
    },
    /// The outcome is unknown, for example after a timeout, a lost response, a server error or a crash.
    Unknown(String),
    /// The write was not started, and cannot be until a person fixes this failure, such as a missing secret.
    Blocked(AgentFailure),
    /// The receiver did nothing, and first needs a person's answer to this question.
    Asks(String),
}

/// The implementation of a bundle-defined tool.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ToolRun {
    /// A program that reads the arguments from stdin as one JSON object, and writes its result. Exit code 0 indicates
    /// success.
    Program(Program),
    /// An HTTP request.
    Http(HttpCall),
    /// A tool of an MCP server.
    Mcp(McpCall),
    /// Returns one of these skill files, which are keyed by `SKILL/PATH`.
    SkillText(BTreeMap<String, String>),
    /// Runs a skill's script. The `Program` supplies only the limits, because the command is built for each call.
    SkillScript(Program),
    /// Applies the patch of the job's workspace to this directory.
    ApplyPatch(PathBuf),
    /// A function that the application embedding anthill has registered under the tool's name.
    Function {
        /// Its timeout, in seconds.
        seconds_max: u32,
    },
}

/// A tool that is implemented as a function. It receives a call's arguments and ID, and must not panic.
pub type ToolFunction = Arc<dyn Fn(Value, ToolCallId) -> BoxFuture<'static, WriteOutcome> + Send + Sync>;

/// The functions of an application, by the names of their tools.
pub type ToolFunctions = BTreeMap<String, ToolFunction>;

impl ToolRun {
    /// Returns the program that the tool starts, if any.
    pub fn program(&self) -> Option<&Program> {
        match self {
            Self::Program(program) | Self::SkillScript(program) => Some(program),
            Self::Mcp(call) => match &call.server.transport {
                McpTransport::Stdio { program, .. } => Some(program),
                McpTransport::Http { .. } => None,
            },
            Self::Http(_) | Self::SkillText(_) | Self::ApplyPatch(_) | Self::Function { .. } => None,
        }
    }
}

/// Maximum length of a tool's name, as imposed by model providers.
pub const TOOL_NAME_CHARS_MAX: usize = 64;

/// Returns whether model providers accept a tool's name.
pub fn is_tool_name(name: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"_-".contains(&byte);
    (1..=TOOL_NAME_CHARS_MAX).contains(&name.len()) && name.bytes().all(is_allowed)
}

/// An HTTP request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HttpCall {
    /// The URL, in which `{name}` is replaced by the argument of that name.
    pub url: String,
    /// The hosts that may be contacted, including through redirects.
    pub hosts: Vec<String>,
    /// Headers that contain secrets, each with the source of its value.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub headers: BTreeMap<String, SecretRef>,
    /// The timeout, in seconds.
    pub seconds_max: u32,
    #[serde(default, skip_serializing_if = "HttpMethod::is_get")]
    pub method: HttpMethod,
    /// Whether the body of a write is form-encoded instead of JSON.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub form: bool,
}

impl BundleTool {
    /// Creates a tool with a plain text result, and without an idempotency key, probe or undo.
    pub fn new(description: &str, effect: EffectClass, arguments: Arc<Value>, run: ToolRun) -> Self {
        Self {
            description: description.to_owned(),
            version: String::new(),
            effect,
            arguments,
            result: None,
            run,
            key: None,
            probe: None,
            undo: None,
            repeats: Repeats::Equal,
            success: None,
        }
    }

    /// Returns the tool's content address: a hash of its name, its whole definition and its bundle's files.
    pub fn address(&self, name: &str, files: &ProgramFiles) -> Digest {
        let told = serde_json::to_vec(self).unwrap_or_default();
        Digest::of_parts([name.as_bytes(), &told, files.address.as_bytes()])
    }

    /// Returns the maximum duration of a call, in seconds.
    pub fn seconds_max(&self) -> u32 {
        match &self.run {
            ToolRun::Program(program) | ToolRun::SkillScript(program) => program.seconds_max,
            ToolRun::Mcp(call) => call.server.seconds_max,
            ToolRun::SkillText(_) => 1,
            ToolRun::ApplyPatch(_) => 600,
            ToolRun::Function { seconds_max } => *seconds_max,
            ToolRun::Http(page) => page.seconds_max,
        }
    }

    /// Whether it may open connections over the network.
    pub fn reaches_network(&self) -> bool {
        match self.run.program() {
            Some(program) => !program.may.network.is_off(),
            None => matches!(
                self.run,
                ToolRun::Http(_) | ToolRun::Mcp(_) | ToolRun::Function { .. }
            ),
        }
    }

    /// Returns `arguments` without the fields that hold a person's answers to an MCP server. The tool's schema does not
    /// describe those fields.
    pub fn declared<'a>(&self, arguments: &'a Value) -> Cow<'a, Value> {
        let mut arguments = Cow::Borrowed(arguments);
        if matches!(self.run, ToolRun::Mcp(_))
            && has_answers(&arguments)
            && let Value::Object(fields) = arguments.to_mut()
        {
            fields.retain(|name, _| !name.starts_with(ANSWER_PREFIX));
        }
        arguments
    }

    /// Returns the tool's definition as a model sees it.
    pub fn spec(&self, name: &str) -> ToolSpec {
        ToolSpec {
            name: name.to_owned(),
            description: self.description.clone(),
            schema: Arc::clone(&self.arguments),
            effect: self.effect,
        }
    }
}

/// The tools that a job's bundle defines, with the files that their programs need.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct BundleTools {
    /// The tools, by name.
    pub tools: BTreeMap<String, Arc<BundleTool>>,
    pub files: Arc<ProgramFiles>,
}

/// A tool call that a model requests.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ToolCall {
    /// The ID that the model gave the call. It is meaningful only in replies to that model.
    pub call: String,
    /// The tool's name.
    pub tool: String,
    pub args: Value,
}

/// The result of a tool call.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[expect(
    clippy::struct_excessive_bools,
    reason = "independent facts, in a stored format"
)]
pub struct ToolOutput {
    /// Whether the call succeeded. If not, `text` contains the reason.
    pub ok: bool,
    /// The text that the model is shown, limited in length.
    pub text: String,
    /// Whether `text` was truncated to the limit.
    pub truncated: bool,
    /// The passages in `text` as structured data, for providers that are not language models.
    pub passages: Vec<Passage>,
    /// Whether the outcome is unknown, because the response was lost or timed out.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_unknown: bool,
    /// Set if a job-level failure, such as a missing secret, prevents every agent from calling the tool. Such an output is
    /// never journaled, because the job pauses and repeats the call when it resumes.
    #[serde(skip)]
    pub hindrance: Option<ReasonCode>,
    /// A question that a person must answer before the call can be made. Such an output is never journaled.
    #[serde(skip)]
    pub question: Option<String>,
    /// The changes that the call made to the task's copy of the workspace. They are recorded separately, as an artifact
    /// version.
    #[serde(skip)]
    pub edit: Option<Box<Blob>>,
    /// Whether the call changed the workspace. Unlike `edit`, this is available on replay.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_edited: bool,
    /// A remark by the runtime, such as that an approver edited the arguments.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub note: Option<String>,
    /// Whether this output replaces an earlier output of the same call, whose outcome was unknown. The calling program
    /// stopped after that earlier output, and has repeated the call.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_repeat: bool,
}

impl ToolOutput {
    /// Creates the output of a rejected or failed call, which the model may read and act on.
    pub fn failure(text: impl Into<String>) -> Self {
        Self {
            ok: false,
            text: text.into(),
            truncated: false,
            passages: Vec::new(),
            is_unknown: false,
            hindrance: None,
            question: None,
            edit: None,
            has_edited: false,
            note: None,
            is_repeat: false,
        }
    }

    /// Creates the output of a successful call.
    pub fn success(text: impl Into<String>) -> Self {
        Self {
            ok: true,
            ..Self::failure(text)
        }
    }

    /// Creates the output of a call whose outcome is unknown.
    pub fn unknown(text: impl Into<String>) -> Self {
        Self {
            is_unknown: true,
            ..Self::failure(text)
        }
    }

    /// Creates the output of a call that could not be started.
    pub fn not_begun(failure: AgentFailure) -> Self {
        Self {
            hindrance: failure.concerns_job.then_some(failure.reason),
            ..Self::failure(failure.detail)
        }
    }
}

/// The properties of a task that a guard can test.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct TaskProperties {
    pub tenant: TenantId,
    /// The kind of task, if known.
    pub scope: Option<ScopePath>,
    /// The task's attributes. They are the same attributes that a signal's `Trigger` may require.
    pub state: BTreeMap<String, String>,
}

/// The attribute of [`TaskProperties::state`] that names the calling role, in a job whose bundle defines tools.
pub const CALLING_ROLE: &str = "anthill-role";

/// The job, task and resources with which a tool call runs.
#[derive(Clone)]
pub struct ToolContext {
    pub job_id: JobId,
    pub task_id: TaskId,
    /// The call's ID, which is also its idempotency key.
    pub call_id: ToolCallId,
    /// The inputs that the job may read.
    pub sources: SourcesRef,
    /// The task's copy of the workspace, if the job has one.
    pub workspace: Option<Arc<dyn Workspace>>,
    /// The task's properties, for guards.
    pub setting: Arc<TaskProperties>,
    /// The tools that the job's bundle defines.
    pub own: Arc<BundleTools>,
    /// Whether the output must not be truncated, because a program will read it. A model is shown only the
    /// start of a long output.
    pub needs_whole: bool,
    /// The call's trace span, which is propagated to the programs and servers that execute it.
    pub span: Option<TraceParent>,
}

/// The tools of a node.
pub trait Toolbox: Send + Sync {
    /// Returns the definitions of the available tools.
    fn specs(&self) -> Vec<ToolSpec>;

    /// Runs one call. Every failure must be reported as an output with `ok: false`, so that a tool never fails the
    /// runtime. Must never run a tool that writes.
    fn run(&self, context: ToolContext, call: ToolCall) -> BoxFuture<'_, ToolOutput>;

    /// Sends or probes a call of a bundle's write tool, within the tool's time limit, with `context.call_id` as its
    /// idempotency key.
    ///
    /// It must never retry. Once the future has completed or been dropped, the sender must have stopped: its connection
    /// is closed, or its processes are killed.
    fn write(&self, context: ToolContext, call: ToolCall, step: WriteStep) -> BoxFuture<'_, WriteOutcome> {
        let _ = (context, step);
        let unsupported = format!("this node cannot run `{}`, because it writes", call.tool);
        Box::pin(std::future::ready(WriteOutcome::Blocked(AgentFailure::defect(
            unsupported,
        ))))
    }

    /// Returns the extractor that prepares attachments, if the node has one.
    fn extractor(&self) -> Option<Arc<dyn Extractor>> {
        None
    }

    /// Whether the web is on for jobs that do not say otherwise.
    fn is_web_on(&self) -> bool {
        false
    }

    /// Opens a workspace from the blobs that [`InputSources::snapshot`](crate::ports::sources::InputSources::snapshot) returned.
    /// This blocks.
    fn workspace(
        &self,
        packs: &[Blob],
        commands: WorkspaceCommandConfig,
    ) -> Result<Arc<dyn Workspace>, AgentFailure>;
}

/// Calls tools of MCP servers.
pub trait McpClient: Send + Sync {
    /// Sends one call, unless the server's definition of the tool differs from `locked`. Connecting to the
    /// server and the call itself may each take the server's `seconds_max`. Dropping the future cancels the
    /// call.
    fn call<'a>(
        &'a self,
        context: &'a ToolContext,
        locked: &'a BundleTool,
        call: &'a McpCall,
        arguments: &'a Value,
    ) -> BoxFuture<'a, WriteOutcome>;
}

/// Returns the length of a value's compact JSON encoding, in bytes.
pub fn json_bytes(value: &Value) -> usize {
    struct ByteCounter(usize);
    impl io::Write for ByteCounter {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0 += bytes.len();
            Ok(bytes.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }
    let mut counter = ByteCounter(0);
    // This cannot fail: the counter accepts every write, and every value is valid JSON.
    let _ = serde_json::to_writer(&mut counter, value);
    counter.0
}

/// Serializes a value as JSON with sorted keys and no whitespace, so that equal values produce equal text.
pub fn canonical_json(value: &Value) -> String {
    let mut out = String::new();
    write_canonical(value, &mut out);
    out
}

fn write_canonical(value: &Value, out: &mut String) {
    match value {
        Value::Object(fields) => {
            let mut keys: Vec<&String> = fields.keys().collect();
            keys.sort();
            out.push('{');
            for (position, key) in keys.into_iter().enumerate() {
                if position > 0 {
                    out.push(',');
                }
                // Writing to a string cannot fail.
                let _ = write!(out, "{}:", Value::from(key.as_str()));
                write_canonical(&fields[key], out);
            }
            out.push('}');
        }
        Value::Array(items) => {
            out.push('[');
            for (position, item) in items.iter().enumerate() {
                if position > 0 {
                    out.push(',');
                }
                write_canonical(item, out);
            }
            out.push(']');
        }
        scalar => {
            let _ = write!(out, "{scalar}");
        }
    }
}

// Former names, for backward compatibility.
#[doc(hidden)]
pub use self::{
    BundleTool as OwnTool, BundleTools as OwnTools, TaskProperties as Setting, WriteProbe as Probe,
};

#[cfg(test)]
mod tests;
