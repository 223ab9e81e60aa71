//! Tests that a stalled runtime is detected from outside it, and that a failing component is named.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};

use anthill_contracts::id::{JobId, NodeId};
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::control::ControlChange;
use anthill_contracts::ports::operations::AuditEntry;
use anthill_contracts::ports::store::{AuditLogReport, JournalStore as _, StoreError};
use anthill_store::StoreOptions;
use futures::future::BoxFuture;
use tokio::runtime::Builder;

use super::*;

/// A clock that stands until a test moves it.
#[derive(Default)]
struct Hands(AtomicU64);

impl Hands {
    fn pass(&self, time: Duration) {
        self.0.fetch_add(time.as_secs(), Ordering::SeqCst);
    }
}

impl Clock for Hands {
    fn now(&self) -> Timestamp {
        Timestamp(1000 * self.0.load(Ordering::SeqCst))
    }

    fn mono(&self) -> Duration {
        Duration::from_secs(self.0.load(Ordering::SeqCst))
    }
}

fn watched() -> (Arc<Hands>, Vitals) {
    let clock = Arc::new(Hands::default());
    let vitals = Vitals::new(Arc::clone(&clock) as _);
    (clock, vitals)
}

/// What a deadlock or a long computation does to the daemon: its runtime runs nothing, and other threads go on.
#[test]
fn stalled_main_loop_is_reported_until_it_ticks() {
    let (clock, vitals) = watched();
    let runtime = Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .build()
        .expect("a runtime can be made");
    let mut probes = JoinSet::new();
    vitals.reset_probes(&[]);
    probes.spawn_on(vitals.clone().heartbeat_loop(), runtime.handle());
    let turn = || runtime.block_on(async { time::sleep(2 * TICK_INTERVAL).await });
    turn();
    clock.pass(TICK_AGE_MAX);
    assert_eq!(vitals.stall_reason(), None, "it may be busy");
    clock.pass(TICK_INTERVAL);
    assert_eq!(
        vitals.stall_reason().as_deref(),
        Some("the main loop has been stalled for 11 s")
    );
    turn();
    assert_eq!(vitals.stall_reason(), None);
}

#[test]
fn lifecycle_changes_show_in_health_immediately() {
    let (clock, vitals) = watched();
    clock.pass(TICK_INTERVAL);
    let check = |expected: &[&str]| {
        let health = vitals.health();
        assert_eq!(health.hindrances, expected);
        assert_eq!((health.up_ms, health.jobs), (1000, 0));
    };
    check(&["the daemon is starting"]);
    vitals.set_running();
    check(&[]);
    vitals.set_not_ready("the disk is full".to_owned());
    check(&["the disk is full"]);
    vitals.set_running();
    check(&[]);
    vitals.set_stopping();
    check(&["the daemon is stopping"]);
}

#[tokio::test(start_paused = true)]
async fn a_failing_component_is_reported_with_its_reason() {
    let (clock, vitals) = watched();
    vitals.reset_probes(&[ProbedComponent::Disk]);
    vitals.set_running();
    assert_eq!(vitals.unready_reasons(), ["no durable write has succeeded yet"]);

    // It works once, and then not any more, until it does again.
    let full = || Err(UserError::new(&codes::DISK_FULL, "no space"));
    let outcomes = Arc::new(Mutex::new(VecDeque::from([Ok(()), full(), full(), Ok(())])));
    let mut probes = JoinSet::new();
    probes.spawn(vitals.clone().probe_loop(ProbedComponent::Disk, move || {
        let mut outcomes = outcomes.lock().unwrap_or_else(PoisonError::into_inner);
        std::future::ready(outcomes.pop_front().unwrap_or(Ok(())))
    }));
    let round = || time::sleep(PROBE_INTERVAL);
    time::sleep(PROBE_INTERVAL / 2).await;
    assert_eq!(vitals.unready_reasons(), [""; 0]);
    round().await;
    clock.pass(PROBE_AGE_MAX);
    // The main loop turns; no test of that is meant here.
    vitals.state().last_tick = None;
    assert_eq!(vitals.unready_reasons(), [""; 0], "it may fail for a while");
    clock.pass(TICK_INTERVAL);
    let hindrances = vitals.unready_reasons();
    assert_eq!(hindrances.len(), 1);
    let expected = "no durable write has succeeded for 31 s: AH0203: the disk is full";
    assert!(hindrances[0].starts_with(expected), "{hindrances:?}");
    round().await;
    round().await;
    assert_eq!(vitals.unready_reasons(), [""; 0]);
}

/// One row, as a store would keep it.
#[derive(Default)]
struct Row(Mutex<Option<ControlRow>>);

impl ControlStore for Row {
    fn verify_trail(&self) -> BoxFuture<'_, Result<AuditLogReport, StoreError>> {
        unreachable!("this store has no audit log")
    }

    fn get(&self, _: ControlSpace, _: String) -> BoxFuture<'_, Result<Option<ControlRow>, StoreError>> {
        let row = self.0.lock().unwrap_or_else(PoisonError::into_inner).clone();
        Box::pin(std::future::ready(Ok(row)))
    }

    fn list(
        &self,
        _: ControlSpace,
        _: String,
        _: usize,
    ) -> BoxFuture<'_, Result<Vec<ControlRow>, StoreError>> {
        Box::pin(std::future::ready(Ok(Vec::new())))
    }

    fn swap(&self, space: ControlSpace, mut row: ControlRow) -> BoxFuture<'_, Result<bool, StoreError>> {
        let mut kept = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let version = kept.as_ref().map_or(0, |row| row.version);
        let is_written = space == ControlSpace::Probes && row.version == version;
        if is_written {
            row.version += 1;
            *kept = Some(row);
        }
        Box::pin(std::future::ready(Ok(is_written)))
    }

    fn remove(&self, _: ControlSpace, _: String, _: u64) -> BoxFuture<'_, Result<bool, StoreError>> {
        Box::pin(std::future::ready(Ok(false)))
    }

    fn record(&self, _: AuditEntry, _: Option<ControlChange>) -> BoxFuture<'_, Result<bool, StoreError>> {
        Box::pin(std::future::ready(Ok(false)))
    }
}

#[tokio::test]
async fn the_disk_probe_rewrites_one_row() {
    let clock = Hands::default();
    let row = Row::default();
    for version in 1..4_u64 {
        clock.pass(TICK_INTERVAL);
        probe_write(&row, &clock).await.expect("it can be written");
        let kept = row.get(ControlSpace::Probes, PROBE_ROW.to_owned()).await;
        let kept = kept.expect("it can be read").expect("it is there");
        assert_eq!(
            (kept.version, kept.value),
            (version, (1000 * version).to_be_bytes().to_vec())
        );
    }
}

/// The log said to start the daemon anew, which had the only copy of its jobs.
#[tokio::test]
async fn projection_probe_reports_a_deleted_journal() {
    let folder = tempfile::tempdir().expect("a folder");
    let clock = Arc::new(Hands::default());
    let store = SqliteStore::open(folder.path(), clock, StoreOptions::default()).expect("it opens");
    std::fs::remove_file(folder.path().join("journal.db")).expect("it is there");
    let lease = store.take_lease(JobId::new(1, 1), NodeId::new(1, 1)).await;
    lease.expect_err("the journal is gone");
    let told = loop {
        // The thread that writes them goes through a last round.
        if let Err(told) = probe_projector(&store).await {
            break told;
        }
    };
    assert_eq!(told.code, &codes::JOURNAL_GONE);
}
