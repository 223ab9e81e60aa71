//! Bundle rollouts: choosing the version of each new job, and handling its outcome.
//!
//! Each bundle has one control row, which any node changes by compare-and-swap, so no leader is needed. A node assigns
//! versions to jobs from an in-memory copy of the rows, which it keeps synchronized with the store. After a rollback, each
//! node withdraws the lessons that it learned from the rolled-back version.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anthill_contracts::codes;
use anthill_contracts::digest::Digest;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::{JobId, TenantId};
use anthill_contracts::job::bundle::BundleRef;
use anthill_contracts::job::provenance::{Provenance, Trial};
use anthill_contracts::job::spec::JobSpec;
use anthill_contracts::ports::clock::Clock;
use anthill_contracts::ports::control::{ControlChange, ControlRow, ControlSpace, ControlStore};
use anthill_contracts::ports::identity::Caller;
use anthill_contracts::ports::operations::AuditEntry;
use anthill_contracts::ports::rollouts::{RolloutState, RolloutTally};
use anthill_contracts::ports::store::{Store, StoreError};
use anthill_contracts::stored;
use anthill_supervisors::node::Node;
use record::{RolloutRecord, RolloutSubject};
use tokio::sync::Notify;
use tracing::{info, warn};

use super::bundles::PushedBundles;
use super::cluster::Cluster;
use super::rows;
use crate::config::LiveConfig;
use crate::metrics;

mod control;
mod outcomes;
mod record;
mod rollback;
mod shadows;
mod stages;

/// Maximum number of attempts to change a row that other nodes are changing too.
const ATTEMPTS_MAX: usize = 64;
/// The delay before retrying to withdraw the lessons of a rolled-back version.
const RETRY_DELAY: Duration = Duration::from_secs(5);

type PendingOutcome = (JobId, Trial, RolloutTally, Option<u64>);

/// The dependencies of [`Rollouts`].
pub struct RolloutDeps {
    pub control: Arc<dyn ControlStore>,
    pub store: Arc<dyn Store>,
    pub bundles: PushedBundles,
    pub serve: LiveConfig,
    pub node: Node,
    pub cluster: Cluster,
    pub clock: Arc<dyn Clock>,
}

/// The rollouts of a daemon or its cluster.
pub struct Rollouts {
    deps: RolloutDeps,
    /// The cached rows, with their versions.
    records: Mutex<BTreeMap<RolloutSubject, (u64, Arc<RolloutRecord>)>>,
    /// Serializes this node's changes to rows.
    update_lock: tokio::sync::Mutex<()>,
    /// Job outcomes that are waiting to be counted. Outcomes that arrive during a write are batched into the next one.
    pending_outcomes: Mutex<BTreeMap<RolloutSubject, Vec<PendingOutcome>>>,
    changed: Notify,
}

/// The bundle version that a new job runs on.
#[derive(Default)]
pub(super) struct VersionAssignment {
    /// If set, replaces the job's bundle.
    bundle: Option<String>,
    pub provenance: Provenance,
}

impl VersionAssignment {
    pub(crate) fn apply(&self, mut spec: JobSpec) -> JobSpec {
        if let Some(name) = &self.bundle {
            spec.bundle = Some(BundleRef::Folder(name.into()));
        }
        spec
    }
}

impl Rollouts {
    /// Loads the rows, and subscribes to their changes.
    pub async fn open(deps: RolloutDeps) -> Result<Arc<Self>, UserError> {
        let rollouts = Arc::new(Self {
            deps,
            records: Mutex::default(),
            update_lock: tokio::sync::Mutex::default(),
            pending_outcomes: Mutex::default(),
            changed: Notify::new(),
        });
        rollouts.sync().await?;
        let follower = Arc::clone(&rollouts);
        rollouts
            .deps
            .cluster
            .on_change(&[ControlSpace::Rollouts], move || {
                let rollouts = Arc::clone(&follower);
                Box::pin(async move { rollouts.sync().await })
            });
        Ok(rollouts)
    }

    /// Runs this node's background work for rollouts. Never returns.
    pub async fn run(self: Arc<Self>) {
        tokio::join!(self.withdrawal_loop(), self.advance_loop());
    }

    /// Withdraws the lessons that this node learned from rolled-back versions. Never returns.
    async fn withdrawal_loop(&self) {
        let mut done = BTreeSet::new();
        loop {
            let due: Vec<Digest> = lock(&self.records)
                .iter()
                .flat_map(|(subject, (_, record))| record.withdrawn_keys(subject))
                .collect();
            let mut has_failed = false;
            for key in due {
                if !done.contains(&key) {
                    match self.deps.node.knowledge().withdraw(key).await {
                        Ok(()) => drop(done.insert(key)),
                        Err(error) => {
                            warn!(%error, "cannot withdraw what a rolled-back version taught; retrying");
                            has_failed = true;
                        }
                    }
                }
            }
            if has_failed {
                tokio::time::sleep(RETRY_DELAY).await;
            } else {
                self.changed.notified().await;
            }
        }
    }

    /// Resolves a bundle name to a `RolloutSubject`. It is the configured bundle of that name if the tenant may use it or
    /// `sees_all` is set. Otherwise it is the tenant's pushed bundle.
    fn subject(&self, tenant: &TenantId, name: &str, sees_all: bool) -> RolloutSubject {
        let is_listed = self
            .deps
            .serve
            .now()
            .bundles
            .get(name)
            .is_some_and(|entry| sees_all || entry.is_for(tenant));
        RolloutSubject {
            tenant: (!is_listed).then(|| tenant.clone()),
            name: name.to_owned(),
        }
    }

    fn subject_for_spec(&self, spec: &JobSpec) -> Option<RolloutSubject> {
        let Some(BundleRef::Folder(name)) = &spec.bundle else {
            return None;
        };
        let name = name.to_str().filter(|name| {
            anthill_contracts::id::is_name(name) && crate::bundles::built_in_path(name).is_none()
        })?;
        Some(self.subject(&spec.tenant, name, false))
    }

    fn cached_record(&self, subject: &RolloutSubject) -> Arc<RolloutRecord> {
        lock(&self.records)
            .get(subject)
            .map_or_default(|(_, record)| Arc::clone(record))
    }

    /// Returns the stable version for a new job, and also the candidate if the job is assigned to it.
    pub(super) async fn assign_version(
        &self,
        job_id: JobId,
        spec: &JobSpec,
    ) -> Result<(VersionAssignment, Option<VersionAssignment>), UserError> {
        let Some(subject) = self.subject_for_spec(spec) else {
            return Ok(Default::default());
        };
        let mut record = self.cached_record(&subject);
        let mut stable = VersionAssignment::default();
        if let Some(tenant) = &subject.tenant {
            let Some(versions) = self.deps.bundles.versions(tenant, &subject.name).await? else {
                return Ok(Default::default());
            };
            if record.end_state(&versions).is_some() || record.is_ready_to_promote() {
                record = self.reconcile(&subject).await?;
                // Start over if a promotion has just changed the version in use.
                if record.active().is_none()
                    && self
                        .deps
                        .bundles
                        .versions(tenant, &subject.name)
                        .await?
                        .is_some_and(|now| now.in_use != versions.in_use)
                {
                    return Box::pin(self.assign_version(job_id, spec)).await;
                }
            }
            stable = record.assignment(
                &subject,
                subject.label(versions.in_use.number),
                versions.in_use.address,
            );
        }
        let Some(course) = record
            .active()
            .filter(|course| self.has_candidate(&subject, &course.rollout.candidate, &spec.tenant))
        else {
            return Ok((stable, None));
        };
        // All turns of a conversation are assigned to the same version.
        let drawn = spec.conversation.as_ref().and_then(|context| {
            Digest::of(context.key.as_bytes())
                .as_bytes()
                .first_chunk()
                .copied()
        });
        let (is_candidate, trial) = course.assign(drawn.map_or(job_id, JobId::from_bytes), &spec.tenant);
        if !is_candidate {
            stable.provenance.trial = trial;
            return Ok((stable, None));
        }
        let mut candidate = record.assignment(&subject, course.rollout.candidate.clone(), record.candidate());
        candidate.provenance.trial = trial;
        Ok((stable, Some(candidate)))
    }

    /// Whether the candidate is available to a tenant on this node.
    fn has_candidate(&self, subject: &RolloutSubject, candidate: &str, tenant: &TenantId) -> bool {
        subject.tenant.is_some()
            || self
                .deps
                .serve
                .now()
                .bundles
                .get(candidate)
                .is_some_and(|entry| entry.is_for(tenant))
    }

    /// If the candidate is a pushed bundle version that has passed every stage, promotes it. Ends the rollout if the
    /// bundle's versions have changed since the rollout started.
    async fn reconcile(&self, subject: &RolloutSubject) -> Result<Arc<RolloutRecord>, UserError> {
        let record = self.cached_record(subject);
        let Some((tenant, course)) = subject.tenant.as_ref().zip(record.active()) else {
            return Ok(record);
        };
        let versions = || self.deps.bundles.versions(tenant, &subject.name);
        if record.is_ready_to_promote()
            && versions()
                .await?
                .is_some_and(|versions| record.end_state(&versions).is_none())
        {
            let caller = Caller {
                name: "rollout".to_owned(),
                tenant: Some(tenant.clone()),
                ..Caller::owner()
            };
            let bundles = self
                .deps
                .bundles
                .control(&caller, Arc::new(|_, _| Box::pin(async { Ok(true) })));
            bundles.promote(subject.name.clone(), record.candidate()).await?;
        }
        let removed = (RolloutState::Superseded, "the bundle was removed");
        let Some((state, why)) = versions()
            .await?
            .map_or(Some(removed), |versions| record.end_state(&versions))
        else {
            return Ok(record);
        };
        let rollout_id = course.rollout.rollout_id;
        self.update_record(subject, None, |record| {
            if let Some(course) = record
                .course
                .as_mut()
                .filter(|course| course.rollout.is_active() && course.rollout.rollout_id == rollout_id)
            {
                course.end(state, why.to_owned());
            }
            Ok(())
        })
        .await
    }

    /// Changes a row durably. Writes an audit log entry if a caller requested the change or a rollout ends.
    async fn update_record(
        &self,
        subject: &RolloutSubject,
        asked: Option<(&Caller, &str)>,
        mut change: impl FnMut(&mut RolloutRecord) -> Result<(), UserError> + Send,
    ) -> Result<Arc<RolloutRecord>, UserError> {
        let _alone = self.update_lock.lock().await;
        let control = &self.deps.control;
        let name = subject.row_name();
        for _ in 0..ATTEMPTS_MAX {
            let (version, old) = self.load(&name).await?;
            let mut record = old.clone();
            change(&mut record)?;
            let ended = old
                .active()
                .and(record.course.as_ref())
                .map(|course| course.rollout.clone())
                .filter(|rollout| !rollout.is_active());
            if ended.as_ref().is_some_and(|rollout| {
                matches!(rollout.state, RolloutState::RolledBack | RolloutState::Aborted)
            }) {
                record.withdraw(record.candidate());
            }
            if record == old {
                return Ok(self.cache_record(subject.clone(), version, record));
            }
            let value = serde_json::to_vec(&record).map_err(|error| UserError::new(&codes::DEFECT, error))?;
            let row = ControlRow {
                name: name.clone(),
                version,
                value,
            };
            let system = Caller {
                name: "rollout".to_owned(),
                ..Caller::owner()
            };
            let is_written = match asked.or_else(|| ended.as_ref().map(|_| (&system, "bundle rollout end"))) {
                None => control.swap(ControlSpace::Rollouts, row).await?,
                Some((caller, command)) => {
                    let outcome = ended
                        .as_ref()
                        .map_or(AuditEntry::DONE, |rollout| rollout.state.as_str());
                    let entry =
                        AuditEntry::new((caller, self.deps.clock.now()), command, &subject.name, outcome);
                    let entry = AuditEntry {
                        tenant: subject.tenant.clone(),
                        ..entry
                    };
                    control
                        .record(entry, Some(ControlChange::Swap(ControlSpace::Rollouts, row)))
                        .await?
                }
            };
            if is_written {
                if let Some(rollout) = ended {
                    info!(
                        candidate = rollout.candidate,
                        state = rollout.state.as_str(),
                        why = rollout.why,
                        "a rollout ended"
                    );
                    metrics::record_rollout_end(rollout.state);
                }
                return Ok(self.cache_record(subject.clone(), version + 1, record));
            }
        }
        Err(UserError::new(
            &codes::SERVER_BUSY,
            "other nodes keep changing this rollout",
        ))
    }

    /// Returns a row with its version. A corrupt one counts as empty, so that it can be replaced.
    async fn load(&self, name: &str) -> Result<(u64, RolloutRecord), StoreError> {
        match rows::load(&*self.deps.control, ControlSpace::Rollouts, name).await {
            Err(StoreError::Corrupt { .. }) => {
                let all = rows::all(&*self.deps.control, ControlSpace::Rollouts).await?;
                Ok((
                    all.iter()
                        .find(|row| row.name == name)
                        .map_or(0, |row| row.version),
                    RolloutRecord::default(),
                ))
            }
            loaded => loaded.map(|(version, record)| (version, record.unwrap_or_default())),
        }
    }

    async fn sync(&self) -> Result<(), UserError> {
        for row in rows::all(&*self.deps.control, ControlSpace::Rollouts).await? {
            let known =
                |subject: &RolloutSubject| lock(&self.records).get(subject).map(|(version, _)| *version);
            let Some(subject) =
                RolloutSubject::from_row_name(&row.name).filter(|subject| known(subject) < Some(row.version))
            else {
                continue;
            };
            let record = match stored::decode_json("the record of a rollout", &row.value) {
                Err(error @ StoreError::TooNew { .. }) => return Err(error.into()),
                read => read
                    .inspect_err(|error| warn!(rollout = row.name, %error, "ignoring a damaged rollout"))
                    .unwrap_or_default(),
            };
            self.cache_record(subject, row.version, record);
        }
        Ok(())
    }

    /// Caches a row unless a newer one is cached, and returns it.
    fn cache_record(
        &self,
        subject: RolloutSubject,
        version: u64,
        record: RolloutRecord,
    ) -> Arc<RolloutRecord> {
        let mut records = lock(&self.records);
        let record = Arc::new(record);
        let known = records.entry(subject).or_default();
        if known.0 < version {
            if known.1.withdrawn != record.withdrawn {
                self.changed.notify_one();
            }
            *known = (version, Arc::clone(&record));
            metrics::set_active_rollouts(
                records
                    .values()
                    .filter(|(_, record)| record.active().is_some())
                    .count(),
            );
        }
        record
    }
}

impl RolloutRecord {
    fn assignment(&self, subject: &RolloutSubject, label: String, version: Digest) -> VersionAssignment {
        let provenance = Provenance {
            version: Some(label.clone()),
            teaches_as: Some(self.lesson_key(subject, version)),
            ..Provenance::default()
        };
        VersionAssignment {
            bundle: Some(label),
            provenance,
        }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
