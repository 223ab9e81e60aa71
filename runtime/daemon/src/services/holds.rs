//! The hold service, through which operators pause, kill or degrade work.
//!
//! Agents check the holds in memory, and the store preserves them across restarts. A hold is applied in memory before it is
//! written, so that no work in its scope starts after the response. Lifting a hold updates the store first.
//!
//! A caller that is limited to one tenant affects only that tenant's work, even with the scope `all`, and is never shown a
//! name that another tenant may have chosen. Developers may cancel a job, so they may also pause one and lift their own
//! holds.
//!
//! Every change starts from the stored rows and is retried if another node changed them first. In a cluster, a hold is
//! acknowledged once every node has applied it or lost its lease.

use std::future::ready;
use std::sync::Arc;

use anthill_actors::gate::degradation::DegradationLevels;
use anthill_actors::gate::holds::HoldRegistry;
use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::TenantId;
use anthill_contracts::job::event::LABELS_FORMAT;
use anthill_contracts::ports::clock::Clock;
use anthill_contracts::ports::control::{ControlChange, ControlRow, ControlSpace, ControlStore};
use anthill_contracts::ports::identity::{Caller, CallerRole, caller_id};
use anthill_contracts::ports::operations::{
    AuditEntry, Degradation, DegradeRequest, Hold, HoldControl, HoldRequest, WorkScope,
};
use anthill_contracts::ports::services::PortFuture;
use anthill_contracts::ports::store::JobStatus;
use futures::future::{OptionFuture, join};
use serde::Serialize;
use tokio::sync::Mutex;
use tracing::info;

use super::cluster::Cluster;
use super::hold_rows::encode_hold;
use super::jobs::JobService;
use crate::boot;

mod degradation;
mod names;
mod restore;
mod sync;

pub(crate) use names::NameCheckedHolds;
pub use restore::hold_restored;
use sync::AppliedHolds;

/// The dependencies of the hold service.
pub struct HoldServiceArguments {
    /// The store that persists holds.
    pub control: Arc<dyn ControlStore>,
    /// The in-memory holds, which agents check.
    pub holds: Arc<HoldRegistry>,
    /// The in-memory degradation levels, which leads check.
    pub levels: Arc<DegradationLevels>,
    /// The job service, which resumes jobs when a hold is lifted.
    pub jobs: JobService,
    /// The cluster whose nodes must apply each hold.
    pub cluster: Cluster,
    pub clock: Arc<dyn Clock>,
}

/// A handle to the daemon's hold service.
#[derive(Clone)]
pub struct HoldService {
    shared: Arc<HoldServiceInner>,
}

struct HoldServiceInner {
    control: Arc<dyn ControlStore>,
    holds: Arc<HoldRegistry>,
    levels: Arc<DegradationLevels>,
    jobs: JobService,
    cluster: Cluster,
    clock: Arc<dyn Clock>,
    /// Locked from reading the current holds until memory and store agree again.
    applied: Mutex<AppliedHolds>,
}

impl HoldService {
    /// Maximum number of holds per tenant. Holds on single jobs are counted separately from other holds. The same limit
    /// applies to the holds that cover all tenants, and to degradation levels.
    pub const HOLDS_MAX: usize = 100;

    /// Applies the stored holds and degradation levels. No job may resume before this returns.
    pub async fn open(arguments: HoldServiceArguments) -> Result<Self, UserError> {
        let HoldServiceArguments {
            control,
            holds,
            levels,
            jobs,
            cluster,
            clock,
        } = arguments;
        let shared = Arc::new(HoldServiceInner {
            control,
            holds,
            levels,
            jobs,
            cluster,
            clock,
            applied: Mutex::default(),
        });
        shared.sync().await?;
        let follower = Arc::clone(&shared);
        shared
            .cluster
            .on_change(&[ControlSpace::Holds, ControlSpace::Levels], move || {
                let shared = Arc::clone(&follower);
                Box::pin(async move { shared.sync().await })
            });
        Ok(Self { shared })
    }

    /// Returns the API for holds and degradation levels for `caller`.
    pub fn control(&self, caller: &Caller) -> Arc<dyn HoldControl> {
        Arc::new(CallerHolds {
            service: self.clone(),
            caller: caller.clone(),
        })
    }
}

impl HoldServiceInner {
    async fn sync(&self) -> Result<(), UserError> {
        let mut applied = self.applied.lock().await;
        self.sync_holds(&mut applied).await?;
        self.sync_levels().await.map(drop)
    }

    async fn place_hold(&self, request: HoldRequest, caller: &Caller) -> Result<Hold, UserError> {
        let mut applied = self.applied.lock().await;
        loop {
            self.sync_holds(&mut applied).await?;
            if let Some(hold) = self.try_place_hold(&request, caller, &mut applied).await? {
                info!(scope = %hold.scope, by = caller.name, cuts_off = request.cuts_off, "placed a hold");
                return Ok(hold);
            }
        }
    }

    /// Places a hold. Returns `None` if the hold's stored row has changed since this node last applied it.
    async fn try_place_hold(
        &self,
        request: &HoldRequest,
        caller: &Caller,
        applied: &mut AppliedHolds,
    ) -> Result<Option<Hold>, UserError> {
        let scope = &request.scope;
        let cuts_off = request.cuts_off;
        // Count job holds separately, so that an operator can stop everything however many jobs developers have paused.
        let is_alike =
            |other: &WorkScope| matches!(other, WorkScope::Job(_)) == matches!(scope, WorkScope::Job(_));
        let mut standing = self.holds.list();
        standing.retain(|hold| hold.tenant == caller.tenant && is_alike(&hold.scope));
        let known = standing.iter().find(|hold| hold.scope == *scope);
        // An operator's hold replaces one that someone else placed. Otherwise a developer who lifted their
        // own hold would lift the operator's too.
        let stands = known.filter(|known| {
            caller_id(&known.by) == caller_id(&caller.name) || caller.role < CallerRole::Operator
        });
        let hold = match stands {
            Some(stands) if !cuts_off => return Ok(Some(stands.clone())),
            Some(stands) => stands.clone(),
            None if known.is_none() && standing.len() >= HoldService::HOLDS_MAX => {
                let message = format!(
                    "the limit of {} holds is reached; lift some first",
                    standing.len()
                );
                return Err(UserError::new(&codes::REQUEST_INVALID, message));
            }
            None => Hold {
                scope: scope.clone(),
                tenant: caller.tenant.clone(),
                by: caller.name.clone(),
                because: request.because.clone(),
                since: self.clock.now(),
                warning: None,
            },
        };
        let name = row_name(hold.tenant.as_ref(), scope);
        let mut stored = applied.get(&name).copied().unwrap_or_default();
        if cuts_off && self.cluster.is_shared() {
            stored.kill = Some(boot::random());
        }
        let row = ControlRow {
            name: name.clone(),
            version: stored.version,
            value: encode_hold(hold.clone(), stored.kill)?,
        };
        // If the hold already exists, abort the calls in its scope before writing, so that a kill works even
        // if the disk is full.
        match stands {
            Some(_) => self.holds.kill(&hold),
            None => self.holds.set(hold.clone()),
        }
        let entry = self.audit_entry(if cuts_off { "kill" } else { "pause" }, scope, caller);
        let change = ControlChange::Swap(ControlSpace::Holds, row);
        let written = self.control.record(entry, Some(change)).await;
        match known {
            _ if stands.is_some() => {}
            _ if written == Ok(true) && (cuts_off || stored.kill.is_some()) => self.holds.kill(&hold),
            _ if written.is_ok() => {}
            Some(known) => self.holds.set(known.clone()),
            None => self.holds.remove(&hold),
        }
        if !written? {
            return Ok(None);
        }
        applied.insert(name, stored);
        Ok(Some(hold))
    }

    /// Builds the audit log entry for a command on a scope. If the scope is a tenant, that tenant can see the entry, even if
    /// the command came from an operator of all tenants.
    fn audit_entry(&self, command: &str, scope: &WorkScope, caller: &Caller) -> AuditEntry {
        let by = (caller, self.clock.now());
        let mut entry = AuditEntry::new(by, command, &scope.to_string(), AuditEntry::DONE);
        if let WorkScope::Tenant(tenant) = scope {
            entry.tenant = Some(tenant.clone());
        }
        entry
    }

    async fn lift(&self, scope: &WorkScope, caller: &Caller) -> Result<(), UserError> {
        let mut applied = self.applied.lock().await;
        loop {
            self.sync_holds(&mut applied).await?;
            let hold = self.find_liftable_hold(scope, caller)?;
            let name = row_name(hold.tenant.as_ref(), scope);
            let version = applied.get(&name).map_or(0, |stored| stored.version);
            let change = ControlChange::Remove(ControlSpace::Holds, name, version);
            let entry = self.audit_entry("resume", scope, caller);
            if self.control.record(entry, Some(change)).await? {
                self.holds.remove(&hold);
                info!(%scope, by = caller.name, "lifted a hold");
                return Ok(());
            }
        }
    }

    /// Returns the hold on a scope, if the caller may lift it.
    fn find_liftable_hold(&self, scope: &WorkScope, caller: &Caller) -> Result<Hold, UserError> {
        let standing = self.holds.list();
        let known = standing
            .iter()
            .find(|hold| hold.tenant == caller.tenant && hold.scope == *scope);
        let Some(hold) = known else {
            let other = standing.iter().find(|hold| hold.scope == *scope);
            let message = match (&caller.tenant, other.and_then(|hold| hold.tenant.as_ref())) {
                // Use the same message for every scope, because a tenant may not be allowed to know about others'
                // holds.
                (Some(tenant), _) => format!(
                    "tenant `{tenant}` has no hold on `{scope}`, and only an operator of all tenants may lift other holds"
                ),
                (None, Some(tenant)) => format!(
                    "the hold on `{scope}` belongs to tenant `{tenant}`: lift it with `anthill resume \
                     {scope} --tenant {tenant}`"
                ),
                (None, None) => format!("there is no hold on `{scope}`"),
            };
            return Err(UserError::new(&codes::HOLD_NOT_FOUND, message));
        };
        if caller_id(&hold.by) != caller_id(&caller.name) {
            require_operator(caller)?;
        }
        Ok(hold.clone())
    }
}

/// Returns the row name of a hold or degradation level. `tenant` is the tenant that set it; `None` means all tenants.
fn row_name(tenant: Option<&TenantId>, scope: &WorkScope) -> String {
    let tenant = tenant.map_or("", TenantId::as_str);
    format!("{tenant}/{scope}")
}

fn encode(value: &impl Serialize) -> Result<Vec<u8>, UserError> {
    rmp_serde::to_vec(value).map_err(|error| UserError::new(&codes::DEFECT, error))
}

/// Rejects callers below the operator role, who may pause only individual jobs.
fn require_operator(caller: &Caller) -> Result<(), UserError> {
    if caller.role >= CallerRole::Operator {
        return Ok(());
    }
    let message = format!(
        "{} may pause only individual jobs; this action requires the role operator",
        caller.name
    );
    Err(UserError::new(&codes::CALLER_REFUSED, message))
}

/// Whether `caller` may see a hold or degradation level. `tenant` is the tenant that set it; `None` means all tenants.
fn is_shown_to(caller: &Caller, tenant: Option<&TenantId>, scope: &WorkScope) -> bool {
    let Some(own) = &caller.tenant else { return true };
    match (tenant, scope) {
        (Some(tenant), _) | (None, WorkScope::Tenant(tenant)) => tenant == own,
        (
            None,
            WorkScope::All
            | WorkScope::Effects
            | WorkScope::Draft
            | WorkScope::Triggers
            | WorkScope::Provider(_),
        ) => true,
        // Hide these scopes, whose names may belong to another tenant. An affected job reports the hold
        // itself.
        (None, WorkScope::Job(_) | WorkScope::Bundle(_) | WorkScope::Role(_) | WorkScope::Tool(_)) => false,
    }
}

/// The hold API of one caller.
struct CallerHolds {
    service: HoldService,
    caller: Caller,
}

impl CallerHolds {
    /// Rejects a scope that this caller may not hold or degrade, or a reason that is too long. Another tenant's
    /// resources are reported as nonexistent.
    async fn check(&self, scope: &WorkScope, because: &str) -> Result<(), UserError> {
        let refused = |message: String| Err(UserError::new(&codes::REQUEST_INVALID, message));
        if because.chars().count() > HoldRequest::BECAUSE_CHARS_MAX {
            return refused(format!(
                "invalid reason: expected at most {} characters",
                HoldRequest::BECAUSE_CHARS_MAX
            ));
        }
        if !matches!(scope, WorkScope::Job(_)) {
            require_operator(&self.caller)?;
        }
        match scope {
            WorkScope::Tenant(tenant) if !self.caller.sees(tenant) => {
                refused(format!("no such tenant `{tenant}`"))
            }
            WorkScope::Job(job_id) => {
                let jobs = self.service.shared.jobs.reads(&self.caller);
                jobs.show(*job_id).await.map(drop)
            }
            _ => Ok(()),
        }
    }

    /// If the hold limit is reached, lifts the caller's holds on jobs that were cancelled or no longer exist, so that
    /// old holds do not prevent a new one.
    async fn prune_stale_holds(&self) {
        let shared = &self.service.shared;
        let mut standing = shared.holds.list();
        standing.retain(|hold| hold.tenant == self.caller.tenant);
        if standing.len() < HoldService::HOLDS_MAX {
            return;
        }
        let jobs = self.service.shared.jobs.reads(&self.caller);
        for hold in standing {
            let WorkScope::Job(job_id) = &hold.scope else {
                continue;
            };
            let is_over = match jobs.show(*job_id).await {
                Ok(job) => job.row.status == JobStatus::Cancelled,
                Err(problem) => problem.code == &codes::JOB_NOT_FOUND,
            };
            if is_over {
                // A hold that cannot be lifted still counts toward the limit, which is reported to the caller.
                let _ = shared.lift(&hold.scope, &self.caller).await;
            }
        }
    }
}

impl HoldControl for CallerHolds {
    fn list(&self) -> PortFuture<'_, Vec<Hold>> {
        let mut shown = self.service.shared.holds.list();
        shown.retain(|hold| is_shown_to(&self.caller, hold.tenant.as_ref(), &hold.scope));
        shown.sort_by_key(|hold| hold.since);
        Box::pin(ready(Ok(shown)))
    }

    fn hold(&self, request: HoldRequest) -> PortFuture<'_, Hold> {
        Box::pin(async move {
            if request.cuts_off && request.scope == WorkScope::Draft {
                let message =
                    "draft mode cannot be killed: switch it on with a pause, or kill the scope `effects`";
                return Err(UserError::new(&codes::REQUEST_INVALID, message));
            }
            if request.scope == WorkScope::Triggers {
                let cluster = &self.service.shared.cluster;
                cluster
                    .require_format(LABELS_FORMAT, "a hold on triggers")
                    .await?;
            }
            self.check(&request.scope, &request.because).await?;
            self.prune_stale_holds().await;
            let shared = Arc::clone(&self.service.shared);
            let caller = self.caller.clone();
            let holding = async move { Ok((shared.place_hold(request, &caller).await?, ready(()))) };
            let held = self.service.shared.jobs.run_detached(holding).await;
            if held.is_err() {
                // Jobs may have paused on the hold before the failure rolled it back.
                self.service.shared.jobs.resume_held_jobs();
            }
            let placed = held?;
            self.service.shared.cluster.wait_until_applied().await?;
            Ok(placed)
        })
    }

    fn lift(&self, scope: WorkScope) -> PortFuture<'_, ()> {
        Box::pin(async move {
            let shared = Arc::clone(&self.service.shared);
            let caller = self.caller.clone();
            let going_on = self.service.shared.jobs.resume_held_jobs_future();
            let stopped = match &scope {
                WorkScope::Provider(name) => {
                    self.service
                        .shared
                        .jobs
                        .resume_provider_jobs_future(name, &caller)
                        .await?
                }
                _ => None,
            };
            let lifting = async move {
                match shared.lift(&scope, &caller).await {
                    // There is no hold: the jobs paused because the provider failed.
                    Err(problem) if problem.code == &codes::HOLD_NOT_FOUND && stopped.is_some() => {
                        let entry = shared.audit_entry("resume", &scope, &caller);
                        shared.control.record(entry, None).await?;
                    }
                    lifted => lifted?,
                }
                let both = async move {
                    join(going_on, OptionFuture::from(stopped)).await;
                };
                Ok(((), both))
            };
            self.service.shared.jobs.run_detached(lifting).await
        })
    }

    fn degraded(&self) -> PortFuture<'_, Vec<Degradation>> {
        let mut shown = self.service.shared.levels.list();
        shown.retain(|known| is_shown_to(&self.caller, known.tenant.as_ref(), &known.scope));
        shown.sort_by_key(|known| known.since);
        Box::pin(ready(Ok(shown)))
    }

    fn degrade(&self, request: DegradeRequest) -> PortFuture<'_, Degradation> {
        Box::pin(async move {
            degradation::check_scope(&request.scope)?;
            self.check(&request.scope, &request.because).await?;
            let shared = Arc::clone(&self.service.shared);
            let caller = self.caller.clone();
            let degrading = async move { Ok((shared.degrade(request, &caller).await?, ready(()))) };
            self.service.shared.jobs.run_detached(degrading).await
        })
    }
}
