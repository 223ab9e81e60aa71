//! The archive on a real server.

use anthill_contracts::id::TaskId;
use anthill_kit::postgres::Postgres;

use super::*;
use crate::DatabaseUrl;

fn fact(key: u8, version: u8) -> ArchivedFact {
    ArchivedFact {
        key: vec![key],
        version: vec![0, version],
        value: Some(vec![key, version]),
        proof: None,
    }
}

fn removal(key: u8, version: u8) -> ArchivedFact {
    ArchivedFact {
        value: None,
        ..fact(key, version)
    }
}

async fn write(archive: &PgFacts, id: i64, facts: &[ArchivedFact], outcomes: &[(JobId, ReceiptId)]) -> bool {
    let batch = ArchiveBatch {
        id,
        facts: facts.to_vec(),
        outcomes: outcomes.to_vec(),
        is_announced: id == 0,
        ..ArchiveBatch::default()
    };
    archive.write(batch).await.expect("it is written")
}

async fn read(archive: &PgFacts, cursor: u64) -> (Vec<ArchivedFact>, u64) {
    let (mut facts, next) = archive.read(cursor).await.expect("it is read");
    facts.sort_by_key(|fact| fact.key.clone());
    (facts, next)
}

#[tokio::test]
async fn archive_keeps_newest_version_and_counts_outcomes_once() {
    let Some(server) = Postgres::start() else { return };
    let url = DatabaseUrl::parse(&server.url()).expect("a URL");
    let archive = PgFacts::new(Database::connect(&url).await.expect("it connects"));
    assert_eq!(read(&archive, 0).await.0, []);
    let signed = ArchivedFact {
        proof: Some(vec![7]),
        ..fact(2, 5)
    };
    assert!(
        write(
            &archive,
            1,
            &[fact(1, 5), fact(2, 5), fact(3, 5), fact(4, 5)],
            &[]
        )
        .await
    );
    let (_, cursor) = read(&archive, 0).await;
    let changes = [fact(1, 4), signed.clone(), removal(3, 4), removal(4, 5)];
    assert!(write(&archive, 2, &changes, &[]).await);
    assert!(write(&archive, 3, &[fact(2, 5)], &[]).await);
    assert_eq!(
        read(&archive, 0).await.0,
        [fact(1, 5), signed.clone(), fact(3, 5)]
    );
    assert_eq!(read(&archive, cursor).await.0, [signed]);

    let job_id = JobId::new(1, 1);
    let [first, second] = ["first", "second"].map(|name| ReceiptId::derive(TaskId::planning(job_id), name));
    for _ in 0..2 {
        assert!(write(&archive, 4, &[fact(1, 6)], &[(job_id, first)]).await);
    }
    assert!(!write(&archive, 5, &[fact(1, 7)], &[(job_id, first), (job_id, second)]).await);
    assert_eq!(read(&archive, 0).await.0[0], fact(1, 6));
    assert_eq!(archive.is_counted(job_id, first).await, Ok(true));
    assert_eq!(archive.is_counted(job_id, second).await, Ok(false));

    let sql = |sql: &str| server.psql(&server.url(), sql).trim().to_owned();
    sql("INSERT INTO anthill.jobs (job_id) SELECT job_id FROM anthill.outcomes; DELETE FROM anthill.jobs");
    assert_eq!(archive.is_counted(job_id, first).await, Ok(false));
    assert_eq!(sql("SELECT count(*) FROM anthill.versions"), "0");
    assert!(write(&archive, 0, &[], &[]).await);
    assert_eq!(sql("SELECT space FROM anthill.versions"), "fleet");
}
