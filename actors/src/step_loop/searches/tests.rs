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
    let mut searches = Searches::default();
    for output in outputs {
        searches.take(output);
    }
    searches.are_over()
}

#[test]
fn searches_may_bring_nothing_new_up_to_the_bound() {
    let most = BARREN_SEARCHES_MAX as usize;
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
fn text_counts_where_there_are_no_passages_and_failures_never() {
    let most = BARREN_SEARCHES_MAX as usize;
    let texts: Vec<ToolOutput> = (0..9)
        .map(|number| found(&format!("{number} files"), &[]))
        .collect();
    assert!(!is_over(&texts));
    assert!(is_over(&vec![found("no file", &[]); most + 1]));
    assert!(!is_over(&vec![ToolOutput::failure("no such file"); 9]));
}

#[test]
fn an_agent_is_told_once() {
    let mut searches = Searches::default();
    for _ in 0..=BARREN_SEARCHES_MAX {
        searches.take(&found("none", &[]));
    }
    assert!(searches.end());
    searches.take(&found("none", &[]));
    assert!(!searches.are_over() && !searches.end());
}
