//! Gate: what every agent passes before it begins, and before each call of a model or a tool.
//!
//! Five questions are asked there, each by a part of its own: whether an operator [holds](holds) the work back, whose
//! [turn](turns) it is, whether its tenant may use the [model](models) and can [pay](accounts) for it, and whether that leaves
//! others room on the [disk](disk). An agent that may not go on ends with the reason `held`, which pauses its job, and a daemon goes on with the
//! job when that has changed. So nothing waits in memory for a person or for the next day, and a restart forgets nothing.
//! An agent waits here only for its turn, and while its node does not trust its [lease].
//!
//! The way rejected was to ask the job's lead. It knows one job, and shares are a matter between jobs. A lead itself asks
//! here with how much [less](levels) than usual its tasks begin.
//!
//! What waits here is told to those who ask why a job does not move: see [`Gate::outlook`].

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

/// For which part of the work something begins.
#[derive(Debug, Clone)]
pub struct Origin {
    /// The tenant.
    pub tenant: TenantId,
    /// The job.
    pub job_id: JobId,
    /// The name of its bundle, where it keeps one.
    pub bundle: Option<String>,
    /// The role whose work is done or reviewed; `None` for a planner.
    pub role: Option<String>,
    /// How urgent the job is: 1 comes first, 5 last.
    pub priority: u8,
    /// Where budget was set aside for its next step before it began: whether agents of its job wait for budget. They may wait
    /// for what that step leaves, so while they do it must not wait for their places.
    pub awaited: Option<watch::Receiver<bool>>,
}

/// What is called.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Callee<'a> {
    /// A model of this provider.
    Provider(&'a str),
    /// A tool.
    Tool(&'a str),
    /// A tool that writes.
    Write(&'a str),
}

/// The turn of an agent. It is over when this value is dropped.
pub struct AgentTurn {
    _turn: Option<Turn>,
    _agent: Noted,
}

/// The gate of a node. Clones are the same gate.
#[derive(Clone, Default)]
pub struct Gate(Option<Arc<GateParts>>);

/// What a gate stands on.
pub struct GateParts {
    /// What is held back.
    pub holds: Arc<Holds>,
    /// Whose turn it is.
    pub turns: Arc<Turns>,
    /// Which models they may ask.
    pub models: Arc<AllowedModels>,
    /// What tenants may spend.
    pub accounts: Arc<Accounts>,
    /// What their jobs may take on the disk.
    pub disk: Arc<Disk>,
    /// With how much less than usual work goes on.
    pub levels: Arc<Levels>,
    /// What is under way for each job.
    pub under_way: Arc<UnderWay>,
    /// The tasks that wait for a worker.
    pub workers: Arc<WorkerQueues>,
    /// Whether the node may rely on its lease.
    pub trust: Trust,
}

/// A request that was broken off because of something that keeps its job from going on.
#[derive(Debug)]
pub struct BrokenOff {
    /// What that is.
    pub obstacle: Box<Obstacle>,
    /// The reply to record, if the provider may bill the request.
    pub lost: Option<Box<ModelReply>>,
}

/// What a job meets at the gate at a moment.
#[derive(Debug)]
pub struct Outlook {
    /// What holds it back.
    pub hold: Option<Hold>,
    /// Whether the budget over which it has paused is still in its way.
    pub is_short: bool,
    /// What waits for its turn.
    pub waits: Vec<TurnWait>,
    /// What models are asked for it.
    pub requests: Vec<Request>,
    /// Its tasks that wait for a worker.
    pub workers: Vec<WorkerWait>,
}

impl Gate {
    /// A gate at which everybody passes at once: for a command that carries out one job.
    pub const fn open() -> Self {
        Self(None)
    }

    /// A gate that asks these parts.
    pub fn new(parts: GateParts) -> Self {
        Self(Some(Arc::new(parts)))
    }

    /// Whose turn it is on the node. Behind an open gate, only what the executor runs waits for turns.
    pub fn turns(&self, clock: Arc<dyn Clock>) -> Arc<Turns> {
        match &self.0 {
            Some(parts) => Arc::clone(&parts.turns),
            None => Arc::new(Turns::new(TurnLimits::default(), clock)),
        }
    }

    /// Refuses another job of a tenant whose jobs have filled what they may take on the disk.
    pub async fn admit(&self, tenant: &TenantId) -> Result<(), UserError> {
        match &self.0 {
            Some(parts) => parts.disk.admit(tenant).await,
            None => Ok(()),
        }
    }

    /// Waits until a worker leases a task; `None` if none can come. `reserved` is the task, if its handler may be alive.
    pub async fn worker(
        &self,
        origin: &Origin,
        role: &str,
        worker: &WorkerRun,
        reserved: Option<TaskId>,
    ) -> Result<Option<Listener>, Box<Obstacle>> {
        // The client of an endpoint call does not come back after a restart.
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

    /// Whether an operator holds work of this origin back.
    pub fn is_held(&self, origin: &Origin) -> bool {
        self.0
            .as_ref()
            .is_some_and(|parts| parts.holds.check(origin, None).is_err())
    }

    /// Refuses a call that a program runs itself, if an operator holds its tool back.
    pub fn may_call(&self, origin: &Origin, tool: &str) -> Result<(), Box<Obstacle>> {
        let parts = self.0.as_ref();
        parts.map_or(Ok(()), |parts| {
            parts.holds.check(origin, Some(Callee::Tool(tool)))
        })
    }

    /// Waits until an agent may begin. Its turn is over when the answer is dropped.
    pub async fn begin(&self, origin: &Origin, needs_slot: bool) -> Result<Option<AgentTurn>, Box<Obstacle>> {
        let Some(parts) = &self.0 else { return Ok(None) };
        parts.disk.go_on(&origin.tenant).await?;
        let agent = parts.under_way.begin(origin.job_id, Activity::Agent);
        let _waits = parts.under_way.begin(origin.job_id, Activity::Wait);
        // A plain call waits only for its provider, so that calls cannot keep the agents of jobs waiting.
        let needs_slot = needs_slot && !origin.job_id.is_call();
        let turn = OptionFuture::from(needs_slot.then(|| parts.turns.agent(origin)));
        let waiting = parts.trust.after(turn);
        let turn = parts.holds.unless_held(origin, None, waiting).await?;
        Ok(Some(AgentTurn {
            _turn: turn,
            _agent: agent,
        }))
    }

    /// Has a model asked, which costs at most `worst`. Its provider is handed the turns for which each try has to wait.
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
            // Before its turn: a call that waits for money must not keep a place at the provider from another tenant's.
            let drawing = parts.accounts.draw(&origin.tenant, model, worst);
            let draw = parts.holds.unless_held(origin, Some(callee), drawing).await??;
            waits.are_for_provider(draw.reserved());
            let mut request = pin!(asking(Arc::<Waits>::clone(&waits)));
            // Behind the request, so that it is dropped first: then it still sees whether the provider has that.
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

    /// Has a tool called, when it has room for the tenant.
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
            // What a tool refuses or does not find says nothing of the node.
            let has_failed = output.is_unknown || output.hindrance.is_some();
            parts.levels.count(&origin.tenant, has_failed);
            Ok(output)
        };
        parts.holds.unless_cut_off(origin, Some(callee), in_turn).await?
    }

    /// Runs one attempt at a write, once the tool has room for the tenant and `place` has one among all tools.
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

    /// Waits until the node trusts its lease. An attempt at a write calls this between its record and its sending.
    pub async fn trusted(&self) {
        if let Some(parts) = &self.0 {
            parts.trust.wait().await;
        }
    }

    /// Has something done that an agent began before, such as to listen to its program, unless an operator cuts it off.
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

    /// With how much less than usual tasks of a tenant begin now.
    pub fn level(&self, tenant: &TenantId) -> Level {
        let parts = self.0.as_ref();
        parts.map_or(Level::Usual, |parts| parts.levels.of(tenant))
    }

    /// What a job meets here now; nothing where all work passes.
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

    /// Whether a job has agents, and all of them wait: for their turn, for money, or for the rate of a model.
    pub fn only_waits(&self, job_id: JobId) -> bool {
        let parts = self.0.as_ref();
        parts.is_some_and(|parts| parts.under_way.only_waits(job_id))
    }

    /// Whether a job has paused over held work, a used-up budget or a full quota, and would only do so again.
    pub fn stops_again(&self, job: &JobRow) -> bool {
        self.0.as_ref().is_some_and(|parts| {
            parts.holds.stop_again(job) || parts.accounts.stop_again(job) || parts.disk.stop_again(job)
        })
    }
}

#[cfg(test)]
mod tests;
