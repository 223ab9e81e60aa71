//! Word overlap between a text and a question.

use super::*;

#[test]
fn overlap_counts_distinct_words_of_the_question() {
    for (text, expected) in [("", 0), ("ANTS, ants!", 1), ("food for ants", 2), ("do a how", 1)] {
        assert_eq!(overlap("How do ants find food?", text), expected, "{text}");
    }
}
