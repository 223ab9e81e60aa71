//! Authenticates callers by API key or, on the Unix socket, by their local user ID.
//!
//! Keys are cached in memory, so a request needs no disk access, and every change is durable before it takes effect. A key
//! that the cache rejects is looked up in the store, because a CLI command may have created it while the daemon was
//! starting. That lookup is the same for every invalid key, so a rejection reveals nothing. A mistyped key fails its
//! checksum before any lookup. A key's text is neither stored nor logged. In a cluster, the lookups are [shared and
//! rate-limited](cluster_sync), and a revocation is acknowledged once every node has applied it or lost its lease.
//!
//! A key with a corrupt record is invalid. It does not prevent startup, so the other keys keep working.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use anthill_contracts::digest::Digest;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::{NAME_CHARS_MAX, TenantId};
use anthill_contracts::knowledge::signal::EvidenceClass;
use anthill_contracts::ports::clock::{Clock, Timestamp};
use anthill_contracts::ports::control::{ControlChange, ControlRow, ControlSpace, ControlStore};
use anthill_contracts::ports::identity::{
    Caller, CallerRole, Credential, Identities, KeyControl, KeyRequest, KeyRow, NewKey,
};
use anthill_contracts::ports::operations::AuditEntry;
use anthill_contracts::{codes, stored};
use anthill_scheduling::key::{KeyCodec, KeyParts};
use anthill_store::ControlDb;
use futures::future::BoxFuture;
use rustix::process::geteuid;
use serde::{Deserialize, Serialize};
use tokio::net::UnixStream;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tracing::{info, warn};

use super::key_holders::caller_name;
use super::peers::CurrentMembership;
use super::rows;
use crate::boot;
use crate::config::{self, Config};
use crate::read_file;

mod cluster_sync;
mod tokens;

pub(crate) use tokens::KeyAndTokenAuthenticator;

/// Maximum number of keys in a data directory.
const KEYS_MAX: usize = 10_000;

/// Maximum number of keys of one tenant, so that its admin cannot exhaust the overall limit.
const TENANT_KEYS_MAX: usize = 500;

/// The environment variable that names a file with the first admin's key. It is meant for containers, which receive secrets
/// as files, and where nobody would read a generated key from the data directory.
const ADMIN_KEY_FILE_VAR: &str = "ANTHILL_ADMIN_KEY_FILE";

/// Maximum size of that file, in bytes.
const ADMIN_KEY_FILE_BYTES_MAX: u64 = 4096;

/// The minimum interval between updates of a key's last-used time, in milliseconds.
const USE_RECORD_INTERVAL_MS: u64 = 60_000;

/// The user id of root, who can read every file anyway.
const ROOT: u32 = 0;

/// The stored record of an API key. New fields must be appended and have a default.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct ApiKeyRecord {
    name: String,
    role: CallerRole,
    tenant: Option<TenantId>,
    created_at: Timestamp,
    expires_at: Option<Timestamp>,
    used_at: Option<Timestamp>,
    /// The hash of the key's text.
    hash: Digest,
    /// Whether the key has the permission `approver`.
    #[serde(default)]
    approver: bool,
    /// The evidence class of the outcomes reported with this key, if it was created with `--evidence`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    evidence: Option<EvidenceClass>,
}

impl ApiKeyRecord {
    fn from_row(row: &ControlRow) -> Result<Self, UserError> {
        let what = format!("the record of the key `{}`", row.name);
        Ok(stored::decode(what, &row.value)?)
    }

    fn encode(&self) -> Result<Vec<u8>, UserError> {
        rmp_serde::to_vec(self).map_err(|error| UserError::new(&codes::DEFECT, error))
    }

    fn is_expired(&self, now: Timestamp) -> bool {
        self.expires_at.is_some_and(|end| end <= now)
    }

    /// Whether this is an unexpired key of an admin of all tenants.
    fn is_global_admin(&self, now: Timestamp) -> bool {
        self.role == CallerRole::Admin && self.tenant.is_none() && !self.is_expired(now)
    }

    /// Whether a caller may list and revoke this key.
    fn is_visible_to(&self, caller: &Caller) -> bool {
        caller.tenant.is_none() || caller.tenant == self.tenant
    }

    /// Builds the audit log entry for creating or revoking this key.
    fn audit_entry(&self, id: &str, by: (&Caller, Timestamp), command: &str) -> AuditEntry {
        let permission = if self.approver { ", approver" } else { "" };
        let evidence = self
            .evidence
            .map(|class| format!(", evidence {}", class.as_str()));
        let evidence = evidence.unwrap_or_default();
        let object = format!(
            "{id} ({}, {}{permission}{evidence})",
            self.name,
            self.role.as_str()
        );
        AuditEntry {
            tenant: self.tenant.clone(),
            ..AuditEntry::new(by, command, &object, AuditEntry::DONE)
        }
    }

    fn to_key_row(&self, id: &str) -> KeyRow {
        KeyRow {
            id: id.to_owned(),
            name: self.name.clone(),
            role: self.role,
            tenant: self.tenant.clone(),
            created_at: self.created_at,
            expires_at: self.expires_at,
            used_at: self.used_at,
            approver: self.approver,
            evidence: self.evidence.unwrap_or_default(),
        }
    }
}

/// The API keys of a data directory, and the identity of its owner. Clones share their state.
#[derive(Clone)]
pub struct Keys(Arc<KeysInner>);

struct KeysInner {
    store: Arc<dyn ControlStore>,
    clock: Arc<dyn Clock>,
    /// The user whose process holds the data directory.
    owner: u32,
    cache: Mutex<BTreeMap<String, ApiKeyRecord>>,
    /// The ids of unreadable keys, with the versions of their rows.
    damaged: Mutex<BTreeMap<String, u64>>,
    /// The tenants of every key that this process has seen.
    tenants: watch::Sender<BTreeSet<TenantId>>,
    /// Held from before the store is read until the cache is updated, so that the two stay consistent.
    update_lock: tokio::sync::Mutex<()>,
    /// The background tasks that record when keys were used.
    usage_tasks: Mutex<JoinSet<()>>,
    peers: CurrentMembership,
    checks: cluster_sync::KeyChecks,
}

impl Keys {
    /// Loads the keys from a store. `owner` is the user id of this process.
    pub async fn open(
        store: Arc<dyn ControlStore>,
        clock: Arc<dyn Clock>,
        owner: u32,
    ) -> Result<Self, UserError> {
        let shared = KeysInner {
            store,
            clock,
            owner,
            cache: Mutex::default(),
            damaged: Mutex::default(),
            tenants: watch::Sender::default(),
            update_lock: tokio::sync::Mutex::default(),
            usage_tasks: Mutex::default(),
            peers: CurrentMembership::default(),
            checks: cluster_sync::KeyChecks::default(),
        };
        shared.reload().await?;
        Ok(Self(Arc::new(shared)))
    }

    pub(crate) fn peers(&self) -> CurrentMembership {
        self.0.peers.clone()
    }

    /// Ensures that an admin of all tenants has a valid key. If none has, imports the key in the file `given`, or else
    /// generates one and returns the path of the file that contains it.
    pub async fn bootstrap(
        &self,
        data_dir: &Path,
        given: Option<&Path>,
    ) -> Result<Option<PathBuf>, UserError> {
        let ensuring = self.ensure_admin(data_dir, given);
        if self.0.has_admin() {
            return ensuring.await;
        }
        self.0.with_creator_lock(ensuring).await
    }

    async fn ensure_admin(
        &self,
        data_dir: &Path,
        given: Option<&Path>,
    ) -> Result<Option<PathBuf>, UserError> {
        if self.0.has_admin() {
            if let Some(problem) = given.and_then(|file| self.0.why_key_file_ignored(file)) {
                warn!(problem, "ignoring the API key provided for the first admin");
            }
            return Ok(None);
        }
        let request = KeyRequest {
            name: "first admin".to_owned(),
            role: CallerRole::Admin,
            tenant: None,
            expires_at: None,
            approver: false,
            evidence: None,
        };
        if let Some(file) = given
            && self.0.import_admin_key(&read_admin_key(file)?, &request).await?
        {
            return Ok(None);
        }
        let (text, id, record) = self.0.generate(request);
        // Write the file before storing the key: if the process is killed in between, its next start
        // generates another key.
        let file = ControlDb::save_admin_key(data_dir, &text)?;
        self.0.add_key(&id, record, &Caller::owner()).await?;
        Ok(Some(file))
    }

    /// Returns the ids of unreadable keys, which are invalid.
    pub fn damaged_ids(&self) -> Vec<String> {
        self.0.damaged().keys().cloned().collect()
    }

    /// Watches the set of tenants that have keys. A tenant stays in the set after its keys are removed.
    pub fn tenants(&self) -> watch::Receiver<BTreeSet<TenantId>> {
        self.0.tenants.subscribe()
    }

    /// Returns a handle with which `caller` manages keys.
    pub fn control(&self, caller: &Caller) -> Arc<dyn KeyControl> {
        Arc::new(CallerKeys {
            keys: Arc::clone(&self.0),
            caller: caller.clone(),
        })
    }
}

impl Identities for Keys {
    fn identify(&self, credential: Credential) -> BoxFuture<'_, Result<Caller, UserError>> {
        Box::pin(async move {
            match credential {
                Credential::Key(text) | Credential::SignIn { token: text, .. } => {
                    self.0.authenticate_key(&text).await?.ok_or_else(|| {
                        UserError::new(&codes::CALLER_UNKNOWN, "invalid, expired or revoked API key")
                    })
                }
                Credential::User(user) => self.0.authenticate_user(user),
            }
        })
    }
}

impl KeysInner {
    fn authenticate_user(&self, user: u32) -> Result<Caller, UserError> {
        if ![self.owner, ROOT].contains(&user) {
            let message = format!("the socket accepts only the daemon's own user, not user {user}");
            return Err(UserError::new(&codes::CALLER_UNKNOWN, message));
        }
        Ok(Caller {
            name: format!("user {user}"),
            ..Caller::owner()
        })
    }

    async fn authenticate_key(self: &Arc<Self>, text: &str) -> Result<Option<Caller>, UserError> {
        let Ok(parts) = KeyCodec::parse(text) else {
            return Ok(None);
        };
        if let Some(caller) = self.authenticate_cached(&parts) {
            return Ok(Some(caller));
        }
        match self.peers.cluster() {
            // The key may be valid, so report a database outage instead of rejecting it.
            Some(cluster) => self.catch_up(&cluster).await?,
            None => self.refresh(&parts.id).await,
        }
        Ok(self.authenticate_cached(&parts))
    }

    /// Replaces the cached keys with the stored ones.
    async fn reload(&self) -> Result<(), UserError> {
        let _alone = self.update_lock.lock().await;
        let mut stored = BTreeSet::new();
        let mut damaged = BTreeMap::new();
        for row in rows::all(&*self.store, ControlSpace::Keys).await? {
            match ApiKeyRecord::from_row(&row) {
                Ok(record) => {
                    self.cache_key(&row.name, record);
                    stored.insert(row.name);
                }
                Err(problem) if problem.code == &codes::DATA_TOO_NEW => return Err(problem),
                Err(problem) => {
                    warn!(key_id = row.name, %problem, "cannot read an API key; treating it as invalid");
                    damaged.insert(row.name, row.version);
                }
            }
        }
        self.cache().retain(|id, _| stored.contains(id));
        *self.damaged() = damaged;
        Ok(())
    }

    /// Authenticates a key against the cache only.
    fn authenticate_cached(self: &Arc<Self>, parts: &KeyParts) -> Option<Caller> {
        let now = self.clock.now();
        let mut known = self.cache();
        let record = known.get_mut(&parts.id)?;
        // Both sides are hashes, and they compare in constant time.
        let is_its = parts.hash == *record.hash.as_bytes();
        if !is_its || record.is_expired(now) {
            return None;
        }
        let caller = Caller {
            name: caller_name(&parts.id),
            role: record.role,
            tenant: record.tenant.clone(),
            is_owner: false,
            is_approver: record.approver,
            evidence: record.evidence.unwrap_or_default(),
        };
        let noted = record.used_at;
        if noted.is_none_or(|at| now.0.saturating_sub(at.0) >= USE_RECORD_INTERVAL_MS) {
            record.used_at = Some(now);
            drop(known);
            self.spawn_record_use(parts.id.clone(), now);
        }
        Some(caller)
    }

    /// Records the time of a key's use in the background.
    fn spawn_record_use(self: &Arc<Self>, id: String, at: Timestamp) {
        let shared = Arc::clone(self);
        let mut notes = self.usage_tasks.lock().unwrap_or_else(PoisonError::into_inner);
        while notes.try_join_next().is_some() {}
        notes.spawn(async move {
            if shared.peers.cluster().is_none() {
                shared.refresh(&id).await;
            }
            if let Err(problem) = shared.record_use(&id, at).await {
                warn!(key_id = id, %problem, "cannot record the use of an API key");
            }
        });
    }

    async fn record_use(&self, id: &str, at: Timestamp) -> Result<(), UserError> {
        let stored = self.store.get(ControlSpace::KeyUses, id.to_owned()).await?;
        if stored.as_ref().and_then(time_of_use) < Some(at) && self.cache().contains_key(id) {
            let row = ControlRow {
                name: id.to_owned(),
                version: stored.map_or(0, |row| row.version),
                value: at.0.to_be_bytes().to_vec(),
            };
            // A conflict means that another node has just recorded a use.
            self.store.swap(ControlSpace::KeyUses, row).await?;
        }
        Ok(())
    }

    /// Reloads one key from the store, so that this process soon sees keys that a separate command created or revoked.
    async fn refresh(&self, id: &str) {
        let _alone = self.update_lock.lock().await;
        if let Err(problem) = self.refresh_locked(id).await {
            warn!(key_id = id, %problem, "cannot read an API key; its previous state still applies");
        }
    }

    async fn refresh_locked(&self, id: &str) -> Result<(), UserError> {
        match self.store.get(ControlSpace::Keys, id.to_owned()).await? {
            Some(row) => self.cache_key(id, ApiKeyRecord::from_row(&row)?),
            None => drop(self.cache().remove(id)),
        }
        Ok(())
    }

    fn has_admin(&self) -> bool {
        let now = self.clock.now();
        self.cache().values().any(|key| key.is_global_admin(now))
    }

    /// Explains why the operator's key file is ignored when an admin already exists, and what to do instead. Returns
    /// `None` if the file contains a valid key of an admin of all tenants.
    fn why_key_file_ignored(&self, file: &Path) -> Option<String> {
        let why = match read_admin_key(file) {
            Ok(parts) => {
                let known = self.cache();
                let now = self.clock.now();
                let own = known
                    .get(&parts.id)
                    .filter(|key| parts.hash == *key.hash.as_bytes());
                if own.is_some_and(|key| key.is_global_admin(now)) {
                    return None;
                }
                format!(
                    "the API key in `{}` (set by `{ADMIN_KEY_FILE_VAR}`) does not belong to an admin",
                    file.display()
                )
            }
            Err(problem) => problem.message,
        };
        Some(format!(
            "{why}; a data directory that already has an admin does not import a key from a file: create \
             one with `anthill key create NAME --role admin`, write it to the file, and revoke the old \
             one"
        ))
    }

    /// Generates a key without storing it. Returns its text, id and record.
    fn generate(&self, request: KeyRequest) -> (String, String, ApiKeyRecord) {
        let random = [boot::random(), boot::random()];
        let (text, parts) = KeyCodec::generate(request.role == CallerRole::Admin, random);
        let record = self.new_record(&parts, request);
        (text, parts.id, record)
    }

    /// Builds the record of a key that is created now.
    fn new_record(&self, parts: &KeyParts, request: KeyRequest) -> ApiKeyRecord {
        ApiKeyRecord {
            name: request.name,
            role: request.role,
            tenant: request.tenant,
            created_at: self.clock.now(),
            expires_at: request.expires_at,
            used_at: None,
            hash: Digest::from_bytes(*parts.hash.as_bytes()),
            approver: request.approver,
            evidence: request
                .evidence
                .filter(|class| *class != EvidenceClass::SelfReport),
        }
    }

    /// Imports the admin key from the operator's file, and returns whether it was added. Each key is imported only once, so
    /// that a restart does not bring back an expired or revoked key whose file still exists.
    async fn import_admin_key(&self, parts: &KeyParts, request: &KeyRequest) -> Result<bool, UserError> {
        let space = ControlSpace::GivenKeys;
        let is_known = self.cache().contains_key(&parts.id) || self.damaged().contains_key(&parts.id);
        if is_known || self.store.get(space, parts.id.clone()).await?.is_some() {
            return Ok(false);
        }
        let record = self.new_record(parts, request.clone());
        self.add_key(&parts.id, record, &Caller::owner()).await?;
        let taken = ControlRow {
            name: parts.id.clone(),
            version: 0,
            value: Vec::new(),
        };
        self.store.swap(space, taken).await?;
        Ok(true)
    }

    /// Adds a key that a caller has created. It is durable and valid when this returns.
    async fn add_key(&self, id: &str, record: ApiKeyRecord, caller: &Caller) -> Result<(), UserError> {
        let _alone = self.update_lock.lock().await;
        self.ensure_capacity(record.tenant.as_ref()).await?;
        let row = ControlRow {
            name: id.to_owned(),
            version: 0,
            value: record.encode()?,
        };
        let entry = record.audit_entry(id, (caller, self.clock.now()), "key create");
        let change = ControlChange::Swap(ControlSpace::Keys, row);
        if !self.store.record(entry, Some(change)).await? {
            let message = format!("the id `{id}` of the new API key is already in use");
            return Err(UserError::new(&codes::DEFECT, message));
        }
        info!(key_id = id, role = record.role.as_str(), "created an API key");
        self.cache_key(id, record);
        Ok(())
    }

    /// Caches a stored key.
    fn cache_key(&self, id: &str, mut record: ApiKeyRecord) {
        if let Some(tenant) = &record.tenant {
            self.tenants
                .send_if_modified(|tenants| tenants.insert(tenant.clone()));
        }
        let mut known = self.cache();
        record.used_at = record.used_at.max(known.get(id).and_then(|known| known.used_at));
        known.insert(id.to_owned(), record);
    }

    /// Checks the key limits before a key is added, and removes expired keys if the overall limit is reached.
    async fn ensure_capacity(&self, tenant: Option<&TenantId>) -> Result<(), UserError> {
        let now = self.clock.now();
        let ended: Vec<String> = {
            let known = self.cache();
            let holds = |key: &&ApiKeyRecord| key.tenant.as_ref() == tenant && !key.is_expired(now);
            if let Some(tenant) = tenant.filter(|_| known.values().filter(holds).count() >= TENANT_KEYS_MAX) {
                let message = format!(
                    "tenant `{tenant}` has reached the limit of {TENANT_KEYS_MAX} API keys; revoke some first"
                );
                return Err(UserError::new(&codes::REQUEST_INVALID, message));
            }
            if known.len() < KEYS_MAX {
                return Ok(());
            }
            let ended = known.iter().filter(|(_, key)| key.is_expired(now));
            ended.map(|(id, _)| id.clone()).collect()
        };
        if ended.is_empty() {
            let message = format!("the limit of {KEYS_MAX} API keys is reached; revoke some first");
            return Err(UserError::new(&codes::REQUEST_INVALID, message));
        }
        for id in ended {
            self.remove(&id, None).await?;
        }
        Ok(())
    }

    /// Removes a key from the store and then from the cache. `entry` is the audit log entry of a revocation.
    async fn remove(&self, id: &str, entry: Option<&AuditEntry>) -> Result<(), UserError> {
        let space = ControlSpace::Keys;
        while let Some(row) = self.store.get(space, id.to_owned()).await? {
            let removing = match entry {
                Some(entry) => {
                    let change = ControlChange::Remove(space, row.name, row.version);
                    self.store.record(entry.clone(), Some(change))
                }
                None => self.store.remove(space, row.name, row.version),
            };
            if removing.await? {
                break;
            }
        }
        self.cache().remove(id);
        // A leftover row is harmless.
        if let Ok(Some(row)) = self.store.get(ControlSpace::KeyUses, id.to_owned()).await {
            let _ = self
                .store
                .remove(ControlSpace::KeyUses, row.name, row.version)
                .await;
        }
        Ok(())
    }

    /// Removes an unreadable key from the store.
    async fn remove_damaged(&self, id: &str, version: u64, caller: &Caller) -> Result<(), UserError> {
        let entry = AuditEntry::new((caller, self.clock.now()), "key revoke", id, AuditEntry::DONE);
        let change = ControlChange::Remove(ControlSpace::Keys, id.to_owned(), version);
        self.store.record(entry, Some(change)).await?;
        self.damaged().remove(id);
        Ok(())
    }

    fn cache(&self) -> MutexGuard<'_, BTreeMap<String, ApiKeyRecord>> {
        self.cache.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn damaged(&self) -> MutexGuard<'_, BTreeMap<String, u64>> {
        self.damaged.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns the path of the operator's file with the first admin's key, if one is set.
pub fn admin_key_file() -> Option<PathBuf> {
    let file = config::environment().remove(ADMIN_KEY_FILE_VAR);
    file.filter(|file| !file.is_empty()).map(PathBuf::from)
}

/// Reads an admin key from a file, which must have private permissions.
fn read_admin_key(file: &Path) -> Result<KeyParts, UserError> {
    read_file::ensure_private(file, &codes::SPEC_VALUE)?;
    let text = read_file::text(file, ADMIN_KEY_FILE_BYTES_MAX);
    let text = text.map_err(|error| error.to_user_error(file, &codes::SPEC_VALUE))?;
    let refused = |why: &str| {
        let message = format!("`{}` (set by `{ADMIN_KEY_FILE_VAR}`): {why}", file.display());
        UserError::new(&codes::SPEC_VALUE, message)
    };
    let parts = KeyCodec::parse(text.trim()).map_err(|error| refused(&error.to_string()))?;
    if !parts.is_admin {
        return Err(refused(
            "expected an admin API key, as printed by `anthill key create NAME --role admin`",
        ));
    }
    Ok(parts)
}

fn time_of_use(row: &ControlRow) -> Option<Timestamp> {
    Some(Timestamp(u64::from_be_bytes(
        row.value.as_slice().try_into().ok()?,
    )))
}

/// One caller's handle for managing API keys.
struct CallerKeys {
    keys: Arc<KeysInner>,
    caller: Caller,
}

impl CallerKeys {
    fn require_admin(&self) -> Result<(), UserError> {
        if self.caller.role == CallerRole::Admin {
            return Ok(());
        }
        let name = &self.caller.name;
        let role = self.caller.role.as_str();
        let message = format!("{name} has the role {role}, but this action requires the role admin");
        Err(UserError::new(&codes::CALLER_REFUSED, message))
    }

    /// Validates a request for a new key and resolves its tenant. The requested role cannot exceed the caller's, because
    /// only admins create keys and admin is the highest role.
    fn validate(&self, request: KeyRequest) -> Result<KeyRequest, UserError> {
        let refused = |message: String| Err(UserError::new(&codes::REQUEST_INVALID, message));
        let letters = request.name.chars().count();
        let is_plain = !request.name.chars().any(char::is_control) && !request.name.trim().is_empty();
        if letters > NAME_CHARS_MAX || !is_plain {
            return refused(format!(
                "invalid API key name: expected 1 to {NAME_CHARS_MAX} characters on one line"
            ));
        }
        if request.expires_at.is_some_and(|end| end <= self.keys.clock.now()) {
            return refused("invalid API key expiry: the time is in the past".to_owned());
        }
        if request.approver && request.role < CallerRole::Viewer {
            let message = "a metrics key cannot be an approver: approvers must read the calls, so use the role viewer or \
                           a higher one";
            return refused(message.to_owned());
        }
        if request.evidence.is_some() && request.role < CallerRole::Developer {
            return refused(
                "a key that reports outcomes needs the role developer or a higher one".to_owned(),
            );
        }
        let tenant = match request.tenant {
            Some(tenant) if !self.caller.sees(&tenant) => {
                let message = format!("{} can create API keys only for its own tenant", self.caller.name);
                return Err(UserError::new(&codes::CALLER_REFUSED, message));
            }
            Some(tenant) => Some(tenant),
            None if request.role.may_be_for_all_tenants() => self.caller.tenant.clone(),
            None => Some(self.caller.acting_tenant()),
        };
        if request.role == CallerRole::Metrics && tenant.is_some() {
            let message = "a metrics key cannot have a tenant: metrics cover all tenants, so an admin of all tenants \
             must create it without `--tenant`";
            return refused(message.to_owned());
        }
        Ok(KeyRequest { tenant, ..request })
    }
}

impl KeyControl for CallerKeys {
    fn create(&self, request: KeyRequest) -> BoxFuture<'_, Result<NewKey, UserError>> {
        Box::pin(async move {
            self.require_admin()?;
            let (key, id, record) = self.keys.generate(self.validate(request)?);
            let row = record.to_key_row(&id);
            self.keys.add_key(&id, record, &self.caller).await?;
            Ok(NewKey { key, row })
        })
    }

    fn list(&self) -> BoxFuture<'_, Result<Vec<KeyRow>, UserError>> {
        Box::pin(async move {
            self.require_admin()?;
            if let Some(cluster) = self.keys.peers.cluster() {
                self.keys.catch_up(&cluster).await?;
            }
            let uses = rows::all(&*self.keys.store, ControlSpace::KeyUses).await?;
            let now = self.keys.clock.now();
            let mut known = self.keys.cache();
            for row in &uses {
                if let Some(key) = known.get_mut(&row.name) {
                    key.used_at = key.used_at.max(time_of_use(row));
                }
            }
            let shown = known
                .iter()
                .filter(|(_, key)| key.is_visible_to(&self.caller) && !key.is_expired(now));
            let mut rows: Vec<KeyRow> = shown.map(|(id, key)| key.to_key_row(id)).collect();
            rows.sort_by(|one, other| other.created_at.cmp(&one.created_at).then(one.id.cmp(&other.id)));
            Ok(rows)
        })
    }

    fn revoke(&self, id: String) -> BoxFuture<'_, Result<(), UserError>> {
        Box::pin(async move {
            self.require_admin()?;
            if self.caller.name == caller_name(&id) {
                let message = format!(
                    "{} cannot revoke itself: it may belong to the last admin",
                    self.caller.name
                );
                return Err(UserError::new(&codes::CALLER_REFUSED, message));
            }
            let alone = self.keys.update_lock.lock().await;
            let damaged = self.keys.damaged().get(&id).copied();
            match damaged {
                None => self.keys.refresh_locked(&id).await?,
                // The key's tenant is unknown, so only a caller with access to all tenants may remove it.
                Some(version) if self.caller.tenant.is_none() => {
                    info!(key_id = id, by = self.caller.name, "removed a damaged API key");
                    return self.keys.remove_damaged(&id, version, &self.caller).await;
                }
                Some(_) => {}
            }
            let by = (&self.caller, self.keys.clock.now());
            let entry = {
                let known = self.keys.cache();
                let shown = known.get(&id).filter(|key| key.is_visible_to(&self.caller));
                shown.map(|key| key.audit_entry(&id, by, "key revoke"))
            };
            if entry.is_none() {
                return Err(UserError::new(
                    &codes::KEY_NOT_FOUND,
                    format!("no such API key `{id}`"),
                ));
            }
            self.keys.remove(&id, entry.as_ref()).await?;
            info!(key_id = id, by = self.caller.name, "revoked an API key");
            drop(alone);
            if let Some(cluster) = self.keys.peers.cluster() {
                cluster.wait_until_applied().await?;
            }
            Ok(())
        })
    }
}

/// Opens a data directory's keys for its owner while no daemon runs. Fails if a daemon is present but unresponsive,
/// because it would keep using its cached keys.
pub async fn open_offline(config: &Config) -> Result<Arc<dyn KeyControl>, UserError> {
    let dir = &config.data.dir;
    if let Ok(socket) = boot::socket_path(dir) {
        let is_free = UnixStream::connect(socket).await.is_err_and(|error| {
            matches!(
                error.kind(),
                io::ErrorKind::NotFound | io::ErrorKind::ConnectionRefused
            )
        });
        if !is_free {
            let message = format!(
                "the daemon of `{}` manages the API keys, but is not responding",
                dir.display()
            );
            return Err(UserError::new(&codes::SERVER_BUSY, message));
        }
    }
    let control = Arc::new(boot::open_control(dir)?);
    let keys = Keys::open(control, boot::clock(), geteuid().as_raw()).await?;
    Ok(keys.control(&Caller::owner()))
}

/// Returns the tenants that have keys in a data directory. It only reads, so it works while a daemon runs.
pub async fn tenants_in(dir: &Path) -> Result<BTreeSet<TenantId>, UserError> {
    let keys = Keys::open(
        Arc::new(boot::open_control(dir)?),
        boot::clock(),
        geteuid().as_raw(),
    )
    .await?;
    Ok(keys.tenants().borrow().clone())
}

#[cfg(test)]
mod tests;
