//! Tests of the whole gate, both as a single-job command and as a daemon configures it.

use anthill_contracts::job::budget::Amount;
use std::future::pending;
use std::pin::pin;
use std::time::Duration;

use anthill_contracts::ports::clock::{Clock, SystemClock, Timestamp};
use anthill_contracts::ports::model::Counted;
use anthill_contracts::ports::operations::Scope;
use anthill_contracts::ports::store::Store;
use anthill_kit::jobs::job_row;
use anthill_store::{SqliteStore, StoreOptions};
use futures::future::select;
use futures::{FutureExt as _, poll};
use tempfile::TempDir;
use tokio::sync::Semaphore;

use super::accounts::Budgets;
use super::disk::DiskQuotas;
use super::turns::{Awaited, Limit};
use super::under_way::Phase;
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

fn origin() -> Origin {
    Origin {
        tenant: TenantId::default(),
        job_id: JobId::new(1, 1),
        bundle: None,
        role: None,
        priority: 3,
        awaited: None,
    }
}

/// A gate over an empty store, and what is held back there.
fn gate(limits: TurnLimits) -> (Gate, Arc<Holds>, TempDir) {
    gate_with(limits, Trust::default())
}

fn gate_with(limits: TurnLimits, trust: Trust) -> (Gate, Arc<Holds>, TempDir) {
    let folder = tempfile::tempdir().expect("a folder");
    let clock: Arc<dyn Clock> = Arc::new(SystemClock::new());
    let store = SqliteStore::open(folder.path(), Arc::clone(&clock), StoreOptions::default());
    let store: Arc<dyn Store> = Arc::new(store.expect("it opens"));
    let holds = Arc::new(Holds::default());
    let disk = Disk::new(DiskQuotas::default(), Arc::clone(&store), Arc::clone(&clock));
    let gate = Gate::new(GateParts {
        holds: Arc::clone(&holds),
        turns: Arc::new(Turns::new(limits, Arc::clone(&clock))),
        under_way: Arc::new(UnderWay::new(Arc::clone(&clock))),
        workers: Arc::new(WorkerQueues::new(Arc::clone(&clock))),
        accounts: Arc::new(Accounts::new(Budgets::default(), store, clock)),
        disk: Arc::new(disk),
        levels: Arc::default(),
        models: Arc::default(),
        trust,
    });
    (gate, holds, folder)
}

fn hold(scope: Scope) -> Hold {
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
fn met(scope: Scope) -> Obstacle {
    Obstacle::Hold(hold(scope))
}

fn outlook(gate: &Gate, job: &JobRow) -> Outlook {
    gate.outlook(job).expect("it shares out")
}

#[tokio::test]
async fn an_open_gate_lets_everything_pass() {
    let gate = Gate::open();
    let origin = origin();
    let turn = gate.begin(&origin, true).await;
    assert!(matches!(turn, Ok(None)), "it has no turns");
    assert_eq!(gate.go_on(&origin, async { 7 }).await, Ok(7));
}

#[tokio::test]
async fn nothing_starts_while_the_lease_is_not_trusted() {
    let trust = Trust::new(Arc::new(SystemClock::new()));
    // A time that has passed, as a process finds it after a freeze.
    trust.set(Duration::from_nanos(1));
    let (gate, _holds, _folder) = gate_with(TurnLimits::default(), trust.clone());
    let origin = origin();
    let mut begin = pin!(gate.begin(&origin, true));
    let mut call = pin!(gate.call(&origin, "read", async { ToolOutput::failure("called") }));
    let mut write = pin!(gate.write(&origin, "send", async {}, async {}));
    assert!(
        poll!(&mut begin).is_pending() && poll!(&mut call).is_pending() && poll!(&mut write).is_pending()
    );
    trust.set(Duration::MAX);
    assert!(begin.await.is_ok() && call.await.is_ok() && write.await.is_ok());
}

#[tokio::test]
async fn a_kill_during_a_lapse_of_the_lease_stops_a_recorded_request() {
    let trust = Trust::new(Arc::new(SystemClock::new()));
    trust.set(Duration::MAX);
    let (gate, holds, _folder) = gate_with(TurnLimits::default(), trust.clone());
    let origin = Arc::new(origin());
    let model = "far/m".parse().expect("a name");
    let lapsed = &Semaphore::new(0);
    let trust = &trust;
    let asking = move |turns: Arc<dyn RequestTurns>| async move {
        let _place = turns.place().await;
        trust.set(Duration::ZERO);
        lapsed.add_permits(1);
        turns.on_record().await;
        Ok(ModelReply::default())
    };
    let kill_and_renew = async {
        lapsed.acquire().await.expect("it is never closed").forget();
        holds.set(hold(Scope::All));
        holds.cut_off(&hold(Scope::All));
        trust.set(Duration::MAX);
    };
    let (asked, ()) = tokio::join!(gate.ask(&origin, (&model, WORST), asking), kill_and_renew);
    let broken_off = asked.expect_err("it is not sent");
    assert!(broken_off.lost.is_none(), "nothing is charged");
}

#[tokio::test]
async fn what_waits_for_its_turn_is_let_go_when_it_is_held_back() {
    let (gate, holds, _folder) = gate(TurnLimits {
        agents_max: 1,
        ..TurnLimits::default()
    });
    let origin = origin();
    let _first = gate.begin(&origin, true).await.expect("a place is free");
    let mut second = pin!(gate.begin(&origin, true));
    assert!(poll!(&mut second).is_pending());
    holds.set(hold(Scope::All));
    let second = second.now_or_never().expect("it waits no longer");
    assert_eq!(second.err(), Some(Box::new(met(Scope::All))));
}

#[tokio::test]
async fn a_request_that_waits_for_another_one_is_let_go_when_it_is_held_back() {
    let (gate, holds, _folder) = gate(TurnLimits::default());
    let origin = Arc::new(origin());
    let model = "far/m".parse().expect("a name");
    let came = &Semaphore::new(0);
    let ask = || {
        let asking = move |turns: Arc<dyn RequestTurns>| async move {
            came.add_permits(1);
            let _next = turns.next().await;
            pending().await
        };
        Box::pin(gate.ask(&origin, (&model, WORST), asking))
    };
    let hold_back = async {
        let both = came.acquire_many(2).await;
        both.expect("it is never closed").forget();
        holds.set(hold(Scope::Provider("far".to_owned())));
    };
    let (ended, ()) = tokio::join!(select(ask(), ask()), hold_back);
    let (refused, other) = ended.factor_first();
    let obstacle = refused.err().map(|broken_off| broken_off.obstacle);
    assert_eq!(obstacle, Some(Box::new(met(Scope::Provider("far".to_owned())))));
    assert!(other.now_or_never().is_none(), "it has had its turn before");
}

/// What a provider was asked for counted as unspent when its agent was stopped, or an operator had cut it off.
#[tokio::test]
async fn a_request_that_is_cut_off_may_have_cost_all_that_it_can() {
    let (gate, holds, _folder) = gate(TurnLimits::default());
    let origin = Arc::new(origin());
    let model = "far/m".parse().expect("a name");
    let accounts = &gate.0.as_ref().expect("it has parts").accounts;
    let came = &Semaphore::new(0);
    let ask = |goes_out: bool| {
        let asking = move |turns: Arc<dyn RequestTurns>| async move {
            let _next = turns.next().await;
            let _place = turns.place().await;
            if goes_out {
                turns.on_record().await;
            }
            came.add_permits(1);
            pending().await
        };
        Box::pin(gate.ask(&origin, (&model, WORST), asking))
    };
    let reached = || Box::pin(async { came.acquire().await.expect("it is never closed").forget() });
    for (goes_out, cost) in [(false, 0), (true, 9)] {
        drop(select(ask(goes_out), reached()).await);
        let spent = accounts.common_statement().await.expect("a read");
        assert_eq!(spent.hour.usd_micro, cost, "it has gone out: {goes_out}");
    }
    let cut_off = async {
        reached().await;
        holds.cut_off(&hold(Scope::All));
    };
    let (asked, ()) = tokio::join!(ask(true), cut_off);
    let lost = asked.expect_err("it is cut off").lost.expect("its cost is told");
    assert_eq!((lost.cost.usd_micro, lost.counted), (9, Counted::Bound));
    let spent = accounts.common_statement().await.expect("a read");
    assert_eq!((spent.hour.usd_micro, spent.unknown.usd_micro), (18, 18));
}

#[tokio::test]
async fn a_job_is_told_what_it_waits_for() {
    let (gate, holds, _folder) = gate(TurnLimits {
        agents_max: 1,
        ..TurnLimits::default()
    });
    let loud = origin();
    let quiet = Origin {
        job_id: JobId::new(2, 2),
        ..origin()
    };
    let job = JobRow {
        job_id: quiet.job_id,
        ..job_row()
    };
    let _first = gate.begin(&loud, true).await.expect("a place is free");
    let mut second = pin!(gate.begin(&quiet, true));
    assert!(poll!(&mut second).is_pending());
    let told = outlook(&gate, &job);
    assert!(told.hold.is_none() && told.requests.is_empty(), "{told:?}");
    let [wait] = told.waits.as_slice() else {
        panic!("{told:?}")
    };
    assert_eq!((&wait.of, wait.standing.before), (&Awaited::Agent, 0));
    assert_eq!(wait.standing.limit, Limit::Places(1));
    holds.set(hold(Scope::Job(quiet.job_id)));
    assert_eq!(outlook(&gate, &job).hold, Some(hold(Scope::Job(quiet.job_id))));
}

#[tokio::test]
async fn a_request_is_known_as_long_as_it_is_made() {
    let (gate, _holds, _folder) = gate(TurnLimits::default());
    let origin = Arc::new(origin());
    let model = "far/m".parse().expect("a name");
    let job = JobRow {
        job_id: origin.job_id,
        ..job_row()
    };
    let phases = || -> Vec<Phase> {
        let requests = outlook(&gate, &job).requests;
        requests.into_iter().map(|request| request.phase).collect()
    };
    let asking = |turns: Arc<dyn RequestTurns>| async move {
        let next = turns.next().await;
        assert_eq!(phases(), [Phase::Provider]);
        let place = turns.place().await;
        drop(next);
        assert_eq!(phases(), [Phase::Out]);
        drop(place);
        assert_eq!(phases(), [Phase::Provider], "it waits for its next try");
        Err(ModelError::Unavailable {
            provider: "far".to_owned(),
            attempts: 1,
            detail: String::new(),
        })
    };
    let asked = gate.ask(&origin, (&model, WORST), asking);
    assert!(asked.await.is_ok_and(|reply| reply.is_err()));
    assert!(outlook(&gate, &job).requests.is_empty());
}
