//! The gate: admission control for agents and for each of their model and tool calls.
//!
//! The gate checks operator [holds](holds), [concurrency slots](slots), the tenant's [allowed models](models), its
//! [budget](budgets) and its [disk quota](disk). A blocked agent exits with the reason `held`, which pauses its job,
//! and a daemon resumes the job once the blocker is gone. Nothing waits in memory for a person or for the next budget
//! period, so a restart loses nothing. An agent waits here only for capacity, or while its node's [lease] may have
//! expired.
//!
//! These checks are not made by the lead, because a lead sees only one job and fairness spans jobs. Leads query the
//! gate for the [degradation level](degradation) at which their tasks start.
//!
//! [`Gate::status`] reports what a job is waiting for, to explain why it makes no progress.

use std::pin::pin;
use std::sync::Arc;

use anthill_contracts::fault::UserError;
use anthill_contracts::id::{JobId, ModelName, TaskId, TenantId};
use anthill_contracts::job::blocker::Blocker;
use anthill_contracts::job::bundle::WorkerRun;
use anthill_contracts::job::degradation::DegradationLevel;
use anthill_contracts::ports::clock::Clock;
use anthill_contracts::ports::gateway::CALL_BUNDLE;
use anthill_contracts::ports::model::{
    ImmediateScheduler, ModelError, ModelReply, RequestScheduler, WorstCase,
};
use anthill_contracts::ports::operations::Hold;
use anthill_contracts::ports::store::JobRow;
use anthill_contracts::ports::tool::ToolOutput;
use budgets::TenantBudgets;
use degradation::DegradationLevels;
use disk::DiskQuotaTracker;
use futures::future::OptionFuture;
use holds::HoldRegistry;
use in_flight::{InFlightActivity, InFlightGuard, InFlightRequest, InFlightTracker};
use lease::LeaseValidity;
use models::AllowedModels;
use requests::{RequestAdmission, ReservedCall};
use slots::{ConcurrencyLimits, SlotPermit, SlotScheduler, SlotWait};
use tokio::sync::watch;
use workers::{Demand, WorkerQueues, WorkerWait};

use crate::inbox::Listener;

pub mod budgets;
pub mod degradation;
pub mod disk;
pub mod holds;
pub mod in_flight;
pub mod lease;
pub mod models;
mod requests;
pub mod slots;
pub mod workers;

/// The tenant, job and role on whose behalf an agent or call runs.
#[derive(Debug, Clone)]
pub struct CallOrigin {
    pub tenant: TenantId,
    pub job_id: JobId,
    /// The name of the job's bundle, if it has one.
    pub bundle: Option<String>,
    /// The role whose work is produced or reviewed, or `None` for a planner.
    pub role: Option<String>,
    /// The job's priority, from 1 (highest) to 5 (lowest).
    pub priority: u8,
    /// Whether other agents of the job are waiting for budget. `Some` only if this agent's next step was reserved before the
    /// agent started. While the value is `true`, this agent must not wait for a slot, because the other agents may be holding
    /// slots while they wait for the unspent part of its reservation.
    pub has_budget_waiters: Option<watch::Receiver<bool>>,
}

/// The target of a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Callee<'a> {
    /// A model of this provider.
    Provider(&'a str),
    Tool(&'a str),
    /// A tool that writes.
    Write(&'a str),
}

/// Permission for an agent to run. Dropping it releases the agent's slot.
pub struct AgentPermit {
    _slot: Option<SlotPermit>,
    _agent: InFlightGuard,
}

/// A node's admission control. Clones share the same state.
#[derive(Clone, Default)]
pub struct Gate(Option<Arc<GateParts>>);

/// The components of a [`Gate`].
pub struct GateParts {
    /// The active operator holds.
    pub holds: Arc<HoldRegistry>,
    /// The scheduler for agent and call slots.
    pub slots: Arc<SlotScheduler>,
    /// The models that each tenant may use.
    pub models: Arc<AllowedModels>,
    /// The tenants' budgets and spending.
    pub budgets: Arc<TenantBudgets>,
    /// The tenants' disk quotas and usage.
    pub disk: Arc<DiskQuotaTracker>,
    /// The current degradation level of each tenant.
    pub degradation: Arc<DegradationLevels>,
    /// The agents and model requests in flight for each job.
    pub in_flight: Arc<InFlightTracker>,
    /// The tasks that are waiting for an SDK worker.
    pub workers: Arc<WorkerQueues>,
    /// The validity of the node's lease.
    pub lease: LeaseValidity,
}

/// A model request that the gate aborted, for example because of a hold.
#[derive(Debug)]
pub struct AbortedRequest {
    pub blocker: Box<Blocker>,
    /// The reply to record, if the provider may bill the request.
    pub billable_reply: Option<Box<ModelReply>>,
}

/// A snapshot of the holds, budgets and queues that delay a job at the gate.
#[derive(Debug)]
pub struct GateStatus {
    /// The hold that blocks the job, if any.
    pub hold: Option<Hold>,
    /// Whether the budget that paused the job still blocks it.
    pub is_blocked_by_budget: bool,
    /// The slot queues in which the job is waiting.
    pub waits: Vec<SlotWait>,
    /// The job's model requests in flight.
    pub requests: Vec<InFlightRequest>,
    /// The job's tasks that are waiting for an SDK worker.
    pub workers: Vec<WorkerWait>,
}

impl Gate {
    /// Creates a gate that admits everything immediately, for a command that runs a single job.
    pub const fn open() -> Self {
        Self(None)
    }

    pub fn new(parts: GateParts) -> Self {
        Self(Some(Arc::new(parts)))
    }

    /// Returns the node's slot scheduler. An open gate returns a new one, which limits only the executor's calls.
    pub fn slots(&self, clock: Arc<dyn Clock>) -> Arc<SlotScheduler> {
        match &self.0 {
            Some(parts) => Arc::clone(&parts.slots),
            None => Arc::new(SlotScheduler::new(ConcurrencyLimits::default(), clock)),
        }
    }

    /// Rejects a new job if the tenant has reached its disk quota.
    pub async fn check_disk_quota(&self, tenant: &TenantId) -> Result<(), UserError> {
        match &self.0 {
            Some(parts) => parts.disk.check_new_job(tenant).await,
            None => Ok(()),
        }
    }

    /// Waits until an SDK worker leases the task, or returns `None` if no worker can connect. Pass the task's ID as
    /// `reserved` if a worker may still be running the task's handler, so that this worker is preferred.
    pub async fn worker(
        &self,
        origin: &CallOrigin,
        role: &str,
        worker: &WorkerRun,
        reserved: Option<TaskId>,
    ) -> Result<Option<Listener>, Box<Blocker>> {
        // A model endpoint call never waits for a worker, because its client does not reconnect after a
        // restart.
        let Some(parts) = self
            .0
            .as_ref()
            .filter(|_| origin.bundle.as_deref() != Some(CALL_BUNDLE))
        else {
            return Ok(None);
        };
        let _noted = [InFlightActivity::Agent, InFlightActivity::Wait]
            .map(|activity| parts.in_flight.track(origin.job_id, activity));
        let demand = Demand {
            tenant: origin.tenant.clone(),
            role: role.to_owned(),
            version: worker.version.clone(),
            reserved,
        };
        let waiting = parts.workers.wait(origin.job_id, demand);
        parts.holds.wait_unless_held(origin, None, waiting).await
    }

    /// Whether a hold applies to `origin`.
    pub fn is_held(&self, origin: &CallOrigin) -> bool {
        self.0
            .as_ref()
            .is_some_and(|parts| parts.holds.check(origin, None).is_err())
    }

    /// Checks that no hold blocks a tool call that a program runs itself.
    pub fn may_call(&self, origin: &CallOrigin, tool: &str) -> Result<(), Box<Blocker>> {
        let parts = self.0.as_ref();
        parts.map_or(Ok(()), |parts| {
            parts.holds.check(origin, Some(Callee::Tool(tool)))
        })
    }

    /// Waits until an agent may start. Dropping the result releases its slot.
    pub async fn acquire_agent_slot(
        &self,
        origin: &CallOrigin,
        needs_slot: bool,
    ) -> Result<Option<AgentPermit>, Box<Blocker>> {
        let Some(parts) = &self.0 else { return Ok(None) };
        parts.disk.check_running_job(&origin.tenant).await?;
        let agent = parts.in_flight.track(origin.job_id, InFlightActivity::Agent);
        let _waits = parts.in_flight.track(origin.job_id, InFlightActivity::Wait);
        // A model endpoint call waits only for its provider, so that such calls cannot starve the agents of jobs.
        let needs_slot = needs_slot && !origin.job_id.is_call();
        let turn = OptionFuture::from(needs_slot.then(|| parts.slots.acquire_agent(origin)));
        let waiting = parts.lease.wait_after(turn);
        let turn = parts.holds.wait_unless_held(origin, None, waiting).await?;
        Ok(Some(AgentPermit {
            _slot: turn,
            _agent: agent,
        }))
    }

    /// Runs a model request that costs at most `worst`. The closure `asking` makes the request. It receives a scheduler,
    /// which the provider uses to acquire slots before each try.
    pub async fn call_model<F>(
        &self,
        origin: &Arc<CallOrigin>,
        (model, worst): (&ModelName, WorstCase),
        asking: impl FnOnce(Arc<dyn RequestScheduler>) -> F + Send,
    ) -> Result<Result<ModelReply, ModelError>, AbortedRequest>
    where
        F: Future<Output = Result<ModelReply, ModelError>> + Send,
    {
        let Some(parts) = &self.0 else {
            return Ok(asking(Arc::new(ImmediateScheduler)).await);
        };
        let callee = Callee::Provider(model.provider());
        let waits = Arc::new(RequestAdmission::new(parts, origin, model));
        let in_turn = async {
            parts.models.check(&origin.tenant, model)?;
            parts.disk.check_running_job(&origin.tenant).await?;
            // Reserve budget first, so that a call waiting for budget does not occupy a provider slot that another
            // tenant could use.
            let drawing = parts.budgets.reserve_call(&origin.tenant, model, worst);
            let draw = parts
                .holds
                .wait_unless_held(origin, Some(callee), drawing)
                .await??;
            waits.set_reserved(draw.reserved());
            let mut request = pin!(asking(Arc::<RequestAdmission>::clone(&waits)));
            // Declared after `request` so that it is dropped first, while it can still tell whether the
            // request has been sent to the provider.
            let call = ReservedCall::new(draw, &waits);
            let reply = tokio::select! {
                biased;
                reply = &mut request => reply,
                refusal = waits.wait_until_blocked() => return Err(refusal),
            };
            if !reply.as_ref().is_ok_and(ModelReply::is_retried) {
                let error = reply.as_ref().map_or_else(Some, ModelReply::error);
                parts
                    .degradation
                    .count_call(&origin.tenant, error.is_some_and(ModelError::concerns_all));
            }
            call.settle(reply.as_ref().ok());
            Ok(reply)
        };
        // Boxed, because a future holds two copies of an argument that it pins.
        let asked = parts
            .holds
            .run_unless_killed(origin, Some(callee), Box::pin(in_turn))
            .await;
        asked.flatten().map_err(|blocker| AbortedRequest {
            blocker,
            billable_reply: waits.lost(),
        })
    }

    /// Whether a tenant may use a model.
    pub fn allows(&self, tenant: &TenantId, model: &ModelName) -> bool {
        self.0
            .as_ref()
            .is_none_or(|parts| parts.models.is_allowed(tenant, model))
    }

    /// Runs a tool call once the tenant gets a slot for the tool.
    pub async fn call_tool(
        &self,
        origin: &CallOrigin,
        tool: &str,
        calling: impl Future<Output = ToolOutput> + Send,
    ) -> Result<ToolOutput, Box<Blocker>> {
        let Some(parts) = &self.0 else {
            return Ok(calling.await);
        };
        let callee = Callee::Tool(tool);
        let in_turn = async {
            let waits = parts.in_flight.track(origin.job_id, InFlightActivity::Wait);
            let waiting = parts.lease.wait_after(parts.slots.acquire_call(origin, callee));
            let _turn = parts
                .holds
                .wait_unless_held(origin, Some(callee), waiting)
                .await?;
            drop(waits);
            let output = calling.await;
            // An ordinary tool error, such as a rejection or a missing file, does not reflect the node's health.
            let has_failed = output.is_unknown || output.hindrance.is_some();
            parts.degradation.count_call(&origin.tenant, has_failed);
            Ok(output)
        };
        parts
            .holds
            .run_unless_killed(origin, Some(callee), in_turn)
            .await?
    }

    /// Runs one attempt at a write. First acquires a slot for the tool, and then awaits `place`, which acquires a slot in the
    /// pool that the tools share.
    pub async fn write<P: Send, T>(
        &self,
        origin: &CallOrigin,
        tool: &str,
        place: impl Future<Output = P> + Send,
        attempt: impl Future<Output = T> + Send,
    ) -> Result<T, Box<Blocker>> {
        let Some(parts) = &self.0 else {
            let _place = place.await;
            return Ok(attempt.await);
        };
        let callee = Some(Callee::Write(tool));
        let in_turn = async {
            let waits = parts.in_flight.track(origin.job_id, InFlightActivity::Wait);
            let waiting = async {
                (
                    parts.slots.acquire_call(origin, Callee::Tool(tool)).await,
                    place.await,
                )
            };
            let waiting = parts.lease.wait_after(waiting);
            let _turns = parts.holds.wait_unless_held(origin, callee, waiting).await?;
            drop(waits);
            Ok(attempt.await)
        };
        parts.holds.run_unless_killed(origin, callee, in_turn).await?
    }

    /// Waits until the node's lease is valid. A write attempt calls this after it is journaled and before it is sent.
    pub async fn wait_for_lease(&self) {
        if let Some(parts) = &self.0 {
            parts.lease.wait().await;
        }
    }

    /// Runs work that an agent has already started, such as reading its program's output, unless an operator
    /// kills it.
    pub async fn run_unless_killed<T>(
        &self,
        origin: &CallOrigin,
        doing: impl Future<Output = T> + Send,
    ) -> Result<T, Box<Blocker>> {
        match &self.0 {
            Some(parts) => parts.holds.run_unless_killed(origin, None, doing).await,
            None => Ok(doing.await),
        }
    }

    /// Returns the degradation level at which the tenant's tasks currently start.
    pub fn level(&self, tenant: &TenantId) -> DegradationLevel {
        let parts = self.0.as_ref();
        parts.map_or(DegradationLevel::Usual, |parts| {
            parts.degradation.level_for(tenant)
        })
    }

    /// Returns the job's current status at the gate, or `None` if the gate is open.
    pub fn status(&self, job: &JobRow) -> Option<GateStatus> {
        let parts = self.0.as_ref()?;
        Some(GateStatus {
            hold: parts.holds.blocking_hold(job).map(|hold| Hold::clone(&hold)),
            is_blocked_by_budget: parts.budgets.would_pause_again(job),
            waits: parts.slots.job_waits(&job.tenant, job.job_id),
            requests: parts.in_flight.requests(job.job_id),
            workers: parts.workers.job_waits(job.job_id),
        })
    }

    /// Whether the job has agents and all of them are waiting for a slot, for budget or for a model's rate limit.
    pub fn only_waits(&self, job_id: JobId) -> bool {
        let parts = self.0.as_ref();
        parts.is_some_and(|parts| parts.in_flight.is_only_waiting(job_id))
    }

    /// Whether a job that was paused by a hold, a budget or a disk quota would pause again if resumed.
    pub fn would_pause_again(&self, job: &JobRow) -> bool {
        self.0.as_ref().is_some_and(|parts| {
            parts.holds.would_pause_again(job)
                || parts.budgets.would_pause_again(job)
                || parts.disk.would_pause_again(job)
        })
    }
}

// Former names, for backward compatibility.
#[doc(hidden)]
impl Gate {
    pub fn turns(&self, clock: Arc<dyn Clock>) -> Arc<SlotScheduler> {
        self.slots(clock)
    }

    pub async fn admit(&self, tenant: &TenantId) -> Result<(), UserError> {
        self.check_disk_quota(tenant).await
    }

    pub async fn begin(
        &self,
        origin: &CallOrigin,
        needs_slot: bool,
    ) -> Result<Option<AgentPermit>, Box<Blocker>> {
        self.acquire_agent_slot(origin, needs_slot).await
    }

    pub async fn ask<F>(
        &self,
        origin: &Arc<CallOrigin>,
        model_worst: (&ModelName, WorstCase),
        asking: impl FnOnce(Arc<dyn RequestScheduler>) -> F + Send,
    ) -> Result<Result<ModelReply, ModelError>, AbortedRequest>
    where
        F: Future<Output = Result<ModelReply, ModelError>> + Send,
    {
        self.call_model(origin, model_worst, asking).await
    }

    pub async fn call(
        &self,
        origin: &CallOrigin,
        tool: &str,
        calling: impl Future<Output = ToolOutput> + Send,
    ) -> Result<ToolOutput, Box<Blocker>> {
        self.call_tool(origin, tool, calling).await
    }

    pub async fn trusted(&self) {
        self.wait_for_lease().await;
    }

    pub async fn go_on<T>(
        &self,
        origin: &CallOrigin,
        doing: impl Future<Output = T> + Send,
    ) -> Result<T, Box<Blocker>> {
        self.run_unless_killed(origin, doing).await
    }

    pub fn outlook(&self, job: &JobRow) -> Option<GateStatus> {
        self.status(job)
    }

    pub fn stops_again(&self, job: &JobRow) -> bool {
        self.would_pause_again(job)
    }
}

#[cfg(test)]
mod tests;
