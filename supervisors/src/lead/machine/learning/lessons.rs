//! The lessons that a task proposes: a check's objection, the task and its repair as an example, and the agent's own
//! lessons.
//!
//! They are journaled together with their artifact version, so they survive a crash before its review.

use anthill_contracts::digest::Blob;
use anthill_contracts::id::TaskId;
use anthill_contracts::job::event::JobEvent;
use anthill_contracts::job::state::TaskState;
use anthill_contracts::job::step::StepKind;
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::knowledge::line::quotation;
use anthill_contracts::knowledge::signal::{
    ACCEPTED_SOURCE, CHECK_SOURCE, EXAMPLE_OBJECTION_INFIX, EXAMPLE_PREFIX, EXAMPLE_REPAIR_INFIX,
    OBJECTION_PREFIX, PROPOSALS_PER_RUN_MAX, Polarity, Proposal, REPAIR_SOURCE, SignalBody, TOOL_SOURCE,
    Trigger,
};
use serde_json::Value;

use crate::lead::machine::journal::buffer::JournalBuffer;
use crate::lead::machine::tasks::assignment::worker_receipt_id;

const OBJECTION_BYTES_MAX: usize = 400;

/// Maximum combined size of the task, objection and answer in an example. The limit leaves space for labels and masks.
const EXAMPLE_BYTES_MAX: usize = 440;

/// The number of bytes out of `EXAMPLE_BYTES_MAX` that are guaranteed to the task, and likewise to the objection.
const EXAMPLE_PART_BYTES: usize = 120;

impl JournalBuffer {
    /// Journals the lessons that the task will propose if the artifact version `body` is accepted.
    pub(crate) fn stage_lessons(&mut self, task_id: TaskId, mut lessons: Vec<Proposal>, body: &Blob) {
        if self.open_receipt(task_id).is_none() {
            return;
        }
        // If a revision proposes no lessons of its own, carry over those of the earlier version.
        if lessons.iter().all(|lesson| lesson.source == TOOL_SOURCE) {
            let earlier = self.proposals(task_id).iter();
            lessons.extend(
                earlier
                    .filter(|lesson| {
                        ![ACCEPTED_SOURCE, REPAIR_SOURCE, TOOL_SOURCE].contains(&&*lesson.source)
                    })
                    .cloned(),
            );
        }
        let answer = String::from_utf8_lossy(body.bytes());
        lessons.extend(self.objection_lessons(task_id, Some(&answer)));
        // Apply the limit to each polarity separately, because the review decides later which one counts.
        lessons.sort_by_key(rank);
        let mut counts = [0; 2];
        lessons.retain(|lesson| {
            let count = &mut counts[usize::from(lesson.polarity == Polarity::Do)];
            *count += 1;
            *count <= PROPOSALS_PER_RUN_MAX
        });
        self.set_proposals(task_id, lessons);
    }

    /// Discards the lessons that have not been sent to the knowledge actor yet.
    pub(crate) fn discard_lessons(&mut self, task_id: TaskId) {
        if self.open_receipt(task_id).is_some() {
            self.set_proposals(task_id, Vec::new());
        }
    }

    /// Finalizes the lessons of a task that is about to end. Rejected work yields only `avoid` lessons and tool lessons.
    pub(crate) fn finalize_lessons(&mut self, task_id: TaskId, failure: Option<ReasonCode>) {
        if failure.is_some_and(|reason| !reason.judges_work()) || self.open_receipt(task_id).is_none() {
            return;
        }
        let mut lessons = self.proposals(task_id).to_vec();
        if failure.is_some() {
            lessons.retain(|lesson| {
                lesson.polarity == Polarity::Avoid && lesson.source != REPAIR_SOURCE
                    || lesson.source == TOOL_SOURCE
            });
            lessons.extend(self.objection_lessons(task_id, None));
        }
        lessons.sort_by_key(rank);
        lessons.truncate(PROPOSALS_PER_RUN_MAX);
        self.set_proposals(task_id, lessons);
    }

    fn set_proposals(&mut self, task_id: TaskId, proposals: Vec<Proposal>) {
        if *self.proposals(task_id) != proposals {
            self.emit(JobEvent::SignalsProposed { task_id, proposals });
        }
    }

    fn proposals(&self, task_id: TaskId) -> &[Proposal] {
        let state = self.job.receipts.get(&worker_receipt_id(&self.job, task_id));
        state.map_or(&[], |state| &state.proposals)
    }

    /// Returns up to two lessons from a task: the first objection to its work, which applies to the whole role, and the task
    /// itself as an example for similar tasks.
    fn objection_lessons(&self, task_id: TaskId, accepted: Option<&str>) -> Vec<Proposal> {
        let may_quote = self.job.spec.as_ref().is_some_and(|spec| spec.may_be_quoted());
        let task = self.job.tasks.get(&task_id).filter(|_| may_quote);
        let Some(objection) = task.and_then(first_objection) else {
            let first_answer = accepted
                .filter(|_| task.is_some_and(|task| task.reviews.is_empty() && !task.steps.is_empty()));
            return Vec::from_iter(first_answer.and_then(|answer| self.accepted_example(task_id, answer)));
        };
        let source = accepted.map_or(CHECK_SOURCE, |_| REPAIR_SOURCE);
        let mut lessons = Vec::new();
        if !reveals_answer(objection, accepted) {
            let quoted = quotation(objection, OBJECTION_BYTES_MAX);
            let text = format!("{OBJECTION_PREFIX}{quoted}");
            lessons.push(new_proposal(Polarity::Avoid, text, source));
        }
        if let Some(words) = self
            .self_contained_task(task_id)
            .filter(|_| accepted.is_some() || lessons.is_empty())
        {
            let polarity = accepted.map_or(Polarity::Avoid, |_| Polarity::Do);
            lessons.push(new_proposal(
                polarity,
                format_example(words, objection, accepted),
                source,
            ));
        }
        lessons
    }

    /// Returns an example lesson built from an answer that was accepted in the first round. Returns `None` unless the agent
    /// was shown an objection or an example, because only a role whose work was rejected before needs examples.
    fn accepted_example(&self, task_id: TaskId, answer: &str) -> Option<Proposal> {
        let mut shown = self
            .open_receipt(task_id)?
            .exposures
            .iter()
            .filter_map(|one| one.body.text());
        shown.find(|text| text.starts_with(OBJECTION_PREFIX) || text.starts_with(EXAMPLE_PREFIX))?;
        // A truncated answer is useless as an example.
        let room = EXAMPLE_BYTES_MAX
            .checked_sub(answer.len())
            .filter(|room| *room >= EXAMPLE_PART_BYTES)?;
        let task = quotation(self.self_contained_task(task_id)?, room);
        let text = format!(
            "{EXAMPLE_PREFIX}Task: {task} Accepted: {}",
            quotation(answer, EXAMPLE_BYTES_MAX)
        );
        Some(new_proposal(Polarity::Do, text, ACCEPTED_SOURCE))
    }

    /// Returns the text of a task, unless its answer also depends on documents, tools, earlier turns or other tasks.
    fn self_contained_task(&self, task_id: TaskId) -> Option<&str> {
        let spec = self.job.spec.as_ref()?;
        let (_, node) = self.job.node_of(task_id)?;
        let words = self.open_receipt(task_id)?.task.as_deref()?;
        let task = self.job.tasks.get(&task_id)?;
        if task
            .steps
            .iter()
            .any(|step| matches!(step.kind, StepKind::Tool { .. }))
        {
            return None;
        }
        if let Some(item) = &task.item {
            return item.document.is_none().then_some(words);
        }
        let has_history = spec.conversation.as_ref().is_some_and(|context| {
            !(context.history.is_empty() && context.summary.is_empty() && context.notes.is_empty())
        });
        let words = node
            .instructions
            .as_deref()
            .filter(|_| node.parent().is_some())
            .unwrap_or(words);
        (spec.inputs.is_empty() && node.deps.is_empty() && !has_history).then_some(words)
    }
}

/// The sort key for lessons, most valuable first: lessons from checks and tools, then the agent's own, then examples,
/// which are the least general.
fn rank(lesson: &Proposal) -> (bool, bool) {
    let is_example = lesson
        .body
        .text()
        .is_some_and(|text| text.starts_with(EXAMPLE_PREFIX));
    (is_example, lesson.source.is_empty())
}

/// Returns the first objection from a role's check or critic. Built-in checks are ignored, because they only repeat the
/// role's instructions.
fn first_objection(task: &TaskState) -> Option<&str> {
    let mut violations = task.rejected().flat_map(|review| &review.violations);
    let reasons = [ReasonCode::CheckRejected, ReasonCode::OpinionRejected];
    Some(
        &violations
            .find(|violation| reasons.contains(&violation.reason))?
            .detail,
    )
}

/// Whether an objection reveals its task's answer, as in "expected billing". As a lesson, it would mislead other tasks.
fn reveals_answer(objection: &str, accepted: Option<&str>) -> bool {
    let objection = objection.to_lowercase();
    let Some(accepted) = accepted else {
        return ["expected", "should be", "answer is"]
            .iter()
            .any(|words| has_word(&objection, words));
    };
    let answer = serde_json::from_str(accepted).unwrap_or_else(|_| Value::from(accepted));
    mentions_answer(&objection, &answer)
}

fn mentions_answer(objection: &str, answer: &Value) -> bool {
    match answer {
        Value::Object(fields) => fields.values().any(|field| mentions_answer(objection, field)),
        Value::Array(items) => items.iter().any(|item| mentions_answer(objection, item)),
        Value::String(text) => has_word(objection, &text.trim().to_lowercase()),
        other => has_word(objection, &other.to_string()),
    }
}

fn has_word(text: &str, word: &str) -> bool {
    !word.is_empty()
        && text.match_indices(word).any(|(start, _)| {
            !text[..start].ends_with(char::is_alphanumeric)
                && !text[start + word.len()..].starts_with(char::is_alphanumeric)
        })
}

/// Formats an example. An accepted answer is not labeled as correct, because a check may pass a wrong one.
fn format_example(task: &str, objection: &str, accepted: Option<&str>) -> String {
    let answer_bytes = accepted.map_or(0, str::len);
    let part = EXAMPLE_PART_BYTES.max(EXAMPLE_BYTES_MAX.saturating_sub(answer_bytes) / 2);
    let [task, objection] = [task, objection].map(|text| quotation(text, part));
    let left = EXAMPLE_BYTES_MAX.saturating_sub(task.len() + objection.len());
    let repair = accepted.map_or_else(String::new, |answer| {
        format!("{EXAMPLE_REPAIR_INFIX}{}", quotation(answer, left))
    });
    format!("{EXAMPLE_PREFIX}Task: {task}{EXAMPLE_OBJECTION_INFIX}{objection}{repair}")
}

pub(crate) fn new_proposal(polarity: Polarity, text: String, source: &str) -> Proposal {
    Proposal {
        polarity,
        body: SignalBody::Text { text },
        trigger: Trigger::default(),
        parents: Vec::new(),
        source: source.to_owned(),
    }
}
