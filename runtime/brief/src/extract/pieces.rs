//! Splits passages into the smallest units that can be quoted: sentences, table rows and a few lines of code.

use std::ops::Range;

use anthill_contracts::job::document::Passage;
use anthill_text::{sentence, word};

use super::markup;
use super::question::{ParsedQuestion, TermHits};
use super::sentences::{CHARS_MAX, standalone_score};
use super::words::{Language, document_terms, is_literal};

/// Maximum number of `TextPiece`s that one request's passages are split into.
const PIECES_MAX: usize = 20_000;
/// Maximum length of a `TextPiece` of code, in characters.
const CODE_CHARS_MAX: usize = 200;
/// Maximum length of a row that is quoted whole, in bytes.
const ROW_BYTES_MAX: usize = 1200;
/// Maximum number of words in a `PieceKind::Label` or `PieceKind::Field`.
const SHORT_WORDS_MAX: usize = 6;
/// Passages that are further apart than this many bytes are not neighbors.
const GAP_BYTES_MAX: u64 = 2048;

/// One quotable unit.
pub(super) struct TextPiece<'a> {
    pub(super) passage: &'a Passage,
    /// The range in the passage's text.
    pub(super) range: Range<usize>,
    pub(super) kind: PieceKind,
    /// The text as it appears in a claim.
    pub(super) text: String,
    pub(super) terms: Vec<String>,
    pub(super) hits: TermHits,
    pub(super) passage_hits: TermHits,
    /// Index into [`MatchedText::sections`].
    pub(super) section: usize,
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum PieceKind {
    /// A sentence, and how well it reads on its own, from 0 to 1.
    Sentence(f64),
    Code,
    Row,
    /// A short line such as `Default: 30`.
    Field,
    /// An option or identifier on its own line, which the next paragraph describes.
    Label,
    /// Any other text: a bullet point, a link, a line of a log.
    Fragment,
}

/// Consecutive passages under one heading.
pub(super) struct TextSection {
    pub(super) heading: String,
    pub(super) heading_hits: TermHits,
    /// The share of the heading's terms that occur in the question.
    pub(super) heading_share: f64,
    /// The question's terms that occur in the enclosing headings or in the document's path.
    pub(super) outline_hits: TermHits,
    pub(super) is_changelog: bool,
}

/// Passages that have been split into `TextPiece`s and matched against a question.
#[derive(Default)]
pub(super) struct MatchedText<'a> {
    pub(super) pieces: Vec<TextPiece<'a>>,
    pub(super) sections: Vec<TextSection>,
}

impl<'a> MatchedText<'a> {
    pub(super) fn new(passages: &'a [Passage], question: &ParsedQuestion, language: &Language) -> Self {
        let mut text = Self::default();
        let mut previous: Option<&Passage> = None;
        for (index, passage) in passages.iter().enumerate() {
            let before = previous
                .replace(passage)
                .filter(|before| are_neighbors(before, passage));
            if before.is_none() {
                text.sections.push(TextSection::new(passage, question, language));
            }
            // Skip a table's header: each row repeats it, and it would separate the rows from the sentence
            // that introduces them.
            let next_header = passages
                .get(index + 1)
                .and_then(|next| next.structure.header.as_ref());
            if before.is_some() && next_header == Some(&passage.text) {
                continue;
            }
            let is_code = passage.structure.is_code
                || before.is_some_and(|before| markup::announces_code(&before.text));
            let spans = if is_code {
                code_spans(&passage.text)
            } else {
                passage_spans(passage, language)
            };
            let first = text.pieces.len();
            for (range, kind, shown) in spans.into_iter().take(PIECES_MAX - first) {
                let terms = document_terms(&shown, language);
                text.pieces.push(TextPiece {
                    passage,
                    range,
                    kind,
                    text: shown,
                    hits: question.hits(&terms),
                    terms,
                    passage_hits: TermHits::default(),
                    section: text.sections.len() - 1,
                });
            }
            let added = &mut text.pieces[first..];
            let hits = added
                .iter()
                .fold(TermHits::default(), |hits, piece| hits | piece.hits);
            for piece in added {
                piece.passage_hits = hits;
            }
            if text.pieces.len() == PIECES_MAX {
                break;
            }
        }
        text
    }

    /// Returns the question's terms that occur in each passage or its heading.
    pub(super) fn passage_hits(&self) -> impl Iterator<Item = TermHits> {
        let passages = self.pieces.chunk_by(TextPiece::shares_passage);
        passages.map(|pieces| pieces[0].passage_hits | self.sections[pieces[0].section].heading_hits)
    }
}

impl TextPiece<'_> {
    pub(super) fn shares_passage(&self, other: &Self) -> bool {
        std::ptr::eq(self.passage, other.passage)
    }
}

impl TextSection {
    fn new(passage: &Passage, question: &ParsedQuestion, language: &Language) -> Self {
        let heading = markup::to_plain_text(passage.heading.as_deref().unwrap_or_default());
        let heading = heading.trim_end_matches(['\u{b6}', '#', ':', ' ']).to_owned();
        let terms = document_terms(&heading, language);
        let path = passage
            .path
            .rsplit_once('.')
            .map_or(passage.path.as_str(), |(stem, _)| stem);
        let outline = format!("{path} {}", passage.structure.outline.join(" "));
        let file = path.rsplit('/').next().unwrap_or(path);
        let is_changelog = is_changelog_title(file)
            || is_changelog_title(&heading)
            || passage
                .structure
                .outline
                .iter()
                .any(|title| is_changelog_title(title));
        Self {
            is_changelog,
            heading_hits: question.hits(&terms),
            heading_share: question.count_matches(&terms) as f64 / terms.len().max(1) as f64,
            outline_hits: question.hits(&document_terms(&outline, language)),
            heading,
        }
    }
}

fn is_changelog_title(title: &str) -> bool {
    let letters = title.chars().filter(|letter| letter.is_alphabetic());
    let title: String = letters.flat_map(char::to_lowercase).collect();
    ["changelog", "releasenotes", "whatsnew"]
        .iter()
        .any(|name| title.contains(name))
        || ["changes", "news", "releases", "releasehistory"].contains(&title.as_str())
}

fn are_neighbors(before: &Passage, passage: &Passage) -> bool {
    before.path == passage.path
        && before.heading == passage.heading
        && passage.start.saturating_sub(before.end) <= GAP_BYTES_MAX
}

/// The range, kind and text of a `TextPiece` that has not been matched against the question yet.
type PieceSpan = (Range<usize>, PieceKind, String);

fn passage_spans(passage: &Passage, language: &Language) -> Vec<PieceSpan> {
    let text = passage.text.as_str();
    if let Some(header) = &passage.structure.header
        && text.len() <= ROW_BYTES_MAX
    {
        return vec![(0..text.len(), PieceKind::Row, labelled_row(header, text))];
    }
    let Some(start) = markup::text_start(text) else {
        return Vec::new();
    };
    let sentences = sentence::split(&text[start..]);
    let is_alone = sentences.len() == 1;
    let ranges = sentences
        .into_iter()
        .flat_map(|(offset, sentence)| split_into_windows(sentence, start + offset, CHARS_MAX));
    let span = |range: Range<usize>| {
        let plain = markup::to_plain_text(&text[range.clone()]);
        let is_short = word::count(&plain) <= SHORT_WORDS_MAX
            && !sentence::has_terminator(&plain)
            && !plain.ends_with(':');
        let kind = match standalone_score(&plain, language) {
            Some(shape) => PieceKind::Sentence(shape),
            None if is_short && plain.contains(": ") => PieceKind::Field,
            None if is_short
                && is_alone
                && (start > 0 || plain.split(' ').next().is_some_and(is_literal)) =>
            {
                PieceKind::Label
            }
            None => PieceKind::Fragment,
        };
        (range, kind, plain)
    };
    ranges.map(span).collect()
}

fn code_spans(text: &str) -> Vec<PieceSpan> {
    let span = |range: Range<usize>| {
        let words: Vec<&str> = text[range.clone()].split_whitespace().collect();
        (range, PieceKind::Code, words.join(" "))
    };
    split_into_windows(text, 0, CODE_CHARS_MAX)
        .into_iter()
        .map(span)
        .collect()
}

/// Returns a row with each cell after its column's name: `Vendor: Acme; Notice: one month`.
fn labelled_row(header: &str, text: &str) -> String {
    let cells = cells(text).zip(cells(header).chain(std::iter::repeat("")));
    let labelled = cells.filter(|(cell, _)| !cell.is_empty()).map(|(cell, name)| {
        match name.trim_matches(['|', ' ', ':']) {
            "" => cell.to_owned(),
            name => format!("{name}: {cell}"),
        }
    });
    markup::to_plain_text(&labelled.collect::<Vec<_>>().join("; "))
}

/// Returns the cells of a row. A row whose first cell is empty starts with `| `.
fn cells(row: &str) -> impl Iterator<Item = &str> {
    let rest = row.strip_prefix("| ");
    let cells = rest.unwrap_or(row).split(" | ");
    rest.map(|_| "")
        .into_iter()
        .chain(cells.map(|cell| cell.trim_matches(['|', ' '])))
}

/// Splits a text that starts at `offset` into ranges of at most `chars_max` characters, at line ends or spaces if
/// possible.
fn split_into_windows(text: &str, offset: usize, chars_max: usize) -> Vec<Range<usize>> {
    let mut ranges = Vec::new();
    let mut rest = text.trim_start();
    while !rest.is_empty() {
        let end = rest
            .char_indices()
            .nth(chars_max)
            .map_or(rest.len(), |(limit, _)| {
                let head = &rest[..limit];
                head.rfind('\n').or_else(|| head.rfind(' ')).unwrap_or(limit)
            });
        let start = offset + text.len() - rest.len();
        ranges.push(start..start + rest[..end].trim_end().len());
        rest = rest[end..].trim_start();
    }
    ranges
}

#[cfg(test)]
mod tests;
