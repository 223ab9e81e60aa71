//! A parent job's link to a child job, for one run (until the child pauses or ends). It polls the child's journal and sends
//! the parent's orders to the node that hosts the child.

use std::sync::Arc;
use std::time::Duration;

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::ports::clock::Clock;
use anthill_contracts::ports::store::{Store, StoreError};
use futures::future::BoxFuture;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tracing::debug;

use super::budgeted_job::BudgetedJob;
use super::machine::{ChildOrder, ChildReport, LeadInput};

/// The minimum interval for polling the child's journal. It grows up to `POLL_MAX` while the child is inactive.
const POLL_MIN: Duration = Duration::from_millis(20);
const POLL_MAX: Duration = Duration::from_millis(500);

/// The period of inactivity after which the order is resent, so that the host checks that the child has a lead.
const CHECK_AFTER: Duration = Duration::from_secs(2);

/// The parent gives up after this many errors without a new frame.
const FAILURES_MAX: u32 = 20;

const PAGE_FRAMES: usize = 512;

/// Applies an order on the node that owns the child job, or on any node that can run it. Returns that node's name.
pub type ChildHost = Arc<dyn Fn(ChildOrder) -> BoxFuture<'static, Result<String, UserError>> + Send + Sync>;

/// Follows one run of a child job on behalf of its parent.
pub(crate) struct ChildLink<'a> {
    store: &'a dyn Store,
    host: Option<&'a ChildHost>,
    orders: watch::Receiver<Arc<ChildOrder>>,
    child: BudgetedJob,
    seq: u64,
    failures: u32,
}

impl<'a> ChildLink<'a> {
    pub(crate) fn new(
        store: &'a dyn Store,
        host: Option<&'a ChildHost>,
        orders: watch::Receiver<Arc<ChildOrder>>,
    ) -> Self {
        let child = BudgetedJob::new(orders.borrow().job_id);
        Self {
            store,
            host,
            orders,
            child,
            seq: 0,
            failures: 0,
        }
    }

    /// Reports the child's progress through `progress` until the run ends, then returns the final report.
    pub(crate) async fn follow(
        mut self,
        clock: &dyn Clock,
        progress: impl Fn(LeadInput) + Send,
    ) -> Result<LeadInput, UserError> {
        let mut applied: Option<(Arc<ChildOrder>, Duration)> = None;
        let mut changed_at = clock.mono();
        let since = |then| clock.mono().saturating_sub(then);
        let mut reported = None;
        let mut node = None;
        loop {
            let order = Arc::clone(&self.orders.borrow_and_update());
            if let Err(problem) = self.read().await {
                self.back_off(problem.into()).await?;
                continue;
            }
            let mut report = Box::new(ChildReport::new(&order, &self.child, self.seq, applied.is_some()));
            report.node.clone_from(&node);
            if report.is_final() {
                return Ok(LeadInput::Child(report));
            }
            let is_awaited = order.answers.iter().any(|answer| {
                report
                    .calls
                    .iter()
                    .any(|(call, _)| call.call_id == answer.call_id)
            });
            if reported.replace(self.seq) != Some(self.seq) {
                changed_at = clock.mono();
                progress(LeadInput::Child(report));
            }
            let is_due = |(last, at): &(Arc<ChildOrder>, Duration)| {
                !Arc::ptr_eq(last, &order)
                    || since(*at) > CHECK_AFTER && (is_awaited || since(changed_at) > CHECK_AFTER)
            };
            if applied.as_ref().is_none_or(is_due) {
                match self.send_order(&order, is_awaited).await {
                    Ok(name) => {
                        node = Some(name);
                        applied = Some((order, clock.mono()));
                    }
                    Err(problem) => self.back_off(problem).await?,
                }
                continue;
            }
            // Wait for the next order or the polling interval, whichever comes first.
            let _ = timeout(
                (since(changed_at) / 16).clamp(POLL_MIN, POLL_MAX),
                self.orders.changed(),
            )
            .await;
        }
    }

    async fn send_order(&self, order: &ChildOrder, has_answers: bool) -> Result<String, UserError> {
        let host = self
            .host
            .ok_or_else(|| UserError::new(&codes::DEFECT, "this node cannot run child jobs"))?;
        let mut order = order.clone();
        order.opening.retain(|_| self.seq == 0);
        order.answers.retain(|_| has_answers);
        host(order).await
    }

    async fn read(&mut self) -> Result<(), StoreError> {
        loop {
            let frames = match self
                .store
                .frames(self.child.job_id, self.seq + 1, PAGE_FRAMES)
                .await
            {
                Err(StoreError::NoJob { .. }) if self.seq == 0 => Vec::new(),
                frames => frames?,
            };
            let Some(last) = frames.last() else { return Ok(()) };
            self.seq = last.seq;
            self.failures = 0;
            for event in frames.iter().flat_map(|frame| &frame.events) {
                self.child.apply(event);
            }
        }
    }

    /// Sleeps before a retry, or returns the error after too many failures. Ownership changes and outages are retried
    /// indefinitely.
    async fn back_off(&mut self, problem: UserError) -> Result<(), UserError> {
        debug!(job_id = %self.child.job_id, %problem, "cannot reach a child job; retrying");
        let passing = [
            &codes::OWNER_CHANGED,
            &codes::FENCED,
            &codes::DATABASE_UNAVAILABLE,
            &codes::SERVER_BUSY,
        ];
        if !passing.contains(&problem.code) {
            self.failures += 1;
            if self.failures >= FAILURES_MAX {
                return Err(problem);
            }
        }
        sleep(POLL_MAX / 2).await;
        Ok(())
    }
}
