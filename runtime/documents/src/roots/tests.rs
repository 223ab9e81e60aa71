//! No path can escape the inputs.

use std::fs;

use super::*;

fn input(path: &Path) -> InputSpec {
    InputSpec {
        path: path.to_path_buf(),
        include: Vec::new(),
        exclude: Vec::new(),
    }
}

fn write(root: &Path, path: &str, text: &str) {
    let full = root.join(path);
    fs::create_dir_all(full.parent().expect("every path has a folder")).expect("the folder can be made");
    fs::write(full, text).expect("the file can be written");
}

fn files(inputs: &[InputSpec]) -> Vec<String> {
    let mut files = InputRoots::open(inputs)
        .and_then(|roots| roots.walk())
        .expect("the inputs can be walked")
        .files;
    files.sort();
    files
}

#[test]
fn dotfiles_are_excluded_and_gitignore_is_not_applied() {
    let dir = tempfile::tempdir().expect("a temporary folder");
    for path in [".git/config", ".env", "a/.hidden/b.md", "a/b.md", "ignored.md"] {
        write(dir.path(), path, "text");
    }
    write(dir.path(), ".gitignore", "ignored.md\n");
    assert_eq!(files(&[input(dir.path())]), ["a/b.md", "ignored.md"]);
    let roots = InputRoots::open(&[input(dir.path())]).expect("the input exists");
    for path in [".env", ".git/config", "a/.hidden/b.md"] {
        assert_eq!(roots.open_file(path).err(), Some(outside_error(path)));
    }
}

#[test]
fn globs_include_and_exclude_files_and_folders() {
    let dir = tempfile::tempdir().expect("a temporary folder");
    for path in ["a.md", "b.txt", "sub/c.md", "sub/deep/d.md", "vendor/e.md"] {
        write(dir.path(), path, "text");
    }
    let with = |include: &[&str], exclude: &[&str]| {
        files(&[InputSpec {
            path: dir.path().to_path_buf(),
            include: include.iter().map(ToString::to_string).collect(),
            exclude: exclude.iter().map(ToString::to_string).collect(),
        }])
    };
    assert_eq!(
        with(&["*.md"], &["vendor"]),
        ["a.md", "sub/c.md", "sub/deep/d.md"]
    );
    assert_eq!(with(&["sub/*.md"], &[]), ["sub/c.md"]);
    assert_eq!(with(&["sub/"], &["**/deep/**"]), ["sub/c.md"]);
    assert_eq!(with(&[], &["*.md"]), ["b.txt"]);
}

#[test]
fn excluded_file_cannot_be_opened() {
    let dir = tempfile::tempdir().expect("a temporary folder");
    write(dir.path(), "keys/secret.txt", "text");
    write(dir.path(), "open.txt", "text");
    let mut spec = input(dir.path());
    spec.exclude = vec!["keys/".to_owned()];
    let roots = InputRoots::open(&[spec]).expect("the input exists");
    assert!(roots.open_file("open.txt").is_ok());
    assert_eq!(
        roots.open_file("keys/secret.txt").err(),
        Some(outside_error("keys/secret.txt"))
    );
}

#[test]
fn invalid_globs_are_reported() {
    let dir = tempfile::tempdir().expect("a temporary folder");
    for pattern in ["a[", "", "!x", "#x", "{a,b"] {
        let mut spec = input(dir.path());
        spec.include = vec![pattern.to_owned()];
        let error = InputRoots::open(&[spec]).err().expect("the pattern is wrong");
        assert!(
            matches!(&error, SourceError::Pattern { pattern: named, .. } if named == pattern),
            "{error}"
        );
    }
}

#[test]
fn multiple_inputs_get_distinct_names() {
    let dir = tempfile::tempdir().expect("a temporary folder");
    for path in ["one/docs/a.md", "two/docs/a.md", "notes.txt"] {
        write(dir.path(), path, "text");
    }
    let inputs = ["one/docs", "two/docs", "notes.txt"].map(|path| input(&dir.path().join(path)));
    assert_eq!(files(&inputs), ["docs/a.md", "docs~2/a.md", "notes.txt"]);
    let roots = InputRoots::open(&inputs).expect("the inputs exist");
    for path in ["docs/a.md", "docs~2/a.md", "notes.txt"] {
        assert!(roots.open_file(path).is_ok(), "{path}");
    }
    for path in ["a.md", "docs", "docs~3/a.md", "notes.txt/x"] {
        assert!(roots.open_file(path).is_err(), "{path}");
    }
}

#[test]
fn single_file_input_excludes_its_neighbours() {
    let dir = tempfile::tempdir().expect("a temporary folder");
    write(dir.path(), "mine.txt", "text");
    write(dir.path(), "other.txt", "text");
    let roots = InputRoots::open(&[input(&dir.path().join("mine.txt"))]).expect("the input exists");
    assert!(roots.open_file("mine.txt").is_ok());
    assert_eq!(
        roots.open_file("other.txt").err(),
        Some(outside_error("other.txt"))
    );
}

#[test]
fn path_traversal_is_rejected() {
    let dir = tempfile::tempdir().expect("a temporary folder");
    write(dir.path(), "in/a.md", "text");
    write(dir.path(), "secret.txt", "text");
    let roots = InputRoots::open(&[input(&dir.path().join("in"))]).expect("the input exists");
    let absolute = dir.path().join("secret.txt").display().to_string();
    for path in [
        "../secret.txt",
        "a/../../secret.txt",
        "./a.md",
        "a.md/",
        "/a.md",
        "",
        "a//b",
        "x\0y",
        &absolute,
    ] {
        assert_eq!(roots.open_file(path).err(), Some(outside_error(path)), "{path:?}");
    }
    assert_eq!(
        roots.open_file("b.md").err(),
        Some(SourceError::Missing {
            path: "b.md".to_owned()
        })
    );
    assert!(matches!(
        roots.open_file("a.md/b").err(),
        Some(SourceError::Missing { .. })
    ));
}

#[cfg(unix)]
#[test]
fn symlinks_are_reported_and_never_followed() {
    use std::os::unix::fs::symlink;
    let dir = tempfile::tempdir().expect("a temporary folder");
    write(dir.path(), "in/real/a.md", "text");
    write(dir.path(), "secret/s.txt", "text");
    write(dir.path(), "secret/below/s.txt", "text");
    let link =
        |target: &str, name: &str| symlink(dir.path().join(target), dir.path().join(name)).expect("a link");
    link("secret/s.txt", "in/file.md");
    link("secret", "in/folder");
    link("in", "in/real/loop");
    link("nowhere", "in/dangling.md");
    link("in", "way-in");
    let roots =
        InputRoots::open(&[input(&dir.path().join("way-in"))]).expect("an input may be reached over a link");
    let mut walked = roots.walk().expect("the input can be walked");
    walked.skipped.sort_by(|one, other| one.path.cmp(&other.path));
    let skipped: Vec<(&str, SkipReason)> = walked
        .skipped
        .iter()
        .map(|skipped| (skipped.path.as_str(), skipped.reason))
        .collect();
    assert_eq!(walked.files, ["real/a.md"]);
    assert_eq!(
        skipped,
        ["dangling.md", "file.md", "folder", "real/loop"].map(|path| (path, SkipReason::SymbolicLink))
    );
    for path in [
        "file.md",
        "folder/s.txt",
        "folder/absent.txt",
        "folder/below",
        "folder",
        "real/loop/real/a.md",
        "dangling.md",
    ] {
        assert_eq!(roots.open_file(path).err(), Some(outside_error(path)), "{path}");
    }
}

/// The second of two files with one name was looked for under the name that it is shown by, and was lost without a word.
#[test]
fn inputs_with_the_same_name_are_all_read() {
    use std::io::Read as _;
    let dir = tempfile::tempdir().expect("a temporary folder");
    write(dir.path(), "one/a.md", "first");
    write(dir.path(), "other/a.md", "second");
    write(dir.path(), "third/a.md", "third");
    // No input, although the second one is shown by this name.
    write(dir.path(), "other/a.md~2", "decoy");
    let inputs = ["one/a.md", "other/a.md", "third/a.md"].map(|path| input(&dir.path().join(path)));
    let roots = InputRoots::open(&inputs).expect("the inputs exist");
    let walked = roots.walk().expect("the inputs can be walked");
    let read = |path: &String| {
        let mut text = String::new();
        let (mut file, _) = roots.open_file(path).expect(path);
        file.read_to_string(&mut text).expect("it can be read");
        text
    };
    assert_eq!(
        walked.files.iter().map(read).collect::<Vec<_>>(),
        ["first", "second", "third"]
    );
}

#[cfg(unix)]
#[test]
fn input_replaced_by_a_symlink_is_rejected() {
    let dir = tempfile::tempdir().expect("a temporary folder");
    write(dir.path(), "in/a.md", "text");
    write(dir.path(), "other/a.md", "secret");
    let roots = InputRoots::open(&[input(&dir.path().join("in"))]).expect("the input exists");
    fs::remove_dir_all(dir.path().join("in")).expect("it can be removed");
    std::os::unix::fs::symlink(dir.path().join("other"), dir.path().join("in")).expect("a link");
    assert_eq!(roots.open_file("a.md").err(), Some(outside_error("a.md")));
}

#[cfg(unix)]
#[test]
fn sockets_and_non_utf8_names_are_reported() {
    use std::os::unix::ffi::OsStrExt as _;
    let dir = tempfile::tempdir().expect("a temporary folder");
    let _socket = std::os::unix::net::UnixListener::bind(dir.path().join("socket")).expect("a socket");
    fs::write(
        dir.path().join(std::ffi::OsStr::from_bytes(b"bad\xffname.md")),
        "text",
    )
    .expect("a file");
    let mut walked = InputRoots::open(&[input(dir.path())])
        .and_then(|roots| roots.walk())
        .expect("it can be walked");
    walked.skipped.sort_by(|one, other| one.path.cmp(&other.path));
    let reasons: Vec<SkipReason> = walked.skipped.iter().map(|skipped| skipped.reason).collect();
    assert_eq!(reasons, [SkipReason::PathNotUtf8, SkipReason::NotAFile]);
}

#[test]
fn deep_folders_are_walked_and_missing_inputs_reported() {
    let dir = tempfile::tempdir().expect("a temporary folder");
    let deep = format!("{}a.md", "d/".repeat(300));
    write(dir.path(), &deep, "text");
    assert_eq!(files(&[input(dir.path())]), std::slice::from_ref(&deep));
    let roots = InputRoots::open(&[input(dir.path())]).expect("the input exists");
    assert!(roots.open_file(&deep).is_ok());
    let missing = dir.path().join("missing");
    let error = InputRoots::open(&[input(&missing)]).err();
    assert_eq!(
        error,
        Some(SourceError::Missing {
            path: missing.display().to_string()
        })
    );
}

/// A machine that had run out of open files was told that its documents had changed.
#[test]
fn descriptor_exhaustion_is_not_a_document_error() {
    for code in [rustix::io::Errno::MFILE, rustix::io::Errno::NFILE] {
        let error = source_error("a.md", &io::Error::from_raw_os_error(code.raw_os_error()));
        let expected = SourceError::DescriptorsExhausted {
            path: "a.md".to_owned(),
        };
        assert_eq!(error, expected);
    }
    let error = source_error("a.md", &io::Error::from(io::ErrorKind::PermissionDenied));
    assert!(matches!(error, SourceError::Unreadable { .. }), "{error}");
}

/// A file was replaced by a pipe after it was listed; opening it waited for somebody who writes.
#[cfg(unix)]
#[test]
fn file_replaced_by_a_fifo_does_not_block() {
    let dir = tempfile::tempdir().expect("a temporary folder");
    write(dir.path(), "a.md", "text");
    let roots = InputRoots::open(&[input(dir.path())]).expect("the input exists");
    assert!(roots.open_file("a.md").is_ok());
    let pipe = dir.path().join("a.md");
    fs::remove_file(&pipe).expect("it can be removed");
    let mode = rustix::fs::Mode::RUSR | rustix::fs::Mode::WUSR;
    rustix::fs::mkfifoat(rustix::fs::CWD, &pipe, mode).expect("a pipe can be made");
    assert!(roots.open_file("a.md").is_err());
    // As if it had been checked before.
    drop(open_nonblocking(&pipe).expect("it is opened at once"));
    let link = dir.path().join("link.md");
    std::os::unix::fs::symlink("/etc/hostname", &link).expect("a link can be made");
    assert!(open_nonblocking(&link).is_err(), "a link is not followed");
}

#[test]
fn overlong_path_is_rejected() {
    let dir = tempfile::tempdir().expect("a temporary folder");
    let roots = InputRoots::open(&[input(dir.path())]).expect("the input exists");
    let is_taken = |bytes: usize| roots.resolve(&"x".repeat(bytes)).is_ok();
    assert!(is_taken(PATH_BYTES_MAX) && !is_taken(PATH_BYTES_MAX + 1));
}

#[test]
fn number_of_input_files_is_limited() {
    let dir = tempfile::tempdir().expect("a temporary folder");
    write(dir.path(), "last.md", "text");
    let roots = InputRoots::open(&[input(dir.path())]).expect("the input exists");
    let is_walked_behind = |others: usize| {
        let mut walked = WalkResult {
            files: vec![String::new(); others],
            skipped: Vec::new(),
        };
        roots.all[0].walk(&roots.generated, &mut walked).is_ok()
    };
    assert!(is_walked_behind(FILES_MAX - 1) && !is_walked_behind(FILES_MAX));
}

#[cfg(unix)]
#[test]
fn a_mounted_volume_is_read_once_and_follows_updates() {
    use std::os::unix::fs::symlink;
    let dir = tempfile::tempdir().expect("a temporary folder");
    let link = |target: &str, name: &str| symlink(target, dir.path().join(name)).expect("a link");
    for path in [
        "in/map/..1/a.md",
        "in/map/..1/sub/b.md",
        "in/map/..1/old/c.md",
        "in/.env",
        "secret/s.md",
    ] {
        write(dir.path(), path, "first");
    }
    link("..1", "in/map/..data");
    for name in ["a.md", "sub", "old", "out", "env.md"] {
        link(&format!("..data/{name}"), &format!("in/map/{name}"));
    }
    link("../../../secret", "in/map/..1/out");
    link("../../.env", "in/map/..1/env.md");
    link("../../../../secret/s.md", "in/map/..1/sub/s.md");
    link("map/a.md", "in/alias.md");
    link("../secret", "in/..data");
    link("..data/s.md", "in/s.md");
    let mut mounted = input(&dir.path().join("in"));
    mounted.exclude = vec!["old/".to_owned()];
    assert_eq!(
        files(std::slice::from_ref(&mounted)),
        ["map/a.md", "map/sub/b.md"]
    );

    let roots = InputRoots::open(&[mounted]).expect("the input exists");
    let text = |path| io::read_to_string(roots.open_file(path).expect("it opens").0).expect("a text");
    assert_eq!([text("map/a.md"), text("map/sub/b.md")], ["first"; 2]);
    let skipped = roots.walk().expect("it can be walked").skipped;
    for path in ["alias.md", "s.md", "map/env.md", "map/out", "map/sub/s.md"] {
        assert!(skipped.iter().any(|file| file.path == path), "{path}");
        assert_eq!(roots.open_file(path).err(), Some(outside_error(path)));
    }
    for path in ["map/out/s.md", "map/..data/a.md", "map/..1/a.md", "map/old/c.md"] {
        assert_eq!(roots.open_file(path).err(), Some(outside_error(path)));
    }
    write(dir.path(), "in/map/..2/a.md", "second");
    link("..2", "in/map/..next");
    let map = dir.path().join("in/map");
    fs::rename(map.join("..next"), map.join("..data")).expect("it is replaced");
    assert_eq!(text("map/a.md"), "second");
}
