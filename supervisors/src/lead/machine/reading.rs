//! Queries that a plan node runs on other nodes' outputs before it starts, such as its condition and the list that it
//! maps over.

use std::collections::BTreeMap;
use std::sync::Arc;

use anthill_actors::shapes::selection::{Attempt, groups, key_of};
use anthill_contracts::digest::{Blob, Digest};
use anthill_contracts::job::event::Wording;
use anthill_contracts::job::plan::{Condition, ITEMS_MAX, Item};
use serde_json::Value;

pub use question::{QuestionDraft, Subject};

mod question;

/// Maximum total size of a list's elements. Each is journaled again as a task's item.
const LIST_BYTES_MAX: usize = 8 * 1024 * 1024;

/// The prefix of the message for an unmet condition.
pub(super) const UNMET: &str = "it requires that ";

/// A query on other nodes' outputs, which must be evaluated before a plan node can start.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Reading {
    /// The node's index in the plan.
    pub node: usize,
    /// The node's condition, with the output that it tests.
    pub condition: Option<(Output, Condition)>,
    /// The location of the list that the node maps over.
    pub list: Option<(Output, ListPlace)>,
    /// The question that the node asks.
    pub question: Option<QuestionDraft>,
    /// The member answers that the node selects from.
    pub answers: Option<Answers>,
}

/// The answers of an ensemble node's members.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Answers {
    pub outputs: Vec<Output>,
    /// The part of each answer that is compared.
    pub compare: Option<String>,
    /// Whether the node's result is the list of distinct answers.
    pub keeps_all: bool,
}

/// The result of comparing [`Answers`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Compared {
    /// Each answer's comparison key and, for a judge's answer, the number that it selects.
    pub answers: Vec<(Digest, Option<u32>)>,
    /// The distinct answers as a JSON array, if they are the node's result.
    pub distinct: Option<Blob>,
}

impl Answers {
    fn compared(&self, bodies: &BTreeMap<Digest, Blob>) -> Compared {
        let values: Vec<Value> = self.outputs.iter().map(|output| output.value(bodies)).collect();
        let choice = |value: &Value| u32::try_from(value.get("choice")?.as_u64()?).ok();
        let answers: Vec<_> = values
            .iter()
            .map(|value| (key_of(value, self.compare.as_deref()), choice(value)))
            .collect();
        let distinct = self.keeps_all.then(|| {
            let attempts: Vec<Attempt> = answers
                .iter()
                .map(|(key, _)| Attempt::Answered { key: *key, score: 0 })
                .collect();
            let list: Value = groups(&attempts)
                .iter()
                .map(|group| values[group[0]].clone())
                .collect();
            Blob::new(list.to_string().into_bytes())
        });
        Compared { answers, distinct }
    }
}

/// A reference to a plan node's output.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Output {
    /// The digest of the output's blob.
    pub body: Digest,
    /// Whether the output is plain text rather than JSON.
    pub is_text: bool,
}

/// The location of a list within a node's output.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListPlace {
    /// The ID of the node that produced the list.
    pub of: String,
    /// A JSON pointer into that node's output.
    pub at: String,
}

/// The result of a [`Reading`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Found {
    /// The condition does not hold.
    Unmet(String),
    /// The node can start. A `map` node gets these items.
    Items(Vec<Arc<Item>>),
    /// The node's rendered question.
    Question(Box<Wording>),
    /// The expected list is missing or invalid.
    NoList(String),
    /// The comparison of the members' answers.
    Compared(Compared),
}

/// The state of a node's input query in this lead.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum ReadingPhase {
    Asked(Reading),
    Done(Reading, Found),
}

impl Output {
    fn value(self, bodies: &BTreeMap<Digest, Blob>) -> Value {
        let bytes = bodies.get(&self.body).map(Blob::bytes).unwrap_or_default();
        let text = || Value::String(String::from_utf8_lossy(bytes).trim().to_owned());
        if self.is_text {
            return text();
        }
        serde_json::from_slice(bytes).unwrap_or_else(|_| text())
    }
}

impl Reading {
    /// Returns the digests of the blobs that the query needs.
    pub fn bodies(&self) -> impl Iterator<Item = Digest> {
        let condition = self.condition.as_ref().map(|(output, _)| output.body);
        let list = self.list.as_ref().map(|(output, _)| output.body);
        let subjects = self.question.iter().flat_map(QuestionDraft::bodies);
        let answers = self
            .answers
            .iter()
            .flat_map(|answers| &answers.outputs)
            .map(|output| output.body);
        condition.into_iter().chain(list).chain(subjects).chain(answers)
    }

    /// Evaluates the query on the loaded blobs.
    pub fn found(&self, bodies: &BTreeMap<Digest, Blob>) -> Found {
        if let Some(answers) = &self.answers {
            return Found::Compared(answers.compared(bodies));
        }
        if let Some((output, condition)) = &self.condition {
            let value = output.value(bodies);
            if !condition.holds(&value) {
                let found = value.pointer(condition.at.as_deref().unwrap_or_default());
                return Found::Unmet(format!("{UNMET}{condition}, {}", in_words(found)));
            }
        }
        if let Some(question) = &self.question {
            return Found::Question(Box::new(question.wording(bodies)));
        }
        let Some((output, place)) = &self.list else {
            return Found::Items(Vec::new());
        };
        let mut whole = output.value(bodies);
        match whole.pointer_mut(&place.at).map(Value::take) {
            Some(Value::Array(elements)) => items_of(elements, place),
            Some(other) => Found::NoList(format!("{place}: expected a list, found {}", kind_of(&other))),
            None => Found::NoList(format!("{place}: no such value")),
        }
    }
}

fn items_of(elements: Vec<Value>, place: &ListPlace) -> Found {
    let count = elements.len();
    if count > ITEMS_MAX {
        return Found::NoList(format!(
            "{place}: {count} elements; at most {ITEMS_MAX} are allowed"
        ));
    }
    let items: Vec<Arc<Item>> = elements
        .into_iter()
        .map(|element| Arc::new(Item::of_value(element)))
        .collect();
    let bytes: usize = items.iter().map(|item| item.text().len()).sum();
    if bytes > LIST_BYTES_MAX {
        return Found::NoList(format!(
            "{place}: the elements have {bytes} bytes; at most {LIST_BYTES_MAX} are allowed"
        ));
    }
    Found::Items(items)
}

impl std::fmt::Display for ListPlace {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.at.as_str() {
            "" => write!(f, "the output of `{}`", self.of),
            at => write!(f, "`{at}` in the output of `{}`", self.of),
        }
    }
}

/// Maximum number of characters of a value to show in a message.
const SHOWN_CHARS_MAX: usize = 60;

/// Describes the value that a condition tested.
fn in_words(found: Option<&Value>) -> String {
    match found {
        None => "and there is no such value".to_owned(),
        Some(value) => {
            let text = value.to_string();
            let short: String = text.chars().take(SHOWN_CHARS_MAX).collect();
            let rest = if short.len() < text.len() { ".." } else { "" };
            format!("and it is {short}{rest}")
        }
    }
}

const fn kind_of(value: &Value) -> &'static str {
    match value {
        Value::Null => "null",
        Value::Bool(_) => "a boolean",
        Value::Number(_) => "a number",
        Value::String(_) => "a string",
        Value::Array(_) => "a list",
        Value::Object(_) => "an object",
    }
}

#[cfg(test)]
mod tests;
