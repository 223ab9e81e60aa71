//! Tests that each strategy selects by its own measure, and that none extracts claims from an irrelevant text.

use anthill_contracts::job::document::Structure;

use super::*;

const QUESTION: &str = "What caused the outage of the gateway?";

/// A report that says its conclusion under a heading and in other words than the question's.
fn incident() -> Vec<Passage> {
    let texts = [
        (
            "Summary",
            "The outage of the gateway on Monday was noticed by three teams within minutes.",
        ),
        (
            "Summary",
            "During the outage the gateway refused every second request from customers.",
        ),
        (
            "Timeline",
            "At nine in the morning the first alarm about the gateway reached the engineers on call.",
        ),
        (
            "Root cause",
            "A certificate had expired on Sunday night, and nobody had renewed it in time.",
        ),
        (
            "Follow-up",
            "The team will add an alarm that fires thirty days before such a date.",
        ),
    ];
    texts
        .into_iter()
        .map(|(heading, text)| passage(heading, text))
        .collect()
}

fn passage(heading: &str, text: &str) -> Passage {
    Passage {
        path: "report.md".to_owned(),
        start: 0,
        end: 0,
        text: text.to_owned(),
        heading: Some(heading.to_owned()),
        structure: Structure::default(),
    }
}

fn first(passages: &[Passage], args: &str) -> String {
    let answer = read_document(
        QUESTION,
        passages,
        1,
        ReadingStrategy::parse_or_default(Some(args)),
    )
    .body;
    answer
        .claims
        .into_iter()
        .next()
        .map_or_else(String::new, |claim| claim.text)
}

#[test]
fn each_strategy_picks_by_its_own_measure() {
    let table = [
        (r#"{"rank":"overlap"}"#, "During the outage the gateway"),
        (
            r#"{"rank":"overlap","sections":true}"#,
            "A certificate had expired",
        ),
        (r#"{"rank":"lead"}"#, "The outage of the gateway on Monday"),
        (r#"{"rank":"lead","sections":true}"#, "A certificate had expired"),
    ];
    for (args, expected) in table {
        let found = first(&incident(), args);
        assert!(found.starts_with(expected), "{args}: {found}");
    }
}

#[test]
fn frequent_words_and_central_sentences_stand_out() {
    let passages: Vec<Passage> = [
        "Visitors heard of the outage at the gateway while they liked the view from the terrace.",
        "Cache eviction under memory pressure stalls the gateway and its cache for seconds.",
        "The cache of the gateway loses its memory when eviction starts under pressure.",
        "Nobody remembers who painted the old door green some years ago.",
    ]
    .into_iter()
    .map(|text| passage("Notes", text))
    .collect();
    for args in [r#"{"rank":"frequency"}"#, r#"{"rank":"centrality"}"#] {
        let found = first(&passages, args);
        assert!(found.contains("eviction"), "{args}: {found}");
    }
}

#[test]
fn an_irrelevant_text_yields_no_claims() {
    let passages = [passage(
        "Weather",
        "Rain is expected in the north, with some sun in the evening hours.",
    )];
    for rank in ["blend", "overlap", "centrality", "lead", "frequency"] {
        for sections in [false, true] {
            let args = format!(r#"{{"rank":"{rank}","sections":{sections}}}"#);
            assert_eq!(first(&passages, &args), "", "{args}");
        }
    }
}

#[test]
fn a_strategy_can_limit_the_claims() {
    let answer = read_document(
        QUESTION,
        &incident(),
        4,
        ReadingStrategy::parse_or_default(Some(r#"{"sentences":1}"#)),
    )
    .body;
    assert_eq!(answer.claims.len(), 1);
}

#[test]
fn every_strategy_keeps_the_best_match() {
    let mut passages = incident();
    passages.insert(
        0,
        passage("Summary", "This report was written by the team on call."),
    );
    let best = first(&passages, "{}");
    for args in crate::extract::STRATEGIES {
        let claims = read_document(
            QUESTION,
            &passages,
            2,
            ReadingStrategy::parse_or_default(Some(args)),
        )
        .body
        .claims;
        assert!(
            claims.iter().any(|claim| claim.text == best),
            "{args}: {claims:?}"
        );
    }
}

/// Comparing is quadratic in the number of sentences.
#[test]
fn the_number_of_compared_sentences_is_limited() {
    let sentence =
        |number| format!("The outage of the gateway was noticed on floor {number} within minutes. ");
    let text: String = (0..=COMPARED_MAX).map(sentence).collect();
    assert_eq!(most_central_sentences(&text, usize::MAX).len(), COMPARED_MAX);
    let passages: Vec<Passage> = (0..=COMPARED_MAX)
        .map(|number| passage("Summary", &sentence(number)))
        .collect();
    for question in ["Summarize this.", "When was the outage noticed?"] {
        let claims = read_document(question, &passages, usize::MAX, ReadingStrategy::default())
            .body
            .claims;
        assert!((1..=COMPARED_MAX).contains(&claims.len()), "{question}");
    }
}
