//! Character maps: from a font's codes to text, or to glyph ids.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use super::token::{PdfTokenizer, Token};

#[derive(Default)]
pub(super) struct CharacterMap {
    /// Code space ranges: a code length, and the first bytes of codes with that length.
    spaces: Vec<(usize, RangeInclusive<u8>)>,
    /// Ranges by first code. Each value holds the last code and the first code's target. Targets increase by one per code.
    ranges: BTreeMap<u32, (u32, Vec<u16>)>,
    singles: BTreeMap<u32, Vec<u16>>,
}

impl CharacterMap {
    pub(super) fn parse(bytes: &[u8]) -> Self {
        let mut map = Self::default();
        let mut operands = Vec::new();
        for token in PdfTokenizer::new(bytes) {
            let Token::Operator(operator) = token else {
                operands.push(token);
                continue;
            };
            let mut rest = &operands[..];
            while let [Token::String(first), second, tail @ ..] = rest {
                rest = tail;
                match (operator, second, tail) {
                    (b"endcodespacerange", Token::String(last), _) => {
                        let bounds = first.first().zip(last.first());
                        map.spaces
                            .extend(bounds.map(|(&low, &high)| (first.len(), low..=high)));
                    }
                    (b"endbfchar" | b"endcidchar", ..) => {
                        drop(map.singles.insert(code_from_bytes(first), target(second)));
                    }
                    (b"endbfrange", _, [Token::ArrayStart, tail @ ..]) => {
                        let count = tail.iter().take_while(|token| **token != Token::ArrayEnd).count();
                        map.singles.extend(
                            (code_from_bytes(first)..=u32::MAX).zip(tail[..count].iter().map(target)),
                        );
                        rest = tail.get(count + 1..).unwrap_or_default();
                    }
                    (b"endbfrange" | b"endcidrange", Token::String(last), [start, tail @ ..]) => {
                        map.ranges
                            .insert(code_from_bytes(first), (code_from_bytes(last), target(start)));
                        rest = tail;
                    }
                    _ => break,
                }
            }
            operands.clear();
        }
        map
    }

    pub(super) fn code_length(&self, first_byte: u8) -> Option<usize> {
        let space = self
            .spaces
            .iter()
            .find(|(_, starts)| starts.contains(&first_byte))?;
        Some(space.0)
    }

    /// Returns what `code` maps to: UTF-16 text, or a single element that is a glyph id.
    pub(super) fn get(&self, code: u32) -> Option<Vec<u16>> {
        if let Some(units) = self.singles.get(&code) {
            return Some(units.clone());
        }
        let (first, (_, units)) = self
            .ranges
            .range(..=code)
            .next_back()
            .filter(|(_, (last, _))| code <= *last)?;
        let (last, before) = units.split_last()?;
        Some([before, &[last.checked_add(u16::try_from(code - first).ok()?)?]].concat())
    }
}

pub(super) fn code_from_bytes(bytes: &[u8]) -> u32 {
    bytes.iter().fold(0, |code, &byte| (code << 8) | u32::from(byte))
}

#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "a glyph id is a 16-bit integer"
)]
fn target(token: &Token) -> Vec<u16> {
    match token {
        Token::String(bytes) => bytes
            .chunks(2)
            .take(256)
            .map(|unit| code_from_bytes(unit) as u16)
            .collect(),
        Token::Number(id) => vec![*id as u16],
        _ => Vec::new(),
    }
}
