//! The handle to the knowledge actor, which makes calls with a timeout and survives actor restarts.

use std::sync::Arc;
use std::time::Duration;

use anthill_contracts::id::{JobId, TaskId, TenantId};
use anthill_contracts::knowledge::recall::{RecallRequest, RunReport, SnapshotRef};
use anthill_contracts::knowledge::signal::Receipt;
use anthill_contracts::ports::knowledge::{Embedder, Knowledge, KnowledgeError, KnowledgeStore};
use anthill_otp::mailbox::{Envelope, Mailbox, MailboxBounds, MailboxError, RestartableMailbox};
use futures::future::BoxFuture;
use ractor::concurrency::JoinHandle;
use ractor::{Actor, ActorCell, ActorRef, RpcReplyPort};
use tokio::sync::{Semaphore, broadcast};

use anthill_contracts::digest::Digest;
use anthill_contracts::knowledge::signal::FactOrigin;
use anthill_contracts::knowledge::usage::WorkCost;
use anthill_contracts::ports::clock::Timestamp;

use super::archive::ArchiveClient;
use super::replication::FleetState;
use super::run_request::RunRequest;
use super::{KnowledgeActor, KnowledgeArguments, KnowledgeMessage, embeddings};

/// The timeout for a call to the knowledge actor.
pub(super) const CALL_TIME_MAX: Duration = Duration::from_secs(30);

/// Maximum number of queued peer messages. Peers have a separate mailbox, so that a peer that floods the node is throttled
/// without delaying any agent. The facts in a dropped message are requested again.
const PEER_MESSAGES_MAX: usize = 256;

/// Maximum number of reports buffered for a reader of [`KnowledgeHandle::subscribe_ended_runs`].
const ENDED_RUNS_MAX: usize = 64;

/// A handle to the knowledge actor. It stays valid when the actor restarts.
#[derive(Clone)]
pub struct KnowledgeHandle {
    current: RestartableMailbox<KnowledgeMessage>,
    pub(super) store: Arc<dyn KnowledgeStore>,
    pub(super) archive: Option<ArchiveClient>,
    pub(super) embedder: Option<Arc<dyn Embedder>>,
    /// A second mailbox to the same actor, for peer messages.
    pub(super) peer_mailbox: RestartableMailbox<KnowledgeMessage>,
    pub(super) fleet: FleetState,
    /// Allows only one scan of all receipts at a time on behalf of other nodes.
    pub(super) scan_permits: Arc<Semaphore>,
    pub(super) ended: broadcast::Sender<RunReport>,
}

impl KnowledgeHandle {
    /// Records the outcome of one of the [`Self::open_receipts`], unless that receipt has been deleted since.
    pub async fn conclude_stored(&self, conclusion: RunReport) -> Result<(), KnowledgeError> {
        self.send_report(conclusion, true).await
    }

    async fn send_report(&self, conclusion: RunReport, was_stored: bool) -> Result<(), KnowledgeError> {
        let copy = (self.ended.receiver_count() > 0).then(|| conclusion.clone());
        let conclusion = Box::new(conclusion);
        self.call(|reply| KnowledgeMessage::Run {
            request: RunRequest::Conclude {
                conclusion,
                was_stored,
                reply,
            },
        })
        .await?;
        if let Some(report) = copy {
            drop(self.ended.send(report));
        }
        Ok(())
    }

    /// Returns the number of messages in the actor's mailbox.
    pub fn backlog(&self) -> usize {
        self.current.backlog()
    }

    /// Maximum number of queued requests.
    pub const WAITING_MAX: usize = 1024;

    /// Creates a handle without an actor. Calls fail until one is spawned.
    pub fn unbound(arguments: &KnowledgeArguments) -> Self {
        Self {
            current: RestartableMailbox::default(),
            store: Arc::clone(&arguments.store),
            archive: arguments.archive.clone(),
            embedder: arguments.embedder.clone(),
            peer_mailbox: RestartableMailbox::default(),
            fleet: FleetState::default(),
            scan_permits: Arc::new(Semaphore::new(1)),
            ended: broadcast::Sender::new(ENDED_RUNS_MAX),
        }
    }

    /// Spawns the actor for this handle, linked to its supervisor.
    pub async fn spawn_linked(
        &self,
        arguments: KnowledgeArguments,
        supervisor: ActorCell,
    ) -> Result<(ActorCell, JoinHandle<()>), ractor::SpawnErr> {
        let arguments = (arguments, self.fleet.clone());
        let (actor, joined) = Actor::spawn_linked(None, KnowledgeActor, arguments, supervisor).await?;
        Ok((self.bind(actor), joined))
    }

    /// Spawns the actor for this handle without a supervisor, for a command that runs without a node. It stops with its
    /// runtime, or when the returned cell is stopped.
    pub async fn spawn(
        &self,
        arguments: KnowledgeArguments,
    ) -> Result<(ActorCell, JoinHandle<()>), ractor::SpawnErr> {
        let arguments = (arguments, self.fleet.clone());
        let (actor, joined) = Actor::spawn(None, KnowledgeActor, arguments).await?;
        Ok((self.bind(actor), joined))
    }

    fn bind(&self, actor: ActorRef<Envelope<KnowledgeMessage>>) -> ActorCell {
        let cell = actor.get_cell();
        let bounds = MailboxBounds {
            data: Self::WAITING_MAX,
            control: 4,
        };
        let of_peers = MailboxBounds {
            data: PEER_MESSAGES_MAX,
            control: 1,
        };
        self.peer_mailbox.bind(Mailbox::new(actor.clone(), of_peers));
        self.current.bind(Mailbox::new(actor, bounds));
        cell
    }

    pub(super) fn mailbox(&self) -> Result<Mailbox<KnowledgeMessage>, MailboxError> {
        self.current.get()
    }

    pub(super) async fn call<R: Send + 'static>(
        &self,
        build: impl FnOnce(RpcReplyPort<Result<R, KnowledgeError>>) -> KnowledgeMessage,
    ) -> Result<R, KnowledgeError> {
        let mailbox = self.mailbox().map_err(|_| KnowledgeError::Away)?;
        let answer = mailbox.call(build, CALL_TIME_MAX).await;
        answer.unwrap_or_else(|error| {
            Err(match error {
                MailboxError::Busy => KnowledgeError::Busy,
                MailboxError::Closed | MailboxError::TimedOut => KnowledgeError::Away,
            })
        })
    }
}

impl Knowledge for KnowledgeHandle {
    fn cut(&self, job_id: JobId) -> BoxFuture<'_, Result<SnapshotRef, KnowledgeError>> {
        Box::pin(self.call(move |reply| KnowledgeMessage::TakeSnapshot { job_id, reply }))
    }

    fn release(&self, job_id: JobId) {
        // A snapshot that is not released now expires eventually.
        if let Ok(mailbox) = self.mailbox() {
            let _ = mailbox.try_send(KnowledgeMessage::ReleaseSnapshot { job_id });
        }
    }

    fn is_rejected(&self, tenant: &TenantId, task_id: TaskId) -> BoxFuture<'_, bool> {
        let tenant = tenant.clone();
        Box::pin(async move { self.rejection(tenant, task_id).await.is_some() })
    }

    fn correction(&self, tenant: &TenantId, task_id: TaskId) -> BoxFuture<'_, Option<String>> {
        let tenant = tenant.clone();
        Box::pin(async move {
            let lesson = self.rejection(tenant, task_id).await?.verdict?.lesson?;
            let answer =
                self.with_base(move |base, _| (base.right_answer(lesson).map(str::to_owned), Vec::new()));
            answer.await.ok()?
        })
    }

    fn is_reply_rejected(&self, tenant: &TenantId, reply: Digest, stored: Timestamp) -> BoxFuture<'_, bool> {
        let tenant = FactOrigin::tenant_number(tenant);
        let rejected_at = self.with_base(move |base, _| (base.reply_rejected_at(tenant, reply), Vec::new()));
        // On error, assume a rejection. That only costs another model call.
        Box::pin(async move { rejected_at.await.map_or(true, |at| at >= Some(stored.0)) })
    }

    fn count_cost(&self, receipt: &Receipt, cost: WorkCost) {
        self.add_cost(receipt, cost);
    }

    fn recall(&self, ask: RecallRequest) -> BoxFuture<'_, Result<Receipt, KnowledgeError>> {
        Box::pin(async move {
            let vector = match &self.embedder {
                Some(embedder) => embeddings::embed_task(&**embedder, &ask).await,
                None => None,
            };
            let ask = Box::new(ask);
            self.call(|reply| KnowledgeMessage::Run {
                request: RunRequest::Recall {
                    request: ask,
                    vector,
                    reply,
                },
            })
            .await
        })
    }

    fn conclude(&self, conclusion: RunReport) -> BoxFuture<'_, Result<(), KnowledgeError>> {
        Box::pin(self.send_report(conclusion, false))
    }
}

#[cfg(test)]
mod tests;
