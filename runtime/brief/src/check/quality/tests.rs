//! Tests of scoring a report, with and without known answers.

use anthill_contracts::job::spec::KnownAnswer;
use anthill_contracts::knowledge::signal::EvidenceClass;

use super::*;

fn spec(known: &[&str]) -> JobSpec {
    let mut spec: JobSpec = serde_json::from_value(serde_json::json!({
        "name": "outages",
        "goal": "What caused the outage?",
    }))
    .expect("a spec");
    spec.review.answers = vec![KnownAnswer {
        document: "a.md".to_owned(),
        quotes: known.iter().map(|quote| (*quote).to_owned()).collect(),
    }];
    spec
}

fn milli(wanted: &ScoringTarget, claims: &[&str]) -> Option<u32> {
    let claims: Vec<String> = claims.iter().map(|claim| (*claim).to_owned()).collect();
    let share = wanted.score(&claims)? * 1000.0;
    Some(share.round().to_string().parse().expect("a whole number"))
}

#[test]
fn known_answers_are_matched_against_the_claims() {
    let wanted = ScoringTarget::new(
        &spec(&["a certificate  expired", "nobody renewed it"]),
        Some("a.md"),
    );
    let table: [(&[&str], u32); 5] = [
        (&["A certificate expired, and nobody renewed it."], 1000),
        (&["On Monday a Certificate expired."], 556),
        (
            &[
                "A certificate expired, and nobody renewed it.",
                "The sky was blue.",
            ],
            833,
        ),
        (&["The sky was blue."], 0),
        (&[], 0),
    ];
    for (claims, expected) in table {
        assert_eq!(milli(&wanted, claims), Some(expected), "{claims:?}");
    }
}

#[test]
fn without_known_answers_the_questions_words_are_counted() {
    let wanted = ScoringTarget::new(&spec(&["x"]), Some("other.md"));
    assert_eq!(milli(&wanted, &["The outage began at nine."]), Some(500));
    assert_eq!(
        milli(&wanted, &["Rust caused it.", "The outage began at nine."]),
        Some(1000)
    );
    assert_eq!(
        milli(&wanted, &[]),
        None,
        "that nothing answers may be right, or not"
    );
}

#[test]
fn evidence_class_depends_on_known_answers() {
    let spec = spec(&["x"]);
    assert_eq!(spec.evidence_class(Some("a.md")), EvidenceClass::Test);
    assert_eq!(spec.evidence_class(Some("b.md")), EvidenceClass::Verifier);
    assert_eq!(spec.evidence_class(None), EvidenceClass::Verifier);
}
