//! Hidden files, links and limits in a bundle's directory.

use std::os::unix::fs::symlink;

use tempfile::TempDir;

use super::*;

fn folder(paths: &[&str]) -> TempDir {
    let folder = tempfile::tempdir().expect("a folder");
    for path in paths {
        let path = folder.path().join(path);
        fs::create_dir_all(path.parent().expect("a folder")).expect("it can be made");
        fs::write(path, "text").expect("it can be written");
    }
    folder
}

fn paths(folder: &Path) -> Vec<String> {
    load_files(folder).expect("it can be read").into_keys().collect()
}

#[test]
fn hidden_files_are_skipped_and_private_links_rejected() {
    let hidden = ["programs/.git/token", "programs/.env", "roles/._one.md"];
    let visible = ["bundle.toml", "programs/run.sh", "roles/one.md"];
    let bundle = folder(&[hidden, visible].concat());
    let elsewhere = folder(&["secret.md"]);
    assert_eq!(paths(bundle.path()), visible);
    let secret = elsewhere.path().join("secret.md");
    let outside = "not followed out of";
    for (link, target, expected) in [
        ("programs/lib", elsewhere.path(), outside),
        ("contracts", elsewhere.path(), outside),
        ("roles/two.md", &secret, outside),
        (
            "roles/two.md",
            Path::new("../programs/.env"),
            "not followed to hidden files",
        ),
        ("programs/lib", Path::new(".git"), "not followed to hidden files"),
        ("programs/again", Path::new("."), "forms a cycle"),
        ("policy.toml", Path::new("gone.toml"), "broken symbolic link"),
    ] {
        let link = bundle.path().join(link);
        symlink(target, &link).expect("a link");
        let error = load_files(bundle.path()).expect_err("the link is rejected");
        assert!(error.message.contains(expected), "{error:?}");
        fs::remove_file(link).expect("it can be deleted");
    }
}

#[test]
fn a_mounted_volume_is_read_once_through_its_links() {
    for files in [
        &["a.md", "team/b.md"][..],
        &["bundle.toml", "policy.toml", "programs/lib/x.py", "roles/a.md"],
    ] {
        let stored: Vec<String> = files
            .iter()
            .map(|path| format!("..2031_05_04.7/{path}"))
            .collect();
        let volume = folder(&stored.iter().map(String::as_str).collect::<Vec<_>>());
        symlink("..2031_05_04.7", volume.path().join("..data")).expect("a link");
        for top in files.iter().filter_map(|path| path.split('/').next()) {
            symlink(format!("..data/{top}"), volume.path().join(top)).expect("a link");
        }
        assert_eq!(paths(volume.path()), files);
    }
}

#[test]
fn the_rest_of_a_project_is_not_read() {
    let project = folder(&[".claude/agents/a.md", "docs/b.md", "tools/c.toml", "shared/d.md"]);
    symlink("/nowhere", project.path().join("tools/python")).expect("a link");
    symlink("../../shared/d.md", project.path().join(".claude/agents/d.md")).expect("a link");
    assert_eq!(
        paths(project.path()),
        [".claude/agents/a.md", ".claude/agents/d.md"]
    );
    assert_eq!(paths(&project.path().join("docs/b.md")), ["b.md"]);
}

#[test]
fn the_search_for_agent_files_has_a_limit() {
    let folder = folder(&["a.md"]);
    let list = |entries: usize| {
        let root = folder.path().to_owned();
        let mut listing = BundleListing {
            given_path: folder.path(),
            root,
            found: BTreeMap::new(),
            entries,
        };
        listing.list().is_ok()
    };
    assert!(list(ENTRIES_MAX - 1) && !list(ENTRIES_MAX));
}

#[test]
fn an_oversized_file_is_rejected() {
    let file = tempfile::NamedTempFile::new().expect("a file");
    let read = |bytes: u64| {
        file.as_file().set_len(bytes).expect("it gets this long");
        read_file(file.path()).map(|read| read.len() as u64).ok()
    };
    assert_eq!(read(FILE_BYTES_MAX), Some(FILE_BYTES_MAX));
    assert_eq!(read(FILE_BYTES_MAX + 1), None);
}

#[test]
fn files_per_bundle_are_limited() {
    let folder = folder(&[MANIFEST]);
    let programs = folder.path().join(PROGRAMS);
    fs::create_dir(&programs).expect("it can be made");
    let add = |number: usize| fs::write(programs.join(number.to_string()), "").expect("it can be written");
    (1..FILES_MAX).for_each(add);
    assert_eq!(
        load_files(folder.path()).map(|files| files.len()).ok(),
        Some(FILES_MAX)
    );
    add(FILES_MAX);
    let refused = load_files(folder.path()).expect_err("one file too many");
    assert!(
        refused.message.contains("the bundle has more than"),
        "{refused:?}"
    );
}

#[test]
fn a_directory_as_policy_file_is_rejected() {
    let bundle = folder(&["bundle.toml", "roles/one.md"]);
    fs::create_dir(bundle.path().join(POLICY)).expect("a directory");
    let error = load_files(bundle.path()).expect_err("it has no rules");
    assert!(
        error.message.contains("policy.toml`: expected a regular file"),
        "{error:?}"
    );
}
