//! Classification of exits, tested without actors.

use super::*;

#[derive(Debug, thiserror::Error)]
#[error("the index is broken")]
struct Broken;

#[test]
fn termination_reasons_map_to_exit_classes() {
    let check = |reason: Option<&str>, expected: Exit| assert_eq!(from_termination(reason), expected);
    check(None, Exit::Normal);
    check(Some("normal"), Exit::Normal);
    check(Some("Drained"), Exit::Normal);
    check(Some("shutdown"), Exit::Shutdown);
    check(Some("shutdown: the job is done"), Exit::Shutdown);
    check(Some("killed"), Exit::Killed);
    check(Some("actor_task_cancelled"), Exit::Killed);
    let words = Exit::Failed {
        kind: CrashKind::Logic,
        message: "out of sorts".into(),
    };
    check(Some("out of sorts"), words);
}

#[test]
fn panic_is_distinguished_from_typed_error() {
    let kind = |error: ActorProcessingErr| match from_failure(&error) {
        Exit::Failed { kind, .. } => kind,
        exit => panic!("{exit} is not a failure"),
    };
    assert_eq!(kind("index out of bounds \"x\"".into()), CrashKind::Transient);
    assert_eq!(kind(Box::new(Broken)), CrashKind::Logic);
}
