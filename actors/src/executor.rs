//! The executor actor, which runs workers' tool calls with a concurrency limit and a per-call timeout.
//!
//! - Parent: `Node`, permanent.
//! - Talks to: a `Toolbox`.
//! - Survives a restart: nothing. A call in flight ends with an unknown outcome, which its worker records.
//!
//! Invariants:
//!
//! - Concurrent calls never exceed [`TurnLimits`](crate::gate::turns::TurnLimits), and waiting tenants are served
//!   fairly.
//! - Every accepted call gets a reply.
//! - A tool that panics or hangs fails only that call.
//! - A call never reaches the toolbox if a guard blocks it or if its result is in the [`kept`].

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

/// Extra time that the executor allows beyond a bundle tool's timeout. The toolbox enforces that timeout itself, with a
/// more informative message.
const PATIENCE: Duration = Duration::from_secs(5);

/// Interval at which the executor checks whether an agent is still waiting for a bundle tool.
const LOOK: Duration = Duration::from_secs(1);

/// The executor's startup arguments.
#[derive(Clone)]
pub struct ExecutorArguments {
    pub toolbox: Arc<dyn Toolbox>,
    /// The scheduler that limits concurrent calls.
    pub turns: Arc<Turns>,
    /// Timeout for a call of one of the node's tools. A bundle tool sets its timeout in its definition.
    pub call_time_max: Duration,
    /// The guards to consult before each call, if any.
    pub guards: Option<Arc<dyn Guards>>,
}

impl ExecutorArguments {
    /// Creates arguments with limits that suit local file tools.
    pub fn new(toolbox: Arc<dyn Toolbox>, turns: Arc<Turns>) -> Self {
        Self {
            toolbox,
            turns,
            call_time_max: Duration::from_secs(30),
            guards: None,
        }
    }
}

/// A handle for running tool calls. It remains valid when the executor restarts.
#[derive(Clone)]
pub struct ExecutorHandle {
    current: RestartableMailbox<ExecutorMessage>,
    /// Used for writes, which run in the calling agent's task.
    arguments: Arc<OnceLock<ExecutorArguments>>,
}

impl ExecutorHandle {
    /// Returns the number of messages in the executor's mailbox.
    pub fn backlog(&self) -> usize {
        self.current.backlog()
    }

    /// Maximum number of queued or running calls, which exceeds the typical number of agents on a node. Further callers
    /// wait for capacity in FIFO order.
    pub const CALLS_WAITING_MAX: usize = 16_384;

    /// Creates a handle without an executor. Calls fail until one is spawned.
    pub fn unbound() -> Self {
        Self {
            current: RestartableMailbox::default(),
            arguments: Arc::default(),
        }
    }

    /// Spawns an executor, links it to `supervisor`, and binds this handle to it.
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
        // Waiting is not a tool failure. Every earlier call has a timeout, so this one eventually runs.
        let asked = mailbox.call_in_turn(|reply| ExecutorMessage::Run {
            context,
            call,
            span: Span::current(),
            reply,
        });
        asked.await
    }

    /// Runs a call. Any failure is returned as an output with `ok: false`.
    pub async fn run(&self, context: ToolContext, call: ToolCall) -> ToolOutput {
        let tool = call.tool.clone();
        let asked = self.ask(context, call).await;
        asked.unwrap_or_else(|_| ToolOutput::unknown(format!("the tool `{tool}` crashed")))
    }

    /// Waits for a slot in the pool for bundle tools. Returns `None` if the executor has not started.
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

enum ExecutorMessage {
    /// Runs a call and replies with its output.
    Run {
        context: ToolContext,
        call: ToolCall,
        /// The caller's span, which does not propagate through a mailbox automatically.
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
            // Boxed, because the future is moved several times.
            let running = Box::pin(state.run(context, call, (reply, permit)));
            while state.running.try_join_next().is_some() {}
            state.running.spawn(running.instrument(span));
        }
        Ok(())
    }
}

impl ExecutorState {
    /// Returns a future that waits for a slot, runs the call and sends the reply.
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
        // A hallucinated tool name cannot use up a label, because the agent rejects such a call first.
        let label = labels::TOOLS.of_tenant(&context.setting.tenant, &call.tool);
        let turns = &self.arguments.turns;
        let clock = Arc::clone(turns.clock());
        let (places, time_max) = match seconds {
            Some(seconds) => (&turns.own_tools, seconds + PATIENCE),
            None => (&turns.tools, self.arguments.call_time_max),
        };
        let toolbox = Arc::clone(&self.arguments.toolbox);
        let places = Arc::clone(places);
        // In a workspace, a failed call may succeed after any edit.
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
                // A call that waits for the result of an identical call does not occupy a slot.
                let tenant = context.setting.tenant.clone();
                let job_id = context.job_id;
                let running = watched(watch, run_in_time(&*toolbox, time_max, context, call));
                let running = in_turn(&places, tenant, job_id, counted(&*clock, label, running));
                match key {
                    // Boxed, because this large future would otherwise inflate that of every uncached call.
                    Some(key) => Box::pin(kept.or_run(key, running)).await,
                    None => running.await,
                }
            };
            tokio::select! {
                output = run_as_ruled(ruling, running) => {
                    // The worker may have stopped, in which case the output is not needed.
                    let _ = reply.send(output);
                }
                // A bundle tool may run for a long time, so cancel its call if the agent has stopped.
                () = abandoned(&reply), if seconds.is_some() => {}
            }
        }
    }
}

/// Completes once the caller has stopped waiting for the reply.
async fn abandoned<T>(reply: &RpcReplyPort<T>) {
    while !reply.is_closed() {
        tokio::time::sleep(LOOK).await;
    }
}

/// Acquires a slot for the tenant's job and holds it while `running` runs.
async fn in_turn<T>(
    places: &Arc<Places>,
    tenant: TenantId,
    job_id: JobId,
    running: impl Future<Output = T>,
) -> T {
    let _turn = places.turn_of(tenant, job_id).await;
    running.await
}

/// Runs a call. A timeout yields an unknown outcome.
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

/// Runs a call and records its outcome and duration in the metrics.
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

/// Runs a call and passes its output to the guards' observer. A cancelled call is not reported.
async fn watched(watch: Option<CallObserver>, running: impl Future<Output = ToolOutput>) -> ToolOutput {
    let output = running.await;
    if let Some(watch) = watch {
        watch(&output);
    }
    output
}

/// Runs or blocks a call according to the guards' ruling.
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
