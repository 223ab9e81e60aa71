//! Value ranges of a packed cell.

use super::*;

#[test]
fn a_time_above_the_bound_touches_nothing_beside_it() {
    for at in [AT_MAX, AT_MAX + 1] {
        let cell = Cell {
            at,
            regime: 3,
            harm: 5,
            ..Cell::default()
        };
        let kept = Packed::new(7, &cell).unpack(0);
        assert_eq!((kept.at, kept.regime, kept.harm), (AT_MAX, 3, 5));
    }
}
