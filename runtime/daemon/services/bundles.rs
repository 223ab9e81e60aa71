//! Bundles that tenants push, and the version for which each name stands.
//!
//! A name points to an address and can be moved; a job keeps the address on which it began. Bodies lie in files of their
//! own, apart from what jobs were sent to read. Where names point is on record, and held in memory as well, because a job is
//! admitted without a wait. It changes in memory first: a request is dropped wherever it stands when its connection breaks,
//! and what it has begun to write is written all the same.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use anthill_contracts::digest::{Blob, Digest};
use anthill_contracts::fault::UserError;
use anthill_contracts::id::TenantId;
use anthill_contracts::job::bundle::Bundle;
use anthill_contracts::ports::clock::{Clock, Timestamp};
use anthill_contracts::ports::colony::{Answer, BundleControl, BundleRow, BundleVersion};
use anthill_contracts::ports::control::{ControlChange, ControlRow, ControlSpace, ControlStore};
use anthill_contracts::ports::identity::Caller;
use anthill_contracts::ports::operations::AuditEntry;
use anthill_contracts::ports::store::StoreError;
use anthill_contracts::{codes, stored};
use anthill_store::{BundleFolder, UploadFolder};
use serde::{Deserialize, Serialize};
use tracing::{info, warn};

use crate::bundles::archive;
use crate::config::LiveConfig;

/// Most bundles of one tenant.
const BUNDLES_MAX: usize = 100;

/// Most versions of a bundle that are kept.
const VERSIONS_MAX: usize = 20;

/// Most versions of a bundle to which its name can be led back. There are more versions, so one can always go.
const USED_MAX: usize = 10;

/// Records that are read at once.
const PAGE_ROWS: usize = 100;

/// What is on record of a name. Fields are only ever added at the end, with a default.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
struct Record {
    /// The versions that are kept, the oldest first.
    versions: Vec<BundleVersion>,
    /// The addresses for which the name has stood; the last one is in use.
    used: Vec<Digest>,
}

impl Record {
    /// Takes in a version, if it is new, and answers with it.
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

    /// Lets the name stand for a version; nothing where there is none with this address.
    fn promote(&mut self, address: Digest) -> Option<BundleVersion> {
        let version = self.version(address)?;
        if self.used.last() != Some(&address) {
            self.used.push(address);
            let above = self.used.len().saturating_sub(USED_MAX);
            self.used.drain(..above);
        }
        Some(version)
    }

    /// Lets the name stand for the version before; nothing where there is none.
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

/// A record, and how often it was written.
#[derive(Debug, Clone, Default)]
struct Known {
    record: Record,
    version: u64,
    /// Whether what is on record cannot be read, so that there is no version until another one is pushed.
    is_damaged: bool,
}

/// Whether an open job of a tenant runs on a bundle of this name.
pub type RunsOn = Arc<dyn Fn(TenantId, String) -> Answer<'static, bool> + Send + Sync>;

/// The bundles that tenants have pushed to a daemon. Clones are the same.
#[derive(Clone)]
pub struct PushedBundles(Arc<Shared>);

struct Shared {
    control: Arc<dyn ControlStore>,
    bodies: BundleFolder,
    /// Documents of tenants, which share the room with their bundles.
    uploads: Arc<UploadFolder>,
    /// What the operator has listed, which comes first.
    serve: LiveConfig,
    clock: Arc<dyn Clock>,
    /// By the names of their rows.
    known: Mutex<BTreeMap<String, Known>>,
    /// Held by the one request that changes something.
    changing: Arc<tokio::sync::Mutex<()>>,
}

impl PushedBundles {
    /// Reads where names point. The data directory is that of this process.
    pub async fn open(
        control: Arc<dyn ControlStore>,
        (data_dir, uploads): (&Path, Arc<UploadFolder>),
        serve: LiveConfig,
        clock: Arc<dyn Clock>,
    ) -> Result<Self, UserError> {
        let (mut known, mut after) = (BTreeMap::new(), String::new());
        loop {
            let page = control
                .list(ControlSpace::Bundles, after.clone(), PAGE_ROWS)
                .await?;
            let Some(last) = page.last() else { break };
            after.clone_from(&last.name);
            for ControlRow { name, version, value } in page {
                let read = stored::decode::<Record>("the record of a pushed bundle", &value);
                if let Err(error @ StoreError::TooNew { .. }) = read {
                    return Err(error.into());
                }
                if let Err(error) = &read {
                    warn!(bundle = name, %error, "cannot read the record of a pushed bundle");
                }
                let found = Known {
                    is_damaged: read.is_err(),
                    record: read.unwrap_or_default(),
                    version,
                };
                known.insert(name, found);
            }
        }
        Ok(Self(Arc::new(Shared {
            control,
            bodies: BundleFolder::new(data_dir),
            uploads,
            serve,
            clock,
            known: Mutex::new(known),
            changing: Arc::default(),
        })))
    }

    /// Where the bundle lies for which a name of a tenant stands.
    pub fn find(&self, tenant: &TenantId, name: &str) -> Option<PathBuf> {
        self.0.place(tenant, name)
    }

    /// The bundles whose records cannot be read, each behind its tenant and a slash.
    pub fn damaged(&self) -> Vec<String> {
        let known = self.0.known();
        let damaged = known.iter().filter(|(_, bundle)| bundle.is_damaged);
        damaged.map(|(row, _)| row.clone()).collect()
    }

    /// Removes the bodies of versions and bundles that are gone.
    pub async fn collect(&self) -> Result<(), UserError> {
        // Also where the caller stops to wait: a push keeps its body before that is on record.
        let alone = Arc::clone(&self.0.changing).lock_owned().await;
        let collecting = self.0.on_disk(move |shared| {
            let _alone = alone;
            for tenant in shared.bodies.tenants()? {
                shared.retain(&tenant)?;
            }
            Ok(())
        });
        collecting.await
    }

    /// The bundles as one caller may change them. One on which open jobs run is not removed.
    pub fn control(&self, caller: &Caller, runs_on: RunsOn) -> Arc<dyn BundleControl> {
        Arc::new(BundleDesk {
            shared: Arc::clone(&self.0),
            tenant: caller.acting_tenant(),
            caller: caller.clone(),
            runs_on,
        })
    }
}

impl Shared {
    /// Where the version lies that is in use.
    fn place(&self, tenant: &TenantId, name: &str) -> Option<PathBuf> {
        let address = self.in_use(&row_of(tenant, name))?;
        Some(self.bodies.place(tenant, address))
    }

    fn known(&self) -> MutexGuard<'_, BTreeMap<String, Known>> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The address for which a name stands.
    fn in_use(&self, row: &str) -> Option<Digest> {
        self.known().get(row)?.record.used.last().copied()
    }

    /// Changes a record, durably and with an entry that gets the version that is meant. For one request at a time.
    async fn change(
        &self,
        (row, mut entry): (String, AuditEntry),
        change: impl FnOnce(&mut Record) -> Result<BundleVersion, UserError> + Send,
    ) -> Result<BundleVersion, UserError> {
        let old = self.known().get(&row).cloned();
        let mut new = old.clone().unwrap_or_default();
        let version = change(&mut new.record)?;
        new.is_damaged = false;
        if old.as_ref().is_some_and(|old| old.record == new.record) {
            return Ok(version);
        }
        let value = rmp_serde::to_vec(&new.record).map_err(|error| UserError::new(&codes::DEFECT, error))?;
        let next = ControlRow {
            name: row.clone(),
            version: new.version,
            value,
        };
        new.version += 1;
        self.known().insert(row.clone(), new);
        entry.outcome = format!("version {}", version.number);
        let swap = ControlChange::Swap(ControlSpace::Bundles, next);
        let written = self.control.record(entry, Some(swap)).await;
        if written == Ok(true) {
            return Ok(version);
        }
        match old {
            Some(old) => self.known().insert(row, old),
            None => self.known().remove(&row),
        };
        written?;
        Err(changed_elsewhere())
    }

    /// Forgets a record, durably. For one request at a time.
    async fn forget(&self, row: String, entry: AuditEntry) -> Result<(), UserError> {
        let Some(old) = self.known().remove(&row) else {
            return Ok(());
        };
        let change = ControlChange::Remove(ControlSpace::Bundles, row.clone(), old.version);
        let removed = self.control.record(entry, Some(change)).await;
        if removed == Ok(true) {
            return Ok(());
        }
        self.known().insert(row, old);
        removed?;
        Err(changed_elsewhere())
    }

    /// Removes the bodies of a tenant that no record names. All stay where one cannot be read: it may name any.
    fn retain(&self, tenant: &TenantId) -> Result<(), StoreError> {
        let addresses: BTreeSet<Digest> = {
            let known = self.known();
            let own: Vec<&Known> = of_tenant(&known, tenant).map(|(_, bundle)| bundle).collect();
            if own.iter().any(|bundle| bundle.is_damaged) {
                return Ok(());
            }
            let versions = own.iter().flat_map(|bundle| &bundle.record.versions);
            versions.map(|version| version.address).collect()
        };
        self.bodies.retain(tenant, &addresses)
    }

    /// Works on the bodies.
    async fn on_disk<T: Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce(&Self) -> Result<T, StoreError> + Send + 'static,
    ) -> Result<T, UserError> {
        let shared = Arc::clone(self);
        let working = tokio::task::spawn_blocking(move || work(&shared));
        let worked = working
            .await
            .map_err(|error| UserError::new(&codes::DEFECT, error))?;
        worked.map_err(Into::into)
    }
}

fn changed_elsewhere() -> UserError {
    UserError::new(&codes::SERVER_BUSY, "another process is changing this bundle")
}

/// The bundles of one tenant.
struct BundleDesk {
    shared: Arc<Shared>,
    tenant: TenantId,
    /// Who asks.
    caller: Caller,
    runs_on: RunsOn,
}

impl BundleDesk {
    /// What is on record of what the caller does with a bundle.
    fn entry(&self, command: &str, name: &str) -> AuditEntry {
        let by = (&self.caller, self.shared.clock.now());
        AuditEntry {
            tenant: Some(self.tenant.clone()),
            ..AuditEntry::new(by, command, name, AuditEntry::DONE)
        }
    }

    /// Returns the directories of the operator's bundles that the caller can see, by name.
    fn listed(&self) -> BTreeMap<String, PathBuf> {
        let serve = self.shared.serve.now();
        let tenant = self.caller.tenant.as_ref();
        let bundles = serve.bundles.iter();
        let visible = bundles.filter(|(_, entry)| tenant.is_none_or(|tenant| entry.is_for(tenant)));
        visible
            .map(|(name, entry)| (name.clone(), entry.path.clone()))
            .collect()
    }

    /// Refuses a new bundle under a name that would not lead to it, or for which there is no room.
    fn demand_room(&self, name: &str) -> Result<(), UserError> {
        let refused = |message: String| Err(UserError::new(&codes::BUNDLE_INVALID, message));
        if self.listed().contains_key(name) {
            return refused(format!(
                "the name `{name}` is taken by a bundle that the operator has configured: choose another name"
            ));
        }
        let known = self.shared.known();
        let is_new = !known.contains_key(&row_of(&self.tenant, name));
        if is_new && of_tenant(&known, &self.tenant).count() >= BUNDLES_MAX {
            return refused(format!(
                "the tenant has reached the limit of {BUNDLES_MAX} bundles: push `{name}` under the name \
                 of an existing bundle"
            ));
        }
        Ok(())
    }

    /// Takes in a bundle that was read.
    async fn take(&self, name: &str, body: Blob) -> Result<BundleVersion, UserError> {
        let alone = Arc::clone(&self.shared.changing).lock_owned().await;
        self.demand_room(name)?;
        let (address, tenant) = (body.digest(), self.tenant.clone());
        let bytes_max = self.shared.serve.now().tenant(&tenant).uploads_bytes_max;
        let keeping = self.shared.on_disk(move |shared| {
            // First what no record names: versions that have gone, and what is left of pushes that were broken off. A caller
            // that breaks each of them off would fill the disk otherwise.
            shared.retain(&tenant)?;
            let place = shared.bodies.place(&tenant, address);
            let bytes = body.bytes().len() as u64;
            let put = || shared.bodies.keep(&tenant, &body);
            shared.uploads.keep(&tenant, (&place, bytes), bytes_max, put)?;
            // Held until here also where the caller stops to wait: this would remove the body of the next push otherwise.
            Ok(alone)
        });
        let _alone = keeping.await?;
        let now = self.shared.clock.now();
        let change = |record: &mut Record| Ok(record.push(address, now));
        let changed = (row_of(&self.tenant, name), self.entry("bundle push", name));
        self.shared.change(changed, change).await
    }

    /// Moves a name, and tells of the version for which it stands then.
    async fn moved(
        &self,
        (command, name): (&str, String),
        change: impl FnOnce(&mut Record) -> Option<BundleVersion> + Send,
    ) -> Result<BundleRow, UserError> {
        let _alone = self.shared.changing.lock().await;
        let moving = (row_of(&self.tenant, &name), self.entry(command, &name));
        let changed = self.shared.change(moving, |record| {
            change(record).ok_or_else(|| {
                let message = format!("no such version of the bundle `{name}`");
                UserError::new(&codes::BUNDLE_NOT_FOUND, message)
            })
        });
        let version = changed.await?;
        info!(
            bundle = name,
            version = version.number,
            by = self.caller.name,
            "changed the version of a bundle"
        );
        Ok(BundleRow {
            name,
            version: Some(version),
            is_in_use: true,
        })
    }
}

impl BundleControl for BundleDesk {
    fn list(&self) -> Answer<'_, Vec<BundleRow>> {
        Box::pin(async move {
            let configured = self.listed();
            let listed = configured.keys().map(|name| BundleRow {
                name: name.clone(),
                version: None,
                is_in_use: true,
            });
            let known = self.shared.known();
            let own = of_tenant(&known, &self.tenant).filter(|(name, _)| !configured.contains_key(*name));
            let pushed = own.flat_map(|(name, Known { record, .. })| {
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

    fn show(&self, name: String) -> Answer<'_, Bundle> {
        Box::pin(async move {
            let listed = self.listed().remove(&name);
            let place = listed.or_else(|| self.shared.place(&self.tenant, &name));
            let place = place.ok_or_else(|| {
                UserError::new(&codes::BUNDLE_NOT_FOUND, format!("no such bundle `{name}`"))
            })?;
            let caller = self.caller.clone();
            let reading =
                tokio::task::spawn_blocking(move || crate::bundles::open_for(&caller, (&name, &place)));
            let roles = reading
                .await
                .map_err(|error| UserError::new(&codes::DEFECT, error))??;
            Ok(Bundle::clone(roles.bundle()))
        })
    }

    fn push(&self, archive: Vec<u8>) -> Answer<'_, BundleRow> {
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
            let version = self.take(&name, body).await?;
            let in_use = self.shared.in_use(&row_of(&self.tenant, &name));
            info!(
                bundle = name,
                version = version.number,
                by = self.caller.name,
                "a bundle was pushed"
            );
            Ok(BundleRow {
                name,
                version: Some(version),
                is_in_use: in_use == Some(version.address),
            })
        })
    }

    fn promote(&self, name: String, address: Digest) -> Answer<'_, BundleRow> {
        let moved = self.moved(("bundle promote", name), move |record| record.promote(address));
        Box::pin(moved)
    }

    fn rollback(&self, name: String) -> Answer<'_, BundleRow> {
        Box::pin(self.moved(("bundle rollback", name), Record::rollback))
    }

    fn remove(&self, name: String) -> Answer<'_, ()> {
        Box::pin(async move {
            let row = row_of(&self.tenant, &name);
            if !self.shared.known().contains_key(&row) {
                let message = format!("the tenant has no pushed bundle `{name}`");
                return Err(UserError::new(&codes::BUNDLE_NOT_FOUND, message));
            }
            if (self.runs_on)(self.tenant.clone(), name.clone()).await? {
                let message = format!(
                    "the bundle `{name}` is in use by open jobs: wait for them to end, or cancel them"
                );
                return Err(UserError::new(&codes::REQUEST_INVALID, message));
            }
            let alone = Arc::clone(&self.shared.changing).lock_owned().await;
            let entry = self.entry("bundle remove", &name);
            self.shared.forget(row, entry).await?;
            info!(bundle = name, by = self.caller.name, "a bundle was removed");
            let tenant = self.tenant.clone();
            let freeing = self.shared.on_disk(move |shared| {
                let _alone = alone;
                shared.retain(&tenant)
            });
            if let Err(problem) = freeing.await {
                warn!(%problem, "the files of a removed bundle remain until the next garbage collection");
            }
            Ok(())
        })
    }
}

/// The name of the row of a bundle. No tenant's name has a slash.
fn row_of(tenant: &TenantId, name: &str) -> String {
    format!("{tenant}/{name}")
}

/// The names of a tenant's bundles, with what is known of each.
fn of_tenant<'a>(
    known: &'a BTreeMap<String, Known>,
    tenant: &TenantId,
) -> impl Iterator<Item = (&'a str, &'a Known)> {
    let beginning = row_of(tenant, "");
    let rows = known.range(beginning.clone()..);
    rows.map_while(move |(row, known)| Some((row.strip_prefix(&beginning)?, known)))
}

#[cfg(test)]
mod tests;
