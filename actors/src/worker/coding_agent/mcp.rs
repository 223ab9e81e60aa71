//! The MCP server through which an agent calls its role's tools. It is stateless, and answers each request with JSON.

use agent_client_protocol_schema::Error;
use anthill_contracts::job::protocol::{ProgramMessage, RuntimeMessage, ToolCallRequest};
use anthill_contracts::job::wait::DELEGATE;
use anthill_contracts::ports::program::EndpointResponse;
use anthill_text::long_integer::quote_long_integers;
use serde_json::{Map, Value, json};

use super::connection::{RpcMessage, rpc_response};
use super::{AgentRun, Interruption};

pub(super) const MCP_PATH: &str = "/mcp";

pub(super) const SERVER_NAME: &str = "anthill";

const MCP_VERSION: &str = "2025-06-18";

/// The key of all of an agent's tool calls. With a key, a call's ID does not depend on the number of steps before it.
const CALL_KEY: &str = "agent";

const DELEGATE_ALONE: &str = "Nothing was delegated, because a subtask must start from your finished changes. Call `delegate` \
    again in a response that has no calls of your file or shell tools.";

impl AgentRun {
    pub(super) async fn serve_mcp(&self, body: &[u8]) -> Result<EndpointResponse, Interruption> {
        // A request without a body asks for a stream of server messages.
        let Ok(RpcMessage {
            id,
            method,
            mut params,
            ..
        }) = serde_json::from_str(&quote_long_integers(&String::from_utf8_lossy(body)))
        else {
            return Ok(EndpointResponse::Json(
                if body.is_empty() { 405 } else { 400 },
                String::new(),
            ));
        };
        let Some((id, method)) = id.zip(method) else {
            return Ok(EndpointResponse::Json(202, String::new()));
        };
        let result = match method.as_str() {
            "initialize" => Ok(json!({
                "protocolVersion": MCP_VERSION,
                "capabilities": { "tools": {} },
                "serverInfo": { "name": SERVER_NAME, "version": env!("CARGO_PKG_VERSION") },
            })),
            "ping" => Ok(json!({})),
            "tools/list" => Ok(json!({ "tools": self.list_tools() })),
            "tools/call" if params.is_object() => {
                let name = params["name"].as_str().unwrap_or_default().to_owned();
                match serde_json::from_value::<Option<_>>(params["arguments"].take()) {
                    Ok(args) if self.offered.iter().any(|tool| tool.name == name) => {
                        let (ok, text) = self.call_tool(name, args.unwrap_or_default()).await?;
                        Ok(json!({ "content": [{ "type": "text", "text": text }], "isError": !ok }))
                    }
                    _ => Err(Error::invalid_params()),
                }
            }
            _ => Err(Error::method_not_found()),
        };
        Ok(EndpointResponse::Json(200, rpc_response(&id, result).to_string()))
    }

    fn list_tools(&self) -> Vec<Value> {
        let tools = self.offered.iter().map(|tool| {
            // Agents run only such tools in parallel, and subtasks should start together.
            let annotations = json!({ "readOnlyHint": tool.name == DELEGATE });
            json!({ "name": tool.name, "description": tool.description, "inputSchema": tool.schema, "annotations": annotations })
        });
        tools.collect()
    }

    /// Calls a tool of the role. Returns whether it succeeded, and the text for the model.
    pub(super) async fn call_tool(
        &self,
        name: String,
        args: Map<String, Value>,
    ) -> Result<(bool, String), Interruption> {
        let call = ToolCallRequest {
            name,
            key: CALL_KEY.to_owned(),
            args,
            reason: self.state().reason.clone(),
        };
        let result = match self.recorded_result(&crate::step_agent::recorded_tool_call(call.clone())) {
            Some(result) => result,
            None if call.name == DELEGATE => {
                if !self.prepare_delegation(&call.args).await? {
                    return Ok((false, DELEGATE_ALONE.to_owned()));
                }
                let result = self.send(&ProgramMessage::Tool(call.clone())).await?;
                self.state().delegations.retain(|args| *args != call.args);
                result
            }
            None => self.send(&ProgramMessage::Tool(call)).await?,
        };
        match result {
            RuntimeMessage::Result {
                ok,
                text,
                note: Some(note),
                ..
            } => Ok((ok, format!("{text}\n[{note}]"))),
            RuntimeMessage::Result { ok, text, .. } => Ok((ok, text)),
            _ => Err(Interruption::Closed),
        }
    }
}
