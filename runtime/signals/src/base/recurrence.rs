//! Frequency counts of check objections and tool errors. The frequent ones become standing notes.
//!
//! Objections that differ only in task-specific values count as one mistake, represented by the earliest of
//! their lessons.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use anthill_contracts::id::{ScopePath, SignalId};
use anthill_contracts::knowledge::signal::{
    CHECK_SOURCE, OBJECTION_PREFIX, REPAIR_SOURCE, Signal, TOOL_PREFIX, TOOL_REPAIR_INFIX, TOOL_SOURCE,
};
use serde::{Deserialize, Serialize};

use super::fact_store::FactStore;
use crate::beliefs::view::BeliefCache;
use crate::choice::retrieval::SearchQuery;
use crate::facts::fact::{ExtensionFact, Fact, ScopeId};
use crate::facts::replica::notes;

/// Maximum number of mistakes that one origin tracks per scope or tool. A further mistake replaces the rarest.
const MISTAKES_MAX: usize = 32;

/// Minimum number of tasks for an objection to become a standing note. A tool error needs only one, since it comes with
/// a repair.
const RECURRING_TASKS_MIN: u32 = 2;

/// One entry of a note of the kind [`notes::RECURRENCE`].
#[derive(Clone, Copy, Serialize, Deserialize)]
struct Mistake {
    pattern: u32,
    lesson: SignalId,
    tasks: u32,
}

/// Returns a hash of the mistake that a lesson describes. The hash ignores numbers, and any names and quoted values that
/// also occur in `task`.
pub(super) fn mistake_pattern(lesson: &Signal, task: &str) -> Option<u32> {
    let text = lesson.body.text()?;
    let mistake = match text.strip_prefix(TOOL_PREFIX) {
        // Without a quoted error, only the repair distinguishes two mistakes.
        Some(call) if call.contains('“') => call.rsplit_once(TOOL_REPAIR_INFIX)?.0,
        Some(call) => call,
        None => text.strip_prefix(OBJECTION_PREFIX)?,
    };
    let task = task.to_lowercase();
    let of_task: BTreeSet<&str> = task.split(is_separator).collect();
    let mut hasher = blake3::Hasher::new();
    for (position, part) in mistake.split(['\'', '"', '`']).enumerate() {
        for word in part.split(is_separator).filter(|word| !word.is_empty()) {
            let may_be_value = position % 2 == 1 || word.starts_with(char::is_uppercase);
            let is_value = may_be_value && of_task.contains(&*word.to_lowercase());
            if !is_value && !word.contains(char::is_numeric) {
                hasher.update(word.as_bytes()).update(b" ");
            }
        }
    }
    Some(u32::from_le_bytes(*hasher.finalize().as_bytes().first_chunk()?))
}

/// Increments the task count of the mistake that lesson `id` describes, if it describes one.
pub(super) fn count_mistake(
    held: &mut FactStore,
    id: SignalId,
    tenant: u128,
    task: &str,
    now: u64,
) -> Option<Fact> {
    let lesson = held.replica.signal(id).filter(|_| held.is_in_use(id, tenant))?;
    // Check the source, because a lesson written by an agent may imitate the runtime's wording.
    let is_of_runtime = [CHECK_SOURCE, REPAIR_SOURCE, TOOL_SOURCE].contains(&&*lesson.source);
    let pattern = mistake_pattern(lesson, task).filter(|_| is_of_runtime)?;
    let mut note = empty_note(&lesson.scope, lesson.trigger.require.first_key_value());
    let stored = held.replica.extension(note.id(), held.origin(tenant));
    let mut mistakes = stored.map_or_default(read_mistakes);
    mistakes.retain(|mistake| held.is_in_use(mistake.lesson, tenant));
    if let Some(known) = mistakes.iter_mut().find(|known| known.pattern == pattern) {
        known.tasks = known.tasks.saturating_add(1);
    } else {
        mistakes.insert(
            0,
            Mistake {
                pattern,
                lesson: id,
                tasks: 1,
            },
        );
        mistakes.sort_by_key(|mistake| {
            Reverse(if mistake.lesson == id {
                u32::MAX
            } else {
                mistake.tasks
            })
        });
        mistakes.truncate(MISTAKES_MAX);
    }
    note.content = rmp_serde::to_vec(&mistakes).ok()?;
    held.write_note(tenant, note, now)
}

/// Returns the standing notes that a task can use, the most frequent mistake first.
///
/// They are followed by repaired objections that are too rare to qualify but resemble a recurring one. Such variants would
/// never qualify, because the standing note prevents them from recurring. They are included because a model generalizes much
/// better from several instances of a mistake than from one.
pub(super) fn standing_notes<'a>(
    held: &'a FactStore,
    view: &BeliefCache,
    query: &SearchQuery<'_>,
) -> Vec<&'a Arc<Signal>> {
    let root = query.scope.lineage().last();
    let tools = query.state.iter().filter(|(name, _)| name.starts_with("tool:"));
    let of_tools = tools.filter_map(|tool| Some(empty_note(root.as_ref()?, Some(tool))));
    let of_scopes = query.scope.lineage().map(|scope| empty_note(&scope, None));
    let counted = of_scopes
        .chain(of_tools)
        .flat_map(|note| held.replica.extensions_by_id(note.id()))
        .filter(|(origin, _)| origin.tenant == view.origin().tenant && view.is_trusted(*origin));
    let mut merged = BTreeMap::<u32, (u32, &Arc<Signal>)>::new();
    for mistake in counted.flat_map(|(_, note)| read_mistakes(note)) {
        let usable = held.usable_lesson(mistake.lesson, query);
        let Some(lesson) = usable.filter(|lesson| held.is_in_use(lesson.id, view.origin().tenant)) else {
            continue;
        };
        let (tasks, first) = merged.entry(mistake.pattern).or_insert((0, lesson));
        *tasks = tasks.saturating_add(mistake.tasks);
        if (lesson.created, lesson.id) < (first.created, first.id) {
            *first = lesson;
        }
    }
    let is_of_tool = |lesson: &Signal| !lesson.trigger.require.is_empty();
    let (mut frequent, mut rare): (Vec<_>, Vec<_>) = merged
        .into_values()
        .partition(|(tasks, lesson)| *tasks >= RECURRING_TASKS_MIN || is_of_tool(lesson));
    frequent.sort_by_key(|(tasks, lesson)| (Reverse(*tasks), Reverse(lesson.created)));
    let objections = frequent.iter().flat_map(|(_, lesson)| objection_words(lesson));
    let recurring: BTreeSet<&str> = objections.collect();
    rare.retain(|(_, lesson)| lesson.source == REPAIR_SOURCE && is_variant(lesson, &recurring));
    // Oldest first, so that a full set of notes does not change and the prompt stays cached.
    rare.sort_by_key(|(_, lesson)| lesson.created);
    frequent.extend(rare);
    // Deduplicate: one lesson can have several patterns if its tasks contain different values.
    let mut seen = BTreeSet::new();
    let lessons = frequent.into_iter().map(|(_, lesson)| lesson);
    lessons.filter(|lesson| seen.insert(lesson.id)).collect()
}

/// Returns the lessons in a recurrence note.
pub(super) fn lessons_in(note: &ExtensionFact) -> impl Iterator<Item = SignalId> + use<> {
    read_mistakes(note).into_iter().map(|mistake| mistake.lesson)
}

/// Returns whether at least half of an objection's words occur in the recurring objections.
fn is_variant(lesson: &Signal, recurring: &BTreeSet<&str>) -> bool {
    let known = objection_words(lesson)
        .filter(|word| recurring.contains(word))
        .count();
    known > 0 && 2 * known >= objection_words(lesson).count()
}

fn objection_words(lesson: &Signal) -> impl Iterator<Item = &str> {
    let objection = lesson
        .body
        .text()
        .and_then(|text| text.strip_prefix(OBJECTION_PREFIX));
    objection
        .unwrap_or_default()
        .split(is_separator)
        .filter(|word| !word.is_empty())
}

fn is_separator(c: char) -> bool {
    !c.is_alphanumeric() && c != '_'
}

fn empty_note(scope: &ScopePath, tool: Option<(&String, &String)>) -> ExtensionFact {
    let tool = tool.map(|(name, version)| SignalId::of_parts(&[name.as_bytes(), version.as_bytes()]));
    let mut key = ScopeId::from_path(scope).0.to_be_bytes().to_vec();
    key.extend(tool.iter().flat_map(SignalId::as_bytes));
    notes::new_keyed(notes::RECURRENCE, key, Vec::new())
}

fn read_mistakes(note: &ExtensionFact) -> Vec<Mistake> {
    let mut mistakes: Vec<Mistake> = rmp_serde::from_slice(&note.content).unwrap_or_default();
    mistakes.truncate(MISTAKES_MAX);
    mistakes
}
