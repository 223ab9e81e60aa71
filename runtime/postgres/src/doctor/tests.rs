//! Warnings about the server's configuration.

use super::*;

#[test]
fn each_setting_that_can_lose_a_write_is_reported() {
    let cases = [
        (("on", 0, false, 0), None),
        (("local", 0, false, 0), None),
        (("on", 1, true, 0), None),
        (("remote_apply", 2, true, 0), None),
        (("off", 0, false, 0), Some("`synchronous_commit` is off")),
        (("on", 0, true, 0), Some("no replica is connected")),
        (("on", 1, false, 1), Some("replication is asynchronous")),
        (("local", 1, true, 0), Some("`synchronous_commit` is `local`")),
        (("on", 2, true, 1), Some("1 of 2 replicas are asynchronous")),
    ];
    for ((commit, replicas, names_standbys, asynchronous), expected) in cases {
        let mut state = ServerState {
            version: "15.1".to_owned(),
            has_fsync: true,
            has_rights: true,
            synchronous_commit: commit.to_owned(),
            names_standbys,
            replicas,
            asynchronous,
            oldest: Some((7, 300)),
        };
        let warnings = state.warnings();
        assert_eq!(warnings.len(), expected.iter().count(), "{state:?}");
        assert!(
            warnings
                .iter()
                .zip(expected)
                .all(|(warning, start)| warning.starts_with(start))
        );
        state.oldest = Some((7, 301));
        assert!(state.warnings()[warnings.len()].starts_with("process 7 "));
    }
}
