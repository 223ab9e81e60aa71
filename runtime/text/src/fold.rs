//! Text folding: a normalization under which texts that read the same compare equal.
//!
//! It unifies composed and decomposed letters, ligatures, full-width forms, typographic quotation marks and dashes, and
//! all white space, and drops invisible characters. Letters, accents, digits and case are preserved. So are
//! superscripts, subscripts, fractions and circled numbers, because `10\u{2075}` is not `105`.
//!
//! Each folded character records the source characters that it came from, so that a match can be mapped back. Letters
//! are decomposed, never composed, because decomposition works on one character at a time and the mapping then needs no
//! search.

use icu_normalizer::DecomposingNormalizerBorrowed;
use icu_normalizer::properties::CanonicalCombiningClassMapBorrowed;

use crate::script;

/// A placeholder for a hyphen followed by a line break. The hyphen may either split a word or be part of it.
pub(crate) const LINE_END_HYPHEN: char = '\u{1}';

/// Maximum number of accents on one letter that are sorted into canonical order. No real text has more.
const ACCENTS_MAX: usize = 32;

/// A folded character, with the offsets of the first and last source characters that it came from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct FoldedChar {
    pub(crate) character: char,
    pub(crate) first: u32,
    pub(crate) last: u32,
    /// Whether this is a long dash, which separates parts of a sentence and never occurs within a word or number.
    pub(crate) is_dash: bool,
}

/// White space that has been read but not yet emitted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum PendingSpace {
    Space,
    LineEnd,
}

/// Text in folded form, with its source offsets.
#[derive(Debug, Default)]
pub struct FoldedText {
    chars: Vec<FoldedChar>,
    gap: Option<(PendingSpace, u32)>,
    /// The offset of a soft hyphen that directly follows the last character.
    soft_hyphen: Option<u32>,
}

impl FoldedText {
    /// Folds `text`, using its byte offsets as source offsets.
    pub fn new(text: &str) -> Self {
        let mut folded = Self::default();
        for (at, letter) in text.char_indices() {
            folded.push(letter, at);
        }
        folded
    }

    /// Appends a character whose source offset is `place`. Offsets must increase.
    pub fn push(&mut self, letter: char, place: usize) {
        let place = u32::try_from(place).unwrap_or(u32::MAX);
        if letter.is_ascii_alphanumeric() {
            self.flush_gap(place, letter);
            self.write(letter, place);
        } else if script::is_line_end(letter) {
            self.add_line_end(place);
        } else if letter.is_whitespace() {
            self.extend_gap(PendingSpace::Space, place);
        } else if letter == '\u{ad}' {
            // After white space, a soft hyphen splits no word.
            self.soft_hyphen = self.gap.is_none().then_some(place);
        } else if !is_invisible(letter) {
            self.flush_gap(place, letter);
            self.write_folded(letter, place);
        }
    }

    /// Appends white space that contains a line break.
    pub fn push_line_end(&mut self, place: usize) {
        self.add_line_end(u32::try_from(place).unwrap_or(u32::MAX));
    }

    pub const fn len(&self) -> usize {
        self.chars.len()
    }

    pub const fn is_empty(&self) -> bool {
        self.chars.is_empty()
    }

    pub(crate) fn chars(&self) -> &[FoldedChar] {
        &self.chars
    }

    /// Returns the folded text as a string, for comparing whole texts.
    pub fn text(&self) -> String {
        let plain = |sign: &FoldedChar| match sign.character {
            '\n' => ' ',
            LINE_END_HYPHEN => '-',
            letter => letter,
        };
        self.chars.iter().map(plain).collect()
    }

    fn add_line_end(&mut self, place: u32) {
        self.extend_gap(PendingSpace::LineEnd, place);
    }

    fn extend_gap(&mut self, gap: PendingSpace, place: u32) {
        self.gap = Some(self.gap.map_or((gap, place), |(known, at)| (known.max(gap), at)));
    }

    /// Emits the pending white space or line-end hyphen before the character `next`.
    fn flush_gap(&mut self, place: u32, next: char) {
        let soft = self.soft_hyphen.take();
        let Some((gap, at)) = self.gap.take() else {
            return;
        };
        let Some(last) = self.chars.last().copied() else {
            return;
        };
        if gap == PendingSpace::LineEnd && next.is_alphanumeric() {
            if let Some(soft) = soft.filter(|_| last.character.is_alphanumeric()) {
                return self.push_char(LINE_END_HYPHEN, soft, place.saturating_sub(1).max(soft));
            }
            let before = self.chars.len().checked_sub(2).map(|at| self.chars[at].character);
            if last.character == '-' && before.is_some_and(is_part_of_word) {
                if let Some(hyphen) = self.chars.last_mut() {
                    hyphen.character = LINE_END_HYPHEN;
                }
                return;
            }
        }
        let white = if gap == PendingSpace::LineEnd { '\n' } else { ' ' };
        self.push_char(white, at, at);
    }

    fn push_char(&mut self, character: char, first: u32, last: u32) {
        self.chars.push(FoldedChar {
            character,
            first,
            last,
            is_dash: false,
        });
    }

    fn write_folded(&mut self, letter: char, place: u32) {
        if let Some(plain) = ascii_equivalent(letter) {
            plain.chars().for_each(|plain| self.write(plain, place));
            if let Some(last) = self.chars.last_mut().filter(|_| is_long_dash(letter)) {
                last.is_dash = true;
            }
        } else if letter.is_ascii() || is_plain_ideograph(letter) {
            self.write(letter, place);
        } else {
            self.write_decomposed(letter, place);
        }
    }

    /// Emits a character's compatibility decomposition, unless that would change its meaning.
    fn write_decomposed(&mut self, letter: char, place: u32) {
        let apart = || DecomposingNormalizerBorrowed::new_nfkd().normalize_iter(std::iter::once(letter));
        let is_number_of_its_own = !is_wide_digit(letter) && apart().any(|part| part.is_ascii_digit());
        // A standalone accent decomposes into a space and a combining mark, but is not white space.
        let is_lone_accent = apart().next() == Some(' ');
        if is_number_of_its_own || is_lone_accent {
            return self.write(letter, place);
        }
        for part in apart() {
            match ascii_equivalent(part) {
                Some(plain) => plain.chars().for_each(|plain| self.write(plain, place)),
                None => self.write(part, place),
            }
        }
    }

    fn write(&mut self, letter: char, place: u32) {
        if matches!(letter, '-' | '\'')
            && let Some(last) = self.chars.last_mut()
            && last.character == letter
            && last.last != place
        {
            // Two hyphens become a dash, and two single quotation marks a double one.
            last.last = place;
            last.is_dash = letter == '-';
            last.character = if letter == '\'' { '"' } else { letter };
            return;
        }
        self.push_char(letter, place, place);
        if !letter.is_ascii() {
            self.order_accents();
        }
    }

    /// Moves the last emitted accent into canonical order.
    fn order_accents(&mut self) {
        let classes = CanonicalCombiningClassMapBorrowed::new();
        let class = |sign: &FoldedChar| classes.get_u8(sign.character);
        let mut at = self.chars.len() - 1;
        let own = class(&self.chars[at]);
        if own == 0 {
            return;
        }
        for _ in 0..ACCENTS_MAX {
            let Some(before) = at
                .checked_sub(1)
                .filter(|before| class(&self.chars[*before]) > own)
            else {
                return;
            };
            self.chars.swap(before, at);
            at = before;
        }
    }
}

/// Whether a character is a combining mark, or otherwise part of the preceding letter.
pub fn is_part_of_letter(letter: char) -> bool {
    let is_medial_or_final_jamo = matches!(letter, '\u{1160}'..='\u{11ff}' | '\u{d7b0}'..='\u{d7ff}');
    is_medial_or_final_jamo
        || (!letter.is_ascii() && CanonicalCombiningClassMapBorrowed::new().get_u8(letter) != 0)
}

/// Whether a character can be part of a word: a letter, a digit or a combining mark.
pub(crate) fn is_part_of_word(letter: char) -> bool {
    letter.is_alphanumeric() || is_part_of_letter(letter)
}

const fn is_plain_ideograph(letter: char) -> bool {
    matches!(letter, '\u{4e00}'..='\u{9fff}' | '\u{3400}'..='\u{4dbf}')
}

/// Whether this is a full-width or mathematical digit. These fold to plain digits, unlike superscripts, fractions and
/// circled numbers.
const fn is_wide_digit(letter: char) -> bool {
    matches!(letter, '\u{ff10}'..='\u{ff19}' | '\u{1d7ce}'..='\u{1d7ff}')
}

/// Whether this is an invisible character, such as a direction mark, joiner or variation selector.
const fn is_invisible(letter: char) -> bool {
    matches!(letter,
        '\0'..='\u{8}' | '\u{e}'..='\u{1f}' | '\u{7f}' | '\u{80}'..='\u{84}' | '\u{86}'..='\u{9f}'
        | '\u{34f}' | '\u{61c}' | '\u{640}' | '\u{115f}' | '\u{1160}' | '\u{17b4}' | '\u{17b5}'
        | '\u{180b}'..='\u{180f}' | '\u{200b}'..='\u{200f}' | '\u{202a}'..='\u{202e}'
        | '\u{2060}'..='\u{206f}' | '\u{3164}' | '\u{fe00}'..='\u{fe0f}' | '\u{feff}' | '\u{ffa0}'
        | '\u{fff0}'..='\u{fffb}' | '\u{1bca0}'..='\u{1bca3}' | '\u{1d173}'..='\u{1d17a}'
        | '\u{e0000}'..='\u{e0fff}')
}

const fn is_long_dash(letter: char) -> bool {
    matches!(letter, '\u{2014}' | '\u{2015}' | '\u{2e3a}' | '\u{2e3b}')
}

/// Returns the ASCII equivalent of a typographic character.
const fn ascii_equivalent(letter: char) -> Option<&'static str> {
    let plain = match letter {
        '\u{201c}'..='\u{201f}'
        | '\u{ab}'
        | '\u{bb}'
        | '\u{2033}'
        | '\u{2036}'
        | '\u{2ba}'
        | '\u{301d}'..='\u{301f}' => "\"",
        '`'
        | '\u{b4}'
        | '\u{2018}'..='\u{201b}'
        | '\u{2032}'
        | '\u{2035}'
        | '\u{2039}'
        | '\u{203a}'
        | '\u{2b9}'
        | '\u{2bb}'..='\u{2bd}'
        | '\u{2c8}'
        | '\u{2ca}'
        | '\u{2cb}' => "'",
        '\u{2010}'..='\u{2015}'
        | '\u{2212}'
        | '\u{2043}'
        | '\u{fe58}'
        | '\u{fe63}'
        | '\u{ff0d}'
        | '\u{2e3a}'
        | '\u{2e3b}' => "-",
        '\u{2026}' | '\u{22ef}' => "...",
        '\u{2044}' | '\u{2215}' => "/",
        _ => return None,
    };
    Some(plain)
}

#[cfg(test)]
mod tests;
