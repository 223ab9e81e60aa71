//! Supervised tasks: loops that receive no messages, such as a listener's, run as children of a `one_for_one`
//! supervisor.
//!
//! A task that panics is restarted without affecting its siblings. A task that returns is finished. A plain `JoinSet`
//! is not used, because a loop that panicked would silently vanish from a process that runs for months.

use std::any::Any;
use std::panic::{AssertUnwindSafe, resume_unwind};
use std::sync::Arc;

use anthill_contracts::ports::clock::Clock;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use ractor::{Actor, ActorProcessingErr, ActorRef};
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::child_spec::{AutoShutdown, ChildSpec, Restart, SupervisorSpec};
use crate::tree::{StartError, StartFn, SupervisorArguments, SupervisorHandle};

/// A builder for a set of supervised tasks.
#[derive(Debug)]
pub struct TaskSupervisorBuilder(SupervisorArguments);

impl TaskSupervisorBuilder {
    /// Creates an empty set for a supervisor called `name`. The supervisor gives up at the fourth panic within a
    /// minute.
    pub fn new(name: &str, clock: Arc<dyn Clock>) -> Self {
        let spec = SupervisorSpec::new(name).auto_shutdown(AutoShutdown::AllSignificant);
        Self(SupervisorArguments::new(spec, clock))
    }

    /// Adds a task. On each start, `work` is called with a clone of `with`.
    #[must_use]
    pub fn task<T, F>(self, name: &str, with: T, work: impl Fn(T) -> F + Send + Sync + 'static) -> Self
    where
        T: Clone + Send + Sync + 'static,
        F: Future<Output = ()> + Send + 'static,
    {
        let spec = ChildSpec::worker(name).restart(Restart::Transient).significant();
        let start = StartFn::actor(move |_| (TaskActor, work(with.clone()).boxed()));
        Self(self.0.child(spec, start))
    }

    /// Starts all tasks in order. Fails if two have the same name.
    pub async fn start(self) -> Result<TaskSupervisor, StartError> {
        let (handle, running) = SupervisorHandle::start(self.0).await?;
        let (alive, ended) = watch::channel(());
        let mut watching = JoinSet::new();
        watching.spawn(async move {
            // However the supervisor exited, its tasks are gone.
            let _ = running.await;
            drop(alive);
        });
        Ok(TaskSupervisor {
            handle,
            ended,
            _watching: watching,
        })
    }
}

/// The supervisor of a set of tasks. Dropping it stops them.
#[derive(Debug)]
pub struct TaskSupervisor {
    handle: SupervisorHandle,
    ended: watch::Receiver<()>,
    _watching: JoinSet<()>,
}

impl TaskSupervisor {
    /// Whether the supervisor has exited, because all tasks returned or it gave up.
    pub fn has_ended(&self) -> bool {
        self.handle.has_ended()
    }

    /// Waits until the supervisor has exited.
    pub async fn wait_until_ended(&self) {
        // Nothing is ever sent on this channel, so `changed` returns only when the sender is dropped.
        let _ = self.ended.clone().changed().await;
    }

    /// Aborts the tasks, and returns once everything that they own has been dropped.
    pub async fn stop(&self) {
        self.handle.stop("its owner is stopping");
        self.wait_until_ended().await;
    }
}

impl Drop for TaskSupervisor {
    fn drop(&mut self) {
        self.handle.stop("its owner has stopped");
    }
}

/// An actor that wraps one execution of a task. It exits normally if the task returns, and fails if the task panics.
struct TaskActor;

/// The result of a task. The error is the panic payload.
type TaskResult = Result<(), Box<dyn Any + Send>>;

impl Actor for TaskActor {
    type Msg = TaskResult;
    type State = JoinSet<()>;
    type Arguments = BoxFuture<'static, ()>;

    async fn pre_start(
        &self,
        myself: ActorRef<TaskResult>,
        work: Self::Arguments,
    ) -> Result<Self::State, ActorProcessingErr> {
        let mut running = JoinSet::new();
        running.spawn(async move {
            let end = AssertUnwindSafe(work).catch_unwind().await;
            // If the actor is already stopping, the result is not needed.
            let _ = myself.send_message(end);
        });
        Ok(running)
    }

    async fn handle(
        &self,
        myself: ActorRef<TaskResult>,
        end: TaskResult,
        _: &mut Self::State,
    ) -> Result<(), ActorProcessingErr> {
        match end {
            Ok(()) => myself.stop(None),
            // Rethrow, so that the supervisor sees this like any other child's panic.
            Err(panic) => resume_unwind(panic),
        }
        Ok(())
    }

    async fn post_stop(
        &self,
        _: ActorRef<TaskResult>,
        running: &mut Self::State,
    ) -> Result<(), ActorProcessingErr> {
        running.shutdown().await;
        Ok(())
    }
}

#[cfg(test)]
mod tests;
