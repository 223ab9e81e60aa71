//! The `scripted` provider: plays back responses, latencies and faults from a file, for tests and simulations.
//!
//! A script is TOML or JSON, depending on its file extension. The first rule whose `when` matches and that is not used
//! up supplies the response. Rules with `times` therefore form a sequence, and a rule without it handles all later
//! matches. A request that matches no rule is rejected, so that a missing case does not look like a success.
//!
//! ```toml
//! [[rules]]                          # the first two readings fail
//! when = { kind = "read" }           # the kind of the request's data, or `prompt`
//! times = 2
//! fault = "unavailable"              # or malformed, refused, key_refused, hang
//!
//! [[rules]]                          # then every reading is answered as `builtin/extract` would
//! when = { kind = "read" }
//! latency = "20ms"
//! extract = true
//!
//! [[rules]]
//! when = { prompt = "colour" }       # a part of the instructions or of any message
//! text = "blue"
//! tool_calls = [{ tool = "search", args = { query = "blue" } }]
//! stop = "end"                       # end, tool_calls, length or refusal; default: by what is there
//! usage = { tokens_in = 12, cached_in = 0, tokens_out = 3 }   # default: by the bytes
//! ```
//!
//! Latency uses the async runtime's timers, so it elapses at once on a paused clock.

use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use anthill_contracts::digest::Digest;
use anthill_contracts::id::ModelName;
use anthill_contracts::job::budget::Millis;
use anthill_contracts::ports::model::{
    DeltaSink, Message, ModelDelta, ModelError, ModelProvider, ModelReply, ModelRequest, Price,
    RequestScheduler, StopReason, Usage, WorstCase, estimate_tokens,
};
use anthill_contracts::ports::tool::{ToolCall, json_bytes};
use anthill_contracts::text_file;
use anthill_text::toml_file;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::builtin::BuiltinProvider;
use crate::config::SCRIPTED;
use crate::estimate;

const SCRIPT_BYTES_MAX: u64 = 16 * 1024 * 1024;

/// A script: rules that are tried in order.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Script {
    /// The rules, in the order in which they are tried.
    pub rules: Vec<ScriptRule>,
}

/// A rule: a condition and the response to return when it matches.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[schemars(rename = "Rule")]
pub struct ScriptRule {
    /// The condition. If omitted, the rule always matches.
    pub when: RuleCondition,
    /// Maximum number of times the rule is used. Default: unlimited.
    pub times: Option<u64>,
    /// The response latency.
    pub latency: Option<Millis>,
    /// A fault to inject instead of a response.
    pub fault: Option<ScriptedFault>,
    /// Whether to delegate the response to `builtin/extract`.
    pub extract: bool,
    /// The text of the response.
    pub text: String,
    /// The tool calls in the response.
    pub tool_calls: Vec<ScriptedCall>,
    /// The stop reason.
    pub stop: Option<ScriptedStopReason>,
    /// The token usage to report.
    pub usage: Option<ScriptedUsage>,
}

/// The conditions of a rule; all that are set must match.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[schemars(rename = "When")]
pub struct RuleCondition {
    /// The `kind` of the request's data; `prompt` for a request without data.
    #[serde(alias = "matter")]
    pub kind: Option<String>,
    /// A substring of the instructions or of any message.
    pub prompt: Option<String>,
    /// Whether the request already contains a tool result.
    pub after_tool: Option<bool>,
}

/// The stop reason of a scripted response.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(rename = "StopWord")]
pub enum ScriptedStopReason {
    /// The response is complete.
    End,
    /// The model requests tool calls.
    ToolCalls,
    /// The output token limit was reached.
    Length,
    /// The model refused to continue.
    Refusal,
}

/// A fault to inject.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(rename = "Fault")]
pub enum ScriptedFault {
    /// The request and all retries failed.
    Unavailable,
    /// The response was malformed.
    Malformed,
    /// The request was rejected.
    Refused,
    /// The API key was rejected.
    KeyRefused,
    /// The model never responds.
    Hang,
}

/// A scripted tool call.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ScriptedCall {
    /// The tool's name.
    pub tool: String,
    /// The arguments: any value, even one that the tool will reject.
    #[serde(default)]
    pub args: Value,
}

/// The token usage that a scripted response reports.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ScriptedUsage {
    /// Input tokens.
    pub tokens_in: u64,
    /// Input tokens that were read from the cache.
    #[serde(default)]
    pub cached_in: u64,
    /// Output tokens.
    pub tokens_out: u64,
}

/// An error loading a script.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ScriptError {
    /// The file extension is neither `toml` nor `json`.
    #[error("invalid script path `{}`: expected a file that ends in .toml or .json", path.display())]
    Extension { path: PathBuf },
    #[error("the script `{}` cannot be read: {detail}", path.display())]
    Unreadable { path: PathBuf, detail: String },
    #[error("the script `{}` is not valid: {detail}", path.display())]
    Invalid { path: PathBuf, detail: String },
}

/// A provider that responds according to a script.
pub(crate) struct ScriptedProvider {
    script: Script,
    /// Identifies the rules, so that a job does not reuse the answers of a script that has since been edited.
    digest: Digest,
    used: Vec<AtomicU64>,
    builtin: BuiltinProvider,
}

impl ScriptedProvider {
    /// Loads the script at `path`.
    pub(crate) fn open(path: &Path, builtin: BuiltinProvider) -> Result<Self, ScriptError> {
        Ok(Self::new(read(path)?, builtin))
    }

    /// Creates the provider. `builtin` responds for rules that set `extract`.
    pub(crate) fn new(script: Script, builtin: BuiltinProvider) -> Self {
        Self {
            used: script.rules.iter().map(|_| AtomicU64::new(0)).collect(),
            digest: Digest::of(json!(script).to_string().as_bytes()),
            script,
            builtin,
        }
    }

    /// Returns the first matching rule that is not used up, and counts one use.
    fn next_rule(&self, request: &ModelRequest) -> Option<&ScriptRule> {
        self.script
            .rules
            .iter()
            .zip(&self.used)
            .filter(|(rule, _)| rule.when.matches(request))
            .find(|(rule, used)| {
                let limit = rule.times.unwrap_or(u64::MAX);
                used.try_update(Ordering::Relaxed, Ordering::Relaxed, |used| {
                    (used < limit).then(|| used.saturating_add(1))
                })
                .is_ok()
            })
            .map(|(rule, _)| rule)
    }

    async fn respond(&self, request: Arc<ModelRequest>, deltas: DeltaSink) -> Result<ModelReply, ModelError> {
        let Some(rule) = self.next_rule(&request) else {
            return Err(ModelError::Refused {
                provider: SCRIPTED.to_owned(),
                detail: "no rule of the script matches this request".to_owned(),
            });
        };
        if let Some(latency) = rule.latency {
            tokio::time::sleep(latency.duration()).await;
        }
        match rule.fault {
            Some(ScriptedFault::Hang) => futures::future::pending().await,
            Some(fault) => return Err(fault.into_error()),
            None => {}
        }
        if rule.extract {
            return self.builtin.respond(request, deltas).await;
        }
        if !rule.text.is_empty() {
            deltas(ModelDelta::Text(rule.text.clone()));
        }
        let usage = rule
            .usage
            .map_or_else(|| estimate_usage(&request, rule), Usage::from);
        Ok(ModelReply {
            text: rule.text.clone(),
            tool_calls: rule.build_tool_calls(&request),
            stop: rule.stop_reason(),
            cost: estimate::cost(&usage, self.builtin.price(&request.model)),
            usage,
            model: request.model.name().to_owned(),
            ..ModelReply::default()
        })
    }
}

impl ModelProvider for ScriptedProvider {
    fn worst_case(&self, request: &ModelRequest) -> WorstCase {
        estimate::worst_case(request, self.builtin.price(&request.model))
    }

    fn price(&self, model: &ModelName) -> Option<Price> {
        self.builtin.price(model)
    }

    fn request_settings(&self, _model: &ModelName) -> Option<Value> {
        Some(json!({ "script": self.digest }))
    }

    fn complete(
        &self,
        request: Arc<ModelRequest>,
        deltas: DeltaSink,
        turns: Arc<dyn RequestScheduler>,
    ) -> BoxFuture<'_, Result<ModelReply, ModelError>> {
        async move {
            let _place = turns.place().await;
            turns.on_record().await;
            self.respond(request, deltas).await
        }
        .boxed()
    }
}

impl RuleCondition {
    fn matches(&self, request: &ModelRequest) -> bool {
        let by_kind = self
            .kind
            .as_deref()
            .is_none_or(|kind| kind == request.data["kind"].as_str().unwrap_or("prompt"));
        let is_result = |message: &Message| matches!(message, Message::Tool { .. });
        let has_result = request.hints.folded_messages > 0 || request.messages.iter().any(is_result);
        let by_tool = self.after_tool.is_none_or(|after| after == has_result);
        by_kind
            && by_tool
            && self
                .prompt
                .as_deref()
                .is_none_or(|part| prompt_contains(request, part))
    }
}

impl ScriptRule {
    /// Returns the tool calls, with IDs that are unique across turns.
    fn build_tool_calls(&self, request: &ModelRequest) -> Vec<ToolCall> {
        let turn = request.hints.folded_messages + request.messages.len();
        self.tool_calls
            .iter()
            .enumerate()
            .map(|(position, call)| ToolCall {
                call: format!("call_{turn}_{position}"),
                tool: call.tool.clone(),
                args: call.args.clone(),
            })
            .collect()
    }

    fn stop_reason(&self) -> StopReason {
        let by_content = if self.tool_calls.is_empty() {
            ScriptedStopReason::End
        } else {
            ScriptedStopReason::ToolCalls
        };
        match self.stop.unwrap_or(by_content) {
            ScriptedStopReason::End => StopReason::End,
            ScriptedStopReason::ToolCalls => StopReason::ToolCalls,
            ScriptedStopReason::Length => StopReason::Length,
            ScriptedStopReason::Refusal => StopReason::Refusal,
        }
    }
}

impl ScriptedFault {
    fn into_error(self) -> ModelError {
        let provider = SCRIPTED.to_owned();
        let detail = "fault injected by the script".to_owned();
        match self {
            Self::Refused => ModelError::Refused { provider, detail },
            Self::KeyRefused => ModelError::KeyRefused { provider, detail },
            Self::Malformed => ModelError::Malformed { provider, detail },
            Self::Unavailable | Self::Hang => ModelError::Unavailable {
                provider,
                attempts: 1,
                detail,
            },
        }
    }
}

impl From<ScriptedUsage> for Usage {
    fn from(usage: ScriptedUsage) -> Self {
        Self {
            tokens_in: usage.tokens_in,
            cached_in: usage.cached_in,
            tokens_out: usage.tokens_out,
            cache_written: 0,
        }
    }
}

fn prompt_contains(request: &ModelRequest, part: &str) -> bool {
    let in_messages = request
        .messages
        .iter()
        .any(|message| message.text().contains(part));
    in_messages || request.system.contains(part)
}

fn estimate_usage(request: &ModelRequest, rule: &ScriptRule) -> Usage {
    let calls: usize = rule
        .tool_calls
        .iter()
        .map(|call| call.tool.len() + json_bytes(&call.args))
        .sum();
    Usage {
        tokens_in: estimate::prompt_tokens_typical(request),
        cached_in: 0,
        tokens_out: estimate_tokens(rule.text.len() + calls).min(u64::from(request.answer_tokens_max)),
        cache_written: 0,
    }
}

/// Reads a script. Errors do not quote its lines, because the path may come from a job file and must not expose other
/// files.
fn read(path: &Path) -> Result<Script, ScriptError> {
    let owned = || path.to_owned();
    let ending = path.extension().and_then(|ending| ending.to_str());
    if !matches!(ending, Some("toml" | "json")) {
        return Err(ScriptError::Extension { path: owned() });
    }
    let text = read_bounded(path).map_err(|detail| ScriptError::Unreadable {
        path: owned(),
        detail,
    })?;
    let parsed = if ending == Some("json") {
        serde_json::from_str(&text).map_err(|error| error.to_string())
    } else {
        toml_file::parse(&text).map_err(|error| describe_toml_error(&error, &text))
    };
    parsed.map_err(|detail| ScriptError::Invalid {
        path: owned(),
        detail,
    })
}

fn read_bounded(path: &Path) -> Result<String, String> {
    // Check before opening, because opening a pipe blocks until it has a writer.
    let metadata = std::fs::metadata(path).map_err(|error| error.to_string())?;
    if !metadata.is_file() {
        return Err("expected a regular file".to_owned());
    }
    if metadata.len() > SCRIPT_BYTES_MAX {
        return Err(format!("it is longer than {SCRIPT_BYTES_MAX} bytes"));
    }
    let file = std::fs::File::open(path).map_err(|error| error.to_string())?;
    let mut bytes = Vec::new();
    file.take(SCRIPT_BYTES_MAX + 1)
        .read_to_end(&mut bytes)
        .map_err(|error| error.to_string())?;
    if bytes.len() as u64 > SCRIPT_BYTES_MAX {
        return Err(format!("it is longer than {SCRIPT_BYTES_MAX} bytes"));
    }
    text_file::decode(bytes).map_err(|error| error.to_string())
}

fn describe_toml_error(error: &toml::de::Error, text: &str) -> String {
    let line = error
        .span()
        .and_then(|span| text.get(..span.start))
        .map_or(1, |before| before.matches('\n').count() + 1);
    format!("line {line}: {}", error.message())
}

#[cfg(test)]
pub(crate) mod tests;
