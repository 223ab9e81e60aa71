//! Search queries, and the filters that a signal must pass.

use std::collections::{BTreeMap, BTreeSet};

use anthill_contracts::id::{ScopePath, SignalId};
use anthill_contracts::knowledge::signal::{Signal, SignalBody};

use super::{IndexedSignal, Vector, is_within};
use crate::facts::visibility::Audience;

/// Maximum number of bytes of a task's text that are searched.
pub const QUERY_BYTES_MAX: usize = 4096;

/// The whitespace sequence that separates an external agent's tags from its task.
pub const TAGS_END: &str = "\u{2028}\t";

/// A search query: a task, and the audience that it runs for.
#[derive(Debug, Clone, Copy)]
pub struct SearchQuery<'a> {
    /// The kind of task. Signals of its ancestors also apply.
    pub scope: &'a ScopePath,
    /// The task's text, of which the first [`QUERY_BYTES_MAX`] bytes count. A blank text matches every signal that
    /// passes the filters.
    pub text: &'a str,
    /// The embedding of the text, if any.
    pub vector: Option<&'a Vector>,
    /// The task's attributes, which triggers may require.
    pub state: &'a BTreeMap<String, String>,
    /// The node that the task runs on, and the tenant that it belongs to.
    pub audience: Audience<'a>,
    /// The schemas of the actions that the agent can follow.
    pub schemas: &'a [String],
    /// Whether the agent can follow text lessons.
    pub reads_text: bool,
}

/// Parts of the index that a query must not see, because they are newer than its snapshot.
#[derive(Debug, Clone, Default)]
pub struct SnapshotMask {
    /// The IDs of hidden signals, and the hashes of hidden documents.
    pub signals: BTreeSet<SignalId>,
    /// The hashes of the documents whose embeddings are ignored.
    pub vectors: BTreeSet<SignalId>,
}

impl SearchQuery<'_> {
    pub(super) fn without_tags(&self) -> &str {
        self.text.split_once(TAGS_END).map_or(self.text, |(_, task)| task)
    }

    /// Returns whether the task has no text, so that every lesson matches it.
    pub(super) fn is_blank(&self) -> bool {
        self.text.trim().is_empty()
    }

    /// Whether a signal may be shown for this task, regardless of its relevance.
    pub(super) fn admits(&self, entry: &IndexedSignal) -> bool {
        self.fits(&entry.signal) && entry.is_visible(self)
    }

    /// Returns whether the task can use a signal, ignoring visibility.
    pub(crate) fn fits(&self, signal: &Signal) -> bool {
        let is_followed = match &signal.body {
            SignalBody::Text { .. } => self.reads_text,
            SignalBody::Action { schema, .. } => self.schemas.contains(schema),
        };
        is_followed && is_within(self.scope, &signal.scope) && requirements_hold(signal, self.state)
    }
}

impl IndexedSignal {
    /// Whether any claim of the signal is visible to the query's audience.
    pub(super) fn is_visible(&self, query: &SearchQuery<'_>) -> bool {
        let author = (self.signal.author, self.signal.share);
        let mut all = std::iter::once(&author).chain(self.other_claims.iter());
        all.any(|(author, share)| query.audience.may_see(*author, *share))
    }
}

fn requirements_hold(signal: &Signal, state: &BTreeMap<String, String>) -> bool {
    let mut required = signal.trigger.require.iter();
    required.all(|(key, value)| state.get(key) == Some(value))
}

/// Truncates a text to the part that is searched.
pub(super) fn truncate_query(text: &str) -> &str {
    &text[..text.floor_char_boundary(QUERY_BYTES_MAX)]
}
