//! The cache of loaded bundles.

use super::*;

/// Where there was no more room, a bundle that was held already cleared all others away.
#[test]
fn as_many_bundles_are_held_ready_as_the_bound_allows() {
    let bundles = Bundles::new(&crate::testing::bundles(), Arc::default()).expect("the bundle has no flaw");
    let hold = |number: usize| {
        bundles.hold(Digest::of(&number.to_le_bytes()), crate::testing::roles());
        bundles.ready.lock().unwrap_or_else(PoisonError::into_inner).len()
    };
    for number in 0..READY_MAX {
        assert_eq!(hold(number), number + 1);
    }
    assert_eq!(hold(0), READY_MAX, "it is there already");
    assert_eq!(
        hold(READY_MAX),
        1,
        "the others are read again when they are asked for"
    );
}
