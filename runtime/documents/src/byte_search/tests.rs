//! A search through a file terminates, however repetitive the file is.

use std::io::{Seek as _, Write as _};

use super::{REJECTED_MAX, find};

#[test]
fn search_stops_after_too_many_rejected_matches() {
    let mut file = tempfile::tempfile().expect("a temporary file");
    file.write_all(&vec![b'x'; REJECTED_MAX + 1])
        .expect("it can be written");
    file.rewind().expect("it can be read from its start");
    let mut refused = 0;
    let mut refuse = |_: u64| {
        refused += 1;
        false
    };
    find(file, b"x", &mut refuse).expect("it can be read");
    assert_eq!(refused, REJECTED_MAX);
}
