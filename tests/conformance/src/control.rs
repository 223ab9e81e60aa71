//! The conformance suite for control stores.

use std::sync::Arc;

use anthill_contracts::id::TenantId;
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::control::{AuditedControl, ControlChange, ControlRow, ControlSpace};
use anthill_contracts::ports::identity::Caller;
use anthill_contracts::ports::operations::AuditEntry;
use anthill_contracts::ports::store::{AuditLogReport, StoreError};

use ControlSpace::{Keys, Submissions};

/// The number of concurrent writers, and of increments by each.
const WRITERS: u64 = 4;
const COUNTS: u64 = 12;

/// Opens another handle on the same store, as a second process would.
pub type Open = Box<dyn Fn() -> Arc<dyn AuditedControl> + Send>;

/// Runs every case, each on an empty store.
pub async fn run(make: impl Fn() -> Open) {
    a_row_is_replaced_by_a_writer_that_has_read_it(make()).await;
    of_writers_at_the_same_time_one_wins(make()).await;
    rows_are_listed_by_their_names(make()).await;
    what_is_too_long_is_refused(make()).await;
    concurrent_writers_keep_the_audit_log_verifiable(make()).await;
    a_change_and_its_entry_are_stored_together(make()).await;
    entries_are_listed_by_tenant_and_expire(make()).await;
}

fn entry(tenant: Option<&str>, at: u64) -> AuditEntry {
    AuditEntry {
        tenant: tenant.map(|tenant| tenant.parse().expect("a tenant")),
        ..AuditEntry::new(
            (&Caller::owner(), Timestamp(at)),
            "pause",
            "a\0ä'",
            AuditEntry::DONE,
        )
    }
}

/// A conflict logs nothing, and an entry is returned as it was written.
pub async fn a_change_and_its_entry_are_stored_together(open: Open) {
    let store = open();
    let swap = |version| Some(ControlChange::Swap(Keys, row("a", version, b"value")));
    let remove = |version| Some(ControlChange::Remove(Keys, "a".to_owned(), version));
    let mut expected = Vec::new();
    for (at, change, number) in [
        (1, swap(0), Some(1)),
        (2, swap(0), None),
        (3, remove(7), None),
        (4, remove(1), Some(2)),
        (5, None, Some(3)),
    ] {
        let entry = entry(None, at);
        assert_eq!(
            store.record(entry.clone(), change).await,
            Ok(number.is_some()),
            "{at}"
        );
        expected.extend(number.map(|number| AuditEntry { number, ..entry }));
    }
    expected.reverse();
    assert_eq!(store.trail(None, None, 9).await, Ok(expected));
    assert_eq!(get(&store, "a").await, None);
}

/// Retention removes the oldest entries, keeps the chains verifiable, and reuses no number.
pub async fn entries_are_listed_by_tenant_and_expire(open: Open) {
    let store = open();
    for (at, tenant) in (1..).zip([Some("web"), Some("shop"), None, Some("web")]) {
        assert_eq!(store.record(entry(tenant, at), None).await, Ok(true));
    }
    let numbers = async |tenant: Option<&str>, before| {
        let tenant = tenant.map(|tenant| tenant.parse().expect("a tenant"));
        let entries = store.trail(tenant, before, 2).await.expect("a read");
        entries.iter().map(|entry| entry.number).collect::<Vec<_>>()
    };
    assert_eq!(numbers(None, None).await, [4, 3]);
    assert_eq!(numbers(None, Some(3)).await, [2, 1]);
    assert_eq!(numbers(Some("web"), Some(u64::MAX)).await, [4, 1]);
    assert_eq!(numbers(Some("web"), Some(4)).await, [1]);
    let head = store.verify_trail().await.expect("a read").head;
    for (before, entries) in [(1, 4), (3, 2), (9, 0)] {
        store.forget_trail(Timestamp(before)).await.expect("a write");
        let flaws = Vec::new();
        assert_eq!(
            store.verify_trail().await,
            Ok(AuditLogReport { entries, head, flaws })
        );
    }
    assert_eq!(store.record(entry(Some("web"), 9), None).await, Ok(true));
    assert_eq!(numbers(None, None).await, [5]);
    assert_eq!(store.verify_trail().await.expect("a read").flaws, [""; 0]);
}

/// Writers with their own connections append to the same chains.
pub async fn concurrent_writers_keep_the_audit_log_verifiable(open: Open) {
    let append = async |store: Arc<dyn AuditedControl>| {
        for count in 0..COUNTS {
            let mut entry = AuditEntry::new(
                (&Caller::owner(), Timestamp(count)),
                "reload",
                "",
                AuditEntry::DONE,
            );
            entry.tenant = (count % 2 == 0).then(TenantId::default);
            assert_eq!(store.record(entry, None).await, Ok(true));
        }
    };
    assert_eq!(open().verify_trail().await, Ok(AuditLogReport::default()));
    futures::future::join_all((0..WRITERS).map(|_| append(open()))).await;
    let report = open().verify_trail().await.expect("a read");
    assert_eq!((report.entries, report.flaws), (WRITERS * COUNTS, Vec::new()));
    assert!(report.head.is_some());
}

fn row(name: &str, version: u64, value: &[u8]) -> ControlRow {
    ControlRow {
        name: name.to_owned(),
        version,
        value: value.to_vec(),
    }
}

async fn get(store: &Arc<dyn AuditedControl>, name: &str) -> Option<ControlRow> {
    store.get(Keys, name.to_owned()).await.expect("a read")
}

async fn swap(store: &Arc<dyn AuditedControl>, row: ControlRow) -> bool {
    store.swap(Keys, row).await.expect("a write")
}

/// A write succeeds only if the row still has the version that the writer read, and increments that version.
pub async fn a_row_is_replaced_by_a_writer_that_has_read_it(open: Open) {
    let store = open();
    assert_eq!(get(&store, "a").await, None);
    assert!(!swap(&store, row("a", 1, b"early")).await, "it is not there yet");
    assert!(swap(&store, row("a", 0, b"one")).await);
    assert!(!swap(&store, row("a", 0, b"other")).await, "it is there already");
    assert_eq!(get(&store, "a").await, Some(row("a", 1, b"one")));
    assert!(swap(&store, row("a", 1, b"two")).await);
    for stale in [0, 1, 3, u64::MAX] {
        assert!(!swap(&store, row("a", stale, b"stale")).await, "{stale}");
        let removed = store.remove(Keys, "a".to_owned(), stale).await;
        assert_eq!(removed, Ok(false), "{stale}");
    }
    // What was acknowledged is there for all who look, now and later.
    let beside = open();
    assert_eq!(get(&beside, "a").await, Some(row("a", 2, b"two")));
    drop((store, beside));
    let store = open();
    assert_eq!(get(&store, "a").await, Some(row("a", 2, b"two")));
    assert_eq!(store.remove(Keys, "a".to_owned(), 2).await, Ok(true));
    assert_eq!(store.remove(Keys, "a".to_owned(), 2).await, Ok(false));
    assert_eq!(get(&store, "a").await, None);
}

/// Concurrent compare-and-swap increments of one counter lose no update.
pub async fn of_writers_at_the_same_time_one_wins(open: Open) {
    let writers = (0..WRITERS).map(|_| {
        let store = open();
        async move {
            for _ in 0..COUNTS {
                loop {
                    let known = get(&store, "count").await;
                    let mut next = known.unwrap_or_else(|| row("count", 0, &0_u64.to_be_bytes()));
                    let count = u64::from_be_bytes(next.value.as_slice().try_into().expect("a number"));
                    next.value = (count + 1).to_be_bytes().to_vec();
                    if swap(&store, next).await {
                        break;
                    }
                }
            }
        }
    });
    futures::future::join_all(writers).await;
    let total = WRITERS * COUNTS;
    let expected = row("count", total, &total.to_be_bytes());
    assert_eq!(get(&open(), "count").await, Some(expected));
}

/// Names are unique within a space, and are listed in order, in pages.
pub async fn rows_are_listed_by_their_names(open: Open) {
    let store = open();
    for name in ["b", "ä", "a/2", "a", "B", "B\0"] {
        assert!(swap(&store, row(name, 0, name.as_bytes())).await);
    }
    assert_eq!(store.swap(Submissions, row("a", 0, b"elsewhere")).await, Ok(true));
    let listed = async |after: &str, rows_max| {
        let rows = store
            .list(Keys, after.to_owned(), rows_max)
            .await
            .expect("a list");
        for row in &rows {
            assert_eq!((row.version, &*row.value), (1, row.name.as_bytes()));
        }
        rows.into_iter().map(|row| row.name).collect::<Vec<_>>()
    };
    assert_eq!(listed("", 9).await, ["B", "B\0", "a", "a/2", "b", "ä"]);
    assert_eq!(listed("", 2).await, ["B", "B\0"]);
    assert_eq!(listed("a", 2).await, ["a/2", "b"]);
    assert_eq!(listed("ä", 2).await, [""; 0]);
    let elsewhere = store.list(Submissions, String::new(), 9).await;
    assert_eq!(elsewhere, Ok(vec![row("a", 1, b"elsewhere")]));
}

/// Oversized names and values are rejected.
pub async fn what_is_too_long_is_refused(open: Open) {
    let store = open();
    let name_max = ControlRow::NAME_BYTES_MAX;
    let value_max = ControlRow::VALUE_BYTES_MAX;
    let longest = row(&"n".repeat(name_max), 0, &vec![7; value_max]);
    assert_eq!(store.swap(Keys, longest.clone()).await, Ok(true));
    assert_eq!(
        get(&store, &longest.name).await.map(|row| row.value),
        Some(longest.value)
    );
    for too_long in [
        row("", 0, b"nameless"),
        row(&"n".repeat(name_max + 1), 0, b""),
        row("a", 0, &vec![7; value_max + 1]),
    ] {
        let refused = store.swap(Keys, too_long).await;
        assert!(matches!(refused, Err(StoreError::Invalid { .. })), "{refused:?}");
    }
    assert!(swap(&store, row("a", 0, b"")).await, "the store goes on");
}
