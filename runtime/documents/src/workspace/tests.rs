//! Workspace trees: scanning them from disk, merging them, and producing patches that are validated with git.

use std::fs;
use std::io::Write as _;
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::Path;
use std::process::{Command, Stdio};

use anthill_contracts::ports::workspace::ApplyPatchError;
use proptest::prelude::*;

use super::apply::apply;
use super::checkout::Checkout;
use super::ignored::IgnoreRules;
use super::merge::rebase;
use super::patch::patch;
use super::scan::{DirectorySnapshot, scan};
use super::tree::{FILE_BYTES_MAX, FileTree, TreeEntry, TreeEntryKind};

fn tree(files: &[(&str, &str)]) -> FileTree {
    let files = files.iter().map(|(path, text)| {
        (
            (*path).into(),
            TreeEntry::new(TreeEntryKind::File, text.as_bytes().to_vec()),
        )
    });
    FileTree(files.collect())
}

fn checkout(tree: &FileTree) -> Checkout {
    let directory = Box::new(tempfile::tempdir().expect("a directory"));
    Checkout::new(directory)
        .write(tree)
        .expect("the files are written")
}

fn read(path: &Path) -> FileTree {
    scan(
        path,
        &DirectorySnapshot::default(),
        &IgnoreRules::default(),
        &[].into(),
        &|_, _| true,
    )
    .expect("the directory is read")
    .tree
}

/// Trees over few names and lines, so that two of them overlap in every way.
fn trees() -> impl Strategy<Value = FileTree> {
    let paths = ["a", "a/b", "a/b/c", "d e", "é\"\\\t\n ", "-f"];
    let pieces: [&[u8]; 10] = [
        b"one\n",
        b"two\r\n",
        b"\n",
        b"end",
        b"\r",
        b"\xff\n",
        b"-- a\n",
        b"\\ x\n",
        b"\0",
        b"1\n2\n3\n4\n5\n6\n7\n",
    ];
    let bytes = prop::collection::vec(prop::sample::select(pieces.to_vec()), 0..12)
        .prop_map(|pieces| pieces.concat());
    let kinds = prop::sample::select(vec![
        TreeEntryKind::File,
        TreeEntryKind::File,
        TreeEntryKind::Executable,
        TreeEntryKind::Link,
    ]);
    prop::collection::vec((prop::sample::select(paths.to_vec()), kinds, bytes), 0..6).prop_map(|files| {
        let mut tree = FileTree::default();
        for (path, kind, bytes) in files {
            let bytes = if kind == TreeEntryKind::Link {
                format!("to{}", bytes.len()).into()
            } else {
                bytes
            };
            if tree.path_conflict(path).is_none() {
                tree.0.insert(path.into(), TreeEntry::new(kind, bytes));
            }
        }
        tree
    })
}

fn git_apply(directory: &Path, patch: &[u8]) -> Option<String> {
    let mut git = Command::new("git");
    git.args(["apply", "--whitespace=nowarn"]).current_dir(directory);
    git.env("GIT_CEILING_DIRECTORIES", directory.parent()?)
        .env("GIT_CONFIG_GLOBAL", "/dev/null");
    let Ok(mut git) = git.stdin(Stdio::piped()).stderr(Stdio::piped()).spawn() else {
        anthill_kit::counterparts::missing("git");
        return None;
    };
    git.stdin.take()?.write_all(patch).expect("git reads");
    let ended = git.wait_with_output().expect("git ends");
    Some(String::from_utf8_lossy(&ended.stderr).into_owned())
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(200))]

    #[test]
    fn git_applies_every_patch(old in trees(), new in trees()) {
        let (directory, patch) = (checkout(&old), patch(&old, &old.changes_to(&new)));
        if let Some(complaint) = git_apply(directory.path(), &patch) {
            prop_assert_eq!(read(directory.path()), new, "{}\n{}", complaint, String::from_utf8_lossy(&patch));
        }
    }

    #[test]
    fn storing_checking_out_and_applying_keep_every_byte(old in trees(), new in trees()) {
        prop_assert_eq!(&FileTree::default().with_stored_changes(&new.encode_packs()).expect("packs decode"), &new);
        let mut moved = checkout(&old).write(&new).expect("the files are written");
        prop_assert_eq!(&read(moved.path()), &new);
        prop_assert!(moved.read_changes(&IgnoreRules::default()).expect("the directory is read").is_empty());
        let real = checkout(&old);
        prop_assert!(apply(real.path(), &old, old.changes_to(&new)).is_ok());
        prop_assert_eq!(read(real.path()), new);
    }

    #[test]
    fn a_merge_is_always_a_valid_tree(base in trees(), own in trees(), newest in trees()) {
        let merged = newest.with_stored_changes(rebase(&base, &own, &newest).changes.as_slice()).expect("changes decode");
        prop_assert!(merged.0.keys().all(|path| merged.path_conflict(path).is_none()));
    }
}

#[test]
fn total_changed_on_both_sides_conflicts() {
    let [base, own, newest] = [
        "a\nb\nc\n\nTotal: 3\n",
        "0\na\nb\nc\n\nTotal: 4\n",
        "a\nb\nx\nc\n\nTotal: 4\n",
    ]
    .map(|text| tree(&[("list", text)]));
    assert_eq!(
        rebase(&base, &own, &newest).conflicts,
        ["`list` (line 6, which may be a total)"]
    );
}

#[test]
fn conflict_affects_only_its_own_file() {
    let base = tree(&[("a", "1\n2\n3\n"), ("b", "1\n"), ("c", "1\n")]);
    let own = tree(&[
        ("a", "one\n2\n3\n"),
        ("b", "mine\n"),
        ("c", "mine\n"),
        ("d/e", ""),
        ("f", ""),
    ]);
    let newest = tree(&[("a", "1\n2\nthree\n"), ("b", "theirs\n"), ("d", "")]);
    let rebased = rebase(&base, &own, &newest);
    assert_eq!(rebased.conflicts, ["`b` (line 1)", "`c`", "`d/e`"]);
    let merged = newest
        .with_stored_changes(rebased.changes.as_slice())
        .expect("changes decode");
    assert_eq!(
        merged,
        tree(&[("a", "one\n2\nthree\n"), ("b", "theirs\n"), ("d", ""), ("f", "")])
    );
}

#[test]
fn ignore_rules_apply_only_to_new_files() {
    let kept = [
        (".gitignore", "\u{feff}build/\r\n*.log\r\n"),
        (".env.example", ""),
        ("src/.gitignore", "!keep.log"),
        ("src/keep.log", ""),
    ];
    let ignored = [
        ".env",
        ".git/config",
        "src/.GIT/hooks",
        "build/a",
        "src/b.log",
        "src/__pycache__/c",
    ]
    .map(|path| (path, ""));
    let mut directory = checkout(&tree(&[&kept[..], &ignored].concat()));
    assert_eq!(read(directory.path()), tree(&kept));

    let is_ignored = |path| IgnoreRules::default().would_ignore(&tree(&kept), path);
    assert_eq!(
        ["build/a", "src/b.log", "src/keep.log", "src/a"].map(is_ignored),
        [true, true, false, false]
    );

    directory = checkout(&tree(&[kept[0], ("build/tracked", "old")]));
    for name in ["build/tracked", "build/output"] {
        fs::write(directory.path().join(name), "new").expect("a file");
    }
    let changes = directory
        .read_changes(&IgnoreRules::default())
        .expect("the directory is read");
    assert_eq!(
        changes.keys().map(|path| &**path).collect::<Vec<_>>(),
        ["build/tracked"]
    );
}

#[test]
fn change_within_one_clock_tick_is_detected() {
    let mut directory = checkout(&tree(&[("a", "0")]));
    for round in 1..200 {
        fs::write(directory.path().join("a"), (round % 10).to_string()).expect("a file");
        assert_eq!(
            directory
                .read_changes(&IgnoreRules::default())
                .expect("the directory is read")
                .len(),
            1
        );
    }
}

#[test]
fn oversized_file_is_rejected_unread() {
    let directory = checkout(&FileTree::default());
    let file = fs::File::create(directory.path().join("large")).expect("a file");
    file.set_len(FILE_BYTES_MAX as u64 + 1).expect("a sparse file");
    let problem = scan(
        directory.path(),
        &DirectorySnapshot::default(),
        &IgnoreRules::default(),
        &[].into(),
        &|_, _| true,
    )
    .err();
    assert!(problem.is_some_and(|problem| problem.contains("`large` exceeds the limit of 32 MiB")));
}

#[cfg(target_os = "linux")]
#[test]
fn directory_swapped_for_a_symlink_is_not_followed() {
    use std::sync::atomic::{AtomicBool, Ordering};

    use rustix::fs::{CWD, RenameFlags};

    let outside = checkout(&tree(&[("file", "private")]));
    let old = tree(&[("inner/file", "old")]);
    let new = tree(&[("inner/file", "new")]);
    let directory = checkout(&old);
    let [inner, link] = ["inner", "link"].map(|name| directory.path().join(name));
    symlink(outside.path(), &link).expect("a link");
    let is_over = AtomicBool::new(false);
    let mut scans = 0;
    let mut leaks = 0;
    std::thread::scope(|scope| {
        scope.spawn(|| {
            while !is_over.load(Ordering::Relaxed) {
                let _ = rustix::fs::renameat_with(CWD, &inner, CWD, &link, RenameFlags::EXCHANGE);
            }
        });
        for _ in 0..1000 {
            let seen = scan(
                directory.path(),
                &DirectorySnapshot::default(),
                &IgnoreRules::default(),
                &[].into(),
                &|_, _| true,
            );
            scans += usize::from(seen.is_ok());
            leaks += seen
                .iter()
                .flat_map(|seen| seen.tree.0.values())
                .filter(|entry| entry.bytes == b"private")
                .count();
            let _ = Checkout::new(Box::new(directory.path().to_owned())).write(&new);
        }
        is_over.store(true, Ordering::Relaxed);
    });
    assert!(scans > 0);
    assert_eq!((leaks, read(outside.path())), (0, tree(&[("file", "private")])));
}

#[test]
fn applying_merges_later_edits_and_keeps_permissions() {
    let base = tree(&[("a", "1\n2\n3\n"), ("b", "1\n")]);
    let changes = base.changes_to(&tree(&[("a", "one\n2\n3\n"), ("b", "mine\n")]));
    let edited = tree(&[("a", "1\n2\nthree\n"), ("b", "theirs\n")]);
    let real = checkout(&edited);
    let refused = ApplyPatchError::Untouched("`b` (line 1) differs from the job's copy".to_owned());
    assert_eq!(apply(real.path(), &base, changes.clone()), Err(refused));
    assert_eq!(read(real.path()), edited);

    fs::write(real.path().join("b"), "1\n").expect("a file");
    fs::set_permissions(real.path().join("a"), fs::Permissions::from_mode(0o640)).expect("a mode");
    assert_eq!(apply(real.path(), &base, changes), Ok(2));
    assert_eq!(
        read(real.path()),
        tree(&[("a", "one\n2\nthree\n"), ("b", "mine\n")])
    );
    assert_eq!(
        fs::metadata(real.path().join("a"))
            .expect("a file")
            .permissions()
            .mode()
            & 0o777,
        0o640
    );
}

#[test]
fn applying_follows_no_link() {
    let outside = checkout(&FileTree::default());
    let real = checkout(&FileTree::default());
    symlink(outside.path(), real.path().join("link")).expect("a link");
    let changes = FileTree::default().changes_to(&tree(&[("link/file", "text")]));
    assert!(matches!(
        apply(real.path(), &FileTree::default(), changes),
        Err(ApplyPatchError::Untouched(_))
    ));
    assert_eq!(read(outside.path()), FileTree::default());
}

#[test]
fn file_moved_to_an_ignored_path_stays_tracked() {
    let files = [
        (".gitignore", "data/\n"),
        ("a.csv", "a"),
        ("b.csv", "b"),
        ("c.csv", "c"),
        ("logs/d.csv", "d"),
    ];
    let mut checkout = checkout(&tree(&files));
    // `out` may get the inode of a removed file, so it must not start with that file's whole content.
    let script = "mkdir data && mv a.csv logs data/ && cp b.csv data/e.csv && rm b.csv c.csv && sed -i s/a/x/ data/a.csv && echo made > data/out";
    let status = Command::new("sh")
        .args(["-c", script])
        .current_dir(checkout.path())
        .status();
    assert!(status.expect("a shell").success());
    let changes = checkout.read_changes(&IgnoreRules::default()).expect("a scan");
    let added: Vec<&str> = changes
        .iter()
        .filter(|(_, entry)| entry.is_some())
        .map(|(path, _)| &**path)
        .collect();
    assert_eq!(added, ["data/a.csv", "data/e.csv", "data/logs/d.csv"]);
}

#[test]
fn nothing_is_removed_if_an_ignored_file_is_in_the_way() {
    let old = tree(&[("lib/a.py", "a"), ("top.py", "t")]);
    let new = tree(&[("core/a.py", "a"), ("lib", "moved")]);
    let project = checkout(&old);
    let cache = project.path().join("lib/__pycache__");
    fs::create_dir(&cache).expect("a directory");
    let refused = apply(project.path(), &old, old.changes_to(&new));
    assert!(
        format!("{refused:?}").contains("Untouched(\"`lib`: `lib/__pycache__` is in the way"),
        "{refused:?}"
    );
    assert_eq!(read(project.path()), old);
    fs::remove_dir(&cache).expect("it is empty");
    apply(project.path(), &old, old.changes_to(&new)).expect("nothing is in the way");
    assert_eq!(read(project.path()), new);
}

#[test]
fn unignored_input_file_is_not_added_as_new() {
    let base = tree(&[(".gitignore", "out/\n")]);
    let input = checkout(&tree(&[(".gitignore", "out/\n"), ("out/old", "built")]));
    let mut copy = checkout(&base);
    let rules = IgnoreRules::default().for_copy(input.path(), base.into());
    fs::create_dir(copy.path().join("out")).expect("a directory");
    for path in [".gitignore", "out/old", "out/new"] {
        fs::write(copy.path().join(path), "changed").expect("a file");
    }
    let changed: Vec<_> = copy
        .read_changes(&rules)
        .expect("a scan")
        .into_iter()
        .map(|change| change.0.to_string())
        .collect();
    assert_eq!(changed, [".gitignore", "out/new"]);
    assert_eq!(copy.excluded_changes, ["out/old".into()]);
}
