//! The conformance suite on two nodes, and behaviour specific to a database with per-node caches.

use std::fs;
use std::path::Path;
use std::time::Duration;

use anthill_conformance::files::{self as conformance, Subject, archive, key_of};
use anthill_contracts::ports::clock::{Clock as _, SystemClock};
use anthill_kit::postgres::{Postgres, with_hosts};
use anthill_kit::tcp_proxy::TcpProxy;
use anthill_store::UploadFolder;

use super::*;
use crate::DatabaseUrl;

/// The numbers of files in any state, and of their parts.
const COUNT: &str =
    "SELECT (SELECT count(*) FROM anthill.files) || ' ' || (SELECT count(*) FROM anthill.file_parts)";

struct Bed {
    postgres: Arc<Postgres>,
    url: String,
    database: Database,
    folder: tempfile::TempDir,
}

impl Bed {
    fn sql(&self, sql: &str) -> String {
        self.postgres.psql(&self.url, sql).trim().to_owned()
    }

    fn directory(&self, name: &str) -> LocalFileStore {
        let folder = UploadFolder::open(&self.folder.path().join(name));
        LocalFileStore::new(Arc::new(folder.expect("it opens")))
    }

    fn node(&self, name: &str) -> PgFiles {
        PgFiles::new(self.database.clone(), self.directory(name))
    }
}

fn soon() -> Timestamp {
    Timestamp(SystemClock::new().now().0 + 1000)
}

async fn put(store: &dyn FileStore, text: &[u8]) -> FileKey {
    let put = store.put_upload(TenantId::default(), archive(&[("a", text)]), None);
    key_of(&TenantId::default(), &put.await.expect("it is stored"))
}

async fn text(store: &dyn FileStore, key: &FileKey) -> Result<Vec<u8>, StoreError> {
    let path = store.fetch(key.clone()).await?.expect("it exists");
    Ok(fs::read(path.join("a")).expect("a file"))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn files_are_stored_in_the_database_and_cached_on_nodes() {
    let Some(postgres) = Postgres::start() else { return };
    let url = postgres.url();
    let database = Database::connect(&DatabaseUrl::parse(&url).expect("a URL")).await;
    let bed = Bed {
        postgres: Arc::new(postgres),
        url,
        database: database.expect("it connects"),
        folder: tempfile::tempdir().expect("a folder"),
    };
    trimming_deletes_drafts_and_copies_of_removed_items(&bed).await;
    damage_is_reported_and_repaired_by_sending_again(&bed).await;
    an_import_is_repeatable_and_verified(&bed).await;
    a_patient_fetch_waits_for_the_end_of_an_outage(&bed).await;
    let postgres = Arc::clone(&bed.postgres);
    let url = bed.url.clone();
    let subject = Subject {
        stores: ["one", "other"].map(|name| Arc::new(bed.node(name)) as _),
        age: Box::new(move |key| {
            let digest = key.digest.to_string().replace("b3:", "\\x");
            postgres.psql(
                &url,
                &format!("UPDATE anthill.files SET used_at = 0 WHERE digest = '{digest}'"),
            );
        }),
    };
    conformance::run(&subject).await;
    assert_eq!(
        bed.sql("SELECT count(*) FROM anthill.files WHERE state <> 'complete'"),
        "0"
    );
}

async fn trimming_deletes_drafts_and_copies_of_removed_items(bed: &Bed) {
    let node = bed.node("trimmed");
    let [kept, removed, draft] = [
        put(&node, b"1").await,
        put(&node, b"22").await,
        put(&node, b"333").await,
    ];
    bed.sql(
        "DELETE FROM anthill.files WHERE bytes = 2; UPDATE anthill.files SET state = 'draft' WHERE bytes = 3",
    );
    assert_eq!(node.fetch(draft).await, Ok(None));
    let cached = || [&kept, &removed].map(|key| node.cache.path(key).exists());
    assert_eq!(node.trim(Timestamp(1)).await, Ok(()));
    assert_eq!((bed.sql(COUNT), cached()), ("2 2".to_owned(), [true, true]));
    assert_eq!(node.trim(soon()).await, Ok(()));
    assert_eq!((bed.sql(COUNT), cached()), ("1 1".to_owned(), [true, false]));
}

async fn damage_is_reported_and_repaired_by_sending_again(bed: &Bed) {
    let writer = bed.node("writer");
    let reader = bed.node("reader");
    let other = "(SELECT body FROM anthill.file_parts JOIN anthill.files ON id = file WHERE bytes = 1)";
    for (content, damage) in [
        (b"hash", format!("UPDATE anthill.file_parts SET body = {other}")),
        (b"zstd", "UPDATE anthill.file_parts SET body = 'x'".to_owned()),
        (b"lost", "DELETE FROM anthill.file_parts".to_owned()),
    ] {
        let key = put(&writer, content).await;
        bed.sql(&format!(
            "{damage} WHERE file IN (SELECT id FROM anthill.files WHERE bytes = 4)"
        ));
        let read = text(&reader, &key).await;
        assert!(matches!(read, Err(StoreError::Corrupt { .. })), "{read:?}");
        put(&writer, content).await;
        assert_eq!(text(&reader, &key).await, Ok(content.to_vec()));
    }
}

async fn an_import_is_repeatable_and_verified(bed: &Bed) {
    let source = bed.directory("source");
    let key = put(&source, b"moved").await;
    let pushed = source.put_bundle(TenantId::default(), Blob::new(*b"roles"), None);
    assert_eq!(pushed.await, Ok(()));
    let import = || PgFiles::import(bed.database.clone(), source.clone());
    assert_eq!(import().await, Ok(2));
    let counts = bed.sql(COUNT);
    assert_eq!((import().await, bed.sql(COUNT)), (Ok(2), counts));
    assert_eq!(text(&bed.node("empty"), &key).await, Ok(b"moved".to_vec()));
    let changed = source.path(&put(&source, b"changed").await);
    fs::write(changed.join("a"), "by hand").expect("it is written");
    let name = Path::display(&changed).to_string();
    let refused = import().await;
    assert!(
        matches!(&refused, Err(StoreError::Corrupt { detail }) if detail.contains(&name)),
        "{refused:?}"
    );
}

async fn a_patient_fetch_waits_for_the_end_of_an_outage(bed: &Bed) {
    let key = put(&bed.node("before"), b"outage").await;
    let proxy = TcpProxy::start([bed.postgres.address()]);
    let url = DatabaseUrl::parse(&with_hosts(&bed.url, &[proxy.address()])).expect("a URL");
    let node = bed
        .node("after")
        .with_database(Database::new(&url).expect("a handle").patient());
    proxy.cut();
    let mut reading = std::pin::pin!(text(&node, &key));
    assert!(
        tokio::time::timeout(Duration::from_millis(100), &mut reading)
            .await
            .is_err()
    );
    proxy.heal();
    assert_eq!(reading.await, Ok(b"outage".to_vec()));
}
