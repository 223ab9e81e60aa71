//! Executor: runs tool calls for workers, with a concurrency limit and a timeout for each.
//! Parent: `Node`, permanent. Talks to: a `Toolbox`.
//! Survives a restart: nothing; a call that was under way ends as unknown, which its worker records.
//! Invariants: at most as many calls at once as [`TurnLimits`](crate::gate::turns::TurnLimits) says; where others wait,
//! tenants take turns; every accepted call is answered; a tool that panics or hangs fails its own call and no other; a call
//! that a guard blocks never reaches the toolbox, and one whose result is [kept] does not either.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use anthill_contracts::fault::AgentFailure;
use anthill_contracts::id::{JobId, TenantId};
use anthill_contracts::job::workspace::TOOLS;
use anthill_contracts::labels;
use anthill_contracts::ports::clock::Clock;
use anthill_contracts::ports::guards::{CallObserver, Guards, Ruling};
use anthill_contracts::ports::tool::{ToolCall, ToolContext, ToolOutput, Toolbox, WriteOutcome, WriteStep};
use anthill_otp::mailbox::{Mail, MailError, MailPermit, Mailbox, MailboxBounds, RestartableMailbox};
use ractor::concurrency::JoinHandle;
use ractor::{Actor, ActorProcessingErr, ActorRef, RpcReplyPort};
use tokio::task::JoinSet;
use tracing::{Instrument as _, Span};

use self::kept::KeptResults;
use crate::gate::turns::{Places, Turn, Turns};
use crate::metrics;

mod kept;

/// How much longer than its own limit the executor waits for a tool of a bundle. The toolbox ends it at that limit, and
/// its message says more than a timeout here.
const PATIENCE: Duration = Duration::from_secs(5);

/// How often the executor looks whether an agent still waits for the tool of a bundle.
const LOOK: Duration = Duration::from_secs(1);

/// What an executor needs.
#[derive(Clone)]
pub struct ExecutorArguments {
    /// The tools.
    pub toolbox: Arc<dyn Toolbox>,
    /// Whose turn it is, where more calls are to run than may at once.
    pub turns: Arc<Turns>,
    /// Longest run of one call of the node's tools; the file of a bundle's tool has a limit of its own.
    pub call_time_max: Duration,
    /// Who is asked before a call runs; `None` where nothing is guarded.
    pub guards: Option<Arc<dyn Guards>>,
}

impl ExecutorArguments {
    /// The tools with bounds that suit file tools on one machine.
    pub fn new(toolbox: Arc<dyn Toolbox>, turns: Arc<Turns>) -> Self {
        Self {
            toolbox,
            turns,
            call_time_max: Duration::from_secs(30),
            guards: None,
        }
    }
}

/// Runs tools for others. The handle outlives the executor: after a restart it finds the new one.
#[derive(Clone)]
pub struct ExecutorHandle {
    current: RestartableMailbox<ExecutorMessage>,
    /// For writes, which run in their agents' own tasks.
    arguments: Arc<OnceLock<ExecutorArguments>>,
}

impl ExecutorHandle {
    /// Returns the number of messages in its mailbox.
    pub fn backlog(&self) -> usize {
        self.current.backlog()
    }

    /// Most calls that wait in the executor or run. Further callers wait before it, first come, first served, so there is
    /// room for more agents than nodes usually have.
    pub const CALLS_WAITING_MAX: usize = 16_384;

    /// A handle without an executor yet; calls through it fail until there is one.
    pub fn unbound() -> Self {
        Self {
            current: RestartableMailbox::default(),
            arguments: Arc::default(),
        }
    }

    /// Starts an executor behind this handle, linked to its supervisor.
    pub async fn spawn_linked(
        &self,
        arguments: ExecutorArguments,
        supervisor: ractor::ActorCell,
    ) -> Result<(ractor::ActorCell, JoinHandle<()>), ractor::SpawnErr> {
        self.arguments.get_or_init(|| arguments.clone());
        let (actor, joined) = Actor::spawn_linked(None, Executor, arguments, supervisor).await?;
        let cell = actor.get_cell();
        let bounds = MailboxBounds {
            data: Self::CALLS_WAITING_MAX,
            control: 4,
        };
        self.current.bind(Mailbox::new(actor, bounds));
        Ok((cell, joined))
    }

    async fn ask(&self, context: ToolContext, call: ToolCall) -> Result<ToolOutput, MailError> {
        let mailbox = self.current.get()?;
        // A call that waits is no failure of its tool. Each before it has a bound, so its turn comes.
        let asked = mailbox.call_in_turn(|reply| ExecutorMessage::Run {
            context,
            call,
            span: Span::current(),
            reply,
        });
        asked.await
    }

    /// Runs one call. Trouble of any kind is an output with `ok: false`.
    pub async fn run(&self, context: ToolContext, call: ToolCall) -> ToolOutput {
        let tool = call.tool.clone();
        let asked = self.ask(context, call).await;
        asked.unwrap_or_else(|_| ToolOutput::unknown(format!("the tool `{tool}` crashed")))
    }

    /// Waits for a place among the running tools of bundles.
    pub async fn write_turn(&self, context: &ToolContext) -> Option<Turn> {
        let places = &self.arguments.get()?.turns.own_tools;
        Some(
            places
                .turn_of(context.setting.tenant.clone(), context.job_id)
                .await,
        )
    }

    /// Sends or probes a write in the caller's task, so that it stops when the future is dropped. Guards and the cache do not apply.
    pub async fn write(&self, context: ToolContext, call: ToolCall, step: WriteStep) -> WriteOutcome {
        let Some(arguments) = self.arguments.get() else {
            return WriteOutcome::Blocked(AgentFailure::defect("the executor has not started"));
        };
        let label = labels::TOOLS.of_tenant(&context.setting.tenant, &call.tool);
        let clock = arguments.turns.clock();
        let began = clock.mono();
        let outcome = arguments.toolbox.write(context, call, step).await;
        let word = match &outcome {
            WriteOutcome::Done(_) => "ok",
            WriteOutcome::Unknown(_) => "unknown",
            _ => "failed",
        };
        if step == WriteStep::Send {
            metrics::tool_call(label, word, clock.mono().saturating_sub(began));
        }
        outcome
    }
}

/// The protocol.
enum ExecutorMessage {
    /// Runs a call and answers its output.
    Run {
        context: ToolContext,
        call: ToolCall,
        /// Where the caller stands: spans do not cross mailboxes by themselves.
        span: Span,
        reply: RpcReplyPort<ToolOutput>,
    },
}

struct Executor;

struct ExecutorState {
    arguments: ExecutorArguments,
    kept: KeptResults,
    running: JoinSet<()>,
}

impl Actor for Executor {
    type Msg = Mail<ExecutorMessage>;
    type State = ExecutorState;
    type Arguments = ExecutorArguments;

    async fn pre_start(
        &self,
        _: ActorRef<Self::Msg>,
        arguments: ExecutorArguments,
    ) -> Result<ExecutorState, ActorProcessingErr> {
        for tool in arguments.toolbox.specs() {
            metrics::tool_known(&labels::TOOLS.of(&tool.name));
        }
        Ok(ExecutorState {
            kept: KeptResults::new(),
            arguments,
            running: JoinSet::new(),
        })
    }

    async fn handle(
        &self,
        _: ActorRef<Self::Msg>,
        mail: Self::Msg,
        state: &mut ExecutorState,
    ) -> Result<(), ActorProcessingErr> {
        for (message, permit) in mail.open() {
            let ExecutorMessage::Run {
                context,
                call,
                span,
                reply,
            } = message;
            // On the heap, as it is moved several times.
            let running = Box::pin(state.run(context, call, (reply, permit)));
            while state.running.try_join_next().is_some() {}
            state.running.spawn(running.instrument(span));
        }
        Ok(())
    }
}

impl ExecutorState {
    /// Runs the call when its turn has come, and answers.
    fn run(
        &self,
        context: ToolContext,
        mut call: ToolCall,
        answer_to: (RpcReplyPort<ToolOutput>, MailPermit),
    ) -> impl Future<Output = ()> + Send + use<> {
        let own = context.own.tools.get(&call.tool);
        let seconds = own.map(|tool| Duration::from_secs(u64::from(tool.seconds_max())));
        let copy = context
            .workspace
            .as_ref()
            .filter(|_| TOOLS.contains(&call.tool.as_str()));
        let seconds = seconds.or_else(|| Some(copy?.time_max()));
        // A name that a model makes up takes no place there: its agent refuses the call.
        let label = labels::TOOLS.of_tenant(&context.setting.tenant, &call.tool);
        let turns = &self.arguments.turns;
        let clock = Arc::clone(turns.clock());
        let (places, time_max) = match seconds {
            Some(seconds) => (&turns.own_tools, seconds + PATIENCE),
            None => (&turns.tools, self.arguments.call_time_max),
        };
        let toolbox = Arc::clone(&self.arguments.toolbox);
        let places = Arc::clone(places);
        // In a workspace, a call that has failed may succeed after any edit.
        let is_guarded = own.is_some() || context.workspace.is_none();
        let guards = self.arguments.guards.clone().filter(|_| is_guarded);
        let kept = self.kept.clone();
        async move {
            let (reply, _permit) = answer_to;
            let judged = guards.map(|desk| desk.judge(&context, &call));
            let (ruling, watch) = judged.unwrap_or((Ruling::Run, None));
            if matches!(ruling, Ruling::Blocked { .. }) {
                metrics::refused_action(&context.setting.tenant, "guard");
            }
            let key = kept::key(&context, &mut call);
            let running = async move {
                // A call that waits for the result of an equal one takes no turn.
                let tenant = context.setting.tenant.clone();
                let job_id = context.job_id;
                let running = watched(watch, run_in_time(&*toolbox, time_max, context, call));
                let running = in_turn(&places, tenant, job_id, counted(&*clock, label, running));
                match key {
                    // On the heap: beside its state every other call's would be small.
                    Some(key) => Box::pin(kept.or_run(key, running)).await,
                    None => running.await,
                }
            };
            tokio::select! {
                output = run_as_ruled(ruling, running) => {
                    // The worker may be gone by now; then the output is not needed.
                    let _ = reply.send(output);
                }
                // A tool of a bundle may run for long, so its call is dropped once its agent is gone.
                () = abandoned(&reply), if seconds.is_some() => {}
            }
        }
    }
}

/// Ends when no agent waits for an answer any more.
async fn abandoned<T>(reply: &RpcReplyPort<T>) {
    while !reply.is_closed() {
        tokio::time::sleep(LOOK).await;
    }
}

/// Begins something for a job of a tenant when its turn has come.
async fn in_turn<T>(
    places: &Arc<Places>,
    tenant: TenantId,
    job_id: JobId,
    running: impl Future<Output = T>,
) -> T {
    let _turn = places.turn_of(tenant, job_id).await;
    running.await
}

/// Runs a call for as long as it may take.
async fn run_in_time(
    toolbox: &dyn Toolbox,
    time_max: Duration,
    context: ToolContext,
    call: ToolCall,
) -> ToolOutput {
    let tool = call.tool.clone();
    let outcome = tokio::time::timeout(time_max, toolbox.run(context, call)).await;
    outcome.unwrap_or_else(|_| ToolOutput::unknown(format!("tool_timeout: `{tool}` ran for {time_max:?}")))
}

/// Counts a call of a tool with the time that it takes.
async fn counted(clock: &dyn Clock, tool: Arc<str>, running: impl Future<Output = ToolOutput>) -> ToolOutput {
    let began = clock.mono();
    let output = running.await;
    let outcome = match &output {
        output if output.ok => "ok",
        output if output.is_unknown => "unknown",
        _ => "failed",
    };
    metrics::tool_call(tool, outcome, clock.mono().saturating_sub(began));
    output
}

/// Has the desk hear how a call ends. One that is dropped has not ended.
async fn watched(watch: Option<CallObserver>, running: impl Future<Output = ToolOutput>) -> ToolOutput {
    let output = running.await;
    if let Some(watch) = watch {
        watch(&output);
    }
    output
}

/// Runs a call as far as the guards let it.
async fn run_as_ruled(ruling: Ruling, running: impl Future<Output = ToolOutput>) -> ToolOutput {
    match ruling {
        Ruling::Run => running.await,
        Ruling::Blocked { output } => *output,
        Ruling::RunWarned { line } => {
            let mut output = running.await;
            output.text.push('\n');
            output.text.push_str(&line);
            output
        }
        Ruling::Probe(probe) => {
            let output = running.await;
            probe(&output);
            output
        }
    }
}

#[cfg(test)]
mod tests;
