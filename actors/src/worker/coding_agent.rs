//! Runs a coding agent as a role's program, by translating the Agent Client Protocol into requests to the task's inbox.
//!
//! Its model calls, tool calls and permission requests thereby become ordinary steps. It is not replayed from the start,
//! because its prompts differ in every run. Its [`session`] and files are saved between tool rounds instead, and a new
//! process continues from there.

use std::collections::{BTreeMap, VecDeque};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use agent_client_protocol_schema::{MessageId, SessionId};
use anthill_contracts::digest::Digest;
use anthill_contracts::fault::AgentFailure;
use anthill_contracts::job::artifact::Violation;
use anthill_contracts::job::budget::Amount;
use anthill_contracts::job::call::PolicyDecision;
use anthill_contracts::job::coding_agent::{LOGIN_RULE, LOGIN_TOOL, login_variable};
use anthill_contracts::job::protocol::{AskReply, Begin, ProgramMessage, ProtocolLine, RuntimeMessage};
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::job::tool_names::DEFAULTS;
use anthill_contracts::job::wait::SUBTASK_HEADING;
use anthill_contracts::ports::model::Message;
use anthill_contracts::ports::policy::CallFacts;
use anthill_contracts::ports::program::{OutputFilter, Program};
use anthill_contracts::ports::tool::{EffectClass, ToolSpec};
use anthill_contracts::ports::workspace::{ProgramSite, SITE_HOME};
use serde_json::{Map, Value};

use self::connection::Connection;
use self::session::{History, RoundEvents, SessionStore};
use self::setup::AgentSetup;
use self::tracked_call::TrackedCall;
use super::program::{environment_variables, program_failure};
use super::{WorkerBehavior, WorkerTask};
use crate::inbox::{Listener, ResponseSlot, TaskInbox};
use crate::prompts::{WorkOrder, prompt_tokens_max};
use crate::step_agent::{AgentPorts, Behavior as _, POST_ARTIFACT, PreparedWork, StartedProgram};
use crate::workspace::run_blocking;

mod connection;
mod conversation;
mod mcp;
mod model_calls;
mod session;
mod setup;
mod tool_calls;
mod tracked_call;

/// The directory of an agent's home in which it works if the job has no workspace.
const SCRATCH_DIR: &str = "work";

/// One process of a coding agent.
struct AgentRun {
    ports: AgentPorts,
    task: WorkerTask,
    inbox: Arc<TaskInbox>,
    connection: Connection,
    site: Arc<dyn ProgramSite>,
    setup: AgentSetup,
    /// The directory in which the agent works, as it sees it.
    directory: PathBuf,
    /// The tools that the role lists, which include the counterparts of the agent's own.
    granted: Vec<String>,
    /// The tools that the agent calls over MCP.
    offered: Vec<ToolSpec>,
    /// Removes the role's secrets from requests and saved files.
    redact: Option<OutputFilter>,
    /// The saved session. Its lock is held while a tool round is concluded.
    store: tokio::sync::Mutex<SessionStore>,
    /// Held while calls are decided, so that no model call overtakes a decision.
    deciding: tokio::sync::Mutex<()>,
    state: Mutex<RunState>,
}

#[derive(Default)]
struct RunState {
    /// The open session, and whether the agent can load it again.
    session: Option<(SessionId, bool)>,
    /// Whether a prompt is in progress. Updates at other times repeat the history of a loaded session.
    is_prompted: bool,
    /// The agent's latest message since its last tool call, and that message's ID.
    message: String,
    message_id: Option<MessageId>,
    /// The agent's own tool calls in this turn.
    calls: BTreeMap<Arc<str>, TrackedCall>,
    /// The IDs of the tool calls in the conversation's latest model reply.
    awaited: Vec<String>,
    /// The text of that reply, which approvers see as the reason for its calls.
    reason: String,
    /// The commands that replies have requested and the agent has not reported yet, by call ID.
    commands: BTreeMap<String, String>,
    /// The commands in the latest reply that the agent will not report.
    unreported: Vec<String>,
    /// What a restored agent would have to do again.
    unsaved: UnsavedWork,
    /// The arguments of the delegations in progress that only a checkpoint remembers.
    delegations: Vec<Map<String, Value>>,
    /// The recorded replies that followed the restored session, which are served again in order.
    replies: VecDeque<AskReply>,
    /// The recorded results that followed it, by the digest of their request.
    results: Vec<(Digest, RuntimeMessage)>,
    /// The outcome of this turn's latest model call.
    last_call: Option<Result<(), String>>,
    /// The reason for a rejected permission, if no model call has followed.
    denial: Option<String>,
    /// Whether the agent has reported an error of its own.
    has_error: bool,
    /// Whether this process has received a new model reply.
    has_progressed: bool,
}

/// The calls of an agent's own tools since its last checkpoint.
#[derive(Default)]
struct UnsavedWork {
    in_latest_reply: bool,
    in_earlier_rounds: bool,
}

/// The material for an agent's first prompt.
struct Opening {
    /// The whole task, for a new session.
    assignment: String,
    /// The reasons why the previous round's work was rejected.
    rejected: Vec<Violation>,
    events: RoundEvents,
}

/// The reason why an agent's process ends without an accepted result.
enum Interruption {
    /// The task has failed.
    Failed(String),
    /// The process has failed, and a new one may succeed.
    Crashed(String),
    /// The current tool round must be undone, by restoring the saved session.
    Restore,
    /// The inbox has closed, because the task has ended or waits.
    Closed,
}

/// Starts the coding agent of a role, with the session and files that its task has saved.
pub(super) async fn start(
    ports: &AgentPorts,
    behavior: &WorkerBehavior,
    program: &Program,
    order: WorkOrder,
    begin: Begin,
) -> Result<PreparedWork, AgentFailure> {
    let task = behavior.task.clone();
    let workspace = behavior.workspace();
    let has_workspace = workspace.is_some();
    let has_own_login = has_own_login(ports, &task, &order, program)?;
    let window = prompt_tokens_max(&*ports.models, &task.spec.model, task.spec.work.answer_tokens_max);
    let setup = AgentSetup::new(program, &task.spec.model, window, has_own_login);
    let history = History::load(ports, behavior).await?;
    let mut home = history.store.files.clone();
    home.extend(setup.home_files());
    home.extend((!has_workspace).then(|| (format!("{SCRATCH_DIR}/.keep"), Vec::new())));
    let variables = [environment_variables(&task, &order.role), setup.variables()].concat();
    let executor = ports.executor.clone();
    let files = Arc::clone(ports.roles.files());
    let starting = program.clone();
    let (site, process) = run_blocking(move || {
        let site = workspace
            .map_or_else(|| executor.empty_workspace(), Ok)?
            .open_site()?;
        site.write_home(&home).map_err(program_failure)?;
        let process = site.start(&starting, &files, &variables)?;
        Ok((site, process))
    })
    .await?;
    let directory = site.view_path().ok_or_else(|| AgentFailure {
        concerns_job: true,
        ..program_failure("a coding agent needs a sandbox with namespaces: see `anthill doctor`".to_owned())
    })?;
    let (connection, queues) = Connection::new();
    let inbox = Arc::new(TaskInbox::for_coding_agent(Arc::clone(&ports.clock)));
    let run = Arc::new(AgentRun {
        directory: if has_workspace {
            directory
        } else {
            Path::new(SITE_HOME).join(SCRATCH_DIR)
        },
        granted: order.role.spec.tools.clone(),
        offered: offered_tools(&order, has_workspace || task.spec.inputs.is_empty()),
        redact: process.output_filter(),
        store: history.store.into(),
        deciding: ().into(),
        state: Mutex::new(RunState {
            replies: history.replies,
            results: history.results,
            ..RunState::default()
        }),
        ports: ports.clone(),
        inbox: Arc::clone(&inbox),
        task,
        connection,
        site,
        setup,
    });
    let opening = Opening {
        assignment: assignment(order, has_workspace)?,
        rejected: begin.rejected.clone(),
        events: history.events,
    };
    Ok(PreparedWork::RunProgram(Box::new(StartedProgram {
        process: Box::new(Listener::for_task(
            Arc::clone(&inbox),
            run.drive(process, queues, opening),
        )),
        inbox: Some(inbox),
        begin,
        text: None,
        past: history.log,
        silence_max: None,
    })))
}

/// Whether the role gives its agent a login. Fails unless the operator's policy allows that.
fn has_own_login(
    ports: &AgentPorts,
    task: &WorkerTask,
    order: &WorkOrder,
    program: &Program,
) -> Result<bool, AgentFailure> {
    let Some(variable) = login_variable(program) else {
        return Ok(false);
    };
    let ruling = ports.rules.decide(&CallFacts {
        tenant: &task.spec.tenant,
        bundle: &ports.roles.bundle().name,
        role: &order.role.name,
        tool: LOGIN_TOOL,
        effect: EffectClass::Read,
        args: &serde_json::json!({ "variable": variable }),
        spent: Amount::ZERO,
        writes: 0,
        is_untrusted: false,
        is_draft: task.spec.draft,
        is_undo: false,
        is_routine: false,
    });
    let is_named = ruling
        .rule
        .is_some_and(|rules| rules.split(',').any(|rule| rule == LOGIN_RULE));
    if is_named && ruling.decision == PolicyDecision::Allow {
        return Ok(true);
    }
    Err(AgentFailure {
        reason: ReasonCode::PolicyDenied,
        detail: format!(
            "the role `{}` gives its agent `{variable}`, with which it would bypass the budget: remove the variable, or have \
             the operator allow the tool `{LOGIN_TOOL}` in a policy rule named `{LOGIN_RULE}`",
            order.role.name
        ),
        concerns_job: true,
    })
}

/// Returns the role's tools, without the built-in file tools if the agent's own ones replace them.
fn offered_tools(order: &WorkOrder, has_own_files: bool) -> Vec<ToolSpec> {
    let is_replaced = |tool: &str| {
        has_own_files && DEFAULTS.contains(&tool) && !order.roles.own_tools().tools.contains_key(tool)
    };
    let tools = order
        .tools
        .iter()
        .filter(|tool| tool.name != POST_ARTIFACT && !is_replaced(&tool.name));
    tools.cloned().collect()
}

/// Renders a model's first request for the task as one prompt.
fn assignment(mut order: WorkOrder, has_workspace: bool) -> Result<String, AgentFailure> {
    let is_turn = order.conversation.is_some();
    if order
        .instructions
        .as_ref()
        .is_some_and(|text| text.starts_with(SUBTASK_HEADING))
    {
        order.goal.insert_str(0, "The goal of the whole team: ");
    }
    order.tools.clear();
    order.context_tokens_max = u32::MAX;
    order.accepts_lessons = false;
    let (request, _) = order.into_prompts()?.assemble(&[]);
    let is_chat = request.messages.len() > 1;
    let messages = request.messages.into_iter().map(|message| match message {
        Message::User { text, .. } if is_chat => format!("User: {text}"),
        Message::Assistant { text, .. } => format!("You: {text}"),
        Message::User { text, .. } | Message::Tool { text, .. } => text,
    });
    let files = if has_workspace {
        "The working directory is your own copy of the project, without `.git`. Your changes to it are collected when you finish."
    } else {
        "Files that you write are discarded when you finish."
    };
    let ending = if is_turn {
        format!("{files} Your last message is your reply to the user.")
    } else {
        format!("{files} Your last message is the result of the task. Nobody answers questions before then.")
    };
    let parts = [request.system].into_iter().chain(messages).chain([ending]);
    Ok(parts
        .filter(|part| !part.is_empty())
        .collect::<Vec<_>>()
        .join("\n\n"))
}

impl AgentRun {
    fn state(&self) -> MutexGuard<'_, RunState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Sends a message to the task's agent, and waits for its response.
    async fn send(&self, message: &ProgramMessage) -> Result<RuntimeMessage, Interruption> {
        response(self.inbox.push(message, None).ok()).await
    }
}

async fn response(slot: Option<ResponseSlot>) -> Result<RuntimeMessage, Interruption> {
    let Some(slot) = slot else {
        return Err(Interruption::Crashed(
            "it has too many requests in flight".to_owned(),
        ));
    };
    match slot.wait().await.as_ref().map(Option::as_deref) {
        Ok(Some(ProtocolLine::Answer(answer))) => Ok(answer.clone()),
        _ => Err(Interruption::Closed),
    }
}
