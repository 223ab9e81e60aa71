//! The stored form of a rollout, and the keys of withdrawn versions.

use super::*;

#[test]
fn a_stored_row_still_opens_and_a_withdrawn_version_teaches_under_a_new_key() {
    let stored = std::fs::read(concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../../tests/golden/rollout_v1.json"
    ));
    let mut record: Record = serde_json::from_slice(&stored.expect("it is there")).expect("it decodes");
    let rollout = &record.course.as_ref().expect("a rollout").rollout;
    assert_eq!(
        (rollout.state, rollout.of_candidate.failures, record.samples.len()),
        (RolloutState::RolledBack, 6, 1)
    );

    let subject = Subject::of_row("/old").expect("a name");
    let version = record.candidate();
    let withdrawn = record.withdrawn_keys(&subject);
    let next = record.key(&subject, version);
    assert!(withdrawn.len() == 1 && withdrawn[0] != next);
    record.withdraw(version);
    assert_eq!(record.withdrawn_keys(&subject), [withdrawn[0], next]);
}
