//! Finds and erases the conversations, notes and tokens of an erasure subject.

use std::sync::Arc;

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::TenantId;
use anthill_contracts::ports::clock::Clock;
use anthill_contracts::ports::control::{ControlSpace, ControlStore};
use anthill_contracts::ports::conversations::ChatGrant;
use anthill_contracts::ports::erasure::ErasureSubject;
use anthill_contracts::ports::identity::Caller;

use super::log::{ConversationAddress, ConversationLogs};
use super::notes::UserNotes;
use super::{ConversationService, WAKES};
use crate::services::rows;

/// The stored conversations of an erasure subject.
pub struct StoredConversations {
    logs: ConversationLogs,
    tenant: TenantId,
    subject: ErasureSubject,
    addresses: Vec<ConversationAddress>,
    /// The number of notes about the subject's end users.
    pub notes: u64,
    pub warnings: Vec<String>,
}

impl StoredConversations {
    pub async fn find(
        control: Arc<dyn ControlStore>,
        clock: Arc<dyn Clock>,
        tenant: &TenantId,
        subject: &ErasureSubject,
    ) -> Result<Self, UserError> {
        let mut found = Self {
            logs: ConversationLogs::new(control, clock),
            tenant: tenant.clone(),
            subject: subject.clone(),
            addresses: Vec::new(),
            notes: 0,
            warnings: Vec::new(),
        };
        if let ErasureSubject::Conversation(key) = subject {
            found.addresses.extend(found.logs.head(tenant, key).await?.1);
        }
        let Some(prefix) = found.notes_prefix() else {
            return Ok(found);
        };
        let notes = rows::with_prefix(&*found.logs.control, ControlSpace::UserNotes, &prefix).await?;
        found.notes = notes.iter().filter(|row| !row.name.ends_with('/')).count() as u64;
        let mut after = None;
        loop {
            let page = found.logs.addresses(tenant, after.as_deref()).await?;
            let Some(last) = page.last() else { return Ok(found) };
            after = Some(last.key.clone());
            for address in page {
                let settings = found
                    .logs
                    .open_readable(&address)
                    .await?
                    .map(|log| log.state.settings);
                if settings.is_none() && !found.covers_user(None) {
                    found.warnings.push(format!("the conversation `{}` cannot be read, so its end user is unknown: run `anthill erase conversation` on it", address.key));
                }
                let settings = settings.flatten();
                let users = settings
                    .as_ref()
                    .map(|settings| [settings.user.as_ref(), settings.job.user.as_ref()]);
                if users
                    .unwrap_or_default()
                    .into_iter()
                    .any(|user| found.covers_user(user))
                {
                    found.addresses.push(address);
                }
            }
        }
    }

    pub const fn count(&self) -> u64 {
        self.addresses.len() as u64
    }

    /// Whether a conversation exists and is not among those to be erased.
    pub async fn is_spared(&self, tenant: &TenantId, key: &str) -> Result<bool, UserError> {
        let head = self.logs.head(tenant, key).await?.1;
        Ok(head.is_some_and(|address| !self.addresses.contains(&address)))
    }

    fn notes_prefix(&self) -> Option<String> {
        match &self.subject {
            ErasureSubject::User(user) => Some(UserNotes::for_user(&self.tenant, user).0),
            ErasureSubject::Tenant(tenant) => Some(format!("{tenant}/")),
            _ => None,
        }
    }

    /// Whether the erasure includes all data of this end user in the tenant.
    fn covers_user(&self, user: Option<&String>) -> bool {
        match &self.subject {
            ErasureSubject::User(erased) => user == Some(erased),
            subject => matches!(subject, ErasureSubject::Tenant(_)),
        }
    }

    /// Erases the conversations, notes and tokens. If `service` is given, the conversations' turns are ended first, because
    /// a running turn could still write notes.
    pub async fn erase(
        &self,
        service: Option<&Arc<ConversationService>>,
        caller: &Caller,
    ) -> Result<(), UserError> {
        let control = &*self.logs.control;
        for row in rows::all(control, ControlSpace::UserTokens).await? {
            let grant = serde_json::from_slice::<ChatGrant>(&row.value).ok();
            let is_erased = grant.is_some_and(|ChatGrant { issuer, terms }| {
                let is_named = |chat: &str| {
                    terms.key_of(chat).map(ErasureSubject::Conversation).as_ref() == Ok(&self.subject)
                };
                issuer.acting_tenant() == self.tenant
                    && (self.covers_user(terms.settings.user.as_ref())
                        || terms.chat.as_deref().is_some_and(is_named))
            });
            if is_erased {
                control
                    .remove(ControlSpace::UserTokens, row.name, row.version)
                    .await?;
            }
        }
        let caller = Caller {
            tenant: Some(self.tenant.clone()),
            ..caller.clone()
        };
        for address in &self.addresses {
            if let Some(service) = service
                && let Err(problem) = service.for_caller(&caller).delete(address.key.clone()).await
                && problem.code != &codes::CONVERSATION_NOT_FOUND
            {
                return Err(problem);
            }
            self.logs.purge(address).await?;
        }
        for row in rows::all(control, WAKES).await? {
            if serde_json::from_slice(&row.value).is_ok_and(|address| self.addresses.contains(&address)) {
                control.remove(WAKES, row.name, row.version).await?;
            }
        }
        if let Some(prefix) = self.notes_prefix() {
            self.logs.remove_all(ControlSpace::UserNotes, &prefix).await?;
        }
        Ok(())
    }
}
