//! Scratch directories are private, isolated from each other and always removed.

use super::*;

#[test]
fn scratch_folders_are_private_and_removed_on_drop() {
    let root = tempfile::tempdir().expect("a folder");
    let scratches = Arc::new(ScratchPool::new(root.path().to_owned()));
    let make = || scratches.create().expect("a folder");
    let first = make();
    let second = make();
    let place = |scratch: &ProgramScratchDir| scratch.path().to_owned();
    let path = place(&first);
    let other = place(&second);
    // While the one is removed, the folder above it is locked.
    assert_ne!(path.parent(), other.parent());
    let about = fs::metadata(&path).expect("it is there");
    assert_eq!(about.permissions().mode() & 0o777, 0o700);
    fs::write(path.join("left"), "text").expect("a file");
    drop(first);
    let third = make();
    assert_eq!(
        third.path().parent(),
        path.parent(),
        "what lies above serves again"
    );
    assert_ne!(
        third.path(),
        path,
        "what a program has left may still use its folder"
    );
    assert!(!path.exists());
    drop((second, third));
    assert_eq!(fs::read_dir(root.path()).expect("it is there").count(), 0);
}

/// What a program had put into a folder without the right to write stayed for ever, its secrets included.
#[cfg(target_os = "linux")]
#[test]
fn locked_folders_are_unlocked_and_no_link_is_followed() {
    let root = tempfile::tempdir();
    let outside = tempfile::tempdir();
    let root = root.expect("a folder");
    let outside = outside.expect("a folder");
    let set =
        |path: &Path, mode| fs::set_permissions(path, Permissions::from_mode(mode)).expect("it is there");
    let mode = |path: &Path| fs::metadata(path).expect("it is there").permissions().mode() & 0o777;
    let folders = ["a/b/c", "a/b", "a"].map(|path| root.path().join(path));
    fs::create_dir_all(&folders[0]).expect("a folder");
    std::os::unix::fs::symlink(outside.path(), folders[0].join("link")).expect("a link");
    set(outside.path(), 0o500);
    for (folder, locked) in folders.iter().zip([0o555, 0o300, 0]) {
        set(folder, locked);
    }
    restore_permissions(CWD, root.path().as_os_str());
    assert_eq!(folders.each_ref().map(|folder| mode(folder)), [0o700; 3]);
    assert_eq!(mode(outside.path()), 0o500);
}

#[test]
fn only_the_folders_of_dead_processes_are_cleared() {
    let root = tempfile::tempdir().expect("a folder");
    let mut exited = std::process::Command::new("true").spawn().expect("it starts");
    exited.wait().expect("it exits");
    let folders = [std::process::id(), 1, exited.id()].map(|id| root.path().join(format!("scratch-{id}-a")));
    for folder in &folders {
        fs::create_dir(folder).expect("a folder");
    }
    ScratchPool::new(root.path().to_owned()).remove_stale();
    assert_eq!(folders.map(|folder| folder.exists()), [true, true, false]);
}
