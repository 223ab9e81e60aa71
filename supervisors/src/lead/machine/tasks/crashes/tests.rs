//! Backoff of crashed tasks.

use super::*;

#[test]
fn backoff_grows_up_to_its_cap() {
    let longest = |crashes: u32| {
        (0..=BACKOFF_MS_MAX)
            .map(|random| backoff_ms(crashes, random))
            .max()
    };
    assert_eq!(longest(1), Some(0));
    assert_eq!(longest(2), Some(BACKOFF_MS));
    assert_eq!(longest(3), Some(2 * BACKOFF_MS));
    for crashes in [16, u32::MAX] {
        assert_eq!(longest(crashes), Some(BACKOFF_MS_MAX));
    }
}
