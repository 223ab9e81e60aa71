//! The conversation API of one caller, scoped to its tenant.

use std::collections::BTreeMap;
use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::ports::conversations::{
    ChatToken, ChatTokenRequest, ConversationEntry, ConversationEvent, ConversationRow, ConversationUpdates,
    Conversations, EntryQuery, Feedback, MessageSource, NewMessage, check_label,
};
use anthill_contracts::ports::erasure::ErasureSubject;
use anthill_contracts::ports::identity::Caller;
use anthill_contracts::ports::operations::AuditEntry;
use anthill_contracts::ports::services::PortFuture;
use anthill_supervisors::conversation::{Attachment, Sender, not_found};
use tokio::time::timeout;

use super::log::ConversationAddress;
use super::notes::UserNotes;
use super::{ConversationService, TICK};

const WAIT_MAX: Duration = Duration::from_secs(30);

struct CallerConversations {
    service: Arc<ConversationService>,
    caller: Caller,
}

impl ConversationService {
    pub fn for_caller(self: &Arc<Self>, caller: &Caller) -> Arc<dyn Conversations> {
        Arc::new(CallerConversations {
            service: Arc::clone(self),
            caller: caller.clone(),
        })
    }
}

impl CallerConversations {
    async fn address(&self, key: &str) -> Result<ConversationAddress, UserError> {
        check_label("key", key)?;
        self.service
            .logs
            .head(&self.caller.acting_tenant(), key)
            .await?
            .1
            .ok_or_else(|| not_found(key))
    }

    async fn audit(&self, command: &str, object: &ErasureSubject) -> Result<(), UserError> {
        let logs = &self.service.logs;
        logs.control
            .record(
                AuditEntry::new(
                    (&self.caller, logs.clock.now()),
                    command,
                    &object.pseudonym(),
                    AuditEntry::ASKED,
                ),
                None,
            )
            .await?;
        Ok(())
    }

    fn send_from(
        &self,
        from: MessageSource,
        key: String,
        message: NewMessage,
    ) -> PortFuture<'_, ConversationEntry> {
        let service = Arc::clone(&self.service);
        let sender = Sender {
            caller: self.caller.clone(),
            hops: 0,
            since: None,
        };
        // Run detached, so that a client's disconnect cannot leave a stored message without the wake-up timer that
        // ensures it is processed.
        Box::pin(self.service.jobs.run_detached(async move {
            Ok((
                Box::pin(service.send(&key, message, from, sender)).await?,
                ready(()),
            ))
        }))
    }
}

impl Conversations for CallerConversations {
    fn send(&self, key: String, message: NewMessage) -> PortFuture<'_, ConversationEntry> {
        self.send_from(MessageSource::User, key, message)
    }

    fn trigger(&self, name: String, key: String, message: NewMessage) -> PortFuture<'_, ConversationEntry> {
        self.send_from(MessageSource::Trigger(name), key, message)
    }

    fn list(&self, mut after: Option<String>, rows_max: usize) -> PortFuture<'_, Vec<ConversationRow>> {
        Box::pin(async move {
            let logs = &self.service.logs;
            let mut rows = Vec::new();
            while rows.len() < rows_max {
                let addresses = logs
                    .addresses(&self.caller.acting_tenant(), after.as_deref())
                    .await?;
                if addresses.is_empty() {
                    break;
                }
                for address in addresses.into_iter().take(rows_max - rows.len()) {
                    after = Some(address.key.clone());
                    rows.extend(match logs.open_readable(&address).await? {
                        Some(log) => log.state.row(),
                        None => Some(ConversationRow::unreadable(address.key)),
                    });
                }
            }
            Ok(rows)
        })
    }

    fn show(&self, key: String) -> PortFuture<'_, ConversationRow> {
        Box::pin(async move {
            self.service
                .logs
                .open(self.address(&key).await?)
                .await?
                .state
                .row()
                .ok_or_else(|| not_found(&key))
        })
    }

    fn entries(&self, key: String, query: EntryQuery) -> PortFuture<'_, Vec<ConversationEntry>> {
        let wait = Duration::from_millis(query.wait_ms).min(WAIT_MAX);
        Box::pin(async move {
            self.service
                .next_entries(&self.address(&key).await?, query.after, wait)
                .await
        })
    }

    fn watch(&self, key: String, after: u64) -> PortFuture<'_, ConversationUpdates> {
        Box::pin(async move {
            Arc::clone(&self.service)
                .watch(self.address(&key).await?, after)
                .await
        })
    }

    fn feedback(&self, key: String, feedback: Feedback) -> PortFuture<'_, ConversationEntry> {
        Box::pin(async move {
            self.service
                .add_feedback(self.address(&key).await?, &self.caller, feedback)
                .await
        })
    }

    fn token(&self, request: ChatTokenRequest) -> PortFuture<'_, ChatToken> {
        Box::pin(self.service.issue_token(&self.caller, request))
    }

    fn stop(&self, key: String) -> PortFuture<'_, ()> {
        Box::pin(async move {
            let mut log = self.service.logs.open(self.address(&key).await?).await?;
            let to = log.state.current_message().map(|(seq, _)| seq);
            while log
                .state
                .current_message()
                .is_some_and(|(seq, _)| Some(seq) == to)
            {
                log.append(
                    ConversationEvent::Stopped {
                        to,
                        detail: "stopped on request".to_owned(),
                    },
                    Attachment::None,
                )
                .await?;
            }
            Ok(self.service.wake(&log.address, log.state.seq).await?)
        })
    }

    fn delete(&self, key: String) -> PortFuture<'_, ()> {
        Box::pin(async move {
            let logs = &self.service.logs;
            let address = self.address(&key).await?;
            self.audit("conversation delete", &ErasureSubject::Conversation(key))
                .await?;
            let Some(mut log) = logs.open_readable(&address).await? else {
                return Ok(logs.purge(&address).await?);
            };
            self.service.schedule_fallback_wake(&log.address).await?;
            while !log.state.is_deleted {
                log.append(ConversationEvent::Deleted, Attachment::None).await?;
            }
            self.service.wake(&log.address, log.state.seq).await?;
            let freeing = async {
                while logs.is_current(&log.address).await? {
                    let _ = timeout(TICK / 10, logs.changes(&log.address).notified()).await;
                }
                Ok(())
            };
            timeout(WAIT_MAX, freeing).await.map_err(|_| {
                UserError::new(
                    &codes::SERVER_BUSY,
                    "the conversation will be deleted once its turn is cancelled",
                )
            })?
        })
    }

    fn notes(&self, user: String) -> PortFuture<'_, BTreeMap<String, String>> {
        Box::pin(async move {
            Ok(UserNotes::for_user(&self.caller.acting_tenant(), &user)
                .read(&*self.service.logs.control)
                .await?)
        })
    }

    fn forget(&self, user: String) -> PortFuture<'_, ()> {
        Box::pin(async move {
            check_label("user", &user)?;
            self.audit("notes delete", &ErasureSubject::User(user.clone()))
                .await?;
            Ok(UserNotes::for_user(&self.caller.acting_tenant(), &user)
                .delete(&self.service.logs)
                .await?)
        })
    }
}
