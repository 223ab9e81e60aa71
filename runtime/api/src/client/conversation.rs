//! One conversation of a daemon.

use anthill_contracts::fault::UserError;
use anthill_contracts::id::TenantId;
use anthill_contracts::ports::conversations::{
    ConversationEntry, ConversationRow, EntryQuery, NewMessage, check_label,
};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use reqwest::Method;

use super::Client;
use super::exchange::Exchange;
use crate::wire::Page;

/// The client of one conversation.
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

    /// Returns its state.
    pub async fn show(&self) -> Result<ConversationRow, UserError> {
        self.exchange
            .answer(self.exchange.request(Method::GET, &self.path))
            .await
    }

    /// Returns the next entries.
    pub async fn entries(&self, query: EntryQuery) -> Result<Vec<ConversationEntry>, UserError> {
        let page: Page<_> = self
            .exchange
            .answer(self.exchange.get(&format!("{}/entries", self.path), &query)?)
            .await?;
        Ok(page.rows)
    }

    /// Has the current turn cancelled.
    pub async fn stop(&self) -> Result<(), UserError> {
        self.exchange
            .answer(
                self.exchange
                    .request(Method::POST, &format!("{}/stop", self.path)),
            )
            .await
    }
}
