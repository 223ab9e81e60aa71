//! The control store: small durable records that belong to no job, such as API keys and idempotency keys.
//!
//! Every write is a compare-and-swap on one row. Counters, leases and claims therefore need no lock, even if several
//! processes share a data directory. Journals remain the source of truth for jobs.
//!
//! The store also holds the audit log: append-only entries that record who changed what, each committed with the change
//! that it describes.

use futures::future::BoxFuture;

use crate::id::TenantId;
use crate::ports::clock::Timestamp;
use crate::ports::operations::AuditEntry;
use crate::ports::store::{AuditLogReport, ScrubDepth, StoreError};

/// A namespace of rows. Row names are unique within it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ControlSpace {
    /// API keys, by their ids.
    Keys,
    /// Submitted jobs, by tenant and idempotency key.
    Submissions,
    /// Rows that a daemon writes to check that the store is writable.
    Probes,
    /// Holds that operators have placed, by tenant and scope.
    Holds,
    /// Jobs that a person has exempted from garbage collection, by job ID. Each row names that person.
    Kept,
    /// Responses to requests with an idempotency key, by tenant, caller and key.
    Answers,
    /// The version that each pushed bundle's name resolves to, by tenant and name.
    Bundles,
    /// The unfinished jobs that the daemon resumed when it last started. Kept until it is clear that they do not crash the
    /// daemon.
    Starts,
    /// Degradation levels that operators have set, by tenant and scope.
    Levels,
    /// The time up to which all traces have been exported to the collector.
    Traces,
    /// The initial admin keys that operators have supplied, by key ID.
    GivenKeys,
    /// Settings that apply to every node of a cluster, such as the policy.
    Settings,
    /// The portions of each tenant's budget that are allocated to nodes, by tenant.
    Accounts,
    /// The authority, members and revocations of a cluster's fleet.
    Fleet,
    /// The time at which each API key was last used, by key ID. It is stored separately from the key, so that using a key
    /// does not change a row that nodes cache.
    KeyUses,
    /// Sessions and sign-in links of the console, by expiry time.
    Sessions,
    /// The cursor of each webhook endpoint, by endpoint name. Also holds the endpoint's retries, by endpoint name and due
    /// time.
    Webhooks,
    /// The state of each schedule, by its name.
    Schedules,
    /// Each bundle's latest rollout and withdrawn versions, by tenant and bundle name.
    Rollouts,
    /// OAuth tokens for MCP servers, by tenant and server.
    McpLogins,
    /// The ID of each conversation, by tenant and hashed key.
    Conversations,
    /// The log entries, message IDs and snapshots of each conversation, by conversation ID.
    ConversationLogs,
    /// The conversations that have pending work, by due time.
    ConversationWakes,
    /// The notes of agents, by hashed end user and name.
    UserNotes,
    /// The tokens of end users, by expiry.
    UserTokens,
    /// For each garbage-collected job whose lessons remain, hashes of the job's end users, conversations and uploads. They
    /// allow the lessons to be erased later. The space also holds other records of erasures.
    Teachers,
}

impl ControlSpace {
    pub const ALL: [Self; 26] = [
        Self::Keys,
        Self::Submissions,
        Self::Probes,
        Self::Holds,
        Self::Kept,
        Self::Answers,
        Self::Bundles,
        Self::Starts,
        Self::Levels,
        Self::Traces,
        Self::GivenKeys,
        Self::Settings,
        Self::Accounts,
        Self::Fleet,
        Self::KeyUses,
        Self::Sessions,
        Self::Webhooks,
        Self::Schedules,
        Self::Rollouts,
        Self::McpLogins,
        Self::Conversations,
        Self::ConversationLogs,
        Self::ConversationWakes,
        Self::UserNotes,
        Self::UserTokens,
        Self::Teachers,
    ];

    /// Whether nodes cache this space's rows. In a shared store, a write to such a space increments the version of the
    /// cluster's control data in the same transaction.
    pub const fn is_watched(self) -> bool {
        matches!(
            self,
            Self::Keys
                | Self::Holds
                | Self::Bundles
                | Self::Levels
                | Self::Settings
                | Self::Fleet
                | Self::Rollouts
        )
    }

    /// Returns the name under which the space's rows are stored. It must never change.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Keys => "keys",
            Self::Submissions => "submissions",
            Self::Probes => "probes",
            Self::Holds => "holds",
            Self::Kept => "kept",
            Self::Answers => "answers",
            Self::Bundles => "bundles",
            Self::Starts => "starts",
            Self::Levels => "levels",
            Self::Traces => "traces",
            Self::GivenKeys => "given_keys",
            Self::Settings => "settings",
            Self::Accounts => "accounts",
            Self::Fleet => "fleet",
            Self::KeyUses => "key_uses",
            Self::Sessions => "sessions",
            Self::Webhooks => "webhooks",
            Self::Schedules => "schedules",
            Self::Rollouts => "rollouts",
            Self::McpLogins => "mcp_logins",
            Self::Conversations => "conversations",
            Self::ConversationLogs => "conversation_logs",
            Self::ConversationWakes => "conversation_wakes",
            Self::UserNotes => "user_notes",
            Self::UserTokens => "user_tokens",
            Self::Teachers => "teachers",
        }
    }
}

/// A row of the control store.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ControlRow {
    /// The row's name, 1 to [`Self::NAME_BYTES_MAX`] bytes.
    pub name: String,
    /// The number of times that the row has been written; 0 if it does not exist.
    pub version: u64,
    /// The row's value, at most [`Self::VALUE_BYTES_MAX`] bytes.
    pub value: Vec<u8>,
}

impl ControlRow {
    /// Maximum length of a name, in bytes.
    pub const NAME_BYTES_MAX: usize = 512;
    /// Maximum length of a value, in bytes.
    pub const VALUE_BYTES_MAX: usize = 64 * 1024;
}

/// A change to one row.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ControlChange {
    /// Writes the row, like [`ControlStore::swap`].
    Swap(ControlSpace, ControlRow),
    /// Removes the row with this name and version, like [`ControlStore::remove`].
    Remove(ControlSpace, String, u64),
}

/// Durable storage for control rows. An acknowledged write must survive a power failure.
pub trait ControlStore: Send + Sync {
    /// Returns the row with this name, if it exists.
    fn get(&self, space: ControlSpace, name: String)
    -> BoxFuture<'_, Result<Option<ControlRow>, StoreError>>;

    /// Returns up to `rows_max` rows whose names sort after `after`, in name order. A corrupt row must be returned
    /// without its value, so that it does not hide the others.
    fn list(
        &self,
        space: ControlSpace,
        after: String,
        rows_max: usize,
    ) -> BoxFuture<'_, Result<Vec<ControlRow>, StoreError>>;

    /// Writes `row` if its stored version is still `row.version`; version 0 creates a row that does not exist yet.
    /// Returns whether the row was written, once the write is durable.
    fn swap(&self, space: ControlSpace, row: ControlRow) -> BoxFuture<'_, Result<bool, StoreError>>;

    /// Removes a row if its stored version is still `version`. Returns whether it was removed.
    fn remove(
        &self,
        space: ControlSpace,
        name: String,
        version: u64,
    ) -> BoxFuture<'_, Result<bool, StoreError>>;

    /// Like [`Self::swap`], but may return before the write is durable. The write must survive a crash of the process, and become
    /// durable no later than the next durable write.
    fn swap_unsynced(&self, space: ControlSpace, row: ControlRow) -> BoxFuture<'_, Result<bool, StoreError>> {
        self.swap(space, row)
    }

    /// Like [`Self::remove`], with the durability of [`Self::swap_unsynced`].
    fn remove_unsynced(
        &self,
        space: ControlSpace,
        name: String,
        version: u64,
    ) -> BoxFuture<'_, Result<bool, StoreError>> {
        self.remove(space, name, version)
    }

    /// Appends `entry` to the audit log and applies `change` atomically: either both are durable or neither is. Returns
    /// `false`, and writes nothing, if the row's version has changed since the writer read it.
    fn record(
        &self,
        entry: AuditEntry,
        change: Option<ControlChange>,
    ) -> BoxFuture<'_, Result<bool, StoreError>>;

    /// Verifies the hash chains of the audit log.
    fn verify_trail(&self) -> BoxFuture<'_, Result<AuditLogReport, StoreError>>;
}

/// A control store whose audit log can also be listed and pruned.
pub trait AuditedControl: ControlStore {
    /// Returns up to `rows_max` audit entries of one tenant, or of all, newest first. If `before` is given, only
    /// entries with lower numbers are returned.
    fn trail(
        &self,
        tenant: Option<TenantId>,
        before: Option<u64>,
        rows_max: usize,
    ) -> BoxFuture<'_, Result<Vec<AuditEntry>, StoreError>>;

    /// Purges deleted data from the store's files. The default does nothing, because a database server does this
    /// itself.
    fn scrub(&self, _depth: ScrubDepth) -> BoxFuture<'_, Result<(), StoreError>> {
        Box::pin(async { Ok(()) })
    }

    /// Removes the audit entries that are older than `before`.
    fn forget_trail(&self, before: Timestamp) -> BoxFuture<'_, Result<(), StoreError>>;
}
