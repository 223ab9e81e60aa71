//! The stored form of a rollout, and the keys of withdrawn versions.

use super::*;

#[test]
fn v1_row_decodes_and_withdrawal_rotates_the_key() {
    let stored = std::fs::read(concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../../tests/golden/rollout_v1.json"
    ));
    let mut record: RolloutRecord =
        serde_json::from_slice(&stored.expect("it is there")).expect("it decodes");
    let rollout = &record.course.as_ref().expect("a rollout").rollout;
    assert_eq!(
        (rollout.state, rollout.of_candidate.failures, record.samples.len()),
        (RolloutState::RolledBack, 6, 1)
    );

    let subject = RolloutSubject::from_row_name("/old").expect("a name");
    let version = record.candidate();
    let withdrawn = record.withdrawn_keys(&subject);
    let next = record.lesson_key(&subject, version);
    assert!(withdrawn.len() == 1 && withdrawn[0] != next);
    record.withdraw(version);
    assert_eq!(record.withdrawn_keys(&subject), [withdrawn[0], next]);
}
