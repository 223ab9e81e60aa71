//! Work that its caller cannot break off.

use std::sync::{Arc, Mutex, PoisonError};

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use tokio::sync::oneshot;
use tokio::task::JoinSet;

/// The tasks of a service. With its last clone they are aborted, so no task may hold one.
#[derive(Clone, Default)]
pub(super) struct Tasks(Arc<Mutex<JoinSet<()>>>);

impl Tasks {
    /// Returns a way to the tasks that does not keep them alive.
    pub(super) fn downgrade(&self) -> impl Fn() -> Option<Self> + Send + Sync + use<> {
        let weak = Arc::downgrade(&self.0);
        move || weak.upgrade().map(Self)
    }

    /// Has something done beside everything else.
    pub(super) fn spawn(&self, work: impl Future<Output = ()> + Send + 'static) {
        let mut tasks = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        while tasks.try_join_next().is_some() {}
        tasks.spawn(work);
    }

    /// Carries work out to its end, also where the caller stops to wait. Answers what comes of it; what belongs to the
    /// outcome and takes longer goes on behind the answer.
    pub(super) async fn carry_out<T, R>(
        &self,
        work: impl Future<Output = Result<(T, R), UserError>> + Send + 'static,
    ) -> Result<T, UserError>
    where
        T: Send + 'static,
        R: Future<Output = ()> + Send + 'static,
    {
        let (answer, answered) = oneshot::channel();
        // The work is large, and the task outlives it by the whole run of a job.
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
