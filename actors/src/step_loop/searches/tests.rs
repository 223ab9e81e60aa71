//! Tests of the limit on searches that find nothing new.

use anthill_contracts::job::document::{Passage, Structure};

use super::*;

fn found(text: &str, passages: &[u64]) -> ToolOutput {
    let passage = |start: &u64| Passage {
        path: "a.md".to_owned(),
        start: *start,
        end: start + 9,
        text: "a passage".to_owned(),
        heading: None,
        structure: Structure::default(),
    };
    ToolOutput {
        ok: true,
        passages: passages.iter().map(passage).collect(),
        ..ToolOutput::failure(text)
    }
}

/// Whether an agent with these outcomes is told that it has enough.
fn is_over(outputs: &[ToolOutput]) -> bool {
    let mut searches = SearchTracker::default();
    for output in outputs {
        searches.record(output);
    }
    searches.is_answer_due()
}

#[test]
fn consecutive_fruitless_searches_are_limited() {
    let most = FRUITLESS_SEARCHES_MAX as usize;
    // Other words around passages that are known bring nothing.
    let barren = |count: usize| (0..count).map(|number| found(&format!("search {number}"), &[1]));
    let with = |count| {
        let first = found("first", &[0, 1]);
        [first].into_iter().chain(barren(count)).collect::<Vec<_>>()
    };
    assert!(!is_over(&with(most - 1)));
    assert!(is_over(&with(most)));
    let mut again = with(most - 1);
    again.extend([found("new", &[1, 2])]);
    again.extend(barren(most - 1));
    assert!(!is_over(&again), "a new passage begins the count anew");
}

#[test]
fn results_without_passages_compare_by_text_except_failures() {
    let most = FRUITLESS_SEARCHES_MAX as usize;
    let texts: Vec<ToolOutput> = (0..9)
        .map(|number| found(&format!("{number} files"), &[]))
        .collect();
    assert!(!is_over(&texts));
    assert!(is_over(&vec![found("no file", &[]); most + 1]));
    assert!(!is_over(&vec![ToolOutput::failure("no such file"); 9]));
}

#[test]
fn searching_is_ended_only_once() {
    let mut searches = SearchTracker::default();
    for _ in 0..=FRUITLESS_SEARCHES_MAX {
        searches.record(&found("none", &[]));
    }
    assert!(searches.take_answer_due());
    searches.record(&found("none", &[]));
    assert!(!searches.is_answer_due() && !searches.take_answer_due());
}
