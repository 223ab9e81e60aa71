//! Reads the pages of a PDF file. An unreadable page is reported in the text, and the other pages are still read.

use std::panic::{self, AssertUnwindSafe};

use anthill_contracts::job::document::SkipReason;
use anthill_contracts::ports::extractor::{DocumentPart, ExtractedText};

use self::content::Interpreter;
use self::layout::Layout;
use crate::limits::{ByteBudget, Result, damaged};
use crate::text::TextBuilder;

mod cmap;
mod content;
mod field;
mod file;
mod font;
mod fragment;
mod grid;
mod layout;
mod prose;
mod token;

#[cfg(test)]
pub(crate) mod tests;

/// Area in square points above which an image may be a scanned page: a third of A4.
const SCAN_AREA_MIN: f64 = 165_000.0;

/// Maximum number of letters and digits that a scanner stamps on a page, such as its number.
const STAMP_LETTERS_MAX: usize = 20;
/// A longer text on a full-page image, such as a court's filing line, still counts as a stamp if the number and
/// the font size of its fragments are within these limits.
const STAMP_FRAGMENTS_MAX: usize = 5;
const STAMP_SIZE_MAX: f64 = 12.5;

pub(crate) fn page_count(bytes: &[u8]) -> Result<u32> {
    let pages = u32::try_from(file::pages(&file::load(bytes)?).len()).map_err(damaged)?;
    (pages > 0).then_some(pages).ok_or(SkipReason::Damaged)
}

pub(crate) fn read(bytes: &[u8], budget: &mut ByteBudget) -> Result<ExtractedText> {
    let document = file::load(bytes)?;
    let mut interpreter = Interpreter::new(&document, budget);
    let mut layout = Layout::default();
    let mut text = TextBuilder::default();
    // The skip reason to return; `None` once a page has text.
    let mut failure = Some(SkipReason::Empty);
    for (page, number) in file::pages(&document).into_iter().zip(1..) {
        let run = AssertUnwindSafe(|| interpreter.read_page(page.ok_or(SkipReason::Damaged)?));
        text.set_location(DocumentPart::Page(number));
        let problem = match panic::catch_unwind(run).map_err(damaged).flatten() {
            Err(SkipReason::Damaged) => Some(SkipReason::Damaged),
            Err(other) => return Err(other),
            Ok(page) => {
                let letters = page.fragments.iter().flat_map(|fragment| fragment.text.chars());
                let letters = letters.filter(|letter| letter.is_alphanumeric());
                let letters = letters.take(page.unmapped.max(STAMP_LETTERS_MAX) + 1).count();
                let is_scanned = page.unmapped > letters
                    || page.image_area > 0.0 && letters == 0
                    || page.image_area > SCAN_AREA_MIN && letters <= STAMP_LETTERS_MAX;
                if !is_scanned && !page.fragments.is_empty() {
                    failure = None;
                }
                let is_stamped = !page.has_text_layer
                    && page.image_area > 2.5 * SCAN_AREA_MIN
                    && page.fragments.len() <= STAMP_FRAGMENTS_MAX
                    && page
                        .fragments
                        .iter()
                        .all(|fragment| fragment.size <= STAMP_SIZE_MAX);
                layout.write(page.fragments, number, &mut text)?;
                (page.is_incomplete.then_some(SkipReason::Damaged))
                    .or((is_scanned || is_stamped).then_some(SkipReason::Scanned))
            }
        };
        if let Some(reason) = problem {
            failure = failure.map(|_| reason);
            layout = Layout::default();
            text.note_unread(&format!("Content of page {number}"), reason)?;
        }
    }
    match failure {
        Some(reason) => Err(reason),
        None => text.finish(SkipReason::Empty),
    }
}
