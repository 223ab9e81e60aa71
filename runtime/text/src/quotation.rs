//! Quotation matching: finds a quotation in a text, despite differences in typography and line breaks.
//!
//! First, a linear search finds candidates in the text with white space and hyphens removed. Then each candidate is
//! compared character by character. A hyphen at the end of a line may match a hyphen, nothing if it splits a word, or a
//! line-end hyphen on the other side. Any other difference is a mismatch. The work is counted and limited in proportion
//! to the length of both texts, so even a highly repetitive text takes only a few passes.
//!
//! The first letter may differ in case, because writers adapt it to their own sentence. An exact match is preferred.

use memchr::memmem::Finder;

use crate::fold::{FoldedChar, FoldedText, LINE_END_HYPHEN, is_part_of_word};
use crate::script;

mod boundary;
mod initial_case;

/// Minimum length of a quotation, since shorter ones would match anywhere and prove nothing. A character of a script
/// without spaces counts as two.
pub const WEIGHT_MIN: usize = 8;

/// Maximum length of a quotation, in characters. Anything longer is a copy rather than a quotation.
pub const CHARS_MAX: usize = 2000;

/// A quotation of at least this many characters may have been truncated within its last word.
const TRUNCATED_CHARS_MIN: usize = 100;

/// Maximum number of letters that are added to complete a truncated word.
const COMPLETION_CHARS_MAX: usize = 64;

/// Maximum work of a search, in passes over both texts.
const PASSES_MAX: u64 = 24;

/// A quotation prepared for searching.
#[derive(Debug)]
pub struct Quotation<'a> {
    text: &'a str,
    chars: Vec<FoldedChar>,
    /// Leading and trailing hyphens, which become part of a match if the text has them too.
    edges: (Vec<FoldedChar>, Vec<FoldedChar>),
    letters: String,
    /// Variants of the quotation with its first letter in the other case.
    recased: Vec<Self>,
}

/// The location of a quotation in the source text.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct QuotationMatch {
    /// Source offset of the first character.
    pub first: usize,
    /// Source offset of the last character.
    pub last: usize,
}

impl<'a> Quotation<'a> {
    /// Prepares a quotation. Returns `None` if it is too short or too long, or has no letter or digit.
    pub fn new(quote: &'a str) -> Option<Self> {
        let text = quote.trim_matches(|letter: char| letter.is_whitespace() || letter == '\u{feff}');
        let chars = text.chars().take(CHARS_MAX + 1).count();
        let weight: usize = text.chars().take(WEIGHT_MIN).map(weight).sum();
        if chars > CHARS_MAX || weight < WEIGHT_MIN {
            return None;
        }
        let folded = FoldedText::new(text);
        let is_joint = |sign: &FoldedChar| is_separator(sign.character);
        let signs = folded.chars();
        let from = signs.iter().position(|sign| !is_joint(sign))?;
        let until = signs.iter().rposition(|sign| !is_joint(sign))? + 1;
        let edges = (signs[..from].to_vec(), signs[until..].to_vec());
        let spelled = |signs: Vec<FoldedChar>| Self {
            text,
            letters: signs
                .iter()
                .map(|sign| sign.character)
                .filter(|letter| !is_separator(*letter))
                .collect(),
            chars: signs,
            edges: edges.clone(),
            recased: Vec::new(),
        };
        let mut quotation = spelled(signs[from..until].to_vec());
        quotation.recased = initial_case::case_variants(&quotation.chars)
            .into_iter()
            .map(spelled)
            .collect();
        quotation
            .letters
            .contains(char::is_alphanumeric)
            .then_some(quotation)
    }

    /// Returns the original text, trimmed.
    pub const fn text(&self) -> &'a str {
        self.text
    }

    /// Returns the number of folded characters.
    pub const fn len(&self) -> usize {
        self.chars.len()
    }

    /// Always returns `false`, because a quotation has a minimum length.
    pub const fn is_empty(&self) -> bool {
        self.chars.is_empty()
    }

    /// Whether the quotation starts with a negative number, whose minus sign must not be ignored like a hyphen.
    fn is_negative(&self) -> bool {
        let (before, _) = &self.edges;
        let has_sign = before
            .last()
            .is_some_and(|sign| sign.character == '-' && !sign.is_dash);
        has_sign && self.chars[0].character.is_numeric()
    }
}

const fn weight(letter: char) -> usize {
    if script::is_unspaced(letter) { 2 } else { 1 }
}

const fn is_separator(letter: char) -> bool {
    matches!(letter, ' ' | '\n' | '-' | LINE_END_HYPHEN)
}

/// A folded text prepared for repeated searches.
#[derive(Debug)]
pub struct Haystack {
    chars: Vec<FoldedChar>,
    letters: String,
    /// For each byte of `letters`, the index of its folded character.
    origins: Vec<u32>,
}

impl Haystack {
    pub fn new(folded: &FoldedText) -> Self {
        let chars = folded.chars().to_vec();
        let mut letters = String::with_capacity(chars.len());
        let mut origins = Vec::with_capacity(chars.len());
        for (number, sign) in (0..).zip(&chars) {
            if !is_separator(sign.character) {
                letters.push(sign.character);
                origins.resize(letters.len(), number);
            }
        }
        Self {
            chars,
            letters,
            origins,
        }
    }

    /// Whether a quotation may start or end at source offset `place` without splitting a letter, word or number.
    pub fn is_boundary(&self, place: usize) -> bool {
        let at = self.chars.partition_point(|sign| (sign.first as usize) < place);
        !boundary::splits_token(&self.chars, at)
    }

    /// Returns the first match of the quotation.
    pub fn find(&self, quotation: &Quotation<'_>) -> Option<QuotationMatch> {
        self.find_where(quotation, &|_| true).0
    }

    /// Returns the first match that `takes` accepts, and the work done, in characters examined.
    pub fn find_where(
        &self,
        quotation: &Quotation<'_>,
        takes: &dyn Fn(QuotationMatch) -> bool,
    ) -> (Option<QuotationMatch>, u64) {
        let work_max = PASSES_MAX * (self.letters.len() + quotation.letters.len()) as u64;
        let mut work = 0;
        for spelling in std::iter::once(quotation).chain(&quotation.recased) {
            let (found, more) = self.find_variant(spelling, takes, work_max - work);
            work += more;
            if found.is_some() || work > work_max {
                return (found, work);
            }
        }
        (None, work)
    }

    fn find_variant(
        &self,
        quotation: &Quotation<'_>,
        takes: &dyn Fn(QuotationMatch) -> bool,
        work_max: u64,
    ) -> (Option<QuotationMatch>, u64) {
        let letters = self.letters.as_bytes();
        let needle = quotation.letters.as_bytes();
        let finder = Finder::new(needle);
        let mut work = (letters.len() + needle.len()) as u64;
        let mut from = 0;
        while let Some(distance) = letters.get(from..).and_then(|rest| finder.find(rest)) {
            let at = from + distance;
            // Each search examines the bytes that it skips, and the needle again.
            work += (distance + needle.len()) as u64;
            let start = self.origins[at] as usize;
            let mut comparison = CandidateMatcher {
                text: &self.chars,
                quotation: &quotation.chars,
                at: (start, 0),
                steps: 0,
            };
            let end = comparison.run();
            work += comparison.steps;
            let found = end.and_then(|end| self.complete_match(start, end, quotation));
            if let Some(found) = found.filter(|found| takes(*found)) {
                return (Some(found), work);
            }
            if work > work_max {
                break;
            }
            from = at + self.char_len_at(at);
        }
        (None, work)
    }

    /// Extends a match by the quotation's leading and trailing hyphens. Returns `None` if the match starts or ends
    /// inside a word or number.
    fn complete_match(&self, start: usize, end: usize, quotation: &Quotation<'_>) -> Option<QuotationMatch> {
        let (before, behind) = &quotation.edges;
        let alike = |(one, other): &(&FoldedChar, &FoldedChar)| chars_match(one.character, other.character);
        let is_white = |sign: &&FoldedChar| matches!(sign.character, ' ' | '\n');
        let there = &self.chars[..start];
        let lead = there
            .iter()
            .rev()
            .zip(before.iter().rev())
            .take_while(alike)
            .count();
        if lead == 0 && quotation.is_negative() {
            return None;
        }
        let from = start - lead;
        let from = from + self.chars[from..start].iter().take_while(is_white).count();
        // A quotation may end with the hyphen that ends a line.
        let is_line_end = |there: &FoldedChar, here: &FoldedChar| {
            there.character == LINE_END_HYPHEN && here.character == '-'
        };
        let continues = |pair: &(&FoldedChar, &FoldedChar)| alike(pair) || is_line_end(pair.0, pair.1);
        let trail = self.chars[end..].iter().zip(behind).take_while(continues).count();
        let until = end + trail;
        let until = until - self.chars[end..until].iter().rev().take_while(is_white).count();
        let until = until + self.missing_word_chars(until, quotation);
        let ends_line = self.chars[until - 1].character == LINE_END_HYPHEN;
        let is_whole = !boundary::splits_token(&self.chars, from)
            && (ends_line || !boundary::splits_token(&self.chars, until));
        is_whole.then(|| QuotationMatch {
            first: self.chars[from].first as usize,
            last: self.chars[until - 1].last as usize,
        })
    }

    /// Returns the number of letters missing from the last word of a long quotation. The match includes them, so that
    /// the citation agrees with the file. Numbers are never completed.
    fn missing_word_chars(&self, until: usize, quotation: &Quotation<'_>) -> usize {
        let is_letter = |sign: &&FoldedChar| is_part_of_word(sign.character) && !sign.character.is_numeric();
        let is_within = until
            .checked_sub(1)
            .and_then(|last| self.chars.get(last))
            .is_some_and(|last| is_letter(&last) && !script::is_unspaced(last.character));
        if !is_within || quotation.len() < TRUNCATED_CHARS_MIN {
            return 0;
        }
        let rest = self.chars[until..].iter().take(COMPLETION_CHARS_MAX);
        rest.take_while(is_letter).count()
    }

    /// Returns the length in bytes of the character at offset `at` of `letters`.
    fn char_len_at(&self, at: usize) -> usize {
        self.letters[at..].chars().next().map_or(1, char::len_utf8)
    }
}

/// A character-by-character comparison of a quotation with a candidate in the text.
struct CandidateMatcher<'a> {
    text: &'a [FoldedChar],
    quotation: &'a [FoldedChar],
    at: (usize, usize),
    steps: u64,
}

impl CandidateMatcher<'_> {
    /// Returns the end of the match in the text, or `None` if the candidate does not match.
    fn run(&mut self) -> Option<usize> {
        while self.at.1 < self.quotation.len() {
            self.steps += 1;
            let there = char_at(self.text, self.at.0)?;
            let here = char_at(self.quotation, self.at.1)?;
            if chars_match(there, here) {
                self.at = (self.at.0 + 1, self.at.1 + 1);
            } else if there == LINE_END_HYPHEN {
                self.at = (
                    self.at.0 + 1,
                    self.at.1 + match_line_end_hyphen(self.text, self.at.0, self.quotation, self.at.1)?,
                );
            } else if here == LINE_END_HYPHEN {
                self.at = (
                    self.at.0 + match_line_end_hyphen(self.quotation, self.at.1, self.text, self.at.0)?,
                    self.at.1 + 1,
                );
            } else if there == '\n' && is_ignorable_line_break(self.text, self.at.0) {
                self.at.0 += 1;
            } else if here == '\n' && is_ignorable_line_break(self.quotation, self.at.1) {
                self.at.1 += 1;
            } else {
                return None;
            }
        }
        Some(self.at.0)
    }
}

fn char_at(signs: &[FoldedChar], at: usize) -> Option<char> {
    signs.get(at).map(|sign| sign.character)
}

fn chars_match(one: char, other: char) -> bool {
    let plain = |letter| if letter == '\n' { ' ' } else { letter };
    plain(one) == plain(other)
}

/// Returns how many characters of `other` match a line-end hyphen in `own`: 1 for a hyphen, 2 for a hyphen and white space,
/// or 0 if the hyphen only splits a word. It never counts as splitting a word next to a digit or before a capital letter.
fn match_line_end_hyphen(own: &[FoldedChar], at: usize, other: &[FoldedChar], place: usize) -> Option<usize> {
    if char_at(other, place) == Some('-') {
        let white = char_at(other, place + 1).is_some_and(|next| matches!(next, ' ' | '\n'));
        return Some(1 + usize::from(white));
    }
    let before = at.checked_sub(1).and_then(|before| char_at(own, before));
    let after = char_at(own, at + 1);
    let parts_word = before.is_some_and(|before| is_part_of_word(before) && !before.is_numeric())
        && after.is_some_and(|after| after.is_alphabetic() && !after.is_uppercase());
    parts_word.then_some(0)
}

/// Whether the line break at `at` is within text of a script that allows line breaks anywhere.
fn is_ignorable_line_break(signs: &[FoldedChar], at: usize) -> bool {
    let sides = [at.checked_sub(1), Some(at + 1)].map(|at| at.and_then(|at| char_at(signs, at)));
    let [Some(before), Some(after)] = sides else {
        return false;
    };
    let fits = |letter: char| script::is_unspaced(letter) || !letter.is_alphanumeric();
    let unspaced_before = script::is_unspaced(before);
    let unspaced_after = script::is_unspaced(after);
    fits(before) && fits(after) && (unspaced_before || unspaced_after)
}

#[cfg(test)]
mod tests;
