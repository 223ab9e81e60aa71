//! Parses a question into search terms, and finds which of them a text contains.
//!
//! A question may ask several things. Each part is answered and ranked separately.

mod parts;
mod synonyms;

use std::collections::HashMap;
use std::ops::BitOr;

use super::words::{Language, query_terms};

/// Maximum number of terms, one for each bit of [`TermHits`].
const TERMS_MAX: usize = 64;
/// Maximum number of `QuestionPart`s in a question.
const PARTS_MAX: usize = 8;
/// Importance of a word such as "use" or "example", relative to a word that names the subject.
const WEAK_IMPORTANCE: f64 = 0.4;
/// Weight of a match on a synonym, relative to an exact match.
const SYNONYM_VALUE: f64 = 0.6;

pub(super) struct ParsedQuestion {
    /// The distinct terms.
    pub(super) terms: Vec<Term>,
    /// The parts of the question that name a subject. An open question, such as "summarize this", has none.
    pub(super) parts: Vec<QuestionPart>,
    lookup: HashMap<String, TermHits>,
}

pub(super) struct Term {
    pub(super) text: String,
    pub(super) is_weak: bool,
}

/// One of the things that a question asks.
pub(super) struct QuestionPart {
    /// Indexes into [`ParsedQuestion::terms`], in the order of the question.
    pub(super) terms: Vec<usize>,
    pub(super) expects: ExpectedAnswer,
}

/// The kind of answer that the wording of an English question calls for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ExpectedAnswer {
    /// A command, option or piece of code.
    Instruction,
    /// The name of an environment variable.
    Variable,
    Number,
    /// A path or directory.
    Location,
    Reason,
    Definition,
    Anything,
}

/// The terms of a question that a text contains, as bit sets.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct TermHits {
    exact: u64,
    synonym: u64,
}

impl ParsedQuestion {
    pub(super) fn new(text: &str, language: &Language) -> Self {
        let mut question = Self {
            terms: Vec::new(),
            parts: Vec::new(),
            lookup: HashMap::new(),
        };
        for part in parts::split(text).into_iter().take(PARTS_MAX) {
            let mut terms = Vec::new();
            for term in query_terms(part, language) {
                let index = question.intern_term(term, language);
                terms.extend(index.filter(|index| !terms.contains(index)));
            }
            let expects = ExpectedAnswer::from_question(part);
            if expects == ExpectedAnswer::Variable {
                // These words only describe the kind of answer, so the answer need not contain them.
                let kind = language.terms("environment env variable");
                for term in question.terms.iter_mut().filter(|term| kind.contains(&term.text)) {
                    term.is_weak = true;
                }
            }
            if terms.iter().any(|index| !question.terms[*index].is_weak) {
                question.parts.push(QuestionPart { terms, expects });
            }
        }
        question
    }

    /// Returns the index of a term, adding it if it is new. Returns `None` if that would exceed the limit.
    fn intern_term(&mut self, text: String, language: &Language) -> Option<usize> {
        if let Some(index) = self.terms.iter().position(|term| term.text == text) {
            return Some(index);
        }
        let index = self.terms.len();
        if index == TERMS_MAX {
            return None;
        }
        for synonym in synonyms::lookup(&text, language) {
            self.lookup.entry(synonym.clone()).or_default().synonym |= 1 << index;
        }
        self.lookup.entry(text.clone()).or_default().exact |= 1 << index;
        let is_weak = language.is_weak(&text);
        self.terms.push(Term { text, is_weak });
        Some(index)
    }

    /// Returns which of the question's terms occur in `terms`.
    pub(super) fn hits(&self, terms: &[String]) -> TermHits {
        let found = terms.iter().filter_map(|term| self.lookup.get(term));
        found.copied().fold(TermHits::default(), BitOr::bitor)
    }

    /// Counts the `terms` that are terms of the question or their synonyms.
    pub(super) fn count_matches(&self, terms: &[String]) -> usize {
        terms
            .iter()
            .filter(|term| self.lookup.contains_key(*term))
            .count()
    }
}

impl Term {
    pub(super) const fn importance(&self) -> f64 {
        if self.is_weak { WEAK_IMPORTANCE } else { 1.0 }
    }
}

impl TermHits {
    /// Returns 1 if the text has the term, less if it has a synonym, and otherwise 0.
    pub(super) const fn value(self, term: usize) -> f64 {
        if self.has(term) {
            1.0
        } else if self.synonym >> term & 1 == 1 {
            SYNONYM_VALUE
        } else {
            0.0
        }
    }

    pub(super) const fn has(self, term: usize) -> bool {
        self.exact >> term & 1 == 1
    }

    pub(super) const fn is_empty(self) -> bool {
        self.exact | self.synonym == 0
    }

    /// Whether `self` has an exact match on a question term for which `others` has none.
    pub(super) const fn adds_to(self, others: Self) -> bool {
        self.exact & !others.exact != 0
    }
}

impl BitOr for TermHits {
    type Output = Self;

    fn bitor(self, other: Self) -> Self {
        Self {
            exact: self.exact | other.exact,
            synonym: self.synonym | other.synonym,
        }
    }
}

impl ExpectedAnswer {
    fn from_question(question: &str) -> Self {
        let lower = question.to_lowercase();
        let words = lower.split(|letter: char| !letter.is_alphanumeric());
        let words: Vec<&str> = words
            .filter(|word| !word.is_empty())
            .skip_while(|word| matches!(*word, "and" | "or" | "but"))
            .collect();
        let has = |wanted: &[&str]| words.iter().any(|word| wanted.contains(word));
        match words[..] {
            [
                "how",
                "many" | "much" | "long" | "often" | "large" | "big" | "old",
                ..,
            ] => Self::Number,
            ["how", "to", ..] | ["how", _, "i" | "we" | "you" | "one", ..] | ["can", "i", ..] => {
                Self::Instruction
            }
            ["which" | "what", ..] if has(&["variable"]) && has(&["environment", "env"]) => Self::Variable,
            [
                "which" | "what",
                "option" | "flag" | "command" | "setting" | "key" | "function" | "method",
                ..,
            ] => Self::Instruction,
            ["where", ..] => Self::Location,
            ["why", ..] => Self::Reason,
            _ if has(&["default", "maximum", "minimum", "version", "versions", "port"]) => Self::Number,
            ["what", "is" | "are", ..] if words.len() <= 5 => Self::Definition,
            _ => Self::Anything,
        }
    }
}

#[cfg(test)]
mod tests;
