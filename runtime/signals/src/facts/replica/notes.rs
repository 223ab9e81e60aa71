//! Lesson notes: the metadata that a tenant records about its lessons, besides their evidence.
//!
//! A note is an [`ExtensionFact`] of an evidence kind, so it never leaves the tenant, older releases forward it unread, and it
//! is erased with its lesson. Empty content withdraws a note.

use anthill_contracts::id::{JobId, SignalId};
use anthill_contracts::knowledge::signal::FactOrigin;

use super::Replica;
use crate::facts::fact::{ExtensionFact, ScopeId};

/// A task that taught a lesson. The content is the job's ID and the redacted task. The key starts with the ID
/// of the lesson that the task originally taught, since other lessons may inherit the task from it.
pub const TASK: u8 = 145;

/// Records which lesson supersedes the note's lesson. The content is the time of the decision, followed by the
/// successor's ID. Without an ID, the lesson is no longer superseded.
pub const SUCCESSOR: u8 = 146;

/// The lessons of a scope that may be conventions. The key is the scope's ID, and the content is their IDs.
pub const SHORTLIST: u8 = 147;

/// Marks a lesson that an agent proposed although no checker had seen its task.
pub const UNCHECKED: u8 = 148;

/// Removes the facts about a signal that the tenant wrote up to the note's time. Unlike a tombstone, an eviction allows the
/// signal to be learned again.
pub const EVICTION: u8 = 149;

/// Prevents the expiry of a lesson that is still shown but gets no outcomes.
pub const IN_USE: u8 = 150;

/// A node's revised outcome of a run, after a person's verdict. The key is the receipt's ID.
pub const REVISION: u8 = 151;

/// Counts the tasks in which each check objection or tool error occurred. The key is the scope's ID. For tool errors, it is
/// followed by a hash of the tool's name and version.
pub const RECURRENCE: u8 = 152;

/// The number of runs that were shown a lesson.
pub const IMPRESSIONS: u8 = 153;

/// The cost of a scope's checked tasks, by day. The key is the scope's ID.
pub const COSTS: u8 = 154;

/// Marks a model reply that was used in work that a person rejected. The key is the reply's hash.
pub const REJECTED_REPLY: u8 = 155;

/// Relevance feedback for a task that taught a lesson. For each word of that task, it counts the tasks that contained the
/// word and succeeded with the lesson. The key is the task's `DocumentId::hash`. The content holds only the counts, not the
/// words.
pub const TERM_FEEDBACK: u8 = 156;

/// Tells peers to purge their database files after an erasure that removed tasks but left their lessons. The content is the
/// time of the erasure.
pub const ERASURE: u8 = 157;

/// All kinds of notes.
pub const KINDS: std::ops::RangeInclusive<u8> = TASK..=ERASURE;

/// Maximum size of a task in a note, in bytes.
pub const TASK_BYTES_MAX: usize = 4000;

/// Creates a note about a lesson. The writer sets its time.
pub const fn new_for_lesson(kind: u8, lesson: SignalId, content: Vec<u8>) -> ExtensionFact {
    ExtensionFact {
        kind,
        at: 0,
        about: Some(lesson),
        key: Vec::new(),
        content,
    }
}

/// Creates a note that is identified by a key instead of a lesson. The writer sets its time.
pub const fn new_keyed(kind: u8, key: Vec<u8>, content: Vec<u8>) -> ExtensionFact {
    ExtensionFact {
        kind,
        at: 0,
        about: None,
        key,
        content,
    }
}

/// Returns a tenant's notes of one kind about a lesson.
pub fn for_lesson(
    replica: &Replica,
    kind: u8,
    lesson: SignalId,
    tenant: u128,
) -> impl Iterator<Item = &ExtensionFact> {
    let notes = replica.extensions_about(lesson, kind);
    notes
        .filter(move |(origin, _)| origin.tenant == tenant)
        .map(|(_, note)| note)
}

/// Returns the job and the text of a note of the kind [`TASK`].
pub fn decode_task(note: &ExtensionFact) -> Option<(JobId, &str)> {
    let (job, text) = note.content.split_first_chunk().filter(|_| note.kind == TASK)?;
    Some((
        JobId::from_bytes(*job),
        str::from_utf8(text)
            .ok()
            .filter(|text| text.len() <= TASK_BYTES_MAX)?,
    ))
}

/// Returns the time of a tenant's latest decision on a lesson's successor, and that successor.
pub fn latest_successor_decision(
    replica: &Replica,
    lesson: SignalId,
    tenant: u128,
) -> Option<(u64, Option<SignalId>)> {
    let decisions = for_lesson(replica, SUCCESSOR, lesson, tenant).filter_map(|note| {
        let (at, successor) = note.content.split_first_chunk()?;
        Some((u64::from_be_bytes(*at).min(note.at), decode_ids(successor).next()))
    });
    decisions.max()
}

/// Returns the lesson that supersedes this one for a tenant, unless that lesson is revoked.
pub fn successor(replica: &Replica, lesson: SignalId, tenant: u128) -> Option<SignalId> {
    let (at, successor) = latest_successor_decision(replica, lesson, tenant)?;
    // Two nodes may have superseded the two lessons in opposite directions.
    let is_reversed = |id: SignalId| {
        latest_successor_decision(replica, id, tenant)
            .is_some_and(|back| back.1 == Some(lesson) && (back.0, id) > (at, lesson))
    };
    successor.filter(|id| !replica.is_signal_revoked(*id) && !is_reversed(*id))
}

/// Returns whether a lesson is marked [`UNCHECKED`], and no node has withdrawn the mark.
pub fn is_unchecked(replica: &Replica, lesson: SignalId, tenant: u128) -> bool {
    for_lesson(replica, UNCHECKED, lesson, tenant)
        .map(|mark| !mark.content.is_empty())
        .min()
        == Some(true)
}

/// Returns the note that lists these lessons for a scope.
pub fn new_shortlist(scope: ScopeId, lessons: &[SignalId]) -> ExtensionFact {
    let ids = lessons.iter().flat_map(SignalId::as_bytes).copied().collect();
    new_keyed(SHORTLIST, scope.0.to_be_bytes().to_vec(), ids)
}

/// Returns each origin's shortlist for a scope, in the version being read.
pub fn shortlists(replica: &Replica, scope: ScopeId) -> impl Iterator<Item = (FactOrigin, &ExtensionFact)> {
    replica.extensions_by_id(new_shortlist(scope, &[]).id())
}

/// Decodes a list of IDs.
pub fn decode_ids(content: &[u8]) -> impl Iterator<Item = SignalId> {
    content.as_chunks().0.iter().copied().map(SignalId::from_bytes)
}
