//! Parses a model's answer into a value that satisfies a contract.
//!
//! Models wrap JSON in code fences, reasoning and pleasantries, and write drafts and examples before it. [`objects()`]
//! finds all candidate objects, and the last one is the answer. If it is invalid, the model is asked again even when an
//! earlier object is valid, because nothing distinguishes that one from a draft or an example.

use anthill_bundle::Contract;
use anthill_contracts::job::artifact::Violation;
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::knowledge::signal::{
    PROPOSALS_PER_RUN_MAX, Proposal, SIGNAL_TEXT_BYTES_MAX, SignalBody, Trigger,
};
use anthill_contracts::ports::model::LessonAnswer;
use serde::Deserialize as _;
use serde_json::{Map, Value, json};

mod objects;
pub mod text_calls;

pub use objects::{CandidateObjects, objects};

/// Maximum size of an answer.
pub const ANSWER_BYTES_MAX: usize = 1024 * 1024;

const LAST_OBJECT_ADVICE: &str =
    "the response has several JSON objects, and only the last one counts: give exactly one object";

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
    // Some models put their lessons after the answer instead of inside it.
    let kept = usize::from(found.error.is_none());
    while found.values.len() > kept && found.values.pop_if(|last| is_lessons(last, contract)).is_some() {}
    let flaw = |detail: &str| violation(ReasonCode::ContractViolation, detail.to_owned());
    let last = found.values.pop();
    let has_rival = || {
        let mut earlier = found.values.iter();
        earlier.any(|value| has_known_field(value, contract) && contract.is_valid(value))
    };
    match (last, &found.error) {
        // Where all fields are optional, an unrelated object after the answer is valid too, even a `{}` in code.
        (Some(last), _) if !has_known_field(&last, contract) && contract.is_valid(&last) && has_rival() => {
            Err(vec![flaw(LAST_OBJECT_ADVICE)])
        }
        (Some(last), _) if contract.is_valid(&last) => Ok(contract.strip_lessons(last)),
        (Some(last), None) => {
            let mut violations = contract.violations(&last);
            violations.extend(has_rival().then(|| flaw(LAST_OBJECT_ADVICE)));
            Err(violations)
        }
        // After a syntax error, the last object may be a fragment of the malformed one, so its violations would be
        // misleading.
        (_, error) => Err(vec![flaw(error.as_deref().unwrap_or_default())]),
    }
}

/// Whether an object has a field that the contract declares, or any field if it declares none.
fn has_known_field(value: &Value, contract: &Contract) -> bool {
    let declared = contract.schema.schema["properties"].as_object();
    let mut names = value.as_object().into_iter().flat_map(Map::keys);
    names.any(|name| declared.is_none_or(|fields| fields.contains_key(name)))
}

/// Whether an object is a lesson or holds only lessons, and so cannot be the output.
fn is_lessons(value: &Value, contract: &Contract) -> bool {
    let takes_lessons = contract.strip_lessons(json!({ "lessons": [] })) == json!({});
    let is_lesson = || {
        contract.schema.schema["properties"]["polarity"].is_null() && LessonAnswer::deserialize(value).is_ok()
    };
    let is_list = value.get("lessons").is_some() && value.as_object().map(Map::len) == Some(1);
    takes_lessons && (is_list || is_lesson())
}

/// Returns a violation if the text lists several different answers, of which [`parse_answer`] would silently use the
/// last.
pub(crate) fn list_violation(text: &str, contract: &Contract) -> Option<Violation> {
    let (found, listed) = objects::scan_objects(&text[..text.floor_char_boundary(ANSWER_BYTES_MAX)]);
    if listed < 2 {
        return None;
    }
    let listed = found.values.into_iter().rev().take(listed);
    let mut values = listed
        .filter(|value| !is_lessons(value, contract))
        .map(|mut value| {
            contract.repair(&mut value);
            value
        });
    let last = values.find(|value| contract.is_valid(value))?;
    // An invalid item is an answer too if it shares a field with the valid one, unless it repeats the schema.
    let is_answer = |other: &Value| {
        let mut names = other.as_object().into_iter().flat_map(Map::keys);
        contract.is_valid(other)
            || other.get("properties").is_none() && names.any(|name| last.get(name).is_some())
    };
    let detail = "the answer is a list of JSON objects: give exactly one object";
    values
        .any(|other| other != last && is_answer(&other))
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
