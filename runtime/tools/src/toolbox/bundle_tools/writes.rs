//! Sends or probes one call of a write tool. Nothing here retries: the job's effect ledger decides what may be
//! repeated.
//!
//! Only the tool's `success` condition can turn a result into a failure. A write counts as done even if its result
//! violates its contract.

use std::path::PathBuf;
use std::time::Duration;

use anthill_contracts::fault::AgentFailure;
use anthill_contracts::ports::program::{Process, Program};
use anthill_contracts::ports::tool::{
    BundleTool, HttpCall, ToolCall, ToolContext, ToolOutput, ToolRun, WriteOutcome, WriteStep,
};
use anthill_contracts::ports::workspace::ApplyPatchError;
use anthill_text::page_url::{self, KEY_PLACEHOLDER};
use serde_json::Value;

use super::http::{ToolHttpRequest, invalid_url};
use super::{
    BundleToolRunner, programs, timeout_message, truncate_failure, truncate_write_result, with_tool_name,
};

/// One call of a write tool.
struct WriteToolCall<'a> {
    runner: &'a BundleToolRunner,
    context: &'a ToolContext,
    tool: &'a BundleTool,
    call: &'a ToolCall,
}

impl BundleToolRunner {
    /// Sends a call or runs its probe, depending on `step`.
    pub(in super::super) async fn write(
        &self,
        context: &ToolContext,
        tool: &BundleTool,
        call: &ToolCall,
        step: WriteStep,
    ) -> WriteOutcome {
        let write = WriteToolCall {
            runner: self,
            context,
            tool,
            call,
        };
        let ended = match step {
            WriteStep::Send => write.send().await,
            WriteStep::Probe => write.probe().await,
        };
        ended.unwrap_or_else(|failure| {
            let ToolOutput { text, hindrance, .. } = with_tool_name(&call.tool, failure);
            match (hindrance, step) {
                (Some(reason), _) => WriteOutcome::Blocked(AgentFailure {
                    reason,
                    detail: text,
                    concerns_job: true,
                }),
                (None, WriteStep::Send) => WriteOutcome::NoEffect(text),
                (None, WriteStep::Probe) => WriteOutcome::Unknown(format!("the probe failed: {text}")),
            }
        })
    }
}

impl WriteToolCall<'_> {
    /// Applies the workspace's patch, provided that it matches the patch in the call's arguments.
    async fn apply_patch(&self, directory: PathBuf) -> Result<WriteOutcome, ToolOutput> {
        let copy = self.context.workspace.clone();
        let copy = copy.ok_or_else(|| ToolOutput::failure("the job has no workspace"))?;
        let shown = self.call.args.clone();
        let applying = tokio::task::spawn_blocking(move || {
            let patch = copy.patch();
            let patch = String::from_utf8_lossy(patch.bytes());
            let patch = patch.trim();
            let lines: Value = patch.split('\n').collect();
            let is_shown = shown["patch"] == lines && shown["directory"] == *directory.to_string_lossy();
            if !is_shown {
                return WriteOutcome::NoEffect("its arguments cannot be edited; use `git apply`".to_owned());
            }
            match copy.apply(&directory) {
                Ok(result) => WriteOutcome::Done(result),
                Err(ApplyPatchError::Untouched(problem)) => WriteOutcome::NoEffect(problem),
                Err(ApplyPatchError::Partly(problem)) => WriteOutcome::Unknown(problem),
            }
        });
        Ok(applying
            .await
            .unwrap_or_else(|error| WriteOutcome::Unknown(error.to_string())))
    }

    /// Sends the call. An error means that nothing was sent.
    async fn send(&self) -> Result<WriteOutcome, ToolOutput> {
        let args = &self.call.args;
        self.runner.check_arguments(self.tool, args)?;
        let outcome = match &self.tool.run {
            ToolRun::Program(program) => match self.start(program).await {
                Ok(process) => {
                    let sent = self
                        .with_timeout(program.seconds_max, programs::send(process, args))
                        .await;
                    sent.unwrap_or_else(|timeout| WriteOutcome::Unknown(timeout.text))
                }
                Err(failure) if failure.concerns_job => return Err(ToolOutput::not_begun(failure)),
                // Starting the program panicked, possibly after its process was created.
                Err(failure) => WriteOutcome::Unknown(failure.detail),
            },
            ToolRun::Http(http) => {
                let mut body = args.as_object().cloned().unwrap_or_default();
                body.retain(|name, _| page_url::placeholders(&http.url).all(|used| used != name));
                self.runner
                    .http
                    .send(&self.build_request(http).await?, body)
                    .await
            }
            ToolRun::Mcp(call) => match self.runner.call_mcp(self.context, self.tool, call, args).await {
                WriteOutcome::Done(text) => WriteOutcome::Done(truncate_write_result(&text)),
                WriteOutcome::Blocked(failure) => return Err(ToolOutput::not_begun(failure)),
                outcome => outcome,
            },
            ToolRun::Function { seconds_max } => {
                let calling = self.runner.call_function(self.context, self.call);
                match self.with_timeout(*seconds_max, calling).await {
                    Ok(Ok(WriteOutcome::Done(text))) => WriteOutcome::Done(truncate_write_result(&text)),
                    Ok(outcome) => outcome?,
                    Err(timeout) => WriteOutcome::Unknown(timeout.text),
                }
            }
            ToolRun::ApplyPatch(directory) => self.apply_patch(directory.clone()).await?,
            ToolRun::SkillText(_) | ToolRun::SkillScript(_) => {
                return Err(ToolOutput::failure("it does not write"));
            }
        };
        let text = match outcome {
            WriteOutcome::Done(text) => text,
            WriteOutcome::Later { ref detail, wait } => {
                let wait = wait.map(|wait| format!("{} s", wait.as_secs()));
                tracing::warn!(target: "anthill_notice", tool = self.call.tool, wait, problem = detail, "a receiver has postponed a write");
                return Ok(outcome);
            }
            outcome => return Ok(outcome),
        };
        let told = |what: &str| truncate_failure(&format!("its result {what}: {text}"));
        Ok(
            match self.tool.success.as_ref().map(|success| success.holds(&text)) {
                Some(Some(false)) => WriteOutcome::NoEffect(told("shows failure")),
                Some(None) => WriteOutcome::Unknown(told("does not say whether it succeeded")),
                _ if self.tool.result.is_some() && text.trim().is_empty() => {
                    WriteOutcome::Done(Value::Null.to_string())
                }
                _ => WriteOutcome::Done(text),
            },
        )
    }

    /// Runs the probe. An error means that the outcome is still unknown.
    async fn probe(&self) -> Result<WriteOutcome, ToolOutput> {
        let args = &self.call.args;
        let probe = self.tool.probe.as_ref();
        let probe = probe.ok_or_else(|| ToolOutput::failure("the tool has no probe"))?;
        self.runner.check_arguments(self.tool, args)?;
        let found = match &probe.run {
            ToolRun::Program(program) => {
                let process = self.start(program).await.map_err(ToolOutput::not_begun)?;
                Some(
                    self.with_timeout(program.seconds_max, programs::read(process, format!("{args}\n")))
                        .await??,
                )
            }
            ToolRun::Http(http) => {
                let request = self.build_request(http).await?;
                self.with_timeout(http.seconds_max, self.runner.http.probe(&request))
                    .await??
            }
            _ => return Err(ToolOutput::failure("a probe must be a program or a request")),
        };
        match found {
            Some(text) if confirms_effect(&text, &probe.at).map_err(ToolOutput::failure)? => {
                Ok(WriteOutcome::Done(text))
            }
            _ => Ok(WriteOutcome::NoEffect(
                "the probe found no trace of the call".to_owned(),
            )),
        }
    }

    /// Starts a program with the idempotency key in its environment. No timeout applies, because abandoning the start
    /// would leave a process running after its outcome was reported.
    async fn start(&self, program: &Program) -> Result<Box<dyn Process>, AgentFailure> {
        let name = match self.tool.run {
            ToolRun::Http(_) => Some(page_url::KEY_VARIABLE.into()),
            _ => self.tool.key.as_ref().map(|key| key.name.clone().into()),
        };
        let variables = name.map(|name| (name, self.context.call_id.to_string()));
        let host = &self.runner.ports.programs;
        programs::start(host, program, self.context, variables.into_iter().collect()).await
    }

    /// Prepares a request with the idempotency key in its URL and header.
    async fn build_request<'a>(&self, http: &'a HttpCall) -> Result<ToolHttpRequest<'a>, ToolOutput> {
        let key = self.context.call_id.to_string();
        let mut values = self.call.args.as_object().cloned().unwrap_or_default();
        values.insert(KEY_PLACEHOLDER.to_owned(), key.as_str().into());
        let url = page_url::expand_for_write(&http.url, &values).map_err(|text| invalid_url(&text))?;
        let mut request = ToolHttpRequest::new(
            http,
            url,
            self.context.span,
            &self.runner.ports.vault,
            &self.runner.ports.network,
        )
        .await?;
        if let (ToolRun::Http(_), Some(header)) = (&self.tool.run, &self.tool.key) {
            request.add_idempotency_key(&header.name, &key)?;
        }
        Ok(request)
    }

    async fn with_timeout<T>(&self, seconds: u32, work: impl Future<Output = T>) -> Result<T, ToolOutput> {
        let ended = tokio::time::timeout(Duration::from_secs(u64::from(seconds)), work).await;
        ended.map_err(|_| ToolOutput::unknown(timeout_message(&self.call.tool, seconds)))
    }
}

/// Whether a probe's result, at the JSON pointer `at`, shows that the write took effect.
fn confirms_effect(text: &str, at: &str) -> Result<bool, String> {
    let result: Value = serde_json::from_str(text).map_err(|error| format!("expected JSON ({error})"))?;
    match result.pointer(at) {
        None => Err(format!("its result has no value at `{at}`")),
        Some(Value::Null | Value::Bool(false)) => Ok(false),
        Some(Value::Array(items)) => Ok(!items.is_empty()),
        Some(_) => Ok(true),
    }
}

#[cfg(test)]
mod tests;
