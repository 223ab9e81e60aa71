//! Calls to the model endpoint that belong to no task. Each runs as a one-step job, so it has a journal and is subject
//! to the tenant's budgets, model list and holds. It takes neither a job slot nor an agent slot.

use std::sync::Arc;
use std::time::Duration;

use anthill_contracts::codes;
use anthill_contracts::digest::Digest;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::{JobId, ModelName};
use anthill_contracts::job::event::LABELS_FORMAT;
use anthill_contracts::job::protocol::{AskReply, AskRequest};
use anthill_contracts::job::run::JobUpdate;
use anthill_contracts::job::spec::{JobSpec, WorkSpec};
use anthill_contracts::knowledge::external::ReceiptToken;
use anthill_contracts::ports::erasure::ErasureSubject;
use anthill_contracts::ports::gateway::{PendingReply, PlainCall};
use anthill_contracts::ports::idempotency::check_key;
use anthill_contracts::ports::identity::Caller;
use anthill_contracts::ports::model::{DeltaSink, ModelApi, ModelReply, Models as _, RawRequest};
use anthill_contracts::ports::services::Submission;
use anthill_contracts::ports::store::JobStatus;
use anthill_models::PriceConfig;
use anthill_models::address::is_local;
use anthill_supervisors::node::call_error;
use futures::StreamExt as _;
use futures::future::OptionFuture;

use super::GatewayInner;
use super::streams;
use crate::display;
use crate::services::call_spec::{CALL_SPEC, USER_ALIAS, stored_user_name};
use crate::services::gc::links::ProvenanceLink;

/// The command topic for forwarding a call to the node that runs its job.
pub(super) const CALL: &str = "model call";

/// The delay before a job is watched again after its node has died, while no other node has taken it over yet.
const REWATCH_DELAY: Duration = Duration::from_millis(500);

/// Maximum number of failed calls under one idempotency key.
const ATTEMPTS_PER_KEY_MAX: u32 = 20;

/// Maximum number of prompt characters used as the job's goal.
const GOAL_CHARS_MAX: usize = 200;

/// Returns the provider whose native protocol the request uses.
const fn protocol_vendor(request: &RawRequest) -> &'static str {
    match request.api {
        ModelApi::Messages | ModelApi::TokenCount => "anthropic",
        _ => "openai",
    }
}

/// Returns the end user names in a request, in their stored form.
fn end_user_names(request: &RawRequest) -> Vec<String> {
    anthill_endpoint::end_users(request)
        .iter()
        .map(|user| stored_user_name(user))
        .collect()
}

impl GatewayInner {
    /// Submits the job for a call. If an earlier request had the same idempotency key, returns that request's job instead,
    /// unless the job failed or was cancelled.
    pub(super) async fn submit_call(&self, caller: &Caller, call: &PlainCall) -> Result<JobId, UserError> {
        let prompt = display::shorten(&call.prompt, GOAL_CHARS_MAX).replace(char::is_control, " ");
        let prompt = if prompt.trim().is_empty() {
            "A model call."
        } else {
            prompt.trim()
        };
        let limit = call.question.answer_tokens_max.unwrap_or(0);
        let mut spec = JobSpec {
            // Reuse of an idempotency key is detected by comparing job fields, so append the request body's digest to
            // the goal to tell different requests apart.
            goal: call
                .key
                .as_ref()
                .map_or_else(|| prompt.to_owned(), |(_, body)| format!("{prompt} ({body})")),
            model: self.resolve_model(
                caller,
                &call.model,
                call.question.raw.as_deref().map(protocol_vendor),
            )?,
            trace: call.trace,
            ..CALL_SPEC.clone()
        };
        spec.work.answer_tokens_max = limit.clamp(spec.work.answer_tokens_max, WorkSpec::ANSWER_TOKENS_MAX);
        let users = call.question.raw.as_deref().map_or_default(end_user_names);
        // Clients already sent user fields before jobs had end users, so ignore the fields during an upgrade
        // instead of failing the call.
        if let Some((user, aliases)) = users.split_first()
            && self.parts.cluster.allows_format(LABELS_FORMAT).await?
        {
            spec.user = Some(user.clone());
            let aliases = aliases.iter().filter(|alias| *alias != user).zip(1..);
            spec.labels = aliases
                .map(|(alias, number)| (format!("{USER_ALIAS}-{number}"), alias.clone()))
                .collect();
        }
        let control = self.parts.jobs.control(caller);
        let Some((key, _)) = &call.key else {
            return control.submit(Submission { spec, key: None }).await;
        };
        check_key(key)?;
        for attempt in 0..ATTEMPTS_PER_KEY_MAX {
            let key = Some(format!("model-call:{}:{attempt}", Digest::of(key.as_bytes())));
            let spec = spec.clone();
            let job_id = control.submit(Submission { spec, key }).await?;
            let status = self.parts.jobs.reads(caller).show(job_id).await?.row.status;
            if !matches!(status, JobStatus::Failed | JobStatus::Cancelled) {
                return Ok(job_id);
            }
        }
        let message =
            format!("{ATTEMPTS_PER_KEY_MAX} calls with this idempotency key have failed: use a new key");
        Err(UserError::new(&codes::REQUEST_INVALID, message))
    }

    /// Saves a `ProvenanceLink` from a call's job to its receipt. A failure is only logged, because an erasure can also find
    /// the receipt through its end user or in the recorded reply.
    pub(super) async fn link_receipt(&self, caller: &Caller, call: &PlainCall, job_id: JobId) {
        let delivery = call
            .question
            .raw
            .as_ref()
            .map(|raw| &raw.delivery)
            .filter(|delivery| delivery.is_receipt);
        if let Some(receipt) = delivery.and_then(|delivery| delivery.id.parse::<ReceiptToken>().ok()) {
            let link = ProvenanceLink::new(
                caller.acting_tenant(),
                &ErasureSubject::Job(job_id),
                JobId::external(receipt.id),
                self.parts.clock.now(),
            );
            if let Err(error) = link.save(&*self.parts.control).await {
                tracing::warn!(%job_id, %error, "cannot link a receipt to its call");
            }
        }
    }

    /// Returns the known models that a caller may use.
    pub(super) fn allowed_models(&self, caller: &Caller) -> Vec<ModelName> {
        let tenant = self.parts.serve.now().tenant(&caller.acting_tenant());
        let listed = tenant.models.iter().filter(|name| !name.ends_with('*'));
        let mut models = self.parts.models.known_models();
        models.extend(listed.filter_map(|name| name.parse().ok()));
        models.retain(|model| tenant.allows(model));
        models.sort();
        models.dedup();
        models
    }

    /// Returns the model that a task's request names, or the reason why the task cannot use it.
    pub(super) fn requested_model(&self, caller: &Caller, request: &RawRequest) -> Result<ModelName, String> {
        let name = &request.delivery.model;
        let addressed = self.addressed_provider(request);
        let name = addressed
            .clone()
            .ok()
            .flatten()
            .filter(|provider| name.split_once('/').is_none_or(|(prefix, _)| prefix != provider))
            .map_or_else(|| name.clone(), |provider| format!("{provider}/{name}"));
        let model = self.resolve_model(caller, &name, Some(protocol_vendor(request)));
        // The daemon may know a local server by a different address, for example from outside a container.
        let address = &request.delivery.addressee;
        let stays_local = |model: &ModelName| {
            is_local(address)
                && model.provider() != protocol_vendor(request)
                && !self.parts.models.would_disclose(address, model)
        };
        // Several providers may share the address, because a proxy can be configured as one provider per
        // protocol.
        let at_address = self.parts.models.providers_at(address);
        let is_at_address = |model: &ModelName| at_address.iter().any(|name| name == model.provider());
        if !model
            .as_ref()
            .is_ok_and(|model| is_at_address(model) || stays_local(model))
        {
            addressed?;
        }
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

    /// Returns the provider at the host name that an agent's request was addressed to, if the daemon can use that provider.
    /// The default host of the request's protocol, such as `api.openai.com`, selects no provider.
    fn addressed_provider(&self, request: &RawRequest) -> Result<Option<String>, String> {
        let models = &self.parts.models;
        let address = request.delivery.addressee.as_str();
        let unknown = || {
            format!(
                "the agent addresses `{address:.100}`, which is not the address of exactly one provider: add it under `[models.providers]`, and name its model as PROVIDER/NAME"
            )
        };
        let is_default = address == format!("api.{}.com", protocol_vendor(request));
        let mut matching = models.providers_at(address);
        if matching.len() > 1 {
            matching.retain(|name| request.delivery.model.starts_with(&format!("{name}/")));
        }
        if is_default || !matching.is_empty() {
            return Ok(matching.pop().filter(|_| !is_default));
        }
        let labels: Vec<_> = address.split('.').collect();
        let provider = match labels[..] {
            [_, "openai", "azure", "com"] => "azure",
            ["generativelanguage", "googleapis", "com"] => "gemini",
            [name, "anthill", "invalid"] if name.starts_with("google") => "gemini",
            [name] | [name, "anthill", "invalid"] | ["api", name, _] | [name, "ai"] => name,
            ["anthill", "invalid"] => return Ok(None),
            _ => return Err(unknown()),
        };
        let is_usable = models.providers_with_keys().contains(provider)
            || models.configured_providers().iter().any(|name| name == provider);
        if !is_usable && is_local(address) {
            return Err(unknown());
        }
        Ok((is_usable && provider != protocol_vendor(request)).then(|| provider.to_owned()))
    }

    /// Resolves a model name, which `OpenAI` clients send without a provider. If several providers match, `preferred`
    /// is chosen.
    fn resolve_model(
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
                display::shorten(name, 80)
            );
            UserError::new(&codes::MODEL_UNKNOWN, message)
        })
    }

    /// Makes the model call of a job. If an earlier request with the same idempotency key made it, waits for that result.
    pub(super) fn make_call(
        self: Arc<Self>,
        caller: Caller,
        job_id: JobId,
        question: Box<AskRequest>,
        deltas: DeltaSink,
    ) -> PendingReply {
        if let Some(claim) = self.parts.jobs.claim_call(job_id) {
            return Box::pin(claim.start(question, deltas));
        }
        Box::pin(async move {
            if let Some(node) = self.parts.jobs.remote_owner(job_id).await? {
                match streams::call_remote(&self.parts.cluster, node, CALL, &(job_id, question), deltas).await
                {
                    Ok(Some(reply)) => return Ok(reply),
                    Err(error) if error.code != &codes::OWNER_CHANGED => return Err(error),
                    _ => {}
                }
            }
            let end = self.wait_for_success(&caller, job_id).await;
            match self.recorded_reply(&caller, job_id).await {
                // A provider's refusal fails the job, and is returned to every request for that job.
                Ok(reply) if reply.is_refusal() => Ok(AskReply::from(&reply)),
                recorded => end.and(recorded).map(|reply| AskReply::from(&reply)),
            }
        })
    }

    /// Makes a call that another node has forwarded. Returns `None` if another request has already claimed it.
    pub(super) async fn make_forwarded_call(
        &self,
        job_id: JobId,
        question: Box<AskRequest>,
        deltas: DeltaSink,
    ) -> Result<Option<AskReply>, UserError> {
        let claim = self.parts.jobs.claim_call(job_id);
        let making = claim.map(|claim| claim.start(question, deltas));
        OptionFuture::from(making).await.transpose()
    }

    /// Returns the reply that a call's job has recorded.
    async fn recorded_reply(&self, caller: &Caller, job_id: JobId) -> Result<ModelReply, UserError> {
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
        reply.map_err(|error| damaged(error.to_string()))
    }

    /// Waits until a job has ended, and fails unless it has succeeded.
    async fn wait_for_success(&self, caller: &Caller, job_id: JobId) -> Result<(), UserError> {
        loop {
            let mut updates = self.parts.jobs.reads(caller).watch(job_id, 1).await?;
            while let Some(update) = updates.next().await {
                match update? {
                    JobUpdate::Ended(end) if end.status == JobStatus::Succeeded => return Ok(()),
                    JobUpdate::Ended(end) if end.status != JobStatus::Running || end.problem.is_some() => {
                        return Err(end.problem.clone().unwrap_or_else(|| call_error(&end.detail)));
                    }
                    _ => {}
                }
            }
            // The job's node has died, and no other node has taken it over yet.
            tokio::time::sleep(REWATCH_DELAY).await;
        }
    }
}
