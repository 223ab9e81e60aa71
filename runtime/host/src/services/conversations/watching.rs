//! The update stream of a conversation: its entries from a cursor, interleaved with the live text of the current turn.

use std::sync::Arc;
use std::task::{Poll, ready};
use std::time::Duration;

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::JobId;
use anthill_contracts::ports::conversations::{
    ConversationEntry, ConversationEvent, ConversationUpdate, ConversationUpdates, TextChange,
};
use anthill_contracts::ports::identity::Caller;
use anthill_supervisors::conversation::not_found;
use futures::stream::{self, BoxStream, StreamExt as _, TryStreamExt as _};
use tokio::time::{sleep, timeout};

use super::log::{ConversationAddress, is_provisional};
use super::outcome::read_preface;
use super::{ConversationService, TICK};

/// Minimum interval between two text updates.
const TEXT_INTERVAL: Duration = Duration::from_millis(25);

impl ConversationService {
    /// Returns the next entries, waiting up to `wait` for some to arrive.
    pub(super) async fn next_entries(
        &self,
        address: &ConversationAddress,
        after: u64,
        wait: Duration,
    ) -> Result<Vec<ConversationEntry>, UserError> {
        let end = self.logs.clock.mono() + wait;
        let interval = if self.cluster.is_shared() { TICK / 4 } else { wait };
        loop {
            let changed = self.logs.changes(address).notified();
            let mut entries = self.logs.entries(address, after).await?;
            entries.pop_if(|entry| is_provisional(&entry.event));
            let left = end.saturating_sub(self.logs.clock.mono());
            if !entries.is_empty() || left.is_zero() {
                return Ok(entries);
            }
            let _ = timeout(left.min(interval), changed).await;
        }
    }

    pub(super) async fn watch(
        self: Arc<Self>,
        address: ConversationAddress,
        mut after: u64,
    ) -> Result<ConversationUpdates, UserError> {
        let state = self.logs.open(address.clone()).await?.state;
        let known = state.seq;
        if after > known {
            return Err(UserError::new(
                &codes::REQUEST_INVALID,
                format!("invalid cursor: the conversation has {known} entries"),
            ));
        }
        let mut to = state.turn.as_ref().and_then(|turn| turn.to);
        let mut text = state
            .turn
            .and_then(|turn| Some(Arc::clone(&self).text_stream(turn.job_id?, true)));
        let mut entries = Arc::clone(&self).entry_stream(address, after);
        Ok(Box::pin(stream::poll_fn(move |context| {
            let Poll::Ready(entry) = entries.poll_next_unpin(context)? else {
                let Some((to, text)) = to.zip(text.as_mut()).filter(|_| after >= known) else {
                    return Poll::Pending;
                };
                return Poll::Ready(
                    ready!(text.poll_next_unpin(context))
                        .map(|change| Ok(ConversationUpdate::Text(to, change))),
                );
            };
            after += 1;
            match entry.as_ref().filter(|_| after > known).map(|entry| &entry.event) {
                Some(ConversationEvent::Started { to: started }) => to = *started,
                Some(ConversationEvent::Submitted { job_id }) => {
                    text = Some(Arc::clone(&self).text_stream(*job_id, false));
                }
                Some(ConversationEvent::Waiting {
                    job_id: Some(job_id), ..
                }) => text = Some(Arc::clone(&self).text_stream(*job_id, true)),
                Some(ConversationEvent::Reply { .. } | ConversationEvent::Summary(_)) => text = None,
                _ => {}
            }
            Poll::Ready(entry.map(|entry| Ok(ConversationUpdate::Entry(Box::new(entry)))))
        })))
    }

    fn entry_stream(
        self: Arc<Self>,
        address: ConversationAddress,
        after: u64,
    ) -> BoxStream<'static, Result<ConversationEntry, UserError>> {
        let pages = stream::try_unfold((self, address, after), |(service, address, after)| async move {
            let page = service.next_entries(&address, after, 5 * TICK).await?;
            if service.cluster.is_lost() {
                return Err(UserError::new(
                    &codes::SERVER_BUSY,
                    "this node is stopping or restarting: connect again",
                ));
            }
            if page.is_empty() && !service.logs.is_current(&address).await? {
                return Err(not_found(&address.key));
            }
            let after = after + page.len() as u64;
            Ok(Some((stream::iter(page).map(Ok), (service, address, after))))
        });
        pages.try_flatten().boxed()
    }

    /// Streams the changes to a job's text. The first change replaces the whole text. Set `is_old` for a job that has
    /// already run, whose text may exist only in its journal.
    fn text_stream(self: Arc<Self>, job_id: JobId, is_old: bool) -> BoxStream<'static, TextChange> {
        stream::unfold(
            (self, None::<String>, None),
            move |(service, mut text, mut node)| async move {
                let starts_old = is_old && text.is_none();
                let mut change = loop {
                    sleep(TEXT_INTERVAL).await;
                    let owner = match node {
                        Some(node) => node,
                        None => service
                            .jobs
                            .remote_owner(job_id)
                            .await
                            .ok()
                            .flatten()
                            .unwrap_or_else(|| service.cluster.node_id()),
                    };
                    let change = service
                        .text_change(
                            owner,
                            job_id,
                            text.as_deref().unwrap_or_default(),
                            if starts_old { Duration::ZERO } else { TICK },
                        )
                        .await;
                    node = change.is_some().then_some(owner);
                    match change {
                        Some(change) => break change,
                        None if starts_old => {
                            break TextChange::between(
                                "",
                                service.recorded_text(job_id).await.unwrap_or_default().trim_end(),
                            );
                        }
                        None => {}
                    }
                };
                change.replaces |= text.is_none();
                change.apply(text.get_or_insert_default());
                Some((change, (service, text, node)))
            },
        )
        .boxed()
    }

    async fn recorded_text(&self, job_id: JobId) -> Result<String, UserError> {
        let jobs = self.jobs.reads(&Caller::owner());
        read_preface(&*jobs, job_id, &jobs.steps(job_id).await?).await
    }
}
