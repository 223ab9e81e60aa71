//! Opens or restores an agent's session, and prompts it until its work is accepted.

use agent_client_protocol_schema::{
    AGENT_METHOD_NAMES as METHODS, AgentCapabilities, AuthenticateRequest, Error, ErrorCode, Implementation,
    InitializeRequest, InitializeResponse, LoadSessionRequest, McpServer, McpServerHttp, NewSessionRequest,
    NewSessionResponse, PromptRequest, PromptResponse, ProtocolVersion, ResumeSessionRequest, SessionId,
    SetSessionModeRequest, StopReason,
};
use anthill_contracts::job::artifact::Violation;
use anthill_contracts::job::coding_agent::LOAD_SESSION;
use anthill_contracts::job::prompts::TaskWarning;
use anthill_contracts::job::protocol::{EarlierEffect, ProgramMessage, RuntimeMessage};
use anthill_contracts::job::wait::DELEGATE;
use anthill_contracts::ports::program::ENDPOINT_ORIGIN;
use anthill_contracts::ports::tool::ToolOutput;
use serde_json::{Map, Value, json};

use super::mcp::{MCP_PATH, SERVER_NAME};
use super::session::Checkpoint;
use super::{AgentRun, Interruption, Opening};
use crate::inbox::{REPORTED_KEY, StepReport};
use crate::prompts::describe_effects;
use crate::worker::program::current_round;

const CONTINUE: &str = "Your session was paused and has been restored, with the files as they were after your last tool \
    result. Running processes and files that git ignores were not kept. Continue the task.";

const START_OVER: &str = "An earlier session has worked on this task and was interrupted. Its changes to the files are \
    still there. Check what is done, and finish the rest.";

/// The number of denials of the same call, each of which restarts the agent, at which its task fails.
const DENIALS_MAX: usize = 3;

fn rejection_prompt(violations: &[Violation]) -> String {
    let reasons: Vec<&str> = violations
        .iter()
        .map(|violation| violation.detail.as_str())
        .collect();
    format!(
        "Your work was rejected:\n- {}\nFix each problem, then give your complete answer again.",
        reasons.join("\n- ")
    )
}

/// Converts an agent's error response.
fn failed_request(method: &str, error: &Error) -> Interruption {
    if error.code == ErrorCode::AuthRequired {
        return Interruption::Failed(
            "its agent asks for a login: configure it to call `OPENAI_BASE_URL` or `ANTHROPIC_BASE_URL`"
                .to_owned(),
        );
    }
    Interruption::Crashed(format!("its agent failed `{method}`: {error}"))
}

impl AgentRun {
    /// Runs the task. It ends with an interruption even if it succeeds, because the inbox then closes.
    pub(super) async fn converse(&self, opening: Opening) -> Result<(), Interruption> {
        let saved = self.store.lock().await.last.clone();
        let current = saved
            .as_ref()
            .filter(|saved| saved.round == current_round(&self.task));
        let continuation = match current.map(|saved| saved.answer.clone()) {
            Some(Some(answer)) => self.submit(answer).await?,
            Some(None) => CONTINUE.to_owned(),
            None if opening.rejected.is_empty() => String::new(),
            None => rejection_prompt(&opening.rejected),
        };
        let Opening {
            assignment,
            mut events,
            ..
        } = opening;
        let is_repeated =
            |note: &&String| events.denials.iter().filter(|other| other == note).count() >= DENIALS_MAX;
        if let Some(note) = events.denials.iter().find(is_repeated) {
            return Err(Interruption::Failed(format!(
                "its agent keeps repeating a denied call. {note}"
            )));
        }
        let capabilities = self.initialize().await?;
        let mut parts = Vec::new();
        let loaded = match &saved {
            Some(saved) => Some(self.load_session(saved, &capabilities).await),
            None => None,
        };
        let delegations = current.iter().flat_map(|saved| &saved.delegations);
        let mut unfinished: Vec<_> = delegations
            .map(|args| (DELEGATE.to_owned(), args.clone()))
            .collect();
        if let Some(Err(_)) = loaded {
            unfinished.append(&mut events.unfinished);
        }
        let results = self.finish_calls(unfinished).await?;
        let session = if let Some(Ok(session)) = loaded {
            events.writes.drain(..events.saved_writes);
            parts.push(continuation);
            session
        } else {
            parts.push(assignment);
            if let Some(Err(reason)) = loaded {
                self.report_lost_session(reason).await?;
                parts.push(START_OVER.to_owned());
            }
            parts.extend((continuation != CONTINUE).then_some(continuation));
            let request = NewSessionRequest::new(&self.directory).mcp_servers(mcp_servers(&capabilities));
            let request = request.meta(self.setup.session_options());
            self.request::<NewSessionResponse>(METHODS.session_new, request)
                .await?
                .session_id
        };
        let can_load = capabilities.load_session || capabilities.session_capabilities.resume.is_some();
        self.state().session = Some((session.clone(), can_load));
        self.configure(&session).await?;
        let stopped = current.iter().flat_map(|saved| &saved.commands);
        parts.extend(
            stopped.map(|command| format!("This command was stopped before it ended: {command:.500}")),
        );
        events.writes.retain(|known| {
            !results
                .iter()
                .any(|result| (&result.name, &result.args) == (&known.name, &known.args))
        });
        parts.extend(describe_effects(&[events.writes, results].concat()));
        parts.extend(events.denials);
        parts.retain(|part| !part.is_empty());
        parts.dedup();
        let mut prompt = parts.join("\n\n");
        loop {
            prompt = self.run_turn(&session, prompt).await?;
        }
    }

    async fn request<T: serde::de::DeserializeOwned>(
        &self,
        method: &str,
        params: impl serde::Serialize,
    ) -> Result<T, Interruption> {
        let response = self.connection.request(method, params).await;
        response.map_err(|error| failed_request(method, &error))
    }

    async fn initialize(&self) -> Result<AgentCapabilities, Interruption> {
        let client = Implementation::new("anthill", env!("CARGO_PKG_VERSION"));
        let request = InitializeRequest::new(ProtocolVersion::V1).client_info(client);
        let response: InitializeResponse = self.request(METHODS.initialize, request).await?;
        if response.protocol_version != ProtocolVersion::V1 {
            let version = response.protocol_version;
            return Err(Interruption::Failed(format!(
                "its agent speaks version {version} of the protocol: expected 1"
            )));
        }
        if let Some(tool) = self
            .offered
            .first()
            .filter(|_| !response.agent_capabilities.mcp_capabilities.http)
        {
            return Err(Interruption::Failed(format!(
                "its agent cannot call `{}`, because it lacks MCP over HTTP: remove the role's tools",
                tool.name
            )));
        }
        if let Some(method) = self.setup.login_method() {
            self.request::<Value>(METHODS.authenticate, AuthenticateRequest::new(method))
                .await?;
        }
        Ok(response.agent_capabilities)
    }

    /// Has the agent load a saved session. An error completes the sentence "it started over, because".
    async fn load_session(
        &self,
        saved: &Checkpoint,
        capabilities: &AgentCapabilities,
    ) -> Result<SessionId, String> {
        let id = saved.session_id.clone()?;
        let servers = mcp_servers(capabilities);
        let options = self.setup.session_options();
        let (method, request) = if capabilities.session_capabilities.resume.is_some() {
            (
                METHODS.session_resume,
                json!(
                    ResumeSessionRequest::new(id.clone(), &self.directory)
                        .mcp_servers(servers)
                        .meta(options)
                ),
            )
        } else {
            (
                METHODS.session_load,
                json!(
                    LoadSessionRequest::new(id.clone(), &self.directory)
                        .mcp_servers(servers)
                        .meta(options)
                ),
            )
        };
        let loaded = self.connection.request::<Value>(method, request).await;
        loaded.map_err(|error| format!("it failed to load its session: {error:.300}"))?;
        Ok(id)
    }

    async fn report_lost_session(&self, reason: String) -> Result<(), Interruption> {
        self.state().replies.clear();
        let report = StepReport {
            output: ToolOutput::failure(&reason),
            session: None,
            warning: Some(TaskWarning::SessionLost(reason)),
        };
        self.report(LOAD_SESSION, REPORTED_KEY, Map::new(), report).await
    }

    /// Completes calls that the agent has made but will not request again, and returns their results.
    async fn finish_calls(
        &self,
        calls: Vec<(String, Map<String, Value>)>,
    ) -> Result<Vec<EarlierEffect>, Interruption> {
        let mut effects = Vec::new();
        for (name, args) in calls {
            let (ok, text) = self.call_tool(name.clone(), args.clone()).await?;
            let result = if ok { text } else { format!("[failed] {text}") };
            effects.push(EarlierEffect {
                name,
                args: args.into(),
                result,
            });
        }
        Ok(effects)
    }

    async fn configure(&self, session: &SessionId) -> Result<(), Interruption> {
        if let Some(mode) = self.setup.asking_mode() {
            self.request::<Value>(
                METHODS.session_set_mode,
                SetSessionModeRequest::new(session.clone(), mode),
            )
            .await?;
        }
        if self.setup.generates_titles() {
            let params = json!({ "sessionId": session, "title": self.task.task_id });
            // The method is not stable yet. Without it, the title costs one small call.
            let _ = self
                .connection
                .request::<Value>("session/set_title", params)
                .await;
        }
        Ok(())
    }

    /// Runs one turn and submits its result. Returns the next prompt, if the work is not finished.
    async fn run_turn(&self, session: &SessionId, prompt: String) -> Result<String, Interruption> {
        {
            let mut state = self.state();
            state.is_prompted = true;
            state.message.clear();
            state.calls.clear();
            state.awaited.clear();
            state.unsaved.in_latest_reply = false;
            state.last_call = None;
        }
        let request = PromptRequest::new(session.clone(), vec![prompt.into()]);
        let response = self
            .request::<PromptResponse>(METHODS.session_prompt, request)
            .await;
        let (last_call, denial, answer) = {
            let mut state = self.state();
            state.is_prompted = false;
            (
                state.last_call.take(),
                state.denial.take(),
                std::mem::take(&mut state.message),
            )
        };
        // Some agents end their turn normally after a failed call, with the error as their message.
        if let Some(Err(error)) = last_call {
            return Err(Interruption::Failed(format!(
                "its agent stopped after a failed model call: {error}"
            )));
        }
        if self.state().has_error {
            return Err(Interruption::Crashed(format!("its agent failed: {answer:.500}")));
        }
        let failure = match (response?.stop_reason, denial) {
            (StopReason::Cancelled, Some(denial)) => return Ok(format!("{denial} Continue without it.")),
            (StopReason::EndTurn, _) if last_call.is_none() && !self.setup.has_own_login => {
                format!(
                    "its agent answered without calling the task's model, so its cost is unknown: {answer:.300}"
                )
            }
            (StopReason::EndTurn, _) => {
                self.conclude_turn(answer.clone()).await?;
                return self.submit(answer).await;
            }
            (reason, _) => format!("its agent stopped early, with the reason {}", json!(reason)),
        };
        Err(Interruption::Failed(failure))
    }

    /// Submits the agent's answer. Returns a prompt if it breaks the role's contract.
    async fn submit(&self, answer: String) -> Result<String, Interruption> {
        match self.send(&ProgramMessage::Finish(answer.into())).await? {
            RuntimeMessage::Rejected(violations) => Ok(rejection_prompt(&violations)),
            _ => Err(Interruption::Closed),
        }
    }
}

fn mcp_servers(capabilities: &AgentCapabilities) -> Vec<McpServer> {
    let server = McpServer::Http(McpServerHttp::new(
        SERVER_NAME,
        format!("{ENDPOINT_ORIGIN}{MCP_PATH}"),
    ));
    Vec::from_iter(capabilities.mcp_capabilities.http.then_some(server))
}
