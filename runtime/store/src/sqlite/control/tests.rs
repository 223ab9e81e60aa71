//! The control database: conformance, file permissions, corruption and crash recovery.

use std::os::unix::fs::PermissionsExt as _;

use anthill_conformance as conformance;
use anthill_contracts::ports::identity::Caller;

use super::*;
use crate::control::audit_log::{CAP_CHECK_INTERVAL, ENTRIES_MAX};
use crate::testing::{acknowledge, start_writer, told_dir};

fn open(dir: &Path) -> ControlDb {
    ControlDb::open(dir).expect("it opens")
}

fn row(name: &str, version: u64) -> ControlRow {
    ControlRow {
        name: name.to_owned(),
        version,
        value: vec![7; 40],
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn control_db_conforms() {
    let folders = tempfile::tempdir().expect("a folder");
    let count = std::cell::Cell::new(0);
    conformance::control::run(|| {
        count.set(count.get() + 1);
        let dir = folders.path().join(count.get().to_string());
        Box::new(move || -> Arc<dyn AuditedControl> { Arc::new(open(&dir)) })
    })
    .await;
}

/// Other engines count on these numbers as well.
#[test]
fn row_size_limits_are_fixed() {
    assert_eq!(ControlRow::NAME_BYTES_MAX, 512);
    assert_eq!(ControlRow::VALUE_BYTES_MAX, 65_536);
    with_next_version(row(&"n".repeat(ControlRow::NAME_BYTES_MAX), 0)).expect("it fits");
    with_next_version(row(&"n".repeat(ControlRow::NAME_BYTES_MAX + 1), 0)).expect_err("it does not");
}

#[tokio::test]
async fn files_are_accessible_only_to_their_owner() {
    let folder = tempfile::tempdir().expect("a folder");
    let dir = folder.path().join("deep/data");
    let db = open(&dir);
    assert_eq!(db.swap(ControlSpace::Keys, row("a", 0)).await, Ok(true));
    for text in ["first", "second"] {
        let file = ControlDb::save_admin_key(&dir, text).expect("it is written");
        assert_eq!(
            fs::read_to_string(file).expect("it is there"),
            format!("{text}\n")
        );
    }
    let mode = |path: &Path| fs::metadata(path).expect("it exists").permissions().mode() & 0o777;
    assert_eq!(mode(&dir), 0o700);
    let mut names = Vec::new();
    for entry in fs::read_dir(&dir).expect("it is read") {
        let entry = entry.expect("an entry");
        assert_eq!(mode(&entry.path()), 0o600, "{entry:?}");
        names.push(entry.file_name());
    }
    assert!(names.contains(&ADMIN_KEY_FILE.into()), "{names:?}");
    assert!(!names.contains(&ADMIN_KEY_TEMP_FILE.into()), "{names:?}");
}

/// Each of them finds no file, and none may put its own in the place of another one's.
#[tokio::test]
async fn concurrent_creation_loses_no_rows() {
    let folder = tempfile::tempdir().expect("a folder");
    let mut opening = tokio::task::JoinSet::new();
    for _ in 0..8 {
        let dir = folder.path().to_owned();
        opening.spawn_blocking(move || open(&dir));
    }
    let opened = opening.join_all().await;
    for (number, db) in opened.iter().enumerate() {
        let written = db.swap(ControlSpace::Keys, row(&number.to_string(), 0)).await;
        assert_eq!(written, Ok(true));
    }
    let kept = open(folder.path())
        .list(ControlSpace::Keys, String::new(), 10)
        .await;
    assert_eq!(kept.expect("they are read").len(), opened.len());
}

#[tokio::test]
async fn tampered_row_is_reported_as_corrupt() {
    let folder = tempfile::tempdir().expect("a folder");
    let db = open(folder.path());
    for name in ["good", "bad"] {
        assert_eq!(db.swap(ControlSpace::Keys, row(name, 0)).await, Ok(true));
    }
    let tamper = Connection::open(folder.path().join(CONTROL_FILE)).expect("the file opens");
    let changed = tamper.execute("UPDATE facts SET value = x'00' WHERE name = 'bad'", []);
    assert_eq!(changed, Ok(1));
    let refused = db.get(ControlSpace::Keys, "bad".to_owned()).await;
    let Err(StoreError::Corrupt { detail }) = refused else {
        panic!("{refused:?}")
    };
    assert!(detail.ends_with("`keys/bad`"), "{detail}");
    assert_eq!(
        db.get(ControlSpace::Keys, "good".to_owned()).await,
        Ok(Some(row("good", 1)))
    );
    let listed = db.list(ControlSpace::Keys, String::new(), 9).await;
    let damaged = ControlRow {
        value: Vec::new(),
        ..row("bad", 1)
    };
    assert_eq!(listed, Ok(vec![damaged, row("good", 1)]), "it hides no other one");
    assert_eq!(db.remove(ControlSpace::Keys, "bad".to_owned(), 1).await, Ok(true));
}

#[tokio::test]
async fn writes_resume_after_a_full_disk() {
    let folder = tempfile::tempdir().expect("a folder");
    let db = open(folder.path());
    assert_eq!(db.swap(ControlSpace::Keys, row("a", 0)).await, Ok(true));
    let large = ControlRow {
        value: vec![7; ControlRow::VALUE_BYTES_MAX],
        ..row("b", 0)
    };
    {
        // The engine takes no bound below what there is, and lets the file grow no more.
        let open = db.connection.lock().unwrap_or_else(PoisonError::into_inner);
        let bounded = open
            .conn
            .pragma_update_and_check(None, "max_page_count", 1, |_| Ok(()));
        bounded.expect("it is bounded");
    }
    let full = db.swap(ControlSpace::Keys, large.clone()).await;
    assert!(matches!(full, Err(StoreError::DiskFull { .. })), "{full:?}");
    assert_eq!(db.swap(ControlSpace::Keys, large).await, Ok(true));
    let kept = db.get(ControlSpace::Keys, "a".to_owned()).await;
    assert_eq!(kept, Ok(Some(row("a", 1))));
}

#[test]
fn newer_database_is_rejected() {
    let folder = tempfile::tempdir().expect("a folder");
    drop(open(folder.path()));
    let newer = Connection::open(folder.path().join(CONTROL_FILE)).expect("the file opens");
    newer
        .pragma_update(None, "user_version", FORMAT + 1)
        .expect("it is written");
    let refused = ControlDb::open(folder.path()).err();
    assert!(matches!(refused, Some(StoreError::TooNew { .. })), "{refused:?}");
}

fn entry(tenant: Option<&str>, at: u64) -> AuditEntry {
    let by = (&Caller::owner(), Timestamp(at));
    let mut entry = AuditEntry::new(by, "key create", "a", AuditEntry::DONE);
    entry.tenant = tenant.map(|tenant| tenant.parse().expect("a tenant"));
    entry
}

/// Else a key could be there that no caller has made, or one be on record that never was.
#[tokio::test]
async fn change_rolls_back_if_its_audit_entry_fails() {
    let folder = tempfile::tempdir().expect("a folder");
    let db = open(folder.path());
    let swap = |version| Some(ControlChange::Swap(ControlSpace::Keys, row("a", version)));
    {
        let open = db.connection.lock().unwrap_or_else(PoisonError::into_inner);
        open.conn.execute("DROP TABLE audit", []).expect("it is gone");
    }
    db.record(entry(None, 6), swap(0))
        .await
        .expect_err("it has no place");
    assert_eq!(db.get(ControlSpace::Keys, "a".to_owned()).await, Ok(None));
}

#[tokio::test]
async fn audit_entries_are_pruned_by_age_and_count() {
    let folder = tempfile::tempdir().expect("a folder");
    let db = open(folder.path());
    for (at, tenant) in (1..).zip([Some("web"), Some("shop"), None, Some("web")]) {
        assert_eq!(db.record(entry(tenant, at), None).await, Ok(true));
    }
    let told = async |tenant: Option<&str>, before| {
        let tenant = tenant.map(|tenant| tenant.parse().expect("a tenant"));
        let entries = db.trail(tenant, before, 2).await.expect("it is read");
        entries.iter().map(|entry| entry.number).collect::<Vec<_>>()
    };
    {
        let open = db.connection.lock().unwrap_or_else(PoisonError::into_inner);
        let fill = "WITH RECURSIVE known(place) AS (VALUES (3) UNION ALL SELECT place + 1 FROM known WHERE place < ?1) \
                    INSERT INTO audit (number, at, tenant, principal, command, object, outcome, hash) \
                    SELECT place + ?2, 9, 'web', '', '', '', '', x'' FROM known";
        // The next entry is one that has them counted.
        let numbers = [i64::from(ENTRIES_MAX), CAP_CHECK_INTERVAL - 1];
        open.conn.execute(fill, numbers).expect("it is full");
    }
    assert_eq!(db.record(entry(Some("web"), 9), None).await, Ok(true));
    assert_eq!(told(Some("web"), Some(5)).await, [4], "the oldest one has gone");
    assert_eq!(told(Some("shop"), None).await, [2]);
    db.forget_trail(Timestamp(4)).await.expect("it is written");
    assert_eq!(told(None, Some(5)).await, [4]);
    db.forget_trail(Timestamp(10)).await.expect("it is written");
    assert_eq!(told(None, None).await, [0; 0]);
}

#[test]
fn long_audit_texts_are_truncated() {
    let object = "n".repeat(AuditEntry::TEXT_CHARS_MAX + 1);
    let entry = AuditEntry::new(
        (&Caller::owner(), Timestamp(0)),
        "reload",
        &object,
        AuditEntry::DONE,
    );
    assert_eq!(entry.object.len(), AuditEntry::TEXT_CHARS_MAX);
}

/// The log would grow for ever: a daemon writes a fact every few seconds, to see that it can.
#[tokio::test]
async fn wal_is_checkpointed_repeatedly() {
    let folder = tempfile::tempdir().expect("a folder");
    let db = open(folder.path());
    let value = vec![7; ControlRow::VALUE_BYTES_MAX];
    for version in 0..3 * CHECKPOINT_BYTES / value.len() as u64 {
        let row = ControlRow {
            name: "probe".to_owned(),
            version,
            value: value.clone(),
        };
        assert_eq!(db.swap(ControlSpace::Probes, row).await, Ok(true));
    }
    let log = fs::metadata(folder.path().join(format!("{CONTROL_FILE}-wal"))).expect("there is a log");
    assert!(log.len() < 2 * CHECKPOINT_BYTES, "{} bytes", log.len());
}

/// The other process: says `ack VERSION` after each write that was acknowledged.
#[tokio::test]
#[ignore = "started by `acknowledged_writes_survive_a_kill`"]
async fn writer_that_is_killed() {
    let db = open(&told_dir());
    let known = db.get(ControlSpace::Keys, "a".to_owned()).await.expect("a read");
    for version in known.map_or(0, |row| row.version).. {
        assert_eq!(db.swap(ControlSpace::Keys, row("a", version)).await, Ok(true));
        acknowledge(&(version + 1));
    }
}

#[tokio::test]
async fn acknowledged_writes_survive_a_kill() {
    let folder = tempfile::tempdir().expect("a folder");
    // The daemon beside it has the file open all the time.
    let db = open(folder.path());
    let mut acknowledged = 0;
    for _ in 0..3 {
        let writer = "sqlite::control::tests::writer_that_is_killed";
        let (mut child, acks) = start_writer(writer, folder.path());
        for (count, version) in acks.enumerate() {
            acknowledged = version.parse::<u64>().expect("a version");
            if count == 10 {
                child.kill().expect("it is killed");
            }
        }
        child.wait().expect("it is gone");
        let found = db.get(ControlSpace::Keys, "a".to_owned()).await.expect("a read");
        let version = found.expect("it was written").version;
        assert!(version >= acknowledged, "{version} is older than {acknowledged}");
    }
    assert!(acknowledged > 30, "it did write: {acknowledged}");
}

/// Holds and keys were acknowledged into a file that had been deleted, and the next start began without any.
#[tokio::test]
async fn deleted_file_is_recreated_or_reported_missing() {
    for deleted in [&[""][..], &["", "-wal", "-shm"]] {
        let folder = tempfile::tempdir().expect("a folder");
        let delete = || {
            for end in deleted {
                directory::remove_if_exists(&folder.path().join(format!("{CONTROL_FILE}{end}")))
                    .expect("it can be removed");
            }
        };
        let db = open(folder.path());
        let beside = open(folder.path());
        assert_eq!(db.swap(ControlSpace::Keys, row("before", 0)).await, Ok(true));
        delete();
        assert_eq!(db.swap(ControlSpace::Keys, row("after", 0)).await, Ok(true));
        assert_eq!(beside.swap(ControlSpace::Keys, row("beside", 0)).await, Ok(true));
        drop((db, beside));
        let rows = open(folder.path())
            .list(ControlSpace::Keys, String::new(), 9)
            .await;
        let names: Vec<String> = rows
            .expect("it is read")
            .into_iter()
            .map(|row| row.name)
            .collect();
        assert_eq!(names, ["after", "before", "beside"], "{deleted:?}");

        delete();
        let refused = ControlDb::open(folder.path()).err();
        assert!(matches!(refused, Some(StoreError::Corrupt { .. })), "{refused:?}");
        fs::remove_file(folder.path().join("control.lock")).expect("it is there");
        open(folder.path());
    }
}

#[tokio::test]
async fn cached_rows_follow_every_write() {
    let folder = tempfile::tempdir().expect("a folder");
    let db = open(folder.path());
    let space = ControlSpace::ConversationLogs;
    assert_eq!(db.get(space, "a".to_owned()).await, Ok(None));
    for (version, is_written, stored) in [(0, true, 1), (1, true, 2), (0, false, 2)] {
        assert_eq!(db.swap(space, row("a", version)).await, Ok(is_written));
        assert_eq!(db.get(space, "a".to_owned()).await, Ok(Some(row("a", stored))));
    }
    assert_eq!(db.remove(space, "a".to_owned(), 2).await, Ok(true));
    assert_eq!(db.get(space, "a".to_owned()).await, Ok(None));
}
