//! The text of replies in progress. It is held in memory on the node that runs the job, so that a client can start watching
//! at any time.
//!
//! The text in memory is valid only until the job pauses or this node loses it. After that the text must be read from the
//! journal, because the job may continue on another node.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anthill_contracts::digest::Digest;
use anthill_contracts::id::{JobId, NodeId, TenantId};
use anthill_contracts::job::conversation::SteeringMessage;
use anthill_contracts::ports::conversations::{TextChange, TurnHost};
use anthill_contracts::ports::services::PortFuture;
use anthill_contracts::ports::store::StoreError;
use tokio::sync::watch;
use tokio::time::timeout;

use super::{ConversationService, TICK};

const TOPIC: &str = "turn text";

/// The number of cleanup passes that an unused live text survives, so that a cancelled turn's reply can still include it.
const SWEEPS_MAX: u32 = 30;

/// A watchable live text, which is `None` until an agent on this node starts writing.
type LiveTextSender = Arc<watch::Sender<Option<RunText>>>;

/// The text that one run of a job has written so far.
struct RunText {
    text: String,
    /// The length of the preface, which is the text that the model wrote along with its tool calls.
    preface_len: usize,
    is_interrupted: Arc<dyn Fn() -> bool + Send + Sync>,
}

impl RunText {
    /// Returns the text to show, or `None` if the run was interrupted. Trailing whitespace is trimmed, as it is in the
    /// final reply.
    fn visible_text(&self) -> Option<&str> {
        (!(self.is_interrupted)()).then(|| self.text.trim_end())
    }
}

/// A request to wait until a job's live text differs from the requester's copy. The fields are the job, the copy's length,
/// the copy's digest and the timeout.
type TextChangeRequest = (JobId, usize, Digest, Duration);

/// This node's live texts, each with the number of sweeps since its last use.
#[derive(Default)]
pub(super) struct LiveTexts(Mutex<HashMap<JobId, (LiveTextSender, u32)>>);

impl LiveTexts {
    fn lock(&self) -> MutexGuard<'_, HashMap<JobId, (LiveTextSender, u32)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn get_or_create(&self, job_id: JobId) -> LiveTextSender {
        let mut texts = self.lock();
        let (text, sweeps) = texts.entry(job_id).or_default();
        *sweeps = 0;
        Arc::clone(text)
    }

    pub(super) fn sweep(&self) {
        self.lock().retain(|_, (text, sweeps)| {
            *sweeps += u32::from(Arc::strong_count(text) == 1);
            *sweeps < SWEEPS_MAX
        });
    }

    async fn wait_for_change(&self, (job_id, length, digest, wait): TextChangeRequest) -> Option<TextChange> {
        let continues = |text: &str| {
            text.get(..length)
                .is_some_and(|start| Digest::of(start.as_bytes()) == digest)
        };
        let mut texts = self.get_or_create(job_id).subscribe();
        let differing = texts.wait_for(|text| {
            text.as_ref()
                .and_then(RunText::visible_text)
                .is_some_and(|text| text.len() != length || !continues(text))
        });
        let text = timeout(wait, differing).await.ok()?.ok()?;
        let text = text.as_ref()?.visible_text()?;
        let replaces = !continues(text);
        Some(TextChange {
            text: text[if replaces { 0 } else { length }..].to_owned(),
            replaces,
        })
    }
}

impl TurnHost for ConversationService {
    fn steering(&self, tenant: TenantId, key: String, job_id: JobId) -> PortFuture<'_, Vec<SteeringMessage>> {
        Box::pin(async move {
            Ok(match self.logs.head(&tenant, &key).await?.1 {
                Some(address) => self.logs.open(address).await?.state.steering_messages(job_id),
                None => Vec::new(),
            })
        })
    }

    fn live_text(&self, job_id: JobId) -> Arc<dyn Fn(TextChange) + Send + Sync> {
        let Some(is_interrupted) = self.node.interruption(job_id) else {
            return Arc::new(|_| {});
        };
        let text = self.texts.get_or_create(job_id);
        Arc::new(move |change| {
            text.send_modify(|text| {
                if change.replaces {
                    *text = Some(RunText {
                        preface_len: change.text.len(),
                        text: change.text,
                        is_interrupted: Arc::clone(&is_interrupted),
                    });
                } else if let Some(RunText {
                    text, preface_len, ..
                }) = text
                {
                    text.push_str(if text.len() == *preface_len {
                        change.text.trim_start()
                    } else {
                        &change.text
                    });
                }
            });
        })
    }
}

impl ConversationService {
    pub(super) fn serve_texts(self: &Arc<Self>) {
        let service = Arc::downgrade(self);
        self.cluster.serve(TOPIC, move |request| {
            let service = service.upgrade();
            Box::pin(async move {
                Ok(service
                    .ok_or(StoreError::LeaseLost)?
                    .texts
                    .wait_for_change(request)
                    .await)
            })
        });
    }

    /// Waits up to `wait` until a job's text on `node` differs from `known`.
    pub(super) async fn text_change(
        &self,
        node: NodeId,
        job_id: JobId,
        known: &str,
        wait: Duration,
    ) -> Option<TextChange> {
        let request: TextChangeRequest = (job_id, known.len(), Digest::of(known.as_bytes()), wait);
        timeout(
            wait + 3 * TICK,
            self.cluster.request_directly(node, TOPIC, &request),
        )
        .await
        .ok()?
        .ok()?
    }

    /// Returns the part of a cancelled job's live text that follows `preface`. All nodes are queried, because no node owns
    /// the job any more. Only the node that last ran it has the text.
    pub(super) async fn unfinished_text(&self, job_id: JobId, preface: &str) -> String {
        let cards = self.cluster.cards();
        let changes = futures::future::join_all(
            cards
                .keys()
                .map(|node| self.text_change(*node, job_id, preface, Duration::ZERO)),
        )
        .await;
        changes
            .into_iter()
            .flatten()
            .find(|change| !change.replaces)
            .map_or_default(|change| change.text)
    }
}
