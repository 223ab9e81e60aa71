//! Tests of the size limits on reading files.

use std::path::PathBuf;

use super::*;

const SMALL: FileConstraints = FileConstraints {
    bytes_max: 8192,
    prefix: b"ANT",
};

fn file(folder: &tempfile::TempDir, bytes: &[u8]) -> PathBuf {
    let path = folder.path().join("file");
    fs::write(&path, bytes).expect("a file");
    path
}

#[test]
fn a_file_is_read_up_to_its_limit() {
    let folder = tempfile::tempdir().expect("a folder");
    let mut content = b"ANT".to_vec();
    content.resize(8192, b'x');
    let path = file(&folder, &content);
    assert_eq!(bytes(&path, SMALL).expect("it fits"), content);
    content.push(b'x');
    let path = file(&folder, &content);
    let problem = bytes(&path, SMALL)
        .expect_err("one byte too many")
        .to_user_error(&path, &codes::SPEC_MISSING);
    assert_eq!(problem.code, &codes::FILE_TOO_LARGE);
    assert!(problem.message.contains("the limit is 8 KiB"), "{problem}");
}

#[test]
fn an_oversized_file_is_rejected_before_reading() {
    let folder = tempfile::tempdir().expect("a folder");
    let path = file(&folder, b"");
    let sparse = fs::OpenOptions::new().write(true).open(&path).expect("the file");
    // No disk of a test holds so much.
    sparse.set_len(1 << 42).expect("a file with a hole");
    assert!(matches!(bytes(&path, SMALL), Err(ReadError::TooLarge { .. })));
}

#[test]
fn reading_an_endless_device_terminates() {
    let zero = Path::new("/dev/zero");
    assert!(matches!(bytes(zero, SMALL), Err(ReadError::WrongFormat)));
    assert!(matches!(
        text(zero, 9000),
        Err(ReadError::TooLarge { bytes_max: 9000 })
    ));
    assert!(matches!(
        bytes(Path::new("/dev/null"), SMALL),
        Err(ReadError::WrongFormat)
    ));
    assert_eq!(text(Path::new("/dev/null"), 10).expect("an empty text"), "");
}

#[test]
fn a_directory_is_reported_as_such() {
    let folder = tempfile::tempdir().expect("a folder");
    let error = bytes(folder.path(), SMALL).expect_err("a folder holds no bytes");
    assert_eq!(error.to_string(), "expected a file, found a directory");
}
