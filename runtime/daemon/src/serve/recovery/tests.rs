//! Tests of the backoff and the limit for restarting a node.

use super::*;

#[test]
fn a_disk_that_fails_again_and_again_is_given_up() {
    let mut tries = Tries::default();
    let mut now = Duration::from_secs(5);
    let mut waits = Vec::new();
    while let Some(wait) = tries.next(now) {
        now += wait;
        waits.push(wait.as_secs());
    }
    assert_eq!(waits, [0, 1, 2, 4, 8, 16, 32, 60, 60, 60]);
    assert_eq!(waits.len(), TRIES_MAX as usize);
    assert_eq!(tries.next(now + CALM), Some(Duration::ZERO), "that was long ago");
}

#[test]
fn a_disk_is_tried_without_a_trace() {
    let folder = tempfile::tempdir().expect("a folder");
    try_disk(folder.path().to_owned()).expect("there is room");
    assert_eq!(std::fs::read_dir(folder.path()).expect("it is there").count(), 0);
    try_disk(folder.path().join("gone")).expect_err("there is no folder");
}
