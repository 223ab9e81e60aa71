//! Value ranges of a packed cell.

use super::*;

#[test]
fn oversized_timestamp_does_not_corrupt_adjacent_fields() {
    for at in [AT_MAX, AT_MAX + 1] {
        let cell = EvidenceCell {
            at,
            regime: 3,
            harm: 5,
            ..EvidenceCell::default()
        };
        let kept = PackedCell::new(7, &cell).unpack(0);
        assert_eq!((kept.at, kept.regime, kept.harm), (AT_MAX, 3, 5));
    }
}
