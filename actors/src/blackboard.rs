//! The blackboard actor, which owns a job's artifacts. The job's agents post and read versions.
//!
//! - Parent: `Lead`, which restarts it from the journal.
//! - Talks to: no other actor.
//! - Survives a restart: everything in the journal. A version that was not yet reported to the lead is posted again.
//! - Invariants: see [`board::BlackboardState`]. A version is visible only after the lead has journaled it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anthill_contracts::id::ArtifactId;
use anthill_contracts::job::artifact::ArtifactVersion;
use anthill_otp::mailbox::{Envelope, Mailbox, MailboxBounds, MailboxError, RestartableMailbox};
use board::{BlackboardState, PostError};
use ractor::concurrency::oneshot;
use ractor::{Actor, ActorCell, ActorProcessingErr, ActorRef, RpcReplyPort};

use crate::metrics;

pub mod board;
pub mod edits;

/// Timeout for a call to the blackboard, including any restarts.
const CALL_TIME_MAX: Duration = Duration::from_secs(30);

/// Delay before retrying a call while the blackboard is restarting.
const RETRY_INTERVAL: Duration = Duration::from_millis(5);

/// Maximum number of blackboard crashes that one request may cause. Crashes before the request is dequeued do not count.
const CRASHES_MAX: u32 = 3;

/// Mailbox capacity: enough for one request per agent, plus the lead's notifications of journaled versions.
const MAILBOX_CAPACITY: usize = 65_536;

/// A handle to a job's blackboard. It remains valid when the actor restarts.
#[derive(Clone, Default)]
pub struct BlackboardHandle {
    current: RestartableMailbox<BlackboardMessage>,
}

/// An error from posting to or reading from the blackboard.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BlackboardError {
    /// The blackboard rejected the version.
    #[error(transparent)]
    Rejected(#[from] PostError),
    /// The blackboard did not reply.
    #[error("the blackboard is unavailable: {0}")]
    Unavailable(#[from] MailboxError),
}

impl BlackboardHandle {
    /// Returns the number of messages in the blackboard's mailbox.
    pub fn backlog(&self) -> usize {
        self.current.backlog()
    }

    /// Spawns a blackboard with the journaled `versions`, links it to `lead`, and binds this handle to it.
    pub async fn open(
        &self,
        versions: Vec<Arc<ArtifactVersion>>,
        lead: ActorCell,
    ) -> Result<ActorCell, ractor::SpawnErr> {
        let (actor, _) = Actor::spawn_linked(None, Blackboard, versions, lead).await?;
        let cell = actor.get_cell();
        let bounds = MailboxBounds {
            data: MAILBOX_CAPACITY,
            control: 4,
        };
        self.current.bind(Mailbox::new(actor, bounds));
        Ok(cell)
    }

    /// Notifies the blackboard that `version` is journaled. A closed mailbox is not an error, because the next
    /// blackboard is restored from the journal.
    pub fn record(&self, version: Arc<ArtifactVersion>) -> Result<(), MailboxError> {
        match self
            .current
            .get()?
            .try_send(BlackboardMessage::Record { version })
        {
            Err(MailboxError::Closed) => Ok(()),
            told => told,
        }
    }

    /// Posts a version and returns the version now stored under its key.
    pub async fn post(&self, version: Arc<ArtifactVersion>) -> Result<Arc<ArtifactVersion>, BlackboardError> {
        let post = |reply| BlackboardMessage::Post {
            version: Arc::clone(&version),
            reply,
        };
        Ok(self.request(post).await??)
    }

    /// Returns the journaled versions of an artifact, oldest first.
    pub async fn history(
        &self,
        artifact_id: ArtifactId,
    ) -> Result<Vec<Arc<ArtifactVersion>>, BlackboardError> {
        let history = |reply| BlackboardMessage::History { artifact_id, reply };
        Ok(self.request(history).await?)
    }

    /// Sends a request, and retries it if the blackboard crashes before replying. All requests are idempotent.
    async fn request<R: Send + 'static>(
        &self,
        build: impl Fn(TrackedReplyPort<R>) -> BlackboardMessage,
    ) -> Result<R, MailboxError> {
        let answered = async {
            let mut deaths = 0;
            loop {
                let (tx, rx) = oneshot();
                let is_taken = Arc::<AtomicBool>::default();
                let reply = TrackedReplyPort {
                    port: tx.into(),
                    is_started: Arc::clone(&is_taken),
                };
                let sent = self
                    .current
                    .get()
                    .and_then(|mailbox| mailbox.try_send(build(reply)));
                match sent {
                    Ok(()) => match rx.await {
                        Ok(answer) => return Ok(answer),
                        Err(_) if !is_taken.load(Ordering::SeqCst) => {}
                        Err(_) if deaths + 1 == CRASHES_MAX => return Err(MailboxError::Closed),
                        Err(_) => deaths += 1,
                    },
                    Err(MailboxError::Closed) => {}
                    Err(error) => return Err(error),
                }
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
        };
        tokio::time::timeout(CALL_TIME_MAX, answered)
            .await
            .unwrap_or(Err(MailboxError::TimedOut))
    }
}

/// A reply port that records whether the blackboard has started to handle the request.
struct TrackedReplyPort<R> {
    port: RpcReplyPort<R>,
    is_started: Arc<AtomicBool>,
}

impl<R> TrackedReplyPort<R> {
    /// Marks the request as started, so that a crash from now on is attributed to it, and returns the port.
    fn start(self) -> RpcReplyPort<R> {
        self.is_started.store(true, Ordering::SeqCst);
        self.port
    }
}

enum BlackboardMessage {
    Post {
        version: Arc<ArtifactVersion>,
        reply: TrackedReplyPort<Result<Arc<ArtifactVersion>, PostError>>,
    },
    /// Reports that a version is journaled.
    Record { version: Arc<ArtifactVersion> },
    /// Requests the versions of an artifact.
    History {
        artifact_id: ArtifactId,
        reply: TrackedReplyPort<Vec<Arc<ArtifactVersion>>>,
    },
}

struct Blackboard;

impl Actor for Blackboard {
    type Msg = Envelope<BlackboardMessage>;
    type State = BlackboardState;
    type Arguments = Vec<Arc<ArtifactVersion>>;

    async fn pre_start(
        &self,
        _: ActorRef<Self::Msg>,
        versions: Vec<Arc<ArtifactVersion>>,
    ) -> Result<BlackboardState, ActorProcessingErr> {
        BlackboardState::restore(versions).map_err(Into::into)
    }

    async fn handle(
        &self,
        _: ActorRef<Self::Msg>,
        mail: Self::Msg,
        board: &mut BlackboardState,
    ) -> Result<(), ActorProcessingErr> {
        for (message, _permit) in mail.open() {
            match message {
                // The caller may have stopped. The agent that replaces it posts again under the same key, or
                // reads again.
                BlackboardMessage::Post { version, reply } => {
                    let port = reply.start();
                    drop(port.send(board.post(&version)));
                }
                BlackboardMessage::History { artifact_id, reply } => {
                    let port = reply.start();
                    drop(port.send(board.history(artifact_id).to_vec()));
                }
                // A version that does not extend its chain means that this state is incomplete, so fail and restart
                // from the journal.
                BlackboardMessage::Record { version } => {
                    if board.record(&version)? {
                        metrics::record_artifact_version();
                    }
                }
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
