//! Tests of the screen emulation.

use super::*;

#[test]
fn screen_shows_the_latest_write_to_each_cell() {
    let written = "old\u{1b}[2J\u{1b}[1;1Hready\u{1b}[0;1m\u{1b}[2;3H…\u{1b}[1;1Hs\u{1b}[9;9Hx\u{1b}[1";
    assert_eq!(drawn(written, (6, 2)), "seady \n  …   ");
}
