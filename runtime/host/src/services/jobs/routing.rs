//! Request routing. A request goes to the node that owns its job. If there is none, this node handles it if it can, and
//! otherwise forwards it to a node with a free slot and the required resources.
//!
//! A single daemon has no peers, so it handles every request itself. A forwarded request is never forwarded again.

use std::sync::Arc;
use std::time::Duration;

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::{JobId, NodeId};
use anthill_contracts::job::call::EffectFinding;
use anthill_contracts::job::forecast::Forecast;
use anthill_contracts::job::provenance::ForkRequest;
use anthill_contracts::job::run::JobEnd;
use anthill_contracts::job::spec::JobSpec;
use anthill_contracts::ports::cluster::Resources;
use anthill_contracts::ports::store::JobStatus;
use anthill_supervisors::lead::machine::{CallAnswer, CallAnswerKind, JobRequest};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::SLOTS_RESERVED;
use super::detached::DetachedTasks;
use super::local_commands::{JobMutation, LocalJobCommands};
use super::peers::{self, ForwardOutcome};
use super::watch::recorded_end;
use crate::services::audit_log::AuditedRequest;

/// Maximum number of tries for a request whose job keeps changing its owner.
const TRIES_MAX: u32 = 50;

/// The delay between these tries.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// Routes one caller's requests to the nodes that can handle them.
pub(super) struct JobRouter {
    pub(super) local: Arc<LocalJobCommands>,
    pub(super) tasks: DetachedTasks,
}

impl JobRouter {
    /// Submits a job on a node that can run it.
    pub(super) async fn submit(&self, spec: JobSpec, key: Option<String>) -> Result<JobId, UserError> {
        if !self.local.shared.cluster.is_shared() {
            return self.local.submit(&self.tasks, spec, key).await;
        }
        let request = (spec, key);
        let (spec, key) = &request;
        let mut tries = 1;
        loop {
            let here = Box::pin(self.local.submit(&self.tasks, spec.clone(), key.clone()));
            match self.route_new_job(spec, here, peers::SUBMIT, &request).await {
                // Another node holds the idempotency key, or held it until it died.
                Err(problem)
                    if problem.code == &codes::OWNER_CHANGED && key.is_some() && tries < TRIES_MAX => {}
                outcome => return outcome,
            }
            tries += 1;
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }

    /// Forecasts a job on a node that could run it.
    pub(super) async fn forecast(&self, spec: JobSpec) -> Result<Forecast, UserError> {
        let here = self.local.forecast(&self.tasks, spec.clone());
        if !self.local.shared.cluster.is_shared() {
            return here.await;
        }
        self.route_new_job(&spec, here, peers::FORECAST, &spec).await
    }

    /// Forks a job on a node that can run the fork.
    pub(super) async fn fork(&self, parent: JobId, request: ForkRequest) -> Result<JobId, UserError> {
        match self.local.fork(&self.tasks, parent, request.clone()).await {
            Err(rejection) if is_node_specific(&rejection) => {
                let nodes = self.local.shared.peers_with(&Resources::new());
                self.try_nodes(nodes, peers::FORK, &(parent, request), rejection)
                    .await
                    .into_result()
            }
            outcome => outcome,
        }
    }

    /// Handles a request for a new job on this node if possible, and forwards it to another node otherwise.
    async fn route_new_job<Q: Serialize + Sync, A: DeserializeOwned>(
        &self,
        spec: &JobSpec,
        here: impl Future<Output = Result<A, UserError>>,
        topic: &'static str,
        request: &Q,
    ) -> Result<A, UserError> {
        let LocalJobCommands { shared, caller, .. } = &*self.local;
        let mut needs = self.local.needs(spec).await?;
        let rejection = if shared.unmet_needs(&needs).await?.is_empty() {
            match here.await {
                Err(problem) if is_node_specific(&problem) => problem,
                outcome => return outcome,
            }
        } else {
            peers::no_node_error(&shared.needs_missing_in_cluster(&needs).await?, caller)
        };
        // No card lists all programs and secrets, so each peer checks them itself.
        needs.retain(|need| !need.starts_with("program:") && !need.starts_with("secret:"));
        match self
            .try_nodes(shared.peers_with(&needs), topic, request, rejection)
            .await
            .into_result()
        {
            // If no node knows a folder or bundle name, return the same error as a single daemon, which
            // reveals nothing about other tenants.
            Err(problem) if problem.code == &codes::NO_NODE && !shared.are_advertised(&needs) => {
                let precise = self.local.forecast(&self.tasks, spec.clone()).await.err();
                Err(precise
                    .filter(|precise| !is_node_specific(precise))
                    .unwrap_or(problem))
            }
            outcome => outcome,
        }
    }

    /// Tries `nodes` in order, skipping each that rejects the request for a reason specific to that node. If all reject it,
    /// prefers to return an error about capacity over one about missing resources.
    async fn try_nodes<Q: Serialize + Sync, A: DeserializeOwned>(
        &self,
        nodes: Vec<NodeId>,
        topic: &'static str,
        request: &Q,
        mut rejection: UserError,
    ) -> ForwardOutcome<A> {
        let LocalJobCommands { shared, caller, .. } = &*self.local;
        for node in nodes {
            match shared.forward(node, topic, caller, request).await {
                ForwardOutcome::Replied(Err(problem)) if is_node_specific(&problem) => {
                    if rejection.code == &codes::NO_NODE {
                        rejection = problem;
                    }
                }
                outcome => return outcome,
            }
        }
        ForwardOutcome::Replied(Err(rejection))
    }

    /// Changes a job, wherever it runs. Returns the job's final status if it was cancelled.
    pub(super) async fn change(
        &self,
        job_id: JobId,
        change: JobMutation,
    ) -> Result<Option<JobEnd>, UserError> {
        let LocalJobCommands { shared, scope, .. } = &*self.local;
        let mut tries = 1;
        let mut may_be_applied = false;
        loop {
            scope.row(job_id).await?;
            let problem = match self.try_change(job_id, &change).await {
                ForwardOutcome::Replied(Ok(end)) => return Ok(end),
                ForwardOutcome::Replied(Err(problem)) => problem,
                ForwardOutcome::Unknown(problem) if is_repeatable(&change) => {
                    may_be_applied = true;
                    problem
                }
                ForwardOutcome::Unknown(problem) => return Err(problem),
            };
            if may_be_applied && change == JobMutation::Cancel && problem.code == &codes::JOB_ENDED {
                let row = scope.row(job_id).await?;
                let is_cancelled = row.status == JobStatus::Cancelled;
                return is_cancelled.then(|| Some(recorded_end(row))).ok_or(problem);
            }
            let has_moved = problem.code == &codes::OWNER_CHANGED && !shared.cluster.is_lost();
            if !has_moved || tries == TRIES_MAX {
                return Err(problem);
            }
            tries += 1;
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }

    async fn try_change(&self, job_id: JobId, change: &JobMutation) -> ForwardOutcome<Option<JobEnd>> {
        let LocalJobCommands { shared, caller, .. } = &*self.local;
        let request = (job_id, change);
        match shared.remote_owner(job_id).await {
            Ok(Some(owner)) => return shared.forward(owner, peers::CHANGE, caller, &request).await,
            Ok(None) => {}
            Err(problem) => return ForwardOutcome::Replied(Err(problem)),
        }
        match self
            .local
            .change(&self.tasks, job_id, change.clone(), AuditedRequest::none())
            .await
        {
            Err(rejection) if is_node_specific(&rejection) => {
                // A stored job may need something that no card lists, such as a path, so try every peer.
                let nodes = shared.peers_with(&Resources::new());
                self.try_nodes(nodes, peers::CHANGE, &request, rejection).await
            }
            outcome => ForwardOutcome::Replied(outcome),
        }
    }
}

/// Whether another node might accept a request that one node rejected with this error.
fn is_node_specific(problem: &UserError) -> bool {
    [&codes::SERVER_BUSY, &codes::NO_NODE].contains(&problem.code)
        || problem.message.ends_with(SLOTS_RESERVED)
}

/// Whether a change is safe to resend when its outcome is unknown: it must not redo work or send a write twice.
fn is_repeatable(change: &JobMutation) -> bool {
    match change {
        JobMutation::Resume(how) => how.invalid.is_none(),
        JobMutation::Request(JobRequest::Call(CallAnswer {
            kind: CallAnswerKind::Resolution(resolution),
            ..
        })) => resolution.finding != EffectFinding::Retry,
        JobMutation::Compensate => false,
        JobMutation::Cancel | JobMutation::Request(_) => true,
    }
}
