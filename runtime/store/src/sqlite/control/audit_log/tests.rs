//! Hash chains of the audit log: tampering is reported persistently, and retention does not count as tampering.

use anthill_contracts::ports::identity::Caller;
use anthill_contracts::ports::store::{AuditLogReport, StoreError};
use tempfile::TempDir;

use super::*;
use crate::sqlite::control::{ControlDb, TABLE as FACTS};
use crate::sqlite::directory::CONTROL_FILE;

/// The tenants of entries 1 to 7. Entry N has the time 10 N.
const TENANTS: [Option<&str>; 7] = [
    Some("web"),
    Some("shop"),
    None,
    Some("web"),
    Some("shop"),
    Some("web"),
    None,
];

/// Ways to tamper with the log, each with a part of the first flaw that is reported.
const TAMPERING: [(&str, &str); 17] = [
    (
        "UPDATE audit SET object = 'b' WHERE number = 4",
        "entry 4 is damaged",
    ),
    ("UPDATE audit SET at = 0 WHERE number <= 4", "entry 1 is damaged"),
    ("UPDATE audit SET at = -1 WHERE number = 1", "entry 1 is damaged"),
    (
        "UPDATE audit SET tenant = '' WHERE number = 3",
        "entry 3 is damaged",
    ),
    (
        "UPDATE audit SET tenant = 'shop' WHERE number = 6",
        "entry 6 is damaged",
    ),
    (
        "UPDATE audit SET link = x'' WHERE number = 7",
        "entry 7 does not continue",
    ),
    (
        "UPDATE audit SET number = 9 WHERE number = 6",
        "entry 9 does not continue",
    ),
    (
        "UPDATE audit SET number = -number WHERE number IN (1, 4); UPDATE audit SET number = 5 + number WHERE number < 0",
        "entry 1 does not continue",
    ),
    (
        "INSERT INTO audit SELECT 8, at, tenant, principal, command, object, outcome, hash, link FROM audit WHERE number = 6",
        "entry 8 does not continue",
    ),
    (
        "DELETE FROM audit WHERE number = 1",
        "entry 4 does not continue the chain of tenant `web`",
    ),
    ("DELETE FROM audit WHERE number = 4", "entry 6 does not continue"),
    (
        "DELETE FROM audit WHERE number = 7",
        "the newest entries of the daemon",
    ),
    (
        "DELETE FROM audit WHERE tenant = 'web'",
        "the newest entries of tenant `web`",
    ),
    (
        "DELETE FROM audit WHERE tenant = 'web'; DELETE FROM audit_chains WHERE name = 'web'",
        "7 entries were written, but the chains account for 4",
    ),
    (
        "DELETE FROM audit WHERE number = 6; UPDATE audit_chains SET state = json_set(state, '$.head', \
         (SELECT 'b3:' || lower(hex(link)) FROM audit WHERE number = 4)) WHERE name = 'web'",
        "entry 1 does not continue",
    ),
    ("DELETE FROM audit; DELETE FROM audit_chains", "the root"),
    (
        "DELETE FROM audit WHERE number = 4; PRAGMA user_version = 2",
        "entry 6 does not continue",
    ),
];

struct Log {
    folder: TempDir,
    conn: Connection,
}

impl Log {
    /// Creates a database of format 2 with the entries of [`TENANTS`].
    fn unchained() -> Self {
        let folder = tempfile::tempdir().expect("a folder");
        let conn = Connection::open(folder.path().join(CONTROL_FILE)).expect("the file opens");
        let log = Self { folder, conn };
        log.run(&format!(
            "PRAGMA synchronous = OFF; {FACTS} {TABLE} PRAGMA user_version = 2"
        ));
        for (number, tenant) in (1..).zip(TENANTS) {
            let entry = entry(tenant, 10 * number);
            let sql = "INSERT INTO audit VALUES (?1, ?2, ?3, ?4, 'key create', 'a', 'done', ?5)";
            let values = params![
                number,
                entry.at.0,
                tenant,
                entry.by,
                StoredAuditEntry::new(&entry).hash
            ];
            log.conn.execute(sql, values).expect("it is written");
        }
        log
    }

    /// Creates a current database with the same entries.
    fn chained() -> Self {
        let log = Self::unchained();
        log.run("DELETE FROM audit");
        log.open();
        for (number, tenant) in (1..).zip(TENANTS) {
            log.append(tenant, 10 * number);
        }
        log
    }

    fn open(&self) {
        ControlDb::open(self.folder.path()).expect("it opens");
    }

    fn run(&self, sql: &str) {
        self.conn.execute_batch(sql).expect("it runs");
    }

    fn append(&self, tenant: Option<&str>, at: u64) {
        execute_audited(&self.conn, Some(&entry(tenant, at)), |_| Ok(1)).expect("it is written");
    }

    fn forget(&self, before: u64) -> usize {
        remove_before(&self.conn, Timestamp(before)).expect("it is written")
    }

    fn report(&self) -> AuditLogReport {
        verify_audit_log(self.folder.path())
            .expect("a read")
            .expect("there is a log")
    }
}

fn entry(tenant: Option<&str>, at: u64) -> AuditEntry {
    let mut entry = AuditEntry::new(
        (&Caller::owner(), Timestamp(at)),
        "key create",
        "a",
        AuditEntry::DONE,
    );
    entry.tenant = tenant.map(|tenant| tenant.parse().expect("a tenant"));
    entry
}

#[test]
fn tampering_is_reported_until_its_period_has_expired() {
    for (sql, expected) in TAMPERING {
        let log = Log::chained();
        log.run(sql);
        let flaws = log.report().flaws;
        assert!(
            flaws.first().is_some_and(|flaw| flaw.contains(expected)),
            "{sql}: {flaws:?}"
        );
        let check = |after: &str| assert!(!log.report().flaws.is_empty(), "{sql}: hidden by {after}");
        log.open();
        check("a restart");
        log.forget(5);
        check("retention that has nothing to remove");
        for tenant in [Some("web"), Some("shop"), None] {
            log.append(tenant, 100);
            check("an append");
            retention::cap(&log.conn, tenant, 1).expect("it is written");
            check("the cap");
        }
        log.forget(75);
        check("retention of the affected entries");
        for at in [200, 300] {
            log.append(None, at);
            log.forget(at + 1);
        }
        assert_eq!(log.report().flaws, [""; 0], "{sql}");
    }
}

#[test]
fn retention_keeps_the_chain_valid_and_its_head() {
    let log = Log::chained();
    let head = log.report().head;
    let intact = |entries| AuditLogReport {
        entries,
        head,
        flaws: Vec::new(),
    };
    assert_eq!(log.forget(25), 2);
    assert_eq!(log.report(), intact(5));
    retention::cap(&log.conn, Some("web"), 1).expect("it is written");
    assert_eq!(log.report(), intact(4));
    assert_eq!(log.forget(1_000), 4);
    assert_eq!(log.report(), intact(0));
    log.append(Some("web"), 2_000);
    log.append(Some("web"), 2_000);
    let report = log.report();
    assert!(report.flaws.is_empty() && report.head != head, "{report:?}");
    log.run("DELETE FROM audit WHERE number = 8");
    assert!(
        log.report().flaws[0].starts_with("entry 9 "),
        "numbers are not reused"
    );
}

#[test]
fn migration_chains_the_entries_of_format_2() {
    let log = Log::unchained();
    let before = list(&log.conn, None, None, 9);
    let report = log.report();
    assert_eq!((report.entries, report.head, report.flaws), (7, None, Vec::new()));
    log.open();
    assert_eq!(log.report(), Log::chained().report());
    assert_eq!(list(&log.conn, None, None, 9), before);
}

#[test]
fn migration_accepts_gaps_and_keeps_damage() {
    let log = Log::unchained();
    log.run("DELETE FROM audit WHERE number IN (1, 2); UPDATE audit SET principal = 'x' WHERE number = 4");
    let damaged = ["entry 4 is damaged: it does not match its hash"];
    assert_eq!(log.report().flaws, damaged);
    log.open();
    log.append(Some("web"), 80);
    assert_eq!(log.report().flaws, damaged);
    let listed = list(&log.conn, None, Some(5), 1).expect("a read");
    assert_eq!(listed[0].outcome, "this entry is damaged");
}

#[test]
fn missing_log_is_reported_only_if_it_once_existed() {
    for table in ["audit", "audit_chains"] {
        let log = Log::chained();
        log.run(&format!("DROP TABLE {table}"));
        assert_eq!(
            log.report().flaws,
            ["a table of the audit log was changed or removed"]
        );
    }
    let log = Log::chained();
    log.run("PRAGMA user_version = 99");
    assert!(matches!(
        verify_audit_log(log.folder.path()),
        Err(StoreError::TooNew { .. })
    ));
    std::fs::remove_file(log.folder.path().join(CONTROL_FILE)).expect("it is removed");
    assert_eq!(log.report().flaws, ["`control.db` was removed"]);
    let empty = tempfile::tempdir().expect("a folder");
    assert_eq!(verify_audit_log(empty.path()), Ok(None));
    assert_eq!(std::fs::read_dir(empty.path()).expect("it is listed").count(), 0);
}
