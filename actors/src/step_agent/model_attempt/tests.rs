//! Tests that a model request is journaled before it is sent.

use anthill_contracts::id::JobId;
use anthill_contracts::ports::model::ImmediateScheduler;
use anthill_contracts::trace::JobTrace;
use futures::poll;
use tokio::sync::Semaphore;

use super::*;

/// The turns of the first step of a job, and what is set when its lead has put on record that it is asked. Each time that the
/// lead is told, `told` gets a permit.
fn turns_of_step(
    inner: Arc<dyn RequestScheduler>,
    told: &Arc<Semaphore>,
) -> (JournalingAdmission, Arc<SetOnce<()>>) {
    let told = Arc::clone(told);
    let recorded = Arc::new(SetOnce::new());
    let step = ModelAttemptContext {
        is_for_row: false,
        retry: Retry::default(),
        fallback: None,
        span: JobTrace::new(JobId::new(1, 1), None).job(JobId::new(1, 1), 0),
        on_sending: Box::new(move |_| told.add_permits(1)),
        recorded: Arc::clone(&recorded),
    };
    (
        JournalingAdmission {
            is_announced: Once::new(),
            lowered: None,
            inner,
            step,
        },
        recorded,
    )
}

#[tokio::test]
async fn a_request_is_sent_only_once_journaled() {
    let told = Arc::new(Semaphore::new(0));
    let (turns, recorded) = turns_of_step(Arc::new(ImmediateScheduler), &told);
    drop(turns.next().await);
    assert_eq!(
        told.available_permits(),
        1,
        "the lead hears of it before it has a place"
    );
    let mut waiting = turns.on_record();
    assert!(poll!(&mut waiting).is_pending());
    recorded.set(()).expect("it is set once");
    waiting.await;
    drop(turns.next().await);
    turns.on_record().await;
    assert_eq!(
        told.available_permits(),
        1,
        "other tries are those of the same request"
    );
}
