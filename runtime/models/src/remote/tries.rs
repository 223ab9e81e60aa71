//! The tries of one request: waits, retries, changes of form, and the reply that comes of them.
//!
//! Tries go out at the pace that the provider bears (`limiter.rs`), and failures are retried as long as they are a small part of
//! all requests (`retries.rs`). During an outage, the timeout decides how long a request waits, not the number of its tries.
//!
//! That holds only for tries that cost nothing. One that the provider may bill ends the call with a failed reply, because the
//! next try needs a new reservation. Such tries never exceed `retries_max`.

use std::borrow::Cow;
use std::sync::{Arc, PoisonError};
use std::time::Duration;

use anthill_contracts::fault::Fault;
use anthill_contracts::ports::model::{
    AfterFailure, DeltaSink, ModelDelta, ModelError, ModelReply, ModelRequest, ModelWarning, Price,
    ProviderState, RequestTurns, Retry, StopReason,
};
use anthill_contracts::trace::TRACEPARENT;
use metrics::counter;
use reqwest::header::HeaderMap;
use tracing::Instrument as _;

use super::dialect;
use super::exchange::Sent;
use super::failure::{Failure, FailureKind};
use super::limiter::{Admission, Limiter};
use super::negotiation::Negotiation;
use super::ordered::Ordered;
use super::protocol::Answer;
use super::retries::RetryBudget;
use super::target::{Outgoing, Target};
use super::time_left::TimeLeft;
use super::usage::Tally;
use super::{Remote, calls};
use crate::catalog::ModelFacts;
use crate::config::ProviderKind;
use crate::estimate;
use crate::metrics::{REFUSED_RETRIES_TOTAL, RETRIES_TOTAL};

/// Most models of a provider whose dialect is remembered.
const DIALECTS_MAX: usize = 256;

/// The state of one request.
pub(super) struct Tries<'a> {
    remote: &'a Remote,
    request: &'a ModelRequest,
    target: Target<'a>,
    turns: &'a dyn RequestTurns,
    limiter: Arc<Limiter>,
    negotiation: Negotiation,
    left: TimeLeft,
    progress: Retry,
    /// The last failure, in words.
    last: Option<String>,
}

/// The end of one try.
enum Outcome {
    Answered(Answer),
    /// It failed with these token counts.
    Failed(Failure, Tally),
    /// The request's timeout expired while it was in flight.
    Expired(Tally),
}

impl<'a> Tries<'a> {
    /// Starts the tries of a request, or continues them after one that was charged.
    pub(super) fn new(
        remote: &'a Remote,
        request: &'a ModelRequest,
        facts: &'a ModelFacts,
        turns: &'a dyn RequestTurns,
    ) -> Self {
        let (name, config, progress) = (remote.name.as_str(), &remote.config, turns.retry());
        let target = Target { name, config, facts };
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
            limiter: remote.limiters.of(request.model.name()),
            negotiation: Negotiation::new(known.unwrap_or_else(|| target.first_dialect())),
            left: TimeLeft::new(left, Arc::clone(&remote.clock)),
            progress,
            last: None,
        }
    }

    /// Sends the request until it is answered, charged or given up.
    pub(super) async fn run(mut self, deltas: &DeltaSink) -> Result<ModelReply, ModelError> {
        let limiter = Arc::clone(&self.limiter);
        // Providers count a prompt by its length as well, and reserve the whole of what the answer may have.
        let tokens = estimate::prompt_tokens_usual(self.request) + u64::from(self.request.answer_tokens_max);
        loop {
            let wait = std::mem::take(&mut self.progress.wait);
            if !wait.is_zero() && self.left.spend(tokio::time::sleep(wait)).await.is_err() {
                return Err(self.give_up(self.too_late()));
            }
            let Some(admission) = limiter.admit(tokens, self.turns, &mut self.left).await else {
                return Err(self.give_up(self.too_late()));
            };
            self.turns.on_record().await;
            let remote = self.remote;
            let seat = remote
                .affinity
                .seat(self.target.config, self.request, remote.clock.mono());
            let mut outgoing = self.target.outgoing(self.request, &self.negotiation.dialect);
            self.target
                .place(&mut outgoing, seat.placement, &self.negotiation.dialect);
            let (failure, tally) = match self.send(&mut outgoing, &admission, deltas).await {
                Outcome::Answered(answer) => {
                    admission.answered(answer.tally.used());
                    return Ok(self.reply(answer, &outgoing));
                }
                Outcome::Expired(tally) => {
                    let error = self.too_late();
                    let (text, next) = (error.to_string(), AfterFailure::Stop(self.give_up(error)));
                    return Ok(self.paid_failure(text, tally.unfinished(), &outgoing, next));
                }
                Outcome::Failed(failure, tally) => (failure, tally),
            };
            if failure.may_pass() {
                seat.avoid(remote.clock.mono());
            }
            let outage = admission.failed(&failure);
            let Err(failure) = self.negotiation.adapt(failure, self.request, &outgoing) else {
                continue;
            };
            let (text, is_paid) = (failure.to_string(), failure.is_accepted);
            let tally = if failure.is_counted {
                tally
            } else {
                tally.unfinished()
            };
            match self.after(failure, outage, &outgoing, deltas) {
                next if is_paid => return Ok(self.paid_failure(text, tally, &outgoing, next)),
                AfterFailure::Stop(error) => return Err(error),
                AfterFailure::Retry(_) | AfterFailure::RetryAtFullLimit => self.last = Some(text),
            }
        }
    }

    async fn send(
        &mut self,
        outgoing: &mut Outgoing,
        admission: &Admission<'_>,
        deltas: &DeltaSink,
    ) -> Outcome {
        if self.progress.sent == 0 {
            self.with_retries(RetryBudget::asked);
        }
        self.progress.sent += 1;
        if let Some(parent) = self.turns.span().and_then(|span| span.to_string().parse().ok()) {
            outgoing.headers.insert(TRACEPARENT, parent);
        }
        let body = serde_json::to_string(&Ordered::new(&outgoing.body)).expect("a value is JSON");
        let sent = Sent {
            url: &outgoing.url,
            headers: &outgoing.headers,
            body: &body,
        };
        let (provider, model, attempt) = (self.target.name, self.request.model.name(), self.progress.sent);
        let span = tracing::info_span!("chat", %provider, %model, attempt);
        let mut assembly = outgoing.assembly();
        let heard = |headers: &HeaderMap| admission.heard(headers);
        let exchange = self.remote.exchange.run(sent, assembly.as_mut(), deltas, &heard);
        let outcome = self.left.spend(exchange.instrument(span)).await;
        let tally = assembly.parts().tally;
        match outcome.map(|outcome| outcome.and_then(|()| assembly.finish().map_err(Failure::accepted))) {
            Ok(Ok(answer)) => Outcome::Answered(answer),
            Ok(Err(failure)) => Outcome::Failed(failure, tally),
            Err(_) => Outcome::Expired(tally),
        }
    }

    /// Decides what follows a failure. `outage` is the time until the next probe, if the breaker is open.
    fn after(
        &mut self,
        failure: Failure,
        outage: Option<Duration>,
        outgoing: &Outgoing,
        deltas: &DeltaSink,
    ) -> AfterFailure {
        let (provider, model, attempt) = (self.target.name, self.request.model.name(), self.progress.sent);
        self.progress.paid += u32::from(failure.is_accepted);
        let wait = self.wait_after(&failure, outage);
        let Some(wait) = wait.filter(|_| self.progress.paid <= self.target.config.retries_max) else {
            let error = self.weigh(failure, outgoing).into_error(provider, model, attempt);
            return AfterFailure::Stop(self.give_up(error));
        };
        // A busy provider refuses many of them. An outage is told once, by the breaker.
        let wait_ms = u64::try_from(wait.as_millis()).unwrap_or(u64::MAX);
        tracing::debug!(%provider, %model, attempt, wait_ms, reason = failure.outline(), "model request failed, retrying");
        // A provider may repeat the prompt in its words.
        tracing::trace!(reason = %failure, "what the provider said");
        counter!(RETRIES_TOTAL, "provider" => provider.to_owned()).increment(1);
        deltas(ModelDelta::Retry { attempt, wait });
        self.progress.wait = wait;
        self.progress.elapsed = self
            .target
            .config
            .timeout
            .duration()
            .saturating_sub(self.left.get());
        AfterFailure::Retry(self.progress)
    }

    /// Returns the delay before the next try, or `None` to give up. Probes of an open breaker do not count as retries. A daemon's
    /// requests go on after their retries are used up, unless a fallback can take over.
    fn wait_after(&mut self, failure: &Failure, outage: Option<Duration>) -> Option<Duration> {
        let retries_max = self.target.config.retries_max;
        if !failure.may_pass() || retries_max == 0 {
            return None;
        }
        let has_fallback = self.turns.fallback().is_some();
        if outage.is_some() {
            return outage.filter(|_| !has_fallback);
        }
        self.progress.failed += 1;
        let backoff = &self.remote.backoff;
        let wait = backoff.wait(self.progress.failed, failure.retry_after());
        let is_patient = self.turns.are_patient();
        if self.progress.failed > retries_max {
            let outage = (is_patient || has_fallback)
                .then(|| self.limiter.used_up(retries_max, failure))
                .flatten();
            return (is_patient && !(has_fallback && outage.is_some())).then(|| outage.unwrap_or(wait));
        }
        // A request that came too fast is no burden when it comes again at the right pace.
        if !failure.is_busy && !self.with_retries(RetryBudget::may_retry) {
            counter!(REFUSED_RETRIES_TOTAL, "provider" => self.target.name.to_owned()).increment(1);
            return (is_patient && !has_fallback).then(|| backoff.wait(u32::MAX, None));
        }
        Some(wait)
    }

    fn with_retries<T>(&self, act: impl FnOnce(&mut RetryBudget, Duration) -> T) -> T {
        let mut retries = self.remote.retries.lock().unwrap_or_else(PoisonError::into_inner);
        act(&mut retries, self.remote.clock.mono())
    }

    /// Takes what several requests in a row were told alike for a refusal of the account.
    fn weigh(&self, failure: Failure, outgoing: &Outgoing) -> Failure {
        if failure.kind != FailureKind::Refused
            || !self
                .remote
                .alike
                .refused(&outgoing.body.to_string(), &failure.detail)
        {
            return failure;
        }
        let detail = format!(
            "several consecutive requests were rejected with the same error, most recently: {failure}"
        );
        Failure {
            kind: FailureKind::Account,
            detail,
            ..failure
        }
    }

    fn too_late(&self) -> ModelError {
        let (timeout, attempts) = (self.target.config.timeout.duration(), self.progress.sent);
        let last = || self.last.as_ref().map(|last| format!("last failure: {last}"));
        // Neither a try nor an outage: its limits left nothing for this request.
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

    /// Notes the error for the provider's health, and returns it, or the switch to a fallback in its place.
    fn give_up(&self, error: ModelError) -> ModelError {
        self.remote.limiters.ended(Some(&error));
        match self
            .turns
            .fallback()
            .filter(|_| error.fault() == Fault::Transient)
        {
            Some(to) => ModelError::FallBack {
                from: self.request.model.clone(),
                to,
            },
            None => error,
        }
    }

    /// Returns a reply with the cost of a try that the provider accepted, and remembers the form that it accepted.
    fn bill(&self, tally: Tally, is_silent: bool, outgoing: &Outgoing) -> ModelReply {
        if let Some(dialect) = self.negotiation.learned() {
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
        if outgoing.limit < sent.answer_tokens_max {
            sent.to_mut().answer_tokens_max = outgoing.limit;
        }
        ModelReply {
            answer_tokens_max: Some(outgoing.limit),
            ..tally.bill(&sent, is_silent, self.target.facts.price.map(Price::from))
        }
    }

    /// A failed try costs tokens and money, but no step: retries must not use up a task's steps.
    fn paid_failure(
        &self,
        text: String,
        tally: Tally,
        outgoing: &Outgoing,
        next: AfterFailure,
    ) -> ModelReply {
        let billed = self.bill(tally, false, outgoing);
        ModelReply {
            text,
            stop: StopReason::Failed,
            cost: billed.cost.of_models(),
            after_failure: Some(Box::new(next)),
            ..billed
        }
    }

    fn reply(&self, answer: Answer, outgoing: &Outgoing) -> ModelReply {
        self.remote.alike.answered();
        self.remote.limiters.ended(None);
        let (request, model) = (self.request, &self.request.model);
        let is_silent = answer.text.is_empty() && answer.calls.is_empty() && answer.thought_bytes == 0;
        let billed = self.bill(answer.tally, is_silent, outgoing);
        let dropped = outgoing
            .dropped
            .iter()
            .map(|setting| ModelWarning::SettingDropped {
                model: model.clone(),
                setting: (*setting).to_owned(),
            });
        let truncated =
            answer.tally.tokens_in.is_some() && estimate::is_truncated(request, billed.usage.tokens_in);
        let truncated = truncated.then(|| ModelWarning::PromptTruncated { model: model.clone() });
        let is_unpriced = self.target.facts.price.is_none();
        let unpriced = is_unpriced.then(|| ModelWarning::Unpriced { model: model.clone() });
        // llama.cpp reports a response that it truncated as completed.
        let is_at_limit = answer.tally.tokens_out == Some(outgoing.limit.into());
        let is_cut =
            outgoing.kind == ProviderKind::Responses && answer.stop == StopReason::End && is_at_limit;
        ModelReply {
            stop: if is_cut { StopReason::Length } else { answer.stop },
            model: answer.model.unwrap_or(billed.model),
            tool_calls: calls::finished(request, answer.calls),
            text: answer.text,
            thought_bytes: answer.thought_bytes,
            state: answer.state.map(|value| ProviderState {
                provider: model.provider().to_owned(),
                value,
            }),
            has_schema: outgoing.optional.contains(&dialect::SCHEMA),
            warnings: dropped.chain(truncated).chain(unpriced).collect(),
            ..billed
        }
    }
}
