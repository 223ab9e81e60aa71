//! Parses a model's answer into a value that satisfies a contract.
//!
//! Models wrap JSON in code fences, reasoning and pleasantries, and write drafts before it. [`objects()`] finds all
//! candidate objects, and the last one that matches the contract's schema is used, so a draft never wins over a later
//! revision. If none matches, the violations of the last candidate are reported, so that each error points to a
//! location in the answer.

use anthill_bundle::Contract;
use anthill_contracts::job::artifact::Violation;
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::knowledge::signal::{
    PROPOSALS_PER_RUN_MAX, Proposal, SIGNAL_TEXT_BYTES_MAX, SignalBody, Trigger,
};
use anthill_contracts::ports::model::LessonAnswer;
use anthill_text::long_integer;
use serde::Deserialize as _;
use serde_json::Value;

mod objects;
pub mod text_calls;

pub use objects::{CandidateObjects, objects};

/// Maximum size of an answer.
pub const ANSWER_BYTES_MAX: usize = 1024 * 1024;

/// Extracts the JSON object that satisfies `contract` from a model's text, without its lessons.
pub fn parse_answer(text: &str, contract: &Contract) -> Result<Value, Vec<Violation>> {
    if text.len() > ANSWER_BYTES_MAX {
        let detail = format!(
            "the answer has {} bytes; at most {ANSWER_BYTES_MAX} are allowed",
            text.len()
        );
        return Err(vec![violation(ReasonCode::TooLong, detail)]);
    }
    let mut found = objects(text);
    for value in &mut found.values {
        contract.repair(value);
    }
    let fits = |value: &Value| contract.is_valid(value);
    match found.values.iter().rposition(fits) {
        Some(position) => {
            // A later object that is rejected for a large number is the answer, and this one is a draft or an example.
            let mut later = found.values[position + 1..]
                .iter()
                .map(|value| contract.violations(value));
            let is_about_size = |flaw: &Violation| long_integer::is_about_size(&flaw.detail);
            if let Some(violations) = later.rfind(|flaws| flaws.iter().any(is_about_size)) {
                return Err(violations);
            }
            let value = found.values.into_iter().nth(position).unwrap_or_default();
            Ok(contract.strip_lessons(value))
        }
        // After a syntax error, the remaining objects are fragments of the malformed one, so their violations
        // would be misleading.
        None => match (found.error, found.values.last()) {
            (None, Some(last)) => Err(contract.violations(last)),
            (flawed, _) => Err(vec![violation(
                ReasonCode::ContractViolation,
                flawed.unwrap_or_default(),
            )]),
        },
    }
}

/// Returns a violation if the text lists several different answers, of which [`parse_answer`] would silently use the
/// last.
pub(crate) fn list_violation(text: &str, contract: &Contract) -> Option<Violation> {
    let (found, listed) = objects::scan_objects(&text[..text.floor_char_boundary(ANSWER_BYTES_MAX)]);
    if listed < 2 {
        return None;
    }
    let mut answers = found
        .values
        .into_iter()
        .rev()
        .take(listed)
        .filter_map(|mut value| {
            contract.repair(&mut value);
            contract.is_valid(&value).then_some(value)
        });
    let last = answers.next()?;
    let detail = "the answer is a list of JSON objects: give exactly one object";
    answers
        .any(|other| other != last)
        .then(|| violation(ReasonCode::ContractViolation, detail.to_owned()))
}

fn violation(reason: ReasonCode, detail: String) -> Violation {
    Violation { reason, detail }
}

/// Returns the lessons in the answer's last object as proposals. Malformed lessons are skipped, because lessons are
/// optional and must not cause good work to be rejected.
pub fn parse_lessons(text: &str) -> Vec<Proposal> {
    let value = Some(text)
        .filter(|text| text.len() <= ANSWER_BYTES_MAX)
        .and_then(|text| objects(text).values.pop());
    let given = value.as_ref().and_then(|value| value["lessons"].as_array());
    let lessons = given
        .into_iter()
        .flatten()
        .filter_map(|lesson| lesson_proposal(&LessonAnswer::deserialize(lesson).ok()?));
    lessons.take(PROPOSALS_PER_RUN_MAX).collect()
}

/// Converts a lesson to a proposal. Returns `None` if its text is too long or has no letters, like the `...` in the
/// prompt's example.
pub fn lesson_proposal(lesson: &LessonAnswer) -> Option<Proposal> {
    let text = lesson.text.split_whitespace().collect::<Vec<_>>().join(" ");
    let fits = text.contains(char::is_alphabetic) && text.len() <= SIGNAL_TEXT_BYTES_MAX;
    fits.then(|| Proposal {
        polarity: lesson.polarity,
        body: SignalBody::Text { text },
        trigger: Trigger::default(),
        parents: Vec::new(),
        source: String::new(),
    })
}

#[cfg(test)]
mod tests;
