//! The outline leads with the best findings and is never empty.

use super::{BACKING_MAX, CANDIDATES_MAX, Ranked, Room, outline};
use crate::brief::{Finding, Quote};

const ROOM: Room = Room {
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

fn claims(findings: &[Finding], room: Room) -> Vec<String> {
    let claims = outline(findings, room)
        .sections
        .into_iter()
        .flat_map(|section| section.claims);
    claims.map(|claim| claim.text).collect()
}

#[test]
fn a_claim_is_backed_by_findings_up_to_the_bound() {
    let written = outline(&copies(BACKING_MAX + 1), ROOM);
    assert_eq!(written.sections[0].claims[0].findings.len(), BACKING_MAX);
}

#[test]
fn findings_are_compared_up_to_the_bound() {
    assert_eq!(
        Ranked::new(&copies(CANDIDATES_MAX + 1)).findings.len(),
        CANDIDATES_MAX
    );
}

#[test]
fn the_three_best_claims_come_first_whatever_their_documents() {
    let findings = [
        finding("a.md", "Fourth is wax.", 700),
        finding("a.md", "Best is honey.", 1000),
        finding("b.md", "Second is pollen.", 900),
        finding("c.md", "Third is nectar.", 800),
    ];
    for sections in [1, 2, 8] {
        let expected = [1, 2, 3, 0].map(|index| findings[index].text.clone());
        assert_eq!(claims(&findings, Room { sections, ..ROOM }), expected);
    }
}

#[test]
fn a_finding_makes_a_claim_however_weak_or_long() {
    let findings = [finding("a.md", "Guards smell every bee that comes home.", 0)];
    assert_eq!(claims(&findings, ROOM), [findings[0].text.clone()]);
    assert_eq!(
        claims(&findings, Room { words: 3, ..ROOM }),
        ["Guards smell every…"]
    );
}
