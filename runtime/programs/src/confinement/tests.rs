//! A `strict` program runs only if every restriction can be enforced. Other programs run on any machine.

use super::*;

#[test]
fn strict_program_requires_full_confinement() {
    let all = SandboxEnforcement::EVERYTHING;
    let table = [
        (all, true),
        (SandboxEnforcement { files: false, ..all }, false),
        (
            SandboxEnforcement {
                network: false,
                ..all
            },
            false,
        ),
        (
            SandboxEnforcement {
                signals: false,
                ..all
            },
            false,
        ),
        (SandboxEnforcement::NOTHING, false),
    ];
    for (holds, runs) in table {
        assert_eq!(holds.check(true).is_ok(), runs, "{holds:?}");
        assert!(holds.check(false).is_ok(), "{holds:?}");
    }
}
