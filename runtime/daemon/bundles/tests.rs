//! The program's own bundle goes the way of a stranger's.

use super::*;

#[test]
fn the_bundle_that_is_compiled_in_has_no_flaw() {
    let reading = folder::read(&anthill_brief::files(), &known());
    assert_eq!(reading.flaws, []);
    assert_eq!(reading.warnings, []);
    assert_eq!(plan_flaws(own(), &BTreeMap::new()), []);
}

/// What a repository keeps for itself is no part of a bundle, and a link may point to anybody's secrets.
#[test]
fn hidden_files_are_left_out_and_links_are_refused() {
    let folder = tempfile::tempdir().expect("a folder");
    let write = |path: &str, text: &str| {
        let path = folder.path().join(path);
        fs::create_dir_all(path.parent().expect("a folder")).expect("it can be made");
        fs::write(path, text).expect("it can be written");
    };
    write("bundle.toml", "name = \"one\"\n");
    write("roles/one.md", "Do it.\n");
    write("programs/run.sh", "echo\n");
    write("programs/.git/token", "s3cr3t");
    write("programs/.env", "s3cr3t");
    let files = files_of(folder.path()).expect("it can be read");
    let paths: Vec<&str> = files.keys().map(String::as_str).collect();
    assert_eq!(paths, ["bundle.toml", "programs/run.sh", "roles/one.md"]);
    let elsewhere = tempfile::tempdir().expect("a folder");
    for link in ["programs/lib", "contracts"] {
        let link = folder.path().join(link);
        std::os::unix::fs::symlink(elsewhere.path(), &link).expect("a link");
        let refused = files_of(folder.path()).expect_err("links are refused");
        assert!(
            refused.message.contains("symbolic links are not followed"),
            "{refused:?}"
        );
        fs::remove_file(link).expect("it can be deleted");
    }
}

#[test]
fn a_file_above_the_bound_is_refused() {
    let file = tempfile::NamedTempFile::new().expect("a file");
    let read = |bytes: u64| {
        file.as_file().set_len(bytes).expect("it gets this long");
        read_file(file.path()).map(|read| read.len() as u64).ok()
    };
    assert_eq!(read(FILE_BYTES_MAX), Some(FILE_BYTES_MAX));
    assert_eq!(read(FILE_BYTES_MAX + 1), None);
}

#[test]
fn a_bundle_has_files_up_to_the_bound() {
    let folder = tempfile::tempdir().expect("a folder");
    let programs = folder.path().join(PROGRAMS);
    fs::create_dir(&programs).expect("it can be made");
    let add = |number: usize| fs::write(programs.join(number.to_string()), "").expect("it can be written");
    (0..FILES_MAX).for_each(add);
    assert_eq!(
        files_of(folder.path()).map(|files| files.len()).ok(),
        Some(FILES_MAX)
    );
    add(FILES_MAX);
    let refused = files_of(folder.path()).expect_err("one file too many");
    assert!(
        refused.message.contains("the bundle has more than"),
        "{refused:?}"
    );
}

#[test]
fn a_bundle_is_parsed_again_only_when_its_files_or_programs_change() {
    let folder = tempfile::tempdir().expect("a folder");
    let (path, program) = (folder.path(), folder.path().join("tool"));
    let write_role = |description: &str| {
        let run = format!(
            "anthill:\n  output: text\n  run: {{program: [{}]}}",
            program.display()
        );
        let text = format!("---\ndescription: {description}\n{run}\n---\n");
        fs::write(path.join("roles/one.md"), text).expect("it can be written");
    };
    fs::create_dir(path.join("roles")).expect("it can be made");
    fs::write(path.join(MANIFEST), "name = \"one\"\n").expect("it can be written");
    fs::write(&program, "").expect("it can be written");
    write_role("First.");
    let first = open(path).expect("it opens");
    assert!(Arc::ptr_eq(&first, &open(path).expect("it opens")));
    write_role("Other.");
    assert_eq!(
        open(path).expect("it opens").bundle().roles["one"].description,
        "Other."
    );
    fs::remove_file(&program).expect("it can be deleted");
    let refused = open(path).expect_err("its program is gone");
    assert!(
        refused.message.contains("not found on this machine"),
        "{refused:?}"
    );
}
