//! Runs bundle-defined tools, such as programs and HTTP requests.
//!
//! Arguments are validated against their schema before anything starts, and a result against its schema before the
//! agent receives it. Failures include the message from the program or server. A call that timed out or lost its
//! response has an unknown outcome, because it may have taken effect. A missing secret or program is not the agent's
//! failure: the job pauses until a person sets or installs it. Tools that write go through [`writes`] instead.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use anthill_contracts::fault::AgentFailure;
use anthill_contracts::job::attachment::PDF_PREFIX;
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::ports::mcp::McpCall;
use anthill_contracts::ports::program::{ProgramEnv, Programs};
use anthill_contracts::ports::tool::{
    BundleTool, McpClient, ToolCall, ToolContext, ToolFunctions, ToolOutput, ToolRun, WriteOutcome,
};
use anthill_contracts::secret::Vault;
use anthill_text::long_integer::{exact_validator, quote_long_integers};
use anthill_text::network::NetworkRules;
use jsonschema::Validator;
use serde_json::Value;

use self::http::ToolHttpClients;
pub use self::http::http_client;
use super::arguments::describe_violations;
use super::output::OUTPUT_BYTES_MAX;

mod http;
mod programs;
mod skills;
mod warm;
pub(super) mod web;
mod writes;

/// Maximum size of a result. A model reads it in pages.
pub const RESULT_BYTES_MAX: usize = 1024 * 1024;

/// Maximum length of a tool's failure message.
const FAILURE_CHARS_MAX: usize = 2000;

/// Maximum number of attempts for a read whose server requests a later retry.
const READ_TRIES_MAX: u32 = 5;

/// Maximum number of cached validators.
const VALIDATORS_MAX: usize = 256;

/// The dependencies for running bundle-defined tools.
#[derive(Clone)]
pub struct BundleToolPorts {
    pub programs: Arc<dyn Programs>,
    /// Provides the secrets for request headers.
    pub vault: Arc<dyn Vault>,
    pub mcp: Option<Arc<dyn McpClient>>,
    /// Tools that are implemented as Rust functions.
    pub functions: ToolFunctions,
    pub network: NetworkRules,
}

pub(super) struct BundleToolRunner {
    ports: BundleToolPorts,
    http: ToolHttpClients,
    warm: warm::WarmTools,
    /// Compiled validators, cached by schema.
    validators: Mutex<HashMap<Value, Arc<Validator>>>,
}

impl BundleToolRunner {
    pub(super) fn new(ports: BundleToolPorts) -> Self {
        Self {
            http: ToolHttpClients::with_rules(&ports.network),
            warm: warm::WarmTools::default(),
            ports,
            validators: Mutex::default(),
        }
    }

    /// Runs one call of a read-only tool.
    pub(super) async fn run(&self, context: &ToolContext, tool: &BundleTool, call: &ToolCall) -> ToolOutput {
        let result = self.try_run(context, tool, call).await;
        result.map_or_else(|output| output, ToolOutput::success)
    }

    /// Runs a call and returns its full result, or the failure output for the caller.
    async fn try_run(
        &self,
        context: &ToolContext,
        tool: &BundleTool,
        call: &ToolCall,
    ) -> Result<String, ToolOutput> {
        let name = &call.tool;
        let args = &call.args;
        if tool.effect.writes() {
            return Err(ToolOutput::failure(format!(
                "`{name}` writes, so it cannot be called here: only a worker's recorded call may run it"
            )));
        }
        self.check_arguments(tool, args)?;
        let running = async {
            match &tool.run {
                ToolRun::Program(program) if warm::can_stay_warm(program, context) => {
                    self.warm.call(&self.ports.programs, program, context, args).await
                }
                ToolRun::Program(program) => {
                    let starting = programs::start(&self.ports.programs, program, context, ProgramEnv::new());
                    programs::read(
                        starting.await.map_err(ToolOutput::not_begun)?,
                        format!("{args}\n"),
                    )
                    .await
                }
                ToolRun::Http(page) => self.http.read(page, args, context.span, &self.ports.vault).await,
                ToolRun::Mcp(call) => {
                    let mut patience = ReadRetries::new(call.server.seconds_max);
                    loop {
                        match self.call_mcp(context, tool, call, args).await {
                            WriteOutcome::Later { wait, .. } if patience.wait_for_retry(wait).await => {}
                            outcome => break read_result(outcome),
                        }
                    }
                }
                ToolRun::Function { .. } => match self.call_function(context, call).await? {
                    WriteOutcome::Done(text) if text.len() > RESULT_BYTES_MAX => Err(result_too_long()),
                    outcome => read_result(outcome),
                },
                ToolRun::ApplyPatch(_) => Err(ToolOutput::failure("it only writes")),
                ToolRun::SkillText(texts) => skills::read(texts, args, context.needs_whole),
                ToolRun::SkillScript(shell) => skills::run(&self.ports.programs, shell, context, args).await,
            }
        };
        let seconds = tool.seconds_max();
        let ended = tokio::time::timeout(Duration::from_secs(u64::from(seconds)), running).await;
        let text = ended
            .map_err(|_| ToolOutput::unknown(timeout_message(name, seconds)))?
            .map_err(|output| with_tool_name(name, output))?;
        if tool
            .success
            .as_ref()
            .is_some_and(|success| success.holds(&text) != Some(true))
        {
            return Err(ToolOutput::failure(truncate_failure(&format!(
                "its result shows failure: {text}"
            ))));
        }
        let Some(schema) = &tool.result else {
            return Ok(text);
        };
        // The text is returned as it is, so a long integer may count as a number or as a string.
        let is_valid_as_written = || {
            let validator = jsonschema::validator_for(schema);
            serde_json::from_str::<Value>(&text)
                .is_ok_and(|value| validator.is_ok_and(|plain| plain.is_valid(&value)))
        };
        let flaws = match serde_json::from_str(&quote_long_integers(&text)) {
            Ok(value) => self.violations(schema, &value).filter(|_| !is_valid_as_written()),
            Err(error) => Some(format!("expected JSON ({error})")),
        };
        match flaws {
            Some(flaws) => Err(ToolOutput::failure(format!(
                "invalid result of `{name}`: {flaws}"
            ))),
            None => Ok(text),
        }
    }

    async fn call_mcp(
        &self,
        context: &ToolContext,
        tool: &BundleTool,
        call: &McpCall,
        args: &Value,
    ) -> WriteOutcome {
        let Some(client) = &self.ports.mcp else {
            return WriteOutcome::Blocked(AgentFailure::defect(
                "MCP tools need the Cargo feature `mcp`, and anthill was built without it",
            ));
        };
        match client.call(context, tool, call, args).await {
            WriteOutcome::NoEffect(text) => WriteOutcome::NoEffect(truncate_failure(&text)),
            WriteOutcome::NotSent(text) => WriteOutcome::NotSent(truncate_failure(&text)),
            WriteOutcome::Unknown(text) => WriteOutcome::Unknown(truncate_failure(&text)),
            outcome => outcome,
        }
    }

    /// Calls a Rust function that the application registered. Fails if this process does not have it.
    async fn call_function(
        &self,
        context: &ToolContext,
        call: &ToolCall,
    ) -> Result<WriteOutcome, ToolOutput> {
        let function = self.ports.functions.get(&call.tool).ok_or_else(|| {
            ToolOutput::not_begun(AgentFailure {
                reason: ReasonCode::ProgramFailed,
                detail: "it is a Rust function that this process lacks: resume the job in its application"
                    .to_owned(),
                concerns_job: true,
            })
        })?;
        Ok(match function(call.args.clone(), context.call_id).await {
            WriteOutcome::NoEffect(text) => WriteOutcome::NoEffect(truncate_failure(&text)),
            WriteOutcome::Unknown(text) => WriteOutcome::Unknown(truncate_failure(&text)),
            outcome => outcome,
        })
    }

    fn check_arguments(&self, tool: &BundleTool, args: &Value) -> Result<(), ToolOutput> {
        match self.violations(&tool.arguments, &tool.declared(args)) {
            Some(flaws) => Err(ToolOutput::failure(format!(
                "the arguments do not match the schema: {flaws}"
            ))),
            None => Ok(()),
        }
    }

    /// Returns the schema violations of a value, if any.
    fn violations(&self, schema: &Value, value: &Value) -> Option<String> {
        let lock = || self.validators.lock().unwrap_or_else(PoisonError::into_inner);
        let known = lock().get(schema).cloned();
        if let Some(validator) = known {
            return describe_violations(&validator, value);
        }
        let validator = match exact_validator(schema) {
            Ok(validator) => Arc::new(validator),
            Err(error) => return Some(format!("invalid schema: {error}")),
        };
        let found = describe_violations(&validator, value);
        let mut validators = lock();
        if validators.len() >= VALIDATORS_MAX {
            validators.clear();
        }
        validators.insert(schema.clone(), validator);
        found
    }
}

/// The retry state of a read whose server requests a later retry. All waits end before the tool's timeout.
struct ReadRetries {
    remaining: Duration,
    tries: u32,
}

impl ReadRetries {
    fn new(seconds_max: u32) -> Self {
        Self {
            remaining: Duration::from_secs(seconds_max.into()).saturating_sub(Duration::from_secs(1)),
            tries: 0,
        }
    }

    /// Waits for the requested time, or with exponential backoff. Returns `false` if no time or attempts remain.
    async fn wait_for_retry(&mut self, asked: Option<Duration>) -> bool {
        let wait = asked.unwrap_or(Duration::from_millis(250) * (1 << self.tries));
        self.tries += 1;
        let Some(left) = self
            .remaining
            .checked_sub(wait)
            .filter(|_| self.tries < READ_TRIES_MAX)
        else {
            return false;
        };
        self.remaining = left;
        tokio::time::sleep(wait).await;
        true
    }
}

/// Converts the `WriteOutcome` that MCP and function calls return into the result of a read-only tool.
fn read_result(outcome: WriteOutcome) -> Result<String, ToolOutput> {
    Err(match outcome {
        WriteOutcome::Done(text) if text_bytes(&text) > RESULT_BYTES_MAX => result_too_long(),
        WriteOutcome::Done(text) => return Ok(text),
        WriteOutcome::NoEffect(text) => ToolOutput::failure(text),
        WriteOutcome::NotSent(text)
        | WriteOutcome::Unknown(text)
        | WriteOutcome::Later { detail: text, .. } => ToolOutput::unknown(text),
        WriteOutcome::Blocked(failure) => ToolOutput::not_begun(failure),
        WriteOutcome::Asks(question) => ToolOutput {
            question: Some(question.clone()),
            ..ToolOutput::failure(question)
        },
    })
}

/// Returns the size of a result without the lines that are attachments, which have their own limit.
fn text_bytes(result: &str) -> usize {
    let is_attachment = |line: &&str| line.starts_with("data:image/") || line.starts_with(PDF_PREFIX);
    result.len() - result.lines().filter(is_attachment).map(str::len).sum::<usize>()
}

fn timeout_message(name: &str, seconds: u32) -> String {
    format!("tool_timeout: `{name}` ran for {seconds} s, which is its limit")
}

/// Adds the tool's name to a job-level failure, which a person has to fix. Other failures go to the agent, which knows
/// the tool that it called.
fn with_tool_name(name: &str, output: ToolOutput) -> ToolOutput {
    if output.hindrance.is_none() {
        return output;
    }
    ToolOutput {
        text: format!("the tool `{name}` cannot be called: {}", output.text),
        ..output
    }
}

/// Truncates a failure message. Redact secrets first, because a truncated secret can no longer be recognized.
fn truncate_failure(words: &str) -> String {
    words.chars().take(FAILURE_CHARS_MAX).collect()
}

fn result_too_long() -> ToolOutput {
    ToolOutput::failure(format!(
        "the result has more than {RESULT_BYTES_MAX} bytes, which is the limit; request less data"
    ))
}

/// Truncates the result of a write. The marker does not suggest requesting less, because the call must not be repeated.
fn truncate_write_result(text: &str) -> String {
    if text.len() < RESULT_BYTES_MAX {
        return text.to_owned();
    }
    let shown = &text[..text.floor_char_boundary(OUTPUT_BYTES_MAX)];
    format!("{shown}\n[cut: the rest of the result is too long to keep]")
}

#[cfg(test)]
mod tests;
