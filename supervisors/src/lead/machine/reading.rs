//! What a node looks for in what others have made before it begins: its condition, and the list that it maps over.

use std::collections::BTreeMap;
use std::sync::Arc;

use anthill_actors::shapes::selection::{Attempt, groups, key_of};
use anthill_contracts::digest::{Blob, Digest};
use anthill_contracts::job::event::Wording;
use anthill_contracts::job::plan::{Condition, ITEMS_MAX, Item};
use serde_json::Value;

pub use question::{QuestionDraft, Subject};

mod question;

/// Most bytes of all elements of a list: they are written down once more, one for each task.
const LIST_BYTES_MAX: usize = 8 * 1024 * 1024;

/// How it is said that a condition does not hold.
pub(super) const UNMET: &str = "it requires that ";

/// Outputs that a node must look into before it begins.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Reading {
    /// The node's position in the plan.
    pub node: usize,
    /// The condition, and what it is about.
    pub condition: Option<(Output, Condition)>,
    /// Where the list stands that the node maps over.
    pub list: Option<(Output, ListPlace)>,
    /// The question that the node asks.
    pub question: Option<QuestionDraft>,
    /// The answers that it selects from.
    pub answers: Option<Answers>,
}

/// The answers of a shaped node's members.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Answers {
    /// The answers.
    pub outputs: Vec<Output>,
    /// The part of each that is compared.
    pub compare: Option<String>,
    /// Whether the distinct ones are the node's result.
    pub keeps_all: bool,
}

/// The comparison of [`Answers`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Compared {
    /// For each answer: its key, and the number that it selects if it is a judge's.
    pub answers: Vec<(Digest, Option<u32>)>,
    /// The distinct answers as a JSON array, if they are kept.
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

/// What a node has made.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Output {
    /// Its body.
    pub body: Digest,
    /// Whether it is text, and no JSON.
    pub is_text: bool,
}

/// Where a list stands.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListPlace {
    /// The node that has made it.
    pub of: String,
    /// JSON pointer into its output.
    pub at: String,
}

/// What was found in the outputs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Found {
    /// The condition does not hold.
    Unmet(String),
    /// Nothing hinders the node; a map has these items.
    Items(Vec<Arc<Item>>),
    /// The node asks this.
    Question(Box<Wording>),
    /// There is no list where there should be one.
    NoList(String),
    /// The answers compare like this.
    Compared(Compared),
}

/// How far this lead has come with what a node looks for.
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
    /// The bodies to read.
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

    /// What these bodies say.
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

/// Most characters of a value that are shown.
const SHOWN_CHARS_MAX: usize = 60;

/// What stands where a condition looks.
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
