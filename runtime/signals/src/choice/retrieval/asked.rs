//! A task as the search sees it.

use std::collections::{BTreeMap, BTreeSet};

use anthill_contracts::id::{ScopePath, SignalId};
use anthill_contracts::knowledge::signal::{Signal, SignalBody};

use super::{Entry, Vector, is_within};
use crate::facts::visibility::Audience;

/// Most bytes of a task's text that are looked at.
pub const QUERY_BYTES_MAX: usize = 4096;

/// White space that ends the tags before an external agent's task.
pub const TAGS_END: &str = "\u{2028}\t";

/// What is asked: a task, and who asks.
#[derive(Debug, Clone, Copy)]
pub struct Query<'a> {
    /// The kind of task; signals of its ancestors fit, too.
    pub scope: &'a ScopePath,
    /// What the task is about; its first [`QUERY_BYTES_MAX`] bytes count. Without words everything fits that the gate
    /// lets through.
    pub text: &'a str,
    /// Its embedding, where there is one.
    pub vector: Option<&'a Vector>,
    /// Values of the task that triggers may require.
    pub state: &'a BTreeMap<String, String>,
    /// The node that the task runs on, and the tenant that it belongs to.
    pub audience: Audience<'a>,
    /// Schemas of the actions that can be followed.
    pub schemas: &'a [String],
    /// Whether words can be followed.
    pub reads_text: bool,
}

/// Parts of the index that a query must not see, because they are newer than its snapshot.
#[derive(Debug, Clone, Default)]
pub struct Hidden {
    /// Signals, and the hashes of documents.
    pub signals: BTreeSet<SignalId>,
    /// Signals whose embedding is ignored.
    pub vectors: BTreeSet<SignalId>,
}

impl Query<'_> {
    pub(super) fn without_tags(&self) -> &str {
        self.text.split_once(TAGS_END).map_or(self.text, |(_, task)| task)
    }

    /// Returns whether the task has no text, so that every lesson matches it.
    pub(super) fn is_blank(&self) -> bool {
        self.text.trim().is_empty()
    }

    /// Whether a signal may be shown for this task at all, its relevance aside.
    pub(super) fn admits(&self, entry: &Entry) -> bool {
        self.fits(&entry.signal) && entry.is_seen(self)
    }

    /// Returns whether the task can use a signal, whoever may see it.
    pub(crate) fn fits(&self, signal: &Signal) -> bool {
        let is_followed = match &signal.body {
            SignalBody::Text { .. } => self.reads_text,
            SignalBody::Action { schema, .. } => self.schemas.contains(schema),
        };
        is_followed && is_within(self.scope, &signal.scope) && requirements_hold(signal, self.state)
    }
}

impl Entry {
    /// Whether one of those who have said it shares it with the one who asks.
    pub(super) fn is_seen(&self, query: &Query<'_>) -> bool {
        let author = (self.signal.author, self.signal.share);
        let mut all = std::iter::once(&author).chain(self.others.iter());
        all.any(|(author, share)| query.audience.sees(*author, *share))
    }
}

fn requirements_hold(signal: &Signal, state: &BTreeMap<String, String>) -> bool {
    let mut required = signal.trigger.require.iter();
    required.all(|(key, value)| state.get(key) == Some(value))
}

/// As much of a text as is looked at.
pub(super) fn beginning(text: &str) -> &str {
    &text[..text.floor_char_boundary(QUERY_BYTES_MAX)]
}
