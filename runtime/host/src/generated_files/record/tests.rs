//! Tests of the limits on the entries per folder and on the record's total size.

use super::*;

#[test]
fn oldest_entry_of_each_kind_is_evicted() {
    let data = tempfile::tempdir().expect("a folder");
    let question = Digest::of(b"why?");
    let mut folder = OutputFolderRecord::new(PathBuf::from("/no/such/results"), true);
    folder.jobs = (0..=JOBS_MAX)
        .map(|number| (JobId::new(1, number as u128), question))
        .collect();
    folder.configs = (0..=JOBS_MAX)
        .map(|number| (JobId::new(1, number as u128), PathBuf::from("/etc/my ants.toml")))
        .collect();
    folder.contents = (0..=CONTENTS_MAX)
        .map(|number| (Digest::of(number.to_string().as_bytes()), Some(question)))
        .collect();
    folder.names = (0..=NAMES_MAX).map(|number| number.to_string()).collect();
    let bytes = encode(&VecDeque::from([folder.clone()]), data.path());
    fs::write(data.path().join(NAME), bytes).expect("it is written");

    folder.jobs.pop_front();
    folder.configs.pop_front();
    folder.contents.pop_front();
    folder.names.pop_front();
    assert_eq!(read(data.path()).expect("it is read"), [folder]);
}

#[test]
fn oldest_folders_are_evicted_at_the_size_limit() {
    let data = tempfile::tempdir().expect("a folder");
    let folder = |path: &str, name_bytes: usize| {
        let mut folder = OutputFolderRecord::new(PathBuf::from(path), true);
        folder.names.push_back("x".repeat(name_bytes));
        folder
    };
    let length =
        |folders: &[OutputFolderRecord]| encode(&folders.iter().cloned().collect(), data.path()).len();
    let newest = folder("/new", 1);
    let room = BYTES_MAX - length(&[folder("/old", 0), newest.clone()]);
    let alone = length(std::slice::from_ref(&newest));
    for (more, kept) in [(0, BYTES_MAX), (1, alone)] {
        assert_eq!(length(&[folder("/old", room + more), newest.clone()]), kept);
    }
}
