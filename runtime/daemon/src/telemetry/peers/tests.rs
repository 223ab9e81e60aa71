//! Only the current peers have series.

use std::ops::Range;

use super::*;

fn page_of(numbers: Range<usize>) -> String {
    let peer = |number| PeerMetrics {
        name: format!("pod-{number}"),
        missing_facts: 7,
        round_trip: Duration::from_millis(250),
    };
    render(&numbers.map(peer).collect::<Vec<_>>())
}

#[test]
fn a_new_peer_has_its_own_label_however_many_have_left() {
    assert_eq!(page_of(0..100).matches("{peer=").count(), 2 * (LABELS_MAX + 1));
    let page = page_of(100..101);
    let mut series: Vec<&str> = page.lines().filter(|line| line.starts_with("anthill")).collect();
    series.sort_unstable();
    assert_eq!(
        series,
        [
            "anthill_actors_knowledge_missing_facts{peer=\"pod-100\"} 7",
            "anthill_cluster_peer_round_trip_seconds{peer=\"pod-100\"} 0.25",
        ]
    );
    assert_eq!(page.matches("# HELP ").count(), 2);
}
