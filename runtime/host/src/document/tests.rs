//! Tests of loading user-written files.

use anthill_contracts::codes;
use serde_json::{Value, json};

use super::*;

#[test]
fn an_oversized_file_is_rejected() {
    let file = tempfile::NamedTempFile::new().expect("a file");
    let read = |bytes: u64| {
        let mut text = b"{}".to_vec();
        text.resize(usize::try_from(bytes).expect("a small file"), b' ');
        std::fs::write(file.path(), text).expect("it can be written");
        load::<Value>(file.path(), &codes::CONFIG_INVALID).map_err(|problem| problem.code.id)
    };
    assert_eq!(read(BYTES_MAX), Ok(json!({})));
    assert_eq!(read(BYTES_MAX + 1), Err(codes::FILE_TOO_LARGE.id));
}

#[test]
fn a_long_integer_keeps_its_digits() {
    let file = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(file.path(), r#"{"sim": 89014103211118510720}"#).expect("it can be written");
    let loaded = load::<Value>(file.path(), &codes::SPEC_MISSING).ok();
    assert_eq!(loaded, Some(json!({ "sim": "89014103211118510720" })));
}
