//! The supervisor actor, which keeps its children alive according to its spec.
//!
//! - Parent: another supervisor, or none.
//! - Uses: ractor's stop, kill and links to control its children, and [`SupervisorEvent`]s to notify its owner.
//! - State after a restart: none. A restarted supervisor starts its static children again.
//! - Invariants: the handler never waits, because starts, stops and timers run in linked tasks; a child is restarted
//!   only after its task has finished; no child outlives its supervisor.
//!
//! [`SupervisorMachine`] makes all decisions, and this module performs them. The ordered shutdown runs
//! in `post_stop`, so that it applies however the actor is stopped; ractor itself would kill the children. If the
//! supervisor is killed, ractor kills all linked actors, and the linked tasks are aborted.

mod child_start;
mod exit_class;
mod linked;
mod shell;

use std::fmt;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use anthill_contracts::ports::clock::Clock;
use ractor::concurrency::JoinHandle;
use ractor::{
    Actor, ActorCell, ActorProcessingErr, ActorRef, ActorStatus, RpcReplyPort, SpawnErr, SupervisionEvent,
};
use shell::SupervisorShell;

use crate::child_spec::{ChildId, ChildSpec, SpecError, SupervisorSpec};
use crate::mailbox::{Envelope, Mailbox, MailboxBounds, MailboxError};
use crate::names::{NameLease, NameRegistry};
use crate::strategy::{
    ChildCommand, ChildCounts, ChildReport, CommandError, SupervisorEvent, SupervisorMachine,
    SupervisorOutcome,
};

pub use child_start::{StartContext, StartError, StartFn, StartedChild};

/// A callback for supervisor events. It runs inside the supervisor's actor and must not block.
pub type EventSink = Arc<dyn Fn(SupervisorEvent) + Send + Sync>;

/// The configuration of a supervisor. Cloned for each start if the supervisor is itself a child.
#[derive(Clone)]
pub struct SupervisorArguments {
    spec: SupervisorSpec,
    children: Vec<(ChildSpec, StartFn)>,
    clock: Arc<dyn Clock>,
    seed: u64,
    events: Option<EventSink>,
    name: Option<(NameRegistry, String)>,
    bounds: MailboxBounds,
}

impl SupervisorArguments {
    /// Creates the arguments for a supervisor without children.
    pub fn new(spec: SupervisorSpec, clock: Arc<dyn Clock>) -> Self {
        let bounds = MailboxBounds::default();
        Self {
            spec,
            children: Vec::new(),
            clock,
            seed: 0,
            events: None,
            name: None,
            bounds,
        }
    }

    /// Appends a static child.
    #[must_use]
    pub fn child(mut self, spec: ChildSpec, start: StartFn) -> Self {
        self.children.push((spec, start));
        self
    }

    /// Sets the seed for the backoff jitter.
    #[must_use]
    pub fn seed(self, seed: u64) -> Self {
        Self { seed, ..self }
    }

    /// Sets the callback for events.
    #[must_use]
    pub fn events(self, sink: impl Fn(SupervisorEvent) + Send + Sync + 'static) -> Self {
        Self {
            events: Some(Arc::new(sink)),
            ..self
        }
    }

    /// Registers the [`SupervisorHandle`] under `name` for the supervisor's lifetime.
    #[must_use]
    pub fn named(self, names: &NameRegistry, name: impl Into<String>) -> Self {
        Self {
            name: Some((names.clone(), name.into())),
            ..self
        }
    }

    /// Sets the mailbox capacity.
    #[must_use]
    pub fn bounds(self, bounds: MailboxBounds) -> Self {
        Self { bounds, ..self }
    }
}

impl fmt::Debug for SupervisorArguments {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SupervisorArguments")
            .field("spec", &self.spec)
            .field("children", &self.children)
            .finish_non_exhaustive()
    }
}

/// An error from a command to a supervisor.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SupervisorError {
    /// The command was not delivered, or the reply timed out.
    #[error(transparent)]
    Mailbox(#[from] MailboxError),
    /// The command was rejected or failed.
    #[error(transparent)]
    Command(#[from] CommandError),
}

/// A handle for controlling and inspecting a supervisor.
#[derive(Debug, Clone)]
pub struct SupervisorHandle {
    mailbox: Mailbox<SupervisorMessage>,
    cell: ActorCell,
}

impl SupervisorHandle {
    /// Starts a root supervisor, and returns once its static children have started. If one fails to start, the earlier
    /// ones are stopped again. The returned task finishes when the supervisor exits.
    pub async fn start(arguments: SupervisorArguments) -> Result<(Self, JoinHandle<()>), StartError> {
        let (arguments, slot) = with_handle_slot(arguments);
        let (actor, task) = Supervisor::spawn(None, Supervisor, arguments).await?;
        Ok((Self::from_slot(&slot, &actor), task))
    }

    /// Starts a supervisor linked to `parent`. Most callers use [`StartFn::supervisor`] instead.
    pub async fn start_linked(
        parent: &ActorCell,
        arguments: SupervisorArguments,
    ) -> Result<(Self, StartedChild), StartError> {
        let (arguments, slot) = with_handle_slot(arguments);
        let (actor, task) = Supervisor::spawn_linked(None, Supervisor, arguments, parent.clone()).await?;
        Ok((
            Self::from_slot(&slot, &actor),
            StartedChild::new(actor.get_cell(), task),
        ))
    }

    /// Appends a child and starts it, like OTP's `start_child`. A failed start returns the error and has no other
    /// effect. After `TimedOut` the start may still succeed; check with [`Self::which_children`].
    pub async fn start_child(
        &self,
        spec: ChildSpec,
        start: StartFn,
        deadline: Duration,
    ) -> Result<(), SupervisorError> {
        self.command(ChildCommand::Add { spec, payload: start }, deadline)
            .await
    }

    /// Stops a child and keeps its spec, unless it is temporary. Returns once the child has exited.
    pub async fn terminate_child(&self, id: &ChildId, deadline: Duration) -> Result<(), SupervisorError> {
        self.command(ChildCommand::Terminate { id: id.clone() }, deadline)
            .await
    }

    /// Starts a child that is down.
    pub async fn restart_child(&self, id: &ChildId, deadline: Duration) -> Result<(), SupervisorError> {
        self.command(ChildCommand::Restart { id: id.clone() }, deadline)
            .await
    }

    /// Removes a child that is down.
    pub async fn delete_child(&self, id: &ChildId, deadline: Duration) -> Result<(), SupervisorError> {
        self.command(ChildCommand::Delete { id: id.clone() }, deadline)
            .await
    }

    /// Lists all children in start order.
    pub async fn which_children(&self, deadline: Duration) -> Result<Vec<ChildReport>, MailboxError> {
        self.mailbox
            .call_control(|reply| SupervisorMessage::GetChildren { reply }, deadline)
            .await
    }

    pub async fn count_children(&self, deadline: Duration) -> Result<ChildCounts, MailboxError> {
        self.mailbox
            .call_control(|reply| SupervisorMessage::GetCounts { reply }, deadline)
            .await
    }

    /// Starts an orderly shutdown, which follows the spec's stop order and each child's shutdown policy.
    pub fn stop(&self, reason: &str) {
        self.cell
            .stop(Some(format!("{}: {reason}", exit_class::SHUTDOWN)));
    }

    /// Kills the supervisor and, through the links, all its descendants, without an orderly shutdown.
    pub fn kill(&self) {
        self.cell.kill();
    }

    /// Whether the supervisor and all its descendants have exited.
    pub fn has_ended(&self) -> bool {
        self.cell.get_status() == ActorStatus::Stopped
    }

    /// Waits up to `deadline` for the supervisor to exit, and fails with `TimedOut` otherwise.
    pub async fn wait(&self, deadline: Duration) -> Result<(), MailboxError> {
        self.cell
            .wait(Some(deadline))
            .await
            .map_err(|_| MailboxError::TimedOut)
    }

    async fn command(
        &self,
        command: ChildCommand<StartFn>,
        deadline: Duration,
    ) -> Result<(), SupervisorError> {
        let ask = |reply| SupervisorMessage::Command { command, reply };
        // Use the data lane. On the control lane, a stop could overtake the start of the same child.
        Ok(self.mailbox.call(ask, deadline).await??)
    }

    fn from_slot(slot: &HandleSlot, actor: &ActorRef<Envelope<SupervisorMessage>>) -> Self {
        let mailbox = slot
            .get()
            .expect("`pre_start` fills the slot before it returns")
            .clone();
        Self {
            mailbox,
            cell: actor.get_cell(),
        }
    }
}

/// The cell through which `pre_start` hands the actor's mailbox to the caller that spawned it.
type HandleSlot = Arc<OnceLock<Mailbox<SupervisorMessage>>>;

fn with_handle_slot(arguments: SupervisorArguments) -> ((SupervisorArguments, HandleSlot), HandleSlot) {
    let slot = HandleSlot::default();
    ((arguments, Arc::clone(&slot)), slot)
}

/// The messages that a supervisor handles.
#[derive(Debug)]
enum SupervisorMessage {
    /// Runs a command, and replies when it has finished.
    Command {
        command: ChildCommand<StartFn>,
        reply: RpcReplyPort<Result<(), CommandError>>,
    },
    GetChildren {
        reply: RpcReplyPort<Vec<ChildReport>>,
    },
    GetCounts {
        reply: RpcReplyPort<ChildCounts>,
    },
    /// A linked task has added an event to the inbox.
    Wakeup,
}

/// The reason why a supervisor failed to start.
#[derive(Debug, thiserror::Error)]
enum InitError {
    #[error("the spec is invalid")]
    Spec(#[from] SpecError),
    #[error("child {child} did not start: {error}")]
    Child { child: ChildId, error: String },
    #[error("it was stopped while it was starting")]
    Stopped,
}

struct Supervisor;

struct SupervisorState {
    shell: SupervisorShell,
    _lease: Option<NameLease>,
}

impl Actor for Supervisor {
    type Msg = Envelope<SupervisorMessage>;
    type State = SupervisorState;
    type Arguments = (SupervisorArguments, HandleSlot);

    async fn pre_start(
        &self,
        myself: ActorRef<Self::Msg>,
        (arguments, slot): Self::Arguments,
    ) -> Result<Self::State, ActorProcessingErr> {
        let machine = SupervisorMachine::new(arguments.spec.clone(), arguments.children.clone())
            .map_err(InitError::from)?;
        let mailbox = slot
            .get_or_init(|| Mailbox::new(myself.clone(), arguments.bounds))
            .clone();
        let handle = SupervisorHandle {
            mailbox,
            cell: myself.get_cell(),
        };
        let lease = match &arguments.name {
            Some((names, name)) => Some(names.claim(name, handle).await),
            None => None,
        };
        let mut shell = SupervisorShell::new(machine, myself, &arguments);
        match shell.init().await {
            None => Ok(SupervisorState { shell, _lease: lease }),
            Some(SupervisorOutcome::InitFailed { child, error }) => {
                Err(InitError::Child { child, error }.into())
            }
            Some(SupervisorOutcome::Escalated(escalation)) => Err(escalation.into()),
            Some(SupervisorOutcome::Stopped { .. } | SupervisorOutcome::AutoShutdown { .. }) => {
                Err(InitError::Stopped.into())
            }
        }
    }

    async fn handle(
        &self,
        myself: ActorRef<Self::Msg>,
        mail: Self::Msg,
        state: &mut Self::State,
    ) -> Result<(), ActorProcessingErr> {
        for (message, _permit) in mail.open() {
            match message {
                SupervisorMessage::Command { command, reply } => state.shell.on_command(command, reply),
                SupervisorMessage::GetChildren { reply } => {
                    send_reply(reply, state.shell.machine().which_children());
                }
                SupervisorMessage::GetCounts { reply } => {
                    send_reply(reply, state.shell.machine().count_children());
                }
                SupervisorMessage::Wakeup => state.shell.on_wakeup(),
            }
        }
        match state.shell.take_outcome() {
            None => {}
            Some(SupervisorOutcome::Escalated(escalation)) => return Err(escalation.into()),
            Some(SupervisorOutcome::AutoShutdown { child }) => {
                myself.stop(Some(format!("{}: {child} has exited", exit_class::SHUTDOWN)));
            }
            Some(SupervisorOutcome::Stopped { reason }) => {
                myself.stop(Some(format!("{}: {reason}", exit_class::SHUTDOWN)));
            }
            Some(SupervisorOutcome::InitFailed { child, error }) => {
                return Err(InitError::Child { child, error }.into());
            }
        }
        Ok(())
    }

    async fn handle_supervisor_evt(
        &self,
        _: ActorRef<Self::Msg>,
        event: SupervisionEvent,
        state: &mut Self::State,
    ) -> Result<(), ActorProcessingErr> {
        match event {
            SupervisionEvent::ActorTerminated(cell, _, reason) => {
                let exit = exit_class::from_termination(reason.as_deref());
                state.shell.on_exit_reported(cell.get_id(), exit);
            }
            SupervisionEvent::ActorFailed(cell, error) => {
                state
                    .shell
                    .on_exit_reported(cell.get_id(), exit_class::from_failure(&error));
            }
            SupervisionEvent::ActorStarted(_) | SupervisionEvent::ProcessGroupChanged(_) => {}
        }
        Ok(())
    }

    async fn post_stop(
        &self,
        _: ActorRef<Self::Msg>,
        state: &mut Self::State,
    ) -> Result<(), ActorProcessingErr> {
        state.shell.stop_all().await;
        Ok(())
    }
}

fn send_reply<T>(reply: RpcReplyPort<T>, value: T) {
    // The caller may have stopped waiting, which is not an error.
    let _ = reply.send(value);
}

impl From<SpecError> for StartError {
    fn from(error: SpecError) -> Self {
        Self::Spawn(SpawnErr::StartupFailed(error.into()))
    }
}

#[cfg(test)]
mod tests;
