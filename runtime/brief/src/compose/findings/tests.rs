//! Tests of the limits on quotation lookups and on the findings passed to a writer.

use anthill_contracts::job::document::SourceRange;

use super::{QUOTE_BYTES_MAX, QUOTES_MAX, SELECTED_MAX, select_findings};
use crate::brief::{Finding, Findings, Quote};
use crate::compose::tests::memory::MemorySources;
use crate::compose::tests::{ants, claim, placed, quote};
use crate::limits::BriefLimits;

#[test]
fn quotations_over_the_limit_are_not_looked_up() {
    let quotes = vec![quote("food.md", "Ants follow"); QUOTES_MAX + 1];
    let found = placed(&ants(), vec![claim("Ants follow trails.", &quotes)]);
    let is_placed = |quote: &Quote| quote.place.is_some();
    let (last, others) = found.claims[0].quotes.split_last().expect("there are some");
    assert!(others.iter().all(is_placed) && !is_placed(last));
}

#[test]
fn an_overlong_quotation_is_not_located() {
    let most = usize::try_from(QUOTE_BYTES_MAX).expect("a few thousand bytes");
    let text = "x".repeat(most + 1);
    let sources = MemorySources::of(&[("long.md", text.as_str())]);
    let is_placed = |bytes: usize| {
        let found = placed(
            &sources,
            vec![claim("It is long.", &[quote("long.md", &text[..bytes])])],
        );
        found.claims[0].quotes[0].place.is_some()
    };
    assert!(is_placed(most) && !is_placed(most + 1));
}

#[test]
fn findings_for_the_writer_are_limited() {
    let finding = |number: usize| Finding {
        text: format!("Claim {number}."),
        quotes: vec![Quote {
            path: "food.md".to_owned(),
            quote: "Ants".to_owned(),
            place: Some(SourceRange { start: 8, end: 12 }),
        }],
        relevance_milli: 500,
        heading: None,
    };
    let output = BriefLimits {
        claims_per_document_max: u32::MAX,
        ..BriefLimits::default()
    };
    for count in [SELECTED_MAX, SELECTED_MAX + 1] {
        let claims = (0..count).map(finding).collect();
        let selected = select_findings("How do ants find food?", vec![Findings { claims }], &output);
        assert_eq!(selected.len(), SELECTED_MAX);
    }
}
