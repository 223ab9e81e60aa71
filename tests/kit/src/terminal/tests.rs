//! Tests of the screen emulation.

use super::*;

#[test]
fn a_screen_is_what_was_written_last() {
    let written = "old\u{1b}[2J\u{1b}[1;1Hready\u{1b}[0;1m\u{1b}[2;3H…\u{1b}[1;1Hs\u{1b}[9;9Hx\u{1b}[1";
    assert_eq!(drawn(written, (6, 2)), "seady \n  …   ");
}
