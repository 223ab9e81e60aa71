//! Tests of the limits on a single repair message.

use super::*;

/// A tree of this many entries.
fn tree(entries: usize) -> Tree {
    Tree((0..entries as u64).map(|key| (key, 1)).collect())
}

/// All entries of a tree, told one by one.
fn told(tree: &Tree) -> Vec<u8> {
    let mut body = Vec::new();
    tree.put_entries(&mut body, 0, 0);
    body
}

/// What a node with this tree says to a message.
fn answer(tree: &Tree, body: &[u8]) -> Answer {
    let mut repair = Repair::default();
    repair.made(tree.clone(), 1, 1);
    repair.answer(body)
}

#[test]
fn no_more_ranges_are_told_than_the_bound() {
    // One entry in each of the sixteen ranges below the top.
    let theirs = Tree((0..16).map(|place| (child(0, 0, place), 1)).collect());
    let mut hashes = Vec::new();
    let mut range = Vec::new();
    theirs.put_hashes(&mut hashes, 0, 0);
    Tree::default().put_entries(&mut range, 0, 1);
    let ranges = |times: usize| answer(&Tree::default(), &hashes.repeat(times)).body.len() / range.len();
    let times = RANGES_MAX / 16;
    assert_eq!(ranges(times - 1), RANGES_MAX - 16);
    assert_eq!(ranges(times), RANGES_MAX);
    assert_eq!(ranges(times + 1), RANGES_MAX);
}

#[test]
fn no_more_entries_are_wanted_or_given_than_the_bound() {
    let none = Tree::default();
    for (entries, expected) in [
        (ENTRIES_MAX - 1, ENTRIES_MAX - 1),
        (ENTRIES_MAX, ENTRIES_MAX),
        (ENTRIES_MAX + 1, ENTRIES_MAX),
    ] {
        let theirs = tree(entries);
        let wanting = answer(&none, &told(&theirs));
        let asked = answer(&theirs, &wanting.body);
        assert_eq!((asked.giving.len(), asked.is_damaged), (expected, false));
        let lacking = answer(&theirs, &told(&none));
        assert_eq!(lacking.giving.len(), expected);
    }
}

#[test]
fn a_list_above_its_bound_is_damage() {
    let none = Tree::default();
    for (more, is_damaged) in [(0, false), (1, true)] {
        let wanted = ENTRIES_MAX + more;
        let mut wanting = vec![op::WANT];
        put_count(&mut wanting, wanted);
        wanting.resize(wanting.len() + 8 * wanted, 0);
        assert_eq!(answer(&none, &wanting).is_damaged, is_damaged);
        let entries = told(&tree(2 * ENTRIES_MAX + more));
        assert_eq!(answer(&none, &entries).is_damaged, is_damaged);
    }
}

#[test]
fn nothing_lies_below_the_deepest_level() {
    let none = Tree::default();
    for (depth, is_damaged) in [(DEPTH_MAX, false), (DEPTH_MAX + 1, true)] {
        let mut entries = Vec::new();
        let mut hashes = Vec::new();
        none.put_entries(&mut entries, 0, depth);
        assert_eq!(answer(&none, &entries).is_damaged, is_damaged);
        // Hashes speak of the ranges one level below.
        none.put_hashes(&mut hashes, 0, depth - 1);
        assert_eq!(answer(&none, &hashes).is_damaged, is_damaged);
    }
    // A range of the deepest level is told entry by entry, however full it is.
    let full = Tree((0..=LEAF_ENTRIES as u64).map(|row| (0, row)).collect());
    let mut hashes = Vec::new();
    none.put_hashes(&mut hashes, 0, DEPTH_MAX - 1);
    assert_eq!(answer(&full, &hashes).body.first(), Some(&op::ENTRIES));
}
