//! Blackboard: owns the artifacts of one job; its agents post to it and read from it.
//! Parent: `Lead`, which starts it anew with what the journal has. Talks to: no actor.
//! Survives a restart: everything that the journal holds. A version that its lead has not heard of is posted again.
//! Invariants: see [`board::Board`]; a version is shown once the lead has journaled it, and never before.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anthill_contracts::id::ArtifactId;
use anthill_contracts::job::artifact::ArtifactVersion;
use anthill_otp::mailbox::{Mail, MailError, Mailbox, MailboxBounds, RestartableMailbox};
use board::{Board, PostError};
use ractor::concurrency::oneshot;
use ractor::{Actor, ActorCell, ActorProcessingErr, ActorRef, RpcReplyPort};

use crate::metrics;

pub mod board;
pub mod edits;

/// Longest wait for the blackboard's answer, its restarts included.
const CALL_TIME_MAX: Duration = Duration::from_secs(30);

/// Wait before the next blackboard is asked, where the last one is gone.
const RESTART_LOOK: Duration = Duration::from_millis(5);

/// How many blackboards may die of one question. Those that die before they come to it do not count.
const DEATHS_MAX: u32 = 3;

/// Most messages that may wait: a question of each agent, and what the lead has recorded since.
const WAITING_MAX: usize = 65_536;

/// The way to the blackboard of one job. The handle outlives the actor: after a restart it finds the new one.
#[derive(Clone, Default)]
pub struct BlackboardHandle {
    current: RestartableMailbox<BlackboardMessage>,
}

/// Failed to post, or to read.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BlackboardError {
    /// The board refused.
    #[error(transparent)]
    Refused(#[from] PostError),
    /// The board did not answer.
    #[error("the blackboard is unavailable: {0}")]
    Mail(#[from] MailError),
}

impl BlackboardHandle {
    /// Returns the number of messages in its mailbox.
    pub fn backlog(&self) -> usize {
        self.current.backlog()
    }

    /// Starts a blackboard behind this handle, under its lead, with the versions that the journal holds.
    pub async fn open(
        &self,
        versions: Vec<Arc<ArtifactVersion>>,
        lead: ActorCell,
    ) -> Result<ActorCell, ractor::SpawnErr> {
        let (actor, _) = Actor::spawn_linked(None, Blackboard, versions, lead).await?;
        let cell = actor.get_cell();
        let bounds = MailboxBounds {
            data: WAITING_MAX,
            control: 4,
        };
        self.current.bind(Mailbox::new(actor, bounds));
        Ok(cell)
    }

    /// Says that the journal has a version. A blackboard that is gone needs no word: the next one begins with it.
    pub fn record(&self, version: Arc<ArtifactVersion>) -> Result<(), MailError> {
        match self
            .current
            .get()?
            .try_send(BlackboardMessage::Record { version })
        {
            Err(MailError::Closed) => Ok(()),
            told => told,
        }
    }

    /// Posts a version; answers the version that now stands under its key.
    pub async fn post(&self, version: Arc<ArtifactVersion>) -> Result<Arc<ArtifactVersion>, BlackboardError> {
        let post = |reply| BlackboardMessage::Post {
            version: Arc::clone(&version),
            reply,
        };
        Ok(self.ask(post).await??)
    }

    /// The versions of an artifact that the journal has, oldest first.
    pub async fn history(
        &self,
        artifact_id: ArtifactId,
    ) -> Result<Vec<Arc<ArtifactVersion>>, BlackboardError> {
        let history = |reply| BlackboardMessage::History { artifact_id, reply };
        Ok(self.ask(history).await?)
    }

    /// Asks whichever blackboard lives, and the next one where it dies before it answers: a question asked twice has
    /// one effect.
    async fn ask<R: Send + 'static>(
        &self,
        build: impl Fn(Reply<R>) -> BlackboardMessage,
    ) -> Result<R, MailError> {
        let answered = async {
            let mut deaths = 0;
            loop {
                let (tx, rx) = oneshot();
                let is_taken = Arc::<AtomicBool>::default();
                let reply = Reply {
                    port: tx.into(),
                    is_taken: Arc::clone(&is_taken),
                };
                let sent = self
                    .current
                    .get()
                    .and_then(|mailbox| mailbox.try_send(build(reply)));
                match sent {
                    Ok(()) => match rx.await {
                        Ok(answer) => return Ok(answer),
                        Err(_) if !is_taken.load(Ordering::SeqCst) => {}
                        Err(_) if deaths + 1 == DEATHS_MAX => return Err(MailError::Closed),
                        Err(_) => deaths += 1,
                    },
                    Err(MailError::Closed) => {}
                    Err(error) => return Err(error),
                }
                tokio::time::sleep(RESTART_LOOK).await;
            }
        };
        tokio::time::timeout(CALL_TIME_MAX, answered)
            .await
            .unwrap_or(Err(MailError::TimedOut))
    }
}

/// The way back to who has asked.
struct Reply<R> {
    port: RpcReplyPort<R>,
    is_taken: Arc<AtomicBool>,
}

impl<R> Reply<R> {
    /// The blackboard begins to work on the question: if it dies now, that may be why.
    fn take(self) -> RpcReplyPort<R> {
        self.is_taken.store(true, Ordering::SeqCst);
        self.port
    }
}

/// The protocol.
enum BlackboardMessage {
    /// Posts a version.
    Post {
        version: Arc<ArtifactVersion>,
        reply: Reply<Result<Arc<ArtifactVersion>, PostError>>,
    },
    /// The journal has a version.
    Record { version: Arc<ArtifactVersion> },
    /// Asks for the versions of an artifact.
    History {
        artifact_id: ArtifactId,
        reply: Reply<Vec<Arc<ArtifactVersion>>>,
    },
}

struct Blackboard;

impl Actor for Blackboard {
    type Msg = Mail<BlackboardMessage>;
    type State = Board;
    type Arguments = Vec<Arc<ArtifactVersion>>;

    async fn pre_start(
        &self,
        _: ActorRef<Self::Msg>,
        versions: Vec<Arc<ArtifactVersion>>,
    ) -> Result<Board, ActorProcessingErr> {
        Board::restore(versions).map_err(Into::into)
    }

    async fn handle(
        &self,
        _: ActorRef<Self::Msg>,
        mail: Self::Msg,
        board: &mut Board,
    ) -> Result<(), ActorProcessingErr> {
        for (message, _permit) in mail.open() {
            match message {
                // A writer that is gone by now will post again under the same key, a reader will read again.
                BlackboardMessage::Post { version, reply } => {
                    let port = reply.take();
                    drop(port.send(board.post(&version)));
                }
                BlackboardMessage::History { artifact_id, reply } => {
                    let port = reply.take();
                    drop(port.send(board.history(artifact_id).to_vec()));
                }
                // What does not follow what is known here shows that something is missing: the next board begins anew.
                BlackboardMessage::Record { version } => {
                    if board.record(&version)? {
                        metrics::artifact_version();
                    }
                }
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
