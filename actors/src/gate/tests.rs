//! Tests of the whole gate, both as a single-job command and as a daemon configures it.

use anthill_contracts::job::budget::Amount;
use std::future::pending;
use std::pin::pin;
use std::time::Duration;

use anthill_contracts::ports::clock::{Clock, SystemClock, Timestamp};
use anthill_contracts::ports::model::TokenCountSource;
use anthill_contracts::ports::operations::WorkScope;
use anthill_contracts::ports::store::Store;
use anthill_kit::jobs::job_row;
use anthill_store::{SqliteStore, StoreOptions};
use futures::future::select;
use futures::{FutureExt as _, poll};
use tempfile::TempDir;
use tokio::sync::Semaphore;

use super::budgets::Budgets;
use super::disk::DiskQuotas;
use super::in_flight::RequestPhase;
use super::slots::{BlockingLimit, SlotKind};
use super::*;

/// What a request may cost.
const WORST: WorstCase = WorstCase {
    amount: Amount {
        usd_micro: 9,
        ..Amount::ZERO
    },
    priced: true,
    floor: None,
};

fn origin() -> CallOrigin {
    CallOrigin {
        tenant: TenantId::default(),
        job_id: JobId::new(1, 1),
        bundle: None,
        role: None,
        priority: 3,
        has_budget_waiters: None,
    }
}

/// A gate over an empty store, and what is held back there.
fn gate(limits: ConcurrencyLimits) -> (Gate, Arc<HoldRegistry>, TempDir) {
    gate_with(limits, LeaseValidity::default())
}

fn gate_with(limits: ConcurrencyLimits, lease: LeaseValidity) -> (Gate, Arc<HoldRegistry>, TempDir) {
    let folder = tempfile::tempdir().expect("a folder");
    let clock: Arc<dyn Clock> = Arc::new(SystemClock::new());
    let store = SqliteStore::open(folder.path(), Arc::clone(&clock), StoreOptions::default());
    let store: Arc<dyn Store> = Arc::new(store.expect("it opens"));
    let holds = Arc::new(HoldRegistry::default());
    let disk = DiskQuotaTracker::new(DiskQuotas::default(), Arc::clone(&store), Arc::clone(&clock));
    let gate = Gate::new(GateParts {
        holds: Arc::clone(&holds),
        slots: Arc::new(SlotScheduler::new(limits, Arc::clone(&clock))),
        in_flight: Arc::new(InFlightTracker::new(Arc::clone(&clock))),
        workers: Arc::new(WorkerQueues::new(Arc::clone(&clock))),
        budgets: Arc::new(TenantBudgets::new(Budgets::default(), store, clock)),
        disk: Arc::new(disk),
        degradation: Arc::default(),
        models: Arc::default(),
        lease,
    });
    (gate, holds, folder)
}

fn hold(scope: WorkScope) -> Hold {
    Hold {
        scope,
        tenant: None,
        by: "key ops".to_owned(),
        because: String::new(),
        since: Timestamp(1),
        warning: None,
    }
}

/// What is told of such a hold.
fn met(scope: WorkScope) -> Blocker {
    Blocker::Hold(hold(scope))
}

fn outlook(gate: &Gate, job: &JobRow) -> GateStatus {
    gate.status(job).expect("it shares out")
}

#[tokio::test]
async fn an_open_gate_lets_everything_pass() {
    let gate = Gate::open();
    let origin = origin();
    let turn = gate.acquire_agent_slot(&origin, true).await;
    assert!(matches!(turn, Ok(None)), "it has no turns");
    assert_eq!(gate.run_unless_killed(&origin, async { 7 }).await, Ok(7));
}

#[tokio::test]
async fn nothing_starts_while_the_lease_is_not_trusted() {
    let trust = LeaseValidity::new(Arc::new(SystemClock::new()));
    // A time that has passed, as a process finds it after a freeze.
    trust.set(Duration::from_nanos(1));
    let (gate, _holds, _folder) = gate_with(ConcurrencyLimits::default(), trust.clone());
    let origin = origin();
    let mut begin = pin!(gate.acquire_agent_slot(&origin, true));
    let mut call = pin!(gate.call_tool(&origin, "read", async { ToolOutput::failure("called") }));
    let mut write = pin!(gate.write(&origin, "send", async {}, async {}));
    assert!(
        poll!(&mut begin).is_pending() && poll!(&mut call).is_pending() && poll!(&mut write).is_pending()
    );
    trust.set(Duration::MAX);
    assert!(begin.await.is_ok() && call.await.is_ok() && write.await.is_ok());
}

#[tokio::test]
async fn kill_during_a_lease_lapse_aborts_a_journaled_request() {
    let trust = LeaseValidity::new(Arc::new(SystemClock::new()));
    trust.set(Duration::MAX);
    let (gate, holds, _folder) = gate_with(ConcurrencyLimits::default(), trust.clone());
    let origin = Arc::new(origin());
    let model = "far/m".parse().expect("a name");
    let lapsed = &Semaphore::new(0);
    let trust = &trust;
    let asking = move |turns: Arc<dyn RequestScheduler>| async move {
        let _place = turns.place().await;
        trust.set(Duration::ZERO);
        lapsed.add_permits(1);
        turns.on_record().await;
        Ok(ModelReply::default())
    };
    let kill_and_renew = async {
        lapsed.acquire().await.expect("it is never closed").forget();
        holds.set(hold(WorkScope::All));
        holds.kill(&hold(WorkScope::All));
        trust.set(Duration::MAX);
    };
    let (asked, ()) = tokio::join!(gate.call_model(&origin, (&model, WORST), asking), kill_and_renew);
    let broken_off = asked.expect_err("it is not sent");
    assert!(broken_off.billable_reply.is_none(), "nothing is charged");
}

#[tokio::test]
async fn a_hold_aborts_the_wait_for_a_slot() {
    let (gate, holds, _folder) = gate(ConcurrencyLimits {
        agents_max: 1,
        ..ConcurrencyLimits::default()
    });
    let origin = origin();
    let _first = gate
        .acquire_agent_slot(&origin, true)
        .await
        .expect("a place is free");
    let mut second = pin!(gate.acquire_agent_slot(&origin, true));
    assert!(poll!(&mut second).is_pending());
    holds.set(hold(WorkScope::All));
    let second = second.now_or_never().expect("it waits no longer");
    assert_eq!(second.err(), Some(Box::new(met(WorkScope::All))));
}

#[tokio::test]
async fn a_hold_aborts_a_queued_request() {
    let (gate, holds, _folder) = gate(ConcurrencyLimits::default());
    let origin = Arc::new(origin());
    let model = "far/m".parse().expect("a name");
    let came = &Semaphore::new(0);
    let ask = || {
        let asking = move |turns: Arc<dyn RequestScheduler>| async move {
            came.add_permits(1);
            let _next = turns.next().await;
            pending().await
        };
        Box::pin(gate.call_model(&origin, (&model, WORST), asking))
    };
    let hold_back = async {
        let both = came.acquire_many(2).await;
        both.expect("it is never closed").forget();
        holds.set(hold(WorkScope::Provider("far".to_owned())));
    };
    let (ended, ()) = tokio::join!(select(ask(), ask()), hold_back);
    let (refused, other) = ended.factor_first();
    let obstacle = refused.err().map(|broken_off| broken_off.blocker);
    assert_eq!(
        obstacle,
        Some(Box::new(met(WorkScope::Provider("far".to_owned()))))
    );
    assert!(other.now_or_never().is_none(), "it has had its turn before");
}

/// What a provider was asked for counted as unspent when its agent was stopped, or an operator had cut it off.
#[tokio::test]
async fn request_aborted_after_sending_costs_its_worst_case() {
    let (gate, holds, _folder) = gate(ConcurrencyLimits::default());
    let origin = Arc::new(origin());
    let model = "far/m".parse().expect("a name");
    let accounts = &gate.0.as_ref().expect("it has parts").budgets;
    let came = &Semaphore::new(0);
    let ask = |goes_out: bool| {
        let asking = move |turns: Arc<dyn RequestScheduler>| async move {
            let _next = turns.next().await;
            let _place = turns.place().await;
            if goes_out {
                turns.on_record().await;
            }
            came.add_permits(1);
            pending().await
        };
        Box::pin(gate.call_model(&origin, (&model, WORST), asking))
    };
    let reached = || Box::pin(async { came.acquire().await.expect("it is never closed").forget() });
    for (goes_out, cost) in [(false, 0), (true, 9)] {
        drop(select(ask(goes_out), reached()).await);
        let spent = accounts.combined_statement().await.expect("a read");
        assert_eq!(spent.hour.usd_micro, cost, "it has gone out: {goes_out}");
    }
    let cut_off = async {
        reached().await;
        holds.kill(&hold(WorkScope::All));
    };
    let (asked, ()) = tokio::join!(ask(true), cut_off);
    let lost = asked
        .expect_err("it is cut off")
        .billable_reply
        .expect("its cost is told");
    assert_eq!((lost.cost.usd_micro, lost.counted), (9, TokenCountSource::Bound));
    let spent = accounts.combined_statement().await.expect("a read");
    assert_eq!((spent.hour.usd_micro, spent.unknown.usd_micro), (18, 18));
}

#[tokio::test]
async fn status_reports_what_a_job_waits_for() {
    let (gate, holds, _folder) = gate(ConcurrencyLimits {
        agents_max: 1,
        ..ConcurrencyLimits::default()
    });
    let loud = origin();
    let quiet = CallOrigin {
        job_id: JobId::new(2, 2),
        ..origin()
    };
    let job = JobRow {
        job_id: quiet.job_id,
        ..job_row()
    };
    let _first = gate
        .acquire_agent_slot(&loud, true)
        .await
        .expect("a place is free");
    let mut second = pin!(gate.acquire_agent_slot(&quiet, true));
    assert!(poll!(&mut second).is_pending());
    let told = outlook(&gate, &job);
    assert!(told.hold.is_none() && told.requests.is_empty(), "{told:?}");
    let [wait] = told.waits.as_slice() else {
        panic!("{told:?}")
    };
    assert_eq!((&wait.target, wait.position.ahead), (&SlotKind::Agent, 0));
    assert_eq!(wait.position.limit, BlockingLimit::Total(1));
    holds.set(hold(WorkScope::Job(quiet.job_id)));
    assert_eq!(
        outlook(&gate, &job).hold,
        Some(hold(WorkScope::Job(quiet.job_id)))
    );
}

#[tokio::test]
async fn status_tracks_the_phases_of_a_request() {
    let (gate, _holds, _folder) = gate(ConcurrencyLimits::default());
    let origin = Arc::new(origin());
    let model = "far/m".parse().expect("a name");
    let job = JobRow {
        job_id: origin.job_id,
        ..job_row()
    };
    let phases = || -> Vec<RequestPhase> {
        let requests = outlook(&gate, &job).requests;
        requests.into_iter().map(|request| request.phase).collect()
    };
    let asking = |turns: Arc<dyn RequestScheduler>| async move {
        let next = turns.next().await;
        assert_eq!(phases(), [RequestPhase::AwaitingProvider]);
        let place = turns.place().await;
        drop(next);
        assert_eq!(phases(), [RequestPhase::Sent]);
        drop(place);
        assert_eq!(
            phases(),
            [RequestPhase::AwaitingProvider],
            "it waits for its next try"
        );
        Err(ModelError::Unavailable {
            provider: "far".to_owned(),
            attempts: 1,
            detail: String::new(),
        })
    };
    let asked = gate.call_model(&origin, (&model, WORST), asking);
    assert!(asked.await.is_ok_and(|reply| reply.is_err()));
    assert!(outlook(&gate, &job).requests.is_empty());
}
