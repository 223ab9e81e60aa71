//! The gate: admission control for agents and for each of their model and tool calls.
//!
//! The gate checks operator [holds](holds), [concurrency slots](turns), the tenant's [allowed models](models), its
//! [budget](accounts) and its [disk quota](disk). A blocked agent exits with the reason `held`, which pauses its job,
//! and a daemon resumes the job once the blocker is gone. Nothing waits in memory for a person or for the next budget
//! period, so a restart loses nothing. An agent waits here only for capacity, or while its node's [lease] may have
//! expired.
//!
//! These checks are not made by the lead, because a lead sees only one job and fairness spans jobs. Leads query the
//! gate for the [degradation level](levels) at which their tasks start.
//!
//! [`Gate::outlook`] reports what a job is waiting for, to explain why it makes no progress.

use std::pin::pin;
use std::sync::Arc;

use accounts::Accounts;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::{JobId, ModelName, TaskId, TenantId};
use anthill_contracts::job::bundle::WorkerRun;
use anthill_contracts::job::level::Level;
use anthill_contracts::job::obstacle::Obstacle;
use anthill_contracts::ports::clock::Clock;
use anthill_contracts::ports::gateway::CALL_BUNDLE;
use anthill_contracts::ports::model::{AtOnce, ModelError, ModelReply, RequestTurns, WorstCase};
use anthill_contracts::ports::operations::Hold;
use anthill_contracts::ports::store::JobRow;
use anthill_contracts::ports::tool::ToolOutput;
use disk::Disk;
use futures::future::OptionFuture;
use holds::Holds;
use lease::Trust;
use levels::Levels;
use models::AllowedModels;
use requests::{Call, Waits};
use tokio::sync::watch;
use turns::{Turn, TurnLimits, TurnWait, Turns};
use under_way::{Activity, Noted, Request, UnderWay};
use workers::{Demand, WorkerQueues, WorkerWait};

use crate::inbox::Listener;

pub mod accounts;
pub mod disk;
pub mod holds;
pub mod lease;
pub mod levels;
pub mod models;
mod requests;
pub mod turns;
pub mod under_way;
pub mod workers;

/// The tenant, job and role on whose behalf an agent or call runs.
#[derive(Debug, Clone)]
pub struct Origin {
    pub tenant: TenantId,
    pub job_id: JobId,
    /// The name of the job's bundle, if it has one.
    pub bundle: Option<String>,
    /// The role whose work is produced or reviewed, or `None` for a planner.
    pub role: Option<String>,
    /// The job's priority, from 1 (highest) to 5 (lowest).
    pub priority: u8,
    /// Whether other agents of the job are waiting for budget. Set only if this agent's next step was reserved before
    /// it started. The others may need what that step leaves unspent, so this agent must not wait for their slots
    /// meanwhile.
    pub awaited: Option<watch::Receiver<bool>>,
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
pub struct AgentTurn {
    _turn: Option<Turn>,
    _agent: Noted,
}

/// A node's admission control. Clones share the same state.
#[derive(Clone, Default)]
pub struct Gate(Option<Arc<GateParts>>);

/// The components of a [`Gate`].
pub struct GateParts {
    /// The active operator holds.
    pub holds: Arc<Holds>,
    /// The scheduler for agent and call slots.
    pub turns: Arc<Turns>,
    /// The models that each tenant may use.
    pub models: Arc<AllowedModels>,
    /// The tenants' budgets and spending.
    pub accounts: Arc<Accounts>,
    /// The tenants' disk quotas and usage.
    pub disk: Arc<Disk>,
    /// The current degradation level of each tenant.
    pub levels: Arc<Levels>,
    /// The agents and model requests in flight for each job.
    pub under_way: Arc<UnderWay>,
    /// The tasks that are waiting for an SDK worker.
    pub workers: Arc<WorkerQueues>,
    /// The validity of the node's lease.
    pub trust: Trust,
}

/// A model request that the gate aborted, for example because of a hold.
#[derive(Debug)]
pub struct BrokenOff {
    pub obstacle: Box<Obstacle>,
    /// The reply to record, if the provider may bill the request.
    pub lost: Option<Box<ModelReply>>,
}

/// A snapshot of the holds, budgets and queues that delay a job at the gate.
#[derive(Debug)]
pub struct Outlook {
    /// The hold that blocks the job, if any.
    pub hold: Option<Hold>,
    /// Whether the budget that paused the job still blocks it.
    pub is_short: bool,
    /// The slot queues in which the job is waiting.
    pub waits: Vec<TurnWait>,
    /// The job's model requests in flight.
    pub requests: Vec<Request>,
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
    pub fn turns(&self, clock: Arc<dyn Clock>) -> Arc<Turns> {
        match &self.0 {
            Some(parts) => Arc::clone(&parts.turns),
            None => Arc::new(Turns::new(TurnLimits::default(), clock)),
        }
    }

    /// Rejects a new job if the tenant has reached its disk quota.
    pub async fn admit(&self, tenant: &TenantId) -> Result<(), UserError> {
        match &self.0 {
            Some(parts) => parts.disk.admit(tenant).await,
            None => Ok(()),
        }
    }

    /// Waits until an SDK worker leases the task, or returns `None` if no worker can connect. `reserved` identifies the
    /// task if its handler may still be running.
    pub async fn worker(
        &self,
        origin: &Origin,
        role: &str,
        worker: &WorkerRun,
        reserved: Option<TaskId>,
    ) -> Result<Option<Listener>, Box<Obstacle>> {
        // The client of an endpoint call does not reconnect after a restart.
        let Some(parts) = self
            .0
            .as_ref()
            .filter(|_| origin.bundle.as_deref() != Some(CALL_BUNDLE))
        else {
            return Ok(None);
        };
        let _noted =
            [Activity::Agent, Activity::Wait].map(|activity| parts.under_way.begin(origin.job_id, activity));
        let demand = Demand {
            tenant: origin.tenant.clone(),
            role: role.to_owned(),
            version: worker.version.clone(),
            reserved,
        };
        let waiting = parts.workers.wait(origin.job_id, demand);
        parts.holds.unless_held(origin, None, waiting).await
    }

    /// Whether a hold applies to `origin`.
    pub fn is_held(&self, origin: &Origin) -> bool {
        self.0
            .as_ref()
            .is_some_and(|parts| parts.holds.check(origin, None).is_err())
    }

    /// Checks that no hold blocks a tool call that a program runs itself.
    pub fn may_call(&self, origin: &Origin, tool: &str) -> Result<(), Box<Obstacle>> {
        let parts = self.0.as_ref();
        parts.map_or(Ok(()), |parts| {
            parts.holds.check(origin, Some(Callee::Tool(tool)))
        })
    }

    /// Waits until an agent may start. Dropping the result releases its slot.
    pub async fn begin(&self, origin: &Origin, needs_slot: bool) -> Result<Option<AgentTurn>, Box<Obstacle>> {
        let Some(parts) = &self.0 else { return Ok(None) };
        parts.disk.go_on(&origin.tenant).await?;
        let agent = parts.under_way.begin(origin.job_id, Activity::Agent);
        let _waits = parts.under_way.begin(origin.job_id, Activity::Wait);
        // A model endpoint call waits only for its provider, so that such calls cannot starve the agents of jobs.
        let needs_slot = needs_slot && !origin.job_id.is_call();
        let turn = OptionFuture::from(needs_slot.then(|| parts.turns.agent(origin)));
        let waiting = parts.trust.after(turn);
        let turn = parts.holds.unless_held(origin, None, waiting).await?;
        Ok(Some(AgentTurn {
            _turn: turn,
            _agent: agent,
        }))
    }

    /// Runs a model request that costs at most `worst`. `asking` receives the handle through which the provider
    /// acquires slots before each try.
    pub async fn ask<F>(
        &self,
        origin: &Arc<Origin>,
        (model, worst): (&ModelName, WorstCase),
        asking: impl FnOnce(Arc<dyn RequestTurns>) -> F + Send,
    ) -> Result<Result<ModelReply, ModelError>, BrokenOff>
    where
        F: Future<Output = Result<ModelReply, ModelError>> + Send,
    {
        let Some(parts) = &self.0 else {
            return Ok(asking(Arc::new(AtOnce)).await);
        };
        let callee = Callee::Provider(model.provider());
        let waits = Arc::new(Waits::new(parts, origin, model));
        let in_turn = async {
            parts.models.check(&origin.tenant, model)?;
            parts.disk.go_on(&origin.tenant).await?;
            // Reserve budget first, so that a call waiting for budget does not occupy a provider slot that another
            // tenant could use.
            let drawing = parts.accounts.draw(&origin.tenant, model, worst);
            let draw = parts.holds.unless_held(origin, Some(callee), drawing).await??;
            waits.are_for_provider(draw.reserved());
            let mut request = pin!(asking(Arc::<Waits>::clone(&waits)));
            // Declared after the request so that it is dropped first, while it can still see whether the request is at
            // the provider.
            let call = Call::new(draw, &waits);
            let reply = tokio::select! {
                biased;
                reply = &mut request => reply,
                refusal = waits.refused() => return Err(refusal),
            };
            if !reply.as_ref().is_ok_and(ModelReply::is_retried) {
                let error = reply.as_ref().map_or_else(Some, ModelReply::error);
                parts
                    .levels
                    .count(&origin.tenant, error.is_some_and(ModelError::concerns_all));
            }
            call.settle(reply.as_ref().ok());
            Ok(reply)
        };
        // Boxed, because a future holds two copies of an argument that it pins.
        let asked = parts
            .holds
            .unless_cut_off(origin, Some(callee), Box::pin(in_turn))
            .await;
        asked.flatten().map_err(|obstacle| BrokenOff {
            obstacle,
            lost: waits.lost(),
        })
    }

    /// Whether a tenant may use a model.
    pub fn allows(&self, tenant: &TenantId, model: &ModelName) -> bool {
        self.0
            .as_ref()
            .is_none_or(|parts| parts.models.allow(tenant, model))
    }

    /// Runs a tool call once the tenant gets a slot for the tool.
    pub async fn call(
        &self,
        origin: &Origin,
        tool: &str,
        calling: impl Future<Output = ToolOutput> + Send,
    ) -> Result<ToolOutput, Box<Obstacle>> {
        let Some(parts) = &self.0 else {
            return Ok(calling.await);
        };
        let callee = Callee::Tool(tool);
        let in_turn = async {
            let waits = parts.under_way.begin(origin.job_id, Activity::Wait);
            let waiting = parts.trust.after(parts.turns.call(origin, callee));
            let _turn = parts.holds.unless_held(origin, Some(callee), waiting).await?;
            drop(waits);
            let output = calling.await;
            // An ordinary tool error, such as a rejection or a missing file, does not reflect the node's health.
            let has_failed = output.is_unknown || output.hindrance.is_some();
            parts.levels.count(&origin.tenant, has_failed);
            Ok(output)
        };
        parts.holds.unless_cut_off(origin, Some(callee), in_turn).await?
    }

    /// Runs one attempt at a write, after acquiring a slot for the tool and then `place`, a slot in the pool that the
    /// tools share.
    pub async fn write<P: Send, T>(
        &self,
        origin: &Origin,
        tool: &str,
        place: impl Future<Output = P> + Send,
        attempt: impl Future<Output = T> + Send,
    ) -> Result<T, Box<Obstacle>> {
        let Some(parts) = &self.0 else {
            let _place = place.await;
            return Ok(attempt.await);
        };
        let callee = Some(Callee::Write(tool));
        let in_turn = async {
            let waits = parts.under_way.begin(origin.job_id, Activity::Wait);
            let waiting = async { (parts.turns.call(origin, Callee::Tool(tool)).await, place.await) };
            let waiting = parts.trust.after(waiting);
            let _turns = parts.holds.unless_held(origin, callee, waiting).await?;
            drop(waits);
            Ok(attempt.await)
        };
        parts.holds.unless_cut_off(origin, callee, in_turn).await?
    }

    /// Waits until the node's lease is valid. A write attempt calls this after it is journaled and before it is sent.
    pub async fn trusted(&self) {
        if let Some(parts) = &self.0 {
            parts.trust.wait().await;
        }
    }

    /// Runs work that an agent has already started, such as listening to its program, unless an operator kills it.
    pub async fn go_on<T>(
        &self,
        origin: &Origin,
        doing: impl Future<Output = T> + Send,
    ) -> Result<T, Box<Obstacle>> {
        match &self.0 {
            Some(parts) => parts.holds.unless_cut_off(origin, None, doing).await,
            None => Ok(doing.await),
        }
    }

    /// Returns the degradation level at which the tenant's tasks currently start.
    pub fn level(&self, tenant: &TenantId) -> Level {
        let parts = self.0.as_ref();
        parts.map_or(Level::Usual, |parts| parts.levels.of(tenant))
    }

    /// Returns the job's current status at the gate, or `None` if the gate is open.
    pub fn outlook(&self, job: &JobRow) -> Option<Outlook> {
        let parts = self.0.as_ref()?;
        Some(Outlook {
            hold: parts.holds.before(job).map(|hold| Hold::clone(&hold)),
            is_short: parts.accounts.stop_again(job),
            waits: parts.turns.waits_of(&job.tenant, job.job_id),
            requests: parts.under_way.of(job.job_id),
            workers: parts.workers.waits_of(job.job_id),
        })
    }

    /// Whether the job has agents and all of them are waiting for a slot, for budget or for a model's rate limit.
    pub fn only_waits(&self, job_id: JobId) -> bool {
        let parts = self.0.as_ref();
        parts.is_some_and(|parts| parts.under_way.only_waits(job_id))
    }

    /// Whether a job that was paused by a hold, a budget or a disk quota would pause again if resumed.
    pub fn stops_again(&self, job: &JobRow) -> bool {
        self.0.as_ref().is_some_and(|parts| {
            parts.holds.stop_again(job) || parts.accounts.stop_again(job) || parts.disk.stop_again(job)
        })
    }
}

#[cfg(test)]
mod tests;
