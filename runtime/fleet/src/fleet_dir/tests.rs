//! Tests that credential files are private, written atomically and limited in size.

use std::fs::{self, File, Permissions};

use serde::Deserialize;

use anthill_kit::counterparts::missing;

use super::*;
use crate::testing::folder;

#[test]
fn writes_are_atomic_and_private() {
    let place = FleetDir::new(&folder());
    assert_eq!(place.read(NODE_KEY), Ok(None));
    // A write that was broken off has left this.
    fs::write(place.path("node.key.new"), "half a k").expect("the folder is there");
    place.write(NODE_KEY, b"a key").expect("it is written");
    assert_eq!(place.read_key(NODE_KEY), Ok(Some("a key".to_owned())));
    fs::set_permissions(place.path(NODE_KEY), Permissions::from_mode(0o644)).expect("it is one's own");
    let problem = place.read_key(NODE_KEY).expect_err("others may read it");
    let remedy = "invalid mode 644: expected 600; run `chmod 600 ";
    assert!(problem.message.contains(remedy), "{problem}");
    fs::set_permissions(place.path(NODE_KEY), Permissions::from_mode(0o660)).expect("it is one's own");
    assert_eq!(place.read_key(NODE_KEY), Ok(Some("a key".to_owned())));
    let about = fs::metadata(place.path(NODE_KEY)).expect("it exists");
    assert_eq!(about.permissions().mode() & 0o777, 0o600);
    assert!(!place.path("node.key.new").exists());
}

#[test]
fn file_size_is_limited() {
    let place = FleetDir::new(&folder());
    let file = File::create(place.path("members")).expect("the folder is there");
    for (length, fits) in [(FILE_BYTES_MAX, true), (FILE_BYTES_MAX + 1, false)] {
        file.set_len(length).expect("it takes no room");
        assert_eq!(place.read("members").is_ok(), fits, "{length}");
    }
}

/// A data directory may go back to an older program, and comes from one.
#[test]
fn records_of_older_and_newer_versions_are_read() {
    #[derive(Serialize)]
    struct NewerRecord {
        node: u64,
        more: u64,
    }
    #[derive(Debug, PartialEq, Deserialize)]
    struct Record {
        node: u64,
    }
    let place = FleetDir::new(&folder());
    let newer = NewerRecord { node: 7, more: 1 };
    place.write_record("newer", &newer).expect("it is written");
    place.write("older", &[0x91, 7]).expect("it is written");
    for name in ["newer", "older"] {
        let read: Option<Record> = place.read_record(name).expect("it can be read");
        assert_eq!(read, Some(Record { node: 7 }), "{name}");
    }
}

/// `sudo anthill node revoke` said that a node was revoked, and the daemon could not read that.
#[test]
fn files_written_by_root_get_the_directorys_owner() {
    const DAEMON: u32 = 61_234;
    let data = tempfile::tempdir().expect("a folder");
    if std::os::unix::fs::chown(data.path(), Some(DAEMON), Some(DAEMON)).is_err() {
        missing("root, to change the owner of a file");
        return;
    }
    let folder = FleetDir::new(&data.path().join(FLEET_DIR));
    folder.create("tokens").expect("it can be made");
    drop(folder.lock().expect("it is free"));
    folder.write("tokens/one", b"a").expect("it can be written");
    folder.bump_revision().expect("it can be written");
    for name in ["", "tokens", "tokens/one", LOCK, REVISION] {
        let about = fs::metadata(folder.path(name)).expect("it is there");
        assert_eq!((about.uid(), about.gid()), (DAEMON, DAEMON), "`{name}`");
    }
}
