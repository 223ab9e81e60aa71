//! Detached tasks, which keep running when their caller is cancelled.

use std::sync::{Arc, Mutex, PoisonError};

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use tokio::sync::oneshot;
use tokio::task::JoinSet;

/// A service's background tasks. Dropping the last clone aborts them, so a task must not hold a clone.
#[derive(Clone, Default)]
pub(super) struct DetachedTasks(Arc<Mutex<JoinSet<()>>>);

impl DetachedTasks {
    /// Returns a weak handle, as a function that upgrades it.
    pub(super) fn downgrade(&self) -> impl Fn() -> Option<Self> + Send + Sync + use<> {
        let weak = Arc::downgrade(&self.0);
        move || weak.upgrade().map(Self)
    }

    /// Runs `work` in the background.
    pub(super) fn spawn(&self, work: impl Future<Output = ()> + Send + 'static) {
        let mut tasks = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        while tasks.try_join_next().is_some() {}
        tasks.spawn(work);
    }

    /// Runs `work` to completion even if the caller stops waiting. `work` yields the result to return and a follow-up
    /// future, which continues in the background.
    pub(super) async fn run_detached<T, R>(
        &self,
        work: impl Future<Output = Result<(T, R), UserError>> + Send + 'static,
    ) -> Result<T, UserError>
    where
        T: Send + 'static,
        R: Future<Output = ()> + Send + 'static,
    {
        let (answer, answered) = oneshot::channel();
        // Box the future: it is large, and the task outlives it by the whole run of a job.
        let work = Box::pin(async { work.await.map(|(outcome, rest)| (outcome, Box::pin(rest))) });
        self.spawn(async move {
            match work.await {
                Ok((outcome, rest)) => {
                    drop(answer.send(Ok(outcome)));
                    rest.await;
                }
                Err(problem) => drop(answer.send(Err(problem))),
            }
        });
        let lost = || UserError::new(&codes::DEFECT, "the operation ended without a result");
        answered.await.unwrap_or_else(|_| Err(lost()))
    }
}
