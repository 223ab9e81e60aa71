//! Tests of the quotation and known-answer checks, on documents of one sentence each.

use std::sync::Arc;

use anthill_contracts::digest::{Blob, Digest};
use anthill_contracts::job::coverage::Coverage;
use anthill_contracts::job::document::{DocumentSlice, Encoding, Passage, SourceRange};
use anthill_contracts::ports::sources::{DocumentListing, LocatedQuote};
use serde_json::json;

use super::*;

struct Pages;

impl InputSources for Pages {
    fn list(&self) -> Result<DocumentListing, SourceError> {
        Ok(DocumentListing::default())
    }

    fn read(&self, _: &DocumentSlice) -> Result<Vec<Passage>, SourceError> {
        Ok(Vec::new())
    }

    fn bytes(&self, _: &str, _: u64, _: u64) -> Result<Vec<u8>, SourceError> {
        Ok(Vec::new())
    }

    fn locate(&self, path: &str, quote: &str) -> Result<Option<LocatedQuote>, SourceError> {
        let text = match path {
            "ants.md" => "Ants follow trails.",
            "bees.md" => "Bees dance.",
            "late.md" => {
                return Err(SourceError::Changed {
                    path: path.to_owned(),
                });
            }
            _ => {
                return Err(SourceError::Outside {
                    path: path.to_owned(),
                });
            }
        };
        Ok(text.contains(quote).then(|| LocatedQuote {
            place: SourceRange { start: 0, end: 1 },
            quote: quote.to_owned(),
            encoding: Encoding::Utf8,
        }))
    }
}

fn work(body: &Value, about: Option<&str>) -> WorkView {
    let spec = json!({"name": "t", "goal": "why?", "review": {"answers": [
        {"document": "ants.md", "quotes": ["Follow  Trails", "a queen"]}
    ]}});
    WorkView {
        spec: Arc::new(serde_json::from_value(spec).expect("a spec")),
        contract: "json".to_owned(),
        body: Blob::new(body.to_string().into_bytes()),
        document: about.map(|path| DocumentSlice {
            path: path.to_owned(),
            digest: Digest::of(b""),
            start: 0,
            end: 1,
        }),
        coverage: Arc::new(Coverage::default()),
    }
}

#[test]
fn quotations_must_occur_in_the_cited_document() {
    let body = json!({"facts": [
        {"quote": "follow trails"},
        {"quote": "Bees dance", "path": "bees.md"},
        {"Quote": "Bees sing", "Path": "bees.md"},
        {"quote": "x", "path": "/etc/passwd"},
    ]});
    let verdict = QuotesCheck
        .check(&work(&body, Some("ants.md")), &Pages)
        .expect("a verdict");
    let told: Vec<&str> = verdict
        .violations
        .iter()
        .map(|flaw| flaw.detail.as_str())
        .collect();
    let expected = [
        "/facts/2/Quote: the quotation must be 8 to 2000 characters copied exactly, and was not found in `bees.md`",
        "/facts/3/quote: `/etc/passwd` is not below the job's inputs; cite only documents that you have read",
    ];
    assert_eq!((told.as_slice(), verdict.score_milli), (&expected[..], Some(500)));
    let alone = QuotesCheck.check(&work(&body, None), &Pages).expect("a verdict");
    assert!(
        alone.violations[0]
            .detail
            .starts_with("/facts/0/quote: expected the document's path")
    );
    let none = QuotesCheck
        .check(&work(&json!({"facts": []}), None), &Pages)
        .expect("a verdict");
    assert_eq!((none.accepted(), none.score_milli), (true, None));
    let late = json!({"quote": "x", "path": "late.md"});
    let changed = NativeError::Changed(vec!["late.md".to_owned()]);
    assert_eq!(QuotesCheck.check(&work(&late, None), &Pages), Err(changed));
}

#[test]
fn known_answers_give_a_score_and_reject_nothing() {
    let about = |body: Value, path| {
        KnownAnswersCheck
            .check(&work(&body, path), &Pages)
            .expect("a verdict")
    };
    let half = about(json!("They follow trails."), Some("ants.md"));
    assert_eq!((half.accepted(), half.score_milli), (true, Some(500)));
    assert_eq!(about(json!("Nothing."), Some("ants.md")).score_milli, Some(0));
    assert_eq!(about(json!("Nothing."), Some("bees.md")).score_milli, None);
}

#[test]
fn reported_violations_are_limited() {
    for count in [VIOLATIONS_MAX, VIOLATIONS_MAX + 1] {
        let body = json!(vec![json!({"quote": "Ants sing"}); count]);
        let verdict = QuotesCheck
            .check(&work(&body, Some("ants.md")), &Pages)
            .expect("a verdict");
        assert_eq!(
            (verdict.violations.len(), verdict.score_milli),
            (VIOLATIONS_MAX, Some(0))
        );
    }
}
