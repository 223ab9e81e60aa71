//! Tests of the limits on a single repair message.

use super::*;

/// A tree of this many entries.
fn tree(entries: usize) -> RangeHashTree {
    RangeHashTree((0..entries as u64).map(|key| (key, 1)).collect())
}

/// All entries of a tree, told one by one.
fn told(tree: &RangeHashTree) -> Vec<u8> {
    let mut body = Vec::new();
    tree.put_entries(&mut body, 0, 0);
    body
}

/// What a node with this tree says to a message.
fn answer(tree: &RangeHashTree, body: &[u8]) -> RepairReply {
    let mut repair = RepairState::default();
    repair.set_tree(tree.clone(), 1, 1);
    repair.reply(body)
}

#[test]
fn ranges_per_message_are_limited() {
    // One entry in each of the sixteen ranges below the top.
    let theirs = RangeHashTree((0..16).map(|place| (child_prefix(0, 0, place), 1)).collect());
    let mut hashes = Vec::new();
    let mut range = Vec::new();
    theirs.put_hashes(&mut hashes, 0, 0);
    RangeHashTree::default().put_entries(&mut range, 0, 1);
    let ranges = |times: usize| {
        answer(&RangeHashTree::default(), &hashes.repeat(times))
            .body
            .len()
            / range.len()
    };
    let times = RANGES_MAX / 16;
    assert_eq!(ranges(times - 1), RANGES_MAX - 16);
    assert_eq!(ranges(times), RANGES_MAX);
    assert_eq!(ranges(times + 1), RANGES_MAX);
}

#[test]
fn requested_and_sent_entries_are_limited() {
    let none = RangeHashTree::default();
    for (entries, expected) in [
        (ENTRIES_MAX - 1, ENTRIES_MAX - 1),
        (ENTRIES_MAX, ENTRIES_MAX),
        (ENTRIES_MAX + 1, ENTRIES_MAX),
    ] {
        let theirs = tree(entries);
        let wanting = answer(&none, &told(&theirs));
        let asked = answer(&theirs, &wanting.body);
        assert_eq!((asked.to_send.len(), asked.is_malformed), (expected, false));
        let lacking = answer(&theirs, &told(&none));
        assert_eq!(lacking.to_send.len(), expected);
    }
}

#[test]
fn an_overlong_list_is_malformed() {
    let none = RangeHashTree::default();
    for (more, is_damaged) in [(0, false), (1, true)] {
        let wanted = ENTRIES_MAX + more;
        let mut wanting = vec![op::WANT];
        put_count(&mut wanting, wanted);
        wanting.resize(wanting.len() + 8 * wanted, 0);
        assert_eq!(answer(&none, &wanting).is_malformed, is_damaged);
        let entries = told(&tree(2 * ENTRIES_MAX + more));
        assert_eq!(answer(&none, &entries).is_malformed, is_damaged);
    }
}

#[test]
fn a_range_beyond_the_maximum_depth_is_malformed() {
    let none = RangeHashTree::default();
    for (depth, is_damaged) in [(DEPTH_MAX, false), (DEPTH_MAX + 1, true)] {
        let mut entries = Vec::new();
        let mut hashes = Vec::new();
        none.put_entries(&mut entries, 0, depth);
        assert_eq!(answer(&none, &entries).is_malformed, is_damaged);
        // Hashes speak of the ranges one level below.
        none.put_hashes(&mut hashes, 0, depth - 1);
        assert_eq!(answer(&none, &hashes).is_malformed, is_damaged);
    }
    // A range of the deepest level is told entry by entry, however full it is.
    let full = RangeHashTree((0..=LEAF_ENTRIES as u64).map(|row| (0, row)).collect());
    let mut hashes = Vec::new();
    none.put_hashes(&mut hashes, 0, DEPTH_MAX - 1);
    assert_eq!(answer(&full, &hashes).body.first(), Some(&op::ENTRIES));
}
