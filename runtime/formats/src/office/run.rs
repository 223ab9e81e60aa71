//! The text of a run, with the formatting that changes its meaning. In a symbol font, `m` is `μ`.

use super::xml::Element;
use crate::text::{push_struck, raised};

pub(super) fn push_run(run: &Element, text: &str, line: &mut String) {
    // A run of an equation has two lists of properties.
    let property = |name| run.all("rPr").find_map(|list| list.at(&[name]));
    let font = property("rFonts").and_then(|fonts| fonts.attribute("ascii"));
    let text = &decoded(font.as_deref(), text);
    if is_on(property("strike")) || is_on(property("dstrike")) {
        push_struck(line, text);
    } else if property("vertAlign")
        .and_then(|align| align.attribute("val"))
        .as_deref()
        == Some("superscript")
    {
        line.push_str(&raised(text));
    } else {
        line.push_str(text);
    }
}

pub(super) fn is_on(toggle: Option<&Element>) -> bool {
    toggle.is_some_and(|it| !matches!(it.attribute("val").as_deref(), Some("0" | "false" | "off")))
}

/// Returns a text as its font shows it.
pub(super) fn decoded(font: Option<&str>, text: &str) -> String {
    match font.filter(|font| *font == "Symbol" || font.starts_with("Wingdings")) {
        Some(font) => text
            .chars()
            .map(|letter| match letter {
                '!'..='\u{ff}' | '\u{f021}'..='\u{f0ff}' if !letter.is_whitespace() => {
                    glyph(font, letter as usize)
                }
                _ => letter,
            })
            .collect(),
        None => text.to_owned(),
    }
}

/// Returns the character of a `sym` element.
pub(super) fn symbol(element: &Element) -> char {
    let [font, code] = ["font", "char"].map(|name| element.attribute(name).unwrap_or_default());
    glyph(&font, usize::from_str_radix(&code, 16).unwrap_or(0))
}

fn glyph(font: &str, code: usize) -> char {
    const LOW: &str =
        " !∀#∃%&∋()∗+,−./0123456789:;<=>?≅ΑΒΧΔΕΦΓΗΙϑΚΛΜΝΟΠΘΡΣΤΥςΩΞΨΖ[∴]⊥_‾αβχδεφγηιϕκλμνοπθρστυϖωξψζ{|}∼";
    const HIGH: &str = "€ϒ′≤⁄∞ƒ♣♦♥♠↔←↑→↓°±″≥×∝∂•÷≠≡≈…";
    let found = match (font, code & 0xff) {
        ("Symbol", code @ 0xa0..) => HIGH.chars().nth(code - 0xa0),
        ("Symbol", code @ 0x20..) => LOW.chars().nth(code - 0x20),
        ("Wingdings", code @ 0xfb..) => "✗✓☒☑".chars().nth(code - 0xfb),
        ("Wingdings", 0x6f | 0xa8) | ("Wingdings 2", 0xa3) => Some('☐'),
        ("Wingdings", 0xe0) => Some('→'),
        ("Wingdings 2", code @ 0x4f..) => "✗✓☒☑☒☒".chars().nth(code - 0x4f),
        _ => None,
    };
    found.unwrap_or(char::REPLACEMENT_CHARACTER)
}
