//! Storage and versioning of the bundles that tenants push.
//!
//! A bundle name is a movable pointer to a content address; a job stays on the address that it started with. Blobs are
//! in the file store, and names are in control rows. Every request reads the rows, so a change on one node of a cluster
//! applies to all nodes immediately.
//!
//! Garbage collection lists the blobs, then reads the rows, and removes a blob only if it has not been used since the
//! listing. A push stores its blob both before and after it writes the row. Garbage collection on another node therefore
//! never removes the blob of an acknowledged push.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use anthill_contracts::digest::{Blob, Digest};
use anthill_contracts::fault::UserError;
use anthill_contracts::id::TenantId;
use anthill_contracts::job::bundle::Bundle;
use anthill_contracts::ports::clock::{Clock, Timestamp};
use anthill_contracts::ports::control::{ControlChange, ControlRow, ControlSpace, ControlStore};
use anthill_contracts::ports::files::{FileFilter, FileKey, FileKind};
use anthill_contracts::ports::identity::Caller;
use anthill_contracts::ports::operations::AuditEntry;
use anthill_contracts::ports::services::{BundleControl, BundleRow, BundleVersion, PortFuture};
use anthill_contracts::ports::store::StoreError;
use anthill_contracts::{codes, stored};
use serde::{Deserialize, Serialize};
use tracing::{info, warn};

use crate::bundles::archive;
use crate::config::LiveConfig;
use crate::services::files::DaemonFiles;

/// Maximum number of bundles per tenant.
const BUNDLES_MAX: usize = 100;

/// Maximum number of stored versions per bundle.
const VERSIONS_MAX: usize = 20;

/// Maximum length of a bundle's rollback history. It is below the version limit, so some version can always be evicted.
const HISTORY_MAX: usize = 10;

/// The number of rows read per page.
const PAGE_ROWS: usize = 100;

/// Maximum number of attempts to update a record that other nodes are also updating.
const ATTEMPTS_MAX: usize = 32;

/// In a cluster, an unreferenced blob is kept for this long after its last use, because another node may be pushing it.
const PUSH_GRACE_MS: u64 = 60_000;

/// The stored record of a bundle name. New fields must be appended and have a default.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
struct BundleRecord {
    /// The stored versions, oldest first.
    versions: Vec<BundleVersion>,
    /// The content addresses of the versions that have been active, oldest first. The last one is active now.
    used: Vec<Digest>,
}

impl BundleRecord {
    /// Adds a version unless it already exists, and returns it.
    fn push(&mut self, address: Digest, now: Timestamp) -> BundleVersion {
        if let Some(known) = self.version(address) {
            return known;
        }
        let version = BundleVersion {
            number: self.versions.last().map_or(1, |last| last.number + 1),
            address,
            pushed_at: now,
        };
        self.versions.push(version);
        if self.used.is_empty() {
            self.used.push(address);
        }
        if self.versions.len() > VERSIONS_MAX {
            let is_free = |old: &BundleVersion| !self.used.contains(&old.address);
            let oldest = self.versions.iter().position(is_free);
            if let Some(place) = oldest {
                self.versions.remove(place);
            }
        }
        version
    }

    /// Points the name to the version with this address. Returns `None` if there is no such version.
    fn promote(&mut self, address: Digest) -> Option<BundleVersion> {
        let version = self.version(address)?;
        if self.used.last() != Some(&address) {
            self.used.push(address);
            let above = self.used.len().saturating_sub(HISTORY_MAX);
            self.used.drain(..above);
        }
        Some(version)
    }

    /// Points the name back to its previous version. Returns `None` if there is none.
    fn rollback(&mut self) -> Option<BundleVersion> {
        let [.., before, _] = *self.used else {
            return None;
        };
        self.used.pop();
        self.version(before)
    }

    fn version(&self, address: Digest) -> Option<BundleVersion> {
        let mut versions = self.versions.iter();
        versions.find(|version| version.address == address).copied()
    }
}

/// The versions of a pushed bundle.
pub struct PushedBundleVersions {
    /// All versions, oldest first.
    pub all: Vec<BundleVersion>,
    pub(crate) in_use: BundleVersion,
    /// Whether the bundle has an earlier version to roll back to.
    pub(crate) has_earlier: bool,
}

/// A record with the version of its control row.
#[derive(Debug, Clone, Default)]
struct VersionedBundleRecord {
    record: BundleRecord,
    version: u64,
    /// Whether the row is unreadable, in which case the bundle has no versions until the next push.
    is_damaged: bool,
}

/// A callback that checks whether an open job of a tenant uses the bundle with the given name.
pub type BundleInUseCheck = Arc<dyn Fn(TenantId, String) -> PortFuture<'static, bool> + Send + Sync>;

/// The bundles that tenants have pushed to a daemon. Clones share their state.
#[derive(Clone)]
pub struct PushedBundles(Arc<PushedBundlesInner>);

struct PushedBundlesInner {
    control: Arc<dyn ControlStore>,
    files: DaemonFiles,
    /// The settings that list the operator's bundles, which take precedence over pushed ones.
    serve: LiveConfig,
    clock: Arc<dyn Clock>,
    /// The names of the rows that were damaged when they were last read.
    damaged: Mutex<BTreeSet<String>>,
    /// Serializes this process's changes.
    write_lock: tokio::sync::Mutex<()>,
}

impl PushedBundles {
    /// Opens the service, and fails if the records cannot be read.
    pub async fn open(
        control: Arc<dyn ControlStore>,
        files: DaemonFiles,
        serve: LiveConfig,
        clock: Arc<dyn Clock>,
    ) -> Result<Self, UserError> {
        let shared = PushedBundlesInner {
            control,
            files,
            serve,
            clock,
            damaged: Mutex::default(),
            write_lock: tokio::sync::Mutex::default(),
        };
        shared.records(None).await?;
        Ok(Self(Arc::new(shared)))
    }

    /// Returns the local path of a tenant's pushed bundle. `NAME` selects the active version, and `NAME@NUMBER` a given one.
    pub async fn find(&self, tenant: &TenantId, name: &str) -> Result<Option<PathBuf>, UserError> {
        self.0.local_path(tenant, name).await
    }

    /// Returns the versions of a tenant's bundle, if it has pushed one under this name.
    pub async fn versions(
        &self,
        tenant: &TenantId,
        name: &str,
    ) -> Result<Option<PushedBundleVersions>, UserError> {
        let record = self.0.record(tenant, name).await?.record;
        let in_use = record.used.last().and_then(|address| record.version(*address));
        Ok(in_use.map(|in_use| PushedBundleVersions {
            in_use,
            has_earlier: record.used.len() > 1,
            all: record.versions,
        }))
    }

    /// Returns the active version of each of a tenant's bundles, skipping unreadable ones.
    pub async fn active_bundles(&self, tenant: &TenantId) -> Result<Vec<Bundle>, UserError> {
        let known = self.0.records(Some(tenant)).await?;
        let mut places = Vec::new();
        let names: Vec<&str> = tenant_records(&known, tenant).map(|(name, _)| name).collect();
        for name in names {
            places.extend(self.0.local_path(tenant, name).await?);
        }
        let read = |place: PathBuf| serde_json::from_slice(&std::fs::read(place).ok()?).ok();
        let reading = tokio::task::spawn_blocking(move || places.into_iter().filter_map(read).collect());
        reading
            .await
            .map_err(|error| UserError::new(&codes::DEFECT, error))
    }

    /// Returns the bundles whose records cannot be read, as `TENANT/NAME`.
    pub fn damaged_names(&self) -> Vec<String> {
        self.0.damaged().iter().cloned().collect()
    }

    /// Removes the blobs of deleted versions and bundles.
    pub async fn collect_garbage(&self) -> Result<(), UserError> {
        let _alone = self.0.write_lock.lock().await;
        self.0.sweep(None, &BundleRecord::default()).await
    }

    /// Returns the bundle API for `caller`. The API refuses to remove a bundle if `is_in_use` reports that open jobs use it.
    pub fn control(&self, caller: &Caller, is_in_use: BundleInUseCheck) -> Arc<dyn BundleControl> {
        Arc::new(TenantBundles {
            shared: Arc::clone(&self.0),
            tenant: caller.acting_tenant(),
            caller: caller.clone(),
            is_in_use,
        })
    }
}

impl PushedBundlesInner {
    async fn local_path(&self, tenant: &TenantId, name: &str) -> Result<Option<PathBuf>, UserError> {
        let (name, number) = name
            .split_once('@')
            .map_or((name, None), |(name, number)| (name, Some(number)));
        let BundleRecord { versions, used } = self.record(tenant, name).await?.record;
        let digest = match number {
            Some(number) => versions
                .iter()
                .find(|version| version.number.to_string() == number)
                .map(|version| version.address),
            None => used.last().copied(),
        };
        let Some(digest) = digest else { return Ok(None) };
        let key = FileKey {
            tenant: tenant.clone(),
            kind: FileKind::Bundle,
            digest,
        };
        Ok(self.files.store.fetch(key).await?)
    }

    fn damaged(&self) -> MutexGuard<'_, BTreeSet<String>> {
        self.damaged.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Reads the record of a name. An unknown name yields an empty record with version 0.
    async fn record(&self, tenant: &TenantId, name: &str) -> Result<VersionedBundleRecord, UserError> {
        let row = row_name(tenant, name);
        if row.len() > ControlRow::NAME_BYTES_MAX || row.contains('\0') {
            return Ok(VersionedBundleRecord::default());
        }
        let known = match self.control.get(ControlSpace::Bundles, row.clone()).await {
            // `get` fails on a damaged row, so list the rows to find its version.
            Err(StoreError::Corrupt { .. }) => self.records(Some(tenant)).await?.remove(&row),
            found => found?.map(|row| self.decode(&row)).transpose()?,
        };
        Ok(known.unwrap_or_default())
    }

    /// Reads the records of one tenant or of all tenants, keyed by row name.
    async fn records(
        &self,
        tenant: Option<&TenantId>,
    ) -> Result<BTreeMap<String, VersionedBundleRecord>, UserError> {
        let prefix = tenant.map_or_else(String::new, |tenant| row_name(tenant, ""));
        let mut known = BTreeMap::<String, VersionedBundleRecord>::new();
        loop {
            let after = known.keys().next_back().unwrap_or(&prefix).clone();
            let count = known.len();
            let page = self.control.list(ControlSpace::Bundles, after, PAGE_ROWS).await?;
            for row in page.iter().take_while(|row| row.name.starts_with(&prefix)) {
                known.insert(row.name.clone(), self.decode(row)?);
            }
            if known.len() < count + PAGE_ROWS {
                self.damaged()
                    .retain(|row| !row.starts_with(&prefix) || known.contains_key(row));
                return Ok(known);
            }
        }
    }

    fn decode(&self, row: &ControlRow) -> Result<VersionedBundleRecord, StoreError> {
        let read = stored::decode::<BundleRecord>("the record of a pushed bundle", &row.value);
        match &read {
            Err(error @ StoreError::TooNew { .. }) => return Err(error.clone()),
            Err(error) if self.damaged().insert(row.name.clone()) => {
                warn!(bundle = row.name, %error, "cannot read the record of a pushed bundle");
            }
            Err(_) => {}
            Ok(_) => drop(self.damaged().remove(&row.name)),
        }
        Ok(VersionedBundleRecord {
            is_damaged: read.is_err(),
            record: read.unwrap_or_default(),
            version: row.version,
        })
    }

    /// Removes the unreferenced blobs of one tenant or of all tenants. `removed` is a record that was just deleted; its
    /// blobs get no grace period. A tenant with a damaged record is skipped, because that record may refer to any blob.
    async fn sweep(&self, tenant: Option<&TenantId>, removed: &BundleRecord) -> Result<(), UserError> {
        let filter = FileFilter {
            kind: FileKind::Bundle,
            tenant: tenant.cloned(),
            used_before: None,
        };
        let bodies = self.files.store.list(filter).await?;
        let known = self.records(tenant).await?;
        let now = self.clock.now();
        for body in bodies {
            let address = body.key.digest;
            let is_new = self.files.is_shared() && now.0 < body.used_at.0.saturating_add(PUSH_GRACE_MS);
            let is_named = tenant_records(&known, &body.key.tenant)
                .any(|(_, bundle)| bundle.is_damaged || bundle.record.version(address).is_some());
            if !is_named && (!is_new || removed.version(address).is_some()) {
                self.files.store.remove(body).await?;
            }
        }
        Ok(())
    }
}

fn conflict_error() -> UserError {
    UserError::new(&codes::SERVER_BUSY, "another process is changing this bundle")
}

/// The bundle API of one caller, scoped to its tenant.
struct TenantBundles {
    shared: Arc<PushedBundlesInner>,
    tenant: TenantId,
    caller: Caller,
    is_in_use: BundleInUseCheck,
}

impl TenantBundles {
    /// Builds the audit log entry for a command on a bundle.
    fn audit_entry(&self, command: &str, name: &str) -> AuditEntry {
        let by = (&self.caller, self.shared.clock.now());
        AuditEntry {
            tenant: Some(self.tenant.clone()),
            ..AuditEntry::new(by, command, name, AuditEntry::DONE)
        }
    }

    /// Returns the directories of the operator's bundles that the caller can see, by name.
    fn configured_bundles(&self) -> BTreeMap<String, PathBuf> {
        let serve = self.shared.serve.now();
        let tenant = self.caller.tenant.as_ref();
        let bundles = serve.bundles.iter();
        let visible = bundles.filter(|(_, entry)| tenant.is_none_or(|tenant| entry.is_for(tenant)));
        visible
            .map(|(name, entry)| (name.clone(), entry.path.clone()))
            .collect()
    }

    /// Rejects a push if a configured or built-in bundle has the name, or if the tenant has reached its bundle limit.
    async fn check_can_push(&self, name: &str) -> Result<(), UserError> {
        let refused = |message: String| Err(UserError::new(&codes::BUNDLE_INVALID, message));
        if self.configured_bundles().contains_key(name) {
            return refused(format!(
                "the name `{name}` is taken by a bundle that the operator has configured: choose another name"
            ));
        }
        if crate::bundles::built_in_path(name).is_some() {
            return refused(format!(
                "`{name}` is the name of a built-in bundle: choose another name"
            ));
        }
        let known = self.shared.records(Some(&self.tenant)).await?;
        if !known.contains_key(&row_name(&self.tenant, name)) && known.len() >= BUNDLES_MAX {
            return refused(format!(
                "the tenant has reached the limit of {BUNDLES_MAX} bundles: push `{name}` under the name \
                 of an existing bundle"
            ));
        }
        Ok(())
    }

    /// Applies `change` to a bundle's record durably, with an audit entry. Returns the version that `change` selects.
    async fn update_record(
        &self,
        command: &str,
        name: &str,
        change: impl Fn(&mut BundleRecord) -> Option<BundleVersion> + Send,
    ) -> Result<BundleRow, UserError> {
        for _ in 0..ATTEMPTS_MAX {
            let old = self.shared.record(&self.tenant, name).await?;
            let mut record = old.record.clone();
            let version = change(&mut record).ok_or_else(|| {
                let message = format!("no such version of the bundle `{name}`");
                UserError::new(&codes::BUNDLE_NOT_FOUND, message)
            })?;
            let row = ControlRow {
                name: row_name(&self.tenant, name),
                version: old.version,
                value: rmp_serde::to_vec(&record).map_err(|error| UserError::new(&codes::DEFECT, error))?,
            };
            let entry = AuditEntry {
                outcome: format!("version {}", version.number),
                ..self.audit_entry(command, name)
            };
            // In a cluster, write even an unchanged record, because only a write proves that an earlier
            // attempt has reached the replica.
            let is_done = record == old.record && !self.shared.files.is_shared();
            let swap = ControlChange::Swap(ControlSpace::Bundles, row);
            if is_done || self.shared.control.record(entry, Some(swap)).await? {
                self.shared.damaged().remove(&row_name(&self.tenant, name));
                return Ok(BundleRow {
                    name: name.to_owned(),
                    version: Some(version),
                    is_in_use: record.used.last() == Some(&version.address),
                });
            }
        }
        Err(conflict_error())
    }

    /// Stores a validated bundle as a version of `name`.
    async fn store_version(&self, name: &str, body: Blob) -> Result<BundleRow, UserError> {
        let shared = &self.shared;
        let tenant = &self.tenant;
        let _alone = shared.write_lock.lock().await;
        self.check_can_push(name).await?;
        // Sweep first, or a caller that interrupts every push could fill the store.
        shared.sweep(Some(tenant), &BundleRecord::default()).await?;
        let put = |bytes_max| {
            shared
                .files
                .store
                .put_bundle(tenant.clone(), body.clone(), bytes_max)
        };
        put(shared.serve.now().tenant(tenant).uploads_bytes_max).await?;
        let push = |record: &mut BundleRecord| Some(record.push(body.digest(), shared.clock.now()));
        let row = self.update_record("bundle push", name, push).await?;
        if shared.files.is_shared() {
            put(None).await?;
        }
        Ok(row)
    }

    /// Durably removes the record of a name, and returns it.
    async fn remove_record(&self, name: &str) -> Result<BundleRecord, UserError> {
        for _ in 0..ATTEMPTS_MAX {
            let VersionedBundleRecord { record, version, .. } =
                self.shared.record(&self.tenant, name).await?;
            if version == 0 {
                let message = format!("the tenant has no pushed bundle `{name}`");
                return Err(UserError::new(&codes::BUNDLE_NOT_FOUND, message));
            }
            if (self.is_in_use)(self.tenant.clone(), name.to_owned()).await? {
                let message = format!(
                    "the bundle `{name}` is in use by open jobs: wait for them to end, or cancel them"
                );
                return Err(UserError::new(&codes::REQUEST_INVALID, message));
            }
            let change = ControlChange::Remove(ControlSpace::Bundles, row_name(&self.tenant, name), version);
            if self
                .shared
                .control
                .record(self.audit_entry("bundle remove", name), Some(change))
                .await?
            {
                return Ok(record);
            }
        }
        Err(conflict_error())
    }

    /// Points a name to another version, and returns that version.
    async fn switch_version(
        &self,
        command: &str,
        name: String,
        change: impl Fn(&mut BundleRecord) -> Option<BundleVersion> + Send,
    ) -> Result<BundleRow, UserError> {
        let _alone = self.shared.write_lock.lock().await;
        let row = self.update_record(command, &name, change).await?;
        info!(
            bundle = name,
            version = row.version.map(|version| version.number),
            by = self.caller.name,
            "changed the version of a bundle"
        );
        Ok(row)
    }
}

impl BundleControl for TenantBundles {
    fn list(&self) -> PortFuture<'_, Vec<BundleRow>> {
        Box::pin(async move {
            let known = self.shared.records(Some(&self.tenant)).await?;
            let configured = self.configured_bundles();
            let listed = configured.keys().map(|name| BundleRow {
                name: name.clone(),
                version: None,
                is_in_use: true,
            });
            let own =
                tenant_records(&known, &self.tenant).filter(|(name, _)| !configured.contains_key(*name));
            let pushed = own.flat_map(|(name, VersionedBundleRecord { record, .. })| {
                let in_use = record.used.last();
                record.versions.iter().rev().map(move |version| BundleRow {
                    name: name.to_owned(),
                    version: Some(*version),
                    is_in_use: in_use == Some(&version.address),
                })
            });
            Ok(listed.chain(pushed).collect())
        })
    }

    fn show(&self, name: String) -> PortFuture<'_, Bundle> {
        Box::pin(async move {
            let place = match self.configured_bundles().remove(&name) {
                None => self.shared.local_path(&self.tenant, &name).await?,
                listed => listed,
            };
            let place = place.ok_or_else(|| {
                UserError::new(&codes::BUNDLE_NOT_FOUND, format!("no such bundle `{name}`"))
            })?;
            let caller = self.caller.clone();
            let reading =
                tokio::task::spawn_blocking(move || crate::bundles::open_for(&caller, &name, &place));
            let roles = reading
                .await
                .map_err(|error| UserError::new(&codes::DEFECT, error))??;
            Ok(Bundle::clone(roles.bundle()))
        })
    }

    fn push(&self, archive: Vec<u8>) -> PortFuture<'_, BundleRow> {
        Box::pin(async move {
            let reading = tokio::task::spawn_blocking(move || {
                let bundle = archive::read(&archive)?;
                crate::policy::check_bundle(&bundle)?;
                let body = serde_json::to_vec(&bundle);
                let body = body.map_err(|error| UserError::new(&codes::BUNDLE_INVALID, error))?;
                Ok::<_, UserError>((bundle.name, Blob::new(body)))
            });
            let read = reading
                .await
                .map_err(|error| UserError::new(&codes::DEFECT, error))?;
            let (name, body) = read?;
            let row = self.store_version(&name, body).await?;
            info!(
                bundle = name,
                version = row.version.map(|version| version.number),
                by = self.caller.name,
                "a bundle was pushed"
            );
            Ok(row)
        })
    }

    fn promote(&self, name: String, address: Digest) -> PortFuture<'_, BundleRow> {
        let moved = self.switch_version("bundle promote", name, move |record| record.promote(address));
        Box::pin(moved)
    }

    fn rollback(&self, name: String) -> PortFuture<'_, BundleRow> {
        Box::pin(self.switch_version("bundle rollback", name, BundleRecord::rollback))
    }

    fn remove(&self, name: String) -> PortFuture<'_, ()> {
        Box::pin(async move {
            let removed = self.remove_record(&name).await?;
            info!(bundle = name, by = self.caller.name, "a bundle was removed");
            let _alone = self.shared.write_lock.lock().await;
            if let Err(problem) = self.shared.sweep(Some(&self.tenant), &removed).await {
                warn!(%problem, "the files of a removed bundle remain until the next garbage collection");
            }
            Ok(())
        })
    }
}

/// Returns the name of a bundle's control row. Tenant names contain no slash.
fn row_name(tenant: &TenantId, name: &str) -> String {
    format!("{tenant}/{name}")
}

/// Returns the names and records of a tenant's bundles.
fn tenant_records<'a>(
    known: &'a BTreeMap<String, VersionedBundleRecord>,
    tenant: &TenantId,
) -> impl Iterator<Item = (&'a str, &'a VersionedBundleRecord)> {
    let beginning = row_name(tenant, "");
    let rows = known.range(beginning.clone()..);
    rows.map_while(move |(row, known)| Some((row.strip_prefix(&beginning)?, known)))
}

#[cfg(test)]
mod tests;
