//! Segments of a document in a row, searched as one text: a quotation may go on over a cut.
//!
//! Joining whole documents was rejected, because they may be of any length: what is kept of the segments before is as
//! long as the quotation may be, and little more.

use anthill_contracts::job::document::Place;
use anthill_contracts::ports::sources::PLACE_BYTES_MAX;
use anthill_text::quotation::Quotation;

use super::decode::Decoded;
use super::quote::{Searched, bytes_max};
use super::render::{Range, Rendering};

/// What is seen around a quotation to tell whether it takes whole words, in bytes.
pub(super) const AROUND_BYTES: usize = 256;

/// A segment with its passages.
pub(super) struct Page {
    pub(super) decoded: Decoded,
    pub(super) renderings: Vec<Rendering>,
    /// Where it begins and ends in the file.
    pub(super) place: Place,
}

/// The segments that were read last.
pub(super) struct Spread {
    searched: Searched,
    /// Each segment with its place in the whole.
    segments: Vec<(usize, Decoded)>,
    /// Where the last one ends in the file.
    end: u64,
}

impl Spread {
    /// Begins with a segment.
    pub(super) fn new(page: Page) -> Self {
        Self {
            searched: Searched::new(page.decoded.text(), page.renderings),
            segments: vec![(0, page.decoded)],
            end: page.place.end,
        }
    }

    /// Goes on to the next segment, and keeps so much of those before. What was left out between two segments parts them.
    pub(super) fn followed_by(mut self, page: Page, kept: usize) -> Self {
        if page.place.start != self.end {
            return Self::new(page);
        }
        let at = self.searched.end();
        let searched = self
            .searched
            .followed_by(kept, page.decoded.text(), page.renderings);
        self.segments
            .retain(|(start, decoded)| start + decoded.text().len() > searched.begin());
        self.segments.push((at, page.decoded));
        Self {
            searched,
            segments: self.segments,
            end: page.place.end,
        }
    }

    /// Where the file says a quotation, and the words that stand there. What stands too close to text that is not seen is
    /// left to the spread that sees it.
    pub(super) fn find(&self, wanted: &Quotation<'_>, (before, behind): Beside) -> Option<(Place, String)> {
        self.words(self.searched.find(wanted, self.bounds(before, behind)).0?)
    }

    /// The same for its very letters.
    pub(super) fn find_exactly(
        &self,
        wanted: &Quotation<'_>,
        (before, behind): Beside,
    ) -> Option<(Place, String)> {
        self.words(self.searched.find_exactly(wanted, self.bounds(before, behind))?)
    }

    /// What stands before it, as far as it was read from the start or from where the text was parted.
    pub(super) const fn before(&self) -> Text {
        if self.searched.begin() == 0 {
            Text::Nothing
        } else {
            Text::Unseen
        }
    }

    fn bounds(&self, before: Text, behind: Text) -> Range {
        let margin = |text| if text == Text::Unseen { AROUND_BYTES } else { 0 };
        let end = self.searched.end();
        (
            self.searched.begin() + margin(before),
            end.saturating_sub(margin(behind)),
        )
    }

    fn words(&self, range: Range) -> Option<(Place, String)> {
        let place = (range.0 < range.1).then(|| self.place(range))?;
        // Some letters take more room in the file than here.
        let is_short = place.end.saturating_sub(place.start) <= PLACE_BYTES_MAX;
        is_short.then(|| (place, self.searched.words(range).to_owned()))
    }

    fn place(&self, (start, end): Range) -> Place {
        let holding = |at: usize| {
            let next = self.segments.partition_point(|(start, _)| *start <= at);
            &self.segments[next.saturating_sub(1)]
        };
        let (first, begin) = holding(start);
        let (last, until) = holding(end - 1);
        Place {
            start: begin.start(start - first),
            end: until.end(end - last),
        }
    }
}

/// What stands before a spread and behind it.
pub(super) type Beside = (Text, Text);

/// Text beside a spread.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Text {
    /// There is none.
    Nothing,
    /// It is not seen.
    Unseen,
}

/// How much of the segments before is kept, so that each quotation is seen once with what stands around it.
pub(super) const fn kept(wanted: &Quotation<'_>) -> usize {
    bytes_max(wanted) + 2 * AROUND_BYTES
}
