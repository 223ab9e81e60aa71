//! Tests of the limit on a template's output.

use std::io::Write as _;

use super::{FILLED_BYTES_MAX, Filled};

#[test]
fn what_a_template_writes_above_the_bound_is_refused() {
    let mut filled = Filled(vec![0; FILLED_BYTES_MAX - 1]);
    assert_eq!(filled.write(b"xy").ok(), None);
    assert_eq!(filled.write(b"x").ok(), Some(1));
    assert_eq!(filled.write(b"x").ok(), None);
}
