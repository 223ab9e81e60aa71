//! Tests of the backoff and the limit for restarting a node.

use super::*;

#[test]
fn disk_recovery_backs_off_then_gives_up() {
    let mut tries = RestartBackoff::default();
    let mut now = Duration::from_secs(5);
    let mut waits = Vec::new();
    while let Some(wait) = tries.next_delay(now) {
        now += wait;
        waits.push(wait.as_secs());
    }
    assert_eq!(waits, [0, 1, 2, 4, 8, 16, 32, 60, 60, 60]);
    assert_eq!(waits.len(), RESTARTS_MAX as usize);
    assert_eq!(
        tries.next_delay(now + BACKOFF_RESET_AFTER),
        Some(Duration::ZERO),
        "that was long ago"
    );
}

#[test]
fn the_disk_probe_leaves_no_file() {
    let folder = tempfile::tempdir().expect("a folder");
    probe_disk(folder.path().to_owned()).expect("there is room");
    assert_eq!(std::fs::read_dir(folder.path()).expect("it is there").count(), 0);
    probe_disk(folder.path().join("gone")).expect_err("there is no folder");
}
