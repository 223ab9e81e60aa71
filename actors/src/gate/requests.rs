//! What a request to a model waits for while its provider has it: to be the next one to its model, and a place at the provider.
//!
//! The provider asks for both before each try, and gives the place back after it. Rejected: a place for the whole of a request,
//! taken before the provider is asked. A request that waits for the rate of its model, or for the end of an outage, would keep
//! it from those to other models.

use std::future::pending;
use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};
use std::sync::{Arc, OnceLock};

use anthill_contracts::id::ModelName;
use anthill_contracts::job::budget::Amount;
use anthill_contracts::job::obstacle::Obstacle;
use anthill_contracts::ports::model::{
    Billing, Counted, ModelReply, RequestTurn, RequestTurns, StopReason, Usage,
};
use futures::FutureExt as _;
use futures::future::BoxFuture;
use tokio::sync::SetOnce;

use super::accounts::Draw;
use super::under_way::{Noted, Phase};
use super::{Callee, GateParts, Origin};

/// The priority of a request that has gone out before: it comes ahead of those of its tenant that have not.
const REPEATED: u8 = 0;

/// What one request waits for.
pub(super) struct Waits {
    parts: Arc<GateParts>,
    origin: Arc<Origin>,
    model: ModelName,
    /// The most that a try may cost, once its tenant has reserved that.
    reserved: OnceLock<Amount>,
    /// Whether the provider may have been paid by now. One that costs nothing never says so.
    may_cost: AtomicBool,
    /// That of its next try.
    priority: AtomicU8,
    refusal: SetOnce<Box<Obstacle>>,
    noted: Arc<Noted>,
    /// Set if it is aborted while its provider has it.
    is_cut_off: AtomicBool,
}

impl Waits {
    /// Those of a request that has not gone out yet.
    pub(super) fn new(parts: &Arc<GateParts>, origin: &Arc<Origin>, model: &ModelName) -> Self {
        Self {
            parts: Arc::clone(parts),
            origin: Arc::clone(origin),
            model: model.clone(),
            reserved: OnceLock::new(),
            may_cost: AtomicBool::new(false),
            priority: AtomicU8::new(origin.priority),
            refusal: SetOnce::new(),
            noted: Arc::new(parts.under_way.ask(origin.job_id, model)),
            is_cut_off: AtomicBool::new(false),
        }
    }

    /// The request is paid for, and its provider is about to be asked.
    pub(super) fn are_for_provider(&self, reserved: Amount) {
        self.reserved.get_or_init(|| reserved);
        self.noted.is_now(Phase::Provider);
    }

    /// Waits until the request is held back. What it waits for does not come then.
    pub(super) async fn refused(&self) -> Box<Obstacle> {
        self.refusal.wait().await.clone()
    }

    /// Notes that the request is aborted, and returns whether its provider may bill it.
    fn break_off(&self) -> bool {
        let is_cut_off = self.noted.is_out() && self.may_cost.load(Ordering::Relaxed);
        self.is_cut_off.store(is_cut_off, Ordering::Relaxed);
        is_cut_off
    }

    async fn unless_held<T>(&self, waiting: impl Future<Output = T> + Send) -> RequestTurn
    where
        T: Send + Sync + 'static,
    {
        let callee = Callee::Provider(self.model.provider());
        match self
            .parts
            .holds
            .unless_held(&self.origin, Some(callee), waiting)
            .await
        {
            Ok(turn) => Box::new(turn),
            Err(refusal) => {
                // An error means that there is a refusal already.
                let _ = self.refusal.set(refusal);
                pending().await
            }
        }
    }
}

impl RequestTurns for Waits {
    /// It is booked at its upper bound.
    fn lost(&self) -> Option<Box<ModelReply>> {
        let cost = *self
            .reserved
            .get()
            .filter(|_| self.is_cut_off.load(Ordering::Relaxed))?;
        Some(Box::new(ModelReply {
            text: "the request was aborted while in flight".to_owned(),
            stop: StopReason::Failed,
            usage: Usage {
                tokens_in: cost.tokens_in,
                tokens_out: cost.tokens_out,
                ..Usage::default()
            },
            cost,
            billing: Billing::bound(cost),
            model: self.model.name().to_owned(),
            counted: Counted::Bound,
            ..ModelReply::default()
        }))
    }

    fn next(&self) -> BoxFuture<'_, RequestTurn> {
        let priority = self.priority.swap(REPEATED, Ordering::Relaxed);
        let waiting = self.parts.turns.next(&self.origin, priority, &self.model);
        self.unless_held(self.parts.trust.after(waiting)).boxed()
    }

    fn place(&self) -> BoxFuture<'_, RequestTurn> {
        let placing = async {
            let place = self.parts.turns.place(&self.origin, &self.model);
            let place = self.parts.trust.after(place).await;
            (place, Out::new(&self.noted))
        };
        self.unless_held(placing).boxed()
    }

    fn on_record(&self) -> BoxFuture<'_, ()> {
        // The record may have taken as long as an outage.
        let recording = async {
            self.parts.trust.wait().await;
            self.may_cost.store(true, Ordering::Relaxed);
        };
        recording.boxed()
    }

    fn tokens_out_max(&self) -> Option<u64> {
        self.reserved.get().map(|reserved| reserved.tokens_out)
    }

    /// A job that pauses over an outage needs a person to go on with it.
    fn are_patient(&self) -> bool {
        true
    }
}

/// A request that is paid for. Dropped before its end, it is broken off.
pub(super) struct Call<'a> {
    draw: Option<Draw<'a>>,
    waits: &'a Waits,
}

impl<'a> Call<'a> {
    /// With what its tenant has set aside for it.
    pub(super) const fn new(draw: Draw<'a>, waits: &'a Waits) -> Self {
        Self {
            draw: Some(draw),
            waits,
        }
    }

    /// Books what it has cost.
    pub(super) fn settle(mut self, reply: Option<&ModelReply>) {
        if let Some((draw, reply)) = self.draw.take().zip(reply) {
            draw.settle(reply.cost, reply.billing.at_bound);
        }
    }
}

impl Drop for Call<'_> {
    fn drop(&mut self) {
        if let Some(draw) = self.draw.take().filter(|_| self.waits.break_off()) {
            let reserved = draw.reserved();
            draw.settle(reserved, reserved);
        }
    }
}

/// The time for which a provider has a request. One that has to wait gives its place back.
struct Out(Arc<Noted>);

impl Out {
    fn new(noted: &Arc<Noted>) -> Self {
        noted.is_now(Phase::Out);
        Self(Arc::clone(noted))
    }
}

impl Drop for Out {
    fn drop(&mut self) {
        self.0.is_now(Phase::Provider);
    }
}
