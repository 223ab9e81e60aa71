//! The client of one conversation of a daemon.

use std::time::Duration;

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::TenantId;
use anthill_contracts::ports::conversations::{
    ConversationEntry, ConversationRow, ConversationUpdate, ConversationUpdates, EntryQuery, NewMessage,
    check_label,
};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use reqwest::{Method, Response};
use serde::Deserialize;
use serde_json::json;

use super::DaemonClient;
use super::events::{Event, EventReader};
use super::transport::DaemonTransport;
use crate::wire::Page;

/// The delay before a broken stream is reopened.
const RECONNECT_WAIT: Duration = Duration::from_millis(200);

/// The client of one conversation.
#[derive(Clone)]
pub struct ConversationClient {
    transport: DaemonTransport,
    path: String,
}

impl DaemonClient {
    /// Returns the client of a conversation, which need not exist yet.
    pub fn conversation(&self, tenant: Option<TenantId>, key: &str) -> Result<ConversationClient, UserError> {
        check_label("key", key)?;
        Ok(ConversationClient {
            transport: self.transport.for_tenant(tenant),
            path: format!("/v1/conversations/{}", utf8_percent_encode(key, NON_ALPHANUMERIC)),
        })
    }
}

impl ConversationClient {
    /// Sends a message, and returns its entry.
    pub async fn send(&self, message: &NewMessage) -> Result<ConversationEntry, UserError> {
        self.transport
            .fetch_json(self.transport.post(&format!("{}/messages", self.path), message)?)
            .await
    }

    /// Returns the conversation's state.
    pub async fn show(&self) -> Result<ConversationRow, UserError> {
        self.transport
            .fetch_json(self.transport.request(Method::GET, &self.path))
            .await
    }

    /// Returns the entries that `query` selects.
    pub async fn entries(&self, query: EntryQuery) -> Result<Vec<ConversationEntry>, UserError> {
        let page: Page<_> = self
            .transport
            .fetch_json(self.transport.get(&format!("{}/entries", self.path), &query)?)
            .await?;
        Ok(page.rows)
    }

    /// Streams live text and the entries that follow `after`. It connects when first polled, and reconnects if the
    /// connection breaks.
    pub fn watch(&self, after: u64) -> ConversationUpdates {
        let watch = ConversationWatcher {
            client: self.clone(),
            after,
            response: None,
            events: EventReader::default(),
        };
        Box::pin(futures::stream::try_unfold(watch, |mut watch| async move {
            let update = watch.next().await?;
            Ok(Some((update, watch)))
        }))
    }

    /// Cancels the current turn.
    pub async fn stop(&self) -> Result<(), UserError> {
        self.transport
            .fetch_json(
                self.transport
                    .request(Method::POST, &format!("{}/stop", self.path)),
            )
            .await
    }
}

/// A reader of a conversation's stream.
struct ConversationWatcher {
    client: ConversationClient,
    after: u64,
    response: Option<Response>,
    events: EventReader,
}

impl ConversationWatcher {
    async fn next(&mut self) -> Result<ConversationUpdate, UserError> {
        let ConversationClient { transport, path } = &self.client;
        loop {
            while let Some(event) = self.events.pop() {
                if let Some(update) =
                    decode_update(&event).map_err(|error| transport.invalid_response(&error))?
                {
                    if let Ok(ConversationUpdate::Entry(entry)) = &update {
                        self.after = entry.seq;
                    }
                    return update;
                }
            }
            let Some(response) = &mut self.response else {
                let request = transport.get(&format!("{path}/events"), &json!({ "after": self.after }))?;
                self.response = Some(transport.send(request).await?);
                continue;
            };
            if let Ok(Some(bytes)) = transport.next_chunk(response).await {
                self.events
                    .push(&bytes)
                    .map_err(|error| transport.invalid_response(&error))?;
            } else {
                self.response = None;
                self.events = EventReader::default();
                tokio::time::sleep(RECONNECT_WAIT).await;
            }
        }
    }
}

/// Decodes an event. Returns `None` for an unknown kind, which a newer daemon may send.
fn decode_update(event: &Event) -> serde_json::Result<Option<Result<ConversationUpdate, UserError>>> {
    #[derive(Deserialize)]
    struct TextEventTarget {
        to: u64,
    }
    #[derive(Deserialize)]
    struct ProblemEvent {
        code: String,
        detail: String,
    }
    Ok(Some(match event.name.as_str() {
        "entry" => Ok(ConversationUpdate::Entry(serde_json::from_slice(&event.data)?)),
        "text" => {
            let TextEventTarget { to } = serde_json::from_slice(&event.data)?;
            Ok(ConversationUpdate::Text(to, serde_json::from_slice(&event.data)?))
        }
        "problem" => {
            let ProblemEvent { code, detail } = serde_json::from_slice(&event.data)?;
            Err(UserError::new(
                codes::find(&code).unwrap_or(&codes::ANSWER_UNKNOWN),
                detail,
            ))
        }
        _ => return Ok(None),
    }))
}
