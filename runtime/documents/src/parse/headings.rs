//! Tracks the headings that enclose a position in a document.

use std::sync::Arc;

/// Level of a document's title, which encloses all of its headings.
pub(super) const TITLE_LEVEL: usize = 0;

/// Deeper levels are treated as this one.
const LEVEL_MAX: usize = 6;

/// The open headings, outermost first.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Headings {
    levels: Vec<usize>,
    titles: Arc<[Arc<str>]>,
    /// Styles of underlined titles, in order of first use.
    underlines: Vec<Underline>,
}

/// The style of an underlined title.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Underline {
    pub(super) character: char,
    pub(super) has_overline: bool,
}

impl Headings {
    /// Returns the titles of the open headings, in an `Arc` that all passages below them share.
    pub(super) fn titles(&self) -> Arc<[Arc<str>]> {
        Arc::clone(&self.titles)
    }

    /// Closes the headings of this level and deeper.
    pub(super) fn close(&mut self, level: usize) {
        self.levels.retain(|open| *open < level.min(LEVEL_MAX));
        self.titles = self.titles[..self.levels.len()].into();
    }

    /// Opens a heading, after closing any at the same or a deeper level.
    pub(super) fn open(&mut self, level: usize, title: Arc<str>) {
        self.close(level);
        self.levels.push(level.min(LEVEL_MAX));
        self.titles = self.titles.iter().cloned().chain([title]).collect();
    }

    /// Returns the level of an underlined title. As in reStructuredText, levels follow the order in which styles first
    /// appear.
    pub(super) fn underline_level(&mut self, underline: Underline) -> usize {
        if !self.underlines.contains(&underline) {
            self.underlines.push(underline);
        }
        let outer = self.underlines.iter().take_while(|known| **known != underline);
        outer.count() + 1
    }
}
