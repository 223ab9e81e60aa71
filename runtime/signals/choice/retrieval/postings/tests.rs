//! What fits the 32 bits of a posting.

use super::*;

#[test]
fn a_place_above_the_bound_is_not_given_out() {
    let last = place_after(SLOTS_MAX - 1).expect("there is one place left");
    assert_eq!((last << 8) >> 8, last, "a posting can name it");
    assert_eq!(place_after(SLOTS_MAX), None);
}

#[test]
fn a_term_counts_at_most_as_often_as_the_bound_says() {
    let mut postings = Postings::new(Saturation { k1: 1.0, b: 0.5 });
    for (slot, count) in [(0, COUNT_MAX), (1, COUNT_MAX + 1)] {
        postings.insert((0, slot), 1, vec![7; count as usize]);
    }
    assert_eq!(postings.lists[&7], [COUNT_MAX, (1 << 8) | COUNT_MAX]);
}
