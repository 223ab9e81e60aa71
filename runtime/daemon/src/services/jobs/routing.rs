//! Request routing: a caller's request goes to the job's owner, else to this node, else to a node with a free slot and
//! the required resources.
//!
//! A single daemon has no peers, so it handles every request itself. A forwarded request is never forwarded again.

use std::sync::Arc;
use std::time::Duration;

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::{JobId, NodeId};
use anthill_contracts::job::call::Finding;
use anthill_contracts::job::forecast::Forecast;
use anthill_contracts::job::provenance::ForkRequest;
use anthill_contracts::job::run::JobEnd;
use anthill_contracts::job::spec::JobSpec;
use anthill_contracts::ports::cluster::Resources;
use anthill_contracts::ports::store::JobStatus;
use anthill_supervisors::lead::machine::{CallAnswer, CallAnswerKind, JobRequest};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::RESERVED;
use super::acting::{Acting, Change};
use super::peers::{self, Forwarded};
use super::tasks::Tasks;
use super::watching::end_told_by;
use crate::services::trail::Asked;

/// Maximum number of tries for a request whose job keeps changing its owner.
const TRIES_MAX: u32 = 50;

/// The delay between these tries.
const RETRY_WAIT: Duration = Duration::from_millis(100);

/// Routes one caller's requests to the nodes that can handle them.
pub(super) struct Router {
    pub(super) acting: Arc<Acting>,
    pub(super) tasks: Tasks,
}

impl Router {
    /// Submits a job on a node that can run it.
    pub(super) async fn submit(&self, spec: JobSpec, key: Option<String>) -> Result<JobId, UserError> {
        if !self.acting.shared.cluster.is_shared() {
            return self.acting.submit(&self.tasks, spec, key).await;
        }
        let request = (spec, key);
        let (spec, key) = &request;
        let mut tries = 1;
        loop {
            let here = Box::pin(self.acting.submit(&self.tasks, spec.clone(), key.clone()));
            match self.place(spec, here, peers::SUBMIT, &request).await {
                // Another node holds the idempotency key, or held it until it died.
                Err(problem)
                    if problem.code == &codes::OWNER_CHANGED && key.is_some() && tries < TRIES_MAX => {}
                outcome => return outcome,
            }
            tries += 1;
            tokio::time::sleep(RETRY_WAIT).await;
        }
    }

    /// Forecasts a job on a node that could run it.
    pub(super) async fn forecast(&self, spec: JobSpec) -> Result<Forecast, UserError> {
        let here = self.acting.forecast(&self.tasks, spec.clone());
        if !self.acting.shared.cluster.is_shared() {
            return here.await;
        }
        self.place(&spec, here, peers::FORECAST, &spec).await
    }

    /// Forks a job on a node that can run the fork.
    pub(super) async fn fork(&self, parent: JobId, request: ForkRequest) -> Result<JobId, UserError> {
        match self.acting.fork(&self.tasks, parent, request.clone()).await {
            Err(refusal) if is_local(&refusal) => {
                let nodes = self.acting.shared.peers_with(&Resources::new());
                self.ask_in_turn(nodes, peers::FORK, &(parent, request), refusal)
                    .await
                    .into_result()
            }
            outcome => outcome,
        }
    }

    /// Handles a request for a new job here if this node can, and else on a peer.
    async fn place<Q: Serialize + Sync, A: DeserializeOwned>(
        &self,
        spec: &JobSpec,
        here: impl Future<Output = Result<A, UserError>>,
        topic: &'static str,
        request: &Q,
    ) -> Result<A, UserError> {
        let Acting { shared, caller, .. } = &*self.acting;
        let mut needs = self.acting.needs(spec).await?;
        let refusal = if shared.unmet(&needs).await?.is_empty() {
            match here.await {
                Err(problem) if is_local(&problem) => problem,
                outcome => return outcome,
            }
        } else {
            peers::no_node(&shared.lacking(&needs).await?, caller)
        };
        // No card lists all programs and secrets, so each peer checks them itself.
        needs.retain(|need| !need.starts_with("program:") && !need.starts_with("secret:"));
        match self
            .ask_in_turn(shared.peers_with(&needs), topic, request, refusal)
            .await
            .into_result()
        {
            // For a name that no node knows, return the same error as a single daemon, which reveals nothing about
            // other tenants.
            Err(problem) if problem.code == &codes::NO_NODE && !shared.are_listed(&needs) => {
                let precise = self.acting.forecast(&self.tasks, spec.clone()).await.err();
                Err(precise.filter(|precise| !is_local(precise)).unwrap_or(problem))
            }
            outcome => outcome,
        }
    }

    /// Tries `nodes` in order, skipping each that rejects the request for a reason specific to that node. If all do, an
    /// error about capacity takes precedence over one about resources.
    async fn ask_in_turn<Q: Serialize + Sync, A: DeserializeOwned>(
        &self,
        nodes: Vec<NodeId>,
        topic: &'static str,
        request: &Q,
        mut refusal: UserError,
    ) -> Forwarded<A> {
        let Acting { shared, caller, .. } = &*self.acting;
        for node in nodes {
            match shared.forward(node, topic, caller, request).await {
                Forwarded::Replied(Err(problem)) if is_local(&problem) => {
                    if refusal.code == &codes::NO_NODE {
                        refusal = problem;
                    }
                }
                outcome => return outcome,
            }
        }
        Forwarded::Replied(Err(refusal))
    }

    /// Changes a job, wherever it runs. Returns the end of a cancelled job.
    pub(super) async fn change(&self, job_id: JobId, change: Change) -> Result<Option<JobEnd>, UserError> {
        let Acting { shared, wall, .. } = &*self.acting;
        let mut tries = 1;
        let mut may_be_applied = false;
        loop {
            wall.row(job_id).await?;
            let problem = match self.try_change(job_id, &change).await {
                Forwarded::Replied(Ok(end)) => return Ok(end),
                Forwarded::Replied(Err(problem)) => problem,
                Forwarded::Unknown(problem) if is_repeatable(&change) => {
                    may_be_applied = true;
                    problem
                }
                Forwarded::Unknown(problem) => return Err(problem),
            };
            if may_be_applied && change == Change::Cancel && problem.code == &codes::JOB_ENDED {
                let row = wall.row(job_id).await?;
                let is_cancelled = row.status == JobStatus::Cancelled;
                return is_cancelled.then(|| Some(end_told_by(row))).ok_or(problem);
            }
            let has_moved = problem.code == &codes::OWNER_CHANGED && !shared.cluster.is_lost();
            if !has_moved || tries == TRIES_MAX {
                return Err(problem);
            }
            tries += 1;
            tokio::time::sleep(RETRY_WAIT).await;
        }
    }

    async fn try_change(&self, job_id: JobId, change: &Change) -> Forwarded<Option<JobEnd>> {
        let Acting { shared, caller, .. } = &*self.acting;
        let request = (job_id, change);
        match shared.remote_owner(job_id).await {
            Ok(Some(owner)) => return shared.forward(owner, peers::CHANGE, caller, &request).await,
            Ok(None) => {}
            Err(problem) => return Forwarded::Replied(Err(problem)),
        }
        match self
            .acting
            .change(&self.tasks, job_id, change.clone(), Asked::none())
            .await
        {
            Err(refusal) if is_local(&refusal) => {
                // A stored job may need something that no card lists, such as a path, so try every peer.
                let nodes = shared.peers_with(&Resources::new());
                self.ask_in_turn(nodes, peers::CHANGE, &request, refusal).await
            }
            outcome => Forwarded::Replied(outcome),
        }
    }
}

/// Whether another node might accept a request that one node rejected with this error.
fn is_local(problem: &UserError) -> bool {
    [&codes::SERVER_BUSY, &codes::NO_NODE].contains(&problem.code) || problem.message.ends_with(RESERVED)
}

/// Whether a change is safe to resend when its outcome is unknown: it must not redo work or send a write twice.
fn is_repeatable(change: &Change) -> bool {
    match change {
        Change::Resume(how) => how.invalid.is_none(),
        Change::Request(JobRequest::Call(CallAnswer {
            kind: CallAnswerKind::Resolution(resolution),
            ..
        })) => resolution.finding != Finding::Retry,
        Change::Compensate => false,
        Change::Cancel | Change::Request(_) => true,
    }
}
