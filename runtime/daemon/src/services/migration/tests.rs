//! Tests of the combinations of data directory and database that a migration accepts.

use super::*;

fn target(origin: Option<&str>, summary: Option<&str>, nodes: u64) -> MigrationTarget {
    MigrationTarget {
        origin: origin.map(str::to_owned),
        summary: summary.map(str::to_owned),
        nodes,
        has_data: origin.is_some(),
    }
}

#[test]
fn migration_proceeds_only_on_its_own_database() {
    let origin = "a".to_owned();
    let summary = "{}".to_owned();
    assert_eq!(decide_step("", target(None, None, 0)), Ok(MigrationStep::Start));
    assert_eq!(
        decide_step("moving a", target(None, None, 0)),
        Ok(MigrationStep::Start)
    );
    let resume = MigrationStep::Resume {
        origin: origin.clone(),
    };
    assert_eq!(decide_step("moving a", target(Some("a"), None, 0)), Ok(resume));
    let report = Ok(MigrationStep::Report { origin, summary });
    for note in ["moving a", "moved a"] {
        assert_eq!(decide_step(note, target(Some("a"), Some("{}"), 3)), report);
    }
    let used = MigrationTarget {
        has_data: true,
        ..target(None, None, 0)
    };
    for (note, target, words) in [
        ("", target(None, None, 1), "has nodes"),
        ("moving a", target(Some("a"), None, 1), "has nodes"),
        ("", used, "a cluster's data"),
        ("", target(Some("a"), None, 0), "another move"),
        ("moving b", target(Some("a"), Some("{}"), 0), "another move"),
        ("moved a", target(None, None, 0), "would run twice"),
    ] {
        let refusal = decide_step(note, target).expect_err("it is refused");
        assert!(refusal.contains(words), "{refusal}");
    }
}
