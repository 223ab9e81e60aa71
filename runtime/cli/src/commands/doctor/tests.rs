//! The checks of the sandbox and of the price table.

use super::*;

#[test]
fn sandbox_check_names_missing_isolation() {
    let check = |holds: SandboxEnforcement, verdict: DoctorVerdict, detail: &str| {
        let told = sandbox_check(holds);
        assert_eq!((told.verdict, told.detail.as_str()), (verdict, detail));
    };
    check(
        SandboxEnforcement::EVERYTHING,
        DoctorVerdict::Good,
        "bundle programs are isolated from files not granted to them, the network, other processes",
    );
    check(
        SandboxEnforcement {
            signals: false,
            ..SandboxEnforcement::EVERYTHING
        },
        DoctorVerdict::Warning,
        "this kernel cannot isolate bundle programs from other processes; roles that set `strict` cannot run here",
    );
    check(
        SandboxEnforcement::NOTHING,
        DoctorVerdict::Warning,
        "this kernel cannot isolate bundle programs from files not granted to them, the network, other processes; \
         roles that set `strict` cannot run here",
    );
}

#[test]
fn a_price_table_older_than_ninety_days_is_a_warning() {
    let after = |days: u64| price_table_check("1970-01-01", Timestamp(days * 86_400_000));
    assert_eq!(after(90).verdict, DoctorVerdict::Good);
    assert_eq!(after(91).verdict, DoctorVerdict::Warning);
    assert!(after(91).detail.contains("anthill prices import"));
}
