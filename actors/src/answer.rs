//! A model's text as a value of its contract.
//!
//! Models wrap JSON in fences, thoughts and courtesies, and write drafts before it. [`objects`] finds every object that
//! may be the answer, and the last one that fits the contract's schema is it: a draft never wins over what was written
//! after it. Where none fits, the flaws of the last are told, so that every error names the place in the answer.

use anthill_bundle::Contract;
use anthill_contracts::job::artifact::Violation;
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::knowledge::signal::{
    PROPOSALS_PER_RUN_MAX, Proposal, SIGNAL_TEXT_BYTES_MAX, SignalBody, Trigger,
};
use anthill_contracts::ports::model::LessonAnswer;
use serde::Deserialize as _;
use serde_json::Value;

mod objects;
pub mod written_calls;

pub use objects::{Objects, objects};

/// Most bytes of an answer.
pub const ANSWER_BYTES_MAX: usize = 1024 * 1024;

/// Reads the JSON object in a model's text that fits its contract: the work in it, without lessons.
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
        contract.drop_nulls(value);
    }
    let fits = |value: &Value| contract.fits(value);
    match found.values.iter().rposition(fits) {
        Some(position) => {
            let value = found.values.into_iter().nth(position).unwrap_or_default();
            Ok(contract.work_in(value))
        }
        // Where JSON broke, the objects behind the break are pieces of it, whose flaws would mislead.
        None => match (found.flaw, found.values.last()) {
            (None, Some(last)) => Err(contract.violations(last)),
            (flawed, _) => Err(vec![violation(
                ReasonCode::ContractViolation,
                flawed.unwrap_or_default(),
            )]),
        },
    }
}

/// Returns the violation of a text that lists different answers, of which [`parse_answer`] would silently take the last.
pub(crate) fn list_violation(text: &str, contract: &Contract) -> Option<Violation> {
    let (found, listed) = objects::search(&text[..text.floor_char_boundary(ANSWER_BYTES_MAX)]);
    if listed < 2 {
        return None;
    }
    let mut answers = found
        .values
        .into_iter()
        .rev()
        .take(listed)
        .filter_map(|mut value| {
            contract.drop_nulls(&mut value);
            contract.fits(&value).then_some(value)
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

/// The lessons that an answer holds beside its work, as proposals: those of its last object. What is out of form is passed
/// over: a lesson is a gift, and no reason to refuse good work.
pub fn lessons(text: &str) -> Vec<Proposal> {
    let value = Some(text)
        .filter(|text| text.len() <= ANSWER_BYTES_MAX)
        .and_then(|text| objects(text).values.pop());
    let given = value.as_ref().and_then(|value| value["lessons"].as_array());
    let lessons = given
        .into_iter()
        .flatten()
        .filter_map(|lesson| proposal_of(&LessonAnswer::deserialize(lesson).ok()?));
    lessons.take(PROPOSALS_PER_RUN_MAX).collect()
}

/// A lesson as a proposal; nothing where it says nothing, such as the dots of the prompt's example, or too much.
pub fn proposal_of(lesson: &LessonAnswer) -> Option<Proposal> {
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
