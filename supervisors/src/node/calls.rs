//! Runs plain calls of the model endpoint.
//!
//! Each call is a single async task with no lead, blackboard or agent, and writes the events that those would. It never
//! pauses its job, because the client would be gone by the time it resumed. If the process dies, a lead takes over the
//! job, charges the open reservation and fails the job.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use anthill_actors::gate::CallOrigin;
use anthill_actors::planner;
use anthill_actors::step_agent::plain_call::{CallTask, PlainCallError};
use anthill_contracts::codes;
use anthill_contracts::fault::{AgentFailure, UserError};
use anthill_contracts::id::JobId;
use anthill_contracts::job::blocker::Blocker;
use anthill_contracts::job::protocol::{AskReply, AskRequest};
use anthill_contracts::job::spec::JobSpec;
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::ports::gateway::CALL_BUNDLE;
use anthill_contracts::ports::model::{DeltaSink, ModelDelta};
use dashmap::DashMap;
use journal::{NODE, PlainCallJournal};
use tokio::sync::oneshot;
use tokio::task::JoinSet;

use super::bundles::PreparedBundle;
use super::runs::RunRegistry;
use super::{JobRun, Node, crash_loop_end, defect};
use crate::lead::shell::{LeadServices, LeadSlot, frame_metrics};
use crate::watch::{JobEnd, JobWatch};

mod journal;

/// How long the job of a plain model call waits for the submitting HTTP request to start the call.
const CLIENT_WAIT: Duration = Duration::from_secs(30);

/// A node's plain calls in progress. Clones share the same state.
#[derive(Clone, Default)]
pub(super) struct PlainCalls {
    unclaimed: Arc<DashMap<JobId, CallClaim>>,
    /// The tasks that run the calls. They must not hold a clone of this struct, or dropping the node would
    /// not abort them.
    tasks: Arc<Mutex<JoinSet<()>>>,
}

/// The exclusive right to make a job's model call. Only one request gets it.
pub struct CallClaim(oneshot::Sender<PlainCallRequest>);

struct PlainCallRequest {
    question: Box<AskRequest>,
    deltas: DeltaSink,
    replied: oneshot::Sender<Result<Box<AskReply>, UserError>>,
}

impl CallClaim {
    /// Starts the call, which continues even if the client disconnects. The future resolves once the job's end is
    /// durable.
    pub fn start(
        self,
        question: Box<AskRequest>,
        deltas: DeltaSink,
    ) -> impl Future<Output = Result<AskReply, UserError>> + Send + 'static {
        let (replied, reply) = oneshot::channel();
        // If the run has ended, this drops the reply sender, so the future returns an error.
        drop(self.0.send(PlainCallRequest {
            question,
            deltas,
            replied,
        }));
        async { Ok(*reply.await.map_err(|_| call_error("its job has ended"))??) }
    }
}

/// Builds the error for a call whose job ended with `detail`. A failure's detail contains its error code.
pub fn call_error(detail: &str) -> UserError {
    let coded = detail.match_indices("AH").find_map(|(at, _)| {
        let (code, message) = detail[at..].split_once(": ")?;
        Some(UserError::new(codes::find(code)?, message))
    });
    coded.unwrap_or_else(|| UserError::new(&codes::SERVER_BUSY, format!("the call was stopped: {detail}")))
}

/// A guard that unregisters a run when it is dropped, however the run ended.
struct RunGuard {
    job_id: JobId,
    runs: RunRegistry,
    unclaimed: Arc<DashMap<JobId, CallClaim>>,
}

impl Drop for RunGuard {
    fn drop(&mut self) {
        self.unclaimed.remove(&self.job_id);
        self.runs.remove(self.job_id, crash_loop_end());
    }
}

impl Node {
    /// Claims the call of a job that is running on this node. Returns `None` if another request has claimed it.
    pub fn claim_call(&self, job_id: JobId) -> Option<CallClaim> {
        self.calls.unclaimed.remove(&job_id).map(|(_, claim)| claim)
    }

    /// Makes a call's job durable, and starts the task that waits for its request.
    pub(super) async fn start_call(
        &self,
        job_id: JobId,
        spec: Arc<JobSpec>,
        bundle: &PreparedBundle,
    ) -> Result<JobRun, UserError> {
        let plan = planner::predefined_plan(&spec, &bundle.roles, 0, None);
        let plan = plan.ok_or_else(|| defect("the job of a model call has no plan"))?;
        let run = self.register_run(job_id, &spec.tenant).await?;
        let registration = RunGuard {
            job_id,
            runs: self.runs.clone(),
            unclaimed: Arc::clone(&self.calls.unclaimed),
        };
        let watch = JobWatch::new(job_id, Arc::clone(&self.arguments.store), &run.job_progress, 1);
        frame_metrics::init_metrics(&spec, &bundle.roles, &[]);
        let (claim, client) = oneshot::channel();
        self.calls.unclaimed.insert(job_id, CallClaim(claim));
        let opening = PlainCallJournal::open(
            job_id,
            spec,
            (plan, bundle.blobs()),
            &self.services,
            run.job_progress,
        );
        let journal = opening.await.inspect_err(|problem| {
            self.runs.remove(job_id, JobEnd::from_error(problem.clone()));
        })?;
        let call = CallRun {
            services: self.services.clone(),
            slot: run.slot,
            journal,
            _registration: registration,
        };
        let mut tasks = self.calls.tasks.lock().unwrap_or_else(PoisonError::into_inner);
        while tasks.try_join_next().is_some() {}
        tasks.spawn(Box::new(call).run(client));
        Ok(JobRun { job_id, watch })
    }
}

struct CallRun {
    services: LeadServices,
    slot: Arc<LeadSlot>,
    journal: PlainCallJournal,
    _registration: RunGuard,
}

impl CallRun {
    async fn run(mut self: Box<Self>, client: oneshot::Receiver<PlainCallRequest>) {
        let client = tokio::select! {
            client = tokio::time::timeout(CLIENT_WAIT, client) => client.ok().and_then(Result::ok).ok_or_else(client_gone_error),
            () = self.slot.wait_stopped() => Err(PlainCallError::Stopped),
        };
        let (outcome, replied) = match client {
            Ok(PlainCallRequest {
                question,
                deltas,
                replied,
            }) => (
                self.call_model(question, deltas).await.map(Box::new),
                Some(replied),
            ),
            Err(unanswered) => (Err(unanswered), None),
        };
        let reply = Box::pin(self.end(outcome)).await;
        // The job ends even if its client is gone.
        drop(replied.map(|replied| replied.send(reply)));
    }

    async fn call_model(
        &mut self,
        question: Box<AskRequest>,
        client: DeltaSink,
    ) -> Result<AskReply, PlainCallError> {
        let spec = Arc::clone(&self.journal.spec);
        let task_id = self.journal.task_id;
        let progress = self.journal.progress.clone();
        let run = progress.clone();
        let slot = &self.slot;
        let task = CallTask {
            spec: &spec,
            task_id,
            origin: Arc::new(CallOrigin {
                tenant: spec.tenant.clone(),
                job_id: self.journal.job_id,
                bundle: Some(CALL_BUNDLE.to_owned()),
                role: Some(NODE.to_owned()),
                priority: spec.work.priority,
                has_budget_waiters: None,
            }),
            store: &self.services.store,
            models: &*self.services.ports.models,
            gate: &self.services.ports.gate,
            deltas: Arc::new(move |delta| match delta {
                ModelDelta::Relayed(_) => client(delta),
                _ => progress.send_delta(task_id, delta),
            }),
            journal: &mut self.journal,
            stopped: Box::pin(async move {
                tokio::select! {
                    () = slot.wait_stopped() => {}
                    // The run ends from outside only if the node's supervision tree is gone.
                    _ = run.wait_end() => {}
                }
            }),
            steps: 0,
        };
        task.run(question).await
    }

    /// Ends the job, and returns the result for its client.
    async fn end(
        &mut self,
        outcome: Result<Box<AskReply>, PlainCallError>,
    ) -> Result<Box<AskReply>, UserError> {
        let error = match outcome {
            Ok(reply) => return self.journal.finish(&reply).await.map(|()| reply),
            Err(PlainCallError::Internal(problem)) => {
                self.journal
                    .progress
                    .mark_ended(JobEnd::from_error(problem.clone()));
                problem
            }
            Err(PlainCallError::Stopped) => {
                self.journal.cancel(None).await?;
                call_error("it was cancelled, or its node is stopping")
            }
            Err(PlainCallError::Failed(AgentFailure { reason, detail, .. })) => {
                let error = call_error(&detail);
                self.journal.fail(reason, detail).await?;
                error
            }
            Err(PlainCallError::Blocked(blocker)) => {
                let error = blocker_error(&blocker);
                self.journal.cancel(Some(blocker)).await?;
                error
            }
        };
        Err(error)
    }
}

fn client_gone_error() -> PlainCallError {
    PlainCallError::Failed(AgentFailure {
        reason: ReasonCode::ProgramFailed,
        detail: "the client that made the call is gone".to_owned(),
        concerns_job: false,
    })
}

/// Converts a blocker into an error for the client, without the advice on resuming the job.
fn blocker_error(blocker: &Blocker) -> UserError {
    let message = blocker
        .to_string()
        .replace("the job resumes at", "call again from");
    let message = message.split(": the job stays").next().unwrap_or_default();
    match blocker {
        Blocker::Budget(_) => UserError::new(&codes::BUDGET_SPENT, message),
        _ => call_error(message),
    }
}
