//! An agent's model calls. The call that follows a tool round is the moment at which that round is concluded.

use std::sync::Arc;

use anthill_contracts::fault::UserError;
use anthill_contracts::job::protocol::{AskReply, AskRequest};
use anthill_contracts::ports::model::{DeltaSink, ModelApi, estimate_tokens};
use anthill_contracts::ports::program::{EndpointResponse, ModelEndpoint};
use anthill_endpoint::json::Object;
use anthill_endpoint::{ClientCall, LiveEvents};
use tokio::sync::oneshot;

use super::mcp::MCP_PATH;
use super::{AgentRun, Interruption};
use crate::inbox::{lease_ended, parse_endpoint_call};

/// Marks the calls of the agent's main conversation, as opposed to those of its subagents and for titles.
pub(super) const MAIN_CONVERSATION: &str = "main/";

impl AgentRun {
    /// Returns the handler for the agent's HTTP requests.
    pub(super) fn endpoint(self: &Arc<Self>) -> ModelEndpoint {
        let run = Arc::clone(self);
        Arc::new(move |path, betas, body| {
            let run = Arc::clone(&run);
            let redacted = run.redact.as_ref().map(|redact| redact(body));
            let body = redacted.as_deref().unwrap_or(body);
            if path == MCP_PATH {
                let body = body.to_vec();
                return Box::pin(async move {
                    let response = run
                        .run_detached(|run| async move { run.serve_mcp(&body).await })
                        .await;
                    response.unwrap_or(EndpointResponse::Json(503, String::new()))
                });
            }
            match parse_endpoint_call(path, betas, body, run.ports.clock.now()) {
                // Many providers cannot count, and the agent needs only an estimate.
                Ok(call) if call.request.api == ModelApi::TokenCount => {
                    let count = serde_json::json!({ "input_tokens": estimate_tokens(body.len()) });
                    Box::pin(std::future::ready(EndpointResponse::Json(200, count.to_string())))
                }
                Ok(call) => Box::pin(async move {
                    let (events, deltas) = LiveEvents::new();
                    let responder = call.responder();
                    let reply = Box::pin(async move {
                        let reply = run
                            .run_detached(|run| async move { run.call_model(call, deltas).await })
                            .await;
                        reply.unwrap_or_else(|| Err(lease_ended("the task has stopped")))
                    });
                    responder.respond(reply, events).await.0
                }),
                Err(response) => Box::pin(std::future::ready(response)),
            }
        })
    }

    /// Runs `work` in the run's own loop, so that a client that disconnects cannot abort it halfway.
    async fn run_detached<T, F>(self: Arc<Self>, work: impl FnOnce(Arc<Self>) -> F) -> Option<T>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, Interruption>> + Send + 'static,
    {
        let (sender, outcome) = oneshot::channel();
        let work = work(Arc::clone(&self));
        let work = Box::pin(async move {
            // The receiver is gone if the client has disconnected.
            let _ = sender.send(work.await?);
            Ok(())
        });
        self.connection.work.send(work).await.ok()?;
        outcome.await.ok()
    }

    async fn call_model(
        &self,
        call: ClientCall,
        deltas: DeltaSink,
    ) -> Result<Result<AskReply, UserError>, Interruption> {
        let request = &call.request;
        let has_tools = !Object::parse(&request.fields).list("tools").is_empty();
        let awaited = self.state().awaited.clone();
        let has_result = |id: &String| request.items.iter().any(|item| item.contains(id.as_str()));
        // A subagent calls while its parent's tool call is open. A compacted conversation lacks the results.
        let is_main = has_tools && (awaited.iter().all(has_result) || !self.state().has_open_call());
        self.decide_unasked_calls().await?;
        if is_main && !awaited.is_empty() {
            self.conclude_round(&awaited).await?;
        }
        let recorded = is_main.then(|| self.state().replies.pop_front()).flatten();
        let is_new = recorded.is_none();
        let reply = if let Some(reply) = recorded {
            Ok(reply)
        } else {
            let within = if is_main { MAIN_CONVERSATION } else { "" }.to_owned();
            self.inbox
                .ask(
                    AskRequest {
                        within,
                        ..call.into()
                    },
                    deltas,
                )
                .await
        };
        if self.inbox.is_closed() {
            return Err(Interruption::Closed);
        }
        let outcome = match &reply {
            Ok(reply) if reply.raw.as_ref().is_some_and(|raw| raw.refusal.is_some()) => {
                Err(reply.text.clone())
            }
            Ok(reply) => Ok(reply),
            Err(error) => Err(error.message.clone()),
        };
        let mut state = self.state();
        if let Some(reply) = outcome.as_ref().ok().filter(|_| is_main) {
            state.has_progressed |= is_new;
            state.awaited = reply.calls.iter().map(|call| call.id.clone()).collect();
            state.reason.clone_from(&reply.text);
            state.denial = None;
            state.expect_calls(&reply.calls);
            let is_offered = |name: &str| self.offered.iter().any(|tool| name.ends_with(&tool.name));
            state.unsaved.in_latest_reply = reply.calls.iter().any(|call| !is_offered(&call.name));
        }
        if has_tools || state.last_call.is_none() {
            state.last_call = Some(outcome.map(drop));
        }
        Ok(reply)
    }
}
