//! Tests of requests to a knowledge actor that never replies.

use anthill_contracts::ports::clock::SystemClock;
use anthill_contracts::ports::fleet::PeerEvents;
use anthill_store::MemoryKnowledge;
use ractor::ActorProcessingErr;
use tokio::time::timeout;

use super::*;

/// Takes every question, and answers none.
struct Silent;

impl Actor for Silent {
    type Msg = Envelope<KnowledgeMessage>;
    type State = Vec<Envelope<KnowledgeMessage>>;
    type Arguments = ();

    async fn pre_start(&self, _: ActorRef<Self::Msg>, (): ()) -> Result<Self::State, ActorProcessingErr> {
        Ok(Vec::new())
    }

    async fn handle(
        &self,
        _: ActorRef<Self::Msg>,
        mail: Self::Msg,
        taken: &mut Self::State,
    ) -> Result<(), ActorProcessingErr> {
        taken.push(mail);
        Ok(())
    }
}

/// The way to such a knowledge.
async fn silent() -> KnowledgeHandle {
    let store = Arc::new(MemoryKnowledge::default());
    let arguments = KnowledgeArguments::new(store, Arc::new(SystemClock::new()), 42);
    let handle = KnowledgeHandle::unbound(&arguments);
    let (actor, _) = Actor::spawn(None, Silent, ()).await.expect("it starts");
    handle.bind(actor);
    handle
}

#[tokio::test(start_paused = true)]
async fn peer_messages_do_not_use_request_capacity() {
    let handle = silent().await;
    for _ in 0..=PEER_MESSAGES_MAX.max(KnowledgeHandle::WAITING_MAX) {
        handle.arrived(1, Vec::new());
    }
    let arrivals = handle.peer_mailbox.get().expect("it is bound");
    assert_eq!(arrivals.backlog(), PEER_MESSAGES_MAX);
    let asked = timeout(Duration::from_secs(1), handle.cut(JobId::new(1, 1))).await;
    assert!(asked.is_err(), "it waits for its answer");
}

#[tokio::test(start_paused = true)]
async fn pending_requests_are_limited_and_time_out() {
    let handle = silent().await;
    let job_id = JobId::new(1, 1);
    let asked = (0..KnowledgeHandle::WAITING_MAX).map(|_| handle.cut(job_id));
    let mut waiting = std::pin::pin!(futures::future::join_all(asked));
    let second = Duration::from_secs(1);
    let early = timeout(CALL_TIME_MAX.saturating_sub(second), waiting.as_mut()).await;
    assert!(early.is_err(), "an answer may still come");
    assert_eq!(handle.cut(job_id).await, Err(KnowledgeError::Busy));
    let answers = timeout(2 * second, waiting).await.expect("they wait no longer");
    assert!(answers.iter().all(|answer| *answer == Err(KnowledgeError::Away)));
}
