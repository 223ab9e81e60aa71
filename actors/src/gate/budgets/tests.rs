//! Tests of calls that share a budget: whether they run, wait or are rejected, and for how long.

use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anthill_contracts::digest::Digest;
use anthill_contracts::id::{JobId, NodeId, StepId, TaskId};
use anthill_contracts::job::budget::{BudgetLimits, Usd};
use anthill_contracts::job::event::JobEvent;
use anthill_contracts::job::step::{StepKind, StepPhase, StepRecord};
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::cluster::{Coordinator as _, Departure, NodeCard};
use anthill_contracts::ports::model::TokenCountSource;
use anthill_kit::jobs::{append_frames, job_row};
use anthill_store::ownership::MemoryCoordinator;
use anthill_store::{ControlDb, SqliteStore, StoreOptions};
use futures::poll;
use serde_json::json;
use tempfile::TempDir;

use super::*;

const DAY_MS: u64 = 24 * 3_600_000;

/// A clock that is set by hand.
#[derive(Default)]
struct Hand(AtomicU64);

impl Clock for Hand {
    fn now(&self) -> Timestamp {
        Timestamp(self.0.load(Ordering::SeqCst))
    }

    fn mono(&self) -> Duration {
        Duration::from_millis(self.now().0)
    }
}

struct Bed {
    store: Arc<SqliteStore>,
    _folder: TempDir,
    clock: Arc<Hand>,
    acme: TenantId,
    shop: TenantId,
}

fn bed() -> Bed {
    let folder = tempfile::tempdir().expect("a folder");
    let clock = Arc::new(Hand::default());
    let store = SqliteStore::open(folder.path(), Arc::clone(&clock) as _, StoreOptions::default());
    let tenant = |name: &str| name.parse().expect("a tenant");
    Bed {
        store: Arc::new(store.expect("it opens")),
        _folder: folder,
        clock,
        acme: tenant("acme"),
        shop: tenant("shop"),
    }
}

impl Bed {
    /// Accounts in which `acme` may spend this many dollars a day.
    fn accounts(&self, dollars: u64) -> TenantBudgets {
        let day = BudgetLimits {
            usd: Some(Usd(usd(dollars).usd_micro)),
            ..BudgetLimits::default()
        };
        let budget = PeriodLimits {
            day,
            ..PeriodLimits::default()
        };
        let budgets = Budgets {
            tenants: [(self.acme.clone(), budget)].into(),
            ..Budgets::default()
        };
        TenantBudgets::new(
            budgets,
            Arc::clone(&self.store) as _,
            Arc::clone(&self.clock) as _,
        )
    }
}

fn usd(dollars: u64) -> Amount {
    Amount {
        usd_micro: dollars * 1_000_000,
        ..Amount::ZERO
    }
}

async fn draw<'a>(
    accounts: &'a TenantBudgets,
    tenant: &'a TenantId,
    dollars: u64,
) -> Result<BudgetReservation<'a>, Box<Blocker>> {
    let worst = WorstCase {
        amount: usd(dollars),
        priced: true,
        floor: None,
    };
    accounts.reserve_call(tenant, &ModelName::default(), worst).await
}

/// Refused, for a reason with these words.
#[track_caller]
fn check_refused(drawn: Result<BudgetReservation<'_>, Box<Blocker>>, words: &str) {
    let refused = drawn.err().expect("it is refused").to_string();
    assert!(refused.contains(words), "{refused}");
}

/// A job that has paused because a call of `acme` was refused.
fn paused(bed: &Bed, drawn: Result<BudgetReservation<'_>, Box<Blocker>>) -> JobRow {
    JobRow {
        tenant: bed.acme.clone(),
        obstacle: drawn.err(),
        ..job_row()
    }
}

/// Whether nothing but a person lets a paused job go on.
fn needs_person(job: &JobRow) -> bool {
    job.obstacle.as_deref().is_some_and(Blocker::needs_person)
}

#[tokio::test]
async fn a_call_waits_for_open_reservations_to_settle() {
    let bed = bed();
    let accounts = bed.accounts(10);
    let one = draw(&accounts, &bed.acme, 6).await.expect("it fits");
    let mut other = pin!(draw(&accounts, &bed.acme, 6));
    assert!(poll!(&mut other).is_pending(), "the first may cost too much");
    one.settle(usd(1), Amount::ZERO);
    drop(other.await.expect("it has cost little"));
    let third = draw(&accounts, &bed.acme, 9).await;
    third
        .expect("what was set aside is given back")
        .settle(usd(9), Amount::ZERO);
    let refused = draw(&accounts, &bed.acme, 1).await;
    check_refused(
        refused,
        "tenant `acme` for this day is exhausted: $10.00 of $10.00 spent, the next call may cost $1.00; the job resumes at \
         1970-01-02T00:00",
    );
    check_refused(draw(&accounts, &bed.acme, 11).await, "can never run");
    draw(&accounts, &bed.shop, 11)
        .await
        .expect("others are not concerned")
        .settle(usd(11), Amount::ZERO);
    bed.clock.0.store(DAY_MS, Ordering::SeqCst);
    draw(&accounts, &bed.acme, 10)
        .await
        .expect("another day has begun");
    let shop = accounts.statements().await.expect("a read")[&bed.shop];
    assert_eq!((shop.today, shop.month), (Amount::ZERO, usd(11)));
}

#[tokio::test]
async fn a_job_stays_paused_while_its_budget_is_used_up() {
    let bed = bed();
    let accounts = bed.accounts(10);
    let all = draw(&accounts, &bed.acme, 10).await;
    all.expect("it fits").settle(usd(10), Amount::ZERO);
    let job = paused(&bed, draw(&accounts, &bed.acme, 1).await);
    assert!(!needs_person(&job));
    assert!(
        bed.accounts(10).would_pause_again(&job),
        "another process knows it too"
    );
    assert!(
        !bed.accounts(11).would_pause_again(&job),
        "there is more to spend"
    );
    bed.clock.0.store(DAY_MS, Ordering::SeqCst);
    assert!(!accounts.would_pause_again(&job), "another day has begun");
}

/// Each hour it began its agents anew, to be refused the same call.
#[tokio::test]
async fn oversized_call_pauses_its_job_until_the_limit_changes() {
    let bed = bed();
    let accounts = bed.accounts(10);
    let job = paused(&bed, draw(&accounts, &bed.acme, 11).await);
    assert!(needs_person(&job));
    let told = job.obstacle.as_ref().expect("it is refused").to_string();
    assert!(told.contains("stays paused until the limit is raised"), "{told}");
    for day in [0, 1, 40] {
        bed.clock.0.store(day * DAY_MS, Ordering::SeqCst);
        assert!(accounts.would_pause_again(&job), "on day {day}");
    }
    for dollars in [1, 11, 100] {
        assert!(
            !bed.accounts(dollars).would_pause_again(&job),
            "a limit of {dollars}"
        );
    }
}

#[tokio::test]
async fn all_tenants_share_the_common_budget() {
    let bed = bed();
    let accounts = bed.accounts(10);
    let hour = BudgetLimits {
        tokens_out: Some(100),
        ..BudgetLimits::default()
    };
    let all = PeriodLimits {
        hour,
        ..PeriodLimits::default()
    };
    accounts.set_budgets(Budgets {
        all,
        ..Budgets::default()
    });
    let worst = WorstCase {
        amount: Amount {
            tokens_out: 60,
            ..Amount::ZERO
        },
        priced: false,
        floor: None,
    };
    let model = ModelName::default();
    let drawn = accounts.reserve_call(&bed.acme, &model, worst).await;
    drawn.expect("it fits").settle(worst.amount, Amount::ZERO);
    let refused = accounts.reserve_call(&bed.shop, &model, worst).await;
    // What others have spent is not told.
    check_refused(
        refused,
        "all tenants for this hour is exhausted: the limit is 100 tokens_out, the next call may cost 60 tokens_out",
    );
    let common = accounts.combined_statement().await.expect("a read");
    assert_eq!((common.hour, common.budget), (worst.amount, all));
}

#[tokio::test]
async fn only_a_dollar_budget_requires_a_price() {
    let bed = bed();
    let accounts = bed.accounts(10);
    let model = ModelName::default();
    let worst = WorstCase {
        amount: Amount::ZERO,
        priced: false,
        floor: None,
    };
    let free = accounts.reserve_call(&bed.shop, &model, worst).await;
    free.expect("it has no budget");
    check_refused(
        accounts.reserve_call(&bed.acme, &model, worst).await,
        "`models.prices`",
    );
}

/// The job of an earlier process.
const JOB: JobId = JobId::from_bytes([1; 16]);

fn submitted() -> JobEvent {
    let spec = json!({ "name": "ants", "goal": "Where do ants go?", "tenant": "acme" });
    JobEvent::JobSubmitted {
        spec: Arc::new(serde_json::from_value(spec).expect("a job")),
    }
}

/// A daemon was killed several times while a call was under way. Its provider was asked each time, and the account showed nothing.
#[tokio::test]
async fn unsettled_calls_count_at_their_possible_cost() {
    let bed = bed();
    let task_id = TaskId::derive(JOB, "read", None);
    let step_id = StepId::derive(task_id, 0);
    let amount = usd(3);
    let cost = usd(3);
    let reserved = || JobEvent::BudgetReserved {
        task_id,
        step_id,
        amount,
    };
    let asked = || JobEvent::StepAsked { task_id, step_id };
    let lost = JobEvent::StepLost {
        task_id,
        step_id,
        cost,
    };
    let released = JobEvent::BudgetReleased { task_id, step_id };
    let frames = [
        (vec![submitted(), reserved(), asked()], 3),
        // It is about to be asked again, and waits for its turn.
        (vec![lost, reserved()], 3),
        (vec![asked()], 6),
        (vec![released], 3),
    ];
    for (events, expected) in frames {
        append_frames(&*bed.store, JOB, [(events, Vec::new())]).await;
        let accounts = bed.accounts(10);
        let acme = accounts.statements().await.expect("a read")[&bed.acme];
        assert_eq!((acme.today, acme.unknown), (usd(expected), usd(expected)));
        check_refused(draw(&accounts, &bed.acme, 8).await, "is exhausted");
    }
}

#[tokio::test]
async fn spending_survives_a_restart() {
    let bed = bed();
    let task_id = TaskId::derive(JOB, "read", None);
    let step = StepRecord {
        step_id: StepId::derive(task_id, 0),
        seq: 0,
        phase: StepPhase::Work,
        round: 0,
        kind: StepKind::Model {
            model: "a/model".to_owned(),
            counted: TokenCountSource::Provider,
            alias: None,
        },
        request: Digest::of(b"request"),
        answer: Digest::of(b"answer"),
        cost: usd(8),
        details: None,
    };
    let frame = vec![submitted(), JobEvent::StepRecorded { task_id, step }];
    append_frames(&*bed.store, JOB, [(frame, Vec::new())]).await;
    let accounts = bed.accounts(10);
    check_refused(draw(&accounts, &bed.acme, 3).await, "$8.00 of $10.00 spent");
    draw(&accounts, &bed.acme, 2).await.expect("so much is left");
    let acme = accounts.statements().await.expect("a read")[&bed.acme];
    assert_eq!((acme.today, acme.month), (usd(8), usd(8)));
}

#[tokio::test]
async fn nodes_share_a_budget_and_reclaim_abandoned_chunks() {
    let bed = bed();
    let folder = tempfile::tempdir().expect("a folder");
    let control = Arc::new(ControlDb::open(folder.path()).expect("it opens"));
    let coordinator = Arc::new(MemoryCoordinator::default());
    let ids = [1, 2].map(|number| NodeId::new(0, number));
    let [one, two] = ids.map(|node_id| {
        coordinator
            .tables()
            .join(node_id, NodeCard::default())
            .expect("it joins");
        let accounts = bed.accounts(10);
        accounts.share_with_cluster(SharedStore {
            node_id,
            control: Arc::clone(&control) as _,
            coordinator: Arc::clone(&coordinator) as _,
            journals: Arc::clone(&bed.store) as _,
        });
        accounts
    });
    // Nothing exchanges chunks yet.
    assert!(
        poll!(pin!(draw(&one, &bed.shop, 99))).is_ready(),
        "it has no budget"
    );
    let calls = async {
        let held = draw(&one, &bed.acme, 6).await.expect("it fits");
        let mut waiting = pin!(draw(&two, &bed.acme, 6));
        let rest = tokio::select! {
            biased;
            _ = &mut waiting => panic!("the first node holds 6 of 10"),
            rest = draw(&two, &bed.acme, 4) => rest,
        };
        drop(rest.expect("the first node returns what it does not use"));
        // The call was never sent, so the journals charge nothing for it.
        coordinator
            .depart(ids[0], Departure::Left)
            .await
            .expect("it departs");
        waiting
            .await
            .expect("its chunk is free")
            .settle(usd(5), Amount::ZERO);
        check_refused(draw(&two, &bed.acme, 6).await, "day");
        drop(held);
    };
    tokio::select! {
        () = calls => {}
        () = one.run_chunk_exchange() => {}
        () = two.run_chunk_exchange() => {}
    }
}
