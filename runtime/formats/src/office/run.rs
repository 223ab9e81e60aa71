//! The text of a run, with the formatting that changes its meaning. In a symbol font, `m` is `μ`.

use super::xml::Element;
use crate::text::{push_struck, to_superscript};

/// The properties of a run or style that change the meaning of text. A field is `None` if it is not set.
#[derive(Default)]
pub(super) struct RunFormat {
    font: Option<String>,
    is_struck: Option<bool>,
    is_raised: Option<bool>,
}

impl RunFormat {
    pub(super) fn from_element(element: &Element) -> Self {
        // A run in an equation has two property lists.
        let property = |name| element.children_named("rPr").find_map(|list| list.at(&[name]));
        Self {
            font: property("rFonts")
                .and_then(|fonts| fonts.attribute("asciiTheme").or_else(|| fonts.attribute("ascii"))),
            is_struck: ["strike", "dstrike"]
                .into_iter()
                .filter_map(property)
                .map(|toggle| is_on(Some(toggle)))
                .max(),
            is_raised: property("vertAlign")
                .map(|align| align.attribute("val").as_deref() == Some("superscript")),
        }
    }

    /// Inherits the unset properties from a style.
    pub(super) fn inherit(self, style: &Self) -> Self {
        Self {
            font: self.font.or_else(|| style.font.clone()),
            is_struck: self.is_struck.or(style.is_struck),
            is_raised: self.is_raised.or(style.is_raised),
        }
    }

    pub(super) fn push(&self, text: &str, line: &mut String) {
        let text = &decode_symbol_font(self.font.as_deref(), text);
        match (self.is_struck, self.is_raised) {
            (Some(true), _) => push_struck(line, text),
            (_, Some(true)) => line.push_str(&to_superscript(text)),
            _ => line.push_str(text),
        }
    }
}

pub(super) fn is_on(toggle: Option<&Element>) -> bool {
    toggle.is_some_and(|it| !matches!(it.attribute("val").as_deref(), Some("0" | "false" | "off")))
}

/// Maps text in a symbol font to the Unicode characters that it displays.
pub(super) fn decode_symbol_font(font: Option<&str>, text: &str) -> String {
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

/// Returns the character of a `SYMBOL` field, given the rest of its code, such as `109 \f "Symbol"`.
pub(super) fn symbol_field(code: &str) -> String {
    let number = code.split_whitespace().next().unwrap_or_default();
    let number = number
        .strip_prefix("0x")
        .map_or_else(|| number.parse(), |digits| u32::from_str_radix(digits, 16));
    let letter = number
        .ok()
        .and_then(char::from_u32)
        .unwrap_or(char::REPLACEMENT_CHARACTER);
    let font = code
        .split('\\')
        .find_map(|switch| switch.strip_prefix(['f', 'F']));
    let text = decode_symbol_font(
        font.map(|font| font.trim_matches([' ', '"'])),
        &letter.to_string(),
    );
    match u8::try_from(letter) {
        Ok(byte) if text.starts_with(char::is_control) => {
            encoding_rs::WINDOWS_1252.decode(&[byte]).0.into_owned()
        }
        _ => text,
    }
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
