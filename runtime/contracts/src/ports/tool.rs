//! Tools: what a model may call, what a call is, what comes back, and the [`Toolbox`] port.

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
use crate::ports::mcp::{ANSWER_PREFIX, McpCall, McpTransport, has_answers};
use crate::ports::program::{Program, ProgramFiles};
use crate::ports::sources::SourcesRef;
use crate::ports::workspace::{Commands, Workspace};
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
    /// Writes; a probe can tell whether a call took effect.
    ProbeableWrite,
    /// Writes; a call must never be repeated.
    Irreversible,
}

impl EffectClass {
    /// Whether a call changes anything.
    pub const fn writes(self) -> bool {
        !matches!(self, Self::Pure | Self::Read)
    }

    /// The word used in tool files, rules and metrics.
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
    /// Its name.
    pub name: String,
    /// What it does, for the model.
    pub description: String,
    /// JSON Schema of its arguments.
    pub schema: Arc<Value>,
    /// What it does to the world.
    pub effect: EffectClass,
}

impl ToolSpec {
    /// The names of the arguments that a call must have.
    pub fn required(&self) -> impl Iterator<Item = &str> {
        let names = self.schema.get("required").and_then(Value::as_array);
        names.into_iter().flatten().filter_map(Value::as_str)
    }

    /// Whether a call changes nothing.
    pub const fn only_reads(&self) -> bool {
        !self.effect.writes()
    }

    /// Returns the name and the value of the attribute of a task that is offered this definition. Lessons about it require that.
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

/// A tool that a bundle brings.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OwnTool {
    /// What it does, for the model.
    pub description: String,
    /// Its version, for people.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub version: String,
    /// What it does to the world.
    pub effect: EffectClass,
    /// JSON Schema of its arguments.
    pub arguments: Arc<Value>,
    /// JSON Schema of its result; without one the result is plain text.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub result: Option<Arc<Value>>,
    /// How it is carried out.
    pub run: ToolRun,
    /// How the idempotency key reaches a tool that writes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<ToolKey>,
    /// How to find out whether a write took effect.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub probe: Option<Probe>,
    /// How to undo a write.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub undo: Option<Undo>,
    /// Which of its calls count as the same write.
    #[serde(default, skip_serializing_if = "Repeats::is_default")]
    pub repeats: Repeats,
    /// What its result looks like if the call succeeded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub success: Option<Success>,
}

/// Which calls of a tool count as the same write.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Repeats {
    /// A model's equal calls, unless another write or an edit came between them.
    #[default]
    Equal,
    /// None of one attempt and round.
    Allowed,
    /// All calls of a job and its live forks that agree in these arguments.
    Once(Vec<String>),
}

impl Repeats {
    /// Returns the setting of a tool's `repeatable` and `once`, or the problem with them.
    pub fn of(is_repeatable: bool, once: &[String], tool: &OwnTool) -> Result<Self, String> {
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

/// A condition on the JSON result of a call, for receivers that report a failure with the status of a success.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Success {
    /// JSON pointer to a value of the result, such as `/ok`.
    pub at: String,
    /// The value of a success. By default any value but `false`, `"false"`, `null`, 0 or an empty one; with `false`, only these or none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub is: Option<Value>,
    /// With `is`, the values that mean that nothing was changed. Any other, such as `pending`, leaves the outcome unknown.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub refused: Vec<Value>,
}

impl Success {
    /// Returns whether a result is that of a success; `None` if it does not say.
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

/// How the idempotency key reaches a tool and its probe.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ToolKey {
    /// The header of an HTTP tool, or the environment variable of a program.
    pub name: String,
    /// How long the receiver remembers a key; set for the class `idempotent_write`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lifetime: Option<Millis>,
}

/// A read that tells whether a write took effect. It receives the write's arguments and key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Probe {
    /// How it runs.
    pub run: ToolRun,
    /// JSON pointer to the answer within its result; empty for the whole result.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub at: String,
    /// The longest time that a write may take to become visible once its sender is gone.
    pub settle: Millis,
}

/// The call that undoes a write.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Undo {
    /// A tool of the same bundle that writes.
    pub tool: String,
    /// Its arguments, each as `args#/POINTER` or `result#/POINTER` into the call that is undone.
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
    /// The receiver rejected this send, or the probe found no trace of the write.
    NoEffect(String),
    /// This send did not reach the receiver; another one may succeed.
    NotSent(String),
    /// The receiver has done nothing, and asks for another try later.
    Later {
        /// Its response.
        detail: String,
        /// The wait that it asks for.
        wait: Option<Duration>,
    },
    /// Nothing is known: a timeout, a lost response, a server error, a crash.
    Unknown(String),
    /// Nothing was started, and nothing can be until a person fixes this, such as a missing secret.
    Blocked(AgentFailure),
    /// The receiver has done nothing, and needs a person's answer to this question first.
    Asks(String),
}

/// How a tool of a bundle is carried out.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ToolRun {
    /// A program reads the arguments as one JSON object from its input, and writes its result. Exit code 0 is success.
    Program(Program),
    /// An HTTP request.
    Http(HttpCall),
    /// A tool of an MCP server.
    Mcp(McpCall),
    /// Returns one of these files of skills, which are keyed by `SKILL/PATH`.
    SkillText(BTreeMap<String, String>),
    /// Runs a script of a skill. The program has the limits; its command is made for each call.
    SkillScript(Program),
    /// Applies the patch of the job's workspace to this directory.
    ApplyPatch(PathBuf),
    /// The function of the tool's name in the application that embeds anthill.
    Function {
        /// Its timeout, in seconds.
        seconds_max: u32,
    },
}

/// A tool that is a function. It gets a call's arguments and ID, and does not panic.
pub type ToolFunction = Arc<dyn Fn(Value, ToolCallId) -> BoxFuture<'static, WriteOutcome> + Send + Sync>;

/// The functions of an application, by the names of their tools.
pub type ToolFunctions = BTreeMap<String, ToolFunction>;

impl ToolRun {
    /// Returns the program that it starts.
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

/// Maximum length of a tool's name, which model providers set.
pub const TOOL_NAME_CHARS_MAX: usize = 64;

/// Returns whether model providers accept a tool's name.
pub fn is_tool_name(name: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"_-".contains(&byte);
    (1..=TOOL_NAME_CHARS_MAX).contains(&name.len()) && name.bytes().all(is_allowed)
}

/// An HTTP request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HttpCall {
    /// Its address. `{name}` stands for the argument of that name.
    pub url: String,
    /// The hosts that may be asked, also when a page leads elsewhere.
    pub hosts: Vec<String>,
    /// Headers that hold secrets, each with the place that its value is taken from.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub headers: BTreeMap<String, SecretRef>,
    /// Longest wait, in seconds.
    pub seconds_max: u32,
    /// Its method.
    #[serde(default, skip_serializing_if = "HttpMethod::is_get")]
    pub method: HttpMethod,
    /// Whether the body of a write is a form, and not JSON.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub form: bool,
}

impl OwnTool {
    /// Creates a tool whose result is text, without means of recovery.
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

    /// What it is pinned by: its name, what a model is told of it, and what is carried out, with these files of its bundle.
    pub fn address(&self, name: &str, files: &ProgramFiles) -> Digest {
        let told = serde_json::to_vec(self).unwrap_or_default();
        Digest::of_parts([name.as_bytes(), &told, files.address.as_bytes()])
    }

    /// Its longest run, in seconds.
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

    /// Returns the arguments that its schema describes: all but a person's answers to an MCP server.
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

    /// The tool as a model sees it.
    pub fn spec(&self, name: &str) -> ToolSpec {
        ToolSpec {
            name: name.to_owned(),
            description: self.description.clone(),
            schema: Arc::clone(&self.arguments),
            effect: self.effect,
        }
    }
}

/// The tools that the bundle of a job brings, with the files that their programs need.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct OwnTools {
    /// By name.
    pub tools: BTreeMap<String, Arc<OwnTool>>,
    /// The files.
    pub files: Arc<ProgramFiles>,
}

/// A model's wish to call a tool.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ToolCall {
    /// The id that the model gave it; only good for answering that model.
    pub call: String,
    /// The tool's name.
    pub tool: String,
    /// The arguments.
    pub args: Value,
}

/// What a tool returned.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[expect(
    clippy::struct_excessive_bools,
    reason = "independent facts, in a stored format"
)]
pub struct ToolOutput {
    /// Whether it did what was asked; if not, `text` says why.
    pub ok: bool,
    /// What the model is shown, capped.
    pub text: String,
    /// Whether `text` was cut at the cap.
    pub truncated: bool,
    /// The passages in `text` as data, for providers that are no language models.
    pub passages: Vec<Passage>,
    /// Whether nothing is known of what it did, because its answer was lost or did not come in time.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_unknown: bool,
    /// Why no agent can call the tool now, such as a secret that is missing. The job pauses, and the call is made again
    /// when it goes on; so an output that has this is on no record.
    #[serde(skip)]
    pub hindrance: Option<ReasonCode>,
    /// A question that a person must answer before the call can be made. An output that has this is on no record either.
    #[serde(skip)]
    pub question: Option<String>,
    /// The changes that the call made to the task's copy of the workspace. They are recorded as a version of their own.
    #[serde(skip)]
    pub edit: Option<Box<Blob>>,
    /// Whether it had such changes, for an agent that is replayed.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_edited: bool,
    /// A remark by the runtime, such as that an approver edited the arguments.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub note: Option<String>,
    /// Whether it replaces the unknown outcome of the same call, over which an earlier run of its program ended.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_repeat: bool,
}

impl ToolOutput {
    /// A refusal or failure that the model may read and act on.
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

    /// A successful result.
    pub fn success(text: impl Into<String>) -> Self {
        Self {
            ok: true,
            ..Self::failure(text)
        }
    }

    /// A call of which it is not known whether it did what was asked.
    pub fn unknown(text: impl Into<String>) -> Self {
        Self {
            is_unknown: true,
            ..Self::failure(text)
        }
    }

    /// A call that could not be begun.
    pub fn not_begun(failure: AgentFailure) -> Self {
        Self {
            hindrance: failure.concerns_job.then_some(failure.reason),
            ..Self::failure(failure.detail)
        }
    }
}

/// What a task is like, as far as a guard may ask for it.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Setting {
    /// The tenant.
    pub tenant: TenantId,
    /// The kind of task; `None` where it is not known.
    pub scope: Option<ScopePath>,
    /// Values of the task, the same that triggers of signals may require.
    pub state: BTreeMap<String, String>,
}

/// For whom a tool runs.
#[derive(Clone)]
pub struct ToolContext {
    /// The job.
    pub job_id: JobId,
    /// The task.
    pub task_id: TaskId,
    /// The call, which is also the idempotency key.
    pub call_id: ToolCallId,
    /// What the job may read.
    pub sources: SourcesRef,
    /// The task's copy of the workspace, if the job has one.
    pub workspace: Option<Arc<dyn Workspace>>,
    /// What the task is like.
    pub setting: Arc<Setting>,
    /// The tools that its bundle brings.
    pub own: Arc<OwnTools>,
    /// Whether the output must be whole, as a program needs it. A model is shown the beginning of a long one.
    pub needs_whole: bool,
    /// The span of the call, which programs and servers are told that carry it out.
    pub span: Option<TraceParent>,
}

/// The tools of a node.
pub trait Toolbox: Send + Sync {
    /// What there is.
    fn specs(&self) -> Vec<ToolSpec>;

    /// Runs one call. Trouble of any kind is an output with `ok: false`; a tool never fails the runtime. Never runs a
    /// tool that writes.
    fn run(&self, context: ToolContext, call: ToolCall) -> BoxFuture<'_, ToolOutput>;

    /// Sends or probes a call of a bundle's write tool, within the tool's time limit, with `context.call_id` as its key.
    ///
    /// It never retries. Once the future has completed or was dropped, the sender is gone: its connection is closed, or its
    /// processes are killed.
    fn write(&self, context: ToolContext, call: ToolCall, step: WriteStep) -> BoxFuture<'_, WriteOutcome> {
        let _ = (context, step);
        let unsupported = format!("this node cannot run `{}`, because it writes", call.tool);
        Box::pin(std::future::ready(WriteOutcome::Blocked(AgentFailure::defect(
            unsupported,
        ))))
    }

    /// Opens the files that [`Sources::snapshot`](crate::ports::sources::Sources::snapshot) returned. Blocks.
    fn workspace(&self, packs: &[Blob], commands: Commands) -> Result<Arc<dyn Workspace>, AgentFailure>;
}

/// Calls tools of MCP servers.
pub trait McpClient: Send + Sync {
    /// Sends one call, unless the tool differs from `locked`. Reaching the server and the call itself may each take the server's
    /// `seconds_max`. Dropping the future cancels the call.
    fn call<'a>(
        &'a self,
        context: &'a ToolContext,
        locked: &'a OwnTool,
        call: &'a McpCall,
        arguments: &'a Value,
    ) -> BoxFuture<'a, WriteOutcome>;
}

/// How many bytes a value has as JSON without white space.
pub fn json_bytes(value: &Value) -> usize {
    struct Counter(usize);
    impl io::Write for Counter {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0 += bytes.len();
            Ok(bytes.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }
    let mut counter = Counter(0);
    // A counter takes everything, and every value is JSON.
    let _ = serde_json::to_writer(&mut counter, value);
    counter.0
}

/// JSON with the keys of every object in order and no white space: equal values have equal texts.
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

#[cfg(test)]
mod tests;
