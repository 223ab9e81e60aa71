//! Folding normalizes text, and maps each character back to its source range.

use super::*;

fn check(text: &str, expected: &str) {
    assert_eq!(FoldedText::new(text).text(), expected, "{text:?}");
}

#[test]
fn equivalent_forms_fold_to_the_same_text() {
    check(
        "\u{fb01}ne \u{201c}words\u{201d}\u{a0}\u{2014} here\u{2026}",
        "fine \"words\" - here...",
    );
    check("  white\t\r\n space  ", "white space");
    check("``quoted'' -- so", "\"quoted\" - so");
    check(
        "\u{ff21}\u{ff11} \u{1d7d8} x\u{b2} \u{2460} \u{bd}",
        "A1 0 x\u{b2} \u{2460} \u{bd}",
    );
    check("\u{b4}a\u{a8}", "'a\u{a8}");
    check("phero-\nmone", "phero-mone");
    check("one\n\u{ad}two", "one two");
    check("soft\u{ad}ly \u{200e}left", "softly left");
}

#[test]
fn combining_marks_are_canonically_ordered() {
    let one = FoldedText::new("a\u{323}\u{302}");
    let other = FoldedText::new("a\u{302}\u{323}");
    assert_eq!(one.text(), other.text());
    let many = format!("a{}", "\u{302}\u{323}".repeat(10_000));
    assert_eq!(FoldedText::new(&many).len(), 20_001);
}

#[test]
fn folded_characters_map_to_source_offsets() {
    let text = "e\u{fb03}x -- y";
    let folded = FoldedText::new(text);
    let places: Vec<(char, u32, u32)> = folded
        .chars()
        .iter()
        .map(|sign| (sign.character, sign.first, sign.last))
        .collect();
    assert_eq!(
        places,
        [
            ('e', 0, 0),
            ('f', 1, 1),
            ('f', 1, 1),
            ('i', 1, 1),
            ('x', 4, 4),
            (' ', 5, 5),
            ('-', 6, 7),
            (' ', 8, 8),
            ('y', 9, 9)
        ]
    );
}

#[test]
fn combining_mark_reordering_distance_is_limited() {
    let place = |others: usize| {
        let text = FoldedText::new(&format!("a{}\u{323}", "\u{302}".repeat(others))).text();
        text.chars().position(|letter| letter == '\u{323}')
    };
    assert_eq!(place(ACCENTS_MAX), Some(1));
    assert_eq!(place(ACCENTS_MAX + 1), Some(2));
}
