//! Tests of the stored form of sessions.

use proptest::collection::{btree_map, vec};
use proptest::prelude::*;

use super::*;

fn checkpoint(before: &HomeFiles, after: &HomeFiles) -> Value {
    serde_json::json!(Checkpoint {
        round: 0,
        session_id: Ok("s".into()),
        answer: None,
        commands: Vec::new(),
        delegations: Vec::new(),
        files: deltas(before, after),
    })
}

proptest! {
    #[test]
    fn checkpoints_restore_any_files(states in vec(btree_map("[ab]", prop_oneof!["[éèx]{0,4}".prop_map(String::into_bytes), vec(any::<u8>(), 0..4)], 0..3), 1..6)) {
        let mut store = SessionStore::default();
        for files in states {
            let stored = serde_json::from_value(checkpoint(&store.files, &files)).expect("a checkpoint");
            store.apply(stored).expect("valid deltas");
            prop_assert_eq!(&store.files, &files);
        }
    }
}

#[test]
fn a_growing_session_stores_only_its_new_lines() {
    let session = |lines: usize| HomeFiles::from([("log".to_owned(), b"a line\n".repeat(lines))]);
    assert!(checkpoint(&session(10_000), &session(10_001)).to_string().len() < 200);
}
