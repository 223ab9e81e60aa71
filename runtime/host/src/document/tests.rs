//! Tests of the size limit on user-written files.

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
