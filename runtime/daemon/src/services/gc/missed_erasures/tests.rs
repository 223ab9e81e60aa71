//! The nodes that count as present during an erasure.

use super::*;

#[test]
fn a_live_node_of_an_older_version_counts_as_absent() {
    let card = |fleet_number, format: u32| NodeCard {
        name: "two".to_owned(),
        fleet_number,
        formats: [("journal".to_owned(), format)].into(),
        ..NodeCard::default()
    };
    let current = PROMPTS_FORMAT.into();
    assert!(can_erase_as(&card(2, current), 2, "two"));
    assert!(can_erase_as(&card(0, current), 2, "two"));
    assert!(!can_erase_as(&card(3, current), 2, "two"));
    assert!(!can_erase_as(&card(2, current - 1), 2, "two"));
}
