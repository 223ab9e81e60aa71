//! Runs one tool call, including the server's requests for input, and cancellation.
//!
//! If the server asks a question, the call ends without an effect. It is later sent again with the person's
//! answer as an extra argument, and the server asks again, supplying its state for that question. The
//! argument's name is derived from the question, so that the answer cannot be applied to a different question.

use std::collections::BTreeMap;

use anthill_contracts::digest::Digest;
use anthill_contracts::ports::mcp::{ANSWER_PREFIX, McpCall};
use anthill_contracts::ports::tool::{BundleTool, ToolContext, WriteOutcome, canonical_json};
use rmcp::model::{
    CallToolRequest, CallToolRequestParams, CancelledNotificationParam, ClientRequest, ErrorCode, RequestId,
    RequestParamsMeta as _,
};
use rmcp::service::PeerRequestOptions;
use rmcp::{Peer, RoleClient, ServiceError};
use serde_json::{Value, json};

use super::connection::McpConnection;
use super::results::{inline_attachments, result_text};

/// Maximum number of times that a server may request input in one call.
const ROUNDS_MAX: usize = 10;

/// A server's message is cut to this length in a question, so that the instructions for answering are never truncated.
const MESSAGE_CHARS_MAX: usize = 800;

/// A guard that cancels its request if the guard is dropped before the response arrives.
struct CancelOnDrop(Option<(Peer<RoleClient>, RequestId)>);

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        if let Some((peer, id)) = self.0.take()
            && let Ok(runtime) = tokio::runtime::Handle::try_current()
        {
            let cancelled =
                CancelledNotificationParam::new(Some(id), Some("the call was cancelled".to_owned()));
            runtime.spawn(async move { peer.notify_cancelled(cancelled).await });
        }
    }
}

/// Calls a tool. Its arguments include the answers that a person has added.
pub(super) async fn call(
    connection: &McpConnection,
    locked: &BundleTool,
    call: &McpCall,
    arguments: &Value,
    context: &ToolContext,
) -> WriteOutcome {
    let reporter = &connection.reporter;
    let mut params = CallToolRequestParams::new(call.tool.clone());
    params.arguments = locked.declared(arguments).as_object().cloned();
    if let Some(span) = context.span {
        params.set_traceparent(&span.to_string());
    }
    for _ in 0..ROUNDS_MAX {
        let mut result = match request(connection, params.clone()).await {
            Ok(result) => result,
            Err(error) => return failure_outcome(connection, &error),
        };
        match result["resultType"].as_str() {
            Some("input_required") => {}
            Some("task") => {
                return WriteOutcome::Unknown(
                    reporter.describe_failure("started a task, which is not supported"),
                );
            }
            _ if result["isError"] == true => {
                // The protocol does not guarantee that a failed write changed nothing.
                let text = reporter.redact(&result_text(&result, context.needs_whole));
                let is_harmless = call.server.errors_have_no_effect;
                return if is_harmless || !locked.effect.writes() {
                    WriteOutcome::NoEffect(text)
                } else {
                    WriteOutcome::Unknown(format!("the server reported an error: {text}"))
                };
            }
            _ => {
                if context.accepts_images() {
                    inline_attachments(&mut result);
                }
                return WriteOutcome::Done(reporter.redact(&result_text(&result, context.needs_whole)));
            }
        }
        let mut responses = BTreeMap::new();
        for (id, request) in result["inputRequests"].as_object().into_iter().flatten() {
            let asked = &request["params"];
            if request["method"] != "elicitation/create" || !asked["requestedSchema"].is_object() {
                return WriteOutcome::NoEffect(
                    reporter.describe_failure("needs a kind of input that is not supported"),
                );
            }
            let name = answer_argument_name(asked);
            let Some(answer) = arguments.get(&name) else {
                let message = reporter.redact(asked["message"].as_str().unwrap_or_default());
                return WriteOutcome::Asks(reporter.redact(&format_question(
                    &call.server.name,
                    &message,
                    asked,
                    &name,
                )));
            };
            responses.insert(id.clone(), json!({ "action": "accept", "content": answer }));
        }
        params.input_responses = Some(responses).filter(|responses| !responses.is_empty());
        params.request_state = result["requestState"].as_str().map(str::to_owned);
    }
    WriteOutcome::NoEffect(
        reporter.describe_failure(&format!("still asked for input after {ROUNDS_MAX} rounds")),
    )
}

/// Sends one request. Each progress notification resets its timeout.
async fn request(connection: &McpConnection, params: CallToolRequestParams) -> Result<Value, ServiceError> {
    let request = ClientRequest::CallToolRequest(CallToolRequest::new(params));
    let options = PeerRequestOptions::with_timeout(connection.silence_max).reset_timeout_on_progress();
    let handle = connection
        .peer()
        .send_request_with_option(request, options)
        .await?;
    let mut cancellation = CancelOnDrop(Some((connection.peer().clone(), handle.id.clone())));
    let response = handle.await_response().await;
    cancellation.0 = None;
    serde_json::to_value(response?).map_err(|_| ServiceError::UnexpectedResponse)
}

fn failure_outcome(connection: &McpConnection, error: &ServiceError) -> WriteOutcome {
    let reporter = &connection.reporter;
    let rejections = [
        ErrorCode::INVALID_PARAMS,
        ErrorCode::INVALID_REQUEST,
        ErrorCode::METHOD_NOT_FOUND,
    ];
    connection.invalidate_tools();
    match error {
        ServiceError::McpError(error) if rejections.contains(&error.code) => WriteOutcome::NoEffect(
            reporter.describe_failure(&format!("rejected the call: {}", error.message)),
        ),
        ServiceError::Timeout { timeout } => WriteOutcome::Unknown(reporter.describe_failure(&format!(
            "sent neither a result nor progress for {} s, which is its `silence_seconds_max`",
            timeout.as_secs()
        ))),
        error => reporter.error_outcome("failed during the call", error, WriteOutcome::Unknown),
    }
}

fn answer_argument_name(asked: &Value) -> String {
    let question = canonical_json(&json!([asked["message"], asked["requestedSchema"]]));
    let digest = Digest::of(question.as_bytes()).to_string();
    format!("{ANSWER_PREFIX}{}", &digest[digest.len() - 16..])
}

fn format_question(server: &str, message: &str, asked: &Value, name: &str) -> String {
    let message: String = message.chars().take(MESSAGE_CHARS_MAX).collect();
    format!(
        "the MCP server `{server}` asks: {message} (to answer, approve with `--set {name}=JSON`, an object with these fields: {})",
        asked["requestedSchema"]["properties"]
    )
}

/// Returns the text of any outcome.
pub(super) fn describe(outcome: WriteOutcome) -> String {
    match outcome {
        WriteOutcome::Blocked(failure) => failure.detail,
        WriteOutcome::Done(text)
        | WriteOutcome::NoEffect(text)
        | WriteOutcome::NotSent(text)
        | WriteOutcome::Unknown(text)
        | WriteOutcome::Later { detail: text, .. }
        | WriteOutcome::Asks(text) => text,
    }
}
