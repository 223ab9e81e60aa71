//! The control store on a real server: conformance, commits with an unknown outcome, tampering and import.

use std::sync::Arc;
use std::time::Duration;

use anthill_conformance as conformance;
use anthill_contracts::ports::identity::Caller;
use anthill_kit::postgres::{Postgres, with_hosts};
use anthill_kit::tcp_proxy::TcpProxy;
use anthill_store::ControlDb;

use super::*;
use crate::DatabaseUrl;
use ControlSpace::{Keys, Submissions};

fn parsed(url: &str) -> DatabaseUrl {
    DatabaseUrl::parse(url).expect("a URL")
}

async fn connect(url: &str) -> PgControl {
    PgControl::new(Database::connect(&parsed(url)).await.expect("it connects"))
}

fn row(name: &str, version: u64) -> ControlRow {
    ControlRow {
        name: name.to_owned(),
        version,
        value: vec![7],
    }
}

fn entry(at: u64) -> AuditEntry {
    AuditEntry {
        tenant: at.is_multiple_of(2).then(TenantId::default),
        ..AuditEntry::new(
            (&Caller::owner(), Timestamp(at)),
            "pause",
            "all",
            AuditEntry::DONE,
        )
    }
}

/// Empties the tables, which is faster than a new database.
fn clear(server: &Postgres) {
    let sql = "DELETE FROM anthill.control; DELETE FROM anthill.audit; DELETE FROM anthill.audit_chains;
               DELETE FROM anthill.versions; UPDATE anthill.audit_revision SET revision = 0";
    server.psql(&server.url(), sql);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn control_store_conforms_and_survives_faults() {
    let Some(server) = Postgres::start() else { return };
    let control = connect(&server.url()).await;
    conformance::control::run(|| {
        clear(&server);
        let db = control.db.clone();
        Box::new(move || Arc::new(PgControl::new(db.clone())))
    })
    .await;
    clear(&server);
    a_write_whose_reply_is_lost_counts_once(&server, &control).await;
    clear(&server);
    retention_keeps_tampering_reported(&server, &control).await;
    clear(&server);
    an_import_replaces_an_earlier_one_but_not_a_cluster(&control).await;
}

async fn a_write_whose_reply_is_lost_counts_once(server: &Postgres, beside: &PgControl) {
    let proxy = TcpProxy::start([server.address()]);
    let control = connect(&with_hosts(&server.url(), &[proxy.address()])).await;
    let control = PgControl::new(control.db.patient());
    let change = RowChange::new(ControlChange::Swap(Keys, row("a", 0))).expect("it fits");
    let log = LogChange {
        revision: Some(0),
        added: vec![StoredAuditEntry::new(&entry(1))],
        ..LogChange::default()
    };
    proxy.drop_replies();
    let interfering = async {
        // Another node removes the row before the retry, which must not write it again.
        while beside.remove(Keys, "a".to_owned(), 1).await != Ok(true) {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        proxy.heal();
    };
    let (outcome, ()) = tokio::join!(control.write(change.as_ref(), &log), interfering);
    assert_eq!(outcome, Ok(ControlWriteOutcome::Written));
    assert_eq!(control.get(Keys, "a".to_owned()).await, Ok(None));
    assert_eq!(control.trail(None, None, 9).await.expect("a read").len(), 1);
    // Neither a conflict nor an unwatched space raises the control version.
    assert_eq!(control.swap(Keys, row("a", 5)).await, Ok(false));
    assert_eq!(control.swap(Submissions, row("a", 0)).await, Ok(true));
    let versions = server.psql(&server.url(), "SELECT space || version FROM anthill.versions");
    assert_eq!(versions.trim(), "keys2");
}

async fn retention_keeps_tampering_reported(server: &Postgres, control: &PgControl) {
    for at in 1..=6 {
        assert_eq!(control.record(entry(at), None).await, Ok(true));
    }
    control.cap_chain("", 1).await.expect("a write");
    let report = control.verify().await.expect("a read");
    assert_eq!((report.entries, report.flaws), (4, Vec::new()));
    let sql =
        "UPDATE anthill.audit SET object = 'b' WHERE number = 2; DELETE FROM anthill.audit WHERE number = 5";
    server.psql(&server.url(), sql);
    for before in [0, 9] {
        control.forget_trail(Timestamp(before)).await.expect("a write");
        let mut flaws = control.verify().await.expect("a read").flaws;
        flaws.sort();
        let expected = [
            "entry 2 is damaged: it does not match its hash",
            "the newest entries of the daemon were removed or replaced",
        ];
        assert_eq!(flaws, expected, "{before}");
    }
}

async fn an_import_replaces_an_earlier_one_but_not_a_cluster(control: &PgControl) {
    let folder = tempfile::tempdir().expect("a folder");
    let source = ControlDb::open(folder.path()).expect("it opens");
    for (at, row) in (1..).zip([row("a", 0), row("a", 1), row("revoked", 0)]) {
        let change = ControlChange::Swap(Keys, row);
        assert_eq!(source.record(entry(at), Some(change)).await, Ok(true));
    }
    assert_eq!(control.import(&source).await, Ok(5));
    assert_eq!(source.remove(Keys, "revoked".to_owned(), 1).await, Ok(true));
    source.forget_trail(Timestamp(2)).await.expect("a write");
    assert_eq!(control.import(&source).await, Ok(3));
    assert_eq!(control.list(Keys, String::new(), 9).await, Ok(vec![row("a", 2)]));
    // Both engines continue the chains alike.
    assert_eq!(control.record(entry(4), None).await, Ok(true));
    assert_eq!(source.record(entry(4), None).await, Ok(true));
    assert_eq!(control.verify().await, source.verify_trail().await);
    let refused = control.import(&source).await;
    assert!(matches!(refused, Err(StoreError::Invalid { .. })), "{refused:?}");
}

#[tokio::test]
async fn ids_of_settled_writes_are_pruned() {
    let Some(server) = Postgres::start() else { return };
    let control = connect(&server.url()).await;
    for version in 0..=SETTLED_MAX as u64 {
        assert_eq!(control.swap(Submissions, row("one", version)).await, Ok(true));
    }
    let count = server.psql(&server.url(), "SELECT count(*) FROM anthill.control_writes");
    assert_eq!(count.trim(), "1");
}
