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

use super::Client;
use super::events::{Event, EventReader};
use super::exchange::Exchange;
use crate::wire::Page;

/// The delay before a broken stream is reopened.
const RECONNECT_WAIT: Duration = Duration::from_millis(200);

/// The client of one conversation.
#[derive(Clone)]
pub struct ConversationClient {
    exchange: Exchange,
    path: String,
}

impl Client {
    /// Returns the client of a conversation, which need not exist yet.
    pub fn conversation(&self, tenant: Option<TenantId>, key: &str) -> Result<ConversationClient, UserError> {
        check_label("key", key)?;
        Ok(ConversationClient {
            exchange: self.exchange.of_tenant(tenant),
            path: format!("/v1/conversations/{}", utf8_percent_encode(key, NON_ALPHANUMERIC)),
        })
    }
}

impl ConversationClient {
    /// Sends a message, and returns its entry.
    pub async fn send(&self, message: &NewMessage) -> Result<ConversationEntry, UserError> {
        self.exchange
            .answer(self.exchange.post(&format!("{}/messages", self.path), message)?)
            .await
    }

    /// Returns the conversation's state.
    pub async fn show(&self) -> Result<ConversationRow, UserError> {
        self.exchange
            .answer(self.exchange.request(Method::GET, &self.path))
            .await
    }

    /// Returns the entries that `query` selects.
    pub async fn entries(&self, query: EntryQuery) -> Result<Vec<ConversationEntry>, UserError> {
        let page: Page<_> = self
            .exchange
            .answer(self.exchange.get(&format!("{}/entries", self.path), &query)?)
            .await?;
        Ok(page.rows)
    }

    /// Streams live text and the entries that follow `after`. It connects when first polled, and reconnects if the
    /// connection breaks.
    pub fn watch(&self, after: u64) -> ConversationUpdates {
        let watch = Watch {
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
        self.exchange
            .answer(
                self.exchange
                    .request(Method::POST, &format!("{}/stop", self.path)),
            )
            .await
    }
}

/// A reader of a conversation's stream.
struct Watch {
    client: ConversationClient,
    after: u64,
    response: Option<Response>,
    events: EventReader,
}

impl Watch {
    async fn next(&mut self) -> Result<ConversationUpdate, UserError> {
        let ConversationClient { exchange, path } = &self.client;
        loop {
            while let Some(event) = self.events.take() {
                if let Some(update) = update_of(&event).map_err(|error| exchange.not_understood(&error))? {
                    if let Ok(ConversationUpdate::Entry(entry)) = &update {
                        self.after = entry.seq;
                    }
                    return update;
                }
            }
            let Some(response) = &mut self.response else {
                let request = exchange.get(&format!("{path}/events"), &json!({ "after": self.after }))?;
                self.response = Some(exchange.send(request).await?);
                continue;
            };
            if let Ok(Some(bytes)) = exchange.chunk(response).await {
                self.events
                    .push(&bytes)
                    .map_err(|error| exchange.not_understood(&error))?;
            } else {
                self.response = None;
                self.events = EventReader::default();
                tokio::time::sleep(RECONNECT_WAIT).await;
            }
        }
    }
}

/// Decodes an event. Returns `None` for an unknown kind, which a newer daemon may send.
fn update_of(event: &Event) -> serde_json::Result<Option<Result<ConversationUpdate, UserError>>> {
    #[derive(Deserialize)]
    struct Text {
        to: u64,
    }
    #[derive(Deserialize)]
    struct Problem {
        code: String,
        detail: String,
    }
    Ok(Some(match event.name.as_str() {
        "entry" => Ok(ConversationUpdate::Entry(serde_json::from_slice(&event.data)?)),
        "text" => {
            let Text { to } = serde_json::from_slice(&event.data)?;
            Ok(ConversationUpdate::Text(to, serde_json::from_slice(&event.data)?))
        }
        "problem" => {
            let Problem { code, detail } = serde_json::from_slice(&event.data)?;
            Err(UserError::new(
                codes::find(&code).unwrap_or(&codes::ANSWER_UNKNOWN),
                detail,
            ))
        }
        _ => return Ok(None),
    }))
}
