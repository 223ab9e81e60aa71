//! Runs a plain model endpoint call without an agent. The call's job needs no lead, because it has one task and no budget of
//! its own. The gate enforces the tenant's budget.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use anthill_contracts::codes;
use anthill_contracts::digest::Blob;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::{ModelName, StepId, TaskId};
use anthill_contracts::job::blocker::Blocker;
use anthill_contracts::job::budget::Amount;
use anthill_contracts::job::event::JobEvent;
use anthill_contracts::job::protocol::{AskReply, AskRequest};
use anthill_contracts::job::request::JournaledRequest;
use anthill_contracts::job::spec::JobSpec;
use anthill_contracts::job::step::{StepPhase, StepRecord};
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::ports::model::{
    AfterFailure, DeltaSink, ModelError, ModelReply, ModelRequest, ModelSettings, Models, Retry,
};
use anthill_contracts::ports::store::Store;
use anthill_contracts::trace::JobTrace;
use futures::future::{BoxFuture, try_join};
use ractor::ActorProcessingErr;
use tokio::sync::SetOnce;

use super::endpoint_calls::translate_to_question;
use super::model_attempt::{ModelAttempt, ModelAttemptContext};
use super::model_calls::{call_details, model_failure, resolve_fallback, stored_reply};
use super::question::{question_error, request_from_question};
use super::references::{ReferenceResolver, UnresolvedReferenceReply};
use super::stored_requests::encode_chained;
use crate::agent::AgentFailure;
use crate::gate::{CallOrigin, Gate};
use crate::step_loop::ReplyEnding;

/// The journal of a call's job.
pub trait CallJournal: Send {
    /// Adds an event, and the blobs that it references, to the next frame.
    fn add(&mut self, event: JobEvent, bodies: Vec<Blob>);

    /// Appends the frame and waits until it is durable.
    fn flush(&mut self) -> BoxFuture<'_, Result<(), UserError>>;
}

/// The reason why a call has no reply.
pub enum PlainCallError {
    /// The call is invalid, or its provider failed.
    Failed(AgentFailure),
    /// The gate blocked the call.
    Blocked(Box<Blocker>),
    /// The call was cancelled, or its node is stopping.
    Stopped,
    /// The journal cannot be written, or another internal error occurred.
    Internal(UserError),
}

impl From<ActorProcessingErr> for PlainCallError {
    fn from(error: ActorProcessingErr) -> Self {
        Self::Internal(UserError::new(&codes::DEFECT, error))
    }
}

impl From<&ModelError> for PlainCallError {
    fn from(error: &ModelError) -> Self {
        Self::Failed(model_failure(error))
    }
}

fn invalid_call_error(detail: &str) -> PlainCallError {
    PlainCallError::Failed(AgentFailure {
        reason: ReasonCode::ContractViolation,
        detail: format!("{}: {detail}", codes::REQUEST_INVALID.id),
        concerns_job: false,
    })
}

/// A call whose task has started.
pub struct CallTask<'a> {
    pub spec: &'a JobSpec,
    pub task_id: TaskId,
    /// The call's identity at the gate.
    pub origin: Arc<CallOrigin>,
    /// Holds the earlier responses that the call may reference.
    pub store: &'a Arc<dyn Store>,
    /// Resolves models to providers.
    pub models: &'a dyn Models,
    /// Admits each try.
    pub gate: &'a Gate,
    /// Receives the streamed response.
    pub deltas: DeltaSink,
    /// The job's journal. The events of the last try are left unflushed, so that they share the frame that ends the job.
    pub journal: &'a mut dyn CallJournal,
    /// Completes when the call must stop.
    pub stopped: BoxFuture<'a, ()>,
    /// The number of steps recorded so far.
    pub steps: u32,
}

impl CallTask<'_> {
    /// Runs the call and returns its reply, which may be a refusal. Leaves no reservation open.
    pub async fn run(mut self, mut question: Box<AskRequest>) -> Result<AskReply, PlainCallError> {
        let _turn = tokio::select! {
            begun = Box::pin(self.gate.acquire_agent_slot(&self.origin, false)) => begun.map_err(PlainCallError::Blocked)?,
            () = &mut self.stopped => return Err(PlainCallError::Stopped),
        };
        let mut raw = question
            .raw
            .take()
            .ok_or_else(|| invalid_call_error("the call has no request"))?;
        raw.resolved.is_plain_call = true;
        let history = ReferenceResolver {
            store: Arc::clone(self.store),
            tenant: self.spec.tenant.clone(),
            task_states: BTreeMap::new(),
        };
        if let Err(UnresolvedReferenceReply(reply)) = Box::pin(history.resolve(&mut raw)).await {
            return Ok(AskReply::from(&*reply));
        }
        let mut request = Arc::new(ModelRequest {
            raw: Some(raw.into()),
            ..request_from_question(*question, self.spec, ModelSettings::default(), &[])
        });
        let mut fallback = resolve_fallback(self.models, self.gate, self.spec, &request.model);
        loop {
            let usable = fallback.clone().and_then(Result::ok);
            match self
                .call_with_retries(self.for_provider(&request)?, usable)
                .await?
            {
                Ok(reply) => return Ok(reply),
                Err(ModelError::FallBack { from, to }) => {
                    Arc::make_mut(&mut request).model = to.clone();
                    fallback = None;
                    let task_id = self.task_id;
                    self.journal.add(
                        JobEvent::ModelFellBack {
                            task_id,
                            from,
                            to,
                            critic: false,
                        },
                        Vec::new(),
                    );
                }
                Err(error) => {
                    let mut failure = model_failure(&error);
                    if let (ModelError::Unavailable { .. }, Some(Err(why))) = (error, fallback) {
                        failure.detail = format!("{}; {why}", failure.detail);
                    }
                    return Err(PlainCallError::Failed(failure));
                }
            }
        }
    }

    /// Converts a request to the form that its provider accepts.
    fn for_provider(&self, request: &Arc<ModelRequest>) -> Result<Arc<ModelRequest>, PlainCallError> {
        let Some(question) =
            translate_to_question(request, self.models).map_err(|detail| invalid_call_error(&detail))?
        else {
            return Ok(Arc::clone(request));
        };
        if let Some(detail) = question_error(&question, &request.model, self.models) {
            return Err(invalid_call_error(&detail));
        }
        Ok(Arc::new(ModelRequest {
            model: request.model.clone(),
            ..request_from_question(question, self.spec, ModelSettings::default(), &[])
        }))
    }

    /// Calls one model, retrying each failed try that may be repeated.
    async fn call_with_retries(
        &mut self,
        request: Arc<ModelRequest>,
        fallback: Option<ModelName>,
    ) -> Result<Result<AskReply, ModelError>, PlainCallError> {
        let provider = self
            .models
            .provider(&request.model)
            .map_err(|error| PlainCallError::from(&error))?;
        let mut full = provider.worst_case(&request);
        let mut retry = Retry::default();
        loop {
            let announced = Arc::new(SetOnce::new());
            let announcing = Arc::clone(&announced);
            let step_id = StepId::derive(self.task_id, self.steps);
            let sending = ModelAttempt {
                provider: Arc::clone(&provider),
                request: Arc::clone(&request),
                full,
                granted: full.amount,
                step: ModelAttemptContext {
                    is_for_row: false,
                    span: JobTrace::new(self.origin.job_id, self.spec.trace.as_ref()).step(step_id),
                    retry,
                    fallback: fallback.clone(),
                    on_sending: Box::new(move |lowered| {
                        drop(announcing.set(Some(lowered.unwrap_or(full.amount))));
                    }),
                    recorded: Arc::default(),
                },
                deltas: Arc::clone(&self.deltas),
            };
            let reply = match self.try_once(Box::new(sending), &announced).await? {
                Ok(reply) => reply,
                Err(error) => return Ok(Err(error)),
            };
            retry = match reply.after_failure.as_deref() {
                Some(AfterFailure::Retry(next)) => *next,
                Some(AfterFailure::RetryAtFullLimit) => {
                    full.floor = None;
                    Retry::default()
                }
                Some(AfterFailure::Stop(error)) => return Ok(Err(error.clone())),
                None => {
                    let failure = ReplyEnding::from_reply(&reply).failure(request.answer_tokens_max);
                    return match failure.filter(|_| reply.is_lost()) {
                        Some(failure) => Err(PlainCallError::Failed(failure)),
                        None => Ok(Ok(AskReply::from(&*reply))),
                    };
                }
            };
            self.journal.flush().await.map_err(PlainCallError::Internal)?;
        }
    }

    /// Sends a request once its reservation is durable, and settles the reservation. `announced` receives the reserved
    /// amount, or `None` if the try ends before it is sent.
    async fn try_once(
        &mut self,
        sending: Box<ModelAttempt>,
        announced: &SetOnce<Option<Amount>>,
    ) -> Result<Result<Box<ModelReply>, ModelError>, PlainCallError> {
        let task_id = self.task_id;
        let step_id = StepId::derive(task_id, self.steps);
        let request = Arc::clone(&sending.request);
        let recorded = Arc::clone(&sending.step.recorded);
        let full = sending.full.amount;
        let admitted = OnceLock::new();
        let mut sent = Box::pin(sending.send(self.gate, &self.origin, &admitted));
        let stopped = &mut self.stopped;
        let sending = async move {
            let outcome = tokio::select! {
                biased;
                () = stopped => None,
                outcome = &mut sent => Some(outcome.map(|reply| reply.map(Box::new))),
            };
            drop(sent);
            let _ = announced.set(None);
            Ok(outcome)
        };
        // This future must never be dropped during an append, which would leave the journal's length unknown.
        let recording = async {
            let reserved = *announced.wait().await;
            if let Some(amount) = reserved {
                self.journal.add(
                    JobEvent::BudgetReserved {
                        task_id,
                        step_id,
                        amount,
                    },
                    Vec::new(),
                );
                self.journal
                    .add(JobEvent::StepAsked { task_id, step_id }, Vec::new());
                self.journal.flush().await?;
                let _ = recorded.set(());
            }
            Ok(reserved)
        };
        let (outcome, reserved) = try_join(sending, recording)
            .await
            .map_err(PlainCallError::Internal)?;
        let lost = admitted.get().and_then(|turns| turns.lost());
        let paid = match &outcome {
            Some(Ok(reply)) => reply.as_ref().ok(),
            _ => lost.as_ref(),
        };
        if let Some(reply) = paid {
            if reserved.is_none() {
                self.journal.add(
                    JobEvent::BudgetReserved {
                        task_id,
                        step_id,
                        amount: full,
                    },
                    Vec::new(),
                );
            }
            self.record(&request, reply)?;
        } else if reserved.is_some() {
            self.journal
                .add(JobEvent::BudgetReleased { task_id, step_id }, Vec::new());
        }
        outcome
            .ok_or(PlainCallError::Stopped)?
            .map_err(|broken| PlainCallError::Blocked(broken.blocker))
    }

    fn record(&mut self, request: &ModelRequest, reply: &ModelReply) -> Result<(), ActorProcessingErr> {
        let asked = match encode_chained(request, &self.spec.tenant)? {
            Some(stored) => stored,
            None => Blob::new(JournaledRequest::encode(request, None)?).into(),
        };
        let (kind, answer) = stored_reply(request, asked.body.digest(), reply, String::new())?;
        let mut details = call_details(request, reply);
        if !asked.chains.is_empty() {
            details.get_or_insert_default().chains = asked.chains;
        }
        let step = StepRecord {
            step_id: StepId::derive(self.task_id, self.steps),
            seq: self.steps,
            phase: StepPhase::Work,
            round: 0,
            kind,
            request: asked.body.digest(),
            answer: answer.digest(),
            cost: reply.cost,
            details,
        };
        self.steps += 1;
        let bodies = [asked.body, answer].into_iter().chain(asked.links).collect();
        self.journal.add(
            JobEvent::StepRecorded {
                task_id: self.task_id,
                step,
            },
            bodies,
        );
        Ok(())
    }
}
