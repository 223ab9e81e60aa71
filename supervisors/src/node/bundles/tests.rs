//! The cache of loaded bundles.

use super::*;

/// Where there was no more room, a bundle that was held already cleared all others away.
#[test]
fn bundle_cache_is_bounded() {
    let bundles =
        BundleCache::new(&crate::testing::bundles(), Arc::default()).expect("the bundle has no flaw");
    let hold = |number: usize| {
        bundles.cache(Digest::of(&number.to_le_bytes()), crate::testing::roles());
        bundles
            .cached
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .len()
    };
    for number in 0..CACHED_MAX {
        assert_eq!(hold(number), number + 1);
    }
    assert_eq!(hold(0), CACHED_MAX, "it is there already");
    assert_eq!(
        hold(CACHED_MAX),
        1,
        "the others are read again when they are asked for"
    );
}

#[tokio::test]
async fn a_new_job_finds_its_bundle_after_an_eviction() {
    let bundles =
        BundleCache::new(&crate::testing::bundles(), Arc::default()).expect("the bundle has no flaw");
    let own = Bundle {
        name: "own".to_owned(),
        ..anthill_brief::bundle()
    };
    let roles = build_roles(own, ProgramFiles::default(), &[]).expect("the bundle has no flaw");
    let prepared = PreparedBundle::new(roles).expect("it serializes");
    let spec = serde_json::from_str(r#"{"name": "job", "goal": "Work."}"#).expect("a spec");
    let spec = bundles.bind_to_spec(spec, &prepared);
    for number in 0..CACHED_MAX {
        bundles.cache(Digest::of(&number.to_le_bytes()), crate::testing::roles());
    }
    let dir = tempfile::tempdir().expect("a directory");
    let clock = Arc::new(anthill_contracts::ports::clock::SystemClock::new());
    let store = anthill_store::SqliteStore::open(dir.path(), clock, anthill_store::StoreOptions::default())
        .expect("it opens");
    assert!(bundles.load_roles(Some(&spec), &store).await.is_err());
    let roles = bundles
        .load_roles_with(Some(&spec), &prepared.blobs(), &store)
        .await;
    assert_eq!(roles.expect("the job's blobs hold it").bundle().name, "own");
}
