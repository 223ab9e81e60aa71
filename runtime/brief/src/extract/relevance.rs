//! Matches an excerpt against a question: which terms it has, and how much it looks like an answer.
//!
//! Nothing here depends on other documents. The rarity of the terms is applied later, in `corpus`.

use anthill_text::sentence;

use super::evidence::{ClaimMatch, to_milli};
use super::excerpt::Excerpt;
use super::pieces::{MatchedText, PieceKind, TextPiece};
use super::question::{ExpectedAnswer, ParsedQuestion, QuestionPart, TermHits};
use super::sentences::is_question;
use super::words::{Language, document_terms, has_literal, is_literal};

/// The `IN_*` constants weight a matched term by where it occurs. A match in the excerpt's main piece has weight 1.
const IN_LABEL: f64 = 0.9;
const IN_HEADING: f64 = 0.85;
const IN_INTRODUCED: f64 = 0.8;
const IN_CONTINUATION: f64 = 0.5;
const IN_OUTLINE: f64 = 0.45;
const IN_PASSAGE: f64 = 0.4;

/// If a `QuestionPart` has at least this many strong terms (those without `is_weak`), an excerpt must match two strong
/// terms instead of one. One of the two may belong to another part.
const LONG_PART_TERMS: usize = 3;
/// For a question with several parts: the share of one part that an excerpt must cover if it matches no strong term of
/// any other part. It is high, because a part such as "what keeps them there?" takes its subject from another part.
const COVERAGE_WITHOUT_SUBJECT: f64 = 0.8;

/// Bonus for two neighboring terms of the question that are neighbors in the text.
const PAIR_BONUS: f64 = 0.12;
const PAIRS_MAX: usize = 2;
/// Bonuses for the heading and for the `TextPiece`. Each is scaled by the share of that text's terms found in the question.
const HEADING_BONUS: f64 = 0.25;
const DENSITY_BONUS: f64 = 0.15;
/// Bonus for a sentence that starts with the verb of a how-to question: "To cool the kiln, ..." or "Cool the kiln with ...".
const VERB_BONUS: f64 = 0.35;
/// Bonus for a flag, identifier or variable that is named after a term of the question.
const NAME_BONUS: f64 = 0.2;
/// A piece with more than `TYPICAL_TERMS` terms is more likely to match by chance, and is penalized by
/// `LENGTH_COST` for each further `TYPICAL_TERMS` terms.
const TYPICAL_TERMS: usize = 12;
const LENGTH_COST: f64 = 0.1;

/// Finds the `QuestionPart` that the excerpt covers best, and returns that match. Returns `None` if it answers no part.
///
/// `weights` holds this document's term weights, indexed by part and then by term.
pub(super) fn best_match(
    excerpt: &Excerpt,
    text: &MatchedText<'_>,
    question: &ParsedQuestion,
    weights: &[Vec<f64>],
) -> Option<ClaimMatch> {
    let main = &text.pieces[excerpt.main];
    let section = &text.sections[main.section];
    let hits_of =
        |index: Option<usize>| index.map_or_else(TermHits::default, |index| text.pieces[index].hits);
    let is_named = !(main.hits | hits_of(excerpt.label) | section.heading_hits).is_empty();
    // A link or title that repeats the question adds nothing to it.
    let is_echo = main.kind == PieceKind::Fragment
        && excerpt.sequel.is_empty()
        && question.count_matches(&main.terms) == main.terms.len()
        && !sentence::has_terminator(&main.text);
    let is_unanswered = is_question(&main.text) && excerpt.sequel.is_empty() && main.kind != PieceKind::Row;
    if !is_named || is_unanswered || is_echo || main.kind == PieceKind::Label {
        return None;
    }
    let in_sequel = if excerpt.introduces {
        IN_INTRODUCED
    } else {
        IN_CONTINUATION
    };
    let places = [
        (main.hits, 1.0),
        (hits_of(excerpt.label), IN_LABEL),
        (section.heading_hits, IN_HEADING),
        (hits_of(excerpt.field), IN_INTRODUCED),
        (excerpt.sequel_hits(text), in_sequel),
        (section.outline_hits, IN_OUTLINE),
        (main.passage_hits, IN_PASSAGE),
    ];
    let value = |term: usize| {
        places
            .iter()
            .map(|(hits, weight)| hits.value(term) * weight)
            .fold(0.0, f64::max)
    };
    let found: Vec<f64> = (0..question.terms.len()).map(value).collect();
    let parts = question.parts.iter().enumerate().rev();
    let answered = parts.filter(|(_, part)| is_answered(part, &found, question));
    let matches = answered.map(|(number, part)| ClaimMatch {
        part: number,
        found: part.terms.iter().map(|term| to_milli(found[*term])).collect(),
        form: 0,
        is_indirect: false,
    });
    let coverage = |matched: &ClaimMatch| matched.coverage(&weights[matched.part]);
    let best = matches.max_by(|one, other| coverage(one).total_cmp(&coverage(other)))?;
    let part = &question.parts[best.part];
    let form = kind_factor(excerpt, text)
        * wording_factor(main, part, question)
        * answer_factor(excerpt, text, part.expects)
        * instruction_factor(excerpt, text, part, question)
        * (1.0 + HEADING_BONUS * section.heading_share);
    Some(ClaimMatch {
        form: to_milli(form),
        ..best
    })
}

/// Whether enough terms of a part of the question were matched for the excerpt to count as an answer.
fn is_answered(part: &QuestionPart, found: &[f64], question: &ParsedQuestion) -> bool {
    let is_strong = |term: &usize| !question.terms[*term].is_weak;
    let is_present = |term: &usize| found[*term] >= IN_PASSAGE;
    let importance = |term: &usize| question.terms[*term].importance();
    let strong = part.terms.iter().copied().filter(is_strong);
    let present = strong.clone().filter(is_present).count();
    let strong = strong.count();
    let mut others = (0..found.len()).filter(|term| !part.terms.contains(term));
    let has_subject = others.any(|term| is_strong(&term) && is_present(&term));
    let share = part
        .terms
        .iter()
        .map(|term| importance(term) * found[*term])
        .sum::<f64>()
        / part.terms.iter().map(importance).sum::<f64>();
    let has_enough = present > 0 && (strong < LONG_PART_TERMS || present + usize::from(has_subject) >= 2);
    let is_on_topic = question.parts.len() == 1 || has_subject || share >= COVERAGE_WITHOUT_SUBJECT;
    has_enough && is_on_topic
}

/// Returns a score factor that favours sentences and rows over bare code and fragments, and penalizes changelogs.
fn kind_factor(excerpt: &Excerpt, text: &MatchedText<'_>) -> f64 {
    let main = &text.pieces[excerpt.main];
    let factor = match main.kind {
        PieceKind::Sentence(_) if is_question(&main.text) => 0.8,
        PieceKind::Sentence(shape) if main.text.ends_with(':') && excerpt.sequel.is_empty() => 0.6 * shape,
        PieceKind::Sentence(shape) => shape,
        PieceKind::Row => 1.0,
        PieceKind::Fragment if excerpt.introduces || excerpt.label.is_some() => 0.9,
        PieceKind::Field => 0.9,
        PieceKind::Code => 0.8,
        PieceKind::Fragment
            if sentence::has_terminator(&main.text)
                || main.text.contains(|letter: char| letter.is_ascii_digit()) =>
        {
            0.75
        }
        PieceKind::Fragment | PieceKind::Label => 0.55,
    };
    if text.sections[main.section].is_changelog {
        0.5 * factor
    } else {
        factor
    }
}

/// Returns a score factor that favours short pieces worded like the question.
fn wording_factor(main: &TextPiece<'_>, part: &QuestionPart, question: &ParsedQuestion) -> f64 {
    let terms = &main.terms;
    let are_close = |pair: &&[usize]| {
        let [first, second] = [pair[0], pair[1]].map(|term| &question.terms[term].text);
        let mut places = (0..terms.len()).filter(|at| terms[*at] == *first);
        places.any(|at| terms[at.saturating_sub(1)..terms.len().min(at + 3)].contains(second))
    };
    let pairs = part.terms.windows(2).filter(are_close).count().min(PAIRS_MAX);
    let shared = part
        .terms
        .iter()
        .filter(|term| main.hits.value(**term) > 0.0)
        .count();
    let density = (shared as f64 / terms.len().max(4) as f64).min(1.0);
    let excess = terms.len().saturating_sub(TYPICAL_TERMS) as f64 / TYPICAL_TERMS as f64;
    (1.0 + PAIR_BONUS * pairs as f64) * (1.0 + DENSITY_BONUS * density) / (1.0 + LENGTH_COST * excess)
}

/// Returns a score factor that favours an excerpt with the kind of answer that the question expects.
fn answer_factor(excerpt: &Excerpt, text: &MatchedText<'_>, expects: ExpectedAnswer) -> f64 {
    let has_any = |text: &str, phrases: &[&str]| phrases.iter().any(|phrase| text.contains(phrase));
    let mut body = excerpt.body().map(|index| &text.pieces[index]);
    let main = &text.pieces[excerpt.main].text;
    let (fits, factor) = match expects {
        ExpectedAnswer::Instruction => (
            body.any(|piece| piece.kind == PieceKind::Code) || has_literal(&excerpt.claim_text(text)),
            1.25,
        ),
        ExpectedAnswer::Variable => (excerpt.claim_text(text).split(' ').any(is_variable), 1.25),
        ExpectedAnswer::Number => (
            body.any(|piece| piece.text.contains(|letter: char| letter.is_ascii_digit())),
            1.25,
        ),
        ExpectedAnswer::Location => (
            body.any(|piece| has_any(&piece.text, &["/", "\\", "director", "folder"])),
            1.25,
        ),
        ExpectedAnswer::Reason => (
            has_any(
                main,
                &["ecause ", " so that ", " in order to ", " reason", " to avoid "],
            ),
            1.15,
        ),
        ExpectedAnswer::Definition => (
            has_any(main, &[" is a", " is the ", " are ", " means ", " refers to "]),
            1.15,
        ),
        ExpectedAnswer::Anything => (false, 1.0),
    };
    if fits { factor } else { 1.0 }
}

/// Returns a score factor that favours instructions for the task in the question over mere mentions of that task.
fn instruction_factor(
    excerpt: &Excerpt,
    text: &MatchedText<'_>,
    part: &QuestionPart,
    question: &ParsedQuestion,
) -> f64 {
    let is_name = match part.expects {
        ExpectedAnswer::Instruction => is_literal,
        ExpectedAnswer::Variable => is_variable,
        _ => return 1.0,
    };
    let main = &text.pieces[excerpt.main];
    let hits_of = |word: &str| question.hits(&document_terms(word, Language::english()));
    let opening = main
        .text
        .strip_prefix("To ")
        .or_else(|| main.text.strip_prefix("You can "));
    let mut words = opening.unwrap_or(&main.text).split(' ');
    let is_verb =
        |word: &str| !word.ends_with("ing") && !word.ends_with('s') && hits_of(word).has(part.terms[0]);
    let starts_with_verb = main.kind != PieceKind::Code && words.next().is_some_and(is_verb);
    let wording = excerpt.claim_text(text);
    let names = wording
        .split(' ')
        .filter(|word| is_name(word) && !word.contains("://"));
    let hits = names
        .map(hits_of)
        .fold(TermHits::default(), |all, hits| all | hits);
    let is_named = part
        .terms
        .iter()
        .any(|term| hits.has(*term) && !question.terms[*term].is_weak);
    let bonus = |applies: bool, bonus: f64| if applies { 1.0 + bonus } else { 1.0 };
    bonus(starts_with_verb, VERB_BONUS) * bonus(is_named, NAME_BONUS)
}

fn is_variable(word: &str) -> bool {
    word.as_bytes()
        .windows(3)
        .any(|three| three[0].is_ascii_uppercase() && three[1] == b'_' && three[2].is_ascii_uppercase())
}
