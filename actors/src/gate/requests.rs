//! Admission of a model request's tries. Each try waits to reach the head of its model's queue, and then for a provider
//! slot.
//!
//! The provider acquires both before each try and releases the slot afterwards. One slot is not held for the whole
//! request, because a request waiting for its model's rate limit or for an outage to end would then block requests to
//! other models.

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

/// The priority of a retry, which goes ahead of its tenant's first tries.
const REPEATED: u8 = 0;

/// The admission state of one model request.
pub(super) struct Waits {
    parts: Arc<GateParts>,
    origin: Arc<Origin>,
    model: ModelName,
    /// The maximum cost of a try, set once the tenant's budget has reserved it.
    reserved: OnceLock<Amount>,
    /// Whether the provider may have billed the request by now. A free provider never sets this.
    may_cost: AtomicBool,
    /// The priority of the next try.
    priority: AtomicU8,
    refusal: SetOnce<Box<Obstacle>>,
    noted: Arc<Noted>,
    /// Set if the request was aborted while its provider could bill it.
    is_cut_off: AtomicBool,
}

impl Waits {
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

    /// Records the budget reservation, just before the request is handed to its provider.
    pub(super) fn are_for_provider(&self, reserved: Amount) {
        self.reserved.get_or_init(|| reserved);
        self.noted.is_now(Phase::Provider);
    }

    /// Completes when a hold blocks the request. The slot that it is waiting for is then never granted.
    pub(super) async fn refused(&self) -> Box<Obstacle> {
        self.refusal.wait().await.clone()
    }

    /// Marks the request as aborted, and returns whether its provider may bill it.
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
                // An error means that a blocker is already set.
                let _ = self.refusal.set(refusal);
                pending().await
            }
        }
    }
}

impl RequestTurns for Waits {
    /// The reply is charged at the reserved worst case.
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
        // Journaling may have waited out an outage, so recheck the lease.
        let recording = async {
            self.parts.trust.wait().await;
            self.may_cost.store(true, Ordering::Relaxed);
        };
        recording.boxed()
    }

    fn tokens_out_max(&self) -> Option<u64> {
        self.reserved.get().map(|reserved| reserved.tokens_out)
    }

    /// Waits out outages, because a job that an outage pauses must be resumed manually.
    fn are_patient(&self) -> bool {
        true
    }
}

/// A model call with reserved budget. Dropping it before it is settled aborts it.
pub(super) struct Call<'a> {
    draw: Option<Draw<'a>>,
    waits: &'a Waits,
}

impl<'a> Call<'a> {
    pub(super) const fn new(draw: Draw<'a>, waits: &'a Waits) -> Self {
        Self {
            draw: Some(draw),
            waits,
        }
    }

    /// Charges the reply's cost, or releases the whole reservation if there is no reply.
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

/// Marks a request as sent for as long as it holds a provider slot. A request that must wait releases its slot.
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
