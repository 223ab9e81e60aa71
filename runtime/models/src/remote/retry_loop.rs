//! The retry loop of one request: waits, retries, dialect changes and the final reply.
//!
//! Attempts are rate limited (`limiter.rs`), and failures are retried as long as retries are a small fraction of all
//! requests (`retries.rs`). During an outage, the timeout and not the number of attempts determines how long a request
//! waits.
//!
//! Only attempts that cost nothing are retried inside the loop. One that the provider may bill ends the call
//! with a failed reply, because the next attempt needs a new budget reservation. Billed attempts are never
//! retried more than `retries_max` times.

use std::borrow::Cow;
use std::sync::{Arc, PoisonError};
use std::time::Duration;

use anthill_contracts::fault::FaultKind;
use anthill_contracts::ports::model::{
    AfterFailure, DeltaSink, ModelDelta, ModelError, ModelReply, ModelRequest, ModelWarning, Price,
    ProviderState, RequestScheduler, Retry, StopReason,
};
use anthill_contracts::trace::TRACEPARENT;
use anthill_endpoint::json::Object;
use metrics::counter;
use reqwest::header::HeaderMap;
use tracing::Instrument as _;

use super::dialect;
use super::failure::{AttemptFailure, FailureKind};
use super::limiter::{AttemptPermit, Limiter};
use super::negotiation::Negotiation;
use super::protocol::{AssembledResponse, EventAssembler};
use super::relay::Relay;
use super::retries::RetryBudget;
use super::target::{ModelTarget, PreparedRequest};
use super::time_left::TimeLeft;
use super::transport::ProviderHttpRequest;
use super::usage::ReportedUsage;
use super::{RemoteProvider, calls, free_reply, is_token_count, pass_through, vertex};
use crate::catalog::ModelFacts;
use crate::config::ProviderKind;
use crate::estimate;
use crate::metrics::{REFUSED_RETRIES_TOTAL, RETRIES_TOTAL};

/// Maximum number of dialects remembered per provider, one for each model.
const DIALECTS_MAX: usize = 256;

/// The state of one request across its attempts.
pub(super) struct RequestRetryLoop<'a> {
    remote: &'a RemoteProvider,
    request: &'a ModelRequest,
    target: ModelTarget<'a>,
    turns: &'a dyn RequestScheduler,
    limiter: Arc<Limiter>,
    negotiation: Negotiation,
    left: TimeLeft,
    progress: Retry,
    last_failure: Option<String>,
    /// An upper bound on the output tokens of the latest attempt, if it has ended.
    produced_max: u64,
    /// Whether part of the latest attempt was relayed to a client that cannot accept a retry.
    is_partly_relayed: bool,
}

/// The outcome of one attempt.
enum SendOutcome {
    Answered(Box<AssembledResponse>),
    /// The attempt failed, with the token counts so far.
    Failed(AttemptFailure, ReportedUsage),
    /// The request's timeout expired while the attempt was in flight.
    Expired(ReportedUsage),
}

impl<'a> RequestRetryLoop<'a> {
    /// Starts the loop for a request, or resumes it after a billed attempt.
    pub(super) fn new(
        remote: &'a RemoteProvider,
        request: &'a ModelRequest,
        facts: &'a ModelFacts,
        turns: &'a dyn RequestScheduler,
    ) -> Self {
        let name = remote.name.as_str();
        let config = &remote.config;
        let progress = turns.retry();
        let target = ModelTarget { name, config, facts };
        let known = remote
            .dialects
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .get(request.model.name())
            .cloned();
        let left = config.timeout.duration().saturating_sub(progress.elapsed);
        Self {
            remote,
            request,
            target,
            turns,
            limiter: remote.limiters.for_model(request.model.name()),
            negotiation: Negotiation::new(known.unwrap_or_else(|| target.initial_dialect())),
            left: TimeLeft::new(left, Arc::clone(&remote.clock)),
            progress,
            last_failure: None,
            produced_max: u64::MAX,
            is_partly_relayed: false,
        }
    }

    /// Sends the request until it succeeds, fails in a billable way, or is given up.
    pub(super) async fn run(mut self, deltas: &DeltaSink) -> Result<ModelReply, ModelError> {
        let limiter = Arc::clone(&self.limiter);
        // Providers' rate limiters also estimate the prompt from its length, and reserve the whole output limit.
        let tokens =
            estimate::prompt_tokens_typical(self.request) + u64::from(self.request.answer_tokens_max);
        loop {
            let wait = std::mem::take(&mut self.progress.wait);
            if !wait.is_zero() && self.left.spend(tokio::time::sleep(wait)).await.is_err() {
                return Err(self.give_up(self.timeout_error()));
            }
            let dialect = &self.negotiation.dialect;
            let passing = match &self.request.raw {
                None => None,
                Some(raw) => match self.target.build_pass_through(self.request, raw, dialect) {
                    Ok(outgoing) => Some(outgoing),
                    Err(why) => return Ok(pass_through::invalid_request_reply(&why)),
                },
            };
            let Some(admission) = limiter.admit(tokens, self.turns, &mut self.left).await else {
                return Err(self.give_up(self.timeout_error()));
            };
            self.turns.on_record().await;
            let remote = self.remote;
            let seat = remote
                .affinity
                .assign(self.target.config, self.request, remote.clock.mono());
            let mut outgoing =
                passing.unwrap_or_else(|| self.target.build_request(self.request, &self.negotiation.dialect));
            self.target
                .apply_placement(&mut outgoing, seat.placement, &self.negotiation.dialect);
            let (failure, tally) = match self.send(&mut outgoing, &admission, deltas).await {
                SendOutcome::Answered(answer) => {
                    admission.record_success(answer.tally.rate_limit_tokens());
                    return Ok(self.build_reply(*answer, &outgoing));
                }
                SendOutcome::Expired(tally) => {
                    let error = self.timeout_error();
                    let text = error.to_string();
                    let next = AfterFailure::Stop(self.give_up(error));
                    return Ok(self.billed_failure(
                        text,
                        (tally.without_provisional_counts(), outgoing.limit),
                        next,
                    ));
                }
                SendOutcome::Failed(failure, tally) => (failure, tally),
            };
            if failure.is_retryable() {
                seat.mark_failed(remote.clock.mono());
            }
            let outage = admission.record_failure(&failure);
            let Err(failure) = self.negotiation.adapt(failure, self.request, &outgoing) else {
                continue;
            };
            let text = failure.to_string();
            let is_paid = failure.is_accepted;
            let charge = self.billable_usage(&failure, tally, outgoing.limit);
            if let Some(rejection) = self.client_rejection(&failure, &outgoing) {
                let paid = if is_paid {
                    self.bill(charge, false)
                } else {
                    free_reply(self.request)
                };
                return Ok(ModelReply {
                    text: rejection.text,
                    stop: rejection.stop,
                    raw: rejection.raw,
                    ..paid
                });
            }
            match self.handle_failure(failure, outage, &outgoing, deltas) {
                next if is_paid => return Ok(self.billed_failure(text, charge, next)),
                AfterFailure::Stop(error) => return Err(error),
                AfterFailure::Retry(_) | AfterFailure::RetryAtFullLimit => self.last_failure = Some(text),
            }
        }
    }

    async fn send(
        &mut self,
        request: &mut PreparedRequest,
        admission: &AttemptPermit<'_>,
        deltas: &DeltaSink,
    ) -> SendOutcome {
        if self.progress.sent == 0 {
            self.with_retry_budget(RetryBudget::record_request);
        }
        self.progress.sent += 1;
        if let Some(parent) = self.turns.span().and_then(|span| span.to_string().parse().ok()) {
            request.headers.insert(TRACEPARENT, parent);
        }
        let text = request.take_body();
        let body = vertex::adapt(request, self.request.model.name(), text);
        let sent = ProviderHttpRequest {
            url: &request.url,
            headers: &request.headers,
            body: &body,
        };
        let provider = self.target.name;
        let model = self.request.model.name();
        let attempt = self.progress.sent;
        let span = tracing::info_span!("chat", %provider, %model, attempt);
        let raw = self.request.raw.as_deref();
        let mut assembly: Box<dyn EventAssembler> = match raw {
            Some(raw) => Box::new(Relay::new(self.request, raw, request, deltas)),
            None => request.assembler(),
        };
        let started = self.remote.clock.mono();
        let heard = |headers: &HeaderMap| admission.record_headers(headers);
        let exchange = self.remote.exchange.run(sent, assembly.as_mut(), deltas, &heard);
        let outcome = self.left.spend(exchange.instrument(span)).await;
        let tally = assembly.parts().tally;
        let lasted = self.remote.clock.mono().saturating_sub(started);
        self.produced_max = estimate::output_tokens_max(assembly.parts().output_bytes(), lasted);
        self.is_partly_relayed = assembly.has_relayed() && raw.is_some_and(|raw| raw.resolved.is_plain_call);
        match outcome
            .map(|outcome| outcome.and_then(|()| assembly.finish().map_err(AttemptFailure::mark_accepted)))
        {
            Ok(Ok(answer)) => SendOutcome::Answered(Box::new(answer)),
            Ok(Err(failure)) => SendOutcome::Failed(failure, tally),
            Err(_) => SendOutcome::Expired(tally),
        }
    }

    /// Returns the final token counts of a failed attempt and an upper bound on its output tokens.
    fn billable_usage(
        &self,
        failure: &AttemptFailure,
        tally: ReportedUsage,
        limit: u32,
    ) -> (ReportedUsage, u32) {
        let produced = self.produced_max.saturating_add(tally.tokens_out.unwrap_or(0));
        let produced = u32::try_from(produced).ok().filter(|_| failure.ends_generation());
        let tally = if failure.has_final_usage {
            tally
        } else {
            tally.without_provisional_counts()
        };
        (tally, produced.map_or(limit, |produced| produced.min(limit)))
    }

    /// Converts the provider's rejection into a reply for a client of the model endpoint, so that the client can act on it.
    fn client_rejection(&self, failure: &AttemptFailure, request: &PreparedRequest) -> Option<ModelReply> {
        let raw = self.request.raw.as_ref()?;
        let error =
            failure
                .clone()
                .into_error(self.target.name, self.request.model.name(), self.progress.sent);
        if error.concerns_all() {
            return None;
        }
        self.remote.limiters.record_outcome(Some(&error));
        let (status, object) = failure.error.as_deref().cloned().unwrap_or_default();
        let mut object = Object::parse(&object);
        if request.api != raw.api {
            // The other protocol's error type and field name would be misleading.
            let code = object
                .read::<Option<String>>("code")
                .filter(|_| failure.kind == FailureKind::Refused);
            object = Object::default().with("code", &code);
        }
        let status = status.filter(|status| [413, 422].contains(status)).unwrap_or(400);
        Some(anthill_endpoint::rejection_reply(&error.into(), status, &object))
    }

    /// Decides whether to retry after a failure. `outage` is the time until the next probe, if the breaker is open.
    fn handle_failure(
        &mut self,
        failure: AttemptFailure,
        outage: Option<Duration>,
        request: &PreparedRequest,
        deltas: &DeltaSink,
    ) -> AfterFailure {
        let provider = self.target.name;
        let model = self.request.model.name();
        let attempt = self.progress.sent;
        self.progress.paid += u32::from(failure.is_accepted);
        let wait = self.retry_delay(&failure, outage);
        let Some(wait) =
            wait.filter(|_| self.progress.paid <= self.target.config.retries_max && !self.is_partly_relayed)
        else {
            let error = self
                .detect_account_error(failure, request)
                .into_error(provider, model, attempt);
            return AfterFailure::Stop(self.give_up(error));
        };
        // Only debug level, because a busy provider rejects many attempts. The breaker logs an outage once.
        let wait_ms = u64::try_from(wait.as_millis()).unwrap_or(u64::MAX);
        tracing::debug!(%provider, %model, attempt, wait_ms, reason = failure.summary(), "model request failed, retrying");
        // The provider's message may quote the prompt.
        tracing::trace!(reason = %failure, "what the provider said");
        counter!(RETRIES_TOTAL, "provider" => provider.to_owned()).increment(1);
        deltas(ModelDelta::Retry { attempt, wait });
        self.progress.wait = wait;
        self.progress.elapsed = self
            .target
            .config
            .timeout
            .duration()
            .saturating_sub(self.left.remaining());
        AfterFailure::Retry(self.progress)
    }

    /// Returns the delay before the next attempt, or `None` to give up. Probes of an open breaker do not count as
    /// retries. A daemon's requests continue after their retries are exhausted, unless a fallback can take over.
    fn retry_delay(&mut self, failure: &AttemptFailure, outage: Option<Duration>) -> Option<Duration> {
        let retries_max = self.target.config.retries_max;
        if !failure.is_retryable() || retries_max == 0 {
            return None;
        }
        let has_fallback = self.turns.fallback().is_some();
        // For a table row, the row's own content may cause the HTTP 500. Retrying it would then keep the
        // breaker open for all other requests.
        if self.turns.is_for_row()
            && !has_fallback
            && self.progress.sent > retries_max
            && failure.summary() == "HTTP 500"
        {
            return None;
        }
        if outage.is_some() {
            return outage.filter(|_| !has_fallback);
        }
        self.progress.failed += 1;
        let backoff = &self.remote.backoff;
        let wait = backoff.delay(self.progress.failed, failure.retry_after());
        let is_patient = self.turns.are_patient();
        if self.progress.failed > retries_max {
            let outage = (is_patient || has_fallback)
                .then(|| self.limiter.record_retries_exhausted(retries_max, failure))
                .flatten();
            return (is_patient && !(has_fallback && outage.is_some())).then(|| outage.unwrap_or(wait));
        }
        // Retrying a rate-limited request at the permitted rate adds no load, so it needs no budget.
        if !failure.is_rate_limited && !self.with_retry_budget(RetryBudget::try_acquire) {
            counter!(REFUSED_RETRIES_TOTAL, "provider" => self.target.name.to_owned()).increment(1);
            return (is_patient && !has_fallback).then(|| backoff.delay(u32::MAX, None));
        }
        Some(wait)
    }

    fn with_retry_budget<T>(&self, act: impl FnOnce(&mut RetryBudget, Duration) -> T) -> T {
        let mut retries = self.remote.retries.lock().unwrap_or_else(PoisonError::into_inner);
        act(&mut retries, self.remote.clock.mono())
    }

    /// Reclassifies a rejection as an account error if several requests in a row got the same message.
    fn detect_account_error(&self, failure: AttemptFailure, request: &PreparedRequest) -> AttemptFailure {
        if failure.kind != FailureKind::Refused
            || super::rejects_expand_tool(self.request, &failure.detail)
            || !self
                .remote
                .rejections
                .record_rejection(&request.body.to_string(), &failure.detail)
        {
            return failure;
        }
        let detail = format!(
            "several consecutive requests were rejected with the same error, most recently: {failure}"
        );
        AttemptFailure {
            kind: FailureKind::Account,
            detail,
            ..failure
        }
    }

    fn timeout_error(&self) -> ModelError {
        let timeout = self.target.config.timeout.duration();
        let attempts = self.progress.sent;
        let last = || {
            self.last_failure
                .as_ref()
                .map(|last| format!("last failure: {last}"))
        };
        // With no attempt and no outage, the rate limit must have blocked the request.
        let full = || (attempts == 0).then(|| "the provider's rate limit is too low".to_owned());
        ModelError::Unavailable {
            provider: self.target.name.to_owned(),
            attempts,
            detail: match self.limiter.outage().or_else(last).or_else(full) {
                Some(why) => format!("no response within {timeout:?}; {why}"),
                None => format!("no complete response within {timeout:?}; see `timeout`"),
            },
        }
    }

    /// Records `error` for outage tracking and returns it, or `ModelError::FallBack` if a fallback model can take over.
    fn give_up(&self, error: ModelError) -> ModelError {
        self.remote.limiters.record_outcome(Some(&error));
        match self
            .turns
            .fallback()
            .filter(|_| error.fault() == FaultKind::Transient && !self.is_partly_relayed)
        {
            Some(to) => ModelError::FallBack {
                from: self.request.model.clone(),
                to,
            },
            None => error,
        }
    }

    /// Returns a reply with the cost of an attempt that the provider accepted, and remembers the accepted dialect.
    fn bill(&self, (tally, limit): (ReportedUsage, u32), is_silent: bool) -> ModelReply {
        if let Some(dialect) = self.negotiation.learned_dialect() {
            let mut dialects = self
                .remote
                .dialects
                .lock()
                .unwrap_or_else(PoisonError::into_inner);
            if dialects.len() >= DIALECTS_MAX {
                dialects.pop_first();
            }
            dialects.insert(self.request.model.name().to_owned(), dialect);
        }
        let mut sent = Cow::Borrowed(self.request);
        if is_token_count(self.request) {
            return free_reply(self.request);
        }
        if limit < sent.answer_tokens_max {
            sent.to_mut().answer_tokens_max = limit;
        }
        let mut reply = tally.bill(&sent, is_silent, self.target.facts.price.map(Price::from));
        let surcharge = pass_through::surcharge(self.target.config, self.request);
        for amount in [&mut reply.cost, &mut reply.billing.at_bound] {
            amount.usd_micro = amount.usd_micro.saturating_add(surcharge);
        }
        reply
    }

    /// Returns the reply for a billed failure. It costs tokens and money but no step, because retries must not use up a
    /// task's steps.
    fn billed_failure(&self, text: String, charge: (ReportedUsage, u32), next: AfterFailure) -> ModelReply {
        let billed = self.bill(charge, false);
        ModelReply {
            text,
            stop: StopReason::Failed,
            cost: billed.cost.model_usage(),
            after_failure: Some(Box::new(next)),
            ..billed
        }
    }

    fn build_reply(&self, response: AssembledResponse, prepared_request: &PreparedRequest) -> ModelReply {
        self.remote.rejections.record_success();
        self.remote.limiters.record_outcome(None);
        let request = self.request;
        let model = &self.request.model;
        let billed = self.bill((response.tally, prepared_request.limit), response.is_empty());
        let dropped = prepared_request
            .dropped
            .iter()
            .map(|setting| ModelWarning::SettingDropped {
                model: model.clone(),
                setting: (*setting).to_owned(),
            });
        let truncated =
            response.tally.tokens_in.is_some() && estimate::is_truncated(request, billed.usage.tokens_in);
        let truncated = truncated.then(|| ModelWarning::PromptTruncated { model: model.clone() });
        let is_unpriced = self.target.facts.price.is_none();
        let unpriced = is_unpriced.then(|| ModelWarning::Unpriced { model: model.clone() });
        // llama.cpp reports a truncated response as completed, so compare the token count with the limit.
        let is_at_limit = response.tally.tokens_out == Some(prepared_request.limit.into());
        let is_completed =
            prepared_request.kind == ProviderKind::Responses && response.stop == StopReason::End;
        let is_cut = is_at_limit && (is_completed || response.is_stop_inferred);
        ModelReply {
            stop: if is_cut { StopReason::Length } else { response.stop },
            model: response.model.unwrap_or(billed.model),
            tool_calls: calls::normalize(request, response.calls),
            text: response.text,
            thought_bytes: response.thought_bytes,
            reasoning_tokens: response.tally.reasoning,
            response_id: response.id,
            state: response.state.map(|value| ProviderState {
                provider: model.provider().to_owned(),
                value,
            }),
            answer_tokens_max: Some(prepared_request.limit),
            raw: response.raw.map(Box::new),
            has_schema: prepared_request.optional.contains(&dialect::SCHEMA),
            warnings: dropped.chain(truncated).chain(unpriced).collect(),
            ..billed
        }
    }
}
