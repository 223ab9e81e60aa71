//! Test setup for the daemon's job service.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};

use anthill_contracts::fault::UserError;
use anthill_contracts::job::spec::JobSpec;
use anthill_contracts::ports::clock::{Clock, SystemClock};
use anthill_contracts::ports::control::{ControlChange, ControlRow, ControlSpace, ControlStore};
use anthill_contracts::ports::identity::{Caller, CallerRole};
use anthill_contracts::ports::operations::AuditEntry;
use anthill_contracts::ports::services::{JobAdmission, Submission};
use anthill_contracts::ports::store::{AuditLogReport, StoreError};
use anthill_host::services::cluster::Cluster;
use anthill_host::services::jobs::{JobService, JobServiceArguments};
use futures::future::{BoxFuture, ready};
use serde_json::Value;

use super::rig::Colony;

type Answer<'a, T> = BoxFuture<'a, Result<T, StoreError>>;

/// Small facts in memory; they outlive a daemon as those on disk do.
#[derive(Default)]
pub(super) struct Facts(Mutex<BTreeMap<(ControlSpace, String), ControlRow>>);

impl Facts {
    /// Every row.
    pub(super) fn rows(&self) -> Vec<ControlRow> {
        self.lock().values().cloned().collect()
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<(ControlSpace, String), ControlRow>> {
        self.0.lock().expect("no test panics with it")
    }

    fn version(&self, space: ControlSpace, name: &str) -> u64 {
        let rows = self.lock();
        rows.get(&(space, name.to_owned())).map_or(0, |row| row.version)
    }
}

impl ControlStore for Facts {
    fn verify_trail(&self) -> Answer<'_, AuditLogReport> {
        unreachable!("this store has no audit log")
    }

    fn get(&self, space: ControlSpace, name: String) -> Answer<'_, Option<ControlRow>> {
        let row = match self.lock().get(&(space, name)).cloned() {
            // As on disk: a damaged row is refused here, and has lost its value in a list.
            Some(row) if row.value.is_empty() => Err(StoreError::Corrupt { detail: row.name }),
            known => Ok(known),
        };
        Box::pin(ready(row))
    }

    fn list(&self, space: ControlSpace, after: String, rows_max: usize) -> Answer<'_, Vec<ControlRow>> {
        let rows = self.lock();
        let behind = rows
            .iter()
            .filter(|((of, name), _)| *of == space && *name > after);
        let listed: Vec<ControlRow> = behind.take(rows_max).map(|(_, row)| row.clone()).collect();
        Box::pin(ready(Ok(listed)))
    }

    fn swap(&self, space: ControlSpace, mut row: ControlRow) -> Answer<'_, bool> {
        let is_so = self.version(space, &row.name) == row.version;
        if is_so {
            row.version += 1;
            self.lock().insert((space, row.name.clone()), row);
        }
        Box::pin(ready(Ok(is_so)))
    }

    fn remove(&self, space: ControlSpace, name: String, version: u64) -> Answer<'_, bool> {
        let is_so = version > 0 && self.version(space, &name) == version;
        if is_so {
            self.lock().remove(&(space, name));
        }
        Box::pin(ready(Ok(is_so)))
    }

    fn record(&self, _: AuditEntry, change: Option<ControlChange>) -> Answer<'_, bool> {
        match change {
            Some(ControlChange::Swap(space, row)) => self.swap(space, row),
            Some(ControlChange::Remove(space, name, version)) => self.remove(space, name, version),
            None => Box::pin(ready(Ok(true))),
        }
    }
}

/// Takes every job in, and writes down for whom.
struct Admits;

impl JobAdmission for Admits {
    fn admit(&self, caller: &Caller, spec: JobSpec) -> Result<JobSpec, UserError> {
        let submitter = Some(caller.name.clone());
        Ok(JobSpec { submitter, ..spec })
    }
}

/// What a daemon over this colony offers.
pub(super) fn service(colony: &Colony, facts: &Arc<Facts>, jobs_max: usize) -> JobService {
    service_by(Arc::new(SystemClock::new()), colony, facts, jobs_max)
}

/// The same by this clock.
pub(super) fn service_by(
    clock: Arc<dyn Clock>,
    colony: &Colony,
    facts: &Arc<Facts>,
    jobs_max: usize,
) -> JobService {
    let cluster = Cluster::standalone(colony.node.id(), Arc::clone(&clock));
    service_in(cluster, clock, colony, facts, jobs_max)
}

/// The same as a node of this cluster.
pub(super) fn service_in(
    cluster: Cluster,
    clock: Arc<dyn Clock>,
    colony: &Colony,
    facts: &Arc<Facts>,
    jobs_max: usize,
) -> JobService {
    JobService::new(JobServiceArguments {
        node: colony.node.clone(),
        cluster,
        store: Arc::clone(&colony.store),
        control: Some(Arc::clone(facts) as Arc<dyn ControlStore>),
        admission: Arc::new(Admits),
        clock,
        jobs_max,
    })
}

/// A caller with the key of a tenant.
pub(super) fn caller_of(tenant: &str) -> Caller {
    Caller {
        name: format!("key of {tenant}"),
        role: CallerRole::Developer,
        tenant: Some(tenant.parse().expect("a tenant")),
        is_owner: false,
        is_approver: false,
        evidence: anthill_contracts::knowledge::signal::EvidenceClass::SelfReport,
    }
}

/// A job over the colony's documents, as a caller hands it in.
pub(super) fn submission(colony: &Colony, own: Value, key: Option<&str>) -> Submission {
    Submission {
        spec: colony.spec(own),
        key: key.map(str::to_owned),
    }
}
