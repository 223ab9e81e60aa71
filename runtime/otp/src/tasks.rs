//! Supervised tasks: loops that take no messages, such as that of a listener, as children of a `one_for_one` supervisor.
//!
//! A task that panics is begun anew, and its siblings go on; one that returns has done its work. The way rejected was a plain
//! `JoinSet`: there a loop that has panicked is gone without a trace, in a process that goes on for months.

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
use crate::tree::{ChildStart, StartError, SupervisorArguments, SupervisorHandle};

/// Tasks that are about to be supervised.
#[derive(Debug)]
pub struct Tasks(SupervisorArguments);

impl Tasks {
    /// None yet, for a supervisor of this name. It gives up at the fourth panic within a minute.
    pub fn new(name: &str, clock: Arc<dyn Clock>) -> Self {
        let spec = SupervisorSpec::new(name).auto_shutdown(AutoShutdown::AllSignificant);
        Self(SupervisorArguments::new(spec, clock))
    }

    /// Adds a task. For each of its lives `work` is given a clone of what it works with.
    #[must_use]
    pub fn with<T, F>(self, name: &str, with: T, work: impl Fn(T) -> F + Send + Sync + 'static) -> Self
    where
        T: Clone + Send + Sync + 'static,
        F: Future<Output = ()> + Send + 'static,
    {
        let spec = ChildSpec::worker(name).restart(Restart::Transient).significant();
        let start = ChildStart::actor(move |_| (Task, work(with.clone()).boxed()));
        Self(self.0.child(spec, start))
    }

    /// Begins all of them, in order. Fails where two have one name.
    pub async fn start(self) -> Result<TaskSupervisor, StartError> {
        let (handle, running) = SupervisorHandle::start(self.0).await?;
        let (alive, ended) = watch::channel(());
        let mut watching = JoinSet::new();
        watching.spawn(async move {
            // However it has ended, the tasks are gone.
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

/// The supervisor of some tasks. They end when it is dropped.
#[derive(Debug)]
pub struct TaskSupervisor {
    handle: SupervisorHandle,
    ended: watch::Receiver<()>,
    _watching: JoinSet<()>,
}

impl TaskSupervisor {
    /// Whether it is gone: all tasks have returned, or it has given up.
    pub fn has_ended(&self) -> bool {
        self.handle.has_ended()
    }

    /// Waits for that.
    pub async fn ended(&self) {
        // Nothing is ever sent: it fails when the sender is gone.
        let _ = self.ended.clone().changed().await;
    }

    /// Cuts off the tasks, and returns when all that they hold is dropped.
    pub async fn stop(&self) {
        self.handle.stop("its owner is stopping");
        self.ended().await;
    }
}

impl Drop for TaskSupervisor {
    fn drop(&mut self) {
        self.handle.stop("its owner has stopped");
    }
}

/// Stands for one life of a task, and ends as that does.
struct Task;

/// How a task has ended: with what it has panicked, if it has.
type TaskEnd = Result<(), Box<dyn Any + Send>>;

impl Actor for Task {
    type Msg = TaskEnd;
    type State = JoinSet<()>;
    type Arguments = BoxFuture<'static, ()>;

    async fn pre_start(
        &self,
        myself: ActorRef<TaskEnd>,
        work: Self::Arguments,
    ) -> Result<Self::State, ActorProcessingErr> {
        let mut running = JoinSet::new();
        running.spawn(async move {
            let end = AssertUnwindSafe(work).catch_unwind().await;
            // An actor that is being stopped need not hear of it.
            let _ = myself.send_message(end);
        });
        Ok(running)
    }

    async fn handle(
        &self,
        myself: ActorRef<TaskEnd>,
        end: TaskEnd,
        _: &mut Self::State,
    ) -> Result<(), ActorProcessingErr> {
        match end {
            Ok(()) => myself.stop(None),
            // So the supervisor hears of it as of the panic of any other child.
            Err(panic) => resume_unwind(panic),
        }
        Ok(())
    }

    async fn post_stop(
        &self,
        _: ActorRef<TaskEnd>,
        running: &mut Self::State,
    ) -> Result<(), ActorProcessingErr> {
        running.shutdown().await;
        Ok(())
    }
}

#[cfg(test)]
mod tests;
