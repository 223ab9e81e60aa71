//! Tests of the limit on a template's output.

use std::io::Write as _;

use super::{LimitedBuffer, RENDERED_BYTES_MAX};

#[test]
fn output_over_the_limit_is_rejected() {
    let mut filled = LimitedBuffer(vec![0; RENDERED_BYTES_MAX - 1]);
    assert_eq!(filled.write(b"xy").ok(), None);
    assert_eq!(filled.write(b"x").ok(), Some(1));
    assert_eq!(filled.write(b"x").ok(), None);
}
