//! The executor actor, which runs workers' tool calls with a concurrency limit and a per-call timeout.
//!
//! - Parent: `Node`, permanent.
//! - Talks to: a `Toolbox`.
//! - Survives a restart: nothing. A call in flight ends with an unknown outcome, which its worker records.
//!
//! Invariants:
//!
//! - Concurrent calls never exceed [`ConcurrencyLimits`](crate::gate::slots::ConcurrencyLimits), and waiting tenants are served
//!   fairly.
//! - Every accepted call gets a reply.
//! - A tool that panics or hangs fails only that call.
//! - A call never reaches the toolbox if a guard blocks it or if its result is in the [`result_cache`].

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use anthill_contracts::fault::AgentFailure;
use anthill_contracts::id::{JobId, TenantId};
use anthill_contracts::job::web;
use anthill_contracts::job::workspace::TOOLS;
use anthill_contracts::labels;
use anthill_contracts::ports::clock::Clock;
use anthill_contracts::ports::extractor::Extractor;
use anthill_contracts::ports::guards::{CallObserver, GuardDecision, Guards};
use anthill_contracts::ports::tool::{ToolCall, ToolContext, ToolOutput, Toolbox, WriteOutcome, WriteStep};
use anthill_contracts::ports::workspace::{Workspace, WorkspaceCommandConfig};
use anthill_otp::mailbox::{
    Envelope, Mailbox, MailboxBounds, MailboxError, MailboxPermit, RestartableMailbox,
};
use ractor::concurrency::JoinHandle;
use ractor::{Actor, ActorProcessingErr, ActorRef, RpcReplyPort};
use tokio::task::JoinSet;
use tracing::{Instrument as _, Span};

use self::result_cache::ToolResultCache;
use crate::gate::slots::{SlotPermit, SlotPool, SlotScheduler};
use crate::metrics;

mod result_cache;

/// Extra time that the executor allows beyond a bundle tool's timeout. The toolbox enforces that timeout itself, with a
/// more informative message.
const TIMEOUT_GRACE: Duration = Duration::from_secs(5);

/// Interval at which the executor checks whether an agent is still waiting for a bundle tool.
const ABANDON_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The executor's startup arguments.
#[derive(Clone)]
pub struct ExecutorArguments {
    pub toolbox: Arc<dyn Toolbox>,
    /// The scheduler that limits concurrent calls.
    pub slots: Arc<SlotScheduler>,
    /// Timeout for a call of one of the node's tools. A bundle tool sets its timeout in its definition.
    pub call_time_max: Duration,
    /// The guards to consult before each call, if any.
    pub guards: Option<Arc<dyn Guards>>,
}

impl ExecutorArguments {
    /// Creates arguments with limits that suit local file tools.
    pub fn new(toolbox: Arc<dyn Toolbox>, slots: Arc<SlotScheduler>) -> Self {
        Self {
            toolbox,
            slots,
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

    /// Maximum number of queued or running calls. The value exceeds the typical number of agents on a node. Further callers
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

    async fn request(&self, context: ToolContext, call: ToolCall) -> Result<ToolOutput, MailboxError> {
        let mailbox = self.current.get()?;
        // Waiting is not a tool failure. Every earlier call has a timeout, so this one eventually runs.
        let asked = mailbox.call_queued(|reply| ExecutorMessage::Run {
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
        let asked = self.request(context, call).await;
        asked.unwrap_or_else(|_| ToolOutput::unknown(format!("the tool `{tool}` crashed")))
    }

    /// Returns a workspace without files.
    pub(crate) fn empty_workspace(&self) -> Result<Arc<dyn Workspace>, AgentFailure> {
        let arguments = self.arguments.get();
        let arguments = arguments.ok_or_else(|| AgentFailure::defect("the executor has not started"))?;
        arguments
            .toolbox
            .workspace(&[], WorkspaceCommandConfig::default())
    }

    pub(crate) fn extractor(&self) -> Option<Arc<dyn Extractor>> {
        self.arguments.get()?.toolbox.extractor()
    }

    /// Waits for a slot in the pool for bundle tools. Returns `None` if the executor has not started.
    pub async fn acquire_write_slot(&self, context: &ToolContext) -> Option<SlotPermit> {
        let places = &self.arguments.get()?.slots.bundle_tools;
        Some(
            places
                .acquire_for_job(context.setting.tenant.clone(), context.job_id)
                .await,
        )
    }

    /// Sends or probes a write in the caller's task, so that it stops when the future is dropped. Guards and the cache do not apply.
    pub async fn write(&self, context: ToolContext, call: ToolCall, step: WriteStep) -> WriteOutcome {
        let Some(arguments) = self.arguments.get() else {
            return WriteOutcome::Blocked(AgentFailure::defect("the executor has not started"));
        };
        let label = labels::TOOLS.of_tenant(&context.setting.tenant, &call.tool);
        let clock = arguments.slots.clock();
        let started = clock.mono();
        let outcome = arguments.toolbox.write(context, call, step).await;
        if step == WriteStep::Send {
            // The agent counts the other outcomes when it records them. It never records this one.
            if matches!(outcome, WriteOutcome::Unknown(_)) {
                metrics::record_tool_call(Arc::clone(&label), "unknown");
            }
            metrics::record_tool_duration(label, clock.mono().saturating_sub(started));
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
    cache: ToolResultCache,
    running: JoinSet<()>,
}

impl Actor for Executor {
    type Msg = Envelope<ExecutorMessage>;
    type State = ExecutorState;
    type Arguments = ExecutorArguments;

    async fn pre_start(
        &self,
        _: ActorRef<Self::Msg>,
        arguments: ExecutorArguments,
    ) -> Result<ExecutorState, ActorProcessingErr> {
        for tool in arguments.toolbox.specs() {
            metrics::init_tool(&labels::TOOLS.of(&tool.name));
        }
        Ok(ExecutorState {
            cache: ToolResultCache::new(),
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
        answer_to: (RpcReplyPort<ToolOutput>, MailboxPermit),
    ) -> impl Future<Output = ()> + Send + use<> {
        let own = context.own.tools.get(&call.tool);
        let seconds = own.map(|tool| Duration::from_secs(u64::from(tool.seconds_max())));
        let copy = context
            .workspace
            .as_ref()
            .filter(|_| TOOLS.contains(&call.tool.as_str()));
        let seconds = seconds.or_else(|| Some(copy?.time_max()));
        let is_web = web::WEB_TOOLS.contains(&call.tool.as_str());
        let seconds = seconds.or(is_web.then_some(Duration::from_secs(web::SECONDS_MAX.into())));
        // A hallucinated tool name cannot exhaust the limited set of metric labels, because the agent rejects
        // such a call first.
        let label = labels::TOOLS.of_tenant(&context.setting.tenant, &call.tool);
        let turns = &self.arguments.slots;
        let clock = Arc::clone(turns.clock());
        let (places, time_max) = match seconds {
            Some(seconds) => (&turns.bundle_tools, seconds + TIMEOUT_GRACE),
            None => (&turns.tools, self.arguments.call_time_max),
        };
        let toolbox = Arc::clone(&self.arguments.toolbox);
        let places = Arc::clone(places);
        // Guards do not apply to built-in tools in a workspace, where a failed call may succeed after any
        // edit.
        let is_guarded = own.is_some() || context.workspace.is_none();
        let guards = self.arguments.guards.clone().filter(|_| is_guarded);
        let kept = self.cache.clone();
        async move {
            let (reply, _permit) = answer_to;
            let judged = guards.map(|service| service.judge(&context, &call));
            let (ruling, watch) = judged.unwrap_or((GuardDecision::Run, None));
            if matches!(ruling, GuardDecision::Blocked { .. }) {
                metrics::record_refused_action(&context.setting.tenant, "guard");
            }
            let key = result_cache::cache_key(&context, &mut call);
            let running = async move {
                // A call that waits for the result of an identical call does not occupy a slot.
                let tenant = context.setting.tenant.clone();
                let job_id = context.job_id;
                let running = with_observer(watch, run_with_timeout(&*toolbox, time_max, context, call));
                let running = with_slot(&places, tenant, job_id, with_metrics(&*clock, label, running));
                match key {
                    // Boxed, because this large future would otherwise also enlarge the future of every
                    // uncached call.
                    Some(key) => Box::pin(kept.get_or_run(key, running)).await,
                    None => running.await,
                }
            };
            tokio::select! {
                output = apply_ruling(ruling, running) => {
                    // The worker may have stopped, in which case the output is not needed.
                    let _ = reply.send(output);
                }
                // A bundle tool may run for a long time, so cancel its call if the agent has stopped.
                () = wait_until_abandoned(&reply), if seconds.is_some() => {}
            }
        }
    }
}

/// Completes once the caller has stopped waiting for the reply.
async fn wait_until_abandoned<T>(reply: &RpcReplyPort<T>) {
    while !reply.is_closed() {
        tokio::time::sleep(ABANDON_POLL_INTERVAL).await;
    }
}

/// Acquires a slot for the tenant's job and holds it while `running` runs.
async fn with_slot<T>(
    pool: &Arc<SlotPool>,
    tenant: TenantId,
    job_id: JobId,
    running: impl Future<Output = T>,
) -> T {
    let _turn = pool.acquire_for_job(tenant, job_id).await;
    running.await
}

/// Runs a call. A timeout yields an unknown outcome.
async fn run_with_timeout(
    toolbox: &dyn Toolbox,
    time_max: Duration,
    context: ToolContext,
    call: ToolCall,
) -> ToolOutput {
    let tool = call.tool.clone();
    let outcome = tokio::time::timeout(time_max, toolbox.run(context, call)).await;
    outcome.unwrap_or_else(|_| ToolOutput::unknown(format!("tool_timeout: `{tool}` ran for {time_max:?}")))
}

/// Runs a call and records its duration in the metrics.
async fn with_metrics(
    clock: &dyn Clock,
    tool: Arc<str>,
    running: impl Future<Output = ToolOutput>,
) -> ToolOutput {
    let started = clock.mono();
    let output = running.await;
    metrics::record_tool_duration(tool, clock.mono().saturating_sub(started));
    output
}

/// Runs a call and passes its output to the guards' observer. A cancelled call is not reported.
async fn with_observer(watch: Option<CallObserver>, running: impl Future<Output = ToolOutput>) -> ToolOutput {
    let output = running.await;
    if let Some(watch) = watch {
        watch(&output);
    }
    output
}

/// Runs or blocks a call according to the guards' ruling.
async fn apply_ruling(decision: GuardDecision, running: impl Future<Output = ToolOutput>) -> ToolOutput {
    match decision {
        GuardDecision::Run => running.await,
        GuardDecision::Blocked { output } => *output,
        GuardDecision::RunWarned { line } => {
            let mut output = running.await;
            output.text.push('\n');
            output.text.push_str(&line);
            output
        }
        GuardDecision::Probe(probe) => {
            let output = running.await;
            probe(&output);
            output
        }
    }
}

#[cfg(test)]
mod tests;
