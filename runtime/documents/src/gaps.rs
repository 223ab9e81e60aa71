//! Parts of a document that extraction could not read, such as a scanned page or an encrypted attachment.
//!
//! A note replaces each such part in the extracted text. The input listing reports these parts as skipped, and
//! the notes do not become passages.

use std::collections::BTreeMap;

use anthill_contracts::job::document::{SkipReason, SkippedFile};

/// Maximum number of unread parts that are named in one `SkippedFile` entry.
const NAMED_PARTS_MAX: usize = 3;

/// The reasons that can appear in the note for an unread part.
const REASONS: [SkipReason; 8] = [
    SkipReason::Scanned,
    SkipReason::Encrypted,
    SkipReason::Damaged,
    SkipReason::UnpacksTooLarge,
    SkipReason::OldFormat,
    SkipReason::Binary,
    SkipReason::UnknownEncoding,
    SkipReason::Empty,
];

/// The unread parts of one document, grouped by reason.
#[derive(Debug, Default)]
pub(super) struct UnreadParts(Vec<(SkipReason, String)>);

impl UnreadParts {
    /// Finds the notes in an extracted text.
    pub(super) fn from_text(text: &str) -> Self {
        let mut parts: BTreeMap<SkipReason, Vec<&str>> = BTreeMap::new();
        for (part, reason) in text.lines().filter_map(parse_note) {
            parts.entry(reason).or_default().push(part);
        }
        let described = parts.into_iter().map(|(reason, parts)| {
            let (named, rest) = parts.split_at(parts.len().min(NAMED_PARTS_MAX));
            match rest.len() {
                0 => (reason, named.join(", ")),
                more => (reason, format!("{} and {more} more", named.join(", "))),
            }
        });
        Self(described.collect())
    }

    /// Removes the scanned parts, and returns whether there were any.
    pub(super) fn take_scanned(&mut self) -> bool {
        self.0
            .extract_if(.., |(reason, _)| *reason == SkipReason::Scanned)
            .count()
            > 0
    }

    /// Returns a `SkippedFile` for each reason, with a path such as `lease.pdf (page 3)`.
    pub(super) fn skipped<'a>(&'a self, path: &'a str) -> impl Iterator<Item = SkippedFile> + 'a {
        self.0.iter().map(move |(reason, parts)| SkippedFile {
            path: format!("{path} ({parts})"),
            reason: *reason,
        })
    }
}

/// Parses `[PART was not read: REASON.]`.
pub(super) fn parse_note(line: &str) -> Option<(&str, SkipReason)> {
    let inner = line.strip_prefix('[')?.strip_suffix(".]")?;
    let (part, words) = inner.rsplit_once(" was not read: ")?;
    // Texts stored by earlier releases, or by a build with other features, use these wordings.
    let stored = ["an old Office format", "a format that is not read"]
        .iter()
        .any(|start| words.starts_with(start))
        .then_some(SkipReason::OldFormat);
    let reason = REASONS
        .into_iter()
        .find(|reason| reason.description() == words)
        .or(stored)?;
    Some((part.trim_start_matches("Content of "), reason))
}
