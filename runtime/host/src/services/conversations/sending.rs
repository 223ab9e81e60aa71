//! Appends messages from people and agents to conversations.

use std::sync::Arc;

use anthill_contracts::codes;
use anthill_contracts::digest::Digest;
use anthill_contracts::fault::UserError;
use anthill_contracts::job::attachment::attached_uploads;
use anthill_contracts::job::spec::JobSpec;
use anthill_contracts::ports::conversations::{
    ConversationEntry, ConversationEvent, ConversationSettings, IfBusy, MessageSource, NewMessage,
    check_label,
};
use anthill_contracts::ports::identity::{Caller, CallerRole};
use anthill_supervisors::conversation::{Attachment, Sender, not_found};

use super::ConversationService;
use super::log::{ConversationLog, LOGS};
use crate::services::rows;

impl ConversationService {
    pub(super) async fn send(
        &self,
        key: &str,
        mut message: NewMessage,
        from: MessageSource,
        sender: Sender,
    ) -> Result<ConversationEntry, UserError> {
        check_label("key", key)?;
        message.id.iter().try_for_each(|id| check_label("`id`", id))?;
        if message.text.trim().is_empty() || message.text.len() > NewMessage::TEXT_BYTES_MAX {
            return Err(UserError::new(
                &codes::REQUEST_INVALID,
                "invalid `text`: expected up to 64 KiB that are not all spaces",
            ));
        }
        let mut log = self
            .open_or_create(key, message.settings.as_mut(), &sender.caller)
            .await?;
        if from == MessageSource::User
            && attached_uploads(&message.text).next().is_some()
            && let Some(settings) = message.settings.as_ref().or(log.state.settings.as_deref())
        {
            Box::pin(self.check_attachments(&message.text, &settings.job, &sender.caller)).await?;
            // A turn that has started cannot gain inputs.
            if message.if_busy == IfBusy::Steer {
                message.if_busy = IfBusy::Queue;
            }
        }
        self.schedule_fallback_wake(&log.address).await?;
        let entry = loop {
            if let Some(entry) = self.find_duplicate(&log, &message).await? {
                break entry;
            }
            message
                .settings
                .take_if(|_| matches!(from, MessageSource::Trigger(_)) && log.state.settings.is_some());
            log.state.check_message(&message, &sender)?;
            let settings = message
                .settings
                .clone()
                .map(Arc::new)
                .filter(|new| log.state.settings.as_ref() != Some(new));
            let event = ConversationEvent::Message {
                text: message.text.clone(),
                id: message.id.clone(),
                from: from.clone(),
                if_busy: message.if_busy,
            };
            if let Some(entry) = log
                .append(event, Attachment::Sender(sender.clone(), settings))
                .await?
            {
                break entry;
            }
        };
        self.wake(&log.address, entry.seq).await?;
        Ok(entry)
    }

    /// Opens or creates a conversation, and validates any new settings.
    async fn open_or_create(
        &self,
        key: &str,
        mut settings: Option<&mut ConversationSettings>,
        caller: &Caller,
    ) -> Result<ConversationLog<'_>, UserError> {
        let tenant = caller.acting_tenant();
        if let Some(settings) = &mut settings {
            assign_tenant(settings, caller)?;
        }
        let mut unchecked = settings.as_deref();
        loop {
            let (version, address) = self.logs.head(&tenant, key).await?;
            let log = match address {
                Some(address) => Some(self.logs.open(address).await?),
                None if settings.is_none() => return Err(not_found(key)),
                None => None,
            };
            let known = log.as_ref().and_then(|log| log.state.settings.as_deref());
            if let Some(new) = unchecked.take().filter(|new| known != Some(new)) {
                self.check_settings(new, caller).await?;
            }
            if let Some(log) = log {
                return Ok(log);
            }
            self.logs.create(&tenant, key, version).await?;
        }
    }

    pub(super) async fn check_settings(
        &self,
        settings: &ConversationSettings,
        caller: &Caller,
    ) -> Result<(), UserError> {
        settings
            .user
            .iter()
            .chain(&settings.peers)
            .try_for_each(|label| check_label("user or peer", label))?;
        // Entries, snapshots and tokens wrap the settings in up to four more levels, and the JSON parser limits nesting.
        if serde_json::from_str::<serde_json::Value>(&serde_json::json!([[[[settings]]]]).to_string())
            .is_err()
        {
            return Err(UserError::new(
                &codes::REQUEST_INVALID,
                "`settings` are nested too deeply to be stored: use at most 120 levels in `params`",
            ));
        }
        let job = &*settings.job;
        if !job.goal.is_empty() || job.draft || job.rows.is_some() || job.workspace.is_some() {
            return Err(UserError::new(
                &codes::REQUEST_INVALID,
                "the job of a conversation cannot have `goal`, `draft`, `rows` or `workspace`",
            ));
        }
        if job.user.is_some() {
            return Err(UserError::new(
                &codes::REQUEST_INVALID,
                "name a conversation's end user in `settings.user`, not in its job",
            ));
        }
        if settings.learns && caller.role < CallerRole::Operator {
            return Err(UserError::new(
                &codes::CALLER_REFUSED,
                "`learns` requires the role operator",
            ));
        }
        let turn = JobSpec {
            goal: "Hello".to_owned(),
            ..job.clone()
        };

        self.jobs.control(caller).forecast(turn).await.map(drop)
    }

    /// Returns the existing entry of a message with the same ID, if any. The first request with an ID stores the log's
    /// current position, and retries search the log from that position.
    async fn find_duplicate(
        &self,
        log: &ConversationLog<'_>,
        message: &NewMessage,
    ) -> Result<Option<ConversationEntry>, UserError> {
        let Some(wanted) = &message.id else {
            return Ok(None);
        };
        let name = format!("{}/m/{}", log.address.id, Digest::of(wanted.as_bytes()));
        // The row becomes durable with the message's entry.
        let row = rows::json_row(&name, 0, &log.state.seq)?;
        if self.logs.control.swap_unsynced(LOGS, row).await? {
            return Ok(None);
        }
        let mut after = rows::load(&*self.logs.control, LOGS, &name).await?.1.unwrap_or(0);
        loop {
            let entries = self.logs.entries(&log.address, after).await?;
            let Some(last) = entries.last() else {
                return Ok(None);
            };
            after = last.seq;
            for entry in entries {
                if let ConversationEvent::Message { id, text, .. } = &entry.event
                    && *id == message.id
                {
                    if *text != message.text {
                        return Err(UserError::new(
                            &codes::SUBMISSION_DIFFERS,
                            "a different message was sent with this `id`",
                        ));
                    }
                    return Ok(Some(entry));
                }
            }
        }
    }
}

/// Sets the tenant in `settings` to the one that the caller acts for. Fails if the caller has access to all tenants and
/// `settings.job` names a different tenant.
pub(super) fn assign_tenant(settings: &mut ConversationSettings, caller: &Caller) -> Result<(), UserError> {
    if caller.tenant.is_none() && settings.job.tenant != caller.acting_tenant() {
        return Err(UserError::new(
            &codes::REQUEST_INVALID,
            "choose the tenant of a conversation with the header `anthill-tenant`",
        ));
    }
    settings.job.tenant = caller.acting_tenant();
    Ok(())
}
