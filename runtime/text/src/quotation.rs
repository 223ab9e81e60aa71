//! Where a text says a quotation.
//!
//! Two steps. First the letters alone are searched, without the white space and the hyphens between them: one pass by
//! a linear search. Then each candidate is compared sign by sign, where a hyphen at a line's end may be a hyphen, part
//! of a parted word, or both sides' own line end. What remains different is another text. The work is counted and has
//! a bound in the length of both texts, so that no text, however it repeats itself, takes more than a few passes.
//!
//! The first letter may differ in case, because writers adapt it to their own sentence. An exact match is preferred.

use memchr::memmem::Finder;

use crate::fold::{BROKEN, Folded, Sign, is_part_of_word};
use crate::script;

mod edge;
mod initial;

/// Shorter quotations would be found anywhere and prove nothing; in characters, where one of a script without spaces
/// counts as two.
pub const WEIGHT_MIN: usize = 8;

/// Longer quotations, in characters, are no quotations but copies.
pub const CHARS_MAX: usize = 2000;

/// A quotation of this many characters may have been cut off at some length, and within its last word.
const CUT_OFF_MIN: usize = 100;

/// Most letters that are added to make that word whole.
const REST_MAX: usize = 64;

/// Passes over both texts that a search may take.
const PASSES_MAX: u64 = 24;

/// A quotation that is looked for.
#[derive(Debug)]
pub struct Quotation<'a> {
    text: &'a str,
    signs: Vec<Sign>,
    /// Hyphens before and behind the words, which belong to it where they stand there too.
    edges: (Vec<Sign>, Vec<Sign>),
    letters: String,
    /// The same quotation with its first letter in the other case.
    recased: Vec<Self>,
}

/// Where it was found: the places of the first and the last character.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Found {
    /// Place of the first character.
    pub first: usize,
    /// Place of the last character.
    pub last: usize,
}

impl<'a> Quotation<'a> {
    /// Takes a quotation, unless it is too short or too long to be looked for.
    pub fn new(quote: &'a str) -> Option<Self> {
        let text = quote.trim_matches(|letter: char| letter.is_whitespace() || letter == '\u{feff}');
        let chars = text.chars().take(CHARS_MAX + 1).count();
        let weight: usize = text.chars().take(WEIGHT_MIN).map(weight).sum();
        if chars > CHARS_MAX || weight < WEIGHT_MIN {
            return None;
        }
        let folded = Folded::of(text);
        let is_joint = |sign: &Sign| is_joint_letter(sign.letter);
        let signs = folded.signs();
        let from = signs.iter().position(|sign| !is_joint(sign))?;
        let until = signs.iter().rposition(|sign| !is_joint(sign))? + 1;
        let edges = (signs[..from].to_vec(), signs[until..].to_vec());
        let spelled = |signs: Vec<Sign>| Self {
            text,
            letters: signs
                .iter()
                .map(|sign| sign.letter)
                .filter(|letter| !is_joint_letter(*letter))
                .collect(),
            signs,
            edges: edges.clone(),
            recased: Vec::new(),
        };
        let mut quotation = spelled(signs[from..until].to_vec());
        quotation.recased = initial::recased(&quotation.signs)
            .into_iter()
            .map(spelled)
            .collect();
        quotation
            .letters
            .contains(char::is_alphanumeric)
            .then_some(quotation)
    }

    /// The words as they were given, without white space at the ends.
    pub const fn text(&self) -> &'a str {
        self.text
    }

    /// How many signs it has once folded.
    pub const fn len(&self) -> usize {
        self.signs.len()
    }

    /// Whether it has none; it never has.
    pub const fn is_empty(&self) -> bool {
        self.signs.is_empty()
    }

    /// Whether it begins with a negative number, whose sign is no hyphen.
    fn is_negative(&self) -> bool {
        let (before, _) = &self.edges;
        let has_sign = before
            .last()
            .is_some_and(|sign| sign.letter == '-' && !sign.is_dash);
        has_sign && self.signs[0].letter.is_numeric()
    }
}

const fn weight(letter: char) -> usize {
    if script::is_unspaced(letter) { 2 } else { 1 }
}

const fn is_joint_letter(letter: char) -> bool {
    matches!(letter, ' ' | '\n' | '-' | BROKEN)
}

/// A folded text that can be searched again and again.
#[derive(Debug)]
pub struct Haystack {
    signs: Vec<Sign>,
    letters: String,
    /// The sign of each byte of `letters`.
    origins: Vec<u32>,
}

impl Haystack {
    /// Prepares a folded text.
    pub fn new(folded: &Folded) -> Self {
        let signs = folded.signs().to_vec();
        let mut letters = String::with_capacity(signs.len());
        let mut origins = Vec::with_capacity(signs.len());
        for (number, sign) in (0..).zip(&signs) {
            if !is_joint_letter(sign.letter) {
                letters.push(sign.letter);
                origins.resize(letters.len(), number);
            }
        }
        Self {
            signs,
            letters,
            origins,
        }
    }

    /// Whether a quotation may begin or end at this place, because no letter, word or number stands on both sides.
    pub fn is_whole_at(&self, place: usize) -> bool {
        let at = self.signs.partition_point(|sign| (sign.first as usize) < place);
        !edge::parts(&self.signs, at)
    }

    /// The first place that says the quotation.
    pub fn find(&self, quotation: &Quotation<'_>) -> Option<Found> {
        self.find_where(quotation, &|_| true).0
    }

    /// The first place that says the quotation and is taken, with the work that it took, in signs looked at.
    pub fn find_where(
        &self,
        quotation: &Quotation<'_>,
        takes: &dyn Fn(Found) -> bool,
    ) -> (Option<Found>, u64) {
        let work_max = PASSES_MAX * (self.letters.len() + quotation.letters.len()) as u64;
        let mut work = 0;
        for spelling in std::iter::once(quotation).chain(&quotation.recased) {
            let (found, more) = self.find_spelling(spelling, takes, work_max - work);
            work += more;
            if found.is_some() || work > work_max {
                return (found, work);
            }
        }
        (None, work)
    }

    fn find_spelling(
        &self,
        quotation: &Quotation<'_>,
        takes: &dyn Fn(Found) -> bool,
        work_max: u64,
    ) -> (Option<Found>, u64) {
        let letters = self.letters.as_bytes();
        let needle = quotation.letters.as_bytes();
        let finder = Finder::new(needle);
        let mut work = (letters.len() + needle.len()) as u64;
        let mut from = 0;
        while let Some(distance) = letters.get(from..).and_then(|rest| finder.find(rest)) {
            let at = from + distance;
            // Each search looks at what it passes and at the needle once more.
            work += (distance + needle.len()) as u64;
            let start = self.origins[at] as usize;
            let mut comparison = Comparison {
                there: &self.signs,
                here: &quotation.signs,
                at: (start, 0),
                steps: 0,
            };
            let end = comparison.run();
            work += comparison.steps;
            let found = end.and_then(|end| self.stands_alone(start, end, quotation));
            if let Some(found) = found.filter(|found| takes(*found)) {
                return (Some(found), work);
            }
            if work > work_max {
                break;
            }
            from = at + self.width(at);
        }
        (None, work)
    }

    /// A match with the hyphens around it that the quotation has too; nothing where it begins or ends inside of a word or
    /// a number.
    fn stands_alone(&self, start: usize, end: usize, quotation: &Quotation<'_>) -> Option<Found> {
        let (before, behind) = &quotation.edges;
        let alike = |(one, other): &(&Sign, &Sign)| same(one.letter, other.letter);
        let is_white = |sign: &&Sign| matches!(sign.letter, ' ' | '\n');
        let there = &self.signs[..start];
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
        let from = from + self.signs[from..start].iter().take_while(is_white).count();
        // A quotation may end with the hyphen that ends a line.
        let is_line_end = |there: &Sign, here: &Sign| there.letter == BROKEN && here.letter == '-';
        let goes_on = |pair: &(&Sign, &Sign)| alike(pair) || is_line_end(pair.0, pair.1);
        let trail = self.signs[end..].iter().zip(behind).take_while(goes_on).count();
        let until = end + trail;
        let until = until - self.signs[end..until].iter().rev().take_while(is_white).count();
        let until = until + self.rest_of_word(until, quotation);
        let ends_line = self.signs[until - 1].letter == BROKEN;
        let is_whole = !edge::parts(&self.signs, from) && (ends_line || !edge::parts(&self.signs, until));
        is_whole.then(|| Found {
            first: self.signs[from].first as usize,
            last: self.signs[until - 1].last as usize,
        })
    }

    /// How many letters of the last word a long quotation lacks. What is cited has them all, so that it says what the file
    /// says; numbers are never put together.
    fn rest_of_word(&self, until: usize, quotation: &Quotation<'_>) -> usize {
        let is_letter = |sign: &&Sign| is_part_of_word(sign.letter) && !sign.letter.is_numeric();
        let is_within = until
            .checked_sub(1)
            .and_then(|last| self.signs.get(last))
            .is_some_and(|last| is_letter(&last) && !script::is_unspaced(last.letter));
        if !is_within || quotation.len() < CUT_OFF_MIN {
            return 0;
        }
        let rest = self.signs[until..].iter().take(REST_MAX);
        rest.take_while(is_letter).count()
    }

    /// The bytes of the letter that begins at this byte.
    fn width(&self, at: usize) -> usize {
        self.letters[at..].chars().next().map_or(1, char::len_utf8)
    }
}

/// A walk along both texts at once.
struct Comparison<'a> {
    there: &'a [Sign],
    here: &'a [Sign],
    at: (usize, usize),
    steps: u64,
}

impl Comparison<'_> {
    /// Where the quotation ends in the text, if the text says it from here on.
    fn run(&mut self) -> Option<usize> {
        while self.at.1 < self.here.len() {
            self.steps += 1;
            let there = letter(self.there, self.at.0)?;
            let here = letter(self.here, self.at.1)?;
            if same(there, here) {
                self.at = (self.at.0 + 1, self.at.1 + 1);
            } else if there == BROKEN {
                self.at = (
                    self.at.0 + 1,
                    self.at.1 + broken(self.there, self.at.0, self.here, self.at.1)?,
                );
            } else if here == BROKEN {
                self.at = (
                    self.at.0 + broken(self.here, self.at.1, self.there, self.at.0)?,
                    self.at.1 + 1,
                );
            } else if there == '\n' && is_seam(self.there, self.at.0) {
                self.at.0 += 1;
            } else if here == '\n' && is_seam(self.here, self.at.1) {
                self.at.1 += 1;
            } else {
                return None;
            }
        }
        Some(self.at.0)
    }
}

fn letter(signs: &[Sign], at: usize) -> Option<char> {
    signs.get(at).map(|sign| sign.letter)
}

fn same(one: char, other: char) -> bool {
    let plain = |letter| if letter == '\n' { ' ' } else { letter };
    plain(one) == plain(other)
}

/// How many signs of the other text stand for a hyphen at a line's end: a hyphen, a hyphen and white space, or none
/// where it parts a word. Numbers are never put together, and neither are names before a capital.
fn broken(own: &[Sign], at: usize, other: &[Sign], place: usize) -> Option<usize> {
    if letter(other, place) == Some('-') {
        let white = letter(other, place + 1).is_some_and(|next| matches!(next, ' ' | '\n'));
        return Some(1 + usize::from(white));
    }
    let before = at.checked_sub(1).and_then(|before| letter(own, before));
    let after = letter(own, at + 1);
    let parts_word = before.is_some_and(|before| is_part_of_word(before) && !before.is_numeric())
        && after.is_some_and(|after| after.is_alphabetic() && !after.is_uppercase());
    parts_word.then_some(0)
}

/// Whether a line end stands between two characters of a script that ends lines anywhere.
fn is_seam(signs: &[Sign], at: usize) -> bool {
    let sides = [at.checked_sub(1), Some(at + 1)].map(|at| at.and_then(|at| letter(signs, at)));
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
