//! The outline leads with the best findings and is never empty.

use super::{BACKING_MAX, CANDIDATES_MAX, OutlineLimits, RankedFindings, build_outline};
use crate::brief::{Finding, Quote};

const ROOM: OutlineLimits = OutlineLimits {
    sections: 8,
    claims: 24,
    words: 1200,
};

fn finding(path: &str, text: &str, relevance_milli: u32) -> Finding {
    Finding {
        text: text.to_owned(),
        quotes: vec![Quote {
            path: path.to_owned(),
            quote: text.to_owned(),
            place: None,
        }],
        relevance_milli,
        heading: None,
    }
}

fn copies(count: usize) -> Vec<Finding> {
    (0..count)
        .map(|number| finding(&format!("{number}.md"), "Ants follow trails.", 500))
        .collect()
}

fn claims(findings: &[Finding], room: OutlineLimits) -> Vec<String> {
    let claims = build_outline(findings, room)
        .sections
        .into_iter()
        .flat_map(|section| section.claims);
    claims.map(|claim| claim.text).collect()
}

#[test]
fn findings_per_claim_are_limited() {
    let written = build_outline(&copies(BACKING_MAX + 1), ROOM);
    assert_eq!(written.sections[0].claims[0].findings.len(), BACKING_MAX);
}

#[test]
fn ranked_candidates_are_limited() {
    assert_eq!(
        RankedFindings::new(&copies(CANDIDATES_MAX + 1)).findings.len(),
        CANDIDATES_MAX
    );
}

#[test]
fn the_three_best_claims_come_first() {
    let findings = [
        finding("a.md", "Fourth is wax.", 700),
        finding("a.md", "Best is honey.", 1000),
        finding("b.md", "Second is pollen.", 900),
        finding("c.md", "Third is nectar.", 800),
    ];
    for sections in [1, 2, 8] {
        let expected = [1, 2, 3, 0].map(|index| findings[index].text.clone());
        assert_eq!(claims(&findings, OutlineLimits { sections, ..ROOM }), expected);
    }
}

#[test]
fn weak_or_long_finding_still_yields_a_claim() {
    let findings = [finding("a.md", "Guards smell every bee that comes home.", 0)];
    assert_eq!(claims(&findings, ROOM), [findings[0].text.clone()]);
    assert_eq!(
        claims(&findings, OutlineLimits { words: 3, ..ROOM }),
        ["Guards smell every…"]
    );
}
