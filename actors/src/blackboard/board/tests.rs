//! Tests of the board's invariants: each artifact has one version chain and one writer, and posts are idempotent.

use anthill_contracts::id::{JobId, StepId, ToolCallId};
use anthill_contracts::job::artifact::ContentTrust;

use super::*;

pub(in crate::blackboard) fn version(
    task: u32,
    number: u32,
    parent: Option<&[u8]>,
    body: &[u8],
) -> Arc<ArtifactVersion> {
    let owner = TaskId::derive(JobId::new(1, 1), "read", Some(task));
    let key = ToolCallId::derive(
        StepId::derive(owner, number),
        "post_artifact",
        &format!("{body:?}"),
    );
    Arc::new(ArtifactVersion {
        artifact_id: ArtifactId::derive(TaskId::derive(JobId::new(1, 1), "read", Some(0)), "findings"),
        name: "findings".to_owned(),
        version: number,
        parent: parent.map(Digest::of),
        body: Digest::of(body),
        bytes: body.len() as u64,
        owner,
        key,
        contract: "findings".to_owned(),
        model: "none".to_owned(),
        trust: ContentTrust::Internal,
        change: None,
    })
}

fn board(versions: &[Arc<ArtifactVersion>]) -> BlackboardState {
    BlackboardState::restore(versions.iter().cloned()).expect("the journal holds a chain")
}

#[test]
fn versions_form_a_chain() {
    let first = version(0, 1, None, b"one");
    let second = version(0, 2, Some(b"one"), b"two");
    let mut board = BlackboardState::default();
    for version in [&first, &second] {
        assert_eq!(board.post(version), Ok(Arc::clone(version)));
        assert_eq!(board.record(version), Ok(true));
    }
    assert_eq!(board.history(first.artifact_id), [first, second]);
    assert_eq!(board.check_invariants(), Ok(()));
}

#[test]
fn a_post_is_visible_only_once_recorded() {
    let first = version(0, 1, None, b"one");
    let mut board = BlackboardState::default();
    assert_eq!(board.post(&first), Ok(Arc::clone(&first)));
    assert!(board.history(first.artifact_id).is_empty());
    // A board that was opened after the post hears of the version all the same, and may hear of it twice.
    assert_eq!(
        [board.record(&first), board.record(&first)],
        [Ok(true), Ok(false)]
    );
    assert_eq!(board.history(first.artifact_id).len(), 1);
}

#[test]
fn a_version_that_builds_on_an_older_one_conflicts() {
    let mut board = board(&[version(0, 1, None, b"one")]);
    let mut check = |wrong: Arc<ArtifactVersion>| {
        let conflict = PostError::Conflict {
            claimed: wrong.version,
            current: 1,
        };
        assert_eq!(board.post(&wrong), Err(conflict.clone()));
        assert_eq!(board.record(&wrong), Err(conflict));
    };
    check(version(0, 1, None, b"other"));
    check(version(0, 2, Some(b"other"), b"two"));
    check(version(0, 3, Some(b"one"), b"three"));
}

/// A worker died between posting and telling its lead; a document changed before the next one had its answer.
#[test]
fn owners_next_post_replaces_an_unrecorded_one() {
    let mut board = board(&[version(0, 1, None, b"one")]);
    let second = version(0, 2, Some(b"one"), b"two");
    assert!(board.post(&version(0, 2, Some(b"one"), b"unheard")).is_ok());
    assert!(board.post(&second).is_ok());
    assert_eq!(board.record(&second), Ok(true));
    assert_eq!(
        board.post(&version(0, 2, Some(b"one"), b"late")),
        Err(PostError::Conflict {
            claimed: 2,
            current: 2
        })
    );
    assert_eq!(board.check_invariants(), Ok(()));
}

#[test]
fn posting_twice_under_one_key_has_one_effect() {
    let first = version(0, 1, None, b"one");
    let mut board = BlackboardState::default();
    assert_eq!(
        [board.post(&first), board.post(&first)],
        [Ok(Arc::clone(&first)), Ok(Arc::clone(&first))]
    );
    assert_eq!(board.record(&first), Ok(true));
    assert_eq!(
        board.post(&first),
        Ok(Arc::clone(&first)),
        "after it is recorded as well"
    );
    assert_eq!(board.history(first.artifact_id).len(), 1);
}

#[test]
fn only_the_owner_writes() {
    let first = version(0, 1, None, b"one");
    let mut board = board(std::slice::from_ref(&first));
    let foreign = version(1, 2, Some(b"one"), b"two");
    assert_eq!(
        board.post(&foreign),
        Err(PostError::NotOwner { owner: first.owner })
    );
}

#[test]
fn chain_without_its_first_version_is_rejected() {
    assert!(BlackboardState::restore([version(0, 2, Some(b"one"), b"two")]).is_err());
}

/// A full board refused what it had taken already, where its writer had crashed and posted it again.
#[test]
fn a_full_board_rejects_only_new_versions() {
    let first = version(0, 1, None, b"one");
    let mut board = board(std::slice::from_ref(&first));
    board.recorded = BlackboardState::VERSIONS_MAX - 1;
    let second = version(0, 2, Some(b"one"), b"two");
    assert_eq!(board.post(&second), Ok(Arc::clone(&second)));
    assert_eq!(board.record(&second), Ok(true));
    let versions_max = BlackboardState::VERSIONS_MAX;
    assert_eq!(
        board.post(&version(0, 3, Some(b"two"), b"three")),
        Err(PostError::Full { versions_max })
    );
    assert_eq!(board.post(&second), Ok(second));
}
