//! Start functions, with which a supervisor spawns its children.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use ractor::concurrency::JoinHandle;
use ractor::{Actor, ActorCell, ActorRef, SpawnErr};

use super::{SupervisorArguments, SupervisorHandle};
use crate::strategy::Incarnation;

/// A function that starts a child. It is called again for each restart.
///
/// It must link the child to [`StartContext::supervisor`], as [`StartContext::spawn`] does. It runs in its own task, so
/// it may take up to `start_within` without blocking siblings or commands. A panic counts as a failed start.
#[derive(Clone)]
pub struct StartFn(Arc<dyn Fn(StartContext) -> StartFuture + Send + Sync>);

type StartFuture = BoxFuture<'static, Result<StartedChild, StartError>>;

impl StartFn {
    /// Wraps an arbitrary start function.
    pub fn new<F, T>(start: F) -> Self
    where
        F: Fn(StartContext) -> T + Send + Sync + 'static,
        T: Future<Output = Result<StartedChild, StartError>> + Send + 'static,
    {
        Self(Arc::new(move |ctx| Box::pin(start(ctx))))
    }

    /// Spawns the actor that `make` returns, calling `make` for each start.
    pub fn actor<A, F>(make: F) -> Self
    where
        A: Actor,
        F: Fn(&StartContext) -> (A, A::Arguments) + Send + Sync + 'static,
    {
        let make = Arc::new(make);
        Self::new(move |ctx| {
            let make = Arc::clone(&make);
            async move {
                let (actor, arguments) = make(&ctx);
                let (_, started) = ctx.spawn(actor, arguments).await?;
                Ok(started)
            }
        })
    }

    /// Starts a child supervisor, which counts as started once its static children have started.
    pub fn supervisor(arguments: SupervisorArguments) -> Self {
        Self::new(move |ctx| {
            let arguments = arguments.clone();
            async move {
                let (_, started) = SupervisorHandle::start_linked(&ctx.supervisor, arguments).await?;
                Ok(started)
            }
        })
    }

    pub(super) fn call(&self, ctx: StartContext) -> StartFuture {
        (self.0)(ctx)
    }
}

impl fmt::Debug for StartFn {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ChildStart")
    }
}

/// The argument of a start function.
#[derive(Debug, Clone)]
pub struct StartContext {
    /// The parent to link to.
    pub supervisor: ActorCell,
    pub incarnation: Incarnation,
}

impl StartContext {
    /// Spawns an actor linked to the supervisor, and waits for its `pre_start`.
    pub async fn spawn<A: Actor>(
        &self,
        actor: A,
        arguments: A::Arguments,
    ) -> Result<(ActorRef<A::Msg>, StartedChild), StartError> {
        let (actor, task) = A::spawn_linked(None, actor, arguments, self.supervisor.clone()).await?;
        let started = StartedChild {
            cell: actor.get_cell(),
            task,
        };
        Ok((actor, started))
    }
}

/// A running child.
#[derive(Debug)]
pub struct StartedChild {
    pub(super) cell: ActorCell,
    pub(super) task: JoinHandle<()>,
}

impl StartedChild {
    /// Wraps the result of `spawn_linked`.
    pub fn new(cell: ActorCell, task: JoinHandle<()>) -> Self {
        Self { cell, task }
    }
}

/// Why a child did not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The actor failed in `pre_start`.
    #[error("{0}")]
    Spawn(#[from] SpawnErr),
    /// The start function failed before spawning an actor.
    #[error(transparent)]
    Failed(Box<dyn std::error::Error + Send + Sync>),
    /// The start function panicked.
    #[error("the start function panicked: {0}")]
    Panicked(String),
    /// The start took longer than `start_within`.
    #[error("it took longer than {0:?}")]
    TimedOut(Duration),
}
