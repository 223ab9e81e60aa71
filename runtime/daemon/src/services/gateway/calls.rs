//! Calls of the model endpoint that belong to no task. Each is a job of one step, so it has what every job has: the tenant's
//! budgets, models and holds, and a journal. The request is that job's worker. It takes neither a job slot nor an agent's turn.

use std::time::Duration;

use anthill_actors::gate::workers::queue_of_call;
use anthill_contracts::codes;
use anthill_contracts::digest::Digest;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::{JobId, ModelName};
use anthill_contracts::job::protocol::{Failure, Reply, Word};
use anthill_contracts::job::run::JobUpdate;
use anthill_contracts::job::spec::{JobSpec, WorkSpec};
use anthill_contracts::ports::answers::check_key;
use anthill_contracts::ports::colony::Submission;
use anthill_contracts::ports::gateway::{LeaseRequest, PlainCall, TaskMessage};
use anthill_contracts::ports::identity::Caller;
use anthill_contracts::ports::model::{DeltaSink, ModelApi, ModelReply, RawRequest, StopReason};
use anthill_contracts::ports::store::JobStatus;
use anthill_models::PriceConfig;
use futures::StreamExt as _;
use tokio::sync::oneshot;
use tracing::debug;

use super::Shared;
use crate::services::call_spec::CALL_SPEC;
use crate::words;

/// The longest wait for a call's task to start, in seconds.
const START_SECONDS_MAX: u64 = 60;

/// The time after which a job that has not started is watched, in case it has stopped.
const WATCH_AFTER: Duration = Duration::from_millis(20);

/// The longest wait for the pause of a call that a budget has refused.
const PAUSE_WAIT: Duration = Duration::from_secs(5);

/// The length of the lease, in seconds. No heartbeats are sent, and the provider's timeout ends a call sooner.
const LEASE_SECONDS: u64 = 24 * 60 * 60;

/// How often a request waits that long for another one with its key.
const KEYED_WAITS_MAX: u32 = 10;

/// The number of calls that may fail under one idempotency key.
const ATTEMPTS_OF_KEY_MAX: u32 = 20;

/// Characters of the prompt that become the job's goal.
const GOAL_CHARS_MAX: usize = 200;

impl Shared {
    /// Submits the job of a call. With a key, that is the job of an earlier request unless that one has failed.
    pub(super) async fn submit_call(&self, caller: &Caller, call: &PlainCall) -> Result<JobId, UserError> {
        let prompt = words::shortened(&call.prompt, GOAL_CHARS_MAX).replace(char::is_control, " ");
        let prompt = if prompt.trim().is_empty() {
            "A model call."
        } else {
            prompt.trim()
        };
        let limit = call.question.answer_tokens_max.unwrap_or(0);
        let mut spec = JobSpec {
            // A key binds the job's fields, so they have to tell one request from another.
            goal: call
                .key
                .as_ref()
                .map_or_else(|| prompt.to_owned(), |(_, body)| format!("{prompt} ({body})")),
            model: self.model_named(caller, &call.model, None)?,
            trace: call.trace,
            ..CALL_SPEC.clone()
        };
        spec.work.answer_tokens_max = limit.clamp(spec.work.answer_tokens_max, WorkSpec::ANSWER_TOKENS_MAX);
        let control = self.parts.jobs.control(caller);
        let Some((key, _)) = &call.key else {
            return control.submit(Submission { spec, key: None }).await;
        };
        check_key(key)?;
        for attempt in 0..ATTEMPTS_OF_KEY_MAX {
            let key = Some(format!("model-call:{}:{attempt}", Digest::of(key.as_bytes())));
            let spec = spec.clone();
            let job_id = control.submit(Submission { spec, key }).await?;
            let status = self.parts.jobs.reads(caller).show(job_id).await?.row.status;
            if !matches!(status, JobStatus::Failed | JobStatus::Cancelled) {
                return Ok(job_id);
            }
        }
        let message =
            format!("{ATTEMPTS_OF_KEY_MAX} calls with this idempotency key have failed: use a new key");
        Err(UserError::new(&codes::REQUEST_INVALID, message))
    }

    /// Returns the known models that a caller may use.
    pub(super) fn models_of(&self, caller: &Caller) -> Vec<ModelName> {
        let tenant = self.parts.serve.now().tenant(&caller.acting_tenant());
        let listed = tenant.models.iter().filter(|name| !name.ends_with('*'));
        let mut models = self.parts.models.known_models();
        models.extend(listed.filter_map(|name| name.parse().ok()));
        models.retain(|model| tenant.allows(model));
        models.sort();
        models.dedup();
        models
    }

    /// Returns the model that a task's request names, or why the task cannot use it.
    pub(super) fn own_model(&self, caller: &Caller, request: &RawRequest) -> Result<ModelName, String> {
        let vendor = match request.api {
            ModelApi::Messages | ModelApi::TokenCount => "anthropic",
            _ => "openai",
        };
        let model = self.model_named(caller, &request.delivery.model, Some(vendor));
        let model = model.map_err(|error| error.message)?;
        let tenant = self.parts.serve.now().tenant(&caller.acting_tenant());
        if !tenant.allows(&model) {
            let listed = tenant.models.join(", ");
            return Err(format!(
                "the tenant may not use the model `{model}`: give the agent or the job one of {listed}"
            ));
        }
        Ok(model)
    }

    /// Returns the model that a client means. Clients of `OpenAI` name no provider. Of several that fit, `preferred` is taken.
    fn model_named(
        &self,
        caller: &Caller,
        name: &str,
        preferred: Option<&str>,
    ) -> Result<ModelName, UserError> {
        let models = &self.parts.models;
        let is_full = |model: &ModelName| models.provider_names().contains(model.provider());
        if let Some(model) = name
            .parse()
            .ok()
            .filter(is_full)
            .filter(|model| *model != ModelName::default())
        {
            return Ok(model);
        }
        let tenant = self.parts.serve.now().tenant(&caller.acting_tenant());
        let at = |provider: &str| format!("{provider}/{name}").parse::<ModelName>().ok();
        let listed = tenant
            .models
            .iter()
            .filter_map(|entry| at(entry.split('/').next()?));
        let mut candidates: Vec<_> = listed.filter(|model| tenant.allows(model)).collect();
        if tenant.models.is_empty() {
            candidates.extend(
                models
                    .configured_providers()
                    .iter()
                    .filter_map(|provider| at(provider)),
            );
        }
        candidates.sort();
        candidates.dedup();
        if tenant.models.is_empty() && candidates.len() != 1 {
            candidates = models
                .providers_with_keys()
                .iter()
                .filter_map(|provider| at(provider))
                .collect();
            candidates.retain(|model| {
                models
                    .facts(model)
                    .price
                    .is_some_and(|price| price != PriceConfig::default())
            });
        }
        if let Some(model) = preferred.and_then(at).filter(|model| candidates.contains(model)) {
            return Ok(model);
        }
        <[_; 1]>::try_from(candidates).map(|[model]| model).map_err(|_| {
            let choices = match tenant.models.as_slice() {
                [] => format!(
                    "PROVIDER/NAME, with one of the providers {}",
                    Vec::from_iter(models.providers_with_keys()).join(", ")
                ),
                listed => format!("one that the tenant may use: {}", listed.join(", ")),
            };
            let message = format!(
                "invalid model `{}`: expected {choices}",
                words::shortened(name, 80)
            );
            UserError::new(&codes::MODEL_UNKNOWN, message)
        })
    }

    /// Makes the call, sends its reply, and ends its job.
    pub(super) async fn make_call(
        &self,
        (caller, job_id): (&Caller, JobId),
        call: PlainCall,
        (deltas, replied): (DeltaSink, oneshot::Sender<Result<Reply, UserError>>),
    ) {
        // The job ends without its client too, so a reply that cannot be sent is no failure.
        match self.call((caller, job_id), call, deltas).await {
            Ok((None, reply)) => drop(replied.send(Ok(reply))),
            Ok((Some(token), reply)) if reply.stop != StopReason::Failed => {
                let message = Some(Word::Finish(reply.text.as_str().into()));
                drop(replied.send(Ok(reply)));
                if self
                    .send(caller, TaskMessage { token, n: 1, message })
                    .await
                    .is_err()
                {
                    self.cancel_call(caller, job_id).await;
                }
            }
            // A failed call's job ends first, so that a retry with the same key gets a new one.
            Ok((Some(token), refusal)) => {
                let message = Some(Word::Fail(Failure {
                    again: false,
                    pause: false,
                    message: refusal.text.clone(),
                }));
                if self
                    .send(caller, TaskMessage { token, n: 1, message })
                    .await
                    .is_ok()
                {
                    drop(self.stop_of(caller, job_id).await);
                } else {
                    self.cancel_call(caller, job_id).await;
                }
                drop(replied.send(Ok(refusal)));
            }
            Err(error) => {
                if error.code == &codes::BUDGET_SPENT {
                    // The job's pause records which budget it was.
                    drop(tokio::time::timeout(PAUSE_WAIT, self.stop_of(caller, job_id)).await);
                }
                self.cancel_call(caller, job_id).await;
                drop(replied.send(Err(error)));
            }
        }
    }

    /// Cancels the job of a call. If it were left paused, it would resume when nobody waits for it any more.
    async fn cancel_call(&self, caller: &Caller, job_id: JobId) {
        if let Err(problem) = self.parts.jobs.control(caller).cancel(job_id).await {
            debug!(%job_id, %problem, "the job of a failed model call was not cancelled");
        }
    }

    /// Returns the reply that a call's job has recorded.
    async fn recorded_reply(&self, caller: &Caller, job_id: JobId) -> Result<Reply, UserError> {
        let reads = self.parts.jobs.reads(caller);
        let damaged = |detail: String| {
            UserError::new(
                &codes::DEFECT,
                format!("cannot read the reply of {job_id}: {detail}"),
            )
        };
        let step = reads
            .steps(job_id)
            .await?
            .pop()
            .ok_or_else(|| damaged("it has no step".to_owned()))?;
        let reply = serde_json::from_slice::<ModelReply>(reads.body(job_id, step.answer).await?.bytes());
        Ok(Reply::from(&reply.map_err(|error| damaged(error.to_string()))?))
    }

    /// Returns the reply, with the token of its task unless another request with the same key has made the call.
    async fn call(
        &self,
        (caller, job_id): (&Caller, JobId),
        call: PlainCall,
        deltas: DeltaSink,
    ) -> Result<(Option<String>, Reply), UserError> {
        let request = LeaseRequest {
            roles: vec![queue_of_call(job_id)],
            wait_seconds: START_SECONDS_MAX,
            lease_seconds: LEASE_SECONDS,
            ..LeaseRequest::default()
        };
        let mut waits = 0;
        // The task starts again if its model is replaced by a fallback.
        loop {
            let task = tokio::select! {
                leased = Box::pin(self.lease(caller, &request)) => leased?.tasks.pop(),
                stopped = Box::pin(self.stop_of(caller, job_id)) => {
                    stopped?;
                    return Ok((None, self.recorded_reply(caller, job_id).await?));
                }
            };
            // The other request may be waiting for the model.
            if task.is_none() && call.key.is_some() && waits < KEYED_WAITS_MAX {
                waits += 1;
                continue;
            }
            let queued = || {
                UserError::new(
                    &codes::SERVER_BUSY,
                    format!("the call did not start within {START_SECONDS_MAX} s"),
                )
            };
            let token = task.ok_or_else(queued)?.token;
            match self
                .ask(caller, token.clone(), call.question.clone(), deltas.clone())
                .await
            {
                Err(error) if error.code == &codes::LEASE_ENDED => {}
                // Nobody waits for this job to resume.
                Err(error) if error.code == &codes::BUDGET_SPENT => {
                    let message = error.message.replace("the job resumes at", "call again from");
                    let message = message.split(": the job stays").next().unwrap_or_default();
                    return Err(UserError::new(error.code, message));
                }
                reply => return Ok((Some(token), reply?)),
            }
        }
    }

    /// Waits until a job has ended or paused, and returns why unless it has succeeded.
    async fn stop_of(&self, caller: &Caller, job_id: JobId) -> Result<(), UserError> {
        tokio::time::sleep(WATCH_AFTER).await;
        let mut updates = self.parts.jobs.reads(caller).watch(job_id, 1).await?;
        while let Some(Ok(update)) = updates.next().await {
            if let JobUpdate::Ended(end) = update
                && (end.status != JobStatus::Running || end.problem.is_some())
            {
                if end.status == JobStatus::Succeeded {
                    return Ok(());
                }
                // The detail of a provider's failure has its code.
                let coded = end.detail.match_indices("AH").find_map(|(at, _)| {
                    let (code, message) = end.detail[at..].split_once(": ")?;
                    Some(UserError::new(codes::find(code)?, message))
                });
                let stopped = || {
                    UserError::new(
                        &codes::SERVER_BUSY,
                        format!("the call was stopped: {}", end.detail),
                    )
                };
                return Err(end.problem.clone().or(coded).unwrap_or_else(stopped));
            }
        }
        std::future::pending().await
    }
}
