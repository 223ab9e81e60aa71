//! Quotations are found through line breaks, markup and entities.

use super::*;
use crate::format::InputFormat;
use crate::parse::{ParseContext, parse};
use crate::render::RenderedBlockBuilder;

/// Looks for `quote` in a document and compares the document's own words there.
fn check(path: &str, text: &str, quote: &str, expected: Option<&str>) {
    let parsed = parse(
        InputFormat::detect(path, text.as_bytes()),
        text,
        &ParseContext::default(),
    );
    let found = Quotation::new(quote).and_then(|wanted| {
        QuoteSearcher::new(text, parsed.renderings)
            .find(&wanted, (0, text.len()))
            .0
    });
    assert_eq!(found.map(|(start, end)| &text[start..end]), expected, "{quote}");
}

#[test]
fn matching_ignores_line_breaks_and_markup() {
    check(
        "a.md",
        "Ants follow\n  the **strong** trail.",
        "follow the strong trail",
        Some("follow\n  the **strong** trail"),
    );
    check(
        "a.md",
        "The **strong** trail wins.",
        "strong trail wins",
        Some("**strong** trail wins"),
    );
    check(
        "a.md",
        "See [the guide](http://x) now.",
        "See the guide",
        Some("See [the guide](http://x)"),
    );
    check(
        "a.html",
        "<p>Food &amp; <i>water</i> are near</p>",
        "Food & water are",
        Some("Food &amp; <i>water</i> are"),
    );
}

/// A character that is written otherwise stands for all that it was read from, white space included.
#[test]
fn matches_exclude_surrounding_whitespace() {
    for (text, expected) in [
        ("Ants&#32;walk home\t", "Ants&#32;walk home"),
        ("\u{a0}Ants&#32;walk home", "Ants&#32;walk home"),
        ("\n Ants&#32;walk home \u{3000}", "Ants&#32;walk home"),
    ] {
        let mut builder = RenderedBlockBuilder::default();
        builder.push_decoded("Ants walk home", (0, text.len()));
        let rendering = builder.take_block(None).expect("it has words");
        let wanted = Quotation::new("Ants walk home").expect("it is long enough");
        let found = QuoteSearcher::new(text, vec![rendering])
            .find(&wanted, (0, text.len()))
            .0;
        assert_eq!(found.map(|(start, end)| &text[start..end]), Some(expected));
    }
}

#[test]
fn typographic_characters_are_folded_in_text_and_quotation() {
    check(
        "a.txt",
        "It\u{2019}s a \u{201c}short\u{201d} way\u{2014}really\u{2026}",
        "It's a \"short\" way-really...",
        Some("It\u{2019}s a \u{201c}short\u{201d} way\u{2014}really\u{2026}"),
    );
    check(
        "a.txt",
        "the col\u{ad}ony's nest",
        "the colony\u{2019}s\u{a0}nest",
        Some("the col\u{ad}ony's nest"),
    );
}

#[test]
fn quotations_containing_markup_are_found() {
    check(
        "a.md",
        "Ants follow\nthe **strong** trail.",
        "follow the **strong** trail",
        Some("follow\nthe **strong** trail"),
    );
}

/// A passage that ended with an invisible sign was looked for with the space before it, and the place held it.
#[test]
fn trailing_invisible_characters_leave_no_whitespace() {
    check("a.txt", "// comment\n\u{feff}", "comment of \u{feff}", None);
    check(
        "a.txt",
        "// comment\n\u{feff}",
        "// comment\u{a0}\u{feff}",
        Some("// comment"),
    );
}

/// Half of a word or a number was found where markup parts it for the eyes of a program alone.
#[test]
fn inline_markup_is_not_a_word_boundary() {
    for (path, text, quote) in [
        ("a.md", "It is **un**safe for ants.", "safe for ants"),
        ("a.md", "It is **un**safe for ants.", "**safe for ants"),
        ("a.md", "They took 1*2* 500 seeds", "2* 500 seeds"),
        ("a.html", "<p>They carried <b>1</b>500 seeds.</p>", "500 seeds"),
        ("a.html", "<p>un<!-- x -->safe for ants</p>", "safe for ants"),
        ("a.html", "<p>un&shy;safe for ants</p>", "safe for ants"),
        (
            "a.json",
            "{\"t\": \"un\\u00adsafe for ants and others\"}",
            "safe for ants",
        ),
        ("a.txt", "It is un-\nable to walk home.", "able to walk"),
        ("a.txt", "They carried 0.5 kg of seeds.", "5 kg of seeds"),
    ] {
        check(path, text, quote, None);
    }
    check(
        "a.html",
        "<p>It is <b>un</b> safe</p><p>for ants</p>",
        "safe for ants",
        Some("safe</p><p>for ants"),
    );
    check(
        "a.rs",
        "// Ants.\nlet trail = \"of ants\";\n",
        "trail = \"of ants\"",
        Some("trail = \"of ants\""),
    );
}

#[test]
fn other_words_are_not_found() {
    check(
        "a.txt",
        "Ants follow the strong trail.",
        "Ants follow the weak trail",
        None,
    );
    check(
        "a.txt",
        "Ants follow the strong trail.",
        "Ants follow the Strong trail",
        None,
    );
}

#[test]
fn too_short_or_long_quotations_are_rejected() {
    assert!(Quotation::new("  eight888  ").is_some());
    assert!(Quotation::new("  seven77  ").is_none());
    assert!(Quotation::new(&"a".repeat(2000)).is_some());
    assert!(Quotation::new(&"a".repeat(2001)).is_none());
    assert!(Quotation::new("--- ... --- !!").is_none());
}

/// A picture that was written into a page between two words made a quotation of three words a megabyte long.
#[test]
fn matched_range_length_is_limited() {
    let most = usize::try_from(QUOTE_RANGE_BYTES_MAX).expect("a few thousand bytes");
    for (more, is_found) in [(0, true), (1, false)] {
        let markup = "<img src=\"\">".len() + "Ants walk home".len();
        let picture = format!("<img src=\"{}\">", "x".repeat(most - markup + more));
        let first = format!("Ants {picture}walk home");
        let expected = if is_found { &first } else { "Ants walk home" };
        let text = format!("<p>{first}</p><p>Ants walk home</p>");
        check("a.html", &text, "Ants walk home", Some(expected));
    }
    let link = format!("See [the guide](http://{}) now.", "x".repeat(most));
    check("a.md", &link, "See the guide", Some("See [the guide"));
}
