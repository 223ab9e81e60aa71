//! A `strict` program runs only if every restriction can be enforced. Other programs run on any machine.

use super::*;

#[test]
fn a_strict_program_needs_a_machine_that_holds_everything() {
    let all = Holds::EVERYTHING;
    let table = [
        (all, true),
        (Holds { files: false, ..all }, false),
        (
            Holds {
                network: false,
                ..all
            },
            false,
        ),
        (
            Holds {
                signals: false,
                ..all
            },
            false,
        ),
        (Holds::NOTHING, false),
    ];
    for (holds, runs) in table {
        assert_eq!(holds.check(true).is_ok(), runs, "{holds:?}");
        assert!(holds.check(false).is_ok(), "{holds:?}");
    }
}
