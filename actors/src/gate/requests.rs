//! Admission of a model request's tries. Each try waits to reach the head of its model's queue, and then for a provider
//! slot.
//!
//! The provider acquires both before each try and releases the slot afterwards. Holding the slot for the
//! whole request would let a request that waits for its model's rate limit, or for an outage to end, block
//! requests to other models.

use std::future::pending;
use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};
use std::sync::{Arc, OnceLock};

use anthill_contracts::id::ModelName;
use anthill_contracts::job::blocker::Blocker;
use anthill_contracts::job::budget::Amount;
use anthill_contracts::ports::model::{
    Billing, ModelReply, RequestPermit, RequestScheduler, StopReason, TokenCountSource, Usage,
};
use futures::FutureExt as _;
use futures::future::BoxFuture;
use tokio::sync::SetOnce;

use super::budgets::BudgetReservation;
use super::in_flight::{InFlightGuard, RequestPhase};
use super::{CallOrigin, Callee, GateParts};

/// The priority of a retry, which goes ahead of its tenant's first tries.
const RETRY_PRIORITY: u8 = 0;

pub(super) struct RequestAdmission {
    parts: Arc<GateParts>,
    origin: Arc<CallOrigin>,
    model: ModelName,
    /// The maximum cost of a try, set once the tenant's budget has reserved it.
    reserved: OnceLock<Amount>,
    /// Whether the provider may have billed the request by now. A free provider never sets this.
    may_cost: AtomicBool,
    /// The priority of the next try.
    priority: AtomicU8,
    blocker: SetOnce<Box<Blocker>>,
    in_flight: Arc<InFlightGuard>,
    /// Set if the request was aborted while its provider could bill it.
    is_billable_abort: AtomicBool,
}

impl RequestAdmission {
    pub(super) fn new(parts: &Arc<GateParts>, origin: &Arc<CallOrigin>, model: &ModelName) -> Self {
        Self {
            parts: Arc::clone(parts),
            origin: Arc::clone(origin),
            model: model.clone(),
            reserved: OnceLock::new(),
            may_cost: AtomicBool::new(false),
            priority: AtomicU8::new(origin.priority),
            blocker: SetOnce::new(),
            in_flight: Arc::new(parts.in_flight.track_request(origin.job_id, model)),
            is_billable_abort: AtomicBool::new(false),
        }
    }

    /// Records the budget reservation, just before the request is handed to its provider.
    pub(super) fn set_reserved(&self, reserved: Amount) {
        self.reserved.get_or_init(|| reserved);
        self.in_flight.set_phase(RequestPhase::AwaitingProvider);
    }

    /// Completes when a hold blocks the request. After that, the request never gets the slot that it is waiting for.
    pub(super) async fn wait_until_blocked(&self) -> Box<Blocker> {
        self.blocker.wait().await.clone()
    }

    /// Marks the request as aborted, and returns whether its provider may bill it.
    fn abort(&self) -> bool {
        let is_cut_off = self.in_flight.is_sent() && self.may_cost.load(Ordering::Relaxed);
        self.is_billable_abort.store(is_cut_off, Ordering::Relaxed);
        is_cut_off
    }

    async fn wait_unless_held<T>(&self, waiting: impl Future<Output = T> + Send) -> RequestPermit
    where
        T: Send + Sync + 'static,
    {
        let callee = Callee::Provider(self.model.provider());
        match self
            .parts
            .holds
            .wait_unless_held(&self.origin, Some(callee), waiting)
            .await
        {
            Ok(turn) => Box::new(turn),
            Err(rejection) => {
                // An error means that a blocker is already set.
                let _ = self.blocker.set(rejection);
                pending().await
            }
        }
    }
}

impl RequestScheduler for RequestAdmission {
    /// Returns the reply to record for an aborted request that may be billed. It is charged at the reserved
    /// worst case.
    fn lost(&self) -> Option<Box<ModelReply>> {
        let cost = *self
            .reserved
            .get()
            .filter(|_| self.is_billable_abort.load(Ordering::Relaxed))?;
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
            counted: TokenCountSource::Bound,
            ..ModelReply::default()
        }))
    }

    fn next(&self) -> BoxFuture<'_, RequestPermit> {
        let priority = self.priority.swap(RETRY_PRIORITY, Ordering::Relaxed);
        let waiting = self
            .parts
            .slots
            .acquire_queue_head(&self.origin, priority, &self.model);
        self.wait_unless_held(self.parts.lease.wait_after(waiting))
            .boxed()
    }

    fn place(&self) -> BoxFuture<'_, RequestPermit> {
        let placing = async {
            let place = self.parts.slots.acquire_provider(&self.origin, &self.model);
            let place = self.parts.lease.wait_after(place).await;
            (place, SentGuard::new(&self.in_flight))
        };
        self.wait_unless_held(placing).boxed()
    }

    fn on_record(&self) -> BoxFuture<'_, ()> {
        // Journaling may have waited out an outage, so recheck the lease.
        let recording = async {
            self.parts.lease.wait().await;
            self.may_cost.store(true, Ordering::Relaxed);
        };
        recording.boxed()
    }

    fn tokens_out_max(&self) -> Option<u64> {
        self.reserved.get().map(|reserved| reserved.tokens_out)
    }

    /// Always true: requests wait for an outage to end, because a job that pauses for an outage must be resumed manually.
    fn are_patient(&self) -> bool {
        true
    }
}

/// A model call with reserved budget. Dropping it before it is settled aborts it.
pub(super) struct ReservedCall<'a> {
    reservation: Option<BudgetReservation<'a>>,
    admission: &'a RequestAdmission,
}

impl<'a> ReservedCall<'a> {
    pub(super) const fn new(draw: BudgetReservation<'a>, admission: &'a RequestAdmission) -> Self {
        Self {
            reservation: Some(draw),
            admission,
        }
    }

    /// Charges the reply's cost, or releases the whole reservation if there is no reply.
    pub(super) fn settle(mut self, reply: Option<&ModelReply>) {
        if let Some((draw, reply)) = self.reservation.take().zip(reply) {
            draw.settle(reply.cost, reply.billing.at_bound);
        }
    }
}

impl Drop for ReservedCall<'_> {
    fn drop(&mut self) {
        if let Some(draw) = self.reservation.take().filter(|_| self.admission.abort()) {
            let reserved = draw.reserved();
            draw.settle(reserved, reserved);
        }
    }
}

/// Marks a request as sent for as long as it holds a provider slot. A request that must wait releases its slot.
struct SentGuard(Arc<InFlightGuard>);

impl SentGuard {
    fn new(guard: &Arc<InFlightGuard>) -> Self {
        guard.set_phase(RequestPhase::Sent);
        Self(Arc::clone(guard))
    }
}

impl Drop for SentGuard {
    fn drop(&mut self) {
        self.0.set_phase(RequestPhase::AwaitingProvider);
    }
}
