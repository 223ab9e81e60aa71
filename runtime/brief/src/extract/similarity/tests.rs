//! Tests that central sentences rank first, and that near-duplicates do not crowd out others.

use std::cell::Cell;

use super::{ITERATIONS_MAX, SimilarityIndex, centrality, converge, cosine, tf_idf_vectors};

fn texts(lines: &[&str]) -> Vec<Vec<String>> {
    lines
        .iter()
        .map(|line| line.split_whitespace().map(str::to_owned).collect())
        .collect()
}

#[test]
fn cosine_ranges_from_zero_to_one() {
    let vectors = tf_idf_vectors(&texts(&["a b c", "a b c", "d e", "a d", ""]));
    assert!((cosine(&vectors[0], &vectors[1]) - 1.0).abs() < 1e-9);
    assert!(cosine(&vectors[0], &vectors[2]) <= 0.0);
    let some = cosine(&vectors[0], &vectors[3]);
    assert!(some > 0.0 && some < 1.0, "{some}");
    assert!(
        cosine(&vectors[4], &vectors[4]) <= 0.0,
        "an empty text is like nothing"
    );
}

#[test]
fn the_most_connected_text_is_most_central() {
    let ranks = centrality(&tf_idf_vectors(&texts(&["a b", "a b c d", "c d", "x y"])));
    assert!((ranks[1] - 1.0).abs() < 1e-9, "{ranks:?}");
    assert!(ranks[3] < ranks[0] && ranks[3] > 0.0, "{ranks:?}");
    assert_eq!(centrality(&[]), Vec::<f64>::new());
}

#[test]
fn a_repetition_is_dropped_unless_a_name_or_number_differs() {
    let texts = [
        "The lease of the depot in Oslo ends with written notice after 12 months.",
        "After 12 months, the lease of the depot in Oslo ends with written notice.",
        "The lease of the depot in Oslo ends with written notice after 18 months.",
        "The lease of the depot in Graz ends with written notice after 12 months.",
        "It is so.",
        "it is so",
    ];
    assert_eq!(SimilarityIndex::new(&texts).distinct(), [0, 2, 3, 4]);
}

#[test]
fn iteration_stops_at_convergence_or_the_limit() {
    let rounds_until = |settles_in: usize| {
        let rounds = Cell::new(0);
        converge(vec![0.0], |ranks| {
            rounds.set(rounds.get() + 1);
            let step = if rounds.get() < settles_in { 1.0 } else { 0.0 };
            vec![ranks[0] + step]
        });
        rounds.get()
    };
    assert_eq!(rounds_until(3), 3);
    assert_eq!(rounds_until(usize::MAX), ITERATIONS_MAX);
}
