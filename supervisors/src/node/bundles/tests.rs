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
