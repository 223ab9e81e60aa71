//! A sliding window over consecutive segments, searched as one text so that a quotation can cross a segment boundary.
//!
//! Whole documents are not joined, because they can be of any length. The window retains little more of the earlier
//! segments than the longest possible match.

use anthill_contracts::job::document::Place;
use anthill_contracts::ports::sources::PLACE_BYTES_MAX;
use anthill_text::quotation::Quotation;

use super::decode::Decoded;
use super::quote::{Searched, bytes_max};
use super::render::{Range, Rendering};

/// Bytes of context that are needed on each side of a match to check its word boundaries.
pub(super) const AROUND_BYTES: usize = 256;

/// A decoded segment with its rendered blocks.
pub(super) struct Page {
    pub(super) decoded: Decoded,
    pub(super) renderings: Vec<Rendering>,
    pub(super) place: Place,
}

/// The most recently read segments.
pub(super) struct Spread {
    searched: Searched,
    /// Each segment with its start offset in the joined text.
    segments: Vec<(usize, Decoded)>,
    /// The file offset at which the last segment ends.
    end: u64,
}

impl Spread {
    pub(super) fn new(page: Page) -> Self {
        Self {
            searched: Searched::new(page.decoded.text(), page.renderings),
            segments: vec![(0, page.decoded)],
            end: page.place.end,
        }
    }

    /// Appends the next segment, retaining at least `kept` bytes of the earlier ones. Starts a new window if content
    /// was omitted between the segments.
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

    /// Searches for a quotation, and returns its file range and source text. A match too close to text outside the
    /// window is left to the window that includes that text.
    pub(super) fn find(&self, wanted: &Quotation<'_>, (before, behind): Beside) -> Option<(Place, String)> {
        self.words(self.searched.find(wanted, self.bounds(before, behind)).0?)
    }

    /// Like `find`, but accepts only exact matches.
    pub(super) fn find_exactly(
        &self,
        wanted: &Quotation<'_>,
        (before, behind): Beside,
    ) -> Option<(Place, String)> {
        self.words(self.searched.find_exactly(wanted, self.bounds(before, behind))?)
    }

    /// Returns whether preceding text was dropped. Assumes that the window started at the start of the document or
    /// after omitted content.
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
        // Some characters take more bytes in the file's encoding than in UTF-8.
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

/// The text before and after a window.
pub(super) type Beside = (Text, Text);

/// Whether text adjoins a window.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Text {
    Nothing,
    /// There is text outside the window.
    Unseen,
}

/// Returns the number of bytes to retain from earlier segments, so that some window contains each possible match with
/// its context.
pub(super) const fn kept(wanted: &Quotation<'_>) -> usize {
    bytes_max(wanted) + 2 * AROUND_BYTES
}
