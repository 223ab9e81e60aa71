//! Tests that the built-in bundle passes the same validation as any other, and of the cache of parsed bundles.

use std::fs;

use super::*;

#[test]
fn the_builtin_bundle_is_valid() {
    let reading = folder::read(&anthill_brief::files(), &runtime_catalog());
    assert_eq!(reading.flaws, []);
    assert_eq!(reading.warnings, []);
    assert_eq!(plan_problems(default_bundle(), &BTreeMap::new()), []);
}

#[test]
fn bundle_is_reparsed_only_if_files_or_programs_change() {
    let folder = tempfile::tempdir().expect("a folder");
    let path = folder.path();
    let program = folder.path().join("tool");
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
