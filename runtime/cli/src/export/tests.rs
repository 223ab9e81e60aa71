//! Tests of exporting a brief to files.

use anthill_brief::brief::Brief;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt};

use super::*;
use crate::results::{FILES_MAX, brief_files};

#[tokio::test]
async fn export_fully_replaces_an_older_brief() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let out = folder.path().join("a/b");
    let mut brief = Brief {
        question: "why?".to_owned(),
        ..Brief::default()
    };
    prepare_folder(&out).expect("the folder can be made");
    let first = brief_files(&brief).expect("a brief is files");
    write(&out, &first).await.expect("the folder can be written");
    brief.question = "how?".to_owned();
    let mode = PermissionsExt::from_mode(0o640);
    fs::set_permissions(out.join("brief.md"), mode).expect("a mode");
    let second = brief_files(&brief).expect("a brief is files");
    let files = write(&out, &second).await.expect("the folder can be written");
    assert_eq!(files, [out.join("brief.md"), out.join("brief.json")]);
    let json = fs::read(&files[1]).expect("the file is there");
    assert_eq!(
        serde_json::from_slice::<Brief>(&json).expect("it is a brief"),
        brief
    );
    assert_eq!(
        fs::metadata(&files[0]).expect("the file is there").mode() & 0o777,
        0o640
    );
    assert_eq!(
        fs::read_dir(&out).expect("a folder").count(),
        2,
        "nothing temporary is left"
    );
}

#[test]
fn a_folder_below_a_file_is_rejected() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    fs::write(folder.path().join("file"), "").expect("a file");
    let problem = prepare_folder(&folder.path().join("file/out")).expect_err("a file holds no folder");
    assert_eq!(problem.code.id, "AH0113");
}

#[test]
fn exported_files_fit_the_tracking_limit() {
    let files = brief_files(&Brief::default()).expect("a brief is files");
    // The report and a patch come with them. A brief has no list of items.
    assert_eq!(files.len() + 2, FILES_MAX);
}
