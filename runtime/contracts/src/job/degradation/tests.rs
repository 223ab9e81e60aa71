//! Tests that a degradation level is serialized as its number, and that other numbers are rejected.

use super::*;

#[test]
fn a_level_is_written_as_its_number() {
    for (number, level) in (0_u8..).zip(DegradationLevel::ALL) {
        let written = serde_json::to_value(level).expect("a number is JSON");
        assert_eq!(written, number);
        assert_eq!(
            serde_json::from_value::<DegradationLevel>(written).expect("it reads back"),
            level
        );
    }
    for pair in DegradationLevel::ALL.windows(2) {
        assert_eq!((pair[0].higher(), pair[1].lower()), (pair[1], pair[0]));
    }
    assert_eq!(
        DegradationLevel::OwnSources.higher(),
        DegradationLevel::OwnSources
    );
    assert_eq!(DegradationLevel::Usual.lower(), DegradationLevel::Usual);
    let refused = DegradationLevel::try_from(5).expect_err("there is none above 4");
    assert_eq!(refused, "invalid level 5: expected 0 to 4");
}
