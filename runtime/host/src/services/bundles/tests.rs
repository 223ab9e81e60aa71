//! Tests of pushing, promoting and rolling back bundles, whose names are scoped to a tenant.

use std::fs;
use std::future::ready;
use std::path::Path;

use anthill_store::{BundleFolder, ControlDb};

use super::*;
use crate::boot;
use crate::bundles::{open, pack};
use crate::config::{ServeConfig, TenantConfig};

fn address(number: usize) -> Digest {
    Digest::of(&number.to_le_bytes())
}

#[test]
fn a_name_points_to_one_version() {
    let mut record = BundleRecord::default();
    let [one, two, three] = [1, 2, 3].map(address);
    let mut push = |address| record.push(address, Timestamp(1)).number;
    assert_eq!([one, two, one].map(&mut push), [1, 2, 1]);
    assert_eq!(record.used, [one], "the first version is used at once");
    assert_eq!(record.rollback(), None);
    assert_eq!(record.promote(three), None);
    for _ in 0..2 {
        assert_eq!(record.promote(two).map(|version| version.number), Some(2));
    }
    assert_eq!(record.used, [one, two]);
    assert_eq!(record.rollback().map(|version| version.number), Some(1));
    assert_eq!(record.used, [one]);
}

#[test]
fn old_versions_are_pruned_unless_recently_active() {
    let mut record = BundleRecord::default();
    for number in 0..VERSIONS_MAX + 5 {
        record.push(address(number), Timestamp(1));
    }
    assert_eq!(record.versions.len(), VERSIONS_MAX);
    assert!(record.version(address(0)).is_some(), "it is in use");
    assert!(record.version(address(1)).is_none());
    let all: Vec<Digest> = record.versions.iter().map(|version| version.address).collect();
    for address in all {
        assert!(record.promote(address).is_some());
    }
    assert_eq!(record.used.len(), HISTORY_MAX);
    for number in 100..100 + 2 * VERSIONS_MAX {
        record.push(address(number), Timestamp(1));
    }
    let used = record.used.clone();
    assert!(used.into_iter().all(|address| record.version(address).is_some()));
}

/// The bundles of a data directory, beside those that the operator has listed.
async fn opened(dir: &Path, listed: &[&str]) -> PushedBundles {
    let mut serve = ServeConfig::default();
    let folders = listed
        .iter()
        .map(|name| ((*name).to_owned(), PathBuf::from("/nowhere").into()));
    serve.bundles.extend(folders);
    let control = Arc::new(ControlDb::open(dir).expect("it opens"));
    let files = DaemonFiles::open(dir, None).expect("it opens");
    let opened = PushedBundles::open(control, files, LiveConfig::new(serve), boot::clock());
    opened.await.expect("the records are read")
}

async fn find(bundles: &PushedBundles, tenant: &TenantId) -> Option<PathBuf> {
    bundles.find(tenant, "notes").await.expect("the record is read")
}

fn caller(tenant: &str) -> Caller {
    let tenant = tenant.parse().expect("a tenant");
    Caller::owner().of_tenant(tenant).expect("the owner sees it")
}

/// The bundles of a tenant, on which no open job runs.
fn control_of(bundles: &PushedBundles, tenant: &str) -> Arc<dyn BundleControl> {
    bundles.control(&caller(tenant), Arc::new(|_, _| Box::pin(ready(Ok(false)))))
}

/// A bundle `notes` whose one role is told this.
fn archive(words: &str) -> Vec<u8> {
    let folder = tempfile::tempdir().expect("a folder");
    let write = |path: &str, text: &str| fs::write(folder.path().join(path), text).expect("it is written");
    fs::create_dir(folder.path().join("roles")).expect("it can be made");
    write("bundle.toml", "name = \"notes\"\n");
    write("roles/one.md", words);
    pack(folder.path()).expect("it is packed")
}

#[tokio::test]
async fn jobs_of_a_tenant_get_the_version_in_use() {
    let dir = tempfile::tempdir().expect("a folder");
    let web: TenantId = "web".parse().expect("a name");
    let shop: TenantId = "shop".parse().expect("a name");
    let bundles = opened(dir.path(), &[]).await;
    let desk = control_of(&bundles, "web");
    let mut addresses = Vec::new();
    for (words, is_in_use) in [("Be brief.", true), ("Be long.", false)] {
        let row = desk.push(archive(words)).await.expect("it is taken in");
        assert_eq!((row.name.as_str(), row.is_in_use), ("notes", is_in_use));
        addresses.push(row.version.expect("it has a version").address);
    }
    let moved = desk.promote("notes".to_owned(), addresses[1]).await;
    assert_eq!(
        moved.expect("it is there").version.map(|version| version.number),
        Some(2)
    );

    let later = opened(dir.path(), &[]).await;
    let place = find(&later, &web).await.expect("it is on record");
    let roles = open(&place).expect("it can be used");
    assert_eq!(roles.bundle().roles["one"].system, "Be long.");
    // A job has the address of this body on record.
    let body = serde_json::to_vec(roles.bundle()).expect("it is data");
    assert_eq!(Digest::of(&body), addresses[1]);
    let desk = control_of(&later, "web");
    desk.rollback("notes".to_owned())
        .await
        .expect("there is one before");
    let in_use = find(&later, &web).await.expect("it is on record");
    assert_eq!(in_use, BundleFolder::new(dir.path()).path(&web, addresses[0]));

    assert_eq!(find(&later, &shop).await, None);
    let other = control_of(&later, "shop");
    assert_eq!(other.list().await, Ok(Vec::new()));
    let refused = other.promote("notes".to_owned(), addresses[0]).await;
    assert_eq!(
        refused.map_err(|problem| problem.code),
        Err(&codes::BUNDLE_NOT_FOUND)
    );
}

#[tokio::test]
async fn a_configured_bundle_shadows_a_pushed_one() {
    let dir = tempfile::tempdir().expect("a folder");
    let bundles = opened(dir.path(), &[]).await;
    let pushed = control_of(&bundles, "web").push(archive("Be brief.")).await;
    pushed.expect("it is taken in");
    let desk = control_of(&opened(dir.path(), &["notes"]).await, "web");
    let listed = desk.list().await.expect("they are listed");
    assert_eq!(listed.len(), 1);
    assert_eq!((listed[0].version, listed[0].is_in_use), (None, true));
    let refused = desk.push(archive("Be long.")).await;
    assert_eq!(
        refused.map_err(|problem| problem.code),
        Err(&codes::BUNDLE_INVALID)
    );
}

#[tokio::test]
async fn bundles_per_tenant_are_limited() {
    let dir = tempfile::tempdir().expect("a folder");
    let bundles = opened(dir.path(), &[]).await;
    for number in 1..=BUNDLES_MAX {
        let row = ControlRow {
            name: format!("web/{number}"),
            version: 0,
            value: rmp_serde::to_vec(&BundleRecord::default()).expect("it is data"),
        };
        assert_eq!(bundles.0.control.swap(ControlSpace::Bundles, row).await, Ok(true));
    }
    let refused = control_of(&bundles, "web").push(archive("Be brief.")).await;
    let told = refused.expect_err("there is no room").message;
    assert!(told.contains("100 bundles"), "{told}");
    assert_eq!(control_of(&bundles, "web").remove("1".to_owned()).await, Ok(()));
    for tenant in ["web", "shop"] {
        let taken = control_of(&bundles, tenant).push(archive("Be brief.")).await;
        assert!(taken.is_ok(), "{taken:?}");
    }
}

#[tokio::test]
async fn removing_a_bundle_requires_no_open_jobs() {
    let dir = tempfile::tempdir().expect("a folder");
    let web: TenantId = "web".parse().expect("a name");
    let bundles = opened(dir.path(), &[]).await;
    let own = control_of(&bundles, "web");
    let other = control_of(&bundles, "shop");
    own.push(archive("Be brief.")).await.expect("it is taken in");
    let place = find(&bundles, &web).await.expect("it is on record");
    let remove = async |desk: &Arc<dyn BundleControl>| {
        let removed = desk.remove("notes".to_owned()).await;
        removed.map_err(|problem| problem.code)
    };
    let busy = bundles.control(&caller("web"), Arc::new(|_, _| Box::pin(ready(Ok(true)))));
    assert_eq!(remove(&busy).await, Err(&codes::REQUEST_INVALID));
    assert_eq!(remove(&other).await, Err(&codes::BUNDLE_NOT_FOUND));
    bundles.collect_garbage().await.expect("the files can be read");
    assert!(place.exists(), "it is on record");
    assert_eq!(remove(&own).await, Ok(()));
    assert_eq!(remove(&own).await, Err(&codes::BUNDLE_NOT_FOUND));
    assert_eq!(find(&opened(dir.path(), &[]).await, &web).await, None);
    bundles.collect_garbage().await.expect("the files can be removed");
    assert!(!place.exists());
}

#[tokio::test]
async fn corrupt_record_is_isolated_and_replaced_by_a_push() {
    let dir = tempfile::tempdir().expect("a folder");
    let bundles = opened(dir.path(), &[]).await;
    let pushed = control_of(&bundles, "shop").push(archive("Be brief.")).await;
    pushed.expect("it is taken in");
    let row = ControlRow {
        name: "web/notes".to_owned(),
        version: 0,
        value: b"?".to_vec(),
    };
    assert_eq!(bundles.0.control.swap(ControlSpace::Bundles, row).await, Ok(true));
    let later = opened(dir.path(), &[]).await;
    assert_eq!(later.damaged_names(), ["web/notes"]);
    let shop = control_of(&later, "shop").list().await;
    assert_eq!(shop.map(|rows| rows.len()), Ok(1));
    let pushed = control_of(&later, "web").push(archive("Be long.")).await;
    assert!(pushed.is_ok_and(|row| row.is_in_use));
    assert_eq!(later.damaged_names(), [""; 0]);
}

#[tokio::test]
async fn bundles_use_the_upload_quota_until_removed() {
    let dir = tempfile::tempdir().expect("a folder");
    let web: TenantId = "web".parse().expect("a name");
    let bundles = opened(dir.path(), &[]).await;
    let desk = control_of(&bundles, "web");
    desk.push(archive("Be brief.")).await.expect("nothing is limited");
    let place = find(&bundles, &web).await.expect("it is on record");
    let bytes = fs::metadata(place).expect("it is there").len();
    let limited = TenantConfig {
        uploads_bytes_max: Some(bytes),
        ..TenantConfig::default()
    };
    let mut serve = ServeConfig::default();
    serve.tenants.insert(web, limited);
    bundles.0.serve.set(serve);
    let refused = desk.push(archive("Be bold!!")).await;
    let refused = refused.expect_err("there is no room");
    assert_eq!(refused.code, &codes::TENANT_LIMIT);
    assert!(refused.message.contains("`uploads_bytes_max`"), "{refused}");
    desk.remove("notes".to_owned()).await.expect("no job runs on it");
    let pushed = desk.push(archive("Be bold!!")).await;
    pushed.expect("its room is free at once");
}
