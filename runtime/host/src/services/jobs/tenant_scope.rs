//! Tenant isolation for job reads. The store is private to this module, so code that serves a caller can read a job only
//! through a [`VisibleJob`]. Only this module creates one, so a read that skips the tenant check does not compile. A job
//! that the caller may not see is reported as missing.
//!
//! The store's ports are not keyed by tenant, because leads, the projector and the garbage collector read
//! without a caller, and could pass any tenant.

use std::ops::Range;
use std::sync::{Arc, Mutex, PoisonError};

use anthill_contracts::codes;
use anthill_contracts::digest::{Blob, Digest};
use anthill_contracts::fault::UserError;
use anthill_contracts::id::{JobId, TenantId};
use anthill_contracts::job::event::Frame;
use anthill_contracts::job::plan::Plan;
use anthill_contracts::job::spec::JobSpec;
use anthill_contracts::ports::calls::{CallCursor, CallFilter, CallRow};
use anthill_contracts::ports::identity::{Caller, CallerRole};
use anthill_contracts::ports::services::JobView;
use anthill_contracts::ports::store::{
    ArtifactRow, AuditReport, JobFilter, JobRow, StepRow, Store, StoreError, TaskRow,
};
use futures::future::OptionFuture;

use super::blob_access::JobBlobIndex;
use super::leads::{JournalTail, LeadProcess};
use crate::services::effects;

/// The jobs of a store as one caller sees them.
pub(super) struct TenantScope {
    caller: Caller,
    inner: Arc<TenantScopeInner>,
    /// The most recently authorized job. A job's tenant never changes, and looking it up while another process writes
    /// costs a scan of the journal.
    last_authorized: Mutex<Option<JobId>>,
}

/// The store access that a [`TenantScope`] shares with the handles it creates.
struct TenantScopeInner {
    store: Arc<dyn Store>,
    blob_index: Arc<JobBlobIndex>,
    leads: LeadProcess,
}

/// A job that the caller may see.
pub(super) struct VisibleJob {
    job_id: JobId,
    inner: Arc<TenantScopeInner>,
}

/// A ledger entry that the caller may see.
pub(super) struct VisibleCall {
    row: CallRow,
    inner: Arc<TenantScopeInner>,
}

/// The blobs that a ledger entry references.
pub(super) struct CallBlobs {
    pub(super) arguments: Blob,
    pub(super) requested: Option<Blob>,
    pub(super) reason: Option<Blob>,
    pub(super) result: Option<Blob>,
}

impl TenantScope {
    pub(super) fn new(
        caller: Caller,
        store: Arc<dyn Store>,
        blob_index: Arc<JobBlobIndex>,
        leads: LeadProcess,
    ) -> Self {
        Self {
            caller,
            inner: Arc::new(TenantScopeInner {
                store,
                blob_index,
                leads,
            }),
            last_authorized: Mutex::default(),
        }
    }

    pub(super) const fn caller(&self) -> &Caller {
        &self.caller
    }

    pub(super) fn leads(&self) -> &LeadProcess {
        &self.inner.leads
    }

    /// Whether the caller may see a job. A shadow job is visible only to operators, and is never listed.
    fn can_see(&self, job_id: JobId, tenant: &TenantId) -> bool {
        self.caller.sees(tenant) && (!job_id.is_shadow() || self.caller.role >= CallerRole::Operator)
    }

    /// Authorizes the caller's access to a job. An unknown job and another tenant's job give identical errors.
    pub(super) async fn authorize(&self, job_id: JobId) -> Result<VisibleJob, UserError> {
        let last = *self
            .last_authorized
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        if last != Some(job_id) {
            match self.inner.leads.tenant(job_id) {
                Some(tenant) if self.can_see(job_id, &tenant) => {}
                Some(_) => return Err(not_found(job_id)),
                None => drop(self.row(job_id).await?),
            }
            *self
                .last_authorized
                .lock()
                .unwrap_or_else(PoisonError::into_inner) = Some(job_id);
        }
        let inner = Arc::clone(&self.inner);
        Ok(VisibleJob { job_id, inner })
    }

    /// Returns a job's current row, if the caller may see the job.
    pub(super) async fn row(&self, job_id: JobId) -> Result<JobRow, UserError> {
        let row = self.inner.store.job(job_id).await?;
        let row = row.filter(|row| self.can_see(job_id, &row.tenant));
        let row = row.ok_or_else(|| not_found(job_id))?;
        *self
            .last_authorized
            .lock()
            .unwrap_or_else(PoisonError::into_inner) = Some(job_id);
        Ok(row)
    }

    /// Like [`Self::row`], but also reports whether the job has a lead or is queued.
    pub(super) async fn view(&self, job_id: JobId) -> Result<JobView, UserError> {
        let TenantScopeInner { store, leads, .. } = &*self.inner;
        let mut views = leads.to_views(&**store, vec![self.row(job_id).await?]).await?;
        views.pop().ok_or_else(|| not_found(job_id))
    }

    /// Returns the caller's jobs, newest first, without child jobs.
    pub(super) async fn list(&self, filter: JobFilter) -> Result<Vec<JobView>, StoreError> {
        let mut jobs = self.list_with_children(filter).await?;
        // Child jobs sort last, so removing them hides no other job from the page.
        jobs.retain(|job| !job.row.job_id.is_child());
        Ok(jobs)
    }

    pub(super) async fn list_with_children(&self, mut filter: JobFilter) -> Result<Vec<JobView>, StoreError> {
        if !self.narrow_to_tenant(&mut filter.tenant) {
            return Ok(Vec::new());
        }
        let TenantScopeInner { store, leads, .. } = &*self.inner;
        let mut rows = store.jobs(filter.clone()).await?;
        let wanted = rows.len();
        let asked = filter.clone();
        let is_listed = |row: &JobRow| {
            !row.job_id.is_shadow() && asked.matches_user_and_label(row.user.as_ref(), &row.labels)
        };
        while !rows.iter().all(is_listed) {
            filter.before = rows.last().map(|row| row.job_id);
            rows.retain(is_listed);
            filter.rows_max = wanted - rows.len();
            rows.extend(store.jobs(filter.clone()).await?);
        }
        leads.to_views(&**store, rows).await
    }

    /// Returns the matching ledger entries of the caller's jobs.
    pub(super) async fn calls(&self, mut filter: CallFilter) -> Result<Vec<VisibleCall>, StoreError> {
        if !self.narrow_to_tenant(&mut filter.tenant) {
            return Ok(Vec::new());
        }
        let visible = |row| VisibleCall {
            row,
            inner: Arc::clone(&self.inner),
        };
        let is_listing = filter.job_id.is_none() && filter.id_prefix.is_none();
        let is_hidden =
            |row: &CallRow| !self.can_see(row.job_id, &row.tenant) || is_listing && row.job_id.is_shadow();
        let mut rows = self.inner.store.calls(filter.clone()).await?;
        let wanted = rows.len();
        while rows.iter().any(is_hidden) {
            filter.after = rows.last().map(|row| CallCursor {
                job_id: row.job_id,
                position: row.position,
            });
            rows.retain(|row| !is_hidden(row));
            filter.rows_max = wanted - rows.len();
            rows.extend(self.inner.store.calls(filter.clone()).await?);
        }
        Ok(rows.into_iter().map(visible).collect())
    }

    /// Narrows a filter to the caller's tenant. Returns false if it names another one, and so selects nothing.
    fn narrow_to_tenant(&self, tenant: &mut Option<TenantId>) -> bool {
        let Some(own) = &self.caller.tenant else {
            return true;
        };
        tenant.replace(own.clone()).is_none_or(|asked| asked == *own)
    }

    /// Verifies the hash chain of one job, or the chains of all jobs and of the audit log.
    pub(super) async fn verify(&self, job_id: Option<JobId>) -> Result<AuditReport, UserError> {
        // A corrupt journal may not reveal its tenant, so skip the check for callers that see all tenants.
        if self.caller.tenant.is_some() {
            let job_id = job_id.ok_or_else(|| {
                let message = format!(
                    "{} is limited to one tenant and cannot verify the journals of all tenants: specify a job",
                    self.caller.name
                );
                UserError::new(&codes::CALLER_REFUSED, message)
            })?;
            self.authorize(job_id).await?;
        }
        let mut report = self.inner.store.verify(job_id).await?;
        if let (None, LeadProcess::Local(shared)) = (job_id, &self.inner.leads)
            && let Some(control) = &shared.control
        {
            report.trail = Some(control.verify_trail().await?);
        }
        Ok(report)
    }
}

impl VisibleJob {
    pub(super) const fn id(&self) -> JobId {
        self.job_id
    }

    pub(super) fn leads(&self) -> &LeadProcess {
        &self.inner.leads
    }

    /// Returns the job's current row.
    pub(super) async fn row(&self) -> Result<JobRow, UserError> {
        let row = self.inner.store.job(self.job_id).await?;
        row.ok_or_else(|| not_found(self.job_id))
    }

    pub(super) async fn plan(&self) -> Result<Plan, StoreError> {
        self.inner.store.plan(self.job_id).await
    }

    pub(super) async fn tasks_at(&self, positions: Range<u64>) -> Result<Vec<TaskRow>, StoreError> {
        self.inner.store.tasks_at(self.job_id, positions).await
    }

    pub(super) async fn steps_at(&self, positions: Range<u64>) -> Result<Vec<StepRow>, StoreError> {
        self.inner.store.steps_at(self.job_id, positions).await
    }

    /// Returns the artifact versions at these positions.
    pub(super) async fn artifacts_at(&self, positions: Range<u64>) -> Result<Vec<ArtifactRow>, StoreError> {
        self.inner.store.artifacts_at(self.job_id, positions).await
    }

    /// Returns the matching entries of the job's effect ledger.
    pub(super) async fn calls(&self, filter: CallFilter) -> Result<Vec<CallRow>, StoreError> {
        let job_id = Some(self.job_id);
        self.inner.store.calls(CallFilter { job_id, ..filter }).await
    }

    /// Returns the tool and arguments of each of the job's writes.
    pub(super) async fn effects(&self) -> Result<Vec<(String, String)>, StoreError> {
        effects::describe_writes(&*self.inner.store, self.job_id).await
    }

    pub(super) async fn spec(&self) -> Result<Option<Arc<JobSpec>>, StoreError> {
        self.inner.store.spec(self.job_id).await
    }

    /// Returns up to `frames_max` journal frames, starting at `from_seq`.
    pub(super) async fn frames(&self, from_seq: u64, frames_max: usize) -> Result<Vec<Frame>, StoreError> {
        self.inner.store.frames(self.job_id, from_seq, frames_max).await
    }

    /// Reads a blob without an access check. The digest must come from this job or its children, never from the caller.
    pub(super) async fn blob_unchecked(&self, digest: Digest) -> Result<Blob, StoreError> {
        self.inner.store.blob(digest).await
    }

    /// Reads a blob that the job's journal references. Any other digest gives the same error as a missing blob.
    pub(super) async fn blob(&self, digest: Digest) -> Result<Blob, StoreError> {
        let TenantScopeInner {
            store, blob_index, ..
        } = &*self.inner;
        if !blob_index.contains(&**store, self.job_id, digest).await? {
            return blob_index.shared_artifact(&**store, self.job_id, digest).await;
        }
        store.blob(digest).await
    }

    /// Waits at the end of the job's journal; see [`LeadProcess::wait_at_tail`].
    pub(super) async fn wait_at_tail(&self, next_seq: u64, looks: u32) -> Result<JournalTail, StoreError> {
        let TenantScopeInner { store, leads, .. } = &*self.inner;
        leads.wait_at_tail(&**store, self.job_id, next_seq, looks).await
    }
}

impl VisibleCall {
    pub(super) fn into_row(self) -> CallRow {
        self.row
    }

    /// Reads the call's arguments, reason and result.
    pub(super) async fn blobs(&self) -> Result<CallBlobs, StoreError> {
        let store = &self.inner.store;
        let row = &self.row;
        let optional = |digest: Option<Digest>| OptionFuture::from(digest.map(|digest| store.blob(digest)));
        Ok(CallBlobs {
            arguments: store.blob(row.arguments_digest).await?,
            requested: optional(row.requested_digest).await.transpose()?,
            reason: optional(row.reason_digest).await.transpose()?,
            result: optional(row.result_digest).await.transpose()?,
        })
    }
}

/// Rejects a caller whose role is below `least`.
pub(super) fn require_role(caller: &Caller, least: CallerRole) -> Result<(), UserError> {
    if caller.role >= least {
        return Ok(());
    }
    let name = &caller.name;
    let role = caller.role.as_str();
    let least = least.as_str();
    let message = format!("{name} has the role {role}, but this request requires the role {least}");
    Err(UserError::new(&codes::CALLER_REFUSED, message))
}

fn not_found(job_id: JobId) -> UserError {
    UserError::new(&codes::JOB_NOT_FOUND, format!("no such job {job_id}"))
}
