//! The storage of conversation logs.
//!
//! A head row maps the hash of a conversation's key to its ID. A deletion clears that row but never removes it, so that no
//! row version or ID is reused. The rows under an ID are the entries (`e/`), message IDs (`m/`), chunks of large values
//! (`p/`), the writes that turns share with later turns (`w/`) and a snapshot (`s`).

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use anthill_contracts::digest::Digest;
use anthill_contracts::id::TenantId;
use anthill_contracts::ports::clock::{Clock, Timestamp};
use anthill_contracts::ports::control::{ControlRow, ControlSpace, ControlStore};
use anthill_contracts::ports::conversations::{ConversationEntry, ConversationEvent};
use anthill_contracts::ports::store::StoreError;
use anthill_contracts::stored;
use anthill_supervisors::conversation::{Attachment, ConversationState};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;

use crate::services::{response_cache, rows};

const HEADS: ControlSpace = ControlSpace::Conversations;
pub(super) const LOGS: ControlSpace = ControlSpace::ConversationLogs;
const PAGE_ROWS: usize = 64;
const SNAPSHOT_ENTRIES: u64 = 32;

/// The number of log entries that are read one by one before switching to a range scan. Single reads come first because
/// there are rarely more entries than this, and a scan would read rows beyond the log.
const SINGLE_READS: u64 = 3;

/// The size and age limits of the state cache.
const CACHED_MAX: usize = 256;
const CACHED_MS: u64 = 5 * 60_000;

/// Identifies one conversation. After a deletion, the same key gets a new ID.
#[derive(Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) struct ConversationAddress {
    pub(super) tenant: TenantId,
    pub(super) key: String,
    pub(super) id: Digest,
}

#[derive(Serialize, Deserialize)]
struct StoredConversationEntry {
    at: Timestamp,
    event: ConversationEvent,
    attachment: Attachment,
}

/// The logs of all conversations.
pub(super) struct ConversationLogs {
    pub(super) control: Arc<dyn ControlStore>,
    pub(super) clock: Arc<dyn Clock>,
    /// Notifications of this node's changes, sharded by the first byte of the ID.
    changes: Vec<Notify>,
    /// Recently active conversations' states, by conversation ID. A hit avoids reading a snapshot and the entries after it.
    cached: Mutex<HashMap<Digest, CachedState>>,
}

#[derive(Clone)]
struct CachedState {
    state: ConversationState,
    snapshot_seq: u64,
    /// The time of the last entry.
    at: Timestamp,
}

/// An open conversation log, with the state built from the entries read so far.
pub(super) struct ConversationLog<'a> {
    logs: &'a ConversationLogs,
    pub(super) address: ConversationAddress,
    pub(super) state: ConversationState,
    snapshot_seq: u64,
}

/// Whether an entry is written without a sync, and so may be shown only once another follows it. The start of a turn becomes
/// durable with the idempotency key of the turn's job, which is stored before that job is.
pub(super) const fn is_provisional(event: &ConversationEvent) -> bool {
    matches!(event, ConversationEvent::Started { .. })
}

fn head_name(tenant: &TenantId, key: &str) -> String {
    format!("{tenant}/{}", Digest::of(key.as_bytes()))
}

impl ConversationAddress {
    fn snapshot_row(&self) -> String {
        format!("{}/s", self.id)
    }

    fn entry_row(&self, seq: u64) -> String {
        format!("{}/e/{seq:020}", self.id)
    }
}

impl ConversationLogs {
    pub(super) fn new(control: Arc<dyn ControlStore>, clock: Arc<dyn Clock>) -> Self {
        Self {
            control,
            clock,
            cached: Mutex::default(),
            changes: (0..=u8::MAX).map(|_| Notify::new()).collect(),
        }
    }

    pub(super) fn changes(&self, address: &ConversationAddress) -> &Notify {
        &self.changes[usize::from(address.id.as_bytes()[0])]
    }

    /// Returns the version of a key's head row, and the address that it points to.
    pub(super) async fn head(
        &self,
        tenant: &TenantId,
        key: &str,
    ) -> Result<(u64, Option<ConversationAddress>), StoreError> {
        let (version, address) =
            rows::load::<Option<ConversationAddress>>(&*self.control, HEADS, &head_name(tenant, key)).await?;
        Ok((version, address.flatten()))
    }

    pub(super) async fn is_current(&self, address: &ConversationAddress) -> Result<bool, StoreError> {
        Ok(self.head(&address.tenant, &address.key).await?.1.as_ref() == Some(address))
    }

    /// Creates a conversation under an empty head. Returns `false` if another writer got there first.
    pub(super) async fn create(
        &self,
        tenant: &TenantId,
        key: &str,
        version: u64,
    ) -> Result<bool, StoreError> {
        let name = head_name(tenant, key);
        let address = ConversationAddress {
            tenant: tenant.clone(),
            key: key.to_owned(),
            id: Digest::of(format!("{name}/{version}").as_bytes()),
        };
        rows::save(&*self.control, HEADS, &name, version, &address).await
    }

    /// Returns the next page of a tenant's conversations. The page is empty only if there are no more.
    pub(super) async fn addresses(
        &self,
        tenant: &TenantId,
        after: Option<&str>,
    ) -> Result<Vec<ConversationAddress>, StoreError> {
        let prefix = format!("{tenant}/");
        let mut after = after.map_or_else(|| prefix.clone(), |key| head_name(tenant, key));
        let mut addresses = Vec::new();
        while addresses.is_empty() {
            let mut page = self.control.list(HEADS, after.clone(), PAGE_ROWS).await?;
            page.retain(|row| row.name.starts_with(&prefix));
            let Some(last) = page.last() else { break };
            after.clone_from(&last.name);
            for row in page {
                addresses.extend(stored::decode_json::<Option<ConversationAddress>>(
                    "a conversation",
                    &row.value,
                )?);
            }
        }
        Ok(addresses)
    }

    pub(super) async fn open(&self, address: ConversationAddress) -> Result<ConversationLog<'_>, StoreError> {
        let mut log = ConversationLog {
            logs: self,
            state: ConversationState::new(address.key.clone()),
            snapshot_seq: 0,
            address,
        };
        let cached = self.lock_cache().get(&log.address.id).cloned();
        // Verify the cached state, because a database failover may have lost its entries.
        if let Some(cached) = cached
            && let Some(last) = self
                .control
                .get(LOGS, log.address.entry_row(cached.state.seq))
                .await?
            && self.decode::<StoredConversationEntry>(last).await?.at == cached.at
        {
            log.state = cached.state;
            log.snapshot_seq = cached.snapshot_seq;
        } else if let Some(row) = self.control.get(LOGS, log.address.snapshot_row()).await? {
            log.state = self.decode(row).await?;
            log.snapshot_seq = log.state.seq;
        }
        log.refresh().await?;
        Ok(log)
    }

    /// Opens a conversation. Returns `None` if it is damaged, so that one damaged conversation does not block the others.
    pub(super) async fn open_readable(
        &self,
        address: &ConversationAddress,
    ) -> Result<Option<ConversationLog<'_>>, StoreError> {
        match self.open(address.clone()).await {
            Err(error @ StoreError::Corrupt { .. }) => {
                tracing::warn!(tenant = %address.tenant, key = address.key, %error, "cannot read a conversation; delete it, or restore a backup");
                Ok(None)
            }
            log => log.map(Some),
        }
    }

    /// Evicts the cached states of idle conversations.
    pub(super) fn sweep(&self) {
        let now = self.clock.now();
        self.lock_cache()
            .retain(|_, cached| now.0.abs_diff(cached.at.0) < CACHED_MS);
    }

    fn lock_cache(&self) -> MutexGuard<'_, HashMap<Digest, CachedState>> {
        self.cached.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns one page of the entries that follow sequence number `after`.
    pub(super) async fn entries(
        &self,
        address: &ConversationAddress,
        after: u64,
    ) -> Result<Vec<ConversationEntry>, StoreError> {
        let records = self.records(address, after).await?.into_iter().zip(1..);
        Ok(records
            .map(
                |(StoredConversationEntry { at, event, .. }, count)| ConversationEntry {
                    seq: after + count,
                    at,
                    event,
                },
            )
            .collect())
    }

    async fn records(
        &self,
        address: &ConversationAddress,
        after: u64,
    ) -> Result<Vec<StoredConversationEntry>, StoreError> {
        let mut records = Vec::new();
        for count in 1..=SINGLE_READS {
            match self
                .control
                .get(LOGS, address.entry_row(after.saturating_add(count)))
                .await?
            {
                Some(row) => records.push(self.decode(row).await?),
                None => return Ok(records),
            }
        }
        let last = after + SINGLE_READS;
        let page = self
            .control
            .list(LOGS, address.entry_row(last), PAGE_ROWS - records.len())
            .await?;
        for (row, _) in page
            .into_iter()
            .zip(last + 1..)
            .take_while(|(row, seq)| row.name == address.entry_row(*seq))
        {
            records.push(self.decode(row).await?);
        }
        Ok(records)
    }

    /// Writes a value of any size.
    pub(super) async fn save(
        &self,
        address: &ConversationAddress,
        name: String,
        version: u64,
        value: &(impl Serialize + Sync),
    ) -> Result<bool, StoreError> {
        let value = self.encode(address, value).await?;
        self.control.swap(LOGS, ControlRow { name, version, value }).await
    }

    /// Returns the content of a value's row. A value that exceeds the row limit is stored in chunks, and the row contains the prefix
    /// of the chunks' names.
    async fn encode(
        &self,
        address: &ConversationAddress,
        value: &(impl Serialize + Sync),
    ) -> Result<Vec<u8>, StoreError> {
        let mut value = serde_json::to_vec(value).map_err(|error| StoreError::Invalid {
            detail: error.to_string(),
        })?;
        if value.len() > ControlRow::VALUE_BYTES_MAX {
            let prefix = format!("{}/p/{}/", address.id, Digest::of(&value));
            for (number, part) in value.chunks(ControlRow::VALUE_BYTES_MAX).enumerate() {
                self.control
                    .swap_unsynced(
                        LOGS,
                        ControlRow {
                            name: format!("{prefix}{number}"),
                            version: 0,
                            value: part.to_vec(),
                        },
                    )
                    .await?;
            }
            value = serde_json::Value::from(prefix).to_string().into_bytes();
        }
        Ok(value)
    }

    pub(super) async fn decode<T: DeserializeOwned>(&self, mut row: ControlRow) -> Result<T, StoreError> {
        if let Ok(prefix) = serde_json::from_slice::<String>(&row.value) {
            row.value.clear();
            for number in 0..u32::MAX {
                let Some(part) = self.control.get(LOGS, format!("{prefix}{number}")).await? else {
                    break;
                };
                row.value.extend(part.value);
            }
        }
        stored::decode_json("an entry of a conversation", &row.value)
    }

    /// Frees the key, and then removes all rows of the conversation.
    pub(super) async fn purge(&self, address: &ConversationAddress) -> Result<(), StoreError> {
        let (version, current) = self.head(&address.tenant, &address.key).await?;
        if current.as_ref() == Some(address) {
            // Remove the responses first: once the key is free, they may belong to its next conversation.
            self.remove_responses(address).await?;
            rows::save(
                &*self.control,
                HEADS,
                &head_name(&address.tenant, &address.key),
                version,
                &None::<ConversationAddress>,
            )
            .await?;
        }
        self.changes(address).notify_waiters();
        self.lock_cache().remove(&address.id);
        let prefix = format!("{}/", address.id);
        self.remove_all(ControlSpace::UserNotes, &prefix).await?;
        self.remove_all(LOGS, &prefix).await
    }

    /// Removes the cached API responses to a conversation's message and feedback requests. A response is recognized by the
    /// conversation key at the start of its body.
    async fn remove_responses(&self, address: &ConversationAddress) -> Result<(), StoreError> {
        let start = format!(r#"{{"key":{},"seq":"#, serde_json::json!(address.key));
        // Callers with access to all tenants act as the default tenant, but their responses are stored
        // without a tenant.
        let of_all = (address.tenant == TenantId::default()).then_some(None);
        for tenant in of_all.into_iter().chain([Some(&address.tenant)]) {
            let prefix = response_cache::tenant_prefix(tenant);
            for row in
                rows::with_prefix_paged(&*self.control, ControlSpace::Answers, &prefix, PAGE_ROWS).await?
            {
                if String::from_utf8_lossy(&row.value).contains(&start) {
                    self.control
                        .remove(ControlSpace::Answers, row.name, row.version)
                        .await?;
                }
            }
        }
        Ok(())
    }

    pub(super) async fn remove_all(&self, space: ControlSpace, prefix: &str) -> Result<(), StoreError> {
        loop {
            let mut page = self.control.list(space, prefix.to_owned(), PAGE_ROWS).await?;
            page.retain(|row| row.name.starts_with(prefix));
            if page.is_empty() {
                return Ok(());
            }
            for row in page {
                self.control.remove(space, row.name, row.version).await?;
            }
        }
    }
}

impl ConversationLog<'_> {
    pub(super) async fn refresh(&mut self) -> Result<(), StoreError> {
        loop {
            let records = self.logs.records(&self.address, self.state.seq).await?;
            let is_last = records.len() < PAGE_ROWS;
            for StoredConversationEntry {
                at,
                event,
                attachment,
            } in records
            {
                self.state.apply(at, event, attachment);
            }
            if is_last {
                return Ok(());
            }
        }
    }

    /// Appends an entry. If another writer got there first, reads the new entries instead and returns `None`.
    pub(super) async fn append(
        &mut self,
        event: ConversationEvent,
        attachment: Attachment,
    ) -> Result<Option<ConversationEntry>, StoreError> {
        let seq = self.state.seq + 1;
        let at = self.logs.clock.now();
        let record = StoredConversationEntry {
            at,
            event,
            attachment,
        };
        let row = ControlRow {
            name: self.address.entry_row(seq),
            version: 0,
            value: self.logs.encode(&self.address, &record).await?,
        };
        let writing = if is_provisional(&record.event) {
            self.logs.control.swap_unsynced(LOGS, row)
        } else {
            self.logs.control.swap(LOGS, row)
        };
        if !writing.await? {
            return self.refresh().await.map(|()| None);
        }
        crate::metrics::record_conversation_event(&self.address.tenant, &record.event);
        self.state.apply(at, record.event.clone(), record.attachment);
        self.logs.changes(&self.address).notify_waiters();
        Ok(Some(ConversationEntry {
            seq,
            at,
            event: record.event,
        }))
    }

    /// Caches the state, and stores a snapshot if the last one is old.
    pub(super) async fn checkpoint(&mut self) -> Result<(), StoreError> {
        if self.state.seq >= self.snapshot_seq + SNAPSHOT_ENTRIES {
            let name = self.address.snapshot_row();
            let version = self
                .logs
                .control
                .get(LOGS, name.clone())
                .await?
                .map_or(0, |row| row.version);
            self.logs.save(&self.address, name, version, &self.state).await?;
            self.snapshot_seq = self.state.seq;
        }
        if let Some(row) = self.state.row() {
            let state = CachedState {
                state: self.state.clone(),
                snapshot_seq: self.snapshot_seq,
                at: row.updated_at,
            };
            let mut cached = self.logs.lock_cache();
            if cached.len() < CACHED_MAX || cached.contains_key(&self.address.id) {
                cached.insert(self.address.id, state);
            }
        }
        Ok(())
    }
}
