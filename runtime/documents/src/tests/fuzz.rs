//! Fuzz tests: for any text, the readers and the quotation finder do not panic, return valid ranges, and do work
//! bounded by the length of the text.
//!
//! Random bytes rarely form a tag or a fence, so each input is used twice: as is, and as a list of [`PIECES`].
//! `cargo test` runs briefly on random bytes and on the corpus next to this file. See `docs/contributing.md` for
//! longer, coverage-guided runs.

use anthill_text::fold::FoldedText;

use crate::reading;

/// Work for each byte of a text that is read.
const WORK_PER_BYTE_MAX: u64 = 64;

/// Work for each byte of a text that is searched.
const SEARCH_PER_BYTE_MAX: u64 = 160;

/// Work that even an empty text may take.
const WORK_BASE: u64 = 4096;

/// What documents are made of where readers go wrong: one for each value of a byte, and then again from the first.
const PIECES: [&str; 96] = [
    "<p>",
    "</p>",
    "<pre>",
    "</pre>",
    "<div>",
    "</div>",
    "<table><tr><td>",
    "</td>",
    "<details>",
    "<summary>",
    "</details>",
    "<!--",
    "-->",
    "<script>",
    "</script>",
    "<style>",
    "</style>",
    "<nav>",
    "</nav>",
    "<b>",
    "</b>",
    "<sup>",
    "</sup>",
    "<wbr>",
    "<br>",
    "<template>",
    "<![CDATA[",
    "<?php",
    "?>",
    "<a href=\"",
    "\">",
    "&amp;",
    "&#8217;",
    "&",
    "<",
    ">",
    "```",
    "```html\n",
    "~~~",
    "`",
    "# ",
    "## ",
    "---\n",
    "===\n",
    "***",
    "_",
    "- ",
    "1. ",
    "> ",
    "    ",
    "| a | b |\n",
    "|--|--|\n",
    "[^1]: ",
    "[x](y)",
    "![",
    "](",
    "\\",
    "\n",
    "\n\n",
    "\r",
    "\r\n",
    "\t",
    " ",
    "\u{a0}",
    "\u{ad}",
    "\u{200b}",
    "\u{200f}",
    "\u{feff}",
    "\u{301}",
    "\u{fb01}",
    "\u{ff21}",
    "\u{2019}",
    "\u{201c}",
    "\u{2014}",
    "-",
    "-\n",
    ".",
    ",",
    "0.5",
    "12",
    "%",
    "ants",
    "find",
    "food",
    "Nestes ",
    "the ",
    "un",
    "safe",
    "\u{e9}",
    "\u{4eba}",
    "\u{3002}",
    "\u{e01}",
    "\u{5d0}",
    "{",
    "\"",
    "\u{1f41c}",
];

fn composed(bytes: &[u8]) -> String {
    let pieces = bytes.iter().map(|byte| PIECES[usize::from(*byte) % PIECES.len()]);
    pieces.collect()
}

fn check_reading(name: &str, text: &str) {
    let read = reading::passages(name, text);
    let length = text.len() as u64;
    assert!(
        read.work <= WORK_PER_BYTE_MAX * length + WORK_BASE,
        "{} steps for {length} bytes",
        read.work
    );
    for stretch in &read.value {
        assert!(
            text.get(stretch.start..stretch.end).is_some(),
            "{stretch:?} is no stretch of the text"
        );
    }
}

#[test]
fn html() {
    bolero::check!().for_each(|bytes: &[u8]| {
        check_reading("a.html", &String::from_utf8_lossy(bytes));
        check_reading("a.html", &composed(bytes));
    });
}

#[test]
fn markdown() {
    bolero::check!().for_each(|bytes: &[u8]| {
        check_reading("a.md", &String::from_utf8_lossy(bytes));
        check_reading("a.md", &composed(bytes));
    });
}

#[test]
fn text() {
    bolero::check!().for_each(|bytes: &[u8]| {
        for name in ["a.rst", "a.adoc", "a.csv", "a.mdx"] {
            check_reading(name, &String::from_utf8_lossy(bytes));
            check_reading(name, &composed(bytes));
        }
    });
}

/// The first byte says how much of the rest is the quotation; the others are the document.
#[test]
fn quotations() {
    bolero::check!().for_each(|bytes: &[u8]| {
        let Some((first, rest)) = bytes.split_first() else {
            return;
        };
        let middle = rest.len() * usize::from(*first) / 512;
        let (quote, text) = rest.split_at(middle);
        check_finding(&String::from_utf8_lossy(quote), &String::from_utf8_lossy(text));
        check_finding(&composed(quote), &composed(text));
    });
}

fn check_finding(quote: &str, text: &str) {
    for name in ["a.txt", "a.html"] {
        let found = reading::locate(name, text, quote);
        let length = (text.len() + quote.len()) as u64;
        assert!(
            found.work <= SEARCH_PER_BYTE_MAX * length + WORK_BASE,
            "{} steps for {length} bytes",
            found.work
        );
        if let Some((start, end)) = found.value {
            let there = text.get(start..end).expect("the place is in the text");
            // What stands there has the letters of the quotation in their order, and may have the mark of a list between.
            let mut there_letters = letters(there).into_iter();
            assert!(
                letters(quote)
                    .iter()
                    .all(|letter| there_letters.any(|other| other == *letter)),
                "{there:?} does not say {quote:?}"
            );
        }
    }
}

fn letters(text: &str) -> Vec<char> {
    let folded = FoldedText::new(text).text();
    let letters = folded.chars().filter(|letter| letter.is_alphanumeric());
    // The first letter may differ in case. The dotless i has the same capital as the dotted one.
    letters
        .flat_map(char::to_uppercase)
        .flat_map(char::to_lowercase)
        .collect()
}
