//! The conformance suite for [`FileStore`].

use std::fs::{self, File};
use std::io::Seek as _;
use std::sync::Arc;

use anthill_contracts::digest::Blob;
use anthill_contracts::id::TenantId;
use anthill_contracts::ports::clock::{Clock as _, SystemClock, Timestamp};
use anthill_contracts::ports::files::{FileFilter, FileKey, FileKind, FileStore, StoredFile};
use anthill_contracts::ports::services::Upload;
use anthill_contracts::ports::store::StoreError;

/// An empty store under test.
pub struct Subject {
    /// Two handles on the store. For a shared store, they belong to different nodes.
    pub stores: [Arc<dyn FileStore>; 2],
    /// Sets an item's last-use time to the Unix epoch.
    pub age: Box<dyn Fn(&FileKey) + Send + Sync>,
}

/// Runs every case, each with its own tenants.
pub async fn run(subject: &Subject) {
    items_are_fetched_by_their_tenant_only(subject).await;
    a_rejected_archive_stores_nothing(subject).await;
    uploads_and_bundles_share_one_limit(subject).await;
    concurrent_writers_respect_the_limit(subject).await;
    an_item_that_was_used_after_its_listing_stays(subject).await;
}

/// Returns a tar archive of these files.
pub fn archive(files: &[(&str, &[u8])]) -> File {
    let mut builder = tar::Builder::new(tempfile::tempfile().expect("a file"));
    for (name, content) in files {
        let mut header = tar::Header::new_gnu();
        header.set_size(content.len() as u64);
        let appended = builder.append_data(&mut header, name, *content);
        appended.expect("it is written");
    }
    let mut file = builder.into_inner().expect("it is complete");
    file.rewind().expect("a position");
    file
}

/// Returns the key of a tenant's upload.
pub fn key_of(tenant: &TenantId, upload: &Upload) -> FileKey {
    let digest = upload.path.strip_prefix("upload/").map(str::parse);
    FileKey {
        tenant: tenant.clone(),
        kind: FileKind::Upload,
        digest: digest.expect("the path of an upload").expect("a digest"),
    }
}

fn tenant(name: &str) -> TenantId {
    name.parse().expect("a tenant")
}

async fn put_bundle(store: &dyn FileStore, tenant: &TenantId, text: &[u8]) -> FileKey {
    let body = Blob::new(text);
    assert_eq!(store.put_bundle(tenant.clone(), body.clone(), None).await, Ok(()));
    FileKey {
        tenant: tenant.clone(),
        kind: FileKind::Bundle,
        digest: body.digest(),
    }
}

async fn list(store: &dyn FileStore, kind: FileKind, tenant: &TenantId) -> Vec<StoredFile> {
    let filter = FileFilter {
        kind,
        tenant: Some(tenant.clone()),
        used_before: None,
    };
    store.list(filter).await.expect("a listing")
}

async fn items_are_fetched_by_their_tenant_only(subject: &Subject) {
    let [one, other] = &subject.stores;
    let web = tenant("fetching");
    let long = format!("{}/{}.md", "n".repeat(200), "ü".repeat(100));
    let large: Vec<u8> = (0..600_000_u32).flat_map(u32::to_le_bytes).collect();
    let files = [("a.md", &b"Ants\0"[..]), ("empty", b""), (&long, &large)];
    let with_hidden = archive(&[&files[..], &[(".env", b"secret")]].concat());
    let upload = one.put_upload(web.clone(), with_hidden, None).await;
    let upload = upload.expect("it is stored");
    assert_eq!((upload.files, upload.bytes), (3, 2_400_005));
    let key = key_of(&web, &upload);
    let path = other
        .fetch(key.clone())
        .await
        .expect("a read")
        .expect("it exists");
    for (name, content) in files {
        assert!(
            fs::read(path.join(name)).is_ok_and(|read| read == content),
            "{name}"
        );
    }
    assert!(!path.join(".env").exists());
    assert_eq!(
        other.put_upload(web.clone(), archive(&files), None).await,
        Ok(upload)
    );
    let listed = list(&**one, FileKind::Upload, &web).await;
    let listed: Vec<_> = listed.iter().map(|file| (&file.key, file.bytes)).collect();
    assert_eq!(listed, [(&key, 2_400_005)]);

    let bundle = put_bundle(&**one, &web, b"roles").await;
    let path = other.fetch(bundle.clone()).await.expect("a read");
    assert_eq!(fs::read(path.expect("it exists")).expect("a file"), b"roles");
    for key in [key, bundle] {
        let tenant = tenant("foreign");
        assert_eq!(list(&**one, key.kind, &tenant).await, []);
        assert_eq!(other.fetch(FileKey { tenant, ..key }).await, Ok(None));
    }
}

async fn a_rejected_archive_stores_nothing(subject: &Subject) {
    let [one, _] = &subject.stores;
    let web = tenant("rejected");
    let truncated = archive(&[("a", b"1"), ("b", &[2; 2000])]);
    truncated.set_len(2000).expect("it shrinks");
    for archive in [truncated, archive(&[(".hidden", b"1")])] {
        let put = one.put_upload(web.clone(), archive, None).await;
        assert!(matches!(put, Err(StoreError::Invalid { .. })), "{put:?}");
    }
    assert_eq!(list(&**one, FileKind::Upload, &web).await, []);
}

async fn uploads_and_bundles_share_one_limit(subject: &Subject) {
    let [one, other] = &subject.stores;
    let web = tenant("limited");
    let put = async |store: &Arc<dyn FileStore>, text: &[u8], bytes_max| {
        let put = store.put_upload(web.clone(), archive(&[("a", text)]), Some(bytes_max));
        put.await.map(|upload| upload.bytes)
    };
    let full = |bytes_max| StoreError::TenantFull { bytes_max };
    assert_eq!(put(one, b"ten bytes.", 10).await, Ok(10));
    assert_eq!(put(other, b"ten bytes.", 5).await, Ok(10), "it exists");
    assert_eq!(put(other, b"seven..", 16).await, Err(full(16)));
    let push = |bytes_max| other.put_bundle(web.clone(), Blob::new(*b"a bundle"), Some(bytes_max));
    assert_eq!(push(17).await, Err(full(17)));
    assert_eq!(list(&**one, FileKind::Bundle, &web).await, []);
    assert_eq!(push(18).await, Ok(()));
    assert_eq!(put(one, b"seven..", 24).await, Err(full(24)));
    let bundle = list(&**one, FileKind::Bundle, &web).await.remove(0);
    assert_eq!(other.remove(bundle).await, Ok(true));
    assert_eq!(put(one, b"seven..", 17).await, Ok(7));
}

async fn concurrent_writers_respect_the_limit(subject: &Subject) {
    let web = tenant("concurrent");
    let put = |number: u8, text: u8| {
        let store = &subject.stores[usize::from(number % 2)];
        store.put_upload(web.clone(), archive(&[("a", &[text; 10])]), Some(30))
    };
    let same = futures::future::try_join_all((0..4).map(|number| put(number, 255))).await;
    assert!(same.is_ok(), "equal uploads count once: {same:?}");
    let different = futures::future::join_all((0..6).map(|number| put(number, number))).await;
    let errors: Vec<_> = different.into_iter().filter_map(Result::err).collect();
    assert_eq!(errors, vec![StoreError::TenantFull { bytes_max: 30 }; 4]);
    assert_eq!(list(&*subject.stores[0], FileKind::Upload, &web).await.len(), 3);
}

async fn an_item_that_was_used_after_its_listing_stays(subject: &Subject) {
    let [one, other] = &subject.stores;
    let web = tenant("expiring");
    for kind in [FileKind::Upload, FileKind::Bundle] {
        let put = async |text: &[u8]| match kind {
            FileKind::Bundle => put_bundle(&**other, &web, text).await,
            FileKind::Upload => {
                let put = other.put_upload(web.clone(), archive(&[("a", text)]), None);
                key_of(&web, &put.await.expect("it is stored"))
            }
        };
        let keys = [put(b"unused").await, put(b"fetched").await, put(b"resent").await];
        put(b"recent").await;
        keys.iter().for_each(&subject.age);
        let filter = FileFilter {
            kind,
            tenant: None,
            used_before: Some(Timestamp(2000)),
        };
        let old = one.list(filter).await.expect("a listing");
        assert!(
            old.len() == 3 && old.is_sorted_by_key(|file| &file.key),
            "{old:?}"
        );
        assert!(matches!(other.fetch(keys[1].clone()).await, Ok(Some(_))));
        put(b"resent").await;
        for file in old {
            let is_unused = file.key == keys[0];
            assert_eq!(one.remove(file.clone()).await, Ok(is_unused));
            assert_eq!(one.remove(file).await, Ok(false));
        }
        assert_eq!(
            other.fetch(keys[0].clone()).await,
            Ok(None),
            "no cache revives it"
        );
        assert_eq!(
            other.trim(Timestamp(SystemClock::new().now().0 + 1000)).await,
            Ok(())
        );
        for key in [put(b"unused").await, keys[1].clone(), keys[2].clone()] {
            let fetched = one.fetch(key).await.expect("a read");
            assert!(fetched.is_some_and(|path| path.exists()));
        }
    }
}
