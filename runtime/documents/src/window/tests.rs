//! A search through a file terminates, however repetitive the file is.

use std::io::{Seek as _, Write as _};

use super::{REFUSED_MAX, find};

#[test]
fn matches_are_refused_up_to_the_bound() {
    let mut file = tempfile::tempfile().expect("a temporary file");
    file.write_all(&vec![b'x'; REFUSED_MAX + 1])
        .expect("it can be written");
    file.rewind().expect("it can be read from its start");
    let mut refused = 0;
    let mut refuse = |_: u64| {
        refused += 1;
        false
    };
    find(file, b"x", &mut refuse).expect("it can be read");
    assert_eq!(refused, REFUSED_MAX);
}
