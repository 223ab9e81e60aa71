//! A candidate claim: one `TextPiece`, with the neighboring pieces that complete it.
//!
//! The sentence that matches a question often only introduces the answer, which is in the code, list or sentence after it.

use std::ops::Range;

use anthill_text::line::shorten;

use super::pieces::{MatchedText, PieceKind, TextPiece};
use super::question::TermHits;
use super::sentences::{is_question, refers_back, to_claim_text};
use super::words::{has_literal, is_literal};
use crate::answer::{ClaimAnswer, QuoteAnswer};
use crate::check::CLAIM_BYTES_MAX;

/// Maximum bytes of the code or list that an excerpt includes after a sentence. The first `TextPiece` is always included.
const SEQUEL_BYTES_MAX: usize = 300;
/// Maximum number of `TextPiece`s that an excerpt includes after its main one.
const SEQUEL_PIECES_MAX: usize = 6;
/// Maximum bytes of a sentence that an excerpt includes because it is between the main piece and a block of code.
const BRIDGE_BYTES_MAX: usize = 200;
/// Maximum distance, in `TextPiece`s, between a sentence and a field such as `Default: 30` that belongs to it.
const FIELD_DISTANCE_MAX: usize = 4;

/// A `TextPiece` with the neighboring pieces that complete it. All numbers are indexes into [`MatchedText::pieces`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Excerpt {
    pub(super) main: usize,
    /// The preceding sentence, if the main piece refers back to it.
    pub(super) antecedent: Option<usize>,
    /// The pieces directly after the main one.
    pub(super) sequel: Range<usize>,
    /// Whether the main piece introduces `sequel`, as a question or a colon does. Otherwise `sequel` merely continues it.
    pub(super) introduces: bool,
    /// The option or identifier that the paragraph describes.
    pub(super) label: Option<usize>,
    /// A nearby field that the question names, such as `Default: 30`.
    pub(super) field: Option<usize>,
}

impl Excerpt {
    pub(super) const fn single(main: usize) -> Self {
        Self {
            main,
            antecedent: None,
            sequel: 0..0,
            introduces: false,
            label: None,
            field: None,
        }
    }

    /// Returns an excerpt of a piece and the neighbors that complete it.
    pub(super) fn around(main: usize, text: &MatchedText<'_>) -> Self {
        let pieces = &text.pieces;
        if !matches!(pieces[main].kind, PieceKind::Sentence(_) | PieceKind::Fragment) {
            return Self::single(main);
        }
        let section = pieces[main].section;
        let after = pieces[main + 1..].iter().take(SEQUEL_PIECES_MAX + 1);
        let after: Vec<&TextPiece<'_>> = after.take_while(|piece| piece.section == section).collect();
        let (length, introduces) = find_sequel(&pieces[main], &after);
        let sequel = main + 1..main + 1 + length;
        Self {
            main,
            antecedent: main.checked_sub(1).filter(|before| {
                pieces[*before].shares_passage(&pieces[main]) && refers_back(&pieces[main].text)
            }),
            introduces,
            label: find_label(main, pieces),
            field: find_field(main, pieces).filter(|field| !sequel.contains(field)),
            sequel,
        }
    }

    /// Returns the indexes of the excerpt's pieces, except for the label, which several excerpts may share.
    pub(super) fn body(&self) -> impl Iterator<Item = usize> + use<> {
        self.antecedent
            .into_iter()
            .chain([self.main])
            .chain(self.sequel.clone())
            .chain(self.field)
    }

    pub(super) fn sequel_hits(&self, text: &MatchedText<'_>) -> TermHits {
        let sequel = text.pieces[self.sequel.clone()].iter();
        sequel.fold(TermHits::default(), |hits, piece| hits | piece.hits)
    }

    /// Returns the claim's text. If the main piece does not name its subject, its label or heading is added as a prefix.
    pub(super) fn claim_text(&self, text: &MatchedText<'_>) -> String {
        let main = &text.pieces[self.main];
        let section = &text.sections[main.section];
        let needs_heading = match main.kind {
            PieceKind::Code | PieceKind::Field => true,
            PieceKind::Row => !section.heading_hits.is_empty(),
            _ => {
                section.heading.split(' ').next().is_some_and(is_literal)
                    && !main.text.contains(&section.heading)
            }
        };
        let label = self.label.map(|label| text.pieces[label].text.as_str());
        let subject = label.or(needs_heading.then_some(section.heading.as_str()));
        let mut wording = subject
            .filter(|subject| !subject.is_empty())
            .map_or_else(String::new, |subject| format!("{subject}: "));
        let mut last = main;
        for (position, piece) in self.body().map(|index| &text.pieces[index]).enumerate() {
            let is_item = !piece.shares_passage(last)
                && last.kind != PieceKind::Code
                && wording.ends_with(char::is_alphanumeric);
            if position > 0 {
                wording.push_str(if is_item { "; " } else { " " });
            }
            wording.push_str(&piece.text);
            last = piece;
        }
        if matches!(last.kind, PieceKind::Sentence(_)) {
            wording = to_claim_text(&wording);
        }
        if wording.len() > CLAIM_BYTES_MAX {
            wording = shorten(&wording, CLAIM_BYTES_MAX / 4);
        }
        wording
    }

    /// Returns the claim, with one quotation for each passage.
    pub(super) fn to_claim(&self, text: &MatchedText<'_>, relevance_milli: u32) -> ClaimAnswer {
        let pieces: Vec<&TextPiece<'_>> = self
            .body()
            .chain(self.label)
            .map(|index| &text.pieces[index])
            .collect();
        let passages =
            pieces.chunk_by(|one, next| one.shares_passage(next) && one.range.end <= next.range.start);
        ClaimAnswer {
            text: self.claim_text(text),
            quotes: passages
                .map(|run| quote_pieces(run[0], run[run.len() - 1]))
                .collect(),
            relevance_milli,
        }
    }
}

/// Returns how many of the pieces in `after` belong to the excerpt of `main`, and whether `main` introduces
/// them.
fn find_sequel(main: &TextPiece<'_>, after: &[&TextPiece<'_>]) -> (usize, bool) {
    let Some(next) = after.first() else {
        return (0, false);
    };
    if is_question(&main.text) && next.kind != PieceKind::Code {
        return (usize::from(!is_question(&next.text)), true);
    }
    let is_open_ended = [":", "\u{ff1a}", " of", " either", " are", " include"]
        .iter()
        .any(|end| main.text.ends_with(end));
    if next.kind == PieceKind::Code || is_open_ended {
        return (fitting_piece_count(after), true);
    }
    let is_bridge = next.kind != PieceKind::Label && next.text.len() <= BRIDGE_BYTES_MAX;
    if is_bridge && after.get(1).is_some_and(|piece| piece.kind == PieceKind::Code) {
        return (2, false);
    }
    if is_bridge && main.shares_passage(next) && next.text.ends_with(':') && after.len() > 1 {
        return (1 + fitting_piece_count(&after[1..]), false);
    }
    let continues = if main.shares_passage(next) {
        let is_specific =
            has_literal(&next.text) || next.text.contains(|letter: char| letter.is_ascii_digit());
        refers_back(&next.text) || is_specific || next.hits.adds_to(main.hits)
    } else {
        matches!(next.kind, PieceKind::Row | PieceKind::Field) && next.text.len() <= SEQUEL_BYTES_MAX
    };
    (usize::from(continues), false)
}

/// Returns how many leading `pieces` of a code block, table or list fit into a claim.
fn fitting_piece_count(pieces: &[&TextPiece<'_>]) -> usize {
    let class = |piece: &TextPiece<'_>| (piece.kind == PieceKind::Code, piece.kind == PieceKind::Row);
    let mut bytes = 0;
    let fitting = pieces.iter().take(SEQUEL_PIECES_MAX).take_while(|piece| {
        bytes += piece.text.len();
        bytes <= SEQUEL_BYTES_MAX && class(piece) == class(pieces[0])
    });
    fitting.count().max(1)
}

fn find_label(main: usize, pieces: &[TextPiece<'_>]) -> Option<usize> {
    let mut before = (0..main).rev().take(SEQUEL_PIECES_MAX);
    let index = before.find(|index| !pieces[*index].shares_passage(&pieces[main]))?;
    (pieces[index].kind == PieceKind::Label && pieces[index].section == pieces[main].section).then_some(index)
}

/// Returns the nearest field (a line such as `Default: 30`) that matches a question term which the main piece lacks.
/// The search stops at a `PieceKind::Label`, because a label starts the description of another option.
fn find_field(main: usize, pieces: &[TextPiece<'_>]) -> Option<usize> {
    let own = &pieces[main];
    let is_same_entry =
        |index: &usize| pieces[*index].section == own.section && pieces[*index].kind != PieceKind::Label;
    let after = (main + 1..pieces.len())
        .take(FIELD_DISTANCE_MAX)
        .take_while(is_same_entry);
    let before = (0..main).rev().take(FIELD_DISTANCE_MAX).take_while(is_same_entry);
    let fields = after
        .chain(before)
        .filter(|index| pieces[*index].kind == PieceKind::Field && pieces[*index].hits.adds_to(own.hits));
    fields.min_by_key(|index| index.abs_diff(main))
}

/// Quotes a passage from piece `first` to piece `last`. File offsets are known only if the quotation is the
/// whole passage, or the passage has no markup.
fn quote_pieces(first: &TextPiece<'_>, last: &TextPiece<'_>) -> QuoteAnswer {
    let passage = first.passage;
    let is_verbatim = passage.end.checked_sub(passage.start) == Some(passage.text.len() as u64);
    let range = first.range.start..last.range.end;
    let place = if range.len() == passage.text.len() {
        Some((passage.start, passage.end))
    } else {
        is_verbatim.then(|| {
            (
                passage.start + range.start as u64,
                passage.start + range.end as u64,
            )
        })
    };
    QuoteAnswer {
        path: passage.path.clone(),
        quote: passage.text[range].to_owned(),
        start: place.map(|(start, _)| start),
        end: place.map(|(_, end)| end),
    }
}
