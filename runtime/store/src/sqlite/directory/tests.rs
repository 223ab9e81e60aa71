//! Ownership of a directory.

use std::os::unix::fs::PermissionsExt;

use super::*;

fn mode(path: &Path) -> u32 {
    fs::metadata(path).expect("it exists").permissions().mode() & 0o777
}

#[test]
fn directory_is_accessible_only_to_its_owner() {
    let folder = tempfile::tempdir().expect("a folder");
    let dir = folder.path().join("deep/data");
    let claimed = lock_journal(&dir).expect("it is made");
    assert_eq!(mode(&dir), 0o700);
    assert_eq!(mode(&claimed.path.join(LOCK_FILE)), 0o600);
}

#[test]
fn second_claim_reports_the_lock_holder() {
    let folder = tempfile::tempdir().expect("a folder");
    let mut first = lock_journal(folder.path()).expect("it is free");
    fs::write(folder.path().join(JOURNAL_FILE), "jobs").expect("it may be written");
    first.record_holder().expect("it is ours");
    let refused = lock_journal(folder.path()).expect_err("somebody has it");
    let StoreError::InUse { holder, path } = refused else {
        panic!("{refused:?}")
    };
    assert!(
        holder.starts_with(&format!("process {} (anthill_store", std::process::id())),
        "{holder}"
    );
    assert_eq!(path, first.path.display().to_string());
    drop(first);
    lock_journal(folder.path()).expect("the lock went with its holder");
}

#[test]
fn claim_waits_for_an_exiting_holder() {
    let folder = tempfile::tempdir().expect("a folder");
    let first = lock_journal(folder.path()).expect("it is free");
    std::thread::scope(|scope| {
        let second = scope.spawn(|| lock_journal(folder.path()));
        anthill_kit::wait::wait_up_to(5 * LOCK_PAUSE, || second.is_finished().then_some(()));
        drop(first);
        second.join().expect("no panic").expect("the lock was released");
    });
}

#[test]
fn lock_without_a_holder_name_still_excludes() {
    let folder = tempfile::tempdir().expect("a folder");
    let _first = lock_journal(folder.path()).expect("it is free");
    fs::write(folder.path().join(LOCK_FILE), "\u{1b}[2J\n").expect("the text is overwritten");
    let refused = lock_journal(folder.path()).expect_err("somebody has it");
    let StoreError::InUse { holder, .. } = refused else {
        panic!("{refused:?}")
    };
    assert_eq!(holder, "[2J", "control characters do not reach the terminal");
}

/// The next start began with an empty journal, and no word was said of the jobs.
#[test]
fn missing_journal_is_not_recreated() {
    let folder = tempfile::tempdir().expect("a folder");
    let mut first = lock_journal(folder.path()).expect("it is free");
    let dir = first.path.clone();
    let journal = dir.join(JOURNAL_FILE);
    let aside = dir.join("aside");
    fs::write(&journal, "jobs").expect("it may be written");
    first.record_holder().expect("it is ours");
    drop(first);
    let open = FileIdentity::in_dir(&dir, JOURNAL_FILE).expect("it is there");
    assert_eq!(open.check(), Ok(()));
    fs::rename(&journal, &aside).expect("it is moved");
    let gone = Err(journal_gone(&journal));
    assert_eq!(open.check(), gone);
    assert_eq!(lock_journal(&dir).map(drop), gone);
    assert_eq!(find(&dir).map(drop), gone);
    // What a collection of a running daemon came to was told as a matter of permissions.
    assert_eq!(Err(open_failure(&dir, &rusqlite::Error::InvalidQuery)), gone);
    fs::write(&journal, "").expect("another file");
    assert_eq!(
        open.check().is_err(),
        cfg!(unix),
        "it is not the one that is open"
    );
    fs::rename(&aside, &journal).expect("it is put back");
    assert_eq!(open.check(), Ok(()));
    lock_journal(&dir).expect("it is there again");
}

#[test]
fn unwritable_path_is_reported() {
    let folder = tempfile::tempdir().expect("a folder");
    let file = folder.path().join("file");
    fs::write(&file, "").expect("a file");
    for place in [file.clone(), file.join("below")] {
        let refused = lock_journal(&place).expect_err("a file is no directory");
        assert!(matches!(&refused, StoreError::NotWritable { .. }), "{refused:?}");
    }
}

#[test]
fn find_creates_nothing() {
    let folder = tempfile::tempdir().expect("a folder");
    let dir = folder.path().join("data");
    assert!(matches!(find(&dir), Err(StoreError::NoData { .. })));
    assert!(!dir.exists());
    fs::create_dir(&dir).expect("an empty directory");
    assert!(matches!(find(&dir), Err(StoreError::NoData { .. })));
    assert_eq!(fs::read_dir(&dir).expect("it is read").count(), 0);
}

/// A directory that its reader may not enter was told of as missing.
#[cfg(unix)]
#[test]
fn inaccessible_directory_is_not_reported_as_missing() {
    let folder = tempfile::tempdir().expect("a folder");
    let missing = find(&folder.path().join("nowhere"));
    assert!(matches!(missing, Err(StoreError::NoData { .. })), "{missing:?}");
    // A link to itself fails for every user, as permissions do not.
    let circle = folder.path().join("circle");
    std::os::unix::fs::symlink(&circle, &circle).expect("a link");
    let refused = find(&circle);
    assert!(
        matches!(refused, Err(StoreError::NotWritable { .. })),
        "{refused:?}"
    );
}

/// A store that was opened again at once found its directory in use: a child process that another thread was just starting
/// still had the file.
#[test]
fn drop_unlocks_despite_a_duplicated_lock_handle() {
    let folder = tempfile::tempdir().expect("a folder");
    let claimed = lock_journal(folder.path()).expect("it is free");
    let copy = claimed.file.try_clone().expect("a copy");
    assert!(lock_journal(folder.path()).is_err(), "it is in use");
    drop(claimed);
    lock_journal(folder.path()).expect("it is free again");
    drop(copy);
}

/// A long name that the bound cut within a letter was not told at all.
#[test]
fn long_holder_name_is_truncated() {
    let folder = tempfile::tempdir().expect("a folder");
    let _first = lock_journal(folder.path()).expect("it is free");
    let bytes_max = usize::try_from(HOLDER_BYTES_MAX).expect("a short text");
    let longest = "x".repeat(bytes_max);
    let cut_letter = format!("{}é", "x".repeat(bytes_max - 1));
    for (written, told) in [
        (longest.clone(), longest.clone()),
        (format!("{longest}y"), longest),
        (cut_letter.clone(), cut_letter.replace('é', "\u{fffd}")),
    ] {
        fs::write(folder.path().join(LOCK_FILE), written).expect("the text is overwritten");
        let refused = lock_journal(folder.path()).expect_err("it is in use");
        let StoreError::InUse { holder, .. } = refused else {
            panic!("{refused:?}")
        };
        assert_eq!(holder, told);
    }
}
