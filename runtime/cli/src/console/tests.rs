//! The remedy of an error in a terminal.

use super::*;

#[test]
fn only_trailing_builtin_advice_replaces_the_remedy() {
    let split = |code: &Code, message| split_remedy(code, message, code.remedy);
    assert_eq!(
        split(&codes::NODE_DIRECTORY, "it is for single daemons: use `pg_dump`"),
        ("it is for single daemons", "use `pg_dump`".to_owned())
    );
    for (code, message) in [
        (
            &codes::JOB_FAILED,
            "its program ended with exit code 3: check failed for row 7",
        ),
        (&codes::SPEC_VALUE, "labels: use at most 32 names"),
        (&codes::SPEC_VALUE, "there is no role `a: use b`"),
        (
            &codes::USAGE,
            "no key; `anthill.toml` was not loaded: pass `--config`",
        ),
    ] {
        assert_eq!(split(code, message).0, message);
    }
}
